//! Tests the web UI in a real browser, with real Prometheus servers and a path prefix. The scripts are in `services/query/ui/e2e`.

use farview_integration::kubernetes::repository;
use farview_integration::process::{Answer, http};
use farview_integration::world::{Plan, World};
use farview_integration::{Farview, history, services};
use farview_model::TimeRange;
use farview_model::time::unix_millis;
use farview_objstore::{BucketConfig, BucketMetrics};
use farview_testkit::poll;
use farview_testkit::ports::free;
use farview_testkit::prometheus::ScrapeTarget;
use farview_testkit::s3::Fault;
use prometheus_client::registry::Registry;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

/// A label value that would run a script if it were interpreted as HTML.
const HOSTILE: &str = "# HELP farview_hostile A text that wants to be more.\n# TYPE farview_hostile gauge\n\
    farview_hostile{text=\"<img src=x onerror=document.title='owned'>\"} 5\n";

const DAY: i64 = 86_400_000;
/// Start of a range of two weeks, aligned in the same way as in the compactor, ms.
const START: i64 = 1_480 * 14 * DAY;

const RULES: &str = "- name: farview
  interval: 1s
  rules:
  - {record: 'farview:up:count', expr: count(up)}
  - record: shop:errors:ratio
    expr: sum by (service) (rate(shop_errors_total[20s])) / sum by (service) (rate(shop_requests_total[20s]))
  - {alert: ShopFails, expr: 'shop:errors:ratio > 0.05', labels: {severity: warning}}
";

/// Returns the metrics of six pods at time `t`, ms. The first always has the most errors, until `shop-4` begins to fail.
fn shop(t: i64, fails_since: Option<i64>) -> String {
    let failed = fails_since.map_or(0, |since| (t - since).max(0) / 20);
    let mut lines = vec!["shop_forgotten 1".to_owned()];
    for (name, values) in
        [("errors", [t / 100, t / 500, t / 500, t / 500, t / 500 + failed, t / 500]), ("requests", [t / 10; 6])]
    {
        let sample =
            |(i, value)| format!("shop_{name}_total{{service=\"shop\",pod=\"shop-{i}\",zone=\"{}\"}} {value}", i % 2);
        lines.extend(values.into_iter().enumerate().map(sample));
    }
    lines.extend((0..210).map(|i| format!("shop_stock{{item=\"{i}\"}} {i}")));
    lines.join("\n") + "\n# EOF\n"
}

fn tool(path: &str, script: &str) -> PathBuf {
    let path = repository().join(".tools").join(path);
    assert!(path.exists(), "no {}: run integration/tools/{script}", path.display());
    path
}

/// A browser that runs the scripts in `services/query/ui/e2e`.
struct Browser {
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
    /// The failures of all scripts.
    failures: String,
    process: Child,
}

impl Browser {
    fn start() -> Self {
        let mut process = Command::new(tool("bin/node", "ui"))
            .current_dir(repository().join("services/query/ui"))
            .arg("e2e/run.mjs")
            .arg(tool("chromium/chromium", "browser"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let output = BufReader::new(process.stdout.take().unwrap()).lines();
        Self { input: process.stdin.take().unwrap(), output, failures: String::new(), process }
    }

    /// Runs a script on the pages at `url`.
    async fn test(&mut self, script: &str, url: &str) {
        println!("{script}:");
        self.input.write_all(format!("{script} {url}\n").as_bytes()).await.unwrap();
        loop {
            let line = self.output.next_line().await.unwrap().expect("the browser runs the script");
            if let Ok(result) = serde_json::from_str::<serde_json::Value>(&line) {
                match result["failures"].as_str().unwrap() {
                    "" => {}
                    failures => self.failures += &format!("{script}:\n{failures}\n"),
                }
                return;
            }
            // The duration of a test.
            println!("{line}");
        }
    }

    /// Closes the browser, which deletes its profile, and fails if a script has failed.
    async fn finish(mut self) {
        drop(self.input);
        assert!(self.process.wait().await.unwrap().success());
        assert!(self.failures.is_empty(), "{}", self.failures);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ui_answers_queries_and_shows_missing_data() {
    let dir = tempfile::tempdir().unwrap();
    let hostile = ScrapeTarget::saying(HOSTILE).await.unwrap();
    let fails_since = Arc::new(OnceLock::new());
    let since = Arc::clone(&fails_since);
    let pods = ScrapeTarget::openmetrics(move |t| shop(t, since.get().copied())).await.unwrap();
    let plan = Plan {
        targets: vec![hostile.addr(), pods.addr()],
        query_args: vec![
            "--web.external-prefix=/global/view".to_owned(),
            "--web.blocks-url=https://blocks.example/".to_owned(),
        ],
        rules: Some(services::rules() + RULES),
        has_compactor: false,
        // At least the previous month.
        ..Plan::with_services(62)
    };
    let mut world = World::start(&farview_integration::binary().unwrap(), dir.path(), plan).await.unwrap();
    for (query, series) in [
        ("count by (cluster) (farview_hostile)", 2),
        ("ALERTS{alertname='TargetDown'}", 2),
        // The services are scraped every minute.
        ("up{job='mesh'}", 2),
    ] {
        let wanted = |answer: &Answer| answer.is_complete() && answer.vector().len() >= series;
        world.global.until(query, &[], "both clusters", wanted).await.unwrap();
    }
    let mut browser = Browser::start();
    let url = format!("{}/global/view", world.global.url());
    browser.test("queries", &url).await;
    fails_since.set(unix_millis(SystemTime::now())).unwrap();
    browser.test("graphs", &url).await;
    browser.test("pages", &url).await;
    // A graph of an hour has a point every 10 seconds.
    let fired = "ALERTS{alertname='ShopFails'} offset 10s";
    world.global.until(fired, &[], "the alert", |answer| answer.vector().len() == 2).await.unwrap();
    browser.test("cause", &url).await;

    // Queries for old data wait for the bucket.
    let bucket = &world.archive.as_ref().unwrap().server;
    bucket.inject(|_, _| Some(Fault::Hang));
    browser.test("cancel", &url).await;
    bucket.heal();

    let count = "count by (cluster) (up)";
    world.clusters[0].prometheus[0].kill().await.unwrap();
    // Each Prometheus of the pair has series about itself that the other one lacks, so only queries for other series are complete.
    let both = |answer: &Answer| {
        answer.warnings().is_empty() && answer.vector().len() == 2 && answer.infos().concat().contains("is missing for")
    };
    world
        .global
        .until("count by (cluster) (farview_hostile)", &[], "both clusters without one replica", both)
        .await
        .unwrap();
    browser.test("replica", &url).await;
    browser.test("gone", &world.clusters[0].query.url()).await;

    world.clusters[1].prometheus[0].kill().await.unwrap();
    let east = |answer: &Answer| {
        answer.vector().len() == 1
            && answer.warnings().concat().contains("{cluster=\"west\", replica=\"a\"} is missing for")
    };
    world.global.until(count, &[], "east alone", east).await.unwrap();
    browser.test("missing", &url).await;

    let binary = farview_integration::binary().unwrap();
    let addresses = (free().unwrap(), free().unwrap());
    let mut alone = Farview::start(&binary, dir.path(), "alone", "query", addresses, &[]).unwrap();
    alone.ready().await.unwrap();
    browser.test("alone", &alone.url()).await;
    browser.finish().await;
}

/// Rules for the global view. The first alert fires, because the target `warehouse` is down in both clusters.
const GLOBAL_RULES: &str = "groups:
- name: global
  interval: 2s
  rules:
  - alert: DownEverywhere
    expr: count by (job) (max by (job, cluster) (up) == 0) > 1 and on () count(max by (cluster) (up)) > 0
    labels: {severity: critical}
    annotations: {summary: '{{ $labels.job }} is down in {{ $value }} clusters'}
  - {record: 'global:up:count', expr: count(up)}
- name: tolerant
  interval: 2s
  partial_response_strategy: warn
  rules:
  - {alert: NoTargets, expr: absent(up)}
";

#[tokio::test(flavor = "multi_thread")]
async fn pages_explain_the_alerts_of_a_ruler_and_try_new_ones() {
    let dir = tempfile::tempdir().unwrap();
    let rules = dir.path().join("global.yaml");
    std::fs::write(&rules, GLOBAL_RULES).unwrap();
    let ruler_args = Some(vec![format!("--rule-file={}", rules.display())]);
    // Every four weeks have a bad day.
    let plan = Plan { ruler_args, has_compactor: false, rules: None, ..Plan::with_services(29) };
    let mut world = World::start(&farview_integration::binary().unwrap(), dir.path(), plan).await.unwrap();
    let firing = |answer: &Answer| answer.is_complete() && answer.vector().len() == 1;
    world.global.until("ALERTS{alertname='DownEverywhere'} offset 3s", &[], "the alert", firing).await.unwrap();
    let mut browser = Browser::start();
    browser.test("alerting", &world.global.url()).await;

    world.clusters[1].prometheus[0].kill().await.unwrap();
    poll("all rules lack data", async || {
        let rules = world.global.get("/api/v1/rules", &[]).await.map_err(|error| error.to_string())?.json.to_string();
        if rules.matches("incomplete data: ").count() == 3 { Ok(()) } else { Err(rules) }
    })
    .await
    .unwrap();
    let rulers = world.rulers.as_ref().unwrap();
    browser.test("incomplete", &world.global.url()).await;
    browser.test("ruler", &rulers.members[rulers.owner_of("global").await.unwrap()].url()).await;
    browser.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_blocks_page_shows_what_a_compactor_does() {
    let dir = tempfile::tempdir().unwrap();
    let bucket = dir.path().join("bucket");
    let yaml = farview_integration::blocks::folder_bucket(&bucket);
    let metrics = BucketMetrics::register(&mut Registry::default());
    let store = BucketConfig::parse(&yaml, "test").unwrap().create(metrics).unwrap();
    let mut ids = Vec::new();
    for cluster in ["east", "west"] {
        let range = TimeRange::new(START, START + 20 * DAY - 1);
        history::write(&store, &dir.path().join("stage"), &[("cluster", cluster)], 0, range).await.unwrap();
        ids.push(farview_block::list(&store).await.unwrap().blocks.into_keys().collect::<Vec<_>>());
    }
    let bad = ids[1].iter().find(|id| !ids[0].contains(id)).unwrap().to_string();
    std::fs::write(bucket.join(&bad).join("index"), "not an index").unwrap();
    let binary = farview_integration::binary().unwrap();
    let start = |name: &str, service: &str, flags: &[&str]| {
        let mut args = vec![format!("--objstore.config={yaml}")];
        args.extend(flags.iter().map(|flag| (*flag).to_owned()));
        Farview::start(&binary, dir.path(), name, service, (free().unwrap(), free().unwrap()), &args).unwrap()
    };
    let data = format!("--data-dir={}", dir.path().join("data").display());
    let mut compactor = start("compact", "compact", &["--wait", "--wait-interval=1s", "--consistency-delay=0s", &data]);
    compactor.ready().await.unwrap();
    let overview = async |url: &str| -> serde_json::Value {
        http().get(format!("{url}/api/v1/blocks/overview")).send().await.unwrap().json().await.unwrap()
    };
    let done = poll("everything else is compacted", async || {
        let json = overview(&compactor.url()).await;
        let blocks = json["data"]["streams"].as_array().into_iter().flatten();
        let blocks = blocks.flat_map(|stream| stream["blocks"].as_array().into_iter().flatten());
        let hourly = blocks.filter(|block| block["resolution"] == 3_600_000).count();
        let is_done =
            hourly > 0 && json["data"]["jobs"] == serde_json::json!([]) && json["data"]["blocked"][0]["block"] == bad;
        if is_done { Ok(()) } else { Err(format!("{json}\n{}", compactor.log())) }
    });
    done.await.unwrap();
    let mut browser = Browser::start();
    browser.test("blocks", &compactor.url()).await;

    // The same page without a compactor, below a prefix.
    let flags = ["bucket", "web", "--web.route-prefix=/bucket", "--disable-admin-operations"];
    let mut viewer = start("web", "tools", &flags);
    viewer.ready().await.unwrap();
    let url = format!("{}/bucket", viewer.url());
    poll("the bucket is listed", async || {
        let json = overview(&url).await;
        if json["data"]["streams"].as_array().is_some_and(|all| all.len() == 2) {
            Ok(())
        } else {
            Err(json.to_string())
        }
    })
    .await
    .unwrap();
    browser.test("bucket", &url).await;
    browser.finish().await;
}

#[tokio::test]
async fn ui_is_served_below_the_prefix_and_the_root_redirects_there() {
    let dir = tempfile::tempdir().unwrap();
    let binary = farview_integration::binary().unwrap();
    let client = reqwest::Client::builder().redirect(reqwest::redirect::Policy::none()).build().unwrap();
    let below = |route: &str, external: &str| {
        let args = [format!("--web.route-prefix={route}"), format!("--web.external-prefix={external}")];
        Farview::start(&binary, dir.path(), "query", "query", (free().unwrap(), free().unwrap()), &args).unwrap()
    };
    // A reverse proxy may remove the external prefix or keep it.
    for (route, external, wanted) in [
        (
            "",
            "/x",
            vec![
                ("/", 200, ""),
                ("/graph", 200, ""),
                ("/nonsense", 404, ""),
                ("/x", 307, "x/"),
                ("/x/", 200, ""),
                ("/x/api/v1/status/flags", 200, ""),
            ],
        ),
        (
            "/a/b/",
            "/x",
            vec![
                ("/", 307, "a/b/"),
                ("/a/b", 307, "b/"),
                ("/a/b/graph", 200, ""),
                ("/x/", 404, ""),
                ("/api/v1/status/flags", 404, ""),
            ],
        ),
    ] {
        let mut query = below(route, external);
        query.ready().await.unwrap();
        for (path, status, location) in wanted {
            let answer = client.get(format!("{}{path}", query.url())).send().await.unwrap();
            let leads = answer.headers().get("location").map_or("", |value| value.to_str().unwrap());
            assert_eq!((answer.status().as_u16(), leads), (status, location), "{route} {external} {path}");
        }
    }
    let mut wrong = below("/{any}", "");
    wrong.ended().await.unwrap();
    assert!(wrong.log().contains("--web.route-prefix"), "{}", wrong.log());
}
