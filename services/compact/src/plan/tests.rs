use super::*;
use crate::group::{FIVE_MINUTES, Group, HOUR, groups};
use crate::testing::{block, change, coarse, extended, id, labelled, planner, result, rules};

/// Returns the inputs of all plans by number.
fn plans(blocks: &[FetchedBlock], rules: &Rules, now: i64) -> Vec<Vec<BlockId>> {
    let groups = groups(blocks, &rules.replica_labels);
    let found = groups.keys().flat_map(|key| planner(&groups, rules, now).compactions(key).plans);
    found.map(|plan| plan.ids()).collect()
}

fn ids<const N: usize>(numbers: [u32; N]) -> Vec<BlockId> {
    numbers.map(id).to_vec()
}

/// Returns blocks of 2 hours with these numbers, each at the time of its number.
fn hours(numbers: impl IntoIterator<Item = u32>) -> Vec<FetchedBlock> {
    let block = |n: u32| block(n, i64::from(n) * 2 * HOUR, i64::from(n + 1) * 2 * HOUR, &[n]);
    numbers.into_iter().map(block).collect()
}

#[test]
fn a_range_is_merged_when_a_newer_block_exists() {
    let rules = rules();
    assert!(plans(&hours(0..4), &rules, DAY).is_empty());
    assert_eq!(plans(&hours(0..5), &rules, DAY), [ids([0, 1, 2, 3])]);
    assert_eq!(plans(&hours([1, 3, 4]), &rules, DAY), [ids([1, 3])], "a gap does not matter");
    assert!(plans(&hours([1, 4]), &rules, DAY).is_empty());
}

#[test]
fn a_backlog_is_merged_in_the_largest_ranges_that_fit() {
    let rules = rules();
    let found = plans(&hours(0..169), &rules, 30 * DAY);
    assert_eq!(found.len(), 7);
    assert!(found.iter().all(|inputs| inputs.len() == 24));
    assert_eq!(found[0][0], id(144), "the newest data come first");
    let few = hours((0..169).step_by(3));
    assert_eq!(plans(&few, &rules, 30 * DAY).len(), 1);
}

#[test]
fn an_excluded_block_splits_its_range() {
    let rules = rules();
    let mut blocks = hours(0..13);
    let objects = std::sync::Arc::make_mut(&mut blocks[5].objects);
    objects.no_compact_mark =
        Some(farview_objstore::Object { key: String::new(), size: 1, modified: 1, tag: None }.into());
    let wide = Rules { ranges: vec![2 * HOUR, DAY], ..rules.clone() };
    assert_eq!(plans(&blocks, &wide, 3 * DAY), [ids([6, 7, 8, 9, 10, 11]), ids([0, 1, 2, 3, 4])]);
}

#[test]
fn a_range_with_a_fresh_block_waits() {
    let mut blocks = hours(0..5);
    std::sync::Arc::make_mut(&mut blocks[1].objects).modified = DAY;
    let blocks: Vec<_> = blocks
        .into_iter()
        .map(|b| change(b, |meta| meta.ulid = BlockId::from_parts(DAY, meta.min_time as u128)))
        .collect();
    let rules = Rules { consistency_delay: HOUR / 2, ..rules() };
    let modified = |now| plans(&blocks, &rules, now).len();
    assert_eq!((modified(DAY + HOUR / 4), modified(DAY + HOUR / 2)), (0, 1));
}

#[test]
fn overlapping_blocks_of_strangers_block_their_unit_only() {
    let rules = rules();
    let mut blocks = hours(0..6);
    blocks.push(block(100, 0, 2 * HOUR, &[100]));
    blocks.extend(hours(200..206));
    let groups = groups(&blocks, &[]);
    let key = groups.keys().next().unwrap();
    let found = planner(&groups, &rules, 40 * DAY).compactions(key);
    let [obstacle] = found.obstacles.as_slice() else { panic!("{:?}", found.obstacles) };
    assert!(obstacle.reason.contains(&id(0).to_string()) && obstacle.reason.contains(&id(100).to_string()));
    assert_eq!(found.plans.iter().map(Plan::ids).collect::<Vec<_>>(), [ids([200, 201, 202, 203])]);
    let vertical = Rules { vertical: true, ..rules };
    assert_eq!(plans(&blocks, &vertical, 40 * DAY)[0], ids([0, 100]));
}

#[test]
fn overlaps_of_one_server_are_always_merged() {
    let hint = |meta: &mut BlockMeta| {
        meta.compaction.rest.insert("hints".to_owned(), serde_json::json!(["from-out-of-order"]));
    };
    let late = change(block(100, HOUR, 2 * HOUR, &[100]), hint);
    let blocks: Vec<_> = hours(0..3).into_iter().chain([late]).collect();
    assert_eq!(plans(&blocks, &rules(), DAY), [ids([0, 100])]);
    let torn = [block(1, 0, 4 * HOUR, &[1, 2]), block(2, 2 * HOUR, 6 * HOUR, &[2, 3])];
    assert_eq!(plans(&torn, &rules(), DAY), [ids([1, 2])]);
}

#[test]
fn replicas_are_merged_when_all_have_newer_blocks() {
    let rules = Rules { replica_labels: vec!["replica".to_owned()], ..rules() };
    let replica = |name: &'static str, first: u32| {
        let block = move |n: u32| {
            let start = i64::from(n) * 2 * HOUR;
            labelled(first + n, start, start + 2 * HOUR, &[first + n], &[("cluster", "east"), ("replica", name)])
        };
        (0..5).map(block).collect::<Vec<_>>()
    };
    let a = replica("a", 0);
    let b = replica("b", 100);
    let all: Vec<_> = a.iter().chain(&b).cloned().collect();
    assert_eq!(plans(&all, &rules, 10 * HOUR), [ids([0, 100, 1, 101, 2, 102, 3, 103])]);
    let late: Vec<_> = a.iter().chain(&b[..4]).cloned().collect();
    assert!(plans(&late, &rules, 10 * HOUR).is_empty(), "replica b may still upload blocks");
    assert_eq!(plans(&late, &rules, 33 * HOUR).len(), 1, "a replica is waited for during a day");
    let groups = groups(&all, &rules.replica_labels);
    let key = groups.keys().next().unwrap();
    let found = planner(&groups, &rules, DAY).compactions(key);
    assert_eq!(found.plans[0].labels, [("cluster".to_owned(), "east".to_owned())].into());
    assert_eq!(crate::work::replicas(&found.plans[0]), [0, 1, 0, 1, 0, 1, 0, 1]);
}

#[test]
fn a_block_with_a_large_index_is_excluded() {
    let mut blocks = hours(0..5);
    std::sync::Arc::make_mut(&mut blocks[2].objects).files.insert("index".into(), 900);
    let groups = groups(&blocks, &[]);
    let key = groups.keys().next().unwrap();
    let found = planner(&groups, &Rules { max_index: 1_000, ..rules() }, DAY).compactions(key);
    assert!(found.plans.is_empty());
    assert_eq!(found.oversized.iter().map(|o| o.block).collect::<Vec<_>>(), [id(2)]);
}

fn coarser(blocks: &[FetchedBlock]) -> Vec<(i64, Vec<BlockId>)> {
    let groups = groups(blocks, &[]);
    let plans = groups.keys().flat_map(|key| planner(&groups, &rules(), 90 * DAY).downsamplings(key));
    plans.map(|plan| (plan.resolution, plan.ids())).collect()
}

#[test]
fn long_blocks_are_downsampled_the_newest_first() {
    let raw = [block(1, 0, 2 * DAY, &[1]), block(2, 2 * DAY, 4 * DAY, &[2]), block(3, 4 * DAY, 5 * DAY, &[3])];
    assert_eq!(coarser(&raw), [(FIVE_MINUTES, ids([2])), (FIVE_MINUTES, ids([1]))]);
    let middle = coarse(4, 0, 14 * DAY, &[1, 2, 3], FIVE_MINUTES);
    assert_eq!(coarser(std::slice::from_ref(&middle)), [(HOUR, ids([4]))]);
    assert!(coarser(&[middle, coarse(5, 0, 14 * DAY, &[1, 2, 3], HOUR)]).is_empty());
}

#[test]
fn a_block_that_would_share_a_part_of_its_sources_waits() {
    let middle = coarse(4, 0, 2 * DAY, &[1, 2], FIVE_MINUTES);
    assert!(coarser(&[block(3, DAY, 3 * DAY, &[2, 3]), middle.clone()]).is_empty());
    assert_eq!(coarser(&[block(3, 0, 3 * DAY, &[1, 2, 3]), middle]), [(FIVE_MINUTES, ids([3]))]);
}

#[test]
fn a_block_whose_sources_are_in_another_one_is_replaced() {
    let blocks = [block(1, 0, 1, &[1]), block(2, 0, 2, &[1, 2]), block(3, 0, 2, &[1, 2]), block(4, 2, 3, &[4])];
    let group = Group::new(blocks.to_vec(), &[]);
    let kept: Vec<_> = group.blocks.iter().map(|block| block.meta.ulid).collect();
    let replaced: Vec<_> = group.replaced.iter().map(|(block, by)| (block.meta.ulid, *by)).collect();
    assert_eq!((kept, replaced), (ids([2, 4]), vec![(id(1), id(2)), (id(3), id(2))]));
}

fn merged(inputs: Vec<FetchedBlock>, number: u32) -> FetchedBlock {
    result(
        &Plan {
            kind: Kind::Compact,
            labels: labels(&inputs[0].meta).clone(),
            resolution: 0,
            inputs,
            task: Task::Plain,
        },
        number,
    )
}

#[test]
fn additional_blocks_of_a_server_are_merged_with_its_regular_ones() {
    let other = block(100, 0, 2 * HOUR, &[100]);
    let hinted = ["from-stale-series", "from-selected-series"].map(|hint| {
        change(other.clone(), |meta| drop(meta.compaction.rest.insert("hints".to_owned(), serde_json::json!([hint]))))
    });
    let flushed = block(100, 0, HOUR + 1, &[100]);
    let merged_by_prometheus = change(block(100, 0, 2 * HOUR, &[98, 99]), |meta| meta.compaction.level = 2);
    for additional in hinted.into_iter().chain([flushed, merged_by_prometheus]) {
        assert_eq!(plans(&[hours(0..3), vec![additional]].concat(), &rules(), DAY), [ids([0, 100])]);
    }
}

#[test]
fn a_late_block_is_merged_only_into_a_hole() {
    let large = merged(vec![merged(hours([0, 1, 3]), 50), merged(hours(4..8), 51)], 52);
    let with = |start| plans(&[large.clone(), block(100, start, start + 2 * HOUR, &[100])], &rules(), DAY);
    assert_eq!(with(4 * HOUR), [ids([52, 100])]);
    assert!(with(2 * HOUR).is_empty(), "this is the block of another server");
}

#[test]
fn blocks_that_end_a_millisecond_late_are_merged_in_the_usual_ranges() {
    let late = |block| change(block, |meta| meta.max_time += 1);
    let blocks: Vec<_> = hours(0..9).into_iter().map(late).collect();
    assert_eq!(plans(&blocks, &rules(), DAY), [ids([4, 5, 6, 7]), ids([0, 1, 2, 3])]);
    assert_eq!(coarser(&[block(1, 0, 2 * DAY, &[1]), block(2, 2 * DAY, 4 * DAY, &[2])].map(late)).len(), 2);
}

#[test]
fn a_flush_overlaps_the_block_that_begins_with_its_last_sample() {
    let sample = 2 * DAY + 120_000;
    let blocks = [block(1, 2 * DAY - 2 * HOUR, sample + 1, &[1]), block(2, sample, 2 * DAY + 2 * HOUR, &[2])];
    assert_eq!(plans(&blocks, &rules(), 3 * DAY), [ids([1, 2])]);
}

#[test]
fn a_block_from_the_future_waits_for_its_time() {
    for start in [HOUR, 400 * DAY] {
        let blocks = [hours(0..7), vec![block(100, start, 401 * DAY, &[100])]].concat();
        assert_eq!(plans(&blocks, &rules(), 15 * HOUR), [ids([0, 1, 2, 3])]);
    }
    let mut early = block(100, 2 * HOUR, 4 * HOUR, &[100]);
    let uploaded = farview_objstore::Object { key: String::new(), size: 1, modified: HOUR, tag: None };
    std::sync::Arc::make_mut(&mut early.objects).meta = Some(uploaded);
    assert_eq!(plans(&[hours(0..3), vec![early]].concat(), &rules(), DAY), [ids([1, 100])]);
}

#[test]
fn extensions_that_all_inputs_have_are_kept() {
    let input = |n: u32| extended(block(n, 0, HOUR, &[n]), serde_json::json!({"tenant": "a", "part": n}));
    let extensions = |inputs| merged(inputs, 9).meta.thanos.as_ref().unwrap().extensions.as_ref().unwrap().value();
    let both = extensions(vec![input(1), input(2)]);
    assert!(both["tenant"] == "a" && both["part"].is_null(), "{both}");
    assert!(extensions(vec![input(1), block(2, 0, HOUR, &[2])])["tenant"].is_null());
}

#[test]
fn senders_are_not_merged_in_a_fortnight_with_samples_of_thanos_receivers() {
    let received = |number: u32, start: i64, source: u32, label: (&str, &str)| {
        let block = labelled(number, start, start + 2 * HOUR, &[source], &[("tenant_id", "t"), label]);
        change(block, |meta| meta.thanos.as_mut().unwrap().source.0 = "receive".to_owned())
    };
    let starts = [0, 2 * HOUR, FORTNIGHT, FORTNIGHT + 8 * HOUR];
    let sender = |first: u32, name: &'static str| {
        starts.into_iter().zip(first..).map(move |(start, n)| received(n, start, n + 100, ("sender", name)))
    };
    let of_thanos = received(1, 0, 1, ("pod", "0"));
    let blocks = Vec::from_iter(sender(10, "a").chain(sender(20, "b")).chain([of_thanos]));
    for names in [&["sender"][..], &["sender", "pod"]] {
        let rules = Rules { replica_labels: names.iter().map(|name| (*name).to_owned()).collect(), ..rules() };
        let groups = groups(&blocks, &rules.replica_labels);
        let planner = planner(&groups, &rules, 15 * DAY);
        let found = groups.keys().flat_map(|key| planner.compactions(key).plans);
        let found = BTreeMap::from_iter(found.map(|plan| (plan.ids(), plan.labels.contains_key("sender"))));
        assert_eq!(found, [(ids([10, 11]), true), (ids([20, 21]), true), (ids([12, 22]), false)].into());
    }
}
