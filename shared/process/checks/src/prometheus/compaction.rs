//! A Prometheus that compacts its blocks before the sidecar has uploaded them.

use crate::Severity::Critical;
use crate::installation::millis;
use crate::{Check, Finding, Installation};
use farview_facts::prometheus::waits_for_upload;

pub(crate) const CHECK: Check = Check { id: "prometheus-compacts", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let compacting = installation.servers().filter(|(sidecar, prometheus)| {
        let [min, max] =
            ["min", "max"].map(|end| millis(prometheus.flag(&format!("storage.tsdb.{end}-block-duration"))));
        let is_accepted = sidecar.flag("shipper.ignore-unequal-block-size") == "true"
            || waits_for_upload(&prometheus.flags, sidecar.flag("shipper.meta-file-name"));
        prometheus.is_uploaded && min != max && !is_accepted
    });
    let finding = Finding::new(
        Critical,
        "Prometheus compacts its blocks itself.",
        "The sidecar uploads nothing. Samples are lost at the end of the retention of Prometheus.",
        "Start Prometheus with `--storage.tsdb.min-block-duration=2h --storage.tsdb.max-block-duration=2h`. Start the sidecar once with `--shipper.upload-compacted` for the existing blocks.",
    );
    compacting.map(|(sidecar, prometheus)| finding.clone().at(sidecar).since(prometheus.started)).collect()
}
