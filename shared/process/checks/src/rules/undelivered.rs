//! Alertmanagers that do not accept alerts.

use crate::Severity::{Critical, Warning};
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "alerts-not-delivered", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (service, ruler) in installation.rulers().filter(|(_, ruler)| !ruler.alerting_rules.is_empty()) {
        let (severity, consequence) = match ruler.alertmanagers.iter().any(|(_, problem)| problem.is_none()) {
            true => (Warning, "Notifications depend on the other Alertmanagers."),
            false => (Critical, "Nobody is notified of the alerts of this ruler."),
        };
        let remedy = "Check the address in --alertmanagers.url, or the address and the credentials in --alertmanagers.config-file.";
        let finding = |summary: String| Finding::new(severity, summary, consequence, remedy).at(service);
        let is_wanted = ["url", "config", "config-file"]
            .iter()
            .any(|name| !service.flag(&format!("alertmanagers.{name}")).is_empty());
        if is_wanted && ruler.alertmanagers.is_empty() {
            findings.push(finding("The ruler finds no Alertmanager.".to_owned()));
        }
        for (url, problem) in ruler.alertmanagers.iter().filter_map(|(url, problem)| Some((url, problem.as_ref()?))) {
            findings.push(
                finding(format!("The Alertmanager {url} does not accept alerts: {}.", problem.error))
                    .since(problem.since),
            );
        }
    }
    findings
}
