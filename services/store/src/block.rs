//! A block that is served.

use crate::cache::{Content, File};
use crate::downloads;
use crate::error::ReadError;
use crate::header::{Headers, Loaded};
use crate::index_cache::IndexCache;
use crate::memory::Memory;
use crate::metrics::ReadMetrics;
use crate::pieces::{Pieces, Source};
use bytes::Bytes;
use farview_block::{BlockId, BlockMeta, BlockObjects, FetchedBlock, MetricSet, Provenance};
use farview_model::{ExternalLabels, METRIC_NAME, TimeRange};
use farview_objstore::{Bucket, Purpose};
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use xxhash_rust::xxh64::Xxh64;

/// Number of consecutive failures after which a block is quarantined.
const MAX_FAILURES: u32 = 3;
/// Duration of the first quarantine. It doubles with each further failure.
const FIRST_QUARANTINE: Duration = Duration::from_secs(30);
/// Maximum duration of a quarantine.
const MAX_QUARANTINE: Duration = Duration::from_secs(15 * 60);

/// Time for which the index header of a block of another store is kept after its last use.
const KEEP_BORROWED: Duration = Duration::from_hours(6);

/// Estimated size of a series in the index, in bytes. Most series are smaller; longer ones are read again.
const SERIES_LEN: u64 = 4 << 10;
/// Estimated size of the last chunk of a series, in bytes.
const CHUNK_LEN: u64 = 1 << 10;
/// Maximum estimates, in bytes. The sizes in `meta.json` are untrusted.
const MAX_SERIES_LEN: u64 = 64 << 10;
const MAX_CHUNK_LEN: u64 = 16 << 10;

/// Configured estimates for blocks whose `meta.json` has no sizes, in bytes; 0 for the built-in estimate.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SizeEstimates {
    pub(crate) series: u64,
    pub(crate) chunk: u64,
}

/// Returns the first known size, bounded by `limit`.
fn known(sizes: [u64; 3], limit: u64) -> u64 {
    sizes.into_iter().find(|size| *size > 0).unwrap_or(limit).min(limit)
}

/// The bucket, the caches and the metrics that all blocks share.
#[derive(Debug, Clone)]
pub(crate) struct Access {
    pub(crate) bucket: Bucket,
    pub(crate) headers: Headers,
    pub(crate) cache: IndexCache,
    /// The chunk cache, if there is one.
    pub(crate) chunks: Option<Pieces>,
    pub(crate) metrics: ReadMetrics,
    /// Limits concurrent reads from the bucket.
    pub(crate) reads: Arc<Semaphore>,
    pub(crate) estimates: SizeEstimates,
    pub(crate) memory: Arc<Memory>,
}

/// A block that is served. Only its `meta.json` and list of files are in memory.
#[derive(Debug)]
pub(crate) struct Block {
    pub(crate) id: BlockId,
    pub(crate) meta: Arc<BlockMeta>,
    pub(crate) objects: Arc<BlockObjects>,
    pub(crate) external: ExternalLabels,
    pub(crate) range: TimeRange,
    pub(crate) resolution: i64,
    /// The IDs of the deletions that do not apply to it, because it was imported after their request.
    pub(crate) exempt: Vec<String>,
    /// The message about damage that the listing shows.
    damage: Option<String>,
    has_all_files: bool,
    pub(crate) is_of_thanos_receiver: bool,
    /// See [`may_have_replicas`](farview_block::inventory::provenance::may_have_replicas).
    pub(crate) may_have_replicas: bool,
    /// See [`Provenance::merged_by_thanos`].
    pub(crate) merged_by_thanos: TimeRange,
    /// See [`Provenance::incomplete`].
    pub(crate) incomplete: Box<[TimeRange]>,
    /// See [`Provenance::two_servers`].
    pub(crate) two_servers: MetricSet,
    /// The slot by which stores divide blocks.
    pub(crate) slot: u8,
    /// Estimated maximum size of a series in the index, in bytes.
    pub(crate) series_len: u64,
    /// Estimated maximum size of a chunk, in bytes.
    pub(crate) chunk_len: u64,
    /// Hash of the names and sizes of its files.
    files: u64,
    /// Incremented when cached data of the block may be corrupt, which invalidates them.
    generation: AtomicU32,
    /// Whether the index is known to have series that are out of order.
    misplaced: AtomicBool,
    /// The last time at which it was requested although another store owns it.
    borrowed: Mutex<Option<Instant>>,
    access: Arc<Access>,
    health: Mutex<Health>,
}

#[derive(Debug, Default)]
struct Health {
    failures: u32,
    last_error: String,
    last_failed: Option<Instant>,
    until: Option<Instant>,
    /// Message about the missing block, if it has vanished from the bucket.
    vanished: Option<Arc<str>>,
}

impl Block {
    pub(crate) fn new(block: &FetchedBlock, slot: u8, access: Arc<Access>) -> Self {
        let meta = Arc::clone(&block.meta);
        let mut files = Xxh64::new(0);
        for (path, size) in &block.objects.files {
            files.update(path.as_bytes());
            files.update(&size.to_be_bytes());
        }
        let stats = meta.index_stats();
        let estimates = access.estimates;
        let Provenance { exempt, two_servers, incomplete, .. } = Provenance::of(&meta);
        let noun = if farview_block::inventory::provenance::is_rollup(&meta) { "roll-up" } else { "block" };
        let has_all_files = block.missing_file().is_none();
        let effect = if has_all_files { "" } else { " and is not read" };
        Self {
            exempt: exempt.iter().map(BlockId::to_string).collect(),
            damage: block.damage().map(|damage| format!("{noun} {} is damaged{effect}: {damage}", meta.ulid)),
            has_all_files,
            two_servers,
            incomplete: incomplete.into_iter().map(|(mint, maxt)| TimeRange::new(mint, maxt)).collect(),
            merged_by_thanos: farview_block::inventory::provenance::merged_by_thanos(&meta),
            is_of_thanos_receiver: farview_block::inventory::provenance::is_of_thanos_receiver(&meta),
            may_have_replicas: farview_block::inventory::provenance::may_have_replicas(&meta),
            series_len: known([stats.series_max_size, estimates.series, SERIES_LEN], MAX_SERIES_LEN),
            chunk_len: known([stats.chunk_max_size, estimates.chunk, CHUNK_LEN], MAX_CHUNK_LEN),
            id: meta.ulid,
            slot,
            external: meta.external_labels(),
            range: meta.range(),
            resolution: meta.resolution(),
            objects: Arc::clone(&block.objects),
            files: files.digest(),
            generation: AtomicU32::new(0),
            meta,
            misplaced: AtomicBool::new(false),
            access,
            health: Mutex::default(),
            borrowed: Mutex::default(),
        }
    }

    pub(crate) fn metrics(&self) -> &ReadMetrics {
        &self.access.metrics
    }

    pub(crate) fn memory(&self) -> &Memory {
        &self.access.memory
    }

    /// Returns the approximate size of a series in the index, in bytes. Posting lists take the other half of an index.
    pub(crate) fn usual_series_len(&self) -> u64 {
        (self.size(File::Index) / 2 / self.meta.stats.num_series.max(1)).min(self.series_len).max(16)
    }

    pub(crate) fn cache(&self) -> &IndexCache {
        &self.access.cache
    }

    /// Returns whether the series have to be sorted for each request.
    pub(crate) fn has_misplaced(&self) -> bool {
        self.misplaced.load(Ordering::Relaxed)
    }

    /// Records that the index has series that are out of order.
    pub(crate) fn found_misplaced(&self) {
        if !self.misplaced.swap(true, Ordering::Relaxed) {
            tracing::info!(block = %self.id, "the index has series that are out of order, sorting them for each request");
        }
    }

    /// Returns the index header.
    pub(crate) async fn header(&self) -> Result<Arc<Loaded>, ReadError> {
        self.access.headers.get(self.id, &self.objects).await
    }

    /// Reports whether the block may have series of one of these metrics. It does not wait for the bucket.
    pub(crate) async fn may_have(&self, metrics: &[&str]) -> bool {
        let has =
            |loaded: Arc<Loaded>| metrics.iter().any(|name| loaded.header.postings.find(METRIC_NAME, name).is_some());
        self.quarantined().is_some() || self.access.headers.local(self.id, &self.objects).await.is_none_or(has)
    }

    /// Records a request for a block of another store. Returns whether its index header is in memory or on disk.
    pub(crate) async fn borrow(&self) -> bool {
        *self.borrowed.lock() = Some(Instant::now());
        self.access.headers.local(self.id, &self.objects).await.is_some()
    }

    /// Reports whether [`Self::borrow`] was called recently.
    pub(crate) fn is_borrowed(&self) -> bool {
        self.borrowed.lock().is_some_and(|time| time.elapsed() < KEEP_BORROWED)
    }

    /// Ensures that the index header is on disk.
    pub(crate) async fn prepare(&self) -> Result<(), ReadError> {
        self.access.headers.prepare(self.id, &self.objects).await
    }

    /// Returns the identity of the block's content in caches.
    pub(crate) fn content(&self) -> Content {
        Content { block: self.id, files: self.files, generation: self.generation.load(Ordering::Relaxed) }
    }

    /// Returns the path of a file relative to the block.
    fn path(file: File) -> String {
        match file {
            File::Index => "index".to_owned(),
            File::Segment(number) => format!("chunks/{}", farview_tsdb::segment::file_name(number)),
        }
    }

    /// Returns the object key of a file.
    pub(crate) fn key(&self, file: File) -> String {
        format!("{}/{}", self.id, Self::path(file))
    }

    /// Returns the size of a file, or `u64::MAX` if unknown.
    pub(crate) fn size(&self, file: File) -> u64 {
        self.objects.files.get(&*Self::path(file)).copied().unwrap_or(u64::MAX)
    }

    /// Reads a range of a file, from the cache if possible.
    pub(crate) async fn read(
        &self,
        purpose: Purpose,
        file: File,
        range: Range<u64>,
        source: Source,
    ) -> Result<Bytes, ReadError> {
        downloads::count(range.end - range.start)?;
        let size = self.size(file);
        let key = self.key(file);
        let pieces = match purpose {
            Purpose::Chunks => self.access.chunks.as_ref(),
            Purpose::Series => self.access.cache.series(),
            _ => None,
        };
        match pieces {
            // The cache aligns reads to pieces, the last of which ends at the end of the file, so it needs the file size.
            Some(pieces) if range.end <= size && size < u64::MAX => {
                let fetch = |range| self.fetch(purpose, &key, range);
                pieces.read((self.content(), file, size), range, source, fetch).await
            }
            _ => self.fetch(purpose, &key, range).await,
        }
    }

    async fn fetch(&self, purpose: Purpose, key: &str, range: Range<u64>) -> Result<Bytes, ReadError> {
        // The semaphore is never closed.
        let _permit = self.access.reads.acquire().await.ok();
        Ok(self.access.bucket.purpose(purpose).get_range(key, range).await?)
    }

    /// Records a successful read.
    pub(crate) fn succeeded(&self) {
        *self.health.lock() = Health::default();
    }

    /// Records that a request which started at `started` could not read the block. After several failures, the block is quarantined. Cached
    /// data of a corrupt block are invalidated.
    pub(crate) async fn failed(&self, error: &ReadError, started: Instant) {
        if error.is_temporary() {
            return;
        }
        self.access.metrics.block_failures.inc();
        tracing::warn!(block = %self.id, %error, "cannot read the block");
        // Errors of the bucket do not count against the block. If the whole block has been deleted, the next sync handles it.
        if error.is_bucket_failure() || error.is_deleted() && !self.has_meta_json().await {
            return;
        }
        {
            let mut health = self.health.lock();
            health.last_error = error.to_string();
            // Failures of concurrent requests count once.
            if health.last_failed.is_none_or(|last| started > last) {
                health.failures += 1;
                health.last_failed = Some(Instant::now());
                if health.failures >= MAX_FAILURES {
                    let wait = farview_model::backoff(FIRST_QUARANTINE, health.failures - MAX_FAILURES, MAX_QUARANTINE);
                    health.until = Some(Instant::now() + wait);
                }
            }
        }
        if matches!(error, ReadError::Corrupt { .. }) {
            self.access.headers.forget(self.id).await;
            self.generation.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns whether the block still has a `meta.json` in the bucket.
    async fn has_meta_json(&self) -> bool {
        self.access.bucket.purpose(Purpose::Sync).size(&format!("{}/meta.json", self.id)).await.is_ok()
    }

    /// Records whether the block has vanished from the bucket, with the message to report.
    pub(crate) fn set_vanished(&self, why: Option<&Arc<str>>) {
        let mut health = self.health.lock();
        match why {
            Some(why) => health.vanished = Some(Arc::clone(why)),
            // Failures while the block was missing say nothing about its data.
            None if health.vanished.is_some() => *health = Health::default(),
            None => {}
        }
    }

    /// Returns the reason if other blocks are read in place of this one.
    pub(crate) fn quarantined(&self) -> Option<String> {
        self.unreadable().or_else(|| self.damage.clone())
    }

    /// Returns the reason if the block is not read even without a substitute. One with a wrong checksum still has most of its series.
    pub(crate) fn unreadable(&self) -> Option<String> {
        let health = self.health.lock();
        if let Some(why) = &health.vanished {
            return Some(why.to_string());
        }
        if !self.has_all_files {
            return self.damage.clone();
        }
        health.until.filter(|until| Instant::now() < *until)?;
        Some(format!(
            "block {0} is not read after {1} failures, the last one: {2}; check it with `farview tools bucket verify --id={0}`",
            self.id, health.failures, health.last_error
        ))
    }

    /// Returns the number of consecutive failures and the last error, if there are any.
    pub(crate) fn last_failure(&self) -> Option<(u32, String)> {
        let health = self.health.lock();
        (health.failures > 0).then(|| (health.failures, health.last_error.clone()))
    }
}
