//! Tests what a query service makes of faults of DNS, and of several names or addresses for one server.

use farview_integration::blocks::folder_bucket;
use farview_integration::process::{Answer, http};
use farview_integration::{Farview, binary};
use farview_model::{Labels, Series, TimeRange};
use farview_testkit::dns::{DnsServer, Fault};
use farview_testkit::ports::free;
use farview_testkit::until;
use farview_workload::blocks::write_series;
use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;

const EAST: &str = "east.test.";
const WEST: &str = "west.test.";
const TIME: i64 = 1_700_000_000_000;

/// A name server, and the query service of a cluster whose store has one sample.
struct Cluster {
    dns: DnsServer,
    query: Farview,
    _store: Farview,
}

async fn start(dir: &Path, name: &str, args: &[String]) -> Farview {
    let service = name.split('-').next().unwrap();
    let farview =
        Farview::start(&binary().unwrap(), dir, name, service, (free().unwrap(), free().unwrap()), args).unwrap();
    until("the service listens", async || http().get(farview.url() + "/-/healthy").send().await.is_ok()).await;
    farview
}

impl Cluster {
    async fn start(dir: &Path) -> Self {
        let labels = Labels::from_pairs([("__name__", "m")]);
        let series = Series { labels, timestamps: vec![TIME], values: vec![1.0], histograms: Vec::new() };
        write_series(&dir.join("bucket"), &[("cluster", "east")], TimeRange::new(TIME, TIME), [series]).unwrap();
        let bucket = format!("--objstore.config={}", folder_bucket(&dir.join("bucket")));
        let mut store = start(dir, "store", &[bucket, format!("--data-dir={}/data", dir.display())]).await;
        store.ready().await.unwrap();
        let mut query = start(dir, "query-east", &[format!("--endpoint={}", store.grpc)]).await;
        query.ready().await.unwrap();
        let dns = DnsServer::start().await.unwrap();
        dns.set_addresses(EAST, [query.grpc.ip()]);
        Self { dns, query, _store: store }
    }

    /// Starts a query service above the cluster. `hosts` get the port of the cluster.
    async fn global(&self, dir: &Path, name: &str, hosts: &[&str]) -> Farview {
        let mut args = Vec::from_iter(hosts.iter().map(|host| format!("--endpoint={host}:{}", self.query.grpc.port())));
        args.push(format!("--farview.dns-server={}", self.dns.addr()));
        start(dir, name, &args).await
    }
}

async fn until_answer(query: &Farview, what: &str, wanted: impl Fn(&Answer) -> bool) {
    let time = (TIME / 1_000).to_string();
    query.until("sum(count_over_time(m[1h]))", &[("time", &time)], what, wanted).await.unwrap();
}

fn has_the_sample(answer: &Answer) -> bool {
    answer.vector().first().is_some_and(|(_, count)| count == "1")
}

#[tokio::test]
async fn a_new_query_service_is_not_ready_before_a_name_server_answers() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path()).await;
    let mut services = Vec::new();
    for (name, fault) in [(EAST, Fault::Drop), (WEST, Fault::Refused)] {
        cluster.dns.set_addresses(name, [cluster.query.grpc.ip()]);
        cluster.dns.fault(name, fault);
        for prefix in ["", "dns+"] {
            services.push(
                cluster.global(dir.path(), &format!("query-{prefix}{name}"), &[&format!("{prefix}{name}")]).await,
            );
        }
    }
    // This one starts last, and gives up waiting for its endpoints after the others would have.
    let mut witness = cluster.global(dir.path(), "query-witness", &["dns+empty.test.", &format!("dns+{EAST}")]).await;
    witness.ready().await.unwrap();
    until_answer(&witness, "a warning about each name", |answer| answer.warnings().len() == 2).await;
    for service in &services {
        let response = http().get(service.url() + "/-/ready").send().await.unwrap();
        assert_eq!(response.status(), 503);
        assert!(response.text().await.unwrap().contains("no name server has answered"));
    }
    [EAST, WEST].into_iter().for_each(|name| cluster.dns.heal(name));
    for service in &mut services {
        service.ready().await.unwrap();
        until_answer(service, "the data", |answer| answer.is_complete() && has_the_sample(answer)).await;
    }
}

#[tokio::test]
async fn a_server_with_several_names_and_a_silent_ipv6_address_counts_once() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(dir.path()).await;
    cluster.dns.set_addresses(EAST, [cluster.query.grpc.ip(), IpAddr::V6(Ipv6Addr::LOCALHOST)]);
    cluster.dns.set_addresses(WEST, [cluster.query.grpc.ip()]);
    let hosts = [&format!("dns+{EAST}"), &format!("dns+{WEST}"), WEST];
    let mut global = cluster.global(dir.path(), "query-global", &hosts).await;
    global.ready().await.unwrap();
    let names_the_address = |answer: &Answer| matches!(&answer.infos()[..], [info] if info.contains("address [::1]:"));
    let is_right = |answer: &Answer| answer.is_complete() && has_the_sample(answer) && names_the_address(answer);
    until_answer(&global, "the sample, once, and an info about the silent address", is_right).await;
    assert_eq!(global.metric("farview_query_endpoints_in_use", "").await.unwrap(), 3.0);
}
