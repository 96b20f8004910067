//! Instant aggregations that are so simple that Prometheus 3 gives the same result as the engine.

use crate::LeafRequest;
use farview_model::labels::is_legacy_name;
use farview_model::{Labels, METRIC_NAME, Matcher, Series, TimeRange};
use farview_promql::ast::{AggregateOp, Duration, Extension, Node};
use farview_promql::engine::{Answer, Stats, Value};
use farview_promql::parse;

/// Functions of one range whose result is the same in all 3.x versions.
const FUNCTIONS: [&str; 9] = [
    "rate",
    "increase",
    "irate",
    "delta",
    "count_over_time",
    "last_over_time",
    "max_over_time",
    "min_over_time",
    "present_over_time",
];
/// Maximum length of a query that is examined, in bytes. It limits the time and the stack for parsing it.
const MAX_QUERY_BYTES: usize = 1_000;

/// An aggregation of one metric at one time, such as `sum by (job) (rate(x_total[5m]))`.
#[derive(Debug, Clone)]
pub struct SimpleAggregation {
    op: &'static str,
    grouping: Vec<String>,
    without: bool,
    function: Option<&'static str>,
    /// The matchers of the selector and of the tenant.
    pub matchers: Vec<Matcher>,
    /// The time of the evaluation, in ms.
    pub time: i64,
    /// The range of the selector, or the lookback delta, in ms.
    pub window: i64,
}

/// The result of a [`SimpleAggregation`].
#[derive(Debug)]
pub struct SimpleAnswer {
    /// The groups with their values.
    pub values: Vec<(Labels, f64)>,
    /// Number of samples in the windows.
    pub samples: u64,
}

impl SimpleAggregation {
    pub(crate) fn of(request: &LeafRequest) -> Option<Self> {
        let LeafRequest { fragment, settings, .. } = request;
        let has_features = settings.start_timestamps || settings.type_and_unit_labels;
        if fragment.grid.count != 1 || fragment.query.len() > MAX_QUERY_BYTES || has_features {
            return None;
        }
        let expr = parse::parse(&fragment.query, &parse::Options::all()).ok()?;
        let Node::Aggregate(aggregate) = &expr.node else { return None };
        let (function, selector, window) = match &aggregate.expr.unwrapped().node {
            Node::Vector(selector) => (None, selector, request.lookback),
            Node::Call(call) if FUNCTIONS.contains(&call.func.name) => {
                let Node::Matrix(matrix) = &call.args.first()?.node else { return None };
                let Duration::Millis(window) = matrix.range else { return None };
                (Some(call.func.name), &matrix.selector, window)
            }
            _ => return None,
        };
        let name = farview_model::metric_of(&selector.matchers)?;
        // For other names the result has an info, whose text depends on the version.
        let is_counter = ["_total", "_sum", "_count", "_bucket"].iter().any(|end| name.ends_with(end));
        let is_simple = matches!(
            aggregate.op,
            AggregateOp::Sum | AggregateOp::Count | AggregateOp::Min | AggregateOp::Max | AggregateOp::Group
        ) && (is_counter || !matches!(function, Some("rate" | "increase")))
            && aggregate.grouping.iter().all(|label| is_legacy_name(label) && label != METRIC_NAME)
            && (selector.offset.is_none() && selector.at.is_none() && selector.extension == Extension::None);
        is_simple.then(|| Self {
            op: aggregate.op.text(),
            grouping: aggregate.grouping.clone(),
            without: aggregate.without,
            function,
            matchers: selector.matchers.iter().chain(&settings.matchers).cloned().collect(),
            time: fragment.grid.start,
            window,
        })
    }

    /// Returns the time range of the samples.
    pub fn range(&self) -> TimeRange {
        TimeRange::new(self.time.saturating_sub(self.window).saturating_add(1), self.time)
    }

    /// Reports whether the groups have this label of the series.
    pub fn keeps(&self, name: &str) -> bool {
        self.grouping.iter().any(|label| label == name) != self.without
    }

    /// Returns the query with another selector. An instant selector needs [`SimpleAggregation::window`] as the lookback delta.
    pub fn query(&self, selector: &str) -> String {
        let modifier = if self.without { "without" } else { "by" };
        let labels = self.grouping.join(",");
        let input = match self.function {
            Some(function) => format!("{function}({selector}[{}ms])", self.window),
            None => selector.to_owned(),
        };
        format!("{} {modifier} ({labels}) ({input})", self.op)
    }

    /// Converts the result. Returns `None` if the query may exceed a limit, which only the engine can tell.
    pub(crate) fn answer(&self, request: &LeafRequest, answer: SimpleAnswer) -> Option<Answer> {
        let SimpleAnswer { mut values, samples } = answer;
        let settings = &request.settings;
        if samples > settings.max_samples as u64 || (1..samples).contains(&settings.max_series) {
            return None;
        }
        values.sort_by(|a, b| a.0.cmp(&b.0));
        let series = |(labels, value)| Series {
            labels,
            timestamps: vec![self.time],
            values: vec![value],
            histograms: Vec::new(),
        };
        Some(Answer {
            value: Value::Matrix(values.into_iter().map(series).collect()),
            annotations: Default::default(),
            stats: Stats { total_samples: samples, samples_read: samples, ..Stats::default() },
            analysis: None,
        })
    }
}
