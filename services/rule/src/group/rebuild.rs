//! Rebuilds the state of alerts from the data, for a ruler that has started without its journal.
//!
//! An alert with `for: 1h` fires if its expression has been true for the last hour, so the ruler evaluates that hour. The recording rules
//! that it reads are evaluated before it. During an outage of the bucket most answers are incomplete, so their results are only
//! [provisional](crate::status::kept). The times stay a gap, which is filled when complete data are back.

use super::inputs;
use super::past::MAX_STEPS;
use super::rule::{Rebuild, RuleRun};
use super::scope::Scope;
use crate::client::lack::MISSED;
use crate::clock::now;
use crate::status::gaps::Gap;
use farview_rules::{Doubt, RuleState, Unknown};
use std::sync::Arc;

impl RuleRun {
    pub(super) fn begin_rebuild(&mut self, scope: &Scope) {
        let schedule = scope.group().schedule;
        let last = schedule.latest(self.new_since.unwrap_or_else(now));
        let first = schedule.latest(last - self.entry(scope).needed_past.min(scope.shared.catch_up));
        self.is_rebuilt = true;
        if first < last {
            self.add_gap(scope, Gap::new(first, last, Doubt::total(MISSED)));
            let state = RuleState::new(Arc::clone(self.state.rule()));
            self.rebuild = Some(Box::new(Rebuild { next: first, last, state }));
            self.status.lock().is_rebuilding = true;
        }
    }

    /// Evaluates the next times. Returns false if there are none, or if they have to wait.
    pub(super) async fn continue_rebuild(&mut self, scope: &Scope) -> bool {
        let Some(&Rebuild { next, last, .. }) = self.rebuild.as_deref() else { return false };
        if self.new_since.is_none() {
            // The journal has arrived.
            self.end_rebuild();
            return false;
        }
        if inputs::awaits_rebuild(scope, self.number, last) {
            return false;
        }
        let schedule = scope.group().schedule;
        let times = Vec::from_iter(schedule.times(next, last).take(MAX_STEPS as usize));
        let Some(answers) = self.answers(scope, &times).await else { return false };
        let Some(mut rebuild) = self.rebuild.take() else { return false };
        let is_alerting = self.state.rule().alerting.is_some();
        for (time, answer) in times.into_iter().zip(answers) {
            rebuild.next = schedule.next(time);
            let Ok(answer) = answer else { continue };
            // The results of a recording rule are all provisional here, and need their stale markers.
            let doubt = match is_alerting {
                true => self.doubt_of_inputs(scope, time).union(&self.doubt_of(scope, &answer.missing)),
                false => Doubt::default(),
            };
            let context = scope.context(time);
            let output = rebuild.state.evaluate_partly(&context, answer.samples, &doubt, &mut |_| Ok(Vec::new()));
            if let Some(output) = output.ok().filter(|_| !is_alerting) {
                self.status.lock().kept.add(time, output.samples, true);
            }
        }
        if rebuild.next <= last && rebuild.next > next {
            self.rebuild = Some(rebuild);
            return true;
        }
        if is_alerting {
            self.state.continue_from(rebuild.state, schedule.next(last), Unknown::Keep);
        }
        self.end_rebuild();
        true
    }

    fn end_rebuild(&mut self) {
        self.rebuild = None;
        self.status.lock().is_rebuilding = false;
    }
}
