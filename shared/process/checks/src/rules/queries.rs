//! Query services that do not answer a ruler.

use crate::Severity::{Critical, Warning};
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "ruler-queries", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (service, ruler) in installation.rulers() {
        let (severity, consequence) = match ruler.query_services.iter().any(|(_, error)| error.is_none()) {
            true => (Warning, "The ruler depends on its other query services."),
            false => (Critical, "No rule is evaluated. No alert begins or ends."),
        };
        let errors = ruler.query_services.iter().filter_map(|(address, error)| Some((address, error.as_ref()?)));
        let summaries =
            errors.map(|(address, error)| format!("The query service {address} does not answer the ruler: {error}."));
        let none = ruler.query_services.is_empty().then(|| "The ruler finds no query service.".to_owned());
        let remedy = "Check the address in --query, or the address and the credentials in --query.config-file.";
        findings.extend(
            summaries.chain(none).map(|summary| Finding::new(severity, summary, consequence, remedy).at(service)),
        );
    }
    findings
}
