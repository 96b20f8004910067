//! Inputs, options and results of a job.

use farview_block::{BlockFile, BlockMeta, IndexStats, MetricSet, Stats};
use farview_model::TimeRange;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::watch;

/// An input block and the replica that it belongs to.
#[derive(Debug, Clone)]
pub struct Input {
    /// `meta.json` of the block.
    pub meta: Arc<BlockMeta>,
    /// Number of the replica. Blocks with the same number come from the same replica and are not deduplicated.
    pub replica: usize,
}

/// Deduplication of series from different replicas. Samples of the same replica are always merged by time, and duplicate timestamps are dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Overlap {
    /// Take the samples of all replicas. This suits replicas with identical samples.
    #[default]
    Merge,
    /// Use the first replica and fill its gaps from the next one, like queries.
    Fill,
    /// Stay on one replica until it has a gap, like `penalty` of Thanos.
    Penalty,
}

/// Options of a job.
#[derive(Debug, Clone)]
pub struct Options {
    /// Deduplication of replicas.
    pub overlap: Overlap,
    /// Maximum memory of the job in bytes.
    pub memory: u64,
    /// Folder for temporary files, which are needed if the symbols or the postings lists do not fit into memory.
    pub spill: PathBuf,
    /// Size of the parts of an upload in bytes.
    pub part_size: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self { overlap: Overlap::default(), memory: 256 << 20, spill: std::env::temp_dir(), part_size: 16 << 20 }
    }
}

/// The files of a new block, without `meta.json`.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Written {
    /// Number of samples, series and chunks.
    pub stats: Stats,
    /// Timestamps of the first and the last sample in ms, or `None` if the block is empty.
    pub range: Option<TimeRange>,
    /// Segments and index.
    pub files: Vec<BlockFile>,
    /// Sizes of the largest series and chunk.
    pub index_stats: IndexStats,
    /// The metrics that this job adds to [`Provenance::two_servers`](farview_block::Provenance::two_servers).
    pub two_servers: MetricSet,
}

/// The progress of a job.
#[derive(Debug, Default)]
pub struct Progress {
    read: AtomicU64,
    uploads: watch::Sender<BTreeMap<String, String>>,
}

impl Progress {
    /// Returns the number of bytes read so far. [`estimate`](crate::estimate()) returns the expected total.
    pub fn read(&self) -> u64 {
        self.read.load(Ordering::Relaxed)
    }

    /// Returns the files that are being uploaded in parts, by path within the block, with the IDs of the uploads. If the process dies, the parts remain
    /// until [`Bucket::abort_upload`](farview_objstore::Bucket::abort_upload) deletes them.
    pub fn uploads(&self) -> watch::Receiver<BTreeMap<String, String>> {
        self.uploads.subscribe()
    }

    /// Records an upload in parts, or that a file is complete.
    pub(crate) fn uploading(&self, path: &str, id: Option<&str>) {
        self.uploads.send_if_modified(|uploads| match id {
            Some(id) if uploads.get(path).is_some_and(|known| known == id) => false,
            Some(id) => uploads.insert(path.to_owned(), id.to_owned()).is_none(),
            None => uploads.remove(path).is_some(),
        });
    }

    pub(crate) fn add(&self, bytes: u64) {
        self.read.fetch_add(bytes, Ordering::Relaxed);
    }
}
