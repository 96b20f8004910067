//! Gives the readers of a rule the results that the destination has refused, and stores these again when it accepts them.
//!
//! For example, a receiver refuses a new series of `level` from 12:00 to 12:20. An alert on `avg_over_time(level[6h])` gets it from the
//! [kept](crate::status::kept) results. Soon after 12:20, these times [become a gap](super::lost_results), and are evaluated and sent again.
//!
//! The invariant: a reader finds a refused result in the destination or in memory, or it lacks data.

use crate::book::RuleEntry;
use crate::clock::now;
use crate::results::output::{Output, Refusal};
use crate::status::RuleStatus;

/// Time after a refusal for which results stay in memory although they were sent again, in ms. They may be refused again.
pub(super) const KEPT_FOR: i64 = 15 * 60_000;

/// Returns the refusals for which a rule keeps its results in memory.
pub(crate) fn in_memory(output: &Output, entry: &RuleEntry, status: &RuleStatus) -> Option<Refusal> {
    output.refusals.lock().after(entry.metric(), status.visible.repeated_until.min(now() - KEPT_FOR))
}

/// Returns the time of the first sample from the time `from` on that was refused at a limit, and has not been sent again. Both are in ms.
pub(crate) fn unstored_from(output: &Output, entry: &RuleEntry, status: &RuleStatus, from: i64) -> Option<i64> {
    let refusal = output.refusals.lock().after(entry.metric(), status.visible.repeated_until);
    refusal.filter(|one| one.is_at_limit && one.times.maxt >= from).map(|one| one.times.mint.max(from))
}
