//! Makes gaps of the recorded results that have not reached their destination, so that they are evaluated again.

use super::refused::KEPT_FOR;
use super::rule::RuleRun;
use super::scope::Scope;
use crate::book::{LOOKBACK, MAX_NEEDED_PAST};
use crate::client::missing_input::MISSED;
use crate::clock::{doubled, now};
use crate::status::gaps::Gap;
use farview_rules::AffectedResults;

/// Minimum and maximum time without a refusal after which results are sent again, in ms. It grows with each attempt. Receivers lift a
/// restriction after 10 minutes without a refused series.
const DELAYS: (i64, i64) = (10_000, 11 * 60_000);

impl RuleRun {
    /// Makes a gap of the results that did not fit into the queue of their destination. Returns whether there are new ones.
    pub(super) fn add_lost_results(&mut self, scope: &Scope) -> bool {
        let group = scope.group();
        let lost = scope.shared.output.lost().filter(|_| self.state.rule().alerting.is_none());
        let Some((lost, (first_time, cursor))) = lost.zip(self.first_time.zip(self.cursor())) else { return false };
        let first = group.schedule.next(self.lost_until.max(lost.mint - 1).max(first_time - 1));
        let last = group.schedule.latest(lost.maxt + group.query_offset).min(cursor);
        if first > last {
            return false;
        }
        self.lost_until = last;
        self.add_gap(scope, Gap::new(first, last, AffectedResults::total(MISSED)));
        true
    }

    /// Makes a gap of the refused results, if the refusals have ended. Returns whether there were any.
    ///
    /// Results that are refused again may be those of an explosion. Further attempts therefore have only the times that readers need.
    pub(super) fn add_refused_results(&mut self, scope: &Scope) -> bool {
        let entry = self.entry(scope);
        let group = scope.group();
        let is_wanted = entry.rule.alerting.is_none() && self.rebuild.is_none();
        let Some(cursor) = self.cursor().filter(|_| is_wanted) else { return false };
        let mut refusals = scope.shared.output.refusals.lock();
        let Some(refusal) = refusals.after(&entry.rule.name, self.repeated_until) else {
            if now() - self.repeated_until > KEPT_FOR {
                self.repeat_delay = 0;
            }
            return false;
        };
        let delay = self.repeat_delay.max(2 * group.schedule.interval).clamp(DELAYS.0, DELAYS.1);
        if now() - refusal.at < delay {
            return false;
        }
        refusals.note_repeated(&entry.rule.name);
        drop(refusals);
        self.repeated_until = refusal.at;
        let is_first_attempt = std::mem::replace(&mut self.repeat_delay, doubled(delay, DELAYS.1)) == 0;
        let needed = match () {
            () if is_first_attempt && refusal.is_at_limit || entry.needed_past >= MAX_NEEDED_PAST => 0,
            () if entry.is_read => cursor - entry.needed_past - LOOKBACK,
            () => cursor,
        };
        let first = group.schedule.next(needed.max(refusal.times.mint + group.query_offset - 1));
        let last = group.schedule.latest(refusal.times.maxt + group.query_offset).min(cursor);
        self.add_gap(scope, Gap::new(first, last, AffectedResults::total(MISSED)));
        true
    }
}
