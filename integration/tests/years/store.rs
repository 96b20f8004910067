//! A store with its line to the bucket.

use crate::bucket::{Line, Storage};
use crate::temporary_folder;
use farview_store::SteppedStore;
use std::sync::Arc;
use tempfile::TempDir;

pub(crate) struct Store {
    pub(crate) address: String,
    pub(crate) line: Line,
    pub(crate) process: SteppedStore,
    /// Time until which query services cannot reach the store.
    pub(crate) unreachable_until: i64,
    folder: TempDir,
}

impl Store {
    /// Starts a store, on the disk of an earlier one or on an empty disk.
    pub(crate) fn start(storage: &Arc<Storage>, earlier: Option<Self>) -> Self {
        let (line, folder) =
            earlier.map_or_else(|| (Line::new(storage), temporary_folder()), |old| (old.line, old.folder));
        let config = farview_config::parse(crate::bucket_flags(&folder)).unwrap();
        let process = SteppedStore::new(&config, &line.bucket()).unwrap();
        storage.advance(1);
        Self { address: format!("store-{}:10901", storage.now()), line, process, unreachable_until: 0, folder }
    }
}
