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
use crate::status::{Board, Health, RuleStatus};
use farview_model::Labels;
use farview_model::rules::AlertState;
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

/// Returns a test of whether an alert in Alertmanager may still be true, although the rule does not send it.
fn may_be_true(shared: &Shared, entry: &RuleEntry, status: &RuleStatus) -> impl Fn(&Labels) -> bool + use<> {
    let known = status.alerts.iter().filter_map(|alert| Some((shared.notifier.labels(&alert.labels)?, alert.state)));
    let known: HashMap<Labels, AlertState> = known.collect();
    let lacking = match &status.health {
        Health::Incomplete(cause) => Some((cause.is_evaluated, affected(entry, &cause.lacks))),
        _ => None,
    };
    let has_hysteresis = entry.has_hysteresis();
    move |labels| match known.get(labels) {
        // Its earlier times are in a gap.
        Some(state) => *state == AlertState::Pending,
        None if has_hysteresis => true,
        None => lacking.as_ref().is_some_and(|(is_evaluated, affected)| !is_evaluated || affected.affects(labels)),
    }
}

/// Extends the alerts of these rules that would expire before long.
async fn extend(shared: &Shared, board: &Board, rules: &[usize]) {
    let all = Vec::from_iter(rules.iter().map(|number| &*board.book.rules[*number].rule));
    let mut active = shared.notifier.active_alerts(&all).await;
    for number in rules {
        let entry = &board.book.rules[*number];
        let Some((alerts, status)) = active.get_mut(&entry.rule.name).zip(board.rules[*number].as_ref()) else {
            continue;
        };
        let period = shared.resend_period(&board.book.groups[entry.group]);
        // An alert that is being repeated has at least two periods left.
        let soon = now().saturating_add(period.saturating_mul(3) / 2);
        let may_be_true = may_be_true(shared, entry, &status.lock());
        let expiring = alerts.extract_if(|labels, alert| alert.ends_at < soon && may_be_true(labels));
        shared.notifier.extend(expiring.map(|(_, alert)| alert), period);
    }
}

/// Watches each alerting rule of this member until it has had complete data. Does not return.
pub(crate) async fn run(shared: &Shared, boards: watch::Receiver<Arc<Board>>) {
    let mut board = Arc::clone(&boards.borrow());
    let mut confirmed = HashSet::new();
    let mut checked_at = HashMap::new();
    loop {
        sleep(CHECK_INTERVAL).await;
        if !Arc::ptr_eq(&board, &boards.borrow()) {
            board = Arc::clone(&boards.borrow());
            confirmed.clear();
            checked_at.clear();
        }
        let now = now();
        let mut due = Vec::new();
        for (number, status) in board.own_groups().flat_map(|group| board.rules_of(group)) {
            let entry = &board.book.rules[number];
            if entry.rule.alerting.is_none() || confirmed.contains(&number) {
                continue;
            }
            let pause = shared.resend_period(&board.book.groups[entry.group]) / 3;
            match may_lack_alerts(&status.lock()) {
                Some(false) => _ = confirmed.insert(number),
                // Rules with the same period share their requests.
                Some(true)
                    if checked_at.insert(number, now).is_none_or(|last| last / pause.max(1) != now / pause.max(1)) =>
                {
                    due.push(number)
                }
                _ => {}
            }
        }
        extend(shared, &board, &due).await;
    }
}
