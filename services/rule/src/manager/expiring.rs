//! Keeps the alerts of a previous process from expiring while neither their data nor their stored state can be read.
//!
//! A ruler without a disk does not know these alerts. Alertmanager does, so the ruler reads them there, and repeats them unchanged.
//!
//! For example, the receivers fail at 12:00, and the ruler restarts at 12:05. Alertmanager has `DiskFull` until 12:09. The rule lacks data, so
//! the ruler extends the alert at 12:08, and so on. When the receivers are back, the rule has the alert again, or it expires.
//!
//! The invariant: an alert is repeated only while Alertmanager has it, nobody else repeats it, and no complete answer has contradicted it.

use crate::book::RuleEntry;
use crate::clock::now;
use crate::group::{Shared, affected};
use crate::notifier::active::AlertOrigin;
use crate::status::{Board, Health, Incomplete, RuleStatus};
use farview_model::Labels;
use farview_model::rules::AlertState;
use farview_rules::{AffectedResults, Pattern};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Returns whether a rule may lack alerts of another process, or `None` before its first evaluation.
fn may_lack_alerts(status: &RuleStatus) -> Option<bool> {
    match status.health {
        Health::Unknown => None,
        Health::Incomplete(_) => Some(true),
        Health::Ok | Health::Failed(_) => {
            Some(status.visible.awaits_journal || status.visible.gaps.iter().any(|gap| !gap.is_skipped))
        }
    }
}

/// A rule that may lack alerts. Times are in ms.
struct Watched {
    since: i64,
    /// The number of the last third of a period in which its alerts were read. Rules with the same period thus share their requests.
    round: i64,
    /// The last time at which each alert was pending, if the rule has `keep_firing_for`.
    pending_at: HashMap<Labels, i64>,
}

fn keep_firing_for(entry: &RuleEntry) -> i64 {
    entry.rule.alerting.as_ref().map_or(0, |alerting| alerting.keep_firing_for)
}

/// Returns the states of the alerts of a rule, by the labels with which they are sent.
fn states(shared: &Shared, status: &RuleStatus) -> HashMap<Labels, AlertState> {
    status.alerts.iter().filter_map(|alert| Some((shared.notifier.labels(&alert.labels)?, alert.state))).collect()
}

impl Watched {
    fn note_pending(&mut self, shared: &Shared, entry: &RuleEntry, status: &RuleStatus, now: i64) {
        if keep_firing_for(entry) > 0 {
            self.pending_at.retain(|_, time| now - *time < keep_firing_for(entry));
            let pending = states(shared, status).into_iter().filter(|(_, state)| *state == AlertState::Pending);
            self.pending_at.extend(pending.map(|(labels, _)| (labels, now)));
        }
    }

    /// Returns whether an alert in Alertmanager may still be true, although the rule does not have it.
    fn may_be_true(&self, shared: &Shared, entry: &RuleEntry, health: &Health, labels: &Labels) -> bool {
        let as_sent = |pattern: &Pattern| Pattern {
            labels: shared.notifier.unchanged_labels(&pattern.labels),
            ..pattern.clone()
        };
        let lacks_data = |cause: &Incomplete| {
            AffectedResults::from_iter(affected(shared, entry, &cause.missing_inputs).patterns().iter().map(as_sent))
                .affects(labels)
        };
        let is_of_silent_agent = |(sender, _): &(Pattern, i64)| {
            // A recorded series may lack further labels of the sender.
            let kept = Pattern {
                labels: sender.labels.only(|name| entry.kept.keeps(name)),
                is_exact: false,
                ..sender.clone()
            };
            as_sent(&kept).matches(labels)
        };
        entry.has_feedback()
            || shared.client.silent_agents.senders().iter().any(is_of_silent_agent)
            || now() - self.pending_at.get(labels).unwrap_or(&self.since) < keep_firing_for(entry)
            || matches!(health, Health::Incomplete(cause) if !cause.is_evaluated || lacks_data(cause))
    }
}

/// Extends the alerts of these rules that would expire before long.
async fn extend(shared: &Shared, board: &Board, rules: &[usize], watched: &HashMap<usize, Watched>) {
    let all = rules.iter().map(|number| &board.book.rules[*number].rule);
    let all = Vec::from_iter(all.map(|rule| AlertOrigin { name: &rule.name, query: &rule.query }));
    let mut active = shared.notifier.active_alerts(&all).await;
    for number in rules {
        let entry = &board.book.rules[*number];
        let Some((alerts, status)) = active.get_mut(&entry.rule.name).zip(board.rules[*number].as_ref()) else {
            continue;
        };
        let period = shared.resend_period(&board.book.groups[entry.group]);
        let known = states(shared, &status.lock());
        let health = status.lock().health.clone();
        let may_be_true = |labels: &Labels| match known.get(labels) {
            // Its earlier times are in a gap.
            Some(state) => *state == AlertState::Pending,
            None => watched[number].may_be_true(shared, entry, &health, labels),
        };
        let expiring = alerts.extract_if(|labels, alert| alert.is_expiring(period) && may_be_true(labels));
        shared.notifier.extend(expiring.map(|(_, alert)| alert), period);
    }
}

/// Watches each alerting rule of this member until it has had complete data. Does not return.
pub(crate) async fn run(shared: &Shared, boards: watch::Receiver<Arc<Board>>) {
    let mut board = Arc::clone(&boards.borrow());
    let mut confirmed = HashSet::new();
    let mut watched = HashMap::new();
    loop {
        sleep(CHECK_INTERVAL).await;
        if !Arc::ptr_eq(&board, &boards.borrow()) {
            board = Arc::clone(&boards.borrow());
            confirmed.clear();
            watched.clear();
        }
        let now = now();
        let mut due = Vec::new();
        for (number, status) in board.own_groups().flat_map(|group| board.rules_of(group)) {
            let entry = &board.book.rules[number];
            if entry.rule.alerting.is_none() || confirmed.contains(&number) {
                continue;
            }
            let status = status.lock();
            let Some(may_lack) = may_lack_alerts(&status) else { continue };
            if !may_lack {
                confirmed.insert(number);
                watched.remove(&number);
                continue;
            }
            let rule =
                watched.entry(number).or_insert_with(|| Watched { since: now, round: 0, pending_at: HashMap::new() });
            rule.note_pending(shared, entry, &status, now);
            let round = now / (shared.resend_period(&board.book.groups[entry.group]) / 3).max(1);
            if std::mem::replace(&mut rule.round, round) != round {
                due.push(number);
            }
        }
        extend(shared, &board, &due, &watched).await;
    }
}
