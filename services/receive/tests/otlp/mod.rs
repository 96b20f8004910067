//! Tests the spellings and options of OTLP.

use crate::stage::{Stage, check, now};
use farview_proto::thanos::info::{InfoRequest, info_client::InfoClient};
use serde_json::{Value, json};

async fn send(stage: &Stage, request: &Value) -> String {
    stage.post("otlp", &[("Content-Type", "application/json")], request.to_string().into_bytes()).await
}

/// Returns a request in which two scopes count under the same name.
fn two_scopes() -> Value {
    let time = now() * 1_000_000;
    let scope = |name: &str, value: u64| {
        let point = json!({"timeUnixNano": time, "asInt": value, "attributes": [{"key": "db.name", "value": {"stringValue": "a"}}]});
        let sum = json!({"isMonotonic": true, "aggregationTemporality": 2, "dataPoints": [point]});
        json!({"scope": {"name": name}, "metrics": [{"name": "db.time", "unit": "s", "sum": sum}]})
    };
    json!({"resourceMetrics": [{"scopeMetrics": [scope("postgres", 5), scope("redis", 7)]}]})
}

#[tokio::test]
async fn equal_series_of_two_scopes_are_reported_or_get_labels() {
    let stage = Stage::start(&[]).await;
    check(send(&stage, &two_scopes()).await, 200, "--receive.otlp-promote-scope-metadata");
    let stage = Stage::start(&["--receive.otlp-promote-scope-metadata", "--receive.default-tenant-id=t"]).await;
    assert!(send(&stage, &two_scopes()).await.ends_with("{}"));
    let row = |scope, value| {
        format!("{{__name__=db_time_seconds_total, db_name=a, otel_scope_name={scope}, tenant_id=t}} [{value}]")
    };
    stage.expect(&[&row("postgres", "5.0"), &row("redis", "7.0")]).await;
}

#[tokio::test]
async fn label_names_are_those_of_thanos_on_request() {
    let request = serde_json::from_str(&two_scopes().to_string().replace("db.name", "db..name")).unwrap();
    for (flags, label) in [(&[][..], "db__name"), (&["--farview.otlp-spelling=thanos"], "db_name")] {
        let stage = Stage::start(flags).await;
        check(send(&stage, &request).await, 200, "");
        stage
            .expect(&[&format!("{{__name__=db_time_seconds_total, {label}=a, tenant_id=default-tenant}} [5.0]")])
            .await;
        let info = InfoClient::new(stage.channel.clone()).info(InfoRequest::default()).await.unwrap();
        assert_eq!(format!("{info:?}").contains("the label db__name, but with db_name"), flags.is_empty());
    }
}

#[tokio::test]
async fn names_follow_the_translation_strategy() {
    for (strategy, labels) in [
        ("UnderscoreEscapingWithoutSuffixes", "db_time, db_name"),
        ("NoUTF8EscapingWithSuffixes", "db.time_seconds_total, db.name"),
        ("NoTranslation", "db.time, db.name"),
    ] {
        let stage = Stage::start(&[&format!("--receive.otlp-translation-strategy={strategy}")]).await;
        check(send(&stage, &two_scopes()).await, 200, "");
        stage.expect(&[&format!("{{__name__={labels}=a, tenant_id=default-tenant}} [5.0]")]).await;
    }
}

#[tokio::test]
async fn all_spellings_of_protobuf_json_are_stored() {
    let stage = Stage::start(&[]).await;
    let point =
        json!({"time_unix_nano": (now() * 1_000_000).to_string(), "as_double": "1", "flags": "0", "attributes": null});
    let metric = json!({"name": "a_b", "description": null, "gauge": {"data_points": [point]}});
    check(send(&stage, &json!({"resource_metrics": [{"scope_metrics": [{"metrics": [metric]}]}]})).await, 200, "");
    stage.expect(&["{__name__=a_b, tenant_id=default-tenant} [1.0]"]).await;
    let status = r#"{"code":3,"message":"the body is not an OTLP request with metrics: it has no resourceMetrics"}"#;
    check(send(&stage, &json!({"resourceLogs": [{}]})).await, 400, status);
}
