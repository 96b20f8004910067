//! Tests that healthy endpoints stay in use while DNS lookups or other endpoints fail.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::common::{InfoProbe, Server, ask, dialer, quick, until, until_healthy};
use farview_channels::{ChannelConfig, PeerSet};
use farview_discovery::{
    Discovery, DiscoveryConfig, DnsMetrics, HickoryConfig, HickoryLookup, HoldConfig, LeaveReason, Movement, Vitals,
};
use farview_testkit::dns::{DnsServer, Fault, RecordType};
use farview_testkit::{NEVER, ports};

const NAME: &str = "stores.mon.test.";

/// Three servers with the same port on 127.0.0.0/8 and the same DNS name.
struct Setup {
    dns: DnsServer,
    servers: Vec<Server>,
    discovery: Discovery,
    set: PeerSet<String>,
}

impl Setup {
    async fn start() -> Self {
        let ips = [1, 2, 3].map(|last| IpAddr::from([127, 0, 7, last]));
        let port = ports::common(&ips).unwrap();
        let mut servers = Vec::new();
        for (name, ip) in ["a", "b", "c"].into_iter().zip(ips) {
            servers.push(Server::start_at(name, (ip, port).into()).await);
        }
        let dns = DnsServer::start().await.unwrap();
        dns.set_ttl(0);
        // A lookup that times out on a busy machine is repeated.
        let deadline = Duration::from_millis(300);
        let lookup = HickoryConfig { name_servers: vec![dns.addr()], deadline, ..HickoryConfig::default() };
        let lookup = HickoryLookup::new(lookup).unwrap();
        let vitals = Vitals::default();
        let config = DiscoveryConfig {
            interval: Duration::from_millis(200),
            floor: Duration::from_millis(50),
            retry_first: Duration::from_millis(50),
            retry_last: Duration::from_millis(100),
            hold: HoldConfig { hold: NEVER, ..HoldConfig::default() },
            ..DiscoveryConfig::default()
        };
        let discovery = Discovery::new(Arc::new(lookup), config, vitals.clone(), DnsMetrics::default());
        discovery.set_targets([format!("dns+{NAME}:{port}").parse().unwrap()]);
        let dialer = Arc::new(dialer(ChannelConfig::default(), None));
        let set = PeerSet::follow(discovery.addresses(), dialer, InfoProbe, quick(), vitals);
        let setup = Self { dns, servers, discovery, set };
        setup.list(3);
        until_healthy(&setup.set, 3).await;
        setup
    }

    fn list(&self, count: usize) {
        self.dns.set_addresses(NAME, self.servers[..count].iter().map(|server| server.addr.ip()));
    }

    /// Calls all endpoints in use until DNS has been asked four times. Returns how often one of `wanted` was missing or failed.
    async fn ask_all(&self, wanted: &[&str]) -> usize {
        self.dns.forget_asked();
        let mut missing = 0;
        while self.dns.asked().iter().filter(|asked| asked.kind == RecordType::A).count() < 4 {
            let mut answered = Vec::new();
            for peer in self.set.peers().peers() {
                if let Some(live) = peer.live() {
                    answered.extend(ask(live.channel).await.into_iter().map(|names| names[0].clone()));
                }
            }
            missing += wanted.iter().filter(|name| !answered.iter().any(|a| a == *name)).count();
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        missing
    }
}

#[tokio::test]
async fn dns_failures_do_not_affect_healthy_endpoints() {
    let setup = Setup::start().await;
    for fault in [
        Fault::Servfail,
        Fault::Refused,
        Fault::Garbage,
        Fault::Drop,
        Fault::Nxdomain,
        Fault::Nodata,
        Fault::TruncateWithoutTcp,
    ] {
        setup.dns.fault(NAME, fault);
        let missing = setup.ask_all(&["a", "b", "c"]).await;
        assert_eq!(missing, 0, "{fault:?}");
        setup.dns.heal(NAME);
    }
    assert!(setup.set.peers().peers().iter().all(|peer| peer.status().connects == 1), "no connection was opened again");
}

#[tokio::test]
async fn endpoints_missing_in_dns_are_removed_only_when_they_are_dead() {
    let mut setup = Setup::start().await;
    setup.dns.fault(NAME, Fault::Nxdomain);
    setup.servers[0].kill();
    until(&setup.set, "a is removed", |peers| peers.peers().len() == 2).await;
    assert_eq!(setup.ask_all(&["b", "c"]).await, 0);
    assert_eq!(setup.discovery.history().last().unwrap().movement, Movement::Left(LeaveReason::AbsentAndDead));
}

#[tokio::test]
async fn a_flapping_set_reuses_connections() {
    let setup = Setup::start().await;
    for count in [1, 3, 2, 3, 1, 2, 3] {
        setup.list(count);
        until(&setup.set, "listed", |peers| peers.peers().len() == count).await;
        assert!(setup.set.peers().peers().iter().all(|peer| peer.live().is_some()), "all are usable immediately");
    }
    assert!(setup.set.peers().peers().iter().all(|peer| peer.status().connects == 1));
}

#[tokio::test]
async fn a_removed_endpoint_gets_no_calls() {
    let setup = Setup::start().await;
    setup.list(2);
    until(&setup.set, "two are left", |peers| peers.peers().len() == 2).await;
    let before = setup.servers[2].calls();
    setup.ask_all(&["a", "b"]).await;
    assert_eq!(setup.servers[2].calls(), before);
    let ips: Vec<IpAddr> = setup.servers[..2].iter().map(|server| server.addr.ip()).collect();
    assert!(setup.set.peers().peers().iter().all(|peer| ips.iter().any(|ip| peer.address().host() == ip.to_string())));
}
