//! Endpoints that are not in use, and data that are missing.

use crate::Severity::{Critical, Warning};
use crate::finding::{labels, quoted};
use crate::{Check, Finding, Installation, Place};

pub(crate) const CHECK: Check = Check { id: "endpoint-down", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (_, query) in installation.queries() {
        let endpoint_at = |address: &str| query.endpoints.iter().find(|endpoint| endpoint.address == address);
        for missing in &query.missing {
            let data = if missing.labels.is_empty() {
                "its data".to_owned()
            } else {
                format!("the data of {}", labels(&missing.labels))
            };
            let (severity, consequence) = match missing.replica_answers {
                true if missing.component == "sender" => {
                    (Warning, format!("Answers may lack a part of {data}, and say so. Alerts on that part do not end."))
                }
                true => (Warning, format!("A replica has {data}. If it fails too, they are missing.")),
                false => {
                    (Critical, format!("Answers lack {data}, and say so. Requests that accept no partial answer fail."))
                }
            };
            let kind = if missing.component == "sender" { "sender" } else { "endpoint" };
            let summary = format!("The {kind} {} is missing: {}.", missing.address, missing.problem);
            let finding = match missing.can_be_forgotten {
                _ if missing.is_journal => Finding::new(
                    severity,
                    format!(
                        "The last samples of `farview {}` are only in its journal, which Thanos does not read.",
                        missing.component
                    ),
                    consequence,
                    format!(
                        "Start one `farview {}` with its previous flags, send it `POST /-/flush`, and stop it.",
                        missing.component
                    ),
                ),
                true => Finding::new(
                    severity,
                    summary,
                    consequence,
                    "Start it again. If it is gone for good, tell its query service:",
                )
                .command(format!(
                    "curl http://QUERY/api/v1/endpoints/gone --data-urlencode {}",
                    quoted(&format!("address={}", missing.address))
                )),
                false => Finding::new(
                    severity,
                    summary,
                    consequence,
                    "Start it, check the network to it, or remove it from `--endpoint`.",
                ),
            };
            let place = endpoint_at(&missing.address)
                .map_or_else(|| Place::address(&missing.component, &missing.address), |one| installation.place_of(one));
            findings.push(finding.at(place).since(missing.since));
        }
        for endpoint in
            query.endpoints.iter().filter(|one| query.missing.iter().all(|missing| missing.address != one.address))
        {
            findings.extend(endpoint.problem.iter().map(|problem| {
                Finding::new(
                    Warning,
                    format!("The endpoint {} is not in use: {problem}.", endpoint.address),
                    "Other endpoints have its data. If they fail too, the data are missing.",
                    "Start it, or check the network to it.",
                )
                .at(installation.place_of(endpoint))
                .since(endpoint.since)
            }));
        }
    }
    findings
}
