//! Reads the series that the recording rules of a group have stored in the journal.

use super::{History, Past, Unreadable, loading, names_of};
use crate::book::{Book, GroupEntry};
use crate::results::earlier::{EarlierResults, periods};
use crate::results::recent::Recent;
use farview_model::{ErrorKind, Labels, METRIC_NAME, Samples, TimeRange};
use farview_storeapi::StoreError;
use std::collections::BTreeSet;

/// Maximum number of gaps of a group before which the recorded series are read.
const MAX_GAP_READS: usize = 4;

pub(super) fn log_unread(group: &GroupEntry, error: &str) {
    tracing::warn!(
        group = group.id,
        error,
        "cannot read the stored results; if their labels have changed, some times may get two results"
    );
}

impl History {
    /// Reads [`Past::series`] and [`Past::earlier`].
    pub(super) async fn read_recorded(
        &self,
        recent: &Recent,
        (book, group): (&Book, &GroupEntry),
        past: &mut Past,
        until: i64,
    ) -> Result<(), Unreadable> {
        let Some(names) = names_of(group, METRIC_NAME, |rule| rule.alerting.is_none()) else { return Ok(()) };
        let Some(evaluated) = past.evaluated else { return Ok(()) };
        let matchers = self.own(&[names]);
        let interval = group.schedule.interval;
        let offset = past.query_offset.unwrap_or(group.query_offset);
        // The matchers also find the series of rulers with further labels.
        let mut others = Vec::from_iter(recent.journal.head().streams().iter().map(|stream| stream.external().clone()));
        others.retain(|other| *other != self.external && other.includes(&self.external));
        let is_own = |labels: &Labels| !others.iter().any(|other| labels.includes(other));
        let before_gaps: BTreeSet<i64> = past.gaps.iter().map(|gap| gap.before).collect();
        for time in before_gaps.iter().take(MAX_GAP_READS).chain([&evaluated]) {
            let range = TimeRange::new(time - interval - offset, time - offset);
            let journal = Some(recent).filter(|recent| range.maxt > recent.journal.complete_from());
            let samples = self.latest(journal, matchers.clone(), range).await.into_iter().flatten();
            past.series
                .extend(samples.filter(|one| is_own(&one.labels)).map(|one| self.without_own_labels(one).labels));
        }

        let complete = past.complete_until().unwrap_or(evaluated);
        let range = TimeRange::new(complete - offset, until - offset);
        let summary = |labels: Labels, samples: &Samples| is_own(&labels).then(|| (labels, periods(samples, interval)));
        let mut stored = match recent.read(matchers, range, summary).await {
            // No attempt would succeed, and the alerts and gaps of the group would be lost.
            Err(error)
                if error.downcast_ref().is_some_and(|error: &StoreError| error.kind == ErrorKind::LimitExceeded) =>
            {
                log_unread(group, &error.to_string());
                return Ok(());
            }
            other => other.map_err(loading)?,
        };
        if stored.iter().flat_map(|(_, periods)| periods).all(|period| period.maxt <= range.mint) {
            return Ok(());
        }
        if !self.is_only_ruler(recent, book, group, TimeRange::new(evaluated + interval, until)).await? {
            // A series that goes on after one more evaluation may be that of the other ruler.
            stored.retain(|(_, periods)| periods.iter().all(|period| period.maxt + offset <= evaluated + interval));
        }
        past.earlier = self.earlier_results(stored);
        Ok(())
    }

    /// Joins the periods of the stored series that differ only in labels that the ruler or the destination sets.
    pub(super) fn earlier_results(&self, stored: Vec<(Labels, Vec<TimeRange>)>) -> EarlierResults {
        let ignored = self.unstored_labels();
        let mut earlier = EarlierResults { external: self.external.clone(), ignored, ..EarlierResults::default() };
        for (labels, periods) in stored {
            let key = labels.without(|name| earlier.ignored.iter().any(|ignored| ignored == name));
            earlier.series.entry(key).or_default().extend(periods);
        }
        earlier
    }

    /// Returns whether no ruler with the same labels and other rules has written its progress in a range.
    async fn is_only_ruler(
        &self,
        recent: &Recent,
        book: &Book,
        group: &GroupEntry,
        range: TimeRange,
    ) -> Result<bool, Unreadable> {
        Ok(range.is_empty()
            || self.other_groups(Some(recent), book, range).await?.is_empty()
                && self.rule_sets(Some(recent), group, range).await?.1.is_empty())
    }
}
