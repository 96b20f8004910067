//! The sources of the chunks in a frame. Each frame has a list of sources, to which its chunks refer by number.

use super::{put_varint, varint_len};
use crate::FrameError;
use crate::wire::{Cursor, Field};
use bytes::{BufMut, BytesMut};
use farview_model::Labels;
use farview_proto::thanos::{FarviewSource, Label};
use farview_series::{AggrChunk, ChunkSeries, Source};
use prost::Message;
use smallvec::SmallVec;
use std::sync::Arc;

/// Field number of sources, both in a batch and in a chunk.
pub(super) const NUMBER: u64 = 1_000;

/// Encoded keys of these fields: a message in a batch, an integer in a chunk.
const BATCH_KEY: u64 = NUMBER << 3 | 2;
const CHUNK_KEY: u64 = NUMBER << 3;
const KEY_LEN: usize = 2;

/// Decodes the sources of a batch.
pub(super) fn read(mut batch: Cursor<'_>) -> Result<SmallVec<Arc<Source>, 4>, FrameError> {
    let mut sources = SmallVec::new();
    while let Some((number, field)) = batch.field()? {
        let (NUMBER, Field::Bytes(start, end)) = (number, field) else { continue };
        let source = FarviewSource::decode(batch.bytes(start, end))
            .map_err(|_| batch.within(start, end).error("a source is malformed"))?;
        let replica = source.replica.iter().map(|label| (label.name.as_str(), label.value.as_str()));
        sources.push(Arc::new(Source {
            replica: Labels::from_pairs(replica),
            resolution: source.resolution_millis,
            endpoint: source.endpoint,
            is_of_thanos_receiver: source.is_of_thanos_receiver,
        }));
    }
    Ok(sources)
}

/// The sources of the chunks in the frame to encode.
pub(super) struct Sources<'a>(SmallVec<&'a Arc<Source>, 4>);

impl<'a> Sources<'a> {
    pub(super) fn of(series: &'a [ChunkSeries]) -> Self {
        let mut sources = Self(SmallVec::new());
        for source in series.iter().flat_map(|series| &series.chunks).filter_map(|chunk| chunk.source.as_ref()) {
            if sources.position(source).is_none() {
                sources.0.push(source);
            }
        }
        sources
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn position(&self, source: &Arc<Source>) -> Option<usize> {
        let same = self.0.iter().position(|other| Arc::ptr_eq(other, source));
        same.or_else(|| self.0.iter().position(|other| *other == source))
    }

    /// Returns the number of the chunk's source, starting at 1, or 0 if the chunk has no source.
    fn number(&self, chunk: &AggrChunk) -> u64 {
        chunk.source.as_ref().and_then(|source| self.position(source)).map_or(0, |at| at as u64 + 1)
    }

    pub(super) fn number_len(&self, chunk: &AggrChunk) -> usize {
        match self.number(chunk) {
            0 => 0,
            number => KEY_LEN + varint_len(number),
        }
    }

    pub(super) fn put_number(&self, out: &mut BytesMut, chunk: &AggrChunk) {
        let number = self.number(chunk);
        if number > 0 {
            put_varint(out, CHUNK_KEY);
            put_varint(out, number);
        }
    }

    /// Returns the encoded size of the list.
    pub(super) fn len(&self) -> usize {
        let one = |source: &&Arc<Source>| {
            let len = message(source).encoded_len();
            KEY_LEN + varint_len(len as u64) + len
        };
        self.0.iter().map(one).sum()
    }

    /// Encodes the list.
    pub(super) fn put(&self, out: &mut BytesMut) {
        for source in &self.0 {
            let message = message(source);
            put_varint(out, BATCH_KEY);
            put_varint(out, message.encoded_len() as u64);
            out.put_slice(&message.encode_to_vec());
        }
    }
}

fn message(source: &Source) -> FarviewSource {
    let label = |(name, value): (&str, &str)| Label { name: name.to_owned(), value: value.to_owned() };
    FarviewSource {
        replica: source.replica.iter().map(label).collect(),
        resolution_millis: source.resolution,
        endpoint: source.endpoint.clone(),
        is_of_thanos_receiver: source.is_of_thanos_receiver,
    }
}
