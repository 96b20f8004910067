//! Totals of counters from downsampled data (`ApplyCounterResetsSeriesIterator` in Thanos' `pkg/compact/downsample`).

pub use farview_model::counter::CounterValue;
use farview_model::{FloatHistogram, Samples, TimeRange};
use farview_tsdb::{Chunk, ChunkError};
use std::sync::Arc;

/// Appends the samples of a downsampled counter to `out`.
pub(crate) fn decode_totals(counter: &Chunk, out: &mut Samples) -> Result<(), ChunkError> {
    let begin = out.values.len();
    counter.decode_counter(TimeRange::ALL, out)?;
    // Some blocks have a total of 0 in the windows before the first number, which would look like a reset.
    if let [first, rest @ ..] = &mut out.values[begin..]
        && first.is_nan()
    {
        rest.iter_mut().take_while(|total| **total == 0.0).for_each(|total| *total = f64::NAN);
    }
    Ok(())
}

/// Continues the total of a counter across chunks. Counter resets are added in, so that the total never decreases.
///
/// The last two samples of a counter chunk have the same timestamp. The second one is the last raw value, which is
/// needed to detect a reset between two chunks. NaN values and stale markers are skipped.
#[derive(Debug, Clone)]
pub struct CounterTotal<V = f64> {
    /// Difference between the total and the values that are read; `None` if there is none.
    offset: Option<V>,
    last: Option<(i64, V)>,
    /// Whether a chunk ended with NaN instead of its last raw value. A lower value after it does not prove a reset.
    lacks_raw_value: bool,
}

impl<V> Default for CounterTotal<V> {
    fn default() -> Self {
        Self { offset: None, last: None, lacks_raw_value: false }
    }
}

impl<V: CounterValue> CounterTotal<V> {
    /// Adds a sample. Returns the total at its timestamp, or `None` if the sample only sets the value from which the
    /// total continues.
    #[inline(always)]
    pub fn add(&mut self, t: i64, value: V) -> Option<V> {
        if value.is_missing() {
            self.lacks_raw_value |= self.last.as_ref().is_some_and(|(last_t, _)| t == *last_t);
            return None;
        }
        match &self.last {
            Some((last_t, _)) if t < *last_t => return None,
            Some((last_t, last)) if t == *last_t => {
                if value.count() != last.count() {
                    self.offset = Some(self.total(last).minus(&value));
                }
                self.last = Some((t, value));
                return None;
            }
            Some((_, last)) if value.is_reset(last) => {
                let total = self.total(last);
                self.offset = Some(if self.lacks_raw_value { total.minus(&value) } else { total });
            }
            _ => {}
        }
        self.lacks_raw_value = false;
        let total = self.total(&value);
        self.last = Some((t, value));
        Some(total)
    }

    fn total(&self, value: &V) -> V {
        self.offset.as_ref().map_or_else(|| value.clone(), |offset| value.plus(offset))
    }

    /// Returns the last value that was read, without adjustment for resets.
    pub fn last(&self) -> Option<V> {
        self.last.as_ref().map(|(_, value)| value.clone())
    }
}

impl CounterTotal<f64> {
    /// Adds the floats of the next chunk and appends the totals in `range` to `out`.
    pub fn add_chunk(&mut self, samples: Samples, range: TimeRange, out: &mut Samples) {
        for (t, value) in samples.timestamps.into_iter().zip(samples.values) {
            if let Some(total) = self.add(t, value).filter(|_| range.contains(t)) {
                out.push(t, total);
            }
        }
    }
}

impl CounterTotal<Arc<FloatHistogram>> {
    /// Adds the histograms of the next chunk and appends the totals in `range` to `out`.
    pub fn add_histograms(&mut self, samples: &Samples, range: TimeRange, out: &mut Samples) {
        for (t, histogram) in samples.histogram_timestamps.iter().zip(&samples.histograms) {
            if let Some(total) = self.add(*t, Arc::clone(histogram)).filter(|_| range.contains(*t)) {
                out.push_histogram(*t, total);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_repeated_last_value_reveals_a_reset_between_chunks() {
        let chunk = |pairs: &[(i64, f64)]| {
            let (timestamps, values) = pairs.iter().copied().unzip();
            Samples { timestamps, values, ..Samples::default() }
        };
        let mut total = CounterTotal::default();
        let mut out = Samples::default();
        // The total of the chunk is 20 and its last raw value 5, so the chunk contains a reset.
        total.add_chunk(chunk(&[(10, 15.0), (20, 20.0), (20, 5.0)]), TimeRange::ALL, &mut out);
        total.add_chunk(chunk(&[(30, 8.0), (40, f64::NAN), (50, 2.0)]), TimeRange::ALL, &mut out);
        assert_eq!(out.timestamps, [10, 20, 30, 50]);
        assert_eq!(out.values, [15.0, 20.0, 23.0, 25.0]);
    }
}
