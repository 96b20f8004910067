//! XOR2 chunks: floats with start timestamps (Prometheus `tsdb/chunkenc/xor2.go`).
//!
//! In contrast to XOR chunks, one prefix covers both timestamp and value, and stale markers are not part of the XORs: the value after a
//! stale marker is XORed with the value before it.

use crate::bits::{BitReader, BitWriter, EndOfData, MIN_PEEKED, peek, peek_wide};
use crate::encoding::{ChunkError, Encoding, Order, TIMES_OUT_OF_ORDER, sample_count};
use crate::start::{StartReader, StartWriter};
use crate::xor::{Window, XorWriter};
use farview_model::{STALE_NAN_BITS, Samples, TimeRange};

/// Length of the number of samples and the byte for start timestamps.
const HEADER_LEN: usize = 3;

/// Reason why decoding stopped.
#[derive(Debug)]
enum Fault {
    End,
    Order,
}

impl From<EndOfData> for Fault {
    fn from(EndOfData: EndOfData) -> Self {
        Self::End
    }
}

/// Decodes the samples of `data` in `range` and appends them to `out`.
pub(crate) fn decode(data: &[u8], range: TimeRange, order: Order, out: &mut Samples) -> Result<(), ChunkError> {
    let count = sample_count(Encoding::Xor2, data)?;
    let Some(byte) = data.get(2) else {
        return if count == 0 { Ok(()) } else { Err(ChunkError::Truncated { offset: data.len(), len: data.len() }) };
    };
    let starts = StartReader::new(*byte);
    let before = out.timestamps.len();
    let had_starts = !out.start_timestamps.is_empty();
    // Write by index to columns that already have the right size: `push` would take as much time as the decoding.
    out.timestamps.resize(before + count, 0);
    out.values.resize(before + count, 0.0);
    if starts.has_any() {
        out.start_timestamps.resize(before, 0);
    }
    let columns = Columns {
        times: &mut out.timestamps[before..],
        values: &mut out.values[before..],
        starts: starts.has_any().then_some(&mut out.start_timestamps),
    };
    let mut reader = Reader {
        bits: BitReader { bytes: data, at: 8 * HEADER_LEN },
        starts,
        t: 0,
        delta: 0,
        value: 0,
        window: Window::default(),
    };
    let (read, result) = reader.samples(range.maxt, order, columns);
    let early = out.timestamps[before..before + read].partition_point(|t| *t < range.mint);
    keep(&mut out.timestamps, before, early..read);
    keep(&mut out.values, before, early..read);
    if !out.start_timestamps.is_empty() {
        out.start_timestamps.resize(before + read, 0);
        keep(&mut out.start_timestamps, before, early..read);
        // A chunk with many samples has fields even if no start timestamp is known.
        if !had_starts && out.start_timestamps[before..].iter().all(|start| *start == 0) {
            out.start_timestamps.clear();
        }
    }
    result.map_err(|fault| {
        let offset = reader.bits.offset().min(data.len());
        match fault {
            Fault::End => ChunkError::Truncated { offset, len: data.len() },
            Fault::Order => ChunkError::Malformed { offset, reason: TIMES_OUT_OF_ORDER },
        }
    })
}

/// Removes all elements from position `before` on, except for `range` of them.
fn keep<T>(column: &mut Vec<T>, before: usize, range: std::ops::Range<usize>) {
    column.truncate(before + range.end);
    if range.start > 0 {
        column.drain(before..before + range.start);
    }
}

/// Columns for the samples of a chunk.
struct Columns<'a> {
    /// This column and the values already have the right size.
    times: &'a mut [i64],
    values: &'a mut [f64],
    /// The start timestamps, to which those of the chunk are appended. `None` if the chunk has none.
    starts: Option<&'a mut Vec<i64>>,
}

/// State that a sample takes over from the previous ones.
struct Reader<'a> {
    bits: BitReader<'a>,
    starts: StartReader,
    t: i64,
    /// Difference to the previous timestamp.
    delta: i64,
    /// The last value that was not a stale marker.
    value: u64,
    window: Window,
}

impl Reader<'_> {
    /// Reads samples until one is later than `maxt`. Returns their number.
    fn samples(&mut self, maxt: i64, order: Order, mut columns: Columns<'_>) -> (usize, Result<(), Fault>) {
        let count = columns.times.len();
        // The first two samples are encoded differently from the others.
        for i in 0..count.min(2) {
            let (value, start) = match if i == 0 { self.first() } else { self.second(order) } {
                Ok(sample) => sample,
                Err(fault) => return (i, Err(fault)),
            };
            if self.t > maxt {
                return (i, Ok(()));
            }
            (columns.times[i], columns.values[i]) = (self.t, f64::from_bits(value));
            if let Some(starts) = &mut columns.starts {
                starts.push(start);
            }
        }
        let mut read = count.min(2);
        let fields_from = self.starts.fields_from.clamp(read, count);
        for (end, fields) in [(fields_from, false), (count, true)] {
            if read == end {
                continue;
            }
            let times = &mut columns.times[read..end];
            let values = &mut columns.values[read..end];
            let (more, result) = match &mut columns.starts {
                Some(starts) if fields => {
                    let before = starts.len();
                    starts.resize(before + end - read, 0);
                    self.others::<true>(maxt, order, times, values, &mut starts[before..])
                }
                starts => {
                    let result = self.others::<false>(maxt, order, times, values, &mut []);
                    if let Some(starts) = starts {
                        starts.resize(starts.len() + result.0, self.starts.start());
                    }
                    result
                }
            };
            read += more;
            if result.is_err() || read < end {
                return (read, result);
            }
        }
        (read, Ok(()))
    }

    fn first(&mut self) -> Result<(u64, i64), Fault> {
        self.t = self.bits.varint()?;
        let value = self.bits.bits(64)?;
        if value != STALE_NAN_BITS {
            self.value = value;
        }
        Ok((value, self.starts.next(&mut self.bits, 0, self.t, 0)?))
    }

    fn second(&mut self, order: Order) -> Result<(u64, i64), Fault> {
        let before = self.t;
        self.delta = self.bits.uvarint()? as i64;
        self.t = order.next(before, self.delta).ok_or(Fault::Order)?;
        let word = self.bits.peek();
        let value = field(self.bits.bytes, &mut self.bits.at, (word, MIN_PEEKED), &mut self.value, &mut self.window);
        let value = value.ok_or(Fault::End)?;
        // Only checks whether the position is after the end.
        self.bits.skip(0)?;
        Ok((value, self.starts.next(&mut self.bits, 1, self.t, before)?))
    }

    /// Reads the samples after the second, with a start timestamp for each if `FIELDS` is set. As for XOR chunks, the state is in local
    /// variables and branches select the case.
    #[inline(never)]
    fn others<const FIELDS: bool>(
        &mut self,
        maxt: i64,
        order: Order,
        times: &mut [i64],
        values: &mut [f64],
        starts: &mut [i64],
    ) -> (usize, Result<(), Fault>) {
        let Self { mut t, mut delta, mut value, mut window, starts: mut reader, .. } = *self;
        let BitReader { bytes, mut at } = self.bits;
        let end = bytes.len() * 8;
        let values = &mut values[..times.len()];
        let mut read = 0;
        let result = loop {
            if read == times.len() {
                break Ok(());
            }
            let word = peek(bytes, at);
            let found = if word >> 63 == 0 {
                at += 1;
                value
            } else if word >> 62 == 0b10 {
                at += 3;
                let xor = if word >> 61 & 1 == 0 {
                    Some(window.read_in_current(bytes, &mut at, word << 3, MIN_PEEKED - 3))
                } else {
                    window.read_in_new(bytes, &mut at, word << 3, MIN_PEEKED - 3)
                };
                let Some(xor) = xor else { break Err(Fault::End) };
                value ^= xor;
                value
            } else if word >> 59 == 0b11111 {
                at += 5;
                STALE_NAN_BITS
            } else {
                let change;
                let rest = if word >> 61 == 0b110 {
                    change = (word << 3) as i64 >> (64 - 13);
                    at += 16;
                    (word << 16, MIN_PEEKED - 16)
                } else {
                    let len;
                    (change, len) = long_change(bytes, at, word);
                    at += len;
                    (peek(bytes, at), MIN_PEEKED)
                };
                delta = delta.wrapping_add(change);
                if order.next(t, delta).is_none() {
                    break Err(Fault::Order);
                }
                let Some(next) = field(bytes, &mut at, rest, &mut value, &mut window) else { break Err(Fault::End) };
                next
            };
            let Some(next) = t.checked_add(delta) else { break Err(Fault::Order) };
            if FIELDS {
                let mut bits = BitReader { bytes, at };
                let Ok(start) = reader.field(&mut bits, t) else { break Err(Fault::End) };
                at = bits.at;
                starts[read] = start;
            }
            if at > end {
                break Err(Fault::End);
            }
            t = next;
            if t > maxt {
                break Ok(());
            }
            times[read] = t;
            values[read] = f64::from_bits(found);
            read += 1;
        };
        (self.t, self.delta, self.value, self.window, self.starts, self.bits.at) =
            (t, delta, value, window, reader, at);
        (read, result)
    }
}

/// Returns a change of the interval of more than 13 bits, and the number of bits that it takes with its prefix.
#[cold]
#[inline(never)]
fn long_change(bytes: &[u8], at: usize, word: u64) -> (i64, usize) {
    match word.leading_ones() {
        3 => ((word << 4) as i64 >> (64 - 20), 24),
        _ => (peek_wide(bytes, at + 5, 64) as i64, 69),
    }
}

/// Reads the value field at bit position `at` and advances it. `word` has the bits at this position, of which `available` are loaded. `last`
/// is the last value that was not a stale marker. Returns `None` if the window is impossible.
#[inline(always)]
fn field(
    bytes: &[u8],
    at: &mut usize,
    (word, available): (u64, u32),
    last: &mut u64,
    window: &mut Window,
) -> Option<u64> {
    if word >> 63 == 0 {
        *at += 1;
        return Some(*last);
    }
    if word >> 62 == 0b10 {
        *at += 2;
        *last ^= window.read_in_current(bytes, at, word << 2, available - 2);
        return Some(*last);
    }
    *at += 3;
    if word >> 61 == 0b111 {
        return Some(STALE_NAN_BITS);
    }
    *last ^= window.read_in_new(bytes, at, word << 3, available - 3)?;
    Some(*last)
}

/// Encodes at most 65,535 samples with timestamps in ascending order. `starts` is empty or as long as `timestamps`.
pub(crate) fn encode(timestamps: &[i64], values: &[f64], starts: &[i64]) -> Vec<u8> {
    debug_assert_eq!(timestamps.len(), values.len());
    let count = u16::try_from(timestamps.len()).expect("a chunk has at most 65,535 samples");
    let mut starts = StartWriter::new(starts, timestamps.len());
    let mut bytes = Vec::with_capacity(16 + timestamps.len() * 3);
    bytes.extend_from_slice(&count.to_be_bytes());
    bytes.push(starts.byte());
    let mut bits = BitWriter::new(bytes);
    let mut writer = XorWriter::default();
    let mut before = 0i64;
    let mut delta = 0i64;
    let mut last = 0u64;
    for (i, (t, value)) in timestamps.iter().zip(values).enumerate() {
        let value = value.to_bits();
        let stale = value == STALE_NAN_BITS;
        let next = t.wrapping_sub(before);
        match i {
            0 => {
                bits.varint(*t);
                bits.bits(value, 64);
            }
            1 => {
                bits.uvarint(next as u64);
                put_field(&mut bits, &mut writer, last, value);
            }
            _ => match (next.wrapping_sub(delta), stale) {
                (0, true) => bits.bits(0b11111, 5),
                (0, false) if value == last => bits.bits(0, 1),
                (0, false) => writer.put_changed(&mut bits, last ^ value, [(0b100, 3), (0b101, 3)]),
                (change, _) => {
                    match change {
                        -4_096..=4_095 => {
                            bits.bits(0b110, 3);
                            bits.bits(change as u64, 13);
                        }
                        -524_288..=524_287 => {
                            bits.bits(0b1110, 4);
                            bits.bits(change as u64, 20);
                        }
                        _ => {
                            bits.bits(0b11110, 5);
                            bits.bits(change as u64, 64);
                        }
                    }
                    put_field(&mut bits, &mut writer, last, value);
                }
            },
        }
        if !stale {
            last = value;
        }
        starts.put(&mut bits, i, *t, before);
        (before, delta) = (*t, next);
    }
    bits.into_bytes()
}

fn put_field(bits: &mut BitWriter, writer: &mut XorWriter, last: u64, value: u64) {
    if value == STALE_NAN_BITS {
        bits.bits(0b111, 3);
    } else if value == last {
        bits.bits(0, 1);
    } else {
        writer.put_changed(bits, last ^ value, [(0b10, 2), (0b110, 3)]);
    }
}
