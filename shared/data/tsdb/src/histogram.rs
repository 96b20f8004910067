//! Chunks of native histograms, with integer counts (Prometheus `tsdb/chunkenc/histogram.go`) and with float counts
//! (`float_histogram.go`).
//!
//! A chunk has a header of three bytes ([`Header`]), the layout that all its histograms share ([`layout`]), and the samples: the first
//! one in full, the others as differences ([`integer`], [`float`]). A stale marker is a histogram whose sum has the bits of a stale NaN.
//! Only stale markers can follow it in a chunk.
//!
//! The newer encodings `HISTOGRAM_ST` and `FLOAT_HISTOGRAM_ST` have a different header, and a start timestamp after each sample.

mod encode;
mod float;
mod integer;
mod layout;

pub use encode::EncodeError;
pub(crate) use encode::{encode_aggregated, encode_float, encode_integer};
pub(crate) use float::FloatCounts;
pub(crate) use integer::IntegerCounts;

use crate::bits::{BitReader, EndOfData};
use crate::encoding::{ChunkError, Encoding, Order, TIMES_OUT_OF_ORDER};
use crate::start::StartReader;
use crate::varbit;
use farview_model::histogram::MAX_EXPONENTIAL_SCHEMA;
use farview_model::{CounterResetHint, FloatHistogram, Samples, TimeRange, is_stale_nan};
use layout::{Layout, bucket_count, is_finer_than_known};
use std::sync::Arc;

/// Length of the header, in bytes.
const HEADER_LEN: usize = 3;
/// Bits of the counter reset flag: the top ones of the third byte, or of the first byte in encodings with start timestamps.
const RESET_MASK: u8 = 0b1100_0000;
const GAUGE: u8 = 0b1100_0000;
const RESET: u8 = 0b1000_0000;
const NOT_RESET: u8 = 0b0100_0000;

/// The three bytes before the layout. Without start timestamps, these are two bytes with the number of samples and one with the reset
/// flag. With start timestamps, they are the reset flag, 14 bits with the number of samples, and a byte for the [`StartReader`].
#[derive(Debug, Clone, Copy)]
struct Header {
    is_gauge: bool,
    starts: StartReader,
}

impl Header {
    fn new(encoding: Encoding, bytes: [u8; HEADER_LEN]) -> Self {
        let (flag, starts) = if encoding.has_starts() { (bytes[0], bytes[2]) } else { (bytes[2], 0) };
        Self { is_gauge: flag & RESET_MASK == GAUGE, starts: StartReader::new(starts) }
    }
}

/// Reason why decoding stopped. The caller knows the position.
#[derive(Debug)]
enum Fault {
    End,
    Malformed(&'static str),
}

impl From<EndOfData> for Fault {
    fn from(EndOfData: EndOfData) -> Self {
        Self::End
    }
}

/// The counts of the current histogram, in one of the two encodings.
pub(crate) trait Counts: Sized {
    /// Reads the first histogram of a chunk.
    fn first(bits: &mut BitReader<'_>, positive: usize, negative: usize) -> Result<Self, EndOfData>;
    /// Reads the next histogram. There are no buckets after a stale sum.
    fn advance(&mut self, bits: &mut BitReader<'_>) -> Result<(), EndOfData>;
    fn sum(&self) -> f64;
    /// Replaces counts, sum and buckets of `out`.
    fn fill(&self, out: &mut FloatHistogram);
}

/// Decodes the samples of `data` in `range` and appends them to `out`. `C` must be the type of counts in `encoding`.
pub(crate) fn decode<C: Counts>(
    encoding: Encoding,
    data: &[u8],
    range: TimeRange,
    order: Order,
    out: &mut Samples,
) -> Result<(), ChunkError> {
    let count = crate::encoding::sample_count(encoding, data)?;
    let Some((header, body)) = data.split_first_chunk() else {
        return if count == 0 { Ok(()) } else { Err(ChunkError::Truncated { offset: data.len(), len: data.len() }) };
    };
    let mut bits = BitReader::new(body);
    walk::<C>(&mut bits, count, Header::new(encoding, *header), (range, order), out).map_err(|fault| {
        let offset = (HEADER_LEN + bits.offset()).min(data.len());
        match fault {
            Fault::End => ChunkError::Truncated { offset, len: data.len() },
            Fault::Malformed(reason) => ChunkError::Malformed { offset, reason },
        }
    })
}

fn walk<C: Counts>(
    bits: &mut BitReader<'_>,
    count: usize,
    Header { is_gauge, mut starts }: Header,
    (range, order): (TimeRange, Order),
    out: &mut Samples,
) -> Result<(), Fault> {
    if count == 0 {
        return Ok(());
    }
    let layout = Layout::read(bits)?;
    check_work(&layout, count, bits.left())?;
    let mut t = varbit::read_int(bits)?;
    let mut delta = 0i64;
    let mut before = 0i64;
    let mut counts = C::first(bits, bucket_count(&layout.positive), bucket_count(&layout.negative))?;
    for i in 0..count {
        if i > 0 {
            before = t;
            delta = delta.wrapping_add(varbit::read_int(bits)?);
            t = order.next(t, delta).ok_or(Fault::Malformed(TIMES_OUT_OF_ORDER))?;
            counts.advance(bits)?;
        }
        let start = starts.next(bits, i, t, before)?;
        if t > range.maxt {
            return Ok(());
        }
        if range.contains(t) {
            // It is not known whether the first histogram follows a reset, whatever the chunk says: the previous chunk may be missing, or
            // may have been added later.
            let hint = match (is_gauge, i) {
                (true, _) => CounterResetHint::Gauge,
                (false, 0) => CounterResetHint::Unknown,
                (false, _) => CounterResetHint::NotReset,
            };
            let mut histogram = out.spare_histogram();
            overwrite(Arc::make_mut(&mut histogram), &layout, &counts, hint);
            out.push_histogram_with_start(t, histogram, start);
        }
    }
    Ok(())
}

fn overwrite<C: Counts>(out: &mut FloatHistogram, layout: &Layout, counts: &C, hint: CounterResetHint) {
    if is_stale_nan(counts.sum()) {
        *out = FloatHistogram { sum: counts.sum(), ..FloatHistogram::default() };
        return;
    }
    (out.counter_reset_hint, out.schema, out.zero_threshold) = (hint, layout.schema, layout.zero_threshold);
    out.positive_spans.clone_from(&layout.positive);
    out.negative_spans.clone_from(&layout.negative);
    out.custom_values.clone_from(&layout.custom);
    counts.fill(out);
    // Schemas with finer buckets are reserved for the future. Prometheus reduces them to the finest schema that it supports.
    if is_finer_than_known(layout.schema) {
        *out = out.reduced_to(MAX_EXPONENTIAL_SCHEMA);
    }
}

/// Rejects a chunk that would need much more memory than it has bytes. Every bucket takes at least a bit in every histogram, but spans
/// without buckets are stored once and are repeated in each histogram.
fn check_work(layout: &Layout, count: usize, bits: usize) -> Result<(), Fault> {
    let empty = layout.positive.iter().chain(&layout.negative).filter(|span| span.length == 0).count();
    if empty.saturating_mul(count) > 65_536 + bits {
        return Err(Fault::Malformed("too many spans without buckets"));
    }
    Ok(())
}
