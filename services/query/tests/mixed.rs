//! Tests of compatibility with Thanos: its sidecars as endpoints, and its query services and rulers as clients.

use crate::stage::{Query, RunningStore, TIMES, answers, encoded, eventually, info, query, series, store};
use farview_model::{Labels, Matcher, Samples, TimeRange};
use farview_proto::thanos::info::info_server::{Info, InfoServer};
use farview_proto::thanos::info::{InfoRequest, InfoResponse, info_client::InfoClient};
use farview_proto::thanos::{self, store_client::StoreClient};
use farview_series::{AggrChunk, ChunkData, ChunkSeries};
use farview_storeapi::info::labels_to_proto;
use farview_storeapi::{Component, EndpointInfo, Frame, PartialResponse, SelectRequest};
use farview_tsdb::Chunk;
use farview_tsdb::segment::StoredChunk;
use futures::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use tonic::transport::{Channel, Endpoint, Server, server::TcpIncoming};
use tonic::{Request, Response, Status};

/// Starts one of two replicated Thanos sidecars.
async fn replica(name: &str) -> RunningStore {
    replica_with_targets(name, &["both"]).await
}

/// Starts a replica that has an `up` series for each of the sorted `instances`.
async fn replica_with_targets(name: &str, instances: &[&str]) -> RunningStore {
    let labels = [("cluster", "c"), ("replica", name)];
    let up = |instance| series(&[("__name__", "up"), ("cluster", "c"), ("instance", instance), ("replica", name)], 1.0);
    let running = store(info(&labels), answers(vec![Frame::Series(instances.iter().copied().map(up).collect())])).await;
    *running.fake.metrics.lock() = vec!["up".to_owned()];
    running
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receiver_returns_its_samples_from_before_its_announced_start() {
    const START: i64 = 30 * 3_600_000;
    let named = |job| series(&[("__name__", "up"), ("job", job), ("tenant_id", "a")], 1.0);
    let mut newer = named("newer");
    newer.chunks = vec![AggrChunk {
        mint: START,
        maxt: START,
        data: ChunkData::Raw(Chunk::encode_xor(&[START], &[1.0])),
        source: None,
    }];
    let frames = answers(vec![Frame::Series(vec![named("late"), newer])]);
    let nothing = answers(Vec::new());
    let mut announced = EndpointInfo { component: "receive".to_owned(), ..info(&[("tenant_id", "a")]) };
    announced.store.as_mut().unwrap().range.mint = START;
    // Thanos skips a tenant for a request that ends before its start.
    let script =
        move |request: &SelectRequest| if request.range.maxt < START { nothing(request) } else { frames(request) };
    let receiver = store(announced, Arc::new(script)).await;
    let window = "--farview.thanos-out-of-order-window=2d";
    let lower = query(&[&receiver], &[window]).await;
    let upper = query(&[], &[window, &format!("--endpoint={}", lower.grpc)]).await;
    let query = lower;
    let expected = [("late".to_owned(), "1".to_owned())];
    assert_eq!(query.instant("up", "").await.values("job"), expected);
    eventually("the samples above", async || upper.instant("up", "").await.values("job") == expected).await;
    let listed = query.get("/api/v1/series?match[]=up&start=1000&end=1100").await;
    assert!(listed.text.contains("late") && !listed.text.contains("newer"), "{listed:?}");
    query.get("/api/v1/label/job/values?start=1000&end=1100").await;
    assert_eq!(receiver.fake.label_ranges.lock().last().map(|range| range.maxt), Some(START));

    drop(receiver);
    let is_away = async |service: &Query| service.instant("up", "").await.warnings().contains("is missing");
    eventually("a warning about the receiver", async || is_away(&query).await && is_away(&upper).await).await;
    assert!(query.get("/api/v1/query?query=up&time=-100000").await.is_complete());
    drop(query);
    let lacks_lower = async || upper.instant("up", "").await.warnings().starts_with("\"query ");
    eventually("a warning about the query service", lacks_lower).await;
}

/// Queries the StoreAPI as a client with the user agent `agent`. Returns the number of series, and the warnings.
async fn query_as(query: &Query, agent: &str) -> Result<(usize, Vec<String>), Status> {
    use thanos::series_response::Result as Part;
    let endpoint = Endpoint::from_shared(format!("http://{}", query.grpc)).unwrap().user_agent(agent).unwrap();
    let mut client = StoreClient::new(endpoint.connect().await.unwrap());
    let request = SelectRequest {
        partial_response: PartialResponse::Abort,
        without_replica_labels: vec!["replica".to_owned()],
        ..SelectRequest::new(TimeRange::new(1_000_000, 1_100_000), vec![Matcher::equal("__name__", "up")])
    };
    let mut frames = client.series(request.to_proto()).await?.into_inner();
    let mut series = 0;
    let mut warnings = Vec::new();
    while let Some(frame) = frames.message().await? {
        match frame.result {
            Some(Part::Series(_)) => series += 1,
            Some(Part::Batch(batch)) => series += batch.series.len(),
            Some(Part::Warning(text)) => warnings.push(text),
            Some(Part::Hints(_)) | None => {}
        }
    }
    Ok((series, warnings))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thanos_query_above_succeeds_while_a_replica_is_down() {
    let a = replica("a").await;
    let b = replica("b").await;
    let query = query(&[&a, &b], &["--query.replica-label=replica"]).await;
    drop(a);
    eventually("the stopped replica is detected", async || {
        query.instant("up", "").await.json()["infos"].to_string().contains("its replica answers for it")
    })
    .await;
    let (series, warnings) = query_as(&query, "grpc-go/1.73.0").await.unwrap();
    assert_eq!((series, warnings), (1, Vec::new()), "Thanos treats every warning as an error");
    let (series, warnings) = query_as(&query, "farview/0.1.0").await.unwrap();
    assert_eq!((series, warnings.len()), (1, 1), "{warnings:?}");
    assert!(warnings[0].starts_with("info: ") && warnings[0].contains("its replica answers"), "{warnings:?}");
    drop(b);
    eventually("without any replica, the query fails", async || query_as(&query, "grpc-go/1.73.0").await.is_err())
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_with_unique_series_is_reported_as_missing() {
    let a = replica_with_targets("a", &["both", "only_a"]).await;
    let b = replica_with_targets("b", &["both"]).await;
    a.fake.metrics.lock().push("only_a".to_owned());
    let query = query(&[&a, &b], &["--query.replica-label=replica"]).await;
    // The first request for label values starts the comparison. The second one asks for the metrics of the unique
    // target, and is sent after the result is stored.
    eventually("the replicas have been compared", async || a.fake.label_ranges.lock().len() >= 2).await;
    let strict = async |promql| query.instant(promql, "&partial_response=false").await;
    let metric = r#"only_a{instance="both"}"#;
    let target = r#"up{instance="only_a"}"#;
    assert_eq!((strict(metric).await.status, strict(target).await.status), (200, 200));
    drop(a);
    for promql in [metric, target] {
        eventually("the unique series are reported as missing", async || strict(promql).await.status == 503).await;
        let partial = query.instant(promql, "").await;
        assert!(partial.warnings().contains("its data are not in this answer"), "{promql}: {partial:?}");
    }
    // Series that both replicas had are complete.
    let whole = strict(r#"up{instance="both"}"#).await;
    assert_eq!(whole.status, 200, "{whole:?}");
    assert!(whole.json()["warnings"].is_null(), "{whole:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn unlimited_time_ranges_do_not_overflow_in_thanos_sidecars() {
    let sidecar = replica("a").await;
    let query = query(&[&sidecar], &[]).await;
    for path in ["/api/v1/labels", "/api/v1/label/job/values", "/api/v1/series?match[]=up"] {
        let answer = query.get(path).await;
        assert!(!answer.json()["data"].as_array().unwrap().is_empty(), "{path}: {answer:?}");
    }
    let mut ranges = sidecar.fake.label_ranges.lock().clone();
    ranges.extend(sidecar.fake.requests.lock().iter().map(|request| request.range));
    assert!(ranges.len() >= 2);
    for t in ranges.into_iter().flat_map(|range| [range.mint, range.maxt]) {
        // The sidecar forwards the time as floating-point seconds, and Prometheus converts them to milliseconds.
        let seconds = (t as f64 / 1_000.0) as i64;
        assert!(seconds.checked_mul(1_000).is_some(), "{t} overflows");
    }
}

/// A fake Thanos sidecar with the other APIs than StoreAPI. It returns the same rules, exemplars and statistics for
/// every request.
#[derive(Clone)]
struct Sidecar {
    labels: Labels,
    /// Exemplar queries that it received.
    exemplars: Arc<Mutex<Vec<String>>>,
}

type Frames<T> = BoxStream<'static, Result<T, Status>>;

fn single_response<T: Send + 'static>(item: T) -> Result<Response<Frames<T>>, Status> {
    Ok(Response::new(stream::iter([Ok(item)]).boxed()))
}

#[async_trait::async_trait]
impl Info for Sidecar {
    async fn info(&self, _: Request<InfoRequest>) -> Result<Response<InfoResponse>, Status> {
        let info = EndpointInfo {
            rules: true,
            exemplars: Some(TimeRange::new(i64::MIN, i64::MAX)),
            status: true,
            ..info(&self.labels.iter().collect::<Vec<_>>())
        };
        Ok(Response::new(InfoResponse { farview: None, ..info.to_proto() }))
    }
}

#[async_trait::async_trait]
impl thanos::rules_server::Rules for Sidecar {
    type RulesStream = Frames<thanos::RulesResponse>;

    async fn rules(&self, _: Request<thanos::RulesRequest>) -> Result<Response<Self::RulesStream>, Status> {
        let recording = |name: &str| thanos::Rule {
            result: Some(thanos::rule::Result::Recording(thanos::RecordingRule {
                name: name.to_owned(),
                ..Default::default()
            })),
        };
        let alert = thanos::Alert {
            name: "Down".to_owned(),
            labels: Some(labels_to_proto(&self.labels)),
            alerts: vec![thanos::AlertInstance {
                labels: Some(labels_to_proto(&Labels::from_pairs([("alertname", "Down")]))),
                ..Default::default()
            }],
            ..Default::default()
        };
        let group = |name: &str, rules| thanos::RulesResponse {
            result: Some(thanos::rules_response::Result::Group(thanos::RuleGroup {
                name: name.to_owned(),
                file: format!("{name}.yml"),
                rules,
                ..Default::default()
            })),
        };
        let alert = thanos::Rule { result: Some(thanos::rule::Result::Alert(alert)) };
        let groups = [group("one", vec![recording("a"), recording("b")]), group("two", vec![recording("a"), alert])];
        Ok(Response::new(stream::iter(groups.map(Ok)).boxed()))
    }
}

#[async_trait::async_trait]
impl thanos::exemplars_server::Exemplars for Sidecar {
    type ExemplarsStream = Frames<thanos::ExemplarsResponse>;

    async fn exemplars(
        &self,
        request: Request<thanos::ExemplarsRequest>,
    ) -> Result<Response<Self::ExemplarsStream>, Status> {
        self.exemplars.lock().push(request.into_inner().query);
        let labels = self.labels.with(&Labels::from_pairs([("__name__", "m")]));
        let data = thanos::ExemplarData {
            series_labels: Some(labels_to_proto(&labels)),
            exemplars: vec![thanos::Exemplar::default()],
        };
        single_response(thanos::ExemplarsResponse { result: Some(thanos::exemplars_response::Result::Data(data)) })
    }
}

#[async_trait::async_trait]
impl thanos::status_server::Status for Sidecar {
    type TSDBStatisticsStream = Frames<thanos::TsdbStatisticsResponse>;

    async fn tsdb_statistics(
        &self,
        _: Request<thanos::TsdbStatisticsRequest>,
    ) -> Result<Response<Self::TSDBStatisticsStream>, Status> {
        let count = |name: &str, value| vec![thanos::Statistic { name: name.to_owned(), value }];
        let entry = thanos::TsdbStatisticsEntry {
            head_statistics: Some(thanos::HeadStatistics { num_series: 7, ..Default::default() }),
            series_count_by_metric_name: count("up", 3),
            label_value_count_by_label_name: count("__name__", 5),
            ..Default::default()
        };
        let all = thanos::TsdbStatistics { statistics: [("default".to_owned(), entry)].into() };
        single_response(thanos::TsdbStatisticsResponse {
            result: Some(thanos::tsdb_statistics_response::Result::Statistics(all)),
        })
    }
}

async fn sidecar(labels: &[(&str, &str)]) -> (Sidecar, SocketAddr) {
    let sidecar = Sidecar { labels: Labels::from_pairs(labels.iter().copied()), exemplars: Arc::default() };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = Server::builder()
        .add_service(InfoServer::new(sidecar.clone()))
        .add_service(thanos::rules_server::RulesServer::new(sidecar.clone()))
        .add_service(thanos::exemplars_server::ExemplarsServer::new(sidecar.clone()))
        .add_service(thanos::status_server::StatusServer::new(sidecar.clone()));
    tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
    (sidecar, address)
}

/// Starts a query service with these endpoints, and waits until all of them are available.
async fn query_over(addresses: &[SocketAddr], flags: &[&str]) -> Query {
    let endpoints: Vec<String> = addresses.iter().map(|address| format!("--endpoint={address}")).collect();
    let flags: Vec<&str> = endpoints.iter().map(String::as_str).chain(flags.iter().copied()).collect();
    let query = query(&[], &flags).await;
    eventually("every endpoint is available", async || {
        let json = query.get("/api/v1/endpoints").await.json();
        let all = json["data"]["endpoints"].as_array().cloned().unwrap_or_default();
        all.iter().filter(|endpoint| endpoint["inUse"] == true).count() == addresses.len()
    })
    .await;
    query
}

#[tokio::test(flavor = "multi_thread")]
async fn exemplars_are_selected_by_external_labels() {
    let (east, at_east) = sidecar(&[("cluster", "e")]).await;
    let (west, at_west) = sidecar(&[("cluster", "w")]).await;
    let query = query_over(&[at_east, at_west], &[]).await;
    let upper = query_over(&[query.grpc], &[]).await;
    for (promql, clusters, to_east) in [
        (r#"m{cluster="e",a="b"}"#, &["e"][..], Some(r#"{__name__="m",a="b"}"#)),
        (r#"m{cluster=~"e|w"}"#, &["e", "w"], Some(r#"{__name__="m"}"#)),
        (r#"m{cluster!="e"}"#, &["w"], None),
        (r#"{cluster="e"}"#, &["e"], Some(r#"{__name__!=""}"#)),
        (r#"m{cluster="e"} / n{cluster="w"}"#, &["e", "w"], Some(r#"{__name__="m"}"#)),
        ("rate(m[5m]) + n", &["e", "w"], Some(r#"{__name__="m"} + {__name__="n"}"#)),
    ] {
        for query in [&query, &upper] {
            east.exemplars.lock().clear();
            let answer = query.get(&format!("/api/v1/query_exemplars?query={}", encoded(promql))).await;
            let json = answer.json();
            let data = json["data"].as_array().unwrap();
            let found: Vec<_> = data.iter().map(|one| one["seriesLabels"]["cluster"].as_str().unwrap()).collect();
            assert_eq!(found, clusters, "{promql}: {answer:?}");
            assert!(json["warnings"].is_null(), "{promql}: {answer:?}");
            assert_eq!(east.exemplars.lock().first().map(String::as_str), to_east, "{promql}");
        }
    }
    assert!(!west.exemplars.lock().is_empty());
    // An expression without selectors has no exemplars.
    let answer = query.get("/api/v1/query_exemplars?query=1").await;
    assert_eq!((answer.status, answer.text.as_str()), (204, ""));
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_of_thanos_sidecars_are_filtered() {
    let (_, address) = sidecar(&[("cluster", "e"), ("replica", "a")]).await;
    let query = query_over(&[address], &["--query.replica-label=replica"]).await;
    for (filter, groups) in [
        ("", "one: a b; two: a Down"),
        ("rule_name[]=a", "one: a; two: a"),
        ("rule_name[]=b", "one: b"),
        ("rule_group[]=two", "two: a Down"),
        ("file[]=one.yml&rule_name[]=a&rule_name[]=b", "one: a b"),
        ("rule_name[]=none", ""),
    ] {
        let answer = query.get(&format!("/api/v1/rules?{filter}")).await.json();
        let names = |list: &serde_json::Value, separator: &str, each: &dyn Fn(&serde_json::Value) -> String| {
            list.as_array().unwrap().iter().map(each).collect::<Vec<_>>().join(separator)
        };
        let found = names(&answer["data"]["groups"], "; ", &|group| {
            let rules = names(&group["rules"], " ", &|rule| rule["name"].as_str().unwrap().to_owned());
            format!("{}: {rules}", group["name"].as_str().unwrap())
        });
        assert_eq!(found, groups, "{filter}");
    }
    // The sidecar of Thanos adds its external labels to rules but not to their alerts.
    let alerts = query.get("/api/v1/alerts").await.json();
    assert_eq!(alerts["data"]["alerts"][0]["labels"].to_string(), r#"{"alertname":"Down","cluster":"e"}"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn statistics_are_forwarded_by_a_query_below() {
    let pair = [
        sidecar(&[("cluster", "e"), ("replica", "a")]).await.1,
        sidecar(&[("cluster", "e"), ("replica", "b")]).await.1,
    ];
    let lower = query_over(&pair, &["--query.replica-label=replica"]).await;
    let upper = query_over(&[lower.grpc], &[]).await;
    for query in [&lower, &upper] {
        let data = query.get("/api/v1/status/tsdb").await.json()["data"].clone();
        assert_eq!(data["headStats"]["numSeries"], 14);
        assert_eq!(data["seriesCountByMetricName"][0]["value"], 6);
        assert_eq!(data["labelValueCountByLabelName"][0]["value"], 5, "both replicas have the same label names");
        for (selector, series) in [(r#"{replica="a"}"#, 7), (r#"{cluster="e"}"#, 14), (r#"{cluster="x"}"#, 0)] {
            let answer = query.get(&format!("/api/v1/status/tsdb?match[]={}", encoded(selector))).await;
            assert_eq!(answer.json()["data"]["headStats"]["numSeries"], series, "{selector}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn selector_labels_are_announced_and_matched() {
    let up = series(&[("__name__", "up"), ("cluster", "c")], 1.0);
    let below = store(info(&[("cluster", "c")]), answers(vec![Frame::Series(vec![up])])).await;
    let lower = query(&[&below], &[r#"--selector-label=region="eu""#]).await;
    let channel: Channel = Endpoint::from_shared(format!("http://{}", lower.grpc)).unwrap().connect().await.unwrap();
    let announced =
        EndpointInfo::from_proto(InfoClient::new(channel).info(InfoRequest::default()).await.unwrap().into_inner());
    assert_eq!(announced.label_sets, [Labels::from_pairs([("cluster", "c"), ("region", "eu")])]);
    assert_eq!(announced.component, Component::QUERY);
    let upper = query_over(&[lower.grpc], &[]).await;
    for query in [&lower, &upper] {
        for (promql, found) in [
            ("up", 1),
            (r#"up{region="eu"}"#, 1),
            (r#"up{region=~"e.+",cluster="c"}"#, 1),
            (r#"up{region!="eu"}"#, 0),
            (r#"up{region="us"}"#, 0),
        ] {
            let answer = query.instant(promql, "").await;
            assert_eq!(answer.values("cluster").len(), found, "{promql}: {answer:?}");
            assert!(answer.is_complete(), "{promql}: {answer:?}");
        }
        let names = query.get(&format!("/api/v1/labels?match[]={}", encoded(r#"{region="us"}"#))).await;
        assert_eq!(names.json()["data"].as_array().unwrap().len(), 0, "{names:?}");
    }
    assert!(
        below
            .fake
            .requests
            .lock()
            .iter()
            .all(|request| { request.matchers.iter().all(|matcher| matcher.name() != "region") })
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn snappy_compression_can_be_enabled() {
    let up = series(&[("__name__", "up"), ("cluster", "c")], 1.0);
    let below = store(info(&[("cluster", "c")]), answers(vec![Frame::Series(vec![up])])).await;
    let lower = query(&[&below], &[]).await;
    let upper = query_over(&[lower.grpc], &["--grpc-compression=snappy"]).await;
    let answer = upper.instant("up", "").await;
    assert_eq!(answer.values("cluster"), [("c".to_owned(), "1".to_owned())], "{answer:?}");
    assert!(answer.is_complete(), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn names_are_searched_as_in_prometheus() {
    let sidecar = replica("a").await;
    *sidecar.fake.metrics.lock() = vec!["Up".to_owned(), "node_load1".to_owned(), "up".to_owned()];
    let query = query(&[&sidecar], &[]).await;
    for (path, lines) in [
        ("metric_names?search=up", r#"{"results":[{"name":"up"}]}"#),
        ("metric_names?search=up&case_sensitive=false", r#"{"results":[{"name":"Up"},{"name":"up"}]}"#),
        (
            "metric_names?search=node_laod1&fuzz_threshold=90&fuzz_alg=jarowinkler",
            r#"{"results":[{"name":"node_load1"}]}"#,
        ),
        ("metric_names?search=nothing", r#"{"results":[]}"#),
        ("label_values?label=job", r#"{"results":[{"value":"of job"}]}"#),
    ] {
        let answer = query.get(&format!("/api/v1/search/{path}")).await;
        let found: Vec<&str> = answer.text.lines().collect();
        assert_eq!(found[0], lines, "{path}: {answer:?}");
        assert!(found.len() == 2 && found[1].contains("has_more"), "{path}: {answer:?}");
    }
    let answer = query.get("/api/v1/search/metric_names?search=x&fuzz_threshold=101").await;
    assert_eq!(answer.status, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lookback_delta_of_zero_selects_the_default() {
    let sidecar = replica("a").await;
    let query = query(&[&sidecar], &[]).await;
    let answer = query.instant("up", "&lookback_delta=0").await;
    assert_eq!(answer.values("cluster").len(), 1, "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_above_gets_rules_and_exemplars_without_replica_labels() {
    let pair = [sidecar(&[("replica", "a")]).await.1, sidecar(&[("replica", "b")]).await.1];
    let lower = query_over(&pair, &["--query.replica-label=replica"]).await;
    let upper = query_over(&[lower.grpc], &[]).await;
    for (path, once) in [("alerts", "alertname"), ("rules", "alertname"), ("query_exemplars?query=m", "seriesLabels")] {
        let text = upper.get(&format!("/api/v1/{path}")).await.text;
        assert!(text.matches(once).count() == 1 && !text.contains("replica"), "{text}");
        assert!(!text.contains("lastError"), "a rule without an error has no such key: {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_version_and_the_default_step_are_as_clients_expect() {
    let query = query(&[], &[]).await;
    let version = query.get("/version").await.json();
    assert!(version["version"].is_string());
    assert_eq!(version, query.get("/api/v1/status/buildinfo").await.json()["data"]);
    let answer = query.get("/api/v1/query_range?query=1&start=0&end=2500").await.json();
    assert_eq!(answer["data"]["result"][0]["values"].as_array().unwrap().len(), 251);
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_within_the_series_of_thanos_count_once() {
    let of_sender = |labels: &[(&str, &str)], offset: i64| {
        let times = TIMES.map(|time| time + offset);
        let samples = Samples { timestamps: times.to_vec(), values: vec![1.0; 10], ..Samples::default() };
        ChunkSeries { chunks: AggrChunk::pack(&samples).unwrap(), ..series(labels, 1.0) }
    };
    let flags = ["--query.replica-label=replica", "--query.replica-label=sender"];
    let stripped = [0, 4_000].map(|offset| of_sender(&[("__name__", "up")], offset));
    let chunks = stripped.iter().flat_map(|one| one.chunks.clone()).collect();
    let joined = ChunkSeries { chunks, ..stripped[0].clone() };
    let labelled = [("a", 0), ("b", 4_000)]
        .map(|(sender, offset)| of_sender(&[("__name__", "up"), ("replica", "r"), ("sender", sender)], offset));
    for (component, tenant, all) in [
        ("sidecar", "", stripped.to_vec()),
        ("store", "", vec![joined]),
        ("receive", "a", labelled.to_vec()),
        ("store", "a", labelled.to_vec()),
    ] {
        let announced =
            EndpointInfo { component: component.to_owned(), ..info(&[("replica", "r"), ("tenant_id", tenant)]) };
        let thanos = store(announced, answers(vec![Frame::Series(all)])).await;
        let query = query(&[&thanos], &flags).await;
        let answer = query.get("/api/v1/query?query=count_over_time(up%5B5m%5D)&time=1095").await;
        assert_eq!(answer.json()["data"]["result"][0]["value"][1], "10", "{component}: {answer:?}");
        let keeps_labels = thanos.fake.requests.lock().iter().any(|one| one.without_replica_labels.is_empty());
        assert!(keeps_labels || tenant.is_empty());
    }
}

/// Starts a store of Thanos with downsampled data for ten hours, and raw data from the hour `raw_from` on.
async fn store_with_retention(cluster: &'static str, first_hour: i64, raw_from: i64) -> RunningStore {
    let script = move |request: &SelectRequest| {
        let is_raw = request.max_resolution == 0;
        let chunk = |hour: i64| {
            let times = Vec::from_iter((1..=12).map(|window| hour * 3_600_000 + window * 300_000 - 1));
            let ones = Chunk::encode_xor(&times, &[1.0; 12]);
            let aggregates = [Some(ones.clone()), Some(ones.clone()), None, None, None];
            let data =
                ChunkData::from(if is_raw { StoredChunk::Raw(ones) } else { StoredChunk::Aggregated(aggregates) });
            AggrChunk { mint: times[0], maxt: times[11], data, source: None }
        };
        let hours = (first_hour..10).filter(|hour| !is_raw || *hour >= raw_from);
        let chunks = Vec::from_iter(hours.map(chunk).filter(|chunk| chunk.range().overlaps(request.range)));
        let labels = Labels::from_pairs([("__name__", "up"), ("cluster", cluster)]);
        Ok(stream::iter((!chunks.is_empty()).then(|| Ok(Frame::Series(vec![ChunkSeries { labels, chunks }])))).boxed())
    };
    store(EndpointInfo { component: Component::STORE.to_owned(), ..info(&[("cluster", cluster)]) }, Arc::new(script))
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_raw_data_of_thanos_are_replaced_by_downsampled_ones() {
    let expired = store_with_retention("expired", 0, 6).await;
    let whole = store_with_retention("whole", 0, 0).await;
    let new = store_with_retention("new", 6, 6).await;
    let query = query(&[&expired, &whole, &new], &["--query.auto-downsampling"]).await;
    let graph = async |text| {
        query.get(&format!("/api/v1/query_range?query={}&start=3600&end=36000&step=3600", encoded(text))).await
    };
    let answer = graph("up").await;
    assert_eq!(answer.json()["data"]["result"][0]["values"].as_array().unwrap().len(), 10, "{answer:?}");
    assert!(answer.warnings().contains("needs finer data"), "{answer:?}");
    assert!(graph("up{cluster!='expired'}").await.is_complete());
    assert_eq!(query.get("/api/v1/query?query=up&time=7200").await.values("cluster").len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_service_above_learns_that_its_request_needs_a_tenant() {
    for (component, tenants, is_refused) in [
        ("store", "shop", true),
        ("store", "default-tenant", false),
        ("store", "default-tenant shop", true),
        ("sidecar", "default-tenant", true),
    ] {
        let mut info = info(&[("cluster", "c")]);
        info.component = component.to_owned();
        info.label_sets.extend(tenants.split(' ').map(|tenant| Labels::from_pairs([("tenant_id", tenant)])));
        let store = store(info, answers(Vec::new())).await;
        let answer = query_as(&query(&[&store], &["--query.enforce-tenancy"]).await, "grpc-go/1.73.0").await;
        assert_eq!(answer.is_err_and(|error| error.message().contains("names no tenant")), is_refused);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn answers_without_the_other_tenants_have_a_warning_although_the_default_one_has_data() {
    let mut info = info(&[("cluster", "c")]);
    info.label_sets.extend(["default-tenant", "shop"].map(|tenant| Labels::from_pairs([("tenant_id", tenant)])));
    let store = store(info, answers(Vec::new())).await;
    let lower = query(&[&store], &["--query.enforce-tenancy"]).await;
    let upper = query(&[], &[&format!("--endpoint={}", lower.grpc)]).await;
    for path in ["query?query=up&time=1050", "label/job/values"] {
        let has_warning = async || upper.get(&format!("/api/v1/{path}")).await.warnings().contains("names no tenant");
        eventually("the warning", has_warning).await;
    }
    assert!(!upper.instant("up{tenant_id='default-tenant'}", "").await.warnings().contains("names no tenant"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ruler_that_asks_over_grpc_learns_that_it_gets_only_the_default_tenant() {
    use farview_proto::thanos::{QueryRequest, query_client::QueryClient, query_response};

    let mut info = info(&[("cluster", "c")]);
    info.label_sets.extend(["default-tenant", "shop"].map(|tenant| Labels::from_pairs([("tenant_id", tenant)])));
    let store = store(info, answers(Vec::new())).await;
    let query = query(&[&store], &["--query.enforce-tenancy"]).await;
    let mut client = QueryClient::connect(format!("http://{}", query.grpc)).await.unwrap();
    let request = |text: &str| QueryRequest { query: text.to_owned(), time_seconds: 1_050, ..QueryRequest::default() };
    assert!(client.query(request("up")).await.unwrap_err().message().contains("names no tenant"));
    assert!(client.query(request("up{tenant_id='default-tenant'}")).await.is_ok());
    let partial = QueryRequest { enable_partial_response: true, ..request("up") };
    let first = client.query(partial).await.unwrap().into_inner().message().await.unwrap().unwrap().result;
    std::assert_matches!(first, Some(query_response::Result::Warnings(text)) if text.contains("names no tenant"));
}
