//! Flags and files that cannot be loaded.

use crate::Severity::{Critical, Warning};
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "invalid-settings", run };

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
    findings.collect()
}
