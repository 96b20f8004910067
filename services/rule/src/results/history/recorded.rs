//! Reads the series that the recording rules of a group have stored in the journal.

use super::{CATCHING_UP, History, Past, Unreadable, loading, names_of};
use crate::book::{Book, GroupEntry};
use crate::results::earlier::{EarlierResults, periods};
use crate::results::recent::Recent;
use farview_model::time::rfc3339_seconds;
use farview_model::{ErrorKind, Labels, METRIC_NAME, Matcher, Samples, TimeRange};
use farview_storeapi::StoreError;
use std::collections::BTreeSet;

/// Maximum number of gaps of a group before which the recorded series are read.
const MAX_GAP_READS: usize = 4;

/// Removes the series that go on after the last time for which a process can have stored results, in ms. Another ruler may write them.
pub(super) fn remove_continued(stored: &mut Vec<(Labels, Vec<TimeRange>)>, last: i64) {
    stored.retain(|(_, periods)| periods.iter().all(|period| period.maxt <= last));
}

impl History {
    /// Returns the start of a catch-up during which a process has died, in ms. Its results can reach up to that time, unlike its progress.
    pub(super) async fn interrupted_at(
        &self,
        group: &GroupEntry,
        past: &Past,
        until: i64,
    ) -> Result<Option<i64>, Unreadable> {
        let matchers = [Matcher::equal(METRIC_NAME, CATCHING_UP), Matcher::equal("rule_group", &group.id)];
        let range = TimeRange::new(past.stored_at.min(until - 1), until);
        Ok(self.marks(self.recent.as_deref(), &matchers, range).await?.iter().map(|mark| mark.t).max())
    }

    /// Reads [`Past::earlier`] for a group whose process has died in a catch-up before it stored any progress.
    pub(super) async fn read_first_results(
        &self,
        (book, group): (&Book, &GroupEntry),
        past: &mut Past,
        until: i64,
    ) -> Result<(), Unreadable> {
        let Some(time) = past.of_other_groups else { return Ok(()) };
        let evaluated = Some(group.schedule.latest(time));
        let mut assumed = Past { evaluated, stored_at: time - group.schedule.interval, ..Past::default() };
        if self.interrupted_at(group, &assumed, until).await?.is_none() {
            return Ok(());
        }
        match self.recent.as_deref() {
            Some(recent) => self.read_recorded(recent, (book, group), &mut assumed, until).await?,
            None => self.query_recorded((book, group), &mut assumed, until).await?,
        }
        past.earlier = assumed.earlier;
        Ok(())
    }

    /// Reports that the results of such a process cannot be read.
    pub(super) fn report_unread(&self, group: &GroupEntry, past: &Past, error: &str) {
        let text = format!(
            "a ruler has died while the group {} caught up, and its results cannot be read; if you have changed their labels, delete the old \
             series from {} on, so that they do not count twice",
            group.id,
            rfc3339_seconds(past.complete_until().unwrap_or_default())
        );
        tracing::warn!(error, "{text}");
        self.notices.lock().insert(text);
    }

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
                if self.interrupted_at(group, past, until).await?.is_some() {
                    self.report_unread(group, past, &error.to_string());
                }
                return Ok(());
            }
            other => other.map_err(loading)?,
        };
        if stored.iter().flat_map(|(_, periods)| periods).all(|period| period.maxt <= range.mint) {
            return Ok(());
        }
        if !self.is_only_ruler(recent, book, group, TimeRange::new(evaluated + interval, until)).await? {
            let last = self.interrupted_at(group, past, until).await?.unwrap_or(0).max(evaluated + interval);
            remove_continued(&mut stored, last - offset);
        }
        past.earlier = self.earlier_results(stored, &Labels::empty());
        Ok(())
    }

    /// Joins the periods of the stored series that differ only in labels that the ruler sets, or that the destination has `added`.
    pub(super) fn earlier_results(&self, stored: Vec<(Labels, Vec<TimeRange>)>, added: &Labels) -> EarlierResults {
        let mut ignored = self.unstored_labels();
        ignored.extend(added.iter().map(|(name, _)| name.to_owned()));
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
