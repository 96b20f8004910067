//! Finds sources that have copies of the same pushed samples, such as replicated receivers of Thanos.
//!
//! Replicas fill only gaps in a scrape interval. A series without an interval would then lose samples that only the second source has. So
//! copies are [united](super::shares::unite) instead.
//!
//! For example, one receiver has samples at 0 s, 40 s and 70 s. The other one has the same values, and a further sample at 42 s. Two servers
//! that scrape look different: each has a sample of its own for the same scrape, so that their samples alternate.
//!
//! The invariant: sources are never copies if they have different values at one time.

use super::columns::is_stale_marker;
use super::lane::{Lane, median_distance};
use super::list::List;
use super::nearby::phase_difference;
use super::pairs::{JITTER, Sample, have_one_offset, overlaps, samples};
use crate::{AggrChunk, Reading};
use farview_model::TimeRange;

/// Number of alternations after which the rest of the samples is not compared.
const ENOUGH_ALTERNATIONS: usize = 8;
/// Time around the common times of two sources in which they are compared too, in ms.
const MARGIN: i64 = 5 * 60_000;
/// Maximum number of chunks of each source that are searched for irregular times.
const MAX_SEARCHED: usize = 2;

/// The samples of two sources, in order of time. A stretch consists of the samples between two common ones.
#[derive(Debug, Default)]
struct Comparison {
    has_common: bool,
    /// Number of stretches that look like an outage of a source.
    outages: usize,
    /// Number of stretches in which the sources alternate.
    alternations: usize,
    /// Number of samples in the current stretch.
    length: usize,
    /// Number of changes of the source in it.
    changes: usize,
    /// The source of its last sample, and whether that is a stale marker.
    last: Option<(usize, bool)>,
}

impl Comparison {
    fn end_stretch(&mut self) {
        let alternates = self.changes > 2 || self.changes > 0 && self.length == self.changes + 1;
        self.alternations += usize::from(alternates);
        self.outages += usize::from(!alternates && self.length > 0);
        self.length = 0;
        self.changes = 0;
    }

    fn shows_scrapes(&self) -> bool {
        self.alternations * 4 > self.outages
    }

    /// Adds a sample of one source, or of both. Returns `None` as soon as they cannot be copies.
    fn add(&mut self, source: Option<usize>, (_, bits): Sample) -> Option<()> {
        let own = source.map(|source| (source, is_stale_marker(f64::from_bits(bits))));
        let other = std::mem::replace(&mut self.last, own).filter(|(last, _)| Some(*last) != source);
        if source.is_some() {
            self.length += 1;
            self.changes += usize::from(other.is_some());
        } else {
            self.has_common = true;
            self.end_stretch();
        }
        let has_failed_scrape = other.is_some_and(|(_, is_marker)| is_marker);
        let alternates =
            self.changes >= ENOUGH_ALTERNATIONS || self.alternations >= ENOUGH_ALTERNATIONS && self.shows_scrapes();
        (!has_failed_scrape && !alternates).then_some(())
    }
}

/// Returns the samples of the chunks near the times of another source. They end at a damaged chunk, whose reader reports the error.
fn samples_near<'a>(list: &List<'a>, other: &List<'a>) -> impl Iterator<Item = Sample> + 'a {
    let times = other.chunks.iter().map(|chunk| chunk.range()).fold(TimeRange::EMPTY, TimeRange::union);
    let near = TimeRange::new(times.mint.saturating_sub(MARGIN), times.maxt.saturating_add(MARGIN));
    let chunks = Vec::from_iter(list.chunks.iter().copied().filter(|chunk| chunk.range().overlaps(near)));
    let mut lane = Lane::of_chunks(&chunks, Reading::Average, 0);
    let mut segments = 0..lane.segment_count();
    let mut rest = 0..0;
    std::iter::from_fn(move || {
        while rest.is_empty() {
            rest = lane.read_segment(segments.next()?).ok()?;
        }
        rest.next().map(|at| (lane.columns.time(at), lane.columns.value(at).to_bits()))
    })
}

/// Returns `None` if the sources look like two servers.
fn compare<'a>(first: &List<'a>, second: &List<'a>) -> Option<Comparison> {
    let mut sources = [samples_near(first, second), samples_near(second, first)].map(Iterator::peekable);
    let mut comparison = Comparison::default();
    while let Some(time) = sources.iter_mut().filter_map(|source| Some(source.peek()?.0)).min() {
        match sources.each_mut().map(|source| source.next_if(|sample| sample.0 == time)) {
            [Some(sample), None] => comparison.add(Some(0), sample)?,
            [None, Some(sample)] => comparison.add(Some(1), sample)?,
            [sample, other] => comparison.add(None, sample.filter(|_| sample == other)?)?,
        }
    }
    comparison.end_stretch();
    Some(comparison).filter(|comparison| !comparison.shows_scrapes())
}

/// Returns the mean interval of a chunk if it is a whole number of seconds, as with scrapes of which none is missing.
fn whole_seconds(chunk: &AggrChunk) -> Option<i64> {
    chunk.interval().filter(|interval| phase_difference(*interval, 1_000) <= 1).map(|interval| (interval + 1) / 1_000)
}

/// Reports whether two chunks look like scrapes, without decoding them.
fn are_scrapes((first, second): (&AggrChunk, &AggrChunk)) -> bool {
    let keeps_offset = |chunk: &AggrChunk| phase_difference(chunk.maxt.saturating_sub(chunk.mint), 1_000) <= JITTER;
    // Copies that lack equally many samples have the same range and mean, and one chunk can lie in a gap of the other.
    let is_nested = [first.range(), second.range()].contains(&first.range().union(second.range()));
    whole_seconds(first).is_some() && whole_seconds(first) == whole_seconds(second) && !is_nested
        || keeps_offset(first) && keeps_offset(second) && !have_one_offset(first, second)
}

/// Reports whether a chunk has samples that are too close to each other for scrapes.
fn is_irregular(chunk: &AggrChunk) -> bool {
    let mut all = samples(chunk).unwrap_or_default();
    all.retain(|(_, bits)| !is_stale_marker(f64::from_bits(*bits)));
    all.sort_unstable();
    let times = Vec::from_iter(all.iter().map(|(time, _)| *time));
    let shortest = times.array_windows().map(|[a, b]| b.saturating_sub(*a)).min();
    shortest.is_some_and(|shortest| shortest < median_distance(&times) / 2)
}

/// Reports whether the labels of two sources leave open that they are receivers with the samples of one sender.
fn may_be_receivers(first: &List<'_>, second: &List<'_>) -> bool {
    const OF_SERVERS: &str = "prometheus_replica";
    first.source.zip(second.source).is_some_and(|(first, second)| {
        first.replica.get(OF_SERVERS) == second.replica.get(OF_SERVERS) && first.replica != second.replica
    })
}

/// Reports whether two sources of raw samples are copies that have to be united.
pub(super) fn are_copies<'a>(first: &List<'a>, second: &List<'a>) -> bool {
    if !may_be_receivers(first, second) {
        return false;
    }
    // Equal chunks have been removed, and a series can move to another receiver. The sources then have no sample in common.
    let lacks_interval = || {
        let mut searched = [first, second].into_iter().flat_map(|list| list.chunks.iter().take(MAX_SEARCHED));
        searched.any(|chunk| is_irregular(chunk))
    };
    if overlaps(first, second).next().is_none() {
        return lacks_interval();
    }
    !overlaps(first, second).all(are_scrapes)
        && compare(first, second).is_some_and(|found| found.has_common || lacks_interval())
}
