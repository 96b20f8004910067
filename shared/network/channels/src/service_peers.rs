//! The members of a headless service, as seen by one of them.

use std::sync::Arc;

use farview_discovery::{Address, Discovery, DiscoveryConfig, DnsMetrics, Hosts, Lookup, Target, Vitals};
use farview_facts::{Reporter, Sibling};
use farview_storeapi::EndpointInfo;
use tokio::sync::watch;
use tonic::Status;

use crate::{Channel, ChannelConfig, ClientTls, Dialer, FanOut, PeerConfig, PeerSet, Probe};

/// Identifies members by their Info response.
struct InfoProbe;

#[async_trait::async_trait]
impl Probe for InfoProbe {
    type Identity = EndpointInfo;

    async fn probe(&self, _: &Address, channel: Channel) -> Result<EndpointInfo, Status> {
        EndpointInfo::request(channel, Default::default()).await
    }

    fn is_same_party(&self, before: &EndpointInfo, now: &EndpointInfo) -> bool {
        before.instance_id == now.instance_id
    }
}

/// Peers for all addresses of some services, with the default settings for discovery and channels.
pub struct ServicePeers {
    discovery: Arc<Discovery>,
    peers: PeerSet<EndpointInfo>,
}

impl ServicePeers {
    /// Starts following the members of `services`. Needs a Tokio runtime.
    pub fn follow(
        services: Vec<Target>,
        lookup: Arc<dyn Lookup>,
        tls: Option<Arc<ClientTls>>,
        dns: DnsMetrics,
    ) -> Self {
        let vitals = Vitals::default();
        let discovery = Discovery::new(lookup, DiscoveryConfig::default(), vitals.clone(), dns);
        discovery.set_targets(services);
        let dialer = Arc::new(Dialer::new(ChannelConfig::default(), tls, Hosts::like(&discovery)));
        let peers = PeerSet::follow(discovery.addresses(), dialer, InfoProbe, PeerConfig::default(), vitals);
        Self { discovery: Arc::new(discovery), peers }
    }

    /// Returns the current members.
    pub fn peers(&self) -> FanOut<EndpointInfo> {
        self.peers.peers()
    }

    /// Returns a watch channel with the members.
    pub fn watch(&self) -> watch::Receiver<FanOut<EndpointInfo>> {
        self.peers.watch()
    }

    /// Returns the discovery of the members.
    pub fn discovery(&self) -> &Arc<Discovery> {
        &self.discovery
    }

    /// Adds the members that respond to the reports for the doctor.
    pub fn report_to(&self, reporter: &Reporter) {
        let peers = self.peers.watch();
        reporter.add_known(move |own| {
            let members = peers.borrow().clone();
            own.siblings.extend(members.peers().iter().filter_map(|peer| {
                Some(Sibling {
                    address: peer.address().to_string(),
                    instance: peer.live()?.identity.instance_id.clone(),
                })
            }));
        });
    }

    /// Returns a watch channel that is notified when any member changes, see [`PeerSet::changes`].
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.peers.changes()
    }
}
