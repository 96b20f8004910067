//! Finds the times that another member has evaluated while this one had the group too.
//!
//! This happens during a handover, and when a member was frozen or cut off. Results that both write count once. Alerts do not: an old
//! notification after a newer one would make a resolved alert fire again, or resolve a firing one. A replica that catches up therefore
//! also leaves the alerts of the missed times to the replica that has evaluated them, unless that has lacked an Alertmanager since.

use crate::book::GroupEntry;
use crate::clock::now;
use crate::results::history::{History, Past};
use farview_model::TimeRange;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

/// Maximum age of the progress that is read, in ms. For older times, `ALERTS` tells which alerts were sent.
const MAX_AGE: i64 = 3_600_000;
/// Maximum time for which alerts wait for the progress of their group.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum time between two reads of the progress of a group that makes up times.
const MIN_PAUSE: Duration = Duration::from_secs(1);

/// Returns how far any member, or else any replica, has evaluated a group. The result is empty if that is unknown, so that no alert is lost.
pub(crate) async fn shared_progress(history: &History, group: &GroupEntry) -> Past {
    if !history.is_divided && history.replica_labels.is_empty() || history.journal_error().is_some() {
        return Past::default();
    }
    let of_replicas = (!history.is_divided).then(|| history.of_replicas());
    let history = of_replicas.as_ref().unwrap_or(history);
    let now = now();
    let range = TimeRange::new((now - MAX_AGE).saturating_sub(group.schedule.interval), now);
    let error = match timeout(READ_TIMEOUT, history.furthest(group, range)).await {
        Ok(Ok(past)) => return past,
        Ok(Err(error)) => error.to_string(),
        Err(error) => error.to_string(),
    };
    tracing::debug!(group = group.id, error, "cannot read the progress of other members");
    Past::default()
}

/// The progress of a group as it was last read, and the time of the next read.
#[derive(Default)]
pub(crate) struct Overlap(Mutex<Option<(Box<Past>, Instant)>>);

impl Overlap {
    /// Returns whether `is_enough` accepts the [`shared_progress`] of the group.
    pub(super) async fn has(&self, history: &History, group: &GroupEntry, is_enough: impl Fn(&Past) -> bool) -> bool {
        let mut known = self.0.lock().await;
        if known.as_ref().is_none_or(|(past, next_read)| !is_enough(past) && *next_read <= Instant::now()) {
            let began = Instant::now();
            let past = Box::new(Box::pin(shared_progress(history, group)).await);
            // Slow reads must leave most of the time to the evaluations.
            *known = Some((past, Instant::now() + (4 * began.elapsed().min(READ_TIMEOUT)).max(MIN_PAUSE)));
        }
        known.as_ref().is_some_and(|(past, _)| is_enough(past))
    }
}
