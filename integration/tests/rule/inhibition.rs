//! Tests the shipped inhibition rules with a real Alertmanager.

use farview_integration::alerts::start_alertmanager_with;
use farview_integration::kubernetes::repository;
use farview_integration::process::http;
use farview_testkit::until;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_receiver_inhibits_the_absent_alerts_of_its_ruler() {
    let dir = tempfile::tempdir().unwrap();
    let rules = std::fs::read_to_string(repository().join("kustomize/examples/agents/inhibit-rules.yaml")).unwrap();
    let keys = format!("route: {{receiver: nobody}}\n{rules}");
    let alertmanager = start_alertmanager_with(dir.path(), &keys).await.unwrap();
    let url = format!("{}/api/v2/alerts", alertmanager.url());
    let send = async |labels: Value| http().post(&url).json(&json!([{"labels": labels}])).send().await.unwrap();
    for name in ["KubeAPIDown", "KubeletDown", "KubeSchedulerDown", "KubeControllerManagerDown", "DiskFull"] {
        send(json!({"alertname": name, "ruler": "global"})).await;
    }
    // A Prometheus that evaluates the rule itself lacks no data.
    send(json!({"alertname": "KubeAPIDown", "cluster": "east"})).await;
    let count = async |filter: &str| {
        let response = http().get(format!("{url}?{filter}")).send().await.unwrap();
        response.json::<Vec<Value>>().await.unwrap().len()
    };
    assert_eq!(count("inhibited=false").await, 6);
    send(json!({"alertname": "FarviewRuleDataMissing", "ruler": "global", "source": "receive"})).await;
    until("four alerts are inhibited", async || count("inhibited=false").await == 3).await;
}
