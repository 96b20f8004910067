//! Compares the chunks that two sources have for the same times.

use super::list::List;
use super::nearby::phase_difference;
use crate::AggrChunk;
use farview_model::{Samples, TimeRange};

/// Maximum usual delay of a scrape, in ms.
pub(super) const JITTER: i64 = 10;

/// The time of a sample in ms, and the bits of its value or count.
pub(super) type Sample = (i64, u64);

/// Returns `None` for a damaged chunk. Reading it reports the error.
pub(super) fn samples(chunk: &AggrChunk) -> Option<Vec<Sample>> {
    let mut all = Samples::default();
    chunk.raw()?.decode(TimeRange::ALL, &mut all).ok()?;
    let floats = all.timestamps.iter().zip(&all.values).map(|(time, value)| (*time, value.to_bits()));
    let histograms = all.histogram_timestamps.iter().zip(&all.histograms);
    Some(floats.chain(histograms.map(|(time, histogram)| (*time, histogram.count.to_bits()))).collect())
}

/// Reports whether two chunks begin or end with the same offset within a second.
pub(super) fn have_one_offset(first: &AggrChunk, second: &AggrChunk) -> bool {
    let distances = [first.mint.saturating_sub(second.mint), first.maxt.saturating_sub(second.maxt)];
    distances.into_iter().any(|distance| phase_difference(distance, 1_000) <= JITTER)
}

/// Reports whether two chunks look like all scrapes of one server, without decoding them.
pub(super) fn have_same_scrapes(first: &AggrChunk, second: &AggrChunk) -> bool {
    let interval = first.interval().filter(|interval| second.interval() == Some(*interval));
    interval.is_some_and(|interval| phase_difference(first.mint.saturating_sub(second.mint), interval) <= JITTER)
}

/// Returns the pairs of chunks that overlap.
pub(super) fn overlaps<'l, 'a>(
    first: &'l List<'a>,
    second: &'l List<'a>,
) -> impl Iterator<Item = (&'a AggrChunk, &'a AggrChunk)> + 'l {
    first.chunks.iter().flat_map(|own| {
        let later = &second.chunks[second.chunks.partition_point(|other| other.maxt < own.mint)..];
        later.iter().take_while(|other| other.mint <= own.maxt).map(|other| (*own, *other))
    })
}
