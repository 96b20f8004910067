//! Reuses the result of a recent series with the same chunks. Most buckets of a histogram are empty, or equal to another one.

use crate::input::InputChunk;
use std::collections::VecDeque;

/// Maximum number of series that are kept. The buckets of one pod are this close to each other.
const MAX_SERIES: usize = 64;
/// Maximum memory of their chunks and results, in bytes. The last series is kept at any size.
const MAX_BYTES: usize = 2 << 20;

struct Known<T> {
    /// A copy, which does not keep the windows of the inputs in memory.
    chunks: Vec<u8>,
    result: T,
    bytes: usize,
}

/// The results of the last series.
pub(crate) struct Twins<T> {
    known: VecDeque<Known<T>>,
    bytes: usize,
    chunks: Vec<u8>,
}

impl<T> Default for Twins<T> {
    fn default() -> Self {
        Self { known: VecDeque::new(), bytes: 0, chunks: Vec::new() }
    }
}

impl<T> Twins<T> {
    /// Returns the result for the chunks of a series. `compute` returns it with its size in bytes, and is called unless it is known.
    pub(crate) fn result<E>(
        &mut self,
        pieces: &[InputChunk],
        compute: impl FnOnce() -> Result<(T, usize), E>,
    ) -> Result<&T, E> {
        self.chunks.clear();
        for InputChunk { mint, maxt, chunk, input } in pieces {
            self.chunks.extend_from_slice([*mint, *maxt, *input as i64].map(i64::to_ne_bytes).as_flattened());
            self.chunks.extend_from_slice(chunk.stored());
        }
        if let Some(at) = self.known.iter().position(|known| known.chunks == self.chunks) {
            return Ok(&self.known[at].result);
        }
        let (result, size) = compute()?;
        let bytes = size + self.chunks.len();
        self.bytes += bytes;
        while (self.bytes > MAX_BYTES || self.known.len() >= MAX_SERIES)
            && let Some(oldest) = self.known.pop_back()
        {
            self.bytes -= oldest.bytes;
        }
        self.known.push_front(Known { chunks: self.chunks.clone(), result, bytes });
        Ok(&self.known[0].result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_tsdb::segment::SegmentChunk;

    #[test]
    fn a_result_is_reused_only_for_equal_chunks_of_the_same_input_and_within_the_limit() {
        let mut twins = Twins::default();
        let series =
            [(b"a", 0, 1), (b"b", 0, 1), (b"a", 0, 1), (b"a", 1, 1), (b"c", 0, MAX_BYTES), (b"c", 0, 1), (b"a", 0, 1)];
        let results = series.into_iter().zip(0..).map(|((data, input, size), number)| {
            let piece = InputChunk { mint: 0, maxt: 1, chunk: SegmentChunk::new(1, data), input };
            *twins.result(&[piece], || Ok::<_, ()>((number, size))).unwrap()
        });
        assert_eq!(Vec::from_iter(results), [0, 1, 0, 3, 4, 4, 6]);
    }
}
