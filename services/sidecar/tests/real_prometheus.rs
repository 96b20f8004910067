//! Tests of the sidecar's gRPC APIs against real Prometheus servers.

use crate::stage::{
    InterruptingProxy, Stage, add_start_timestamps, proxy_with_changed_chunks, set_unknown_encoding, values,
};
use farview_localblock::LocalBlockWriter;
use farview_model::{ErrorKind, FloatHistogram, Labels, MatchOp, Matcher, Samples, Span, TimeRange};
use farview_series::{AggrChunk, ChunkData, ChunkSeries};
use farview_storeapi::{CallOptions, Frame, LabelsRequest, SelectRequest, StoreClient};
use farview_testkit::ports;
use farview_testkit::prometheus::{Prometheus, ScrapeTarget, Version};
use farview_testkit::until;
use futures::StreamExt;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

/// The label sets of six series in blocks. The external label replaces `cluster` of the last one.
const SETS: [&[(&str, &str)]; 6] = [
    &[("__name__", "m"), ("a", "1")],
    &[("__name__", "m"), ("a", "1"), ("z", "1")],
    &[("__name__", "m"), ("a", "1"), ("b", "2"), ("z", "1")],
    &[("__name__", "m"), ("a", "2"), ("b", "")],
    &[("__name__", "n"), ("b", "1"), ("zz", "é")],
    &[("__name__", "n"), ("b", "1"), ("cluster", "own")],
];
const START: i64 = 1_700_000_000_000;

fn openmetrics() -> String {
    let mut text = String::new();
    for name in ["m", "n"] {
        text += &format!("# TYPE {name} gauge\n");
        for (i, set) in SETS.iter().enumerate().filter(|(_, set)| set[0].1 == name) {
            let labels: Vec<String> = set[1..].iter().map(|(n, v)| format!("{n}=\"{v}\"")).collect();
            for t in 0..300 {
                let millis = START + t * 15_000;
                text += &format!("{name}{{{}}} {} {}\n", labels.join(","), value(i, millis), millis / 1_000);
            }
        }
    }
    text
}

fn value(i: usize, millis: i64) -> f64 {
    (i as f64 + 0.5) * (millis - START) as f64
}

fn expected(i: usize) -> Labels {
    let own = SETS[i].iter().copied().filter(|(name, _)| *name != "cluster");
    Labels::from_pairs(own.chain([("cluster", "a"), ("replica", "0")]))
}

async fn with_blocks(version: Version) -> (Prometheus, Stage) {
    let builder = Prometheus::builder().version(version).openmetrics(&openmetrics());
    let prometheus = builder.external_label("cluster", "a").external_label("replica", "0").start().await.unwrap();
    let stage = Stage::start(&prometheus.url(), &[]).await;
    (prometheus, stage)
}

fn all() -> TimeRange {
    TimeRange::new(START, START + 299 * 15_000)
}

#[tokio::test]
async fn select_returns_all_samples_sorted_with_external_labels() {
    for version in Version::ALL {
        let (_prometheus, stage) = with_blocks(version).await;
        let any = vec![Matcher::new(MatchOp::NotEqual, "__name__", "").unwrap()];
        for (batch, without) in [(0, vec![]), (1, vec!["replica"]), (64, vec!["replica", "nothing"]), (2, vec!["a"])] {
            let mut request = SelectRequest::new(all(), any.clone());
            request.batch_size = batch;
            request.without_replica_labels = without.iter().map(ToString::to_string).collect();
            let series = stage.select(&request).await.unwrap();
            let mut wanted: BTreeMap<Labels, Vec<usize>> = BTreeMap::new();
            for i in 0..SETS.len() {
                wanted.entry(expected(i).without(|name| without.contains(&name))).or_default().push(i);
            }
            let got: Vec<&Labels> = series.iter().map(|series| &series.labels).collect();
            assert_eq!(got, wanted.keys().collect::<Vec<_>>(), "{version:?} {batch} {without:?}");
            for one in &series {
                let mut samples: Vec<(i64, u64)> = Vec::new();
                for chunk in &one.chunks {
                    let ChunkData::Raw(raw) = &chunk.data else { panic!("a sidecar has raw data only") };
                    let mut decoded = Samples::default();
                    raw.decode(TimeRange::ALL, &mut decoded).unwrap();
                    samples.extend(decoded.timestamps.iter().copied().zip(decoded.values.iter().map(|v| v.to_bits())));
                }
                samples.sort_unstable();
                let times = (0..300).map(|t| START + t * 15_000);
                let origins = &wanted[&one.labels];
                let mut all: Vec<(i64, u64)> =
                    times.flat_map(|t| origins.iter().map(move |i| (t, value(*i, t).to_bits()))).collect();
                all.sort_unstable();
                assert_eq!(samples, all, "{version:?} {}", one.labels);
            }
        }
    }
}

/// Writes a block with a series of native histograms: first integer counts, then float counts, and floats at the end.
fn write_histograms(folder: &Path) {
    let mut samples = Samples::default();
    for t in 0..300i64 {
        let time = START + t * 15_000;
        let count = if t < 150 { t as f64 } else { t as f64 / 8.0 };
        if t >= 250 {
            samples.push(time, count);
            continue;
        }
        let histogram = FloatHistogram {
            schema: 2,
            count: 3.0 * count,
            sum: t as f64 * 0.5,
            positive_spans: vec![Span { offset: 1, length: 2 }],
            positive_buckets: vec![2.0 * count, count],
            ..FloatHistogram::default()
        };
        samples.push_histogram(time, Arc::new(histogram));
    }
    let symbols = BTreeSet::from(["__name__", "histogram"]);
    let mut writer = LocalBlockWriter::create(folder, symbols).unwrap();
    let labels = Labels::from_pairs([("__name__", "histogram")]);
    writer.add_series(&labels, &AggrChunk::pack(&samples).unwrap()).unwrap();
    let written = writer.finish().unwrap();
    let meta = serde_json::json!({
        "ulid": folder.file_name().unwrap().to_str(), "minTime": written.range.mint, "maxTime": written.range.maxt + 1, "version": 1,
        "stats": {"numSamples": written.samples, "numSeries": written.series, "numChunks": written.chunks},
        "compaction": {"level": 1, "sources": []},
    });
    std::fs::write(folder.join("meta.json"), meta.to_string()).unwrap();
}

/// Chunks with start timestamps are passed on as Prometheus sends them. For chunks with an unknown encoding, the sidecar requests samples.
#[tokio::test]
async fn chunks_with_unknown_encodings_are_requested_as_samples() {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().join("01KDVPAWR0000000000000000B");
    write_histograms(&folder);
    // `zzz` sorts after the labels of the series, so that adding it changes their order.
    let builder = Prometheus::builder().external_label("zzz", "0").external_label("cluster", "a");
    // Prometheus 2 omits histograms from sample responses, and has none of the newer encodings.
    let builder = builder.version(Version::Three).openmetrics(&openmetrics()).blocks(&folder);
    let prometheus = builder.start().await.unwrap();
    let any = vec![Matcher::new(MatchOp::NotEqual, "__name__", "").unwrap()];
    for without in [vec![], vec!["zzz".to_owned()]] {
        let request = SelectRequest { without_replica_labels: without, ..SelectRequest::new(all(), any.clone()) };
        let wanted = samples(&Stage::start(&prometheus.url(), &[]).await.select(&request).await.unwrap());
        assert_eq!(wanted.len(), SETS.len() + 1);
        assert!(wanted[0].1.histograms.len() == 250 && wanted.iter().all(|(_, samples)| samples.len() == 300));
        for from in [0, 1, 4, SETS.len()] {
            let newer = proxy_with_changed_chunks(prometheus.url(), from, set_unknown_encoding).await;
            let stage = Stage::start(&format!("http://{newer}"), &[]).await;
            let got = samples(&stage.select(&request).await.unwrap());
            assert!(got.iter().map(|(labels, _)| labels).eq(wanted.iter().map(|(labels, _)| labels)));
            for ((labels, got), (_, wanted)) in got.iter().zip(&wanted) {
                assert!(
                    got == wanted,
                    "{labels} has other samples where series {from} and later are in a new encoding"
                );
            }
        }
        let newer = proxy_with_changed_chunks(prometheus.url(), 2, add_start_timestamps).await;
        let stage = Stage::start(&format!("http://{newer}"), &[]).await;
        let got = samples(&stage.select(&request).await.unwrap());
        let known = |starts: &[i64], times: &[i64]| {
            starts.len() == times.len() && starts.iter().copied().eq(times.iter().map(|t| t - 5_000))
        };
        let mut with_starts = 0;
        for ((labels, mut got), (_, wanted)) in got.into_iter().zip(&wanted) {
            let floats = std::mem::take(&mut got.start_timestamps);
            let histograms = std::mem::take(&mut got.histogram_start_timestamps);
            assert!(got == *wanted, "{labels} has other samples with start timestamps");
            if !floats.is_empty() {
                assert!(known(&floats, &got.timestamps) && known(&histograms, &got.histogram_timestamps), "{labels}");
                with_starts += 1;
            }
        }
        assert_eq!(with_starts, wanted.len() - 2);
    }
}

fn samples(series: &[ChunkSeries]) -> Vec<(Labels, Samples)> {
    let decoded = series.iter().map(|series| {
        let mut samples = Samples::default();
        for chunk in &series.chunks {
            let ChunkData::Raw(raw) = &chunk.data else { panic!("a sidecar has raw data only") };
            raw.decode(all(), &mut samples).unwrap();
        }
        (series.labels.clone(), samples)
    });
    decoded.collect()
}

/// Otherwise it would be announced as holding historical data, and hide that the real source of these data is unavailable.
#[tokio::test]
async fn empty_prometheus_announces_no_historical_data() {
    for version in Version::ALL {
        let now = || std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
        let before = now();
        let empty = Prometheus::builder().version(version).external_label("cluster", "a").start().await.unwrap();
        let stage = Stage::start(&empty.url(), &[]).await;
        let announced = stage.info().await.store.unwrap().range;
        assert!((before..=now()).contains(&announced.mint) && announced.maxt == i64::MAX, "{version:?}: {announced:?}");
        let (_with_data, stage) = with_blocks(version).await;
        assert_eq!(stage.info().await.store.unwrap().range.mint, START, "{version:?}");
    }
}

#[tokio::test]
async fn matchers_apply_to_series_with_external_labels() {
    let (_prometheus, stage) = with_blocks(Version::Two).await;
    let ops = [MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex];
    // Prometheus 2 rejects requests with a label name such as the last one.
    let names = ["a", "b", "z", "cluster", "replica", "missing", "not.there"];
    let patterns = ["", "1", "own", "a", ".*", ".+", "1|2", "|1", "a|b"];
    let names_at_most = BTreeSet::from(["m", "n"]);
    for op in ops {
        for name in names {
            for pattern in patterns {
                let matcher = Matcher::new(op, name, pattern).unwrap();
                // The value that the external label replaces must not match.
                let holds = |i: usize| matcher.matches(expected(i).get(name).unwrap_or_default());
                let chosen: BTreeSet<Labels> = (0..SETS.len()).filter(|i| holds(*i)).map(expected).collect();
                for skip_chunks in [true, false] {
                    let mut request = SelectRequest::new(all(), vec![matcher.clone()]);
                    request.skip_chunks = skip_chunks;
                    let series = stage.select(&request).await.unwrap();
                    let got: Vec<Labels> = series.into_iter().map(|series| series.labels).collect();
                    assert_eq!(got, chosen.iter().cloned().collect::<Vec<_>>(), "{matcher} skip_chunks={skip_chunks}");
                }
                let mut request = LabelsRequest::names(all(), vec![matcher.clone()]);
                let got = stage.label_names(&request).await;
                let wanted: BTreeSet<&str> = chosen.iter().flat_map(|set| set.iter().map(|(name, _)| name)).collect();
                assert_eq!(got, wanted.into_iter().collect::<Vec<_>>(), "names with {matcher}");
                for label in ["a", "cluster", "__name__", "missing", "not.there"] {
                    request.label = label.to_owned();
                    let got = stage.label_values(&request).await;
                    let wanted: BTreeSet<&str> = chosen.iter().filter_map(|set| set.get(label)).collect();
                    assert_eq!(got, wanted.into_iter().collect::<Vec<_>>(), "values of {label} with {matcher}");
                }
                assert!(chosen.iter().all(|set| names_at_most.contains(set.metric_name())));
            }
        }
    }
}

#[tokio::test]
async fn limits_and_shards_are_applied() {
    let (prometheus, stage) = with_blocks(Version::Two).await;
    let mut request = SelectRequest::new(all(), vec![Matcher::equal("__name__", "m")]);
    request.limit = 2;
    assert_eq!(stage.select(&request).await.unwrap().len(), 2);
    request.limit = 0;
    let whole: Vec<Labels> = stage.select(&request).await.unwrap().into_iter().map(|series| series.labels).collect();
    let mut shards = Vec::new();
    for index in 0..3 {
        let labels = vec!["a".to_owned(), "b".to_owned()];
        request.shard = Some(farview_storeapi::ShardInfo { index, total: 3, by: true, labels });
        shards.extend(stage.select(&request).await.unwrap().into_iter().map(|series| series.labels));
    }
    shards.sort_unstable();
    assert_eq!(shards, whole);
    request.shard = None;
    for flag in ["--store.limits.request-series=3", "--store.limits.request-samples=200"] {
        let limited = Stage::start(&prometheus.url(), &[flag]).await;
        let error = limited.select(&request).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::LimitExceeded, "{error}");
        assert!(error.to_string().contains(flag.split('=').next().unwrap()), "{error}");
    }
}

#[tokio::test]
async fn interrupted_connection_is_always_an_error() {
    let (prometheus, _) = with_blocks(Version::Two).await;
    let cut = InterruptingProxy::start(prometheus.addr()).await;
    let stage = Stage::start(&format!("http://{}", cut.addr()), &[]).await;
    let request = SelectRequest::new(all(), vec![Matcher::new(MatchOp::Regex, "__name__", "m|n").unwrap()]);
    let whole = stage.select(&request).await.unwrap();
    assert_eq!(whole.len(), SETS.len());
    let len = cut.response_size(&stage, &request).await;
    assert!(len > 2_000, "{len}");
    for at in (0..len).step_by(97).chain(len - 12..len) {
        cut.after(Some(at));
        let error = stage.select(&request).await.map(|series| series.len()).unwrap_err();
        assert!(matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Corrupt), "cut at {at}: {error}");
    }
    cut.after(None);
    assert_eq!(stage.select(&request).await.unwrap(), whole);
}

#[tokio::test]
async fn killing_prometheus_never_truncates_a_response_silently() {
    let target = ScrapeTarget::start(200).await.unwrap();
    let builder = Prometheus::builder().external_label("cluster", "a").job("linear", [target.addr()]);
    let mut prometheus = builder.start().await.unwrap();
    prometheus.wait_for("farview_linear", 200).await.unwrap();
    let stage = Stage::start(&prometheus.url(), &[]).await;
    let mut errors = 0;
    for round in 0..6u64 {
        let request = SelectRequest::new(TimeRange::ALL, vec![Matcher::equal("job", "linear")]);
        let kill = async {
            tokio::time::sleep(std::time::Duration::from_micros(round * 700)).await;
            prometheus.kill().await.unwrap();
        };
        let (answer, ()) = tokio::join!(stage.select(&request), kill);
        match answer {
            // 200 series of each metric, and those that Prometheus adds for every target.
            Ok(series) => assert!(series.len() >= 405, "a response without error has only {} series", series.len()),
            Err(error) => {
                errors += 1;
                assert!(matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Corrupt), "{error}");
            }
        }
        prometheus.restart().await.unwrap();
        stage.ready().await;
    }
    assert!(errors > 0, "no kill interrupted a response");
}

#[tokio::test]
async fn changed_external_labels_apply_to_every_response() {
    let target = ScrapeTarget::start(3).await.unwrap();
    let builder = Prometheus::builder().external_label("cluster", "a").job("linear", [target.addr()]);
    let mut prometheus = builder.start().await.unwrap();
    prometheus.wait_for("farview_linear", 3).await.unwrap();
    // The interval is so long that only a detected change makes the sidecar read the configuration again.
    let stage = Stage::start(&prometheus.url(), &["--prometheus.get_config_interval=1h"]).await;
    let request = SelectRequest::new(TimeRange::ALL, vec![Matcher::equal("__name__", "farview_linear")]);
    assert_eq!(values(&stage.select(&request).await.unwrap(), "cluster"), ["a"]);
    prometheus.set_external_labels(&[("cluster", "b")]).unwrap();
    prometheus.reload().await.unwrap();
    until("the sidecar uses the new labels", async || match stage.select(&request).await {
        Ok(series) => {
            assert_eq!(values(&series, "cluster"), ["b"]);
            true
        }
        Err(error) => {
            assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
            false
        }
    })
    .await;
    assert_eq!(stage.info().await.label_sets, [Labels::from_pairs([("cluster", "b")])]);
}

/// Returns a file with two rules, followed by `third`.
fn rules(third: &str) -> String {
    let first = "{record: first, expr: vector(1)}";
    let alert = "{alert: On, expr: vector(1), labels: {severity: page}}";
    format!("groups: [{{name: g, rules: [{first}, {alert}{third}]}}]")
}

#[tokio::test]
async fn new_label_with_the_name_of_an_external_label_is_overridden() {
    let builder = Prometheus::builder().external_label("cluster", "a").rules(&rules(""));
    let prometheus = builder.start().await.unwrap();
    prometheus.wait_for("first", 1).await.unwrap();
    // The interval is so long that the sidecar does not refresh the label names by itself.
    let stage = Stage::start(&prometheus.url(), &["--prometheus.get_config_interval=1h"]).await;
    let third = ", {record: third, expr: vector(3), labels: {cluster: own}}";
    std::fs::write(prometheus.dir().join("rules.yml"), rules(third)).unwrap();
    prometheus.reload().await.unwrap();
    prometheus.wait_for("third", 1).await.unwrap();
    let request = SelectRequest::new(TimeRange::ALL, vec![Matcher::equal("__name__", "third")]);
    assert_eq!(values(&stage.select(&request).await.unwrap(), "cluster"), ["a"]);
}

#[tokio::test]
async fn rules_get_the_external_labels_but_active_alerts_do_not() {
    use farview_proto::thanos::rule::Result as Kind;
    use farview_proto::thanos::rules_response::Result as Part;
    let builder = Prometheus::builder().external_label("replica", "a").rules(&rules(""));
    let prometheus = builder.start().await.unwrap();
    prometheus.wait_for("ALERTS", 1).await.unwrap();
    let stage = Stage::start(&prometheus.url(), &[]).await;
    let mut client = farview_proto::thanos::rules_client::RulesClient::new(stage.channel());
    let mut frames = client.rules(farview_proto::thanos::RulesRequest::default()).await.unwrap().into_inner();
    let Some(Part::Group(group)) = frames.message().await.unwrap().unwrap().result else { panic!("no group") };
    let Some(Kind::Alert(alert)) = &group.rules[1].result else { panic!("no alert: {group:?}") };
    let names = |set: &Option<farview_proto::thanos::LabelSet>| {
        set.iter().flat_map(|set| &set.labels).map(|label| label.name.clone()).collect::<Vec<_>>()
    };
    assert_eq!(names(&alert.labels), ["replica", "severity"]);
    assert_eq!(names(&alert.alerts[0].labels), ["alertname", "severity"]);
}

#[tokio::test]
async fn tsdb_statistics_are_returned_if_the_external_labels_match() {
    use farview_proto::thanos::{TsdbStatisticsRequest, status_client::StatusClient};
    let prometheus = Prometheus::builder().external_label("cluster", "a").start().await.unwrap();
    let stage = Stage::start(&prometheus.url(), &[]).await;
    for (matcher, answers) in [
        (None, true),
        (Some(Matcher::equal("cluster", "a")), true),
        (Some(Matcher::equal("cluster", "b")), false),
        (Some(Matcher::equal("tenant_id", "x")), false),
    ] {
        let matchers = farview_storeapi::request::matchers_to_proto(matcher.as_slice());
        let request = TsdbStatisticsRequest { matchers, ..Default::default() };
        let mut frames = StatusClient::new(stage.channel()).tsdb_statistics(request).await.unwrap().into_inner();
        assert_eq!(frames.message().await.unwrap().is_some(), answers, "{matcher:?}");
    }
}

#[tokio::test]
async fn prometheus_started_later_is_found() {
    let port = ports::free().unwrap().port();
    let stage = Stage::start_unready(&format!("http://127.0.0.1:{port}"), &["--prometheus.ready_timeout=100ms"]).await;
    until("the readiness report names the missing Prometheus", async || {
        stage.readiness().1.contains(&port.to_string())
    })
    .await;
    let request = SelectRequest::new(TimeRange::ALL, vec![Matcher::equal("a", "b")]);
    assert_eq!(
        stage.select(&request).await.unwrap_err().kind(),
        ErrorKind::Unavailable,
        "an error instead of an empty response"
    );
    let _prometheus = Prometheus::builder().port(port).external_label("cluster", "a").start().await.unwrap();
    stage.ready().await;
    assert_eq!(stage.select(&request).await.unwrap(), []);
}

#[tokio::test]
async fn prometheus_that_is_back_is_named_until_it_has_scraped() {
    let test = async |version| {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("targets.json");
        let config = format!(
            "global: {{scrape_interval: 200ms, external_labels: {{cluster: a}}}}\n\
             scrape_configs: [{{job_name: j, file_sd_configs: [{{files: [{file:?}], refresh_interval: 1s}}]}}]"
        );
        let mut prometheus = Prometheus::builder().version(version).config(&config).start().await.unwrap();
        let stage = Stage::start(&prometheus.url(), &[]).await;
        let is_named = async |range| {
            let request = SelectRequest::new(range, vec![Matcher::equal("job", "none")]);
            let mut frames = StoreClient::new(stage.channel()).select(&request, &CallOptions::default()).await.unwrap();
            let frame = frames.next().await.map(|frame| frame.unwrap().frame);
            matches!(frame, Some(Frame::Warning(notice)) if notice.text.contains("has not scraped all targets yet"))
        };
        assert!(!is_named(TimeRange::ALL).await, "a new Prometheus has missed nothing");
        let targets = format!(r#"[{{"targets": ["{}"]}}]"#, prometheus.addr());
        std::fs::write(&file, &targets).unwrap();
        prometheus.wait_for("count_over_time(up[1m]) > 2", 1).await.unwrap();
        prometheus.kill().await.unwrap();
        until("the sidecar has noticed it", async || !stage.readiness().0).await;
        std::fs::remove_file(&file).unwrap();
        prometheus.restart().await.unwrap();
        stage.ready().await;
        until("the response names it", async || is_named(TimeRange::ALL).await).await;
        assert!(stage.info().await.notices.concat().contains("has not scraped"));
        assert!(!is_named(TimeRange::new(0, 1_000)).await, "old data are complete");
        std::fs::write(&file, &targets).unwrap();
        until("it has scraped", async || !is_named(TimeRange::ALL).await).await;
    };
    futures::future::join_all(Version::ALL.map(test)).await;
}

#[tokio::test]
async fn requests_to_a_frozen_prometheus_fail_quickly() {
    let prometheus = Prometheus::builder().external_label("cluster", "a").start().await.unwrap();
    let stage = Stage::start(&prometheus.url(), &[]).await;
    prometheus.freeze().await.unwrap();
    let request = SelectRequest::new(TimeRange::ALL, vec![Matcher::equal("a", "b")]);
    let error = stage.select(&request).await.unwrap_err();
    assert!(error.kind() == ErrorKind::Unavailable && error.message.contains("has stopped responding"), "{error:?}");
}

#[tokio::test]
async fn sidecar_waits_until_prometheus_has_external_labels() {
    let mut prometheus = Prometheus::builder().start().await.unwrap();
    let stage = Stage::start_unready(&prometheus.url(), &["--prometheus.get_config_interval=1s"]).await;
    until("the readiness report has the reason", async || stage.readiness().1.contains("no external labels")).await;
    let request = SelectRequest::new(TimeRange::ALL, vec![Matcher::equal("a", "b")]);
    assert_eq!(stage.select(&request).await.unwrap_err().kind(), ErrorKind::Unavailable);
    prometheus.set_external_labels(&[("cluster", "a")]).unwrap();
    prometheus.reload().await.unwrap();
    stage.ready().await;
    assert_eq!(stage.select(&request).await.unwrap(), []);
    prometheus.kill().await.unwrap();
    until("the sidecar is not ready", async || !stage.readiness().0).await;
}

#[tokio::test]
async fn sidecars_with_equal_external_labels_are_reported_until_it_is_fixed() {
    let mut builder = Vec::new();
    for _ in 0..2 {
        builder.push(Prometheus::builder().external_label("cluster", "a").start().await.unwrap());
    }
    let dns = farview_testkit::dns::DnsServer::start().await.unwrap();
    dns.set_ttl(1);
    let server = format!("--farview.dns-server={}", dns.addr());
    // Both use the same port, as behind a headless service.
    let port = ports::common(&[[127, 0, 0, 2].into(), [127, 0, 0, 3].into()]).unwrap();
    let service = format!("--farview.sidecar-service=dns+sidecars.mon.svc.:{port}");
    let mut stages = Vec::new();
    for (i, prometheus) in builder.iter().enumerate() {
        let address = format!("127.0.0.{}:{port}", i + 2);
        let flags = [service.as_str(), &server, "--prometheus.get_config_interval=1s"];
        stages.push(Stage::start_at(&address, &prometheus.url(), &flags).await);
        stages[i].ready().await;
    }
    dns.set_a("sidecars.mon.svc.", [[127, 0, 0, 2].into(), [127, 0, 0, 3].into()]);
    for stage in &stages {
        until("the duplicate is reported", async || {
            let notices = stage.info().await.notices;
            notices.iter().any(|notice| notice.contains("same external labels")) && stage.notes().contains("127.0.0.")
        })
        .await;
    }
    builder[1].set_external_labels(&[("cluster", "b")]).unwrap();
    builder[1].reload().await.unwrap();
    for stage in &stages {
        until("the report is withdrawn", async || stage.info().await.notices.is_empty() && stage.notes().is_empty())
            .await;
    }
}

#[tokio::test]
async fn samples_in_memory_are_uploaded_on_shutdown_if_enabled() {
    for (version, wanted) in [(Version::Two, true), (Version::Three, true), (Version::Two, false)] {
        let port = ports::free().unwrap();
        let prometheus = Prometheus::builder().version(version).port(port.port()).job("self", [port]);
        let prometheus = prometheus.external_label("cluster", "east").arg("--web.enable-admin-api");
        let prometheus =
            prometheus.arg("--storage.tsdb.min-block-duration=2h").arg("--storage.tsdb.max-block-duration=2h");
        let prometheus = prometheus.start().await.unwrap();
        prometheus.wait_for("count_over_time(up[1m]) > 2", 1).await.unwrap();
        let bucket = tempfile::tempdir().unwrap();
        let objstore =
            format!("--objstore.config={{type: FILESYSTEM, config: {{directory: {}}}}}", bucket.path().display());
        let data = prometheus.dir().join("data");
        let folder = format!("--tsdb.path={}", data.display());
        let flush = if wanted { "--shipper.flush-on-shutdown" } else { "--no-shipper.flush-on-shutdown" };
        let sidecar = Stage::start(&prometheus.url(), &[&objstore, &folder, flush]).await;
        sidecar.stop().await;
        let blocks: Vec<_> = std::fs::read_dir(bucket.path()).unwrap().map(|entry| entry.unwrap().path()).collect();
        assert_eq!(blocks.len(), usize::from(wanted), "{version:?} {blocks:?}");
        for block in blocks {
            let meta = std::fs::read_to_string(block.join("meta.json")).unwrap();
            let meta: serde_json::Value = serde_json::from_str(&meta).unwrap();
            assert_eq!(meta["thanos"]["labels"], serde_json::json!({"cluster": "east"}), "{meta}");
            assert!(meta["stats"]["numSamples"].as_u64().unwrap() > 100, "{meta}");
            assert!(std::fs::read_dir(data.join("snapshots")).unwrap().next().is_none(), "the snapshot is removed");
        }
    }
}

#[tokio::test]
async fn rejected_configuration_is_retried_while_the_last_valid_one_stays() {
    for version in Version::ALL {
        let prometheus = Prometheus::builder().version(version).external_label("cluster", "a").start().await.unwrap();
        let folder = tempfile::tempdir().unwrap();
        let template = folder.path().join("prometheus.yml");
        let write = |cluster: &str| {
            std::fs::write(&template, format!("global: {{external_labels: {{cluster: {cluster}}}}}\n")).unwrap();
        };
        write("b");
        let from = format!("--reloader.config-file={}", template.display());
        let to = format!("--reloader.config-envsubst-file={}", prometheus.config_file().display());
        let flags = [from.as_str(), &to, "--reloader.watch-interval=200ms", "--reloader.retry-interval=200ms"];
        let sidecar = Stage::start(&prometheus.url(), &flags).await;
        let runs = async |cluster: &str| {
            let config = prometheus.api("/api/v1/status/config").await.unwrap();
            config["yaml"].as_str().unwrap().contains(&format!("cluster: {cluster}"))
        };
        let reloaded = async |worked: u8| {
            let text = reqwest::get(format!("{}/metrics", prometheus.url())).await.unwrap().text().await.unwrap();
            text.contains(&format!("\nprometheus_config_last_reload_successful {worked}\n"))
        };
        until("the first configuration is loaded", async || runs("b").await).await;
        std::fs::write(&template, "global: {external_labels: {cluster: x}}\nscrape_configs: [{no_such_key: 1}]\n")
            .unwrap();
        until("Prometheus has rejected the invalid configuration", async || reloaded(0).await).await;
        assert!(runs("b").await, "the last valid configuration stays in use");
        write("b");
        until("the previous configuration is loaded again", async || reloaded(1).await).await;
        write("c");
        until("the corrected configuration is loaded", async || runs("c").await && reloaded(1).await).await;
        sidecar.stop().await;
    }
}

#[tokio::test]
async fn prometheus_can_be_reloaded_by_signal() {
    let name = format!("prom-{}", std::process::id());
    let builder = Prometheus::builder().process_name(&name).external_label("cluster", "a");
    let prometheus = builder.start().await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let rules = folder.path().join("a.yml");
    let flags = [
        format!("--reloader.rule-dir={}", folder.path().display()),
        format!("--reloader.process-name={name}"),
        "--reloader.method=signal".to_owned(),
        "--reloader.watch-interval=200ms".to_owned(),
    ];
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let _sidecar = Stage::start(&prometheus.url(), &flags).await;
    // The API has this time only in whole seconds, so it can miss a reload.
    let loaded = async || {
        let text = reqwest::get(format!("{}/metrics", prometheus.url())).await.unwrap().text().await.unwrap();
        let mut lines = text.lines();
        lines
            .find(|line| line.starts_with("prometheus_config_last_reload_success_timestamp_seconds "))
            .unwrap()
            .to_owned()
    };
    let before = loaded().await;
    std::fs::write(rules, "groups: []").unwrap();
    until("Prometheus has reloaded its configuration", async || loaded().await != before).await;
}
