//! A query with its options.

use farview_promql::duration;
use farview_promql::resolution::Policy;
use farview_storeapi::ShardInfo;

/// A query with its options.
#[derive(Clone)]
pub(crate) struct Query {
    /// PromQL.
    pub(crate) text: String,
    /// The evaluation times, ms: one time, or a range with a step.
    pub(crate) when: When,
    /// The time that is read after the last step, if the steps are a part of a longer query, ms.
    pub(crate) margin_after: i64,
    pub(crate) resolutions: Policy,
    /// Overrides the lookback delta, ms.
    pub(crate) lookback_delta: Option<i64>,
    /// Shard of the series to evaluate. `None` for all series.
    pub(crate) shard: Option<ShardInfo>,
    /// Whether the answer has the cost of each operator.
    pub(crate) analyze: bool,
    /// Origin of the query according to the request headers, such as a dashboard panel, a rule or a user.
    pub(crate) asker: String,
}

/// Evaluation times of a query, ms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum When {
    Instant(i64),
    Range { start: i64, end: i64, step: i64 },
}

impl Query {
    /// Returns the approximate time range that is read of each series, ms: the range of the points plus the longest
    /// range selector in the text.
    pub(crate) fn span(&self) -> i64 {
        let points = match self.when {
            When::Instant(_) => 0,
            When::Range { start, end, .. } => end.saturating_sub(start),
        };
        let range = |text: &str| duration::parse(text.split([']', ':']).next()?.trim()).ok();
        points.saturating_add(self.text.split('[').skip(1).filter_map(range).max().unwrap_or_default())
    }
}
