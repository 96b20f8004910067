//! Combines the chunks of a series from several blocks, so that they do not overlap.

use crate::input::{BlockReader, InputChunk};
use crate::{CompactionError, Overlap};
use farview_block::BlockId;
use farview_model::{Labels, Samples, TimeRange, is_of_receiver};
use farview_series::{AggrChunk, ChunkData, DedupFunc, Source, combine_replicas};
use farview_tsdb::ChunkError;
use std::sync::Arc;

/// Combines chunks by the replica that they belong to.
#[derive(Debug)]
pub(crate) struct Joiner {
    overlap: Overlap,
    blocks: Vec<BlockId>,
    /// The time that the blocks cover.
    range: TimeRange,
    /// The replica of each input.
    sources: Vec<Arc<Source>>,
}

impl Joiner {
    pub(crate) fn new(inputs: &[BlockReader], overlap: Overlap) -> Self {
        let without_receiver = |BlockReader { external, .. }: &BlockReader| {
            let differs = |name: &str| inputs.iter().any(|other| other.external.get(name) != external.get(name));
            external.without(|name| {
                Source::is_receiver_label(name, external.get(name).unwrap_or_default()) && differs(name)
            })
        };
        let senders = Vec::from_iter(inputs.iter().map(without_receiver));
        let fewest_labels = senders.iter().map(Labels::len).min();
        let source = |(input, sender): (&BlockReader, &Labels)| {
            // Replicas are preferred in the order of their numbers. The receivers of one sender get the same one.
            let receivers =
                inputs.iter().zip(&senders).filter(|(other, own)| *own == sender && other.external != *sender);
            let number = receivers.map(|(other, _)| other.replica).min().unwrap_or(input.replica);
            // The number must not look like the label of another sender if this input only lacks the label of a receiver.
            let lacks_label = senders.iter().any(|other| other.len() > sender.len() && other.includes(sender));
            let name = if lacks_label { "unlabelled" } else { "replica" };
            let differs = |(name, value): &(&str, &str)| senders.iter().any(|other| other.get(name) != Some(value));
            let is_ruler = sender.iter().filter(differs).any(|(name, value)| Source::is_ruler_label(name, value));
            let number = (name, format!("{number:020}{}", if is_ruler { " ruler" } else { "" }));
            let receiver = (input.external != *sender).then(|| ("through", format!("receiver {:020}", input.replica)));
            // Only sources with different numbers of labels can be shares of one series, as those of receivers are.
            let further = (Some(sender.len()) > fewest_labels).then(|| ("with_more_labels", "true".to_owned()));
            let is_of_thanos_receiver = input.is_of_thanos_receiver;
            let replica = Labels::from_pairs(std::iter::once(number).chain(receiver).chain(further));
            Arc::new(Source { replica, resolution: input.resolution, endpoint: String::new(), is_of_thanos_receiver })
        };
        // Receivers may have only shares of a series. Penalties would drop some of their samples, and hide the scrape interval.
        let is_pushed = inputs.iter().any(|input| input.is_of_thanos_receiver || is_of_receiver(&input.external));
        Self {
            overlap: if is_pushed && overlap == Overlap::Penalty { Overlap::Fill } else { overlap },
            blocks: inputs.iter().map(|input| input.block).collect(),
            range: inputs.iter().map(|input| input.range).fold(TimeRange::EMPTY, TimeRange::union),
            sources: inputs.iter().zip(&senders).map(source).collect(),
        }
    }

    /// Adds an input for those series of `input` that have some replica labels, given as symbols. Returns its number.
    pub(crate) fn add_replica(&mut self, input: usize, labels: &[(u32, u32)]) -> usize {
        let own = &self.sources[input];
        let values: String = labels.iter().map(|(name, value)| format!("{name:010}{value:010}")).collect();
        let replica = Labels::from_pairs(own.replica.iter().chain([("series", values.as_str())]));
        self.sources.push(Arc::new(Source { replica, ..Source::clone(own) }));
        self.blocks.push(self.blocks[input]);
        self.blocks.len() - 1
    }

    /// Sorts the chunks of a series and combines those that overlap. Duplicate chunks are dropped. Returns whether the result
    /// [may have the samples of two servers](Samples::may_have_two_servers).
    pub(crate) fn join(&self, pieces: &mut Vec<InputChunk>) -> Result<bool, CompactionError> {
        let key = |piece: &InputChunk| (piece.mint, piece.maxt);
        if !pieces.is_sorted_by(|a, b| key(a) < key(b)) {
            pieces.sort_by_key(|piece| (key(piece), piece.input));
            drop_equal(pieces);
        }
        let is_one =
            || pieces.iter().all(|piece| self.sources[piece.input].replica == self.sources[pieces[0].input].replica);
        let func = match self.overlap {
            Overlap::Fill if !is_one() => DedupFunc::Fill,
            Overlap::Penalty if !is_one() => DedupFunc::Penalty,
            _ => DedupFunc::Chain,
        };
        // The chunks are sorted by start time, so the latest end so far may belong to any of the previous chunks.
        let mut end = None;
        let overlap = pieces.iter().enumerate().find(|(_, piece)| {
            let overlaps = end.is_some_and(|(end, _)| piece.mint <= end);
            if end.is_none_or(|(end, _)| end < piece.maxt) && !overlaps {
                end = Some((piece.maxt, piece.input));
            }
            overlaps
        });
        if let Some((at, _)) = overlap
            && let Some((_, other)) = end
            && pieces.iter().any(InputChunk::is_downsampled)
        {
            return Err(self.overlap(other, pieces[at].input));
        }
        if func == DedupFunc::Chain && overlap.is_none() || pieces.iter().any(InputChunk::is_downsampled) {
            return Ok(false);
        }
        let joined = self.open(pieces).and_then(|chunks| combine_replicas(&chunks, func, self.range));
        let joined = joined.map_err(|error| self.culprit(pieces, &error.to_string()))?;
        pieces.clear();
        pieces.extend(joined.chunks.into_iter().map(|chunk| InputChunk::new(chunk, 0)));
        Ok(joined.may_have_two_servers)
    }

    /// Converts chunks, so that a [`SeriesReader`](farview_series::SeriesReader) can tell their replicas apart. The result is sorted by time.
    pub(crate) fn open(&self, pieces: &[InputChunk]) -> Result<Vec<AggrChunk>, ChunkError> {
        let open = |piece: &InputChunk| {
            let source = Some(Arc::clone(&self.sources[piece.input]));
            piece.open().map(|chunk| AggrChunk { source, ..chunk })
        };
        let mut chunks = pieces.iter().map(open).collect::<Result<Vec<_>, _>>()?;
        chunks.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
        Ok(chunks)
    }

    fn overlap(&self, first: usize, second: usize) -> CompactionError {
        CompactionError::Overlap { first: self.blocks[first], second: self.blocks[second] }
    }

    /// Creates an error that names the block whose chunk cannot be decoded.
    pub(crate) fn culprit(&self, pieces: &[InputChunk], reason: &str) -> CompactionError {
        let is_broken = |piece: &&InputChunk| {
            let raw = piece.open().map(|chunk| match chunk.data {
                ChunkData::Raw(raw) => raw.decode(TimeRange::ALL, &mut Samples::default()),
                ChunkData::Aggregated(_) => Ok(()),
            });
            !matches!(raw, Ok(Ok(())))
        };
        match pieces.iter().find(is_broken) {
            Some(piece) => CompactionError::Corrupt {
                block: self.blocks[piece.input],
                file: "chunks".to_owned(),
                reason: format!("the chunk from {} to {}: {reason}", piece.mint, piece.maxt),
            },
            None => CompactionError::Internal(reason.to_owned()),
        }
    }
}

/// Drops duplicate chunks, which have equal time ranges.
fn drop_equal(pieces: &mut Vec<InputChunk>) {
    let mut kept: Vec<InputChunk> = Vec::with_capacity(pieces.len());
    for piece in pieces.drain(..) {
        let mut same = kept.iter().rev().take_while(|other| (other.mint, other.maxt) == (piece.mint, piece.maxt));
        if !same.any(|other| other.chunk == piece.chunk) {
            kept.push(piece);
        }
    }
    *pieces = kept;
}
