//! Certificates that expire soon, and TLS files that cannot be loaded.

use crate::Severity::{Critical, Warning};
use crate::{Check, DAY, Finding, Installation};
use farview_model::time::rfc3339_seconds;

pub(crate) const CHECK: Check = Check { id: "certificates", run };

/// Time before its expiry from which a certificate is reported.
const NOTICE: i64 = 7 * DAY;

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let all = installation.processes().flat_map(|service| service.certificates.iter().map(move |one| (service, one)));
    let findings = all.filter_map(|(service, certificate)| {
        let purpose = &certificate.purpose;
        let left = certificate.expires.unwrap_or(i64::MAX).saturating_sub(installation.now);
        let end = || rfc3339_seconds(certificate.expires.unwrap_or_default());
        let (severity, summary, since) = match left {
            ..=0 => (Critical, format!("The {purpose} certificate has expired at {}.", end()), certificate.expires),
            1..NOTICE => (Warning, format!("The {purpose} certificate expires at {}.", end()), None),
            _ if certificate.reload_failed => {
                (Warning, format!("The changed files of the {purpose} certificate cannot be loaded."), None)
            }
            _ => return None,
        };
        let remedy = "Write a renewed certificate and its key to the same files. They are loaded without a restart.";
        Some(
            Finding::new(severity, summary, "After the expiry, new connections fail.", remedy).at(service).since(since),
        )
    });
    findings.collect()
}
