//! Ports that are used twice, and endpoints with the wrong port.

use crate::Severity::Critical;
use crate::{Check, Finding, Installation};
use farview_facts::query::Protocol;
use std::collections::BTreeMap;

pub(crate) const CHECK: Check = Check { id: "ports", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let wrong = installation.endpoints().filter(|(_, endpoint)| endpoint.protocol == Some(Protocol::Other)).map(
        |(query, endpoint)| {
            Finding::new(
                Critical,
                format!("There is no gRPC server at {}.", endpoint.address),
                "The data of this endpoint are missing from all answers.",
                "Use the port of its `--grpc-address` in `--endpoint`. The default is 10901.",
            )
            .at(installation.place_of(endpoint))
            .since(query.started)
        },
    );
    let mut findings: Vec<_> = wrong.collect();
    let mut taken = BTreeMap::new();
    for service in installation.services {
        for (flag, port) in service.ports.iter().filter(|(_, port)| *port != 0) {
            findings.extend(taken.insert((&service.host, port), flag).map(|other| {
                let summary = format!("Both {other} and {flag} use port {port} in the same pod.");
                Finding::new(
                    Critical,
                    summary,
                    "One of the servers cannot start.",
                    format!("Set another port in `{flag}`."),
                )
                .at(service)
            }));
        }
    }
    findings
}
