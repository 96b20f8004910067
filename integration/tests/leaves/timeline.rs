//! Tests that leaves are chosen by the current data of the endpoints, and that endpoints of every type are leaves.

use super::disk::admin;
use super::fleet::{minutes, scrape};
use super::stage::{MINUTE, START, Stage, Twins, graph, instant};
use super::{EAST_A, EAST_B, WEST, rates};
use farview_integration::differential::Question;
use farview_integration::process::Answer;
use farview_integration::scrapes::{self, RECEIVER, Scrapes};
use farview_integration::{Farview, blocks, remote_write};
use farview_model::time::unix_millis;
use farview_model::{Labels, Series};
use farview_testkit::ports::free;
use farview_testkit::prometheus::{Prometheus, Version};
use farview_testkit::until;
use std::path::{Path, PathBuf};

const CONFIG: &str = "global: {external_labels: {cluster: east, replica: a}}\n";
/// The announcements stay those from the start of the query services.
const NO_PROBES: [&str; 1] = ["--farview.probe-interval=1h"];

/// Starts a Prometheus that has the first hour in a block, and the second one in memory.
async fn prometheus(stage: &Stage, version: Version) -> (Prometheus, PathBuf) {
    let block = stage.block(1, EAST_A, 0..60);
    let builder = Prometheus::builder().version(version).config(CONFIG).blocks(&block).arg(RECEIVER);
    let builder = builder.arg("--web.enable-admin-api").arg("--storage.tsdb.max-block-duration=2h");
    let prometheus = builder.start().await.unwrap();
    scrapes::push(&prometheus.url(), &scrape(0, 60_000), minutes(60..120)).await.unwrap();
    (prometheus, block)
}

async fn until_blocks(sidecar: &Farview, count: f64) {
    until("the blocks are final", async || sidecar.metric("farview_sidecar_disk_blocks", "").await.unwrap() == count)
        .await;
}

async fn configure(prometheus: &Prometheus, more: &str) {
    std::fs::write(prometheus.config_file(), format!("{CONFIG}{more}")).unwrap();
    prometheus.reload().await.unwrap();
}

/// Adds a block to a folder in one step.
fn add_block(stage: &Stage, block: &PathBuf, folder: &Path) {
    let name = block.file_name().unwrap();
    std::fs::rename(stage.bucket(&[block]).join(name), folder.join(name)).unwrap();
}

/// Compares the answers, and returns the number of points.
async fn points(twins: &Twins, question: &Question) -> usize {
    let answer = twins.same(question, &[]).await;
    assert!(answer.is_complete(), "{answer:?}");
    answer.json["data"]["result"].as_array().unwrap().iter().map(|one| one["values"].as_array().unwrap().len()).sum()
}

#[tokio::test]
async fn a_backfilled_block_does_not_hide_the_samples_in_memory() {
    let stage = Stage::new();
    let (prometheus, first) = prometheus(&stage, Version::Three).await;
    let backfilled = stage.block(2, EAST_A, 60..110);
    let sidecar = stage.beside(&prometheus, &[]).await;
    let store = stage.store(&[&first, &backfilled], &[]).await;
    until_blocks(&sidecar, 1.0).await;
    let twins = stage.twins(&[&sidecar, &store], &[]).await;
    let scraped = graph("sum(level{instance='10.0.0.40:80'})", 65..105);
    add_block(&stage, &backfilled, &prometheus.dir().join("data"));
    assert_eq!(points(&twins, &scraped).await, 40, "before Prometheus has loaded the block");
    // Prometheus loads new blocks after it has cleaned one.
    admin(&prometheus, "delete_series", &[("match[]", "gappy"), ("end", &(START / 1_000 + 600).to_string())]).await;
    admin(&prometheus, "clean_tombstones", &[]).await;
    twins.expect_plan(&graph("sum(level)", 0..105), &[(55, &[&store]), (50, &[])]).await;
    assert_eq!(points(&twins, &scraped).await, 40);
    let alone = stage.twins(&[&sidecar], &[]).await;
    assert_eq!(points(&alone, &scraped).await, 40, "without a bucket");
}

#[tokio::test]
async fn late_samples_count_at_once_and_after_their_window_is_closed() {
    for version in Version::ALL {
        let stage = Stage::new();
        let (prometheus, block) = prometheus(&stage, version).await;
        let sidecar = stage.beside(&prometheus, &[]).await;
        let store = stage.store(&[&block], &[]).await;
        until_blocks(&sidecar, 1.0).await;
        let twins = stage.twins(&[&sidecar, &store], &NO_PROBES).await;
        let late = graph("count(level{job='late'})", 0..50);
        twins.expect_plan(&late, &[(50, &[&store])]).await;

        configure(&prometheus, "storage: {tsdb: {out_of_order_time_window: 3h}}").await;
        let labels = Labels::from_pairs([("__name__", "level"), ("job", "late")]);
        scrapes::push(&prometheus.url(), &Scrapes::from([(labels, vec![(START + 20 * MINUTE, 1.0)])]), minutes(20..21))
            .await
            .unwrap();
        assert_eq!(points(&twins, &late).await, 5, "{version:?}");
        configure(&prometheus, "").await;
        assert_eq!(points(&twins, &late).await, 5, "{version:?}");

        // This sidecar has seen neither the window nor the arrival of the sample.
        let later = stage.beside(&prometheus, &[]).await;
        let twins = stage.twins(&[&later, &store], &[]).await;
        twins.expect_plan(&graph(&late.text, 0..10), &[(10, &[&store])]).await;
        assert_eq!(points(&twins, &late).await, 5, "{version:?}");
    }
}

#[tokio::test]
async fn a_store_does_not_stand_in_for_a_prometheus_with_remote_read() {
    let stage = Stage::new();
    let older = scrapes::block(&stage.folder(), &scrape(1, 60_000), minutes(0..60)).unwrap();
    let other = Prometheus::builder().config("{}").blocks(&older).start().await.unwrap();
    let (prometheus, block) = prometheus(&stage, Version::Three).await;
    let url = other.url();
    configure(
        &prometheus,
        &format!("remote_read: [{{url: '{url}/api/v1/read', read_recent: true, filter_external_labels: false}}]"),
    )
    .await;
    let sidecar = stage.beside(&prometheus, &[]).await;
    let store = stage.store(&[&block], &[]).await;
    let twins = stage.twins(&[&sidecar, &store], &[]).await;
    assert_eq!(points(&twins, &graph("count(level{instance='10.0.0.40:80'})", 10..50)).await, 40);
    assert_eq!(twins.counts().await, (0, 0));
}

#[tokio::test]
async fn prometheus_is_not_asked_for_a_metric_until_it_has_one() {
    let stage = Stage::new();
    let (prometheus, _) = prometheus(&stage, Version::Three).await;
    let sidecar = stage.beside(&prometheus, &[]).await;
    let twins = stage.twins(&[&sidecar], &[]).await;
    let reads = async || sidecar.metric("farview_sidecar_disk_reads_total", "").await.unwrap();
    until_blocks(&sidecar, 1.0).await;
    for n in 0..20 {
        let name = format!("new_{n}");
        let before = reads().await;
        assert_eq!((points(&twins, &graph(&name, 0..120)).await, reads().await), (0, before));
        let new = Scrapes::from([(Labels::from_pairs([("__name__", &name)]), vec![(START + 119 * MINUTE, 1.0)])]);
        scrapes::push(&prometheus.url(), &new, minutes(119..120)).await.unwrap();
        assert_eq!(points(&twins, &graph(&name, 0..120)).await, 1);
    }
}

#[tokio::test]
async fn receivers_and_rulers_evaluate_their_own_metrics_and_do_not_affect_others() {
    let stage = Stage::new();
    let now = unix_millis(std::time::SystemTime::now()) / MINUTE * MINUTE;
    let recent = |text: &str| Question { text: text.to_owned(), start: now - 30 * MINUTE, end: now, step: MINUTE };
    let series = |name: &str, replica: &str, every: usize| {
        let timestamps: Vec<i64> =
            (now - 40 * MINUTE..now).step_by(30_000).filter(|t| t / 300_000 % 3 != every as i64).collect();
        let labels = Labels::from_pairs([("__name__", name), ("replica", replica)]);
        let values = vec![1.0; timestamps.len()];
        Series { labels, timestamps, values, ..Series::default() }
    };
    let bucket = stage.folder();
    let range = farview_model::TimeRange::new(now - 40 * MINUTE, now - 15 * MINUTE);
    let mut stored = series("stored", "a", 0);
    stored.timestamps.retain(|t| range.contains(*t));
    stored.values.truncate(stored.timestamps.len());
    farview_workload::blocks::write_series(&bucket, &[("cluster", "east")], range, [stored]).unwrap();
    let store = stage.store_of(&bucket, &[]).await;
    let write = free().unwrap();
    let journal = format!("--objstore.config={}", blocks::folder_bucket(&stage.folder()));
    let args = vec![format!("--remote-write.address={write}"), format!("--tsdb.path={}", stage.folder().display())];
    let receiver = stage.start("receive", args, &[&journal, r#"--label=cluster="edge""#]).await;
    let pushed = [series("pushed", "a", 0), series("pushed", "b", 1)];
    remote_write::send(&format!("http://{write}/api/v1/receive"), &pushed).await.unwrap();
    let lower = stage.twins(&[&store], &[]).await;
    let rules = stage.folder().join("rules.yml");
    std::fs::write(&rules, "groups: [{name: g, interval: 1s, rules: [{record: one, expr: vector(1)}]}]").unwrap();
    let args = vec![
        format!("--rule-file={}", rules.display()),
        format!("--data-dir={}", stage.folder().display()),
        format!("--query={}", lower.without.url().trim_start_matches("http://")),
    ];
    let ruler = stage.start("rule", args, &[&journal, r#"--label=ruler="global""#]).await;
    let twins = stage.twins(&[&store, &receiver, &ruler], &[]).await;
    for (text, leaves) in [("sum(stored)", &[&store]), ("sum(count_over_time(pushed[5m]))", &[&receiver])] {
        twins.expect_plan(&recent(text), &[(31, leaves)]).await;
        assert!(points(&twins, &recent(text)).await > 10, "{text}");
    }
    assert_eq!(twins.counts().await, (2, 0));
    let has_result = |answer: &Answer| !answer.vector().is_empty();
    twins.with.until("sum(one)", &[], "the recorded series", has_result).await.unwrap();
    // The first sample may have arrived after the plan of that query, which then had no leaf.
    let (before, _) = twins.counts().await;
    twins.with.until("max(one)", &[], "the recorded series", has_result).await.unwrap();
    assert_eq!(twins.counts().await, (before + 1, 0));
}

#[tokio::test]
async fn a_global_query_service_passes_aggregations_down_to_the_stores() {
    let stage = Stage::new();
    let early = stage.store(&[&stage.block(1, EAST_A, 0..60), &stage.block(2, EAST_B, 0..60)], &[]).await;
    let late = stage.store(&[&stage.block(1, EAST_A, 60..120), &stage.block(2, EAST_B, 60..120)], &[]).await;
    let west = stage.store(&[&stage.block(3, WEST, 0..120)], &[]).await;
    let east = stage.twins(&[&early, &late], &[]).await;
    let sibling = stage.twins(&[&early, &late], &[]).await;
    let west = stage.twins(&[&west], &[]).await;
    let global = stage.twins_over(&[&east.with, &sibling.with, &west.with], &[&east.without, &west.without], &[]).await;
    global.same(&rates(), &[]).await;
    global.same(&instant("sum(level)", 30), &[]).await;
    assert_eq!((global.counts().await, west.counts().await), ((4, 0), (2, 0)));
    assert_eq!(east.counts().await.0 + sibling.counts().await.0, 3);
    global.same_at_random(11).await;
}

#[tokio::test]
async fn the_steps_of_a_small_query_are_not_divided() {
    let stage = Stage::new();
    let early = stage.store(&[&stage.block(1, EAST_A, 0..60)], &[]).await;
    let late = stage.store(&[&stage.block(1, EAST_A, 60..120)], &[]).await;
    for (limit, answers) in [(1, 4), (500, 2)] {
        let twins = stage.twins(&[&early, &late], &[&format!("--query.small-query-chunks={limit}")]).await;
        twins.same(&rates(), &[]).await;
        twins.same(&rates(), &[]).await;
        assert_eq!(twins.counts().await, (answers, 0));
    }
}

#[tokio::test]
async fn clusters_evaluate_during_an_outage_and_report_it() {
    let stage = Stage::new();
    let east = stage.store(&[&stage.block(1, EAST_A, 0..120)], &[]).await;
    let mut west = stage.store(&[&stage.block(3, WEST, 0..120)], &[]).await;
    let region = stage.twins(&[&east, &west], &[]).await;
    let global = stage.twins_over(&[&region.with], &[&region.without], &[]).await;
    let expected = stage.twins(&[&east], &[]).await.same(&instant("count(level)", 30), &[]).await.vector();
    west.kill().await.unwrap();
    let time = ((super::stage::START + 30 * super::stage::MINUTE) / 1_000).to_string();
    for twins in [region, global].iter() {
        let is_reported =
            |answer: &farview_integration::process::Answer| answer.warnings().concat().contains("is missing for");
        twins.with.until("count(level)", &[("time", &time)], "the store is missing", is_reported).await.unwrap();
        let before = twins.counts().await;
        let answer = twins.with.query("count(level)", &[("time", &time)]).await.unwrap();
        assert!(is_reported(&answer) && answer.vector() == expected, "{answer:?}");
        assert_eq!(twins.counts().await, (before.0 + 1, before.1));
        let strict = twins.with.query("count(level)", &[("time", &time), ("partial_response", "false")]).await.unwrap();
        assert!(strict.status >= 500, "{strict:?}");
    }
}

#[tokio::test]
async fn one_of_two_equal_query_services_sends_the_series() {
    let stage = Stage::new();
    let store = stage.store(&[&stage.block(1, EAST_A, 0..120)], &[]).await;
    let equal = [stage.twins(&[&store], &[]).await, stage.twins(&[&store], &[]).await];
    let global = stage.twins(&[&equal[0].with, &equal[1].with], &[]).await;
    let answer = super::stage::ask(&global.with, "", &instant("level", 30), &[("analyze", "true")]).await;
    let calls = answer.json["data"]["analysis"]["fanout"].as_array().unwrap();
    assert_eq!(calls.iter().filter(|call| call["series"].as_u64() > Some(0)).count(), 1, "{answer:?}");
}
