//! The staging folder, in which hard links keep the files of a block during its upload.

use super::ShipperConfig;
use crate::{BlockError, BlockId};
use std::path::{Path, PathBuf};

/// Returns the staging folder. Each state file has its own, because several shippers may read one data folder. A shipper without a state
/// file has none: nobody would remove its links after a crash.
fn staging_folder(config: &ShipperConfig) -> Option<PathBuf> {
    let name = match config.state_file.as_deref()? {
        "thanos.shipper.json" => "upload".to_owned(),
        other => format!("upload-{}", other.replace('/', "-")),
    };
    Some(config.folder.join("thanos").join(name))
}

/// Removes the files that an earlier process has left in the staging folder.
pub(super) fn clear(config: &ShipperConfig) {
    if let Some(stage) = staging_folder(config)
        && let Err(error) = std::fs::remove_dir_all(&stage)
        && error.kind() != std::io::ErrorKind::NotFound
    {
        tracing::warn!(%error, folder = %stage.display(), "cannot remove the staging folder of an earlier upload");
    }
}

/// Creates a folder for a re-encoded block. If the data folder is read-only, it is created in the system's temporary folder.
pub(super) fn reencoded_folder(config: &ShipperConfig) -> Result<tempfile::TempDir, BlockError> {
    let parent = staging_folder(config).unwrap_or_else(|| config.folder.clone());
    let among = std::fs::create_dir_all(&parent).and_then(|()| tempfile::tempdir_in(&parent));
    among.or_else(|_| tempfile::tempdir()).map_err(BlockError::io(&parent))
}

/// Hard links to the files of a block, which are removed on drop.
pub(super) struct Stage {
    folder: PathBuf,
    linked: bool,
}

impl Stage {
    /// Creates the hard links. If that fails, because the file system is read-only or does not support links, the original files are
    /// used.
    pub(super) fn new(config: &ShipperConfig, block: &Path, id: BlockId) -> Self {
        let Some(parent) = staging_folder(config) else { return Self { folder: block.to_owned(), linked: false } };
        let folder = parent.join(id.to_string());
        match link(block, &folder) {
            Ok(()) => Self { folder, linked: true },
            Err(error) => {
                tracing::debug!(%error, block = %id, "cannot create hard links, reading the block in place");
                let _ = std::fs::remove_dir_all(&folder);
                Self { folder: block.to_owned(), linked: false }
            }
        }
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }
}

fn link(block: &Path, stage: &Path) -> std::io::Result<()> {
    let _ = std::fs::remove_dir_all(stage);
    std::fs::create_dir_all(stage.join("chunks"))?;
    for name in ["index", "meta.json"] {
        std::fs::hard_link(block.join(name), stage.join(name))?;
    }
    for entry in std::fs::read_dir(block.join("chunks"))? {
        let name = entry?.file_name();
        std::fs::hard_link(block.join("chunks").join(&name), stage.join("chunks").join(&name))?;
    }
    Ok(())
}

impl Drop for Stage {
    fn drop(&mut self) {
        if self.linked {
            let _ = std::fs::remove_dir_all(&self.folder);
        }
    }
}
