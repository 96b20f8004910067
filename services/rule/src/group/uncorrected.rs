//! Keeps the alerts that read wrong results, if the query service takes no [corrections](super::corrections).
//!
//! Only the HTTP API of Farview's query service adds those of other rulers. A ruler can add its own, except through the gRPC API of Thanos.
//! Without them, a rule gets the stored results until they have left its range. Waiting for that would stop the rule after each short silence.
//! So it goes on, and an alerting rule says that it lacks data. It also says so after a late backlog, whose incidents it cannot find.
//!
//! For example, the result of 12:00:20 is too low, because a sender has gone silent. An alert on `min_over_time(errors:rate[10m])` that has
//! fired since 11:00 goes on until 12:10:20. The alerts of other clusters, and those that begin later, end as usual.
//!
//! The invariant: an alert that was active at the time of a wrong result does not end while its rule reads that result.

use super::corrections::recorders;
use super::rule::RuleRun;
use super::scope::Scope;
use super::unanswered::Rules;
use crate::client::missing_input::{MissingInput, RESULTS};
use crate::clock::now;
use farview_model::{Labels, TimeRange};
use farview_rules::{Alert, Pattern};
use std::collections::HashMap;

const TEXT: &str = "recorded series that the rule reads were stored before their samples had arrived, and the query service takes no \
                    corrections; give their group a query_offset, or use the HTTP API of Farview's query service";
/// Time after the arrival of a backlog for which a rule says that it lacks it, in ms. That has to cause the alert on missing data.
const REPORTED_FOR: i64 = 15 * 60_000;

impl RuleRun {
    /// Returns whether a backlog has recently arrived for which the rule gets no corrections.
    fn lacks_backlog(&self, scope: &Scope) -> bool {
        let client = &scope.shared.client;
        let lacks_own = || !client.can_use_own_corrections() && !recorders(&scope.board.book, self.number).is_empty();
        now() - client.late_backlogs.last_arrival() < REPORTED_FOR
            && !client.takes_attached()
            && (lacks_own() || Rules::behind(scope, self.number).reads_other_ruler)
    }

    /// Returns the results of this rule that depend on wrong ones at these evaluation times. Each has the time of the last wrong sample, in ms.
    fn wrong_inputs(&self, scope: &Scope, times: TimeRange) -> Vec<(Pattern, i64)> {
        let client = &scope.shared.client;
        if client.takes_attached() {
            return Vec::new();
        }
        let rules = Rules::behind(scope, self.number);
        let Some(reach) = rules.reach() else { return Vec::new() };
        let offset = scope.group().query_offset;
        let read = TimeRange::new((times.mint - offset).saturating_sub(reach), times.maxt - offset);
        let mut wrong = HashMap::<Labels, i64>::new();
        for number in
            recorders(&scope.board.book, self.number).into_iter().filter(|_| !client.can_use_own_corrections())
        {
            let Some(status) = scope.board.rules[number].as_ref().map(|status| status.lock()) else { continue };
            let all = status.corrections.between(read.mint, i64::MAX).filter(|sample| read.contains(sample.t));
            for sample in all {
                let last = wrong.entry(sample.labels.only(|name| rules.keeps(name))).or_default();
                *last = sample.t.max(*last);
            }
        }
        // Another ruler announces only the times.
        let of_others = client.late_backlogs.last_wrong_time(read).filter(|_| rules.reads_other_ruler);
        let all = wrong.into_iter().chain(of_others.map(|time| (Labels::empty(), time)));
        all.map(|(labels, time)| (Pattern { labels, is_exact: false, source: RESULTS.into() }, time)).collect()
    }

    /// Describes each alert that must not end at these evaluation times.
    pub(super) fn alerts_with_wrong_inputs(&self, scope: &Scope, times: TimeRange) -> Vec<MissingInput> {
        let has_alerts = self.state.alerts().next().is_some();
        let wrong = if has_alerts { self.wrong_inputs(scope, times) } else { Vec::new() };
        let is_kept = |alert: &&Alert| {
            let began = alert.active_at - scope.group().query_offset;
            wrong.iter().any(|(results, time)| began < *time && results.matches(&alert.labels))
        };
        let describe = |alert: &Alert| MissingInput {
            pattern: Pattern { labels: alert.labels.clone(), is_exact: false, source: RESULTS.into() },
            ..MissingInput::of(RESULTS, TEXT)
        };
        self.state.alerts().filter(is_kept).map(describe).collect()
    }

    /// Describes the wrong results that an alerting rule has read at the time `t`, for its health. A recording rule stores its results
    /// anyway, so other rules must not wait for them.
    pub(super) fn describe_wrong_inputs(&self, scope: &Scope, t: i64) -> Option<MissingInput> {
        let is_alerting = self.state.rule().alerting.is_some();
        (is_alerting && (self.lacks_backlog(scope) || !self.wrong_inputs(scope, TimeRange::new(t, t)).is_empty()))
            .then(|| MissingInput::of(RESULTS, TEXT))
    }
}
