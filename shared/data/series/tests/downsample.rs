//! Aggregates over all windows, compared with those of the samples.

use farview_model::{CounterResetHint, FloatHistogram, STALE_NAN_BITS, Samples, Span, TimeRange};
use farview_series::chunk_series::Aggregated;
use farview_series::downsample::{downsample_aggregates, downsample_raw};
use farview_series::{AggrChunk, ChunkData, DedupFunc, SeriesReader};
use farview_tsdb::Chunk;
use proptest::prelude::*;
use std::sync::Arc;

const FIVE_MINUTES: i64 = 300_000;
const HOUR: i64 = 3_600_000;

/// Reads downsampled chunks as `func` does.
fn read_as(func: &str, chunks: &[AggrChunk]) -> Samples {
    let mut out = Samples::default();
    SeriesReader::new(func, DedupFunc::Fill).read(chunks, TimeRange::ALL, &mut out).unwrap();
    out
}

proptest! {
    #[test]
    fn totals_over_all_windows_are_those_of_the_samples(
        samples in prop::collection::vec((1i64..400, 0u32..1_000, prop::bool::weighted(0.02)), 1..3_000),
    ) {
        let mut raw = Samples::default();
        let mut t = 1_767_225_600_000;
        for (distance, value, stale) in &samples {
            t += distance * 1_000;
            raw.push(t, if *stale { f64::from_bits(STALE_NAN_BITS) } else { f64::from(*value) });
        }
        let good: Vec<f64> = raw.values.iter().copied().filter(|value| !value.is_nan()).collect();
        let fine = downsample_raw(&raw, FIVE_MINUTES).unwrap();
        let coarse = downsample_aggregates(&fine, FIVE_MINUTES, HOUR).unwrap();
        let grown: f64 = good.windows(2).map(|pair| if pair[1] < pair[0] { pair[1] } else { pair[1] - pair[0] }).sum();
        for chunks in [fine, coarse] {
            prop_assert!(chunks.is_sorted_by(|a, b| a.maxt < b.mint));
            let sum = |func: &str| read_as(func, &chunks).values.iter().sum::<f64>();
            prop_assert_eq!(sum("count_over_time"), good.len() as f64);
            prop_assert_eq!(sum("sum_over_time"), good.iter().sum::<f64>());
            let least = read_as("min_over_time", &chunks).values;
            let greatest = read_as("max_over_time", &chunks).values;
            prop_assert_eq!(least.into_iter().reduce(f64::min), good.iter().copied().reduce(f64::min));
            prop_assert_eq!(greatest.into_iter().reduce(f64::max), good.iter().copied().reduce(f64::max));
            let totals = read_as("increase", &chunks).values;
            if let (Some(first), Some(last)) = (totals.first(), totals.last()) {
                prop_assert_eq!(last - first, grown);
            }
        }
    }
}

#[test]
fn a_short_counter_that_crosses_a_border_of_five_minutes_keeps_its_growth() {
    let raw = Samples { timestamps: vec![12_000, 300_000], values: vec![0.0, 1.0], ..Samples::default() };
    let coarse = downsample_aggregates(&downsample_raw(&raw, FIVE_MINUTES).unwrap(), FIVE_MINUTES, HOUR).unwrap();
    assert_eq!(read_as("increase", &coarse).values, [0.0, 1.0]);
}

#[test]
fn windows_without_a_number_have_no_least_and_no_greatest() {
    let samples = Samples {
        timestamps: vec![1_000, 2_000, 400_000, 700_000],
        values: vec![f64::NAN, f64::NAN, f64::INFINITY, 3.0],
        ..Samples::default()
    };
    let chunks = downsample_raw(&samples, FIVE_MINUTES).unwrap();
    let least = read_as("min_over_time", &chunks).values;
    assert!(least[0].is_nan() && least[1..] == [f64::INFINITY, 3.0], "{least:?}");
}

#[test]
fn only_downsampled_samples_have_windows() {
    let series = |from: i64| {
        let mut samples = Samples::default();
        (from..from + 400).for_each(|i| samples.push(i * 15_000, i as f64));
        samples
    };
    let downsampled = downsample_raw(&series(0), FIVE_MINUTES).unwrap();
    let raw = AggrChunk::pack(&series(400)).unwrap();
    for func in ["", "rate"] {
        assert_eq!(read_as(func, &[&downsampled[..], &raw].concat()).windows.len(), 20);
        assert_eq!(read_as(func, &raw).windows, []);
    }
}

fn histogram(count: f64, bounds: Option<&Arc<[f64]>>, first: i32) -> Arc<FloatHistogram> {
    Arc::new(FloatHistogram {
        schema: if bounds.is_some() { farview_model::histogram::CUSTOM_BUCKETS_SCHEMA } else { 1 },
        count,
        sum: count * 2.0,
        positive_spans: vec![Span { offset: first, length: 1 }],
        positive_buckets: vec![count],
        custom_values: bounds.cloned(),
        ..FloatHistogram::default()
    })
}

#[test]
fn histograms_keep_their_growth_whatever_their_buckets_are() {
    let bounds: [Arc<[f64]>; 2] = [Arc::new([0.1, 1.0]), Arc::new([0.1, 1.0, 5.0])];
    for kind in 0..3 {
        let mut raw = Samples::default();
        for i in 0..2_000i64 {
            // A reset after 1,500 samples; other buckets or other bounds after 700.
            let count = (if i < 1_500 { i } else { i - 1_500 }) as f64;
            let late = i >= 700;
            let histogram = match kind {
                0 => histogram(count, None, 3 + i32::from(late)),
                1 => histogram(count, Some(&bounds[usize::from(late)]), 0),
                _ => histogram(count, Some(&bounds[0]), i32::from(late)),
            };
            raw.push_histogram(i * 60_000, histogram);
        }
        let fine = downsample_raw(&raw, FIVE_MINUTES).unwrap();
        let coarse = downsample_aggregates(&fine, FIVE_MINUTES, HOUR).unwrap();
        for chunks in [fine, coarse] {
            assert!(chunks.is_sorted_by(|a, b| a.maxt < b.mint));
            assert_eq!(read_as("count_over_time", &chunks).values.iter().sum::<f64>(), 2_000.0);
            let sums = read_as("sum_over_time", &chunks).histograms;
            assert!(sums.iter().all(|sum| sum.counter_reset_hint == CounterResetHint::Gauge));
            let expected: f64 = raw.histograms.iter().map(|histogram| histogram.count).sum();
            assert_eq!(sums.iter().map(|sum| sum.count).sum::<f64>(), expected, "kind {kind}");
            let counts = read_as("increase", &chunks).histograms;
            assert!(!counts.is_empty());
        }
    }
}

#[test]
fn counters_of_histograms_are_raw_values_that_decrease_only_between_chunks() {
    let mut raw = Samples::default();
    (0..2_000).for_each(|i| raw.push_histogram(i * 60_000, histogram((i % 777) as f64, None, 3)));
    let fine = downsample_raw(&raw, FIVE_MINUTES).unwrap();
    let coarse = downsample_aggregates(&fine, FIVE_MINUTES, HOUR).unwrap();
    for chunks in [fine, coarse] {
        // Thanos' query service passes the samples to PromQL like this.
        let mut all = Samples::default();
        for chunk in &chunks {
            let ChunkData::Aggregated(parts) = &chunk.data else { panic!("the chunk is raw") };
            parts.counter.as_ref().unwrap().decode(TimeRange::ALL, &mut all).unwrap();
        }
        let growth = |samples: &Samples| -> f64 {
            let pairs = samples.histograms.windows(2);
            pairs.map(|pair| pair[1].count - if pair[1].detect_reset(&pair[0]) { 0.0 } else { pair[0].count }).sum()
        };
        assert!(all.histogram_timestamps.is_sorted_by(|a, b| a < b));
        assert_eq!([growth(&all), growth(&read_as("rate", &chunks))], [growth(&raw); 2]);
    }
}

#[test]
fn nan_at_the_ends_of_a_stored_counter_is_no_reset() {
    let chunk = |number: i64, totals: [f64; 4]| {
        let times = [7_000, 299_999, 590_000, 590_000].map(|t| t + number * 600_000);
        let count = Chunk::encode_xor(&times[1..3], &[5.0; 2]);
        let counter = Chunk::encode_xor(&times, &totals);
        let parts = Aggregated { count: Some(count), counter: Some(counter), ..Aggregated::default() };
        AggrChunk { mint: times[1], maxt: times[2], data: ChunkData::Aggregated(Box::new(parts)), source: None }
    };
    // The first chunk contains a reset and ends with NaN. The third one begins with a window of NaN.
    let fine = vec![
        chunk(0, [900.0, 950.0, 1_000.0, f64::NAN]),
        chunk(1, [70.0, 80.0, 90.0, 90.0]),
        chunk(2, [f64::NAN, 0.0, 100.0, 100.0]),
    ];
    for chunks in [downsample_aggregates(&fine, FIVE_MINUTES, HOUR).unwrap(), fine] {
        assert_eq!(read_as("rate", &chunks).values.last(), Some(&1_030.0));
    }
}
