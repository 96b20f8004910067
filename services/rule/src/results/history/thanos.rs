//! Notices that Thanos has evaluated a group after its stored progress, as between a rollback and a second move.
//!
//! Thanos writes no progress, and has other evaluation times. A catch-up would store a second sample in each of its intervals, and send its
//! incidents again. Three things show that it has run: its write-ahead log in `--data-dir`, its samples in the series of this ruler, and
//! alerts that were stored while no ruler with these labels has stored any progress.
//!
//! For example, the progress is 12:00:00, and a series has a sample at that time. Its last one is that of 15:00:17. The ruler begins with the
//! present.
//!
//! The invariant: without such evidence, the progress counts, so that no missed time is left out. While the evidence cannot be read, neither
//! can the past, and the group evaluates only the present, for at most [`MAX_WAIT`].

use super::{CATCHING_UP, EVALUATED, History, Past, Unreadable, any_of, names_of};
use crate::book::GroupEntry;
use crate::client::missing_input::MissingInput;
use crate::client::{Failure, Query, selector_text};
use crate::clock::now;
use farview_model::time::{rfc3339_seconds, unix_millis};
use farview_model::{METRIC_NAME, Matcher, TimeRange};
use farview_rules::{ALERTS_FOR_STATE, Sample};
use farview_storeapi::Role;
use std::collections::HashSet;
use std::time::Duration;

/// Maximum time for which the queries delay the first evaluation.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Time for which a group waits for sources that may have the evidence, in ms. After an hour, it would give up its past.
const MAX_WAIT: i64 = 30 * 60_000;
/// Time for which Thanos has to run before its results are in blocks, in ms.
const IN_BLOCKS_AFTER: i64 = 3_600_000;
/// Number of metrics with results after which the other ones of a group are not read.
const ENOUGH_METRICS: usize = 3;

impl History {
    /// Returns whether Thanos has evaluated the group between its stored progress and the time `until`, in ms. A group that
    /// `has_begun` without its past does not wait for the result.
    pub(super) async fn has_thanos_gone_on(
        &self,
        group: &GroupEntry,
        past: &Past,
        until: i64,
        has_begun: bool,
    ) -> Result<bool, Unreadable> {
        let Some(progress) = past.evaluated.or(past.of_other_groups) else { return Ok(false) };
        // The progress may be that of a replica or another member, which has run beside Thanos.
        let later = progress.max(past.stored_at).saturating_add(group.schedule.interval.saturating_mul(2));
        if until <= later {
            return Ok(false);
        }
        let segments = std::fs::read_dir(self.folder.join("wal")).into_iter().flatten().flatten();
        let mut changes = segments.filter_map(|segment| segment.metadata().ok()?.modified().ok());
        if changes.any(|time| (later..=until).contains(&unix_millis(time))) {
            return Ok(true);
        }
        let has_blocks = until - later > IN_BLOCKS_AFTER;
        let mut missing = Vec::new();
        let limit = if has_begun { Duration::MAX } else { TIMEOUT };
        let search = async {
            let idle = TimeRange::new(later, until.min(self.earlier.started));
            Ok(self.has_other_times(group, past, until, &mut missing).await?
                || self.has_alerts_without_progress(group, idle, &mut missing).await?)
        };
        let found = tokio::time::timeout(limit, search).await;
        let has_results = |input: &MissingInput| match input.endpoint.as_ref().map(|data| Role::of(&data.component)) {
            Some(Role::Store) => has_blocks,
            Some(Role::Receive) => self.recent.is_none(),
            _ => false,
        };
        let problem = match found {
            Ok(Ok(true)) => return Ok(true),
            // Without remote write, the results of a short time were lost with the volume.
            _ if self.recent.is_some() && !has_blocks => return Ok(false),
            Ok(Ok(false)) => match missing.into_iter().find(has_results) {
                Some(input) if now() - until < MAX_WAIT => return Err(Unreadable::Incomplete(input.text)),
                Some(input) => input.text,
                None => return Ok(false),
            },
            Ok(Err(Failure::Unavailable(error))) if now() - until < MAX_WAIT => {
                return Err(Unreadable::Unavailable(error));
            }
            Ok(Err(Failure::Unavailable(error) | Failure::Rejected(error))) => error,
            Err(_) => return Err(Unreadable::Incomplete("the query for its last results is slow".to_owned())),
        };
        let text = format!(
            "the group {} catches up from {} although its results cannot be read; if Thanos has evaluated it since then, these times count \
             twice",
            group.id,
            rfc3339_seconds(progress)
        );
        tracing::warn!(error = problem, "{text}");
        self.notices.lock().insert(text);
        Ok(false)
    }

    /// Returns whether the group has stored alerts for evaluations in a range in which no process of Farview has run.
    async fn has_alerts_without_progress(
        &self,
        group: &GroupEntry,
        range: TimeRange,
        missing: &mut Vec<MissingInput>,
    ) -> Result<bool, Failure> {
        let replica_labels = self.earlier.replica_labels.iter().filter(|name| self.external.get(name).is_some());
        let own = self.own(&Vec::from_iter(replica_labels.map(|name| Matcher::equal(name, "").negated())));
        let names = names_of(group, "alertname", |rule| rule.alerting.is_some());
        // Without labels, the alerts could be those of any Prometheus.
        let Some(names) = names.filter(|_| !own.is_empty() && range.mint < range.maxt) else { return Ok(false) };
        let mut has_samples = async |matchers: Vec<Matcher>, since: i64, offset: i64| {
            let text = format!(
                "count(last_over_time({}[{}ms]))",
                selector_text(&[&own[..], &matchers].concat()),
                range.maxt - since
            );
            let answer = self.client.query(Query::instant("restore", &text, range.maxt - offset)).await?;
            missing.extend(answer.missing);
            Ok::<_, Failure>(!answer.samples.is_empty())
        };
        let marks = Vec::from_iter(any_of(METRIC_NAME, [EVALUATED, CATCHING_UP].into_iter()));
        // Alerts are stored for an earlier time than their progress. Without the offset, those of this process would be in the range.
        let alerts = vec![Matcher::equal(METRIC_NAME, ALERTS_FOR_STATE), names];
        Ok(has_samples(alerts, range.mint, group.query_offset).await?
            && !has_samples(marks, range.mint - group.schedule.interval / 2, 0).await?)
    }

    /// Returns whether a series of the last evaluation goes on at times that are not those of the group. Adds the sources that the
    /// answers lack to `missing`.
    async fn has_other_times(
        &self,
        group: &GroupEntry,
        past: &Past,
        until: i64,
        missing: &mut Vec<MissingInput>,
    ) -> Result<bool, Failure> {
        let Some(evaluated) = past.evaluated else { return Ok(false) };
        let last = evaluated - past.query_offset.unwrap_or(group.query_offset);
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
        let key = |sample: &Sample| sample.labels.without(|name| self.is_ignored(name));
        let mut compared = 0;
        for matchers in recording.map(|rule| vec![Matcher::equal(METRIC_NAME, &rule.name)]).chain(alerts) {
            let before = self.last_samples(&self.own(&matchers), TimeRange::new(last - interval, last)).await?;
            missing.extend(before.missing);
            let own: HashSet<_> = before.samples.iter().filter(|sample| sample.t == last).map(key).collect();
            if own.is_empty() {
                continue;
            }
            let answer = self.last_samples(&self.own(&matchers), TimeRange::new(last, until)).await?;
            missing.extend(answer.missing);
            let mut later = answer.samples;
            // A sample has the time `until` if its own one could not be read.
            later.retain(|sample| {
                (last + interval + 1..until).contains(&sample.t) && !is_own_time(sample.t) && own.contains(&key(sample))
            });
            compared += 1;
            if !later.is_empty() || compared == ENOUGH_METRICS {
                return Ok(!later.is_empty());
            }
        }
        Ok(false)
    }
}
