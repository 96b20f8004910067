//! Tests blocks of Prometheus 3.14 with start timestamps (`shared/golden/chunk-encodings` next to the checkout). `farview promql`, a query
//! service over a store, and another query service above it must return the same as the engine over the samples that Prometheus lists for
//! these blocks.

use crate::listed;
use farview_block::{BlockMeta, Source, describe};
use farview_integration::{Farview, binary};
use farview_model::Labels;
use farview_promql::answer_json::push_value;
use farview_promql::engine::{Engine, EngineOptions, QueryContext};
use farview_promql::memory::MemoryStorage;
use farview_testkit::ports::free;
use serde_json::Value;
use std::path::Path;

/// Time range of the three blocks of two hours, in seconds.
const START: i64 = 1_796_774_400;
const END: i64 = START + 3 * 7_200;
const FEATURES: &str = "use-start-timestamps,promql-experimental-functions";

/// Instant queries at the end of the blocks: all raw samples, and functions over them.
const INSTANT: [&str; 3] = ["{__name__=~\".+\"}[6h]", "count_over_time(demo_requests_total[6h])", "changes(edge[6h])"];

/// Range queries over all blocks. The step differs from all scrape intervals.
const RANGE: [&str; 9] = [
    "{__name__=~\".+\"}",
    "start_timestamp(demo_requests_total)",
    "timestamp(edge)",
    "rate(demo_requests_total[5m])",
    "increase(edge[3m])",
    "resets({__name__=\"edge\"}[10m])",
    "irate(demo_requests_total[2m])",
    "histogram_quantile(0.9, rate(demo_latency_seconds[5m]))",
    "histogram_count(rate(demo_latency_seconds_float[5m]))",
];
const STEP: &str = "37";

/// Copies the recorded blocks into a bucket, with the same external labels.
fn bucket(into: &Path) -> Vec<String> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(listed::folder().join("blocks")).unwrap() {
        let from = entry.unwrap().path();
        let name = from.file_name().unwrap().to_str().unwrap().to_owned();
        let folder = into.join(&name);
        std::fs::create_dir_all(folder.join("chunks")).unwrap();
        for file in ["index", "chunks/000001"] {
            std::fs::write(folder.join(file), std::fs::read(from.join(file)).unwrap()).unwrap();
        }
        let old = BlockMeta::read(&from).unwrap();
        let labels = Labels::from_pairs([("src", "x")]);
        let source = Source(Source::SIDECAR.to_owned());
        let files = describe(&folder, false).unwrap();
        let meta = BlockMeta::new(old.ulid, old.range(), old.stats, &labels, source, files);
        std::fs::write(folder.join("meta.json"), meta.to_json()).unwrap();
        names.push(name);
    }
    assert_eq!(names.len(), 3);
    names
}

/// Returns the samples that Prometheus lists.
fn storage() -> MemoryStorage {
    let mut storage = MemoryStorage::default();
    for chunk in listed::chunks() {
        let labels = chunk.labels.into_iter().chain([("src".to_owned(), "x".to_owned())]);
        storage.add(Labels::from_pairs(labels), chunk.samples);
    }
    storage
}

/// Returns the series of a result, sorted by labels.
fn result(data: &Value) -> Vec<String> {
    let mut series: Vec<String> = data["result"].as_array().unwrap().iter().map(Value::to_string).collect();
    series.sort();
    series
}

/// Returns the engine's result over the listed samples.
fn wanted(engine: &Engine, storage: &MemoryStorage, query: &str, is_range: bool) -> Vec<String> {
    let cx = QueryContext::default();
    let answer = match is_range {
        true => engine.range(&cx, storage, query, START * 1_000, END * 1_000, STEP.parse::<i64>().unwrap() * 1_000),
        false => engine.instant(&cx, storage, query, END * 1_000),
    };
    let mut json = "{".to_owned();
    push_value(&mut json, &answer.unwrap().value);
    result(&serde_json::from_str(&(json + "}")).unwrap())
}

fn compare(place: &str, query: &str, wanted: &[String], got: &[String]) {
    assert_eq!(got.len(), wanted.len(), "{place}: series of {query}");
    let different = got.iter().zip(wanted).find(|(got, wanted)| got != wanted);
    if let Some((got, wanted)) = different {
        let at = got.bytes().zip(wanted.bytes()).position(|(a, b)| a != b).unwrap_or(0);
        let near = |text: &str| text.chars().skip(at.saturating_sub(150)).take(300).collect::<String>();
        panic!("{place}: {query}\n   got {}\nwanted {}\n of {:.200}", near(got), near(wanted), wanted);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ../shared/golden"]
async fn blocks_with_start_timestamps_give_the_results_for_the_listed_samples() {
    let dir = tempfile::tempdir().unwrap();
    let blocks = dir.path().join("bucket");
    let names = bucket(&blocks);
    let binary = binary().unwrap();

    let start = |name: &str, service: &str, args: &[String]| {
        let addresses = (free().unwrap(), free().unwrap());
        Farview::start(&binary, dir.path(), name, service, addresses, args).unwrap()
    };
    let objects = format!("--objstore.config=type: FILESYSTEM\nconfig: {{directory: {}}}\n", blocks.display());
    let mut store = start("store", "store", &[objects, format!("--data-dir={}", dir.path().join("data").display())]);
    store.ready().await.unwrap();
    let features = format!("--enable-feature={FEATURES}");
    let mut query = start("query", "query", &[format!("--endpoint={}", store.grpc), features.clone()]);
    query.ready().await.unwrap();
    let mut above = start("above", "query", &[format!("--endpoint={}", query.grpc), features]);
    above.ready().await.unwrap();

    let mut options = EngineOptions::default();
    FEATURES.split(',').for_each(|feature| options.enable(feature).unwrap());
    let engine = Engine::new(options).unwrap();
    let storage = storage();
    let from = START.to_string();
    let to = END.to_string();
    let queries = INSTANT.map(|query| (query, false)).into_iter().chain(RANGE.map(|query| (query, true)));
    for (text, is_range) in queries {
        let wanted = wanted(&engine, &storage, text, is_range);
        assert!(!wanted.is_empty(), "{text}");
        let (path, times) = match is_range {
            true => ("/api/v1/query_range", vec![("start", &from[..]), ("end", &to), ("step", STEP)]),
            false => ("/api/v1/query", vec![("time", &to[..])]),
        };
        for service in [&query, &above] {
            let params = [&[("query", text)], &times[..]].concat();
            let answer = service.get(path, &params).await.unwrap();
            assert!(answer.status == 200 && answer.is_complete(), "{text}: {:.1000}", answer.json.to_string());
            compare(service.name(), text, &wanted, &result(&answer.json["data"]));
        }
        let mut command = tokio::process::Command::new(&binary);
        command.args(["promql", "query", text, "--output=json", "--enable-feature", FEATURES]);
        command.args(names.iter().map(|name| format!("--block={}", blocks.join(name).display())));
        command.args(times.iter().map(|(name, value)| format!("--{name}={value}")));
        let out = command.output().await.unwrap();
        let printed = String::from_utf8_lossy(&out.stdout);
        assert!(out.status.success(), "{text}: {printed}");
        let answer: Value = serde_json::from_str(&printed).unwrap();
        compare("farview promql", text, &wanted, &result(&answer["data"]));
    }
}
