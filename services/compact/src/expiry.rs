//! Finds the blocks that are older than their retention.

use crate::group::{FORTNIGHT, GroupKey, labels, range_end, show};
use crate::plan::{Planner, Rules, SILENCE};
use farview_block::{BlockId, FetchedBlock};
use std::collections::BTreeSet;

/// The blocks of a bucket that are older than their retention.
#[derive(Debug, Default)]
pub(crate) struct Expiry {
    /// Blocks to mark for deletion.
    pub(crate) expired: Vec<FetchedBlock>,
    /// Blocks that are old enough and must be downsampled first.
    pub(crate) waiting: Vec<Waiting>,
}

/// An expired block that is kept.
#[derive(Debug)]
pub(crate) struct Waiting {
    /// Names the block and the reason.
    pub(crate) text: String,
    /// Whether it should have been downsampled by now. With a short retention, blocks regularly wait for the rest of their range.
    pub(crate) is_overdue: bool,
}

impl Expiry {
    /// Keeps the blocks that still have to be rolled up, or that a deletion needs.
    pub(crate) fn keep_until_rolled_up(mut self, unrolled: &BTreeSet<BlockId>, now: i64) -> Self {
        let kept = self.expired.extract_if(.., |block| unrolled.contains(&block.meta.ulid));
        self.waiting
            .extend(kept.map(|block| Waiting::new(&block, "until it is in a roll-up, and no deletion needs it", now)));
        self
    }
}

impl Waiting {
    fn new(block: &FetchedBlock, reason: &str, now: i64) -> Self {
        let id = block.meta.ulid;
        let labels = show(labels(&block.meta));
        Self {
            text: format!("block {id} of {labels} is past its retention and is kept {reason}"),
            is_overdue: now > range_end(&block.meta, FORTNIGHT).saturating_add(SILENCE),
        }
    }
}

impl Planner<'_> {
    /// Finds the blocks that are older than their retention.
    pub(crate) fn expiry(&self) -> Expiry {
        let mut expiry = Expiry::default();
        let at_once = Rules { consistency_delay: 0, ..self.rules.clone() };
        for (key, group) in self.groups {
            let old: Vec<&FetchedBlock> =
                group.blocks.iter().filter(|block| self.is_expired(block, key.resolution)).collect();
            if old.is_empty() {
                continue;
            }
            let is_needed =
                |block: &FetchedBlock| self.is_needed(key, block, |coarse| !self.aside.contains(&coarse.meta.ulid));
            // Late samples are downsampled together with their neighbours, so these stay until they are merged.
            let plans = Planner { rules: &at_once, ..*self }.compactions(key).plans;
            let plans = plans.iter().filter(|plan| plan.inputs.iter().any(is_needed));
            let neighbours: BTreeSet<BlockId> = plans.flat_map(|plan| plan.ids()).collect();
            for block in old {
                match is_needed(block) || neighbours.contains(&block.meta.ulid) {
                    true => expiry.waiting.push(self.waiting(key, block)),
                    false => expiry.expired.push(block.clone()),
                }
            }
        }
        expiry
    }

    fn waiting(&self, key: &GroupKey, block: &FetchedBlock) -> Waiting {
        let reason = match (self.aside.contains(&block.meta.ulid), self.fits(key, block)) {
            (true, _) => "because it could not be downsampled; a no-downsample-mark.json lets it expire",
            (false, false) => "because it has late samples that cannot be added to the downsampled data of their time",
            (false, true) => "until it is downsampled",
        };
        Waiting::new(block, reason, self.now)
    }
}

#[cfg(test)]
mod tests;
