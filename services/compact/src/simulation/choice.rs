//! A planner that merges random blocks. The protocol must be safe with any plan.

use crate::group::{FORTNIGHT, Group, GroupKey, labels};
use crate::plan::{Kind, Plan};
use farview_block::{BlockId, FetchedBlock};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Debug, Clone)]
pub(crate) struct Choice(Arc<Mutex<StdRng>>);

impl Choice {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(StdRng::seed_from_u64(seed))))
    }

    /// Returns a plan with two or three blocks for each window that has more than one. A few plans cross windows.
    pub(crate) fn plans(&self, key: &GroupKey, group: &Group, aside: &BTreeSet<BlockId>) -> Vec<Plan> {
        let mut random = self.0.lock();
        let mut windows: BTreeMap<i64, Vec<&FetchedBlock>> = BTreeMap::new();
        let crosses = random.random_ratio(1, 20);
        for block in &group.blocks {
            let is_mergeable = block.objects.no_compact_mark.is_none() && !aside.contains(&block.meta.ulid);
            if is_mergeable {
                let window = if crosses { 0 } else { block.meta.min_time.div_euclid(FORTNIGHT) };
                windows.entry(window).or_default().push(block);
            }
        }
        let mut plans = Vec::new();
        for blocks in windows.into_values().filter(|blocks| blocks.len() > 1) {
            let count = random.random_range(2..4);
            let mut inputs: Vec<FetchedBlock> =
                blocks.sample(&mut *random, count).map(|block| (*block).clone()).collect();
            inputs.sort_by_key(|block| (block.meta.min_time, block.meta.ulid));
            let labels = labels(&inputs[0].meta).clone();
            plans.push(Plan {
                kind: Kind::Compact,
                labels,
                resolution: key.resolution,
                inputs,
                task: crate::plan::Task::Plain,
            });
        }
        plans
    }

    /// Returns blocks that could still be merged.
    pub(super) fn rest(group: &Group) -> Option<Vec<BlockId>> {
        let mut windows: BTreeMap<i64, Vec<BlockId>> = BTreeMap::new();
        for block in group.blocks.iter().filter(|block| block.objects.no_compact_mark.is_none()) {
            windows.entry(block.meta.min_time.div_euclid(FORTNIGHT)).or_default().push(block.meta.ulid);
        }
        windows.into_values().find(|blocks| blocks.len() > 1)
    }
}
