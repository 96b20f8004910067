//! Tests of discovery with a DNS server on loopback, including its failures.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use farview_discovery::{
    Address, Addresses, Answer, Discovery, DiscoveryConfig, DnsMetrics, Gap, HickoryConfig, HickoryLookup, HoldConfig,
    LeaveReason, Lookup, Movement, Unavailable, Vitals, resolve,
};
use farview_testkit::NEVER;
use farview_testkit::dns::{DnsServer, Fault, RecordType};
use tokio::sync::watch;

const NAME: &str = "stores.mon.test.";
const TARGET: &str = "dns+stores.mon.test.:10901";

fn config(server: &DnsServer) -> HickoryConfig {
    HickoryConfig {
        name_servers: vec![server.addr()],
        hosts: "/nonexistent".into(),
        aaaa_delay: NEVER,
        ..HickoryConfig::default()
    }
}

fn lookup(server: &DnsServer) -> HickoryLookup {
    HickoryLookup::new(config(server)).unwrap()
}

/// Resolves [`TARGET`] with `deadline` as the only time limit.
async fn ask_until(server: &DnsServer, deadline: Duration) -> Answer<Vec<Address>> {
    let lookup = HickoryLookup::new(HickoryConfig { attempt: Some(NEVER), deadline, ..config(server) }).unwrap();
    resolve(&lookup, &TARGET.parse().unwrap()).await
}

fn v4(last: u8) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 0, last)
}

fn many(count: u32) -> Vec<Ipv4Addr> {
    (0..count).map(|i| Ipv4Addr::from(0x7f00_0100 + i)).collect()
}

async fn ask(server: &DnsServer, target: &str) -> Answer<Vec<Address>> {
    resolve(&lookup(server), &target.parse().unwrap()).await
}

fn records(answer: &Answer<Vec<Address>>) -> Vec<String> {
    match answer {
        Answer::Found { records, .. } => records.iter().map(ToString::to_string).collect(),
        other => panic!("not found: {other:?}"),
    }
}

#[tokio::test]
async fn a_and_aaaa_records_become_endpoints_with_the_port() {
    let server = DnsServer::start().await.unwrap();
    server.set_ttl(17);
    server.set_addresses(NAME, ["127.0.0.2", "127.0.0.1", "::1"].map(|ip| ip.parse::<IpAddr>().unwrap()));
    let answer = ask(&server, TARGET).await;
    assert_eq!(records(&answer), ["127.0.0.1:10901", "127.0.0.2:10901", "[::1]:10901"]);
    assert!(
        matches!(answer, Answer::Found { ttl, gap: Gap::None, .. } if ttl == Duration::from_secs(17)),
        "{answer:?}"
    );
}

#[tokio::test]
async fn srv_records_provide_ports_and_target_addresses() {
    let server = DnsServer::start().await.unwrap();
    server.set_srv("_grpc._tcp.stores.test.", [("a.test", 10901), ("b.test", 10902), ("gone.test", 1)]);
    server.set_a("a.test", [v4(1)]);
    server.set_a("b.test", [v4(2)]);
    assert_eq!(records(&ask(&server, "dnssrv+_grpc._tcp.stores.test.").await), ["127.0.0.1:10901", "127.0.0.2:10902"]);
    assert_eq!(records(&ask(&server, "dnssrv+_grpc._tcp.stores.test.:99").await), ["127.0.0.1:99", "127.0.0.2:99"]);
    assert_eq!(
        records(&ask(&server, "dnssrvnoa+_grpc._tcp.stores.test.").await),
        ["a.test:10901", "b.test:10902", "gone.test:1"]
    );
}

#[tokio::test]
async fn cname_records_are_followed() {
    let server = DnsServer::start().await.unwrap();
    server.set_srv("_grpc._tcp.stores.test.", [("a.test", 10901)]);
    server.set_a("a.test", [v4(1)]);
    server.set_alias("_grpc._tcp.alias.test.", "_grpc._tcp.other.test.");
    server.set_alias("_grpc._tcp.other.test.", "_grpc._tcp.stores.test.");
    server.set_alias("alias.test.", "a.test.");
    server.set_alias("_grpc._tcp.circle.test.", "_grpc._tcp.circle.test.");
    assert_eq!(records(&ask(&server, "dnssrv+_grpc._tcp.alias.test.").await), ["127.0.0.1:10901"]);
    assert_eq!(records(&ask(&server, "dnssrvnoa+_grpc._tcp.alias.test.").await), ["a.test:10901"]);
    assert_eq!(records(&ask(&server, "dns+alias.test.:1").await), ["127.0.0.1:1"]);
    let circle = ask(&server, "dnssrv+_grpc._tcp.circle.test.").await;
    assert!(matches!(circle, Answer::Unavailable(_)), "{circle:?}");
}

#[tokio::test]
async fn a_failed_srv_target_causes_a_gap() {
    let server = DnsServer::start().await.unwrap();
    server.set_srv("_grpc._tcp.stores.test.", [("a.test", 10901), ("b.test", 10901)]);
    server.set_a("a.test", [v4(1)]);
    server.fault("b.test", Fault::Servfail);
    let answer = ask(&server, "dnssrv+_grpc._tcp.stores.test.").await;
    assert!(matches!(answer, Answer::Found { gap: Gap::Any, .. }), "{answer:?}");
    server.fault("a.test", Fault::Servfail);
    let answer = ask(&server, "dnssrv+_grpc._tcp.stores.test.").await;
    assert_eq!(answer, Answer::Unavailable(Unavailable::ServFail));
}

#[tokio::test]
async fn failed_lookups_are_unavailable_and_not_absent() {
    let server = DnsServer::start().await.unwrap();
    server.set_a(NAME, [v4(1)]);
    for (fault, why) in [(Fault::Servfail, Unavailable::ServFail), (Fault::Refused, Unavailable::Refused)] {
        server.fault(NAME, fault);
        assert_eq!(ask(&server, TARGET).await, Answer::Unavailable(why));
    }
    server.fault(NAME, Fault::Garbage);
    let answer = ask(&server, TARGET).await;
    assert!(matches!(answer, Answer::Unavailable(_)), "{answer:?}");
}

#[tokio::test]
async fn a_failed_a_lookup_with_an_empty_aaaa_answer_is_unavailable() {
    let server = DnsServer::start().await.unwrap();
    server.set_a(NAME, [v4(1)]);
    server.fault_for(NAME, RecordType::A, Fault::Servfail);
    assert_eq!(ask(&server, TARGET).await, Answer::Unavailable(Unavailable::ServFail));
}

#[tokio::test]
async fn a_silent_dns_server_is_unavailable_after_the_deadline() {
    let server = DnsServer::start().await.unwrap();
    server.fault(NAME, Fault::Drop);
    assert_eq!(ask_until(&server, Duration::from_millis(200)).await, Answer::Unavailable(Unavailable::Timeout));
}

#[tokio::test]
async fn slow_answers_are_used_until_the_deadline() {
    let server = DnsServer::start().await.unwrap();
    server.set_a(NAME, [v4(1)]);
    server.fault_for(NAME, RecordType::A, Fault::Delay(600));
    assert_eq!(records(&ask_until(&server, NEVER).await), ["127.0.0.1:10901"]);
    server.heal(NAME);
    server.fault(NAME, Fault::Delay(3_600_000));
    assert_eq!(ask_until(&server, Duration::from_millis(200)).await, Answer::Unavailable(Unavailable::Timeout));
}

#[tokio::test]
async fn nxdomain_and_nodata_are_absent_with_and_without_soa() {
    let server = DnsServer::start().await.unwrap();
    assert_eq!(ask(&server, TARGET).await, Answer::Absent);
    server.set_a(NAME, [v4(1)]);
    for fault in [Fault::Nxdomain, Fault::NxdomainWithoutSoa, Fault::Nodata] {
        server.fault(NAME, fault);
        assert_eq!(ask(&server, TARGET).await, Answer::Absent, "{fault:?}");
    }
}

#[tokio::test]
async fn a_missing_aaaa_answer_causes_one_short_delay() {
    let server = DnsServer::start().await.unwrap();
    server.set_a(NAME, [v4(1)]);
    server.fault_for(NAME, RecordType::AAAA, Fault::Drop);
    let aaaa_delay = HickoryConfig::default().aaaa_delay;
    let config =
        HickoryConfig { attempt: Some(NEVER), deadline: NEVER, aaaa_delay, aaaa_pause: NEVER, ..config(&server) };
    let lookup = HickoryLookup::new(config).unwrap();
    let answer = lookup.addresses(NAME).await;
    assert!(matches!(answer, Answer::Found { gap: Gap::V6, .. }), "{answer:?}");
    server.forget_asked();
    std::assert_matches!(lookup.addresses(NAME).await, Answer::Found { gap: Gap::V6, .. });
    assert!(server.asked().iter().all(|asked| asked.kind == RecordType::A), "AAAA is not asked while it is paused");
}

#[tokio::test]
async fn forged_answers_are_ignored() {
    let server = DnsServer::start().await.unwrap();
    server.set_a(NAME, [v4(1)]);
    server.fault(NAME, Fault::Spoofed);
    for _ in 0..20 {
        match ask(&server, TARGET).await {
            // A failed lookup does no harm: the previous addresses are kept.
            Answer::Unavailable(_) => {}
            answer => assert_eq!(records(&answer), ["127.0.0.1:10901"]),
        }
    }
    server.heal(NAME);
    assert_eq!(records(&ask(&server, TARGET).await), ["127.0.0.1:10901"]);
}

#[tokio::test]
async fn large_answers_are_requested_over_tcp() {
    let server = DnsServer::start().await.unwrap();
    for (count, tcp) in [(60, false), (1000, true)] {
        server.set_a(NAME, many(count));
        server.forget_asked();
        assert_eq!(records(&ask(&server, TARGET).await).len(), count as usize);
        assert_eq!(server.asked().iter().any(|asked| asked.tcp), tcp, "{count} records");
    }
}

#[tokio::test]
async fn a_truncated_answer_without_tcp_is_unavailable() {
    let server = DnsServer::start_udp_only().await.unwrap();
    server.set_a(NAME, many(1000));
    assert_eq!(ask(&server, TARGET).await, Answer::Unavailable(Unavailable::Truncated));
    let server = DnsServer::start().await.unwrap();
    server.set_a(NAME, many(60));
    server.fault(NAME, Fault::TruncateWithoutTcp);
    let answer = ask(&server, TARGET).await;
    assert!(matches!(answer, Answer::Unavailable(Unavailable::Truncated | Unavailable::Timeout)), "{answer:?}");
}

/// Creates a discovery with short intervals that uses `server`.
fn discovery(server: &DnsServer, vitals: &Vitals, hold: HoldConfig) -> Discovery {
    let config = DiscoveryConfig {
        interval: Duration::from_millis(100),
        floor: Duration::from_millis(50),
        retry_first: Duration::from_millis(50),
        retry_last: Duration::from_millis(100),
        hold,
        ..DiscoveryConfig::default()
    };
    let discovery = Discovery::new(Arc::new(lookup(server)), config, vitals.clone(), DnsMetrics::default());
    discovery.set_targets([TARGET.parse().unwrap()]);
    discovery
}

async fn until(addresses: &mut watch::Receiver<Addresses>, wanted: &[&str]) {
    let wanted: Vec<String> = wanted.iter().map(|last| format!("127.0.0.{last}:10901")).collect();
    let same = |now: &Addresses| now.settled && now.set.iter().map(ToString::to_string).collect::<Vec<_>>() == wanted;
    if tokio::time::timeout(Duration::from_secs(20), addresses.wait_for(same)).await.is_err() {
        panic!("wanted {wanted:?}, have {:?}", *addresses.borrow());
    }
}

async fn until_asked(server: &DnsServer, times: usize) {
    server.forget_asked();
    let enough = async {
        while server.asked().iter().filter(|asked| asked.kind == RecordType::A).count() < times {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), enough).await.unwrap();
}

#[tokio::test]
async fn the_set_follows_the_records() {
    let server = DnsServer::start().await.unwrap();
    server.set_ttl(0);
    server.set_a(NAME, [v4(1), v4(2)]);
    let discovery = discovery(&server, &Vitals::default(), HoldConfig::default());
    let mut addresses = discovery.addresses();
    until(&mut addresses, &["1", "2"]).await;
    server.set_a(NAME, [v4(2), v4(3)]);
    until(&mut addresses, &["2", "3"]).await;
    let history = discovery.history();
    let left = history
        .iter()
        .find(|change| change.address.to_string() == "127.0.0.1:10901" && matches!(change.movement, Movement::Left(_)));
    assert_eq!(left.unwrap().movement, Movement::Left(LeaveReason::Answer));
    assert_eq!(discovery.targets()[0].last_answer, "2 addresses");
}

#[tokio::test]
async fn failed_lookups_never_empty_the_set() {
    let server = DnsServer::start().await.unwrap();
    server.set_a(NAME, [v4(1), v4(2)]);
    let discovery = discovery(&server, &Vitals::default(), HoldConfig::default());
    let mut addresses = discovery.addresses();
    until(&mut addresses, &["1", "2"]).await;
    for fault in [Fault::Servfail, Fault::Refused, Fault::Garbage] {
        server.fault(NAME, fault);
        until_asked(&server, 4).await;
        until(&mut addresses, &["1", "2"]).await;
    }
}

#[tokio::test]
async fn empty_answers_remove_healthy_endpoints_only_after_the_hold_time() {
    for (hold, left, reason) in
        [(NEVER, &["1"][..], LeaveReason::AbsentAndDead), (Duration::from_millis(500), &[], LeaveReason::HoldExpired)]
    {
        let server = DnsServer::start().await.unwrap();
        server.set_a(NAME, [v4(1), v4(2)]);
        let vitals = Vitals::default();
        vitals.set(&"127.0.0.1:10901".parse().unwrap(), true);
        let discovery = discovery(&server, &vitals, HoldConfig { hold, ..HoldConfig::default() });
        let mut addresses = discovery.addresses();
        until(&mut addresses, &["1", "2"]).await;
        server.fault(NAME, Fault::Nxdomain);
        until(&mut addresses, left).await;
        assert!(discovery.history().iter().any(|change| change.movement == Movement::Left(reason)), "{reason:?}");
        server.heal(NAME);
        until(&mut addresses, &["1", "2"]).await;
    }
}

#[tokio::test]
async fn an_unhealthy_endpoint_triggers_an_early_lookup_within_the_minimum_interval() {
    let server = DnsServer::start().await.unwrap();
    server.set_ttl(3600);
    server.set_a(NAME, [v4(1)]);
    let vitals = Vitals::default();
    let config = DiscoveryConfig { interval: NEVER, floor: Duration::from_millis(300), ..DiscoveryConfig::default() };
    let discovery = Discovery::new(Arc::new(lookup(&server)), config, vitals.clone(), DnsMetrics::default());
    discovery.set_targets([TARGET.parse().unwrap()]);
    let mut addresses = discovery.addresses();
    until(&mut addresses, &["1"]).await;
    server.set_a(NAME, [v4(2)]);
    let started = Instant::now();
    let asks = server.asked().len();
    let address = "127.0.0.1:10901".parse().unwrap();
    while started.elapsed() < Duration::from_secs(2) {
        vitals.set(&address, true);
        vitals.set(&address, false);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    until(&mut addresses, &["2"]).await;
    // One A and one AAAA lookup per minimum interval.
    let asked = server.asked().len() - asks;
    let bound = (started.elapsed().as_millis() / 300 + 1) as usize * 2;
    assert!(asked <= bound, "{asked} questions");
}

#[tokio::test]
async fn a_name_without_addresses_is_looked_up_again_before_the_interval() {
    let server = DnsServer::start().await.unwrap();
    let config =
        DiscoveryConfig { interval: NEVER, retry_first: Duration::from_millis(20), ..DiscoveryConfig::default() };
    let discovery = Discovery::new(Arc::new(lookup(&server)), config, Vitals::default(), DnsMetrics::default());
    discovery.set_targets([TARGET.parse().unwrap()]);
    until_asked(&server, 2).await;
    server.set_a(NAME, [v4(1)]);
    until(&mut discovery.addresses(), &["1"]).await;
}

#[tokio::test]
async fn addresses_of_removed_targets_are_removed() {
    let server = DnsServer::start().await.unwrap();
    server.set_a(NAME, [v4(1)]);
    let discovery = discovery(&server, &Vitals::default(), HoldConfig::default());
    let mut addresses = discovery.addresses();
    until(&mut addresses, &["1"]).await;
    discovery.set_targets(["127.0.0.9:10901".parse().unwrap()]);
    until(&mut addresses, &["9"]).await;
    assert!(discovery.history().iter().any(|change| change.movement == Movement::Left(LeaveReason::Unconfigured)));
}

#[tokio::test]
async fn the_hosts_file_takes_precedence_and_is_reloaded() {
    let folder = tempfile::tempdir().unwrap();
    let server = DnsServer::start().await.unwrap();
    let hosts = folder.path().join("hosts");
    let config = HickoryConfig {
        name_servers: vec![server.addr()],
        hosts: hosts.clone(),
        follow: Duration::ZERO,
        ..HickoryConfig::default()
    };
    let lookup = HickoryLookup::new(config).unwrap();
    for last in [7, 8] {
        std::fs::write(&hosts, format!("127.0.0.{last} fixed.test\n")).unwrap();
        let Answer::Found { records, .. } = lookup.addresses("fixed.test").await else { panic!() };
        assert_eq!(records, [IpAddr::V4(v4(last))]);
    }
    assert_eq!(server.asked(), []);
}

#[tokio::test]
async fn a_failing_search_domain_does_not_hide_the_name() {
    let folder = tempfile::tempdir().unwrap();
    let server = DnsServer::start().await.unwrap();
    server.fault("stores.mon.broken.test", Fault::Servfail);
    server.set_a("stores.mon", [v4(1)]);
    let resolv_conf = folder.path().join("resolv.conf");
    std::fs::write(&resolv_conf, "nameserver 127.0.0.1\nsearch broken.test\noptions ndots:5\n").unwrap();
    let lookup = HickoryLookup::new(HickoryConfig {
        name_servers: vec![server.addr()],
        resolv_conf,
        hosts: "/nonexistent".into(),
        ..HickoryConfig::default()
    })
    .unwrap();
    std::assert_matches!(lookup.addresses("stores.mon").await, Answer::Found { .. });
    server.remove("stores.mon");
    assert_eq!(lookup.addresses("stores.mon").await, Answer::Unavailable(Unavailable::ServFail));
}
