//! Tests the shipped inhibition rules with a real Alertmanager.

use farview_integration::alerts::start_alertmanager_with;
use farview_integration::kubernetes::repository;
use farview_integration::process::http;
use farview_testkit::until;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_inhibits_the_alerts_that_follow_from_it() {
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

    send(json!({"alertname": "FarviewSourcesMissing"})).await;
    send(json!({"alertname": "FarviewReceiveErrors"})).await;
    for cause in ["error", "missing_data"] {
        send(json!({"alertname": "FarviewRuleEvaluationsFail", "cause": cause})).await;
    }
    assert_eq!(count("inhibited=false").await, 5);
    assert_eq!(count("inhibited=false&filter=cause=error").await, 1);
    send(json!({"alertname": "FarviewRuleDataMissing", "ruler": "global", "source": "bucket"})).await;
    let errors = "inhibited=false&filter=alertname=FarviewReceiveErrors";
    until("the bucket explains the errors", async || count(errors).await == 0).await;
}
