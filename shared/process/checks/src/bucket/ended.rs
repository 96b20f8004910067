//! Running servers whose blocks in the bucket have ended.

use crate::Severity::Critical;
use crate::finding::{duration, labels};
use crate::installation::without;
use crate::{Check, DAY, Finding, HOUR, Installation};

pub(crate) const CHECK: Check = Check { id: "uploads-ended", run };

/// Time after its start within which Prometheus has written a block, and a store has found it.
const FIRST_BLOCK: i64 = 4 * HOUR;

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let ignored = installation.replica_labels();
    let findings = installation.servers().filter_map(|(sidecar, server)| {
        server.started.filter(|started| installation.now - started > FIRST_BLOCK)?;
        let own = without(&server.labels, &ignored);
        let streams = installation.streams().filter(|(_, stream)| without(&stream.labels, &ignored) == own);
        let end = streams.flat_map(|(_, stream)| &stream.stored).map(|times| times.1).max()?;
        let age = Some(installation.now.saturating_sub(end)).filter(|age| *age > DAY)?;
        let finding = Finding::new(
            Critical,
            format!(
                "The blocks of {} in the bucket ended {} ago, although its Prometheus runs.",
                labels(&own),
                duration(age / DAY * DAY)
            ),
            "Later samples disappear from answers at the end of the retention of Prometheus.",
            "Give the sidecar the `--objstore.config` of the stores, and look for failed uploads in its log.",
        );
        Some(finding.in_flags_of(sidecar).since(end))
    });
    findings.collect()
}
