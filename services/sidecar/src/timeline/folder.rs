//! Follows the files in the data folder of Prometheus, and records which of them Prometheus has confirmed. All functions block.

use super::block::{Block, size};
use super::log::{Log, RECENT, add_metric};
use super::view::{HeadState, View};
use anyhow::{Context, bail, ensure};
use farview_block::BlockId;
use farview_model::TimeRange;
use farview_model::error::with_causes;
use farview_model::time::unix_millis;
use farview_prometheus::Storage;
use farview_storeapi::fingerprints::{Fingerprint, UNSETTLED};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

/// Precision of the times of files. A folder can change within this time and keep its time.
const FILE_CLOCK: Duration = Duration::from_secs(2);

/// The last known state of the data folder.
pub(super) struct Folder {
    path: PathBuf,
    follows_log: bool,
    /// Sorted by their start.
    blocks: Arc<[Arc<Block>]>,
    /// Whether Prometheus has a log of out-of-order samples.
    has_late_log: bool,
    /// The time of the folder at the last listing, if a change would alter it.
    listed: Option<SystemTime>,
    /// The reason why the last listing failed.
    error: Option<String>,
    log: Option<Log>,
    /// The last reason why the log could not be used.
    pub(super) log_problem: Option<String>,
    /// Reset when the blocks change.
    confirmed: Option<Confirmed>,
    /// Reset with the log. The time of the oldest sample in memory that the log has not shown, in ms.
    log_from: Option<i64>,
    /// `out_of_order_time_window`, in ms.
    late_window: i64,
    reads_remote: bool,
}

/// Prometheus has loaded exactly the blocks in the folder.
struct Confirmed {
    asked: Instant,
    log_segment: Option<u32>,
    /// It had no other samples before this time, in ms.
    memory_from: i64,
    /// The time of its oldest out-of-order sample, if it is known.
    oldest_late: Option<i64>,
    /// Whether the log knows all metrics.
    has_metrics: bool,
    /// See [`HeadState`].
    blocks_end: i64,
    oldest: i64,
}

/// The state of the folder before Prometheus is asked.
pub(super) struct Measured {
    pub(super) path: PathBuf,
    pub(super) needs_metrics: bool,
    at: Instant,
    blocks: Arc<[Arc<Block>]>,
    /// The epoch of the log, and its size.
    log: Option<(u64, u64)>,
}

/// What Prometheus reports.
pub(super) struct Report {
    pub(super) storage: Storage,
    pub(super) metrics: Option<Vec<String>>,
    /// The time of the oldest out-of-order sample in its memory, in ms.
    pub(super) oldest_late: i64,
}

fn names(path: &Path) -> std::io::Result<BTreeSet<String>> {
    std::fs::read_dir(path)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

impl Folder {
    pub(super) fn new(path: PathBuf, follows_log: bool) -> Self {
        let (blocks, has_late_log, listed, error, log, confirmed, log_from, late_window, reads_remote) =
            Default::default();
        Self {
            path,
            follows_log,
            log_problem: None,
            blocks,
            has_late_log,
            listed,
            error,
            log,
            confirmed,
            log_from,
            late_window,
            reads_remote,
        }
    }

    fn modified(&self) -> Option<SystemTime> {
        std::fs::metadata(&self.path).and_then(|folder| folder.modified()).ok()
    }

    /// Does the same as [`Folder::update`] if there is nothing to read, and returns whether that is so.
    pub(super) fn advance_if_unchanged(&mut self) -> bool {
        let now = unix_millis(SystemTime::now());
        let is_unchanged = self.listed == self.modified()
            && (self.listed.is_some() || self.confirmed.is_none())
            && self.log.as_ref().is_none_or(|log| log.tail.is_at_end());
        self.log.iter_mut().filter(|_| is_unchanged).for_each(|log| log.advance(now));
        is_unchanged
    }

    /// Reports whether Prometheus has confirmed everything that is followed.
    pub(super) fn is_confirmed(&self) -> bool {
        // Prometheus begins a new segment when it starts, possibly with other settings.
        let segment = self.log.as_ref().filter(|_| self.log_from.is_some()).map(|log| log.tail.segment());
        let is_current = |known: &Confirmed| !self.follows_log || segment.is_some() && segment == known.log_segment;
        self.reads_remote || self.confirmed.as_ref().is_some_and(is_current)
    }

    /// Reads the changes.
    pub(super) fn update(&mut self) {
        let now = SystemTime::now();
        if let Some(Err(error)) = self.log.as_mut().map(|log| log.update(unix_millis(now))) {
            tracing::debug!(%error, "the write-ahead log is followed anew");
            self.log_problem = Some(format!("cannot follow the write-ahead log: {error}"));
            (self.log, self.log_from) = (None, None);
        }
        let modified = self.modified();
        if modified.is_none() || modified != self.listed {
            self.error =
                self.list().err().map(|error| format!("{}: {}", self.path.display(), with_causes(error.as_ref())));
            self.listed = modified.filter(|modified| *modified + FILE_CLOCK < now && self.error.is_none());
            self.confirmed.take_if(|_| self.error.is_some());
        }
    }

    fn list(&mut self) -> anyhow::Result<()> {
        let names = names(&self.path)?;
        self.has_late_log = names.contains("wbl");
        let mut blocks = Vec::new();
        for (id, name) in names.iter().filter_map(|name| Some((name.parse::<BlockId>().ok()?, name))) {
            blocks.push(match self.blocks.iter().find(|known| known.id == id) {
                Some(known) => Arc::clone(known),
                None => Arc::new(Block::read(id, self.path.join(name))?),
            });
        }
        blocks.sort_by_key(|block| (block.range.mint, block.id));
        // Prometheus loads a block that was copied into its folder up to a minute later.
        if !blocks.iter().map(|block| block.id).eq(self.blocks.iter().map(|block| block.id)) {
            (self.blocks, self.confirmed) = (blocks.into(), None);
        }
        Ok(())
    }

    /// Begins a comparison with Prometheus.
    pub(super) fn measure(&mut self) -> anyhow::Result<Measured> {
        if let Some(error) = &self.error {
            bail!("{error}");
        }
        let wal = self.path.join("wal");
        if self.follows_log && self.log.is_none() {
            self.log = Log::open(&wal).inspect_err(|error| tracing::debug!(%error, "cannot follow the log")).ok();
        }
        let log = self.log.as_ref().and_then(|log| Some((log.epoch, size(&wal).ok()?)));
        let has_metrics = self.log_from.is_some() && self.confirmed.as_ref().is_some_and(|known| known.has_metrics);
        let path = self.path.clone();
        let blocks = Arc::clone(&self.blocks);
        Ok(Measured { path, needs_metrics: log.is_some() && !has_metrics, at: Instant::now(), blocks, log })
    }

    /// Ends a comparison with Prometheus.
    pub(super) fn confirm(&mut self, before: &Measured, report: Report) -> anyhow::Result<()> {
        let Report { storage, metrics, oldest_late } = report;
        (self.late_window, self.reads_remote) = (storage.late_window, storage.reads_remote);
        let previous = self.confirmed.take();
        ensure!(!storage.reads_remote, "the configuration of Prometheus has remote_read");
        ensure!(Arc::ptr_eq(&self.blocks, &before.blocks) && self.error.is_none(), "the blocks have changed");
        self.compare_blocks(&storage)?;
        // A backfilled block can end after the start of the samples in memory.
        let blocks_end = self.blocks.iter().map(|block| block.range.maxt.saturating_add(1)).max().unwrap_or(i64::MIN);
        let in_order_from = blocks_end.min(storage.head_mint).min(unix_millis(SystemTime::now()) - RECENT);
        let mut confirmed = Confirmed {
            asked: before.at,
            log_segment: storage.log_segment,
            memory_from: in_order_from.min(oldest_late),
            oldest_late: Some(oldest_late).filter(|oldest| *oldest > i64::MIN),
            has_metrics: false,
            blocks_end,
            oldest: storage.head_mint,
        };
        let compared = self.compare_log(before, &storage);
        match self.log.as_mut().filter(|_| compared.is_ok()) {
            Some(log) => {
                // Late samples that the log has shown have their own fingerprints.
                let late_from = self.log_from.map_or(oldest_late, |known| known.max(oldest_late));
                self.log_from = Some(in_order_from.min(late_from));
                metrics.iter().flatten().for_each(|name| add_metric(&mut log.metrics, name.as_bytes()));
                confirmed.has_metrics =
                    metrics.is_some() || !before.needs_metrics && previous.is_some_and(|known| known.has_metrics);
            }
            None => self.log_from = None,
        }
        if blocks_end > storage.head_mint {
            self.log_problem = Some("a block overlaps the samples in memory".to_owned());
        }
        self.confirmed = Some(confirmed);
        if self.follows_log { compared } else { Ok(()) }
    }

    fn compare_blocks(&self, storage: &Storage) -> anyhow::Result<()> {
        let Storage { blocks: loaded, block_bytes, .. } = *storage;
        let count = self.blocks.len();
        let sizes = self.blocks.iter().map(|block| block.size()).collect::<Result<Vec<_>, _>>()?;
        let (bytes, tolerance) = sizes.into_iter().fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1));
        ensure!(
            count == loaded && block_bytes.abs_diff(bytes) <= tolerance,
            "the folder has {count} blocks of {bytes} bytes, but Prometheus has loaded {loaded} of {block_bytes} bytes"
        );
        Ok(())
    }

    fn compare_log(&self, before: &Measured, storage: &Storage) -> anyhow::Result<()> {
        let known = self.log.as_ref().zip(before.log).filter(|(log, (epoch, _))| log.epoch == *epoch);
        let (log, (_, least)) = known.context("the write-ahead log cannot be followed")?;
        let sizes = least..=size(&self.path.join("wal"))?;
        ensure!(
            storage.log_segment == Some(log.tail.segment())
                && storage.log_bytes.is_none_or(|bytes| sizes.contains(&bytes)),
            "the metrics of Prometheus do not match the write-ahead log, as happens if its folder is a link"
        );
        Ok(())
    }

    pub(super) fn view(&self) -> View {
        let mut view = View::unknown(self.late_window, self.reads_remote);
        let Some(confirmed) = &self.confirmed else { return view };
        (view.blocks, view.oldest_late) = (Arc::clone(&self.blocks), confirmed.oldest_late.unwrap_or(i64::MAX));
        match self.log.as_ref().zip(self.log_from) {
            Some((log, from)) => {
                view.oldest_late = view.oldest_late.min(log.oldest_since(confirmed.asked));
                view.memory_from = confirmed.memory_from.min(view.oldest_late);
                view.memory = log.fingerprints(from);
                view.metrics = log.metrics.clone().filter(|_| confirmed.has_metrics);
                let Confirmed { blocks_end, oldest, .. } = *confirmed;
                view.head = (blocks_end <= oldest).then_some(HeadState { epoch: log.epoch, blocks_end, oldest });
                view.log_position = log.tail.position();
            }
            // Samples may arrive for any time.
            None if self.has_late_log || self.late_window > 0 => {}
            None => {
                view.memory_from = confirmed.memory_from;
                view.memory = vec![Fingerprint::raw(TimeRange::new(view.memory_from, i64::MAX), UNSETTLED)];
            }
        }
        view
    }
}
