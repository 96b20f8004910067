//! Tests that answers from the cache equal those without it, and that it is used.

mod changes;
mod stage;

use farview_integration::Farview;
use farview_integration::differential::Questions;
use farview_integration::panels::PANELS;
use farview_model::time::unix_millis;
use farview_model::{Labels, Series, TimeRange};
use farview_testkit::caches::CacheServer;
use farview_testkit::until;
use farview_workload::{DAY, Mesh, REQUESTS};
use stage::{HOUR, MESH, MINUTE, Request, Stage, counter};

/// Start of the data, in ms. It is that of the data for random queries.
const START: i64 = 1_699_999_200_000;
const RATES: &str = PANELS[0];

fn minutes(from: i64, until: i64) -> TimeRange {
    TimeRange::new(START + from * MINUTE, START + until * MINUTE)
}

/// Returns a stage with six hours of these replicas in its bucket.
fn with_replicas(count: usize) -> Stage {
    let stage = Stage::new();
    for (replica, n) in (0..count).flat_map(|replica| (0..3).map(move |n| (replica, n))) {
        let range = TimeRange::new(START + 2 * n * HOUR, START + 2 * (n + 1) * HOUR - 1);
        stage.upload(&stage.block(Mesh { pods: 1, ..MESH }.series(replica, range), replica, range));
    }
    stage
}

/// Returns the number of steps that a query service has evaluated although it has looked them up.
async fn evaluated(query: &Farview) -> f64 {
    let count = async |name| query.metric(name, "").await.unwrap();
    count("farview_query_cache_steps_total").await - count("farview_query_cache_step_hits_total").await
}

#[tokio::test]
async fn a_moved_range_evaluates_only_new_steps_and_the_end_of_a_pair() {
    for (replicas, per_move) in [(1, 1.0), (2, 11.0)] {
        let stage = with_replicas(replicas);
        let store = stage.store(&[]).await;
        let query = stage.query(&[&store], &[]).await;
        let graph = |moved: i64| {
            let range = minutes(10, 300);
            Request::graph(
                "rate(istio_requests_total[2m])",
                TimeRange::new(range.mint + moved * 30_000, range.maxt + moved * 30_000),
                30_000,
            )
        };
        assert_eq!(graph(0).same(&query).await.cache, "fwd=miss");
        let reads = store.metric("grpc_server_started_total", "\"Series\"").await.unwrap();
        assert_eq!(graph(0).cached(&query).await.cache, "hit");
        assert!(reads > 0.0 && store.metric("grpc_server_started_total", "\"Series\"").await.unwrap() == reads);
        for moved in 1..30 {
            let before = evaluated(&query).await;
            assert_eq!(graph(moved).same(&query).await.cache, "fwd=partial");
            assert_eq!(evaluated(&query).await - before, per_move);
        }
    }
}

#[tokio::test]
async fn a_refreshed_dashboard_of_a_mesh_has_the_same_answers() {
    let stage = Stage::new();
    let mesh = Mesh { workloads: 2, interval: 30_000, ..Mesh::SMALL };
    for replica in 0..2 {
        let labels = [("cluster", "east"), ("replica", &replica.to_string())];
        mesh.write_blocks(&stage.bucket, &labels, replica, minutes(0, 200), 2 * HOUR).unwrap();
    }
    let store = stage.store(&[]).await;
    let query = stage.query(&[&store], &[]).await;
    for text in PANELS {
        Request::graph(text, minutes(10, 170), MINUTE).until_kept(&query).await;
        let moved = Request::graph(text, minutes(25, 185), MINUTE).same(&query).await;
        assert!(moved.is_kept() && moved.json["data"]["result"][0].is_object(), "{text}: {moved:?}");
    }
}

#[tokio::test]
async fn an_info_about_some_steps_is_cached_with_them() {
    let stage = Stage::new();
    let range = minutes(0, 300);
    let timestamps: Vec<i64> = (range.mint..range.maxt).step_by(MINUTE as usize).collect();
    // In two minutes, a bucket has more observations than the next one.
    let bucket = |le: &str, value: &dyn Fn(i64) -> f64| Series {
        labels: Labels::from_pairs([("__name__", "h_bucket"), ("le", le)]),
        values: timestamps.iter().map(|t| value((t - START) / MINUTE)).collect(),
        timestamps: timestamps.clone(),
        ..Series::default()
    };
    let first = |minute| if [30, 190].contains(&minute) { 7.0 } else { 1.0 };
    stage.upload(&stage.block([bucket("1", &first), bucket("2", &|_| 5.0), bucket("+Inf", &|_| 9.0)], 0, range));
    let store = stage.store(&[]).await;
    let query = stage.query(&[&store], &[]).await;
    let text = "histogram_quantile(0.5, h_bucket)";
    for (from, until, cache, samples) in [
        (10, 150, "fwd=miss", 1),
        (10, 290, "fwd=partial", 2),
        (10, 290, "hit", 2),
        (31, 190, "hit", 1),
        (31, 189, "hit", 0),
    ] {
        let answer = Request::graph(text, TimeRange::new(START + from * MINUTE, START + until * MINUTE), MINUTE)
            .same(&query)
            .await;
        let infos = answer.json["infos"].to_string();
        assert_eq!(answer.cache, cache, "{from} to {until}");
        assert!(
            if samples == 0 { infos == "null" } else { infos.contains(&format!("over {samples} samples")) },
            "{infos}"
        );
    }
    let subquery = Request::graph(&format!("max_over_time({text}[10m:1m])"), minutes(10, 290), MINUTE);
    for _ in 0..2 {
        assert_eq!(subquery.same(&query).await.cache, "fwd=miss");
    }
}

#[tokio::test]
async fn the_last_steps_do_not_depend_on_the_time_after_the_query() {
    let stage = with_replicas(2);
    let store = stage.store(&[]).await;
    let query = stage.query(&[&store], &["--farview.probe-interval=200ms"]).await;
    let graph = |until| Request::graph(RATES, minutes(0, until), MINUTE);
    for until in [300, 290] {
        graph(until).until_kept(&query).await;
    }
    stage.upload(&stage.block([counter("late", 0, minutes(291, 299))], 0, minutes(291, 299)));
    until("the block is announced", async || graph(300).cached(&query).await.cache == "fwd=partial").await;
    assert_eq!(graph(290).same(&query).await.cache, "hit");
}

#[tokio::test]
async fn the_first_steps_do_not_depend_on_the_start_of_the_query() {
    let stage = Stage::new();
    let range = minutes(0, 60);
    // The first replica sees a counter reset, and then has a gap. The second one is late, and still has the old value.
    for replica in 0..2 {
        let scrapes = (0..240).filter(|n| replica == 1 || !(121..130).contains(n));
        let value = |n: i64| if n < 120 + 2 * replica { 1_000 + n } else { n - 119 };
        let (timestamps, values) = scrapes.map(|n| (START + n * 15_000 + replica * 1_000, value(n) as f64)).unzip();
        let labels = Labels::from_pairs([("__name__", "c_total")]);
        stage.upload(&stage.block(
            [Series { labels, timestamps, values, ..Series::default() }],
            replica as usize,
            range,
        ));
    }
    let store = stage.store(&[]).await;
    let query = stage.query(&[&store], &[]).await;
    let points = async |from| {
        let reply = Request::graph("resets(c_total[1m])", minutes(from, 50), MINUTE).uncached(&query).await;
        reply.json["data"]["result"][0]["values"].as_array().unwrap().clone()
    };
    let all = points(10).await;
    for from in 29..35 {
        assert_eq!(points(from).await, all[from as usize - 10..], "{from}");
    }
}

#[tokio::test]
async fn a_store_without_the_metric_does_not_affect_the_cache() {
    let with = with_replicas(1);
    let without = Stage::new();
    let upload = |name, from| {
        let labels = Labels::from_pairs([("__name__", name)]);
        let range = minutes(from, from + 20);
        without.upload(&without.block([Series { labels, ..counter("late", 0, range) }], 0, range));
    };
    let stores = [with.store(&[]).await, without.store(&[]).await];
    let query = with.query(&stores.each_ref(), &["--farview.probe-interval=200ms"]).await;
    let graph = |text| Request::graph(text, minutes(10, 300), MINUTE);
    graph(RATES).until_kept(&query).await;
    for (name, selector, from) in [("other", "other", 100), (REQUESTS, "istio_requests_total{pod=''}", 200)] {
        upload(name, from);
        until("the block is read", async || {
            graph(selector).uncached(&query).await.json["data"]["result"][0].is_object()
        })
        .await;
        let before = evaluated(&query).await;
        let reply = graph(RATES).until_kept(&query).await;
        assert_eq!(reply.difference(&graph(RATES).uncached(&query).await), None);
        assert_eq!(evaluated(&query).await > before, name == REQUESTS);
    }
}

#[tokio::test]
async fn a_moved_range_over_downsampled_data_is_cached_in_parts() {
    let stage = Stage::new();
    let start = START / (2 * DAY) * (2 * DAY);
    let mesh = Mesh { workloads: 1, pods: 1, interval: MINUTE, ..Mesh::SMALL };
    // Only the first block is long enough to be downsampled.
    for replica in 0..2 {
        let labels = [("cluster", "east"), ("replica", &replica.to_string())];
        let range = TimeRange::new(start, start + 3 * DAY - 1);
        mesh.write_blocks(&stage.bucket, &labels, replica, range, 2 * DAY).unwrap();
    }
    stage.compact(&["--rollups.disable"]).await;
    let store = stage.store(&[]).await;
    let query = stage.query(&[&store], &[]).await;
    for text in [
        "sum by (response_code) (rate(istio_requests_total[1h]))",
        "rate(istio_requests_total[20m])",
        "sum(container_memory_working_set_bytes)",
    ] {
        let graph = |hours: i64, resolution| {
            let range = TimeRange::new(start + hours * HOUR, start + (hours + 40) * HOUR);
            Request::graph(text, range, 30 * MINUTE).with("max_source_resolution", resolution)
        };
        let first = graph(3, "5m").until_kept(&query).await;
        assert!(first.difference(&graph(3, "0s").uncached(&query).await).is_some(), "{text} reads raw data");
        for hours in [4, 7, 9, 15, 20, 1] {
            assert_eq!(graph(hours, "5m").same(&query).await.cache, "fwd=partial", "{text} {hours}");
        }
    }
}

#[tokio::test]
async fn blocks_of_a_deduplicating_compactor_are_cached() {
    let stage = with_replicas(2);
    let store = stage.store(&["--ignore-deletion-marks-delay=0s"]).await;
    let query = stage.query(&[&store], &["--farview.probe-interval=200ms"]).await;
    let graph = |from| Request::graph(RATES, minutes(from, 290 + from), MINUTE);
    graph(0).until_kept(&query).await;
    stage.compact(&["--deduplication.replica-label=replica"]).await;
    let replicas = Request::to("label/replica/values", minutes(0, 100));
    until("the store has the new blocks", async || replicas.uncached(&query).await.json["data"][0].is_null()).await;
    graph(0).until_kept(&query).await;
    let moved = graph(5).same(&query).await;
    assert!(moved.is_complete && moved.cache == "fwd=partial", "{moved:?}");
}

#[tokio::test]
async fn a_small_panel_of_the_last_hour_takes_the_plain_way() {
    let stage = Stage::new();
    let now = unix_millis(std::time::SystemTime::now()) / MINUTE * MINUTE;
    let range = TimeRange::new(now - HOUR, now);
    stage.upload(&stage.block(MESH.series(0, range), 0, range));
    let store = stage.store(&[]).await;
    for (limit, is_cached) in [(100_000, false), (2, true)] {
        let query = stage.query(&[&store], &[&format!("--query.small-query-chunks={limit}")]).await;
        let graph = Request::graph(RATES, range, MINUTE);
        for _ in 0..2 {
            graph.cached(&query).await;
        }
        assert_eq!(graph.same(&query).await.is_kept(), is_cached);
        assert_eq!(query.metric("farview_query_cache_steps_total", "").await.unwrap() > 0.0, is_cached);
    }
}

/// `FARVIEW_CACHE_QUERIES` sets the number of queries.
#[tokio::test]
async fn random_queries_have_the_same_answers_in_parts() {
    let count = std::env::var("FARVIEW_CACHE_QUERIES").map_or(120, |count| count.parse().unwrap());
    let stage = Stage::new();
    stage.upload_random(1, "a");
    stage.upload_random(2, "b");
    let store = stage.store(&[]).await;
    let query = stage.query(&[&store], &["--enable-feature=promql-experimental-functions"]).await;
    let mut differences = Vec::new();
    let mut kept = 0;
    for (i, question) in Questions::new(7).filter(|question| question.step > 0).take(count).enumerate() {
        let dedup = if i % 3 == 0 { "false" } else { "true" };
        let graph = |from, until| Request::graph(&question.text, minutes(from, until), MINUTE).with("dedup", dedup);
        graph(20 + i as i64 % 20, 80).cached(&query).await;
        for request in [graph(0, 110), graph(i as i64 % 50, 100)] {
            let cached = request.cached(&query).await;
            kept += usize::from(cached.is_kept());
            differences.extend(
                cached.difference(&request.uncached(&query).await).map(|text| format!("{request:?}\n  {text}")),
            );
        }
    }
    assert!(differences.is_empty(), "{} differ:\n{}", differences.len(), differences.join("\n"));
    assert!(kept > count * 2 / 3, "{kept} answers had kept parts");
}

#[tokio::test]
async fn query_services_share_entries_only_if_their_settings_are_equal() {
    let stage = with_replicas(2);
    let store = stage.store(&[]).await;
    let memcached = CacheServer::memcached().await.unwrap();
    let redis = CacheServer::redis(&[]).await.unwrap();
    let graph = Request::graph("avg_over_time(sum(istio_requests_total)[10m:])", minutes(0, 300), MINUTE);
    let values = Request::to("label/pod/values", minutes(0, 300));
    for (mut server, yaml) in [
        (memcached, "{type: memcached, config: {addresses: ['ADDRESS'], timeout: 5s, expiration: 1h}}"),
        (redis, "{type: REDIS, config: {addr: 'ADDRESS', expiration: 24h0m0s}}"),
    ] {
        let yaml = yaml.replace("ADDRESS", &server.address().to_string());
        let shared = ["query-range", "labels"].map(|kind| format!("--{kind}.response-cache-config={yaml}"));
        let start = async |flag| stage.query(&[&store], &[&shared[0], &shared[1], "--query.cache-size=0", flag]).await;
        let first = start("--cache-compression-type=snappy").await;
        let second = start("--cache-compression-type=").await;
        for request in [&graph, &values] {
            request.until_kept(&first).await;
            until("all parts are written", async || request.cached(&first).await.cache == "hit").await;
            assert_eq!(request.same(&second).await.cache, "hit");
        }
        for flag in
            ["--query.default-evaluation-interval=17s", "--query.lookback-delta=20s", "--deduplication.func=penalty"]
        {
            assert_eq!(graph.same(&start(flag).await).await.cache, "fwd=miss", "{flag}");
        }
        server.kill().await.unwrap();
        assert_eq!(graph.same(&second).await.cache, "fwd=miss");
    }
}

#[tokio::test]
async fn tenants_get_only_their_own_entries() {
    let stage = with_replicas(1);
    let store = stage.store(&[]).await;
    let query = stage.query(&[&store], &["--query.enforce-tenancy", "--query.tenant-label-name=app"]).await;
    let series = Request::to("series", minutes(0, 300)).with("match[]", "istio_requests_total");
    for request in
        [Request::graph(RATES, minutes(0, 300), MINUTE), series, Request::to("label/pod/values", minutes(0, 300))]
    {
        let own = request.clone().of_tenant("cart").until_kept(&query).await;
        let other = request.of_tenant("checkout").same(&query).await;
        assert!(other.cache == "fwd=miss" && other.difference(&own).is_some(), "{other:?}");
    }
}

#[tokio::test]
async fn a_missing_endpoint_is_reported_although_its_data_are_kept() {
    let stage = with_replicas(1);
    let mut store = stage.store(&[]).await;
    let query = stage.query(&[&store], &["--farview.probe-interval=500ms"]).await;
    let requests = [Request::graph(RATES, minutes(0, 300), MINUTE), Request::to("labels", minutes(0, 300))];
    for request in &requests {
        request.until_kept(&query).await;
    }
    store.kill().await.unwrap();
    for request in &requests {
        assert!(!request.same(&query).await.is_complete);
    }
    store.restart().unwrap();
    for request in &requests {
        until("the store is back", async || request.uncached(&query).await.is_complete).await;
        assert_eq!(request.same(&query).await.cache, "hit");
    }
}

#[tokio::test]
async fn kept_parts_are_not_used_if_their_endpoint_does_not_confirm_them() {
    let stage = with_replicas(1);
    let store = stage.store(&[]).await;
    let endpoint = format!("--endpoint={}", store.grpc);
    let flags = [
        "--query.cache-size=1MiB",
        "--query.first-frame-timeout=2s",
        "--farview.probe-interval=1h",
        "--log.level=debug",
    ];
    let query = stage.start("query", &[&flags[..], &[&endpoint]].concat()).await;
    let graph = Request::graph("istio_requests_total", minutes(0, 300), MINUTE);
    graph.until_kept(&query).await;
    store.signal("STOP").await.unwrap();
    let reply = graph.cached(&query).await;
    assert!(!reply.is_kept() && !reply.is_complete, "{reply:?}");
    assert!(query.log().contains("no answer within 1s (--query.fingerprint-timeout)"), "{}", query.log());
}

#[tokio::test]
async fn times_for_which_stores_of_a_group_differ_are_not_kept() {
    let ahead = with_replicas(1);
    let behind = Stage::new();
    for block in std::fs::read_dir(&ahead.bucket).unwrap() {
        behind.upload(&block.unwrap().path());
    }
    ahead.upload(&ahead.block([counter("late", 0, minutes(250, 270))], 0, minutes(250, 270)));
    let first = ahead.store(&[]).await;
    let second = behind.store(&[]).await;
    let dns = farview_testkit::dns::DnsServer::start().await.unwrap();
    dns.set_srv("_grpc._tcp.stores.test.", [("one.test.", first.grpc.port()), ("two.test.", second.grpc.port())]);
    ["one.test.", "two.test."].iter().for_each(|name| dns.set_a(name, [std::net::Ipv4Addr::LOCALHOST]));
    let server = format!("--farview.dns-server={}", dns.addr());
    let query = ahead.query(&[], &[&server, "--endpoint-group=dnssrv+_grpc._tcp.stores.test"]).await;
    let graph = Request::graph(RATES, minutes(0, 300), MINUTE);
    graph.until_kept(&query).await;
    for _ in 0..3 {
        assert_eq!(graph.cached(&query).await.cache, "fwd=partial");
    }
}

#[tokio::test]
async fn queries_that_depend_on_their_range_are_kept_only_as_a_whole() {
    let stage = Stage::new();
    let days = minutes(0, 3 * 24 * 60);
    let mesh = Mesh { release_interval: DAY / 3, interval: MINUTE, ..MESH };
    mesh.write_blocks(&stage.bucket, &[("cluster", "east")], 0, days, 2 * DAY).unwrap();
    stage.compact(&[]).await;
    let store = stage.store(&["--ignore-deletion-marks-delay=0s"]).await;
    let query = stage.query(&[&store], &[]).await;
    for (text, resolution, moved) in [
        (format!("sum(rate({REQUESTS}[1h]))"), "5m", "fwd=miss"),
        (format!("{REQUESTS} - {REQUESTS} @ start()"), "0s", "fwd=miss"),
        (format!("sum(rate({REQUESTS}[1h]))"), "0s", "fwd=partial"),
    ] {
        let graph = |hours: i64| {
            Request::graph(&text, minutes(60 * hours, 60 * (60 + hours)), HOUR)
                .with("max_source_resolution", resolution)
        };
        for (hours, status) in [(1, "fwd=miss"), (1, "hit"), (2, moved)] {
            assert_eq!(graph(hours).same(&query).await.cache, status, "{text} {resolution}");
        }
    }
}

#[tokio::test]
async fn the_cache_stays_within_its_memory() {
    let stage = with_replicas(1);
    let store = stage.store(&[]).await;
    let yaml = "--query-range.response-cache-config={type: IN-MEMORY, config: {max_size: 64KiB, max_size_items: 0, validity: 0s}}";
    let query = stage.query(&[&store], &[yaml]).await;
    let graph =
        |n: usize| Request::graph(&format!("sum by (pod) (istio_requests_total) + {n}"), minutes(0, 300), MINUTE);
    for n in 0..20 {
        graph(n).cached(&query).await;
        assert!(query.metric("farview_query_cache_bytes", "query_range").await.unwrap() <= 65_536.0);
    }
    assert_eq!((&*graph(19).same(&query).await.cache, &*graph(0).same(&query).await.cache), ("hit", "fwd=miss"));
}
