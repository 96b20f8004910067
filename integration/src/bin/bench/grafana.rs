//! Derives from the JSON of a Grafana dashboard the requests that Grafana sends.
//!
//! Collapsed rows are left out, and repeated panels are loaded once.

use crate::subject::{Request, Subject, seconds};
use anyhow::Context;
use regex::{Captures, Regex};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::LazyLock;

/// Width of a dashboard in pixels. A panel requests about one point for each of its pixels.
const WIDTH: i64 = 1_800;
/// The steps to which Grafana rounds, in seconds.
const STEPS: [i64; 16] = [1, 2, 5, 10, 15, 20, 30, 60, 120, 300, 600, 900, 1_200, 1_800, 3_600, 7_200];

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is valid")
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Parses a minimum interval such as `>1m` to seconds.
fn interval(text: &str) -> Option<i64> {
    let text = text.trim_start_matches('>');
    let of_unit = |(unit, length): (char, i64)| Some(text.strip_suffix(unit)?.parse::<i64>().ok()? * length);
    [('s', 1), ('m', 60), ('h', 3_600), ('d', 86_400)].into_iter().find_map(of_unit).filter(|length| *length > 0)
}

/// Returns the regular expression for the values of a variable, for use in a string of PromQL.
fn alternatives(values: &[String]) -> String {
    static SPECIAL: LazyLock<Regex> = LazyLock::new(|| regex(r"[$^*{}\[\]+?.()|]"));
    let escaped: Vec<_> = values.iter().map(|value| SPECIAL.replace_all(value, r"\\$0")).collect();
    if escaped.len() > 1 { format!("({})", escaped.join("|")) } else { escaped.concat() }
}

/// A dashboard with a time range.
pub(crate) struct Dashboard {
    json: Value,
    /// Length of the range, and scrape interval of the data source, in seconds.
    range: i64,
    scrape: i64,
    variables: BTreeMap<String, String>,
    /// The requests for the values of the variables.
    pub(crate) listings: Vec<Request>,
}

impl Dashboard {
    /// Reads a dashboard, and asks `source` for the values of its variables. The times are in ms.
    pub(crate) async fn open(path: &Path, source: &Subject, end: i64, range: i64, scrape: i64) -> anyhow::Result<Self> {
        let json: Value = serde_json::from_slice(&std::fs::read(path)?)?;
        let json = json.get("dashboard").unwrap_or(&json).clone();
        let list = json["templating"]["list"].clone();
        let mut this = Self {
            json,
            range: range / 1_000,
            scrape: scrape / 1_000,
            variables: BTreeMap::new(),
            listings: Vec::new(),
        };
        for variable in items(&list) {
            let choices = this.choices(variable, source, end).await?;
            this.variables.insert(text(&variable["name"]).to_owned(), choose(variable, &choices));
        }
        Ok(this)
    }

    /// Returns the values that a variable offers.
    async fn choices(&mut self, variable: &Value, source: &Subject, end: i64) -> anyhow::Result<Vec<String>> {
        static VALUES: LazyLock<Regex> = LazyLock::new(|| regex(r"(?s)^label_values\((?:(.+),)?\s*(\w+)\s*\)$"));
        let query = text(variable["query"].get("query").unwrap_or(&variable["query"])).trim();
        if variable["type"] != "query" {
            return Ok(query.split(',').filter_map(|it| Some(it.rsplit(" : ").next()?.trim().to_owned())).collect());
        }
        let query = self.fill(query, self.scrape, self.scrape);
        let request = if let Some(parts) = VALUES.captures(&query) {
            let mut params = vec![("start", seconds(end - 1_000 * self.range)), ("end", seconds(end))];
            params.extend(parts.get(1).map(|selector| ("match[]", selector.as_str().to_owned())));
            Request { path: format!("label/{}/values", &parts[2]), params }
        } else if let Some(inner) = query.strip_prefix("query_result(").and_then(|rest| rest.strip_suffix(')')) {
            Request::instant(inner, end)
        } else {
            return Ok(Vec::new());
        };
        let answer: Value = serde_json::from_slice(&source.send(&request).await?)?;
        self.listings.push(request);
        let series = items(&answer["data"]["result"]).filter_map(|series| series["metric"].as_object()).map(|labels| {
            format!(
                "{{{}}}",
                labels.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(", ")
            )
        });
        let values = items(&answer["data"]).map(|value| text(value).to_owned()).chain(series);
        let pattern = self.fill(text(&variable["regex"]).trim_matches('/'), self.scrape, self.scrape);
        let pattern = Regex::new(&pattern).with_context(|| format!("the variable {}", variable["name"]))?;
        let extract =
            |value: String| Some(pattern.captures(&value)?.get(1).map_or(&value[..], |it| it.as_str()).to_owned());
        Ok(values.filter_map(extract).collect::<BTreeSet<_>>().into_iter().collect())
    }

    /// Replaces the variables in a text. The times are in seconds.
    fn fill(&self, text: &str, step: i64, scrape: i64) -> String {
        static VARIABLE: LazyLock<Regex> = LazyLock::new(|| regex(r"\$(\w+)|\$\{(\w+)(?::\w+)?\}|\[\[(\w+)\]\]"));
        let value = |found: &Captures<'_>| match found.iter().skip(1).flatten().next().map_or("", |name| name.as_str())
        {
            "__interval" => format!("{step}s"),
            "__interval_ms" => (1_000 * step).to_string(),
            "__rate_interval" => format!("{}s", (step + scrape).max(4 * scrape)),
            "__range" => format!("{}s", self.range),
            "__range_s" => self.range.to_string(),
            "__range_ms" => (1_000 * self.range).to_string(),
            name => self.variables.get(name).cloned().unwrap_or_else(|| found[0].to_owned()),
        };
        VARIABLE.replace_all(text, value).into_owned()
    }

    /// Returns the requests of the panels for the range that ends at `end`, in ms.
    pub(crate) fn requests(&self, end: i64) -> Vec<Request> {
        let rows = items(&self.json["rows"]).filter(|row| row["collapse"] != true);
        let mut all = Vec::new();
        for panel in [&self.json].into_iter().chain(rows).flat_map(|row| items(&row["panels"])) {
            let pixels = WIDTH * panel["gridPos"]["w"].as_i64().unwrap_or(12) / 24;
            let wanted = self.range / panel["maxDataPoints"].as_i64().unwrap_or(pixels).max(1);
            let rounded = STEPS.into_iter().min_by_key(|step| (step - wanted).abs()).unwrap_or(wanted);
            for target in items(&panel["targets"]).filter(|it| it["hide"] != true && !text(&it["expr"]).is_empty()) {
                let least = [target, panel].iter().find_map(|it| interval(&self.fill(text(&it["interval"]), 0, 0)));
                let scrape = least.unwrap_or(self.scrape);
                let step = rounded.max(scrape) * target["intervalFactor"].as_i64().unwrap_or(1).max(1);
                let query = self.fill(text(&target["expr"]), step, scrape);
                let step = 1_000 * step;
                if target["instant"] == true {
                    all.push(Request::instant(&query, end));
                }
                if target["instant"] != true || target["range"] == true {
                    all.push(Request::range(&query, (end - 1_000 * self.range) / step * step, end / step * step, step));
                }
            }
        }
        all
    }
}

/// Returns the text for a variable: its saved values if they are among the choices, else "All", else the first choice.
fn choose(variable: &Value, choices: &[String]) -> String {
    let current = &variable["current"]["value"];
    let is_saved = |choice: &&String| items(current).chain([current]).any(|value| value == *choice);
    let mut chosen: Vec<String> = choices.iter().filter(is_saved).cloned().collect();
    let has_all = variable["includeAll"] == true;
    if chosen.is_empty() {
        if has_all && !text(&variable["allValue"]).is_empty() {
            return text(&variable["allValue"]).to_owned();
        }
        chosen = choices.iter().take(if has_all { usize::MAX } else { 1 }).cloned().collect();
    }
    if has_all || variable["multi"] == true {
        alternatives(&chosen)
    } else {
        chosen.into_iter().next().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_panel_gets_its_step_and_the_values_of_variables() {
        let all = choose(&json!({"includeAll": true}), &["a.b".to_owned(), "c".to_owned()]);
        let targets = json!([{"expr": "rate(x{job=~'$job'}[$__rate_interval])"}, {"expr": "y", "hide": true}]);
        let json = json!({"panels": [{"gridPos": {"w": 12}, "targets": targets}]});
        let variables = [("job".to_owned(), all)].into();
        let requests = Dashboard { json, range: 86_400, scrape: 30, variables, listings: vec![] }.requests(90_001_000);
        let expected = Request::range(r"rate(x{job=~'(a\\.b|c)'}[150s])", 3_600_000, 90_000_000, 120_000);
        assert_eq!(requests.into_iter().map(|request| request.params).collect::<Vec<_>>(), [expected.params]);
    }
}
