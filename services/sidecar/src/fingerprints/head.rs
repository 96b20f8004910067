//! The fingerprints of the samples that Prometheus has in memory.
//!
//! Prometheus accepts samples that are an hour old, or older with `out_of_order_time_window`. Its configuration therefore cannot prove that
//! a time is settled. Its write-ahead log can: it has each sample with its timestamp.

use farview_model::TimeRange;
use farview_prometheus::WalTail;
use farview_storeapi::fingerprints::{Fingerprint, UNSETTLED, hash};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

/// Age of the newest samples that have a fingerprint, in ms. Scrapes and rules usually write their samples within this time.
const RECENT: i64 = 30_000;
/// Maximum time between an entry of the log and its effect on queries.
const COMMIT_TIME: Duration = Duration::from_secs(2);
/// Late samples within this time share a fingerprint, in ms.
const SLICE: i64 = 60_000;
/// Maximum number of slices. If there are more, all fingerprints change.
const MAX_SLICES: usize = 2_000;

/// The changes since the sidecar began to follow the log.
#[derive(Debug)]
pub(super) struct Head {
    tail: WalTail,
    /// A random value, because nothing is known about earlier changes.
    epoch: u64,
    began: Instant,
    /// No fingerprint was given for later times, so that their samples need not be recorded. In ms.
    horizon: i64,
    late: BTreeMap<i64, Slice>,
    /// Number of late samples.
    count: u64,
}

#[derive(Debug)]
struct Slice {
    range: TimeRange,
    /// The number of its last sample.
    version: u64,
    changed: Instant,
}

impl Head {
    /// Begins to follow the log in a folder.
    pub(super) fn open(folder: &Path) -> std::io::Result<Self> {
        let (tail, epoch) = (WalTail::open(folder)?, hash(ulid::Ulid::generate()));
        Ok(Self { tail, epoch, began: Instant::now(), horizon: i64::MIN, late: BTreeMap::new(), count: 0 })
    }

    pub(super) fn segment(&self) -> u32 {
        self.tail.segment()
    }

    /// Reads the new entries of the log. `now` is in Unix ms. After an error, this value must be replaced.
    pub(super) fn update(&mut self, now: i64) -> std::io::Result<()> {
        // The clock may have been set back.
        self.horizon = self.horizon.max(now - RECENT);
        // The horizon may pass a sample before queries see it.
        let (late_until, changed) = (self.horizon + COMMIT_TIME.as_millis() as i64, Instant::now());
        self.tail.read(&mut |t| {
            if t <= late_until && self.late.len() <= MAX_SLICES {
                self.count += 1;
                let key = t.div_euclid(SLICE);
                let range = self.late.get(&key).map_or(TimeRange::EMPTY, |slice| slice.range);
                self.late.insert(key, Slice { range: range.union(TimeRange::new(t, t)), version: self.count, changed });
            }
        })?;
        if self.late.len() > MAX_SLICES {
            return Err(std::io::Error::other("too many late samples"));
        }
        Ok(())
    }

    /// Returns the fingerprints. `oldest` is the time of the oldest sample that Prometheus reports, in ms.
    pub(super) fn fingerprints(&self, oldest: i64) -> impl Iterator<Item = Fingerprint> {
        let settled = |since: Instant, hash| if since.elapsed() < COMMIT_TIME { UNSETTLED } else { hash };
        let late = self.late.values();
        late.map(move |slice| Fingerprint::raw(slice.range, settled(slice.changed, hash((self.epoch, slice.version)))))
            .chain([
                Fingerprint::raw(TimeRange::new(oldest, self.horizon), settled(self.began, self.epoch)),
                Fingerprint::raw(TimeRange::new(self.horizon.saturating_add(1), i64::MAX), UNSETTLED),
            ])
    }
}
