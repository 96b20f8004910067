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
    let mut totals = Samples::default();
    all.counter.iter().try_for_each(|chunk| chunk.decode_counter(kept, &mut totals))?;
    // A counter begins with the time of its first raw sample. Without it, a reader would take the samples of a finer resolution for late ones.
    if let Some((time, total)) = totals.timestamps.first().copied().zip(totals.values.first().copied())
        && time == range.mint
        && all.start(time).is_some_and(|start| start < kept.mint)
    {
        totals.timestamps.insert(0, whole_windows(TimeRange::new(time, time), resolution).mint.min(time - 1));
        totals.values.insert(0, if total == 0.0 { 0.0 } else { f64::NAN });
    }
    // A counter ends with its last raw value, which is unknown here.
    if let Some(last) = totals.timestamps.last().copied().filter(|_| !has_end) {
        totals.push(last, f64::NAN);
    }
    let data = ChunkData::Aggregated(Box::new(Aggregated { count, sum, min, max, counter: encode(&totals)? }));
    Ok((!range.is_empty()).then_some(AggrChunk { mint: range.mint, maxt: range.maxt, data, source: None }))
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
