//! An address behind which a load balancer hides endpoints with different data.

use crate::Severity::Critical;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "load-balancer", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let findings = installation.endpoints().filter(|(_, endpoint)| endpoint.is_balanced).map(|(query, endpoint)| {
        Finding::new(Critical,
            format!("A load balancer at {} hides several endpoints with different data.", endpoint.address),
            "The query service reads only one of them at a time. Answers lack the data of the others, and change with each new connection.",
            "Use a name with a record for each endpoint, with the prefix `dns+`. In Kubernetes, set `clusterIP: None` in the Service. Between clusters, put a query service behind the load balancer.")
        .at(installation.place_of(endpoint)).since(query.started)
    });
    findings.collect()
}
