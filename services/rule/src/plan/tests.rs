//! Compares the results of plans with those of the rules' own queries, over an HTTP server with the real engine.

use super::*;
use crate::book::tests::book;
use crate::client::Query;
use crate::config::Config;
use crate::servers::{Finder, Servers, ServersConfig};
use axum::Form;
use axum::routing::post;
use farview_bootstrap::Process;
use farview_discovery::{DnsMetrics, HickoryConfig, HickoryLookup};
use farview_model::Labels;
use farview_promql::engine::{Engine, EngineOptions, QueryContext, Value};
use farview_promql::memory::MemoryStorage;
use parking_lot::Mutex;

const HOUR: i64 = 3_600_000;
const END: i64 = 72 * HOUR;

/// Three applications, with a sample every ten minutes and one every minute at the end. `c` has no errors.
fn storage() -> MemoryStorage {
    let mut storage = MemoryStorage::default();
    let times = (0..END - HOUR).step_by(600_000).chain((END - HOUR..=END).step_by(60_000));
    let series = ["a", "b.*", "c"].into_iter().flat_map(|app| ["200", "500", ""].map(|code| (app, code)));
    for (n, (app, code)) in series.filter(|series| *series != ("c", "500")).enumerate() {
        for (pod, le) in [("1", "1"), ("1", "+Inf"), ("2", "1"), ("2", "+Inf")] {
            let mut samples = Samples::default();
            let speed = (n + le.len()) as f64 * if pod == "1" { 0.1 } else { 0.7 };
            times.clone().for_each(|t| samples.push(t, (t / 60_000 % 1_000) as f64 * speed));
            let labels = [("__name__", "x"), ("app", app), ("code", code), ("pod", pod), ("le", le), ("replica", "r")];
            storage.add(Labels::from_pairs(labels), samples);
        }
    }
    storage
}

struct Stage {
    client: Client,
    queries: Arc<Mutex<Vec<String>>>,
}

impl Stage {
    /// Starts a server that removes the label `replica`, as a query service does.
    async fn start() -> Self {
        let engine = Arc::new(Engine::new(EngineOptions { workers: 1, ..EngineOptions::default() }).unwrap());
        let queries = Arc::new(Mutex::new(Vec::new()));
        let storage = storage();
        let log = Arc::clone(&queries);
        let remote = Arc::clone(&engine);
        let answer = async move |Form(form): Form<HashMap<String, String>>| {
            log.lock().push(form["query"].clone());
            let t = (form["time"].parse::<f64>().unwrap() * 1_000.0).round() as i64;
            let mut value = remote.instant(&QueryContext::default(), &storage, &form["query"], t).unwrap().value;
            if let Value::Vector(all) = &mut value {
                all.iter_mut().for_each(|series| series.labels = series.labels.without(|name| name == "replica"));
            }
            let mut body = r#"{"data":{"#.to_owned();
            farview_promql::answer_json::push_value(&mut body, &value);
            ([("x-farview-complete", "true")], body + "}}")
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(axum::serve(listener, axum::Router::new().route("/api/v1/query", post(answer))).into_future());
        let process = Process::for_test("rule");
        let finder = Finder {
            lookup: Arc::new(
                HickoryLookup::new(HickoryConfig { name_servers: vec![address], ..HickoryConfig::default() }).unwrap(),
            ),
            interval: std::time::Duration::from_secs(30),
            metrics: process.registry.register(|registry| DnsMetrics::register(registry, &["test"])),
            connections: 1,
        };
        let servers =
            Servers::start(ServersConfig::from_flag(&address.to_string(), 0).unwrap(), &finder, &process.tasks);
        let flags = farview_config::parse::<Config>([format!("--query={address}")]).unwrap().query;
        let client = Client::new(
            vec![servers.unwrap()],
            None,
            engine.with_options(engine.options().clone()),
            &flags,
            Default::default(),
        );
        Self { client, queries }
    }

    /// Evaluates the plans at time `t`, and compares each result with that of the rule's own query. Returns the queries of the plans, and
    /// the rules that need their own.
    async fn compare(&self, rules: &[(String, Option<Plan>)], t: i64) -> (Vec<String>, Vec<String>) {
        let mut results = Vec::new();
        let mut separate = Vec::new();
        self.queries.lock().clear();
        for (query, plan) in rules {
            let result = match plan {
                Some(plan) => plan.evaluate(&self.client, t).await.ok(),
                None => None,
            };
            match result {
                Some(samples) => results.push((query, samples)),
                None => separate.push(query.clone()),
            }
        }
        let queries = self.queries.lock().clone();
        let by_labels =
            |all: Vec<Sample>| all.into_iter().map(|one| (one.labels, one.value)).collect::<BTreeMap<_, _>>();
        for (query, samples) in results {
            let own = self.client.query(Query::instant("rule", query, t)).await.unwrap();
            let found = by_labels(samples);
            let expected = by_labels(own.samples);
            let is_close =
                |(a, b): (&f64, &f64)| a == b || (a - b).abs() <= 1e-12 * b.abs() || a.is_nan() && b.is_nan();
            let is_equal = found.keys().eq(expected.keys()) && found.values().zip(expected.values()).all(is_close);
            assert!(is_equal, "{query} at {t}: {found:?}, expected {expected:?}");
        }
        (queries, separate)
    }
}

/// Plans rules, each in a group of its own.
fn plans(queries: impl IntoIterator<Item = String>) -> Vec<(String, Option<Plan>)> {
    let group = |(n, query): (usize, String)| format!("- {{name: g{n}, rules: [{{record: r{n}, expr: {query:?}}}]}}\n");
    let book = book(&format!("groups:\n{}", queries.into_iter().enumerate().map(group).collect::<String>()));
    let rules: Vec<_> = book.rules.iter().enumerate().map(|(n, entry)| (book.circle(n), entry.split.clone())).collect();
    book.rules.iter().map(|entry| entry.rule.query.clone()).zip(plan(&rules)).collect()
}

fn for_each_app(templates: &[&str]) -> Vec<(String, Option<Plan>)> {
    let apps = ["a", "b.*", "c", "unknown"];
    plans(templates.iter().flat_map(|text| apps.map(|app| text.replace("APP", &format!("app='{app}'")))))
}

#[tokio::test]
async fn rules_with_one_selector_share_one_query() {
    let rules = for_each_app(&[
        "sum(rate(x{APP}[5m]))",
        "sum by (code) (rate(x{APP}[5m]))",
        "sum(rate(x{APP, code=~'5..'}[5m])) / sum(rate(x{APP}[5m]))",
        "sum(rate(x{APP, code=''}[5m])) or vector(0)",
        "histogram_quantile(0.3, sum by (le) (rate(x{APP, code!='500'}[5m])))",
        "topk(1, sum by (pod, app) (rate(x{APP}[5m]))) > 0.01",
        // The highest tree that is split has to fit into the stack of the calling thread.
        &format!("{}sum(rate(x{{APP}}[5m])){}", "abs(".repeat(24), ")".repeat(24)),
        "scalar(sum(rate(x{APP}[5m])))",
    ]);
    let (queries, separate) = Stage::start().await.compare(&rules, END).await;
    assert_eq!(queries, [r#"sum by (app, code, le, pod) (rate(x{app=~"a|b\\.\\*|c|unknown"}[5m]))"#]);
    assert_eq!(separate, [""; 0]);
}

#[tokio::test]
async fn all_aggregations_and_filters_give_the_results_of_their_own_queries() {
    let mut templates = vec!["x{APP} > 300".to_owned(), "x{APP, pod!='1'} > 300".to_owned()];
    for op in ["sum", "count", "min", "max", "group", "avg", "stddev", "stdvar"] {
        for grouping in ["", "by (pod)", "by (code, app)", "without (app, le)", "without (pod, replica)"] {
            for inner in ["x{APP}", "x{APP, code=~'2..|'}", "-abs(max_over_time(rate(x{APP, le='1'}[3m])[5m:1m]) - 1)"]
            {
                templates.push(format!("{op} {grouping} ({inner})"));
            }
        }
    }
    let rules = for_each_app(&templates.iter().map(String::as_str).collect::<Vec<_>>());
    let (queries, separate) = Stage::start().await.compare(&rules, END).await;
    assert!(separate.is_empty() && queries.len() * 5 < rules.len(), "{} queries, {separate:?}", queries.len());
}

#[tokio::test]
async fn rules_send_their_own_queries_if_sharing_could_change_or_enlarge_the_answer() {
    let mut rules = for_each_app(&[
        "absent(x{APP})",
        "x{APP} / on (pod, le, code) x{APP}",
        "sum(rate(x{APP, replica=~'r'}[5m]))",
        "sum(label_replace(x{APP}, 'app', 'other', '', ''))",
        "sum({__name__=~'x|y', APP})",
        "sum(rate(x{APP}[5m]))",
    ]);
    rules.extend(plans(["sum(x{replica='r'})", "sum(x{replica='s'})", "sum(x{pod='1'})"].map(str::to_owned)));
    let (_, separate) = Stage::start().await.compare(&rules, END).await;
    assert_eq!(separate.len(), rules.len() - 4, "{separate:#?}");
}

#[tokio::test]
async fn the_middle_of_a_long_range_is_read_once_per_hour() {
    let rules = plans(
        [
            "sum_over_time(x{app='a'}[2d]) / count_over_time(x{app='a'}[2d])",
            "sum by (pod) (avg_over_time(x[1d] offset 90m))",
            "max_over_time(x{pod='1'}[30h]) - min_over_time(x{pod='1'}[1y]) - x",
        ]
        .map(str::to_owned),
    );
    let stage = Stage::start().await;
    let mut counts = Vec::new();
    for t in [END - 20 * 60_000, END - 19 * 60_000, END - 1, END] {
        let (queries, separate) = stage.compare(&rules, t).await;
        assert_eq!(separate, [""; 0]);
        counts.push(queries.len());
    }
    // There are six totals with two or three pieces, and one selector.
    assert_eq!(counts[..2], [19, 13]);
}
