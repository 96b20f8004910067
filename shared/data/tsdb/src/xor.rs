//! XOR chunks: floats with Gorilla compression (Prometheus `tsdb/chunkenc/xor.go`).
//!
//! A chunk starts with the number of samples in two bytes. Each sample has the second difference of its timestamp in a prefix code, and
//! the XOR of its value and the previous one without leading and trailing zeros.

#[cfg(target_arch = "x86_64")]
pub(crate) mod four;

use crate::bits::{BitReader, BitWriter, EndOfData, MIN_PEEKED, peek, peek_wide};
use crate::encoding::{ChunkError, Encoding, Order, TIMES_OUT_OF_ORDER};
use crate::varbit::signed;
use farview_model::{TimeRange, vectorized};

/// Reason why decoding stopped, and the position in bytes.
#[derive(Debug)]
enum Fault {
    End(usize),
    Order(usize),
}

/// Decodes the samples of `data` in `range` and appends them to the columns.
pub(crate) fn decode(
    data: &[u8],
    range: TimeRange,
    order: Order,
    timestamps: &mut Vec<i64>,
    values: &mut Vec<f64>,
) -> Result<(), ChunkError> {
    let count = crate::encoding::sample_count(Encoding::Xor, data)?;
    let before = timestamps.len();
    debug_assert_eq!(before, values.len());
    // Write by index to columns that already have the right size: `push` would take as much time as the decoding.
    timestamps.resize(before + count, 0);
    values.resize(before + count, 0.0);
    let (read, result) = samples(data, range.maxt, order, &mut timestamps[before..], &mut values[before..]);
    timestamps.truncate(before + read);
    values.truncate(before + read);
    if timestamps.get(before).is_some_and(|first| *first < range.mint) {
        let early = timestamps[before..].partition_point(|t| *t < range.mint);
        timestamps.drain(before..before + early);
        values.drain(before..before + early);
    }
    result.map_err(|fault| match fault {
        Fault::End(offset) => ChunkError::Truncated { offset, len: data.len() },
        Fault::Order(offset) => ChunkError::Malformed { offset, reason: TIMES_OUT_OF_ORDER },
    })
}

/// Returns the first timestamp of a chunk.
pub(crate) fn first_time(data: &[u8]) -> Option<i64> {
    crate::encoding::sample_count(Encoding::Xor, data).ok().filter(|count| *count > 0)?;
    BitReader { bytes: data, at: 16 }.varint().ok()
}

/// Returns the first value, which follows the number of samples and the varint of the first timestamp.
pub(crate) fn first_value(data: &[u8]) -> Option<f64> {
    let sample = data.get(2..)?;
    let last_of_time = sample.iter().position(|byte| byte & 0x80 == 0)?;
    Some(f64::from_be_bytes(*sample[last_of_time + 1..].first_chunk()?))
}

/// A sample, with the state that the next one needs.
#[derive(Debug, Clone, Copy, Default)]
struct Sample {
    t: i64,
    /// Difference to the previous timestamp.
    delta: i64,
    value: u64,
    window: Window,
}

/// Reads samples until one is later than `maxt`. Returns their number.
fn samples(data: &[u8], maxt: i64, order: Order, times: &mut [i64], values: &mut [f64]) -> (usize, Result<(), Fault>) {
    let mut bits = BitReader { bytes: data, at: 16 };
    let mut sample = Sample::default();
    // The first two samples are encoded differently from the others.
    for i in 0..times.len().min(2) {
        let read = if i == 0 { sample.first(&mut bits) } else { sample.second(&mut bits) };
        if read.is_err() {
            return (i, Err(Fault::End(bits.offset())));
        }
        if i == 1 {
            let Some(t) = order.next(sample.t, sample.delta) else { return (i, Err(Fault::Order(bits.offset()))) };
            sample.t = t;
        }
        if sample.t > maxt {
            return (i, Ok(()));
        }
        (times[i], values[i]) = (sample.t, f64::from_bits(sample.value));
    }
    if times.len() <= 2 {
        return (times.len(), Ok(()));
    }
    let done = 2 + vectorized(
        #[inline(always)]
        || on_time(&mut bits, &mut sample, maxt, &mut times[2..], &mut values[2..]),
    );
    let times = &mut times[done..];
    let values = &mut values[done..];
    let (read, result) = vectorized(
        #[inline(always)]
        move || others(bits, sample, maxt, order, times, values),
    );
    (done + read, result)
}

/// Reads samples as long as they have the same interval, and returns their number. Prometheus aligns timestamps, so this is usually
/// nearly the whole chunk. The last bytes and all errors are left to [`others`]. Returning to this loop after each late sample is 20 to
/// 50 % slower if one scrape in 20 is late. Decoding the timestamps in a second pass is no faster, and neither is skipping runs of
/// equal values within a chunk.
#[inline(always)]
fn on_time(bits: &mut BitReader<'_>, last: &mut Sample, maxt: i64, times: &mut [i64], values: &mut [f64]) -> usize {
    let Sample { mut t, delta, mut value, mut window } = *last;
    let BitReader { bytes, mut at } = *bits;
    let mut most = times.len();
    if delta > 0 && maxt.abs_diff(t) <= (delta as u64).saturating_mul(most as u64) {
        most = (maxt.abs_diff(t) / delta as u64) as usize;
    }
    let values = &mut values[..most];
    let mut count = 0;
    if peek(bytes, at) == 0 {
        // A sample with the previous value is two zero bits.
        let zeros = bytes[at.div_ceil(8)..].iter().take_while(|byte| **byte == 0).count();
        count = most.min(4 * zeros);
        values[..count].fill(f64::from_bits(value));
        at += 2 * count;
    }
    while count < values.len()
        && let Some(eight) = bytes.get(at / 8..at / 8 + 8)
    {
        let word = u64::from_be_bytes(eight.try_into().expect("eight bytes were taken")) << (at % 8);
        if word >> 61 == 0b010 && window.width <= MIN_PEEKED - 3 {
            value ^= word << 3 >> (64 - window.width) << window.trailing;
            at += 3 + window.width as usize;
        } else if word >> 62 == 0 {
            at += 2;
        } else {
            let mut next = window;
            if word >> 61 != 0b011 || next.set(word << 3).is_none() || next.width > MIN_PEEKED - 14 {
                break;
            }
            window = next;
            value ^= word << 14 >> (64 - window.width) << window.trailing;
            at += 14 + window.width as usize;
        }
        values[count] = f64::from_bits(value);
        count += 1;
    }
    for time in &mut times[..count] {
        t += delta;
        *time = t;
    }
    (bits.at, *last) = (at, Sample { t, delta, value, window });
    count
}

/// Reads any samples after the second. The state is in local variables, and functions for rare cases get it by value, so that it stays in
/// registers. Branches select the case, because most samples are like the previous one. Without vector instructions, code without
/// branches is 40 % slower even with late scrapes.
#[inline(always)]
fn others(
    bits: BitReader<'_>,
    last: Sample,
    maxt: i64,
    order: Order,
    times: &mut [i64],
    values: &mut [f64],
) -> (usize, Result<(), Fault>) {
    let Sample { mut t, mut delta, mut value, mut window } = last;
    let BitReader { bytes, mut at } = bits;
    let end = bytes.len() * 8;
    let values = &mut values[..times.len()];
    for i in 0..times.len() {
        let mut word = peek(bytes, at);
        let mut available = MIN_PEEKED - 1;
        if word >> 63 == 0 {
            (at, word) = (at + 1, word << 1);
        } else {
            let change;
            if word >> 62 == 0b10 {
                change = signed(word << 2, 14);
                (at, word, available) = (at + 16, word << 16, MIN_PEEKED - 16);
            } else {
                let len;
                (change, len) = long_delta_of_delta(bytes, at, word);
                at += len;
                word = peek(bytes, at);
            }
            delta = delta.wrapping_add(change);
            if order.next(t, delta).is_none() {
                return (i, Err(Fault::Order(at / 8)));
            }
        }
        let Some(xor) = window.xor(bytes, &mut at, word, available) else { return (i, Err(Fault::End(at / 8))) };
        value ^= xor;
        if at > end {
            return (i, Err(Fault::End(at / 8)));
        }
        let Some(next) = t.checked_add(delta) else { return (i, Err(Fault::Order(at / 8))) };
        t = next;
        if t > maxt {
            return (i, Ok(()));
        }
        times[i] = t;
        values[i] = f64::from_bits(value);
    }
    (times.len(), Ok(()))
}

impl Sample {
    fn first(&mut self, bits: &mut BitReader<'_>) -> Result<(), EndOfData> {
        self.t = bits.varint()?;
        self.value = bits.bits(64)?;
        Ok(())
    }

    fn second(&mut self, bits: &mut BitReader<'_>) -> Result<(), EndOfData> {
        self.delta = bits.uvarint()? as i64;
        self.value = self.window.next(bits, self.value)?;
        Ok(())
    }
}

/// Returns a second difference of more than 14 bits, and the number of bits that it takes with its prefix.
#[cold]
#[inline(never)]
fn long_delta_of_delta(bytes: &[u8], at: usize, word: u64) -> (i64, usize) {
    match word.leading_ones() {
        2 => (signed(word << 3, 17), 20),
        3 => (signed(word << 4, 20), 24),
        _ => (peek_wide(bytes, at + 4, 64) as i64, 68),
    }
}

/// Position of the stored bits in the XOR of two values.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Window {
    width: u32,
    trailing: u32,
}

impl Default for Window {
    fn default() -> Self {
        Self { width: 64, trailing: 0 }
    }
}

impl Window {
    /// Reads the XOR and returns the bits of the next value.
    #[inline(always)]
    pub(crate) fn next(&mut self, bits: &mut BitReader<'_>, before: u64) -> Result<u64, EndOfData> {
        let word = bits.peek();
        let xor = self.xor(bits.bytes, &mut bits.at, word, MIN_PEEKED).ok_or(EndOfData)?;
        // Only checks whether the position is after the end.
        bits.skip(0)?;
        Ok(before ^ xor)
    }

    /// Reads the XOR at bit position `at` and advances it. Returns `None` if the window is impossible. `word` has the bits at this
    /// position, of which `available` are loaded. Usually these are enough.
    #[inline(always)]
    fn xor(&mut self, bytes: &[u8], at: &mut usize, mut word: u64, available: u32) -> Option<u64> {
        if word >> 63 == 0 {
            *at += 1;
            return Some(0);
        }
        if word >> 62 == 0b10 {
            *at += 2;
            word <<= 2;
        } else {
            self.set(word << 2)?;
            *at += 13;
            word <<= 13;
        }
        Some(self.read_in_current(bytes, at, word, available - 13))
    }

    /// Reads a new window from the top eleven bits of `word`. Returns `None` if the window is impossible.
    #[inline(always)]
    fn set(&mut self, word: u64) -> Option<()> {
        let leading = (word >> 59) as u32;
        let significant = (word >> 53 & 0x3f) as u32;
        // 64 does not fit into six bits and is written as 0.
        self.width = if significant == 0 { 64 } else { significant };
        self.trailing = 64u32.checked_sub(leading + self.width)?;
        Some(())
    }

    /// Reads a new window at bit position `at` and an XOR in it. The parameters are those of [`Window::read_in_current`].
    #[inline(always)]
    pub(crate) fn read_in_new(&mut self, bytes: &[u8], at: &mut usize, word: u64, available: u32) -> Option<u64> {
        self.set(word)?;
        *at += 11;
        Some(self.read_in_current(bytes, at, word << 11, available - 11))
    }

    /// Reads an XOR in this window at bit position `at` and advances it. `word` has the bits at this position, of which `available` are
    /// loaded.
    #[inline(always)]
    pub(crate) fn read_in_current(&self, bytes: &[u8], at: &mut usize, mut word: u64, available: u32) -> u64 {
        if self.width > available {
            word = peek(bytes, *at);
            if self.width > MIN_PEEKED {
                word = peek_wide(bytes, *at, self.width) << (64 - self.width);
            }
        }
        *at += self.width as usize;
        word >> (64 - self.width) << self.trailing
    }
}

/// Encodes at most 65,535 samples with timestamps in ascending order.
pub(crate) fn encode(timestamps: &[i64], values: &[f64]) -> Vec<u8> {
    debug_assert_eq!(timestamps.len(), values.len());
    assert!(u16::try_from(timestamps.len()).is_ok(), "a chunk has at most 65,535 samples");
    let mut chunk = XorAppender::with_capacity(16 + timestamps.len() * 3);
    timestamps.iter().zip(values).for_each(|(t, value)| chunk.push(*t, *value));
    chunk.into_bytes()
}

/// Like [`encode`], but replaces a window that is much wider than needed. Prometheus keeps it, so that one fraction among integers makes
/// all later samples of the chunk several times as large. Any decoder reads the result.
pub(crate) fn encode_tight(timestamps: &[i64], values: &[f64]) -> Vec<u8> {
    /// Number of values that decide whether a new window is worth its bits.
    const AHEAD: usize = 8;
    /// A new window takes 11 bits, and is usually widened again a few times.
    const COST: u32 = 44;
    assert!(u16::try_from(timestamps.len()).is_ok(), "a chunk has at most 65,535 samples");
    let mut chunk = XorAppender::with_capacity(16 + timestamps.len() * 3);
    for (at, (t, value)) in timestamps.iter().zip(values).enumerate() {
        chunk.writer.window.take_if(|(leading, trailing)| {
            let next = values[at - 1..].array_windows().take(AHEAD).map(|[a, b]| a.to_bits() ^ b.to_bits());
            let all = next.fold(0, |all, xor| all | xor);
            let unused = all.leading_zeros().min(31) + all.trailing_zeros();
            all != 0 && unused.saturating_sub(*leading + *trailing) * AHEAD as u32 > COST
        });
        chunk.push(*t, *value);
    }
    chunk.into_bytes()
}

/// An XOR chunk to which samples are added one by one.
#[derive(Debug, Clone, Default)]
pub struct XorAppender {
    bits: BitWriter,
    writer: XorWriter,
    count: u16,
    /// The last sample, and the difference to the timestamp before it.
    t: i64,
    delta: i64,
    value: u64,
}

impl XorAppender {
    fn with_capacity(bytes: usize) -> Self {
        Self { bits: BitWriter::new(Vec::with_capacity(bytes)), ..Self::default() }
    }

    /// Adds a sample that is later than the last one. A chunk has at most 65,535 samples.
    #[inline(always)]
    pub fn push(&mut self, t: i64, value: f64) {
        if self.count == 0 {
            // Room for the number of samples.
            self.bits.bits(0, 16);
            self.bits.varint(t);
            self.bits.bits(value.to_bits(), 64);
        } else {
            let delta = t.wrapping_sub(self.t);
            match self.count {
                1 => self.bits.uvarint(delta as u64),
                _ => put_delta_of_delta(&mut self.bits, delta.wrapping_sub(self.delta)),
            }
            self.delta = delta;
            self.writer.put(&mut self.bits, self.value, value.to_bits());
        }
        (self.t, self.value, self.count) = (t, value.to_bits(), self.count + 1);
    }

    /// Returns the number of samples.
    pub fn count(&self) -> usize {
        self.count.into()
    }

    /// Returns the last sample.
    pub fn last(&self) -> Option<(i64, f64)> {
        (self.count > 0).then(|| (self.t, f64::from_bits(self.value)))
    }

    /// Returns the size of its buffer, in bytes.
    pub fn capacity(&self) -> usize {
        self.bits.capacity()
    }

    /// Returns the data of the chunk.
    pub fn into_bytes(self) -> Vec<u8> {
        let mut bytes = self.bits.into_bytes();
        bytes.resize(bytes.len().max(2), 0);
        bytes[..2].copy_from_slice(&self.count.to_be_bytes());
        bytes
    }
}

#[inline(always)]
pub(crate) fn put_delta_of_delta(bits: &mut BitWriter, dod: i64) {
    if dod == 0 { bits.bits(0, 1) } else { put_changed_delta(bits, dod) }
}

fn put_changed_delta(bits: &mut BitWriter, dod: i64) {
    for (prefix, prefix_len, width) in [(0b10, 2, 14), (0b110, 3, 17), (0b1110, 4, 20)] {
        if -((1i64 << (width - 1)) - 1) <= dod && dod <= 1 << (width - 1) {
            bits.bits(prefix << width | dod as u64 & ((1 << width) - 1), prefix_len + width);
            return;
        }
    }
    bits.bits(0b1111, 4);
    bits.bits(dod as u64, 64);
}

/// Writes XORed values, and uses the last window again where possible.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct XorWriter {
    window: Option<(u32, u32)>,
}

impl XorWriter {
    #[inline(always)]
    pub(crate) fn put(&mut self, bits: &mut BitWriter, before: u64, value: u64) {
        let xor = before ^ value;
        if xor == 0 {
            bits.bits(0, 1);
            return;
        }
        self.put_changed(bits, xor, [(0b10, 2), (0b11, 2)]);
    }

    /// Writes an XOR that is not 0: either the first prefix and the bits in the last window, or the second prefix, a new window and the
    /// bits in that. A prefix is a number and its width.
    #[inline(always)]
    pub(crate) fn put_changed(&mut self, bits: &mut BitWriter, xor: u64, [same, new]: [(u64, u32); 2]) {
        // Five bits can represent at most 31.
        let leading = xor.leading_zeros().min(31);
        let trailing = xor.trailing_zeros();
        if let Some((l, t)) = self.window
            && leading >= l
            && trailing >= t
        {
            let significant = xor >> t;
            let width = 64 - l - t;
            // One write is faster than two.
            if same.1 + width <= 64 {
                bits.bits(same.0 << width | significant, same.1 + width);
            } else {
                bits.bits(same.0, same.1);
                bits.bits(significant, width);
            }
            return;
        }
        self.window = Some((leading, trailing));
        let significant = 64 - leading - trailing;
        // Six bits cannot hold 64, which is written as 0.
        bits.bits(new.0 << 11 | u64::from(leading) << 6 | u64::from(significant & 63), new.1 + 11);
        bits.bits(xor >> trailing, significant);
    }
}
