//! Tests that answers with leaves equal those without: values, warnings, completeness, statistics and errors.

mod disk;
mod fleet;
mod head;
mod pair;
mod regions;
mod replicas;
mod stage;
mod timeline;
mod unread;

use farview_integration::blocks;
use farview_integration::differential::Question;
use farview_integration::panels::PANELS;
use farview_model::{Labels, Series, TimeRange};
use farview_testkit::poll;
use farview_workload::{DAY, REQUESTS};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use stage::{MINUTE, START, Stage, ask, graph};
use std::collections::BTreeSet;

const EAST_A: (&str, &str) = ("east", "a");
const EAST_B: (&str, &str) = ("east", "b");
const WEST: (&str, &str) = ("west", "a");

fn rates() -> Question {
    graph("sum by (job) (rate(requests_total[5m]))", 0..120)
}

#[tokio::test]
async fn a_store_with_all_data_evaluates_all_steps() {
    let stage = Stage::new();
    let [a, b, west] = [(1, EAST_A), (2, EAST_B), (3, WEST)].map(|(seed, labels)| stage.block(seed, labels, 0..120));
    let store = stage.store(&[&a, &b, &west], &[]).await;
    let twins = stage.twins(&[&store], &[]).await;
    twins.expect_plan(&rates(), &[(120, &[&store])]).await;
    twins.same_at_random(1).await;
    assert_eq!(twins.without.metric("farview_query_leaf_answers_total", "").await.unwrap(), 0.0);
}

#[tokio::test]
async fn steps_are_divided_between_an_early_and_a_late_store() {
    let stage = Stage::new();
    let early = stage.store(&[&stage.block(1, EAST_A, 0..60), &stage.block(2, EAST_B, 0..60)], &[]).await;
    let late = stage.store(&[&stage.block(1, EAST_A, 60..120), &stage.block(2, EAST_B, 60..120)], &[]).await;
    let twins = stage.twins(&[&early, &late], &["--enable-feature=promql-extended-range-selectors"]).await;
    twins.expect_plan(&rates(), &[(55, &[&early]), (15, &[]), (50, &[&late])]).await;
    for text in [
        "sum(level - level @ start())",
        "1 + sum(rate(level[5m:1m]))",
        "sum(increase(requests_total[5m] anchored))",
        "sum(rate(requests_total[5m] smoothed))",
        "sum(gappy smoothed)",
        "sum(level * end() / range())",
        "max_over_time(sum(level)[10m:1m])",
    ] {
        let before = twins.counts().await.0;
        assert_eq!(twins.same(&graph(text, 3..120), &[]).await.status, 200);
        assert!(twins.counts().await.0 > before, "{text}");
    }
    twins.same_at_random(3).await;
}

#[tokio::test]
async fn a_store_evaluates_uploaded_blocks_and_sidecars_the_rest() {
    let stage = Stage::new();
    let [east_old, east_new] = [0..60, 60..120].map(|minutes| stage.block(1, EAST_A, minutes));
    let [west_old, west_new] = [0..40, 40..120].map(|minutes| stage.block(2, WEST, minutes));
    let store = stage.store(&[&east_old, &west_old], &[]).await;
    let (east, _east) = stage.sidecar(EAST_A, &[&east_old, &east_new], "").await;
    let (west, _west) = stage.sidecar(WEST, &[&west_old, &west_new], "").await;
    let twins = stage.twins(&[&store, &east, &west], &[]).await;
    twins
        .expect_plan(&rates(), &[(35, &[&store]), (15, &[]), (5, &[&store, &west]), (15, &[]), (50, &[&east, &west])])
        .await;
    twins.same_at_random(5).await;
}

#[tokio::test]
async fn a_store_does_not_stand_in_for_samples_that_it_may_lack() {
    let stage = Stage::new();
    let [first, second, third] = [0..30, 30..60, 60..120].map(|minutes| stage.block(1, EAST_A, minutes));
    let late_samples = "storage: {tsdb: {out_of_order_time_window: 10m}}";
    let (sidecar, _prometheus) = stage.sidecar(EAST_A, &[&first, &second, &third], late_samples).await;
    // The store has another block for the time of the second one.
    let store = stage.store(&[&first, &stage.block(2, EAST_A, 30..60), &third], &[]).await;
    let twins = stage.twins(&[&store, &sidecar], &[]).await;
    twins.expect_plan(&rates(), &[(45, &[&store]), (75, &[])]).await;
    twins.same(&graph("sum(level)", 0..30), &[]).await;
    assert_eq!(twins.counts().await, (1, 0));
    twins.same(&rates(), &[]).await;
    assert_eq!(twins.counts().await, (1, 1));
}

#[tokio::test]
async fn series_that_a_store_has_not_announced_are_not_counted_twice() {
    let stage = Stage::new();
    let bucket = stage.bucket(&[&stage.block(1, EAST_A, 0..120)]);
    let west = stage.block(2, WEST, 0..120);
    let store = stage.store_of(&bucket, &["--sync-block-duration=1s"]).await;
    let other = stage.store(&[&west], &[]).await;
    let twins = stage.twins(&[&store, &other], &["--farview.probe-interval=1h"]).await;
    let name = west.file_name().unwrap();
    std::fs::rename(stage.bucket(&[&west]).join(name), bucket.join(name)).unwrap();
    let loaded = poll("the second block", async || match store.metric("thanos_bucket_store_blocks_loaded", "").await {
        Ok(2.0) => Ok(()),
        other => Err(format!("{other:?}")),
    });
    loaded.await.unwrap();
    twins.same(&rates(), &[]).await;
    // The store of the other cluster keeps its part.
    assert_eq!(twins.counts().await, (1, 1));
}

#[tokio::test]
async fn limits_and_tenants_apply_as_without_leaves() {
    let stage = Stage::new();
    let east = stage.store(&[&stage.block(1, EAST_A, 0..120)], &["--store.limits.request-series=8"]).await;
    let west = stage.store(&[&stage.block(2, WEST, 0..120)], &[]).await;
    let twins = stage.twins(&[&east, &west], &["--query.max-series=10", "--query.max-samples=500"]).await;
    for (text, limit) in [
        // Each store has six of these series.
        ("sum(level)", "--query.max-series"),
        ("sum(requests_total{cluster='west'})", "--query.max-series"),
        ("sum(requests_total{cluster='east'})", "--store.limits.request-series"),
        ("quantile(0.5, level{cluster='west'})", "--query.max-samples"),
    ] {
        let answer = twins.same(&graph(text, 0..120), &[]).await;
        assert!(answer.json.to_string().contains(limit), "{text}: {answer:?}");
    }
    assert_eq!(twins.same(&graph("sum by (instance) (level{job='db'})", 0..120), &[]).await.status, 200);

    let flags = ["--query.enforce-tenancy", "--query.tenant-label-name=job", "--query.default-tenant-id=db"];
    let twins = stage.twins(&[&east, &west], &flags).await;
    let answer = twins.same(&graph("count by (job) (level)", 0..120), &[]).await;
    let jobs: Vec<_> =
        answer.json["data"]["result"].as_array().unwrap().iter().map(|one| &one["metric"]["job"]).collect();
    assert_eq!(jobs, ["db"]);
    twins.same(&graph("count(level)", 0..120), &[("storeMatch[]", &format!("{{__address__='{}'}}", west.grpc))]).await;
    assert_eq!(twins.counts().await, (3, 0));
}

#[tokio::test]
async fn other_endpoints_get_requests_for_series() {
    let stage = Stage::new();
    let early = stage.store(&[&stage.block(1, EAST_A, 0..60)], &["--store.leaf.max-concurrency=0"]).await;
    let late = stage.store(&[&stage.block(1, EAST_A, 60..120)], &[]).await;
    let twins = stage.twins(&[&early, &late], &[]).await;
    twins.expect_plan(&rates(), &[(70, &[]), (50, &[&late])]).await;
    assert_eq!(twins.explained(&rates()).await[0]["reason"], format!("{} is not a leaf", early.grpc));
    twins.same(&rates(), &[]).await;
    assert_eq!(twins.counts().await, (1, 0));
}

#[tokio::test]
async fn damaged_frozen_and_lost_leaves_are_reported() {
    let stage = Stage::new();
    let east = stage.block(1, EAST_A, 0..120);
    let west = stage.block(2, WEST, 0..120);
    let healthy = stage.store(&[&east], &[]).await;
    let expected = stage.twins(&[&healthy], &[]).await.same(&rates(), &[]).await;
    for fault in ["frozen", "lost", "damaged"] {
        let mut store = stage.store(&[&west], &[]).await;
        let twins =
            stage.twins(&[&healthy, &store], &["--query.first-frame-timeout=5s", "--farview.probe-interval=1h"]).await;
        match fault {
            "frozen" => store.signal("STOP").await.unwrap(),
            "lost" => store.kill().await.unwrap(),
            _ => std::fs::write(west.join("chunks/000001"), vec![1; blocks::size(&west.join("chunks")) as usize])
                .unwrap(),
        }
        let question = rates();
        let (partial, strict) = tokio::join!(
            ask(&twins.with, "", &question, &[]),
            ask(&twins.with, "", &question, &[("partial_response", "false")])
        );
        assert_eq!(partial.json["data"]["result"], expected.json["data"]["result"], "{fault}");
        assert!(
            !partial.is_complete() && partial.warnings().concat().contains(&store.grpc.to_string()),
            "{fault}: {partial:?}"
        );
        assert_eq!(strict.json["status"], "error", "{fault}");
    }
}

#[tokio::test]
async fn stores_that_divide_the_blocks_count_each_series_once() {
    let stage = Stage::new();
    let names: Vec<String> = (0..16).map(|n| format!("c{n}")).collect();
    let streams = names.iter().flat_map(|name| [(1, (name.as_str(), "a")), (2, (name.as_str(), "b"))]);
    let all: Vec<_> = streams.map(|(seed, labels)| stage.block(seed, labels, 0..30)).collect();
    let stores = stage.dividing_stores(&stage.bucket(&all.iter().collect::<Vec<_>>())).await;
    let twins = stage.twins(&stores.iter().collect::<Vec<_>>(), &[]).await;
    for text in
        ["count(level)", "avg by (job) (rate(requests_total[5m]))", "stddev by (cluster) (level)", PANELS[0], PANELS[3]]
    {
        assert!(twins.same(&graph(text, 0..30), &[]).await.is_complete());
    }
    let (answers, failures) = twins.counts().await;
    assert!(answers >= 6 && failures == 0, "{answers} answers, {failures} failures");
}

#[tokio::test]
async fn a_leaf_reads_the_resolution_of_the_query() {
    let stage = Stage::new();
    let days = Question { step: 3_600_000, ..graph("", 0..4 * 24 * 60) };
    let store = stage.store_of(&stage.downsampled(TimeRange::new(days.start, days.end)).await, &[]).await;
    let twins = stage.twins(&[&store], &[]).await;
    for function in ["rate", "avg_over_time", "max_over_time", "count_over_time"] {
        let question = Question { text: format!("sum({function}({REQUESTS}[1h]))"), ..days.clone() };
        let samples = async |resolution| {
            let answer = twins.same(&question, &[("max_source_resolution", resolution)]).await;
            answer.json["data"]["stats"]["samples"]["totalQueryableSamples"].as_u64().unwrap()
        };
        assert!(samples("5m").await < samples("0s").await, "{function}");
    }
    assert_eq!(twins.counts().await, (8, 0));
}

#[tokio::test]
async fn a_store_evaluates_its_downsampled_steps_of_a_query_that_ends_in_a_pair() {
    let stage = Stage::new();
    let days = Question { step: 3_600_000 + 7 * MINUTE, ..graph("", 0..4 * 24 * 60) };
    let border = START + 90 * 60 * MINUTE;
    let store = stage.store_of(&stage.downsampled(TimeRange::new(days.start, border - 1)).await, &[]).await;
    let blocks = stage.history(TimeRange::new(border, days.end));
    let a = [&blocks[0]];
    let b = [&blocks[1]];
    let (a, b) = tokio::join!(stage.sidecar(EAST_A, &a, ""), stage.sidecar(EAST_B, &b, ""));
    let twins = stage.twins(&[&store, &a.0, &b.0], &[]).await;
    let functions = ["rate", "increase", "avg_over_time", "max_over_time", "count_over_time"];
    let texts = functions.map(|function| format!("sum by (source_workload) ({function}({REQUESTS}[2h]))"));
    for text in texts.into_iter().chain([format!("sum({REQUESTS})")]) {
        for resolution in ["5m", "1h"] {
            twins
                .same(&Question { text: text.clone(), ..days.clone() }, &[("max_source_resolution", resolution)])
                .await;
        }
    }
    assert_eq!(twins.counts().await, (12, 0));
}

#[tokio::test]
async fn a_large_aggregation_is_spread_over_the_stores_and_survives_one_of_them() {
    let stage = Stage::new();
    let days = Question {
        step: 10 * MINUTE,
        ..graph(&format!("sum by (source_workload) (rate({REQUESTS}[10m]))"), 0..6 * 24 * 60)
    };
    let blocks = stage.history(TimeRange::new(days.start, days.end));
    let bucket = stage.bucket(&blocks.iter().collect::<Vec<_>>());
    let mut stores = futures::future::join_all([(); 3].map(|()| stage.store_of(&bucket, &[]))).await;
    let twins = stage
        .twins(&stores.iter().collect::<Vec<_>>(), &["--query.small-query-chunks=1", "--query.cache-size=0"])
        .await;
    // The first query shows the size.
    assert_eq!(twins.explained(&days).await.len(), 1);
    twins.same(&days, &[]).await;
    let places: BTreeSet<String> = twins.explained(&days).await.iter().map(|part| part["leaves"].to_string()).collect();
    assert_eq!(places.len(), 3, "{places:?}");
    twins.same(&days, &[]).await;
    assert_eq!(twins.counts().await, (4, 0));
    drop(stores.pop());
    assert!(twins.same(&days, &[]).await.is_complete());
    assert_eq!(twins.counts().await.1, 0);
}

#[tokio::test]
async fn a_store_helps_with_a_large_aggregation_over_a_slot_that_it_does_not_own() {
    let stage = Stage::new();
    let start = START / (14 * DAY) * (14 * DAY) + DAY;
    let text = format!("sum by (source_workload) (rate({REQUESTS}[10m]))");
    let days = Question { start, end: start + 6 * DAY, step: 10 * MINUTE, text };
    let blocks = stage.history(TimeRange::new(days.start, days.end));
    let mut stores = Vec::from(stage.dividing_stores(&stage.bucket(&Vec::from_iter(&blocks))).await);
    let twins = stage.twins(&Vec::from_iter(&stores), &["--query.small-query-chunks=1", "--query.cache-size=0"]).await;
    twins.same(&days, &[]).await;
    // The two owners have the first parts.
    let parts = twins.explained(&days).await;
    let helper = stores.iter().position(|store| parts[2]["leaves"][0] == store.grpc.to_string());
    let helper = stores.remove(helper.unwrap());
    farview_testkit::until("the helper has read series", async || {
        assert!(twins.same(&days, &[]).await.is_complete());
        helper.metric("thanos_bucket_store_series_result_series_sum", "").await.unwrap() > 0.0
    })
    .await;
    drop(helper);
    twins.same(&days, &[]).await;
    assert_eq!(twins.counts().await.1, 0);
}

#[tokio::test]
async fn series_that_differ_only_in_unread_labels_stay_apart() {
    let stage = Stage::new();
    // A label set is a prefix of others, which the external label `zone` puts before it.
    let own: [&[(&str, &str)]; 5] =
        [&[], &[("a", "1")], &[("a", "1"), ("pod", "p")], &[("a", "1"), ("pod", "q")], &[("a", "2")]];
    let bucket = stage.folder();
    for (hour, zone) in [(0, "x"), (1, "x"), (1, "y")] {
        let range = TimeRange::new(START + hour * 60 * MINUTE, START + (hour + 1) * 60 * MINUTE - 1);
        let names =
            [&[("__name__", "m_total")][..], &[("__name__", "n_total")], &[("__name__", "n_total"), ("__unit__", "s")]];
        let sets = names.into_iter().flat_map(|name| own.map(|own| Labels::from_pairs([name, own].concat())));
        let series = sets.zip(1..).map(|(labels, n)| {
            let timestamps: Vec<i64> = (range.mint..range.maxt).step_by(30_000).collect();
            let values = timestamps.iter().map(|t| (t - START) as f64 / f64::from(n)).collect();
            Series { labels, timestamps, values, histograms: Vec::new() }
        });
        farview_workload::blocks::write_series(&bucket, &[("zone", zone)], range, series).unwrap();
    }
    let store = stage.store_of(&bucket, &[]).await;
    let twins = stage.twins(&[&store], &[]).await;
    for text in [
        "count(m_total)",
        "avg by (a) (m_total)",
        "sum by (zone) (rate(m_total[5m]))",
        "stddev(increase(m_total[1h]))",
        "count(n_total)",
    ] {
        let [with, without] =
            [twins.same(&graph(text, 0..120), &[]).await, ask(&twins.without, "", &graph(text, 0..120), &[]).await];
        assert_eq!(with.json["data"]["result"], without.json["data"]["result"], "{text}");
    }
    assert_eq!(twins.counts().await, (5, 0));
    let mut random = StdRng::seed_from_u64(farview_testkit::seed());
    for _ in 0..100 {
        let mut pick = |all: &[&'static str]| all[random.random_range(0..all.len())];
        let selector = pick(&["m_total", "n_total", "m_total{pod!='p'}", "n_total{__unit__=''}", "{a='1'}"]);
        let inner =
            pick(&["@", "rate(@[5m])", "last_over_time(@[1m])", "-@", "abs(@)", "@ > 9e5", "@ / @", "timestamp(@)"]);
        let grouping =
            pick(&["", "by (a)", "by (zone, pod)", "by (__name__)", "by (none)", "without (pod)", "without ()"]);
        let op = pick(&["sum", "avg", "min", "max", "count", "group", "stddev"]);
        let text = format!("{op} {grouping} ({})", inner.replace('@', selector));
        let from = random.random_range(0..120);
        twins.same(&graph(&text, from..120), &[]).await;
    }
    // These series become equal without their metric names and units.
    for text in ["sum(rate(n_total[5m]))", "sum(rate({__name__=~'._total', __unit__=''}[5m]))"] {
        assert_eq!(twins.same(&graph(text, 0..120), &[]).await.status, 422, "{text}");
    }
}
