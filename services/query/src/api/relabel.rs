//! `/targets/relabel_steps`: applies relabelling rules to a label set and returns each step.

use super::Api;
use super::error::ApiError;
use super::params::Params;
use super::response;
use axum::extract::State;
use axum::response::Response;
use farview_config::yaml;
use farview_model::{ErrorKind, Labels, RelabelConfig, Reservation, relabel};
use farview_storeapi::StoreError;
use serde::de::IgnoredAny;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::sync::Arc;

const MAX_RULES: usize = 200;
/// Maximum size of each parameter, in bytes.
const MAX_CONFIG_BYTES: usize = 256 << 10;
/// Maximum size of the labels after a rule, in bytes.
const MAX_LABELS_BYTES: usize = 4 << 20;
/// Memory of a label in the answer without its texts, in bytes.
const LABEL_BYTES: usize = 32;
/// Number of copies of the labels of a step, until the answer is written.
const COPIES: u64 = 4;

fn required<'a>(params: &'a Params, name: &str) -> Result<&'a str, ApiError> {
    params.get(name).ok_or_else(|| ApiError::parameter(name, "it is missing"))
}

/// Returns the labels after each rule, up to the first rule that drops the target.
fn apply(
    labels: &BTreeMap<String, String>,
    rules: &[RelabelConfig],
    memory: &mut Reservation,
) -> Result<Vec<Json>, StoreError> {
    let mut labels = Labels::from_pairs(labels);
    let mut steps = Vec::new();
    for rule in rules {
        let bytes = rule.max_result_bytes(&labels).saturating_add(labels.len() * LABEL_BYTES);
        if bytes > MAX_LABELS_BYTES {
            return Err(StoreError::new(
                ErrorKind::LimitExceeded,
                "the labels after a rule may exceed the limit of 4 MiB",
            ));
        }
        memory.grow(bytes as u64 * COPIES)?;
        let next = relabel(&labels, std::slice::from_ref(rule));
        let keep = next.is_some();
        labels = next.unwrap_or(labels);
        steps.push(json!({ "action": rule.action().as_str(), "keep": keep, "output": response::labels(&labels) }));
        if !keep {
            break;
        }
    }
    Ok(steps)
}

fn rules(text: &str) -> Result<Vec<RelabelConfig>, ApiError> {
    // Each rule compiles a regular expression.
    if text.len() > MAX_CONFIG_BYTES
        || yaml::from_str::<Vec<IgnoredAny>>(text, "").is_ok_and(|all| all.len() > MAX_RULES)
    {
        return Err(ApiError::parameter(
            "config",
            format_args!("the limits are {MAX_RULES} rules and {MAX_CONFIG_BYTES} bytes"),
        ));
    }
    yaml::from_str_verbatim(text, "rules")
        .map_err(|error| ApiError::parameter("config", format_args!("expected a YAML list of rules: {error}")))
}

pub(super) async fn steps(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let mut memory = api.engine.budget().reserve(0).map_err(StoreError::from)?;
    let respond = move || {
        let labels = required(&params, "labels")?;
        if labels.len() > MAX_CONFIG_BYTES {
            return Err(ApiError::parameter("labels", format_args!("the limit is {MAX_CONFIG_BYTES} bytes")));
        }
        let labels: BTreeMap<String, String> = serde_json::from_str(labels).map_err(|error| {
            ApiError::parameter("labels", format_args!("expected a JSON object of strings: {error}"))
        })?;
        let steps = apply(&labels, &rules(required(&params, "config")?)?, &mut memory)?;
        Ok(response::local(&json!({ "steps": steps })))
    };
    tokio::task::spawn_blocking(respond).await.map_err(|error| ApiError::new(ErrorKind::Internal, error.to_string()))?
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed step fails the test")]
mod tests {
    use super::*;

    fn memory(limit: u64) -> Reservation {
        farview_model::Budget::root("--query.max-query-bytes", limit).reserve(0).unwrap()
    }

    #[test]
    fn rules_that_double_a_label_are_refused() {
        let text =
            |copies| format!("- &rule {{source_labels: [a, a], target_label: a}}\n{}", "- *rule\n".repeat(copies));
        let labels = BTreeMap::from([("a".to_owned(), "x".to_owned())]);
        let doubling = rules(&text(40)).ok().unwrap();
        assert!(
            apply(&labels, &doubling, &mut memory(1 << 20)).unwrap_err().message.contains("--query.max-query-bytes")
        );
        assert!(apply(&labels, &doubling, &mut memory(0)).unwrap_err().message.contains("4 MiB"));
        assert!(rules(&text(MAX_RULES)).is_err());
    }

    #[test]
    fn each_rule_is_a_step_until_one_drops_the_target() {
        let labels =
            BTreeMap::from([("__address__".to_owned(), "a:1".to_owned()), ("env".to_owned(), "test".to_owned())]);
        let text = "- {source_labels: [__address__], target_label: instance}\n- {source_labels: [env], regex: test, action: drop}\n\
            - {target_label: never}";
        let steps = apply(&labels, &rules(text).ok().unwrap(), &mut memory(0)).unwrap();
        assert_eq!(steps.len(), 2);
        assert_eq!(steps[0]["output"]["instance"], "a:1");
        assert_eq!((&steps[1]["action"], &steps[1]["keep"]), (&json!("drop"), &json!(false)));
    }
}
