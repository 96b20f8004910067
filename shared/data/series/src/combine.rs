//! Combines the samples of several sources into one series. Sources are replicas, resolutions, and copies of either.
//!
//! The sources have a fixed order ([`order`]). The first one is used as it is, its gaps are filled from the second, and
//! so on ([`fill`]). Values are not changed, with one exception: a counter does not decrease where the source changes
//! ([`steps`]). The result for a point in time therefore does not depend on the range or step of the query.
//!
//! Downsampled data are combined with the result window by window ([`windows`]).
//!
//! For example, the replica `a` restarts from 12:00 to 12:02. The result has the samples of `b` for these two minutes, and those of `a` for all
//! other times.
//!
//! The invariant: the result has each scrape once, if any source has it. The sources of pushed series may be copies or shares instead of
//! replicas, so [`receivers`], [`copies`] and [`shares`] unite these first.

pub(crate) mod boundaries;
mod columns;
mod copies;
mod few_samples;
pub(crate) mod fill;
pub(crate) mod lane;
pub(crate) mod list;
mod nearby;
pub(crate) mod order;
mod other_scrapes;
mod pairs;
mod patch;
mod receivers;
mod schedule;
mod shares;
mod steps;
mod stored;
mod unknown;
pub(crate) mod windows;

use crate::{AggrChunk, ChunkData};
use columns::Columns;
use farview_model::{Samples, TimeRange};
use farview_tsdb::{Chunk, ChunkError, MAX_SAMPLES};
use lane::{Lane, UNKNOWN_INTERVAL};
use list::List;
use smallvec::SmallVec;
use std::ops::Range;

pub use stored::{Combined, combine_replicas, combine_shares, has_shares, merge_overlaps};

/// Combines decoded samples, given as one list per source with the preferred source first. Appends the samples in
/// `range` to `out`. If `counter` is set, a change of the source must not look like a counter reset.
pub fn combine(sources: Vec<Samples>, range: TimeRange, counter: bool, out: &mut Samples) {
    let lane = |samples: Samples| {
        let columns = Columns::of_samples(samples);
        let mut ends: Vec<usize> = (MAX_SAMPLES..columns.len()).step_by(MAX_SAMPLES).collect();
        ends.push(columns.len());
        Lane::of_columns(columns, &ends, UNKNOWN_INTERVAL)
    };
    let lanes = sources.into_iter().map(lane).collect();
    join(lanes, range, counter, out).expect("all samples are decoded");
}

/// Combines raw chunks that [`order::lists`] has grouped by source.
pub(crate) fn combine_chunks(
    lists: &[List<'_>],
    counter: bool,
    range: TimeRange,
    out: &mut Samples,
) -> Result<(), ChunkError> {
    let default_interval = order::shortest_interval(lists);
    let mut lanes = Vec::with_capacity(lists.len());
    if let [first, ..] = lists
        && out.is_empty()
        && first.limits.is_empty()
        && let Some(ends) = read_floats(first, out)?
    {
        let is_filled = match &lists[1..] {
            others if patch::may_have_due_scrape(&out.timestamps, others, range)? => false,
            [second] if !first.may_be_share => patch::fill_gaps(out, &ends, second, range, counter)?,
            _ => lane::is_complete(out, range),
        };
        if is_filled {
            let times = &out.timestamps;
            let wanted = times.partition_point(|t| *t < range.mint)..times.partition_point(|t| *t <= range.maxt);
            keep(out, wanted);
            return Ok(());
        }
        let mut lane = Lane::of_columns(Columns::of_samples(std::mem::take(out)), &ends, default_interval);
        lane.may_be_share = first.may_be_share;
        lanes.push(lane);
    }
    let unknown = lists.iter().filter(|list| list.source.is_none()).count();
    for list in &lists[lanes.len()..] {
        let mut lane = list.lane(default_interval);
        if counter && list.source.is_none() {
            unknown::smooth(&mut lane, unknown > 1)?;
        }
        lanes.push(lane);
    }
    join(lanes, range, counter, out)
}

/// Appends the samples of a source to `out` if it is known and has only raw floats in chunks that do not overlap.
/// Returns the indices at which the chunks end.
fn read_floats(list: &List<'_>, out: &mut Samples) -> Result<Option<SmallVec<usize, 32>>, ChunkError> {
    let floats = |chunk: &&AggrChunk| matches!(&chunk.data, ChunkData::Raw(raw) if raw.encoding.is_float());
    let is_disjoint = list.chunks.windows(2).all(|pair| pair[0].maxt < pair[1].mint);
    if list.source.is_none() || !is_disjoint || !list.chunks.iter().all(floats) {
        return Ok(None);
    }
    let mut ends = SmallVec::with_capacity(list.chunks.len());
    for chunk in &list.chunks {
        ends.push(ends.last().copied().unwrap_or(out.timestamps.len()) + chunk.num_samples()?);
    }
    Chunk::decode_all(list.chunks.iter().filter_map(|chunk| chunk.raw()), TimeRange::ALL, out)?;
    Ok(Some(ends))
}

fn join(mut lanes: Vec<Lane<'_>>, range: TimeRange, counter: bool, out: &mut Samples) -> Result<(), ChunkError> {
    let is_empty = out.is_empty();
    if let Some(first) = lanes.first_mut().filter(|_| is_empty) {
        first.reuse(std::mem::take(out));
    }
    let runs = fill::choose(&mut lanes, range)?;
    if let [run] = &runs[..]
        && is_empty
        && run.lane == 0
        && lanes[0].columns.histograms.is_empty()
    {
        // The first source has no gaps. This is the usual case.
        *out = std::mem::take(&mut lanes[0].columns.samples);
        keep(out, run.range.clone());
        return Ok(());
    }
    let count = runs.iter().map(|run| run.range.len()).sum();
    out.timestamps.reserve(count);
    out.values.reserve(count);
    let mut steps = steps::Steps::new(out, counter);
    runs.iter().try_for_each(|run| steps.push(&mut lanes, run))
}

/// Keeps only the floats in `range`.
fn keep(samples: &mut Samples, range: Range<usize>) {
    fn keep<T>(column: &mut Vec<T>, range: &Range<usize>) {
        column.truncate(range.end);
        if range.start > 0 {
            column.drain(..range.start.min(column.len()));
        }
    }
    keep(&mut samples.timestamps, &range);
    keep(&mut samples.values, &range);
    keep(&mut samples.start_timestamps, &range);
}

#[cfg(test)]
mod tests;
