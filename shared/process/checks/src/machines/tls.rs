//! An endpoint of which only the server or only the client uses TLS.

use crate::Severity::Critical;
use crate::{Check, Finding, Installation};
use farview_facts::query::Protocol;

pub(crate) const CHECK: Check = Check { id: "tls-on-one-side", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let findings = installation.endpoints().filter_map(|(query, endpoint)| {
        let (summary, remedy) = match (endpoint.protocol?, endpoint.uses_tls) {
            (Protocol::Tls, false) => (
                "The endpoint uses TLS, but the query service does not.",
                "Start the query service with `--grpc-client-tls-secure --grpc-client-tls-ca=FILE`. `--endpoint.sd-config` sets TLS for single endpoints.",
            ),
            (Protocol::Plain, true) => (
                "The query service uses TLS, but the endpoint does not.",
                "Start the endpoint with `--grpc-server-tls-cert=FILE --grpc-server-tls-key=FILE`. `--endpoint.sd-config` turns TLS off for single endpoints.",
            ),
            _ => return None,
        };
        let finding = Finding::new(Critical, summary, "The data of this endpoint are missing from all answers.", remedy);
        Some(finding.at(installation.place_of(endpoint)).since(endpoint.since.or(query.started)))
    });
    findings.collect()
}
