//! The totals of one group.

use crate::input::InputChunk;
use crate::join::Joiner;
use crate::twins::Twins;
use farview_block::rollups::with_margin;
use farview_model::counter::CounterValue;
use farview_model::rollup::windows::{Growth, Growths, Points};
use farview_model::rollup::{Column, WINDOW, buckets_of, time_of_carried, time_of_gap, window_of};
use farview_model::{CounterResetHint, FloatHistogram, Samples, TimeRange, is_stale_nan};
use farview_series::{AggrChunk, DedupFunc, SeriesReader};
use farview_tsdb::ChunkError;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

type Histogram = Arc<FloatHistogram>;

/// Estimated memory of a histogram, in bytes.
const HISTOGRAM_BYTES: usize = 600;
/// Estimated memory of a float in a map, in bytes.
const ENTRY_BYTES: usize = 40;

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
    growths: Twins<(Growths<f64>, Growths<Histogram>)>,
}

/// The columns of a group.
#[derive(Debug)]
pub(super) struct Totals {
    range: TimeRange,
    /// The columns with a value for each window, in the order of [`Column::ALL`].
    floats: [Track<f64>; 5],
    histograms: BTreeMap<(Column, &'static str), Track<Histogram>>,
    /// The columns with a value for each gap, by timestamp.
    float_gaps: BTreeMap<Column, BTreeMap<i64, f64>>,
    histogram_gaps: BTreeMap<&'static str, BTreeMap<i64, Histogram>>,
}

fn combine(column: Column, a: f64, b: f64) -> f64 {
    match column {
        Column::Min => a.min(b),
        Column::Max => a.max(b),
        _ => a + b,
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
        Self {
            range,
            floats: Default::default(),
            histograms: BTreeMap::new(),
            float_gaps: BTreeMap::new(),
            histogram_gaps: BTreeMap::new(),
        }
    }

    /// Returns the approximate memory, in bytes. It never decreases.
    pub(super) fn size(&self) -> usize {
        let floats = self.floats.iter().map(|track| track.values.capacity() * size_of::<Option<f64>>());
        let float_gaps = self.float_gaps.values().map(|gaps| gaps.len() * ENTRY_BYTES);
        let histograms = self.histograms.values().map(|track| track.values.len());
        let histograms: usize = histograms.chain(self.histogram_gaps.values().map(BTreeMap::len)).sum();
        floats.chain(float_gaps).sum::<usize>() + histograms * HISTOGRAM_BYTES
    }

    #[inline]
    fn add_float(&mut self, column: Column, end: i64, value: f64) {
        match self.floats.get_mut(column as usize) {
            _ if !self.range.contains(end) => {}
            Some(track) => track.add(end, value, |a, b| combine(column, *a, *b)),
            None => *self.float_gaps.entry(column).or_default().entry(end).or_default() += value,
        }
    }

    fn add_histogram(&mut self, column: Column, end: i64, value: Histogram) {
        match column {
            _ if !self.range.contains(end) => {}
            Column::Gap => {
                let entry = self.histogram_gaps.entry(buckets_of(&value)).or_default().entry(end);
                entry.and_modify(|known| *known = CounterValue::plus(known, &value)).or_insert(value);
            }
            _ => self.histograms.entry((column, buckets_of(&value))).or_default().add(end, value, CounterValue::plus),
        }
    }

    /// Adds a series of `metric`.
    pub(super) fn add(
        &mut self,
        metric: &str,
        pieces: &[InputChunk],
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
        let (floats, histograms) = growths.result(pieces, || {
            read("rate", opened.insert(joiner.open(pieces)?), samples)?;
            let floats = Points::floats(samples).growths(range);
            let histograms = Points::histograms(samples).growths(range);
            let size = (floats.windows.capacity() + floats.gaps.capacity()) * size_of::<Growth<f64>>()
                + (histograms.windows.len() + histograms.gaps.len()) * HISTOGRAM_BYTES;
            Ok::<_, ChunkError>(((floats, histograms), size))
        })?;
        self.add_growths(floats, Self::add_float);
        self.add_growths(histograms, Self::add_histogram);
        if !Column::Sum.exists_for(metric) {
            return Ok(());
        }
        let is_read = opened.is_some();
        let chunks = opened.map_or_else(|| joiner.open(pieces), Ok)?;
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

    fn add_growths<V: Clone>(&mut self, growths: &Growths<V>, add: impl Fn(&mut Self, Column, i64, V)) {
        for one in &growths.windows {
            add(self, Column::Growth, window_of(one.to), one.amount.clone());
        }
        for one in &growths.carried {
            add(self, Column::Gap, time_of_carried(one.to), one.amount.clone());
        }
        for gap in &growths.gaps {
            add(self, Column::Gap, time_of_gap(gap.from, gap.to), gap.amount.clone());
        }
        if let Some(start) = &growths.start {
            self.add_float(Column::Start, time_of_gap(start.from, start.to), shorten(start.amount));
        }
    }

    /// Adds the minimum and the maximum of raw samples in each window.
    fn add_extremes(&mut self, mut times: &[i64], mut values: &[f64]) {
        while let Some(end) = times.first().copied().map(window_of) {
            let count = times.iter().take_while(|t| **t <= end).count();
            let mut min = f64::INFINITY;
            let mut max = f64::NEG_INFINITY;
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
            let rounded = |(t, value)| (t, if column == Column::Growth { shorten(value) } else { value });
            (column, "", float_samples(track.points().map(rounded)))
        });
        let float_gaps = self.float_gaps.into_iter().map(|(column, gaps)| (column, "", float_samples(gaps)));
        let histograms = self.histograms.into_iter();
        let histograms =
            histograms.map(|((column, buckets), track)| (column, buckets, histogram_samples(track.points())));
        let histogram_gaps =
            self.histogram_gaps.into_iter().map(|(buckets, gaps)| (Column::Gap, buckets, histogram_samples(gaps)));
        floats.chain(float_gaps).chain(histograms).chain(histogram_gaps).filter(|(.., samples)| !samples.is_empty())
    }
}

fn float_samples(points: impl IntoIterator<Item = (i64, f64)>) -> Samples {
    let (timestamps, values) = points.into_iter().unzip();
    Samples { timestamps, values, ..Samples::default() }
}

fn histogram_samples(points: impl IntoIterator<Item = (i64, Histogram)>) -> Samples {
    // A chunk of counters would end at each decrease.
    let gauge = |value| FloatHistogram { counter_reset_hint: CounterResetHint::Gauge, ..Arc::unwrap_or_clone(value) };
    let (histogram_timestamps, histograms) =
        points.into_iter().map(|(t, value)| (t, Arc::new(gauge(value).compacted()))).unzip();
    Samples { histogram_timestamps, histograms, ..Samples::default() }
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
