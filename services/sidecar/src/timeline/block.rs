//! A finished block in the data folder of Prometheus.

use anyhow::ensure;
use farview_block::BlockId;
use farview_localblock::{BlockMeta, LocalBlock};
use farview_model::TimeRange;
use farview_storeapi::fingerprints::{Fingerprint, UNSETTLED, hash};
use parking_lot::Mutex;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

/// Time after which an unused block is closed.
const KEEP_OPEN: Duration = Duration::from_secs(300);
/// Size of the file `tombstones` without a deletion, in bytes.
const NO_TOMBSTONES: u64 = 9;
/// Maximum growth of `meta.json` by a deletion, in bytes.
const META_GROWTH: u64 = 64;

/// Inode, size and time of a file, if it exists. Prometheus replaces the file `tombstones` when it deletes samples.
type Stamp = Option<(u64, u64, SystemTime)>;

pub(crate) struct Block {
    pub(super) id: BlockId,
    pub(crate) range: TimeRange,
    /// The IDs of the blocks from which it was compacted.
    pub(super) sources: Vec<String>,
    folder: PathBuf,
    /// The opened block with its tombstones, and the time of its last use.
    open: Mutex<Option<(Arc<LocalBlock>, Stamp, Instant)>>,
}

/// Returns the size of the files below a folder.
pub(super) fn size(folder: &Path) -> io::Result<u64> {
    let of_entry = |entry: io::Result<std::fs::DirEntry>| {
        let path = entry?.path();
        let file = std::fs::metadata(&path)?;
        if file.is_dir() { size(&path) } else { Ok(file.len()) }
    };
    std::fs::read_dir(folder)?.map(of_entry).sum()
}

impl Block {
    pub(super) fn read(id: BlockId, folder: PathBuf) -> anyhow::Result<Self> {
        let meta = BlockMeta::read(&folder)?;
        let sources = meta.compaction.sources.iter().map(ToString::to_string).collect();
        Ok(Self { id, range: meta.range(), sources, folder, open: Mutex::default() })
    }

    fn tombstones(&self) -> io::Result<Stamp> {
        match std::fs::metadata(self.folder.join("tombstones")) {
            Ok(file) => Ok(Some((file.ino(), file.len(), file.modified()?))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(super) fn fingerprint(&self) -> Fingerprint {
        Fingerprint::raw(self.range, self.tombstones().map_or(UNSETTLED, |stamp| hash((self.id, stamp))))
    }

    /// Returns the size as Prometheus counts it, and by how much deletions may have changed it since Prometheus did.
    pub(super) fn size(&self) -> io::Result<(u64, u64)> {
        let file = |name| std::fs::metadata(self.folder.join(name)).map(|file| file.len());
        let tombstones = self.tombstones()?.map_or(0, |(_, len, _)| len);
        let bytes = size(&self.folder.join("chunks"))? + file("index")? + file("meta.json")? + tombstones;
        Ok((bytes, if tombstones > NO_TOMBSTONES { tombstones + META_GROWTH } else { 0 }))
    }

    /// Opens the block with its current tombstones.
    pub(crate) fn open(&self) -> anyhow::Result<Arc<LocalBlock>> {
        let mut open = self.open.lock();
        let stamp = self.tombstones()?;
        let block = match open.take().filter(|(_, known, _)| *known == stamp) {
            Some((block, ..)) => block,
            None => Arc::new(LocalBlock::open_of_prometheus(&self.folder)?),
        };
        // A block that is deleted while it is opened seems to have no tombstones.
        ensure!(self.tombstones()? == stamp, "{} has changed", self.folder.display());
        *open = Some((Arc::clone(&block), stamp, Instant::now()));
        Ok(block)
    }

    pub(super) fn close_if_unused(&self) {
        if let Some(mut open) = self.open.try_lock() {
            open.take_if(|(_, _, used)| used.elapsed() > KEEP_OPEN);
        }
    }
}
