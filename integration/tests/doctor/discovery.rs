//! DNS names, ports and load balancers.

use super::stage::{Stage, finds, finds_one, prometheus};
use farview_integration::kubernetes::balancer::Balancer;
use farview_integration::{Farview, binary};
use farview_testkit::dns::{DnsServer, Fault};
use farview_testkit::ports;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

const NAME: &str = "stores.mon.test.";

/// Two stores behind a name.
struct Named {
    stage: Stage,
    dns: DnsServer,
    stores: [Farview; 2],
}

impl Named {
    async fn start(args: impl Fn(&DnsServer, u16) -> Vec<String>) -> Self {
        let stage = Stage::new();
        let dns = DnsServer::start().await.unwrap();
        let ips = [1, 2].map(|n| IpAddr::from(Ipv4Addr::new(127, 0, 7, n)));
        let port = ports::common(&ips).unwrap();
        dns.set_addresses(NAME, ips);
        let stores = ips.map(|ip| {
            let own = [stage.bucket(), format!("--farview.store-name={ip}")];
            let all: Vec<String> = own.into_iter().chain(args(&dns, port)).collect();
            stage.start_at(SocketAddr::new(ip, port), "store", &Vec::from_iter(all.iter().map(String::as_str)))
        });
        Self { stage, dns, stores }
    }

    fn flags(&self, name: &str) -> [String; 2] {
        [
            format!("--endpoint=dns+{name}:{}", self.stores[0].grpc.port()),
            format!("--farview.dns-server={}", self.dns.addr()),
        ]
    }

    fn query(&self, name: &str) -> Farview {
        self.stage.query(&[], &self.flags(name).each_ref().map(String::as_str))
    }
}

#[tokio::test]
async fn names_without_an_answer_are_found() {
    let named = Named::start(|_, _| Vec::new()).await;
    finds_one(&named.query("misspelt.test."), "name-without-addresses", "dns+misspelt.test.:").await;
    let query = named.query(NAME);
    finds(&query, &[]).await;
    named.dns.fault(NAME, Fault::Servfail);
    finds_one(&query, "name-without-addresses", "SERVFAIL").await;
}

#[tokio::test]
async fn a_truncated_answer_without_tcp_is_found() {
    let stage = Stage::new();
    let dns = DnsServer::start_udp_only().await.unwrap();
    dns.set_a(NAME, (1..=200).map(|n| Ipv4Addr::new(127, 0, 6, n)));
    let flags = [
        format!("--endpoint=dns+{NAME}:{}", ports::free().unwrap().port()),
        format!("--farview.dns-server={}", dns.addr()),
    ];
    finds_one(&stage.query(&[], &[&flags[0], &flags[1]]), "dns-without-tcp", "Allow TCP").await;
}

#[tokio::test]
async fn a_name_with_only_some_of_the_members_is_found() {
    let sharded = |dns: &DnsServer, port| {
        vec![
            "--store.shards=auto".to_owned(),
            format!("--farview.store-service=dns+{NAME}:{port}"),
            format!("--farview.dns-server={}", dns.addr()),
        ]
    };
    let named = Named::start(sharded).await;
    finds(&named.query(NAME), &[]).await;
    named.dns.set_addresses("ready.test.", [named.stores[0].grpc.ip()]);
    finds_one(&named.query("ready.test."), "name-lacks-pods", &named.stores[1].grpc.to_string()).await;
}

#[tokio::test]
async fn lookups_in_search_domains_are_found() {
    let named = Named::start(|_, _| Vec::new()).await;
    let http = ports::free().unwrap();
    let grpc = ports::free().unwrap();
    let own = ["query".to_owned(), format!("--http-address={http}"), format!("--grpc-address={grpc}")];
    let args = own.into_iter().chain(named.flags("stores.mon.test")).collect();
    let environment = [("LOCALDOMAIN", "mon.svc.test svc.test"), ("RES_OPTIONS", "ndots:5")]
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
    let query =
        Farview::start_as(&binary().unwrap(), named.stage.path(), "query", (http, grpc), args, environment.into());
    finds_one(&query.unwrap(), "search-domains", &format!("`{}`", named.flags(NAME)[0])).await;
}

#[tokio::test]
async fn a_load_balancer_may_hide_query_services_but_not_sidecars() {
    let stage = Stage::new();
    let [a, b] = ["a", "b"].map(|name| prometheus(&[("cluster", "home"), ("replica", name)]).start());
    let (a, b) = tokio::try_join!(a, b).unwrap();
    let sidecars = [stage.sidecar(&a, &[]), stage.sidecar(&b, &[])];
    let queries = [(); 2].map(|()| stage.query(&[&sidecars[0], &sidecars[1]], &[]));
    for (behind, checks) in [(&queries, &[][..]), (&sidecars, &["load-balancer"])] {
        let balancer = Balancer::start(ports::free().unwrap()).await.unwrap();
        balancer.set_pods(behind.iter().map(|pod| pod.grpc).collect());
        finds(&stage.query(&[], &[&format!("--endpoint={}", balancer.address)]), checks).await;
    }
}

#[tokio::test]
async fn the_http_port_as_an_endpoint_is_found() {
    let stage = Stage::new();
    let store = stage.store(&stage.bucket(), &[]);
    finds_one(&stage.query(&[], &[&format!("--endpoint={}", store.http)]), "ports", "--grpc-address").await;
}

#[tokio::test]
async fn query_services_that_are_endpoints_of_each_other_are_examined_once() {
    let stage = Stage::new();
    let grpc = ports::free().unwrap();
    let first = stage.query(&[], &[&format!("--endpoint={grpc}")]);
    let _second = stage.start_at(grpc, "query", &[&format!("--endpoint={}", first.grpc)]);
    let services =
        async || first.get("/api/v1/doctor/facts", &[]).await.ok()?.json["data"]["services"].as_array().map(Vec::len);
    farview_testkit::until("both are reported", async || services().await == Some(2)).await;
}

#[tokio::test]
async fn an_endpoint_file_that_has_become_invalid_is_found() {
    let stage = Stage::new();
    let store = stage.store(&stage.bucket(), &[]);
    let file = stage.file("endpoints.yaml", format!("endpoints: [{{address: '{}'}}]", store.grpc));
    let query = stage.query(&[], &[&format!("--endpoint.sd-config-file={file}")]);
    finds(&query, &[]).await;
    stage.file("endpoints.yaml", "endpoints: [{adress: 'a:1'}]");
    finds_one(&query, "invalid-settings", "did you mean address?").await;
}
