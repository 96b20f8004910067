//! Starts a member that is cut off from the beginning, beside one that works.

use super::is_ready;
use farview_integration::process::http;
use farview_integration::{Farview, binary};
use farview_testkit::dns::DnsServer;
use farview_testkit::link::{Cut, Link};
use farview_testkit::ports::free;
use farview_testkit::prometheus::{Prometheus, Version};
use farview_testkit::until;
use serde_json::json;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

/// Starts two members. The second one starts when the first is ready, and reaches `server` over a link that is cut.
async fn start_pair(
    dir: &Path,
    service: &str,
    server: SocketAddr,
    arguments: impl Fn(SocketAddr) -> Vec<String>,
) -> (Vec<Farview>, Link) {
    let link = Link::to(server).unwrap();
    link.cut(Cut::Refusal).await;
    let addresses = [(); 2].map(|()| (free().unwrap(), free().unwrap()));
    let mut members: Vec<Farview> = Vec::new();
    for (own, way) in addresses.into_iter().zip([server, link.address]) {
        for member in &mut members {
            member.ready().await.unwrap();
        }
        let mut args = arguments(way);
        args.extend(addresses.map(|(_, grpc)| format!("--farview.{service}-service={grpc}")));
        let name = format!("{service}-{}", members.len());
        members.push(Farview::start(&binary().unwrap(), dir, &name, service, own, &args).unwrap());
    }
    (members, link)
}

async fn steps_aside_without_being_ready(member: &Farview) {
    let check = async || {
        let has_stepped_aside = member.metric("farview_member_stepped_aside", "").await.is_ok_and(|value| value == 1.0);
        let response = http().get(member.url() + "/-/ready").send().await;
        assert!(!response.is_ok_and(|response| response.status().is_success()), "{}", member.log());
        has_stepped_aside
    };
    until("the new member is aside", check).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_query_service_without_an_endpoint_of_its_sibling_is_never_ready() {
    let dir = tempfile::tempdir().unwrap();
    let prometheus =
        Prometheus::builder().version(Version::Three).external_label("cluster", "east").start().await.unwrap();
    let addresses = (free().unwrap(), free().unwrap());
    let args = [format!("--prometheus.url={}", prometheus.url())];
    let mut sidecar = Farview::start(&binary().unwrap(), dir.path(), "sidecar", "sidecar", addresses, &args).unwrap();
    sidecar.ready().await.unwrap();
    // The members have the same name for the endpoint, and different answers for it.
    let servers = [DnsServer::start().await.unwrap(), DnsServer::start().await.unwrap()];
    let arguments = |way: SocketAddr| {
        let dns = &servers[usize::from(way != addresses.1)];
        dns.set_a("host.test.", [Ipv4Addr::LOCALHOST]);
        dns.set_srv("_grpc._tcp.east.test.", [("host.test.", way.port())]);
        vec![format!("--farview.dns-server={}", dns.addr()), "--endpoint=dnssrv+_grpc._tcp.east.test.".to_owned()]
    };
    let (members, _link) = start_pair(dir.path(), "query", addresses.1, arguments).await;
    steps_aside_without_being_ready(&members[1]).await;
    assert!(is_ready(&members[0]).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_ruler_without_its_destination_of_remote_write_is_never_ready() {
    let dir = tempfile::tempdir().unwrap();
    let builder = Prometheus::builder().version(Version::Three).arg("--web.enable-remote-write-receiver");
    let prometheus = builder.start().await.unwrap();
    let group =
        |n| json!({"name": format!("group-{n}"), "rules": [{"record": format!("recorded_{n}"), "expr": "vector(1)"}]});
    let rules = dir.path().join("rules.json");
    std::fs::write(&rules, json!({"groups": Vec::from_iter((0..32).map(group))}).to_string()).unwrap();
    let arguments = |way: SocketAddr| {
        vec![
            format!("--rule-file={}", rules.display()),
            format!("--query={}", prometheus.addr()),
            format!("--remote-write.config={{remote_write: [{{url: 'http://{way}/api/v1/write'}}]}}"),
            format!("--farview.rule-name=rule-{}", way.port()),
            format!("--data-dir={}/{}", dir.path().display(), way.port()),
            "--eval-interval=5s".to_owned(),
        ]
    };
    let (members, _link) = start_pair(dir.path(), "rule", prometheus.addr(), arguments).await;
    steps_aside_without_being_ready(&members[1]).await;
    assert_eq!(members[1].metric("farview_member_unreachable_needs", "remote_write").await.unwrap(), 1.0);
    assert!(is_ready(&members[0]).await);
}
