//! K-way merge of sorted streams of series.
//!
//! [`Merge`] does no I/O. The caller fetches a batch for every input that [`Merge::needs`] returns, then pops series
//! until another batch is needed. The same code therefore works for gRPC streams, block readers and test data, and at
//! most one batch per input is in memory.

use crate::{AggrChunk, ChunkSeries};
use farview_model::{ErrorKind, Labels};
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// The series of an input are not sorted by labels.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("series are not sorted: {after} comes after {before}")]
pub struct OrderError {
    /// Index of the input.
    pub input: usize,
    /// The greater label set, which came first.
    pub before: Labels,
    /// The smaller label set, which came second.
    pub after: Labels,
}

impl OrderError {
    /// Returns [`ErrorKind::Corrupt`]: the data of this input cannot be trusted.
    pub fn kind(&self) -> ErrorKind {
        ErrorKind::Corrupt
    }
}

#[derive(Debug, Default)]
struct Input {
    batch: std::vec::IntoIter<ChunkSeries>,
    last: Option<Labels>,
    finished: bool,
}

/// Merges the series of several inputs. Series with equal labels are joined, even if one input sends a series in
/// several pieces. A chunk that several inputs return is kept once.
#[derive(Debug)]
pub struct Merge {
    inputs: Vec<Input>,
    /// The next series of each input that has one, ordered by labels, then by input.
    heads: BinaryHeap<Reverse<Head>>,
    /// Inputs that need another batch, or must be marked as finished, before the next series can be determined.
    waiting: Vec<usize>,
    /// The series being joined; more pieces of it may follow.
    current: Option<ChunkSeries>,
}

#[derive(Debug)]
struct Head {
    input: usize,
    series: ChunkSeries,
}

impl PartialEq for Head {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Head {}

impl PartialOrd for Head {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Head {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.series.labels.cmp(&other.series.labels).then(self.input.cmp(&other.input))
    }
}

impl Merge {
    /// Creates a merge of `inputs` inputs. Each of them needs a first batch.
    pub fn new(inputs: usize) -> Self {
        Self {
            inputs: (0..inputs).map(|_| Input::default()).collect(),
            heads: BinaryHeap::with_capacity(inputs),
            waiting: (0..inputs).collect(),
            current: None,
        }
    }

    /// Returns the inputs that need another batch, or must be marked as finished, before the merge can continue.
    pub fn needs(&self) -> &[usize] {
        &self.waiting
    }

    /// Adds the next batch of an input. The series must be sorted by labels, and must not sort before the previous
    /// batch. A series may continue in the next batch. An empty batch has no effect.
    ///
    /// # Errors
    /// [`OrderError`] if the series are not sorted. The caller must then finish the input; its earlier batches remain
    /// valid.
    pub fn feed(&mut self, input: usize, batch: Vec<ChunkSeries>) -> Result<(), OrderError> {
        let state = &mut self.inputs[input];
        let mut last = state.last.as_ref();
        for series in &batch {
            if let Some(last) = last
                && *last > series.labels
            {
                return Err(OrderError { input, before: last.clone(), after: series.labels.clone() });
            }
            last = Some(&series.labels);
        }
        state.last = last.cloned();
        debug_assert!(state.batch.as_slice().is_empty(), "a batch was added to an input that did not need one");
        state.batch = batch.into_iter();
        self.advance(input);
        Ok(())
    }

    /// Marks an input as finished: it has no more series.
    pub fn finish(&mut self, input: usize) {
        self.inputs[input].finished = true;
        self.waiting.retain(|waiting| *waiting != input);
    }

    /// Moves the next series of `input` to the heads, or records that the input needs another batch.
    fn advance(&mut self, input: usize) {
        let state = &mut self.inputs[input];
        match state.batch.next() {
            Some(series) => {
                self.heads.push(Reverse(Head { input, series }));
                self.waiting.retain(|waiting| *waiting != input);
            }
            None if !state.finished && !self.waiting.contains(&input) => self.waiting.push(input),
            None => {}
        }
    }

    /// Returns the next series, or `None` if an input needs another batch ([`Merge::needs`]) or all inputs are
    /// finished.
    pub fn pop(&mut self) -> Option<ChunkSeries> {
        while self.waiting.is_empty() {
            let Some(Reverse(least)) = self.heads.peek() else { return self.current.take() };
            match &mut self.current {
                Some(current) if current.labels != least.series.labels => return self.current.take(),
                current => {
                    let Reverse(mut head) = self.heads.pop().expect("peek returned a head");
                    match current {
                        Some(current) => join_chunks(&mut current.chunks, &mut head.series.chunks),
                        None => *current = Some(head.series),
                    }
                    self.advance(head.input);
                }
            }
        }
        None
    }

    /// Returns whether all inputs are finished and every series has been popped.
    pub fn is_done(&self) -> bool {
        self.waiting.is_empty() && self.heads.is_empty() && self.current.is_none()
    }
}

/// Joins two lists of chunks, each sorted by mint. Chunks with the same time range and the same bytes are kept once.
pub(crate) fn join_chunks(into: &mut Vec<AggrChunk>, more: &mut Vec<AggrChunk>) {
    let in_order = match (into.last(), more.first()) {
        (Some(last), Some(first)) => (last.mint, last.maxt) < (first.mint, first.maxt),
        _ => true,
    };
    into.append(more);
    if !in_order {
        into.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
        drop_equal_chunks(into);
    }
}

/// Returns the name of the source of a chunk if that is exempt from deletions. An equal chunk of another source may be hidden.
fn exemption(chunk: &AggrChunk) -> Option<&str> {
    let name = chunk.source.as_ref().map(|source| source.endpoint.as_str());
    name.filter(|name| farview_model::OpenDeletion::is_exempt_source(name))
}

/// Removes duplicate chunks. The chunks are sorted, so duplicates are next to other chunks with the same time range.
fn drop_equal_chunks(chunks: &mut Vec<AggrChunk>) {
    if chunks.is_sorted_by(|a, b| (a.mint, a.maxt) < (b.mint, b.maxt)) {
        return;
    }
    let mut kept: Vec<AggrChunk> = Vec::with_capacity(chunks.len());
    for chunk in chunks.drain(..) {
        let mut same_range = kept.iter_mut().rev().take_while(|k| (k.mint, k.maxt) == (chunk.mint, chunk.maxt));
        match same_range.find(|k| k.data == chunk.data && exemption(k) == exemption(&chunk)) {
            // Keep the preferred source, so that the result does not depend on which endpoint answered first.
            Some(same) if chunk.source.is_some() && (same.source.is_none() || chunk.source < same.source) => {
                same.source = chunk.source;
            }
            Some(_) => {}
            None => kept.push(chunk),
        }
    }
    *chunks = kept;
}

/// Removes `labels` from every series, sorts the result and joins series that have become equal. This is needed for
/// stores that do not support `without_replica_labels`; their whole response must be in memory.
pub fn without_labels(series: Vec<ChunkSeries>, labels: &[String]) -> Vec<ChunkSeries> {
    let mut stripped: Vec<ChunkSeries> = series
        .into_iter()
        .map(|series| ChunkSeries {
            labels: series.labels.without(|name| labels.iter().any(|label| label == name)),
            chunks: series.chunks,
        })
        .collect();
    stripped.sort_by(|a, b| a.labels.cmp(&b.labels));
    let mut joined: Vec<ChunkSeries> = Vec::with_capacity(stripped.len());
    for mut series in stripped {
        match joined.last_mut() {
            Some(last) if last.labels == series.labels => join_chunks(&mut last.chunks, &mut series.chunks),
            _ => joined.push(series),
        }
    }
    joined
}
