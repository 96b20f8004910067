//! Corrects the results that a recording rule has stored before the silence of a sender was known.
//!
//! Without a `query_offset`, a rate falls as soon as a scrape is overdue, and a gauge keeps its last value. The gap of the rule begins only when answers mention the silence.
//! So when the sender has delivered, the ruler [corrects](super::corrections) the times just before that gap. Another ruler that stops counts as
//! such a sender.
//!
//! For example, the last scrape of `west` is that of 12:00:00. The result of 12:00:20 is 0.75, and the gap begins at 12:00:30. When `west` has
//! returned, rules read 1 for 12:00:20. Other queries get the stored value, with an info.
//!
//! The invariant: a result that a noticed silence has made wrong is announced. From that, each process corrects it for its readers.

use super::corrections::correct_results;
use super::inputs;
use super::rule::RuleRun;
use super::scope::Scope;
use super::written_corrections::{write_changes, write_wrong_times};
use crate::clock::now;
use farview_model::TimeRange;
use farview_rules::Pattern;
use farview_storeapi::{Abandoned, notice};
use tokio::time::timeout;

impl RuleRun {
    /// Corrects the results before the time `first`, from which on the `returned` sources were missing.
    pub(super) async fn correct_early_results(&self, scope: &Scope, first: i64, returned: Vec<Pattern>) {
        let group = scope.group();
        let senders = Vec::from_iter(returned.into_iter().filter(|source| self.unnoticed_for(scope, source) > 0));
        let unnoticed_for = senders.iter().map(|sender| self.unnoticed_for(scope, sender)).max();
        let Some(unnoticed_for) = unnoticed_for.filter(|_| self.state.rule().alerting.is_none()) else { return };
        let last = group.schedule.previous(first);
        let times = TimeRange::new(last - unnoticed_for, last);
        {
            let corrections = &mut self.status.lock().corrections;
            corrections.add_unchecked(times);
            corrections.add_unwritten(times);
            // An earlier attempt may have lacked the sender that has just returned.
            corrections.waiting = None;
        }
        let missing = timeout(scope.time_for_second_query(), correct_results(scope, self.number, last)).await;
        let unknown =
            missing.ok().flatten().map(|missing| inputs::affected(&scope.shared, self.entry(scope), &missing));
        // Other rulers go on as soon as the gap is filled.
        write_changes(scope, self.number).await;
        for sender in &senders {
            let is_checked = unknown.as_ref().is_some_and(|unknown| !unknown.affects(&sender.labels));
            let status = self.status.lock();
            let wrong = status.corrections.between(times.mint, last).filter(|sample| sender.matches(&sample.labels));
            let wrong = wrong.map(|sample| TimeRange::new(sample.t - 1, sample.t)).reduce(TimeRange::union);
            let all = TimeRange::new(times.mint - group.query_offset, last - group.query_offset);
            let Some(wrong) = (if is_checked { wrong } else { Some(all) }) else { continue };
            let entry = Abandoned::of_early_results(&sender.labels, wrong);
            let text = notice::late_backlog(&entry.address, wrong, wrong.maxt).text;
            tracing::warn!(group = group.id, rule = self.state.rule().name, source = &*sender.source, "{text}");
            write_wrong_times(&scope.shared, &entry);
            scope.shared.abandoned.add([entry], now());
        }
    }
}
