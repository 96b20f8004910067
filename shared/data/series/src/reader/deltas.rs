//! Restores the form of [deltas](farview_model::deltas) in downsampled data, whose counter has only running totals.

use crate::counter::CounterValue;
use crate::{AggrChunk, ChunkData};
use farview_model::{Samples, TimeRange, deltas};
use std::sync::Arc;

/// Returns whether a chunk begins with a delta. A downsampled counter has the first raw value.
pub(super) fn begins_with_one(chunk: &AggrChunk) -> bool {
    let counter = match &chunk.data {
        ChunkData::Raw(raw) => return raw.first_xor_value().is_some_and(deltas::is_reset),
        ChunkData::Aggregated(parts) => parts.counter.as_ref(),
    };
    counter.is_some_and(|counter| match counter.first_xor_value() {
        Some(value) => deltas::is_reset(value),
        // A chunk of histograms ends at each reset.
        None => {
            let mut samples = Samples::default();
            chunk.mint == chunk.maxt
                && counter.decode_counter(TimeRange::ALL, &mut samples).is_ok()
                && samples.histograms.first().is_some_and(CounterValue::precedes_delta)
        }
    })
}

/// Returns whether a downsampled chunk ends between a reset and its delta, as it does if that has the first millisecond of a block.
fn ends_with_reset(chunk: &AggrChunk) -> bool {
    let ChunkData::Aggregated(parts) = &chunk.data else { return false };
    let mut samples = Samples::default();
    parts.counter.as_ref().is_some_and(|counter| counter.decode_counter(TimeRange::ALL, &mut samples).is_ok())
        && (samples.values.last().is_some_and(CounterValue::precedes_delta)
            || samples.histograms.last().is_some_and(CounterValue::precedes_delta))
}

/// Gives raw deltas the form in which they are downsampled, so that both can be read as one counter.
pub(super) fn join(raw: &mut Samples) {
    if let Some(floats) = deltas::joined(&raw.timestamps, &raw.values) {
        (raw.timestamps, raw.values) = floats;
        raw.start_timestamps.clear();
    }
    if let Some(histograms) = deltas::joined(&raw.histogram_timestamps, &raw.histograms) {
        (raw.histogram_timestamps, raw.histograms) = histograms;
        raw.histogram_start_timestamps.clear();
    }
}

/// Returns the times at which downsampled deltas end and an ordinary counter follows. Its first value is no growth. A store sends such a
/// series if it has only the growth for the earlier time.
fn ends(chunks: &[AggrChunk]) -> Vec<i64> {
    let is_end = |[one, next]: &&[AggrChunk; 2]| {
        one.is_downsampled()
            && one.maxt < next.mint
            && begins_with_one(one)
            && !begins_with_one(next)
            && !ends_with_reset(one)
    };
    chunks.array_windows().filter(is_end).map(|[one, _]| one.maxt).collect()
}

/// Appends the growth of the `totals` of `chunks` within `range` to `out`, as deltas.
pub(super) fn of_totals(chunks: &[AggrChunk], totals: &Samples, range: TimeRange, out: &mut Samples) {
    let ends = ends(chunks);
    let counts = |[before, t]: [i64; 2]| range.contains(t) && !ends.iter().any(|end| (before..t).contains(end));
    each(&totals.timestamps, &totals.values, counts, &deltas::RESET, |t, value| out.push(t, value));
    if let Some(first) = totals.histograms.first() {
        let reset = deltas::reset_before(first);
        let push = |t, value| out.push_histogram(t, value);
        each(&totals.histogram_timestamps, &totals.histograms, counts, &Arc::new(reset), push);
    }
    let windows = totals.windows.iter();
    out.windows.extend(windows.filter(|window| window.t >= range.mint && window.span.mint <= range.maxt));
}

fn each<V: CounterValue>(
    times: &[i64],
    totals: &[V],
    counts: impl Fn([i64; 2]) -> bool,
    reset: &V,
    mut push: impl FnMut(i64, V),
) {
    let mut last = i64::MIN;
    for (&[earlier, t], [before, total]) in times.array_windows().zip(totals.array_windows()) {
        if !counts([earlier, t]) || before.is_missing() || total.is_missing() {
            continue;
        }
        if last < t - 1 {
            push(t - 1, reset.clone());
        }
        push(t, if total.is_reset(before) { total.clone() } else { total.minus(before) });
        last = t;
    }
}
