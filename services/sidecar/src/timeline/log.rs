//! Follows the logs of Prometheus, to learn which samples in its memory have changed.
//!
//! Prometheus accepts samples that are an hour old, or older with `out_of_order_time_window`, and it keeps them when the window is closed
//! again. Its configuration therefore cannot prove that a time is final. Its logs can: they have each sample with its timestamp.

use farview_model::TimeRange;
use farview_prometheus::WalTail;
use farview_storeapi::fingerprints::{Fingerprint, UNSETTLED, hash};
use std::collections::{BTreeMap, HashSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Age of the newest samples that have a fingerprint, in ms. Scrapes and rules usually write their samples within this time.
pub(super) const RECENT: i64 = 30_000;
/// Maximum time between an entry of the log and its effect on queries.
const COMMIT_TIME: Duration = Duration::from_secs(2);
/// Late samples within this time share a fingerprint, in ms.
const SLICE: i64 = 60_000;
/// Maximum number of slices. If there are more, all fingerprints change.
const MAX_SLICES: usize = 2_000;
/// Maximum number of metric names. With more, Prometheus may have any metric.
const MAX_METRICS: usize = 100_000;

/// The changes since the sidecar began to follow the write-ahead log.
#[derive(Debug)]
pub(super) struct Log {
    pub(super) tail: WalTail,
    /// A random value, because nothing is known about earlier changes.
    pub(super) epoch: u64,
    began: Instant,
    /// No fingerprint was given for later times, so that their samples need not be recorded. In ms.
    horizon: i64,
    late: BTreeMap<i64, Slice>,
    /// Number of late samples.
    count: u64,
    /// The hashes of the names of metrics. `None` if there are too many.
    pub(super) metrics: Option<Arc<HashSet<u64>>>,
}

#[derive(Debug)]
struct Slice {
    range: TimeRange,
    /// The number of its last sample.
    version: u64,
    changed: Instant,
}

/// Adds the name of a metric to the hashes of names.
pub(super) fn add_metric(metrics: &mut Option<Arc<HashSet<u64>>>, name: &[u8]) {
    metrics.take_if(|all| all.len() > MAX_METRICS);
    if let Some(all) = metrics.as_mut().filter(|all| !all.contains(&hash(name))) {
        Arc::make_mut(all).insert(hash(name));
    }
}

impl Log {
    /// Begins to follow the log in a folder.
    pub(super) fn open(folder: &Path) -> io::Result<Self> {
        let tail = WalTail::open(folder)?;
        let epoch = hash(ulid::Ulid::generate());
        let began = Instant::now();
        Ok(Self {
            tail,
            epoch,
            began,
            horizon: i64::MIN,
            late: BTreeMap::new(),
            count: 0,
            metrics: Some(Arc::default()),
        })
    }

    /// Gives fingerprints to the times that have become old enough at `now`, in Unix ms.
    pub(super) fn advance(&mut self, now: i64) {
        // The clock may have been set back.
        self.horizon = self.horizon.max(now - RECENT);
    }

    /// Reads the new entries of the log. `now` is in Unix ms. After an error, this value must be replaced.
    pub(super) fn update(&mut self, now: i64) -> io::Result<()> {
        self.advance(now);
        // The horizon may pass a sample before queries see it.
        let late_until = self.horizon + COMMIT_TIME.as_millis() as i64;
        let changed = Instant::now();
        let mut sample = |t: i64| {
            if t <= late_until && self.late.len() <= MAX_SLICES {
                self.count += 1;
                let key = t.div_euclid(SLICE);
                let range = self.late.get(&key).map_or(TimeRange::EMPTY, |slice| slice.range);
                self.late.insert(key, Slice { range: range.union(TimeRange::new(t, t)), version: self.count, changed });
            }
        };
        self.tail.read(&mut sample, &mut |name| add_metric(&mut self.metrics, name))?;
        if self.late.len() > MAX_SLICES {
            return Err(io::Error::other("too many late samples"));
        }
        Ok(())
    }

    /// Returns the time of the oldest sample that Prometheus may not have reported at `asked`, in ms.
    pub(super) fn oldest_since(&self, asked: Instant) -> i64 {
        let mut unreported = self.late.values().filter(|slice| slice.changed + COMMIT_TIME > asked);
        unreported.next().map_or(i64::MAX, |slice| slice.range.mint)
    }

    /// Returns the fingerprints. `from` is the time of the oldest sample that was in memory before the log was followed, in ms.
    pub(super) fn fingerprints(&self, from: i64) -> Vec<Fingerprint> {
        let settled = |since: Instant, hash| if since.elapsed() < COMMIT_TIME { UNSETTLED } else { hash };
        let late = self.late.values();
        late.map(|slice| Fingerprint::raw(slice.range, settled(slice.changed, hash((self.epoch, slice.version)))))
            .chain([
                Fingerprint::raw(TimeRange::new(from, self.horizon), settled(self.began, self.epoch)),
                Fingerprint::raw(TimeRange::new(self.horizon.saturating_add(1), i64::MAX), UNSETTLED),
            ])
            .collect()
    }
}

/// The log of the out-of-order samples that are not in a block yet.
pub(super) struct LateLog {
    tail: WalTail,
    oldest: i64,
}

impl LateLog {
    /// Reads to the end of the log in a folder, and continues `known` if possible. Returns `None` if there is no log.
    pub(super) fn read(known: Option<Self>, folder: &Path) -> io::Result<Option<Self>> {
        let mut this = match known.filter(|known| !known.tail.is_truncated()) {
            Some(known) => known,
            None => match WalTail::open_at_start(folder) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
                tail => Self { tail: tail?, oldest: i64::MAX },
            },
        };
        this.tail.read(&mut |t| this.oldest = this.oldest.min(t), &mut |_| ())?;
        Ok(Some(this))
    }

    /// Returns the time of the oldest sample, in ms.
    pub(super) fn oldest(&self) -> i64 {
        self.oldest
    }
}
