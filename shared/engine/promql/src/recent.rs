//! The interface through which a source keeps the totals of the hours after the last [roll-up](farview_model::rollup).
//!
//! These hours are read with all their pods, and cost more than weeks of roll-ups. A query that is repeated reads only its last minutes.

use farview_model::{Series, TimeRange};

/// The growth that series with detail labels add to an aggregation.
#[derive(Debug, Clone)]
pub struct RecentTotals {
    /// The times of the samples on which they depend, in ms.
    pub read: TimeRange,
    /// The times of the growth, in ms.
    pub times: TimeRange,
    /// The growth of each group. Each sample is at the end of the time that it covers.
    pub series: Vec<Series>,
    /// The series that have a gap at the end of `times`: a hash, and the time of the last sample in ms. If one of them continues, a part
    /// of its growth belongs to these times.
    pub paused: Vec<(u64, i64)>,
}

/// The place for the recent totals of one aggregation.
pub trait TotalsEntry: Send {
    /// Returns the time until which no sample changes unnoticed, in ms.
    fn settled(&self) -> i64;

    /// Returns the totals of an earlier query, if their samples have not changed.
    fn take(&mut self) -> Option<RecentTotals>;

    /// Keeps totals, unless data were missing or have changed during the query.
    fn keep(self: Box<Self>, totals: RecentTotals);
}
