//! Uploads the blocks in the data folder of a Prometheus server to a bucket (Thanos `pkg/shipper`).
//!
//! A pass goes through the data folder, oldest block first, and uploads the blocks whose sources the bucket lacks. The files of a block are
//! first hard-linked into a staging folder, so that Prometheus can delete the block during the upload. The state file lists the uploaded
//! blocks. It is only a cache: the bucket is listed once if there are blocks that the state file does not list.
//!
//! For example, a sidecar is killed during an upload. The block has no `meta.json` in the bucket, so nobody reads it, and the next pass uploads
//! it again. [`lost_uploads`] handles a bucket that has lost blocks.
//!
//! The invariant: a pass records a block as uploaded only when the bucket has all its samples.

mod choice;
mod left_out;
mod lost_uploads;
mod stage;

pub use left_out::{LeftOut, Reason as LeftOutReason};
pub use lost_uploads::RepeatUploads;

use crate::error::BlockError;
use crate::index_stats::measure;
use crate::renamed::{KnownLabels, Renamed};
use crate::{
    BlockId, BlockMeta, BlockObjects, Fetched, IndexStats, MetaFetcher, Source, ThanosMeta, describe, encodings, upload,
};
use choice::{Choice, Holdings, is_covered, joins_ranges};
use farview_model::{Labels, TimeRange};
use farview_objstore::Bucket;
use farview_tsdb::Encoding;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use serde::{Deserialize, Serialize};
use stage::Stage;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Maximum difference between the clocks of Prometheus and the bucket that the search for related blocks allows, in ms.
const CLOCK_MARGIN: i64 = 86_400_000;
/// Time range that stays in the head of Prometheus when it writes a block of two hours, in ms.
const HEAD_AFTER_CUT: i64 = 3_600_000;
/// Maximum number of deleted blocks that are remembered as left out.
const MAX_LOST: usize = 10_000;

/// Settings of a [`Shipper`].
#[derive(Debug, Clone)]
pub struct ShipperConfig {
    /// The data folder of Prometheus.
    pub folder: PathBuf,
    /// Name of the state file in the data folder. Without it, only the bucket shows which blocks have been uploaded.
    pub state_file: Option<String>,
    /// Also upload blocks that Prometheus compacted before the uploads began.
    pub upload_compacted: bool,
    /// Continue with newer blocks after an upload has failed.
    pub allow_out_of_order: bool,
    /// Skip blocks with unreadable metadata instead of stopping at them.
    pub skip_corrupted: bool,
    /// Number of files of a block to upload at a time. 0 means 4.
    pub concurrency: usize,
    /// Add the SHA-256 of every file to the metadata.
    pub hash: bool,
    /// Re-encode blocks with chunks that Thanos' store and compactor cannot read. Start timestamps are lost.
    pub reencode: bool,
    /// Component that is recorded as the creator of the blocks.
    pub source: Source,
}

/// Metrics of a shipper, with Thanos' names. Create them once per process.
#[derive(Debug, Clone, Default)]
pub struct ShipperMetrics {
    passes: Counter,
    pass_failures: Counter,
    uploads: Counter,
    upload_failures: Counter,
    corrupted: Counter,
    compacted_done: Gauge,
    backlog: Gauge,
    left_out: Gauge,
    uploaded_bytes: Counter,
    unsupported: Counter,
    reencoded: Counter,
}

impl ShipperMetrics {
    /// Creates the metrics and registers them.
    pub fn register(registry: &mut Registry) -> Self {
        let this = Self::default();
        let thanos = registry.sub_registry_with_prefix("thanos_shipper");
        thanos.register("dir_syncs", "Total number of scans of the data folder for new blocks", this.passes.clone());
        thanos.register("dir_sync_failures", "Total number of scans that failed", this.pass_failures.clone());
        thanos.register("uploads", "Blocks uploaded", this.uploads.clone());
        thanos.register("upload_failures", "Blocks whose upload failed", this.upload_failures.clone());
        thanos.register("corrupted_blocks", "Blocks that could not be read", this.corrupted.clone());
        thanos.register(
            "upload_compacted_done",
            "Whether all compacted blocks of the data folder are in the bucket",
            this.compacted_done.clone(),
        );
        let own = registry.sub_registry_with_prefix("farview_shipper");
        own.register(
            "backlog_blocks",
            "Blocks of the data folder that are not in the bucket yet",
            this.backlog.clone(),
        );
        own.register(
            "left_out_blocks",
            "Blocks that are not uploaded, although the bucket lacks their samples",
            this.left_out.clone(),
        );
        own.register("uploaded_bytes", "Bytes of blocks uploaded", this.uploaded_bytes.clone());
        own.register(
            "new_encoding_blocks",
            "Blocks uploaded with chunks in encodings that Thanos' store and compactor cannot read",
            this.unsupported.clone(),
        );
        own.register(
            "reencoded_blocks",
            "Blocks uploaded in encodings that Thanos reads (--shipper.reencode-chunks)",
            this.reencoded.clone(),
        );
        this
    }

    /// Returns the total number of uploaded blocks, and the number of blocks that are left in the current pass.
    pub fn progress(&self) -> (u64, u64) {
        (self.uploads.get(), self.backlog.get().try_into().unwrap_or(0))
    }
}

/// Result of a pass.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Shipped {
    /// Blocks that were uploaded.
    pub uploaded: Vec<BlockId>,
    /// Number of blocks that are still not in the bucket.
    pub backlog: usize,
    /// Number of blocks that were already in the bucket.
    pub present: usize,
    /// Number of blocks that were skipped because Prometheus has compacted them.
    pub compacted: usize,
}

/// Uploads the blocks in the data folder of a Prometheus server.
#[derive(Debug)]
pub struct Shipper {
    bucket: Bucket,
    config: ShipperConfig,
    metrics: ShipperMetrics,
    uploaded: BTreeSet<BlockId>,
    is_initialised: bool,
    /// Whether all blocks that an earlier process may have uploaded have been looked up in the bucket.
    is_reconciled: bool,
    repeats_uploads: Option<RepeatUploads>,
    /// The last restore after which it has repeated its uploads.
    restored: Option<crate::Restored>,
    /// Uploaded blocks in the data folder that the bucket has lost.
    vanished: BTreeMap<BlockId, LeftOut>,
    /// The blocks that the last pass had to upload.
    waiting: Vec<BlockMeta>,
    /// Blocks in the data folder that are not uploaded.
    skipped: BTreeMap<BlockId, LeftOut>,
    /// Blocks that Prometheus deleted before their upload.
    lost: Vec<LeftOut>,
    labels: KnownLabels,
}

#[derive(Serialize, Deserialize)]
struct StateFile {
    version: u64,
    /// Null if a Thanos sidecar has written the file without having uploaded anything.
    #[serde(default, deserialize_with = "farview_localblock::nullable")]
    uploaded: Vec<BlockId>,
}

fn read_state_file(path: &Path) -> BTreeSet<BlockId> {
    let read = std::fs::read(path).map(|bytes| serde_json::from_slice::<StateFile>(&bytes));
    match read {
        Ok(Ok(state)) if state.version == 1 => state.uploaded.into_iter().collect(),
        Ok(state) => {
            let why = state.map_or_else(|error| error.to_string(), |state| format!("version {}", state.version));
            tracing::warn!(path = %path.display(), why, "invalid state file, listing the bucket instead");
            BTreeSet::new()
        }
        Err(_) => BTreeSet::new(),
    }
}

fn write_state_file(path: &Path, uploaded: &BTreeSet<BlockId>) -> std::io::Result<()> {
    let state = StateFile { version: 1, uploaded: uploaded.iter().copied().collect() };
    let text = serde_json::to_vec_pretty(&state).expect("a list of block IDs can be serialised");
    // Prometheus also reads the file (`--storage.tsdb.delay-compact-file.path`), possibly as another user.
    farview_mapped::replace_synced(path, &text, 0o644)
}

/// Adds a block to the state file of a shipper, so that it is never uploaded.
///
/// # Errors
/// If the file cannot be written.
pub fn record_as_uploaded(path: &Path, id: BlockId) -> std::io::Result<()> {
    let mut uploaded = read_state_file(path);
    uploaded.insert(id);
    write_state_file(path, &uploaded)
}

/// A block in the data folder.
#[derive(Clone)]
struct Local {
    folder: PathBuf,
    meta: BlockMeta,
}

impl Shipper {
    /// Creates a shipper. Nothing is read yet.
    pub fn new(bucket: Bucket, config: ShipperConfig, metrics: ShipperMetrics) -> Self {
        Self {
            bucket,
            config,
            metrics,
            uploaded: BTreeSet::new(),
            is_initialised: false,
            is_reconciled: false,
            repeats_uploads: None,
            restored: None,
            vanished: BTreeMap::new(),
            waiting: Vec::new(),
            skipped: BTreeMap::new(),
            lost: Vec::new(),
            labels: KnownLabels::default(),
        }
    }

    /// Creates a shipper for a snapshot of the data folder. It does not repeat the uploads of this one.
    #[must_use]
    pub fn for_snapshot(&self, folder: PathBuf) -> Self {
        let config = ShipperConfig { folder, state_file: None, ..self.config.clone() };
        Self {
            uploaded: if self.is_initialised { self.uploaded.clone() } else { self.read_state() },
            is_initialised: true,
            is_reconciled: self.is_reconciled,
            skipped: self.skipped.clone(),
            ..Self::new(self.bucket.clone(), config, self.metrics.clone())
        }
    }

    /// Returns the blocks that are not going to be uploaded, although the bucket lacks their samples.
    pub fn left_out(&self) -> impl Iterator<Item = &LeftOut> {
        self.lost.iter().chain(self.vanished.values()).chain(self.skipped.values())
    }

    /// Returns the times of the blocks that the last pass has not uploaded. They are unknown if it could not read the folder.
    pub fn waiting_times(&self) -> TimeRange {
        if !self.is_initialised {
            return TimeRange::new(0, self.bucket.now());
        }
        let waiting = self.waiting.iter().filter(|meta| !self.uploaded.contains(&meta.ulid));
        waiting.map(BlockMeta::range).fold(TimeRange::EMPTY, TimeRange::union)
    }

    /// Uploads the blocks that are not in the bucket, with the external labels `labels`.
    ///
    /// # Errors
    /// [`BlockError`] of the first block that cannot be uploaded. Blocks before it have been uploaded and recorded. With
    /// [`ShipperConfig::allow_out_of_order`], the blocks after it are tried as well.
    pub async fn pass(&mut self, labels: &Labels) -> Result<Shipped, BlockError> {
        self.metrics.passes.inc();
        let mut shipped = Shipped::default();
        let result = self.try_pass(labels, &mut shipped).await;
        self.metrics.backlog.set(shipped.backlog as i64);
        self.metrics.left_out.set(self.left_out().count() as i64);
        if result.is_err() {
            self.metrics.pass_failures.inc();
        }
        result.map(|()| shipped)
    }

    /// Returns the blocks of the data folder that are in the bucket under other external labels than `labels`.
    ///
    /// # Errors
    /// [`BlockError`] if the folder or the bucket cannot be read.
    pub async fn renamed(&mut self, labels: &Labels) -> Result<Vec<Renamed>, BlockError> {
        let (local, _) = self.local_blocks()?;
        let uploaded = local.into_iter().map(|block| block.meta).filter(|meta| self.uploaded.contains(&meta.ulid));
        self.labels.others(&self.bucket, &uploaded.collect::<Vec<_>>(), labels).await
    }

    async fn try_pass(&mut self, labels: &Labels, shipped: &mut Shipped) -> Result<(), BlockError> {
        let (local, corrupted) = self.local_blocks()?;
        // A user asks for all blocks with the tool for uploads, or by removing the state file.
        let wants_all = self.config.source.0 == Source::BUCKET_UPLOAD
            || self.state_path().is_some_and(|path| !path.exists() && !self.is_reconciled);
        if !self.is_initialised {
            stage::clear(&self.config);
            self.uploaded = self.read_state();
            if !self.uploaded.is_empty()
                && let Some(path) = self.state_path()
                && let Ok(written) = std::fs::metadata(path).and_then(|file| file.modified())
            {
                self.bucket.uploaded_at(written);
            }
            self.is_initialised = true;
            if corrupted.is_none() {
                self.note_gap(&local);
            }
        }
        let here: BTreeSet<BlockId> = local.iter().map(|block| block.meta.ulid).collect();
        self.note_lost(&local);
        self.skipped.retain(|id, _| here.contains(id));
        self.vanished.retain(|id, _| here.contains(id));
        let mut wanted = self.wanted(local.clone());
        shipped.backlog = wanted.len();
        if self.review_uploads(&local, labels, !self.is_reconciled || !wanted.is_empty()).await? {
            wanted = self.wanted(local);
            shipped.backlog = wanted.len();
        }
        let mut first_error = corrupted;
        let found = self.look_up(&wanted).await?;
        let mut holdings = Holdings::new(&found, &self.config);
        for block in wanted {
            self.metrics.backlog.set(shipped.backlog as i64);
            let id = block.meta.ulid;
            let range = block.meta.range();
            let is_stopped = first_error.is_some() && !self.config.allow_out_of_order;
            let mut choice = holdings.choose(&block.meta, labels, self.config.upload_compacted);
            if matches!(choice, Choice::Upload(_)) && !wants_all && self.undoes_deletion(&holdings, &block.meta).await?
            {
                choice = Choice::LeaveOut(LeftOutReason::UndoesDeletion);
            }
            match choice {
                Choice::Present => {
                    self.uploaded.insert(id);
                    shipped.present += 1;
                }
                _ if is_stopped => continue,
                // The decision may change when the older blocks are in the bucket and can be read.
                Choice::LeaveOut(_) if first_error.is_some() || !found.failed.is_empty() => continue,
                Choice::LeaveOut(reason) => {
                    let left_out = LeftOut { block: id, range, reason };
                    tracing::warn!("{left_out}");
                    self.skipped.insert(id, left_out);
                }
                Choice::Upload(labels) => match self.ship(block, &labels, found.partial.get(&id)).await {
                    Ok(meta) => {
                        holdings.add(Arc::new(meta));
                        self.uploaded.insert(id);
                        shipped.uploaded.push(id);
                        self.write_state(&here)?;
                    }
                    Err(error) => {
                        self.metrics.upload_failures.inc();
                        tracing::warn!(block = %id, %error, "block not uploaded");
                        first_error.get_or_insert(error);
                        continue;
                    }
                },
            }
            shipped.backlog -= 1;
        }
        self.is_reconciled = true;
        self.write_state(&here)?;
        shipped.compacted = self.skipped.len();
        let refused = self.skipped.values().next().filter(|_| self.config.upload_compacted);
        self.metrics
            .compacted_done
            .set(i64::from(self.config.upload_compacted && shipped.backlog == 0 && refused.is_none()));
        first_error.or_else(|| refused.cloned().map(BlockError::LeftOut)).map_or(Ok(()), Err)
    }

    /// Returns whether Prometheus has merged late samples with a block from which the bucket has removed series for good. A deletion that is
    /// still open applies to the new block too.
    async fn undoes_deletion(&self, holdings: &Holdings, meta: &BlockMeta) -> Result<bool, BlockError> {
        let applied = holdings.deletions_from(meta);
        if applied.is_empty() {
            return Ok(false);
        }
        let open = crate::deletions::read(&self.bucket, crate::deletions::OPEN, &[]).await?;
        let open = open.requests.iter().map(|request| request.id).chain(open.cancelled());
        Ok(!applied.is_subset(&open.map(Some).collect()))
    }

    /// Returns the blocks that the bucket may lack. Blocks that Prometheus made from uploaded blocks count as uploaded.
    fn wanted(&mut self, mut local: Vec<Local>) -> Vec<Local> {
        local.retain(|Local { meta, .. }| {
            let is_uploaded = is_covered(meta, &self.uploaded);
            if is_uploaded {
                self.uploaded.insert(meta.ulid);
            }
            !is_uploaded && meta.stats.num_samples > 0
        });
        // An overlap may have been resolved. It is checked again when a new block needs a listing anyway.
        if local.iter().any(|block| !self.skipped.contains_key(&block.meta.ulid)) {
            self.skipped.retain(|_, block| block.reason == LeftOutReason::History);
        }
        local.retain(|block| !self.skipped.contains_key(&block.meta.ulid));
        self.waiting = local.iter().map(|block| block.meta.clone()).collect();
        local
    }

    /// Records the waiting blocks that Prometheus has deleted without merging them into one of the `local` blocks.
    fn note_lost(&mut self, local: &[Local]) {
        self.waiting.retain(|meta| !self.uploaded.contains(&meta.ulid) && !self.skipped.contains_key(&meta.ulid));
        if self.waiting.is_empty() {
            return;
        }
        let mut kept = BTreeSet::new();
        for Local { meta, .. } in local {
            kept.extend(&*meta.compaction.sources);
            kept.extend(meta.compaction.parents.iter().map(|parent| parent.ulid));
        }
        for meta in std::mem::take(&mut self.waiting) {
            if !is_covered(&meta, &kept) && !self.config.folder.join(format!("{}/meta.json", meta.ulid)).exists() {
                self.lose(LeftOut { block: meta.ulid, range: meta.range(), reason: LeftOutReason::Deleted });
            }
        }
    }

    /// Records the blocks that Prometheus has written and deleted since the last upload of an earlier process. When Prometheus wrote the last
    /// uploaded block, it kept samples in its head. They are lost if all `local` blocks begin later.
    fn note_gap(&mut self, local: &[Local]) {
        let (Some(&last), Some(Local { meta: oldest, .. })) = (self.uploaded.last(), local.first()) else { return };
        if oldest.min_time > last.time() && !local.iter().any(|block| is_covered(&block.meta, &self.uploaded)) {
            let range = TimeRange::new(last.time() - HEAD_AFTER_CUT, oldest.min_time - 1);
            self.lose(LeftOut { block: last, range, reason: LeftOutReason::Gap });
        }
    }

    fn lose(&mut self, lost: LeftOut) {
        tracing::error!("{lost}");
        if self.lost.len() < MAX_LOST {
            self.lost.push(lost);
        }
    }

    /// Reads the metadata of the blocks in the bucket that may have samples of the `wanted` blocks.
    async fn look_up(&self, wanted: &[Local]) -> Result<Fetched, BlockError> {
        if wanted.is_empty() {
            return Ok(Fetched::default());
        }
        let ids: BTreeSet<BlockId> = wanted.iter().map(|block| block.meta.ulid).collect();
        let mut listing = match self.is_reconciled && wanted.iter().all(|block| block.meta.compaction.level <= 1) {
            true => crate::listing::list_some(&self.bucket, &ids).await?,
            false => crate::list(&self.bucket).await?,
        };
        // A block that Prometheus has just cut is in no other block. Any other one can only be in blocks that were written after it began.
        let since = wanted
            .iter()
            .filter(|block| listing.blocks.get(&block.meta.ulid).is_none_or(|objects| objects.meta.is_none()))
            .filter(|block| !self.is_reconciled || block.meta.compaction.level > 1)
            .map(|block| block.meta.min_time.min(self.bucket.now()).saturating_sub(CLOCK_MARGIN))
            .min();
        listing.blocks.retain(|id, objects| {
            ids.contains(id) || since.is_some_and(|since| objects.modified.max(id.time()) >= since)
        });
        let found = MetaFetcher::new(self.bucket.clone(), None, 16).read(listing).await;
        // Without this metadata a block could be uploaded over an existing one, or beside a compacted block with the same samples.
        let needs_all = self.config.upload_compacted && wanted.iter().any(|block| joins_ranges(&block.meta));
        match found.failed.iter().find(|(id, _)| needs_all || ids.contains(id)) {
            Some((id, reason)) => Err(BlockError::Unread { id: *id, reason: reason.clone() }),
            None => Ok(found),
        }
    }

    /// Returns the blocks of the data folder, oldest first, and the error of the first block that cannot be read.
    fn local_blocks(&self) -> Result<(Vec<Local>, Option<BlockError>), BlockError> {
        let mut blocks = Vec::new();
        let mut wrong = None;
        let root = &self.config.folder;
        for entry in std::fs::read_dir(root).map_err(BlockError::io(root))? {
            let entry = entry.map_err(BlockError::io(root))?;
            let Ok(id) = entry.file_name().to_string_lossy().parse::<BlockId>() else { continue };
            let folder = entry.path();
            let read = BlockMeta::read(&folder).map_err(BlockError::from).and_then(|meta| match meta.ulid == id {
                true => Ok(meta),
                false => {
                    let reason = format!("its ULID is {}, expected {id}", meta.ulid);
                    Err(BlockError::Meta { place: folder.join("meta.json").display().to_string(), reason })
                }
            });
            match read {
                Ok(meta) => blocks.push(Local { folder, meta }),
                // Prometheus is deleting the block: it removes `meta.json` first.
                Err(error) if error.kind() == farview_model::ErrorKind::NotFound => {}
                Err(error) => {
                    self.metrics.corrupted.inc();
                    tracing::warn!(block = %id, %error, skipped = self.config.skip_corrupted, "block cannot be read");
                    if !self.config.skip_corrupted {
                        wrong.get_or_insert(error);
                    }
                }
            }
        }
        blocks.sort_by_key(|block| (block.meta.min_time, block.meta.ulid));
        Ok((blocks, wrong))
    }

    /// Uploads a block. `before` is the result of an interrupted upload.
    async fn ship(
        &self,
        block: Local,
        labels: &Labels,
        before: Option<&Arc<BlockObjects>>,
    ) -> Result<BlockMeta, BlockError> {
        let Local { folder, mut meta } = block;
        let id = meta.ulid;
        let stage = Stage::new(&self.config, &folder, id);
        meta.thanos = Some(ThanosMeta {
            version: 1,
            labels: labels.to_map().into(),
            source: self.config.source.clone(),
            ..ThanosMeta::default()
        });
        let place = stage.folder().to_owned();
        let config = self.config.clone();
        let hash = self.config.hash;
        let reencode = self.config.reencode;
        let describe = move || -> Result<_, BlockError> {
            let mut files = describe(&place, hash)?;
            let unsupported = encodings::unsupported(&place, &files).unwrap_or_else(|error| {
                tracing::warn!(block = %id, %error, "cannot determine the chunk encodings");
                BTreeSet::new()
            });
            let mut reencoded = None;
            // Chunks in an encoding that Farview does not know cannot be converted either: the block is uploaded unchanged.
            if reencode
                && !unsupported.is_empty()
                && unsupported.iter().all(|number| Encoding::from_byte(*number).is_some())
            {
                let folder = stage::reencoded_folder(&config)?;
                match encodings::reencode(&place, folder.path()) {
                    Ok(summary) => {
                        files = describe(folder.path(), hash)?;
                        reencoded = Some((folder, summary));
                    }
                    // The block is uploaded unchanged: a block in the bucket can be repaired, one that Prometheus has deleted cannot.
                    Err(error) => {
                        tracing::warn!(block = %id, %error, "cannot re-encode the block, uploading it unchanged")
                    }
                }
            }
            let place = reencoded.as_ref().map_or(&*place, |(folder, _)| folder.path());
            // Without these sizes, stores have to guess how much to request.
            let stats = measure(place, &files).unwrap_or_else(|error| {
                tracing::warn!(block = %id, %error, "cannot measure the largest series and chunk");
                IndexStats::default()
            });
            Ok((files, stats, unsupported, reencoded))
        };
        let described = tokio::task::spawn_blocking(describe).await;
        let (files, stats, unsupported, reencoded) =
            described.map_err(|error| BlockError::io(&folder)(std::io::Error::other(error)))??;
        if let Some(thanos) = &mut meta.thanos {
            thanos.set_files(files);
            thanos.index_stats = stats;
            thanos.upload_time = jiff::Timestamp::from_millisecond(self.bucket.now()).ok().map(|now| now.to_string());
        }
        let concurrency = if self.config.concurrency == 0 { 4 } else { self.config.concurrency };
        let before = before.map(|objects| objects.as_ref().clone()).unwrap_or_default();
        if let Some((_, summary)) = &reencoded {
            meta.stats.num_chunks = summary.chunks;
        }
        let place = reencoded.as_ref().map_or(stage.folder(), |(folder, _)| folder.path());
        let bytes = upload(&self.bucket, place, &meta, concurrency, &before).await?;
        self.metrics.uploads.inc();
        match (&reencoded, unsupported.is_empty()) {
            (Some(_), _) => {
                self.metrics.reencoded.inc();
            }
            (None, true) => {}
            (None, false) => self.count_unsupported(id, &unsupported),
        }
        self.metrics.uploaded_bytes.inc_by(bytes);
        tracing::info!(block = %id, from = meta.min_time, to = meta.max_time, bytes, "block uploaded");
        Ok(meta)
    }

    /// Counts a block that Thanos cannot read. Only the first one is logged.
    fn count_unsupported(&self, block: BlockId, encodings: &BTreeSet<u8>) {
        if self.metrics.unsupported.inc() > 0 {
            return;
        }
        let name =
            |number: &u8| Encoding::from_byte(*number).map_or(number.to_string(), |encoding| encoding.to_string());
        let encodings = encodings.iter().map(name).collect::<Vec<_>>().join(", ");
        tracing::warn!(
            %block,
            encodings,
            "the block has chunks in encodings that Thanos' store and compactor cannot read; if you run these, set --shipper.reencode-chunks"
        );
    }

    fn state_path(&self) -> Option<PathBuf> {
        Some(self.config.folder.join(self.config.state_file.as_ref()?))
    }

    fn read_state(&self) -> BTreeSet<BlockId> {
        self.state_path().map(|path| read_state_file(&path)).unwrap_or_default()
    }

    /// Writes the list of uploaded blocks that are still in the data folder. The state file is replaced atomically.
    fn write_state(&mut self, here: &BTreeSet<BlockId>) -> Result<(), BlockError> {
        self.uploaded.retain(|id| here.contains(id));
        let Some(path) = self.state_path() else { return Ok(()) };
        if self.uploaded == self.read_state() && path.exists() {
            return Ok(());
        }
        if let Err(error) = write_state_file(&path, &self.uploaded) {
            // Not an error: without the state file, the bucket is only listed more often.
            tracing::warn!(%error, path = %path.display(), "cannot write the state file");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_files_without_uploads_written_by_thanos_are_read() {
        for text in [r#"{"version": 1, "uploaded": null}"#, r#"{"version": 1}"#, r#"{"version": 1, "uploaded": []}"#] {
            let state: StateFile = serde_json::from_str(text).unwrap();
            assert_eq!((state.version, state.uploaded), (1, Vec::new()), "{text}");
        }
    }
}
