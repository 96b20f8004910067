//! A sidecar that cannot reach its Prometheus.

use crate::Severity::Critical;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "prometheus-unreachable", run };

/// Returns the remedy for the error of a request to Prometheus.
fn remedy(error: &str, url: &str) -> String {
    let has = |texts: &[&str]| texts.iter().any(|text| error.contains(text));
    if has(&["401 Unauthorized", "403 Forbidden"]) {
        "Give the sidecar the password or token of Prometheus with `--prometheus.http-client-file`.".to_owned()
    } else if has(&["404 Not Found"]) {
        format!(
            "Add the route prefix of Prometheus to `--prometheus.url={url}`. It is the path of `--web.route-prefix` or `--web.external-url`."
        )
    } else if has(&["certificate"]) {
        "Set `tls_config` in `--prometheus.http-client-file` to the CA and the name in the certificate of Prometheus."
            .to_owned()
    } else if has(&["400 Bad Request", "corrupt message"]) {
        format!("Correct the scheme of `--prometheus.url={url}`: use https only if Prometheus has TLS.")
    } else {
        format!(
            "Start Prometheus, or correct `--prometheus.url={url}` of the sidecar. After a restart, Prometheus needs some minutes to replay its log."
        )
    }
}

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let findings = installation.all("sidecar").filter_map(|sidecar| {
        let error = sidecar.prometheus.as_ref()?.as_ref().err()?;
        let mut missing =
            installation.queries().flat_map(|(_, query)| &query.missing).filter(|one| one.address == sidecar.address);
        let finding = Finding::new(
            Critical,
            format!("The sidecar gets no answer from Prometheus: {error}."),
            "The recent data of this server are missing from answers, unless a replica has them.",
            remedy(error, sidecar.flag("prometheus.url")),
        );
        Some(finding.at(sidecar).since(missing.next().map(|one| one.since)))
    });
    findings.collect()
}
