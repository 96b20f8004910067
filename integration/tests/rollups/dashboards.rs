//! Tests the forms of public dashboards for times whose pods have expired.

use super::*;

const PODS_90_DAYS: &str = include_str!("../../../kustomize/components/retention/pods-90-days.yaml");
const END: i64 = START + 28 * DAY - 1;
const SINGLE: &str = "they are read from roll-ups, which have one value for every 5 minutes";

/// Returns a retention with which only the first of two fortnights has expired.
fn period() -> String {
    format!("{}d", (crate::receive::now() - WEEKS.maxt) / DAY - 7)
}

fn retention_of(resolutions: &[&str]) -> Vec<String> {
    resolutions.iter().map(|name| format!("--retention.resolution-{name}={}", period())).collect()
}

/// Two pods with a rate of 1 and a memory of 100 each, their servers, and a recorded ratio.
async fn site(retention: &[String]) -> Site {
    let site = Site::new();
    let mut all = vec![series("slo:errors:ratio", &[("slo", "shop")], |_| Some(0.25))];
    all.push(series("orders:total", &[("shop", "a")], |minute| Some(minute as f64 * 60.0)));
    for (pod, node) in [("web-1", "n1"), ("web-2", "n2")] {
        let labels = [("pod", pod), ("node", node), ("image", "web:1"), ("namespace", "shop")];
        all.extend(
            ["reads_total", "writes_total"].map(|name| series(name, &labels, |minute| Some(minute as f64 * 60.0))),
        );
        all.push(series("memory", &labels, |_| Some(100.0)));
        all.push(series("node_load1", &[("pod", "exporter"), ("node", node), ("instance", node)], |_| Some(2.0)));
        all.push(series("temperature", &[("node", node), ("instance", node)], |_| Some(20.0)));
    }
    write_series(&site.bucket, &[("cluster", "east")], WEEKS, all.clone()).unwrap();
    for series in &mut all {
        series.timestamps.iter_mut().for_each(|time| *time += 14 * DAY);
        let growth = if series.labels.metric_name().ends_with("total") { 14.0 * 86_400.0 } else { 0.0 };
        series.values.iter_mut().for_each(|value| *value += growth);
    }
    write_series(&site.bucket, &[("cluster", "east")], TimeRange::new(WEEKS.maxt + 1, END), all).unwrap();
    site.compact(&Vec::from_iter(retention.iter().map(String::as_str).chain(["--delete-delay=0s"]))).await;
    site
}

/// Checks that a query has the same value at all steps of both fortnights, and one warning or none.
async fn check(query: &Farview, text: &str, expected: f64, warning: &str) {
    let answer = ask(query, text, END, "auto").await;
    let mut found = values(&answer);
    // A single series lacks the last five minutes before its blocks begin.
    let lacks_point = warning == SINGLE && !text.contains('[');
    assert_eq!(found.len(), 28 * 48 - 4 - usize::from(lacks_point), "{text}: {:?}", answer.warnings());
    if warning == SINGLE {
        assert!(found.drain(14 * 48 - 4..14 * 48 - 2).all(|value| (0.8..=1.0).contains(&(value / expected))), "{text}");
    }
    let wrong = found.iter().position(|value| (value / expected - 1.0).abs() > 0.02);
    assert_eq!(wrong.map(|at| (at, found[at])), None, "{text}");
    let warnings = answer.warnings();
    let is_as_expected =
        warnings.is_empty() == warning.is_empty() && warnings.iter().all(|text| text.contains(warning));
    assert!(is_as_expected, "{text}: {warnings:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_shipped_retention_keeps_totals_and_servers() {
    let site = site(&[format!("--retention.config={}", PODS_90_DAYS.replace("90d", &period()))]).await;
    let [_store, query] = site.serve(&[]).await;
    let last_window = "expired before 2023-12-07T00:00:00Z; until then, each point is the rate of the last 5 minutes";
    for (text, expected, warning) in [
        ("sum(8 * rate(reads_total{pod=~'.*', image!=''}[1h]))", 16.0, ""),
        ("sum(irate(reads_total[1h]))", 2.0, last_window),
        ("sum(increase(reads_total[3m]))", 360.0, last_window),
        ("sum by (namespace) (max by (namespace, pod) (memory))", 200.0, "is an estimate"),
        ("sum(rate(reads_total[1h]) + rate(writes_total[1h]))", 4.0, "is an estimate"),
        ("avg(8 * rate(reads_total[1h]))", 8.0, "is an estimate"),
        ("node_load1{instance='n1'}", 2.0, ""),
        ("avg(rate(orders:total[1h]))", 1.0, ""),
        ("avg_over_time(slo:errors:ratio[1h])", 0.25, ""),
        ("sum({slo='shop'})", 0.25, ""),
    ] {
        check(&query, text, expected, warning).await;
    }
    for (text, label) in [("sum by (node) (memory)", "node"), ("sum(memory{image='web:1'})", "image")] {
        let warnings = ask(&query, text, END, "auto").await.warnings();
        assert!(warnings[0].contains(&format!("the label {label} of memory has expired")), "{warnings:?}");
    }
    let warnings = ask(&query, "{namespace='shop'}", END, "auto").await.warnings();
    assert!(warnings[0].contains("series of this selector have expired"), "{warnings:?}");
    let time = ((START + DAY) / 1_000).to_string();
    let warnings = query.query("memory", &[("time", &time), ("partial_response", "false")]).await.unwrap().warnings();
    assert!(warnings[0].contains("series of memory have expired"), "{warnings:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn variables_and_single_series_work_where_only_roll_ups_remain() {
    let site = site(&retention_of(&["raw", "5m", "1h"])).await;
    let [_store, query] = site.serve(&[]).await;
    for (text, expected, warning) in [
        ("slo:errors:ratio", 0.25, SINGLE),
        ("max_over_time({__name__=~'slo:.+'}[1h])", 0.25, SINGLE),
        ("rate(orders:total[1h])", 1.0, SINGLE),
        ("sum(node_load1{node='n1'})", 2.0, ""),
        ("sum by (node) (temperature{node=~'.*1'})", 20.0, ""),
    ] {
        check(&query, text, expected, warning).await;
    }
    let warnings = ask(&query, "count_over_time(slo:errors:ratio[1h])", END, "auto").await.warnings();
    assert!(warnings[0].contains("cannot answer this query"), "{warnings:?}");

    let [start, end] = [START, START + DAY].map(|time| (time / 1_000).to_string());
    let params = [("match[]", "memory{pod!=''}"), ("start", &start), ("end", &end)];
    for (path, expected) in [
        ("label/namespace/values", serde_json::json!(["shop"])),
        ("label/__rollup__/values", serde_json::json!([])),
        ("labels", serde_json::json!(["__name__", "cluster", "namespace"])),
        ("series", serde_json::json!([{"__name__": "memory", "cluster": "east", "namespace": "shop"}])),
    ] {
        assert_eq!(query.get(&format!("/api/v1/{path}"), &params).await.unwrap().json["data"], expected, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn short_rates_take_roll_ups_only_without_raw_samples_or_on_request() {
    let site = site(&retention_of(&["raw"])).await;
    let [_store, query] = site.serve(&[]).await;
    let text = "sum(rate(reads_total[2m]))";
    check(&query, text, 2.0, "raw samples of reads_total have expired before 2023-12-07").await;
    let time = ((END - DAY) / 1_000).to_string();
    for (resolution, expected) in [("auto", false), ("5m", true)] {
        let answer = query.query(text, &[("time", &time), ("max_source_resolution", resolution)]).await.unwrap();
        assert_eq!((uses_rollups(&answer), values(&answer), answer.warnings()), (expected, vec![2.0], Vec::new()));
    }
    let [start, end] = [START, START + DAY].map(|time| (time / 1_000).to_string());
    let listed = query.get("/api/v1/series", &[("match[]", "memory"), ("start", &start), ("end", &end)]).await.unwrap();
    assert_eq!(listed.json["data"].as_array().unwrap().len(), 2, "{listed:?}");
}
