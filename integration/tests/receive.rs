//! Tests receivers with real senders, a query service, stores and compactors.
//!
//! `FARVIEW_RECEIVE_ROUNDS` sets the number of faults of members, and `FARVIEW_RECEIVE_OUTAGES=1,60,3600` the outages of the bucket in seconds.

use farview_integration::blocks::folder_bucket;
use farview_integration::installation::Target;
use farview_integration::process::{Answer, http};
use farview_integration::receivers::Receivers;
use farview_integration::{Farview, binary, services};
use farview_localblock::BlockMeta;
use farview_model::time::unix_millis;
use farview_model::{Labels, Matcher, TimeRange};
use farview_storeapi::{CallOptions, Cause, Frame, Notice, PartialResponse, SelectRequest, StoreClient};
use farview_testkit::dns::DnsServer;
use farview_testkit::poll;
use farview_testkit::ports::free;
use farview_testkit::prometheus::{Prometheus, ScrapeTarget, Version};
use farview_testkit::s3::{Fault, S3Server};
use farview_workload::Mesh;
use futures::TryStreamExt;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use tonic::transport::Channel;

/// Number of series that [`push`] sends.
pub(crate) const SERIES: usize = 40;
/// An answer without a warning has all samples that were acknowledged this long ago, in ms.
const MAX_LAG: i64 = 10_000;
pub(crate) const COUNT: &str = "sum(count_over_time(pushed[1d]))";

pub(crate) fn now() -> i64 {
    unix_millis(SystemTime::now())
}

pub(crate) async fn start(dir: &Path, service: &str, args: &[String]) -> Farview {
    let mut farview =
        Farview::start(&binary().unwrap(), dir, service, service, (free().unwrap(), free().unwrap()), args).unwrap();
    farview.ready().await.unwrap();
    farview
}

/// Starts `farview all --receive`. Returns it with the base URL for senders.
pub(crate) async fn start_all(dir: &Path, args: &[&str]) -> (Farview, String) {
    let address = free().unwrap();
    let own = [format!("--data-dir={}", dir.display()), format!("--remote-write.address={address}")];
    let args: Vec<String> = args
        .iter()
        .chain(&["--receive", "--tsdb.max-exemplars=1000"])
        .map(|arg| (*arg).to_owned())
        .chain(own)
        .collect();
    (start(dir, "all", &args).await, format!("http://{address}"))
}

async fn try_push(url: &str, time: i64, timeout: Duration) -> reqwest::Result<reqwest::Response> {
    let point = |n: usize| {
        let attributes = json!([{"key": "n", "value": {"intValue": n}}]);
        json!({"startTimeUnixNano": 1_000_000, "timeUnixNano": time * 1_000_000, "asInt": n, "attributes": attributes})
    };
    let metric = json!({"name": "pushed", "gauge": {"dataPoints": Vec::from_iter((0..SERIES).map(point))}});
    let body = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]});
    http().post(format!("{url}/api/v1/otlp")).json(&body).timeout(timeout).send().await
}

/// Sends one sample of each series until it is acknowledged.
pub(crate) async fn push(url: &str, time: i64) {
    let send = async || {
        let response = try_push(url, time, Duration::from_secs(3)).await;
        response.and_then(reqwest::Response::error_for_status).map_err(|error| error.to_string())
    };
    poll("the samples are acknowledged", send).await.unwrap();
}

pub(crate) fn count(answer: &Answer) -> usize {
    answer.vector().first().map_or(0, |(_, value)| value.parse().unwrap())
}

pub(crate) async fn wait_for_pushes(query: &Farview, pushes: usize) {
    query
        .until(COUNT, &[], "all samples", |answer| answer.is_complete() && count(answer) == pushes * SERIES)
        .await
        .unwrap();
}

pub(crate) async fn flush(url: &str) {
    let response = http().post(format!("{url}/-/flush")).send().await.unwrap();
    assert!(response.status().is_success(), "{:?}", response.text().await);
}

/// Returns the blocks that are not marked for deletion.
pub(crate) fn blocks(bucket: &Path) -> Vec<PathBuf> {
    let folders = std::fs::read_dir(bucket).unwrap().map(|entry| entry.unwrap().path());
    folders.filter(|folder| folder.join("meta.json").exists() && !folder.join("deletion-mark.json").exists()).collect()
}

/// Returns the series of a result as sorted texts, without the labels that only one side has.
fn rows(data: &Value) -> Vec<String> {
    let row = |series: &Value| {
        let mut series = series.clone();
        let labels = if series["metric"].is_object() { "metric" } else { "seriesLabels" };
        series[labels].as_object_mut().unwrap().retain(|name, _| name != "tenant_id");
        series.sort_all_objects();
        // Times are the same numbers with and without a fraction.
        series.to_string().replace(".0,", ",")
    };
    let mut rows: Vec<String> = data.get("result").unwrap_or(data).as_array().into_iter().flatten().map(row).collect();
    rows.sort();
    rows
}

/// Waits until two APIs return the same series, and returns their number.
async fn agree(own: &str, reference: &str, path: &str, params: &[(&str, &str)]) -> usize {
    let compare = async || {
        tokio::time::sleep(Duration::from_millis(200)).await;
        let own = Answer::get(own, path, params).await.unwrap();
        let reference = Answer::get(reference, path, params).await.unwrap();
        let found = rows(&own.json["data"]);
        let expected = rows(&reference.json["data"]);
        if found == expected && !found.is_empty() {
            return Ok(found.len());
        }
        let only = |a: &[String], b: &[String]| {
            a.iter().filter(|row| !b.contains(row)).take(8).fold(String::new(), |all, row| all + "\n" + row)
        };
        Err(format!(
            "{params:?} {:?}\nfound:{}\nexpected:{}",
            own.warnings(),
            only(&found, &expected),
            only(&expected, &found)
        ))
    };
    poll("the results are equal", compare).await.unwrap()
}

fn protocol(version: Version) -> &'static str {
    match version {
        Version::Two => "send_native_histograms: true, metadata_config: {send_interval: 1s}",
        Version::Three => "send_native_histograms: true, protobuf_message: io.prometheus.write.v2.Request",
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn samples_exemplars_and_metadata_of_prometheus_arrive_unchanged() {
    for version in Version::ALL {
        let dir = tempfile::tempdir().unwrap();
        let (all, url) = start_all(dir.path(), &[]).await;
        let own = free().unwrap();
        let target = ScrapeTarget::openmetrics(|t| services::metrics(0..1, t)).await.unwrap();
        let native = format!(
            "- {{job_name: own, static_configs: [{{targets: ['{own}']}}], \
             metric_relabel_configs: [{{action: keep, source_labels: [__name__], regex: prometheus_http_request.*}}]}}\n"
        );
        let prometheus = Prometheus::builder()
            .version(version)
            .port(own.port())
            .interval(Duration::from_millis(500))
            .arg("--enable-feature=native-histograms,exemplar-storage,metadata-wal-records")
            .job("mesh", [target.addr()])
            .scrape_configs(if version == Version::Three { &native } else { "" })
            .remote_write(&format!("{url}/api/v1/receive"), &format!("send_exemplars: true, {}", protocol(version)));
        let prometheus = prometheus.start().await.unwrap();
        all.until("min(sum_over_time(up[1h]))", &[], "ten scrapes", |answer| count(answer) >= 10).await.unwrap();
        let time = (now() / 1000).to_string();
        assert!(
            agree(&all.url(), &prometheus.url(), "/api/v1/query", &[("query", "{job!=''}[1h]"), ("time", &time)]).await
                > 10
        );
        agree(
            &all.url(),
            &prometheus.url(),
            "/api/v1/query_exemplars",
            &[("query", "{job='mesh'}"), ("start", "0"), ("end", &time)],
        )
        .await;
        let metadata = all.get("/api/v1/metadata", &[]).await.unwrap().json;
        assert_eq!(
            metadata["data"]["mesh_request_duration_seconds"][0]["type"], "histogram",
            "{version:?}: {metadata}"
        );
        if version == Version::Three {
            assert!(
                count(&all.query("sum(histogram_count(prometheus_http_request_duration_seconds))", &[]).await.unwrap())
                    > 0
            );
        }
    }
}

/// `metrics.pb` has the content of `metrics.json`, encoded by the Python package opentelemetry-proto.
#[tokio::test(flavor = "multi_thread")]
async fn otlp_metrics_become_series_with_the_names_of_prometheus() {
    let dir = tempfile::tempdir().unwrap();
    let (all, url) = start_all(
        dir.path(),
        &["--tsdb.out-of-order.time-window=100y", "--receive.otlp-promote-resource-attributes=k8s.pod.name"],
    )
    .await;
    let read = |name: &str| std::fs::read(Path::new("tests/otlp").join(name)).unwrap();
    for (tenant, media_type) in [("pb", "application/x-protobuf"), ("json", "application/json")] {
        let request = http().post(format!("{url}/v1/metrics")).body(read(&format!("metrics.{tenant}")));
        let response = request.header("Content-Type", media_type).header("THANOS-TENANT", tenant).send().await.unwrap();
        assert_eq!(response.text().await.unwrap(), if tenant == "pb" { "" } else { "{}" });
        let common = format!("{{job='shop/cart', instance='cart-1', k8s_pod_name='p', tenant_id='{tenant}'}}");
        let time = [("time", "1767225660")];
        all.until(&format!("count({common})"), &time, "all series", |answer| count(answer) == 35).await.unwrap();
        for line in String::from_utf8(read("expected.txt")).unwrap().lines() {
            let (query, value) = line.rsplit_once(' ').unwrap();
            let answer = all.query(&format!("{query} and {common}"), &time).await.unwrap();
            assert_eq!(
                answer.vector().iter().map(|(_, value)| value).collect::<Vec<_>>(),
                [value],
                "{tenant}: {query}: {answer:?}"
            );
        }
        let query = format!("http_duration_seconds_bucket{{tenant_id='{tenant}'}}");
        let exemplars = all.get("/api/v1/query_exemplars", &[("query", &query)]).await.unwrap().json;
        assert_eq!(exemplars["data"][0]["seriesLabels"]["le"], "0.5", "{exemplars}");
        assert_eq!(exemplars["data"][0]["exemplars"][0]["labels"]["trace_id"], "5b8efff798038103d269b633813fc60c");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn late_samples_form_a_block_that_the_compactor_merges() {
    let dir = tempfile::tempdir().unwrap();
    let (mut all, url) = start_all(dir.path(), &["--no-farview.compaction"]).await;
    let bucket = dir.path().join("bucket");
    let window = (now() / 7_200_000 - 8) * 7_200_000;
    for times in [&[45, 15, 15, 60, 30, 75, 90, 105, 120][..], &[50, 45, 0]] {
        for seconds in times {
            push(&url, window + seconds * 1000).await;
        }
        all.kill().await.unwrap();
        all.restart().unwrap();
        all.ready().await.unwrap();
        flush(&format!("{}/receive", all.url())).await;
    }
    // The store has the first block, and the receiver has its samples too.
    wait_for_pushes(&all, 10).await;
    assert_eq!(blocks(&bucket).len(), 2);
    let args = [
        format!("--objstore.config={}", folder_bucket(&bucket)),
        format!("--data-dir={}/compact", dir.path().display()),
        "--consistency-delay=0s".to_owned(),
    ];
    let mut compactor =
        Farview::start(&binary().unwrap(), dir.path(), "compact", "compact", (free().unwrap(), free().unwrap()), &args)
            .unwrap();
    compactor.ended().await.unwrap();
    let samples: Vec<u64> =
        blocks(&bucket).iter().map(|block| BlockMeta::read(block).unwrap().stats.num_samples).collect();
    assert_eq!(samples, [10 * SERIES as u64], "{}", compactor.log());
}

/// Three members and a query service. Prometheus servers or agents send the same samples to them and to another
/// Prometheus, including those of a mesh whose pods are replaced.
struct Cluster {
    receivers: Receivers,
    query: Farview,
    reference: Prometheus,
    senders: Vec<Prometheus>,
    pushes: Pushes,
    _surroundings: (DnsServer, ScrapeTarget, Target),
}

/// The requests that the test itself sends.
struct Pushes {
    url: String,
    started: i64,
    /// The time of each acknowledgement.
    acknowledged: Vec<i64>,
}

impl Pushes {
    /// Sends samples and waits for them. Meanwhile, no answer may have too many samples, or too few without a warning.
    async fn send_and_check(&mut self, query: &Farview) {
        let Self { url, started, acknowledged } = self;
        for _ in 0..3 {
            // Each sample is older than the ones before it.
            push(url, *started - 1000 * (acknowledged.len() as i64 + 1)).await;
            acknowledged.push(now());
        }
        let certain = acknowledged.partition_point(|time| *time < now() - MAX_LAG) * SERIES;
        let all = acknowledged.len() * SERIES;
        let has_all = |answer: &Answer| {
            assert!(
                count(answer) <= all && (count(answer) >= certain || !answer.is_complete()),
                "{certain}..{all}: {answer:?}"
            );
            answer.is_complete() && count(answer) == all
        };
        query.until(COUNT, &[], "all samples", has_all).await.unwrap();
    }
}

impl Cluster {
    /// Starts a sender of each version for each value of `are_agents`.
    async fn start(dir: &Path, bucket: &str, are_agents: &[bool], interval: Duration) -> Self {
        let dns = DnsServer::start().await.unwrap();
        let args = ["--farview.receive-hold=4s", "--farview.sender-connection-age=1s"];
        let receivers = Receivers::start(&binary().unwrap(), dir, &dns, bucket, &args).await.unwrap();
        let args = [
            receivers.endpoint.clone(),
            format!("--farview.dns-server={}", dns.addr()),
            "--farview.probe-interval=500ms".to_owned(),
        ];
        let query = start(dir, "query", &args).await;
        let reference = Prometheus::builder().arg("--web.enable-remote-write-receiver").start().await.unwrap();
        let target = ScrapeTarget::start(10).await.unwrap();
        let mut senders = Vec::new();
        let mesh = Mesh { workloads: 1, pods: 1, release_interval: 20_000, native: false, ..Mesh::SMALL };
        let pods = Target::start(mesh).await.unwrap();
        for version in Version::ALL {
            for &is_agent in are_agents {
                let sender = Prometheus::builder()
                    .version(version)
                    .interval(interval)
                    .external_label("sender", &format!("{version:?}-{is_agent}"))
                    .job("plain", [target.addr()])
                    .scrape_configs(&pods.scrape_config(Duration::from_secs(1)))
                    .remote_write(&receivers.write_url(), &format!("remote_timeout: 3s, {}", protocol(version)))
                    .remote_write(&format!("{}/api/v1/write", reference.url()), "");
                senders.push(if is_agent { sender.agent() } else { sender }.start().await.unwrap());
            }
        }
        receivers.settled().await.unwrap();
        query
            .until("count(count by (sender, job) (up))", &[], "all senders", |answer| {
                count(answer) == 2 * senders.len()
            })
            .await
            .unwrap();
        // A pod of the mesh has this series only after its first request. The comparison ends at a whole second.
        let requests = "count(last_over_time(istio_requests_total[1d] offset 1s))";
        query.until(requests, &[], "a request in the mesh", |answer| count(answer) > 0).await.unwrap();
        let pushes = Pushes { url: receivers.url.clone(), started: now(), acknowledged: Vec::new() };
        Self { receivers, query, reference, senders, pushes, _surroundings: (dns, target, pods) }
    }

    /// Compares all samples until `time`, in seconds, with those that were sent: first in the answers, and then in the blocks.
    async fn compare(&self, dir: &Path, time: i64) {
        let Self { receivers, query, reference, senders, .. } = self;
        // Each sender has delivered all samples until that time when it has delivered a later one.
        let later = format!("count(timestamp(up{{job='plain'}}) > {time} + 1)");
        let time = time.to_string();
        query.until(&later, &[], "later samples", |answer| count(answer) == senders.len()).await.unwrap();
        let scraped = [("query", "{job!=''}[1d]"), ("time", time.as_str())];
        assert!(agree(&query.url(), &reference.url(), "/api/v1/query", &scraped).await >= 20 * senders.len());
        assert!(
            agree(
                &query.url(),
                &reference.url(),
                "/api/v1/query",
                &[("query", "istio_requests_total[1d]"), ("time", &time)]
            )
            .await
                > 0
        );
        flush(&receivers.members[1].url()).await;
        let reader =
            blocks(&dir.join("bucket")).iter().fold(Prometheus::builder(), |reader, block| reader.blocks(block));
        let reader = reader.start().await.unwrap();
        agree(&reader.url(), &reference.url(), "/api/v1/query", &scraped).await;
        agree(&reader.url(), &query.url(), "/api/v1/query", &[("query", "pushed[1d]")]).await;
    }

    /// Checks the requests that name no slots: those of Thanos get each series from two members, and statistics count it once.
    async fn check_copies(&self, dir: &Path) {
        let mut copies: BTreeMap<Labels, usize> = BTreeMap::new();
        for member in &self.receivers.members {
            let channel = Channel::from_shared(format!("http://{}", member.grpc)).unwrap().connect_lazy();
            let request = SelectRequest::new(TimeRange::ALL, vec![Matcher::equal("__name__", "pushed")]);
            let frames = StoreClient::new(channel).select(&request, &CallOptions::default()).await.unwrap();
            for frame in frames.try_collect::<Vec<_>>().await.unwrap() {
                let Frame::Series(series) = frame.frame else { panic!("{frame:?}") };
                series.into_iter().for_each(|series| *copies.entry(series.labels).or_default() += 1);
            }
        }
        assert_eq!(Vec::from_iter(copies.into_values()), [2; SERIES]);
        // The receivers reach each other, but this query service has only two of them.
        let args =
            Vec::from_iter(self.receivers.members[1..].iter().map(|member| format!("--endpoint={}", member.grpc)));
        let addresses = (free().unwrap(), free().unwrap());
        let mut with_two = Farview::start(&binary().unwrap(), dir, "query-of-two", "query", addresses, &args).unwrap();
        with_two.ready().await.unwrap();
        with_two.until(COUNT, &[], "both receivers", Answer::is_complete).await.unwrap();
        for query in [&self.query, &with_two] {
            let status = query.get("/api/v1/status/tsdb", &[("limit", "100")]).await.unwrap().json;
            let metrics = status["data"]["seriesCountByMetricName"].as_array().unwrap();
            assert!(metrics.contains(&json!({"name": "pushed", "value": SERIES})), "{status}");
        }
    }
}

/// Kills and suspends members. A long run has both servers and agents as senders, and writes blocks between the faults.
async fn survive_faults(dir: &Path, bucket: &str, are_agents: bool) {
    let (rounds, are_agents, interval) = match std::env::var("FARVIEW_RECEIVE_ROUNDS") {
        Ok(rounds) => (rounds.parse().unwrap(), &[false, true][..], Duration::from_secs(1)),
        Err(_) => (4, &[are_agents][..], Duration::from_millis(200)),
    };
    let mut cluster = Cluster::start(dir, bucket, are_agents, interval).await;
    let Cluster { receivers, query, pushes, .. } = &mut cluster;
    for round in 0..rounds {
        let member = &mut receivers.members[round % 3];
        match round % 4 {
            0 => {
                member.signal("STOP").await.unwrap();
                pushes.send_and_check(query).await;
                member.signal("CONT").await.unwrap();
            }
            2 => {
                for member in &mut receivers.members {
                    member.kill().await.unwrap();
                    member.restart().unwrap();
                }
            }
            _ => {
                member.kill().await.unwrap();
                pushes.send_and_check(query).await;
                member.restart().unwrap();
            }
        }
        pushes.send_and_check(query).await;
        if round % 25 == 24 {
            // The next fault interrupts this.
            tokio::spawn(http().post(format!("{}/-/flush", receivers.members[(round + 1) % 3].url())).send());
        }
    }
    // The others take over the series of a member that stays away, and hand them back.
    receivers.members[0].kill().await.unwrap();
    receivers.settled().await.unwrap();
    receivers.members[0].restart().unwrap();
    let time = now() / 1000;
    receivers.settled().await.unwrap();
    pushes.send_and_check(query).await;
    cluster.compare(dir, time).await;
    cluster.receivers.settled().await.unwrap();
    cluster.check_copies(dir).await;
}

async fn s3(dir: &Path) -> S3Server {
    std::fs::create_dir(dir.join("bucket")).unwrap();
    let server = S3Server::start(dir).await.unwrap();
    server.create_atomically();
    server
}

#[tokio::test(flavor = "multi_thread")]
async fn no_sample_is_lost_while_receivers_are_killed_with_a_folder() {
    let dir = tempfile::tempdir().unwrap();
    survive_faults(dir.path(), &folder_bucket(&dir.path().join("bucket")), true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_sample_is_lost_while_receivers_are_killed_with_s3() {
    let dir = tempfile::tempdir().unwrap();
    let server = s3(dir.path()).await;
    survive_faults(dir.path(), &server.yaml("bucket"), false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn senders_and_queries_are_told_that_the_bucket_is_away() {
    let dir = tempfile::tempdir().unwrap();
    let server = s3(dir.path()).await;
    let bucket = format!("--objstore.config={}", server.yaml("bucket"));
    let (all, url) = start_all(dir.path(), &[&bucket, "--farview.journal-timeout=2s", "--no-farview.compaction"]).await;
    let time = now() - 60_000;
    push(&url, time).await;
    wait_for_pushes(&all, 1).await;
    server.inject(|_, _| Some(Fault::Refuse(500, None)));
    let refused = try_push(&url, time + 1000, Duration::from_secs(60)).await.unwrap();
    assert!(refused.status() == 503 && refused.headers().contains_key("retry-after"), "{refused:?}");
    let warns = |answer: &Answer| answer.warnings().iter().any(|text| text.contains("samples that were sent after"));
    let answer = all.until(COUNT, &[], "a warning", warns).await.unwrap();
    assert!(count(&answer) == SERIES && !answer.is_complete(), "{answer:?}");
    server.heal();
    push(&url, time + 1000).await;
    wait_for_pushes(&all, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backlog_of_a_refused_sender_outlasts_the_loss_of_the_disk_or_of_the_query_service() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let server = s3(dir).await;
    let write = free().unwrap();
    let url = format!("http://{write}");
    let disk = dir.join("disk");
    let args = [
        format!("--objstore.config={}", server.yaml("bucket")),
        format!("--tsdb.path={}", disk.display()),
        format!("--remote-write.address={write}"),
        "--farview.journal-timeout=2s".to_owned(),
    ];
    let mut receiver = start(dir, "receive", &args).await;
    let mut query = start(dir, "query", &[format!("--endpoint={}", receiver.grpc)]).await;
    let has_backlog = |answer: &Answer| answer.warnings().iter().any(|text| text.contains("it has a backlog"));
    push(&url, now() - 60_000).await;
    server.inject(|_, _| Some(Fault::Refuse(500, None)));
    let refused = now();
    assert_eq!(try_push(&url, refused, Duration::from_secs(60)).await.unwrap().status(), 503);
    query.until(COUNT, &[], "the backlog", has_backlog).await.unwrap();
    for keeps_disk in [false, true] {
        farview_testkit::until("the file", async || disk.join("farview-backlogs.json").exists()).await;
        receiver.kill().await.unwrap();
        server.heal();
        if keeps_disk {
            query.kill().await.unwrap();
            query.restart().unwrap();
            query.ready().await.unwrap();
        } else {
            std::fs::remove_dir_all(&disk).unwrap();
            query.until(COUNT, &[], "the receiver is missing", |answer| count(answer) == 0).await.unwrap();
        }
        receiver.restart().unwrap();
        let answer = query.until(COUNT, &[], "the samples", |answer| count(answer) == SERIES).await.unwrap();
        assert!(has_backlog(&answer), "{keeps_disk} {answer:?}");
    }
    push(&url, refused).await;
    query.until(COUNT, &[], "all samples", |answer| count(answer) == 2 * SERIES && !has_backlog(answer)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sender_has_a_backlog_if_it_stops_waiting_for_the_answer() {
    let dir = tempfile::tempdir().unwrap();
    let server = s3(dir.path()).await;
    let bucket = format!("--objstore.config={}", server.yaml("bucket"));
    let (all, url) = start_all(dir.path(), &[&bucket, "--no-farview.compaction"]).await;
    let time = now();
    push(&url, time - 1_000).await;
    server.inject(|_, _| Some(Fault::Refuse(500, None)));
    assert!(try_push(&url, time, Duration::from_secs(3)).await.unwrap_err().is_timeout());
    let has_backlog = |answer: &Answer| answer.warnings().iter().any(|text| text.contains("it has a backlog"));
    all.until(COUNT, &[], "the backlog", has_backlog).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sender_has_a_backlog_while_its_request_is_held_up() {
    let dir = tempfile::tempdir().unwrap();
    let server = s3(dir.path()).await;
    let bucket = format!("--objstore.config={}", server.yaml("bucket"));
    let (all, url) = start_all(dir.path(), &[&bucket, "--farview.journal-timeout=5m", "--no-farview.compaction"]).await;
    let time = now();
    push(&url, time - 1_000).await;
    server.inject(|method, _| (method == "PUT").then_some(Fault::Refuse(500, None)));
    let has_backlog = |answer: &Answer| answer.warnings().iter().any(|text| text.contains("it has a backlog"));
    tokio::select! {
        response = try_push(&url, time, Duration::from_mins(5)) => panic!("{response:?}"),
        answer = all.until(COUNT, &[], "the backlog", has_backlog) => assert_eq!(count(&answer.unwrap()), SERIES),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sender_has_a_backlog_after_a_time_without_receivers_although_all_disks_are_lost() {
    start_after_downtime(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_without_receivers_is_noticed_although_the_first_read_of_it_fails() {
    start_after_downtime(true).await;
}

async fn start_after_downtime(first_read_fails: bool) {
    let dir = tempfile::tempdir().unwrap();
    let server = s3(dir.path()).await;
    let disk = dir.path().join("disk");
    std::fs::create_dir(&disk).unwrap();
    let bucket = format!("--objstore.config={}", server.yaml("bucket"));
    let (mut all, url) = start_all(&disk, &[&bucket, "--no-farview.compaction"]).await;
    let stopped = now() - 120_000;
    push(&url, stopped - 10_000).await;
    all.kill().await.unwrap();
    let states = std::fs::read_dir(dir.path().join("bucket/farview/flushed")).unwrap();
    for path in states.map(|entry| entry.unwrap().path()) {
        let mut state: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        state["running_at"] = stopped.into();
        std::fs::write(path, state.to_string()).unwrap();
    }
    std::fs::remove_dir_all(&disk).unwrap();
    std::fs::create_dir(&disk).unwrap();
    server.inject(move |method, path| {
        (first_read_fails && method == "GET" && path.contains("flushed/")).then_some(Fault::Refuse(403, None))
    });
    all.restart().unwrap();
    let has_backlog = |answer: &Answer| answer.warnings().iter().any(|text| text.contains("it has a backlog"));
    if first_read_fails {
        farview_testkit::until("the read fails", async || all.log().contains("cannot read since when")).await;
        server.heal();
        all.until(COUNT, &[], "the backlog", has_backlog).await.unwrap();
    }
    all.ready().await.unwrap();
    let answer = all.until(COUNT, &[], "the samples", |answer| count(answer) == SERIES).await.unwrap();
    assert!(has_backlog(&answer), "{answer:?}");
    for step in 0..=12 {
        push(&url, stopped + step * 10_000).await;
    }
    let answer = all.until(COUNT, &[], "the end of the backlog", |answer| !has_backlog(answer)).await.unwrap();
    assert!(count(&answer) == 14 * SERIES || !answer.is_complete(), "{answer:?}");
    assert!(!all.log().contains("has delivered a backlog"), "{}", all.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn no_sample_is_lost_while_the_bucket_is_away() {
    let dir = tempfile::tempdir().unwrap();
    let server = s3(dir.path()).await;
    let mut cluster = Cluster::start(dir.path(), &server.yaml("bucket"), &[true], Duration::from_secs(1)).await;
    let Cluster { receivers, query, pushes, .. } = &mut cluster;
    for seconds in std::env::var("FARVIEW_RECEIVE_OUTAGES").as_deref().unwrap_or("1").split(',') {
        pushes.send_and_check(query).await;
        // That answer came from one owner of each series. The other one has to read the samples before the outage too.
        let sent = now() as f64 / 1000.0;
        for member in &receivers.members {
            let has_read = async || match member.metric("farview_journal_complete_until_timestamp_seconds", "").await {
                Ok(until) if until > sent => Ok(()),
                other => Err(format!("{other:?}")),
            };
            poll("each member has read the samples", has_read).await.unwrap();
        }
        let from = now();
        let length = seconds.parse::<i64>().unwrap() * 1000;
        server.inject(|_, _| Some(Fault::Refuse(500, None)));
        while now() - from < length {
            let asked = now();
            let answer = query.query(COUNT, &[]).await.unwrap();
            assert_eq!(count(&answer), pushes.acknowledged.len() * SERIES, "{answer:?}");
            assert!(asked - from < MAX_LAG + 1000 || !answer.is_complete(), "{answer:?}");
            tokio::time::sleep(Duration::from_millis(length as u64 / 100)).await;
        }
        server.heal();
    }
    pushes.send_and_check(query).await;
    cluster.compare(dir.path(), now() / 1000).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_are_told_that_the_bucket_refuses_writes() {
    let dir = tempfile::tempdir().unwrap();
    let server = s3(dir.path()).await;
    let bucket = format!("--objstore.config={}", server.yaml("bucket"));
    let (all, url) = start_all(dir.path(), &[&bucket, "--farview.journal-timeout=1s", "--no-farview.compaction"]).await;
    let time = now() - 1000;
    push(&url, time - 1000).await;
    server.inject(|method, _| (method == "PUT").then_some(Fault::Refuse(403, None)));
    let refused = try_push(&url, time, Duration::from_secs(60)).await.unwrap();
    assert!(refused.status() == 503 && refused.headers()["connection"] == "close", "{refused:?}");
    let warns = |answer: &Answer| answer.warnings().iter().any(|text| text.contains("the bucket refuses writes"));
    assert_eq!(count(&all.until(COUNT, &[], "a warning", warns).await.unwrap()), SERIES);
    server.heal();
    push(&url, time).await;
    wait_for_pushes(&all, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_are_told_that_no_store_serves_the_blocks_of_a_receiver() {
    let dir = tempfile::tempdir().unwrap();
    let server = s3(dir.path()).await;
    let address = free().unwrap();
    let time = now() - 4 * 3_600_000;
    let args = [
        format!("--objstore.config={}", server.yaml("bucket")),
        format!("--tsdb.path={}", dir.path().join("receive").display()),
        format!("--remote-write.address={address}"),
        "--tsdb.retention=15d".to_owned(),
    ];
    let receiver = start(dir.path(), "receive", &args).await;
    let query = start(dir.path(), "query", &[format!("--endpoint={}", receiver.grpc)]).await;
    push(&format!("http://{address}"), time).await;
    flush(&receiver.url()).await;
    wait_for_pushes(&query, 1).await;
    // Samples leave the memory an hour after their block is written, by the clock of the bucket.
    server.inject(|_, _| Some(Fault::Ahead(Duration::from_mins(62))));
    let warns = |answer: &Answer| answer.warnings().iter().any(|text| text.contains("no endpoint serves their blocks"));
    query.until(COUNT, &[], "a warning", warns).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_without_conditional_writes_gets_only_the_blocks() {
    let dir = tempfile::tempdir().unwrap();
    let server = s3(dir.path()).await;
    server.inject(|method, path| (method == "PUT" && path.contains("journal")).then_some(Fault::Refuse(501, None)));
    let bucket = format!("--objstore.config={}", server.yaml("bucket"));
    let args = [bucket.clone(), format!("--tsdb.path={}", dir.path().display())];
    let addresses = (free().unwrap(), free().unwrap());
    let mut refused = Farview::start(&binary().unwrap(), dir.path(), "refused", "receive", addresses, &args).unwrap();
    refused.ended().await.unwrap();
    assert!(refused.log().contains("--farview.journal-objstore.config"), "{}", refused.log());

    let journal = format!("--farview.journal-objstore.config={}", folder_bucket(&dir.path().join("journal")));
    let (all, url) = start_all(dir.path(), &[&bucket, &journal, "--no-farview.compaction"]).await;
    push(&url, now() - 1000).await;
    flush(&format!("{}/receive", all.url())).await;
    assert_eq!(blocks(&dir.path().join("bucket")).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn exporters_of_the_opentelemetry_sdk_are_understood() {
    let dir = tempfile::tempdir().unwrap();
    let (all, url) = start_all(dir.path(), &[]).await;
    let packages = std::env::var("FARVIEW_OPENTELEMETRY").expect("FARVIEW_OPENTELEMETRY is set by ./justw test");
    let mut sender = tokio::process::Command::new(format!("{packages}/../bin/node"));
    sender.args(["tests/otlp/send.cjs", &url]).env("NODE_PATH", format!("{packages}/node_modules"));
    let output = sender.output().await.unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    for encoding in ["json", "protobuf"] {
        let common = format!("{{job='shop/cart', instance='{encoding}'}}");
        for (query, expected) in [
            ("http_requests_total{http_route='/a', ok='true', code='200'}", 7),
            ("queue_size_bytes + 10", 8),
            ("cpu_utilization_ratio * 100", 25),
            ("http_duration_seconds_bucket{le='0.25'}", 1),
            ("http_duration_seconds_bucket{le='+Inf'}", 3),
            ("histogram_sum(rpc_duration_milliseconds)", 1111),
            ("round(4 * histogram_fraction(5, 500, rpc_duration_milliseconds))", 2),
            ("target_info{host_name='h'}", 1),
        ] {
            let query = format!("({query}) and on (instance) count by (instance) ({common})");
            all.until(&query, &[], &query, |answer| count(answer) == expected).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_query_service_of_thanos_is_warned_of_a_silent_sender_if_it_accepts_partial_responses() {
    let dir = tempfile::tempdir().unwrap();
    let write = free().unwrap();
    let args = [format!("--tsdb.path={}", dir.path().display()), format!("--remote-write.address={write}")];
    let receiver = start(dir.path(), "receive", &args).await;
    let stopped = now() - 600_000;
    let scrapes = Vec::from_iter((0..30).rev().map(|minutes| stopped - minutes * 60_000));
    crate::rule::push_zeros(&format!("http://{write}"), &[("up", "west")], scrapes).await;
    // Without Farview's user agent, only the texts count.
    let missing = async |cluster: &str, partial_response| {
        let channel = Channel::from_shared(format!("http://{}", receiver.grpc)).unwrap().connect_lazy();
        let request = SelectRequest::new(TimeRange::ALL, vec![Matcher::equal("cluster", cluster)]);
        let request = SelectRequest { partial_response, ..request };
        let frames = StoreClient::new(channel).select(&request, &CallOptions::default()).await.unwrap();
        let cause = |frame| match frame {
            Frame::Warning(notice) => Some(Notice::parse(&notice.to_string(), now()).cause),
            _ => None,
        };
        Vec::from_iter(frames.try_collect::<Vec<_>>().await.unwrap().into_iter().filter_map(|one| cause(one.frame)))
    };
    let is_warned = async || match &missing("west", PartialResponse::Warn).await[..] {
        [Cause::Missing(data)] => Ok(data.clone()),
        other => Err(format!("{other:?}")),
    };
    let data = poll("the warning", is_warned).await.unwrap();
    assert!(data.labels.get("cluster") == Some("west") && data.since < stopped && !data.replica_answers, "{data:?}");
    assert_eq!(missing("east", PartialResponse::Warn).await, []);
    assert_eq!(missing("west", PartialResponse::Abort).await, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_receiver_has_all_series_if_each_one_of_thanos_had_them() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let addresses = [(); 3].map(|()| [(); 3].map(|()| free().unwrap()));
    let hashrings = json!([{"endpoints": addresses.map(|[_, grpc, _]| grpc.to_string())}]);
    let mut members = Vec::new();
    for (number, [http, grpc, write]) in addresses.into_iter().enumerate() {
        let args = [
            format!("--objstore.config={}", json!({"type": "FILESYSTEM", "config": {"directory": dir.join("bucket")}})),
            format!("--tsdb.path={}/{number}", dir.display()),
            format!("--remote-write.address={write}"),
            format!("--receive.hashrings={hashrings}"),
            format!("--receive.local-endpoint={grpc}"),
            "--receive.replication-factor=3".to_owned(),
        ];
        let name = format!("receive-{number}");
        members.push(Farview::start(&binary().unwrap(), dir, &name, "receive", (http, grpc), &args).unwrap());
    }
    for member in &mut members {
        member.ready().await.unwrap();
    }
    push(&format!("http://{}", addresses[0][2]), now()).await;
    for member in &members {
        let query = start(dir, "query", &[format!("--endpoint={}", member.grpc)]).await;
        wait_for_pushes(&query, 1).await;
    }
}

/// With huge pages, the allocator would keep twice the memory. QEMU ignores that setting, so this is no smoke test.
#[tokio::test(flavor = "multi_thread")]
async fn the_allocator_turns_huge_pages_off() {
    let dir = tempfile::tempdir().unwrap();
    let (all, _) = start_all(dir.path(), &[]).await;
    let status = std::fs::read_to_string(format!("/proc/{}/status", all.pid().unwrap())).unwrap();
    assert!(status.contains("THP_enabled:\t0"), "{status}");
}
