//! Tests that the deltas of OpenTelemetry add up in all resolutions.

use super::*;
use crate::receive::flush;
use farview_integration::process::http;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn rare_deltas_and_those_of_several_workers_add_up_in_all_resolutions() {
    let site = Site::new();
    std::fs::create_dir(&site.bucket).unwrap();
    let address = farview_testkit::ports::free().unwrap();
    let url = format!("http://{address}");
    let flags = [
        site.bucket_flag(),
        format!("--remote-write.address={address}"),
        "--tsdb.out-of-order.time-window=100y".to_owned(),
    ];
    let receiver = start(site.dir.path(), "receive", &flags).await;
    let workers = (1..60).flat_map(|minute| [0, 1_000, 1_001, 1_002, 2_000].map(|delay| (minute * MINUTE + delay, 10)));
    let sent = [
        ("once", vec![(30 * MINUTE, 100)]),
        ("twice", vec![(10 * MINUTE + 7, 50), (105 * MINUTE, 50)]),
        ("workers", workers.collect()),
    ];
    for (name, deltas) in &sent {
        let point = |(time, count): &(i64, i64)| {
            let [from, to] = [time - MINUTE, *time].map(|time| (START + 6 * DAY + time) * 1_000_000);
            json!({"startTimeUnixNano": from, "timeUnixNano": to, "asInt": count, "count": count, "sum": count,
                "scale": 0, "positive": {"offset": 0, "bucketCounts": [count]}})
        };
        let data = json!({"isMonotonic": true, "aggregationTemporality": 1, "dataPoints": Vec::from_iter(deltas.iter().map(point))});
        let metrics = json!([{"name": name, "sum": data}, {"name": name, "exponentialHistogram": data}]);
        let body = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]});
        // A repeated request counts once.
        for _ in 0..2 {
            let response = http().post(format!("{url}/api/v1/otlp")).json(&body).send().await.unwrap();
            assert_eq!(response.text().await.unwrap(), "{}");
        }
    }
    flush(&receiver.url()).await;
    // A block is downsampled to 1h only if it covers ten days.
    let up = series("up", &[], |_| Some(1.0));
    let mut meta = write_series(&site.bucket, &[("tenant_id", "default-tenant")], WEEKS, [up]).unwrap();
    // The receiver may have written a regular block before the flush.
    farview_block::allow_overlap(&mut meta);
    std::fs::write(site.bucket.join(format!("{}/meta.json", meta.ulid)), meta.to_json()).unwrap();

    let time = ((START + 6 * DAY + 12 * HOUR) / 1_000).to_string();
    // In the first round, the receiver has raw copies of the downsampled deltas.
    for (expired, resolution, others) in
        [(0, "5m", &[&receiver][..]), (0, "0s", &[]), (1, "5m", &[]), (2, "1h", &[]), (3, "auto", &[])]
    {
        site.compact(&[&EXPIRE[..expired], &EXPIRE[3..]].concat()).await;
        let [_store, query] = site.serve(others).await;
        for (name, deltas) in &sent {
            let total = deltas.iter().map(|(_, count)| *count as f64).sum::<f64>();
            for metric in [format!("{name}_total"), (*name).to_owned()] {
                let forms = [format!("increase({metric}[3d])"), format!("sum(rate({metric}[3d])) * 3d")];
                let sum = (expired < 3).then(|| format!("sum_over_time({metric}[3d])"));
                for text in forms.into_iter().chain(sum) {
                    let answer =
                        query.query(&text, &[("time", &time), ("max_source_resolution", resolution)]).await.unwrap();
                    let is_right = matches!(values(&answer)[..], [found] if (found - total).abs() < 1e-6);
                    assert!(is_right, "{text} at {resolution}: {answer:?}");
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn late_deltas_in_a_downsampled_window_count_or_cause_a_warning() {
    let site = Site::new();
    let upload = |range: TimeRange, delay: i64| {
        let times = (1..60).map(|minute| START + DAY + minute * MINUTE + delay);
        let (timestamps, values) = times.flat_map(|time| [(time - 1, -0.0), (time, 10.0)]).unzip();
        let labels = Labels::from_pairs([("__name__", "events_total")]);
        let events = Series { labels, timestamps, values, ..Series::default() };
        write_series(&site.bucket, &[("cluster", "east")], range, [events]).unwrap();
    };
    upload(DAYS, 1_000);
    site.compact(&[EXPIRE[0], EXPIRE[3]]).await;
    upload(TimeRange::new(START + DAY, START + DAY + 2 * HOUR - 1), 9_000);
    let [_store, query] = site.serve(&[]).await;
    let time = (DAYS.maxt / 1_000).to_string();
    let params = [("time", time.as_str()), ("max_source_resolution", "5m")];
    let answer = query.query("increase(events_total[2d])", &params).await.unwrap();
    let has_warning = answer.warnings().iter().any(|text| text.contains("late deltas"));
    assert!(values(&answer) == [1_180.0] || has_warning, "{answer:?}");
}
