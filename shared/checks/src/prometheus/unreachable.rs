//! A sidecar that cannot reach its Prometheus.

use crate::Severity::Critical;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "prometheus-unreachable", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let findings = installation.all("sidecar").filter_map(|sidecar| {
        let error = sidecar.prometheus.as_ref()?.as_ref().err()?;
        let mut missing = installation.queries().flat_map(|(_, query)| &query.missing).filter(|one| one.address == sidecar.address);
        let finding = Finding::new(Critical,
            format!("The sidecar gets no answer from Prometheus: {error}."),
            "The recent data of this server are missing from answers, unless a replica has them.",
            format!("Start Prometheus, or correct `--prometheus.url={}` of the sidecar. After a restart, Prometheus needs some minutes to replay its log.", sidecar.flag("prometheus.url")));
        Some(finding.at(sidecar).since(missing.next().map(|one| one.since)))
    });
    findings.collect()
}
