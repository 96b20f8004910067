//! Results and alerts from the write-ahead log of a stateless Thanos ruler.

use farview_model::{Labels, TimeRange};
use farview_rules::Sample;
use std::collections::{BTreeMap, HashMap};

/// The parts of the log that the ruler needs until they are stored.
#[derive(Debug, Default)]
pub(crate) struct UnsentLog {
    /// The times of the results that queries may lack, by metric. In ms.
    pub(crate) waiting: BTreeMap<String, TimeRange>,
    /// The last sample of each series of `ALERTS_FOR_STATE`.
    pub(crate) alerts: HashMap<Labels, Sample>,
    /// The time of the last result, in ms.
    pub(crate) last: Option<i64>,
}

impl UnsentLog {
    pub(crate) fn add(&mut self, sample: &Sample) {
        let times = self.waiting.entry(sample.labels.metric_name().to_owned()).or_insert(TimeRange::EMPTY);
        *times = times.union(TimeRange::new(sample.t, sample.t));
        self.last = self.last.max(Some(sample.t));
    }
}
