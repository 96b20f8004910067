//! Follows the IP addresses of a host name that is a single endpoint, such as that of `host:port`.
//!
//! The name is polled like that of `dns+`. A connection therefore does not wait for DNS, and the last addresses stay in use while DNS fails.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::{Address, Discovery, DiscoveryConfig, DnsMetrics, Lookup, Target, Vitals};

/// Minimum interval between lookups of a host that cannot be reached. A restarted pod usually has another address.
const FLOOR: Duration = Duration::from_secs(1);

/// The settings with which host names are followed.
#[derive(Clone)]
pub struct Hosts {
    lookup: Arc<dyn Lookup>,
    config: DiscoveryConfig,
    metrics: DnsMetrics,
}

impl Hosts {
    /// Returns the resolver, the intervals and the metrics of a discovery.
    pub fn like(discovery: &Discovery) -> Self {
        let (config, metrics) = discovery.settings();
        let config = DiscoveryConfig { early_floor: FLOOR, separates_names: false, ..config.clone() };
        Self { lookup: Arc::clone(discovery.lookup()), config, metrics: metrics.only_lookups() }
    }

    /// Returns the default settings, without metrics.
    pub fn new(lookup: Arc<dyn Lookup>) -> Self {
        Self::like(&Discovery::new(lookup, DiscoveryConfig::default(), Vitals::default(), DnsMetrics::default()))
    }

    /// Starts to follow a name. Needs a Tokio runtime.
    pub fn follow(&self, name: &str, port: u16) -> Host {
        let vitals = Vitals::default();
        let discovery =
            Discovery::new(Arc::clone(&self.lookup), self.config.clone(), vitals.clone(), self.metrics.clone());
        discovery.set_targets([Target::of_host(name, port)]);
        Host { discovery, vitals }
    }
}

/// A host name whose addresses are followed until this is dropped.
pub struct Host {
    discovery: Discovery,
    vitals: Vitals,
}

impl Host {
    /// Returns the addresses. Waits only for the first lookup.
    ///
    /// # Errors
    /// The answer of DNS, if there are no addresses.
    pub async fn addresses(&self) -> Result<Vec<SocketAddr>, String> {
        let mut lookups = self.discovery.lookups();
        loop {
            match self.discovery.targets().pop().filter(|status| status.last_lookup.is_some()) {
                Some(status) if status.addresses.is_empty() => return Err(status.last_answer),
                Some(status) => return Ok(status.addresses.iter().filter_map(Address::socket).collect()),
                None => _ = lookups.changed().await,
            }
        }
    }

    /// Waits until the name has an address that is not among `known`.
    pub async fn moved(&self, known: &[SocketAddr]) {
        let is_new = |address: &Address| address.socket().is_some_and(|socket| !known.contains(&socket));
        let _ = self.discovery.addresses().wait_for(|addresses| addresses.set.iter().any(is_new)).await;
    }

    /// Records whether the host answers. If it does, its addresses are kept for a while after DNS has lost them. Otherwise, the name is looked up soon.
    pub fn report(&self, is_alive: bool) {
        let addresses = Arc::clone(&self.discovery.addresses().borrow().set);
        self.vitals.replace(addresses.iter().filter(|_| is_alive));
        if !is_alive {
            self.discovery.refresh();
        }
    }
}
