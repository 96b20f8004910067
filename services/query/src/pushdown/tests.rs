//! Tests the plans for given announcements. The queries have 100 steps of a minute, from minute 0, and windows of 5 minutes.

use super::*;
use farview_promql::engine::{Engine, EngineOptions};
use farview_promql::source::EmptySource;
use farview_promql::{Queryable, Select, SeriesStream, SourceError};
use farview_storeapi::fingerprints::{Fingerprint, Fingerprints};
use farview_storeapi::{Extent, Holding, StoreInfo};
use parking_lot::Mutex;

const MINUTE: i64 = 60_000;

/// Records the outermost aggregation.
struct Recorder(Mutex<Option<Divisible>>);

impl Queryable for Recorder {
    fn select(&self, select: &Select) -> Result<Box<dyn SeriesStream>, SourceError> {
        EmptySource.select(select)
    }

    fn divide(&self, divisible: &Divisible) -> Result<Division, SourceError> {
        self.0.lock().get_or_insert_with(|| divisible.clone());
        Ok(Division::default())
    }
}

fn minutes(from: i64, until: i64) -> Extent {
    Extent::raw(TimeRange::new(from * MINUTE, until * MINUTE - 1))
}

fn block(from: i64, until: i64) -> Extent {
    Extent { sources: vec![format!("b{from}")], ..minutes(from, until) }
}

/// Returns an announcement with extents by cluster and replica.
fn info(component: &str, data: &[(&str, &str, &[Extent])]) -> EndpointInfo {
    let holdings = data.iter().map(|(cluster, replica, extents)| Holding {
        labels: Labels::from_pairs([("cluster", *cluster), ("replica", *replica)]),
        extents: extents.to_vec(),
    });
    let range = data.iter().flat_map(|one| one.2).fold(TimeRange::EMPTY, |range, extent| range.union(extent.range));
    EndpointInfo {
        component: component.to_owned(),
        label_sets: holdings.clone().map(|holding| holding.labels).collect(),
        store: Some(StoreInfo {
            range,
            supports_sharding: true,
            supports_without_replica_labels: true,
            tsdbs: Vec::new(),
        }),
        leaf: Some(holdings.collect()),
        ..EndpointInfo::default()
    }
}

fn leaf<'a>(address: &'a str, info: &'a EndpointInfo) -> Holder<'a> {
    Holder { address, info, leaves: vec![address], slots: None, known: Known::Announced }
}

/// Returns the steps of each stretch with its leaves, their slots and their required blocks.
fn planned(query: &str, holders: &[Holder<'_>], max_resolution: i64) -> String {
    spread_over(0.0, query, holders, max_resolution)
}

/// Like [`planned`], for a query that is large enough for some stores.
fn spread_over(stores: f64, query: &str, holders: &[Holder<'_>], max_resolution: i64) -> String {
    let recorder = Recorder(Mutex::default());
    Engine::new(EngineOptions::default()).unwrap().explain(&recorder, query, 0, 99 * MINUTE, MINUTE).unwrap();
    let divisible = recorder.0.into_inner().unwrap();
    let pieces = pieces::list(holders, &divisible, &["replica".to_owned()], max_resolution);
    let texts =
        spread::spread(plan::plan(&pieces, &divisible, Rules::default()), &divisible, stores, 0, |_| Vec::new())
            .into_iter()
            .map(|Stretch { steps, assignment }| {
                let mut words = vec![format!("{steps:?}")];
                for part in assignment.into_iter().flat_map(|assignment| assignment.parts) {
                    words.push(part.leaves.join("|"));
                    words.extend(part.slots.into_iter().flat_map(Slots::iter).map(|slot| format!("#{slot}")));
                    words.extend(
                        part.required.into_iter().flat_map(|blocks| blocks.extents).flat_map(|block| block.sources),
                    );
                }
                words.join(" ")
            });
    texts.collect::<Vec<_>>().join(", ")
}

#[test]
fn steps_whose_windows_cross_a_border_are_computed_from_series() {
    let early = info("store", &[("x", "a", &[minutes(-500, 50)])]);
    let late = info("store", &[("x", "a", &[minutes(50, 500)])]);
    for (query, expected) in [
        ("sum(m)", "0..45 early, 45..60, 60..100 late"),
        ("sum(rate(m[10m] offset 10m))", "0..55 early, 55..75, 75..100 late"),
        ("sum(max_over_time(m[10m:1m] offset -5m))", "0..40 early, 40..65, 65..100 late"),
        ("sum(m - m offset 20m)", "0..45 early, 45..80, 80..100 late"),
        ("sum(m - m @ end())", "0..60, 60..100 late"),
        ("sum(rate(m[2h]))", "0..100"),
    ] {
        assert_eq!(planned(query, &[leaf("early", &early), leaf("late", &late)], 0), expected, "{query}");
    }
    let thanos = Holder { leaves: Vec::new(), ..leaf("thanos", &early) };
    assert_eq!(planned("sum(m)", &[thanos, leaf("late", &late)], 0), "0..60, 60..100 late");
}

#[test]
fn a_store_stands_in_for_finished_blocks_except_at_a_hole() {
    let store = info("store", &[("x", "a", &[minutes(-20, 20), minutes(40, 60)])]);
    let sidecar = info("sidecar", &[("x", "a", &[block(0, 20), block(20, 40), block(40, 60), minutes(60, 500)])]);
    assert_eq!(
        planned("sum(m)", &[leaf("store", &store), leaf("sidecar", &sidecar)], 0),
        "0..15 store b0, 15..30, 30..35 sidecar, 35..50, 50..55 store b40, 55..70, 70..100 sidecar"
    );
}

#[test]
fn a_leaf_needs_all_replicas() {
    let store = info("store", &[("x", "a", &[minutes(0, 60)]), ("x", "b", &[minutes(0, 30)])]);
    let [a, b] =
        ["a", "b"].map(|replica| info("sidecar", &[("x", replica, &[block(0, 30), block(30, 60), minutes(60, 500)])]));
    let holders = [leaf("store", &store), leaf("a", &a), leaf("b", &b)];
    assert_eq!(planned("sum(m)", &holders, 0), "0..25 store b0 b0, 25..100");
    assert_eq!(planned("sum(m{replica='b'})", &holders, 0), "0..25 store b0, 25..40, 40..100 b");
}

/// Returns a timeline with fingerprints for some minutes of the only label set of an endpoint.
fn timeline(info: &EndpointInfo, data_version: u64, extents: &[Extent]) -> Fingerprints {
    let all: Vec<_> = extents.iter().map(|extent| Fingerprint::raw(extent.range, 1)).collect();
    Fingerprints {
        data_version,
        sets: (!all.is_empty()).then(|| (info.label_sets[0].clone(), all)).into_iter().collect(),
    }
}

#[test]
fn the_timeline_overrides_the_announcement() {
    let store = info("store", &[("x", "a", &[minutes(0, 60)])]);
    let sidecar = info("sidecar", &[("x", "a", &[block(0, 60), minutes(60, 500)])]);
    for (version, extents, expected) in [
        (0, &[minutes(0, 500)][..], "0..55 store b0, 55..70, 70..100 sidecar"),
        // It has got samples that the announcement lacks.
        (1, &[minutes(0, 500)], "0..70, 70..100 sidecar"),
        // It has no series of the metric.
        (0, &[], "0..100 store"),
    ] {
        let answer = timeline(&sidecar, version, extents);
        let confirmed = Holder { known: Known::Confirmed(vec![(&sidecar, &answer)]), ..leaf("sidecar", &sidecar) };
        assert_eq!(planned("sum(m)", &[leaf("store", &store), confirmed], 0), expected);
    }
}

#[test]
fn a_receiver_evaluates_the_times_in_its_memory_with_all_its_slots() {
    let store = info("store", &[("x", "a", &[minutes(0, 60)])]);
    let receiver = EndpointInfo { leaf: None, ..info("receive", &[("x", "a", &[minutes(-500, 500)])]) };
    let answer = timeline(&receiver, 0, &[minutes(50, 70), minutes(70, 100)]);
    let slots = Some([3, 4].into_iter().collect());
    let known = Known::Confirmed(vec![(&receiver, &answer)]);
    let holders = [leaf("store", &store), Holder { slots, known, ..leaf("receiver", &receiver) }];
    assert_eq!(planned("sum(m)", &holders, 0), "0..45 store, 45..70, 70..100 receiver #3 #4");
}

#[test]
fn several_leaves_need_different_labels_and_a_divisible_expression() {
    let [x, y, bare] = ["x", "y", ""].map(|cluster| info("sidecar", &[(cluster, "a", &[minutes(0, 500)])]));
    let holders = [leaf("x", &x), leaf("y", &y)];
    assert_eq!(planned("sum(m)", &holders, 0), "0..100 x y");
    assert_eq!(planned("stddev(m)", &holders, 0), "0..100");
    assert_eq!(planned("stddev by (cluster) (m)", &holders, 0), "0..100 x y");
    assert_eq!(planned("sum(m)", &[leaf("x", &x), leaf("bare", &bare)], 0), "0..100");
}

#[test]
fn a_store_needs_the_slots_of_all_replicas() {
    let in_slot = |slot| [Extent { slot, ..minutes(0, 500) }];
    let all = info("store", &[("x", "a", &in_slot(1)), ("x", "b", &in_slot(2))]);
    let owners = |slot, leaves: [&'static str; 2]| Holder {
        leaves: leaves.to_vec(),
        slots: Some([slot].into_iter().collect()),
        ..leaf(leaves[0], &all)
    };
    assert_eq!(planned("sum(m)", &[owners(1, ["p", "q"]), owners(2, ["q", "r"])], 0), "0..100 q #1 #2");
    assert_eq!(planned("sum(m)", &[owners(1, ["p", "q"]), owners(2, ["r", "s"])], 0), "0..100");
}

#[test]
fn a_store_stands_in_only_for_blocks_without_downsampled_data() {
    let coarse = |until| Extent { resolution: 5 * MINUTE, ..minutes(-500, until) };
    let sidecar = info("sidecar", &[("x", "a", &[block(0, 50), minutes(50, 500)])]);
    for (until, max_resolution, expected) in [
        (50, MINUTE, "0..45 store b0, 45..60, 60..100 sidecar"),
        // The margins are 15 minutes long.
        (0, 5 * MINUTE, "0..35 store b0, 35..70, 70..100 sidecar"),
        (50, 5 * MINUTE, "0..85, 85..100 sidecar"),
    ] {
        let store = info("store", &[("x", "a", &[minutes(-500, 50), coarse(until)])]);
        assert_eq!(planned("sum(m)", &[leaf("store", &store), leaf("sidecar", &sidecar)], max_resolution), expected);
        assert_eq!(planned("sum(m)", &[leaf("store", &store)], max_resolution), "0..100 store");
    }
}

#[test]
fn only_large_queries_are_spread_and_only_over_stores() {
    let [store, sidecar] = ["store", "sidecar"].map(|component| info(component, &[("x", "a", &[minutes(-500, 500)])]));
    for (info, stores, query, expected) in [
        (&store, 9.0, "sum(rate(m[1m]))", "0..33 p|q|r, 33..66 q|r|p, 66..100 r|p|q"),
        (&store, 2.5, "sum(rate(m[1m]))", "0..50 p|q|r, 50..100 q|r|p"),
        (&store, 1.9, "sum(rate(m[1m]))", "0..100 p|q|r"),
        // The stores would read much of the same samples.
        (&store, 9.0, "sum(rate(m[10m]))", "0..100 p|q|r"),
        (&store, 9.0, "sum(rate(m[1m]) - rate(m[1m] @ 60))", "0..100 p|q|r"),
        (&sidecar, 9.0, "sum(rate(m[1m]))", "0..100 p|q|r"),
    ] {
        let holder = Holder { leaves: vec!["p", "q", "r"], ..leaf("p", info) };
        assert_eq!(spread_over(stores, query, &[holder], 0), expected, "{query}");
    }
}
