//! Tests of the way from a name to a connection: names in requests and certificates, several addresses, slow DNS and distant endpoints.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use crate::common::{Feed, InfoProbe, Server, ask, dialer, only, quick, until, until_healthy};
use crate::tls::{Terminator, server_config};
use farview_channels::{ChannelConfig, ClientTls, ClientTlsConfig, Dialer, PeerConfig, PeerSet, PeerState};
use farview_discovery::{Address, Discovery, DiscoveryConfig, DnsMetrics, HickoryConfig, HickoryLookup, Hosts, Vitals};
use farview_testkit::dns::{DnsServer, Fault};
use farview_testkit::link::{BlackHole, Link};
use farview_testkit::tls::Authority;
use farview_testkit::{NEVER, ports};

const NAME: &str = "east.test.";

/// Follows a target. No attempt to connect ends by a timeout.
fn follow(dns: &DnsServer, target: &str, tls: Option<ClientTls>, config: PeerConfig) -> (PeerSet<String>, Discovery) {
    let lookup = HickoryLookup::new(HickoryConfig { name_servers: vec![dns.addr()], ..HickoryConfig::default() });
    let vitals = Vitals::default();
    let polling = DiscoveryConfig::every(Duration::from_millis(200));
    let discovery = Discovery::new(Arc::new(lookup.unwrap()), polling, vitals.clone(), DnsMetrics::default());
    discovery.set_targets([target.parse().unwrap()]);
    let channel = ChannelConfig { connect_timeout: NEVER, ..ChannelConfig::default() };
    let dialer = Dialer::new(channel, tls.map(Arc::new), Hosts::like(&discovery));
    (PeerSet::follow(discovery.addresses(), Arc::new(dialer), InfoProbe, config, vitals), discovery)
}

/// Returns two addresses with the same port. The first one is tried first.
fn two_addresses() -> [SocketAddr; 2] {
    let ips: [IpAddr; 2] = [31, 32].map(|last| Ipv4Addr::new(127, 0, 0, last).into());
    let port = ports::common(&ips).unwrap();
    ips.map(|ip| SocketAddr::new(ip, port))
}

#[tokio::test]
async fn requests_have_the_name_that_has_led_to_the_endpoint() {
    let server = Server::start("a").await;
    let port = server.addr.port();
    let dns = DnsServer::start().await.unwrap();
    dns.set_addresses(NAME, [server.addr.ip()]);
    dns.set_srv("_grpc._tcp.all.test", [(NAME, port)]);
    let named = format!("east.test:{port}");
    for (target, authority) in [
        (format!("{NAME}:{port}"), &named),
        (format!("dns+{NAME}:{port}"), &named),
        ("dnssrv+_grpc._tcp.all.test.".to_owned(), &named),
        ("dnssrvnoa+_grpc._tcp.all.test.".to_owned(), &named),
        (server.addr.to_string(), &server.addr.to_string()),
    ] {
        let (set, _discovery) = follow(&dns, &target, None, quick());
        until_healthy(&set, 1).await;
        assert_eq!(*server.behaviour.authority.lock(), *authority, "{target}");
    }
}

#[tokio::test]
async fn a_certificate_may_have_the_name_the_address_or_the_configured_name() {
    let server = Server::start("a").await;
    let dns = DnsServer::start().await.unwrap();
    dns.set_addresses(NAME, [server.addr.ip()]);
    let authority = Authority::new().unwrap();
    let client = authority.issue("query.test").unwrap();
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        std::fs::write(folder.path().join(name), text).unwrap();
        Some(folder.path().join(name))
    };
    let files = ClientTlsConfig {
        ca_file: file("ca.pem", &authority.pem()),
        cert_file: file("cert.pem", &client.cert),
        key_file: file("key.pem", &client.key),
        ..ClientTlsConfig::default()
    };
    for (issued_for, server_name, is_accepted) in [
        ("east.test", None, true),
        ("127.0.0.1", None, true),
        ("farview", Some("farview"), true),
        ("west.test", None, false),
        ("east.test", Some("farview"), false),
        ("127.0.0.1", Some("farview"), false),
    ] {
        let front =
            Terminator::start(server.addr, server_config(&authority, &authority.issue(issued_for).unwrap())).await;
        let tls = ClientTls::new(ClientTlsConfig { server_name: server_name.map(str::to_owned), ..files.clone() });
        let (set, _discovery) = follow(&dns, &format!("dns+{NAME}:{}", front.addr.port()), Some(tls.unwrap()), quick());
        until(&set, "decided", |peers| {
            let mut states = peers.peers().iter().map(|peer| peer.status().state);
            states.any(|state| matches!(state, PeerState::Healthy | PeerState::Ejected { .. }))
        })
        .await;
        assert_eq!(only(&set).live().is_some(), is_accepted, "{issued_for}: {:?}", only(&set).status());
    }
}

#[tokio::test]
async fn an_address_that_drops_packets_does_not_hide_the_others() {
    let [silent, working] = two_addresses();
    let _hole = BlackHole::at(silent).await.unwrap();
    let _server = Server::start_at("a", working).await;
    let dns = DnsServer::start().await.unwrap();
    dns.set_addresses(NAME, [silent.ip(), working.ip()]);
    let (set, _discovery) = follow(&dns, &format!("{NAME}:{}", working.port()), None, quick());
    until_healthy(&set, 1).await;
    assert_eq!(*only(&set).address(), Address::new(NAME, working.port()));
}

#[tokio::test]
async fn an_address_that_accepts_connections_and_is_silent_does_not_hide_the_others() {
    let [silent, working] = two_addresses();
    let _listener = tokio::net::TcpListener::bind(silent).await.unwrap();
    let _server = Server::start_at("a", working).await;
    let dns = DnsServer::start().await.unwrap();
    dns.set_addresses(NAME, [silent.ip(), working.ip()]);
    let config = PeerConfig { probe_timeout: PeerConfig::default().probe_timeout, ..quick() };
    let (set, _discovery) = follow(&dns, &format!("{NAME}:{}", working.port()), None, config);
    until_healthy(&set, 1).await;
}

#[tokio::test]
async fn an_attempt_at_a_dead_address_is_reported_and_follows_the_name() {
    let [dead, new] = two_addresses();
    let _hole = BlackHole::at(dead).await.unwrap();
    let dns = DnsServer::start().await.unwrap();
    dns.set_addresses(NAME, [dead.ip()]);
    let (set, _discovery) = follow(&dns, &format!("{NAME}:{}", new.port()), None, quick());
    until(&set, "tried", |peers| peers.is_tried() && !peers.peers().is_empty()).await;
    assert!(only(&set).status().last_error.unwrap().1.starts_with("no connection within"));
    let _server = Server::start_at("a", new).await;
    dns.set_addresses(NAME, [new.ip()]);
    until_healthy(&set, 1).await;
}

#[tokio::test]
async fn a_host_name_is_reached_with_slow_dns_and_again_without_dns() {
    let mut server = Server::start("a").await;
    let dns = DnsServer::start().await.unwrap();
    dns.set_addresses(NAME, [server.addr.ip()]);
    dns.fault(NAME, Fault::Delay(1_300));
    let (set, _discovery) = follow(&dns, &format!("{NAME}:{}", server.addr.port()), None, quick());
    until_healthy(&set, 1).await;
    dns.fault(NAME, Fault::Drop);
    server.kill();
    until_healthy(&set, 0).await;
    let _server = Server::start_at("a", server.addr).await;
    until_healthy(&set, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_renewal_of_a_connection_to_a_distant_endpoint_loses_no_call() {
    let server = Server::start_aging("a", ports::free().unwrap(), Some(Duration::from_secs(4))).await;
    let link = Link::distant(server.addr, Duration::from_millis(600)).unwrap();
    let set = Feed::new(&[link.address.into()]).follow(dialer(ChannelConfig::default(), None), quick());
    until_healthy(&set, 1).await;
    let peer = only(&set);
    let mut calls = tokio::task::JoinSet::new();
    let mut pace = tokio::time::interval(Duration::from_millis(100));
    while peer.status().connects < 4 {
        calls.spawn(ask(peer.live().expect("the endpoint stays in use").channel));
        pace.tick().await;
    }
    for result in calls.join_all().await {
        assert_eq!(result.unwrap(), ["a", "a"]);
    }
}
