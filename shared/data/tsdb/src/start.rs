//! Start timestamps: the time at which the counter of a sample started, in ms, or 0 if it is unknown. The newer chunk encodings store one
//! for each sample.
//!
//! The third byte of a chunk determines which samples have a field with a start timestamp. The top bit is set if the first sample has
//! one. The other seven bits are the position of another sample: it and all later samples have one. If they are 0, no later sample has
//! one. Samples without a field have the start timestamp of the first sample. A field contains the time between the start timestamp and
//! the previous sample, as the difference to the previous field.

use crate::bits::{BitReader, BitWriter, EndOfData};
use crate::varbit;

/// Maximum number of samples before the first field, because the third byte has only seven bits for this position.
const MAX_BEFORE_FIELDS: usize = 127;
const FIRST_HAS_START: u8 = 0x80;

/// Reads the start timestamps of a chunk, one sample after the other.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StartReader {
    first: bool,
    /// All samples from this position on have a field. It is `usize::MAX` if none has.
    pub(crate) fields_from: usize,
    start: i64,
    /// Time between the start timestamp and the previous sample.
    distance: i64,
}

impl StartReader {
    /// Creates a reader from the third byte of the chunk.
    pub(crate) fn new(byte: u8) -> Self {
        let fields_from = match usize::from(byte & !FIRST_HAS_START) {
            0 => usize::MAX,
            from => from,
        };
        Self { first: byte & FIRST_HAS_START != 0, fields_from, start: 0, distance: 0 }
    }

    /// Returns whether any sample of the chunk can have a start timestamp.
    pub(crate) fn has_any(&self) -> bool {
        self.first || self.fields_from != usize::MAX
    }

    /// Returns the start timestamp of the last sample, which is also that of the following samples without a field.
    pub(crate) fn start(&self) -> i64 {
        self.start
    }

    /// Reads the start timestamp of sample `i`, which is at `t`. The previous sample is at `before`.
    #[inline(always)]
    pub(crate) fn next(&mut self, bits: &mut BitReader<'_>, i: usize, t: i64, before: i64) -> Result<i64, EndOfData> {
        if i >= self.fields_from {
            self.field(bits, before)?;
        } else if i == 0 && self.first {
            self.start = t.wrapping_sub(bits.varint()?);
        }
        Ok(self.start)
    }

    /// Reads the field of a sample. The previous sample is at `before`.
    #[inline(always)]
    pub(crate) fn field(&mut self, bits: &mut BitReader<'_>, before: i64) -> Result<i64, EndOfData> {
        let word = bits.peek();
        // As long as the start timestamp does not change, the difference is the scrape interval, which usually takes 18 bits. The processor
        // can predict this branch, and then need not wait for the length of the field.
        let change = if word >> 58 == 0b11_1110 {
            bits.skip(24)?;
            varbit::signed(word << 6, 18)
        } else {
            varbit::read_int(bits)?
        };
        self.distance = self.distance.wrapping_add(change);
        self.start = before.wrapping_sub(self.distance);
        Ok(self.start)
    }
}

/// Writes the start timestamps of a chunk.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StartWriter<'a> {
    /// Start timestamps of all samples of the chunk, or empty if no sample has one.
    starts: &'a [i64],
    fields_from: usize,
    distance: i64,
}

impl<'a> StartWriter<'a> {
    /// Creates a writer for `count` samples. `starts` has a start timestamp for each of them or is empty.
    pub(crate) fn new(starts: &'a [i64], count: usize) -> Self {
        debug_assert!(starts.is_empty() || starts.len() == count);
        let change = starts.iter().position(|start| *start != starts[0]).unwrap_or(usize::MAX);
        // Prometheus encodes one sample after the other and cannot know whether the start timestamp will change later. In long chunks it
        // has to write fields from the last possible position on.
        let most = if count > MAX_BEFORE_FIELDS { MAX_BEFORE_FIELDS } else { usize::MAX };
        Self { starts, fields_from: change.min(most), distance: 0 }
    }

    fn start(&self, i: usize) -> i64 {
        self.starts.get(i).copied().unwrap_or(0)
    }

    /// Returns the third byte of the chunk.
    pub(crate) fn byte(&self) -> u8 {
        let from = if self.fields_from == usize::MAX { 0 } else { self.fields_from as u8 };
        from | if self.start(0) == 0 { 0 } else { FIRST_HAS_START }
    }

    /// Writes the start timestamp of sample `i`, which is at `t`. The previous sample is at `before`.
    pub(crate) fn put(&mut self, bits: &mut BitWriter, i: usize, t: i64, before: i64) {
        if i >= self.fields_from {
            let distance = before.wrapping_sub(self.start(i));
            varbit::write_int(bits, distance.wrapping_sub(self.distance));
            self.distance = distance;
        } else if i == 0 && self.start(0) != 0 {
            bits.varint(t.wrapping_sub(self.start(0)));
        }
    }
}
