//! Tests that totals keep the growth across gaps in the scrapes, and count each shard once.

use super::*;

const DAY_IN_MINUTES: i64 = 24 * 60;
/// The first minute and the length of each gap. Roll-ups end at the multiples of 8 hours, and after the third day.
const GAPS: [(i64, i64); 6] = [(600, 50), (600, 90), (900, 90), (700, 600), (1_000, 2_000), (4_100, 300)];

/// Returns a counter that grows by 0.1 a minute, and by 27,000 in its gap.
fn errors((first, length): (i64, i64)) -> Series {
    let value = move |minute: i64| minute as f64 / 10.0 + if minute > first { 27_000.0 } else { 0.0 };
    let gap = format!("{first}+{length}");
    series("errors_total", &[("pod", "p"), ("gap", &gap)], |minute| {
        (!(first + 1..first + length).contains(&minute)).then(|| value(minute))
    })
}

fn upload(site: &Site, range: TimeRange, all: &[Series]) {
    let cut = |series: &Series| {
        let points = series.timestamps.iter().zip(&series.values).filter(|(time, _)| range.contains(**time));
        let (timestamps, values) = points.unzip();
        Series { timestamps, values, ..series.clone() }
    };
    let parts = all.iter().map(cut).filter(|series| !series.values.is_empty());
    write_series(&site.bucket, &[("cluster", "east")], range, parts).unwrap();
}

/// Rolls up three days in pieces of 8 hours, as a running compactor does. The 8 hours after them have no roll-up.
async fn site_with(all: &[Series]) -> Site {
    let site = Site::new();
    for range in farview_workload::blocks::windows(TimeRange::new(START, START + 3 * DAY - 1), 8 * HOUR) {
        upload(&site, range, all);
        site.compact(&["--downsampling.disable"]).await;
    }
    upload(&site, TimeRange::new(START + 3 * DAY, END), all);
    site
}

const END: i64 = START + 3 * DAY + 8 * HOUR - 1;

#[tokio::test(flavor = "multi_thread")]
async fn the_growth_across_a_gap_counts_in_the_ranges_that_contain_the_gap() {
    let site = site_with(&GAPS.map(errors)).await;
    let [_store, query] = site.serve(&[]).await;
    for (first, length) in GAPS {
        for range in ["30m", "3h", "2d"] {
            let text = format!("sum(increase(errors_total{{gap='{first}+{length}'}}[{range}]))");
            let found = ask(&query, &text, END, "auto").await;
            assert!(uses_rollups(&found) && found.warnings().is_empty(), "{text}: {found:?}");
            let found = points(&found).into_values().next().unwrap();
            for (time, raw) in points(&ask(&query, &text, END, "0s").await).into_values().next().unwrap() {
                // Prometheus also extrapolates the growth across the gap, by up to one of the samples in the range.
                assert!((found[&time] - raw).abs() <= 0.04 * raw + 0.2, "{text} at {time}: {} and {raw}", found[&time]);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn totals_of_expired_series_have_the_growth_across_a_gap_or_a_warning() {
    let site = site_with(&GAPS.map(errors)).await;
    site.compact(&EXPIRE).await;
    let [_store, query] = site.serve(&[]).await;
    let time = (END / 1_000).to_string();
    for ((first, length), is_known) in GAPS.into_iter().zip([true, true, true, false, false, false]) {
        let text = format!("sum(increase(errors_total{{gap='{first}+{length}'}}[4d]))");
        let answer = query.query(&text, &[("time", &time)]).await.unwrap();
        let is_right = (values(&answer)[0] - 27_480.0).abs() < 1.0;
        let has_warning = answer.warnings().iter().any(|text| text.contains("errors_total may be too low"));
        assert_eq!((is_right, has_warning), (is_known, !is_known), "{text}: {answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_pods_and_rare_counters_are_no_gaps() {
    let pod = |number: i64| {
        let name = number.to_string();
        let age = move |minute: i64| Some(minute - number * 47).filter(|age| (0..60).contains(age));
        [
            series("requests_total", &[("pod", &name), ("code", "200")], |minute| {
                Some((age(minute)? * 90 + 40) as f64)
            }),
            series("requests_total", &[("pod", &name), ("code", "500")], |minute| Some((age(minute)? / 25 + 2) as f64)),
        ]
    };
    let site = site_with(&Vec::from_iter((0..100).flat_map(pod))).await;
    let text = "sum by (code) (increase(requests_total[1d]))";
    let [_store, query] = site.serve(&[]).await;
    let raw = points(&ask(&query, text, END, "0s").await);
    site.compact(&EXPIRE).await;
    let [_store, query] = site.serve(&[]).await;
    let found = ask(&query, text, END, "auto").await;
    assert_eq!(found.warnings(), [] as [String; 0]);
    assert_close(text, &points(&found), &raw, [0.02, 0.05]);
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_in_the_labels_of_series_are_deduplicated_before_shards_are_added() {
    let site = Site::new();
    let mut all = Vec::new();
    for (pod, shard) in [("a", 0), ("b", 1)] {
        for (replica, status) in [(0, "200"), (0, "500"), (1, "200"), (1, "500")] {
            let name = format!("shard-{shard}-{replica}");
            let labels = [("pod", pod), ("prometheus_replica", &name), ("status", status)];
            let is_down = move |minute: i64| minute / DAY_IN_MINUTES == 4 + replica;
            all.push(series("requests_total", &labels, |minute| (!is_down(minute)).then_some(minute as f64 * 60.0)));
        }
    }
    upload(&site, WEEKS, &all);
    site.compact(&EXPIRE).await;
    let [store, _query] = site.serve(&[]).await;
    let query = query_with(site.dir.path(), &[&store], &["--query.replica-label=prometheus_replica"]).await;
    let text = "sum(rate(requests_total[6h]))";
    let answer = graph(&query, text, "6h", "auto").await;
    assert!(answer.warnings().is_empty(), "{answer:?}");
    assert_eq!(Vec::from_iter(values(&answer).into_iter().map(|rate| (rate * 50.0).round())), [200.0; 41]);

    let other = query_over(site.dir.path(), &[&store]).await;
    for (query, text) in [(&other, text), (&query, "sum(rate(requests_total{prometheus_replica='shard-0-0'}[6h]))")] {
        let answer = graph(query, text, "6h", "auto").await;
        assert!(values(&answer).is_empty() && answer.warnings()[0].contains("have expired before"), "{answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_roll_up_in_the_first_format_is_read_and_made_again() {
    let site = Site::new();
    upload(&site, DAYS, &[errors(GAPS[1])]);
    site.compact(&[]).await;
    let file = site.rollups()[0].join("meta.json");
    let mut meta: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    let description = meta["thanos"]["extensions"]["farview"]["rollup"].as_object_mut().unwrap();
    assert!(description.remove("format").and(description.remove("columns")).is_some());
    std::fs::write(&file, meta.to_string()).unwrap();
    for is_made_again in [false, true] {
        let [_store, query] = site.serve(&[]).await;
        assert!(uses_rollups(&ask(&query, "sum(rate(errors_total[1h]))", DAYS.maxt, "auto").await));
        assert_eq!(uses_rollups(&ask(&query, "sum(rate(errors_total[3h]))", DAYS.maxt, "auto").await), is_made_again);
        assert_eq!(site.compact(&[]).await.contains("created a roll-up"), !is_made_again);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_that_begins_at_the_end_of_a_gap_lacks_the_growth_across_it() {
    let site = Site::new();
    let gap = 5 * DAY_IN_MINUTES - 300..5 * DAY_IN_MINUTES + 24;
    upload(
        &site,
        WEEKS,
        &[series("requests_total", &[], |minute| (!gap.contains(&minute)).then_some(minute as f64 * 60.0))],
    );
    site.compact(&[]).await;
    let [_store, query] = site.serve(&[]).await;
    for (range, resolution) in [("1h", "5m"), ("12h", "1h")] {
        let answer = graph(&query, &format!("rate(requests_total[{range}])"), "1h", resolution).await;
        assert!(values(&answer).iter().all(|rate| *rate < 1.1) && !values(&answer).is_empty(), "{answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn growth_that_downsampled_data_have_in_a_later_window_counts_once() {
    let labels = |job| Labels::from_pairs([("__name__", "events_total"), ("pod", "p"), ("job", job)]);
    let times = || (START + 30 * MINUTE..END).step_by(30 * MINUTE as usize);
    let (timestamps, values) = times().flat_map(|time| [(time - 1, -0.0), (time, 1.0)]).unzip();
    let deltas = Series { labels: labels("deltas"), timestamps, values, ..Series::default() };
    let (timestamps, values) = times().zip((0..).map(f64::from)).unzip();
    let all = [Series { labels: labels("counter"), timestamps, values, ..Series::default() }, deltas];
    let site = Site::new();
    upload(&site, DAYS, &all);
    site.compact(&[]).await;
    upload(&site, TimeRange::new(DAYS.maxt + 1, END), &all);
    let [_store, query] = site.serve(&[]).await;
    let time = ((DAYS.maxt + 70 * MINUTE) / 1_000).to_string();
    let answer = query.query("sum by (job) (increase(events_total[40h]))", &[("time", &time)]).await.unwrap();
    let is_right = super::values(&answer).iter().filter(|total| (*total - 80.0).abs() < 0.2).count() == 2;
    assert!(uses_rollups(&answer) && is_right, "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rarely_scraped_counter_has_a_steady_rate_at_the_borders_of_roll_ups() {
    let counter = |interval: i64| {
        let timestamps = Vec::from_iter((START + 7 * MINUTE..END).step_by((interval * MINUTE) as usize));
        let values = timestamps.iter().map(|time| (time - START) as f64 / 1_000.0).collect();
        let labels = Labels::from_pairs([("__name__", "slow_total"), ("pod", "p"), ("job", &interval.to_string())]);
        Series { labels, timestamps, values, ..Series::default() }
    };
    let site = site_with(&[6, 10, 15, 30].map(counter)).await;
    let [_store, query] = site.serve(&[]).await;
    for end in [END, START + 3 * DAY] {
        let answer = ask(&query, "sum by (job) (rate(slow_total[1h]))", end, "auto").await;
        assert!(uses_rollups(&answer) && points(&answer).len() == 4, "{answer:?}");
        assert!(values(&answer).iter().all(|rate| (rate - 1.0).abs() < 1e-6), "{:?}", points(&answer));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn both_sides_of_a_difference_describe_the_same_time() {
    let site = Site::new();
    let offset = |name, lag: f64| series(name, &[("pod", "p")], move |minute| Some(minute as f64 * 1_000.0 - lag));
    upload(&site, WEEKS, &[offset("produced", 0.0), offset("consumed", 50.0)]);
    site.compact(&[]).await;
    let [_store, query] = site.serve(&[]).await;
    for (side, reads_rollups) in [("sum(produced)", true), ("sum(produced{pod='p'})", false), ("max(produced)", false)]
    {
        let answer = graph(&query, &format!("{side} - sum(consumed)"), "2419s", "auto").await;
        let lags = values(&answer);
        assert!(
            !lags.is_empty() && lags.iter().all(|lag| *lag == 50.0) && uses_rollups(&answer) == reads_rollups,
            "{side}: {answer:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_steady_counter_has_no_peak_at_the_end_of_the_roll_ups() {
    let counter = |interval: i64| {
        let timestamps = Vec::from_iter((START + 7_000..END).step_by((interval * MINUTE) as usize));
        let values = timestamps.iter().map(|time| (time - START) as f64 / 1_000.0).collect();
        let labels = Labels::from_pairs([("__name__", "steady_total"), ("pod", "p"), ("job", &interval.to_string())]);
        Series { labels, timestamps, values, ..Series::default() }
    };
    let site = site_with(&[1, 5].map(counter)).await;
    let [_store, query] = site.serve(&[]).await;
    for range in ["10m", "1h", "90m"] {
        let text = format!("sum by (job) (rate(steady_total[{range}]))");
        let answer = ask(&query, &text, END, "auto").await;
        assert!(uses_rollups(&answer) && points(&answer).len() == 2, "{answer:?}");
        assert!(values(&answer).iter().all(|rate| (rate - 1.0).abs() <= 0.01), "{text}: {:?}", points(&answer));
    }
}
