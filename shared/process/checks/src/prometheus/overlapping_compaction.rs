//! A Prometheus that merges late samples into blocks that are uploaded already.

use crate::Severity::Warning;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "prometheus-merges-late-samples", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    // Versions before 2.50 do not have the flag.
    let merging = installation.servers().filter(|(_, prometheus)| {
        prometheus.is_uploaded
            && prometheus.out_of_order_window > 0
            && prometheus.flag("storage.tsdb.allow-overlapping-compaction") == "true"
    });
    let finding = Finding::new(
        Warning,
        "Prometheus merges late samples into its finished blocks.",
        "The sidecar has to upload these blocks again. The compactor of Thanos halts at the overlap, unless vertical compaction is enabled.",
        "Start Prometheus with `--no-storage.tsdb.allow-overlapping-compaction`.",
    );
    merging.map(|(sidecar, prometheus)| finding.clone().at(sidecar).since(prometheus.started)).collect()
}
