//! Tests the deletion of series.

use super::*;
use crate::moving::tools;
use crate::receive::{now, start_all};
use farview_integration::process::http;
use farview_testkit::poll;
use serde_json::json;

pub(super) const SECRET: &str = "jane@example.com";
pub(super) const LOGINS: &str = "sum by (user) (count_over_time(logins[1h]))";

/// Creates a site that also has the metric `logins` for two users.
pub(super) fn with_logins() -> Site {
    let site = Site::new();
    let login = |user| {
        let timestamps: Vec<i64> = (DAYS.mint..DAYS.maxt).step_by(MINUTE as usize).collect();
        let labels = Labels::from_pairs([("__name__", "logins"), ("pod", "login"), ("user", user)]);
        Series { labels, values: vec![1.0; timestamps.len()], timestamps, ..Series::default() }
    };
    for replica in 0..2 {
        let series = MESH.series(replica, DAYS).chain([login(SECRET), login("bob")]);
        farview_workload::blocks::write_series(
            &site.bucket,
            &[("cluster", "east"), ("replica", &replica.to_string())],
            DAYS,
            series,
        )
        .unwrap();
    }
    site
}

pub(super) async fn delete_series(site: &Site, args: &[&str]) -> String {
    let (is_done, said) = tools(&site.bucket, &[&["bucket", "delete-series"], args].concat()).await;
    assert!(is_done, "{said}");
    said
}

/// Returns the error for the cancellation of the deletion whose ID is at the start of `said`.
pub(super) async fn refusal_to_cancel(site: &Site, said: &str) -> String {
    let (is_done, refusal) =
        tools(&site.bucket, &["bucket", "delete-series", &format!("--cancel={}", &said[..26])]).await;
    assert!(!is_done, "{refusal}");
    refusal
}

/// Returns the number of different answers that contain the secret.
pub(super) async fn sightings(query: &Farview) -> usize {
    let mut answers = Vec::new();
    for resolution in ["0s", "5m"] {
        answers.extend([
            ask(query, LOGINS, DAYS.maxt, resolution).await,
            ask(query, "sum by (user) (logins)", DAYS.maxt, resolution).await,
        ]);
    }
    answers.push(query.get("/api/v1/series", &[("match[]", "logins")]).await.unwrap());
    answers.push(query.get("/api/v1/label/user/values", &[]).await.unwrap());
    let texts: Vec<String> = answers.iter().map(|answer| answer.json.to_string()).collect();
    assert!(texts.iter().all(|text| text.contains("bob")), "{texts:?}");
    texts.iter().filter(|text| text.contains(SECRET)).count()
}

pub(super) async fn wait_for_sightings(query: &Farview, count: usize) {
    let check = async || {
        Some(sightings(query).await).filter(|found| *found != count).map_or(Ok(()), |found| Err(found.to_string()))
    };
    poll("the answers have changed", check).await.unwrap();
}

/// Returns the files that contain the secret.
pub(super) fn traces(folder: &Path) -> Vec<PathBuf> {
    let trace = |path: PathBuf| match std::fs::read(&path) {
        Ok(bytes) => Vec::from_iter(bytes.windows(SECRET.len()).any(|part| part == SECRET.as_bytes()).then_some(path)),
        Err(_) => traces(&path),
    };
    std::fs::read_dir(folder).unwrap().flat_map(|entry| trace(entry.unwrap().path())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_series_are_hidden_at_once_and_leave_no_trace_in_the_bucket() {
    let site = with_logins();
    site.compact(&[]).await;
    let [_store, query] = site.serve(&[]).await;
    assert_eq!(sightings(&query).await, 6);
    let traffic = points(&ask(&query, TRAFFIC, DAYS.maxt, "auto").await);
    let selector = format!("--match={{user='{SECRET}'}}");

    let said = delete_series(&site, &[&selector]).await;
    wait_for_sightings(&query, 0).await;
    assert!(!site.compact(&[]).await.contains("created"), "blocks are not changed during the grace period");
    assert!(delete_series(&site, &[]).await.contains("it can be cancelled until"));
    delete_series(&site, &[&format!("--cancel={}", &said[..26])]).await;
    wait_for_sightings(&query, 6).await;

    let said = delete_series(&site, &[&selector, "--grace=0s", "--max-time=-1d"]).await;
    let mut log = site.compact(&[]).await;
    let status = delete_series(&site, &[]).await;
    assert!(
        status.contains("old blocks that it deletes after --delete-delay: 5") && !status.contains("has to search"),
        "{status}"
    );
    log += &site.compact(&["--delete-delay=0s"]).await;
    let status = delete_series(&site, &[]).await;
    assert!(status.contains(": finished at ") && status.contains("the disk of a Prometheus server"), "{status}");
    assert!(!log.contains(SECRET) && !status.contains(SECRET));
    assert_eq!(traces(&site.bucket), [] as [PathBuf; 0]);
    assert!(refusal_to_cancel(&site, &said).await.contains("there is no open deletion"));

    let [_store, query] = site.serve(&[]).await;
    assert_eq!(sightings(&query).await, 0);
    let after = ask(&query, TRAFFIC, DAYS.maxt, "auto").await;
    assert!(uses_rollups(&after) && points(&after) == traffic);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_admin_api_deletes_some_hours_of_a_pod_also_from_the_totals() {
    let site = with_logins();
    site.compact(&[]).await;
    let [_store, query] = site.serve(&[]).await;
    let from = (START + 10 * HOUR) / 1_000;
    let to = (START + 20 * HOUR) / 1_000 - 1;
    let form = format!("match[]={{pod='login',user='bob'}}&start={from}&end={to}");
    for (flag, status) in [("--no-web.enable-admin-api", 403), ("--web.enable-admin-api", 204)] {
        let flags = [
            site.bucket_flag(),
            format!("--data-dir={}", site.dir.path().display()),
            "--farview.deletion-grace=0s".to_owned(),
        ];
        let compactor = start(
            site.dir.path(),
            "compact",
            &[&flags[..], &[flag, "--wait", "--wait-interval=1h"].map(str::to_owned)].concat(),
        )
        .await;
        let response = http().post(format!("{}/api/v1/admin/tsdb/delete_series", compactor.url())).body(form.clone());
        assert_eq!(response.send().await.unwrap().status(), status);
    }
    // The windows at the borders of the time range differ between the resolutions.
    let is_right = |answer: &Answer| {
        let all: Vec<_> =
            points(answer).into_values().flatten().filter(|(time, _)| ![from, to + 1].contains(time)).collect();
        all.len() > 80 && all.into_iter().all(|(time, sum)| sum == if (from..to).contains(&time) { 1.0 } else { 2.0 })
    };
    let check = async || {
        Some(ask(&query, "sum(logins)", DAYS.maxt, "5m").await)
            .filter(|answer| !is_right(answer))
            .map_or(Ok(()), |answer| Err(format!("{answer:?}")))
    };
    poll("the hours are hidden", check).await.unwrap();
    assert!(is_right(&ask(&query, "sum(logins)", DAYS.maxt, "0s").await));
    assert_eq!(sightings(&query).await, 6, "the series has samples at other times");

    site.compact(&["--delete-delay=0s", "--farview.claim-timeout=1s"]).await;
    assert!(delete_series(&site, &[]).await.contains(": finished at "));
    let [_store, query] = site.serve(&[]).await;
    let totals = ask(&query, "sum(logins)", DAYS.maxt, "5m").await;
    assert!(uses_rollups(&totals) && is_right(&totals), "{totals:?}");
    for (text, resolution) in [("sum(logins)", "0s"), ("sum(logins{pod='login'})", "5m")] {
        assert!(is_right(&ask(&query, text, DAYS.maxt, resolution).await), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_request_is_reported_and_does_not_stop_the_others() {
    let site = with_logins();
    let folder = site.bucket.join("farview/deletions");
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(folder.join("0.json"), "{}").unwrap();
    std::fs::write(folder.join("large.json"), vec![b' '; 2 << 20]).unwrap();
    let is_reported = |(is_done, said): &(bool, String)| {
        !is_done && ["0", "large"].iter().all(|name| said.contains(&format!("/{name}.json is not a deletion request")))
    };
    delete_series(&site, &[&format!("--match={{user='{SECRET}'}}"), "--grace=0s", "--max-time=-1d"]).await;
    let [_store, query] = site.serve(&[]).await;
    assert_eq!(sightings(&query).await, 0);
    let answer = ask(&query, LOGINS, DAYS.maxt, "0s").await;
    assert!(answer.json["warnings"].to_string().contains("may contain deleted series"), "{answer:?}");

    let (is_done, said) = site.replicate().await;
    assert!(!is_done && said.contains("the copy shows deleted series"), "{said}");
    let backup = format!("--objstore-backup.config={}", folder_bucket(&site.dir.path().join("backup")));
    for args in [&["bucket", "backup", &backup][..], &["bucket", "delete-series"]] {
        let result = tools(&site.bucket, args).await;
        assert!(is_reported(&result), "{result:?}");
    }
    let result = site.try_compact(&["--delete-delay=0s", "--downsampling.disable"]).await;
    assert!(is_reported(&result), "{result:?}");
    assert_eq!((traces(&site.bucket), site.rollups().len()), (Vec::new(), 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_by_pod_ends_although_its_roll_ups_have_just_been_merged() {
    let site = Site::new();
    for range in farview_workload::blocks::windows(DAYS, 8 * HOUR).take(2) {
        site.upload(&MESH, 0, range);
        site.compact(&["--downsampling.disable"]).await;
    }
    delete_series(&site, &["--match=istio_requests_total{pod!=''}", "--grace=0s", "--max-time=-1d"]).await;
    site.compact(&["--downsampling.disable", "--delete-delay=0s"]).await;
    let status = delete_series(&site, &[]).await;
    assert!(status.contains(": finished at "), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn exemplars_and_statistics_do_not_show_the_labels_of_deleted_series() {
    let site = Site::new();
    let (all, url) = start_all(site.dir.path(), &["--store.deletions-interval=200ms"]).await;
    let time = (now() - MINUTE) * 1_000_000;
    let point = |user: &str| {
        let attributes = json!([{"key": "user", "value": {"stringValue": user}}]);
        let exemplars = json!([{"timeUnixNano": time, "asInt": 1, "traceId": "5b8efff798038103d269b633813fc60c"}]);
        json!({"timeUnixNano": time, "asInt": 1, "attributes": attributes, "exemplars": exemplars})
    };
    let metric = json!({"name": "logins", "gauge": {"dataPoints": [point(SECRET), point("bob")]}});
    let body = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]});
    http().post(format!("{url}/api/v1/otlp")).json(&body).send().await.unwrap().error_for_status().unwrap();
    let shows_secret = async |expected: bool| {
        let exemplars = all.get("/api/v1/query_exemplars", &[("query", "logins")]).await.unwrap();
        let statistics = all.get("/api/v1/status/tsdb", &[]).await.unwrap();
        let texts = [exemplars, statistics].map(|answer| answer.json.to_string());
        let is_right = texts.iter().all(|text| text.contains("bob") && text.contains(SECRET) == expected);
        if is_right { Ok(()) } else { Err(texts.join("\n")) }
    };
    poll("the series are shown", async || shows_secret(true).await).await.unwrap();
    delete_series(&site, &[&format!("--match={{user='{SECRET}'}}")]).await;
    poll("the series is hidden", async || shows_secret(false).await).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_behind_another_query_service_hides_the_series_of_a_new_receiver() {
    let site = with_logins();
    let address = farview_testkit::ports::free().unwrap();
    let flags = [site.bucket_flag(), format!("--remote-write.address={address}")];
    let receiver = start(site.dir.path(), "receive", &flags).await;
    let metric = json!({"name": "logins", "gauge": {"dataPoints": [{"timeUnixNano": now() * 1_000_000, "asInt": 1}]}});
    let body = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]});
    http().post(format!("http://{address}/api/v1/otlp")).json(&body).send().await.unwrap().error_for_status().unwrap();
    let [_store, lower] = site.serve(&[]).await;
    let query = query_over(site.dir.path(), &[&lower, &receiver]).await;
    let text = "last_over_time(logins[1h])";
    query.until(text, &[], "the series", |answer| answer.vector().len() == 1).await.unwrap();
    delete_series(&site, &["--match=logins"]).await;
    query.until(text, &[], "no series", |answer| answer.is_complete() && answer.vector().is_empty()).await.unwrap();
}
