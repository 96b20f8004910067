//! Decodes the messages of Prometheus remote write 1.0 and 2.0.
//!
//! Labels stay slices of the request. A generated decoder would allocate each of them, and would refuse the whole request for one label
//! that is not UTF-8.

use crate::intake::Intake;
use crate::memory::Memory;
use crate::refusal::Refusal;
use crate::sample::{Sample, Series, Value, exemplar};
use bytes::Bytes;
use farview_model::{FloatHistogram, METRIC_NAME};
use farview_proto::prometheus_copy::Histogram;
use farview_storeapi::FrameError;
use farview_storeapi::wire::{Cursor, Field};
use prost::Message;

/// The names of the metric types, by their numbers in both versions.
const TYPES: [&str; 8] = ["unknown", "counter", "gauge", "histogram", "gaugehistogram", "summary", "info", "stateset"];
const NOT_UTF8: &str = "a label is not valid UTF-8";
/// A decoded series is at most this many times larger than its message.
const EXPANSION: usize = 16;

/// The version of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Version {
    V1,
    V2,
}

struct Decoder<'a> {
    body: &'a Bytes,
    version: Version,
    /// `None` for a symbol that is not UTF-8.
    symbols: Vec<Option<&'a str>>,
    series: Series<'a>,
    references: Vec<u64>,
}

/// Decodes an uncompressed `prometheus.WriteRequest` or `io.prometheus.write.v2.Request`.
pub(crate) fn decode(version: Version, body: &Bytes, intake: &mut Intake) -> Result<(), Refusal> {
    let mut decoder = Decoder { body, version, symbols: Vec::new(), series: Series::default(), references: Vec::new() };
    let mut request = Cursor::new(body);
    while version == Version::V2
        && let Some(field) = request.field()?
    {
        if let (4, Field::Bytes(start, end)) = field {
            intake.memory.add(2 * size_of::<&str>())?;
            decoder.symbols.push(request.text(start, end).ok());
        }
    }
    let mut request = Cursor::new(body);
    let mut largest = 0;
    while let Some((number, field)) = request.field()? {
        let Field::Bytes(start, end) = field else { continue };
        match (version, number) {
            (Version::V1, 1) | (Version::V2, 5) => {
                intake.memory.add((end - start).saturating_sub(largest) * EXPANSION)?;
                largest = largest.max(end - start);
                let read = if version == Version::V1 {
                    short_labels(&body[start..end], &mut decoder.series.labels)
                } else {
                    0
                };
                decoder.series(request.within(start + read, end), intake)?;
            }
            (Version::V1, 3) => metadata_v1(request.within(start, end), intake)?,
            // Without this check, the request would be acknowledged as an empty one.
            (Version::V1, 5) | (Version::V2, 1) => {
                return Err(Refusal::invalid(
                    "the message has another version of remote write than the header Content-Type",
                ));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Reads the labels at the start of a series of version 1.0, as long as they are shorter than 128 bytes and have the usual encoding. Returns
/// the number of bytes read. Their tags and lengths are then ASCII, so that one check of UTF-8 is enough for all of them.
fn short_labels<'a>(series: &'a [u8], out: &mut Vec<(&'a str, &'a str)>) -> usize {
    let mut end = 0;
    while let Some(&[0x0a, len @ ..0x80, ..]) = series.get(end..)
        && end + 2 + usize::from(len) <= series.len()
    {
        end += 2 + usize::from(len);
    }
    let Ok(mut rest) = std::str::from_utf8(&series[..end]) else { return 0 };
    while let &[_, len, 0x0a, name_len, ..] = rest.as_bytes()
        && let Some((label, after)) = rest.split_at_checked(2 + usize::from(len))
        && let Some((name, value)) = label.get(4..).and_then(|label| label.split_at_checked(name_len.into()))
        && let &[0x12, value_len, ..] = value.as_bytes()
        && let Some(value) = value.get(2..).filter(|value| value.len() == usize::from(value_len))
    {
        out.push((name, value));
        rest = after;
    }
    end - rest.len()
}

fn type_name(number: u64) -> &'static str {
    TYPES.get(number as usize).unwrap_or(&TYPES[0])
}

fn metadata_v1(mut message: Cursor<'_>, intake: &mut Intake) -> Result<(), Refusal> {
    let mut metric_type = 0;
    let mut texts = [""; 6];
    while let Some(field) = message.field()? {
        match field {
            (1, Field::Varint(number)) => metric_type = number,
            (number @ (2 | 4 | 5), Field::Bytes(start, end)) => {
                texts[number as usize] = message.text(start, end).unwrap_or_default()
            }
            _ => {}
        }
    }
    intake.describe(texts[2], type_name(metric_type), texts[4], texts[5])
}

/// Returns the integer fields with these numbers, or 0 for missing ones.
fn integers<const N: usize>(mut message: Cursor<'_>, numbers: [u64; N]) -> Result<[u64; N], FrameError> {
    let mut values = [0; N];
    while let Some((number, field)) = message.field()? {
        if let (Some(at), Field::Varint(value)) = (numbers.iter().position(|wanted| *wanted == number), field) {
            values[at] = value;
        }
    }
    Ok(values)
}

impl<'a> Decoder<'a> {
    fn series(&mut self, mut message: Cursor<'a>, intake: &mut Intake) -> Result<(), Refusal> {
        let mut labels = std::mem::take(&mut self.series.labels);
        let mut created = 0;
        let mut metadata = [0; 3];
        self.series.fault = self.labels(message, &mut labels)?;
        self.series.labels = labels;
        while let Some((number, field)) = message.field()? {
            match (self.version, number, field) {
                (_, 2, Field::Bytes(start, end)) => self.sample(message.within(start, end))?,
                (Version::V1, 3, Field::Bytes(start, end)) | (Version::V2, 4, Field::Bytes(start, end)) => {
                    self.exemplar(message.within(start, end), &mut intake.memory)?;
                }
                (Version::V1, 4, Field::Bytes(start, end)) | (Version::V2, 3, Field::Bytes(start, end)) => {
                    intake.memory.add(size_of::<Histogram>() + size_of::<FloatHistogram>())?;
                    let sent = Histogram::decode(&self.body[start..end])
                        .map_err(|_| message.error("a histogram is malformed"))?;
                    let [start] = integers(message.within(start, end), [17])?;
                    let value = Value::Histogram(Box::new(farview_storeapi::histogram::from_proto(&sent)));
                    self.series.samples.push(Sample { time: sent.timestamp, start: start as i64, value });
                }
                (Version::V2, 5, Field::Bytes(start, end)) => {
                    metadata = integers(message.within(start, end), [1, 3, 4])?
                }
                // Early versions of 2.0 have one start timestamp for the whole series.
                (Version::V2, 6, Field::Varint(time)) => created = time as i64,
                _ => {}
            }
        }
        self.series.samples.iter_mut().filter(|sample| sample.start == 0).for_each(|sample| sample.start = created);
        if metadata != [0; 3] {
            self.describe(metadata, intake)?;
        }
        intake.add(&mut self.series)
    }

    fn describe(&self, [metric_type, help, unit]: [u64; 3], intake: &mut Intake) -> Result<(), Refusal> {
        let name = self.series.labels.iter().find(|(name, _)| *name == METRIC_NAME).map_or("", |(_, value)| value);
        let metric_type = type_name(metric_type);
        let family = ["_bucket", "_sum", "_count"].iter().find_map(|suffix| name.strip_suffix(suffix));
        let family =
            family.filter(|_| ["histogram", "gaugehistogram", "summary"].contains(&metric_type)).unwrap_or(name);
        intake.describe(
            family,
            metric_type,
            self.symbol(help).unwrap_or_default(),
            self.symbol(unit).unwrap_or_default(),
        )
    }

    fn symbol(&self, reference: u64) -> Result<&'a str, &'static str> {
        self.symbols
            .get(reference as usize)
            .ok_or("a label refers to a symbol that the request does not have")?
            .ok_or(NOT_UTF8)
    }

    /// Reads the labels of a series or an exemplar. Returns their fault, if they have one.
    fn labels(
        &mut self,
        mut message: Cursor<'a>,
        out: &mut Vec<(&'a str, &'a str)>,
    ) -> Result<Option<&'static str>, FrameError> {
        let mut fault = None;
        self.references.clear();
        while let Some((number, field)) = message.field()? {
            match (self.version, number, field) {
                (Version::V1, 1, Field::Bytes(start, end)) => match message.within(start, end).label() {
                    Ok(label) => out.push(label),
                    Err(_) => fault = integers(message.within(start, end), []).map(|_| Some(NOT_UTF8))?,
                },
                (Version::V2, 1, Field::Varint(reference)) => self.references.push(reference),
                (Version::V2, 1, Field::Bytes(start, end)) => {
                    let mut packed = &self.body[start..end];
                    while !packed.is_empty() {
                        let reference = prost::encoding::decode_varint(&mut packed);
                        self.references
                            .push(reference.map_err(|_| message.error("a reference to a symbol is malformed"))?);
                    }
                }
                _ => {}
            }
        }
        let (pairs, rest) = self.references.as_chunks();
        for [name, value] in pairs {
            match (self.symbol(*name), self.symbol(*value)) {
                (Ok(name), Ok(value)) => out.push((name, value)),
                (Err(reason), _) | (_, Err(reason)) => fault = Some(reason),
            }
        }
        Ok(if rest.is_empty() { fault } else { Some("the number of references to labels is odd") })
    }

    /// Reads the float in the field `first`, and the times in the two fields after it.
    fn value_and_times(&self, mut message: Cursor<'_>, first: u64) -> Result<(f64, [i64; 2]), FrameError> {
        let mut value = 0.0;
        let mut times = [0; 2];
        while let Some((number, field)) = message.field()? {
            match (number.wrapping_sub(first), field) {
                (0, Field::Bytes(start, end)) if let Ok(bytes) = self.body[start..end].try_into() => {
                    value = f64::from_le_bytes(bytes)
                }
                (at @ (1 | 2), Field::Varint(time)) => times[at as usize - 1] = time as i64,
                (0 | 1, _) => return Err(message.error("the value or time of a sample has the wrong type")),
                _ => {}
            }
        }
        Ok((value, times))
    }

    fn sample(&mut self, message: Cursor<'_>) -> Result<(), FrameError> {
        let (value, [time, start]) = self.value_and_times(message, 1)?;
        self.series.samples.push(Sample { time, start, value: Value::Float(value) });
        Ok(())
    }

    fn exemplar(&mut self, message: Cursor<'a>, memory: &mut Memory) -> Result<(), Refusal> {
        let mut labels = Vec::new();
        let (value, [time, _]) = self.value_and_times(message, 2)?;
        if self.labels(message, &mut labels)?.is_none()
            && let Some(exemplar) = exemplar(&labels, value, time)
        {
            memory.add(exemplar.labels.size_bytes() + 2 * size_of_val(&exemplar))?;
            self.series.exemplars.push(exemplar);
        }
        Ok(())
    }
}
