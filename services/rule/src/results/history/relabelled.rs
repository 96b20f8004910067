//! Continues a group after a change of `--label`.
//!
//! The journal has the earlier results under the old labels. Left alone, they would count beside the new ones for 5 minutes, and alerts would
//! wait for their `for` period again. The ruler therefore reads the past of the group under the old labels, and ends the old series.
//!
//! For example, `{ruler="global"}` has evaluated 12:00:00, and restarts as `{region="eu", ruler="global"}`. One write to the journal has the
//! new results for 12:01:00 and the stale markers of the old ones for 12:00:59.999.
//!
//! Independent rulers can have the same journal and the same names of groups. The invariant: a wrong guess costs them no sample, because a
//! marker never has an evaluation time.

use super::{ALERT_METRICS, History, Past, Unreadable, loading, names_of, progress_matchers};
use crate::book::GroupEntry;
use crate::clock::now;
use crate::results::recent::Recent;
use farview_model::{Labels, METRIC_NAME, Matcher, TimeRange, is_stale_nan};
use farview_rules::{Rule, Sample};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// A ruler has stopped if an evaluation is overdue by this time, in ms.
const OVERDUE_AFTER: i64 = 5_000;
/// Time for which the old process may still run beside the new one, in ms.
const MAX_OVERLAP: i64 = 20_000;

/// The evidence of which other labels are those of this ruler.
pub(crate) struct EarlierLabels {
    /// The labels of the previous process with the same `--data-dir`.
    of_folder: Option<Labels>,
    /// The labels that other members of `--farview.rule-service` have announced.
    pub(crate) of_members: Mutex<BTreeSet<Labels>>,
    /// The names of labels that query services remove anyway.
    pub(super) replica_labels: Vec<String>,
    /// The start of this process, in ms.
    started: i64,
}

impl EarlierLabels {
    /// Reads the labels of the previous process from a folder, and leaves the `own` ones for the next.
    pub(crate) fn open(folder: &Path, own: &Labels, replica_labels: Vec<String>) -> Self {
        let path = folder.join("farview-labels.json");
        let previous = serde_json::from_slice::<BTreeMap<String, String>>(&std::fs::read(&path).unwrap_or_default());
        let of_folder = previous.ok().map(Labels::from_pairs);
        let content = serde_json::to_vec(&BTreeMap::from_iter(own.iter())).unwrap_or_default();
        if of_folder.as_ref() != Some(own)
            && folder.is_dir()
            && let Err(error) = farview_mapped::replace(&path, &content)
        {
            tracing::warn!(%error, path = %path.display(), "cannot save the labels of the ruler");
        }
        Self { of_folder, of_members: Mutex::default(), replica_labels, started: now() }
    }

    fn without_replica(&self, labels: &Labels) -> Labels {
        labels.without(|name| self.replica_labels.iter().any(|label| label == name))
    }

    /// Returns whether a ruler with the labels `own` may have had the `other` ones. `all` have evaluated the group.
    fn may_have_had(&self, own: &Labels, other: &Labels, all: &Progress) -> bool {
        let is_nested = |a: &Labels, b: &Labels| a.includes(b) || b.includes(a);
        let common = self.without_replica(own);
        let other_common = self.without_replica(other);
        let is_first_replica = all.keys().all(|labels| self.without_replica(labels) != common);
        other_common != common
            && (self.of_folder.as_ref() == Some(other)
                || is_nested(own, other)
                || is_first_replica && is_nested(&common, &other_common))
    }
}

/// The last sample with the progress of a group, by the labels of its ruler.
type Progress = BTreeMap<Labels, Sample>;

async fn progress(recent: &Recent, group: &GroupEntry, range: TimeRange) -> Result<Progress, Unreadable> {
    let matchers = [&progress_matchers(group)[..], &[Matcher::equal("rule", "")]].concat();
    let marks = recent.latest(matchers, range).await.map_err(loading)?;
    let ruler_of = |mark: &Sample| mark.labels.without(|name| [METRIC_NAME, "rule_group"].contains(&name));
    Ok(marks.into_iter().map(|mark| (ruler_of(&mark), mark)).collect())
}

/// The series that have the earlier labels of the ruler, and no stale markers yet.
#[derive(Debug, Clone)]
pub(crate) struct OldSeries {
    pub(crate) external: Labels,
    pub(crate) markers: Vec<Sample>,
    /// The time until which another member may still write them, in ms.
    written_until: i64,
}

impl OldSeries {
    /// Returns the series of one rule.
    pub(crate) fn of_rule(&self, rule: &Rule) -> Self {
        let label = if rule.alerting.is_some() { "alertname" } else { METRIC_NAME };
        let markers = self.markers.iter().filter(|marker| marker.labels.get(label) == Some(&rule.name));
        Self { external: self.external.clone(), markers: markers.cloned().collect(), ..*self }
    }

    /// Removes the markers that must be written together with the results for a time. Times are in ms.
    pub(crate) fn take(&mut self, time: i64, interval: i64) -> Self {
        let markers = Vec::from_iter(self.markers.extract_if(.., |marker| marker.t < time));
        if time <= self.written_until {
            self.markers.extend(markers.iter().map(|marker| Sample::stale(marker.labels.clone(), time + interval - 1)));
        }
        Self { external: self.external.clone(), markers, ..*self }
    }
}

impl History {
    /// Returns the past of a group whose last evaluation had other labels.
    pub(super) async fn past_with_other_labels(
        &self,
        group: &GroupEntry,
        until: i64,
    ) -> Result<Option<Past>, Unreadable> {
        let Some(recent) = self.recent.as_deref() else { return Ok(None) };
        let since = until.saturating_sub(self.max_age);
        let mut all = progress(recent, group, TimeRange::new(since, i64::MAX)).await?;
        // This process may have begun without the past.
        if all.get(&self.external).is_some_and(|own| own.t > until) {
            all.remove(&self.external);
            all.extend(progress(recent, group, TimeRange::new(since, until)).await?.remove_entry(&self.external));
        }
        let Some(external) = self.previous_labels(recent, group, &all).await? else { return Ok(None) };
        let is_member = self.earlier.of_members.lock().contains(&external);
        let previous = self.with_labels(external.clone(), self.ignored.clone());
        let past = previous.read_from(group, until, false).await?;
        let mut markers = previous.stale_markers(recent, group, since).await?;
        // The matchers also find the series of rulers with further labels.
        for other in all.keys().chain([&self.external]).filter(|other| !external.includes(other)) {
            markers.retain(|marker| !marker.labels.includes(other));
        }
        tracing::info!(group = group.id, previous = %external, "continuing the group with other labels");
        let written_until = if is_member { now() - group.query_offset + MAX_OVERLAP } else { i64::MIN };
        Ok(Some(Past { old_series: Some(OldSeries { external, markers, written_until }), ..past.of_other_ruler() }))
    }

    async fn previous_labels(
        &self,
        recent: &Recent,
        group: &GroupEntry,
        all: &Progress,
    ) -> Result<Option<Labels>, Unreadable> {
        let own_time = all.get(&self.external).map(|own| own.t);
        let mut newer = Vec::from_iter(all.iter().filter(|(_, mark)| Some(mark.t) > own_time));
        newer.sort_by_key(|(_, mark)| mark.t);
        if let Some((labels, _)) = newer.iter().rfind(|(labels, _)| self.earlier.of_members.lock().contains(labels)) {
            return Ok(Some((*labels).clone()));
        }
        newer.retain(|(labels, mark)| {
            mark.t < self.earlier.started + MAX_OVERLAP && self.earlier.may_have_had(&self.external, labels, all)
        });
        // A ruler that has run beside this one is independent.
        if let Some(time) = own_time.filter(|_| !newer.is_empty()) {
            let beside = progress(recent, group, TimeRange::new(time - 2 * group.schedule.interval, time)).await?;
            newer.retain(|(labels, _)| !beside.contains_key(labels));
        }
        let replica_of =
            |labels: &Labels| labels.only(|name| self.earlier.replica_labels.iter().any(|one| one == name));
        let same_replica = newer.iter().rfind(|(labels, _)| replica_of(labels) == replica_of(&self.external));
        let Some((labels, mark)) = same_replica.or(newer.last()) else { return Ok(None) };
        if now() < group.schedule.next(mark.t) + OVERDUE_AFTER {
            return Err(Unreadable::Loading(format!("waiting to see whether the ruler {labels} has stopped")));
        }
        Ok(Some((*labels).clone()))
    }

    /// Returns a stale marker for each series of a group that has not ended.
    async fn stale_markers(&self, recent: &Recent, group: &GroupEntry, since: i64) -> Result<Vec<Sample>, Unreadable> {
        let recorded = names_of(group, METRIC_NAME, |rule| rule.alerting.is_none()).map(|names| vec![names]);
        let alerts = names_of(group, "alertname", |rule| rule.alerting.is_some());
        let of_alerts = ALERT_METRICS.map(|metric| Some(vec![Matcher::equal(METRIC_NAME, metric), alerts.clone()?]));
        let mut markers = Vec::new();
        for matchers in of_alerts.into_iter().chain([recorded]).flatten() {
            for last in recent.latest(self.own(&matchers), TimeRange::new(since, i64::MAX)).await.map_err(loading)? {
                let evaluated = last.t + group.query_offset;
                // A sample at another time is from another group.
                if !is_stale_nan(last.value) && group.schedule.latest(evaluated) == evaluated {
                    markers.push(Sample::stale(last.labels, last.t + group.schedule.interval - 1));
                }
            }
        }
        Ok(markers)
    }
}
