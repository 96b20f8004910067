//! Tests with many endpoints.

use crate::common;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::common::{Feed, InfoProbe, ManyServers, dialer, quick};
use farview_channels::{ChannelConfig, ClientTls, ClientTlsConfig, PeerConfig, PeerSet};
use farview_discovery::{Address, Discovery, DiscoveryConfig, DnsMetrics, HickoryConfig, HickoryLookup, Vitals};
use farview_testkit::dns::DnsServer;
use farview_testkit::{NEVER, until};
use tokio::net::TcpListener;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_addresses_of_one_name_become_ready() {
    let stores = ManyServers::start(1000).await;
    let dns = DnsServer::start().await.unwrap();
    dns.set_a("stores.mon.test.", stores.ips());
    let lookup =
        HickoryLookup::new(HickoryConfig { name_servers: vec![dns.addr()], ..HickoryConfig::default() }).unwrap();
    let vitals = Vitals::default();
    let discovery = Discovery::new(Arc::new(lookup), DiscoveryConfig::default(), vitals.clone(), DnsMetrics::default());
    discovery.set_targets([format!("dns+stores.mon.test.:{}", stores.port()).parse().unwrap()]);
    // Timeouts and repeated probes would make this a test of the machine's speed. `benches/thousand.rs` measures the time.
    let channel = ChannelConfig { connect_timeout: NEVER, silence_timeout: NEVER, ..ChannelConfig::default() };
    let config = PeerConfig { probe_interval: NEVER, ..quick() };
    let set = PeerSet::follow(discovery.addresses(), Arc::new(dialer(channel, None)), InfoProbe, config, vitals);
    until("all are ready", async || set.peers().peers().iter().filter(|peer| peer.live().is_some()).count() == 1000)
        .await;
}

#[tokio::test]
async fn no_more_connections_are_opened_at_the_same_time_than_configured() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    // The same listener has many names, each of which is a separate endpoint.
    let addresses: Vec<Address> = (0..100).map(|i| Address::new(&format!("h{i}.localhost"), port)).collect();
    let tls = ClientTls::new(ClientTlsConfig { insecure_skip_verify: true, ..ClientTlsConfig::default() }).unwrap();
    let config =
        ChannelConfig { concurrent_dials: 8, connect_timeout: NEVER, slow_connect: NEVER, ..ChannelConfig::default() };
    let hosts = tempfile::NamedTempFile::new().unwrap();
    let lines: Vec<String> = (0..100).map(|i| format!("127.0.0.1 h{i}.localhost")).collect();
    std::fs::write(hosts.path(), lines.join("\n")).unwrap();
    let _set = Feed::new(&addresses).follow(common::dialer_with_hosts(config, Some(tls), hosts.path()), quick());
    // The server never answers the TLS handshake, so each attempt lasts until the server closes its connection.
    let mut open = VecDeque::new();
    for _ in 0..20 {
        while open.len() < 8 {
            open.push_back(listener.accept().await.unwrap());
        }
        let ninth = tokio::time::timeout(Duration::from_millis(20), listener.accept()).await;
        assert!(ninth.is_err(), "more than eight connections are being opened");
        open.pop_front();
    }
}
