//! Finds the raw values of a downsampled counter on both sides of a deleted time.
//!
//! A window stores the total of the counter, with all resets added in. A wrong sample therefore stays in the totals after it has been deleted.
//! But a chunk begins and ends with a raw value, and readers compute the growth between two chunks from these.
//!
//! For example, a counter at 1,000 has one sample of a billion. Each later total is a billion too high. After its deletion, the first part ends
//! with 1,000, and the second one begins with the minimum of its first window.
//!
//! The invariant: the growth across a deleted time depends only on the remaining samples. For histograms and around resets, it is an estimate.

use crate::chunk_series::Aggregated;
use crate::counter::CounterValue;
use farview_model::{FloatHistogram, Samples, TimeRange, TimeSet};
use farview_tsdb::{Chunk, ChunkError};
use std::sync::Arc;

/// The share of a total below which a difference is due to rounding.
const ROUNDING: f64 = 1e-12;
/// The share of a raw value up to which the rounding of totals does not matter.
const MAX_ERROR: f64 = 1e-4;

/// The raw values of a window.
pub(super) struct Edges<V> {
    pub(super) first: V,
    pub(super) last: V,
    /// The total at its end, if the counter begins with `first`.
    pub(super) total: V,
}

fn decode(chunk: Option<&Chunk>, until: i64) -> Result<Samples, ChunkError> {
    let mut samples = Samples::default();
    chunk.iter().try_for_each(|chunk| chunk.decode_counter(TimeRange::new(i64::MIN, until), &mut samples))?;
    Ok(samples)
}

/// Returns the last raw value of a window with these extremes. `previous` is the one before it, and `growth` counts from there.
fn last_of_window((min, max): (f64, f64), previous: f64, growth: f64, tolerance: f64) -> f64 {
    let has_dropped = min < previous - tolerance;
    // After one reset, this is the last raw value.
    let excess = growth - (max - previous);
    let begins_with_reset = has_dropped && (growth - max).abs() <= tolerance;
    let has_reset = has_dropped || excess > tolerance && excess >= min - tolerance;
    if begins_with_reset || !has_reset {
        return max;
    }
    if previous > max { growth - max } else { excess }.max(min).min(max)
}

/// Returns the edges of the first window after a deleted time, if the chunk has the extremes. `t` is its time. The deleted samples may be
/// wrong in any way, so only the next window tells whether this one has a reset.
pub(super) fn after_deletion(all: &Aggregated, t: i64) -> Result<Option<Edges<f64>>, ChunkError> {
    let totals = decode(all.counter.as_ref(), i64::MAX)?;
    let lowest = decode(all.min.as_ref(), i64::MAX)?;
    let highest = decode(all.max.as_ref(), i64::MAX)?;
    let at = lowest.timestamps.binary_search(&t).ok().filter(|_| lowest.timestamps == highest.timestamps);
    let own = totals.timestamps.partition_point(|time| *time < t);
    let Some((at, total)) = at.zip(totals.values.get(own)) else { return Ok(None) };
    let min = lowest.values[at];
    let max = highest.values[at];
    let tolerance = total.abs() * ROUNDING;
    // After the last window, the counter has its last raw value.
    let last = totals.values.get(own + 1).and_then(|next| match highest.values.get(at + 1) {
        Some(next_max) => Some(next_max - (next - total)).filter(|last| *last <= lowest.values[at + 1] + tolerance),
        None => Some(*next),
    });
    // After a reset, the maximum stands for the first value.
    Ok(Some(match last.filter(|last| (min - tolerance..max - tolerance).contains(last)) {
        Some(last) => Edges { first: max, last, total: max + last },
        None => Edges { first: min, last: max, total: max },
    }))
}

/// Returns the last raw value of the window at the time `t`, if the chunk has the extremes.
pub(super) fn last_value(all: &Aggregated, t: i64) -> Result<Option<f64>, ChunkError> {
    let totals = decode(all.counter.as_ref(), t)?;
    let lowest = decode(all.min.as_ref(), t)?;
    let highest = decode(all.max.as_ref(), t)?;
    let Some(&first) = totals.values.first().filter(|_| lowest.timestamps.last() == Some(&t)) else { return Ok(None) };
    let mut last = first;
    let mut previous_total = first;
    for (time, (min, max)) in lowest.timestamps.iter().zip(lowest.values.iter().zip(&highest.values)) {
        let Some(&total) = totals.values.get(totals.timestamps.partition_point(|other| other < time)) else { break };
        last = last_of_window((*min, *max), last, total - previous_total, total.abs() * ROUNDING);
        previous_total = total;
    }
    Ok((lowest.timestamps == highest.timestamps && last.is_finite()).then_some(last))
}

/// Returns the counter of the windows in `kept`, computed from their extremes, if a deleted total has left too few digits for their growth. It
/// begins with the first raw value at the time `start`, and ends with the last one.
pub(super) fn rebuilt(all: &Aggregated, kept: TimeRange, start: i64) -> Result<Option<Samples>, ChunkError> {
    let totals = decode(all.counter.as_ref(), i64::MAX)?;
    let lowest = decode(all.min.as_ref(), kept.maxt)?;
    let highest = decode(all.max.as_ref(), kept.maxt)?;
    let first = lowest.timestamps.partition_point(|t| *t < kept.mint);
    let Some(&min) = lowest.values.get(first).filter(|_| lowest.timestamps == highest.timestamps) else {
        return Ok(None);
    };
    let max = highest.values[first];
    let before = &totals.values[..totals.timestamps.partition_point(|t| *t < kept.mint)];
    let mut earlier = before.iter().chain(&lowest.values[..first]).chain(&highest.values[..first]);
    // A negative sample lets a total fall, which a coarser resolution takes for a further reset.
    if earlier.all(|value| value.is_nan() || (0.0..max.max(1.0) * MAX_ERROR).contains(&(value * ROUNDING))) {
        return Ok(None);
    }
    let mut counter = Samples::default();
    // If the next window continues from the minimum, this one has a reset, and its maximum stands for the first value.
    let has_reset = min < max / 2.0 && lowest.values.get(first + 1).is_some_and(|next| (min..max).contains(next));
    let mut raw = if has_reset { max } else { min };
    let mut total = raw;
    counter.push(start, raw);
    for (t, (min, max)) in lowest.timestamps.iter().zip(lowest.values.iter().zip(&highest.values)).skip(first) {
        // After a reset within a window, its minimum stands for the last value. The next window has the rest of the growth.
        let (growth, last) = match () {
            () if *min >= raw => (max - raw, *max),
            () if *max >= raw => (max - raw + min, *min),
            () => (*max, *max),
        };
        total += growth;
        raw = last;
        counter.push(*t, total);
    }
    counter.push(lowest.timestamps[lowest.timestamps.len() - 1], raw);
    Ok(Some(counter))
}

/// Returns whether a counter of histograms may have been reset in the `deleted` windows. Otherwise its totals can stay as they are.
pub(super) fn hides_reset(all: &Aggregated, deleted: &TimeSet) -> Result<bool, ChunkError> {
    let totals = decode(all.counter.as_ref(), i64::MAX)?;
    let Some(mut previous) = totals.histograms.first().map(|total| total.count) else { return Ok(false) };
    let sums = decode(all.sum.as_ref(), i64::MAX)?;
    let counts = decode(all.count.as_ref(), i64::MAX)?;
    // The least and the most that resets have added up to the last remaining window.
    let mut added = (0.0, 0.0);
    let mut is_after_deletion = false;
    for ((time, sum), count) in sums.histogram_timestamps.iter().zip(&sums.histograms).zip(&counts.values) {
        let at = totals.histogram_timestamps.partition_point(|other| other < time);
        let Some(total) = totals.histograms.get(at).map(|total| total.count) else { break };
        let average = sum.count / count;
        let least = std::mem::replace(&mut previous, total) - average - total * ROUNDING;
        let most = total - average;
        // If the last deleted sample is too low, the way back to the right value looks like growth within this window.
        let has_grown = least > added.1 || most > added.1 + average / 2.0;
        if deleted.contains(*time) {
            is_after_deletion = true;
        } else if std::mem::take(&mut is_after_deletion) && has_grown {
            return Ok(true);
        } else {
            added = (least, most);
        }
    }
    // The next chunk begins with a raw value.
    Ok(is_after_deletion && added.0 > 0.0)
}

/// Returns the edges of the window at the time `t`, if the chunk has the sums. Histograms have no extremes. The average stands for both raw
/// values, so that a reader sees no false reset.
pub(super) fn of_histograms(all: &Aggregated, t: i64) -> Result<Option<Edges<Arc<FloatHistogram>>>, ChunkError> {
    let sums = decode(all.sum.as_ref(), t)?;
    let counts = decode(all.count.as_ref(), t)?;
    let Some((sum, count)) = sums.histograms.last().zip(counts.values.last()) else { return Ok(None) };
    let average = sum.times(1.0 / count);
    Ok(Some(Edges { first: Arc::clone(&average), last: Arc::clone(&average), total: average }))
}
