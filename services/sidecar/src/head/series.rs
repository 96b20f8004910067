//! The float samples of one series, in XOR chunks.

use farview_model::TimeRange;
use farview_series::{AggrChunk, ChunkData};
use farview_tsdb::{Chunk, Encoding, MAX_SAMPLES, XorAppender};

/// Memory of a full chunk besides its data, in bytes.
const CHUNK_OVERHEAD: usize = 96;

#[derive(Default)]
pub(super) struct Series {
    full: Vec<(TimeRange, Chunk)>,
    open: XorAppender,
    /// The time of the first sample of the open chunk, in ms.
    open_from: i64,
}

impl Series {
    pub(super) fn is_empty(&self) -> bool {
        self.open.count() == 0
    }

    /// Adds a sample, and returns the growth of the memory in bytes. Returns `None` for a sample that is not in order, because the log does not
    /// show whether Prometheus has kept it.
    pub(super) fn push(&mut self, t: i64, value: f64) -> Option<isize> {
        let mut growth = -self.open.capacity().cast_signed();
        match self.open.last() {
            // A target with its own timestamps repeats samples.
            Some((last, known)) if t <= last => return (t == last && value.to_bits() == known.to_bits()).then_some(0),
            Some((last, _)) if self.open.count() == MAX_SAMPLES => {
                let data = bytes::Bytes::copy_from_slice(&std::mem::take(&mut self.open).into_bytes());
                growth += (CHUNK_OVERHEAD + data.len()).cast_signed();
                self.full.reserve_exact(1);
                self.full.push((TimeRange::new(self.open_from, last), Chunk { encoding: Encoding::Xor, data }));
                self.open_from = t;
            }
            Some(_) => {}
            None => self.open_from = t,
        }
        self.open.push(t, value);
        Some(growth + self.open.capacity().cast_signed())
    }

    /// Returns the chunks that overlap a time range.
    pub(super) fn chunks(&self, range: TimeRange) -> impl Iterator<Item = AggrChunk> {
        let open = self.open.last().map(|(last, _)| TimeRange::new(self.open_from, last));
        let open = open.filter(|open| open.overlaps(range));
        let open =
            open.map(|open| (open, Chunk { encoding: Encoding::Xor, data: self.open.clone().into_bytes().into() }));
        let all = self.full.iter().filter(move |(own, _)| own.overlaps(range)).cloned().chain(open);
        all.map(|(TimeRange { mint, maxt }, chunk)| AggrChunk { mint, maxt, data: ChunkData::Raw(chunk), source: None })
    }
}
