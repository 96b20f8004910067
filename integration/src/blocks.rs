//! Writes test blocks with Thanos' extension of `meta.json`, and buckets in folders.

use anyhow::Context;
use std::path::Path;

pub use farview_workload::blocks::write;

/// Returns the configuration of a bucket in a folder.
pub fn folder_bucket(folder: &Path) -> String {
    format!("type: FILESYSTEM\nconfig: {{directory: {}}}\n", folder.display())
}

/// Returns the size of all files in a folder, in bytes.
pub fn size(folder: &Path) -> u64 {
    let entries = std::fs::read_dir(folder).into_iter().flatten().filter_map(Result::ok);
    entries
        .map(|entry| match entry.path() {
            path if path.is_dir() => size(&path),
            path => path.metadata().map_or(0, |meta| meta.len()),
        })
        .sum()
}

/// Hard-links the files of a block into the folder `to`.
///
/// # Errors
/// If a file cannot be read or linked.
pub fn link(block: &Path, to: &Path) -> anyhow::Result<()> {
    let target = to.join(block.file_name().context("the path has no file name")?);
    std::fs::create_dir_all(&target)?;
    for entry in std::fs::read_dir(block)? {
        let entry = entry?;
        if entry.path().is_dir() {
            link(&entry.path(), &target)?;
        } else {
            std::fs::hard_link(entry.path(), target.join(entry.file_name()))?;
        }
    }
    Ok(())
}
