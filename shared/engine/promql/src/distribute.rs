//! Distributed evaluation: a source can evaluate an aggregation where the data are stored.

use crate::answer::Stats;
use crate::ast::Aggregate;
use crate::error::SourceError;
use crate::select::Select;
use farview_model::downsampled::Resolutions;
use farview_model::{Labels, METRIC_NAME, Matcher, Series};

/// An aggregation that other endpoints may evaluate.
#[derive(Debug, Clone)]
pub struct Distributable {
    /// Equivalent queries, the preferred one first. The first one is the aggregation itself.
    pub variants: Vec<Variant>,
    /// Time of the first step, in ms.
    pub start: i64,
    /// The requested end, in ms. The last step may be earlier.
    pub end: i64,
    /// Step, in ms; 0 for an instant query.
    pub step: i64,
    /// Lookback delta of instant selectors, in ms.
    pub lookback: i64,
    /// The data that the selectors need. A remote endpoint must have access to all of it.
    pub selects: Vec<Select>,
}

impl Distributable {
    /// Returns the resolutions of its selectors. All have the same.
    pub fn resolutions(&self) -> Resolutions {
        self.selects.first().map(|select| select.resolutions).unwrap_or_default()
    }
}

/// A query to evaluate remotely, and the condition under which partial results can be combined.
#[derive(Debug, Clone)]
pub struct Variant {
    /// The PromQL query.
    pub query: String,
    /// The groupings that keep partial results apart. The data may be spread over several endpoints only if series of
    /// different endpoints always differ in a label that every one of these groupings keeps. `None` if a single
    /// endpoint must have all data.
    pub apart_in: Option<Vec<Grouping>>,
}

/// The labels that identify the group of a series: those of `by`, or all except those of `without`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grouping {
    /// The labels of `by` or `without`.
    pub labels: Vec<String>,
    /// Whether the labels belong to `without`.
    pub without: bool,
}

impl Grouping {
    pub(crate) fn of(aggregate: &Aggregate) -> Self {
        Self { labels: aggregate.grouping.clone(), without: aggregate.without }
    }

    /// Returns whether the group of a series retains this label.
    pub fn keeps(&self, name: &str) -> bool {
        let listed = self.labels.iter().any(|label| label == name);
        if self.without { name != METRIC_NAME && !listed } else { listed }
    }

    /// Returns the labels that identify the group of a series.
    pub(crate) fn key(&self, labels: &Labels) -> Labels {
        labels.only(|name| self.keeps(name))
    }
}

/// The result for one part of the data.
#[derive(Debug, Clone, Default)]
pub struct PartAnswer {
    /// The resulting series.
    pub series: Vec<Series>,
    /// Annotations of the evaluation, as displayed to users.
    pub notes: Vec<String>,
    /// Statistics of the evaluation, as far as they are known.
    pub stats: Stats,
}

/// The results of leaves, and the series that they have left out.
#[derive(Debug, Default)]
pub struct Answers {
    /// The results, in a deterministic order.
    pub parts: Vec<PartAnswer>,
    /// Further parts, which the engine evaluates from series. Each has matchers that are added to all selectors.
    pub left_out: Vec<Vec<Matcher>>,
}

/// An aggregation that is being evaluated remotely.
pub trait Distributed: Send {
    /// Returns the index in [`Distributable::variants`] of the query that is evaluated.
    fn variant(&self) -> usize;

    /// Returns the names of the endpoints that evaluate it, one for each part.
    fn places(&self) -> Vec<String>;

    /// Blocks until the results are available. Returns `None` if the
    /// aggregation must be evaluated locally after all.
    ///
    /// # Errors
    /// [`SourceError`] if a part is missing and the query does not allow partial responses.
    fn answers(self: Box<Self>) -> Result<Option<Answers>, SourceError>;
}
