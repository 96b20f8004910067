//! Decodes the records of the write-ahead log.

use super::invalid;
use bytes::Buf;
use farview_model::histogram::{CUSTOM_BUCKETS_SCHEMA, CounterResetHint, FloatHistogram, Span};
use std::io::Result;

/// A change of the memory of Prometheus. The first field is the number of the series.
#[derive(Debug, Clone, Copy)]
pub enum WalEntry<'a> {
    /// A new series, with the names and values of its labels.
    Series(u64, &'a [(&'a [u8], &'a [u8])]),
    /// A sample with its time in ms. The value is `None` for a sample with a start timestamp.
    Sample(u64, i64, Option<f64>),
    /// A native histogram with its time in ms.
    Histogram(u64, i64, &'a FloatHistogram),
    /// Samples of a series were deleted.
    Deletion(u64),
}

/// Calls `each` with the entries of a record.
pub(super) fn decode(record: &[u8], each: &mut impl FnMut(WalEntry<'_>)) -> Result<()> {
    let Some((kind, rest)) = record.split_first() else { return Ok(()) };
    let fields = Fields(rest);
    let decoded = match kind {
        1 => series(fields, each),
        2 => samples(fields, |fields, number, t| {
            fields.float().map(|value| each(WalEntry::Sample(number, t, Some(value))))
        }),
        3 => deletions(fields, each),
        // Exemplars, markers of mapped chunks and metadata.
        4..=6 => Some(()),
        7..=10 => {
            let mut histogram = FloatHistogram::default();
            samples(fields, |fields, number, t| {
                fields.histogram(matches!(kind, 8 | 10), &mut histogram)?;
                each(WalEntry::Histogram(number, t, &histogram));
                Some(())
            })
        }
        11 => samples_with_starts(fields, each),
        other => return Err(invalid(format!("unknown type of record {other}"))),
    };
    decoded.ok_or_else(|| invalid(format!("a record of type {kind} is incomplete")))
}

fn series(mut fields: Fields<'_>, each: &mut impl FnMut(WalEntry<'_>)) -> Option<()> {
    let mut labels = Vec::new();
    while !fields.0.is_empty() {
        let number = fields.0.try_get_u64().ok()?;
        labels.clear();
        for _ in 0..fields.unsigned()? {
            labels.push((fields.text()?, fields.text()?));
        }
        each(WalEntry::Series(number, &labels));
    }
    Some(())
}

/// Calls `read_value` with the series and the time of each sample.
fn samples(mut fields: Fields<'_>, mut read_value: impl FnMut(&mut Fields<'_>, u64, i64) -> Option<()>) -> Option<()> {
    if fields.0.is_empty() {
        return Some(());
    }
    // Series and times are relative to these.
    let number = fields.0.try_get_u64().ok()?;
    let t = fields.0.try_get_i64().ok()?;
    while !fields.0.is_empty() {
        let number = number.wrapping_add_signed(fields.signed()?);
        let t = t.wrapping_add(fields.signed()?);
        read_value(&mut fields, number, t)?;
    }
    Some(())
}

/// Decodes the record `SamplesV2`, which Prometheus writes with `--enable-feature=st-storage`.
fn samples_with_starts(mut fields: Fields<'_>, each: &mut impl FnMut(WalEntry<'_>)) -> Option<()> {
    if fields.0.is_empty() {
        return Some(());
    }
    // A series is relative to the previous one, and times are relative to the first ones.
    let mut number = fields.signed()?.cast_unsigned();
    let first_time = fields.signed()?;
    let first_start = fields.signed()?;
    let mut t = first_time;
    let mut start = first_start;
    loop {
        let value = fields.0.try_get_f64().ok()?;
        each(WalEntry::Sample(number, t, (start == 0).then_some(value)));
        if fields.0.is_empty() {
            return Some(());
        }
        (number, t) = (number.wrapping_add_signed(fields.signed()?), first_time.wrapping_add(fields.signed()?));
        start = match fields.0.try_get_u8().ok()? {
            0 => 0,
            1 => start,
            _ => first_start.wrapping_add(fields.signed()?),
        };
    }
}

fn deletions(mut fields: Fields<'_>, each: &mut impl FnMut(WalEntry<'_>)) -> Option<()> {
    while !fields.0.is_empty() {
        each(WalEntry::Deletion(fields.0.try_get_u64().ok()?));
        // The time range.
        fields.integers(2)?;
    }
    Some(())
}

/// The rest of a record. The methods consume fields.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn text(&mut self) -> Option<&'a [u8]> {
        let len = usize::try_from(self.unsigned()?).ok()?;
        self.0.split_off(..len)
    }

    fn unsigned(&mut self) -> Option<u64> {
        prost::encoding::decode_varint(&mut self.0).ok()
    }

    fn signed(&mut self) -> Option<i64> {
        self.unsigned().map(farview_model::varint::unzigzag)
    }

    fn float(&mut self) -> Option<f64> {
        self.0.try_get_f64().ok()
    }

    fn integers(&mut self, count: u64) -> Option<()> {
        (0..count).try_for_each(|_| self.unsigned().map(drop))
    }

    fn histogram(&mut self, is_float: bool, out: &mut FloatHistogram) -> Option<()> {
        let is_gauge = self.0.try_get_u8().ok()? == 3;
        out.counter_reset_hint = if is_gauge { CounterResetHint::Gauge } else { CounterResetHint::Unknown };
        out.schema = self.signed()?.try_into().ok()?;
        out.zero_threshold = self.float()?;
        for count in [&mut out.zero_count, &mut out.count] {
            *count = if is_float { self.float()? } else { self.unsigned()? as f64 };
        }
        out.sum = self.float()?;
        for spans in [&mut out.positive_spans, &mut out.negative_spans] {
            spans.clear();
            for _ in 0..self.unsigned()? {
                spans.push(Span { offset: self.signed()?.try_into().ok()?, length: self.unsigned()?.try_into().ok()? });
            }
        }
        for buckets in [&mut out.positive_buckets, &mut out.negative_buckets] {
            buckets.clear();
            for _ in 0..self.unsigned()? {
                // An integer is the difference to the previous bucket.
                buckets.push(if is_float {
                    self.float()?
                } else {
                    buckets.last().unwrap_or(&0.0) + self.signed()? as f64
                });
            }
        }
        out.custom_values = None;
        if out.schema == CUSTOM_BUCKETS_SCHEMA {
            out.custom_values = Some((0..self.unsigned()?).map(|_| self.float()).collect::<Option<_>>()?);
        }
        Some(())
    }
}
