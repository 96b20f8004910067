//! Finds the [earlier results](crate::results::earlier) of a group at an endpoint of remote write.
//!
//! Other senders may write the same metrics there. The ruler therefore looks for them only after an edit of the group, and takes only the
//! samples with its labels and exact evaluation times. The queries return where a series begins and ends, so that the answers stay small.

use super::recorded::remove_continued;
use super::{History, Past, Unreadable};
use crate::book::{Book, GroupEntry};
use crate::client::{Failure, Query, selector_text};
use farview_model::{Labels, METRIC_NAME, Matcher, TimeRange};
use futures::future::try_join_all;
use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

/// Maximum number of times in one query.
const MAX_STEPS: i64 = 1_000;
/// Maximum time for which the queries delay the first evaluation.
const TIMEOUT: Duration = Duration::from_secs(20);

impl History {
    /// Reads [`Past::earlier`].
    pub(super) async fn query_recorded(
        &self,
        (book, group): (&Book, &GroupEntry),
        past: &mut Past,
        until: i64,
    ) -> Result<(), Unreadable> {
        let Some((complete, evaluated)) = past.complete_until().zip(past.evaluated) else { return Ok(()) };
        let interval = group.schedule.interval;
        let offset = past.query_offset.unwrap_or(group.query_offset);
        let recording = group.group.rules.iter().filter(|rule| rule.alerting.is_none());
        let names = BTreeSet::from_iter(recording.map(|rule| &rule.name));
        if names.is_empty() {
            return Ok(());
        }
        // The series could be those of a ruler with the same labels and other groups.
        let others = self.other_groups(None, book, TimeRange::new(evaluated - interval, until)).await?;
        let has_others = others.iter().any(|other| other.labels.get("rule_group") != Some(&group.id));
        let interrupted_at = self.interrupted_at(group, past, until).await?;
        if has_others && interrupted_at.is_none() {
            return Ok(());
        }
        let range = TimeRange::new(complete - offset, until - offset);
        let read = try_join_all(names.iter().map(|name| self.query_periods(name, range, interval)));
        match tokio::time::timeout(TIMEOUT, read).await {
            Ok(Ok(stored)) => {
                let mut stored = stored.concat();
                remove_continued(&mut stored, interrupted_at.filter(|_| has_others).unwrap_or(until) - offset);
                let added = self.added_labels(group).await.unwrap_or_default();
                past.earlier = self.earlier_results(stored, &added);
            }
            _ if interrupted_at.is_none() => {}
            Ok(Err(Failure::Unavailable(error))) => return Err(Unreadable::Unavailable(error)),
            Ok(Err(Failure::Rejected(error))) => self.report_unread(group, past, &error),
            Err(error) => self.report_unread(group, past, &error.to_string()),
        }
        Ok(())
    }

    /// Returns the periods in which each series of a metric has a sample in every interval. The range begins with the time of a result.
    async fn query_periods(
        &self,
        name: &str,
        range: TimeRange,
        interval: i64,
    ) -> Result<Vec<(Labels, Vec<TimeRange>)>, Failure> {
        let selector = selector_text(&self.own(&[Matcher::equal(METRIC_NAME, name)]));
        let present = format!("present_over_time({selector}[1ms])");
        let before = format!("present_over_time({selector}[1ms] offset {interval}ms)");
        let changes = format!("({present} unless {before}) or -({before} unless {present})");
        let mut samples = self.client.query(Query::instant("restore", &present, range.mint)).await?.samples;
        let mut last = range.mint;
        while last + interval <= range.maxt {
            let count = ((range.maxt - last) / interval).min(MAX_STEPS);
            let query = Query::steps(&changes, last + interval, count as usize, interval);
            let query = Query { kind: "restore", is_uncorrected: true, ..query };
            samples.extend(self.client.query_steps(query).await?.into_iter().flat_map(|step| step.samples));
            last = query.end;
        }
        let metric = Labels::from_pairs([(METRIC_NAME, name)]);
        let mut all: HashMap<Labels, Vec<TimeRange>> = HashMap::new();
        for change in samples {
            let periods = all.entry(change.labels.with(&metric)).or_default();
            if change.value > 0.0 {
                periods.push(TimeRange::new(change.t, last));
            } else if let Some(period) = periods.last_mut() {
                period.maxt = change.t - interval;
            }
        }
        Ok(Vec::from_iter(all))
    }
}
