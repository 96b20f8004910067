//! The samples of a series as a sequence of points, in any order. Points are stored, so their encoding must stay readable.
//!
//! | first byte | content |
//! |---|---|
//! | 1 | a float: time, start timestamp or 0, value |
//! | 2 | a histogram: time, start timestamp or 0, and a byte string with the fields in the order of [`put_histogram`] |
//! | 3 | a chunk: first time, last time, Prometheus' byte for the encoding, and a byte string with the data |

use crate::wire::{Reader, RecordError, put_bytes, put_float, put_signed, put_unsigned};
use farview_model::histogram::CUSTOM_BUCKETS_SCHEMA;
use farview_model::{CounterResetHint, FloatHistogram, Span, TimeRange, is_stale_nan};
use farview_tsdb::Encoding;

const FLOAT: u8 = 1;
const HISTOGRAM: u8 = 2;
const CHUNK: u8 = 3;

/// One sample, or a chunk of samples.
pub(crate) struct Point<'a> {
    pub(crate) range: TimeRange,
    pub(crate) content: Content<'a>,
}

pub(crate) enum Content<'a> {
    Float { start: i64, value: f64 },
    Histogram { start: i64, data: &'a [u8] },
    Chunk { encoding: Encoding, data: &'a [u8] },
}

impl Content<'_> {
    /// Returns whether it is a stale marker.
    pub(crate) fn is_marker(&self) -> bool {
        match self {
            Self::Float { value, .. } => is_stale_nan(*value),
            Self::Histogram { data, .. } => {
                let mut data = Reader(data);
                let sum =
                    data.byte().and_then(|_| data.signed()).and_then(|_| (0..4).try_fold(0.0, |_, _| data.float()));
                sum.is_ok_and(is_stale_nan)
            }
            Self::Chunk { .. } => false,
        }
    }
}

/// Appends a float. Times are in ms, and `start` is 0 if it is unknown.
pub fn put_sample(out: &mut Vec<u8>, time: i64, start: i64, value: f64) {
    out.push(FLOAT);
    put_signed(out, time);
    put_signed(out, start);
    put_float(out, value);
}

/// Appends a valid histogram. Of its reset hint, only the difference between gauges and counters is kept: the other hints refer to the
/// previous sample, which is not known while samples may still arrive.
pub fn put_histogram(out: &mut Vec<u8>, time: i64, start: i64, histogram: &FloatHistogram) {
    out.push(HISTOGRAM);
    put_signed(out, time);
    put_signed(out, start);
    let mut data = vec![u8::from(histogram.counter_reset_hint == CounterResetHint::Gauge)];
    put_signed(&mut data, histogram.schema.into());
    for value in [histogram.zero_threshold, histogram.zero_count, histogram.count, histogram.sum] {
        put_float(&mut data, value);
    }
    for spans in [&histogram.positive_spans, &histogram.negative_spans] {
        put_unsigned(&mut data, spans.len() as u64);
        for span in spans {
            put_signed(&mut data, span.offset.into());
            put_unsigned(&mut data, span.length.into());
        }
    }
    for values in [&histogram.positive_buckets, &histogram.negative_buckets, histogram.custom_bounds()] {
        put_unsigned(&mut data, values.len() as u64);
        values.iter().for_each(|value| put_float(&mut data, *value));
    }
    put_bytes(out, &data);
}

pub(crate) fn histogram(data: &[u8]) -> Result<FloatHistogram, RecordError> {
    let mut data = Reader(data);
    let span = |data: &mut Reader<'_>| Ok(Span { offset: data.signed()? as i32, length: data.unsigned()? as u32 });
    let counter_reset_hint = if data.byte()? == 1 { CounterResetHint::Gauge } else { CounterResetHint::Unknown };
    let schema = data.signed()? as i32;
    let histogram = FloatHistogram {
        counter_reset_hint,
        schema,
        zero_threshold: data.float()?,
        zero_count: data.float()?,
        count: data.float()?,
        sum: data.float()?,
        positive_spans: data.list(span)?,
        negative_spans: data.list(span)?,
        positive_buckets: data.list(Reader::float)?,
        negative_buckets: data.list(Reader::float)?,
        custom_values: (schema == CUSTOM_BUCKETS_SCHEMA).then_some(data.list(Reader::float)?).map(Into::into),
    };
    histogram.validate().map_err(|_| RecordError("a histogram is not valid"))?;
    Ok(histogram)
}

pub(crate) fn put_chunk(out: &mut Vec<u8>, range: TimeRange, encoding: Encoding, data: &[u8]) {
    out.push(CHUNK);
    put_signed(out, range.mint);
    put_signed(out, range.maxt);
    out.push(encoding as u8);
    put_bytes(out, data);
}

pub(crate) fn points(data: &[u8]) -> impl Iterator<Item = Result<Point<'_>, RecordError>> {
    Reader(data).all(|data| {
        let kind = data.byte()?;
        let time = data.signed()?;
        let second = data.signed()?;
        let (maxt, content) = match kind {
            FLOAT => (time, Content::Float { start: second, value: data.float()? }),
            HISTOGRAM => (time, Content::Histogram { start: second, data: data.bytes()? }),
            CHUNK => {
                let encoding = Encoding::from_byte(data.byte()?).ok_or(RecordError("unknown encoding of a chunk"))?;
                (second, Content::Chunk { encoding, data: data.bytes()? })
            }
            _ => return Err(RecordError("unknown kind of sample")),
        };
        Ok(Point { range: TimeRange::new(time, maxt), content })
    })
}
