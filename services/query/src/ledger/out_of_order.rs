//! Finds the out-of-order samples that a receiver of Thanos does not announce.
//!
//! It announces a tenant from the start of its first block, or else from its first sample. It also skips the tenant for each request that ends
//! earlier. Older samples are therefore hidden until it writes its next block.
//!
//! For example, a tenant begins at 12:00, and an agent then delivers its backlog from 10:00 on. A request for 10:00 to 11:00 is extended to
//! 12:00, and the chunks after 11:00 are dropped.

use super::EndpointCriteria;
use super::record::ranges;
use farview_model::TimeRange;
use farview_storeapi::{EndpointInfo, Role};

/// Time before the start of a tenant in which such samples are looked for, in ms. It is three times the backlog of an agent. Without a limit,
/// each query of the past would need the receivers, and could not be cached.
const MAX_LATENESS: i64 = 24 * 3_600_000;

/// Returns the times of the hidden samples of a tenant that begins at `start`, in ms.
pub(super) fn hidden_before(start: i64) -> TimeRange {
    // A tenant without samples begins at the end of time.
    if start == i64::MAX {
        return TimeRange::EMPTY;
    }
    TimeRange::new(start.saturating_sub(MAX_LATENESS), start.saturating_sub(1))
}

fn hides_samples(info: &EndpointInfo) -> bool {
    info.role() == Role::Receive && info.instance_id.is_empty()
}

/// Returns the times before its announced start at which an endpoint may have samples.
pub(crate) fn hidden_times(info: &EndpointInfo) -> TimeRange {
    if hides_samples(info) { hidden_before(info.range().mint) } else { TimeRange::EMPTY }
}

impl EndpointCriteria<'_> {
    /// Returns the range that an endpoint has to be asked for. It includes the requested one.
    pub(crate) fn range_for(&self, info: &EndpointInfo) -> TimeRange {
        if !hides_samples(info) || self.range.is_empty() {
            return self.range;
        }
        let tenants = ranges(info, &info.label_sets).into_iter().filter(|(labels, _)| self.may_match(labels));
        let starts =
            tenants.map(|(_, times)| times.mint).filter(|start| hidden_before(*start).contains(self.range.maxt));
        TimeRange::new(self.range.mint, starts.fold(self.range.maxt, i64::max))
    }
}
