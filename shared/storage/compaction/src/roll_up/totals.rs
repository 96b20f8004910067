//! The totals of one group.

use crate::input::Piece;
use crate::join::Joiner;
use crate::twins::Twins;
use farview_block::rollups::with_margin;
use farview_model::counter::CounterValue;
use farview_model::rollup::windows::{Growth, Points};
use farview_model::rollup::{Column, WINDOW, buckets_of, window_of};
use farview_model::{CounterResetHint, FloatHistogram, Samples, TimeRange, is_stale_nan};
use farview_series::{AggrChunk, DedupFunc, SeriesReader};
use farview_tsdb::ChunkError;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

type Histogram = Arc<FloatHistogram>;

/// Estimated memory of a histogram, in bytes.
const HISTOGRAM_BYTES: usize = 600;

/// The values of consecutive windows.
#[derive(Debug)]
struct Track<V> {
    /// Number of the first window, counted from the epoch.
    first: i64,
    values: VecDeque<Option<V>>,
}

impl<V> Default for Track<V> {
    fn default() -> Self {
        Self { first: 0, values: VecDeque::new() }
    }
}

impl<V> Track<V> {
    /// Combines `value` with that of the window that ends at `end`.
    fn add(&mut self, end: i64, value: V, combine: impl FnOnce(&V, &V) -> V) {
        let window = end.div_euclid(WINDOW);
        if self.values.is_empty() {
            self.first = window;
        }
        while window < self.first {
            self.values.push_front(None);
            self.first -= 1;
        }
        let at = (window - self.first) as usize;
        if at >= self.values.len() {
            self.values.resize_with(at + 1, || None);
        }
        let slot = &mut self.values[at];
        *slot = Some(match slot {
            Some(old) => combine(old, &value),
            None => value,
        });
    }

    fn points(self) -> impl Iterator<Item = (i64, V)> {
        (self.first..).zip(self.values).filter_map(|(window, value)| Some((window * WINDOW, value?)))
    }
}

/// Buffers that are used for one series after the other.
#[derive(Default)]
pub(super) struct Scratchpad {
    samples: Samples,
    growths: Twins<Growths>,
}

/// The growth of one series.
#[derive(Default)]
struct Growths {
    floats: Vec<Growth<f64>>,
    histograms: Vec<Growth<Histogram>>,
}

/// The columns of a group.
#[derive(Debug)]
pub(super) struct Totals {
    range: TimeRange,
    /// In the order of [`Column::ALL`].
    floats: [Track<f64>; 5],
    histograms: BTreeMap<(Column, &'static str), Track<Histogram>>,
}

fn combine(column: Column, a: f64, b: f64) -> f64 {
    match column {
        Column::Min => a.min(b),
        Column::Max => a.max(b),
        Column::Growth | Column::Sum | Column::Count => a + b,
    }
}

/// Rounds a growth to about seven digits, which halves the size of fractions. Integers stay exact.
fn shorten(growth: f64) -> f64 {
    let short = growth as f32;
    if short.is_normal() && short.abs() < (1 << f32::MANTISSA_DIGITS) as f32 { short.into() } else { growth }
}

impl Totals {
    /// Creates totals for the windows that end in `range`.
    pub(super) fn new(range: TimeRange) -> Self {
        Self { range, floats: Default::default(), histograms: BTreeMap::new() }
    }

    /// Returns the approximate memory, in bytes. It never decreases.
    pub(super) fn size(&self) -> usize {
        let floats = self.floats.iter().map(|track| track.values.capacity() * size_of::<Option<f64>>());
        floats.chain(self.histograms.values().map(|track| track.values.len() * HISTOGRAM_BYTES)).sum()
    }

    #[inline]
    fn add_float(&mut self, column: Column, end: i64, value: f64) {
        if self.range.contains(end) {
            self.floats[column as usize].add(end, value, |a, b| combine(column, *a, *b));
        }
    }

    fn add_histogram(&mut self, column: Column, end: i64, value: Histogram) {
        if self.range.contains(end) {
            self.histograms.entry((column, buckets_of(&value))).or_default().add(end, value, CounterValue::plus);
        }
    }

    /// Adds a series of `metric`.
    pub(super) fn add(
        &mut self,
        metric: &str,
        pieces: &[Piece],
        joiner: &Joiner,
        pad: &mut Scratchpad,
    ) -> Result<(), ChunkError> {
        let Scratchpad { samples, growths } = pad;
        let range = with_margin(self.range);
        let read = |func: &str, chunks: &[AggrChunk], samples: &mut Samples| {
            samples.clear();
            SeriesReader::new(func, DedupFunc::Fill).read(chunks, range, samples)
        };
        let mut opened = None;
        let Growths { floats, histograms } = growths.result(pieces, || {
            read("rate", opened.insert(joiner.open(pieces)?), samples)?;
            let mut all = Growths::default();
            Points::floats(samples).growths(range.maxt, &mut all.floats);
            Points::histograms(samples).growths(range.maxt, &mut all.histograms);
            let size = all.floats.capacity() * size_of::<Growth<f64>>() + all.histograms.len() * HISTOGRAM_BYTES;
            Ok::<_, ChunkError>((all, size))
        })?;
        floats.iter().for_each(|one| self.add_float(Column::Growth, window_of(one.to), one.amount));
        histograms
            .iter()
            .for_each(|one| self.add_histogram(Column::Growth, window_of(one.to), Arc::clone(&one.amount)));
        if !Column::Sum.exists_for(metric) {
            return Ok(());
        }
        let (is_read, chunks) = (opened.is_some(), opened.map_or_else(|| joiner.open(pieces), Ok)?);
        // Counters are adjusted where the replica changes, and downsampled data have an aggregate for each function.
        let is_raw = !chunks.iter().any(AggrChunk::is_downsampled);
        if !is_read || !is_raw || chunks.iter().any(|chunk| chunk.source != chunks[0].source) {
            read("", &chunks, samples)?;
        }
        let float = |end, value: &f64| {
            self.add_float(Column::Sum, end, *value);
            self.add_float(Column::Count, end, 1.0);
        };
        Points::floats(samples).at_ends(&samples.histogram_timestamps, float, |value| is_stale_nan(*value));
        let histogram = |end, value: &Histogram| {
            self.add_histogram(Column::Sum, end, Arc::clone(value));
            self.add_float(Column::Count, end, 1.0);
        };
        Points::histograms(samples).at_ends(&samples.timestamps, histogram, |value| value.is_stale());
        if !Column::Min.exists_for(metric) {
            return Ok(());
        }
        if is_raw {
            self.add_extremes(&samples.timestamps, &samples.values);
            return Ok(());
        }
        for (column, func) in [(Column::Min, "min_over_time"), (Column::Max, "max_over_time")] {
            read(func, &chunks, samples)?;
            Points::floats(samples).within(|end, value| self.add_float(column, end, *value));
        }
        Ok(())
    }

    /// Adds the minimum and the maximum of raw samples in each window.
    fn add_extremes(&mut self, mut times: &[i64], mut values: &[f64]) {
        while let Some(end) = times.first().copied().map(window_of) {
            let count = times.iter().take_while(|t| **t <= end).count();
            let (mut min, mut max) = (f64::INFINITY, f64::NEG_INFINITY);
            for value in values[..count].iter().copied() {
                (min, max) = (if value < min { value } else { min }, if value > max { value } else { max });
            }
            // Otherwise all values are NaN.
            if min <= max {
                self.add_float(Column::Min, end, min);
                self.add_float(Column::Max, end, max);
            }
            (times, values) = (&times[count..], &values[count..]);
        }
    }

    /// Adds samples that [`Totals::take`] has returned.
    pub(super) fn add_column(&mut self, column: Column, samples: &Samples) {
        samples.timestamps.iter().zip(&samples.values).for_each(|(t, value)| self.add_float(column, *t, *value));
        let histograms = samples.histogram_timestamps.iter().zip(&samples.histograms);
        histograms.for_each(|(t, value)| self.add_histogram(column, *t, Arc::clone(value)));
    }

    /// Returns the columns that have values, each with the kind of its histograms.
    pub(super) fn take(self) -> impl Iterator<Item = (Column, &'static str, Samples)> {
        let floats = Column::ALL.into_iter().zip(self.floats).map(|(column, track)| {
            let (timestamps, values) = track
                .points()
                .map(|(t, value)| (t, if column == Column::Growth { shorten(value) } else { value }))
                .unzip();
            (column, "", Samples { timestamps, values, ..Samples::default() })
        });
        let histograms = self.histograms.into_iter().map(|((column, buckets), track)| {
            // A chunk of counters would end at each decrease.
            let gauge =
                |value| FloatHistogram { counter_reset_hint: CounterResetHint::Gauge, ..Arc::unwrap_or_clone(value) };
            let (histogram_timestamps, histograms) =
                track.points().map(|(t, value)| (t, Arc::new(gauge(value).compacted()))).unzip();
            (column, buckets, Samples { histogram_timestamps, histograms, ..Samples::default() })
        });
        floats.chain(histograms).filter(|(.., samples)| !samples.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_digits_of_fractions_are_rounded() {
        for exact in [0.0, 3.0625, 16_777_215.0, 16_777_217.0, 1e300, 1e-300, f64::INFINITY] {
            assert_eq!(shorten(exact), exact);
        }
        for fraction in [0.1, 1e-9, 123_456.789] {
            assert!(
                (shorten(fraction) / fraction - 1.0).abs() < 1e-7 && shorten(fraction).to_bits().trailing_zeros() >= 29
            );
        }
    }
}
