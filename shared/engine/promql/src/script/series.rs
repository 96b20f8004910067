//! The series notation: `metric{label="value"} 0+10x5 _ stale {{schema:0 sum:1 count:2 buckets:[1 1]}}`.

use super::cursor::Cursor;
use super::histogram;
use crate::duration;
use crate::quote::unquote;
use farview_model::{FloatHistogram, Labels, LabelsBuilder, METRIC_NAME, STALE_NAN_BITS};
use std::num::IntErrorKind;

/// A value in a sequence.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// A float, which may be a stale marker.
    Float(f64),
    /// A histogram, and whether its counter reset hint was given.
    Histogram(Box<FloatHistogram>, bool),
}

/// A series with one value per step; `None` if there is no sample.
#[derive(Debug, Clone, PartialEq)]
pub struct SeriesDescription {
    /// The labels of the series.
    pub labels: Labels,
    /// The values.
    pub values: Vec<Option<Value>>,
}

/// The start timestamps of a series, as offsets from the timestamps of its samples, in ms.
#[derive(Debug, Clone, PartialEq)]
pub struct StartDescription {
    /// The labels of the series.
    pub labels: Labels,
    /// The offsets, one per step.
    pub offsets: Vec<Option<i64>>,
}

/// Maximum number of values in a sequence.
const MAX_VALUES: usize = 5_000_000;

/// Parses a line with a series and its values.
///
/// # Errors
/// A description of the error and its position.
pub fn parse_series(line: &str) -> Result<SeriesDescription, String> {
    let mut cursor = Cursor { text: line, at: 0 };
    let labels = cursor.metric()?;
    let values = cursor.sequence(Cursor::values)?;
    Ok(SeriesDescription { labels, values })
}

/// Parses a line with start timestamps, which has `@st` after the series. Returns `None` for other lines.
///
/// # Errors
/// See [`parse_series`].
pub fn parse_start(line: &str) -> Result<Option<StartDescription>, String> {
    let mut cursor = Cursor { text: line, at: 0 };
    let labels = cursor.metric()?;
    if !cursor.take("@st") {
        return Ok(None);
    }
    let offsets = cursor.sequence(Cursor::offsets)?;
    Ok(Some(StartDescription { labels, offsets }))
}

impl Cursor<'_> {
    fn metric(&mut self) -> Result<Labels, String> {
        let mut labels = LabelsBuilder::default();
        if self.byte().is_ascii_digit() {
            return self.error("expected a metric");
        }
        let name = self.take_while(|byte| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b':');
        labels.set(METRIC_NAME, name);
        if !self.rest().starts_with("{{") && self.take("{") && !self.braces(&mut labels)? {
            return self.error("expected a label");
        }
        Ok(labels.build())
    }

    /// Parses labels up to the closing brace. Returns whether they are valid.
    fn braces(&mut self, labels: &mut LabelsBuilder) -> Result<bool, String> {
        loop {
            self.spaces();
            if self.take("}") {
                return Ok(true);
            }
            let quoted = matches!(self.byte(), b'"' | b'\'' | b'`');
            let name = if quoted { self.string()? } else { self.word().to_owned() };
            self.spaces();
            if self.take("=") {
                self.spaces();
                let value = self.string()?;
                labels.set(&name, &value);
            } else if quoted {
                labels.set(METRIC_NAME, &name);
            } else {
                return Ok(false);
            }
            self.spaces();
            if !self.take(",") && self.byte() != b'}' {
                return Ok(false);
            }
        }
    }

    fn string(&mut self) -> Result<String, String> {
        let start = self.at;
        let open = self.byte();
        if !matches!(open, b'"' | b'\'' | b'`') {
            return self.error("expected a string");
        }
        self.at += 1;
        while self.byte() != open {
            if self.at >= self.text.len() {
                return self.error("unterminated string");
            }
            self.at += if self.byte() == b'\\' && open != b'`' { 2 } else { 1 };
        }
        self.at += 1;
        let bytes = self.text.get(start..self.at).and_then(|text| unquote(text).ok());
        match bytes.map(String::from_utf8) {
            Some(Ok(text)) => Ok(text),
            _ => self.error("expected a string"),
        }
    }

    fn sequence<T: Clone>(
        &mut self,
        item: impl Fn(&mut Self, &mut Vec<Option<T>>) -> Result<(), String>,
    ) -> Result<Vec<Option<T>>, String> {
        let mut out = Vec::new();
        loop {
            let spaces = self.spaces();
            if self.at == self.text.len() {
                return Ok(out);
            }
            if !spaces && !out.is_empty() {
                return self.error("expected a space");
            }
            if self.take("_") {
                let times = self.times()?.unwrap_or(1);
                out.resize(out.len() + times, None);
            } else {
                item(self, &mut out)?;
            }
            if out.len() > MAX_VALUES {
                return self.too_many_values();
            }
        }
    }

    /// Parses a number of repetitions: `xN`.
    fn times(&mut self) -> Result<Option<usize>, String> {
        if !self.take("x") {
            return Ok(None);
        }
        match self.take_while(|byte| byte.is_ascii_digit()).parse::<usize>() {
            Ok(times) if times <= MAX_VALUES => Ok(Some(times)),
            Err(error) if *error.kind() == IntErrorKind::Empty => self.error("expected a number of repetitions"),
            _ => self.too_many_values(),
        }
    }

    fn too_many_values<T>(&self) -> Result<T, String> {
        self.error(&format!("the series exceeds the limit of {MAX_VALUES} values"))
    }

    fn values(&mut self, out: &mut Vec<Option<Value>>) -> Result<(), String> {
        if self.take("{{") {
            return self.histograms(out);
        }
        if self.take("stale") {
            out.push(Some(Value::Float(f64::from_bits(STALE_NAN_BITS))));
            return Ok(());
        }
        let mut value = self.number()?;
        out.push(Some(Value::Float(value)));
        if let Some(sign) = self.sign() {
            let delta = self.number()?;
            let Some(times) = self.times()? else { return self.error("expected a number of repetitions") };
            for _ in 0..times {
                value += sign * delta;
                out.push(Some(Value::Float(value)));
            }
        } else if let Some(times) = self.times()? {
            out.resize(out.len() + times, Some(Value::Float(value)));
        }
        Ok(())
    }

    fn histograms(&mut self, out: &mut Vec<Option<Value>>) -> Result<(), String> {
        let (mut value, hint) = self.histogram()?;
        out.push(Some(Value::Histogram(Box::new(value.clone()), hint)));
        if let Some(sign) = self.sign() {
            if !self.take("{{") {
                return self.error("expected a histogram");
            }
            let (delta, _) = self.histogram()?;
            if value.schema > delta.schema {
                return self.error("the schema of the first histogram exceeds that of the second");
            }
            let Some(times) = self.times()? else { return self.error("expected a number of repetitions") };
            for _ in 0..times {
                value = histogram::add(&value, &delta, sign);
                out.push(Some(Value::Histogram(Box::new(value.clone()), hint)));
            }
        } else if let Some(times) = self.times()? {
            out.resize(out.len() + times, Some(Value::Histogram(Box::new(value), hint)));
        }
        Ok(())
    }

    /// Parses a duration with an optional sign and returns it in milliseconds.
    fn offset(&mut self) -> Result<i64, String> {
        let negative = self.sign() == Some(-1.0);
        let text = self.take_while(|byte| byte.is_ascii_digit() || b"ywdhms".contains(&byte));
        match duration::parse(text) {
            Ok(millis) => Ok(if negative { -millis } else { millis }),
            Err(error) => self.error(&error.to_string()),
        }
    }

    fn offsets(&mut self, out: &mut Vec<Option<i64>>) -> Result<(), String> {
        let mut offset = self.offset()?;
        out.push(Some(offset));
        if matches!(self.byte(), b'+' | b'-') {
            let delta = self.offset()?;
            let Some(times) = self.times()? else { return self.error("expected a number of repetitions") };
            for _ in 0..times {
                offset += delta;
                out.push(Some(offset));
            }
        } else if let Some(times) = self.times()? {
            out.resize(out.len() + times, Some(offset));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn floats(line: &str) -> Vec<Option<f64>> {
        let series = parse_series(line).unwrap();
        let float = |value: Value| match value {
            Value::Float(value) => value,
            Value::Histogram(..) => panic!("a histogram"),
        };
        series.values.into_iter().map(|value| value.map(float)).collect()
    }

    #[test]
    fn parses_sequences_of_floats() {
        let some = |values: &[f64]| values.iter().copied().map(Some).collect::<Vec<_>>();
        for (items, values) in [
            ("1 2 -3.5", vec![Some(1.0), Some(2.0), Some(-3.5)]),
            ("1x2", some(&[1.0, 1.0, 1.0])),
            ("0+10x2", some(&[0.0, 10.0, 20.0])),
            ("-2-1x2", some(&[-2.0, -3.0, -4.0])),
            ("1e3+1e-1x1", some(&[1000.0, 1000.1])),
            ("1_000 010 1m30s", some(&[1000.0, 8.0, 90.0])),
            ("_ 1 _x2", vec![None, Some(1.0), None, None]),
            ("Inf -inf", some(&[f64::INFINITY, f64::NEG_INFINITY])),
            ("0x0", some(&[0.0])),
        ] {
            assert_eq!(floats(&format!("m {items}")), values, "{items}");
        }
        assert!(floats("m NaN")[0].unwrap().is_nan());
        assert_eq!(floats("m stale")[0].unwrap().to_bits(), STALE_NAN_BITS);
    }

    #[test]
    fn parses_all_notations_of_metric_names_and_labels() {
        for (line, labels) in [
            ("m 1", vec![("__name__", "m")]),
            ("a:b{c=\"d\", e='f',} 1", vec![("__name__", "a:b"), ("c", "d"), ("e", "f")]),
            ("{\"a.b\", \"c d\"=`e`} 1", vec![("__name__", "a.b"), ("c d", "e")]),
            ("{} 1", vec![]),
            ("{a=\"x\\\"}\"} 1", vec![("a", "x\"}")]),
        ] {
            assert_eq!(parse_series(line).unwrap().labels, Labels::from_pairs(labels), "{line}");
        }
    }

    #[test]
    fn histograms_can_be_repeated_and_incremented() {
        let line = "m {{schema:1 sum:-0.3 count:3.1 z_bucket:7.1 z_bucket_w:0.05 buckets:[5.1 10 7] offset:-3 n_buckets:[4.1 5] n_offset:-5 counter_reset_hint:gauge}}+{{sum:1 schema:1}}x1";
        let values = parse_series(line).unwrap().values;
        let [Some(Value::Histogram(first, true)), Some(Value::Histogram(second, _))] = &values[..] else { panic!() };
        assert_eq!((first.schema, first.sum, first.zero_threshold), (1, -0.3, 0.05));
        assert_eq!((first.positive_spans[0].offset, first.positive_spans[0].length), (-3, 3));
        assert_eq!(first.negative_buckets, [4.1, 5.0]);
        assert_eq!(second.sum, 0.7);
        assert_eq!(second.positive_buckets, first.positive_buckets);
    }

    #[test]
    fn start_timestamps_are_offsets() {
        let line = "m{a=\"b\"}@st _ -30s-1mx2 1ms 0x1";
        let start = parse_start(line).unwrap().unwrap();
        assert_eq!(start.offsets, [None, Some(-30_000), Some(-90_000), Some(-150_000), Some(1), Some(0), Some(0)]);
        assert_eq!(parse_start("m{a=\"b\"} 1 2"), Ok(None));
    }

    #[test]
    fn long_series_are_parsed_up_to_a_named_limit() {
        assert_eq!(parse_series("m 1x1000000").unwrap().values.len(), 1_000_001);
        for line in ["m 1x9999999", "m _x99999999999999999999999"] {
            assert!(parse_series(line).unwrap_err().contains("limit of 5000000 values"), "{line}");
        }
    }

    #[test]
    fn rejects_invalid_series() {
        for line in
            ["m x", "m 1y2", "m{a=} 1", "m{a 1", "m 1x", "m 1+x5", "m 1+1", "m {{foo:1}}", "m {{sum:1}", "m 1x9999999"]
        {
            assert!(parse_series(line).is_err(), "{line}");
        }
    }
}
