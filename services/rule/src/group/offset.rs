//! Keeps a rule from storing a time twice, or skipping one, after its `query_offset` has changed.
//!
//! For example, the offset grows from 0 to 2 minutes at 12:00. The evaluation at 12:01 is for 11:59, which has results. If their labels have
//! changed too, both would count. A recording rule therefore goes on at 12:03. An alerting rule must not pause, so it only leaves out `ALERTS`.
//! If the offset shrinks, a recording rule catches up, and all gaps begin that much earlier.

use super::rule::RuleRun;
use super::scope::Scope;
use crate::status::gaps::Gap;
use farview_model::is_stale_nan;
use farview_rules::{ALERTS, Sample};

impl RuleRun {
    /// Moves the gaps to the times of the group. A reload changes these if the group begins or ceases to share a query with another one.
    pub(super) fn follow_schedule(&mut self, scope: &Scope) {
        let schedule = scope.group().schedule;
        let has_same_interval = self.interval.replace(schedule.interval) == Some(schedule.interval);
        let moved = |time: i64| schedule.latest(time);
        // A new offset moves them anyway.
        if has_same_interval && self.query_offset == Some(scope.group().query_offset) {
            self.move_gaps(moved);
            self.replays = self.replays.drain().map(|(first, state)| (moved(first), state)).collect();
        }
    }

    fn move_gaps(&mut self, moved: impl Fn(i64) -> i64 + Copy) {
        self.gaps.move_times(moved);
        if let Some(outdated) = &mut self.outdated {
            outdated.until = moved(outdated.until);
            outdated.gaps.move_times(moved);
        }
    }

    /// Adapts the cursor and the gaps to the offset of the group.
    pub(super) fn follow_offset(&mut self, scope: &Scope) {
        let group = scope.group();
        let previous = self.query_offset.replace(group.query_offset).filter(|offset| *offset != group.query_offset);
        let Some((previous, cursor)) = previous.zip(self.cursor()) else { return };
        let change = group.query_offset - previous;
        let moved = |time: i64| group.schedule.latest(time + change);
        self.stored_until = self.stored_until.max(Some(cursor - previous));
        if self.state.rule().alerting.is_some() {
            let oldest = self.gaps.iter().next().filter(|_| change < 0).cloned();
            if let Some(gap) = oldest {
                let first = moved(gap.first);
                self.replays = self.replays.remove(&gap.first).map(|state| (first, state)).into_iter().collect();
                self.add_gap(scope, Gap { first, ..gap });
            }
            return;
        }
        self.status.lock().cursor = Some(cursor + change);
        self.move_gaps(moved);
        self.replays.clear();
    }

    /// Returns whether a recording rule has no results yet for the times after those of its previous offset.
    pub(super) fn repeats_times(&self, scope: &Scope) -> bool {
        let is_repeated = |cursor: i64| Some(cursor - scope.group().query_offset) <= self.stored_until;
        self.state.rule().alerting.is_none() && self.cursor().is_some_and(is_repeated)
    }

    /// Removes the samples of `ALERTS` for the times of the previous offset. A stale marker has to follow the last of these.
    pub(super) fn remove_repeated(&self, samples: &mut Vec<Sample>) {
        let Some(until) = self.stored_until else { return };
        samples
            .retain(|sample| sample.t > until || is_stale_nan(sample.value) || sample.labels.metric_name() != ALERTS);
        for marker in samples.iter_mut().filter(|sample| is_stale_nan(sample.value)) {
            marker.t = marker.t.max(until + 1);
        }
    }
}
