//! The times by which senders are judged, in ms.

/// Maximum time between two scrapes of a steady sender.
pub(super) const MAX_INTERVAL: i64 = 5 * 60_000;
/// A delay of a scrape by more than this time is a pause.
pub(super) const MIN_PAUSE: i64 = 60_000;
/// Time after a gap in which its samples may still arrive.
pub(super) const BACKLOG_WITHIN: i64 = 60_000;
/// Time without progress after which a sender has dropped its outstanding samples.
pub(super) const DROPPED_AFTER: i64 = 120_000;
/// Maximum time by which one queue of a healthy sender is behind the others. Prometheus sends a batch after 5 seconds.
pub(super) const QUEUE_SPREAD: i64 = 20_000;
/// Delay of a scrape from which it is no longer usual. Prometheus sends a batch after 5 seconds.
pub(super) const DELAYED_AFTER: i64 = 7_000;
/// The default scrape timeout. A sample has the time at which its scrape began.
pub(super) const SCRAPE_TIMEOUT: i64 = 10_000;
/// Maximum time by which the clock of a sender is ahead.
pub(super) const MAX_SKEW: i64 = 60_000;
/// Time between two searches for interrupted series.
pub(super) const SEARCH_INTERVAL: i64 = 5_000;

/// Returns whether sums of a few such times cannot overflow.
pub(super) fn is_plausible(time: i64) -> bool {
    time.unsigned_abs() < 1 << 60
}
