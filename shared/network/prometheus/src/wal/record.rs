//! Decodes the records of the write-ahead log.

use super::invalid;
use bytes::Buf;
use farview_model::histogram::CUSTOM_BUCKETS_SCHEMA;
use std::io::Result;

/// A change of the memory of Prometheus. The first field is the number of the series.
#[derive(Debug, Clone, Copy)]
pub enum WalEntry<'a> {
    /// A new series, with the names and values of its labels.
    Series(u64, &'a [(&'a [u8], &'a [u8])]),
    /// A sample with its time in ms. The value is `None` for a native histogram, and for a sample with a start timestamp.
    Sample(u64, i64, Option<f64>),
    /// Samples of a series were deleted.
    Deletion(u64),
}

/// Calls `each` with the entries of a record.
pub(super) fn decode(record: &[u8], each: &mut impl FnMut(WalEntry<'_>)) -> Result<()> {
    let Some((kind, rest)) = record.split_first() else { return Ok(()) };
    let fields = Fields(rest);
    let decoded = match kind {
        1 => series(fields, each),
        2 => samples(fields, |fields| fields.0.try_get_f64().ok().map(Some), each),
        3 => deletions(fields, each),
        // Exemplars, markers of mapped chunks and metadata.
        4..=6 => Some(()),
        7..=10 => samples(fields, |fields| fields.histogram(matches!(kind, 8 | 10)).map(|()| None), each),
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

fn samples(
    mut fields: Fields<'_>,
    value: impl Fn(&mut Fields<'_>) -> Option<Option<f64>>,
    each: &mut impl FnMut(WalEntry<'_>),
) -> Option<()> {
    if fields.0.is_empty() {
        return Some(());
    }
    // Series and times are relative to these.
    let (number, t) = (fields.0.try_get_u64().ok()?, fields.0.try_get_i64().ok()?);
    while !fields.0.is_empty() {
        let (number, t) = (number.wrapping_add_signed(fields.signed()?), t.wrapping_add(fields.signed()?));
        each(WalEntry::Sample(number, t, value(&mut fields)?));
    }
    Some(())
}

/// Decodes the record `SamplesV2`, which Prometheus writes with `--enable-feature=st-storage`.
fn samples_with_starts(mut fields: Fields<'_>, each: &mut impl FnMut(WalEntry<'_>)) -> Option<()> {
    if fields.0.is_empty() {
        return Some(());
    }
    // A series is relative to the previous one, and times are relative to the first ones.
    let (mut number, first_time, first_start) = (fields.signed()?.cast_unsigned(), fields.signed()?, fields.signed()?);
    let (mut t, mut start) = (first_time, first_start);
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
        self.unsigned().map(|zigzag| (zigzag >> 1) as i64 ^ -((zigzag & 1) as i64))
    }

    fn floats(&mut self, count: u64) -> Option<()> {
        self.0 = self.0.get(usize::try_from(count.checked_mul(8)?).ok()?..)?;
        Some(())
    }

    fn integers(&mut self, count: u64) -> Option<()> {
        (0..count).try_for_each(|_| self.unsigned().map(drop))
    }

    fn histogram(&mut self, is_float: bool) -> Option<()> {
        let counts = if is_float { Self::floats } else { Self::integers };
        self.0.try_get_u8().ok()?;
        let schema = self.signed()?;
        // The zero threshold, the zero count and the count, and the sum.
        self.floats(1)?;
        counts(self, 2)?;
        self.floats(1)?;
        for _positive_and_negative in 0..2 {
            let spans = self.unsigned()?;
            self.integers(spans.checked_mul(2)?)?;
        }
        for _positive_and_negative in 0..2 {
            let buckets = self.unsigned()?;
            counts(self, buckets)?;
        }
        let bounds = if schema == i64::from(CUSTOM_BUCKETS_SCHEMA) { self.unsigned()? } else { 0 };
        self.floats(bounds)
    }
}
