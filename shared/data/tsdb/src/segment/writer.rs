//! Writes segments, and starts a new one where Prometheus does.

use super::{CHUNK_OVERHEAD, SEGMENT_HEAD_LEN, SEGMENT_MAGIC, SegmentChunk};
use crate::index::ChunkRef;
use std::io;

/// Maximum length of a segment in bytes. Only a segment with a single chunk may be longer.
pub const MAX_SEGMENT_LEN: u64 = 512 << 20;

/// Output for segments.
pub trait SegmentSink {
    /// Starts a segment. The first segment is 0. The previous segment is complete.
    ///
    /// # Errors
    /// The errors of the output.
    fn begin(&mut self, segment: u32) -> io::Result<()>;

    /// Appends to the current segment.
    ///
    /// # Errors
    /// The errors of the output.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;
}

/// Writes chunks to segments.
#[derive(Debug)]
pub struct SegmentWriter<S> {
    sink: S,
    max_len: u64,
    /// Number of the current segment, or `None` before the first chunk.
    segment: Option<u32>,
    len: u64,
}

impl<S: SegmentSink> SegmentWriter<S> {
    /// Creates a writer of segments with at most `max_len` bytes, usually [`MAX_SEGMENT_LEN`].
    pub fn new(sink: S, max_len: u64) -> Self {
        Self { sink, max_len: max_len.min(u64::from(u32::MAX)), segment: None, len: 0 }
    }

    /// Writes the chunks of a series. Returns their references.
    ///
    /// # Errors
    /// The errors of the output.
    pub fn write<'a>(&mut self, chunks: impl IntoIterator<Item = &'a SegmentChunk>) -> io::Result<Vec<ChunkRef>> {
        let chunks = chunks.into_iter();
        let mut refs = Vec::with_capacity(chunks.size_hint().0);
        // To cut where Prometheus does, count the maximum overhead for each chunk of a series.
        let mut counted = self.len;
        for chunk in chunks {
            let most = (chunk.data_len() + CHUNK_OVERHEAD) as u64;
            let empty = counted <= SEGMENT_HEAD_LEN as u64;
            if self.segment.is_none() || (!empty && counted + most > self.max_len) {
                self.cut()?;
                counted = self.len;
            }
            counted += most;
            refs.push(self.put(chunk.stored())?);
        }
        Ok(refs)
    }

    fn cut(&mut self) -> io::Result<()> {
        let segment = self.segment.map_or(0, |segment| segment + 1);
        self.sink.begin(segment)?;
        let mut head = [0; SEGMENT_HEAD_LEN];
        head[..4].copy_from_slice(&SEGMENT_MAGIC.to_be_bytes());
        head[4] = 1;
        self.sink.append(&head)?;
        (self.segment, self.len) = (Some(segment), SEGMENT_HEAD_LEN as u64);
        Ok(())
    }

    fn put(&mut self, stored: &[u8]) -> io::Result<ChunkRef> {
        let too_large = |_| io::Error::new(io::ErrorKind::InvalidInput, "a segment is too long for chunk references");
        let offset = u32::try_from(self.len).map_err(too_large)?;
        self.sink.append(stored)?;
        self.len += stored.len() as u64;
        Ok(ChunkRef::new(self.segment.unwrap_or(0), offset))
    }

    /// Returns the output. Its last segment is complete.
    pub fn finish(self) -> S {
        self.sink
    }
}
