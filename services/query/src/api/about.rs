//! Information about the service: its version, `/features` and `/openapi.yaml`.

use super::{Api, response};
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use farview_promql::functions::{FUNCTIONS, Gate};
use farview_telemetry::BuildInfo;
use serde_json::{Map, json};
use std::sync::Arc;

/// `/features`: enabled features, with Prometheus' names if it has them.
pub(super) async fn features(State(api): State<Arc<Api>>) -> Response {
    let parse = &api.engine.engine.options().parse;
    let functions = FUNCTIONS.iter().map(|function| {
        let on = match function.gate {
            Gate::Always => true,
            Gate::Experimental => parse.experimental_functions,
            Gate::Extended => parse.x_functions,
        };
        (function.name.to_owned(), json!(on))
    });
    response::local(&json!({
        "api": {
            "completeness": true,
            "label_values_match": true,
            "query_stats": true,
            "query_warnings": true,
            "tenancy": api.settings.tenancy.enforced_label.is_some(),
        },
        "promql": {
            "at_modifier": true,
            "duration_expr": true,
            "experimental_functions": parse.experimental_functions,
            "extended_range_selectors": parse.extended_range_selectors,
            "fill_modifiers": parse.fill_modifiers,
            "native_histograms": true,
            "negative_offset": true,
            "subqueries": true,
        },
        "promql_functions": functions.collect::<Map<_, _>>(),
    }))
}

/// `/openapi.yaml`
pub(super) async fn openapi() -> Response {
    ([(header::CONTENT_TYPE, "application/yaml")], include_str!("openapi.yaml")).into_response()
}

/// `/status/buildinfo`. The answer must not have the field `features`, because Grafana would then treat this service as
/// Mimir.
pub(super) async fn build_info(State(api): State<Arc<Api>>) -> Response {
    response::local(&build(&api))
}

/// `/version`: the same without the envelope of the API, as in Prometheus.
pub(crate) async fn version(State(api): State<Arc<Api>>) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], build(&api).to_string()).into_response()
}

fn build(api: &Api) -> serde_json::Value {
    let BuildInfo { version, revision, branch, build_date, rust_version } = api.build;
    json!({
        "version": version,
        "revision": revision,
        "branch": branch,
        "buildUser": "",
        "buildDate": build_date,
        "goVersion": "",
        "rustVersion": rust_version,
    })
}
