//! Combines chunks of several sources into chunks that are stored without their source.
//!
//! Readers cannot correct values later, because the source is unknown. To give the right `rate()`, a sample is omitted if a counter would decrease because
//! of a change of the source. Unchanged chunks are copied.

use super::columns::{Columns, is_stale_marker};
use super::fill::{Run, choose};
use super::lane::{Lane, UNKNOWN_INTERVAL};
use super::list::List;
use super::order::{lists, shortest_interval};
use super::steps::Steps;
use crate::dedup::dedup;
use crate::dedup::float_pair::{self, Replica};
use crate::{AggrChunk, ChunkData, DedupFunc, Reading, Source};
use farview_model::{CounterResetHint, Samples, TimeRange};
use farview_tsdb::{Chunk, ChunkError, Encoding};
use smallvec::SmallVec;
use std::ops::Range;
use std::sync::Arc;

/// Merges overlapping chunks of raw samples from one source. `chunks` must be sorted by start time. Duplicate timestamps are dropped. Chunks that do not
/// overlap are returned unchanged.
///
/// # Errors
/// [`ChunkError`] if a chunk that overlaps another one cannot be decoded.
pub fn merge_overlaps(chunks: &[AggrChunk]) -> Result<Vec<AggrChunk>, ChunkError> {
    let all: Vec<&AggrChunk> = chunks.iter().collect();
    let mut lane = Lane::of_chunks(&all, Reading::Average, UNKNOWN_INTERVAL);
    let mut out = Vec::with_capacity(chunks.len());
    let mut samples = Samples::default();
    for segment in 0..lane.segment_count() {
        if let [chunk] = lane.chunks_of(segment) {
            out.push((*chunk).clone());
            continue;
        }
        let range = lane.read_segment(segment)?;
        samples.clear();
        lane.columns.copy(range, &mut samples);
        encode(&samples, common_encoding(lane.chunks_of(segment).iter().copied()), &mut out)?;
    }
    Ok(out)
}

/// The result of [`combine_replicas`].
#[derive(Debug)]
pub struct Combined {
    /// They do not overlap, and have no source.
    pub chunks: Vec<AggrChunk>,
    /// See [`Samples::may_have_two_servers`]. The chunks no longer show it.
    pub may_have_two_servers: bool,
}

/// Combines chunks of raw samples from several replicas. `chunks` must be sorted by start time and have a source.
///
/// [`DedupFunc::Fill`] selects the same samples as [`combine`](super::combine), except that samples of counters can be omitted. A series is treated as a
/// counter if no source has a negative value or a decrease by less than half.
///
/// `range` is the time that the sources cover, such as that of their blocks. A source can have further scrapes beyond it, so that it has no gap at
/// the ends. Samples outside of it are kept.
///
/// # Errors
/// [`ChunkError`] if a chunk cannot be decoded.
pub fn combine_replicas(chunks: &[AggrChunk], func: DedupFunc, range: TimeRange) -> Result<Combined, ChunkError> {
    let lists = if func == DedupFunc::Chain { Default::default() } else { lists(chunks.iter()) };
    let chunks = match func {
        DedupFunc::Fill => fill(chunks, &lists, chunks.iter().map(AggrChunk::range).fold(range, TimeRange::union)),
        DedupFunc::Penalty => penalty(chunks, &lists),
        DedupFunc::Chain => merge_overlaps(chunks),
    }?;
    Ok(Combined { chunks, may_have_two_servers: lists.iter().any(|list| list.may_have_two_servers) })
}

/// Returns whether raw chunks of a receiver of Thanos overlap those of another kind of source.
fn has_both_kinds(chunks: &[AggrChunk]) -> bool {
    let mut ends = [i64::MIN; 2];
    chunks.iter().filter(|chunk| !chunk.is_downsampled()).any(|chunk| {
        let kind = usize::from(chunk.source.as_ref().is_some_and(|source| source.is_of_thanos_receiver));
        ends[kind] = ends[kind].max(chunk.maxt);
        chunk.mint <= ends[1 - kind]
    })
}

/// Returns the sources that have raw chunks which overlap, such as those of late samples.
fn sources_with_overlaps(chunks: &[AggrChunk]) -> Vec<Arc<Source>> {
    let mut ends = SmallVec::<(&Arc<Source>, i64), 4>::new();
    let mut found: Vec<Arc<Source>> = Vec::new();
    for chunk in chunks.iter().filter(|chunk| !chunk.is_downsampled()) {
        let Some(source) = &chunk.source else { continue };
        let Some((_, end)) = ends.iter_mut().find(|(other, _)| other.is_same(source)) else {
            ends.push((source, chunk.maxt));
            continue;
        };
        if chunk.mint <= *end && !found.iter().any(|other| other.is_same(source)) {
            found.push(Arc::clone(source));
        }
        *end = chunk.maxt.max(*end);
    }
    found
}

/// Returns whether raw chunks overlap that may each have a share of the samples. These are the chunks of one source, or those of a receiver of
/// Thanos and of another kind of source. `chunks` must be sorted by start time.
pub fn has_shares(chunks: &[AggrChunk]) -> bool {
    has_both_kinds(chunks) || !sources_with_overlaps(chunks).is_empty()
}

/// Combines the raw chunks of a series that [has shares](has_shares), for a reader that would skip them or take them for replicas. They stay as
/// they are if they may be those of two servers.
///
/// # Errors
/// [`ChunkError`] if a chunk cannot be decoded.
pub fn combine_shares(chunks: &mut Vec<AggrChunk>, range: TimeRange) -> Result<(), ChunkError> {
    if has_both_kinds(chunks) {
        combine_some(chunks, range, |_| true)?;
    }
    for source in sources_with_overlaps(chunks) {
        combine_some(chunks, range, |chunk| chunk.source.as_ref().is_some_and(|own| own.is_same(&source)))?;
    }
    Ok(())
}

fn combine_some(
    chunks: &mut Vec<AggrChunk>,
    range: TimeRange,
    is_wanted: impl Fn(&AggrChunk) -> bool,
) -> Result<(), ChunkError> {
    let is_share = |chunk: &AggrChunk| !chunk.is_downsampled() && is_wanted(chunk);
    let shares = Vec::from_iter(chunks.iter().filter(|chunk| is_share(chunk)).cloned());
    let combined = combine_replicas(&shares, DedupFunc::Fill, range)?;
    let mut samples = Samples::default();
    for chunk in combined.chunks.iter().filter_map(AggrChunk::raw) {
        chunk.decode(range, &mut samples)?;
    }
    if !combined.may_have_two_servers && samples.runs_of_two_servers().next().is_none() {
        chunks.retain(|chunk| !is_share(chunk));
        chunks.extend(combined.chunks);
        chunks.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
    }
    Ok(())
}

fn penalty(chunks: &[AggrChunk], lists: &[List<'_>]) -> Result<Vec<AggrChunk>, ChunkError> {
    let samples = |list: &List<'_>| {
        let mut lane = list.lane(UNKNOWN_INTERVAL);
        lane.read_all()?;
        let columns = &mut lane.columns;
        let mut samples = Samples::default();
        match columns.histograms.is_empty() {
            true => samples = std::mem::take(&mut columns.samples),
            false => columns.copy(0..columns.len(), &mut samples),
        }
        Ok(samples)
    };
    let mut out = Vec::with_capacity(chunks.len());
    let mut all = Samples::default();
    if let [a, b] = lists
        && let (Some(a), Some(b)) = (floats(a), floats(b))
    {
        // This is the usual case. The second replica is decoded only at the gaps of the first.
        float_pair::penalty([a, b], false, &mut all)?;
    } else {
        let replicas = lists.iter().map(samples).collect::<Result<Vec<_>, ChunkError>>()?;
        dedup(replicas, DedupFunc::Penalty, false, &mut all)?;
    }
    encode(&all, common_encoding(chunks.iter()), &mut out)?;
    Ok(out)
}

/// Returns the replica if it consists of floats in chunks that do not overlap.
fn floats<'a>(list: &List<'a>) -> Option<Replica<'a>> {
    let is_disjoint = list.chunks.is_sorted_by(|a, b| a.maxt < b.mint);
    if is_disjoint { Replica::of_chunks(&list.chunks, TimeRange::ALL) } else { None }
}

fn fill(chunks: &[AggrChunk], lists: &[List<'_>], range: TimeRange) -> Result<Vec<AggrChunk>, ChunkError> {
    let usual = shortest_interval(lists);
    let mut lanes: Vec<Lane<'_>> = lists.iter().map(|list| list.lane(usual)).collect();
    let runs = choose(&mut lanes, range)?;
    let counter = may_step_back(&lanes, &runs) && is_counter(&mut lanes)?;
    let mut samples = Samples::default();
    let mut steps = Steps::new(&mut samples, counter).leaving_out();
    runs.iter().try_for_each(|run| steps.push(&mut lanes, run))?;
    let is_coarser = steps.has_reduced_schema();

    let mut out = Vec::with_capacity(chunks.len());
    let mut done = SampleIndex::default();
    let encoding = common_encoding(chunks.iter());
    for run in &runs {
        for (chunk, len) in lanes[run.lane].whole_chunks(&run.range) {
            let begin = SampleIndex::of(&samples, chunk.mint);
            let end = SampleIndex::of(&samples, chunk.maxt.saturating_add(1));
            let is_float = matches!(&chunk.data, ChunkData::Raw(raw) if raw.encoding.is_float());
            if end.samples() - begin.samples() == len && (is_float || !is_coarser) {
                encode(&done.until(begin, &samples), encoding, &mut out)?;
                out.push(AggrChunk { source: None, ..chunk.clone() });
                done = end;
            }
        }
    }
    let end = SampleIndex { float: samples.timestamps.len(), histogram: samples.histograms.len() };
    encode(&done.until(end, &samples), encoding, &mut out)?;
    Ok(out)
}

/// Number of floats and histograms before a timestamp.
#[derive(Debug, Clone, Copy, Default)]
struct SampleIndex {
    float: usize,
    histogram: usize,
}

impl SampleIndex {
    fn of(samples: &Samples, t: i64) -> Self {
        Self {
            float: samples.timestamps.partition_point(|time| *time < t),
            histogram: samples.histogram_timestamps.partition_point(|time| *time < t),
        }
    }

    fn samples(self) -> usize {
        self.float + self.histogram
    }

    /// Returns the samples between two positions.
    fn until(self, end: Self, samples: &Samples) -> Samples {
        let float = self.float..end.float;
        let histogram = self.histogram..end.histogram;
        let starts = |starts: &[i64], range: &Range<usize>| starts.get(range.clone()).unwrap_or_default().to_vec();
        Samples {
            start_timestamps: starts(&samples.start_timestamps, &float),
            timestamps: samples.timestamps[float.clone()].to_vec(),
            values: samples.values[float].to_vec(),
            histogram_start_timestamps: starts(&samples.histogram_start_timestamps, &histogram),
            histogram_timestamps: samples.histogram_timestamps[histogram.clone()].to_vec(),
            histograms: samples.histograms[histogram].to_vec(),
            windows: Vec::new(),
            ..Samples::default()
        }
    }
}

/// Returns the encoding of the chunks if it is the same for all.
fn common_encoding<'a>(chunks: impl Iterator<Item = &'a AggrChunk>) -> Option<Encoding> {
    let mut encodings = chunks.map(|chunk| match &chunk.data {
        ChunkData::Raw(Chunk { encoding, .. }) => Some(*encoding),
        ChunkData::Aggregated(_) => None,
    });
    let first = encodings.next()??;
    encodings.all(|encoding| encoding == Some(first)).then_some(first)
}

/// Encodes samples with `encoding`, or with suitable encodings if it is `None`.
fn encode(samples: &Samples, encoding: Option<Encoding>, out: &mut Vec<AggrChunk>) -> Result<(), ChunkError> {
    if samples.is_empty() {
        return Ok(());
    }
    let encoded = match encoding {
        Some(encoding) => AggrChunk::encode(encoding, samples),
        None => AggrChunk::pack(samples),
    };
    let malformed = |_| ChunkError::Malformed { offset: 0, reason: "its histograms cannot be written again" };
    out.extend(encoded.map_err(malformed)?);
    Ok(())
}

/// Returns whether a change of the source could look like a counter reset or hide one. Only then all sources must be decoded.
fn may_step_back(lanes: &[Lane<'_>], runs: &[Run]) -> bool {
    let value = |columns: &Columns, mut range: Range<usize>, last: bool| {
        let is_good = |at: &usize| !is_stale_marker(columns.value(*at));
        let at = if last { range.rfind(is_good) } else { range.find(is_good) };
        at.map(|at| columns.value(at))
    };
    let mut before = None;
    for run in runs {
        let columns = &lanes[run.lane].columns;
        if !columns.histograms.is_empty() {
            return runs.len() > 1;
        }
        let Some(first) = value(columns, run.range.clone(), false) else { continue };
        if before.is_some_and(|(lane, last)| lane != run.lane && (first < last || last < first / 2.0)) {
            return true;
        }
        before = value(columns, run.range.clone(), true).map(|last| (run.lane, last));
    }
    false
}

/// Returns whether no source has a negative value or a decrease by less than half.
fn is_counter(lanes: &mut [Lane<'_>]) -> Result<bool, ChunkError> {
    for lane in lanes {
        let mut last = 0.0;
        for at in lane.read_all()?.into_iter().flatten() {
            let value = lane.columns.value(at);
            if value.is_nan() {
                continue;
            }
            let is_gauge = |hint| hint == CounterResetHint::Gauge;
            if value < 0.0
                || value < last && value >= last / 2.0
                || lane.columns.histogram(at).is_some_and(|histogram| is_gauge(histogram.counter_reset_hint))
            {
                return Ok(false);
            }
            last = value;
        }
    }
    Ok(true)
}
