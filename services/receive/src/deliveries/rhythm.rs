//! Reads the scrape interval of a target from its recent scrapes.

use super::targets::Target;
use super::times::{MAX_INTERVAL, MIN_PAUSE, QUEUE_SPREAD, SCRAPE_TIMEOUT};
use farview_model::TimeRange;

/// Time for which a steady sender has sent `up`, in ms.
pub(super) const STEADY_AFTER: i64 = 15 * 60_000;
/// Maximum number of jobs of a sender whose intervals are compared.
pub(super) const MAX_JOBS: usize = 16;

/// Returns the scrape interval of a target, in ms.
pub(super) fn interval_of(target: &Target<'_>) -> Option<i64> {
    Rhythm::of(target)?.interval
}

/// Returns the delay from which a scrape with this interval is late, in ms. A scrape can take as long as its interval, and then waits for its
/// batch. Few timeouts are longer than a minute.
pub(super) fn tolerance(interval: Option<i64>) -> i64 {
    (interval.unwrap_or(MIN_PAUSE).min(MIN_PAUSE) + SCRAPE_TIMEOUT).max(QUEUE_SPREAD)
}

/// The recent scrapes of a target.
pub(super) struct Rhythm {
    /// In ms.
    pub(super) interval: Option<i64>,
    pub(super) is_steady: bool,
    /// The times of the scrapes around its last pause.
    pub(super) pause: Option<TimeRange>,
}

impl Rhythm {
    pub(super) fn of(target: &Target<'_>) -> Option<Self> {
        let whole = TimeRange::new(target.first(), target.last());
        let range = TimeRange::new(whole.maxt - STEADY_AFTER - MAX_INTERVAL, whole.maxt);
        let mut times = target.times(range);
        let run = times.chunk_by(|a, b| b - a <= MAX_INTERVAL).next_back()?;
        let is_steady = run[run.len() - 1] - run[0] >= STEADY_AFTER;
        let mut distances = Vec::from_iter(run.array_windows().map(|[a, b]| b - a));
        // Two equal distances at the end show that the interval was changed.
        let latest = distances.last_chunk().filter(|[a, b]| a.abs_diff(*b) <= b.unsigned_abs() / 20).map(|[_, b]| *b);
        // An agent that keeps crashing looks the same. Its gaps matter while its replica may fill them.
        let latest = latest.filter(|_| !target.has_silent_replica);
        distances.sort_unstable();
        let interval = distances.get(distances.len() / 2).copied().max(latest);
        if whole.mint < range.mint {
            times.insert(0, range.mint);
        }
        let longest = interval.unwrap_or(0) + MIN_PAUSE;
        let pause = times.array_windows().rfind(|[a, b]| b - a > longest);
        let pause = pause.map(|[a, b]| TimeRange::new(if *a == range.mint { whole.mint } else { *a }, *b));
        // A target that is scraped rarely has no pause between its scrapes.
        let is_rare = interval.is_none() && times.array_windows().all(|[a, b]| b - a > MAX_INTERVAL) && times.len() > 2;
        (!is_rare).then_some(Self { interval, is_steady, pause })
    }
}
