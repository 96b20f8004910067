//! Compares every function over a range on downsampled data with its result on the raw samples.

mod stored;

use farview_model::STALE_NAN_BITS;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use stored::{HOUR, MINUTE, Stored, UNKNOWN};

const END: i64 = 30 * HOUR;
/// Functions that are exact if their range consists of whole windows.
const EXACT: [&str; 7] = ["count", "sum", "avg", "min", "max", "present", "absent"];

/// Returns the scrapes of a counter that grows by one per second.
fn steady(interval: i64, phase: i64) -> Vec<(i64, f64)> {
    (phase % interval..END).step_by(interval as usize).map(|t| (t, (1_000_000 + t / 1_000) as f64)).collect()
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    Gauge,
    Counter,
    Histogram,
}

#[derive(Debug, Clone, Copy)]
enum Event {
    Reset,
    Nan,
    Gap,
    Stale,
}

/// A series and its blocks.
#[derive(Debug, Clone)]
struct World {
    kind: Kind,
    interval: i64,
    /// Each with its time and its duration.
    events: Vec<(Event, i64, i64)>,
    blocks: Vec<(i64, i64)>,
    /// The time from which a sidecar has the raw samples as well.
    sidecar: i64,
}

impl World {
    /// Counters grow by up to two per second.
    fn points(&self) -> Vec<(i64, f64)> {
        let mut points = Vec::new();
        let mut counter = 1e6;
        for (t, _) in steady(self.interval, 7_000) {
            let noise = (t / 1_000).pow(2) % 1_009;
            let event = self.events.iter().find(|(_, at, duration)| (*at..at + duration).contains(&t));
            match event.map(|(event, at, _)| (event, t - at < self.interval)) {
                Some((Event::Nan, _)) if self.kind != Kind::Histogram => points.push((t, f64::NAN)),
                Some((Event::Stale, true)) => points.push((t, f64::from_bits(STALE_NAN_BITS))),
                Some((Event::Stale | Event::Gap, _)) => {}
                event => {
                    counter = if matches!(event, Some((Event::Reset, true))) {
                        0.0
                    } else {
                        counter + (noise % 3 * self.interval / 1_000) as f64
                    };
                    points.push((t, if self.kind == Kind::Gauge { (noise - 500) as f64 } else { counter }));
                }
            }
        }
        points
    }

    /// Returns the series as raw samples, and in its blocks.
    fn stored(&self) -> (Stored, Stored) {
        let points = self.points();
        let new = || Stored::new(self.kind == Kind::Histogram);
        let recent = &points[points.partition_point(|(t, _)| *t < self.sidecar)..];
        (new().with("a", 0, &points), new().with_blocks("a", &self.blocks, &points).with("a", 0, recent))
    }
}

fn blocks() -> impl Strategy<Value = Vec<(i64, i64)>> {
    prop::collection::vec((20 * MINUTE..END, select(vec![0, 5 * MINUTE, HOUR])), 1..4)
}

fn coarsest(blocks: &[(i64, i64)]) -> i64 {
    blocks.iter().map(|(_, resolution)| *resolution).max().unwrap()
}

fn world(kinds: &'static [Kind]) -> impl Strategy<Value = World> {
    let event = (select(vec![Event::Reset, Event::Nan, Event::Gap, Event::Stale]), 0..END, 1..2 * HOUR);
    let interval = select(vec![45_000, MINUTE, 5 * MINUTE, 7 * MINUTE, 90 * MINUTE]);
    (select(kinds), interval, prop::collection::vec(event, 0..8), blocks(), 0..2 * END)
        .prop_map(|(kind, interval, events, blocks, sidecar)| World { kind, interval, events, blocks, sidecar })
}

const ALL: &[Kind] = &[Kind::Gauge, Kind::Counter, Kind::Histogram];

fn is_near(a: Option<f64>, b: Option<f64>, tolerance: f64) -> bool {
    a.zip(b).map_or(a == b, |(a, b)| (a - b).abs() <= tolerance + b.abs() * 1e-9 || a.is_nan() && b.is_nan())
}

/// Fails unless both series give a similar result.
fn compare(raw: &Stored, coarse: &Stored, query: &str, t: i64, tolerance: f64) -> Result<(), TestCaseError> {
    let found = coarse.value(query, t);
    let expected = raw.value(query, t);
    prop_assert!(is_near(found, expected, tolerance), "{query} at {t}: {found:?}, expected {expected:?} ± {tolerance}");
    Ok(())
}

proptest! {
    // A fixed seed, because the bounds are statistical. `PROPTEST_CASES` sets more cases.
    #![proptest_config(ProptestConfig { cases: 96, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn aggregates_over_whole_hours_are_exact(world in world(ALL), end in 1..=30i64, hours in 1..30i64) {
        let (raw, coarse) = world.stored();
        for function in EXACT {
            let query = format!("{function}_over_time(x[{hours}h])");
            let t = end * HOUR - 1;
            // The first samples of the sidecar can be exactly as many as their window lacks.
            let is_estimate = || world.sidecar < t && coarse.ask(&query, t).infos.iter().any(|info| info.contains("estimate"));
            compare(&raw, &coarse, &query, t, 1e-9).or_else(|error| if is_estimate() { Ok(()) } else { Err(error) })?;
        }
    }

    #[test]
    fn other_ranges_differ_by_a_window_at_each_end(world in world(ALL), t in 0..END, minutes in 120..900i64) {
        let (raw, coarse) = world.stored();
        let width = coarsest(&world.blocks);
        let samples = (width / world.interval + 1) as f64;
        compare(&raw, &coarse, &format!("count_over_time(x[{minutes}m]) or vector(0)"), t, samples)?;
        let wide = minutes + width / MINUTE;
        let extreme = |name| raw.value(&format!("{name}_over_time(x[{wide}m])"), t);
        for function in ["avg", "min", "max", "first", "last"].into_iter().filter(|_| world.kind != Kind::Histogram) {
            let found = coarse.value(&format!("{function}_over_time(x[{minutes}m])"), t).filter(|value| !value.is_nan());
            prop_assert!(found.is_none() || extreme("min") <= found && found <= extreme("max"), "{function}: {found:?}");
        }
    }

    #[test]
    fn counters_keep_their_growth(world in world(&ALL[1..]), t in 0..END, minutes in 120..1_800i64) {
        let (_, coarse) = world.stored();
        // Downsampled counters skip NaN.
        let numbers: Vec<_> = world.points().into_iter().filter(|(_, value)| !value.is_nan()).collect();
        let raw = Stored::new(coarse.has_histograms).with("a", 0, &numbers);
        let query = format!("increase(x[{minutes}m])");
        let found = coarse.value(&query, t);
        let expected = raw.value(&query, t);
        let tolerance = (4 * (coarsest(&world.blocks) + 2 * world.interval) / 1_000) as f64;
        let has_raw_nan = coarse.value(&format!("sum_over_time(x[{minutes}m])"), t).is_some_and(f64::is_nan)
            && is_near(found, world.stored().0.value(&query, t), 0.0);
        prop_assert!(has_raw_nan || is_near(found.or(Some(0.0)), expected.or(Some(0.0)), tolerance), "{found:?} {expected:?}");
    }

    #[test]
    fn a_counter_with_pauses_differs_by_a_window_or_has_an_info(
        parts in prop::collection::vec(select(vec![3, 8, 25, 52, 66, 150, 500]), 30),
        resolution in select(vec![5 * MINUTE, HOUR]),
        ranges in prop::collection::vec((0..END, select(vec![3, 6, 12]), any::<bool>()), 10),
    ) {
        // Runs and pauses of these minutes take turns.
        let runs = parts.iter().enumerate().flat_map(|(at, minutes)| std::iter::repeat_n(at % 2 == 0, *minutes));
        let points = Vec::from_iter(steady(MINUTE, 7_000).into_iter().zip(runs).filter(|(_, runs)| *runs).map(|(point, _)| point));
        let [raw, coarse] = [0, resolution].map(|resolution| Stored::default().with("a", resolution, &points));
        for (t, windows, is_aligned) in ranges {
            let t = if is_aligned { t - t % resolution } else { t };
            let query = format!("increase(x[{}ms])", windows * resolution);
            let answer = coarse.ask(&query, t);
            let expected = raw.value(&query, t).unwrap_or(0.0);
            let is_right = (answer.value.unwrap_or(0.0) - expected).abs() <= (resolution / 1_000 + 120) as f64;
            prop_assert!(is_right || answer.infos.concat().contains("beside a gap"), "{query} at {t}: {:?} instead of {expected}", answer.value);
        }
    }

    #[test]
    fn short_runs_of_a_counter_differ_by_their_own_growth_or_have_an_info(
        runs in prop::collection::vec((1..6i64, MINUTE..4 * HOUR), 14),
        interval in select(vec![15_000, MINUTE, 2 * MINUTE, 7 * MINUTE]),
        blocks in prop::collection::vec((HOUR..END, select(vec![0, 5 * MINUTE, 5 * MINUTE, HOUR])), 1..3),
        ranges in prop::collection::vec((0..END, select(vec![2, 3, 6, 12])), 40),
    ) {
        // Each scrape adds 1, also the first one after a pause.
        let mut points = Vec::new();
        let mut next = 0;
        for (scrapes, pause) in runs {
            for _ in 0..scrapes {
                points.push((next, 1_000.0 + points.len() as f64));
                next += interval;
            }
            next += pause;
        }
        let raw = Stored::default().with("a", 0, &points);
        let coarse = Stored::default().with_blocks("a", &blocks, &points);
        let width = coarsest(&blocks).max(5 * MINUTE);
        for (t, windows) in ranges {
            let query = format!("increase(x[{}ms])", windows * width);
            let answer = coarse.ask(&query, t);
            let expected = raw.value(&query, t).unwrap_or(0.0);
            let is_at_border = |(time, _): &&(i64, f64)| [t - windows * width, t].iter().any(|end| end / width == time / width);
            let at_borders = points.iter().filter(is_at_border).count() as f64;
            // Raw samples are extrapolated by up to 1.1 scrapes at each end.
            let is_right = (answer.value.unwrap_or(0.0) - expected).abs() <= at_borders + 2.2;
            prop_assert!(is_right || answer.infos.concat().contains("beside a gap"), "{query} at {t}: {:?} instead of {expected}", answer.value);
        }
    }

    #[test]
    fn steady_growth_has_no_dips(blocks in blocks(), has_histograms: bool, t in 5 * HOUR..28 * HOUR) {
        let points = steady(MINUTE, 7_000);
        let raw = Stored::new(has_histograms).with("a", 0, &points);
        let coarse = Stored::new(has_histograms).with_blocks("a", &blocks, &points);
        let window = (coarsest(&blocks) / 1_000) as f64 + 120.0;
        for (query, tolerance) in [
            ("rate(x[3h])", 0.02),
            ("increase(x[3h])", 216.0),
            ("delta(x[3h])", 216.0),
            ("deriv(x[3h])", 0.02),
            ("predict_linear(x[3h], 600)", 120.0),
            ("xrate(x[3h])", if has_histograms { window / 10_800.0 } else { 0.02 }),
            ("xincrease(x[3h])", window),
            ("xdelta(x[3h])", 1.5 * window),
            ("increase(x[3h] anchored)", window),
            ("increase(x[3h] smoothed)", 216.0),
            ("ts_of_first_over_time(x[3h])", window),
            ("ts_of_last_over_time(x[3h])", window),
            ("ts_of_min_over_time(x[3h])", window),
            ("ts_of_max_over_time(x[3h])", window),
            ("count_over_time(x[3h:10m])", 0.0),
            ("sum_over_time(x[3h:10m]) / 18", 1.5 * window),
        ] {
            compare(&raw, &coarse, query, t, tolerance)?;
        }
        for (hours, t) in [(2, t), (3, t), (3, t - t % HOUR), (6, t - t % HOUR - 1)] {
            let infos = coarse.ask(&format!("rate(x[{hours}h])"), t).infos;
            prop_assert!(!infos.concat().contains("beside a gap"), "{hours} hours until {t}");
        }
    }

    #[test]
    fn functions_of_single_samples_are_exact_or_warn(world in world(ALL), t in 0..END) {
        let (raw, coarse) = world.stored();
        for query in [
            "changes(x[3h])",
            "resets(x[3h])",
            "irate(x[3h])",
            "idelta(x[3h])",
            "stddev_over_time(x[3h])",
            "stdvar_over_time(x[3h])",
            "mad_over_time(x[3h])",
            "quantile_over_time(0.9, x[3h])",
            "double_exponential_smoothing(x[3h], 0.5, 0.5)",
            "sum_over_time(x[4m])",
        ] {
            if coarse.ask(query, t).warnings.iter().any(|warning| warning.contains("is not accurate")) {
                prop_assert!(t - 4 * HOUR < world.sidecar, "{query} did not use the raw samples");
            } else {
                compare(&raw, &coarse, query, t, 0.0)?;
            }
        }
    }

    #[test]
    fn replicas_fill_gaps_and_count_once(
        blocks in [blocks(), blocks()],
        interval in select(vec![45_000, MINUTE, 2 * MINUTE, 20 * MINUTE]),
        phase in 0..1_200i64,
        (from, duration) in (0..END, 0..5 * HOUR),
        end in 8..29i64,
    ) {
        let mut a = steady(interval, 7_000);
        let b = steady(interval, phase * 1_000);
        a.retain(|(t, _)| !(from..from + duration).contains(t));
        let raw = Stored::default().with("a", 0, &a).with("b", 0, &b);
        let coarse = Stored::default().with_blocks("a", &blocks[0], &a).with_blocks("b", &blocks[1], &b);
        // Each change of the replica can cost or add a sample.
        let changes = 3 + blocks.iter().map(|own| 6 * HOUR / own.iter().min().unwrap().0).sum::<i64>();
        let t = end * HOUR - 1;
        let scrape = (interval / 1_000) as f64;
        compare(&raw, &coarse, "count_over_time(x[6h])", t, changes as f64)?;
        compare(&raw, &coarse, "min_over_time(x[6h])", t, 2.0 * scrape)?;
        compare(&raw, &coarse, "increase(x[6h])", t, changes as f64 * scrape)?;
    }

    #[test]
    fn late_samples_count_once(
        resolutions in (select(vec![5 * MINUTE, HOUR]), select(vec![0, 5 * MINUTE, HOUR])),
        (from, count) in (100..1_400usize, 1..300usize),
        is_repeated: bool,
    ) {
        let mut points = steady(MINUTE, 7_000);
        let raw = Stored::default().with("a", 0, &points);
        let late = points[from..from + count].to_vec();
        if !is_repeated {
            points.drain(from..from + count);
        }
        let coarse = Stored::default().with("a", resolutions.0, &points).with("a", resolutions.1, &late);
        for function in EXACT {
            let query = format!("{function}_over_time(x[30h])");
            compare(&raw, &coarse, &query, END - 1, 0.0)?;
        }
        compare(&raw, &coarse, "increase(x[30h])", END - 1, 180.0)?;
    }
}

#[test]
fn the_last_window_before_raw_data_is_kept_with_replicas() {
    for (resolution, lacks_starts) in [(5 * MINUTE, false), (HOUR, false), (5 * MINUTE, true), (HOUR, true)] {
        let a = steady(MINUTE, 7_000);
        let b = steady(MINUTE, 20_000);
        let blocks = [(26 * HOUR, resolution), (END, 0)];
        let raw = Stored::default().with("a", 0, &a);
        let coarse =
            Stored { lacks_starts, ..Stored::default() }.with_blocks("a", &blocks, &a).with_blocks("b", &blocks, &b);
        for (function, hours) in EXACT.into_iter().flat_map(|function| [(function, 3), (function, 28)]) {
            compare(&raw, &coarse, &format!("{function}_over_time(x[{hours}h])"), 28 * HOUR, 0.0).unwrap();
        }
        assert!(coarse.value("x", 26 * HOUR).is_some());
    }
}

#[test]
fn a_rate_over_two_windows_is_steady_where_a_chunk_ends() {
    let stored = Stored::default().with_blocks("a", &[(10 * HOUR, 5 * MINUTE)], &steady(MINUTE, 7_000));
    for t in (10 * HOUR - 10 * MINUTE..10 * HOUR + 20 * MINUTE).step_by(20_000) {
        let rate = stored.value("rate(x[10m])", t);
        assert!(is_near(rate, Some(1.0), 1e-3), "{t}: {rate:?}");
    }
}

#[test]
fn a_short_series_is_not_extrapolated_by_a_window() {
    let points = &steady(MINUTE, 7_000)[175..185];
    let [raw, coarse] = [0, HOUR].map(|resolution| Stored::default().with("a", resolution, points));
    compare(&raw, &coarse, "increase(x[3h])", 4 * HOUR, 0.0).unwrap();
}

#[test]
fn a_counter_with_two_scrapes_is_extrapolated_like_its_raw_samples() {
    let own = [(114_501_000, 1_000.0), (114_621_000, 1_120.0)];
    let earlier = [(100_101_000, 5.0), (100_221_000, 125.0)];
    let later = [(130_101_000, 1_500.0)];
    for points in [[&earlier, &own[..]].concat(), [&own, &later[..]].concat(), [&earlier, &own[..], &later].concat()] {
        let [raw, coarse] = [0, 5 * MINUTE].map(|resolution| Stored::default().with("a", resolution, &points));
        compare(&raw, &coarse, "increase(x[2h])", 120_692_000, 0.0).unwrap();
    }
}

#[test]
fn a_range_beside_a_gap_has_the_growth_across_it_or_an_info() {
    for (resumed, has_histograms) in [(12 * HOUR, false), (12 * HOUR + 20 * MINUTE, false), (12 * HOUR, true)] {
        let mut points = steady(MINUTE, 7_000);
        points.retain(|(t, _)| !(9 * HOUR + 40 * MINUTE..resumed).contains(t));
        let [raw, coarse] = [0, HOUR].map(|resolution| Stored::new(has_histograms).with("a", resolution, &points));
        compare(&raw, &coarse, "increase(x[6h])", 12 * HOUR + 30 * MINUTE, 21_600.0 * 0.02).unwrap();
        for t in (7 * HOUR..20 * HOUR).step_by(7 * MINUTE as usize) {
            for hours in [2, 4, 6] {
                let query = format!("increase(x[{hours}h])");
                let answer = coarse.ask(&query, t);
                let expected = raw.value(&query, t).unwrap_or(0.0);
                let has_info = answer.infos.iter().any(|info| info.contains("beside a gap"));
                // Any range can differ by the growth in a window.
                let is_right = (answer.value.unwrap_or(0.0) - expected).abs() <= 3_700.0;
                assert!(is_right || has_info, "{query} at {t}: {:?} instead of {expected}", answer.value);
                assert!(!has_info || [t, t - hours * HOUR].iter().any(|end| (8..=13).contains(&(end / HOUR))), "{t}");
            }
        }
    }
}

#[test]
fn the_growth_in_a_short_run_or_beside_a_short_gap_has_an_info() {
    let mut points = steady(MINUTE, 7_000);
    // The last gap has no whole window.
    let gaps =
        [5 * HOUR..10 * HOUR, 10 * HOUR + 30 * MINUTE..15 * HOUR, 20 * HOUR + 5 * MINUTE..22 * HOUR - 5 * MINUTE];
    points.retain(|(t, _)| gaps.iter().all(|gap| !gap.contains(t)));
    let coarse = Stored::default().with("a", HOUR, &points);
    for (minute, has_info) in [(13 * 60, true), (24 * 60 + 30, true), (28 * 60, false)] {
        let infos = coarse.ask("increase(x[4h])", minute * MINUTE).infos;
        assert_eq!(infos.iter().any(|info| info.contains("beside a gap")), has_info, "{minute}");
    }
}

#[test]
fn a_gap_before_the_last_window_of_a_chunk_has_an_info() {
    let all = steady(MINUTE, 7_000);
    for earlier in [400..408, 556..559] {
        let coarse = Stored::default().with("a", HOUR, &[&all[earlier], &all[610..619]].concat());
        assert!(coarse.ask("increase(x[3h])", 13 * HOUR).infos.concat().contains("beside a gap"));
    }
}

#[test]
fn the_samples_of_two_servers_in_one_series_have_an_info() {
    let has_info = |function: &str, offset: i64, skew: f64| {
        let second = steady(MINUTE, offset).into_iter().map(|(t, value)| (t, value + skew));
        let mut points = Vec::from_iter(steady(MINUTE, 0).into_iter().chain(second));
        points.sort_by_key(|(t, _)| *t);
        let answer = Stored::default().with("a", 0, &points).ask(&format!("{function}(x[10m])"), 5 * HOUR);
        answer.infos.concat().contains("two rhythms")
    };
    assert!(has_info("count_over_time", 4_100, 0.0) && !has_info("count_over_time", MINUTE / 2, 0.0));
    assert!(has_info("rate", 4_100, 100.0) && !has_info("rate", 4_100, 0.0));
}

#[test]
fn resets_of_raw_samples_count_beside_downsampled_data() {
    let points: Vec<_> = steady(MINUTE, 7_000).into_iter().map(|(t, _)| (t, (t % (20 * HOUR)) as f64)).collect();
    let stored = Stored::default().with_blocks("a", &[(10 * HOUR, HOUR), (END, 0)], &points);
    assert_eq!(stored.value("resets(x[30h])", END), Some(1.0));
}

#[test]
fn answers_name_nan_and_late_samples_in_a_window() {
    let mut points = steady(MINUTE, 7_000);
    points[90].1 = f64::NAN;
    let late: Vec<_> = points.drain(610..630).take(5).collect();
    let stored = Stored::default().with("a", HOUR, &points).with("a", 0, &late);
    assert!(stored.ask("x", 2 * HOUR).infos[0].contains("is NaN if one of its samples is"));
    assert!(stored.ask("sum_over_time(x[2h])", 11 * HOUR).infos[0].contains("late samples"));
    assert!(stored.ask("x + sum_over_time(x[2h])", 20 * HOUR).infos.is_empty());
}

#[test]
fn late_samples_are_named_if_the_usual_number_in_a_window_is_unknown() {
    let points = steady(MINUTE, 7_000);
    let every_second = |points: &[(i64, f64)]| points.iter().copied().step_by(2).collect::<Vec<_>>();
    let late = every_second(&points[61..80]);
    // A chunk of two windows, and a chunk in which all windows lack half of their samples.
    for downsampled in [every_second(&points[..120]), every_second(&points)] {
        let stored = Stored::default().with("a", HOUR, &downsampled).with("a", 0, &late);
        assert!(stored.ask("sum_over_time(x[2h])", 2 * HOUR).infos[0].contains("late samples"));
    }
}

#[test]
fn late_samples_are_named_beside_data_of_several_replicas() {
    let mut points = steady(MINUTE, 7_000);
    let late: Vec<_> = points.drain(610..630).collect();
    let merged = Stored::default().with("", HOUR, &points).with("a", 0, &late);
    let mixed = Stored::default().with("a", HOUR, &points).with("a", 0, &late).with("b", 0, &late[..5]);
    for stored in [merged, mixed] {
        assert!(stored.ask("sum_over_time(x[2h])", 11 * HOUR).infos[0].contains("late samples"));
    }
}

#[test]
fn late_samples_are_added_or_named_beside_a_block_without_a_source() {
    let all = steady(MINUTE, 7_000);
    let every_second = |points: &[(i64, f64)]| points.iter().copied().step_by(2).collect::<Vec<_>>();
    let query = "count_over_time(x[2h])";
    let mut silent = Vec::new();
    let mut check = |(replica, points), (late_replica, late), expected| {
        for resolution in [0, 5 * MINUTE, HOUR] {
            let stored = Stored::default().with(replica, HOUR, points).with(late_replica, resolution, late);
            let answer = stored.ask(query, 11 * HOUR - 1);
            if answer.value != Some(expected) && !answer.infos.iter().any(|info| info.contains("late samples")) {
                silent.push((replica, late_replica, resolution, expected, answer.value));
            }
        }
    };
    let with_gap = [&all[..610], &all[630..]].concat();
    for replicas in [(UNKNOWN, ""), (UNKNOWN, "a"), (UNKNOWN, UNKNOWN), ("", UNKNOWN), ("a", UNKNOWN)] {
        check((replicas.0, &with_gap), (replicas.1, &all[610..630]), 120.0);
    }
    // All windows look complete.
    let half = every_second(&all);
    let late = every_second(&all[611..630]);
    check((UNKNOWN, &half), ("", &late), 70.0);
    assert_eq!(silent, []);
}

#[test]
fn short_series_without_a_source_are_counted_once_beside_finer_data() {
    let all = steady(MINUTE, 7_000);
    for (first, length) in (595..602).flat_map(|first| [1, 4, 8, 40, 62, 130].map(|length| (first, length))) {
        let pod = &all[first..first + length];
        for finer in [0, 5 * MINUTE] {
            let stored = Stored::default().with(UNKNOWN, HOUR, pod).with(UNKNOWN, finer, pod);
            let count = stored.value("count_over_time(x[6h])", 14 * HOUR - 1);
            assert_eq!(count, Some(length as f64), "from minute {first}, beside a resolution of {finer} ms");
        }
    }
}

/// Returns the scrapes of pods that replace each other every 200 minutes. Their counters begin at zero.
fn pods() -> Vec<Vec<(i64, f64)>> {
    let scrapes = steady(30_000, 7_000);
    let pod = |own: &[(i64, f64)]| {
        let end = (own[own.len() - 1].0 + 30_000, f64::from_bits(STALE_NAN_BITS));
        own.iter().map(|(t, value)| (*t, value - own[0].1)).chain([end]).collect()
    };
    scrapes.chunks(400).map(pod).collect()
}

#[test]
fn sums_over_pods_that_are_replaced_match_those_of_raw_data() {
    for (resolution, has_histograms) in [(5 * MINUTE, false), (HOUR, false), (HOUR, true)] {
        let [raw, coarse] = [0, resolution]
            .map(|own| Vec::from_iter(pods().iter().map(|pod| Stored::new(has_histograms).with("a", own, pod))));
        let sum = |all: &[Stored], query: &str, t| all.iter().filter_map(|pod| pod.value(query, t)).sum::<f64>();
        for t in (7 * HOUR..END - HOUR).step_by(23 * MINUTE as usize).chain((7..29).map(|hours| hours * HOUR)) {
            assert_eq!(sum(&coarse, "count(x)", t), sum(&raw, "count(x)", t), "{resolution} at {t}");
            let share = sum(&coarse, "rate(x[6h])", t) / sum(&raw, "rate(x[6h])", t);
            assert!((0.99..1.01).contains(&share), "{resolution} at {t}: {share}");
        }
    }
}

#[test]
fn a_gauge_within_an_hour_is_the_average_of_that_hour() {
    let minutes = Vec::from_iter(steady(MINUTE, 7_000).into_iter().map(|(t, _)| (t, (t / MINUTE) as f64)));
    let hourly = Stored::new(false).with("a", HOUR, &minutes);
    for (minute, expected) in [(600, 569.5), (601, 629.5), (655, 629.5), (660, 629.5)] {
        assert_eq!(hourly.value("x", minute * MINUTE), Some(expected), "{minute}");
    }
}

#[test]
fn rates_over_six_windows_follow_the_traffic_of_a_day() {
    // The rate is between 0.2 and 1.8.
    let day = std::f64::consts::TAU / 86_400.0;
    let scrapes = steady(MINUTE, 7_000);
    let points: Vec<_> = scrapes.into_iter().map(|(t, n)| (t, n + 0.8 * (t as f64 / 1e3 * day).sin() / day)).collect();
    for (blocks, has_histograms) in
        [([(END, HOUR); 2], false), ([(END, HOUR); 2], true), ([(15 * HOUR, HOUR), (END, 0)], false)]
    {
        let raw = Stored::new(has_histograms).with("a", 0, &points);
        let coarse = Stored::new(has_histograms).with_blocks("a", &blocks, &points);
        for t in (7 * HOUR..END - HOUR).step_by(23 * MINUTE as usize).chain((7..29).map(|hours| hours * HOUR)) {
            let [found, expected] = [&coarse, &raw].map(|stored| stored.value("rate(x[6h])", t).unwrap());
            assert!((found / expected - 1.0).abs() < 0.05, "{blocks:?} at {t}: {found} instead of {expected}");
        }
    }
}
