//! Samples of one source in columns, with floats and histograms in one order of time.

use crate::precedence::{interrupts, rank};
use farview_model::{CounterResetHint, FloatHistogram, STALE_NAN_BITS, Samples};
use std::sync::Arc;

/// Floats and histograms in one list. The value of a histogram is its count; a stale marker of a histogram becomes one
/// of a float.
#[derive(Debug, Default)]
pub(super) struct Columns {
    /// Only the float columns are used.
    pub(super) samples: Samples,
    /// Empty if there are no histograms, otherwise as long as `samples.timestamps`.
    pub(super) histograms: Vec<Option<Arc<FloatHistogram>>>,
}

/// Returns whether a value is a stale marker.
#[inline]
pub(super) fn is_stale_marker(value: f64) -> bool {
    value.to_bits() == STALE_NAN_BITS
}

impl Columns {
    /// Merges floats and histograms into one list.
    pub(super) fn of_samples(mut samples: Samples) -> Self {
        let histograms = Samples {
            histogram_timestamps: std::mem::take(&mut samples.histogram_timestamps),
            histograms: std::mem::take(&mut samples.histograms),
            histogram_start_timestamps: std::mem::take(&mut samples.histogram_start_timestamps),
            ..Samples::default()
        };
        let floats = Self { samples, histograms: Vec::new() };
        let mut histograms = Self { samples: histograms, histograms: Vec::new() };
        histograms.settle();
        if histograms.len() == 0 {
            return floats;
        }
        let mut all = Self::default();
        all.merge(&[floats, histograms]);
        all
    }

    pub(super) fn len(&self) -> usize {
        self.samples.timestamps.len()
    }

    #[inline]
    pub(super) fn time(&self, at: usize) -> i64 {
        self.samples.timestamps[at]
    }

    #[inline]
    pub(super) fn value(&self, at: usize) -> f64 {
        self.samples.values[at]
    }

    pub(super) fn histogram(&self, at: usize) -> Option<&Arc<FloatHistogram>> {
        self.histograms.get(at)?.as_ref()
    }

    /// Returns the start timestamp of a sample, in ms; 0 if it is unknown.
    pub(super) fn start(&self, at: usize) -> i64 {
        self.samples.start_timestamp(at)
    }

    /// Moves newly decoded histograms behind the floats, which must be earlier.
    pub(super) fn settle(&mut self) {
        let samples = &mut self.samples;
        if !samples.histograms.is_empty() {
            self.histograms.resize(samples.timestamps.len(), None);
            if !samples.histogram_start_timestamps.is_empty() {
                samples.start_timestamps.resize(samples.timestamps.len(), 0);
                samples.start_timestamps.append(&mut samples.histogram_start_timestamps);
            }
            samples.timestamps.append(&mut samples.histogram_timestamps);
            for histogram in samples.histograms.drain(..) {
                let marker = histogram.is_stale();
                samples.values.push(if marker { f64::from_bits(STALE_NAN_BITS) } else { histogram.count });
                self.histograms.push(Some(histogram));
            }
        } else if !self.histograms.is_empty() {
            self.histograms.resize(samples.timestamps.len(), None);
        }
        if !samples.start_timestamps.is_empty() {
            samples.start_timestamps.resize(samples.timestamps.len(), 0);
        }
    }

    /// Appends the sample at index `at` of another list.
    fn push(&mut self, other: &Self, at: usize) {
        self.samples.push_with_start(other.time(at), other.value(at), other.start(at));
        if let Some(histogram) = other.histogram(at) {
            self.histograms.resize(self.len() - 1, None);
            self.histograms.push(Some(Arc::clone(histogram)));
        } else if !self.histograms.is_empty() {
            self.histograms.push(None);
        }
    }

    /// Keeps only the samples whose times `is_wanted` accepts.
    pub(super) fn retain(&mut self, is_wanted: impl Fn(i64) -> bool) {
        let all = std::mem::take(self);
        for at in (0..all.len()).filter(|at| is_wanted(all.time(*at))) {
            self.push(&all, at);
            if at > 0 && !is_wanted(all.time(at - 1)) {
                self.forget_reset(self.len() - 1);
            }
        }
    }

    /// Merges lists by time and appends the result. Of several samples with the same timestamp, the one with the greatest
    /// [`rank`] is used. A stale marker that [interrupts](interrupts) the samples of another list is left out.
    pub(super) fn merge(&mut self, lists: &[Self]) {
        let mut order: Vec<(i64, usize, usize)> = Vec::with_capacity(lists.iter().map(Self::len).sum());
        for (list, columns) in lists.iter().enumerate() {
            order.extend((0..columns.len()).map(|at| (columns.time(at), list, at)));
        }
        // Sorting is fast, because each list is sorted. Samples with the same timestamp keep the order of their lists.
        order.sort_by_key(|(t, ..)| *t);
        let value = |&(_, list, at): &(i64, usize, usize)| lists[list].value(at);
        let rank = |sample: &(i64, usize, usize)| rank(value(sample), lists[sample.1].histogram(sample.2).is_some());
        order.dedup_by(|next, kept| {
            if next.0 == kept.0 && rank(next) > rank(kept) {
                *kept = *next;
            }
            next.0 == kept.0
        });
        let is_needless = |four: &[(i64, usize, usize); 4]| {
            four[1].1 != four[2].1 && four[3].1 != four[2].1 && interrupts(four.map(|one| (one.0, value(&one))))
        };
        let needless: Vec<i64> = order.array_windows().filter(|four| is_needless(four)).map(|four| four[2].0).collect();
        order.retain(|(t, ..)| needless.binary_search(t).is_err());
        let mut before = None;
        for (_, list, at) in order {
            self.push(&lists[list], at);
            if before.is_some_and(|before| before != list) {
                self.forget_reset(self.len() - 1);
            }
            before = Some(list);
        }
    }

    /// Removes the counter reset hint of a histogram, because it refers to a sample that does not precede it here.
    fn forget_reset(&mut self, at: usize) {
        if let Some(Some(histogram)) = self.histograms.get_mut(at) {
            *histogram = without_hint(histogram);
        }
    }

    /// Appends the samples in `range` to `out`, including their counter reset hints.
    pub(super) fn copy(&self, range: std::ops::Range<usize>, out: &mut Samples) {
        if self.histograms.is_empty() {
            let len = out.timestamps.len();
            out.timestamps.extend_from_slice(&self.samples.timestamps[range.clone()]);
            out.values.extend_from_slice(&self.samples.values[range.clone()]);
            if let Some(starts) = self.samples.start_timestamps.get(range).filter(|starts| !starts.is_empty()) {
                out.start_timestamps.resize(len, 0);
                out.start_timestamps.extend_from_slice(starts);
            } else if !out.start_timestamps.is_empty() {
                out.start_timestamps.resize(out.timestamps.len(), 0);
            }
            return;
        }
        for at in range {
            match self.histogram(at) {
                Some(histogram) => out.push_histogram_with_start(self.time(at), Arc::clone(histogram), self.start(at)),
                None => out.push_with_start(self.time(at), self.value(at), self.start(at)),
            }
        }
    }
}

/// Returns the histogram without a counter reset hint, so that PromQL compares it with the previous sample.
pub(super) fn without_hint(histogram: &Arc<FloatHistogram>) -> Arc<FloatHistogram> {
    match histogram.counter_reset_hint {
        CounterResetHint::Unknown | CounterResetHint::Gauge => Arc::clone(histogram),
        CounterResetHint::Reset | CounterResetHint::NotReset => Arc::new(FloatHistogram {
            counter_reset_hint: CounterResetHint::Unknown,
            ..FloatHistogram::clone(histogram)
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #[test]
        fn the_greatest_value_with_a_timestamp_provides_the_sample(
            parts in prop::collection::vec((0i64..60, prop::collection::vec(1i64..5, 1..20), prop::bool::ANY), 1..8),
        ) {
            let mut lists = Vec::new();
            let mut expected = BTreeMap::new();
            for (number, (mut t, distances, has_starts)) in parts.into_iter().enumerate() {
                let mut samples = Samples::default();
                for distance in distances {
                    t += distance;
                    // Each list has its own value, which shows from which list a sample comes.
                    let sample = (number as f64, if has_starts { number as i64 + 1 } else { 0 });
                    samples.push_with_start(t, sample.0, sample.1);
                    expected.insert(t, sample);
                }
                lists.push(Columns::of_samples(samples));
            }
            let mut merged = Columns::default();
            merged.merge(&lists);
            let found = (0..merged.len()).map(|at| (merged.time(at), (merged.value(at), merged.start(at))));
            prop_assert_eq!(found.collect::<Vec<_>>(), expected.into_iter().collect::<Vec<_>>());
        }
    }
}
