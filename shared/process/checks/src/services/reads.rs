//! Endpoints that pass their health checks, and cannot answer a request for their data.

use crate::Severity::Critical;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "reads-failing", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let errors =
        installation.endpoints().filter_map(|(_, endpoint)| Some((endpoint, endpoint.trial.as_ref()?.as_ref().err()?)));
    let findings = errors.map(|(endpoint, error)| {
        Finding::new(
            Critical,
            format!("A request for recent samples fails: {error}."),
            "Queries lack its data, unless a replica has them.",
            "Correct what the message names. The log of the service has details.",
        )
        .at(installation.place_of(endpoint))
    });
    findings.collect()
}
