//! The encodings with start timestamps: XOR2, HISTOGRAM_ST and FLOAT_HISTOGRAM_ST. Chunks written by Prometheus 3.14 have the expected
//! samples, written chunks can be read back, and arbitrary bytes are decoded or rejected.

use crate::listed;
use crate::listed::RecordedChunk;
use farview_model::{CounterResetHint, FloatHistogram, STALE_NAN_BITS, Samples, Span, TimeRange, is_stale_nan};
use farview_tsdb::{Chunk, Encoding, MAX_SAMPLES};
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Returns a description of all samples that differs if any bit of them does.
fn exact(samples: &Samples) -> String {
    let floats: Vec<u64> = samples.values.iter().map(|value| value.to_bits()).collect();
    let starts = (&samples.start_timestamps, &samples.histogram_start_timestamps);
    let bits = |values: &[f64]| values.iter().map(|value| value.to_bits()).collect::<Vec<u64>>();
    let histograms = samples.histograms.iter().map(|h| {
        let numbers = bits(&[h.zero_threshold, h.zero_count, h.count, h.sum]);
        let buckets = [&h.positive_buckets[..], &h.negative_buckets, h.custom_bounds()].map(bits);
        (h.counter_reset_hint, h.schema, numbers, &h.positive_spans, &h.negative_spans, buckets)
    });
    let histograms: Vec<_> = histograms.collect();
    format!("{:?}", (&samples.timestamps, floats, &samples.histogram_timestamps, histograms, starts))
}

fn decode(chunk: &Chunk, range: TimeRange) -> Samples {
    let mut out = Samples::default();
    chunk.decode(range, &mut out).unwrap();
    out
}

#[test]
#[ignore = "needs ../shared/golden"]
fn recorded_chunks_hold_the_samples_that_prometheus_lists() {
    let mut encodings = BTreeMap::new();
    for RecordedChunk { labels, chunk, samples: wanted, .. } in listed::chunks() {
        assert_eq!(exact(&decode(&chunk, TimeRange::ALL)), exact(&wanted), "{labels:?}");
        assert_eq!(chunk.num_samples().unwrap(), wanted.len());
        *encodings.entry(chunk.encoding as u8).or_insert(0) += 1;
        // Start timestamps stay with their samples if a chunk is appended to others or decoded in parts.
        let times: Vec<i64> = wanted.timestamps.iter().chain(&wanted.histogram_timestamps).copied().collect();
        let middle = times[times.len() / 2];
        let mut joined = decode(&chunk, TimeRange::new(i64::MIN, middle - 1));
        chunk.decode(TimeRange::new(middle, i64::MAX), &mut joined).unwrap();
        assert_eq!(joined.start_timestamps, wanted.start_timestamps, "{labels:?}");
        assert_eq!(joined.histogram_start_timestamps, wanted.histogram_start_timestamps, "{labels:?}");
        assert_eq!(joined.timestamps, wanted.timestamps);
    }
    assert_eq!(encodings.len(), 6, "{encodings:?}");
}

/// Encodes samples with start timestamps.
fn encode(encoding: Encoding, samples: &Samples) -> Vec<Chunk> {
    let times = &samples.histogram_timestamps;
    let histograms = &samples.histograms;
    let starts = &samples.histogram_start_timestamps;
    match encoding {
        Encoding::HistogramSt => Chunk::encode_histograms_st(times, histograms, starts).unwrap(),
        Encoding::FloatHistogramSt => Chunk::encode_float_histograms_st(times, histograms, starts).unwrap(),
        _ => vec![Chunk::encode_xor2(&samples.timestamps, &samples.values, &samples.start_timestamps)],
    }
}

#[test]
#[ignore = "needs ../shared/golden"]
fn encoding_decoded_samples_again_gives_the_same_bits() {
    let mut same = 0;
    for RecordedChunk { labels, chunk, .. } in
        listed::chunks().into_iter().filter(|one| one.chunk.encoding.has_starts())
    {
        let case = labels.get("case").map_or("", String::as_str);
        // A writer that reopens a chunk has lost its window. The random cases reopen chunks as well. Integers above 2^53 cannot be
        // represented as floats.
        if case.starts_with("reopened") || case.starts_with("random") || case == "huge counts" {
            continue;
        }
        let samples = decode(&chunk, TimeRange::ALL);
        // The encoder may start a new chunk after fewer histograms than Prometheus.
        if samples.histograms.len() > MAX_SAMPLES {
            continue;
        }
        let again = encode(chunk.encoding, &samples);
        assert_eq!(again.len(), 1, "{labels:?}");
        // The reset flag of the chunk is ignored: decoding does not preserve it.
        let mask = if chunk.encoding.is_float() { 0xff } else { 0x3f };
        assert_eq!(again[0].data[0] & mask, chunk.data[0] & mask, "{labels:?}");
        assert_eq!(again[0].data[1..], chunk.data[1..], "{labels:?}");
        same += 1;
    }
    assert!(same > 100, "{same}");
}

/// Generates samples with all kinds of intervals, values and start timestamps that a chunk can contain.
fn arb_samples() -> impl Strategy<Value = Samples> {
    let step =
        prop_oneof![8 => Just(15_000i64), 3 => 14_990i64..15_010, 1 => 1i64..9_000, 1 => 1i64..2_000_000_000_000];
    let value = prop_oneof![
        8 => (0i64..1_000_000).prop_map(|n| n as f64),
        4 => Just(0.1),
        2 => any::<u64>().prop_map(f64::from_bits),
        2 => Just(f64::from_bits(STALE_NAN_BITS)),
    ];
    // 0: unchanged, 1: unknown, 2: the previous timestamp, others: the number itself.
    let start = prop_oneof![20 => Just(0i64), 1 => Just(1), 2 => Just(2), 1 => any::<i64>()];
    let samples = proptest::collection::vec((step, value, start), 0..260);
    (-1_000_000_000_000i64..2_000_000_000_000, any::<bool>(), samples).prop_map(|(first, known, steps)| {
        let mut t = first;
        let mut start = if known { first - 5_000 } else { 0 };
        let mut samples = Samples::default();
        for (step, value, change) in steps {
            start = match change {
                0 => start,
                1 => 0,
                2 => t,
                any => any,
            };
            t += step;
            samples.push_with_start(t, value, start);
        }
        samples
    })
}

/// Returns samples with the same timestamps and start timestamps, but with histograms as values.
fn as_histograms(floats: &Samples, float_counts: bool) -> Samples {
    let mut samples = Samples::default();
    let mut count = 0.0;
    for (i, t) in floats.timestamps.iter().enumerate() {
        count += if float_counts { 1.5 } else { 2.0 };
        let histogram = match is_stale_nan(floats.values[i]) {
            true => FloatHistogram::stale(),
            false => FloatHistogram {
                schema: 3,
                count: 2.0 * count,
                sum: floats.values[i],
                positive_spans: vec![Span { offset: -4, length: 2 }],
                positive_buckets: vec![count, count],
                ..FloatHistogram::default()
            },
        };
        samples.push_histogram_with_start(*t, Arc::new(histogram), floats.start_timestamp(i));
    }
    samples
}

fn all_kinds(floats: &Samples) -> [(Encoding, Samples); 3] {
    [
        (Encoding::Xor2, floats.clone()),
        (Encoding::HistogramSt, as_histograms(floats, false)),
        (Encoding::FloatHistogramSt, as_histograms(floats, true)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn written_chunks_can_be_read_back(floats in arb_samples()) {
        for (encoding, samples) in all_kinds(&floats) {
            let mut out = Samples::default();
            for chunk in encode(encoding, &samples) {
                prop_assert_eq!(chunk.encoding, encoding);
                chunk.decode(TimeRange::ALL, &mut out).unwrap();
            }
            out.histograms = out.histograms.iter().map(|h| Arc::new(FloatHistogram { counter_reset_hint: CounterResetHint::Unknown, ..(**h).clone() })).collect();
            prop_assert_eq!(exact(&out), exact(&samples));
            let times: Vec<i64> = samples.timestamps.iter().chain(&samples.histogram_timestamps).copied().collect();
            if times.len() > 3 {
                let range = TimeRange::new(times[1], times[times.len() - 2]);
                let mut part = Samples::default();
                for chunk in encode(encoding, &samples) {
                    chunk.decode(range, &mut part).unwrap();
                }
                prop_assert_eq!(part.len(), times.len() - 2);
                for i in 0..part.len() {
                    prop_assert_eq!(part.start_timestamp(i), samples.start_timestamp(i + 1));
                    prop_assert_eq!(part.histogram_start_timestamp(i), samples.histogram_start_timestamp(i + 1));
                }
            }
        }
    }

    #[test]
    fn a_truncated_or_damaged_chunk_is_rejected_or_decoded(
        floats in arb_samples(), cut in 1usize..40, at in any::<prop::sample::Index>(), bit in 0..8u8,
    ) {
        for (encoding, samples) in all_kinds(&floats) {
            for chunk in encode(encoding, &samples) {
                if chunk.num_samples().unwrap() > 1 && chunk.data.len() > cut + 3 {
                    let part = Chunk { data: chunk.data.slice(..chunk.data.len() - cut), ..chunk.clone() };
                    prop_assert!(part.decode(TimeRange::ALL, &mut Samples::default()).is_err());
                }
                let mut data = chunk.data.to_vec();
                let at = at.index(data.len());
                data[at] ^= 1 << bit;
                let _ = Chunk { data: data.into(), ..chunk }.decode(TimeRange::ALL, &mut Samples::default());
            }
        }
    }

    #[test]
    fn any_bytes_are_decoded_or_rejected(data in proptest::collection::vec(any::<u8>(), 0..300)) {
        for encoding in (4..=6).filter_map(Encoding::from_byte) {
            let mut out = Samples::default();
            out.push_with_start(-1, 1.0, -2);
            let _ = Chunk { encoding, data: data.clone().into() }.decode_counter(TimeRange::new(0, i64::MAX), &mut out);
            prop_assert_eq!(out.start_timestamps.len(), out.timestamps.len());
            prop_assert_eq!(out.values.len(), out.timestamps.len());
        }
    }
}

/// Schemas with finer buckets than the supported ones are reserved. Prometheus reduces them to the finest supported schema.
#[test]
fn buckets_of_a_reserved_schema_are_merged() {
    let fine = FloatHistogram {
        schema: 10,
        count: 10.0,
        sum: 1.0,
        positive_spans: vec![Span { offset: 1, length: 4 }, Span { offset: 0, length: 1 }],
        positive_buckets: vec![1.0, 2.0, 3.0, 3.0, 1.0],
        ..FloatHistogram::default()
    };
    let chunk = Chunk::encode_float_histograms_st(&[1], &[Arc::new(fine.clone())], &[]).unwrap().remove(0);
    let merged = FloatHistogram {
        schema: 8,
        positive_spans: vec![Span { offset: 1, length: 2 }],
        positive_buckets: vec![9.0, 1.0],
        ..fine
    };
    assert_eq!(*decode(&chunk, TimeRange::ALL).histograms[0], merged);
}
