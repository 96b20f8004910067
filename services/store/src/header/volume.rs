//! Keeps the index headers from filling their volume.

use std::path::Path;

/// Name of the header in the folder of its block.
pub(super) const FILE: &str = "index-header";
/// The space that stays free is a tenth of the volume, and at most this. In bytes.
const MAX_RESERVE: u64 = 1 << 30;

/// Returns the number of bytes that headers may still take. It is negative if the volume is too full.
pub(super) fn room(folder: &Path) -> i64 {
    let Some(volume) = folder.ancestors().find_map(|path| nix::sys::statvfs::statvfs(path).ok()) else {
        return i64::MAX;
    };
    let bytes = |blocks: u64| blocks.saturating_mul(volume.fragment_size()).min(1 << 60);
    bytes(volume.blocks_available()) as i64 - (bytes(volume.blocks()) / 10).min(MAX_RESERVE) as i64
}

/// Removes the headers that have not been loaded for the longest time, until they add up to `bytes`.
pub(super) fn evict(folder: &Path, mut bytes: i64) {
    let paths = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path().join(FILE));
    let mut headers = Vec::from_iter(paths.filter_map(|path| Some((path.metadata().ok()?, path))));
    headers.sort_by_key(|(metadata, _)| metadata.modified().ok());
    for (metadata, path) in headers {
        if bytes > 0 && std::fs::remove_file(path).is_ok() {
            bytes -= metadata.len() as i64;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, SystemTime};

    #[test]
    fn the_headers_with_the_oldest_use_go_first() {
        let folder = tempfile::tempdir().unwrap();
        let paths = [2, 3, 1].map(|second| {
            let path = folder.path().join(second.to_string()).join(FILE);
            farview_mapped::replace(&path, &[0; 100]).unwrap();
            std::fs::File::open(&path)
                .unwrap()
                .set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(second))
                .unwrap();
            path
        });
        evict(folder.path(), 150);
        assert_eq!(paths.map(|path| path.exists()), [false, true, false]);
    }
}
