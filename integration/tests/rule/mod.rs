//! Tests rulers with real query services, Prometheus servers and an Alertmanager. `FARVIEW_RULE_ROUNDS` sets the number of faults.

mod backfill;
pub(crate) mod bucket;
mod corrections;
mod doctor;
mod edits;
mod faults;
mod inhibition;
mod labels;
mod late;
mod missing;
mod other_rulers;
mod outages;
mod reference;
mod remote_write;
mod restarts;
mod silent_agents;
mod unstored;
mod waiting;

pub(crate) use bucket::push_zeros;

use farview_integration::alerts::{Inbox, Received};
use farview_integration::process::Answer;
use farview_integration::{Farview, binary};
use farview_model::time::unix_millis;
use farview_testkit::poll;
use farview_testkit::ports::free;
use serde_json::Value;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, SystemTime};

fn now() -> i64 {
    unix_millis(SystemTime::now())
}

fn addresses() -> (SocketAddr, SocketAddr) {
    (free().unwrap(), free().unwrap())
}

/// Starts a service and waits until it is ready. `name` begins with the service.
async fn start(dir: &Path, name: &str, addresses: (SocketAddr, SocketAddr), args: &[String]) -> Farview {
    let service = name.split('-').next().unwrap();
    let mut farview = Farview::start(&binary().unwrap(), dir, name, service, addresses, args).unwrap();
    farview.ready().await.unwrap();
    farview
}

/// Writes a rule file, and returns the arguments of a ruler for it. A busy machine has 12 s to repeat an alert.
fn rule_arguments(dir: &Path, rules: &str, inbox: &Inbox) -> Vec<String> {
    std::fs::write(dir.join("first.rules"), rules).unwrap();
    vec![
        format!("--rule-file={}/*.rules", dir.display()),
        format!("--alertmanagers.url={}", inbox.url),
        "--eval-interval=1s".to_owned(),
        "--resend-delay=3s".to_owned(),
    ]
}

/// Waits until an alert arrives after the time `since` that `wanted` accepts.
async fn arrival(inbox: &Inbox, name: &str, since: i64, wanted: impl Fn(&Received) -> bool) -> Received {
    let find = async || {
        let all = inbox.named(name);
        all.iter().find(|alert| alert.arrived > since && wanted(alert)).cloned().ok_or_else(|| format!("{all:#?}"))
    };
    poll(&format!("{name} arrives"), find).await.unwrap()
}

/// Checks that Alertmanager would have taken an alert as firing without a break.
fn assert_uninterrupted(all: &[Received]) {
    for pair in all.windows(2) {
        let is_continued = pair[1].is_firing() && pair[1].arrived < pair[0].ends_at;
        assert!(is_continued && pair[1].starts_at == pair[0].starts_at, "{pair:#?}");
    }
}

/// Returns the rule with this name from the rules API.
async fn shown_rule(service: &Farview, name: &str) -> Value {
    let find = async || {
        let answer = service.get("/api/v1/rules", &[("rule_name[]", name)]).await.unwrap().json;
        let mut rules = answer["data"]["groups"].as_array().into_iter().flatten().map(|group| &group["rules"][0]);
        rules.find(|rule| rule.is_object()).cloned().ok_or(answer.to_string())
    };
    poll("the API shows the rule", find).await.unwrap()
}

/// Waits until a rule that records `time()` has reached the present, and checks that each second since `from` has exactly one sample.
async fn assert_each_second(url: &str, metric: &str, from: i64) {
    let from = from / 1_000;
    let until = now() / 1_000;
    let query = format!("{metric}[{}ms]", (until - from) * 1_000 + 500);
    let time = until.to_string();
    let check = async || {
        tokio::time::sleep(Duration::from_millis(200)).await;
        let answer = Answer::get(url, "/api/v1/query", &[("query", &query), ("time", &time)]).await.unwrap().json;
        let series = answer["data"]["result"].as_array().cloned().unwrap_or_default();
        let points = series.iter().flat_map(|series| series["values"].as_array().unwrap());
        let points: Vec<(f64, f64)> =
            points.map(|point| (point[0].as_f64().unwrap(), point[1].as_str().unwrap().parse().unwrap())).collect();
        let expected: Vec<(f64, f64)> = (from..=until).map(|second| (second as f64, second as f64)).collect();
        let lacking: Vec<_> = expected.iter().filter(|point| !points.contains(point)).collect();
        if points == expected { Ok(()) } else { Err(format!("{} samples, lacking {lacking:?}", points.len())) }
    };
    poll(&format!("{metric} has a sample for each second"), check).await.unwrap();
}
