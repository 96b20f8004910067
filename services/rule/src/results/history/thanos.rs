//! Notices that Thanos has evaluated a group after its stored progress, as between a rollback and a second move.
//!
//! Thanos writes no progress, and has other evaluation times. A catch-up would store a second sample in each of its intervals, and send its
//! incidents again. Two things show that it has run: its write-ahead log in `--data-dir`, and its samples in the series of this ruler.
//!
//! For example, the progress is 12:00:00, and a series has a sample at that time. Its last one is that of 15:00:17. The ruler begins with the
//! present.
//!
//! The invariant: without such evidence, the progress counts, so that no missed time is left out.

use super::{History, Past, names_of};
use crate::book::GroupEntry;
use farview_model::time::unix_millis;
use farview_model::{METRIC_NAME, Matcher, TimeRange};
use farview_rules::ALERTS_FOR_STATE;
use std::collections::HashSet;
use std::time::Duration;

/// Maximum time for which the queries delay the first evaluation.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Number of metrics with results after which the other ones of a group are not read.
const ENOUGH_METRICS: usize = 3;

impl History {
    /// Returns whether Thanos has evaluated the group between its stored progress and the time `until`, in ms.
    pub(super) async fn has_thanos_gone_on(&self, group: &GroupEntry, past: &Past, until: i64) -> bool {
        let Some(progress) = past.evaluated.or(past.of_other_groups) else { return false };
        // The progress may be that of a replica or another member, which has run beside Thanos.
        let later = progress.max(past.stored_at).saturating_add(group.schedule.interval.saturating_mul(2));
        if until <= later {
            return false;
        }
        let segments = std::fs::read_dir(self.folder.join("wal")).into_iter().flatten().flatten();
        let mut changes = segments.filter_map(|segment| segment.metadata().ok()?.modified().ok());
        changes.any(|time| (later..=until).contains(&unix_millis(time)))
            || tokio::time::timeout(TIMEOUT, self.has_other_times(group, past, until)).await == Ok(Some(true))
    }

    /// Returns whether a series of the last evaluation goes on at times that are not those of the group.
    async fn has_other_times(&self, group: &GroupEntry, past: &Past, until: i64) -> Option<bool> {
        let last = past.evaluated? - past.query_offset.unwrap_or(group.query_offset);
        let interval = group.schedule.interval;
        // A process that was killed, or had no journal, has stored results beyond its progress.
        let is_own_time = |time: i64| {
            let evaluated = time + group.query_offset;
            (time - last) % interval == 0 || group.schedule.latest(evaluated) == evaluated
        };
        let alerts = names_of(group, "alertname", |rule| rule.alerting.is_some());
        let alerts = alerts.map(|names| vec![Matcher::equal(METRIC_NAME, ALERTS_FOR_STATE), names]);
        // The times of several metrics cannot be read in one query, because their series may differ only in the name.
        let recording = group.group.rules.iter().filter(|rule| rule.alerting.is_none());
        let mut compared = 0;
        for matchers in recording.map(|rule| vec![Matcher::equal(METRIC_NAME, &rule.name)]).chain(alerts) {
            let before = self.query(self.own(&matchers), TimeRange::new(last - interval, last)).await.ok()?;
            let own: HashSet<_> =
                before.iter().filter(|sample| sample.t == last).map(|sample| &sample.labels).collect();
            if own.is_empty() {
                continue;
            }
            let mut later = self.query(self.own(&matchers), TimeRange::new(last, until)).await.ok()?;
            // A sample has the time `until` if its own one could not be read.
            later.retain(|sample| {
                (last + interval + 1..until).contains(&sample.t)
                    && !is_own_time(sample.t)
                    && own.contains(&sample.labels)
            });
            compared += 1;
            if !later.is_empty() || compared == ENOUGH_METRICS {
                return Some(!later.is_empty());
            }
        }
        Some(false)
    }
}
