//! Continues a rule that is changed while its data are missing.
//!
//! The rules that are loaded evaluate the whole outage, also the times before a change. An alert and the recorded series that it reads
//! then always fit together, and no rule has to be kept after its removal.
//!
//! For example, the cluster `west` is away from 12:00 to 13:00, and a recording rule gets another label at 12:30. The gap of the old rule
//! goes to the new one. At 13:00, the old series of `west` get their stale markers for 12:00, and the new ones begin there. A rule with a new
//! name has no predecessor, so it gets a gap for the outage so far.
//!
//! The invariant: for each time of an outage, a result is stored under its old labels or under its new ones, but not under both.

use super::inputs;
use super::rule::{Outdated, RuleRun};
use super::scope::Scope;
use crate::client::missing_input::MissingInput;
use crate::clock::now;
use crate::results::history::Past;
use crate::status::gaps::Gap;
use farview_model::Labels;
use farview_rules::{AffectedResults, Alert, Rule, Sample, carry_over};
use std::collections::HashSet;
use std::sync::Arc;

/// Time for which a new rule waits until another ruler tells since when its results are missing, in ms.
const MAX_UNDATED: i64 = 60_000;

/// Returns in how many of the labels that a rule sets a stored series differs. The `external` labels replace those of the rule.
fn differences(rule: &Rule, series: &Labels, external: &Labels) -> usize {
    let own = rule.labels.iter().filter(|(name, _)| external.get(name).is_none());
    own.filter(|(name, value)| series.get(name).unwrap_or_default() != *value).count()
}

impl RuleRun {
    fn outdated(&self) -> Option<Box<Outdated>> {
        let until = self.cursor().filter(|_| self.state.rule().alerting.is_none() && !self.gaps.is_empty())?;
        let gaps = self.gaps.clone();
        let earlier = self.outdated.iter().flat_map(|outdated| &outdated.series);
        Some(Box::new(Outdated {
            until,
            gaps,
            is_marked: false,
            series: self.state.series().iter().chain(earlier).cloned().collect(),
        }))
    }

    /// Ends the old series that wait for their data. With remote write, the next process could not find them. A series that goes on loses no
    /// sample, because the marker has no evaluation time.
    pub(super) fn end_waiting_series(&mut self, scope: &Scope) {
        let is_remote = scope.shared.history.recent.is_none();
        let Some(outdated) = self.outdated.as_mut().filter(|outdated| is_remote && !outdated.is_marked) else { return };
        outdated.is_marked = true;
        let offset = self.query_offset.unwrap_or(scope.group().query_offset);
        let markers = outdated.series.iter().filter_map(|labels| {
            let first = outdated.gaps.waiting_since(labels, outdated.until, scope.group().schedule.interval)?;
            Some(Sample::stale(labels.clone(), first - offset - 1))
        });
        scope.shared.output.push(markers.collect(), true);
    }

    /// Returns the old series, if they may end at a time that the rule fills.
    pub(super) fn outdated_before(&self, time: i64) -> Option<&HashSet<Labels>> {
        let outdated = self.outdated.as_deref()?;
        outdated.gaps.iter().any(|gap| (gap.first..=gap.last).contains(&time)).then_some(&outdated.series)
    }

    /// Returns a test for the series that end at the time `next`, if the old series go on there after a `time` that the rule fills. A series
    /// does not end where it waits in a further gap, because the marker would take the place of its result.
    pub(super) fn outdated_after(&self, time: i64, next: i64) -> Option<impl Fn(&Labels) -> bool> {
        let outdated = self.outdated.as_deref()?;
        let further = outdated.gaps.iter().find(|gap| (gap.first..=gap.last).contains(&next));
        let ends = move |labels: &Labels| {
            !outdated.series.contains(labels) && further.is_none_or(|gap| !gap.affected.affects(labels))
        };
        (time < outdated.until && outdated.gaps.iter().any(|gap| gap.last == time)).then_some(ends)
    }

    /// Returns a test for the stored series with the name of the rule. It is false for those that another rule may have written.
    fn is_own_series<'a>(&self, scope: &'a Scope) -> impl Fn(&Labels) -> bool + use<'a> {
        let rule = &*self.entry(scope).rule;
        let mut namesakes = self.namesakes(scope);
        namesakes.retain(|other| other.alerting.is_none());
        let external = &scope.shared.external;
        move |labels| {
            namesakes.iter().all(|other| differences(other, labels, external) > differences(rule, labels, external))
        }
    }

    /// Takes over the series that another process has stored under the name of the rule. It may have had other labels or another expression.
    pub(super) fn resume_series(&mut self, scope: &Scope, past: &Past) {
        let name = &self.state.rule().name;
        let own = Vec::from_iter(past.series.iter().filter(|labels| labels.metric_name() == name).cloned());
        self.earlier_results = past.earlier.of_metric(name);
        self.note_outages();
        self.state.add_series(own.into_iter().filter(self.is_own_series(scope)));
        let changed_at = self.outdated.as_ref().map(|outdated| outdated.until);
        self.outdated = self.outdated();
        if let Some(outdated) = self.outdated.as_mut().filter(|_| self.first_time.is_some()) {
            outdated.until = changed_at.unwrap_or(self.unwritten.mint - 1);
        }
    }

    /// Tells the [earlier results](crate::results::earlier) which results wait in gaps.
    pub(super) fn note_outages(&mut self) {
        if let Some(earlier) = &mut self.earlier_results {
            self.gaps.iter().for_each(|gap| earlier.add_outages(&gap.affected));
        }
    }

    /// Removes the results for the time `t` that a previous process has stored under other labels, and ends its series after these.
    pub(super) fn keep_earlier_results(&mut self, scope: &Scope, t: i64, samples: &mut Vec<Sample>) {
        self.note_outages();
        let time = t - scope.group().query_offset;
        let interval = scope.group().schedule.interval;
        let Some(earlier) = self.earlier_results.as_ref().filter(|earlier| earlier.reach(time, interval)) else {
            return;
        };
        let ended = earlier.remove_repeated(samples, (time, interval), self.is_own_series(scope));
        scope.shared.output.replace(Vec::new(), Some(ended).filter(|ended| !ended.markers.is_empty()), true);
    }

    /// Goes on as a rule with the same name and labels.
    pub(crate) fn continue_as(mut self, rule: &Arc<Rule>, external: &Labels) -> Option<Self> {
        if self.state.rule().expr != rule.expr {
            self.outdated = self.outdated();
            self.state.change_expression(external);
            self.replays.values_mut().for_each(|state| state.change_expression(external));
        }
        let continued = |state| carry_over(vec![state], std::slice::from_ref(rule)).0.pop();
        self.replays = self.replays.drain().filter_map(|(first, state)| Some((first, continued(state)?))).collect();
        self.state = continued(self.state)?;
        Some(self)
    }

    /// Returns whether it is an alerting rule that lacks data, and has the expression of another one.
    pub(crate) fn may_be_renamed_to(&self, other: &Rule) -> bool {
        let own = self.state.rule();
        let lacks_data = !self.affected.is_empty() || self.state.alerts().any(|alert| alert.unanswered.is_some());
        own.alerting.is_some() && other.alerting.is_some() && lacks_data && own.query == other.query
    }

    /// Takes the place of a rule with other labels, or of an alerting rule with another name. The old series end when the new ones begin.
    /// So do the old alerts whose data are missing, because the new ones cannot begin.
    pub(crate) fn replace(&mut self, old: &Self) {
        self.state.add_series(old.state.series().iter().cloned());
        let is_recording = self.state.rule().alerting.is_none();
        let is_alike = is_recording == old.state.rule().alerting.is_none();
        if is_recording && is_alike && self.cursor().is_none() && old.first_time.is_none() {
            self.replaced = old.replaced.clone().or_else(|| Some(Arc::clone(old.state.rule())));
            self.is_taken_over = old.is_taken_over;
        }
        if self.cursor().is_some() || old.cursor().is_none() {
            return;
        }
        self.status.lock().cursor = old.cursor();
        self.new_since = None;
        self.interval = old.interval;
        self.query_offset = old.query_offset;
        self.stored_until = old.stored_until;
        if is_alike && old.awaits_journal() {
            self.new_since = old.new_since;
            self.first_time = old.first_time;
            self.is_rebuilt = true;
            self.lacked_journal = true;
        }
        if is_alike {
            let lacks_data = |alert: &&Alert| alert.unanswered.is_some() || old.affected.affects(&alert.labels);
            self.state.adopt(old.state.alerts().filter(lacks_data));
            self.outdated = old.outdated();
            self.gaps = old.gaps.clone();
            self.earlier_results.clone_from(&old.earlier_results);
            self.marks.clone_from(&old.marks);
            self.affected = old.affected.clone();
            self.affected_by_query = old.affected_by_query.clone();
            self.is_new = !is_recording && self.gaps.is_empty();
        }
    }

    /// Gives a new rule a gap for the times before `t` at which its data were already missing. It may be a rule that was renamed or moved,
    /// whose incidents in the outage nobody else sends.
    pub(super) async fn add_outage_so_far(
        &mut self,
        scope: &Scope,
        t: i64,
        missing_inputs: &[MissingInput],
        affected: &AffectedResults,
    ) {
        if !self.is_new {
            return;
        }
        let reads_new_rule = inputs::reads_new_rule(scope, self.number);
        let schedule = scope.group().schedule;
        // A ruler that has not read its past yet announces all times that it could make up. It names the true ones within seconds.
        let is_young = self.first_time.is_none_or(|first| t - first < MAX_UNDATED);
        let is_undated = |input: &&MissingInput| {
            let is_oldest = |until: i64| until < now() - scope.shared.catch_up + MAX_UNDATED;
            is_young && input.waiting_metric().is_some() && input.delivered_until().is_some_and(is_oldest)
        };
        let dated = missing_inputs.iter().filter(|input| !is_undated(input));
        let of_sources = dated.filter_map(|input| Some(input.endpoint.as_ref()?.since));
        let since = of_sources.chain(inputs::first_waiting(scope, self.number).map(|first| first - 1)).min();
        if let Some((since, pattern)) = since.zip(affected.patterns().first()) {
            let first = schedule.next(since.max(t - scope.shared.catch_up));
            let last = schedule.previous(t);
            let rule = Arc::clone(self.state.rule());
            // The gaps of its readers may begin before the source was found missing.
            let earlier = schedule.previous(schedule.previous(first));
            let has_new_name =
                || Box::pin(scope.shared.history.lacked_metric(&rule.name, earlier - scope.group().query_offset));
            if rule.alerting.is_some() {
                self.add_gap(scope, Gap::new(first, last, affected.clone()));
            } else if self.entry(scope).is_read && first <= last && has_new_name().await {
                // With only the missing results, a sum over these times would be too low.
                let all = affected.union(&AffectedResults::total(&pattern.source));
                self.add_gap(scope, Gap::new(earlier, last, all));
            }
        }
        self.is_new = reads_new_rule || missing_inputs.iter().any(|input| is_undated(&input));
    }
}
