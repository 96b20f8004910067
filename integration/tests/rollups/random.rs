//! Asks random aggregations. Exactly those that the manual lists must use roll-ups, and all others must get the answers of raw data.

use super::*;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

const QUERIES: usize = 200;
/// Bounds for results that are those of five minutes instead of one time or a shorter range.
const ANY: [f64; 2] = [f64::MAX; 2];
const AGGREGATIONS: [&str; 10] = ["sum", "sum", "sum", "count", "avg", "group", "min", "max", "stddev", "stdvar"];
/// An empty name stands for the selector itself.
const FUNCTIONS: [&str; 13] = [
    "",
    "",
    "",
    "rate",
    "increase",
    "irate",
    "delta",
    "resets",
    "min_over_time",
    "max_over_time",
    "avg_over_time",
    "sum_over_time",
    "last_over_time",
];
/// Each metric has its detail labels, and a label that roll-ups keep.
const METRICS: [(&str, &str, &str); 3] = [
    ("istio_requests_total", "instance, pod", "destination_workload"),
    ("container_cpu_usage_seconds_total", "id, instance, name, pod", "namespace"),
    ("container_memory_working_set_bytes", "id, instance, name, pod", "namespace"),
];

/// Returns a query, and the bounds of its error if it is eligible for roll-ups.
fn query(rng: &mut StdRng) -> (String, Option<[f64; 2]>) {
    let aggregation = *AGGREGATIONS.choose(rng).unwrap();
    let function = *FUNCTIONS.choose(rng).unwrap();
    let is_rate = matches!(function, "rate" | "irate" | "increase");
    let (metric, details, kept) = *METRICS[..if is_rate { 2 } else { 3 }].choose(rng).unwrap();
    // Each part is a text, and whether it allows roll-ups.
    let mut choose = |good: &[String], bad: &[String]| {
        let is_good = rng.random_bool(0.85);
        (if is_good { good } else { bad }.choose(rng).unwrap().clone(), is_good)
    };
    let grouping = choose(
        &[String::new(), format!("by ({kept})"), "by (cluster)".into(), format!("without ({details})")],
        &["by (pod)".into(), format!("by ({kept}, instance)"), "without (pod)".into(), format!("without ({kept})")],
    );
    let matchers = choose(
        &[String::new(), format!("{kept}!=''"), "cluster='east'".into(), "absent!='x'".into(), "instance!=''".into()],
        &["pod=~'.*[a-m]'".into(), "instance!='a'".into(), "replica='1'".into()],
    );
    let range = match function {
        "" => (String::new(), true),
        _ => choose(&["[1h]".into(), "[3h]".into()], &["[5m]".into(), "[9m]".into()]),
    };
    let offset = *["", "", " offset 30m", " offset 1h"].choose(rng).unwrap();
    let selector = format!("{metric}{{{}}}{}{offset}", matchers.0, range.0);
    // Arithmetic within the aggregation applies to each series.
    let is_direct = rng.random_bool(0.9);
    let text = format!("{aggregation} {} ({function}({selector}){})", grouping.0, if is_direct { "" } else { " > 0" });
    let bounds = match (aggregation, function) {
        ("sum", _) if is_rate && (function == "irate" || !range.1) => Some(ANY),
        ("sum", "rate" | "increase") => Some([0.003, 0.05]),
        ("sum" | "count" | "avg" | "group", "") | ("min", "min_over_time") | ("max", "max_over_time") => Some(EXACT),
        ("min" | "max", "") => Some(ANY),
        _ => None,
    };
    (text, bounds.filter(|_| is_direct && grouping.1 && matchers.1 && (range.1 || is_rate)))
}

#[tokio::test(flavor = "multi_thread")]
async fn random_queries_use_roll_ups_only_if_they_are_eligible() {
    let site = Site::new();
    let day = TimeRange::new(START, START + 16 * HOUR - 1);
    (0..2).for_each(|replica| drop(site.upload(&MESH, replica, day)));
    site.compact(&["--downsampling.disable"]).await;
    let [_store, service] = site.serve(&[]).await;
    let mut rng = StdRng::seed_from_u64(farview_testkit::seed());
    let mut eligible = 0;
    for _ in 0..QUERIES {
        let (text, bounds) = query(&mut rng);
        let found = ask(&service, &text, day.maxt, "5m").await;
        let raw = ask(&service, &text, day.maxt, "0s").await;
        assert!(found.is_complete() && !uses_rollups(&raw), "{text}: {found:?}");
        assert_eq!(uses_rollups(&found), bounds.is_some(), "{text}");
        let found = points(&found);
        let raw = points(&raw);
        match bounds {
            Some(ANY) => assert!(found.keys().eq(raw.keys()), "{text}"),
            Some(bounds) => assert_close(&text, &found, &raw, bounds),
            None if raw.is_empty() => assert!(found.is_empty(), "{text}"),
            None => assert_close(&text, &found, &raw, [1e-9; 2]),
        }
        eligible += usize::from(bounds.is_some());
    }
    assert!(eligible > 0);
}
