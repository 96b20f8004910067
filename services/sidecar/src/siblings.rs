//! Detects other sidecars behind the same headless service that announce the same external labels. No other component can detect this
//! misconfiguration, because the data of each sidecar look correct.
//!
//! The sidecars are found with `--farview.sidecar-service` and queried over the Info API. A conflict is reported by log, metric, `/-/ready`
//! and Info as long as it exists. A sidecar recognises itself by its instance ID.

use crate::metrics::Metrics;
use crate::state::CurrentSnapshot;
use farview_bootstrap::CancellationToken;
use farview_channels::ServicePeers;
use farview_storeapi::Role;
use farview_telemetry::Readiness;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Maximum interval between two checks. Without changes to the siblings, this sidecar's own labels may have changed.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Watches the other sidecars.
pub(crate) struct Siblings {
    pub(crate) peers: ServicePeers,
    pub(crate) own: LocalSidecar,
}

/// This sidecar's identity, and the places where conflicts are reported.
pub(crate) struct LocalSidecar {
    pub(crate) state: Arc<CurrentSnapshot>,
    pub(crate) metrics: Metrics,
    pub(crate) readiness: Readiness,
    pub(crate) instance_id: String,
}

impl Siblings {
    /// Runs until `stop` is cancelled.
    pub(crate) async fn run(self, stop: CancellationToken) -> anyhow::Result<()> {
        let mut changes = self.peers.changes();
        let mut reported = Vec::new();
        loop {
            let duplicates = self.duplicates();
            if duplicates != reported {
                self.tell(&duplicates);
                reported = duplicates;
            }
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                () = tokio::time::sleep(CHECK_INTERVAL) => {}
                _ = changes.changed() => {}
            }
        }
    }

    /// Returns the addresses of other sidecars that announce the same labels, one for each instance.
    fn duplicates(&self) -> Vec<String> {
        let own = self.own.state.get().external.clone();
        let mut duplicates: BTreeMap<String, String> = BTreeMap::new();
        for peer in self.peers.peers().peers() {
            let Some(live) = peer.live() else { continue };
            let info = &live.identity;
            let other = info.role() == Role::Sidecar && info.instance_id != self.own.instance_id;
            if other && !own.is_empty() && info.label_sets.contains(&own) {
                let address = peer.address().to_string();
                let known_by = if info.instance_id.is_empty() { address.clone() } else { info.instance_id.clone() };
                duplicates.entry(known_by).or_insert(address);
            }
        }
        let mut addresses: Vec<String> = duplicates.into_values().collect();
        addresses.sort_unstable();
        addresses
    }

    fn tell(&self, duplicates: &[String]) {
        self.own.metrics.duplicated_identity.set(duplicates.len() as i64);
        let text = (!duplicates.is_empty()).then(|| {
            let own = self.own.state.get().external.clone();
            format!(
                "{} announces the same external labels {own}: samples of different Prometheus servers get mixed up; give each server unique external labels",
                duplicates.join(", ")
            )
        });
        match &text {
            Some(text) => tracing::error!("{text}"),
            None => tracing::info!("no other sidecar announces the same external labels any more"),
        }
        self.own.readiness.note("duplicated identity", text.clone());
        self.own.state.update(|snapshot| snapshot.duplicate_notice = text.clone());
    }
}
