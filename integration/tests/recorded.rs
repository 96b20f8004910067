//! Runs recorded range queries (`shared/golden` next to the checkout) on a store and a query service, at every resolution. The expected
//! results are those of Thanos over the same blocks. With `--deduplication.func=penalty`, the results are equal for replicas as well. The
//! default fills gaps of the first replica and then returns to it, while Thanos stays with the second one, so there the results are only
//! similar.

use farview_integration::{Farview, binary};
use farview_testkit::ports::free;
use farview_testkit::{corrected, golden, raw_answer};
use serde_json::Value;
use std::collections::BTreeMap;

type Matrix = BTreeMap<String, Vec<(String, f64)>>;

/// Returns samples by labels.
fn matrix(answer: &Value) -> Matrix {
    let series = answer["data"]["result"].as_array().unwrap().iter().map(|series| {
        let labels: BTreeMap<&String, &Value> = series["metric"].as_object().unwrap().iter().collect();
        let values = series["values"].as_array().unwrap().iter();
        let values = values.map(|pair| (pair[0].to_string(), pair[1].as_str().unwrap().parse().unwrap()));
        (format!("{labels:?}"), values.collect())
    });
    series.collect()
}

/// Returns the first difference between two results, ignoring the first `skipped` steps of each series.
fn difference(wanted: &Matrix, got: &Matrix, skipped: usize) -> Option<String> {
    if wanted.keys().ne(got.keys()) {
        return Some(format!("{} series, expected {}", got.len(), wanted.len()));
    }
    let near = |a: f64, b: f64| a == b || (a - b).abs() <= 1e-8 * a.abs().max(b.abs()) || a.is_nan() && b.is_nan();
    wanted.iter().find_map(|(labels, wanted)| {
        let got = &got[labels];
        if wanted.len() != got.len() {
            return Some(format!("{labels}: {} steps, expected {}", got.len(), wanted.len()));
        }
        let pairs = wanted.iter().zip(got).skip(skipped);
        let different = pairs.into_iter().find(|(a, b)| a.0 != b.0 || !near(a.1, b.1));
        different.map(|(a, b)| format!("{labels}: {b:?}, expected {a:?}"))
    })
}

/// Returns how many steps a result has in common with the recorded one, how many of them are right, and how many are missing. A step is
/// right if it differs by less than 2 % from the recorded one. With `steady`, the median of the recorded steps is the true value, which is
/// right as well.
fn similarity(wanted: &Matrix, got: &Matrix, steady: bool) -> (usize, usize, usize) {
    let mut common = 0;
    let mut near = 0;
    let mut missing = 0;
    for (labels, wanted) in wanted {
        let mut sorted: Vec<f64> = wanted.iter().map(|(_, value)| *value).collect();
        sorted.sort_by(f64::total_cmp);
        let truth = sorted.get(sorted.len() / 2).copied().filter(|_| steady);
        let got: BTreeMap<&String, f64> = got.get(labels).into_iter().flatten().map(|(t, value)| (t, *value)).collect();
        for (t, value) in wanted {
            let Some(other) = got.get(t) else {
                missing += 1;
                continue;
            };
            common += 1;
            let is_near = |value: f64| (value - other).abs() <= 0.02 * value.abs().max(other.abs());
            near += usize::from(value.is_nan() || is_near(*value) || truth.is_some_and(is_near));
        }
    }
    (common, near, missing)
}

/// Returns the entry for the same query as `entry`, in the resolution that Farview chooses. Thanos chooses by the step alone.
async fn in_chosen_resolution<'a>(
    query: &Farview,
    pairs: &[(&str, &str)],
    entry: &Value,
    recorded: &'a [Value],
) -> &'a Value {
    let explanation = query.get("/api/v1/query_range_explain", pairs).await.unwrap().json.to_string();
    let chosen = explanation.split_once("[resolution] ").unwrap().1.split([',', '"']).next().unwrap();
    let mut params = entry["params"].clone();
    params["max_source_resolution"] = chosen.replace("raw", "0s").into();
    recorded.iter().find(|other| other["params"] == params).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ../shared/golden"]
async fn recorded_range_queries_have_the_results_of_thanos() {
    let golden = golden();
    let binary = binary().unwrap();
    let mut compared = 0;
    let mut differ = Vec::new();
    for world in ["plain", "dedup"] {
        let dir = tempfile::tempdir().unwrap();
        let bucket = golden.join(world).join("bucket");
        let args = [
            format!("--objstore.config=type: FILESYSTEM\nconfig: {{directory: {}}}\n", bucket.display()),
            format!("--data-dir={}", dir.path().join("data").display()),
        ];
        let addresses = (free().unwrap(), free().unwrap());
        let mut store = Farview::start(&binary, dir.path(), "store", "store", addresses, &args).unwrap();
        store.ready().await.unwrap();
        let mut args = vec![format!("--endpoint={}", store.grpc), "--query.replica-label=replica".to_owned()];
        let addresses = (free().unwrap(), free().unwrap());
        let mut default = Farview::start(&binary, dir.path(), "default", "query", addresses, &args).unwrap();
        default.ready().await.unwrap();
        args.push("--deduplication.func=penalty".to_owned());
        let addresses = (free().unwrap(), free().unwrap());
        let mut query = Farview::start(&binary, dir.path(), "query", "query", addresses, &args).unwrap();
        query.ready().await.unwrap();
        // In both worlds, chunks of five-minute windows end between 11:29 and 11:34.
        for (service, expression) in
            [(&query, "node_load1"), (&default, "node_load1"), (&default, "max_over_time(node_load1[5m])")]
        {
            let range = [("start", "1767266400"), ("end", "1767268800"), ("step", "20")];
            let params =
                [&[("query", expression), ("max_source_resolution", "5m"), ("dedup", "false")], &range[..]].concat();
            let answer = service.get("/api/v1/query_range", &params).await.unwrap();
            let steps: Vec<usize> = matrix(&answer.json).into_values().map(|values| values.len()).collect();
            assert!(!steps.is_empty() && steps.iter().all(|steps| *steps == 121), "{world} {expression}: {steps:?}");
        }
        let file = golden.join(world).join("query_range.json.gz");
        let recorded: Vec<Value> =
            serde_json::from_reader(flate2::read::GzDecoder::new(std::fs::File::open(file).unwrap())).unwrap();
        for entry in &recorded {
            let params: Vec<(&str, String)> = entry["params"]
                .as_object()
                .unwrap()
                .iter()
                .map(|(name, value)| (name.as_str(), value.as_str().map_or_else(|| value.to_string(), str::to_owned)))
                .collect();
            let of = |name: &str| params.iter().find(|(key, _)| *key == name).map_or("", |(_, value)| value.as_str());
            let pairs: Vec<(&str, &str)> = params.iter().map(|(name, value)| (*name, value.as_str())).collect();
            let entry = match of("max_source_resolution") {
                "auto" => in_chosen_resolution(&default, &pairs, entry, &recorded).await,
                _ => entry,
            };
            let raw = entry["params"]["max_source_resolution"] == "0s";
            // Thanos adjusts counters at the first sample of a pair, so that the first step of a rate is too low.
            let skipped = usize::from(of("query").contains("rate(") && raw && of("dedup") == "true");
            let answer = query.get("/api/v1/query_range", &pairs).await.unwrap();
            assert!(
                answer.status == 200 && answer.is_complete(),
                "{pairs:?}: {} {:?}",
                answer.status,
                answer.warnings()
            );
            // Thanos counts no resets. Farview's store returns raw data for this function at every resolution.
            if of("query").starts_with("resets") {
                let exact: Vec<_> =
                    pairs.iter().copied().filter(|(name, _)| *name != "max_source_resolution").collect();
                let exact = query.get("/api/v1/query_range", &exact).await.unwrap();
                assert!(matrix(&exact.json) == matrix(&answer.json) && answer.warnings().is_empty(), "{pairs:?}");
                continue;
            }
            compared += 1;
            let from_raw = matrix(raw_answer(&recorded, entry).unwrap());
            let wanted = corrected(matrix(&entry["answer"]), &from_raw, &matrix(&answer.json));
            if let Some(difference) = difference(&wanted, &matrix(&answer.json), skipped) {
                differ.push(format!("{world} {pairs:?}: {difference}"));
            }
            let answer = default.get("/api/v1/query_range", &pairs).await.unwrap();
            assert!(answer.status == 200 && answer.is_complete(), "{pairs:?}: {:?}", answer.warnings());
            let got = matrix(&answer.json);
            if of("dedup") == "false" {
                if let Some(difference) = difference(&wanted, &got, skipped) {
                    differ.push(format!("default, {world} {pairs:?}: {difference}"));
                }
                continue;
            }
            // Counters grow at a constant rate, and scrapes are regular. Thanos' results are sometimes too low where a replica has a gap.
            let steady = ["rate(", "count_over_time("].iter().any(|function| of("query").contains(function));
            let (common, near, missing) = similarity(&wanted, &got, steady);
            // The remaining steps are gauges whose samples are 7 s earlier or later, and rates where the last sample of the first replica
            // is 1.1 to 1.5 intervals old. These are up to 10 % too low, as with a single Prometheus that misses a scrape.
            if missing > 0 || near * 100 < common * 95 {
                differ.push(format!("default, {world} {pairs:?}: {near} of {common} are right, {missing} are missing"));
            }
        }
    }
    println!("{compared} results compared");
    assert!(compared >= 288 && differ.is_empty(), "{} of {compared} differ:\n{}", differ.len(), differ.join("\n"));
}
