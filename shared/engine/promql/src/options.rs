//! The options of the engine, and the settings of one query.

use crate::parse;
use farview_model::Budget;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

/// The options of an engine, which apply to every query.
#[derive(Debug, Clone)]
pub struct EngineOptions {
    /// Number of threads that decode and evaluate series.
    pub workers: usize,
    /// Lookback delta of instant selectors, in ms.
    pub lookback_delta: i64,
    /// Default step of subqueries, in ms.
    pub default_subquery_step: i64,
    /// Maximum number of samples that a query may hold in memory.
    pub max_samples: usize,
    /// Feature flag `promql-delayed-name-removal`.
    pub delayed_name_removal: bool,
    /// Feature flag `use-start-timestamps`: start timestamps are used to detect counter resets and the creation of
    /// counters.
    pub start_timestamps: bool,
    /// Feature flag `type-and-unit-labels`: counters are recognized by the label `__type__` instead of the suffix of
    /// the metric name.
    pub type_and_unit_labels: bool,
    /// Feature flag `promql-per-step-stats`: the statistics include the number of samples per step.
    pub per_step_stats: bool,
    /// Parser options.
    pub parse: parse::Options,
}

impl Default for EngineOptions {
    fn default() -> Self {
        Self {
            workers: std::thread::available_parallelism().map_or(1, std::num::NonZero::get),
            lookback_delta: 300_000,
            default_subquery_step: 60_000,
            max_samples: 50_000_000,
            delayed_name_removal: false,
            start_timestamps: false,
            type_and_unit_labels: false,
            per_step_stats: false,
            parse: parse::Options::default(),
        }
    }
}

/// The feature flag does not exist.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0}: unknown feature; valid features are promql-experimental-functions, promql-extended-range-selectors, promql-binop-fill-modifiers, \
     promql-delayed-name-removal, promql-per-step-stats, type-and-unit-labels, use-start-timestamps"
)]
pub struct UnknownFeature(pub String);

impl EngineOptions {
    /// Enables a PromQL feature by the name of its feature flag in Prometheus.
    ///
    /// # Errors
    /// [`UnknownFeature`] if there is no such feature flag.
    pub fn enable(&mut self, feature: &str) -> Result<(), UnknownFeature> {
        match feature {
            "promql-experimental-functions" => self.parse.experimental_functions = true,
            "promql-extended-range-selectors" => self.parse.extended_range_selectors = true,
            "promql-binop-fill-modifiers" => self.parse.fill_modifiers = true,
            "promql-delayed-name-removal" => self.delayed_name_removal = true,
            "promql-per-step-stats" => self.per_step_stats = true,
            "type-and-unit-labels" => self.type_and_unit_labels = true,
            "use-start-timestamps" => self.start_timestamps = true,
            // These features are always enabled in current versions of Prometheus.
            "promql-at-modifier" | "promql-negative-offset" | "native-histograms" | "promql-duration-expr" | "" => {}
            other => return Err(UnknownFeature(other.to_owned())),
        }
        Ok(())
    }
}

/// The settings and limits of one query.
#[derive(Debug)]
pub struct QueryContext {
    /// Set by the caller to cancel the query.
    pub cancelled: Arc<AtomicBool>,
    /// Time at which the query is aborted.
    pub deadline: Option<Instant>,
    /// Memory budget of the query.
    pub budget: Arc<Budget>,
    /// Overrides [`EngineOptions::lookback_delta`], in ms.
    pub lookback_delta: Option<i64>,
    /// Whether the result includes the cost of each operator.
    pub analyze: bool,
}

impl Default for QueryContext {
    /// Creates a context without deadline and memory limit.
    fn default() -> Self {
        Self {
            cancelled: Arc::default(),
            deadline: None,
            budget: Budget::root("unlimited", 0),
            lookback_delta: None,
            analyze: false,
        }
    }
}

impl QueryContext {
    /// Creates a context with a deadline after `timeout`.
    pub fn with_timeout(timeout: Duration) -> Self {
        Self { deadline: Some(Instant::now() + timeout), ..Self::default() }
    }
}
