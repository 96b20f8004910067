//! Combines replicas of counters with known growth and checks the result.
//!
//! `FARVIEW_REPLICA_CASES` sets the number of random cases, `FARVIEW_REPLICA_CASE` runs only the case with this number.
//! 100,000 cases take two minutes with `--profile ci`.

#[path = "replicas/world.rs"]
mod world;

use farview_model::{Samples, TimeRange};
use farview_series::{AggrChunk, DedupFunc, SeriesReader, Source, combine_replicas};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use world::{Random, Replica, World, is_stale_marker};

/// Number of time windows that are queried in each case.
const WINDOWS: usize = 20;

fn cases() -> Range<u64> {
    let number = |name| std::env::var(name).ok().map(|text| text.parse().expect("the variable is a number"));
    match number("FARVIEW_REPLICA_CASE") {
        Some(case) => case..case + 1,
        None => 0..number("FARVIEW_REPLICA_CASES").unwrap_or(2_000),
    }
}

/// Runs `check` for every case, on all CPUs.
fn each<T: Send>(check: impl Fn(u64) -> T + Sync) -> Vec<T> {
    let cases = cases();
    let next = AtomicU64::new(cases.start);
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let work = || {
        let mut done = Vec::new();
        while let Some(case) = Some(next.fetch_add(1, Ordering::Relaxed)).filter(|case| *case < cases.end) {
            done.push(check(case));
        }
        done
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    })
}

fn sorted(mut chunks: Vec<AggrChunk>) -> Vec<AggrChunk> {
    chunks.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
    chunks
}

fn chunks(world: &World, source: impl Fn(usize) -> Option<Arc<Source>>) -> Vec<AggrChunk> {
    let all = world.replicas.iter().enumerate();
    sorted(all.flat_map(|(number, replica)| replica.chunks(30 + 17 * number, source(number).as_ref())).collect())
}

/// Combines the chunks of all replicas as in a block, and returns them as chunks of a single source.
fn stored(chunks: &[AggrChunk]) -> Vec<AggrChunk> {
    let stored = combine_replicas(chunks, DedupFunc::Fill, TimeRange::ALL).unwrap().chunks;
    assert!(stored.is_sorted_by(|a, b| a.maxt < b.mint) && stored.iter().all(|chunk| chunk.source.is_none()));
    let known = World::source(0, "");
    stored.into_iter().map(|chunk| AggrChunk { source: Some(Arc::clone(&known)), ..chunk }).collect()
}

fn read(chunks: &[AggrChunk], func: &str, range: TimeRange) -> Vec<(i64, f64)> {
    let mut out = Samples::default();
    SeriesReader::new(func, DedupFunc::Fill).read(chunks, range, &mut out).unwrap();
    out.timestamps.into_iter().zip(out.values).collect()
}

/// Calculates `increase()` as Prometheus does, over the samples in `(end - window, end]`.
fn increase(samples: &[(i64, f64)], end: i64, window: i64) -> Option<f64> {
    let start = end - window;
    let inside = samples.iter().filter(|(t, value)| *t > start && *t <= end && !is_stale_marker(*value));
    let inside: Vec<(i64, f64)> = inside.copied().collect();
    let first = *inside.first()?;
    let last = *inside.last()?;
    if inside.len() < 2 {
        return None;
    }
    let resets: f64 = inside.windows(2).filter(|pair| pair[1].1 < pair[0].1).map(|pair| pair[0].1).sum();
    let growth = last.1 - first.1 + resets;
    let sampled = (last.0 - first.0) as f64;
    let average = sampled / (inside.len() - 1) as f64;
    let mut before = (first.0 - start) as f64;
    let mut after = (end - last.0) as f64;
    if before >= average * 1.1 {
        before = average / 2.0;
    }
    if growth > 0.0 && first.1 >= 0.0 {
        before = before.min(sampled * first.1 / growth);
    }
    if after >= average * 1.1 {
        after = average / 2.0;
    }
    Some(growth * (sampled + before + after) / sampled)
}

fn is_same(a: Option<f64>, b: Option<f64>) -> bool {
    a == b || a.zip(b).is_some_and(|(a, b)| (a - b).abs() <= 1e-9 * a.abs().max(b.abs()))
}

/// The measurements of one case.
#[derive(Default)]
struct Found {
    /// Errors of `increase()` beyond 2 %, in units of the growth per scrape, for windows without a reset.
    errors: Vec<f64>,
    /// The same for windows with resets, divided by the number of resets.
    errors_with_resets: Vec<f64>,
    /// Differences between the results of a window that is read as part of the whole range and on its own, in the same
    /// unit.
    unstable: Vec<f64>,
    /// The largest errors, without and with resets, with a description of the case. Windows with the same result as that of one replica are left out:
    /// their errors are those of `increase()` itself.
    largest: [(f64, String); 2],
    windows: usize,
    /// Number of replica samples that have no sample of the result within 0.65 intervals, and the number of all replica
    /// samples.
    isolated: (usize, usize),
}

/// Asserts the invariants that always hold, and collects the other measurements.
fn check_case(world: &World, chunks: &[AggrChunk], random: &mut Random, case: u64) -> Found {
    check_spacing(world, chunks, random, case, 16)
}

/// Like [`check_case`], with the maximum distance from a replica's sample to the next sample of the result in tenths of an
/// interval.
fn check_spacing(world: &World, chunks: &[AggrChunk], random: &mut Random, case: u64, spacing: i64) -> Found {
    let whole = TimeRange::new(0, world.end);
    let slowest = world.replicas.iter().map(|replica| replica.interval).max().unwrap();
    let result = read(chunks, "increase", whole);
    let gauge = read(chunks, "", whole);
    assert!(result.is_sorted_by(|a, b| a.0 < b.0), "case {case}: timestamps must increase");
    assert!(
        result.iter().map(|(t, _)| t).eq(gauge.iter().map(|(t, _)| t)),
        "case {case}: counters and gauges must use the same samples"
    );
    let all: std::collections::BTreeMap<i64, Vec<f64>> =
        world.replicas.iter().flat_map(|replica| &replica.samples).fold(Default::default(), |mut all, (t, value)| {
            all.entry(*t).or_insert_with(Vec::new).push(*value);
            all
        });
    let mut values: Vec<u64> = all.values().flatten().map(|value| value.to_bits()).collect();
    values.sort_unstable();
    for ((t, value), (_, counted)) in gauge.iter().zip(&result) {
        let known = all.get(t).is_some_and(|values| values.iter().any(|known| known.to_bits() == value.to_bits()));
        assert!(known, "case {case}: no replica read {value} at {t}");
        assert!(
            values.binary_search(&counted.to_bits()).is_ok(),
            "case {case}: no replica read {counted}, found at {t}"
        );
    }
    let mut found = Found::default();
    let good: Vec<i64> = result.iter().filter(|(_, value)| !is_stale_marker(*value)).map(|(t, _)| *t).collect();
    // A scrape near the end can be represented by a sample after the end.
    let known = TimeRange::new(0, world.end - slowest * 8 / 5);
    for (t, _) in world.replicas.iter().flat_map(Replica::without_markers).filter(|(t, _)| known.contains(*t)) {
        let after = good.partition_point(|other| *other < t);
        let near = [good.get(after), after.checked_sub(1).and_then(|before| good.get(before))];
        let distance = near.into_iter().flatten().map(|other| (other - t).abs()).min().unwrap();
        assert!(distance * 10 <= slowest * spacing, "case {case}: no sample near {t}, where a replica has one");
        found.isolated.0 += usize::from(distance * 100 > slowest * 65);
        found.isolated.1 += 1;
    }
    let scrape = world.counter.average_growth(slowest);
    for _ in 0..WINDOWS {
        let window = slowest * random.within(4, 60);
        let end = random.within(window, world.end.max(window));
        let answer = increase(&result, end, window);
        let alone = TimeRange::new(end - window + 1, end);
        let asked = increase(&read(chunks, "increase", alone), end, window);
        if !world.counter.is_smooth() || !world.is_covered(end - window, end) {
            continue;
        }
        found.windows += 1;
        if !is_same(answer, asked) {
            found.unstable.push((answer.unwrap_or(0.0) - asked.unwrap_or(0.0)).abs() / scrape);
        }
        let Some(answer) = answer else { panic!("case {case}: no answer at {end} over {window}") };
        let truth = world.counter.growth((end - window) as f64, end as f64);
        let error = ((answer - truth).abs() - truth * 0.02).max(0.0) / scrape;
        let resets =
            world.counter.downtimes.iter().filter(|(from, to)| *to > end - window - slowest && *from < end + slowest);
        let resets = resets.count();
        let error = error / resets.max(1) as f64;
        let list = if resets == 0 { &mut found.errors } else { &mut found.errors_with_resets };
        list.push(error);
        let largest = &mut found.largest[resets.min(1)];
        let is_answer_of = |replica: &Replica| is_same(increase(&replica.samples, end, window), Some(answer));
        if error > largest.0 && !world.replicas.iter().any(is_answer_of) {
            *largest = (error, format!("case {case}, {answer} instead of {truth} at {end} over {window}"));
        }
    }
    found
}

/// Returns a quantile of sorted values. `part` is between 0 and 1.
fn quantile(values: &[f64], part: f64) -> f64 {
    values.get(((values.len() as f64 * part) as usize).min(values.len().saturating_sub(1))).copied().unwrap_or_default()
}

/// Prints the measurements of all cases. Returns the sorted errors without and with resets, the sorted differences, and the largest errors.
fn report(name: &str, found: Vec<Found>) -> ([Vec<f64>; 3], [f64; 2]) {
    let windows: usize = found.iter().map(|found| found.windows).sum();
    let isolated = found.iter().fold((0, 0), |sum, found| (sum.0 + found.isolated.0, sum.1 + found.isolated.1));
    let mut lists = [Vec::new(), Vec::new(), Vec::new()];
    let largest = [0, 1].map(|kind| {
        let largest = found.iter().map(|found| &found.largest[kind]).max_by(|a, b| a.0.total_cmp(&b.0));
        let (error, case) = largest.cloned().unwrap_or_default();
        println!("{name}: largest error {error:.2} scrapes: {case}");
        error
    });
    for found in found {
        lists[0].extend(found.errors);
        lists[1].extend(found.errors_with_resets);
        lists[2].extend(found.unstable);
    }
    lists.iter_mut().for_each(|list| list.sort_by(f64::total_cmp));
    for (kind, list) in ["no reset", "resets", "unstable"].into_iter().zip(&lists) {
        let parts = [0.99, 0.999, 0.9999, 1.0].map(|part| format!("{:.2}", quantile(list, part)));
        println!("{name}, {kind}: {} of {windows} windows, scrapes at 99, 99.9, 99.99, 100 %: {parts:?}", list.len());
    }
    println!("{name}: {} of {} samples far from the result", isolated.0, isolated.1);
    assert!(isolated.0 * 1_000 <= isolated.1, "{name}: {isolated:?}");
    (lists, largest)
}

#[test]
fn well_behaved_replicas_give_accurate_increases() {
    let found = each(|case| {
        let mut random = Random(case);
        let world = World::new(&mut random, true);
        let chunks = chunks(&world, |number| Some(World::source(number, "")));
        check_case(&world, &chunks, &mut random, case)
    });
    let windows = found.iter().map(|found| found.windows).sum::<usize>() as f64;
    let ([errors, _, unstable], largest) = report("reliable", found);
    assert!(quantile(&errors, 0.999) < 0.5 && largest[0] <= 1.5 && largest[1] <= 2.5);
    assert!((unstable.len() as f64) < windows * 0.002 && quantile(&unstable, 1.0) <= 3.0);
}

#[test]
fn unreliable_replicas_cause_no_false_growth() {
    let found = each(|case| {
        let mut random = Random(case + (1 << 40));
        let world = World::new(&mut random, false);
        let chunks = chunks(&world, |number| Some(World::source(number, "")));
        check_case(&world, &chunks, &mut random, case)
    });
    let windows = found.iter().map(|found| found.windows).sum::<usize>() as f64;
    let ([errors, _, unstable], largest) = report("unreliable", found);
    assert!(quantile(&errors, 0.999) <= 1.5 && largest[0] <= 6.0 && largest[1] <= 2.5);
    // Replicas with another scrape interval change the order of the sources when they appear and disappear.
    assert!((unstable.len() as f64) < windows * 0.01 && quantile(&unstable, 1.0) <= 3.0);
}

/// Returns whether a replica has a decrease by less than half: the counter was reset and has grown again between two samples. Such a series
/// is treated as a gauge, of which no sample may be omitted.
fn looks_like_gauge(world: &World) -> bool {
    world.replicas.iter().any(|replica| {
        let values: Vec<f64> = replica.without_markers().map(|(_, value)| value).collect();
        values.windows(2).any(|pair| pair[1] < pair[0] && pair[1] >= pair[0] / 2.0)
    })
}

/// Readers of the stored series do not know the sources, and must still calculate the right growth.
#[test]
fn stored_replicas_cause_no_false_growth() {
    for (fair, offset) in [(true, 0), (false, 1 << 40)] {
        let found = each(|case| {
            let mut random = Random(case + offset);
            let world = World::new(&mut random, fair);
            if looks_like_gauge(&world) {
                return Found::default();
            }
            let chunks = stored(&chunks(&world, |number| Some(World::source(number, ""))));
            // Up to two samples are omitted where the source changes.
            check_spacing(&world, &chunks, &mut random, case, 26)
        });
        let ([errors, ..], largest) = report(if fair { "stored, fair" } else { "stored, foul" }, found);
        let most = if fair { 1.5 } else { 6.0 };
        assert!(quantile(&errors, 0.999) <= 1.5 && largest[0] <= most && largest[1] <= 2.5);
    }
}

#[test]
fn indistinguishable_replicas_cause_no_false_growth() {
    let found = each(|case| {
        let mut random = Random(case + (1 << 41));
        let world = World::new(&mut random, false);
        check_case(&world, &chunks(&world, |_| None), &mut random, case)
    });
    let windows = found.iter().map(|found| found.windows).sum::<usize>() as f64;
    let ([errors, _, unstable], largest) = report("unknown", found);
    assert!(quantile(&errors, 0.999) <= 2.5 && largest[0] <= 8.0);
    assert!((unstable.len() as f64) < windows * 0.05, "{} of {windows} windows", unstable.len());
}
