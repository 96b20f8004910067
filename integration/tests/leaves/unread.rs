//! Random aggregations over series that differ only in labels which the query does not read. A leaf makes no texts for these labels.

use super::stage::{MINUTE, Stage};
use farview_integration::differential::Question;
use farview_integration::{blocks, remote_write};
use farview_model::time::unix_millis;
use farview_model::{Labels, Series, TimeRange};
use farview_testkit::ports::free;
use farview_workload::blocks::write_series;
use rand::prelude::*;
use std::collections::BTreeSet;

/// They sort before, between and after the external labels.
const NAMES: [&str; 5] = ["a", "le", "pod", "site", "zz"];

/// Returns series whose label sets are often prefixes of each other. Only those of `n_total` can have a unit.
fn series(random: &mut StdRng, range: TimeRange) -> Vec<Series> {
    let mut labels = || {
        let name = ["m_total", "m_total", "n_total"][random.random_range(0..3)];
        let unit = if name == "n_total" && random.random_bool(0.2) { "s" } else { "" };
        let own = NAMES.map(|name| (name, ["", "1", "10"][random.random_range(0..3)]));
        Labels::from_pairs([("__name__", name), ("__unit__", unit)].into_iter().chain(own))
    };
    let sets: BTreeSet<Labels> = (0..150).map(|_| labels()).collect();
    let series = |labels| {
        let timestamps: Vec<i64> =
            (range.mint + random.random_range(0..5 * MINUTE)..range.maxt).step_by(30_000).collect();
        let values = timestamps.iter().map(|_| random.random_range(0.0..100.0)).collect();
        Series { labels, timestamps, values, histograms: Vec::new() }
    };
    sets.into_iter().map(series).collect()
}

fn query(random: &mut StdRng) -> String {
    let mut one_of = |all: &[&'static str]| all[random.random_range(0..all.len())];
    let selector =
        format!("{}{}", one_of(&["m_total", "m_total", "n_total"]), one_of(&["", "{pod='1'}", "{zz!='10'}"]));
    let input = match one_of(&["", "rate", "max_over_time", "last_over_time"]) {
        "" => selector,
        function => format!("{function}({selector}[3m])"),
    };
    let operation = one_of(&["sum", "count", "avg", "min", "stddev", "group"]);
    let grouping = one_of(&["by", "by", "by", "without"]);
    let labels = [one_of(&NAMES), one_of(&["zone", "replica", "__name__", "other", "a"])];
    format!("{operation} {grouping} ({}) ({input})", labels[..random.random_range(0..3)].join(", "))
}

#[tokio::test]
async fn stores_and_receivers_give_the_answers_of_the_whole_series() {
    let stage = Stage::new();
    let mut random = StdRng::seed_from_u64(farview_testkit::seed());
    let now = unix_millis(std::time::SystemTime::now()) / MINUTE * MINUTE;
    let ranges = [40, 20].map(|minutes| TimeRange::new(now - minutes * MINUTE, now - (minutes - 20) * MINUTE - 1));
    let bucket = stage.folder();
    let write = free().unwrap();
    let args = vec![
        format!("--objstore.config={}", blocks::folder_bucket(&stage.folder())),
        format!("--remote-write.address={write}"),
        format!("--tsdb.path={}", stage.folder().display()),
    ];
    let receiver = stage.start("receive", args, &[r#"--label=zone="x""#, "--receive.replica-label=replica"]).await;
    for (range, replica) in ranges.into_iter().flat_map(|range| [(range, "a"), (range, "b")]) {
        let mut all = series(&mut random, range);
        write_series(&bucket, &[("replica", replica), ("zone", "x")], range, all.clone()).unwrap();
        all.iter_mut().for_each(|one| one.labels = one.labels.with(&Labels::from_pairs([("replica", replica)])));
        remote_write::send(&format!("http://{write}/api/v1/receive"), &all).await.unwrap();
    }
    let last = Series {
        labels: Labels::from_pairs([("__name__", "last")]),
        timestamps: vec![now],
        values: vec![1.0],
        histograms: Vec::new(),
    };
    remote_write::send(&format!("http://{write}/api/v1/receive"), &[last]).await.unwrap();
    let store = stage.store_of(&bucket, &[]).await;
    let time = (now / 1_000).to_string();
    for (endpoint, text) in [(&store, "m_total"), (&receiver, "last")] {
        let twins = stage.twins(&[endpoint], &[]).await;
        twins.with.until(text, &[("time", &time)], "all samples", |answer| !answer.vector().is_empty()).await.unwrap();
        let mut statuses = BTreeSet::new();
        for number in 0..100 {
            let question = Question { text: query(&mut random), start: now - 35 * MINUTE, end: now, step: 5 * MINUTE };
            let dedup = if number % 4 == 0 { "false" } else { "true" };
            statuses.insert(twins.same(&question, &[("dedup", dedup)]).await.status);
        }
        // Series can become equal without their units.
        assert_eq!(statuses, [200, 422].into());
        assert!(twins.counts().await.0 > 50, "{:?}", twins.counts().await);
    }
}
