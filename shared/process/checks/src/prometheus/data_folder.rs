//! A sidecar that looks for blocks in another folder than that of its Prometheus.

use crate::Severity::Critical;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "data-folder", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let findings = installation.servers().filter(|(_, prometheus)| prometheus.is_uploaded).filter_map(|(sidecar, prometheus)| {
        let finding = Finding::new(Critical,
            format!("--tsdb.path={} is not the data folder of Prometheus: {}.", sidecar.flag("tsdb.path"), prometheus.wrong_folder.as_ref()?),
            "The blocks of Prometheus are not uploaded. Samples are lost at the end of its retention.",
            format!("Set `--tsdb.path` of the sidecar to the folder that Prometheus has as `--storage.tsdb.path={}`. In a pod, mount the same volume in both containers.", prometheus.flag("storage.tsdb.path")));
        Some(finding.in_flags_of(sidecar))
    });
    findings.collect()
}
