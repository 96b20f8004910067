//! Tests the ways in and out: import, remote read, federation, backup and restore, and the query frontend.

use crate::receive::{blocks, flush, now, push, start, start_all, wait_for_pushes};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use farview_integration::blocks::folder_bucket;
use farview_integration::kubernetes::tool;
use farview_integration::process::{Answer, http};
use farview_integration::{Farview, binary, remote_write};
use farview_model::{Series, TimeRange, is_stale_nan};
use farview_testkit::poll;
use farview_testkit::ports::free;
use farview_testkit::prometheus::{Prometheus, ScrapeTarget, Version};
use farview_workload::{DAY, MEMORY, MINUTE, Mesh, REQUESTS};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;
use std::sync::Arc;

const START: i64 = 1_700_006_400_000;
const MONTHS: TimeRange = TimeRange { mint: START, maxt: START + 61 * DAY - 1 };
const MESH: Mesh =
    Mesh { workloads: 1, pods: 1, release_interval: 3 * DAY, interval: 10 * MINUTE, classic: false, ..Mesh::SMALL };

/// Runs `farview tools` with a bucket in a folder. Returns whether it has succeeded, and its output.
pub(crate) async fn tools(bucket: &Path, args: &[&str]) -> (bool, String) {
    let mut command = tokio::process::Command::new(binary().unwrap());
    command.arg("tools").args(args).arg(format!("--objstore.config={}", folder_bucket(bucket)));
    let output = command.current_dir(bucket.parent().unwrap()).output().await.unwrap();
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

async fn import(bucket: &Path, name: &str, source: &str) -> String {
    let range = ["--min-time=2023-11-15T00:00:00Z", "--max-time=2024-01-14T23:59:59.999Z"];
    let label = format!("--label=source=\"{name}\"");
    let (is_done, said) = tools(bucket, &["import", source, &label, range[0], range[1], "--block-duration=2d"]).await;
    assert!(is_done, "{name}: {said}");
    said
}

/// Returns all samples of a selector, without the label `source`.
async fn samples(url: &str, selector: &str) -> BTreeMap<String, Value> {
    let query = format!("{selector}[62d]");
    let time = (MONTHS.maxt / 1_000 + 1).to_string();
    let answer = Answer::get(url, "/api/v1/query", &[("query", &query), ("time", &time)]).await.unwrap();
    assert!(answer.status == 200 && answer.warnings().is_empty(), "{answer:?}");
    let entry = |series: &Value| {
        let mut series = series.clone();
        series.sort_all_objects();
        let mut labels = series.as_object_mut().unwrap().remove("metric").unwrap();
        labels.as_object_mut().unwrap().retain(|name, _| name != "source");
        (labels.to_string(), series)
    };
    answer.json["data"]["result"].as_array().unwrap().iter().map(entry).collect()
}

fn openmetrics(all: &[Series]) -> String {
    let mut text = String::from("\u{feff}# A comment\r\n");
    for series in all {
        for (time, value) in series.timestamps.iter().zip(&series.values).filter(|(_, value)| !is_stale_nan(**value)) {
            write!(text, "{} {value} {}\r\n", series.labels, *time as f64 / 1_000.0).unwrap();
        }
    }
    text + "# EOF\r\n"
}

async fn victoria(dir: &Path, series: &[Series]) -> Farview {
    let program = tool("victoriametrics/usr/bin/victoria-metrics").unwrap();
    let address = free().unwrap();
    let data = format!("-storageDataPath={}", dir.join("victoria").display());
    let args = vec![format!("-httpListenAddr={address}"), data, "-retentionPeriod=100y".to_owned()];
    let mut server = Farview::start_as(&program, dir, "victoria", (address, address), args, BTreeMap::new()).unwrap();
    server.ready().await.unwrap();
    remote_write::send(&format!("{}/api/v1/write", server.url()), series).await.unwrap();
    let is_stored = async || {
        http().get(format!("{}/internal/force_flush", server.url())).send().await.unwrap();
        let export = http().get(format!("{}/api/v1/export?match[]={{__name__!=''}}", server.url()));
        let lines = export.send().await.unwrap().text().await.unwrap().lines().count();
        if lines >= series.len() { Ok(()) } else { Err(format!("{lines} series")) }
    };
    poll("VictoriaMetrics has all series", is_stored).await.unwrap();
    server
}

#[tokio::test(flavor = "multi_thread")]
async fn two_months_from_each_source_are_imported_once_and_can_be_read_out_again() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let bucket = dir.join("bucket");
    let history = dir.join("history");
    let mut builder = Prometheus::builder().version(Version::Three);
    for block in MESH.write_blocks(&history, &[], 0, MONTHS, 18 * DAY).unwrap() {
        builder = builder.blocks(&history.join(block.ulid.to_string()));
    }
    let prometheus = builder.start().await.unwrap();
    // VictoriaMetrics has no native histograms, and rounds fractions.
    let whole = |series: &Series| [REQUESTS, MEMORY].contains(&series.labels.metric_name());
    let floats: Vec<Series> = MESH.series(0, MONTHS).filter(whole).collect();
    let victoria = victoria(dir, &floats).await;
    std::fs::write(dir.join("samples.txt"), openmetrics(&floats)).unwrap();

    let all = "__name__=~'.+'";
    let some = format!("__name__=~'{REQUESTS}|{MEMORY}'");
    let sources = [
        ("folder", format!("--from-folder={}", history.display()), all),
        ("read", format!("--from-remote-read={}", prometheus.url()), all),
        ("victoria", format!("--from-victoriametrics={}", victoria.url()), &some),
        ("file", "--from-openmetrics=samples.txt".to_owned(), &some),
    ];
    for (name, source, _) in &sources {
        assert!(import(&bucket, name, source).await.contains(" 0 already in the bucket"));
        // An interrupted run has left out a block.
        std::fs::remove_dir_all(blocks(&bucket).into_iter().max().unwrap()).unwrap();
        assert!(import(&bucket, name, source).await.contains("blocks: 1 imported"), "{name}");
    }
    let again = ["import", &sources[3].1, "--label=source=\"file\"", "--block-duration=2d", "--again"];
    assert!(tools(&bucket, &again).await.1.contains("blocks: 31 imported, 0 already"));
    let flags = [
        format!("--objstore.config={}", folder_bucket(&bucket)),
        format!("--data-dir={}", dir.join("store").display()),
    ];
    let store = start(dir, "store", &flags).await;
    let query = start(dir, "query", &[format!("--endpoint={}", store.grpc)]).await;
    query.until("vector(1)", &[], "the store", Answer::is_complete).await.unwrap();
    for (name, _, matcher) in &sources {
        let expected = samples(&prometheus.url(), &format!("{{{matcher}}}")).await;
        assert!(expected.len() > 40, "{}", expected.len());
        assert!(samples(&query.url(), &format!("{{{matcher}, source='{name}'}}")).await == expected, "{name}");
    }

    let config = format!("remote_read: [{{url: '{}/api/v1/read', read_recent: true}}]", query.url());
    for version in Version::ALL {
        let reader = Prometheus::builder().version(version).config(&config).start().await.unwrap();
        let selector = format!("{{{some}, source='read'}}");
        assert!(samples(&reader.url(), &selector).await == samples(&query.url(), &selector).await, "{version:?}");
    }
}

async fn text(url: String) -> String {
    http().get(url).send().await.unwrap().text().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_of_prometheus_get_true_values_through_a_frontend() {
    let dir = tempfile::tempdir().unwrap();
    let target = ScrapeTarget::start(3).await.unwrap();
    let builder = Prometheus::builder().external_label("cluster", "a\"b").interval(std::time::Duration::from_secs(1));
    let mut prometheus = builder.job("job", [target.addr()]).start().await.unwrap();
    let all = start(dir.path(), "all", &[format!("--prometheus.url={}", prometheus.url())]).await;
    let address = free().unwrap();
    let downstream = format!("--query-frontend.downstream-url={}", all.url());
    let args = ["query-frontend", &format!("--http-address={address}"), &downstream, "--tracing.config=type: JAEGER"];
    let args = args.map(str::to_owned).to_vec();
    let mut frontend =
        Farview::start_as(&binary().unwrap(), dir.path(), "frontend", (address, address), args, BTreeMap::new())
            .unwrap();
    frontend.ready().await.unwrap();
    assert!(frontend.log().contains("starting without tracing"), "{}", frontend.log());
    let has_samples = |answer: &Answer| answer.is_complete() && !answer.vector().is_empty();
    frontend.until("count_over_time(up[1m]) > 3", &[], "some scrapes", has_samples).await.unwrap();

    let url = frontend.url();
    let federated = text(format!("{url}/federate?match[]=up")).await;
    let line = format!("up{{cluster=\"a\\\"b\",instance=\"{}\",job=\"job\"}} 1 ", target.addr());
    assert!(federated.starts_with(&format!("# TYPE up untyped\n{line}")), "{federated}");
    let has_interval = async || {
        let config = text(format!("{url}/api/v1/status/config")).await;
        if config.contains("scrape_interval: 1s") { Ok(()) } else { Err(config) }
    };
    poll("the scrape interval is known", has_interval).await.unwrap();
    assert!(text(format!("{url}/api/v1/scrape_pools")).await.contains(r#"["job"]"#));
    assert!(text(format!("{url}/api/v1/alertmanagers")).await.contains(r#""activeAlertmanagers":[]"#));
    assert!(text(format!("{url}/api/v1/write")).await.contains("--remote-write.address of a receiver"));

    // The format has no place for a warning.
    prometheus.kill().await.unwrap();
    let response = http().get(format!("{url}/federate?match[]=up")).send().await.unwrap();
    assert!(response.status().is_server_error(), "{response:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_has_the_blocks_and_the_journal() {
    let dir = tempfile::tempdir().unwrap();
    let old = dir.path().join("old");
    let new = dir.path().join("new");
    let time = now() - 60_000;
    [&old, &new].into_iter().for_each(|folder| std::fs::create_dir(folder).unwrap());
    let (all, url) = start_all(&old, &[]).await;
    let backup = folder_bucket(&dir.path().join("backup"));
    let flag = format!("--objstore-backup.config={backup}");
    for round in 0..3 {
        push(&url, time + round).await;
        if round == 0 {
            flush(&all.url()).await;
        }
        let (is_done, said) = tools(&old.join("bucket"), &["bucket", "backup", &flag]).await;
        assert!(is_done, "{said}");
    }
    let target = format!("--objstore-to.config={}", folder_bucket(&dir.path().join("copy")));
    let (is_done, said) =
        tools(&old.join("bucket"), &["bucket", "replicate", "--single-run", &target, "--http-address=127.0.0.1:0"])
            .await;
    assert!(!is_done && said.contains("farview tools bucket backup"), "{said}");
    drop(all);

    let (is_done, said) = tools(&new.join("bucket"), &["bucket", "restore", &flag]).await;
    assert!(is_done, "{said}");
    let (all, url) = start_all(&new, &[]).await;
    wait_for_pushes(&all, 3).await;
    push(&url, time + 3).await;
    wait_for_pushes(&all, 4).await;
    let (is_done, said) = tools(&new.join("bucket"), &["bucket", "restore", &flag]).await;
    assert!(is_done && said.contains("newer journal"), "{said}");
    push(&url, time + 4).await;
    wait_for_pushes(&all, 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_notices_the_lost_block_of_a_tenant_that_has_begun_later_than_its_log() {
    let dir = tempfile::tempdir().unwrap();
    let bucket = dir.path().join("bucket");
    let backup = format!("--objstore-backup.config={}", folder_bucket(&dir.path().join("backup")));
    let (all, url) =
        start_all(dir.path(), &["--no-farview.compaction", "--receive.split-tenant-label-name=cluster"]).await;
    let time = now() - 60_000;
    for tenant in ["first", "second"] {
        crate::rule::push_zeros(&url, &[("m", tenant)], vec![time]).await;
    }
    assert!(tools(&bucket, &["bucket", "backup", &backup]).await.0);
    flush(&all.url()).await;
    drop(all);
    let of_second = || {
        blocks(&bucket)
            .into_iter()
            .find(|block| std::fs::read_to_string(block.join("meta.json")).unwrap().contains("second"))
    };
    std::fs::remove_dir_all(of_second().unwrap()).unwrap();
    let (is_done, said) = tools(&bucket, &["bucket", "backup", &backup]).await;
    assert!(!is_done && said.contains("1 lost samples"), "{said}");
    let (is_done, said) = tools(&bucket, &["bucket", "restore", &backup]).await;
    assert!(is_done && of_second().is_some() && blocks(&bucket).len() == 2, "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_fails_without_the_bucket_of_the_journal() {
    let dir = tempfile::tempdir().unwrap();
    let [old, new] = ["old", "new"].map(|name| dir.path().join(name));
    [&old, &new].into_iter().for_each(|folder| std::fs::create_dir(folder).unwrap());
    let journal = |site: &Path| format!("--farview.journal-objstore.config={}", folder_bucket(&site.join("journal")));
    let backup = format!("--objstore-backup.config={}", folder_bucket(&dir.path().join("backup")));
    let time = now() - 60_000;
    let (all, url) = start_all(&old, &[&journal(&old)]).await;
    push(&url, time).await;
    flush(&all.url()).await;
    push(&url, time + 1).await;
    for (site, command) in [(&old, "backup"), (&new, "restore")] {
        let (is_done, said) = tools(&site.join("bucket"), &["bucket", command, &backup]).await;
        assert!(!is_done && said.contains("set --farview.journal-objstore.config"), "{said}");
        let (is_done, said) = tools(&site.join("bucket"), &["bucket", command, &backup, &journal(site)]).await;
        assert!(is_done, "{said}");
    }
    let (restored, _) = start_all(&new, &[&journal(&new)]).await;
    wait_for_pushes(&restored, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_repeats_a_failed_request_and_compares_a_window_before_it_skips_it() {
    let dir = tempfile::tempdir().unwrap();
    let day = TimeRange::new(START, START + DAY - 1);
    let mut servers = Vec::new();
    for workloads in [1, 2] {
        let history = dir.path().join(format!("history-{workloads}"));
        let block = Mesh { workloads, ..MESH }.write_blocks(&history, &[], 0, day, DAY).unwrap().remove(0);
        let builder = Prometheus::builder().version(Version::Three).blocks(&history.join(block.ulid.to_string()));
        servers.push(builder.start().await.unwrap());
    }
    // A gateway for two tenants. It is busy at first.
    let (targets, answers) = tokio::sync::mpsc::unbounded_channel();
    let answers = Arc::new(parking_lot::Mutex::new(answers));
    let forward = move |body: axum::body::Bytes| {
        let target: Option<String> = answers.lock().try_recv().unwrap();
        async move {
            let url = target.ok_or(StatusCode::SERVICE_UNAVAILABLE)?;
            let response = http().post(format!("{url}/api/v1/read")).body(body).send().await.unwrap();
            let kind = [(CONTENT_TYPE, response.headers()[CONTENT_TYPE].clone())];
            Ok::<_, StatusCode>((kind, response.bytes().await.unwrap()))
        }
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let source = format!("--from-remote-read=http://{}", listener.local_addr().unwrap());
    let router = axum::Router::new().fallback(forward);
    tokio::spawn(axum::serve(listener, router).into_future());
    targets.send(None).unwrap();
    let range = ["--min-time=2023-11-15T00:00:00Z", "--max-time=2023-11-15T23:59:59.999Z"];
    let args = ["import", &source, "--label=source=\"gateway\"", range[0], range[1]];
    for (tenant, expected) in [(0, "1 imported"), (0, "0 imported"), (1, "1 imported")] {
        targets.send(Some(servers[tenant].url())).unwrap();
        let (is_done, said) = tools(&dir.path().join("bucket"), &args).await;
        assert!(is_done && said.contains(&format!("blocks: {expected}")), "{said}");
    }
}

#[tokio::test]
async fn an_import_warns_of_earlier_samples_unless_they_are_deleted() {
    let jane = "--match={user=\"jane\"}";
    for (deletion, is_warned) in [
        (&["--match={cluster=\"east\"}"][..], false),
        (&[jane], false),
        (&["--match={user=\"joe\"}"], true),
        (&[jane, "--max-time=2023-11-15T00:00:30Z"], true),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let bucket = dir.path().join("bucket");
        let warns = async |users: &[&str], value: u32| {
            let line = |user, time| format!("logins{{user=\"{user}\"}} {value} {}\n", time / 1_000);
            let text: String = users.iter().map(|user| line(user, START) + &line(user, START + MINUTE)).collect();
            std::fs::write(dir.path().join("history.om"), text + "# EOF\n").unwrap();
            let args = ["import", "--from-openmetrics=history.om", "--label=cluster=\"east\""];
            let (is_done, said) = tools(&bucket, &args).await;
            assert!(is_done && said.contains("blocks: 1 imported"), "{said}");
            said.contains("warning: ")
        };
        assert!(!warns(&["jane", "joe"], 1).await);
        let (is_done, said) = tools(&bucket, &[&["bucket", "delete-series"], deletion].concat()).await;
        assert!(is_done, "{said}");
        assert_eq!(warns(&["jane"], 2).await, is_warned, "{deletion:?}");
        // The deletion does not apply to the second import.
        assert!(warns(&["jane"], 3).await, "{deletion:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn prometheus_federates_native_histograms() {
    let dir = tempfile::tempdir().unwrap();
    let (all, url) = start_all(dir.path(), &[]).await;
    let recent = TimeRange::new(now() - 2 * MINUTE, now());
    let series = Mesh { interval: 15_000, ..MESH }.series(0, recent).find(|one| !one.histograms.is_empty()).unwrap();
    let metric = series.labels.metric_name().to_owned();
    remote_write::send(&format!("{url}/api/v1/receive"), &[series]).await.unwrap();
    let config = format!(
        "scrape_configs: [{{job_name: federate, scrape_interval: 1s, honor_labels: true, metrics_path: /federate, \
         scrape_protocols: [PrometheusProto], params: {{'match[]': [{metric}]}}, static_configs: [{{targets: ['{}']}}]}}]",
        all.http
    );
    let builder = Prometheus::builder().version(Version::Three).arg("--enable-feature=native-histograms");
    let reader = builder.config(&config).start().await.unwrap();
    let query = format!("sum(histogram_quantile(0.5, {metric})) + sum(histogram_count({metric}))");
    let is_same = async || {
        let copy = Answer::get(&reader.url(), "/api/v1/query", &[("query", &query)]).await.unwrap();
        let original = all.query(&query, &[]).await.unwrap();
        let is_same = !copy.vector().is_empty() && copy.vector() == original.vector();
        if is_same { Ok(()) } else { Err(format!("{copy:?} {original:?}")) }
    };
    poll("Prometheus has the histogram", is_same).await.unwrap();
}
