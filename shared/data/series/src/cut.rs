//! Removes deleted times from chunks.

mod edges;

use crate::chunk_series::Aggregated;
use crate::counter::CounterValue;
use crate::{AggrChunk, ChunkData};
use edges::Edges;
use farview_model::downsampled::whole_windows;
use farview_model::{Samples, TimeRange, TimeSet};
use farview_tsdb::{Chunk, ChunkError};

/// Returns the parts of a chunk that have no `deleted` sample. A window of downsampled data is removed if it contains a deleted time.
/// `resolution` is that of the chunk, in ms.
///
/// # Errors
/// [`ChunkError`] if the chunk cannot be decoded.
pub fn cut(chunk: AggrChunk, deleted: &TimeSet, resolution: i64) -> Result<Vec<AggrChunk>, ChunkError> {
    let all = whole_windows(chunk.range(), resolution);
    if !deleted.overlaps(all) {
        return Ok(vec![chunk]);
    }
    let deleted: TimeSet = deleted.iter().map(|range| whole_windows(range, resolution)).collect();
    let mut parts = Vec::new();
    for kept in deleted.outside(all).iter() {
        match &chunk.data {
            ChunkData::Raw(_) => {
                let others: Vec<_> = TimeSet::from_iter([kept]).outside(all).iter().collect();
                parts.extend(chunk.clone().without(&others)?);
            }
            ChunkData::Aggregated(aggregates) => {
                let remainder = Remainder { kept, has_end: kept.contains(chunk.maxt), resolution, deleted: &deleted };
                parts.extend(windows(aggregates, remainder)?);
            }
        }
    }
    parts.iter_mut().for_each(|part| part.source.clone_from(&chunk.source));
    Ok(parts)
}

/// Consecutive windows of a chunk that remain.
#[derive(Clone, Copy)]
struct Remainder<'a> {
    kept: TimeRange,
    /// Whether the last window of the chunk is among them.
    has_end: bool,
    /// In ms.
    resolution: i64,
    /// The deleted windows of the whole chunk.
    deleted: &'a TimeSet,
}

/// Returns a chunk with these windows.
fn windows(all: &Aggregated, remainder: Remainder<'_>) -> Result<Option<AggrChunk>, ChunkError> {
    let mut range = TimeRange::EMPTY;
    let mut plain = |part: &Option<Chunk>| {
        let mut samples = Samples::default();
        part.iter().try_for_each(|chunk| chunk.decode(remainder.kept, &mut samples))?;
        let times = samples.timestamps.iter().chain(&samples.histogram_timestamps);
        range = times.fold(range, |range, t| range.union(TimeRange::new(*t, *t)));
        encode(&samples)
    };
    let count = plain(&all.count)?;
    let sum = plain(&all.sum)?;
    let min = plain(&all.min)?;
    let max = plain(&all.max)?;
    if range.is_empty() {
        return Ok(None);
    }
    let counter = encode(&counter(all, remainder, range)?)?;
    let data = ChunkData::Aggregated(Box::new(Aggregated { count, sum, min, max, counter }));
    Ok(Some(AggrChunk { mint: range.mint, maxt: range.maxt, data, source: None }))
}

/// Returns the counter of these windows, whose timestamps are in `range`. Like a whole one, it begins and ends with a raw value.
fn counter(all: &Aggregated, remainder: Remainder<'_>, range: TimeRange) -> Result<Samples, ChunkError> {
    let Remainder { kept, has_end, resolution, deleted } = remainder;
    let of_histograms = |t| if edges::hides_reset(all, deleted)? { edges::of_histograms(all, t) } else { Ok(None) };
    let mut totals = Samples::default();
    all.counter.iter().try_for_each(|chunk| chunk.decode_counter(kept, &mut totals))?;
    // Without the time of the first raw sample, a reader would take the samples of a finer resolution for late ones. That time is unknown.
    // At the very start of the window, the series would appear a step too early.
    let start = (whole_windows(TimeRange::new(range.mint, range.mint), resolution).mint + 1).min(range.mint - 1);
    if let Some(rebuilt) = edges::rebuilt(all, kept, start)? {
        return Ok(rebuilt);
    }
    let is_cut = all.start(range.mint).is_some_and(|start| start < kept.mint);
    if is_cut && totals.is_empty() {
        // The request has not asked for the counter, so it has only the start.
        totals.push(start, f64::NAN);
        return Ok(totals);
    }
    let mut before = Samples::default();
    let removed = TimeRange::new(i64::MIN, kept.mint.saturating_sub(1));
    all.counter.iter().try_for_each(|chunk| chunk.decode_counter(removed, &mut before))?;
    if totals.timestamps.first() == Some(&range.mint) && is_cut {
        let previous = before.values.last().copied().unwrap_or(f64::NAN);
        let edges = edges::after_deletion(all, range.mint)?;
        begin((&mut totals.timestamps, &mut totals.values), start, edges, previous);
    } else if totals.histogram_timestamps.first() == Some(&range.mint)
        && let Some(previous) = before.histograms.pop()
    {
        let edges = of_histograms(range.mint)?;
        // A deleted sample that is far too low must not be the first value.
        let is_too_low = |average: f64| average - previous.count > 4.0 * (totals.histograms[0].count - average);
        let average = edges::of_histograms(all, range.mint)?.map(|edges| edges.first);
        let previous = average.filter(|average| is_too_low(average.count)).unwrap_or(previous);
        begin((&mut totals.histogram_timestamps, &mut totals.histograms), start, edges, previous);
    }
    if let Some(t) = totals.timestamps.last().copied().filter(|_| !has_end) {
        totals.push(t, edges::last_value(all, t)?.unwrap_or(f64::NAN));
    } else if let Some(t) = totals.histogram_timestamps.last().copied().filter(|_| !has_end) {
        of_histograms(t)?.into_iter().for_each(|edges| totals.push_histogram(t, edges.last));
    }
    Ok(totals)
}

/// Lets totals begin at the time `start` with the first raw value of their first window, or else with the `previous` total.
fn begin<V: CounterValue>(
    (times, totals): (&mut Vec<i64>, &mut Vec<V>),
    start: i64,
    edges: Option<Edges<V>>,
    previous: V,
) {
    if let Some(edges) = edges.as_ref().filter(|edges| edges.total.count() != totals[0].count()) {
        let old = totals[0].clone();
        // A second sample of the last time is a raw value.
        let count = times.partition_point(|t| Some(t) < times.last()) + 1;
        totals[..count].iter_mut().for_each(|total| *total = total.minus(&old).plus(&edges.total));
    }
    times.insert(0, start);
    totals.insert(0, edges.map_or(previous, |edges| edges.first));
}

fn encode(samples: &Samples) -> Result<Option<Chunk>, ChunkError> {
    if samples.histograms.is_empty() {
        return Ok((!samples.is_empty()).then(|| Chunk::encode_xor(&samples.timestamps, &samples.values)));
    }
    let malformed =
        |_| ChunkError::Malformed { offset: 0, reason: "the windows that remain after a deletion cannot be encoded" };
    Chunk::encode_aggregated_histograms(&samples.histogram_timestamps, &samples.histograms).map(Some).map_err(malformed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::downsample::downsample_raw;
    use crate::{DedupFunc, SeriesReader};
    use farview_model::{FloatHistogram, Span};
    use std::sync::Arc;

    const MINUTE: i64 = 60_000;

    fn read(func: &str, chunks: &[AggrChunk]) -> Samples {
        let mut samples = Samples::default();
        SeriesReader::new(func, DedupFunc::Fill).read(chunks, TimeRange::ALL, &mut samples).unwrap();
        samples
    }

    #[test]
    fn the_first_window_after_a_deletion_counts_once_beside_raw_samples() {
        for offset in [0, 1, 30_000] {
            let mut samples = Samples::default();
            (0..60).for_each(|minute| samples.push(minute * MINUTE + offset, 1.0));
            let deleted = TimeSet::from_iter([TimeRange::new(10 * MINUTE, 20 * MINUTE - 1)]);
            let without = |chunks: Vec<AggrChunk>, resolution| {
                Vec::from_iter(chunks.into_iter().flat_map(|chunk| cut(chunk, &deleted, resolution).unwrap()))
            };
            let raw = without(AggrChunk::pack(&samples).unwrap(), 0);
            let mut both = [raw, without(downsample_raw(&samples, 5 * MINUTE).unwrap(), 5 * MINUTE)].concat();
            both.sort_by_key(|chunk| chunk.mint);
            assert_eq!(read("sum_over_time", &both).values.iter().sum::<f64>(), 50.0, "{offset}");
        }
    }

    #[test]
    fn the_first_remaining_window_does_not_begin_at_a_round_time() {
        let mut samples = Samples::default();
        (0..60).for_each(|minute| samples.push(minute * MINUTE + 30_000, 1.0));
        let deleted = TimeSet::from_iter([TimeRange::new(0, 20 * MINUTE - 1)]);
        let whole = downsample_raw(&samples, 5 * MINUTE).unwrap().into_iter();
        let left = Vec::from_iter(whole.flat_map(|chunk| cut(chunk, &deleted, 5 * MINUTE).unwrap()));
        let mut reduced = downsample_raw(&samples, 5 * MINUTE).unwrap().remove(0);
        let ChunkData::Aggregated(parts) = &mut reduced.data else { panic!("{reduced:?}") };
        parts.reduce_counter_to_start(reduced.mint);
        // A second copy takes the path for several sources.
        for chunks in [left.clone(), [left.clone(), left].concat(), cut(reduced, &deleted, 5 * MINUTE).unwrap()] {
            assert_eq!(read("", &chunks).windows[0].span.mint, 20 * MINUTE + 1);
        }
    }

    /// Returns the growth of a counter with a value for each minute, if these windows of five minutes are deleted before and after downsampling.
    fn growths(values: &[f64], windows: std::ops::Range<i64>, as_histograms: bool) -> [f64; 2] {
        let deleted = TimeSet::from_iter([TimeRange::new(windows.start * 5 * MINUTE, windows.end * 5 * MINUTE - 1)]);
        [true, false].map(|is_before| {
            let mut samples = Samples::default();
            for (t, value) in (7..).step_by(MINUTE as usize).zip(values.iter().copied()) {
                let histogram = FloatHistogram { count: value, zero_count: value, ..FloatHistogram::default() };
                match () {
                    () if is_before && deleted.contains(t) => {}
                    () if as_histograms => samples.push_histogram(t, Arc::new(histogram)),
                    () => samples.push(t, value),
                }
            }
            let mut chunks = downsample_raw(&samples, 5 * MINUTE).unwrap();
            if !is_before {
                chunks = chunks.into_iter().flat_map(|chunk| cut(chunk, &deleted, 5 * MINUTE).unwrap()).collect();
            }
            let Samples { mut values, histograms, .. } = read("rate", &chunks);
            values.extend(histograms.iter().map(|histogram| histogram.count));
            values[values.len() - 1] - values[0]
        })
    }

    proptest::proptest! {
        #[test]
        fn a_deleted_sample_leaves_no_growth(
            (first, length, wrong_at) in (0..300_i64, 1..4_i64, 0..5_usize),
            wrong in proptest::sample::select(vec![0.0, 17.0, 1e9, 1e19, f64::INFINITY, -1e9, f64::NEG_INFINITY]),
            is_repeated: bool,
            reset_at in 1..3_000_usize,
        ) {
            let level = |minute: usize| if minute < reset_at { 1_000 + minute * 3 } else { 1 + (minute - reset_at) * 3 };
            let mut values = Vec::from_iter((0..1_600).map(|minute| level(minute) as f64));
            values[(first + length - 1) as usize * 5 + wrong_at] = wrong;
            if is_repeated {
                values[(first + length - 1) as usize * 5 + (wrong_at + 2) % 5] = wrong;
            }
            let is_beside = (first - 1..=first + length).contains(&(reset_at as i64 / 5));
            let [expected, found] = growths(&values, first..first + length, false);
            // The first raw value of a window with a reset is an estimate.
            // So is the last one, if the totals are too large.
            let tolerance = if is_beside || !(0.0..=1e9).contains(&wrong) { 15.0 } else { 0.0 };
            proptest::prop_assert!((expected - found).abs() <= tolerance, "{expected} {found}");
            values.iter_mut().for_each(|value| *value = value.clamp(0.0, 1e19));
            let [expected, found] = growths(&values, first..first + length, true);
            proptest::prop_assert!(is_beside || (expected - found).abs() <= 15.0, "histograms: {expected} {found}");
        }
    }

    #[test]
    fn the_first_window_after_a_deletion_keeps_its_growth() {
        let mut floats = Samples::default();
        let mut histograms = Samples::default();
        for minute in 0..20 {
            let value = 1_000.0 + minute as f64;
            floats.push(minute * MINUTE + 1, if minute == 9 { 1e9 } else { value });
            let histogram = FloatHistogram { count: value, zero_count: value, ..FloatHistogram::default() };
            histograms.push_histogram(minute * MINUTE + 1, Arc::new(histogram));
        }
        let deleted = TimeSet::from_iter([TimeRange::new(0, 10 * MINUTE - 1)]);
        // Histograms have no minimum, so their growth begins with the sample before the window.
        for (samples, growth) in [(floats, 9.0), (histograms, 10.0)] {
            let whole = downsample_raw(&samples, 5 * MINUTE).unwrap().into_iter();
            let left = Vec::from_iter(whole.flat_map(|chunk| cut(chunk, &deleted, 5 * MINUTE).unwrap()));
            let Samples { mut values, histograms, .. } = read("rate", &left);
            values.extend(histograms.iter().map(|histogram| histogram.count));
            assert_eq!(values[values.len() - 1] - values[0], growth);
        }
    }

    #[test]
    fn deleted_times_are_in_no_part_and_counters_keep_their_growth() {
        let mut floats = Samples::default();
        let mut histograms = Samples::default();
        for minute in 0..2_000 {
            // The counter is reset twice.
            let value = (minute % 900) as f64;
            floats.push(minute * MINUTE, value);
            let positive_spans = vec![Span { offset: 0, length: 1 }];
            let positive_buckets = vec![value];
            let histogram =
                FloatHistogram { count: value, positive_spans, positive_buckets, ..FloatHistogram::default() };
            histograms.push_histogram(minute * MINUTE, Arc::new(histogram));
        }
        let deleted = TimeSet::from_iter([TimeRange::new(1_001 * MINUTE, 1_012 * MINUTE)]);
        for (samples, resolution, removed) in [(&floats, 0, 12), (&floats, 5 * MINUTE, 3), (&histograms, 5 * MINUTE, 3)]
        {
            let whole = if resolution == 0 {
                AggrChunk::pack(samples).unwrap()
            } else {
                downsample_raw(samples, resolution).unwrap()
            };
            let left: Vec<_> =
                whole.iter().flat_map(|chunk| cut(chunk.clone(), &deleted, resolution).unwrap()).collect();
            assert!(!left.iter().any(|chunk| deleted.overlaps(chunk.range())));
            assert_eq!(read("", &left).len(), read("", &whole).len() - removed);
            let total = |chunks| {
                let Samples { values, histograms, .. } = read("rate", chunks);
                values.last().copied().or(histograms.last().map(|histogram| histogram.count))
            };
            assert_eq!(total(&left), total(&whole));
        }
    }
}
