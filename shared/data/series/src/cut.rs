//! Removes deleted times from chunks.

use crate::chunk_series::Aggregated;
use crate::{AggrChunk, ChunkData};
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
                parts.extend(windows(aggregates, kept, kept.contains(chunk.maxt), resolution)?)
            }
        }
    }
    parts.iter_mut().for_each(|part| part.source.clone_from(&chunk.source));
    Ok(parts)
}

/// Returns a chunk with the windows in `kept`. `has_end` tells whether the last window is among them.
fn windows(all: &Aggregated, kept: TimeRange, has_end: bool, resolution: i64) -> Result<Option<AggrChunk>, ChunkError> {
    let mut range = TimeRange::EMPTY;
    let mut plain = |part: &Option<Chunk>| {
        let mut samples = Samples::default();
        part.iter().try_for_each(|chunk| chunk.decode(kept, &mut samples))?;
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
    let mut totals = Samples::default();
    all.counter.iter().try_for_each(|chunk| chunk.decode_counter(kept, &mut totals))?;
    // A counter begins with the time of its first raw sample. Without it, a reader would take the samples of a finer resolution for late ones.
    // Its value is needed for the growth within the first window.
    let start = whole_windows(TimeRange::new(range.mint, range.mint), resolution).mint.min(range.mint - 1);
    let mut before = Samples::default();
    let removed = TimeRange::new(i64::MIN, kept.mint.saturating_sub(1));
    all.counter.iter().try_for_each(|chunk| chunk.decode_counter(removed, &mut before))?;
    if totals.timestamps.first() == Some(&range.mint) && all.start(range.mint).is_some_and(|start| start < kept.mint) {
        let previous = before.values.last().copied().unwrap_or(f64::NAN);
        // The last deleted sample may be a wrong one, after which the counter seems to be reset.
        let spread = first_value(max.as_ref())? - first_value(min.as_ref())?;
        totals.timestamps.insert(0, start);
        let total = totals.values[0];
        totals.values.insert(0, if total == 0.0 { 0.0 } else { previous.max(total - spread) });
    } else if totals.histogram_timestamps.first() == Some(&range.mint)
        && let Some(previous) = before.histograms.pop()
    {
        totals.histogram_timestamps.insert(0, start);
        totals.histograms.insert(0, previous);
    }
    // A counter ends with its last raw value, which is unknown here.
    if let Some(last) = totals.timestamps.last().copied().filter(|_| !has_end) {
        totals.push(last, f64::NAN);
    }
    let data = ChunkData::Aggregated(Box::new(Aggregated { count, sum, min, max, counter: encode(&totals)? }));
    Ok(Some(AggrChunk { mint: range.mint, maxt: range.maxt, data, source: None }))
}

/// Returns the value of the first window, or NaN without this aggregate.
fn first_value(aggregate: Option<&Chunk>) -> Result<f64, ChunkError> {
    let mut samples = Samples::default();
    aggregate.iter().try_for_each(|chunk| chunk.decode(TimeRange::ALL, &mut samples))?;
    Ok(samples.values.first().copied().unwrap_or(f64::NAN))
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
        let mut samples = Samples::default();
        (0..60).for_each(|minute| samples.push(minute * MINUTE + 1, 1.0));
        let deleted = TimeSet::from_iter([TimeRange::new(10 * MINUTE, 20 * MINUTE - 1)]);
        let without = |chunks: Vec<AggrChunk>, resolution| {
            Vec::from_iter(chunks.into_iter().flat_map(|chunk| cut(chunk, &deleted, resolution).unwrap()))
        };
        let raw = without(AggrChunk::pack(&samples).unwrap(), 0);
        let mut both = [raw, without(downsample_raw(&samples, 5 * MINUTE).unwrap(), 5 * MINUTE)].concat();
        both.sort_by_key(|chunk| chunk.mint);
        assert_eq!(read("sum_over_time", &both).values.iter().sum::<f64>(), 50.0);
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
