//! Rulers or Prometheus servers that send the same alerts with different labels.

use crate::Severity::Warning;
use crate::{Check, Finding, Installation};
use farview_facts::Service;

pub(crate) const CHECK: Check = Check { id: "alerts-sent-twice", run };

fn of_rulers(label: &str) -> Finding {
    Finding::new(
        Warning,
        format!("Two rulers send the same alerts, with different values of the label {label}."),
        "Alertmanager takes them for different alerts, and notifies twice.",
        format!("Start the rulers with --alert.label-drop={label}."),
    )
}

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let rulers: Vec<_> = installation.rulers().collect();
    let mut findings = Vec::new();
    for (at, (first, a)) in rulers.iter().enumerate() {
        for (second, b) in &rulers[at + 1..] {
            let is_same_work = overlap(&a.query_services, &b.query_services)
                && overlap(&a.alertmanagers, &b.alertmanagers)
                && a.alerting_rules.iter().any(|rule| b.alerting_rules.binary_search(rule).is_ok())
                && !installation.are_in_different_clusters(first, second);
            let differs = |name: &&String| a.alert_labels.get(*name) != b.alert_labels.get(*name);
            if let Some(name) =
                a.alert_labels.keys().chain(b.alert_labels.keys()).find(differs).filter(|_| is_same_work)
            {
                findings.push(of_rulers(name).in_flags_of(first).at(*second));
            }
        }
    }
    // Relabelling may drop the label too.
    let is_plain = |ruler: &&Service| {
        let has = |prefix: &str| ruler.explicit.iter().any(|flag| flag.starts_with(prefix));
        has("alertmanagers.") && !has("alert.relabel-config")
    };
    for ruler in installation.all("rule").filter(is_plain) {
        let is_sent = |name: &&str| ruler.flag("alert.label-drop").split(',').all(|dropped| dropped != *name);
        findings.extend(
            installation.pod_labels(ruler).into_iter().filter(is_sent).map(|name| of_rulers(name).in_flags_of(ruler)),
        );
    }
    let pairs =
        installation.namesakes(|(_, a), (_, b)| a.alert_labels.iter().zip(&b.alert_labels).any(|(a, b)| a != b));
    for ((first, _), (second, _)) in pairs {
        let finding = Finding::new(
            Warning,
            "Two replicas of Prometheus send their alerts with their replica label.",
            "Alertmanager takes them for different alerts, and notifies twice.",
            "Remove the replica label with the action `labeldrop` in `alerting.alert_relabel_configs`.",
        );
        findings.push(finding.at(first).at(second));
    }
    findings
}

/// Returns whether two lists have an address in common.
fn overlap<T>(a: &[(String, T)], b: &[(String, T)]) -> bool {
    a.iter().any(|(address, _)| b.iter().any(|(other, _)| other == address))
}
