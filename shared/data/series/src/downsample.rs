//! Downsampling, with the same chunks as Thanos (`pkg/compact/downsample`).
//!
//! Each time window is reduced to five aggregates: the number of its samples, their sum, minimum and maximum, and the value of the counter
//! with its resets removed. Their timestamp is the last millisecond of the window, or that of the last sample of the chunk if it is earlier.
//! The counter of a chunk starts with the first raw value and ends with the last one, so that readers can detect resets between chunks
//! ([`CounterTotal`](crate::CounterTotal)).

mod histograms;

use crate::chunk_series::Aggregated;
use crate::combine::lane::are_finite;
use crate::counter::decode_totals;
use crate::{AggrChunk, ChunkData};
use farview_model::{Samples, TimeRange, deltas, is_stale_nan};
use farview_tsdb::{Chunk, ChunkError};

/// Assumed interval of raw samples in ms, from which the number of chunks is derived.
const RAW_INTERVAL: i64 = 60_000;
/// Approximate maximum number of windows in a chunk.
const MAX_WINDOWS: usize = 140;

/// Downsamples the raw samples of one series to windows of `resolution` ms. Stale markers are omitted.
///
/// # Errors
/// [`ChunkError`] if the number of buckets of a histogram does not match its spans.
pub fn downsample_raw(samples: &Samples, resolution: i64) -> Result<Vec<AggrChunk>, ChunkError> {
    let mut out = Vec::new();
    let joined = deltas::joined(&samples.timestamps, &samples.values);
    let (times, values) = joined.as_ref().map_or((&samples.timestamps, &samples.values), |(times, all)| (times, all));
    let joined = deltas::joined(&samples.histogram_timestamps, &samples.histograms);
    let own = (&samples.histogram_timestamps, &samples.histograms);
    let (others, all_histograms) = joined.as_ref().map_or(own, |(times, all)| (times, all));
    let mut float = 0;
    let mut histogram = 0;
    while float < times.len() || histogram < others.len() {
        let next = others.get(histogram);
        let end = float + times[float..].partition_point(|t| next.is_none_or(|next| t < next));
        floats(&times[float..end], &values[float..end], resolution, &mut out);
        float = end;
        let next = times.get(float);
        let end = histogram + others[histogram..].partition_point(|t| next.is_none_or(|next| t <= next));
        histograms::raw(&others[histogram..end], &all_histograms[histogram..end], resolution, &mut out)?;
        histogram = end;
    }
    Ok(out)
}

/// Downsamples aggregates from a resolution of `from` ms to `resolution` ms. `chunks` belong to one series, are sorted by time and do not overlap.
///
/// # Errors
/// [`ChunkError`] if a chunk cannot be decoded.
pub fn downsample_aggregates(chunks: &[AggrChunk], from: i64, resolution: i64) -> Result<Vec<AggrChunk>, ChunkError> {
    let (Some(first), Some(last)) = (chunks.first(), chunks.last()) else { return Ok(Vec::new()) };
    let mut windows = 0;
    for chunk in chunks {
        windows += chunk.num_samples()?;
    }
    let count = chunk_count(TimeRange::new(first.mint, last.maxt), from, resolution, windows);
    let mut out = Vec::with_capacity(count);
    for group in chunks.chunks((chunks.len() / count).max(1)) {
        // A chunk has either floats or histograms.
        for part in group.chunk_by(|a, b| histograms::has_any(a) == histograms::has_any(b)) {
            match histograms::has_any(&part[0]) {
                true => histograms::aggregates(part, resolution, &mut out)?,
                false => out.extend(aggregates(part, resolution)?),
            }
        }
    }
    Ok(out)
}

/// Returns the last millisecond of the window that contains `t`.
fn window_end(t: i64, resolution: i64) -> i64 {
    t.saturating_sub(t.rem_euclid(resolution)).saturating_add(resolution - 1)
}

/// Returns the number of chunks for `count` samples with an assumed interval of `interval` ms.
fn chunk_count(range: TimeRange, interval: i64, resolution: i64, count: usize) -> usize {
    let span = range.maxt.saturating_sub(range.mint);
    let fullness = (count as f64 / (span as f64 / interval as f64)).min(1.0);
    let expected = ((span / resolution) as f64 * fullness) as usize + 1;
    // The lowest number of chunks for which `expected / chunks`, rounded down, is at most `MAX_WINDOWS`.
    expected / (MAX_WINDOWS + 1) + 1
}

/// Splits samples into one batch for each chunk. A batch ends at the end of a window.
fn batches(times: &[i64], resolution: i64) -> impl Iterator<Item = std::ops::Range<usize>> {
    let range = TimeRange::new(times.first().copied().unwrap_or(0), times.last().copied().unwrap_or(0));
    let size = times.len() / chunk_count(range, RAW_INTERVAL, resolution, times.len()) + 1;
    let mut begin = 0;
    std::iter::from_fn(move || {
        let rest = &times[begin..];
        let last = *rest.get(size.min(rest.len()).checked_sub(1)?)?;
        let window = window_end(last, resolution);
        let end = begin + size.min(rest.len()) + rest[size.min(rest.len())..].partition_point(|t| *t <= window);
        let batch = begin..end;
        begin = end;
        Some(batch)
    })
}

fn floats(times: &[i64], values: &[f64], resolution: i64, out: &mut Vec<AggrChunk>) {
    // Usually only the last sample is a stale marker.
    let count = values.iter().rposition(|value| !is_stale_nan(*value)).map_or(0, |last| last + 1);
    let times = &times[..count];
    let values = &values[..count];
    if !are_finite(values) && values.iter().copied().any(is_stale_nan) {
        let good = times.iter().zip(values).filter(|(_, value)| !is_stale_nan(**value));
        let (times, values): (Vec<i64>, Vec<f64>) = good.map(|(t, value)| (*t, *value)).unzip();
        return floats(&times, &values, resolution, out);
    }
    for batch in batches(times, resolution) {
        out.push(float_chunk(&times[batch.clone()], &values[batch], resolution));
    }
}

/// The aggregates of consecutive windows.
#[derive(Debug)]
struct Windows {
    times: Vec<i64>,
    count: Vec<f64>,
    sum: Vec<f64>,
    min: Vec<f64>,
    max: Vec<f64>,
    counter: Vec<f64>,
}

/// The total of a counter so far, and its last value.
#[derive(Debug, Clone, Copy)]
struct Counted {
    total: f64,
    /// NaN before the first number.
    last: f64,
}

impl Counted {
    /// Adding -0 changes no number, so the first total is the first value.
    const NONE: Self = Self { total: -0.0, last: f64::NAN };

    /// Adds a number. The difference needs no branch, which gauges would make unpredictable.
    #[inline(always)]
    fn add(self, value: f64) -> Self {
        Self { total: self.total + (value - if value >= self.last { self.last } else { 0.0 }), last: value }
    }
}

/// The aggregates of one window.
#[derive(Debug)]
struct Window {
    sum: f64,
    min: f64,
    max: f64,
    counter: Counted,
}

impl Window {
    /// Aggregates the values of a window. `before` is the total up to the previous window.
    ///
    /// The function must not be inlined: the caller appends to lists, and the compiler would then keep the aggregates on the stack and not in registers.
    /// The loop would take twice as long.
    #[inline(never)]
    fn new(values: &[f64], before: Counted) -> Self {
        let mut counter = before;
        let mut sum = 0.0;
        let mut min = f64::INFINITY;
        let mut max = f64::NEG_INFINITY;
        for value in values.iter().copied() {
            sum += value;
            if value < min {
                min = value;
            }
            if value > max {
                max = value;
            }
            counter = counter.add(value);
        }
        if sum.is_nan() {
            counter = values.iter().copied().filter(|value| !value.is_nan()).fold(before, Counted::add);
        }
        // Without a number there is neither a minimum nor a maximum.
        if min > max {
            (min, max) = (f64::NAN, f64::NAN);
        }
        Self { sum, min, max, counter }
    }
}

impl Windows {
    /// Aggregates samples. There must be at least one.
    fn new(times: &[i64], values: &[f64], resolution: i64) -> Self {
        let last_time = times[times.len() - 1];
        let most = (last_time.saturating_sub(times[0]) / resolution) as usize;
        let mut out = Self::with_capacity(most.saturating_add(2).min(times.len()));
        let mut counter = Counted::NONE;
        let mut begin = 0;
        let mut count = 1;
        while begin < times.len() {
            // The window must not reach beyond the chunk, because it would overlap the next one.
            let end = window_end(times[begin], resolution).min(last_time);
            // Most windows have as many samples as the previous one.
            if !matches!(times.get(begin + count - 1..=begin + count), Some([last, next]) if *last <= end && *next > end)
            {
                count = times[begin..].iter().take_while(|t| **t <= end).count();
            }
            let window = Window::new(&values[begin..begin + count], counter);
            counter = window.counter;
            out.times.push(end);
            out.count.push(count as f64);
            out.sum.push(window.sum);
            out.min.push(window.min);
            out.max.push(window.max);
            out.counter.push(if counter.last.is_nan() { f64::NAN } else { counter.total });
            begin += count;
        }
        out
    }

    fn with_capacity(windows: usize) -> Self {
        let column = || Vec::with_capacity(windows);
        let times = Vec::with_capacity(windows);
        Self { times, count: column(), sum: column(), min: column(), max: column(), counter: column() }
    }
}

/// Encodes the counter: the first number, the totals, and the last number with the timestamp of the last window. `start` is the time of the
/// first raw sample, which is earlier than the first number if it is NaN.
fn counter_chunk(start: i64, first: (i64, f64), windows: &Windows, last: f64) -> Chunk {
    let end = windows.times.last().copied().unwrap_or(first.0);
    let totals = windows.times.iter().copied().zip(windows.counter.iter().copied()).filter(|(t, _)| *t >= first.0);
    // The second NaN keeps readers from taking a first number of 0 for the total of a window without numbers.
    let before = (start < first.0).then_some([(start, f64::NAN), (first.0 - 1, f64::NAN)]).into_iter().flatten();
    let (times, values): (Vec<i64>, Vec<f64>) = before.chain([first]).chain(totals).chain([(end, last)]).unzip();
    Chunk::encode_xor(&times, &values)
}

fn float_chunk(times: &[i64], values: &[f64], resolution: i64) -> AggrChunk {
    let windows = Windows::new(times, values, resolution);
    let first = values.iter().position(|value| !value.is_nan()).unwrap_or(0);
    let last = values.iter().rposition(|value| !value.is_nan()).unwrap_or(0);
    let encode = |values: &[f64]| Some(Chunk::encode_xor(&windows.times, values));
    let parts = Aggregated {
        count: encode(&windows.count),
        sum: encode(&windows.sum),
        min: encode(&windows.min),
        max: encode(&windows.max),
        counter: Some(counter_chunk(times[0], (times[first], values[first]), &windows, values[last])),
    };
    chunk(&windows.times, parts)
}

fn chunk(times: &[i64], parts: Aggregated) -> AggrChunk {
    let mint = times.first().copied().unwrap_or(0);
    let maxt = times.last().copied().unwrap_or(0);
    AggrChunk { mint, maxt, data: ChunkData::Aggregated(Box::new(parts)), source: None }
}

/// Decodes an aggregate of several chunks. Stale markers and samples that are out of order are omitted.
fn read<'a>(chunks: impl Iterator<Item = Option<&'a Chunk>>) -> Result<Samples, ChunkError> {
    let mut out = Samples::default();
    let mut part = Samples::default();
    for chunk in chunks.flatten() {
        part.clear();
        chunk.decode(TimeRange::ALL, &mut part)?;
        if are_finite(&part.values) && out.timestamps.last() <= part.timestamps.first() && part.timestamps.is_sorted() {
            out.timestamps.append(&mut part.timestamps);
            out.values.append(&mut part.values);
        }
        for (t, value) in part.timestamps.iter().zip(&part.values) {
            if out.timestamps.last().is_none_or(|last| t >= last) && !is_stale_nan(*value) {
                out.push(*t, *value);
            }
        }
        for (t, histogram) in part.histogram_timestamps.iter().zip(&part.histograms) {
            if out.histogram_timestamps.last().is_none_or(|last| t >= last) && !histogram.is_stale() {
                out.push_histogram(*t, histogram.clone());
            }
        }
    }
    Ok(out)
}

/// Returns the aggregates of downsampled chunks.
fn parts(chunks: &[AggrChunk]) -> impl Iterator<Item = &Aggregated> + Clone {
    chunks.iter().filter_map(|chunk| match &chunk.data {
        ChunkData::Aggregated(parts) => Some(&**parts),
        ChunkData::Raw(_) => None,
    })
}

/// The total of a counter like [`CounterTotal`](crate::CounterTotal), but with the same rounding errors as in Thanos.
#[derive(Debug, Default)]
struct Total {
    total: f64,
    last: Option<(i64, f64)>,
    lacks_raw_value: bool,
}

impl Total {
    fn add(&mut self, t: i64, value: f64) -> Option<f64> {
        if value.is_nan() {
            self.lacks_raw_value |= self.last.is_some_and(|(last_t, _)| t == last_t);
            return None;
        }
        match self.last {
            None => self.total = value,
            Some((last_t, last)) if t > last_t && value < last && self.lacks_raw_value => {}
            Some((last_t, last)) if t > last_t => self.total += if value >= last { value - last } else { value },
            Some((last_t, _)) => {
                if t == last_t {
                    self.last = Some((t, value));
                }
                return None;
            }
        }
        self.last = Some((t, value));
        self.lacks_raw_value = false;
        Some(self.total)
    }
}

/// Combines aggregates of floats into one chunk.
fn aggregates(chunks: &[AggrChunk], resolution: i64) -> Result<Option<AggrChunk>, ChunkError> {
    let parts = parts(chunks);
    let mut range = TimeRange::new(i64::MAX, i64::MIN);
    let mut part = |samples: Samples, column: fn(Windows) -> Vec<f64>| {
        if samples.timestamps.is_empty() {
            return None;
        }
        let mut windows = Windows::new(&samples.timestamps, &samples.values, resolution);
        let times = std::mem::take(&mut windows.times);
        range = TimeRange::new(range.mint.min(times[0]), range.maxt.max(times[times.len() - 1]));
        Some(Chunk::encode_xor(&times, &column(windows)))
    };
    let mut out = Aggregated {
        count: part(read(parts.clone().map(|parts| parts.count.as_ref()))?, |windows| windows.sum),
        sum: part(read(parts.clone().map(|parts| parts.sum.as_ref()))?, |windows| windows.sum),
        min: part(read(parts.clone().map(|parts| parts.min.as_ref()))?, |windows| windows.min),
        max: part(read(parts.clone().map(|parts| parts.max.as_ref()))?, |windows| windows.max),
        counter: None,
    };
    let mut total = Total::default();
    let mut totals = Samples::default();
    let mut samples = Samples::default();
    let mut start = i64::MAX;
    for counter in parts.filter_map(|parts| parts.counter.as_ref()) {
        samples.clear();
        decode_totals(counter, &mut samples)?;
        start = samples.timestamps.first().map_or(start, |t| start.min(*t));
        for (t, value) in samples.timestamps.iter().zip(&samples.values) {
            if let Some(total) = total.add(*t, *value) {
                totals.push(*t, total);
            }
        }
    }
    if let (Some(t), Some(value), Some(last)) = (totals.timestamps.first(), totals.values.first(), total.last) {
        let windows = Windows::new(&totals.timestamps, &totals.values, resolution);
        let times = &windows.times;
        range = TimeRange::new(range.mint.min(times[0]), range.maxt.max(times[times.len() - 1]));
        let last = if total.lacks_raw_value { f64::NAN } else { last.1 };
        out.counter = Some(counter_chunk(start, (*t, *value), &windows, last));
    } else if start < i64::MAX {
        out.counter = Some(Chunk::encode_xor(&[start], &[f64::NAN]));
    }
    let mint = range.mint;
    let maxt = range.maxt;
    Ok((!range.is_empty()).then(|| AggrChunk { mint, maxt, data: ChunkData::Aggregated(Box::new(out)), source: None }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn counts_and_counters_have_the_bits_of_a_loop_over_the_samples(
            samples in prop::collection::vec((
                prop_oneof![9 => Just(60i64), 1 => 1i64..700],
                prop_oneof![4 => -5.0..5.0, 1 => prop::sample::select(vec![0.0, -0.0, f64::NAN, f64::INFINITY])],
            ), 1..60),
        ) {
            let mut t = 0;
            let mut counter = None;
            let mut expected = std::collections::BTreeMap::new();
            let (times, values): (Vec<i64>, Vec<f64>) = samples.into_iter().map(|(distance, value): (i64, f64)| {
                t += distance;
                if !value.is_nan() {
                    let add = |(total, last): (f64, f64)| total + if value >= last { value - last } else { value };
                    counter = Some((counter.map_or(value, add), value));
                }
                let window = expected.entry(t / 300).or_insert((0.0, 0));
                *window = (window.0 + 1.0, counter.map_or(f64::NAN, |(total, _)| total).to_bits());
                (t, value)
            }).unzip();
            let windows = Windows::new(&times, &values, 300);
            let found: Vec<_> = windows.count.into_iter().zip(windows.counter.into_iter().map(f64::to_bits)).collect();
            prop_assert_eq!(found, expected.into_values().collect::<Vec<_>>());
        }
    }
}
