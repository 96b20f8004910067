//! The request for the series of a selector.

use farview_model::downsampled::Resolutions;
use farview_model::rollup::Covered;
use farview_model::{Matcher, TimeRange};
use std::sync::Arc;

/// A request for the series of one selector, with optional hints for the source.
#[derive(Debug, Clone)]
pub struct Select {
    /// Matchers that the series must satisfy.
    pub matchers: Vec<Matcher>,
    /// Time range of the required samples, in ms, both ends inclusive. It begins before the first step because of
    /// ranges and the lookback delta.
    pub range: TimeRange,
    /// Step of the query, in ms; 0 for an instant query.
    pub step: i64,
    /// Range of the range selector, in ms; 0 for an instant selector.
    pub window: i64,
    /// The function or aggregation that encloses the selector (`rate`, `sum`, …); empty if there is none. It determines
    /// which aggregate of downsampled data is read, and whether deduplication treats the samples as a counter.
    pub func: String,
    /// Grouping labels of the enclosing aggregation.
    pub grouping: Vec<String>,
    /// Whether `grouping` belongs to `by`; otherwise to `without`.
    pub by: bool,
    /// The only labels that the query reads, if it does not need all. The source may leave out the others, but must keep series apart and
    /// in the order of all their labels. From the first series with `__type__` or `__unit__` on, it must return all labels.
    pub kept: Option<Vec<String>>,
    /// The resolutions of downsampled data that the source may return.
    pub resolutions: Resolutions,
    /// Whether only labels are needed and no samples.
    pub labels_only: bool,
    /// Maximum number of series; 0 for no limit.
    pub limit: usize,
    /// Samples that the source may leave out, because the engine has them in roll-ups.
    pub covered: Arc<Covered>,
}
