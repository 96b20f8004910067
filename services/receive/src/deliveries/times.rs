//! The times by which senders are judged, in ms.

/// Maximum time between two scrapes of a steady sender.
pub(super) const MAX_INTERVAL: i64 = 5 * 60_000;
/// A delay of a scrape by more than this time is a pause.
pub(super) const MIN_PAUSE: i64 = 60_000;
/// Time without progress after which a sender has dropped its outstanding samples.
pub(super) const DROPPED_AFTER: i64 = 120_000;
