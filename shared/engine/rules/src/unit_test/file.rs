//! The format of test files.

use crate::Sample;
use crate::alert::ALERT_NAME;
use crate::document::{Document, Fields, FileError};
use farview_config::yaml::Node;
use farview_model::Labels;
use farview_model::number::parse_go;
use farview_promql::script::load;
use farview_promql::script::parse::{Load, LoadSeries};
use farview_promql::script::series::{Value, parse_series};
use std::collections::BTreeMap;
use std::sync::Arc;

const FILE_KEYS: &[&str] = &["rule_files", "evaluation_interval", "group_eval_order", "fuzzy_compare", "tests"];
#[rustfmt::skip]
const TEST_KEYS: &[&str] = &[
    "input_series", "name", "interval", "start_timestamp", "external_labels", "external_url", "alert_rule_test", "promql_expr_test",
];
const DEFAULT_INTERVAL: i64 = 60_000;

pub(super) struct TestFile {
    /// Patterns with their lines.
    pub(super) rule_files: Vec<(usize, String)>,
    pub(super) interval: i64,
    pub(super) group_order: Vec<String>,
    /// Whether the last bit of a float may differ.
    pub(super) is_fuzzy: bool,
    pub(super) tests: Vec<Test>,
}

pub(super) struct Test {
    pub(super) line: usize,
    pub(super) name: String,
    /// The time of the first sample and of the first evaluation.
    pub(super) start: i64,
    /// The input samples, sorted by time.
    pub(super) series: Vec<Sample>,
    pub(super) external_labels: Labels,
    pub(super) external_url: String,
    pub(super) alert_cases: Vec<AlertCase>,
    pub(super) query_cases: Vec<QueryCase>,
}

pub(super) struct AlertCase {
    pub(super) line: usize,
    /// The time since the start.
    pub(super) at: i64,
    pub(super) name: String,
    /// Sorted.
    pub(super) expected: Vec<ExpectedAlert>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ExpectedAlert {
    pub(super) labels: BTreeMap<String, String>,
    pub(super) annotations: BTreeMap<String, String>,
}

pub(super) struct QueryCase {
    pub(super) line: usize,
    /// The time since the start.
    pub(super) at: i64,
    pub(super) query: String,
    /// Sorted by labels.
    pub(super) expected: Vec<Sample>,
}

pub(super) fn parse(text: &str, name: &str) -> Result<TestFile, Vec<FileError>> {
    Document::parse(text, name, |document, root| {
        let fields = document.fields(root, FILE_KEYS);
        let mut texts = |key| -> Vec<(usize, String)> {
            document
                .list(fields, key)
                .into_iter()
                .map(|node| (node.line, document.scalar(node, key).to_owned()))
                .collect()
        };
        let rule_files = texts("rule_files");
        let order = texts("group_eval_order");
        let mut group_order = Vec::new();
        for (line, name) in order {
            if group_order.contains(&name) {
                document.error(line, format!("group name repeated in evaluation order: {name}"));
            }
            group_order.push(name);
        }
        let interval = positive(document.duration(fields, "evaluation_interval"), DEFAULT_INTERVAL);
        let is_fuzzy = document.value(fields, "fuzzy_compare", |text| match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" => Ok(true),
            "false" | "no" | "off" => Ok(false),
            _ => Err("expected true or false".to_owned()),
        });
        let tests = document.list(fields, "tests").into_iter().map(|node| test(document, node, interval)).collect();
        TestFile { rule_files, interval, group_order, is_fuzzy: is_fuzzy.unwrap_or_default(), tests }
    })
}

fn positive(duration: Option<i64>, default: i64) -> i64 {
    duration.filter(|duration| *duration > 0).unwrap_or(default)
}

fn test(document: &mut Document<'_>, node: &Node, evaluation_interval: i64) -> Test {
    let fields = document.fields(node, TEST_KEYS);
    let start = document.value(fields, "start_timestamp", |text| {
        let time = text.parse().map_or_else(|_| text.parse(), jiff::Timestamp::from_second);
        time.map(|time| time.as_millisecond())
            .map_err(|_| "expected seconds since 1970, or a time as in RFC 3339".to_owned())
    });
    let start = start.unwrap_or_default();
    let interval = positive(document.duration(fields, "interval"), evaluation_interval);
    Test {
        line: node.line,
        name: document.text(fields, "name").to_owned(),
        start,
        series: input(document, fields, start, interval),
        external_labels: Labels::from_pairs(document.map(fields, "external_labels")),
        external_url: document.text(fields, "external_url").to_owned(),
        alert_cases: document
            .list(fields, "alert_rule_test")
            .into_iter()
            .map(|node| alert_case(document, node))
            .collect(),
        query_cases: document
            .list(fields, "promql_expr_test")
            .into_iter()
            .map(|node| query_case(document, node))
            .collect(),
    }
}

fn input(document: &mut Document<'_>, fields: Fields<'_>, start: i64, interval: i64) -> Vec<Sample> {
    // As in promtool, a series replaces an earlier one with the same labels.
    let mut series = BTreeMap::new();
    for node in document.list(fields, "input_series") {
        let fields = document.fields(node, &["series", "values"]);
        let [labels, values] = ["series", "values"].map(|key| document.text(fields, key).trim());
        match parse_series(&format!("{labels} {}", values.replace('\n', " "))) {
            Ok(description) => {
                drop(series.insert(description.labels.clone(), LoadSeries { description, starts: Vec::new() }))
            }
            Err(error) => document.error(node.line, format!("invalid series: {error}")),
        }
    }
    let load = Load { line: fields.line, interval, nhcb: false, series: series.into_values().collect() };
    let mut all = Vec::new();
    for (labels, samples) in load::samples(&load).unwrap_or_default() {
        let sample = |t: i64, value| Sample::float(labels.clone(), start + t, value);
        all.extend(samples.timestamps.into_iter().zip(samples.values).map(|(t, value)| sample(t, value)));
        let histograms = samples.histogram_timestamps.into_iter().zip(samples.histograms);
        all.extend(histograms.map(|(t, histogram)| Sample { histogram: Some(histogram), ..sample(t, 0.0) }));
    }
    all.sort_by_key(|sample| sample.t);
    all
}

fn alert_case(document: &mut Document<'_>, node: &Node) -> AlertCase {
    let fields = document.fields(node, &["alertname", "eval_time", "exp_alerts"]);
    let name = document.text(fields, "alertname").to_owned();
    if name.is_empty() {
        document.error(node.line, "the key alertname is missing");
    }
    let mut expected = Vec::new();
    for node in document.list(fields, "exp_alerts") {
        let fields = document.fields(node, &["exp_labels", "exp_annotations"]);
        let mut labels = document.map(fields, "exp_labels");
        labels.insert(ALERT_NAME.to_owned(), name.clone());
        expected.push(ExpectedAlert { labels, annotations: document.map(fields, "exp_annotations") });
    }
    expected.sort();
    AlertCase { line: node.line, at: document.duration(fields, "eval_time").unwrap_or_default(), name, expected }
}

fn query_case(document: &mut Document<'_>, node: &Node) -> QueryCase {
    let fields = document.fields(node, &["expr", "eval_time", "exp_samples"]);
    let mut expected: Vec<Sample> =
        document.list(fields, "exp_samples").into_iter().map(|node| sample(document, node)).collect();
    expected.sort_by(|a, b| a.labels.cmp(&b.labels));
    let query = document.text(fields, "expr").trim().to_owned();
    QueryCase { line: node.line, at: document.duration(fields, "eval_time").unwrap_or_default(), query, expected }
}

fn sample(document: &mut Document<'_>, node: &Node) -> Sample {
    let fields = document.fields(node, &["labels", "value", "histogram"]);
    let labels = document.value(fields, "labels", |text| match parse_series(text)? {
        series if series.values.is_empty() => Ok(series.labels),
        _ => Err(r#"expected only labels, for example up{job="a"}"#.to_owned()),
    });
    let value = document.value(fields, "value", |text| {
        let number = text.to_ascii_lowercase().replace(".inf", "inf").replace(".nan", "nan");
        parse_go(&number).ok_or_else(|| "expected a number, for example 0.5".to_owned())
    });
    let histogram =
        document.value(fields, "histogram", |text| match parse_series(&format!("a {text}"))?.values.as_slice() {
            [Some(Value::Histogram(histogram, _))] => Ok(Arc::new((**histogram).clone())),
            _ => Err("expected one histogram, for example {{count:1 sum:2 buckets:[1]}}".to_owned()),
        });
    let value = value.filter(|_| histogram.is_none()).unwrap_or_default();
    Sample { labels: labels.unwrap_or_default(), t: 0, value, histogram }
}
