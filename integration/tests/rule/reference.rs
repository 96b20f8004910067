//! Gives the same rules and samples to Prometheus and to `farview all`, and compares series and alerts second by second.
//!
//! Prometheus evaluates at some fraction of each second. The samples are at whole seconds, so that both see the same data.

use super::{addresses, now, rule_arguments, start};
use farview_integration::alerts::Inbox;
use farview_integration::process::Answer;
use farview_integration::{Farview, remote_write};
use farview_model::{FloatHistogram, Labels, STALE_NAN_BITS, Series, Span, TimeRange};
use farview_testkit::ports::free;
use farview_testkit::prometheus::{Prometheus, Version};
use farview_testkit::until;
use farview_workload::Mesh;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const SECONDS: i64 = 14;

/// The median is rounded, because the logarithms of Go and Rust differ in the last digit.
const RULES: &str = r#"groups:
- name: chain
  labels: {team: a}
  rules:
  - {record: "t:sum", expr: "sum by (app) (level)"}
  - {record: "t:doubled", expr: "t:sum * 2", labels: {app: "", copy: "yes"}}
  - {record: "t:count", expr: "count_over_time(level[3s])"}
- name: limited
  limit: 2
  rules:
  - {record: "t:limited", expr: "level > 0"}
  - {alert: Limited, expr: "level > 0"}
- name: shared-a
  rules:
  - {record: "t:shared", expr: "sum(sum_over_time(level{app='a'}[2s])) / count(level{app='a'})", labels: {of: a}}
  - {record: "t:by_pod", expr: "sum by (pod) (sum_over_time(level{app='a', pod!='1'}[2s]))"}
- name: shared-b
  rules:
  - {record: "t:shared", expr: "sum(sum_over_time(level{app='b'}[2s])) / count(level{app='b'})", labels: {of: b}}
- name: offset
  query_offset: 2s
  rules:
  - {record: "t:late", expr: "max(level)"}
- name: histograms
  rules:
  - {record: "t:histogram", expr: "sum(latency)"}
  - {record: "t:median", expr: "round(histogram_quantile(0.5, sum(latency)), 1e-9)"}
- name: mesh
  rules:
  - {record: "t:requests", expr: "sum without (pod, instance) (irate(istio_requests_total[3s]))"}
  - {record: "t:buckets", expr: "sum by (app, le) (istio_request_duration_milliseconds_bucket{le=~'5.0|.Inf'})"}
  - {record: "t:durations", expr: "histogram_count(sum by (app) (istio_request_duration_milliseconds))"}
  - {alert: PodHasRequests, expr: "istio_requests_total", for: 1s, annotations: {summary: "{{ $labels.pod }}"}}
- name: alerts
  rules:
  - alert: High
    expr: level > 4
    for: 2s
    labels: {severity: "{{ if eq $labels.app \"a\" }}page{{ else }}mail{{ end }}"}
    annotations:
      summary: "{{ $labels.pod | toUpper }} is at {{ $value | humanize }} of {{ query \"sum(level)\" | first | value }}"
  - {alert: Kept, expr: "level{app='b'} > 4", keep_firing_for: 2s}
  - {record: "t:firing", expr: "count(ALERTS{alertname='High', alertstate='firing'})"}
"#;

/// Each digit is the value in one second. At a dot, the series is stale.
const LEVELS: [(&str, &str, &str); 3] =
    [("a", "1", "15678902......"), ("a", "p2", "0055055556700."), ("b", "1", "...909990001..")];

/// Returns the series of a mesh whose pods are replaced every few seconds, with their scrapes moved to whole seconds.
fn mesh(start: i64) -> impl Iterator<Item = Series> {
    let mesh =
        Mesh { workloads: 2, pods: 1, release_interval: 7_000, interval: 1_000, missed_one_in: 10, ..Mesh::SMALL };
    let moved = move |t: i64| start + t / 1_000 * 1_000;
    mesh.series(0, TimeRange::new(0, SECONDS * 1_000 - 1)).map(move |one| Series {
        timestamps: one.timestamps.into_iter().map(moved).collect(),
        histograms: one.histograms.into_iter().map(|(t, histogram)| (moved(t), histogram)).collect(),
        ..one
    })
}

fn series(start: i64) -> Vec<Series> {
    let level = |(app, pod, digits): (&str, &str, &str)| Series {
        labels: Labels::from_pairs([("__name__", "level"), ("app", app), ("pod", pod)]),
        timestamps: (0..SECONDS).map(|second| start + second * 1_000).collect(),
        values: digits.chars().map(|c| c.to_digit(10).map_or(f64::from_bits(STALE_NAN_BITS), f64::from)).collect(),
        histograms: Vec::new(),
    };
    let histogram = |n: i64| FloatHistogram {
        schema: 2,
        count: 4.0 * n as f64 + 2.0,
        sum: 7.5 * n as f64,
        zero_threshold: 0.001,
        zero_count: 2.0,
        positive_spans: vec![Span { offset: -1, length: 1 }, Span { offset: 3, length: 1 }],
        positive_buckets: vec![n as f64, 3.0 * n as f64],
        ..FloatHistogram::default()
    };
    let latency = |pod: &str| Series {
        labels: Labels::from_pairs([("__name__", "latency"), ("pod", pod)]),
        timestamps: Vec::new(),
        values: Vec::new(),
        histograms: (1..SECONDS).map(|second| (start + second * 1_000, Arc::new(histogram(second)))).collect(),
    };
    LEVELS.into_iter().map(level).chain(["1", "2"].map(latency)).chain(mesh(start)).collect()
}

fn sorted(object: &Value) -> String {
    json!(object.as_object().unwrap().iter().collect::<BTreeMap<_, _>>()).to_string()
}

/// Returns the value of each result at the end of each second.
async fn results(url: &str, start: i64) -> BTreeSet<String> {
    let [from, to] = [0, SECONDS].map(|second| format!("{}.999", start / 1_000 + second));
    let parameters = [("query", "{__name__=~'t:.*|ALERTS.*'}"), ("start", &from), ("end", &to), ("step", "1")];
    let answer = Answer::get(url, "/api/v1/query_range", &parameters).await.unwrap().json;
    let mut lines = BTreeSet::new();
    for series in answer["data"]["result"].as_array().unwrap() {
        for point in ["values", "histograms"].iter().filter_map(|kind| series[kind].as_array()).flatten() {
            let second = point[0].as_f64().unwrap() as i64 - start / 1_000;
            lines.insert(format!("{} at {second}: {}", sorted(&series["metric"]), point[1]));
        }
    }
    lines
}

/// Returns the first message of each alert as firing, and as resolved.
fn changes(inbox: &Inbox, start: i64) -> BTreeSet<String> {
    let mut known = BTreeSet::new();
    let mut lines = BTreeSet::new();
    for alert in inbox.all() {
        let end = (!alert.is_firing()).then(|| (alert.ends_at - start) / 1_000);
        let change = format!("{} from {} to {end:?}", sorted(&alert.labels), (alert.starts_at - start) / 1_000);
        if known.insert(change.clone()) {
            lines.insert(format!("{change}: {}", alert.annotations));
        }
    }
    lines
}

async fn sleep_until(t: i64) {
    tokio::time::sleep(Duration::from_millis((t - now()).max(0) as u64)).await;
}

/// Returns the counters of the evaluations that Prometheus and the ruler have skipped, because the machine was busy.
async fn skipped(prometheus: &Prometheus, farview: &Farview) -> BTreeSet<String> {
    let mut text = String::new();
    for url in [prometheus.url(), farview.url()] {
        let response = farview_integration::process::http().get(format!("{url}/metrics")).send().await;
        text += &response.unwrap().text().await.unwrap();
    }
    let is_counted = |line: &&str| line.starts_with("prometheus_rule_group_iterations_missed") && !line.ends_with(" 0");
    text.lines().filter(is_counted).map(str::to_owned).collect()
}

/// Returns false if the machine was too busy for a comparison.
async fn compare(prometheus: &Prometheus, farview: &Farview, write_url: &str, inboxes: [&Inbox; 2]) -> bool {
    let start = (now() / 1_000 + 3) * 1_000;
    let skipped_before = skipped(prometheus, farview).await;
    remote_write::send(write_url, &series(start)).await.unwrap();
    remote_write::send(&format!("{}/api/v1/write", prometheus.url()), &series(start)).await.unwrap();
    let time = (start / 1_000 + 3).to_string();
    farview.until("level", &[("time", &time)], "the samples", |answer| answer.vector().len() == 3).await.unwrap();
    let is_in_time = now() < start;
    sleep_until(start + (SECONDS + 4) * 1_000).await;
    let progress = format!("min(farview_rule_evaluated_timestamp_seconds) >= {}", start / 1_000 + SECONDS + 2);
    farview.until(&progress, &[], "all evaluations", |answer| !answer.vector().is_empty()).await.unwrap();
    if !is_in_time || skipped(prometheus, farview).await != skipped_before {
        return false;
    }
    let series = [results(&prometheus.url(), start).await, results(&farview.url(), start).await];
    for ([expected, found], least) in [(series, 150), (inboxes.map(|inbox| changes(inbox, start)), 10)] {
        let lacking: Vec<_> = expected.difference(&found).collect();
        let extra: Vec<_> = found.difference(&expected).collect();
        assert!(lacking.is_empty() && extra.is_empty(), "lacking {lacking:#?}, extra {extra:#?}\n{}", farview.log());
        assert!(expected.len() >= least, "{expected:#?}");
    }
    assert!(farview.metric("farview_rule_queries_total", "combined").await.unwrap() > 0.0);
    true
}

#[tokio::test(flavor = "multi_thread")]
async fn series_and_alerts_are_those_of_prometheus() {
    for _ in 0..3 {
        let dir = tempfile::tempdir().unwrap();
        let inboxes = [Inbox::start(None).await.unwrap(), Inbox::start(None).await.unwrap()];
        let write_address = free().unwrap();
        let mut args = rule_arguments(dir.path(), RULES, &inboxes[1]);
        args.extend(["--receive".to_owned(), format!("--remote-write.address={write_address}")]);
        args.extend([format!("--data-dir={}", dir.path().display()), "--query.replica-label=tenant_id".to_owned()]);
        let farview = start(dir.path(), "all", addresses(), &args).await;
        let config = json!({
            "global": {"evaluation_interval": "1s"},
            "rule_files": [dir.path().join("first.rules")],
            "alerting": {"alertmanagers": [{"static_configs": [{"targets": [&inboxes[0].url["http://".len()..]]}]}]},
        });
        let builder = Prometheus::builder().version(Version::Three).config(&config.to_string());
        let builder = builder.arg("--web.enable-remote-write-receiver").arg("--enable-feature=native-histograms");
        let prometheus = builder.start().await.unwrap();
        let has_alertmanager =
            async || prometheus.api("/api/v1/alertmanagers").await.unwrap()["activeAlertmanagers"][0].is_object();
        until("Prometheus has found its Alertmanager", has_alertmanager).await;
        let write_url = format!("http://{write_address}/api/v1/receive");
        if compare(&prometheus, &farview, &write_url, inboxes.each_ref()).await {
            return;
        }
    }
    panic!("the machine is too busy: evaluations were skipped three times");
}
