//! Runs compaction, downsampling and retention in random orders over lists of blocks.

use crate::group::{DAY, FIVE_MINUTES, Groups, HOUR, groups, sources};
use crate::plan::{Plan, Planner, Rules};
use crate::retention::{Periods, Retention};
use crate::testing::{block, change, coarse, id, labelled, planner, result};
use farview_block::{BlockId, FetchedBlock};
use farview_objstore::Object;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A bucket whose 1h data are kept forever.
struct History {
    blocks: Vec<FetchedBlock>,
    uploaded: BTreeSet<BlockId>,
    rules: Rules,
    last_id: u32,
    random: StdRng,
}

impl History {
    fn new(raw: i64, five_minutes: i64, seed: u64) -> Self {
        let retention =
            Retention::new(Periods { raw, five_minutes, one_hour: 0, rollups: 0 }, Vec::new(), true).unwrap();
        let rules = Rules { retention, ..Rules::default() };
        let random = StdRng::seed_from_u64(seed);
        Self { blocks: Vec::new(), uploaded: BTreeSet::new(), rules, last_id: 1_000_000, random }
    }

    fn upload(&mut self, block: FetchedBlock) {
        self.uploaded.extend(sources(&block.meta));
        self.blocks.push(block);
    }

    fn groups(&self) -> Groups {
        groups(&self.blocks, &self.rules.replica_labels)
    }

    /// Does all work in a random order, and checks after each step that no source is lost.
    fn run(&mut self, now: i64) {
        for _ in 0..2_000 {
            let groups = self.groups();
            self.blocks = groups.values().flat_map(|group| group.blocks.clone()).collect();
            let held: BTreeSet<BlockId> = self.blocks.iter().flat_map(|block| sources(&block.meta)).copied().collect();
            assert_eq!(self.uploaded.difference(&held).next(), None, "lost on day {}", now / DAY);
            let planner = planner(&groups, &self.rules, now);
            let plans = groups.keys().flat_map(|key| [planner.compactions(key).plans, planner.downsamplings(key)]);
            let plans: Vec<Plan> = plans.flatten().collect();
            let expired = planner.expiry().expired;
            if plans.is_empty() && expired.is_empty() {
                return;
            }
            if self.random.random() {
                self.blocks.retain(|block| expired.iter().all(|other| other.meta.ulid != block.meta.ulid));
            }
            self.last_id += 1;
            self.blocks.extend(plans.choose(&mut self.random).map(|plan| result(plan, self.last_id)));
        }
        panic!("the work does not end");
    }

    /// Checks that in the end only 1h data are left, with each source once.
    fn finish(&mut self) {
        self.run(1_000 * DAY);
        assert_eq!(self.shapes().into_iter().find(|(resolution, ..)| *resolution != HOUR), None, "{:?}", self.shapes());
        assert_eq!(self.blocks.iter().map(|block| sources(&block.meta).len()).sum::<usize>(), self.uploaded.len());
    }

    /// Returns the resolution of each block, and its start and end in hours.
    fn shapes(&self) -> Vec<(i64, i64, i64)> {
        self.blocks.iter().map(|b| (b.meta.resolution(), b.meta.min_time / HOUR, b.meta.max_time / HOUR)).collect()
    }
}

/// Returns the block with this number in a row of blocks of equal length.
fn nth(number: u32, hours: i64) -> FetchedBlock {
    block(number, i64::from(number) * hours * HOUR, i64::from(number + 1) * hours * HOUR, &[number])
}

fn late(number: u32, start: i64) -> FetchedBlock {
    change(block(number, start, start + 2 * HOUR, &[number]), |meta| {
        meta.compaction.rest.insert("hints".to_owned(), serde_json::json!(["from-out-of-order"]));
    })
}

#[test]
fn the_first_compactor_keeps_a_history_that_is_older_than_the_5m_retention() {
    for hours in [48, 54] {
        let mut history = History::new(30 * DAY, 90 * DAY, 0);
        (0..70).for_each(|number| history.upload(nth(number, hours)));
        history.run(168 * DAY);
        history.finish();
    }
}

#[test]
fn the_shortest_retentions_give_whole_windows_of_1h_data() {
    for raw in [40 * HOUR, 2 * DAY] {
        let mut history = History::new(raw, 10 * DAY, 0);
        for number in 0..400 {
            history.upload(nth(number, 2));
            history.run(i64::from(number) * 2 * HOUR + 3 * HOUR);
        }
        history.finish();
        assert_eq!(history.shapes(), [(HOUR, 0, 336), (HOUR, 336, 672), (HOUR, 672, 800)]);
    }
}

#[test]
fn a_short_stretch_before_a_border_is_downsampled_without_a_retention() {
    let mut history = History::new(0, 0, 0);
    (153..200).for_each(|number| history.upload(nth(number, 2)));
    history.run(20 * DAY);
    assert!(history.shapes().contains(&(HOUR, 306, 336)), "{:?}", history.shapes());
}

#[test]
fn everything_reaches_1h_despite_outages_marks_replicas_and_late_samples() {
    for seed in 0..48 {
        println!("seed {seed}");
        let (raw, five_minutes) = [(2, 10), (7, 30), (30, 10), (3, 14)][seed as usize % 4];
        let mut history = History::new(raw * DAY, five_minutes * DAY, seed);
        history.rules.replica_labels.extend((seed % 3 == 0).then(|| "replica".to_owned()));
        let mut random = StdRng::seed_from_u64(seed);
        let hours = *[8, 18, 54].choose(&mut random).unwrap();
        let mut outage_until = 0;
        for number in random.random_range(0..20)..random.random_range(30..70) {
            let mut block = nth(number, hours);
            let start = block.meta.min_time;
            let now = block.meta.max_time;
            if random.random_ratio(1, 20) {
                let mark = Object { key: String::new(), size: 1, modified: 1, tag: None };
                Arc::make_mut(&mut block.objects).no_compact_mark = Some(mark.into());
            }
            history.upload(block);
            if seed % 3 == 0 {
                history.upload(labelled(
                    2_000 + number,
                    start,
                    now,
                    &[2_000 + number],
                    &[("cluster", "east"), ("replica", "b")],
                ));
            }
            if random.random_ratio(1, 10) {
                history.upload(late(1_000 + number, random.random_range(0..now / HOUR / 2) * 2 * HOUR));
            }
            if random.random_ratio(1, 20) {
                outage_until = now + random.random_range(0..20 * DAY);
            }
            if now > outage_until {
                history.run(now + HOUR);
            }
        }
        history.finish();
    }
}

#[test]
fn neighbours_of_late_samples_stay_until_they_are_merged() {
    let mut history = History::new(2 * DAY, 0, 0);
    history.blocks = vec![nth(0, 48), coarse(1, 0, 2 * DAY, &[0], FIVE_MINUTES), late(2, DAY)];
    assert!(planner(&history.groups(), &history.rules, 5 * DAY).expiry().expired.is_empty());
    history.run(5 * DAY);
    assert_eq!(history.shapes(), [(FIVE_MINUTES, 0, 48)]);
}

#[test]
fn late_samples_that_are_mixed_with_downsampled_ones_are_kept() {
    let mut history = History::new(2 * DAY, 0, 0);
    history.upload(coarse(10, 0, 2 * DAY, &[1, 2], FIVE_MINUTES));
    history.upload(block(11, 0, 2 * HOUR, &[1, 3]));
    history.run(100 * DAY);
    let waiting = planner(&history.groups(), &history.rules, 100 * DAY).expiry().waiting;
    assert!(waiting.len() == 1 && waiting[0].text.contains("late samples"), "{waiting:?}");
}

#[test]
fn a_damaged_downsampled_block_does_not_let_its_input_expire() {
    let mut history = History::new(2 * DAY, 0, 0);
    history.blocks = vec![nth(0, 48), coarse(1, 0, 2 * DAY, &[0], FIVE_MINUTES)];
    let groups = history.groups();
    let planner = planner(&groups, &history.rules, 5 * DAY);
    assert_eq!(planner.expiry().expired.len(), 1);
    assert!(Planner { aside: &[id(1)].into(), ..planner }.expiry().expired.is_empty());
}
