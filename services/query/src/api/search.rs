//! `/search/*`: names for autocompletion, as a stream of JSON lines (NDJSON).
//!
//! The best matches come first: equal names, then names that start with the text, then names that contain it, and then
//! similar names if `fuzz_threshold` is set. Names of the same rank are sorted.

use super::Api;
use super::error::ApiError;
use super::labels;
use super::params::Params;
use crate::request::Notes;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use farview_model::METRIC_NAME;
use futures::{StreamExt, stream};
use serde_json::{Value as Json, json};
use std::convert::Infallible;
use std::sync::Arc;

/// Number of names per line.
const BATCH: usize = 100;

/// Default maximum number of names.
const DEFAULT_LIMIT: usize = 100;

/// `/search/metric_names`
pub(super) async fn metric_names(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    search(&api, &params, METRIC_NAME, "name").await
}

/// `/search/label_names`
pub(super) async fn label_names(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    search(&api, &params, "", "name").await
}

/// `/search/label_values`
pub(super) async fn label_values(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let label = params.get("label").ok_or_else(|| ApiError::parameter("label", "it is missing"))?;
    search(&api, &params, label, "value").await
}

/// Returns the values of `label`, or the names of all labels if it is empty. `key` is the name of the JSON field.
async fn search(api: &Api, params: &Params, label: &str, key: &'static str) -> Result<Response, ApiError> {
    let limit = params.get("limit").map_or(Ok(DEFAULT_LIMIT), |_| params.limit())?;
    let how = How { exact: params.switch("case_sensitive", true)?, similar: similarity(params)? };
    let (Notes { warnings, infos, complete }, names) = labels::all_of(api, params, label).await?;
    let wanted: Vec<&str> = params.all("search").chain(params.all("search[]")).collect();
    let mut found = best(names, &wanted, &how);
    let more = limit > 0 && found.len() > limit;
    if more {
        found.truncate(limit);
    }
    let mut end = json!({ "status": "success", "has_more": more });
    for (name, texts) in [("warnings", warnings), ("infos", infos)] {
        if !texts.is_empty() {
            end[name] = json!(texts);
        }
    }
    let line = |json: &Json| format!("{json}\n");
    let results = move |names: &[String]| {
        line(&json!({ "results": names.iter().map(|name| json!({ key: name })).collect::<Vec<_>>() }))
    };
    // Without results, the answer has a line with an empty list.
    let empty = found.is_empty().then(|| results(&[]));
    let lines = stream::iter(found).chunks(BATCH).map(move |names| results(&names));
    let lines = stream::iter(empty).chain(lines).chain(stream::iter([line(&end)]));
    let body = Body::from_stream(lines.map(Ok::<_, Infallible>));
    let mut headers = super::response::headers(&Notes { complete, ..Notes::default() });
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/x-ndjson; charset=utf-8"));
    Ok((headers, body).into_response())
}

/// Options for comparing names.
struct How {
    /// Whether the comparison is case-sensitive.
    exact: bool,
    /// Algorithm and minimum similarity (0 to 1) for names that do not contain the text.
    similar: Option<(Similarity, f64)>,
}

/// Returns the similarity of two texts, 0 to 1.
type Similarity = fn(&str, &str) -> f64;

/// Parses `fuzz_threshold` and `fuzz_alg`.
fn similarity(params: &Params) -> Result<Option<(Similarity, f64)>, ApiError> {
    let algorithm: Similarity = match params.get("fuzz_alg") {
        None | Some("subsequence") => subsequence,
        Some("jarowinkler") => strsim::jaro_winkler,
        Some(other) => {
            let text = format_args!("unknown algorithm {other:?}: subsequence or jarowinkler");
            return Err(ApiError::parameter("fuzz_alg", text));
        }
    };
    let Some(text) = params.get("fuzz_threshold") else { return Ok(None) };
    match text.parse::<u8>() {
        Ok(0) => Ok(None),
        Ok(threshold) if threshold <= 100 => Ok(Some((algorithm, f64::from(threshold) / 100.0))),
        _ => Err(ApiError::parameter("fuzz_threshold", "it must be a number from 0 to 100")),
    }
}

/// Returns the similarity of a name that contains the characters of a text in the same order: 1 if they are adjacent,
/// and less with more characters between them. 0 if one is missing.
fn subsequence(name: &str, text: &str) -> f64 {
    let mut letters = name.chars().enumerate();
    let mut places = text.chars().map(|wanted| letters.find(|(_, letter)| *letter == wanted).map(|(at, _)| at));
    let Some(first) = places.next() else { return 0.0 };
    let last = places.try_fold(first, |_, place| place.map(Some));
    match (first, last.flatten()) {
        (Some(first), Some(last)) => text.chars().count() as f64 / (last - first + 1) as f64,
        _ => 0.0,
    }
}

/// Returns the names that contain or resemble one of the texts, the best matches first. Returns all names if there is
/// no text. `names` must be sorted.
fn best(names: Vec<String>, wanted: &[&str], how: &How) -> Vec<String> {
    if wanted.is_empty() {
        return names;
    }
    let folded = |text: &str| if how.exact { text.to_owned() } else { text.to_lowercase() };
    let wanted: Vec<String> = wanted.iter().map(|text| folded(text)).collect();
    let rank = |name: &str| {
        let name = folded(name);
        let is_similar = |text: &str| how.similar.is_some_and(|(similarity, least)| similarity(&name, text) >= least);
        let place = |text: &String| match name.find(text.as_str()) {
            Some(0) if name.len() == text.len() => Some(0),
            Some(0) => Some(1),
            Some(_) => Some(2),
            None => is_similar(text).then_some(3),
        };
        wanted.iter().filter_map(place).min()
    };
    let mut ranked: Vec<(i32, String)> = names.into_iter().filter_map(|name| Some((rank(&name)?, name))).collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, name)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_best_match_comes_first() {
        let names = || ["a_up", "Up", "down", "up", "up_time"].map(str::to_owned).to_vec();
        let how = |exact| How { exact, similar: None };
        assert_eq!(best(names(), &["up"], &how(false)), ["Up", "up", "up_time", "a_up"]);
        assert_eq!(best(names(), &["up"], &how(true)), ["up", "up_time", "a_up"]);
        assert_eq!(best(names(), &["own", "UP"], &how(false)), ["Up", "up", "up_time", "a_up", "down"]);
        assert_eq!(best(names(), &[], &how(true)), names());
    }

    #[test]
    fn names_with_the_minimum_similarity_are_found() {
        let names = || ["http_requests_total", "node_load1", "process_cpu"].map(str::to_owned).to_vec();
        let found = |text, similarity: Similarity, least| {
            best(names(), &[text], &How { exact: true, similar: Some((similarity, least)) })
        };
        assert_eq!(found("htprq", subsequence, 0.6), ["http_requests_total"]);
        assert!(found("htprq", subsequence, 0.9).is_empty());
        assert!(found("qrpth", subsequence, 0.1).is_empty());
        assert_eq!(found("node_laod1", strsim::jaro_winkler, 0.9), ["node_load1"]);
        assert_eq!(subsequence("abc", "abc"), 1.0);
        assert_eq!(subsequence("abc", ""), 0.0);
    }
}
