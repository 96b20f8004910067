//! A Prometheus without external labels, where they are needed.

use crate::Severity::Critical;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "labels-missing", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let is_alone = installation.servers().count() == 1;
    let bare = installation.servers().filter(|(sidecar, prometheus)| {
        let are_optional =
            is_alone && !prometheus.is_uploaded && sidecar.flag("farview.require-external-labels") == "false";
        prometheus.labels.is_empty() && !are_optional
    });
    let finding = Finding::new(
        Critical,
        "Prometheus has no external labels.",
        "Its data cannot be told from those of other servers. The sidecar does not upload its blocks, and by default serves no queries.",
        "Add unique labels to its configuration and reload it, for example `global: {external_labels: {cluster: home, replica: a}}`.",
    );
    bare.map(|(sidecar, prometheus)| finding.clone().at(sidecar).since(prometheus.started)).collect()
}
