//! `xrate`, `xincrease` and `xdelta` of Thanos. A window also includes the newest sample before it, so that the change
//! between this sample and the window is counted. A counter that has just appeared is counted from zero.

use super::{RangeFn, Task, TimeCursor};
use crate::exec::column::Column;
use farview_model::Samples;

/// Maximum distance of that sample from the start of the window, in ms.
pub(crate) const X_LOOKBACK: i64 = 3_600_000;

/// Evaluates a function over the windows of a series of floats. Returns the number of samples in all windows.
pub(super) fn evaluate(task: &Task, samples: &Samples, out: &mut Column) -> u64 {
    let times = &samples.timestamps[..];
    let values = &samples.values[..];
    let windows = task.windows;
    let mut before = TimeCursor::default();
    let mut within = TimeCursor::default();
    let mut seen = 0;
    for k in 0..windows.grid.count {
        let end = windows.end(k);
        let start = end.saturating_sub(windows.range);
        let lo = before.advance(times, start);
        let hi = within.advance(times, end);
        let reaches = lo > 0 && task.lookback > 0 && times[lo - 1] >= start.saturating_sub(task.lookback);
        let first = lo - usize::from(reaches);
        if first == hi {
            continue;
        }
        seen += (hi - first) as u64;
        // The first sample of the series is less than one window old.
        let new = task.lookback > 0 && end <= times[0].saturating_add(windows.range);
        // Downsampled data have additional samples where a chunk ends, so their mean distance is less than their resolution.
        let next = samples.windows.partition_point(|window| window.t < times[first]);
        let covering = samples.windows[next..].iter().take_while(|window| window.span.mint <= end);
        let resolution = covering.map(|window| window.resolution).max().unwrap_or(0);
        out.set(k, change(task.function, (start, end), &times[first..hi], &values[first..hi], new, resolution as f64));
    }
    seen
}

fn change(
    function: RangeFn,
    (start, end): (i64, i64),
    times: &[i64],
    values: &[f64],
    new: bool,
    resolution: f64,
) -> f64 {
    let whole = function == RangeFn::XIncrease;
    if whole && new && values.windows(2).all(|pair| pair[0] == pair[1]) {
        return values[0];
    }
    let last = times.len() - 1;
    let spacing = |from: usize| {
        let mean = (times[last] - times[from]) as f64 / (last - from) as f64;
        if mean < resolution { resolution } else { mean }
    };
    let mut first = 0;
    let mut average = spacing(0);
    // A sample too far before the window is ignored. `xincrease` always counts the complete change.
    if !whole && (start - times[0]) as f64 > average {
        if times.len() < 3 {
            return 0.0;
        }
        (first, average) = (1, spacing(1));
    }
    let mut result = values[last] - values[first];
    if function != RangeFn::XDelta {
        let pairs = values[first..].windows(2);
        result += pairs.filter(|pair| pair[1] < pair[0]).map(|pair| pair[0]).sum::<f64>();
    }
    let range = (end - start) as f64;
    // If the samples cover the whole window, the result is scaled to the length of the window.
    if !whole && times[first] <= start && ((end - times[last]) as f64) < average {
        result *= range / (times[last] - times[first]) as f64;
    }
    if function == RangeFn::XRate { result / (range / 1_000.0) } else { result }
}
