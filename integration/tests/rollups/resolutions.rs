//! Compares the answers in the automatic resolution with those of raw data, for data that punish averages.

use super::*;

async fn site(flags: &[&str]) -> Site {
    let site = Site::new();
    let pod = [("pod", "db-0")];
    // The link is full for 20 minutes a day.
    let sent = |minute: i64| minute + 99 * (minute / 1_440 * 20 + (minute % 1_440 - 610).clamp(0, 20));
    let on_node = |node: i64| move |minute: i64| (minute / 431 % 2 == node).then_some(1.0);
    let all = [
        series("status", &pod, |minute| Some(if minute % 97 == 0 { 503.0 } else { 200.0 })),
        series("load", &pod, |minute| Some((minute % 180) as f64)),
        series("sent_total", &pod, |minute| Some(sent(minute) as f64)),
        series("firing", &pod, |minute| (minute % 187 < 5).then_some(1.0)),
        series("placed", &[pod[0], ("node", "a")], on_node(0)),
        series("placed", &[pod[0], ("node", "b")], on_node(1)),
    ];
    write_series(&site.bucket, &[("cluster", "east")], WEEKS, all).unwrap();
    site.compact(flags).await;
    site
}

#[tokio::test(flavor = "multi_thread")]
async fn forms_that_summaries_would_change_have_the_answer_of_raw_data() {
    let site = site(&[]).await;
    let [_store, query] = site.serve(&[]).await;
    for text in [
        "avg_over_time((status == bool 200)[1d:1m])",
        "count_over_time((status != 200)[1d:1m])",
        "max_over_time(rate(sent_total[5m])[1d:5m])",
        "max(load)",
        "sum(load) < 23",
        "increase(sent_total[1d]) > 3000",
        "count by (pod) (firing)",
        "timestamp(firing)",
        "last_over_time(load[1h])",
        "sum by (node) (load * on (pod) group_left (node) placed)",
        "deriv(load[1d])",
    ] {
        for step in ["31m", "12h"] {
            let automatic = graph(&query, text, step, "auto").await;
            assert_eq!(automatic.warnings(), [] as [String; 0], "{text}");
            assert_close(text, &points(&automatic), &points(&graph(&query, text, step, "0s").await), [1e-9; 2]);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_other_forms_are_within_their_bounds() {
    let site = site(&[]).await;
    let [_store, query] = site.serve(&[]).await;
    let around = ["min", "max"].map(|extreme| format!("{extreme}_over_time(load[15m] offset -5m)"));
    let shifted = |function: &str, metric: &str| {
        ["22h] offset 1h", "26h] offset -1h"].map(|range| format!("{function}({metric}[{range})"))
    };
    for (text, source, bounds) in [
        ("load", "[resolution] raw", ["load"; 2].map(str::to_owned)),
        ("sum(load)", "[rollup]", around),
        ("increase(sent_total[1d])", "[resolution] 1h", shifted("increase", "sent_total")),
        ("sum(increase(sent_total[1d]))", "[rollup]", shifted("increase", "sent_total")),
        ("sum_over_time(load[1d])", "[resolution] 1h", shifted("sum_over_time", "load")),
        ("count_over_time(firing[1d])", "[resolution] 1h", shifted("count_over_time", "firing")),
    ] {
        let [start, end] = [WEEKS.mint, WEEKS.maxt].map(|time| (time / 1_000).to_string());
        let params = [("query", text), ("start", &start), ("end", &end), ("step", "11h")];
        let explanation = query.get("/api/v1/query_range_explain", &params).await.unwrap().json.to_string();
        assert!(explanation.contains(source), "{explanation}");
        let found = values(&graph(&query, text, "11h", "auto").await);
        let least = values(&graph(&query, &bounds[0], "11h", "0s").await);
        let most = values(&graph(&query, &bounds[1], "11h", "0s").await);
        assert_eq!([found.len(), least.len(), most.len()], [22; 3], "{text}");
        assert!((0..22).all(|at| (least[at]..=most[at]).contains(&found[at])), "{text}: {found:?} {least:?} {most:?}");
    }
    // Five minutes of samples touch at most two windows.
    let visible = values(&graph(&query, "firing", "26m", "auto").await).len();
    let in_raw_data = values(&graph(&query, "firing", "26m", "0s").await).len();
    assert!((in_raw_data..=5 * in_raw_data / 2).contains(&visible), "{visible} instead of {in_raw_data}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_times_whose_data_have_expired_are_read_from_coarser_ones() {
    let site = site(&["--retention.resolution-raw=30d", "--retention.resolution-5m=30d", "--delete-delay=0s"]).await;
    let later = TimeRange::new(WEEKS.maxt + 1, WEEKS.maxt + 14 * DAY);
    let mut load = series("load", &[("pod", "db-0")], |minute| Some((minute % 180) as f64));
    load.timestamps.iter_mut().for_each(|time| *time += 14 * DAY);
    write_series(&site.bucket, &[("cluster", "east")], later, [load]).unwrap();
    site.compact(&[]).await;
    let [_store, query] = site.serve(&[]).await;

    for text in ["load > -1", "timestamp(load)"] {
        let answer = ask(&query, text, later.maxt, "auto").await;
        let warning = "PromQL warning: the query needs finer data, but between 2023-11-23T01:";
        let is_named = |text: &String| text.starts_with(warning) && text.contains("and 2023-12-06T23:59:59");
        assert!(answer.is_complete() && answer.warnings().iter().any(is_named), "{:?}", answer.warnings());
        let found = values(&answer);
        assert_eq!(found.len(), 28 * 48 - 4, "{text}");
        let raw = values(&ask(&query, text, later.maxt, "0s").await);
        assert_eq!(found[found.len() - raw.len()..], raw, "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn totals_that_may_be_those_of_one_shard_have_a_warning() {
    let site = Site::new();
    let shard = |name| series("load", &[("pod", name), ("replica", name)], |_| Some(1.0));
    write_series(&site.bucket, &[("cluster", "east")], WEEKS, ["a", "b"].map(shard)).unwrap();
    site.compact(&["--downsampling.disable", "--retention.resolution-raw=30d", "--delete-delay=0s"]).await;
    let [_store, query] = site.serve(&[]).await;
    let warnings = graph(&query, "sum(load)", "12h", "auto").await.warnings();
    assert!(warnings.iter().any(|text| text.contains("load may be too low")), "{warnings:?}");
}
