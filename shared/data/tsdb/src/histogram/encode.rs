//! Encodes histogram chunks.
//!
//! Like Prometheus, this starts a new chunk at a counter reset, between gauges and counters, and after a stale marker. It also starts one
//! after [`MAX_SAMPLES`], where Prometheus limits the size in bytes, and if the layout changes, where Prometheus prefers to encode the
//! previous chunk again with the buckets of both.

use super::layout::{Layout, bucket_count};
use super::{GAUGE, HEADER_LEN, NOT_RESET, RESET};
use crate::bits::BitWriter;
use crate::encoding::MAX_SAMPLES;
use crate::start::StartWriter;
use crate::varbit;
use crate::xor::XorWriter;
use farview_model::{CounterResetHint, FloatHistogram, is_stale_nan};
use std::sync::Arc;

/// An error while encoding histograms.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// The number of buckets does not match the spans.
    #[error("histogram {index}: the number of buckets does not match the spans")]
    BucketCount {
        /// Position of the histogram.
        index: usize,
    },
    /// A count is not an integer, so that the histogram cannot be encoded with integer counts.
    #[error("histogram {index}: a count is not an integer")]
    NotWhole {
        /// Position of the histogram.
        index: usize,
    },
}

/// Encodes histograms as chunks with float counts. `starts` has a start timestamp for each sample, or is empty if no sample has one. With
/// `None`, the encoding is one without start timestamps.
pub(crate) fn encode_float(
    timestamps: &[i64],
    histograms: &[Arc<FloatHistogram>],
    starts: Option<&[i64]>,
) -> Result<Vec<Vec<u8>>, EncodeError> {
    check(histograms, |_| true)?;
    Ok(chunks(timestamps, histograms, starts, floats))
}

/// Encodes histograms with the same buckets as a single chunk with float counts.
pub(crate) fn encode_aggregated(
    timestamps: &[i64],
    histograms: &[Arc<FloatHistogram>],
) -> Result<Vec<u8>, EncodeError> {
    check(histograms, |_| true)?;
    let Some(first) = histograms.first() else { return Ok(vec![0; HEADER_LEN]) };
    let is_other = |histogram: &Arc<FloatHistogram>| {
        histogram.positive_buckets.len() != first.positive_buckets.len()
            || histogram.negative_buckets.len() != first.negative_buckets.len()
    };
    if let Some(index) = histograms.iter().position(is_other) {
        return Err(EncodeError::BucketCount { index });
    }
    let flags = if first.counter_reset_hint == CounterResetHint::Gauge { GAUGE } else { 0 };
    Ok(chunk(timestamps, histograms, None, flags, floats))
}

/// Like [`encode_float`], but with integer counts.
pub(crate) fn encode_integer(
    timestamps: &[i64],
    histograms: &[Arc<FloatHistogram>],
    starts: Option<&[i64]>,
) -> Result<Vec<Vec<u8>>, EncodeError> {
    // Above 2^53, floats cannot represent every integer: such a value does not come from integer counts.
    check(histograms, |count| (0.0..=9_007_199_254_740_992.0).contains(&count) && count.fract() == 0.0)?;
    Ok(chunks(timestamps, histograms, starts, integers))
}

fn check(histograms: &[Arc<FloatHistogram>], fits: impl Fn(f64) -> bool) -> Result<(), EncodeError> {
    for (index, h) in histograms.iter().enumerate().filter(|(_, h)| !is_stale_nan(h.sum)) {
        if bucket_count(&h.positive_spans) != h.positive_buckets.len()
            || bucket_count(&h.negative_spans) != h.negative_buckets.len()
        {
            return Err(EncodeError::BucketCount { index });
        }
        if !counts(h).all(&fits) {
            return Err(EncodeError::NotWhole { index });
        }
    }
    Ok(())
}

fn counts(h: &FloatHistogram) -> impl Iterator<Item = f64> {
    [h.count, h.zero_count].into_iter().chain(h.positive_buckets.iter().chain(&h.negative_buckets).copied())
}

/// Relation of a histogram to the previous one.
#[derive(PartialEq)]
enum Step {
    Continues,
    Reset,
    NewLayout,
}

fn step(before: &FloatHistogram, next: &FloatHistogram) -> Step {
    match (is_stale_nan(before.sum), is_stale_nan(next.sum)) {
        (_, true) => return Step::Continues,
        (true, false) => return Step::NewLayout,
        (false, false) => {}
    }
    let gauge = next.counter_reset_hint == CounterResetHint::Gauge;
    let custom = |h: &FloatHistogram| h.custom_values.iter().flat_map(|v| v.iter().map(|v| v.to_bits())).collect();
    let custom_before: Vec<u64> = custom(before);
    let custom_next: Vec<u64> = custom(next);
    if gauge != (before.counter_reset_hint == CounterResetHint::Gauge)
        || before.schema != next.schema
        || before.zero_threshold.to_bits() != next.zero_threshold.to_bits()
        || before.positive_spans != next.positive_spans
        || before.negative_spans != next.negative_spans
        || custom_before != custom_next
    {
        return Step::NewLayout;
    }
    let falls = || counts(before).zip(counts(next)).any(|(before, next)| next < before);
    if !gauge && (next.counter_reset_hint == CounterResetHint::Reset || falls()) {
        return Step::Reset;
    }
    Step::Continues
}

/// Splits histograms into runs that fit into one chunk, each with the reset flag of the chunk.
fn runs(histograms: &[Arc<FloatHistogram>]) -> impl Iterator<Item = (std::ops::Range<usize>, u8)> {
    let mut start = 0;
    std::iter::from_fn(move || {
        let first = histograms.get(start)?;
        let reset = start > 0 && step(&histograms[start - 1], first) == Step::Reset;
        let flags = match first.counter_reset_hint {
            CounterResetHint::Gauge => GAUGE,
            CounterResetHint::Reset => RESET,
            _ if reset => RESET,
            CounterResetHint::NotReset => NOT_RESET,
            CounterResetHint::Unknown => 0,
        };
        let max_end = histograms.len().min(start + MAX_SAMPLES);
        let end = (start + 1..max_end)
            .find(|i| step(&histograms[i - 1], &histograms[*i]) != Step::Continues)
            .unwrap_or(max_end);
        let run = start..end;
        start = end;
        Some((run, flags))
    })
}

/// Writes the numbers of one sample, which follow its timestamp: `(bits, position of the sample)`.
type Numbers<'a> = Box<dyn FnMut(&mut BitWriter, usize) + 'a>;
/// Creates the function that writes the numbers of a run.
type Begin = fn(&[Arc<FloatHistogram>]) -> Numbers<'_>;

fn chunks(
    timestamps: &[i64],
    histograms: &[Arc<FloatHistogram>],
    starts: Option<&[i64]>,
    numbers: Begin,
) -> Vec<Vec<u8>> {
    let chunk = |(run, flags): (std::ops::Range<usize>, u8)| {
        let starts = starts.map(|starts| starts.get(run.clone()).unwrap_or_default());
        chunk(&timestamps[run.clone()], &histograms[run], starts, flags, numbers)
    };
    runs(histograms).map(chunk).collect()
}

fn chunk(
    timestamps: &[i64],
    run: &[Arc<FloatHistogram>],
    starts: Option<&[i64]>,
    flags: u8,
    numbers: Begin,
) -> Vec<u8> {
    let [high, low] = u16::try_from(run.len()).expect("a run has at most MAX_SAMPLES histograms").to_be_bytes();
    let mut bytes = Vec::with_capacity(HEADER_LEN + 64 + run.len() * 16);
    let mut starts = starts.map(|starts| StartWriter::new(starts, run.len()));
    bytes.extend(match &starts {
        None => [high, low, flags],
        Some(starts) => [high | flags, low, starts.byte()],
    });
    let mut bits = BitWriter::new(bytes);
    let stale = FloatHistogram::default();
    Layout::write(&mut bits, if is_stale_nan(run[0].sum) { &stale } else { &run[0] });
    let mut numbers = numbers(run);
    let mut delta = 0i64;
    for (i, t) in timestamps.iter().enumerate() {
        if i == 0 {
            varbit::write_int(&mut bits, *t);
        } else {
            let next = t.wrapping_sub(timestamps[i - 1]);
            varbit::write_int(&mut bits, next.wrapping_sub(delta));
            delta = next;
        }
        numbers(&mut bits, i);
        if let Some(starts) = &mut starts {
            starts.put(&mut bits, i, *t, if i == 0 { 0 } else { timestamps[i - 1] });
        }
    }
    bits.into_bytes()
}

/// Writes floats, each XORed with the previous one.
fn floats(run: &[Arc<FloatHistogram>]) -> Numbers<'_> {
    let mut columns: Vec<(u64, XorWriter)> = Vec::new();
    Box::new(move |bits, i| {
        let h = &run[i];
        // A stale marker has zeros as counts, and no buckets.
        let stale = is_stale_nan(h.sum);
        let head = if stale { [0.0, 0.0, h.sum] } else { [h.count, h.zero_count, h.sum] };
        let buckets = h.positive_buckets.iter().chain(&h.negative_buckets).filter(|_| !stale);
        for (column, value) in head.iter().chain(buckets).enumerate() {
            let raw = value.to_bits();
            match columns.get_mut(column) {
                None => {
                    bits.bits(raw, 64);
                    columns.push((raw, XorWriter::default()));
                }
                Some((before, writer)) => {
                    writer.put(bits, *before, raw);
                    *before = raw;
                }
            }
        }
    })
}

/// Writes integers as second differences, and the sum XORed.
fn integers(run: &[Arc<FloatHistogram>]) -> Numbers<'_> {
    let mut columns: Vec<(i64, i64)> = Vec::new();
    let mut sum = XorWriter::default();
    Box::new(move |bits, i| {
        let h = &run[i];
        let stale = is_stale_nan(h.sum);
        let whole = |count: f64| if stale { 0 } else { count as i64 };
        let head = [whole(h.count), whole(h.zero_count)];
        let buckets = deltas(&h.positive_buckets).chain(deltas(&h.negative_buckets)).filter(|_| !stale);
        for (column, value) in head.into_iter().chain(buckets).enumerate() {
            if column == head.len() {
                put_sum(bits, &mut sum, run, i);
            }
            match columns.get_mut(column) {
                None => {
                    if column < head.len() {
                        varbit::write_uint(bits, value as u64);
                    } else {
                        varbit::write_int(bits, value);
                    }
                    columns.push((value, 0));
                }
                Some((before, delta)) => {
                    let next = value.wrapping_sub(*before);
                    // The counts of a stale marker have no meaning and are written as unchanged.
                    varbit::write_int(bits, if stale { 0 } else { next.wrapping_sub(*delta) });
                    (*before, *delta) = (value, next);
                }
            }
        }
        if stale || h.positive_buckets.is_empty() && h.negative_buckets.is_empty() {
            put_sum(bits, &mut sum, run, i);
        }
    })
}

fn put_sum(bits: &mut BitWriter, writer: &mut XorWriter, run: &[Arc<FloatHistogram>], i: usize) {
    let sum = run[i].sum.to_bits();
    if i == 0 {
        bits.bits(sum, 64);
    } else {
        writer.put(bits, run[i - 1].sum.to_bits(), sum);
    }
}

/// Returns the difference between each bucket and the one before it.
fn deltas(buckets: &[f64]) -> impl Iterator<Item = i64> + '_ {
    let mut before = 0i64;
    buckets.iter().map(move |bucket| {
        let value = *bucket as i64;
        value - std::mem::replace(&mut before, value)
    })
}
