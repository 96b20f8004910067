//! A Prometheus that deletes blocks soon after it has written them.

use crate::Severity::Warning;
use crate::finding::duration;
use crate::installation::millis;
use crate::{Check, Finding, HOUR, Installation};

pub(crate) const CHECK: Check = Check { id: "prometheus-retention", run };

/// The length of three blocks. The first is written after three hours, and a store finds it some time after its upload.
const MIN_RETENTION: i64 = 6 * HOUR;

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let findings =
        installation.servers().filter(|(_, prometheus)| prometheus.is_uploaded).filter_map(|(sidecar, prometheus)| {
            let by_time =
                millis(prometheus.flag("storage.tsdb.retention.time")).filter(|time| (1..MIN_RETENTION).contains(time));
            let (summary, remedy) = match (by_time, prometheus.kept_by_size.filter(|time| *time < MIN_RETENTION)) {
                (Some(time), _) => (
                    format!("Prometheus keeps its blocks for only {}.", duration(time)),
                    "Start Prometheus with `--storage.tsdb.retention.time=2d`, or at least 6h.",
                ),
                (None, Some(_)) => (
                    "Prometheus deletes blocks within 6h because of their size.".to_owned(),
                    "Raise `--storage.tsdb.retention.size` of Prometheus, and the size of its volume.",
                ),
                (None, None) => return None,
            };
            let consequence = "If an upload is delayed, its block is deleted first and the samples are lost.";
            Some(Finding::new(Warning, summary, consequence, remedy).at(sidecar).since(prometheus.started))
        });
    findings.collect()
}
