//! Detects counter resets between two histograms.

use super::accumulate::PlainSum;
use super::bounds::upper_bound;
use super::custom;
use super::sparse::Sparse;
use super::{CounterResetHint, FloatHistogram};

impl FloatHistogram {
    /// Returns whether the counters were reset after `previous`: the hint reports it, or a value that can only increase has decreased. If
    /// the histograms cannot be compared, this counts as a reset.
    pub fn detect_reset(&self, previous: &Self) -> bool {
        match self.counter_reset_hint {
            CounterResetHint::Reset => return true,
            CounterResetHint::NotReset => return false,
            CounterResetHint::Unknown | CounterResetHint::Gauge => {}
        }
        if self.count < previous.count || self.uses_custom_buckets() != previous.uses_custom_buckets() {
            return true;
        }
        if self.uses_custom_buckets() { self.custom_reset(previous) } else { self.exponential_reset(previous) }
    }

    fn exponential_reset(&self, previous: &Self) -> bool {
        // Neither of these happens without a restart: the resolution can only decrease, and the zero bucket can only grow.
        if self.schema > previous.schema || self.zero_threshold < previous.zero_threshold {
            return true;
        }
        let (previous_zero, threshold) = previous.zero_count_within(self.zero_threshold);
        if threshold != self.zero_threshold || self.zero_count < previous_zero {
            return true;
        }
        // Both have the same zero bucket and the same resolution, as the chunks of a series usually do.
        if (self.schema, threshold) == (previous.schema, previous.zero_threshold)
            && self.begins_after(threshold)
            && previous.begins_after(threshold)
        {
            return has_decrease(self.positive_indexed(), previous.positive_indexed())
                || has_decrease(self.negative_indexed(), previous.negative_indexed());
        }
        let mut before = PlainSum::new(previous);
        before.drop_within(threshold);
        before.reduce_to(self.schema);
        let outside = |bucket: &(i32, f64)| upper_bound(bucket.0, self.schema, &[]) > threshold;
        has_decrease(self.positive_indexed().filter(outside), before.positive())
            || has_decrease(self.negative_indexed().filter(outside), before.negative())
    }

    fn custom_reset(&self, previous: &Self) -> bool {
        let own = self.custom_bounds();
        let other = previous.custom_bounds();
        if custom::same_bounds(own, other) {
            return has_decrease(self.positive_indexed(), previous.positive_indexed());
        }
        let shared = custom::shared_bounds(own, other);
        let on_shared = |histogram: &Self, bounds: &[f64]| {
            Sparse::<f64>::collect(
                histogram.positive_indexed().map(|(index, count)| (custom::index_in(&shared, index, bounds), count)),
            )
        };
        let now = on_shared(self, own);
        let before = on_shared(previous, other);
        has_decrease(now.iter(), before.iter())
    }
}

/// Returns whether the count of a bucket in `before` is lower in `now`. Buckets that are missing in `now` must have been empty.
fn has_decrease(now: impl Iterator<Item = (i32, f64)>, before: impl Iterator<Item = (i32, f64)>) -> bool {
    let mut now = now.peekable();
    for (index, count) in before {
        while now.next_if(|(have, _)| *have < index).is_some() {}
        let less = match now.peek() {
            Some((have, now_count)) if *have == index => *now_count < count,
            _ => count != 0.0,
        };
        if less {
            return true;
        }
    }
    false
}
