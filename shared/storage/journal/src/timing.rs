//! The intervals and delays of the protocol.

pub use farview_model::time::BLOCK_DURATION;
use std::time::Duration;

/// Time for which samples may be missing from an answer without a warning.
pub(crate) const MAX_LAG: Duration = Duration::from_secs(10);

/// Returns the start of the window that contains `time`, in ms.
pub fn window_of(time: i64) -> i64 {
    time.saturating_sub(time.rem_euclid(BLOCK_DURATION))
}

/// The intervals and delays of the protocol.
#[derive(Debug, Clone, Copy)]
pub struct Timing {
    /// Minimum time between two segments of a window.
    pub interval: Duration,
    /// Maximum time that a request waits for its segment.
    pub write_timeout: Duration,
    /// Interval at which owners read the journal to its end.
    pub round: Duration,
    /// Time after which a log is ended if its writer neither answers nor writes.
    pub silence: Duration,
    /// Interval at which members look for cuts to close, write and delete.
    pub upkeep: Duration,
    /// Minimum time between two snapshots of a cut.
    pub snapshot: Duration,
    /// Minimum time between the end of a window and the closing of its logs.
    pub close_after: Duration,
    /// Time without new segments after which the logs of a past window are closed.
    pub quiet: Duration,
    /// Time after which the logs of a past window are closed even if samples keep arriving.
    pub close_latest: Duration,
    /// Time after which another member does the work for a cut.
    pub takeover: Duration,
    /// Time for which a closed cut waits for a damaged segment.
    pub skip_after: Duration,
    /// Time for which samples stay in memory after their blocks were written. Meanwhile, stores find the blocks and older queries end.
    pub keep_samples: Duration,
    /// The same for the ended series of an [`Explosion`](crate::Explosion). By default, stores list the bucket every 3 minutes.
    pub keep_explosions: Duration,
    /// Time for which segments are kept after their blocks were written. It is much longer than `keep_samples`, because new owners read them.
    pub keep_segments: Duration,
    /// Time for which end markers and entries of the catalog are kept. They stop members that wake up from a suspension.
    pub keep_markers: Duration,
    /// Whether queries see each request [as a whole](farview_head::View). If several members answer, that delays its samples.
    pub isolates_writes: bool,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            interval: Duration::from_millis(250),
            write_timeout: Duration::from_secs(20),
            round: Duration::from_secs(1),
            silence: Duration::from_secs(30),
            upkeep: Duration::from_secs(10),
            snapshot: Duration::from_mins(10),
            close_after: Duration::from_mins(15),
            quiet: Duration::from_mins(5),
            close_latest: Duration::from_mins(90),
            takeover: Duration::from_mins(20),
            skip_after: Duration::from_hours(1),
            keep_samples: Duration::from_hours(1),
            keep_explosions: Duration::from_mins(4),
            keep_segments: Duration::from_hours(6),
            keep_markers: Duration::from_hours(30 * 24),
            isolates_writes: false,
        }
    }
}

/// Returns the time from `since` to `now`, both in ms, or zero if `since` is later.
pub(crate) fn elapsed(since: i64, now: i64) -> Duration {
    Duration::from_millis(u64::try_from(now.saturating_sub(since)).unwrap_or(0))
}

/// Returns the time by the clock of this machine, in Unix ms. Query services do not know that of the bucket.
pub(crate) fn local_now() -> i64 {
    farview_model::time::unix_millis(farview_host::now())
}
