//! Flags and files that cannot be loaded.

use crate::Severity::{Critical, Warning};
use crate::{Check, Finding, Installation};
use farview_facts::Service;

pub(crate) const CHECK: Check = Check { id: "invalid-settings", run };

/// The beginnings of the flags with which a router does not start.
const NOT_FOR_ROUTERS: [&str; 4] =
    ["receive.relabel-config", "receive.limits-config", "receive.split-tenant-label-name", "receive.otlp-"];

/// Finds such a flag in the manifest of a router. With a bucket, it may also be a member of its hashring.
fn of_router(service: &Service) -> Option<Finding> {
    let find = |start: &str| service.explicit.iter().find(|flag| flag.starts_with(start));
    let is_member = find("receive.local-endpoint").or_else(|| find("farview.receive-service")).is_some();
    find("receive.hashrings").filter(|_| service.started.is_none() && !is_member)?;
    let flag = NOT_FOR_ROUTERS.into_iter().find_map(find)?;
    let finding = Finding::new(
        if find("objstore.config").is_some() { Warning } else { Critical },
        format!("A router does not accept `--{flag}`."),
        "The service does not start, unless it is among the endpoints of its hashring.",
        "Move the flag to the receivers.",
    );
    Some(finding.in_flags_of(service))
}

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let errors =
        installation.services.iter().flat_map(|service| service.invalid.iter().map(move |error| (service, error)));
    let findings = errors.map(|(service, error)| {
        let (severity, consequence) = match service.started {
            Some(_) => (Warning, "The service keeps the previous content, and does not start again with this one."),
            None => (Critical, "The service does not start with this setting."),
        };
        Finding::new(severity, format!("{error}."), consequence, "Correct it as the message says.").at(service)
    });
    findings.chain(installation.all("receive").filter_map(of_router)).collect()
}
