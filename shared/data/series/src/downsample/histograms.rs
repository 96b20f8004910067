//! Downsampling of native histograms. The number of samples is a float; sum and counter are histograms with float counts. There is no minimum
//! or maximum.
//!
//! Thanos passes counters of histograms to PromQL as they are stored, and PromQL looks for resets only between chunks. A chunk therefore ends
//! at each reset, so that its totals are raw values and never decrease.

use super::{Windows, batches, chunk, parts, read, window_end};
use crate::chunk_series::Aggregated;
use crate::{AggrChunk, ChunkData, CounterTotal};
use farview_model::histogram::PlainSum;
use farview_model::{CounterResetHint, FloatHistogram, HistogramError, Samples, Span, TimeRange};
use farview_tsdb::{Chunk, ChunkError, EncodeError};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

/// Returns whether a chunk has histograms.
pub(super) fn has_any(chunk: &AggrChunk) -> bool {
    match &chunk.data {
        ChunkData::Raw(raw) => !raw.encoding.is_float(),
        ChunkData::Aggregated(parts) => {
            [&parts.sum, &parts.counter].into_iter().flatten().any(|part| !part.encoding.is_float())
        }
    }
}

/// Downsamples raw histograms.
pub(super) fn raw(
    times: &[i64],
    histograms: &[Arc<FloatHistogram>],
    resolution: i64,
    out: &mut Vec<AggrChunk>,
) -> Result<(), ChunkError> {
    let good = times.iter().zip(histograms).filter(|(_, histogram)| !histogram.is_stale());
    let (times, histograms): (Vec<i64>, Vec<Arc<FloatHistogram>>) =
        good.map(|(t, histogram)| (*t, Arc::clone(histogram))).unzip();
    let mut rest = &times[..];
    for run in histograms.chunk_by(|a, b| is_alike(a, b) && !is_reset(a, b)) {
        let (times, later) = rest.split_at(run.len());
        rest = later;
        for batch in batches(times, resolution) {
            let times = &times[batch.clone()];
            let run = &run[batch];
            let windows: Vec<(i64, Range<usize>)> = windows(times, resolution).collect();
            let ends: Vec<i64> = windows.iter().map(|(end, _)| *end).collect();
            let counts: Vec<f64> = windows.iter().map(|(_, range)| range.len() as f64).collect();
            let parts = Aggregated {
                count: Some(Chunk::encode_xor(&ends, &counts)),
                sum: Some(sums(run, &windows)?),
                counter: Some(counter(times.iter().copied().zip(run), resolution)?),
                ..Aggregated::default()
            };
            out.push(chunk(&ends, parts));
        }
    }
    Ok(())
}

/// Combines aggregates of histograms into one chunk, or into several at resets and incompatible bucket layouts.
pub(super) fn aggregates(chunks: &[AggrChunk], resolution: i64, out: &mut Vec<AggrChunk>) -> Result<(), ChunkError> {
    let decode = |chunk: &AggrChunk| {
        let mut own = parts(std::slice::from_ref(chunk));
        let sums = read(own.clone().map(|parts| parts.sum.as_ref()))?;
        let mut counter = Samples::default();
        if let Some(part) = own.find_map(|parts| parts.counter.as_ref()) {
            part.decode_counter(TimeRange::ALL, &mut counter)?;
        }
        Ok::<_, ChunkError>((sums.histograms.first().cloned(), counter))
    };
    let decoded = chunks.iter().map(decode).collect::<Result<Vec<_>, _>>()?;
    let mut begin = 0;
    for run in decoded.chunk_by(|(a, before), (b, after)| {
        a.as_ref().zip(b.as_ref()).is_none_or(|(a, b)| is_alike(a, b))
            && before.histograms.last().zip(after.histograms.first()).is_none_or(|(a, b)| !is_reset(a, b))
    }) {
        let parts = parts(&chunks[begin..begin + run.len()]);
        begin += run.len();
        let counts = read(parts.clone().map(|parts| parts.count.as_ref()))?;
        let histograms = read(parts.clone().map(|parts| parts.sum.as_ref()))?;
        if counts.timestamps.is_empty() || histograms.histograms.is_empty() {
            continue;
        }
        let counts = Windows::new(&counts.timestamps, &counts.values, resolution);
        let windows: Vec<_> = windows(&histograms.histogram_timestamps, resolution).collect();
        let mut counters = run
            .iter()
            .flat_map(|(_, counter)| counter.histogram_timestamps.iter().copied().zip(&counter.histograms))
            .peekable();
        let parts = Aggregated {
            count: Some(Chunk::encode_xor(&counts.times, &counts.sum)),
            sum: Some(sums(&histograms.histograms, &windows)?),
            counter: match counters.peek().is_none() {
                true => None,
                false => Some(counter(counters, resolution)?),
            },
            ..Aggregated::default()
        };
        out.push(chunk(&counts.times, parts));
    }
    Ok(())
}

/// Returns whether two histograms can be in the same chunk. Custom buckets must have the same bounds.
fn is_alike(a: &FloatHistogram, b: &FloatHistogram) -> bool {
    let is_gauge = |histogram: &FloatHistogram| histogram.counter_reset_hint == CounterResetHint::Gauge;
    a.uses_custom_buckets() == b.uses_custom_buckets()
        && a.custom_bounds() == b.custom_bounds()
        && is_gauge(a) == is_gauge(b)
}

/// Returns whether a counter was reset between two histograms.
fn is_reset(before: &FloatHistogram, after: &FloatHistogram) -> bool {
    after.counter_reset_hint != CounterResetHint::Gauge && after.detect_reset(before)
}

/// Returns timestamp and samples of each window of a chunk.
fn windows(times: &[i64], resolution: i64) -> impl Iterator<Item = (i64, Range<usize>)> {
    let mut begin = 0;
    std::iter::from_fn(move || {
        let end = window_end(*times.get(begin)?, resolution).min(times[times.len() - 1]);
        let range = begin..begin + times[begin..].partition_point(|t| *t <= end);
        begin = range.end;
        Some((end, range))
    })
}

fn sums(histograms: &[Arc<FloatHistogram>], windows: &[(i64, Range<usize>)]) -> Result<Chunk, ChunkError> {
    let sum = |(_, range): &(i64, Range<usize>)| {
        let mut sum = PlainSum::new(&histograms[range.start]);
        histograms[range.start + 1..range.end].iter().try_for_each(|next| sum.add(next)).map_err(mixed)?;
        Ok(FloatHistogram { counter_reset_hint: CounterResetHint::Gauge, ..sum.histogram() })
    };
    let sums = windows.iter().map(sum).collect::<Result<Vec<_>, ChunkError>>()?;
    let times: Vec<i64> = windows.iter().map(|(end, _)| *end).collect();
    encode(&times, sums)
}

/// Encodes the counter: the first value and the total of each window. If the totals include a reset, the last value follows as for floats.
fn counter<'a>(
    samples: impl Iterator<Item = (i64, &'a Arc<FloatHistogram>)>,
    resolution: i64,
) -> Result<Chunk, ChunkError> {
    let mut total = CounterTotal::default();
    let mut totals = Vec::new();
    let mut times = Vec::new();
    for (t, histogram) in samples {
        if let Some(sum) = total.add(t, Arc::clone(histogram)) {
            times.push(t);
            totals.push(sum);
        }
    }
    let (Some(first), Some(last)) = (totals.first(), total.last()) else {
        return Err(ChunkError::Malformed { offset: 0, reason: "a counter of histograms has no samples" });
    };
    let mut ends = vec![times[0]];
    let mut histograms = vec![FloatHistogram::clone(first)];
    for (end, range) in windows(&times, resolution).filter(|(end, _)| *end > times[0]) {
        ends.push(end);
        histograms.push(FloatHistogram::clone(&totals[range.end - 1]));
    }
    if totals[totals.len() - 1].count != last.count {
        ends.push(ends[ends.len() - 1]);
        histograms.push(FloatHistogram::clone(&last));
    }
    let is_gauge = last.counter_reset_hint == CounterResetHint::Gauge;
    for histogram in &mut histograms {
        histogram.counter_reset_hint = if is_gauge { CounterResetHint::Gauge } else { CounterResetHint::Unknown };
    }
    encode(&ends, histograms)
}

fn mixed(_: HistogramError) -> ChunkError {
    ChunkError::Malformed { offset: 0, reason: "a chunk has histograms with exponential and with custom buckets" }
}

fn encode(times: &[i64], mut histograms: Vec<FloatHistogram>) -> Result<Chunk, ChunkError> {
    unify(&mut histograms)?;
    let histograms: Vec<Arc<FloatHistogram>> = histograms.into_iter().map(Arc::new).collect();
    let wrong = |_: EncodeError| ChunkError::Malformed { offset: 0, reason: "its buckets and spans do not agree" };
    Chunk::encode_aggregated_histograms(times, &histograms).map_err(wrong)
}

/// Gives all histograms the same buckets, which is required within a chunk.
fn unify(histograms: &mut [FloatHistogram]) -> Result<(), ChunkError> {
    let schema = histograms.iter().map(|histogram| histogram.schema).min().unwrap_or(0);
    loop {
        let threshold = histograms.iter().map(|histogram| histogram.zero_threshold).fold(0.0, f64::max);
        let differs = |histogram: &FloatHistogram| histogram.schema != schema || histogram.zero_threshold != threshold;
        if !histograms.iter().any(differs) || histograms.iter().any(FloatHistogram::uses_custom_buckets) {
            break;
        }
        // Adding an empty histogram reduces the schema and widens the zero bucket, which can become wider than requested.
        let empty = FloatHistogram { schema, zero_threshold: threshold, ..FloatHistogram::default() };
        for histogram in histograms.iter_mut().filter(|histogram| differs(histogram)) {
            let counter_reset_hint = histogram.counter_reset_hint;
            *histogram = histogram.plus(&empty).map_err(mixed)?.histogram;
            histogram.counter_reset_hint = counter_reset_hint;
        }
    }
    let positive: BTreeSet<i32> =
        histograms.iter().flat_map(|h| h.positive_indexed().map(|(index, _)| index)).collect();
    let negative: BTreeSet<i32> =
        histograms.iter().flat_map(|h| h.negative_indexed().map(|(index, _)| index)).collect();
    for histogram in histograms {
        let buckets = spread(&positive, histogram.positive_indexed());
        (histogram.positive_spans, histogram.positive_buckets) = (spans(&positive), buckets);
        let buckets = spread(&negative, histogram.negative_indexed());
        (histogram.negative_spans, histogram.negative_buckets) = (spans(&negative), buckets);
    }
    Ok(())
}

fn spans(indices: &BTreeSet<i32>) -> Vec<Span> {
    let mut spans: Vec<Span> = Vec::new();
    let mut end = 0;
    for index in indices {
        match spans.last_mut() {
            Some(span) if *index == end => span.length += 1,
            _ => spans.push(Span { offset: index.wrapping_sub(end), length: 1 }),
        }
        end = index.wrapping_add(1);
    }
    spans
}

/// Returns the count for each index, or 0 if the bucket does not exist.
fn spread(indices: &BTreeSet<i32>, buckets: impl Iterator<Item = (i32, f64)>) -> Vec<f64> {
    let mut buckets = buckets.peekable();
    indices.iter().map(|index| buckets.next_if(|(at, _)| at == index).map_or(0.0, |(_, count)| count)).collect()
}
