//! Sends the firing alerts that no evaluation has sent, because their rules lack data or are slow.

use crate::group::{Shared, shared_progress};
use crate::results::history::Past;
use crate::status::{Board, RuleStatus};
use farview_model::rules::AlertState;
use farview_rules::{Alert, Notification};
use futures::future::join_all;

/// The notifier sets the end.
fn firing(alert: &Alert) -> Notification {
    let labels = alert.labels.clone();
    let annotations = alert.annotations.clone();
    let starts_at = alert.fired_at.unwrap_or(alert.active_at);
    Notification { labels, annotations, starts_at, ends_at: 0, resolved: false }
}

fn is_due(status: &RuleStatus, now: i64) -> bool {
    status.resend_at <= now && !status.alerts.is_empty()
}

/// Sends the alerts that are due at time `now`.
pub(super) async fn resend(shared: &Shared, board: &Board, now: i64) {
    let due = board.own_groups().filter(|group| board.rules_of(*group).any(|(_, status)| is_due(&status.lock(), now)));
    join_all(Vec::from_iter(due.map(|group| resend_group(shared, board, group, now)))).await;
}

async fn resend_group(shared: &Shared, board: &Board, number: usize, now: i64) {
    let group = &board.book.groups[number];
    let interval = group.schedule.interval;
    let period = shared.resend_period(group);
    let is_outdated = |status: &RuleStatus| is_due(status, now) && status.cursor < Some(group.schedule.latest(now));
    let may_overlap =
        shared.history.is_divided && board.rules_of(number).any(|(_, status)| is_outdated(&status.lock()));
    let past = if may_overlap { shared_progress(&shared.history, group).await } else { Past::default() };
    for (rule, status) in board.rules_of(number) {
        let rule = &board.book.rules[rule].rule;
        let mut status = status.lock();
        if !is_due(&status, now) {
            continue;
        }
        // A member that is further may have resolved the alerts. If it has stopped, they must be sent before they expire.
        let recently = now.saturating_sub(period).saturating_sub(interval);
        if past.cursor(&rule.name) > status.cursor.max(Some(recently)) {
            status.resend_at = now.saturating_add(period / 2);
            continue;
        }
        let alerts = status.alerts.iter().filter(|alert| alert.state == AlertState::Firing);
        shared.notifier.push(alerts.map(firing).collect(), &rule.query, period);
        status.resend_at = now.saturating_add(period);
    }
}
