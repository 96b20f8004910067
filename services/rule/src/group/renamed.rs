//! Follows the results that `write_relabel_configs` renames by labels which their rule does not fix.
//!
//! The [book](crate::book::RuleEntry::stored) cannot know these names, so only readers in its group wait for the rule. The rule therefore
//! learns them from its results, and announces its gaps under each of them. Other readers then treat it like a rule of another ruler.
//!
//! For example, `errors{team="a"}` is sent as `a_errors`. If the first such result is one that fills an outage, the readers of `a_errors` may
//! have filled these times already. It then counts as a [late backlog](super::late_backlogs), and they evaluate the times again.
//!
//! The invariant: a past result is stored under a name that was announced, or its time is reported as that of a late backlog.

use super::corrections::recorders;
use super::rule::RuleRun;
use super::scope::Scope;
use super::written_corrections::write_wrong_times;
use crate::clock::now;
use farview_model::TimeRange;
use farview_rules::Sample;
use farview_storeapi::Abandoned;
use std::collections::BTreeSet;

/// Maximum number of further names that a rule announces.
const MAX_NAMES: usize = 100;
/// Time for which a late backlog also stands for the results that follow it, in ms. Readers evaluate its times again after a minute.
const REPORTED_FOR: i64 = 30_000;

impl RuleRun {
    /// Returns whether readers can wait for a name. The ruler ignores announcements about its own rules, and a rule must not wait for itself.
    fn can_announce(&self, scope: &Scope, name: &str) -> bool {
        let book = &scope.board.book;
        let behind = recorders(book, self.number).into_iter().chain([self.number]);
        let mut selectors = behind.flat_map(|number| &book.rules[number].selectors);
        !scope.shared.client.written.lock().contains(name)
            && selectors.all(|selector| selector.metric.as_deref() != Some(name))
    }

    /// Announces a further name of its results from now on, if that is possible.
    pub(super) fn add_name(&self, scope: &Scope, name: &str) {
        let is_usable = self.entry(scope).may_be_renamed && self.can_announce(scope, name);
        let names = &mut self.status.lock().other_names;
        if is_usable && names.len() < MAX_NAMES {
            names.insert(name.to_owned());
        }
    }

    /// Forgets the names that it can no longer announce after a reload.
    pub(super) fn check_names(&self, scope: &Scope) {
        let mut names = self.status.lock().other_names.clone();
        names.retain(|name| self.can_announce(scope, name));
        self.status.lock().other_names = names;
    }

    /// Learns the names of some results. Returns whether any of them was not announced.
    pub(super) fn learn_names(&self, scope: &Scope, samples: &[Sample]) -> bool {
        let entry = self.entry(scope);
        if !entry.may_be_renamed {
            return false;
        }
        let sent = samples.iter().filter_map(|sample| scope.shared.output.stored_labels(&sample.labels));
        let mut names = BTreeSet::from_iter(sent.map(|labels| labels.metric_name().to_owned()));
        names.retain(|name| *name != entry.stored.name && !self.status.lock().other_names.contains(name));
        names.iter().for_each(|name| self.add_name(scope, name));
        !names.is_empty()
    }

    /// Makes all rulers evaluate their rules again, from the evaluation time `t` on.
    pub(super) fn report_unannounced(&mut self, scope: &Scope, t: i64) {
        let shared = &scope.shared;
        let times = TimeRange::new(t - scope.group().query_offset - 1, now());
        if self.unannounced.contains(times.mint) && times.maxt - self.unannounced.maxt < REPORTED_FOR {
            return;
        }
        self.unannounced = times;
        let entry = Abandoned::of_renamed_results(times);
        write_wrong_times(shared, &entry);
        shared.abandoned.add([entry], times.maxt);
        shared.client.late_backlogs.add(times, times.maxt);
    }
}
