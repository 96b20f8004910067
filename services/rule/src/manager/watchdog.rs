//! Sends the alerts that no evaluation sends: those of rules that lack data or are slow, and the alert about the missing data.

use crate::group::Shared;
use crate::status::{Board, Health, Incomplete};
use farview_model::Labels;
use farview_model::rules::AlertState;
use farview_rules::{Alert, Notification};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// The name of the built-in alert.
const DATA_MISSING: &str = "FarviewRuleDataMissing";
/// Maximum number of rules, and of sources, that it names.
const MAX_NAMES: usize = 10;

pub(super) struct Watchdog {
    /// `--farview.missing-data-for`, in ms.
    missing_for: i64,
    /// The built-in alerts that are firing, with the time at which each was sent, by group.
    firing: HashMap<String, (Notification, i64)>,
}

/// The notifier sets the end.
fn firing(alert: &Alert) -> Notification {
    let (labels, annotations) = (alert.labels.clone(), alert.annotations.clone());
    Notification {
        labels,
        annotations,
        starts_at: alert.fired_at.unwrap_or(alert.active_at),
        ends_at: 0,
        resolved: false,
    }
}

fn list(names: &BTreeSet<&str>, separator: &str) -> String {
    let text = names.iter().take(MAX_NAMES).copied().collect::<Vec<_>>().join(separator);
    if names.len() > MAX_NAMES { format!("{text} and {} more", names.len() - MAX_NAMES) } else { text }
}

fn data_missing(group: &str, rules: &[(&str, Arc<Incomplete>)], starts_at: i64) -> Notification {
    let names = list(&rules.iter().map(|(name, _)| *name).collect(), ", ");
    let missing = list(&rules.iter().flat_map(|(_, cause)| &cause.missing).map(String::as_str).collect(), "; ");
    let effect = match rules.iter().all(|(_, cause)| cause.is_evaluated) {
        true => "They are evaluated with the remaining data.",
        false => "They are not evaluated, and their alerts keep their state.",
    };
    let annotations = [
        ("summary", format!("Rules of the group {group} lack data.")),
        ("description", format!("These rules lack data: {names}. {effect} Missing: {missing}")),
        ("rules", names),
        ("missing", missing),
    ];
    Notification {
        labels: Labels::from_pairs([("alertname", DATA_MISSING), ("rule_group", group), ("severity", "warning")]),
        annotations: annotations.into_iter().map(|(name, text)| (name.to_owned(), text)).collect(),
        starts_at,
        ends_at: 0,
        resolved: false,
    }
}

impl Watchdog {
    pub(super) fn new(missing_for: i64) -> Self {
        Self { missing_for, firing: HashMap::new() }
    }

    pub(super) fn check(&mut self, board: &Board, shared: &Shared, now: i64) {
        // The alert of a group that has moved to another member is not resolved here.
        let (mut before, mut incomplete) = (std::mem::take(&mut self.firing), 0);
        for number in board.own_groups() {
            let (group, mut lacking) = (&board.book.groups[number], Vec::new());
            let period = group.schedule.interval.max(shared.resend_delay);
            for (rule, status) in board.rules_of(number) {
                let (rule, mut status) = (&board.book.rules[rule].rule, status.lock());
                if let Health::Incomplete(cause) = &status.health {
                    lacking.push((rule.name.as_str(), Arc::clone(cause)));
                }
                if status.resend_at <= now && !status.alerts.is_empty() {
                    let alerts = status.alerts.iter().filter(|alert| alert.state == AlertState::Firing);
                    shared.notifier.push(alerts.map(firing).collect(), &rule.query, period);
                    status.resend_at = now.saturating_add(period);
                }
            }
            incomplete += lacking.len();
            let since = lacking.iter().map(|(_, cause)| cause.since).min().filter(|_| self.missing_for > 0);
            let starts_at = since.map(|since| since.saturating_add(self.missing_for)).filter(|start| *start <= now);
            let send = |alert: Notification| shared.notifier.push(vec![alert], "farview_rule_incomplete_rules", period);
            match (starts_at, before.remove(&group.id)) {
                (Some(_), Some(sent)) if now - sent.1 < period => _ = self.firing.insert(group.id.clone(), sent),
                (Some(starts_at), sent) => {
                    let alert = data_missing(&group.id, &lacking, starts_at);
                    if sent.is_none() {
                        tracing::warn!(group = group.id, "{}", alert.annotations["description"]);
                    }
                    send(alert.clone());
                    self.firing.insert(group.id.clone(), (alert, now));
                }
                (None, Some((alert, _))) => send(Notification { ends_at: now, resolved: true, ..alert }),
                (None, None) => {}
            }
        }
        shared.metrics.incomplete_rules.set(incomplete as i64);
    }
}
