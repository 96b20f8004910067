//! Tests that configured endpoints are expected, and that restarts do not fail strict requests.

use crate::stage::{Answer, Query, RunningStore, answers, eventually, info, query, series, store, streams};
use farview_facts::ruler::METRICS_HEADER;
use farview_model::{ErrorKind, Labels, Slots, TimeRange};
use farview_storeapi::fingerprints::hash;
use farview_storeapi::{EndpointInfo, Frame, Notice, ShardsInfo, StoreError, notice};
use farview_testkit::dns::DnsServer;
use futures::StreamExt;
use std::sync::atomic::Ordering;

const MEMBERS: &str = "_grpc._tcp.members.test";
const QUERIES: &str = "_grpc._tcp.queries.test";
const STRICT: &str = "&partial_response=false";

fn up(cluster: &str) -> Frame {
    Frame::Series(vec![series(&[("__name__", "up"), ("cluster", cluster)], 1.0)])
}

async fn sidecar(cluster: &str, replica: &str) -> RunningStore {
    store(info(&[("cluster", cluster), ("replica", replica)]), answers(vec![up(cluster)])).await
}

fn publish(dns: &DnsServer, members: &[&RunningStore]) {
    dns.set_a("host.test", ["127.0.0.1".parse().unwrap()]);
    dns.set_srv(MEMBERS, members.iter().map(|member| ("host.test", member.address.port())));
}

/// Starts a query service over the name [`MEMBERS`].
async fn start(dns: &DnsServer, more: &[&str]) -> Query {
    let flags = format!(
        "--farview.dns-server={} --endpoint=dnssrv+{MEMBERS} --store.sd-dns-interval=100ms --farview.probe-interval=200ms \
         --farview.expect-for=1ms --query.replica-label=replica",
        dns.addr()
    );
    query(&[], &flags.split(' ').chain(more.iter().copied()).collect::<Vec<_>>()).await
}

async fn ready(query: Query) -> Query {
    eventually("the service is ready", async || query.get("/-/ready").await.status == 200).await;
    query
}

async fn above(lower: &Query) -> Query {
    let endpoint = format!("--endpoint={}", lower.grpc);
    ready(query(&[], &[&endpoint, "--query.replica-label=replica", "--farview.probe-interval=200ms"]).await).await
}

async fn declare_gone(query: &Query, address: impl std::fmt::Display, header: &str) -> Answer {
    query
        .send(&format!("POST /api/v1/endpoints/gone?address={address} HTTP/1.0\r\nContent-Length: 0\r\n{header}\r\n"))
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_without_addresses_is_reported_from_the_first_request() {
    let dns = DnsServer::start().await.unwrap();
    let east = sidecar("east", "a").await;
    let west = sidecar("west", "a").await;
    let query = start(&dns, &[&format!("--endpoint={}", east.address)]).await;
    assert!(query.instant("up", "").await.warnings().contains(MEMBERS));
    assert_eq!(query.instant("up", STRICT).await.status, 503);
    publish(&dns, &[&west]);
    let query = ready(query).await;
    assert!(query.instant("up", STRICT).await.is_complete());

    let address = west.address;
    drop(west);
    eventually("the loss is known", async || query.instant("up", "").await.warnings().contains("is missing for")).await;
    let refused = declare_gone(&query, address, "").await;
    assert!(refused.status == 400 && refused.text.contains("remove it from the flags"), "{refused:?}");
    assert_eq!(query.instant("up", STRICT).await.status, 503);
}

#[tokio::test(flavor = "multi_thread")]
async fn siblings_learn_of_a_lost_member_and_that_it_is_gone_for_good() {
    let dns = DnsServer::start().await.unwrap();
    let east = sidecar("east", "a").await;
    let west = sidecar("west", "a").await;
    publish(&dns, &[&east, &west]);
    let siblings = format!("--farview.query-service=dnssrv+{QUERIES}");
    let first = ready(start(&dns, &[&siblings]).await).await;
    publish(&dns, &[&east]);
    eventually("the loss is known", async || first.instant("up", STRICT).await.status == 503).await;

    dns.set_srv(QUERIES, [("host.test", first.grpc.port())]);
    let second = ready(start(&dns, &[&siblings]).await).await;
    let answer = second.instant("up", "").await;
    assert!(answer.warnings().contains(&format!("sidecar {}", west.address)), "{answer:?}");
    let absent = &second.get("/api/v1/endpoints").await.json()["data"]["absent"][0];
    assert!(absent["labelSets"][0]["cluster"] == "west" && absent["canBeDeclaredGone"] == true, "{absent}");
    let global = above(&second).await;
    assert_eq!(global.instant("up{cluster='west'}", STRICT).await.status, 503);

    assert_eq!(declare_gone(&first, east.address, "").await.status, 404);
    assert_eq!(declare_gone(&first, "", "").await.status, 400);
    assert_eq!(declare_gone(&first, west.address, "").await.status, 200);
    eventually("the labels are withdrawn", async || !global.get("/api/v1/stores").await.text.contains("west")).await;
    for query in [&first, &second, &global] {
        let answer = query.instant("up", STRICT).await;
        assert!(answer.is_complete(), "{answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_cannot_declare_endpoints_gone() {
    let query = query(&[], &["--query.enforce-tenancy"]).await;
    assert!(declare_gone(&query, "a:1", "THANOS-TENANT: one\r\n").await.text.contains("all tenants"));
    assert_eq!(declare_gone(&query, "a:1", "").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn strict_requests_succeed_while_a_new_pod_replays_its_log() {
    let dns = DnsServer::start().await.unwrap();
    let old = sidecar("east", "a").await;
    let new = sidecar("east", "a").await;
    let other = sidecar("east", "b").await;
    new.fake.fails_probes.store(true, Ordering::SeqCst);
    publish(&dns, &[&old, &other]);
    let lower = ready(start(&dns, &[]).await).await;
    let global = above(&lower).await;
    let ask = async |query: &Query| {
        for path in ["labels?", "label/job/values?", "series?match[]=up", "rules?"] {
            let answer = query.get(&format!("/api/v1/{path}{STRICT}")).await;
            assert_eq!(answer.status, 200, "{path}: {answer:?}");
        }
        let answer = query.instant("up", STRICT).await;
        assert!(answer.values("cluster").len() == 1 && answer.warnings().is_empty(), "{answer:?}");
        answer
    };
    drop(old);
    publish(&dns, &[&new, &other]);
    for query in [&lower, &global] {
        eventually("the new pod is named", async || ask(query).await.text.contains("is new and has not answered"))
            .await;
    }
    // A query service is replaced at the same time.
    ask(&ready(start(&dns, &[&format!("--farview.query-service={}", lower.grpc)]).await).await).await;
    new.fake.fails_probes.store(false, Ordering::SeqCst);
    eventually("the answer is complete", async || ask(&global).await.is_complete()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_service_may_fail_during_a_request_if_its_sibling_answers() {
    let lower = |cluster| EndpointInfo { component: "query".to_owned(), ..info(&[("cluster", cluster)]) };
    let fails = || streams(|| futures::stream::iter([Err(StoreError::new(ErrorKind::Unavailable, "killed"))]).boxed());
    let works = || answers(vec![up("east")]);
    for (cluster, script, status) in [("east", works(), 200), ("west", works(), 503), ("east", fails(), 503)] {
        let failing = store(lower("east"), fails()).await;
        let other = store(lower(cluster), script).await;
        let dns = DnsServer::start().await.unwrap();
        publish(&dns, &[&failing, &other]);
        let answer = ready(start(&dns, &[]).await).await.instant("up", STRICT).await;
        assert_eq!(answer.status, status, "{answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prometheus_that_has_not_scraped_is_only_an_info_if_it_has_a_replica() {
    let remark = Frame::Warning(Notice::parse("Prometheus has restarted and has not scraped all targets yet", 0));
    let back = store(info(&[("cluster", "east"), ("replica", "a")]), answers(vec![up("east"), remark])).await;
    let other = sidecar("east", "b").await;
    for (stores, kind) in [(&[&back][..], "warnings"), (&[&back, &other], "infos")] {
        let answer = ready(query(stores, &["--query.replica-label=replica"]).await).await.instant("up", "").await;
        assert!(answer.json()[kind].to_string().contains("has not scraped"), "{answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn siblings_expect_the_data_of_a_tenant_without_learning_its_name() {
    let of_tenant = async |name| store(info(&[("tenant_id", name)]), answers(Vec::new())).await;
    let dns = DnsServer::start().await.unwrap();
    let paris = of_tenant("paris").await;
    let rome = of_tenant("rome").await;
    let status = async |query: &Query, tenant: &str| {
        let request = format!("GET /api/v1/query?query=up{STRICT} HTTP/1.0\r\nTHANOS-TENANT: {tenant}\r\n\r\n");
        query.send(&request).await.status
    };
    publish(&dns, &[&paris, &rome]);
    let first = ready(start(&dns, &["--query.enforce-tenancy"]).await).await;
    publish(&dns, &[&paris]);
    eventually("the loss is known", async || status(&first, "rome").await == 503).await;

    let sibling = format!("--farview.query-service={}", first.grpc);
    let seen = ready(start(&dns, &[&sibling]).await).await.instant("up", "").await.warnings();
    assert!(seen.contains(&rome.address.to_string()) && !seen.contains("rome"), "{seen}");
    let second = ready(start(&dns, &[&sibling, "--query.enforce-tenancy"]).await).await;
    assert_eq!([status(&second, "paris").await, status(&second, "rome").await], [200, 503]);
    let successor = of_tenant("rome").await;
    publish(&dns, &[&paris, &successor]);
    eventually("the data are back", async || status(&second, "rome").await == 200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_name_only_the_missing_endpoints_of_their_tenant_through_two_query_services() {
    let info =
        EndpointInfo { component: "sidecar".to_owned(), targets: true, rules: true, ..info(&[("tenant_id", "rome")]) };
    let rome = store(info, answers(Vec::new())).await;
    let shared = store(self::info(&[("cluster", "east")]), answers(Vec::new())).await;
    let lower = ready(query(&[&rome, &shared], &[]).await).await;
    let upper = ready(query(&[], &[&format!("--endpoint={}", lower.grpc), "--query.enforce-tenancy"]).await).await;
    drop(rome);
    for path in ["targets", "rules", "scrape_pools"] {
        let get = async |tenant: &str, params: &str| {
            upper.send(&format!("GET /api/v1/{path}?{params} HTTP/1.0\r\nTHANOS-TENANT: {tenant}\r\n\r\n")).await
        };
        eventually("the loss is known", async || get("rome", "").await.warnings().contains("is missing")).await;
        assert_eq!(get("rome", STRICT).await.status, 503, "{path}");
        for params in ["", STRICT] {
            let answer = get("paris", params).await;
            assert!(answer.status == 200 && !answer.text.contains("rome"), "{path}: {answer:?}");
        }
    }
}

/// Returns the announcement of a receiver with all slots.
fn receiver_info(shards: ShardsInfo) -> EndpointInfo {
    let identities = vec![1; Slots::COUNT.into()];
    let shards = ShardsInfo { slots: Slots::ALL, identities, common_labels: Some(Labels::empty()), ..shards };
    EndpointInfo { component: "receive".to_owned(), shards: Some(shards), ..info(&[("tenant_id", "a")]) }
}

#[tokio::test(flavor = "multi_thread")]
async fn pushed_samples_are_reported_unless_a_store_has_their_blocks() {
    let shards = ShardsInfo {
        in_blocks: Some(TimeRange::new(0, 7_200_000)),
        newest_block: Some(3_600_000),
        ..ShardsInfo::default()
    };
    let receiver = store(receiver_info(shards), answers(Vec::new())).await;
    for (label, maxt, reported) in [
        ("cluster", 7_200_000, [true, true, false]),
        ("tenant_id", 2_000_000, [false, true, false]),
        ("tenant_id", 3_600_000, [false; 3]),
    ] {
        let mut blocks = EndpointInfo { component: "store".to_owned(), ..info(&[(label, "b")]) };
        blocks.store.as_mut().unwrap().range.maxt = maxt;
        let blocks = store(blocks, answers(Vec::new())).await;
        let query = ready(query(&[&receiver, &blocks], &[]).await).await;
        for (time, is_reported) in [1_000, 5_000, 9_000].into_iter().zip(reported) {
            let answer = query.get(&format!("/api/v1/query?query=up&time={time}")).await;
            assert_eq!(answer.warnings().contains("only in the bucket"), is_reported, "{label} {maxt} {time}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn evicted_series_are_reported_until_a_store_has_listed_their_block() {
    let notice = notice::evicted("some series", 5_000);
    let receiver = store(receiver_info(ShardsInfo::default()), answers(vec![Frame::Warning(notice)])).await;
    for (label, listed_until, is_served) in
        [("tenant_id", 4_000, false), ("cluster", 6_000, false), ("tenant_id", 6_000, true)]
    {
        let blocks = EndpointInfo { component: "store".to_owned(), listed_until, ..info(&[(label, "a")]) };
        let blocks = store(blocks, answers(Vec::new())).await;
        let query = ready(query(&[&receiver, &blocks], &[]).await).await;
        assert_eq!(
            query.instant("up", STRICT).await.status,
            if is_served { 200 } else { 503 },
            "{label} {listed_until}"
        );
        assert_eq!(query.instant("up", "").await.warnings().contains("some series"), !is_served);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ruler_is_left_out_only_for_metrics_that_it_has_confirmed_not_to_have() {
    let metric_names = vec!["old".to_owned()];
    let ruler = EndpointInfo { component: "rule".to_owned(), metric_names, ..info(&[("ruler", "a")]) };
    let ruler = store(ruler, answers(Vec::new())).await;
    let query = ready(query(&[&ruler], &[]).await).await;
    for (text, sender, written, is_asked) in [
        ("up", "a", &["old"][..], false),
        ("old", "a", &["old"], true),
        ("new", "a", &["new", "old"], true),
        ("other", "b", &["old"], true),
    ] {
        let confirmed = hash(([Labels::from_pairs([("ruler", sender)])], written));
        let request = format!("GET /api/v1/query?query=sum({text}) HTTP/1.0\r\n{METRICS_HEADER}: {confirmed}\r\n\r\n");
        assert!(query.send(&request).await.is_complete());
        assert_eq!(
            ruler.fake.requests.lock().iter().any(|request| request.matchers[0].value() == text),
            is_asked,
            "{text}"
        );
    }
}

#[tokio::test]
async fn an_endpoint_is_missing_from_the_start_until_it_answers() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let service = query(&[], &[&format!("--endpoint={address}")]).await;
    let answer = service.instant("up", "&partial_response=false").await;
    assert!(answer.status == 503 && answer.text.contains(&address), "{answer:?}");
}
