//! A Prometheus whose data everybody can delete.

use crate::Severity::Warning;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "admin-api-open", run };

fn is_local(address: &str) -> bool {
    ["127.", "localhost:", "::1]"].iter().any(|start| address.trim_start_matches('[').starts_with(start))
}

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let open = installation.servers().filter(|(_, prometheus)| {
        let mut addresses = prometheus.flag("web.listen-address").split([',', ' ']);
        prometheus.flag("web.enable-admin-api") == "true"
            && prometheus.flag("web.config.file").is_empty()
            && !addresses.all(is_local)
    });
    let finding = Finding::new(
        Warning,
        "The admin API of Prometheus is open to the network, without authentication.",
        "Everybody who can reach Prometheus can delete its series or fill its disk with snapshots.",
        "Remove `--web.enable-admin-api`, or start Prometheus with `--web.listen-address=127.0.0.1:9090` or with users in `--web.config.file`.",
    );
    open.map(|(sidecar, prometheus)| finding.clone().at(sidecar).since(prometheus.started)).collect()
}
