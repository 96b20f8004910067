//! Selection of the value that represents a window of downsampled data.
//!
//! Such a value has the timestamp of the last millisecond of its window. In data written by Thanos, the last value of a
//! chunk has the timestamp of the last raw sample instead. The distance to the next value is then longer than the
//! lookback delta, and an instant query between them would find nothing. These timestamps are corrected when a chunk is
//! read. Only the counter needs no correction, because each counter chunk begins with the first raw sample.

use crate::chunk_series::Aggregated;
use crate::counter::decode_totals;
use crate::{AggrChunk, ChunkData};
use farview_model::{Aggregate, FloatHistogram, Resolution, Samples, TimeRange};
use farview_tsdb::{Chunk, ChunkError};
use std::sync::Arc;

/// The value that represents a window of downsampled data. It depends on the function that reads the data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Reading {
    /// The smallest value.
    Min,
    /// The largest value.
    Max,
    /// The number of samples.
    Count,
    /// The sum of the samples.
    Sum,
    /// The total of the counter, adjusted for resets.
    Counter,
    /// The sum divided by the number of samples.
    Average,
    /// Like [`Reading::Average`], for a function that weights each window by its number of samples.
    WeightedAverage,
    /// Like [`Reading::Counter`], but resets between raw samples stay visible.
    Resets,
}

impl Reading {
    /// Returns the aggregate for the function that encloses a selector. Plain `sum` uses the average on purpose: it adds series, not
    /// samples.
    pub fn of(func: &str) -> Self {
        match func {
            "min" | "min_over_time" | "ts_of_min_over_time" => Self::Min,
            "max" | "max_over_time" | "ts_of_max_over_time" => Self::Max,
            "count" | "count_over_time" | "present_over_time" | "absent_over_time" => Self::Count,
            "increase" | "rate" | "irate" | "xincrease" | "xrate" => Self::Counter,
            "resets" => Self::Resets,
            "sum_over_time" => Self::Sum,
            "avg_over_time" => Self::WeightedAverage,
            _ => Self::Average,
        }
    }

    /// Returns the aggregates that a store must return. The count shows which source has all samples of a window, and the sum
    /// tells late samples from copies.
    pub fn aggregates(self) -> &'static [Aggregate] {
        use Aggregate as A;
        match self {
            Self::Min => &[A::Count, A::Min],
            Self::Max => &[A::Count, A::Max],
            Self::Counter | Self::Resets => &[A::Count, A::Counter],
            Self::Count | Self::Sum | Self::Average | Self::WeightedAverage => &[A::Count, A::Sum],
        }
    }

    /// Returns whether each sample accumulates the samples of its window, so that overlapping windows would count them
    /// twice.
    pub(crate) fn is_cumulative(self) -> bool {
        matches!(self, Self::Count | Self::Sum | Self::WeightedAverage)
    }

    /// Returns whether the aggregate is the counter.
    pub(crate) fn is_counter(self) -> bool {
        matches!(self, Self::Counter | Self::Resets)
    }

    /// Returns whether the samples of `chunk` are totals, which must be continued from chunk to chunk.
    pub(crate) fn is_total(self, chunk: &AggrChunk) -> bool {
        self.is_counter() && matches!(&chunk.data, ChunkData::Aggregated(parts) if parts.counter.is_some())
    }

    /// Returns the time range that the samples of `chunk` cover.
    pub(crate) fn range(self, chunk: &AggrChunk) -> TimeRange {
        match chunk.data {
            ChunkData::Aggregated(_) if !self.is_counter() => {
                TimeRange::new(window_end(chunk.mint), window_end(chunk.maxt))
            }
            _ => chunk.range(),
        }
    }

    /// Appends the samples of `chunk` that lie in `range` to `out`. Counters of downsampled data are appended completely.
    pub(crate) fn read(self, chunk: &AggrChunk, range: TimeRange, out: &mut Samples) -> Result<(), ChunkError> {
        let parts = match &chunk.data {
            ChunkData::Raw(raw) => return raw.decode(range, out),
            ChunkData::Aggregated(parts) => parts,
        };
        // The windows that end in `range`.
        let end = window_start(range.maxt.saturating_add(1)).saturating_sub(1);
        let floats = out.timestamps.len();
        let histograms = out.histogram_timestamps.len();
        self.read_stored(parts, TimeRange::new(window_start(range.mint), end), out)?;
        if !self.is_counter() {
            move_to_window_ends(&mut out.timestamps[floats..]);
            move_to_window_ends(&mut out.histogram_timestamps[histograms..]);
        }
        Ok(())
    }

    /// Like [`Reading::read`], but the windows keep their stored timestamps.
    pub(crate) fn read_stored(self, parts: &Aggregated, range: TimeRange, out: &mut Samples) -> Result<(), ChunkError> {
        let read =
            |chunk: &Option<Chunk>, out: &mut Samples| chunk.as_ref().map_or(Ok(()), |chunk| chunk.decode(range, out));
        match self {
            Self::Min | Self::Max => {
                // Thanos leaves these initial values in a window that has only NaN.
                let (chunk, initial) = if self == Self::Min { (&parts.min, f64::MAX) } else { (&parts.max, f64::MIN) };
                let begin = out.values.len();
                read(chunk, out)?;
                out.values[begin..].iter_mut().filter(|value| **value == initial).for_each(|value| *value = f64::NAN);
            }
            Self::Count => read(&parts.count, out)?,
            Self::Sum => read(&parts.sum, out)?,
            Self::Counter | Self::Resets => parts.counter.iter().try_for_each(|counter| decode_totals(counter, out))?,
            Self::Average | Self::WeightedAverage => {
                let mut sums = Samples::default();
                let mut counts = Samples::default();
                read(&parts.sum, &mut sums)?;
                read(&parts.count, &mut counts)?;
                average(&sums, &counts, out);
            }
        }
        Ok(())
    }
}

/// Length of the shortest windows of downsampled data, in ms. Longer windows consist of whole ones of these.
const WINDOW: i64 = Resolution::FiveMinutes.millis();

/// Returns the first millisecond of the window that contains `t`.
fn window_start(t: i64) -> i64 {
    t.saturating_sub(t.rem_euclid(WINDOW))
}

/// Returns the last millisecond of the window that contains `t`.
pub(crate) fn window_end(t: i64) -> i64 {
    window_start(t).saturating_add(WINDOW - 1)
}

/// Replaces each timestamp by the end of its window, except where the next one is in the same window.
fn move_to_window_ends(times: &mut [i64]) {
    for at in 0..times.len() {
        let end = window_end(times[at]);
        if times.get(at + 1).is_none_or(|next| *next > end) {
            times[at] = end;
        }
    }
}

/// Divides sums by the counts with the same timestamp.
fn average(sums: &Samples, counts: &Samples, out: &mut Samples) {
    let numbers = counts.timestamps.iter().zip(&counts.values);
    let mut counts = numbers.clone().peekable();
    for (t, sum) in sums.timestamps.iter().zip(&sums.values) {
        while counts.next_if(|(at, _)| *at < t).is_some() {}
        if let Some((_, count)) = counts.next_if(|(at, _)| *at == t) {
            out.push(*t, sum / count);
        }
    }
    let mut counts = numbers.clone().peekable();
    for (t, sum) in sums.histogram_timestamps.iter().zip(&sums.histograms) {
        while counts.next_if(|(at, _)| *at < t).is_some() {}
        if let Some((_, count)) = counts.next_if(|(at, _)| *at == t) {
            let mut mean = FloatHistogram::clone(sum);
            mean.divide_by(*count);
            out.push_histogram(*t, Arc::new(mean));
        }
    }
}
