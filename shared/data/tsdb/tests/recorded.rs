//! Compares histogram chunks written by a real Prometheus with the samples that its query API returned.
//!
//! `data/native_histograms.json` was recorded from a Prometheus 3.5.3 that scraped itself: native histograms (integer counts), their
//! rates from a recording rule (float counts, gauges), and classic histograms converted to custom buckets.

use farview_model::{Samples, TimeRange};
use farview_tsdb::{Chunk, Encoding};
use serde_json::Value;

fn recorded() -> Vec<(String, Chunk, Value)> {
    let file: Vec<Value> = serde_json::from_str(include_str!("data/native_histograms.json")).unwrap();
    let bytes = |hex: &str| -> Vec<u8> {
        (0..hex.len()).step_by(2).map(|i| u8::from_str_radix(&hex[i..i + 2], 16).unwrap()).collect()
    };
    file.into_iter()
        .map(|entry| {
            let encoding = Encoding::from_byte(entry["encoding"].as_u64().unwrap() as u8).unwrap();
            let data = bytes(entry["data"].as_str().unwrap()).into();
            (entry["series"].as_str().unwrap().to_owned(), Chunk { encoding, data }, entry["samples"].clone())
        })
        .collect()
}

fn decode(chunk: &Chunk) -> Samples {
    let mut out = Samples::default();
    chunk.decode(TimeRange::ALL, &mut out).unwrap();
    out
}

/// Numbers are recorded as strings, because the JSON parser does not round them to the nearest float.
fn number(value: &Value) -> f64 {
    value.as_str().unwrap().parse().unwrap()
}

#[test]
fn chunks_have_the_samples_that_prometheus_returns() {
    let mut encodings = [0; 7];
    for (series, chunk, expected) in recorded() {
        encodings[chunk.encoding as usize] += 1;
        let samples = decode(&chunk);
        let expected = expected.as_array().unwrap();
        assert_eq!(samples.histograms.len(), expected.len(), "{series}");
        for ((t, h), expected) in samples.histogram_timestamps.iter().zip(&samples.histograms).zip(expected) {
            assert_eq!(Some(*t), expected[0].as_i64(), "{series}");
            assert_eq!(h.count, number(&expected[1]), "{series} at {t}");
            assert_eq!(h.sum, number(&expected[2]), "{series} at {t}");
            // The API returns non-empty buckets in ascending order. None of these is negative.
            let filled: Vec<f64> =
                [h.zero_count].iter().chain(&h.positive_buckets).copied().filter(|count| *count != 0.0).collect();
            let listed: Vec<f64> = expected[3].as_array().unwrap().iter().map(number).collect();
            assert_eq!(filled, listed, "{series} at {t}");
        }
    }
    assert!(encodings[Encoding::Histogram as usize] > 1 && encodings[Encoding::FloatHistogram as usize] > 1);
}

#[test]
fn encoding_decoded_samples_again_gives_the_same_bits() {
    for (series, chunk, _) in recorded() {
        let samples = decode(&chunk);
        let encode = match chunk.encoding {
            Encoding::Histogram => Chunk::encode_histograms,
            _ => Chunk::encode_float_histograms,
        };
        let chunks = encode(&samples.histogram_timestamps, &samples.histograms).unwrap();
        assert_eq!(chunks.len(), 1, "{series}");
        // The reset flag of the chunk is ignored: decoding does not preserve it.
        let body = |chunk: &Chunk| [&chunk.data[..2], &chunk.data[3..]].concat();
        assert_eq!(body(&chunks[0]), body(&chunk), "{series}");
    }
}
