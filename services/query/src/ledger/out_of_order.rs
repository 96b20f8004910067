//! Finds the out-of-order samples that a receiver of Thanos does not announce.
//!
//! It announces a tenant from the start of its first block, or else from its first sample. It also skips the tenant for each request that ends
//! earlier. Older samples are therefore hidden until it writes its next block.
//!
//! For example, a tenant begins at 12:00, and an agent then delivers its backlog from 10:00 on. A request for 10:00 to 11:00 is extended to
//! 12:00, and the chunks after 11:00 are dropped.
//!
//! The invariant: a request for the times within the out-of-order window before a start gets these samples, or tells that they are missing.
//! The window is a flag, because Thanos does not announce it either. Without a limit, each query of the past would need the receivers.

use super::empty_volumes::is_receiver_of_thanos;
use super::record::{Record, ranges};
use super::{EndpointCriteria, Ledger};
use farview_model::{Labels, TimeRange, is_of_receiver};
use farview_storeapi::EndpointInfo;

/// Returns the times of the hidden samples of a tenant that begins at `start`. In ms.
fn hidden_before(start: i64, window: i64) -> TimeRange {
    // A tenant without samples begins at the end of time.
    if window == 0 || start == i64::MAX || start == i64::MIN {
        return TimeRange::EMPTY;
    }
    TimeRange::new(start.saturating_sub(window), start - 1)
}

/// Returns the times before its announced start at which an endpoint may have samples.
pub(crate) fn hidden_times(info: &EndpointInfo) -> TimeRange {
    hidden_before(info.range().mint, info.hidden_window)
}

impl Ledger {
    /// Returns the times of the hidden samples with these labels in a record. A query service can have a receiver of Thanos below it.
    pub(super) fn hidden_times_of(&self, record: &Record, labels: &Labels, start: i64) -> TimeRange {
        let may_hide = is_receiver_of_thanos(record) || record.is_query() && is_of_receiver(labels);
        hidden_before(start, if may_hide { self.out_of_order_window } else { 0 })
    }

    /// Returns the times of the hidden samples of all receivers. A query service above this one has to ask for them too.
    pub(crate) fn hidden_times(&self) -> TimeRange {
        let data =
            self.records().filter(|record| is_receiver_of_thanos(record)).flat_map(|record| record.data.values());
        data.map(|times| hidden_before(times.mint, self.out_of_order_window)).fold(TimeRange::EMPTY, TimeRange::union)
    }
}

impl EndpointCriteria<'_> {
    /// Returns the range that an endpoint has to be asked for. It includes the requested one.
    pub(crate) fn range_for(&self, info: &EndpointInfo) -> TimeRange {
        if info.hidden_window == 0 || self.range.is_empty() {
            return self.range;
        }
        let tenants = ranges(info, &info.label_sets).into_iter().filter(|(labels, _)| self.may_match(labels));
        let is_hiding = |start: &i64| hidden_before(*start, info.hidden_window).contains(self.range.maxt);
        let starts = tenants.map(|(_, times)| times.mint).filter(is_hiding);
        TimeRange::new(self.range.mint, starts.fold(self.range.maxt, i64::max))
    }
}
