//! The result of a query.

use crate::annotations::Annotations;
#[cfg(doc)]
use crate::options::{EngineOptions, QueryContext};
use crate::profile::OperatorNode;
pub use farview_model::Series;
use std::time::Duration;

/// The value of a query.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// A number with its timestamp, in ms.
    Scalar(i64, f64),
    /// A string with its timestamp, in ms.
    String(i64, Vec<u8>),
    /// Series with one sample each.
    Vector(Vec<Series>),
    /// Series with any number of samples, sorted by labels.
    Matrix(Vec<Series>),
}

/// Statistics of a query.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stats {
    /// Number of samples that the selectors processed. A sample counts at each step whose window contains it.
    pub total_samples: u64,
    /// The same per step, with the time of the step in ms; empty unless [`EngineOptions::per_step_stats`] is set.
    pub samples_per_step: Vec<(i64, u64)>,
    /// Number of samples that the selectors used: one per step for an instant selector, and each sample in the windows of a range
    /// selector once.
    pub samples_read: u64,
    /// The same per step, with the time of the step in ms. A sample counts at the first step that uses it. Empty unless
    /// [`EngineOptions::per_step_stats`] is set.
    pub samples_read_per_step: Vec<(i64, u64)>,
    /// Maximum number of samples held in memory at the same time.
    pub peak_samples: u64,
    /// Number of series read.
    pub series: u64,
    /// Duration of each phase.
    pub timings: Timings,
}

/// Duration of each phase of a query.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Timings {
    /// Time in the queue; set by the caller.
    pub queued: Duration,
    /// Parsing the query, building the operators and opening the selectors.
    pub preparation: Duration,
    /// Evaluating the operators.
    pub evaluation: Duration,
    /// Sorting the result.
    pub sorting: Duration,
}

/// The result of a query.
#[derive(Debug)]
pub struct Answer {
    /// The value.
    pub value: Value,
    /// Warnings and infos.
    pub annotations: Annotations,
    /// Statistics.
    pub stats: Stats,
    /// The cost of each operator, if [`QueryContext::analyze`] is set.
    pub analysis: Option<OperatorNode>,
}
