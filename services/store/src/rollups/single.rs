//! Turns the totals of a single series back into that series, after its blocks have expired.
//!
//! A series without detail labels, such as the result of a recording rule, is alone in its group. Its columns are then data with a resolution
//! of 5 minutes, from which any expression can be evaluated. They do not have the number of samples.

use farview_model::rollup::{COLUMN_LABEL, Column, WINDOW, carried_at, gap_at};
use farview_model::{Aggregate, CounterResetHint, METRIC_NAME, MatchOp, Matcher};
use farview_model::{Samples, TimeRange, counter::CounterValue, deltas};
use farview_series::downsample::downsample_raw;
use farview_series::{AggrChunk, ChunkSeries};
use farview_storeapi::SelectRequest;
use farview_tsdb::ChunkError;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Returns the columns that answer a request. Growth is added up. For other values of the same time, the second column wins.
fn columns(request: &SelectRequest) -> [Column; 2] {
    let has = |aggregate| request.aggregates.contains(&aggregate);
    if has(Aggregate::Counter) {
        [Column::Growth, Column::Gap]
    } else if has(Aggregate::Min) {
        [Column::Sum, Column::Min]
    } else if has(Aggregate::Max) {
        [Column::Sum, Column::Max]
    } else {
        [Column::Sum; 2]
    }
}

/// Returns whether single series can answer a request.
pub(super) fn can_answer(request: &SelectRequest) -> bool {
    request.hints.as_ref().is_none_or(|hints| !["sum_over_time", "count_over_time"].contains(&hints.func.as_str()))
}

/// Returns the matcher for the columns that answer a request.
pub(super) fn column_matcher(request: &SelectRequest) -> Option<Matcher> {
    Matcher::new(MatchOp::Regex, COLUMN_LABEL, columns(request).map(Column::name).join("|")).ok()
}

/// Returns a matcher for the metrics that do not have these columns, if there are any.
pub(super) fn metrics_without_columns(request: &SelectRequest) -> Option<Matcher> {
    let buckets = Matcher::new(MatchOp::Regex, METRIC_NAME, ".*_bucket").ok();
    buckets.filter(|_| columns(request)[0] == Column::Sum)
}

/// Returns the downsampled chunks for the columns of one series.
pub(crate) fn chunks(all: &[ChunkSeries], request: &SelectRequest) -> Result<Vec<AggrChunk>, ChunkError> {
    let wanted = columns(request);
    let range = request.hints.as_ref().map_or(0, |hints| hints.range);
    let mut floats = BTreeMap::new();
    let mut histograms = BTreeMap::new();
    for column in wanted.into_iter().skip(usize::from(wanted[0] == wanted[1])) {
        for series in all.iter().filter(|series| Column::of(&series.labels) == Some(column)) {
            let mut samples = Samples::default();
            for raw in series.chunks.iter().filter_map(AggrChunk::raw) {
                raw.decode(TimeRange::ALL, &mut samples)?;
            }
            add(&mut floats, column, range, samples.timestamps.into_iter().zip(samples.values));
            add(&mut histograms, column, range, samples.histogram_timestamps.into_iter().zip(samples.histograms));
        }
    }
    // A window of a roll-up includes its end, and a downsampled one ends a millisecond earlier. Growths have the form of deltas.
    let is_growth = wanted[0] == Column::Growth;
    let mut samples = Samples::default();
    for (end, value) in floats {
        if is_growth {
            samples.push(end - 2, deltas::RESET);
        }
        samples.push(end - 1, value);
    }
    for (end, mut value) in histograms {
        if is_growth {
            samples.push_histogram(end - 2, Arc::new(deltas::reset_before(&value)));
            Arc::make_mut(&mut value).counter_reset_hint = CounterResetHint::Unknown;
        }
        samples.push_histogram(end - 1, value);
    }
    downsample_raw(&samples, WINDOW)
}

/// Adds the samples of a column to the values of windows. A gap counts only if it fits into the `range` of the function.
fn add<V: CounterValue>(
    windows: &mut BTreeMap<i64, V>,
    column: Column,
    range: i64,
    samples: impl Iterator<Item = (i64, V)>,
) {
    for (t, value) in samples {
        let (from, end) = gap_at(carried_at(t).unwrap_or(t));
        match windows.get(&end).filter(|_| matches!(column, Column::Growth | Column::Gap)) {
            _ if end - from > range => {}
            Some(known) => _ = windows.insert(end, known.plus(&value)),
            None => _ = windows.insert(end, value),
        }
    }
}
