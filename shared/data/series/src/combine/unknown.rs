//! Chunks of unknown origin: they come from other software, or a compactor has already combined several replicas.
//!
//! Prometheus scrapes a target at a fixed offset within the scrape interval. This offset distinguishes the replicas.

use super::columns::{is_stale_marker, without_hint};
use super::lane::{Lane, Position};
use super::list::List;
use super::nearby::phase_difference;
use super::schedule::Schedule;
use super::steps::max_lag;
use crate::{AggrChunk, Reading};
use farview_model::{Samples, TimeRange};
use farview_tsdb::ChunkError;

/// Maximum deviation of the distance between two scrapes of one replica from a multiple of the scrape interval, in
/// percent of the interval.
const JITTER: i64 = 2;

/// Maximum difference between the scrape offsets of two chunks of one replica, in thousandths of the interval.
const MAX_OFFSET_DIFFERENCE: i64 = 100;

/// Maximum number of lists that are created for different scrape offsets.
const MAX_LISTS: usize = 16;

/// Distributes chunks, which must be sorted by mint, over lists without overlaps. Each chunk is added to the list with
/// the same schedule.
pub(super) fn lists<'a>(chunks: &[&'a AggrChunk]) -> Vec<List<'a>> {
    let mut lists: Vec<List<'a>> = Vec::new();
    let mut end = i64::MIN;
    let overlaps = chunks.iter().any(|chunk| {
        let before = end;
        end = end.max(chunk.maxt);
        chunk.mint <= before
    });
    for chunk in chunks {
        let resolution = chunk.resolution();
        // The windows of downsampled data begin at the same time for all replicas.
        let times = if overlaps && resolution == 0 { times(chunk) } else { Vec::new() };
        let schedule = Schedule::of_times(&times);
        let difference = |list: &List<'_>| match list.schedule {
            Some(other) if !times.is_empty() => {
                let own = schedule.unwrap_or_else(|| Schedule::with_interval(&times, other.interval).0);
                own.difference(other)
            }
            _ => 0,
        };
        let fits = |(_, list): &(usize, &List<'_>)| list.resolution == resolution && list.has_room(chunk);
        let best = lists.iter().enumerate().filter(fits).map(|(at, list)| (difference(list), at)).min();
        let is_full = lists.len() >= MAX_LISTS;
        let used = match best.filter(|(difference, _)| is_full || *difference <= MAX_OFFSET_DIFFERENCE) {
            Some((_, used)) => used,
            None => {
                lists.push(List::new(None, resolution));
                lists.len() - 1
            }
        };
        lists[used].chunks.push(chunk);
        lists[used].schedule = lists[used].schedule.or(schedule);
    }
    lists
}

/// Returns the timestamps of a chunk; none if it cannot be decoded.
fn times(chunk: &AggrChunk) -> Vec<i64> {
    let mut samples = Samples::default();
    match Reading::Average.read(chunk, TimeRange::ALL, &mut samples) {
        Ok(()) if samples.timestamps.is_empty() => samples.histogram_timestamps,
        Ok(()) => samples.timestamps,
        Err(_) => Vec::new(),
    }
}

/// Repeats the previous value of a counter where it decreases slightly because the list changes from one replica to
/// another. If `is_mixed` is set, the list certainly contains several replicas. Otherwise only decreases at which the
/// scrape offset changes are treated this way.
pub(super) fn smooth(lane: &mut Lane<'_>, is_mixed: bool) -> Result<(), ChunkError> {
    // Time and index of the sample before the last decrease, while its value is repeated.
    let mut hold: Option<(i64, usize)> = None;
    let mut last: Option<usize> = None;
    for (segment, range) in lane.read_all()?.into_iter().enumerate() {
        for at in range {
            let value = lane.columns.value(at);
            if is_stale_marker(value) {
                continue;
            }
            let Some(before) = last.replace(at) else { continue };
            let t = lane.columns.time(at);
            if value < lane.columns.value(before) && hold.is_none() {
                let distance = t - lane.columns.time(before);
                let interval = lane.interval(Position { segment, at })?;
                if is_mixed || phase_difference(distance, interval) > interval / 100 * JITTER {
                    hold = Some((lane.columns.time(before), before));
                }
            }
            let Some((since, before)) = hold else { continue };
            let held = lane.columns.value(before);
            let most = max_lag(lane.interval(Position { segment, at })?);
            if held / 2.0 <= value && value < held && t - since <= most {
                lane.columns.samples.values[at] = held;
                if let Some(histogram) = lane.columns.histogram(before).map(without_hint) {
                    lane.columns.histograms[at] = Some(histogram);
                }
            } else {
                hold = None;
            }
        }
    }
    Ok(())
}
