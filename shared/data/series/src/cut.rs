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
            ChunkData::Aggregated(aggregates) => parts.extend(windows(aggregates, kept, kept.contains(chunk.maxt))?),
        }
    }
    parts.iter_mut().for_each(|part| part.source.clone_from(&chunk.source));
    Ok(parts)
}

/// Returns a chunk with the windows in `kept`. `has_end` tells whether the last window is among them.
fn windows(all: &Aggregated, kept: TimeRange, has_end: bool) -> Result<Option<AggrChunk>, ChunkError> {
    let mut range = TimeRange::EMPTY;
    let mut plain = |part: &Option<Chunk>| {
        let mut samples = Samples::default();
        part.iter().try_for_each(|chunk| chunk.decode(kept, &mut samples))?;
        let times = samples.timestamps.iter().chain(&samples.histogram_timestamps);
        range = times.fold(range, |range, t| range.union(TimeRange::new(*t, *t)));
        encode(&samples)
    };
    let (count, sum, min, max) = (plain(&all.count)?, plain(&all.sum)?, plain(&all.min)?, plain(&all.max)?);
    let mut totals = Samples::default();
    all.counter.iter().try_for_each(|chunk| chunk.decode_counter(kept, &mut totals))?;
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
    fn deleted_times_are_in_no_part_and_counters_keep_their_growth() {
        let (mut floats, mut histograms) = (Samples::default(), Samples::default());
        for minute in 0..2_000 {
            // The counter is reset twice.
            let value = (minute % 900) as f64;
            floats.push(minute * MINUTE, value);
            let (positive_spans, positive_buckets) = (vec![Span { offset: 0, length: 1 }], vec![value]);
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
