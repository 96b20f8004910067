//! Tests that clients of Prometheus get the same responses as from Prometheus: the exact requests of Grafana's data source, and promtool.

use farview_integration::Farview;
use farview_testkit::ports::free;
use farview_testkit::prometheus::{Prometheus, ScrapeTarget, Version};
use reqwest::{Client, Response};
use serde_json::Value;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

const RULES: &str = "groups: [{name: g, rules: [{record: 'a:b', expr: 'sum(farview_linear)', labels: {x: y}}]}]";

struct Stage {
    prometheus: Prometheus,
    _target: ScrapeTarget,
    _sidecar: Farview,
    query: Farview,
}

impl Stage {
    async fn start(dir: &Path, version: Version, args: &[&str]) -> Self {
        let target = ScrapeTarget::start(3).await.unwrap();
        let builder = Prometheus::builder().version(version).external_label("cluster", "a").rules(RULES);
        let prometheus = builder.job("world", [target.addr()]).start().await.unwrap();
        prometheus.wait_for("a:b", 1).await.unwrap();
        let binary = farview_integration::binary().unwrap();
        let start = |name: &str, args: Vec<String>| {
            Farview::start(&binary, dir, name, name, (free().unwrap(), free().unwrap()), &args).unwrap()
        };
        let mut sidecar = start("sidecar", vec![format!("--prometheus.url={}", prometheus.url())]);
        sidecar.ready().await.unwrap();
        let own = args.iter().map(|arg| (*arg).to_owned());
        let mut query = start("query", own.chain([format!("--endpoint={}", sidecar.grpc)]).collect());
        query.ready().await.unwrap();
        Self { prometheus, _target: target, _sidecar: sidecar, query }
    }

    /// Returns a time in whole seconds before which Prometheus has stored samples, and will store no more.
    async fn settled_time(&self) -> f64 {
        self.prometheus.wait_for("count_over_time(farview_total[1m]) > 1", 3).await.unwrap();
        let time = now().ceil();
        self.prometheus.wait_for(&format!("timestamp(farview_linear) > {time}"), 3).await.unwrap();
        time
    }
}

/// Returns the structure of JSON: field names and types of values. Lists have each kind of item once, and external labels are left out.
fn shape(value: &Value) -> Value {
    match value {
        Value::Object(map) => {
            let own = map.iter().filter(|(name, _)| !["cluster", "warnings", "infos"].contains(&name.as_str()));
            Value::Object(own.map(|(name, value)| (name.clone(), shape(value))).collect())
        }
        Value::Array(list) => {
            let mut shapes: Vec<Value> = list.iter().map(shape).collect();
            // The order of series in Prometheus depends on when it first saw them.
            if list.iter().all(Value::is_object) {
                shapes.sort_by_key(Value::to_string);
            }
            shapes.dedup();
            Value::Array(shapes)
        }
        Value::String(_) => "string".into(),
        Value::Number(_) => "number".into(),
        other => other.clone(),
    }
}

async fn json(response: Response) -> (u16, Value) {
    let status = response.status().as_u16();
    let text = response.text().await.unwrap();
    (status, serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}")))
}

fn now() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs_f64()
}

/// Parameters that Grafana adds to every URL with `customQueryParameters`.
const CUSTOM: &str = "dedup=true&partial_response=true&max_source_resolution=auto&unknown=1";

/// Path, parameters, and whether they are sent by POST.
type Asked<'a> = (&'a str, Vec<(&'a str, &'a str)>, bool);

#[tokio::test(flavor = "multi_thread")]
async fn requests_of_grafana_get_the_same_responses_as_from_prometheus() {
    let dir = tempfile::tempdir().unwrap();
    let stage = Stage::start(dir.path(), Version::Three, &[]).await;
    let client = Client::new();
    let end = stage.settled_time().await;
    let start = end - 60.0;
    let millis = format!("{:.0}", start * 1e3);
    let later = format!("{:.0}", end * 1e3);
    let from = start.to_string();
    let to = end.to_string();
    let times = [("start", from.as_str()), ("end", to.as_str())];
    let with_times = |more: &[(&'static str, &'static str)]| [more, &times[..]].concat();
    let requests: Vec<Asked<'_>> = vec![
        ("query_range", with_times(&[("query", "farview_linear"), ("step", "15"), ("timeout", "60s")]), true),
        ("query_range", with_times(&[("query", "sum(rate(farview_total[30s]))"), ("step", "15.000")]), false),
        ("query", vec![("query", "farview_linear"), ("time", &to)], true),
        ("query", vec![("query", "1+1"), ("time", "4")], false),
        ("query", vec![("query", "vector(0)/0"), ("time", &to), ("stats", "all")], true),
        ("query", vec![("query", "scalar(farview_linear{series=\"1\"})"), ("time", &to)], true),
        ("query", vec![("query", "nothing_of_that_name"), ("time", &to)], true),
        ("query", vec![("query", "sum(")], true),
        ("query", vec![("time", &to)], true),
        ("query_range", with_times(&[("query", "up"), ("step", "0")]), true),
        // Grafana's probe at startup, with milliseconds instead of seconds.
        ("query_exemplars", vec![("query", "test"), ("start", &millis), ("end", &later)], true),
        ("rules", vec![], false),
        ("alerts", vec![], false),
        ("targets", vec![("state", "active")], false),
        ("metadata", vec![("limit", "40000")], false),
        ("metadata", vec![("metric", "farview_linear")], false),
        ("labels", with_times(&[("limit", "40000")]), true),
        ("labels", with_times(&[("match[]", "farview_linear"), ("match[]", "up")]), true),
        ("label/series/values", with_times(&[("match[]", "farview_linear"), ("limit", "40000")]), false),
        ("label/__name__/values", with_times(&[]), false),
        ("label/nothing/values", with_times(&[]), false),
        ("series", with_times(&[("match[]", "{__name__!=\"\"}"), ("limit", "40000")]), true),
        ("series", with_times(&[]), true),
    ];
    for (path, params, posted) in requests {
        let ask = async |server: &str| {
            let url = format!("{server}/api/v1/{path}?{CUSTOM}");
            let request = if posted { client.post(url).form(&params) } else { client.get(url).query(&params) };
            json(request.header("X-Dashboard-Uid", "abc").send().await.unwrap()).await
        };
        let ours = ask(&stage.query.url()).await;
        let theirs = ask(&stage.prometheus.url()).await;
        let what = format!("{path} {params:?}\nours:   {ours:?}\ntheirs: {theirs:?}");
        assert_eq!(ours.0, theirs.0, "{what}");
        assert_eq!(ours.1["status"], theirs.1["status"], "{what}");
        assert_eq!(ours.1["errorType"], theirs.1["errorType"], "{what}");
        let mut own = shape(&ours.1["data"]);
        let mut wanted = shape(&theirs.1["data"]);
        // Thanos adds a partial response strategy to rules. Prometheus 3 adds the interval to targets, and more statistics.
        for value in [&mut own, &mut wanted] {
            value.as_object_mut().and_then(|data| data.remove("stats"));
        }
        match (&own, &wanted) {
            (Value::Object(own), Value::Object(wanted)) if path == "rules" || path == "targets" => {
                assert!(own.keys().eq(wanted.keys()) || own.keys().all(|key| wanted.contains_key(key)), "{what}");
            }
            _ => assert_eq!(own, wanted, "{what}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn http_api_has_the_details_that_clients_rely_on() {
    let dir = tempfile::tempdir().unwrap();
    let stage = Stage::start(dir.path(), Version::Two, &["--log.level=info"]).await;
    let client = Client::new();
    let url = format!("{}/api/v1", stage.query.url());
    let get = async |path: &str| client.get(format!("{url}/{path}")).send().await.unwrap();

    // Parameters in the form and in the URL are combined.
    for (inline, posted) in [("query=time()", [("time", "7")]), ("time=7", [("query", "time()")])] {
        let response = client.post(format!("{url}/query?{inline}")).form(&posted).send().await.unwrap();
        assert_eq!(json(response).await.1["data"]["result"][1], "7", "{inline}");
    }

    // Only gzip is used, because Grafana misinterprets deflate.
    let plain = reqwest::Client::builder().no_gzip().build().unwrap();
    for (accepted, used) in [("gzip, deflate, br, zstd", Some("gzip")), ("deflate, br", None)] {
        let request = plain.get(format!("{url}/status/flags")).header("accept-encoding", accepted);
        let response = request.send().await.unwrap();
        let encoding = response.headers().get("content-encoding").map(|value| value.to_str().unwrap());
        assert_eq!(encoding, used, "{accepted}");
    }

    // With the field `features`, Grafana would take Farview for Mimir. Incomplete responses must not be cached.
    let build = json(get("status/buildinfo").await).await.1;
    assert!(build["data"]["version"].is_string() && build["data"].get("features").is_none(), "{build}");
    let stats = json(get("query?query=farview_linear&stats=all").await).await.1;
    assert!(stats["data"]["stats"]["samples"]["totalQueryableSamples"].as_u64() >= Some(3), "{stats}");
    let text = get("query?query=farview_linear").await.text().await.unwrap();
    assert!(text.find("\"resultType\"") < text.find("\"result\""), "{text}");
    let limited = json(get("series?match[]=farview_linear&limit=1").await).await.1;
    assert_eq!(limited["data"].as_array().unwrap().len(), 1);
    assert_eq!(limited["warnings"][0], "results truncated due to limit");
    assert_eq!(get("query?query=sum(").await.headers()["cache-control"], "no-store");

    // The OpenAPI document has exactly the existing paths.
    let document = get("openapi.yaml").await.text().await.unwrap();
    let document: Value = serde_saphyr::from_str(&document).unwrap();
    let paths = document["paths"].as_object().unwrap();
    assert!(paths.len() > 20);
    for path in paths.keys().filter(|path| !path.ends_with("/live")) {
        let response = get(&path.trim_start_matches('/').replace("{name}", "job")).await;
        let wanted: &[u16] = if document["paths"][path].get("get").is_some() { &[200, 400] } else { &[405] };
        assert!(wanted.contains(&response.status().as_u16()), "{path}: {response:?}");
    }
    let not_found = "path not found: /api/v1/nothing; Prometheus' API is below /api/v1 of a query service, and /api/v1/openapi.yaml lists its paths";
    assert_eq!(json(get("nothing").await).await, (404, json_error("not_found", not_found)));
    let features = json(get("features").await).await.1;
    assert!(
        features["data"]["promql_functions"]["rate"] == true && features["data"]["promql_functions"]["info"] == false
    );
}

fn json_error(kind: &str, text: &str) -> Value {
    serde_json::json!({ "status": "error", "errorType": kind, "error": text })
}

#[tokio::test(flavor = "multi_thread")]
async fn promtool_prints_the_same_results_as_from_prometheus() {
    let dir = tempfile::tempdir().unwrap();
    for version in Version::ALL {
        let stage = Stage::start(dir.path(), version, &[]).await;
        let to = stage.settled_time().await;
        let from = to - 20.0;
        let start = format!("--start={from}");
        let end = format!("--end={to}");
        let time = format!("--time={to}");
        let commands: [(&str, &[&str], &[&str]); 4] = [
            ("instant", &[&time], &["farview_linear"]),
            ("range", &[&start, &end, "--step=5s"], &["sum by (series) (farview_total)"]),
            ("series", &["--match=farview_linear"], &[]),
            ("labels", &[], &["series"]),
        ];
        for (command, options, arguments) in commands {
            let run = |server: String| {
                let mut promtool = std::process::Command::new(version.promtool().unwrap());
                let output =
                    promtool.args(["query", command]).args(options).arg(server).args(arguments).output().unwrap();
                assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
                // The sidecar adds the external label.
                let text = String::from_utf8(output.stdout).unwrap();
                let mut lines: Vec<String> = text.replace("cluster=\"a\", ", "").lines().map(str::to_owned).collect();
                lines.sort();
                lines
            };
            let ours = run(stage.query.url());
            let theirs = run(stage.prometheus.url());
            assert!(ours.len() >= 3 && ours == theirs, "{command}\nours:   {ours:#?}\ntheirs: {theirs:#?}");
        }
    }
}
