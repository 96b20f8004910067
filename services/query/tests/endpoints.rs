//! Tests of the configuration of endpoints: groups, files that are reloaded, and the selector.

use std::cell::Cell;
use std::sync::Arc;

use crate::stage::{Query, RunningStore, answers, eventually, info, query, series, store};
use farview_model::{ErrorKind, Labels, Slots, TimeRange};
use farview_storeapi::{EndpointInfo, Frame, ShardsInfo, StoreError};
use farview_testkit::dns::DnsServer;

const GROUP: &str = "_grpc._tcp.stores.test";

/// Starts a store of a cluster with one series of value 1.
async fn store_of(cluster: &str) -> RunningStore {
    let labels = [("__name__", "up"), ("cluster", cluster)];
    store(info(&[("cluster", cluster)]), answers(vec![Frame::Series(vec![series(&labels, 1.0)])])).await
}

fn request_count(store: &RunningStore) -> usize {
    store.fake.requests.lock().len()
}

/// Returns the number of available endpoints.
async fn available_endpoints(query: &Query) -> usize {
    let json = query.get("/api/v1/endpoints").await.json();
    json["data"]["endpoints"].as_array().unwrap().iter().filter(|endpoint| endpoint["inUse"] == true).count()
}

async fn clusters(query: &Query) -> Vec<String> {
    query.instant("up", "").await.values("cluster").into_iter().map(|(cluster, _)| cluster).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn another_member_of_a_group_answers_if_one_stops() {
    let one = store_of("west").await;
    let two = store_of("west").await;
    let dns = DnsServer::start().await.unwrap();
    dns.set_a("one.test", ["127.0.0.1".parse().unwrap()]);
    dns.set_a("two.test", ["127.0.0.1".parse().unwrap()]);
    dns.set_srv(GROUP, [("one.test", one.address.port()), ("two.test", two.address.port())]);
    let server = format!("--farview.dns-server={}", dns.addr());
    let group = format!("dnssrv+{GROUP}");
    let query = query(&[], &[&server, &format!("--endpoint-group-strict={group}")]).await;
    eventually("both members are available", async || available_endpoints(&query).await == 2).await;
    let queries = Cell::new(0);
    // The balancer may prefer one member at first: their load differs slightly if one of them was found earlier.
    eventually("both members are used", async || {
        let answer = query.instant("up", "").await;
        assert!(answer.is_complete(), "{answer:?}");
        assert_eq!(answer.values("cluster"), [("west".to_owned(), "1".to_owned())]);
        queries.update(|n| n + 1);
        assert_eq!(request_count(&one) + request_count(&two), queries.get(), "each query uses only one of them");
        request_count(&one) > 0 && request_count(&two) > 0
    })
    .await;

    drop(one);
    for _ in 0..20 {
        let answer = query.instant("up", "").await;
        assert_eq!(answer.values("cluster"), [("west".to_owned(), "1".to_owned())], "{answer:?}");
        assert!(answer.is_complete(), "the other member has the same data: {answer:?}");
    }
    drop(two);
    eventually("the answer reports that no member is left", async || {
        let answer = query.instant("up", "").await;
        !answer.is_complete() && answer.warnings().contains("127.0.0.1")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_replicas_are_queried_if_most_of_them_fail_their_probes() {
    let stores = [store_of("west").await, store_of("west").await, store_of("west").await];
    for store in &stores {
        store.fake.info.lock().data_identity = "blocks".to_owned();
    }
    let all: Vec<&RunningStore> = stores.iter().collect();
    let query = query(&all, &["--farview.probe-interval=200ms"]).await;
    let fails_probes = |n: usize| stores[n].fake.fails_probes.store(true, std::sync::atomic::Ordering::SeqCst);
    let ask_twenty = async || {
        stores.iter().for_each(|store| store.fake.requests.lock().clear());
        for _ in 0..20 {
            let answer = query.instant("up", "").await;
            assert!(answer.is_complete() && answer.values("cluster").len() == 1, "{answer:?}");
        }
        stores.iter().map(request_count).collect::<Vec<_>>()
    };
    fails_probes(0);
    eventually("one store is unavailable", async || available_endpoints(&query).await == 2).await;
    eventually("both available stores are queried", async || {
        let counts = ask_twenty().await;
        assert_eq!(counts[0], 0, "the unavailable store is not queried: {counts:?}");
        counts[1] > 0 && counts[2] > 0
    })
    .await;
    fails_probes(1);
    fails_probes(2);
    eventually("all stores are unavailable", async || available_endpoints(&query).await == 0).await;
    // A store that was slow once receives fewer requests for some time.
    eventually("each store is queried", async || {
        let counts = ask_twenty().await;
        assert_eq!(counts.iter().sum::<usize>(), 20, "{counts:?}");
        counts.iter().all(|n| *n > 0)
    })
    .await;
}

/// Returns the announcement of a store that divides the blocks with others and has loaded those of `slots`.
fn sharded(slots: Slots) -> EndpointInfo {
    let identities = vec![1; slots.len() as usize];
    let shards =
        ShardsInfo { group: "bucket".to_owned(), member: "a".to_owned(), slots, identities, ..ShardsInfo::default() };
    let mut info = EndpointInfo { component: "store".to_owned(), shards: Some(shards), ..info(&[("cluster", "west")]) };
    if slots.is_empty() {
        info.label_sets.clear();
        info.store.as_mut().unwrap().range = TimeRange::EMPTY;
    }
    info
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_replaces_a_failing_one_only_if_it_has_the_same_blocks() {
    let frames = vec![Frame::Series(vec![series(&[("__name__", "up"), ("cluster", "west")], 1.0)])];
    for is_same in [true, false] {
        let mut newer = sharded(Slots::ALL);
        newer.shards.as_mut().unwrap().identities[0] += u64::from(!is_same);
        let failing = store(newer, Arc::new(|_| Err(StoreError::new(ErrorKind::Unavailable, "away")))).await;
        let other = store(sharded(Slots::ALL), answers(frames.clone())).await;
        let answer = query(&[&failing, &other], &[]).await.instant("up", "").await;
        assert_eq!((answer.values("cluster").len(), answer.is_complete()), (1, is_same), "{answer:?}");
        assert_eq!(answer.warnings().contains("had not loaded the same blocks"), !is_same, "{answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn answers_say_that_a_store_is_still_loading_its_blocks() {
    let labels = [("__name__", "up"), ("cluster", "west")];
    let frames = vec![Frame::Series(vec![series(&labels, 1.0)])];
    let loading = store(sharded(Slots::NONE), answers(frames)).await;
    let sidecar = store_of("east").await;
    let flag = "--farview.probe-interval=200ms";
    let lower = query(&[&loading, &sidecar], &[flag]).await;
    let upper = query(&[], &[flag, &format!("--endpoint={}", lower.grpc)]).await;
    eventually("the lower service is available", async || available_endpoints(&upper).await == 1).await;
    for query in [&lower, &upper] {
        for promql in ["up", "up{cluster='west'}"] {
            let answer = query.instant(promql, "").await;
            assert!(!answer.is_complete() && answer.warnings().contains("is still starting"), "{answer:?}");
        }
    }
    *loading.fake.info.lock() = sharded(Slots::ALL);
    for query in [&lower, &upper] {
        eventually("the data of the store", async || {
            let answer = query.instant("up", "").await;
            let whole = answer.values("cluster").len() == 2;
            assert!(whole || !answer.is_complete(), "silently incomplete: {answer:?}");
            whole && answer.is_complete()
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endpoint_file_can_enable_compression_for_some_endpoints() {
    let one = store_of("one").await;
    let two = store_of("two").await;
    let lower = query(&[&one], &[]).await;
    // The fake store does not support Snappy.
    let upper = async |own: &str| {
        let file = format!(
            "default_client_config: {{compression: snappy}}\nendpoints:\n- address: {}\n- address: {}\n  \
             client_config: {own}\n",
            lower.grpc, two.address
        );
        query(&[], &[&format!("--endpoint.sd-config={file}")]).await
    };
    let without = upper("{compression: none}").await;
    eventually("both endpoints are available", async || clusters(&without).await == ["one", "two"]).await;
    let with = upper("{}").await;
    eventually("the compressed request is refused", async || {
        let answer = with.instant("up", "").await;
        answer.values("cluster").len() == 1 && answer.warnings().contains("snappy")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_strict_group_without_members_is_reported() {
    let dns = DnsServer::start().await.unwrap();
    let server = format!("--farview.dns-server={}", dns.addr());
    let query = query(&[], &[&server, "--endpoint-group-strict=stores.test:10901"]).await;
    eventually("the warning names the group", async || {
        let answer = query.instant("up", "").await;
        !answer.is_complete() && answer.warnings().contains("group dns+stores.test:10901")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warning_names_the_new_address_of_a_moved_endpoint() {
    let one = store_of("west").await;
    let unused_address = farview_testkit::ports::free().unwrap();
    let dns = DnsServer::start().await.unwrap();
    dns.set_a("one.test", ["127.0.0.1".parse().unwrap()]);
    dns.set_srv(GROUP, [("one.test", one.address.port())]);
    let server = format!("--farview.dns-server={}", dns.addr());
    let endpoint = format!("--endpoint=dnssrv+{GROUP}");
    let query = query(&[], &[&server, &endpoint, "--store.sd-dns-interval=200ms"]).await;
    eventually("the endpoint is available", async || clusters(&query).await == ["west"]).await;
    dns.set_srv(GROUP, [("one.test", unused_address.port())]);
    drop(one);
    eventually("the warning has the name and the new address", async || {
        let warnings = query.instant("up", "").await.warnings();
        warnings.contains("cluster=\\\"west\\\"")
            && warnings.contains(GROUP)
            && warnings.contains(&unused_address.to_string())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_endpoint_file_is_reloaded_unless_it_is_invalid() {
    let one = store_of("one").await;
    let two = store_of("two").await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("endpoints.yaml");
    let list = |stores: &[&RunningStore]| {
        stores.iter().map(|store| format!("- {{address: \"{}\", strict: true}}\n", store.address)).collect::<String>()
    };
    std::fs::write(&file, format!("endpoints:\n{}", list(&[&one]))).unwrap();
    let query = query(&[], &[&format!("--endpoint.sd-config-file={}", file.display())]).await;
    eventually("the first endpoint is queried", async || clusters(&query).await == ["one"]).await;

    std::fs::write(&file, format!("endpoints:\n{}", list(&[&one, &two]))).unwrap();
    eventually("both endpoints are queried", async || clusters(&query).await == ["one", "two"]).await;

    std::fs::write(&file, "endpoints: [{adress: here}]").unwrap();
    eventually("the error in the file is shown", async || {
        let json = query.get("/api/v1/endpoints").await.json();
        json["data"]["files"][0]["error"].as_str().is_some_and(|text| text.contains("adress"))
    })
    .await;
    assert_eq!(clusters(&query).await, ["one", "two"]);

    std::fs::write(&file, format!("endpoints:\n{}", list(&[&two]))).unwrap();
    eventually("the first endpoint is removed", async || available_endpoints(&query).await == 1).await;
    let answer = query.instant("up", "").await;
    assert_eq!(answer.values("cluster").len(), 1);
    assert!(answer.warnings().contains(&one.address.to_string()), "the removed endpoint is still expected: {answer:?}");
    let missing = query.get("/api/v1/endpoints").await.json()["data"]["missing"].to_string();
    assert!(missing.contains(&one.address.to_string()), "the list of endpoints reports it: {missing}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_endpoint_file_sets_tls_for_each_endpoint() {
    let one = store_of("one").await;
    let two = store_of("two").await;
    let file = format!(
        "default_client_config: {{tls_config: {{enabled: true, insecure_skip_verify: true}}}}\n\
         endpoints:\n- address: \"{}\"\n- {{address: \"{}\", client_config: {{tls_config: {{enabled: false}}}}}}\n",
        one.address, two.address
    );
    let query = query(&[], &[&format!("--endpoint.sd-config={file}")]).await;
    eventually("the endpoint with plain text answers, and the one with TLS fails", async || {
        let answer = query.instant("up", "").await;
        let warnings = answer.warnings();
        answer.values("cluster").len() == 1 && warnings.contains(&one.address.to_string()) && warnings.contains("TLS")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn target_files_are_reloaded() {
    let one = store_of("one").await;
    let two = store_of("two").await;
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, store: &RunningStore| {
        std::fs::write(folder.path().join(name), format!("[{{\"targets\": [\"{}\"]}}]", store.address)).unwrap();
    };
    write("a.json", &one);
    let query = query(&[], &[&format!("--store.sd-files={}/*.json", folder.path().display())]).await;
    eventually("the first endpoint is queried", async || clusters(&query).await == ["one"]).await;
    write("b.json", &two);
    eventually("both endpoints are queried", async || clusters(&query).await == ["one", "two"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_selector_excludes_or_restricts_endpoints() {
    let both = info(&[("cluster", "east")]);
    let mut sets = both.label_sets.clone();
    sets.push(Labels::from_pairs([("cluster", "west")]));
    let both = farview_storeapi::EndpointInfo { label_sets: sets, ..both };
    let east = series(&[("__name__", "up"), ("cluster", "east")], 1.0);
    let wide = store(both, answers(vec![Frame::Series(vec![east])])).await;
    let west = store_of("west").await;
    let rules = "--selector.relabel-config=[{source_labels: [cluster], regex: east, action: keep}]";
    let query = query(&[&wide, &west], &[rules]).await;
    let answer = query.instant("up", "&completeness=true").await;
    assert_eq!(answer.values("cluster"), [("east".to_owned(), "1".to_owned())]);
    assert!(answer.is_complete(), "{answer:?}");
    assert_eq!(request_count(&west), 0);
    let requests = wide.fake.requests.lock();
    let matchers: Vec<String> = requests[0].matchers.iter().map(ToString::to_string).collect();
    assert!(matchers.contains(&"cluster=~\"east\"".to_owned()), "{matchers:?}");
    assert!(answer.text.contains("excluded by --selector.relabel-config"), "{answer:?}");
}
