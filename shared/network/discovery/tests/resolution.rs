//! Tests that names are resolved as resolv.conf(5) and the RFCs say: several name servers, search domains, lost answers and host names.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use farview_discovery::{
    Address, Answer, Contact, Discovery, DiscoveryConfig, DnsMetrics, Gap, HickoryConfig, HickoryLookup, Hosts, Lookup,
    Unavailable, Vitals, resolve,
};
use farview_testkit::dns::{DnsServer, Fault, RecordType};
use farview_testkit::{NEVER, ports, until};
use tempfile::TempDir;

const NAME: &str = "store.mon.svc.cluster.test.";
/// The resolv.conf of a pod, whose last search domain is that of its node.
const POD: &str = "search mon.svc.cluster.test svc.cluster.test cluster.test nodes.test\noptions ndots:5\n";
const RELATIVE: &str = "store.mon.svc";
const WILDCARD: &str = "store.mon.svc.nodes.test";

fn v4(last: u8) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 0, last)
}

/// Returns settings with this resolv.conf, in which only the timeout of a question ends a wait.
fn config(servers: &[&DnsServer], resolv_conf: &str) -> (HickoryConfig, TempDir) {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("resolv.conf"), resolv_conf).unwrap();
    let config = HickoryConfig {
        name_servers: servers.iter().map(|server| server.addr()).collect(),
        resolv_conf: folder.path().join("resolv.conf"),
        hosts: folder.path().join("hosts"),
        deadline: NEVER,
        aaaa_delay: NEVER,
        follow: Duration::ZERO,
        ..HickoryConfig::default()
    };
    (config, folder)
}

async fn found(lookup: &HickoryLookup, name: &str) -> (Vec<IpAddr>, Gap) {
    match lookup.addresses(name).await {
        Answer::Found { records, gap, .. } => (records, gap),
        other => panic!("{name}: {other:?}"),
    }
}

fn only(last: u8) -> (Vec<IpAddr>, Gap) {
    (vec![v4(last).into()], Gap::None)
}

#[tokio::test]
async fn a_broken_name_server_beside_a_working_one_does_no_harm() {
    let working = DnsServer::start().await.unwrap();
    working.set_a(NAME, [v4(1)]);
    working.fault(NAME, Fault::Delay(50));
    for fault in [Fault::Servfail, Fault::Refused, Fault::Garbage, Fault::Drop] {
        let broken = DnsServer::start().await.unwrap();
        broken.fault(NAME, fault);
        let (second_is_broken, _folder) = config(&[&working, &broken], "");
        assert_eq!(found(&HickoryLookup::new(second_is_broken).unwrap(), NAME).await, only(1), "{fault:?}");
        assert_eq!(broken.asked(), [], "the servers are asked in their order");
        let (first_is_broken, _folder) = config(&[&broken, &working], "");
        assert_eq!(found(&HickoryLookup::new(first_is_broken).unwrap(), NAME).await, only(1), "{fault:?}");
    }
}

#[tokio::test]
async fn a_silent_name_server_is_asked_last() {
    let silent = DnsServer::start().await.unwrap();
    silent.fault(NAME, Fault::Drop);
    let working = DnsServer::start().await.unwrap();
    working.set_a(NAME, [v4(1)]);
    working.set_a("other.test", [v4(2)]);
    let (config, _folder) = config(&[&silent, &working], "");
    let lookup = HickoryLookup::new(config).unwrap();
    assert_eq!(found(&lookup, NAME).await, only(1));
    assert_eq!(found(&lookup, "other.test.").await, only(2));
    assert!(silent.asked().iter().all(|asked| asked.name == NAME), "{:?}", silent.asked());
}

#[tokio::test]
async fn resolv_conf_is_read_again_when_its_name_server_or_its_domains_change() {
    let ips: [IpAddr; 2] = [v4(21).into(), v4(22).into()];
    let port = ports::common(&ips).unwrap();
    let (config, folder) = config(&[], "");
    let lookup = HickoryLookup::new(HickoryConfig { port, ..config }).unwrap();
    for (ip, last) in ips.into_iter().zip([1, 2]) {
        let server = DnsServer::start_at(SocketAddr::new(ip, port)).await.unwrap();
        server.set_a(&format!("store.zone{last}.test"), [v4(last)]);
        let text = format!("nameserver {ip}\nsearch none.test zone{last}.test\n");
        std::fs::write(folder.path().join("resolv.conf"), text).unwrap();
        assert_eq!(found(&lookup, "store").await, only(last));
    }
}

#[tokio::test]
async fn an_unusual_resolv_conf_is_no_error() {
    let server = DnsServer::start().await.unwrap();
    server.set_a("store.test", [v4(1)]);
    let (config, folder) = config(&[], "search .\noptions ndots:5\n");
    let config = HickoryConfig { port: server.addr().port(), ..config };
    let lookup = HickoryLookup::new(config.clone()).unwrap();
    assert_eq!(found(&lookup, "store.test").await, only(1));
    assert_eq!(lookup.addresses("other.test").await, Answer::Absent);
    std::fs::remove_file(folder.path().join("resolv.conf")).unwrap();
    assert_eq!(found(&HickoryLookup::new(config).unwrap(), "store.test.").await, only(1));
}

#[tokio::test]
async fn a_wildcard_in_a_later_search_domain_neither_hides_nor_replaces_the_name() {
    let server = DnsServer::start().await.unwrap();
    server.set_a(WILDCARD, [v4(9)]);
    let (config, _folder) = config(&[&server], POD);
    let lookup = HickoryLookup::new(config).unwrap();
    assert_eq!(found(&lookup, RELATIVE).await, only(9));
    server.set_a(NAME, [v4(1)]);
    assert_eq!(found(&lookup, RELATIVE).await, only(1));
    server.fault(NAME, Fault::Servfail);
    assert_eq!(lookup.addresses(RELATIVE).await, Answer::Unavailable(Unavailable::ServFail));
    server.fault(NAME, Fault::Nxdomain);
    assert_eq!(lookup.addresses(RELATIVE).await, Answer::Absent);
    server.heal(NAME);
    assert_eq!(found(&lookup, RELATIVE).await, only(1));
}

#[tokio::test]
async fn a_wildcard_is_not_used_in_place_of_a_name_that_fails_from_the_start() {
    let server = DnsServer::start().await.unwrap();
    let below = format!("farview-wildcard-probe.{WILDCARD}");
    server.set_a(WILDCARD, [v4(9)]);
    server.set_a(&below, [v4(9)]);
    server.fault(NAME, Fault::Servfail);
    let (config, _folder) = config(&[&server], POD);
    let lookup = HickoryLookup::new(config).unwrap();
    assert_eq!(lookup.addresses(RELATIVE).await, Answer::Unavailable(Unavailable::ServFail));
    server.remove(&below);
    assert_eq!(found(&lookup, RELATIVE).await, only(9), "a record for this very name is no wildcard");
}

#[tokio::test]
async fn a_silent_search_domain_does_not_use_up_the_time_of_the_name() {
    let server = DnsServer::start().await.unwrap();
    server.set_a(NAME, [v4(1)]);
    server.fault(&format!("{NAME}nodes.test"), Fault::Drop);
    let (config, _folder) = config(&[&server], POD);
    let lookup = HickoryLookup::new(HickoryConfig { deadline: HickoryConfig::default().deadline, ..config }).unwrap();
    assert_eq!(found(&lookup, NAME.trim_end_matches('.')).await, only(1));
}

#[tokio::test]
async fn search_domains_do_not_wait_for_lost_aaaa_answers() {
    let server = DnsServer::start().await.unwrap();
    server.set_a(NAME, [v4(1)]);
    for domain in ["mon.svc.cluster.test", "svc.cluster.test", "cluster.test"] {
        server.fault_for(&format!("{RELATIVE}.{domain}"), RecordType::AAAA, Fault::Drop);
    }
    let (config, _folder) = config(&[&server], POD);
    let aaaa_delay = HickoryConfig::default().aaaa_delay;
    let lookup = HickoryLookup::new(HickoryConfig { attempt: Some(NEVER), aaaa_delay, ..config }).unwrap();
    assert_eq!(found(&lookup, RELATIVE).await, (vec![v4(1).into()], Gap::V6));
}

#[tokio::test]
async fn the_hosts_file_is_read_before_any_search_domain() {
    let server = DnsServer::start().await.unwrap();
    let (config, folder) = config(&[&server], POD);
    std::fs::write(folder.path().join("hosts"), "127.0.0.7 fixed\n").unwrap();
    let lookup = HickoryLookup::new(config).unwrap();
    assert_eq!(found(&lookup, "fixed").await, only(7));
    assert!(found(&lookup, "localhost").await.0.contains(&v4(1).into()));
    assert_eq!((server.asked(), lookup.contact()), (Vec::new(), Contact::Unasked));
}

#[tokio::test]
async fn the_case_of_names_is_not_randomized_and_does_not_matter() {
    let server = DnsServer::start().await.unwrap();
    server.set_srv("_grpc._tcp.store.test", [("Store-0.sTore.TEST", 1), ("store-0.store.test", 1)]);
    let (config, _folder) = config(&[&server], "");
    let answer =
        resolve(&HickoryLookup::new(config).unwrap(), &"dnssrvnoa+_grpc._tcp.store.test.".parse().unwrap()).await;
    assert!(
        matches!(&answer, Answer::Found { records, .. } if *records == [Address::new("store-0.store.test", 1)]),
        "{answer:?}"
    );
    assert_eq!(server.asked()[0].spelling, "_grpc._tcp.store.test.");
}

#[tokio::test]
async fn the_best_contact_with_a_name_server_is_remembered() {
    let server = DnsServer::start().await.unwrap();
    let (config, _folder) = config(&[&server], "");
    let lookup = HickoryLookup::new(config).unwrap();
    let steps = [
        (Fault::Drop, Contact::Silent),
        (Fault::Refused, Contact::Failed),
        (Fault::Nxdomain, Contact::Answered),
        (Fault::Refused, Contact::Answered),
    ];
    for (fault, contact) in steps {
        server.fault(NAME, fault);
        lookup.addresses(NAME).await;
        assert_eq!(lookup.contact(), contact, "{fault:?}");
    }
}

fn discovery(server: &DnsServer) -> (Discovery, TempDir) {
    let (config, folder) = config(&[server], "");
    let interval = Duration::from_millis(50);
    let polling = DiscoveryConfig { separates_names: true, retry_last: interval, ..DiscoveryConfig::every(interval) };
    let lookup = Arc::new(HickoryLookup::new(config).unwrap());
    (Discovery::new(lookup, polling, Vitals::default(), DnsMetrics::default()), folder)
}

#[tokio::test]
async fn a_host_keeps_its_last_addresses_while_dns_fails() {
    let server = DnsServer::start().await.unwrap();
    let (discovery, _folder) = discovery(&server);
    let host = Hosts::like(&discovery).follow(NAME, 1);
    assert!(host.addresses().await.unwrap_err().contains("no addresses"));
    server.set_a(NAME, [v4(1), v4(2)]);
    host.moved(&[]).await;
    let known = host.addresses().await.unwrap();
    assert_eq!(known, [(v4(1), 1).into(), (v4(2), 1).into()]);
    host.report(true);
    for fault in [Fault::Servfail, Fault::Nxdomain] {
        server.fault(NAME, fault);
        server.forget_asked();
        until("several lookups have ended", async || server.asked().len() > 8).await;
        assert_eq!(host.addresses().await.unwrap(), known, "{fault:?}");
    }
    server.set_a(NAME, [v4(3)]);
    server.heal(NAME);
    host.moved(&known).await;
    assert_eq!(host.addresses().await.unwrap(), [(v4(3), 1).into()]);
}

#[tokio::test]
async fn two_names_with_one_address_are_two_endpoints() {
    let server = DnsServer::start().await.unwrap();
    let (discovery, _folder) = discovery(&server);
    ["east.test", "west.test"].into_iter().for_each(|name| server.set_a(name, [v4(1)]));
    let expect = async |targets: &[&str], expected: &[&str]| {
        discovery.set_targets(targets.iter().map(|target| target.parse().unwrap()));
        let mut addresses = discovery.addresses();
        let addresses = addresses.wait_for(|addresses| addresses.settled).await.unwrap();
        let texts =
            addresses.set.iter().map(|address| format!("{address} {}", addresses.names[address].trim_end_matches('.')));
        assert_eq!(Vec::from_iter(texts), expected);
    };
    let west = "127.0.0.1:1 west.test";
    let east = "east.test@127.0.0.1:1 east.test";
    expect(&["dns+west.test.:1"], &[west]).await;
    expect(&["dns+west.test.:1", "dns+west.test:1", "127.0.0.1:1"], &[west]).await;
    expect(&["dns+west.test.:1", "dns+east.test.:1"], &[west, east]).await;
    expect(&["dns+east.test.:1"], &[east]).await;
    server.forget_asked();
    until("several lookups have ended", async || server.asked().len() > 8).await;
    expect(&["dns+east.test.:1"], &[east]).await;
}

#[tokio::test]
async fn a_host_of_an_srv_record_without_addresses_is_listed_by_its_name() {
    let server = DnsServer::start().await.unwrap();
    let (discovery, _folder) = discovery(&server);
    server.set_srv("_grpc._tcp.stores.test.", [("a.test", 1), ("b.test", 1)]);
    server.set_a("a.test", [v4(1)]);
    discovery.set_targets(["dnssrv+_grpc._tcp.stores.test.".parse().unwrap()]);
    let listed = || Vec::from_iter(discovery.addresses().borrow().set.iter().map(ToString::to_string));
    until("the host is listed", async || listed() == ["127.0.0.1:1", "b.test:1"]).await;
    server.set_a("b.test", [v4(2)]);
    let resolved = ["127.0.0.1:1", "127.0.0.2:1"];
    until("the address replaces the name", async || listed() == resolved).await;
    server.fault("b.test", Fault::Servfail);
    server.forget_asked();
    until("several lookups have ended", async || server.asked().len() > 20).await;
    assert_eq!(listed(), resolved);
}
