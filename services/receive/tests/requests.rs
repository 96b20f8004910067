//! Tests the answers to good and bad requests, and the samples that they leave.
#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

mod limits;
mod otlp;
mod stage;

use farview_model::TimeRange;
use farview_proto::prometheus_copy::{BucketSpan, Histogram, histogram::Count};
use farview_proto::thanos::writeable_store_client::WriteableStoreClient;
use farview_proto::thanos::{TimeSeriesTenantTuple, WriteRequest};
use farview_receive::Config;
use farview_storeapi::{CallOptions, EndpointInfo, LabelsRequest, StoreClient};
use farview_testkit::tls::Authority;
use farview_testkit::until;
use proptest::prelude::*;
use prost::Message;
use stage::{Stage, check, field, now, sample, series, snappy};
use std::io::Read;

const V2: (&str, &str) = ("Content-Type", "application/x-protobuf; proto=io.prometheus.write.v2.Request");
const HOUR: i64 = 3_600_000;

fn histogram(offset: i32, length: u32) -> Vec<u8> {
    let count = Some(Count::CountInt(3));
    let positive_spans = vec![BucketSpan { offset, length }];
    Histogram { timestamp: now(), count, positive_spans, positive_deltas: vec![1, 1], ..Histogram::default() }
        .encode_to_vec()
}

fn request_v2(references: &[u8], samples: &[u8]) -> Vec<u8> {
    let symbols = [&b""[..], b"n", b"a", b"\xff"].map(|symbol| field(4, symbol)).concat();
    [field(5, &[&field(1, references), samples].concat()), symbols].concat()
}

#[tokio::test]
async fn late_repeated_and_unordered_samples_are_stored() {
    let stage = Stage::start(&[]).await;
    let now = now();
    let samples = [sample(now, 3.0), sample(now - 23 * HOUR, 1.0), sample(now - 1, 2.0), sample(now, 0.0)].concat();
    for labels in ["a=1,b=2", "b=2,c=,a=1"] {
        check(stage.write("", &series(labels, &samples)).await, 200, "");
    }
    check(stage.write("", &[]).await, 200, "");
    check(stage.write("h", &series("a=2", &field(4, &histogram(0, 2)))).await, 200, "");
    stage.expect(&["{a=1, b=2, tenant_id=default-tenant} [1.0, 2.0, 3.0]", "{a=2, tenant_id=h} [3.0]"]).await;
    let client = StoreClient::new(stage.channel.clone());
    let options = CallOptions::default();
    let names = LabelsRequest::names(TimeRange::ALL, vec!["tenant_id=h".parse().unwrap()]);
    assert_eq!(client.label_names(&names, &options).await.unwrap().values, ["a", "tenant_id"]);
    let values = LabelsRequest::values("tenant_id", TimeRange::new(0, now - HOUR), Vec::new());
    assert_eq!(client.label_values(&values, &options).await.unwrap().values, ["default-tenant"]);
    // Queries must ask the receiver for late samples, but must not take it for a replacement of a store.
    let announced = EndpointInfo::request(stage.channel.clone(), Default::default()).await.unwrap().store.unwrap();
    let held = announced.tsdbs[0].range;
    assert!(
        announced.range.contains(now - 23 * HOUR) && held.contains(now - HOUR / 2) && !held.contains(now - 4 * HOUR)
    );
}

#[tokio::test]
async fn bad_series_are_named_and_the_others_are_stored() {
    let stage = Stage::start(&["--receive.split-tenant-label-name=team"]).await;
    let now = now();
    let one = sample(now, 9.0);
    let cases = [
        (series("=x", &one), 400, "a label has no name"),
        (series("", &one), 400, "has no labels"),
        (series("a=1,a=2", &one), 400, "occurs twice"),
        (series(b"a=1,b=\xff", &one), 400, "series {a=\"1\"}: a label is not valid UTF-8"),
        (series(format!("a={}", "x".repeat(1 << 20)), &one), 400, "longer than 1 MiB"),
        (series("a=1,team=x/y", &one), 400, "invalid tenant \"x/y\""),
        (series("a=1", &field(4, &histogram(0, 3))), 400, "invalid histogram"),
        (series("a=1", &field(4, &histogram(i32::MAX, 2))), 400, "out of range"),
        (series("a=1", &sample(now + 2 * HOUR, 9.0)), 409, "too far in the future"),
        (series("a=1", &sample(now - 8 * 24 * HOUR, 9.0)), 409, "too old"),
        (series("a=1", &[sample(i64::MIN, 9.0), sample(i64::MAX, 9.0)].concat()), 409, "stored: 1, rejected: 2"),
    ];
    for ((bad, status, text), time) in cases.iter().zip(now..) {
        check(stage.write("t", &[bad.clone(), series("a=1", &sample(time, 1.0))].concat()).await, *status, text);
    }
    stage.expect(&[&format!("{{a=1, tenant_id=t}} {:?}", vec![1.0; cases.len()])]).await;
}

#[tokio::test]
async fn version_2_reports_the_written_samples() {
    let stage = Stage::start(&[]).await;
    let one = sample(now() - 1000, 1.0);
    let good = request_v2(&[1, 2], &[one.clone(), field(3, &histogram(0, 2))].concat());
    for (references, text) in
        [(&[1][..], "odd"), (&[1, 99], "symbol"), (&[1, 3], "UTF-8"), (&[0, 1], "histograms-written\": \"1\"")]
    {
        check(
            stage.post("receive", &[V2], snappy(&[request_v2(references, &one), good.clone()].concat())).await,
            400,
            text,
        );
    }
    stage.expect(&["{n=a, tenant_id=default-tenant} [1.0, 3.0]"]).await;
    check(stage.post("receive", &[V2], snappy(&good)).await, 200, "samples-written\": \"1\"");
    check(stage.write("", &good).await, 400, "another version");
}

#[tokio::test]
async fn bad_requests_get_their_cause() {
    let stage = Stage::start(&["--farview.write-memory=1MiB", "--http.max-body-size=10KiB"]).await;
    let good = series("a=1", &sample(now(), 1.0));
    let gzip = |body: &[u8]| {
        let mut out = Vec::new();
        flate2::read::GzEncoder::new(body, flate2::Compression::default()).read_to_end(&mut out).unwrap();
        out
    };
    let encoding = |name| ("Content-Encoding", name);
    let json = ("Content-Type", "application/json");
    let unspecified =
        br#"{"resourceMetrics":[{"scopeMetrics":[{"metrics":[{"name":"d","sum":{"dataPoints":[{}]}}]}]}]}"#;
    for (path, header, body, status, text) in [
        ("receive", encoding("snappy"), good.clone(), 400, "not compressed with snappy"),
        ("receive", encoding("snappy"), snappy(&good[..9]), 400, "at byte"),
        ("receive", encoding("snappy"), vec![0xff, 0xff, 0xff, 0x7f], 413, "--farview.write-memory"),
        ("receive", encoding("gzip"), gzip(&vec![0; 2 << 20]), 413, "--farview.write-memory"),
        ("receive", encoding("br"), good.clone(), 415, "snappy, gzip or zstd"),
        ("receive", ("Content-Type", "application/x-protobuf;proto=v3"), snappy(&good), 415, "expected proto="),
        ("receive", ("THANOS-TENANT", "../a"), snappy(&good), 400, "without slashes"),
        ("receive", V2, snappy(&good), 400, "another version"),
        ("receive", encoding("gzip"), gzip(&good), 200, ""),
        ("receive", encoding("zstd"), zstd::bulk::compress(&good, 1).unwrap(), 200, ""),
        ("other", json, Vec::new(), 404, "/api/v1/receive"),
        ("otlp", ("Content-Type", "text/plain"), Vec::new(), 415, "application/json"),
        ("otlp", json, b"{".to_vec(), 400, "not an OTLP request"),
        ("otlp", json, unspecified.to_vec(), 200, "neither cumulative nor delta"),
        ("receive", encoding("snappy"), vec![0; 11 << 10], 413, "--http.max-body-size"),
    ] {
        check(stage.post(path, &[header], body).await, status, text);
    }
    stage.expect(&["{a=1, tenant_id=default-tenant} [1.0]"]).await;
}

#[test]
fn damaged_requests_do_not_harm_the_receiver() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let stage = runtime.block_on(Stage::start(&[
        "--farview.journal-interval=0s",
        "--tsdb.max-exemplars=9",
        "--tsdb.out-of-order.time-window=100y",
    ]));
    let protobuf = ("Content-Type", "application/x-protobuf");
    let requests = [
        ("receive", protobuf, series("a=1", &[sample(now(), 1.0), field(4, &histogram(0, 2))].concat())),
        ("receive", V2, request_v2(&[1, 2], &[sample(now(), 1.0), field(3, &histogram(0, 2))].concat())),
        ("otlp", protobuf, std::fs::read("../../integration/tests/otlp/metrics.pb").unwrap()),
    ];
    proptest!(|(kind in 0..3usize, at: prop::sample::Index, byte: u8)| {
        let (path, content_type, mut body) = requests[kind].clone();
        *at.get_mut(&mut body) = byte;
        let response = runtime.block_on(stage.post(path, &[content_type, ("Content-Encoding", "identity")], body));
        prop_assert!(["200", "400", "409"].contains(&&response[..3]), "{response}");
    });
    runtime.block_on(async {
        check(stage.write("last", &series("a=1", &sample(now(), 1.0))).await, 200, "");
        until("all series can be read", async || stage.read().await.iter().any(|row| row.contains("=last"))).await;
    });
}

#[tokio::test]
async fn limits_apply_to_each_tenant_and_are_reloaded() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let yaml = "\u{feff}write:\r\n  global: {max_concurrency: 30, meta_monitoring_url: 'http://meta.test', meta_monitoring_http_client: {bearer_token: x}}\r\n  \
        default:\r\n    request: {size_bytes_limit: 200, series_limit: 2, samples_limit: 3}\r\n    head_series_limit: 1\r\n  \
        tenants:\r\n    blank:\r\n    big: {request: {series_limit: 0}, head_series_limit: 0}\r\n";
    std::fs::write(&file, yaml).unwrap();
    let stage = Stage::start(&[&format!("--receive.limits-config-file={}", file.path().display())]).await;
    let many =
        |count: usize| (0..count).flat_map(|n| series(format!("n={n}"), &sample(now(), 1.0))).collect::<Vec<_>>();
    check(stage.write("t", &many(3)).await, 413, "series_limit of tenant \"t\": 3 > 2");
    check(stage.write("big", &many(3)).await, 200, "");
    check(stage.write("big", &many(4)).await, 413, "samples_limit");
    check(stage.write("big", &many(20)).await, 413, "size_bytes_limit");
    let new = async || stage.write("t", &series(format!("n={}", now()), &sample(now(), 1.0))).await;
    until("the series are counted", async || new().await.starts_with("429")).await;
    check(stage.write("big", &many(3)).await, 200, "");
    std::fs::write(&file, "write: {}").unwrap();
    until("the limits are lifted", async || stage.write("t", &many(20)).await.starts_with("200")).await;
}

#[tokio::test]
async fn senders_wait_while_the_memory_is_full() {
    let stage = Stage::start(&["--farview.journal-memory=100B"]).await;
    let request = series("a=1", &sample(now(), 1.0));
    until("the memory is full", async || !stage.write("", &request).await.starts_with("200")).await;
    check(stage.write("", &request).await, 503, "--farview.journal-memory");
}

#[tokio::test]
async fn arguments_of_thanos_set_tenants_and_labels() {
    farview_config::command::<Config>().1.check().unwrap();
    let stage = Stage::start(&[
        "--label=receive_replica=\"r-0\"",
        "--label=receive=\"true\"",
        "--receive.replication-factor=3",
        "--receive.local-endpoint=r-0.test:10901",
        "--receive.hashrings-algorithm=ketama",
        "--tsdb.retention=15d",
        "--no-tsdb.wal-compression",
        "--receive.split-tenant-label-name=team",
        "--receive.relabel-config=[{action: drop, source_labels: [a], regex: secret}]",
        r#"--receive.hashrings=[{"hashring": "x", "tenants": ["e[a-u]-*"], "tenant_matcher_type": "glob", "external_labels": {"region": "eu"},
            "endpoints": [{"address": "r-0.test:10901", "az": "a"}]}, {"tenants": ["us"], "endpoints": ["r-1.test:10901", "r-0.test:10901"]}]"#,
    ]);
    let stage = stage.await;
    let request = ["a=1", "a=2,team=eu-1", "a=secret"].map(|labels| series(labels, &sample(now(), 1.0))).concat();
    check(stage.write("us", &request).await, 200, "");
    check(stage.write("usa", &request).await, 503, "no hashring matches");
    stage
        .expect(&["{a=1, receive=true, tenant_id=us} [1.0]", "{a=2, receive=true, region=eu, tenant_id=eu-1} [1.0]"])
        .await;
}

#[tokio::test]
async fn copies_from_a_router_count_once_and_are_not_relabelled_again() {
    let stage =
        Stage::start(&["--receive.relabel-config=[{source_labels: [a], target_label: a, replacement: x$1}]"]).await;
    let mut client = WriteableStoreClient::new(stage.channel.clone());
    let at = |time| WriteRequest::decode(&series("a=1", &sample(time, 1.0))[..]).unwrap();
    let mut request = WriteRequest { tenant: "t".to_owned(), ..at(now()) };
    request
        .timeseries_tenant_data
        .push(TimeSeriesTenantTuple { timeseries: request.timeseries.clone(), tenant: "u".to_owned() });
    for replica in 1..=3 {
        client.remote_write(WriteRequest { replica, ..request.clone() }).await.unwrap();
    }
    for lost in [at(0), WriteRequest { tenant: "../t".to_owned(), ..at(now()) }] {
        assert_eq!(client.remote_write(lost).await.unwrap_err().code(), tonic::Code::AlreadyExists);
    }
    stage.expect(&["{a=1, tenant_id=t} [1.0]", "{a=1, tenant_id=u} [1.0]"]).await;
}

#[tokio::test]
async fn the_certificate_of_a_sender_determines_its_tenant() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new().unwrap();
    let server = authority.issue("127.0.0.1").unwrap();
    let sender = authority.issue("sender").unwrap();
    let [cert, key, ca] =
        [("cert", server.cert), ("key", server.key), ("client-ca", authority.pem())].map(|(name, pem)| {
            std::fs::write(dir.path().join(name), pem).unwrap();
            format!("--remote-write.server-tls-{name}={}", dir.path().join(name).display())
        });
    let stage = Stage::start(&[&cert, &key, &ca, "--receive.tenant-certificate-field=commonName"]).await;
    let client = || {
        reqwest::Client::builder().tls_certs_only([reqwest::Certificate::from_pem(authority.pem().as_bytes()).unwrap()])
    };
    let send = |client: reqwest::ClientBuilder| {
        let request = client.build().unwrap().post(format!("https://{}/api/v1/receive", stage.address));
        request.header("THANOS-TENANT", "other").body(snappy(&series("a=1", &sample(now(), 1.0)))).send()
    };
    assert!(send(client()).await.is_err());
    let identity = reqwest::Identity::from_pem((sender.cert + &sender.key).as_bytes()).unwrap();
    assert_eq!(send(client().identity(identity)).await.unwrap().status(), 200);
    // The default common name of the library that issues the certificates.
    stage.expect(&["{a=1, tenant_id=rcgen self signed cert} [1.0]"]).await;
}

#[tokio::test]
async fn statistics_are_given_for_one_tenant_or_all() {
    let stage = Stage::start(&[]).await;
    let now = now();
    let request = ["__name__=m,a=1", "__name__=m,a=22", "__name__=n"].map(|labels| series(labels, &sample(now, 1.0)));
    check(stage.write("t", &request.concat()).await, 200, "");
    check(stage.write("", &request[2]).await, 200, "");
    until("all series are in memory", async || stage.read().await.len() == 4).await;
    let get = async |params: &str, tenant: Option<&str>| {
        let request = stage.client.get(format!("http://{}/api/v1/status/tsdb?{params}", stage.http));
        tenant.iter().fold(request, |request, tenant| request.header("THANOS-TENANT", *tenant)).send().await.unwrap()
    };
    let data = async |params, tenant| {
        serde_json::from_str::<serde_json::Value>(&get(params, tenant).await.text().await.unwrap()).unwrap()["data"]
            .take()
    };
    let expected = serde_json::json!([{
        "tenant": "t",
        "headStats": {"numSeries": 3, "numLabelPairs": 4, "chunkCount": 3, "minTime": now, "maxTime": now},
        "seriesCountByMetricName": [{"name": "m", "value": 2}],
        "labelValueCountByLabelName": [{"name": "__name__", "value": 2}],
        "memoryInBytesByLabelName": [{"name": "__name__", "value": 27}],
        "seriesCountByLabelValuePair": [{"name": "__name__=m", "value": 2}],
    }]);
    assert_eq!(data("limit=1", Some("t")).await, expected);
    assert_eq!(data("", None).await[0]["tenant"], "default-tenant");
    assert_eq!(data("", Some("unknown")).await, serde_json::json!([]));
    assert_eq!(data("all_tenants=true", None).await.as_array().unwrap().len(), 2);
    for (params, tenant) in [("limit=0", None), ("limit=x", None), ("all_tenants=true", Some("t"))] {
        assert_eq!(get(params, tenant).await.status(), 400, "{params}");
    }
}

#[tokio::test]
async fn the_flags_of_thanos_are_accepted() {
    let flags = "--remote-write.server-tls-min-version=1.3 --remote-write.client-server-name=r --receive.otlp-enable-target-info \
        --receive.otlp-promote-resource-attributes=a --receive.hashrings-file-refresh-interval=5m --receive.replication-protocol=capnproto \
        --receive.capnproto-address=127.0.0.1:0 --receive.grpc-compression=snappy --receive.forward.async-workers=5 \
        --receive-forward-timeout=5s --receive-forward-max-backoff=5s --receive.grpc-service-config={} --receive.tenant-header=X-Scope-OrgID \
        --receive.default-tenant-id=d --receive.tenant-label-name=tenant --tsdb.max-retention-bytes=0 --tsdb.wal-compression \
        --tsdb.out-of-order.time-window=0s --tsdb.out-of-order.cap-max=0 --tsdb.too-far-in-future.time-window=0s --tsdb.max-exemplars=0 \
        --tsdb.min-block-duration=2h --tsdb.max-block-duration=2h --tsdb.memory-snapshot-on-shutdown --enable-feature=metric-names-filter \
        --matcher-cache-size=0 --receive.lazy-retrieval-max-buffered-responses=20 --shipper.upload-concurrency=5 --hash-func=SHA256 \
        --shipper.upload-compacted --shipper.meta-file-name=thanos.shipper.json --store.limits.request-series=0";
    let stage = Stage::start(&flags.split(' ').collect::<Vec<_>>()).await;
    check(stage.write("", &series("a=1", &sample(now(), 1.0))).await, 200, "");
}

#[tokio::test]
async fn a_backlog_of_days_is_stored() {
    let stage = Stage::start(&["--tsdb.out-of-order.time-window=30m"]).await;
    let samples: Vec<u8> = (0..60).flat_map(|back| sample(now() - back * HOUR, 1.0)).collect();
    check(stage.write("t", &series("a=1", &samples)).await, 200, "");
    stage.expect(&[&format!("{{a=1, tenant_id=t}} {:?}", [1.0; 60])]).await;
}

#[tokio::test]
async fn replica_labels_become_external_labels() {
    let stage = Stage::start(&[]).await;
    let request = ["a", "b"].map(|replica| series(format!("n=1,prometheus_replica={replica}"), &sample(now(), 1.0)));
    check(stage.post("push", &[("X-Scope-OrgID", "t")], snappy(&request.concat())).await, 200, "");
    stage
        .expect(&["{n=1, prometheus_replica=a, tenant_id=t} [1.0]", "{n=1, prometheus_replica=b, tenant_id=t} [1.0]"])
        .await;
    let announced =
        EndpointInfo::request(stage.channel.clone(), Default::default()).await.unwrap().store.unwrap().tsdbs;
    assert!(announced.iter().map(|tsdb| tsdb.labels.get("prometheus_replica")).eq([Some("a"), Some("b")]));
}

#[tokio::test]
async fn keys_of_hashrings_in_other_letter_cases_are_read_or_refused() {
    let stage = Stage::start(&[
        r#"--receive.hashrings=[{"Tenants": ["eu"], "external_labels": {"region": "eu"}}, {"Hashring": "x"}]"#,
    ])
    .await;
    check(stage.write("us", &series("a=1", &sample(now(), 1.0))).await, 200, "");
    stage.expect(&["{a=1, tenant_id=us} [1.0]"]).await;
    let error =
        Stage::try_start(&[r#"--receive.hashrings=[{"ExternalLabels": {"region": "eu"}}]"#]).await.err().unwrap();
    assert!(format!("{error:#}").contains("write the key ExternalLabels as external_labels"), "{error:#}");
}
