//! Lets a group fill its gaps although its evaluations take all of its time.
//!
//! Queries are often slow just after an outage, when senders and rulers catch up. A group that only used its spare time would never send the
//! incidents of that outage. So it pauses its evaluations after a few intervals without progress.
//!
//! For example, a cluster returns after an hour, and each evaluation takes 20 s with an interval of 15 s. After three evaluations, the group
//! spends up to a minute on that hour. Range queries need much less time than an evaluation for each of their steps.
//!
//! The invariant: a group gives up its gaps only if a pause cannot fill as many times as it takes intervals.

use super::catch_up::MAX_STEPS;
use super::{GroupRun, MIN_CATCH_UP};
use crate::clock::duration;
use std::sync::Arc;
use tokio::time::timeout;

/// Maximum length of a pause, as a multiple of the duration of an evaluation.
const EVALUATIONS: i64 = 3;
/// The factor by which the number of times shrinks if they do not fit into a pause.
const SHRINK_BY: i64 = 4;

impl GroupRun {
    /// Returns whether a gap can be filled that has another reason than the slowness of the group.
    fn has_gap_of_outage(&self) -> bool {
        self.rules.iter().flat_map(|rule| rule.wanted_gaps(&self.scope)).any(|gap| !gap.is_skipped)
    }

    /// Fills such gaps for a limited time, although the next evaluation is due.
    pub(super) async fn fill_in_pause(&mut self) {
        let shared = Arc::clone(&self.scope.shared);
        // Waiting for other groups would only delay the present.
        let Ok(_turn) = shared.fillers.try_acquire() else { return };
        if !self.has_gap_of_outage() || self.end_of_fill(1).is_none() {
            return;
        }
        let limit = EVALUATIONS * self.last_duration.max(MIN_CATCH_UP);
        let steps = self.steps_in_pause;
        let mut has_filled = false;
        self.starved = 0;
        self.mark_catch_up();
        for rule in &mut self.rules {
            if let Some(gap) = rule.ready_gap(&self.scope).filter(|gap| !gap.is_skipped).cloned() {
                rule.gaps.join_over_skipped(&gap, self.scope.group().schedule.interval);
            }
        }
        let fill = async {
            while let Some(last) = self.end_of_fill(steps).filter(|_| self.has_gap_of_outage()) {
                self.fill_until(last).await;
                has_filled = true;
                self.confirm_all().await;
            }
        };
        if timeout(duration(limit), fill).await.is_ok() {
            self.steps_in_pause = MAX_STEPS;
        } else if !has_filled {
            self.steps_in_pause = steps / SHRINK_BY;
        }
        let group = self.scope.group();
        if self.steps_in_pause < steps && self.steps_in_pause <= limit / group.schedule.interval {
            tracing::warn!(
                group = group.id,
                "the group is too slow to catch up; other rules go on without its missed results"
            );
            self.steps_in_pause = MAX_STEPS;
            self.rules.iter_mut().for_each(|rule| rule.give_up_gaps(&self.scope));
        }
    }
}
