//! Asks random queries from the whole language, with the automatic resolution and with raw data.
//!
//! All steps, ranges and offsets are whole hours. The bounds in the manual then allow two differences only: a selector may give the average of
//! five minutes, and `rate` is extrapolated in another way. Queries with these forms read only series for which both ways give the same value.

use super::*;
use farview_integration::differential::Questions;

const QUERIES: usize = 400;
/// The share of one scrape in the shortest range.
const ONE_SCRAPE: f64 = 1.0 / 60.0;
/// The durations of the generated queries, each with its replacement.
const DURATIONS: [(&str, &str); 15] = [
    ("[1h", "[2d"),
    ("[20s", "[1h"),
    ("[45s", "[2h"),
    ("[1m]", "[6h]"),
    ("[1m:", "[6h:"),
    ("[2m30s", "[12h"),
    ("[5m]", "[1d]"),
    ("[5m:", "[1d:"),
    ("[17m", "[3d"),
    (":13s]", ":1h]"),
    (":30s]", ":2h]"),
    (":1m]", ":6h]"),
    ("offset 30s", "offset 2h"),
    ("offset 3m", "offset 1d"),
    ("offset -45s", "offset -1h"),
];
/// The generated metrics that have spikes within a window of five minutes, each with one that has none.
const SPIKY: [(&str, &str); 2] = [("level", "temperature"), ("requests_total", "temperature")];
const GAUGES: [&str; 5] = ["level", "temperature", "gappy", "target_info", "latency_bucket"];

fn data() -> Vec<Series> {
    let mut all = Vec::new();
    for (job, instance, n) in [("api", "a", 1), ("api", "b", 2), ("db", "c", 3)] {
        let labels = [("job", job), ("instance", instance), ("code", if n == 2 { "500" } else { "200" })];
        let window = move |minute: i64| minute / 5 + 31 * n;
        all.extend([
            series("requests_total", &labels, |minute| Some((minute * (977 + 101 * n)) as f64)),
            series("level", &labels, |minute| Some(if minute % (7 * n + 4) == 2 { 503.0 } else { n as f64 })),
            series("temperature", &labels, |minute| Some(if window(minute) % 7 == 0 { 100.0 } else { 0.5 * n as f64 })),
            series("gappy", &labels, |minute| (window(minute) % 173 > 40).then_some((window(minute) % 5 % 2) as f64)),
            series("target_info", &[labels[0], labels[1], ("version", instance)], |_| Some(1.0)),
        ]);
        for (le, share) in [("1", 3), ("5", 8), ("+Inf", 10)] {
            let labels = [labels[0], labels[1], ("le", le)];
            all.push(series("latency_bucket", &labels, |minute| Some((window(minute) * share) as f64)));
        }
    }
    all
}

async fn site() -> Site {
    let site = Site::new();
    write_series(&site.bucket, &[("cluster", "east")], WEEKS, data()).unwrap();
    site.compact(&[]).await;
    site
}

fn replace(text: &str, pairs: &[(&str, &str)]) -> String {
    pairs.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to))
}

/// Returns the path and the times of a request that begins on the eighth day.
fn request(step: i64, hour: i64) -> (&'static str, Vec<(&'static str, String)>) {
    let time = |steps: i64| ((START + 7 * DAY + hour * HOUR + steps * step) / 1_000).to_string();
    match step {
        0 => ("/api/v1/query", vec![("time", time(0))]),
        _ => ("/api/v1/query_range", vec![("start", time(0)), ("end", time(7)), ("step", (step / 1_000).to_string())]),
    }
}

async fn get(query: &Farview, path: &str, times: &[(&str, String)], text: &str, resolution: &str) -> Answer {
    let times = times.iter().map(|(name, value)| (*name, value.as_str()));
    let params = Vec::from_iter(times.chain([("query", text), ("max_source_resolution", resolution)]));
    query.get(path, &params).await.unwrap()
}

fn are_close(found: &Answer, raw: &Answer, tolerance: f64) -> bool {
    if found.status != 200 || raw.status != 200 || raw.json["data"]["resultType"] == "scalar" {
        return found.status == raw.status && found.json["data"] == raw.json["data"];
    }
    let flat = |answer| {
        let all = points(answer).into_iter();
        Vec::from_iter(all.flat_map(|(labels, points)| points.into_iter().map(move |point| (labels.clone(), point))))
    };
    let is_close = |a: f64, b: f64| a == b || a.is_nan() && b.is_nan() || (a - b).abs() <= tolerance * b.abs().max(1.0);
    let [found, raw] = [found, raw].map(flat);
    found.len() == raw.len()
        && found.iter().zip(&raw).all(|((own, a), (other, b))| own == other && a.0 == b.0 && is_close(a.1, b.1))
}

#[tokio::test(flavor = "multi_thread")]
async fn random_queries_have_the_answer_of_raw_data() {
    let site = site().await;
    let [_store, query] = site.serve(&[]).await;
    let mut summarised = 0;
    let mut wrong = Vec::new();
    // Fixed times and computed ranges are no whole hours, and the other metrics are native histograms.
    let is_suitable = |text: &String| !["@ 1", "native", "custom", "mixed"].iter().any(|part| text.contains(part));
    let texts = Questions::new(farview_testkit::seed()).map(|one| replace(&one.text, &DURATIONS)).filter(is_suitable);
    for (number, mut text) in (0..).zip(texts.take(QUERIES)) {
        let (path, times) = request([0, HOUR, 6 * HOUR, 12 * HOUR][number % 4], number as i64 % 23);
        let explain =
            async |text: &str| get(&query, &format!("{path}_explain"), &times, text, "auto").await.json.to_string();
        let explanation = explain(&text).await;
        let has_summaries =
            ["[rollup]", "[resolution] 5m", "[resolution] 1h"].iter().any(|one| explanation.contains(one));
        let has_averages = explanation.contains("averages of an hour");
        let has_growth = has_summaries && (text.contains("rate(") || text.contains("increase("));
        match (has_averages, has_growth) {
            (true, true) => continue,
            (true, false) => text = replace(&text, &SPIKY),
            (false, true) => text = replace(&text, &GAUGES.map(|name| (name, "requests_total"))),
            (false, false) => {}
        }
        let found = get(&query, path, &times, &text, "auto").await;
        let raw = get(&query, path, &times, &text, "0s").await;
        summarised += usize::from(has_summaries && found.status == 200);
        if !are_close(&found, &raw, if has_growth { ONE_SCRAPE } else { 1e-6 }) {
            wrong.push(format!(
                "{text}\n  {times:?}\n  {:.600}\n  {:.600}",
                found.json.to_string(),
                raw.json.to_string()
            ));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(summarised > QUERIES / 20, "{summarised}");
}

#[tokio::test(flavor = "multi_thread")]
async fn alerts_fire_at_the_same_times_in_both_resolutions() {
    let site = site().await;
    let [_store, query] = site.serve(&[]).await;
    for text in [
        "sum(avg_over_time(gappy[6h])) < 1.2",
        "max(max_over_time(temperature[6h] offset 7m)) - max(level) > 0",
        "sum(increase(gappy[6h])) / sum(increase(requests_total[6h])) > 6e-5",
        "absent(gappy{instance='a'})",
        "count(count_over_time(gappy[6h]) < 200) > 0",
    ] {
        let mut firing = 0;
        for minute in (0..60).map(|number| number * 37) {
            let time = [("time", ((START + 7 * DAY + minute * MINUTE + 11_000) / 1_000).to_string())];
            let found = get(&query, "/api/v1/query", &time, text, "auto").await;
            assert!(are_close(&found, &get(&query, "/api/v1/query", &time, text, "0s").await, 1e-9), "{text} {time:?}");
            firing += usize::from(!values(&found).is_empty());
        }
        assert!((1..60).contains(&firing), "{text} fires {firing} times");
    }
}
