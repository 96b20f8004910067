//! Watches the other members behind a headless service.

use crate::{Division, Shards};
use farview_channels::{Channel, ServicePeers};
use farview_model::Slots;
use farview_storeapi::{EndpointInfo, ShardsInfo};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Maximum time to wait for the other members at startup. Without knowing them, this member would load all slots.
const STARTUP_WAIT: Duration = Duration::from_secs(15);
/// Maximum interval between two checks, because hold and drain times end without any other event.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Another member of the group that responds.
pub struct Sibling {
    /// Its name in the group.
    pub name: String,
    /// Its gRPC address.
    pub address: String,
    /// The slots that it announces.
    pub slots: Slots,
    /// Its whole announcement.
    pub shards: ShardsInfo,
    /// Its answer to the Info API.
    pub info: Arc<EndpointInfo>,
    /// The connection to it.
    pub channel: Channel,
}

/// The members of a group, as one of them sees them.
pub struct Members {
    peers: Option<ServicePeers>,
    shards: Shards,
    instance_id: String,
    name_flag: &'static str,
}

impl Members {
    /// Creates the view of the process with `instance_id`, which is alone if there are no `peers`. `name_flag` sets the name of a member.
    pub fn new(peers: Option<ServicePeers>, shards: Shards, instance_id: String, name_flag: &'static str) -> Self {
        Self { peers, shards, instance_id, name_flag }
    }

    /// Keeps the slots of this member up to date until `stop` is cancelled. Calls `report` after each check.
    pub async fn run(&self, stop: CancellationToken, report: impl Fn(Division)) {
        let mut changes = self.peers.as_ref().map(ServicePeers::changes);
        let patience = Instant::now() + STARTUP_WAIT;
        loop {
            if self.peers.as_ref().is_none_or(|peers| peers.peers().is_tried()) || Instant::now() >= patience {
                let siblings = self.siblings();
                self.shards.update_schemes(
                    siblings.iter().map(|one| (one.shards.replica_labels.clone(), one.slots)).collect(),
                );
                report(self.shards.update(self.announced(siblings)));
            }
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(CHECK_INTERVAL) => {}
                Some(()) = async { changes.as_mut()?.changed().await.ok() } => {}
            }
        }
    }

    /// Returns the other members of the group that respond.
    pub fn siblings(&self) -> Vec<Sibling> {
        let Some(peers) = self.peers.as_ref().map(ServicePeers::peers) else { return Vec::new() };
        let group = self.shards.info().group;
        let siblings = peers.peers().iter().filter_map(|peer| {
            let live = peer.live().filter(|live| live.identity.instance_id != self.instance_id)?;
            let shards = live.identity.shards.as_ref().filter(|shards| shards.group == group)?;
            let name = shards.member.clone();
            let address = peer.address().to_string();
            let sibling = Sibling {
                name,
                address,
                slots: shards.slots,
                shards: shards.clone(),
                info: Arc::clone(&live.identity),
                channel: live.channel.clone(),
            };
            Some((live.identity.instance_id.clone(), sibling))
        });
        // A member may answer at an IPv4 and at an IPv6 address.
        let mut instances = HashSet::new();
        siblings.filter(|(instance, _)| instances.insert(instance.clone())).map(|(_, sibling)| sibling).collect()
    }

    /// Returns the announcements of all processes that respond at the addresses of the members. They need not belong to the group.
    pub fn announcements(&self) -> Vec<Arc<EndpointInfo>> {
        let Some(peers) = self.peers.as_ref().map(ServicePeers::peers) else { return Vec::new() };
        peers.peers().iter().filter_map(|peer| Some(Arc::clone(&peer.live()?.identity))).collect()
    }

    /// Returns the announcements of the other members.
    fn announced(&self, siblings: Vec<Sibling>) -> Vec<ShardsInfo> {
        let own = self.shards.info().member;
        let (namesakes, others): (Vec<_>, Vec<_>) = siblings.into_iter().partition(|other| other.name == own);
        for Sibling { address, .. } in namesakes {
            let flag = self.name_flag;
            tracing::error!(%address, "another member is also named {own}, so both serve the same slots; set a unique {flag} for each");
        }
        others.into_iter().map(|other| other.shards).collect()
    }
}
