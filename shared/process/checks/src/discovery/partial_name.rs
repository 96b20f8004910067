//! A DNS name that resolves to only some of the running endpoints.

use crate::Severity::{Critical, Warning};
use crate::{Check, Finding, Installation, Place};
use farview_facts::query::Answer;
use std::collections::BTreeSet;

pub(crate) const CHECK: Check = Check { id: "name-lacks-pods", run };

const REMEDY: &str = "Use a name with a record for each pod in `--endpoint`, with the prefix `dns+`. In Kubernetes, that is a headless Service that selects all pods and has `publishNotReadyAddresses: true`.";

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let listed = installation
        .names()
        .filter_map(|(_, name)| if let Answer::Found(all) = &name.answer { Some(all) } else { None });
    let endpoints = installation.endpoints().flat_map(|(_, endpoint)| [&endpoint.address, &endpoint.instance]);
    let known: BTreeSet<&String> = listed.flatten().chain(endpoints).collect();
    let mut findings = Vec::new();
    for (_, endpoint) in installation.endpoints().filter(|(_, endpoint)| !endpoint.is_balanced) {
        // The members of a service know each other.
        let Some(service) = installation.service_at(endpoint) else { continue };
        let unknown =
            service.siblings.iter().filter(|one| !known.contains(&one.instance) && !known.contains(&one.address));
        findings.extend(unknown.map(|sibling| {
            let summary = format!(
                "No query service knows the {} {}, which its siblings see.",
                service.component, sibling.address
            );
            Finding::new(Critical, summary, "Answers lack the data that only it has.", REMEDY)
                .at(Place::address(&service.component, &sibling.address))
        }));
    }
    for (query, name) in installation.names() {
        let Answer::Found(listed) = &name.answer else { continue };
        let in_use =
            query.query.iter().flat_map(|state| &state.endpoints).filter(|endpoint| endpoint.problem.is_none());
        findings.extend(in_use.filter(|one| name.known.contains(&one.address) && !listed.contains(&one.address)).map(
            |endpoint| {
                let summary =
                    format!("The name {} no longer has the address of an endpoint that is running.", name.target);
                let consequence =
                    "A query service that starts does not find this endpoint, and the others drop it after a while.";
                Finding::new(Warning, summary, consequence, REMEDY).at(installation.place_of(endpoint))
            },
        ));
    }
    findings
}
