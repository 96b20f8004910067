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

use super::{ALERT_METRICS, EVALUATED, History, Past, Unreadable, loading, names_of};
use crate::book::{Book, GroupEntry};
use crate::clock::now;
use crate::results::old_series::OldSeries;
use crate::results::recent::Recent;
use farview_model::{Labels, METRIC_NAME, Matcher, TimeRange, is_stale_nan};
use farview_rules::Sample;
use farview_storeapi::RuleSet;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::Path;

/// A ruler has stopped if an evaluation is overdue by this time, in ms.
const OVERDUE_AFTER: i64 = 5_000;
/// Time for which the old process may still run beside the new one, in ms.
const MAX_OVERLAP: i64 = 20_000;
/// Maximum number of label sets in `--data-dir`, and of those of members.
const MAX_REMEMBERED: usize = 10;

/// The evidence of which other labels are those of this ruler.
pub(crate) struct EarlierLabels {
    /// The labels of the previous processes with the same `--data-dir`. Some may have ended before they evaluated a group.
    of_folder: Vec<Labels>,
    /// The labels that other members of `--farview.rule-service` have announced.
    pub(crate) of_members: Mutex<Vec<Labels>>,
    /// The names of labels that query services remove anyway.
    pub(super) replica_labels: Vec<String>,
    /// The start of this process, in ms.
    pub(crate) started: i64,
}

impl EarlierLabels {
    /// Reads the labels of the previous processes from a folder, and leaves the `own` ones for the next.
    pub(crate) fn open(folder: &Path, own: &Labels, replica_labels: Vec<String>) -> Self {
        let path = folder.join("farview-labels.json");
        let previous =
            serde_json::from_slice::<Vec<BTreeMap<String, String>>>(&std::fs::read(&path).unwrap_or_default());
        let of_folder = Vec::from_iter(previous.into_iter().flatten().map(Labels::from_pairs));
        let all = [own].into_iter().chain(of_folder.iter().filter(|labels| *labels != own)).take(MAX_REMEMBERED);
        let all = Vec::from_iter(all.map(|labels| BTreeMap::from_iter(labels.iter())));
        let content = serde_json::to_vec(&all).unwrap_or_default();
        if of_folder.first() != Some(own)
            && folder.is_dir()
            && let Err(error) = farview_mapped::replace(&path, &content)
        {
            tracing::warn!(%error, path = %path.display(), "cannot save the labels of the ruler");
        }
        Self { of_folder, of_members: Mutex::default(), replica_labels, started: now() }
    }

    /// Remembers the labels of another member, and those that it remembers.
    pub(crate) fn add_member(&self, own: &Labels, other: &RuleSet) {
        let mut known = self.of_members.lock();
        known.retain(|labels| *labels != other.labels);
        known.insert(0, other.labels.clone());
        let further = Vec::from_iter(other.member_labels.iter().filter(|labels| !known.contains(labels)).cloned());
        known.extend(further);
        known.retain(|labels| labels != own);
        known.truncate(MAX_REMEMBERED);
    }

    pub(super) fn without_replica(&self, labels: &Labels) -> Labels {
        labels.without(|name| self.replica_labels.iter().any(|label| label == name))
    }

    /// Returns whether a ruler with the labels `own` may have had the `other` ones. `all` have evaluated the group.
    fn may_have_had(&self, own: &Labels, other: &Labels, all: &Progress) -> bool {
        let is_nested = |a: &Labels, b: &Labels| a.includes(b) || b.includes(a);
        let common = self.without_replica(own);
        let other_common = self.without_replica(other);
        let is_first_replica = all.keys().all(|labels| self.without_replica(labels) != common);
        other_common != common
            && (self.of_folder.contains(other)
                || is_nested(own, other)
                || is_first_replica && is_nested(&common, &other_common))
    }
}

/// The last sample with the progress of a group, by the labels of its ruler.
type Progress = BTreeMap<Labels, Sample>;

/// Reads the progress of a group, or the newest of all groups.
async fn progress(recent: &Recent, group: Option<&GroupEntry>, range: TimeRange) -> Result<Progress, Unreadable> {
    let mut matchers = vec![Matcher::equal(METRIC_NAME, EVALUATED), Matcher::equal("rule", "")];
    matchers.extend(group.map(|group| Matcher::equal("rule_group", &group.id)));
    let mut marks = recent.latest(matchers, range).await.map_err(loading)?;
    marks.sort_by_key(|mark| mark.t);
    let ruler_of = |mark: &Sample| mark.labels.without(|name| [METRIC_NAME, "rule_group"].contains(&name));
    Ok(marks.into_iter().map(|mark| (ruler_of(&mark), mark)).collect())
}

/// The search for the earlier labels of one group.
struct Search<'a> {
    history: &'a History,
    recent: &'a Recent,
    group: &'a GroupEntry,
    /// Whether no ruler has evaluated a group with this name. The progress of all groups counts then.
    is_renamed: bool,
    /// The oldest time that is read, in ms.
    since: i64,
}

impl History {
    /// Returns the past of a group whose last evaluation had other labels.
    pub(super) async fn past_with_other_labels(
        &self,
        book: &Book,
        group: &GroupEntry,
        until: i64,
    ) -> Result<Option<Past>, Unreadable> {
        let Some(recent) = self.recent.as_deref() else { return Ok(None) };
        let mut search =
            Search { history: self, recent, group, is_renamed: false, since: until.saturating_sub(self.max_age) };
        let mut all = search.progress(until).await?;
        if all.is_empty() && recent.journal.head().streams().iter().any(|stream| *stream.external() != self.external) {
            search.is_renamed = true;
            all = search.progress(self.earlier.started).await?;
        }
        let Some(external) = search.previous_labels(&all).await? else { return Ok(None) };
        let previous = self.with_labels(external.clone(), self.ignored.clone());
        let find_markers = async || {
            let mut markers = search.stale_markers(&previous).await?;
            // The matchers also find the series of rulers with further labels.
            for other in all.keys().chain([&self.external]).filter(|other| !external.includes(other)) {
                markers.retain(|marker| !marker.labels.includes(other));
            }
            Ok::<_, Unreadable>(markers)
        };
        if search.is_renamed && find_markers().await?.is_empty() {
            return Ok(None);
        }
        let is_member = self.earlier.of_members.lock().contains(&external);
        let last = all[&external].t;
        let due = if search.is_renamed { last + group.schedule.interval } else { group.schedule.next(last) };
        if !is_member && now() < due + OVERDUE_AFTER {
            return Err(Unreadable::Predecessor(format!("waiting to see whether the ruler {external} has stopped")));
        }
        let markers = find_markers().await?;
        let mut past = previous.read_from(book, group, until, false).await?;
        past.of_other_groups = (search.is_renamed && !is_member).then_some(last);
        past.earlier.is_relabelled = true;
        tracing::info!(group = group.id, previous = %external, "continuing the group with other labels");
        let written_until =
            if is_member { now() - past.query_offset.unwrap_or(group.query_offset) + MAX_OVERLAP } else { i64::MIN };
        let old_series =
            OldSeries { external, markers, written_until, is_renamed: search.is_renamed && past.evaluated.is_none() };
        Ok(Some(Past { old_series: Some(old_series), ..past.of_other_ruler(group) }))
    }
}

impl Search<'_> {
    async fn progress_in(&self, mint: i64, maxt: i64) -> Result<Progress, Unreadable> {
        progress(self.recent, (!self.is_renamed).then_some(self.group), TimeRange::new(mint, maxt)).await
    }

    /// Reads the newest progress, but that of this ruler only up to a time in ms. Later samples are those of this process.
    async fn progress(&self, own_until: i64) -> Result<Progress, Unreadable> {
        let own = &self.history.external;
        let mut all = self.progress_in(self.since, i64::MAX).await?;
        if all.get(own).is_some_and(|mark| mark.t > own_until) {
            all.remove(own);
            all.extend(self.progress_in(self.since, own_until).await?.remove_entry(own));
        }
        Ok(all)
    }

    async fn previous_labels(&self, all: &Progress) -> Result<Option<Labels>, Unreadable> {
        let History { external, earlier, .. } = self.history;
        let own_time = all.get(external).map(|own| own.t);
        let mut newer = Vec::from_iter(all.keys().filter(|labels| Some(all[*labels].t) > own_time));
        newer.sort_by_key(|labels| all[*labels].t);
        if let Some(labels) = newer.iter().rfind(|labels| earlier.of_members.lock().contains(labels)) {
            return Ok(Some((*labels).clone()));
        }
        newer.retain(|labels| {
            all[*labels].t < earlier.started + MAX_OVERLAP && earlier.may_have_had(external, labels, all)
        });
        // A ruler that has run beside this one is independent.
        if let Some(time) = own_time.filter(|_| !newer.is_empty()) {
            let beside = self.progress_in(time - 2 * self.group.schedule.interval, time).await?;
            newer.retain(|labels| !beside.contains_key(labels) || earlier.of_folder.contains(labels));
        }
        let replica_of = |labels: &Labels| labels.only(|name| earlier.replica_labels.iter().any(|one| one == name));
        let same_replica = newer.iter().rfind(|labels| replica_of(labels) == replica_of(external));
        Ok(same_replica.or(newer.last()).copied().cloned())
    }

    /// Returns a stale marker for each series of the group that the `previous` ruler has not ended.
    async fn stale_markers(&self, previous: &History) -> Result<Vec<Sample>, Unreadable> {
        let group = self.group;
        let recorded = names_of(group, METRIC_NAME, |rule| rule.alerting.is_none()).map(|names| vec![names]);
        let alerts = names_of(group, "alertname", |rule| rule.alerting.is_some());
        let of_alerts = ALERT_METRICS.map(|metric| Some(vec![Matcher::equal(METRIC_NAME, metric), alerts.clone()?]));
        let mut markers = Vec::new();
        for matchers in of_alerts.into_iter().chain([recorded]).flatten() {
            let all = self.recent.latest(previous.own(&matchers), TimeRange::new(self.since, i64::MAX)).await;
            let mut all = all.map_err(loading)?;
            // Samples at other times are those of other groups, unless the times of this one have changed.
            let is_on_time =
                |last: &Sample| group.schedule.latest(last.t + group.query_offset) == last.t + group.query_offset;
            let has_same_times = all.iter().any(is_on_time);
            all.retain(|last| !is_stale_nan(last.value) && (is_on_time(last) || !has_same_times));
            for last in all {
                let next = group.schedule.next(last.t + 1 + group.query_offset) - group.query_offset;
                markers.push(Sample::stale(last.labels, next - 1));
            }
        }
        Ok(markers)
    }
}
