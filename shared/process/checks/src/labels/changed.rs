//! Blocks that Prometheus still has, and that were uploaded under other external labels.

use crate::Severity::Critical;
use crate::finding::{labels, range};
use crate::{Check, Finding, Installation};
use farview_model::time::rfc3339_seconds;

pub(crate) const CHECK: Check = Check { id: "labels-changed", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let renamed = installation.servers().flat_map(|server| server.1.renamed.iter().map(move |one| (server, one)));
    let findings = renamed.map(|((sidecar, prometheus), (old, times))| {
        Finding::new(
            Critical,
            format!("The external labels have changed from {} to {}.", labels(old), labels(&prometheus.labels)),
            format!("The samples {} are served under both, so that sums over them are too high.", range(*times)),
            format!(
                "Restore the old labels, or start the sidecar with `--min-time={}`.",
                rfc3339_seconds(times.1.saturating_add(1_000))
            ),
        )
        .at(sidecar)
        .since(times.1)
    });
    findings.collect()
}
