//! Chunks written by Prometheus 3.14, with the samples that Prometheus reads from them (`shared/golden/chunk-encodings` beside the
//! checkout).

use farview_model::{CounterResetHint, FloatHistogram, Samples, Span, is_stale_nan};
use farview_tsdb::{Chunk, Encoding};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

/// A chunk and its expected samples.
pub(crate) struct RecordedChunk {
    /// Name of its block.
    pub(crate) block: String,
    /// Labels of its series.
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) chunk: Chunk,
    pub(crate) samples: Samples,
}

/// Returns the folder of the recording. Panics if it does not exist.
pub(crate) fn folder() -> PathBuf {
    let here = std::env::current_dir().unwrap();
    let mut above = here.ancestors().map(|dir| dir.join("shared/golden/chunk-encodings"));
    above.find(|folder| folder.is_dir()).expect("this test needs the folder ../shared/golden")
}

/// Returns all recorded chunks.
pub(crate) fn chunks() -> Vec<RecordedChunk> {
    let text = std::fs::read_to_string(folder().join("chunks.jsonl")).unwrap();
    let chunks = text.lines().map(|line| {
        let line: Value = serde_json::from_str(line).unwrap();
        let hex = line["bytes"].as_str().unwrap();
        let bytes = (0..hex.len()).step_by(2).map(|i| u8::from_str_radix(&hex[i..i + 2], 16).unwrap());
        let encoding = Encoding::from_byte(line["encoding"].as_u64().unwrap() as u8).unwrap();
        RecordedChunk {
            block: line["block"].as_str().unwrap().to_owned(),
            labels: serde_json::from_value(line["labels"].clone()).unwrap(),
            chunk: Chunk { encoding, data: bytes.collect::<Vec<u8>>().into() },
            samples: samples(&line),
        }
    });
    let chunks: Vec<RecordedChunk> = chunks.collect();
    assert_eq!(chunks.len(), 150);
    chunks
}

/// Parses a number. Integers are JSON numbers. Floats are strings; that of a NaN also contains its bits.
fn number(value: &Value) -> f64 {
    match value {
        Value::Null => 0.0,
        Value::String(text) => match text.strip_prefix("NaN:") {
            Some(bits) => f64::from_bits(u64::from_str_radix(bits, 16).unwrap()),
            None => text.parse().unwrap(),
        },
        number => number.as_u64().map_or_else(|| number.as_i64().unwrap() as f64, |number| number as f64),
    }
}

fn list<T>(value: &Value, read: impl Fn(&Value) -> T) -> Vec<T> {
    value.as_array().map(|all| all.iter().map(read).collect()).unwrap_or_default()
}

fn histogram(sample: &Value) -> FloatHistogram {
    if is_stale_nan(number(&sample["sum"])) {
        return FloatHistogram::stale();
    }
    let span =
        |span: &Value| Span { offset: span[0].as_i64().unwrap() as i32, length: span[1].as_u64().unwrap() as u32 };
    let schema = sample["schema"].as_i64().unwrap_or(0) as i32;
    FloatHistogram {
        counter_reset_hint: match sample["hint"].as_u64().unwrap_or(0) {
            0 => CounterResetHint::Unknown,
            1 => CounterResetHint::Reset,
            2 => CounterResetHint::NotReset,
            _ => CounterResetHint::Gauge,
        },
        schema,
        zero_threshold: number(&sample["zero_threshold"]),
        zero_count: number(&sample["zero_count"]),
        count: number(&sample["count"]),
        sum: number(&sample["sum"]),
        positive_spans: list(&sample["positive_spans"], span),
        negative_spans: list(&sample["negative_spans"], span),
        positive_buckets: list(&sample["positive"], number),
        negative_buckets: list(&sample["negative"], number),
        custom_values: (schema == -53).then(|| list(&sample["custom"], number).into()),
    }
}

fn samples(line: &Value) -> Samples {
    let mut samples = Samples::default();
    for sample in line["samples"].as_array().unwrap() {
        let t = sample["t"].as_i64().unwrap();
        let start = sample["st"].as_i64().unwrap();
        match &sample["v"] {
            Value::Null => samples.push_histogram_with_start(t, Arc::new(histogram(sample)), start),
            value => samples.push_with_start(t, number(value), start),
        }
    }
    samples
}
