use super::*;
use crate::ChunkData;
use crate::chunk_series::Aggregated;
use crate::downsample::{downsample_aggregates, downsample_raw};
use farview_model::FloatHistogram;
use proptest::prelude::*;
use std::sync::Arc;

#[test]
fn the_average_of_downsampled_histograms_is_sum_divided_by_count() {
    let sum = FloatHistogram {
        count: 12.0,
        zero_count: 3.0,
        sum: 30.0,
        positive_spans: vec![farview_model::Span { offset: 1, length: 2 }],
        positive_buckets: vec![6.0, 3.0],
        ..FloatHistogram::default()
    };
    let times = [299_999, 599_999];
    let sums = vec![Arc::new(sum.clone()), Arc::new(sum.clone())];
    let sums = Chunk::encode_float_histograms(&times, &sums).unwrap().remove(0);
    // The second window has no count, so it has no average.
    let counts = Chunk::encode_xor(&times[..1], &[3.0]);
    let data =
        ChunkData::Aggregated(Box::new(Aggregated { sum: Some(sums), count: Some(counts), ..Aggregated::default() }));
    let chunks = [AggrChunk { mint: times[0], maxt: times[1], data, source: None }];
    let read = |func: &str| {
        let mut out = Samples::default();
        SeriesReader::new(func, DedupFunc::Fill).read(&chunks, TimeRange::ALL, &mut out).unwrap();
        out
    };
    let mean =
        FloatHistogram { count: 4.0, zero_count: 1.0, sum: 10.0, positive_buckets: vec![2.0, 1.0], ..sum.clone() };
    let average = read("");
    assert_eq!((average.histogram_timestamps, average.histograms), (vec![299_999], vec![Arc::new(mean)]));
    assert_eq!(*read("sum_over_time").histograms[0], sum);
}

#[test]
fn the_last_window_of_a_chunk_has_the_timestamp_of_its_end() {
    let chunk = |times: &[i64]| {
        let counts = Some(Chunk::encode_xor(times, &vec![5.0; times.len()]));
        let data = Aggregated { count: counts.clone(), sum: counts, ..Aggregated::default() };
        let mint = times[0];
        let maxt = times[times.len() - 1];
        AggrChunk { mint, maxt, data: ChunkData::Aggregated(Box::new(data)), source: None }
    };
    // The last raw sample of the second window is at 540 s.
    let chunks = [chunk(&[299_999, 540_000]), chunk(&[899_999, 1_199_999])];
    let times = |func: &str, dedup: DedupFunc, range: TimeRange| {
        let mut out = Samples::default();
        SeriesReader::new(func, dedup).read(&chunks, range, &mut out).unwrap();
        out.timestamps
    };
    for func in ["", "count_over_time", "sum_over_time"] {
        for dedup in [DedupFunc::Fill, DedupFunc::Penalty] {
            assert_eq!(times(func, dedup, TimeRange::ALL), [299_999, 599_999, 899_999, 1_199_999], "{func}");
            // A lookback of five minutes finds the window wherever it ends before the next one.
            for end in [599_999, 850_000, 899_998] {
                assert_eq!(times(func, dedup, TimeRange::new(end - 299_999, end)), [599_999], "{func}");
            }
            assert_eq!(times(func, dedup, TimeRange::new(540_000, 599_998)), [0; 0], "{func}");
        }
    }
    let range = whole_windows(TimeRange::new(599_999, 899_998), 300_000);
    assert!(range.overlaps(chunks[0].range()), "the chunk must be requested");
}

proptest! {
    #[test]
    fn one_source_is_read_like_several(
        scrapes in prop::collection::vec((prop_oneof![30 => Just(60_000i64), 1 => 1..9_000_000i64], -1..40i32), 1..900),
        (split, is_hourly) in (0..900usize, any::<bool>()),
        (from, length) in (0..30_000_000i64, 0..90_000_000i64),
    ) {
        let mut parts = [Samples::default(), Samples::default()];
        let mut t = 0;
        let mut value = 0.0;
        for (at, (distance, growth)) in scrapes.into_iter().enumerate() {
            (t, value) = (t + distance, if growth < 0 { 0.0 } else { value + f64::from(growth) });
            parts[usize::from(at >= split)].push(t, if growth == 39 { f64::NAN } else { value });
        }
        let resolution = if is_hourly { 3_600_000 } else { 300_000 };
        let source = Some(Arc::new(Source { resolution, ..Source::default() }));
        let downsampled = |samples| {
            let fine = downsample_raw(samples, 300_000).unwrap();
            if is_hourly { downsample_aggregates(&fine, 300_000, resolution).unwrap() } else { fine }
        };
        let chunks: Vec<_> = parts.iter().flat_map(downsampled).map(|chunk| AggrChunk { source: source.clone(), ..chunk }).collect();
        for func in ["", "rate", "resets", "count_over_time", "min_over_time", "sum_over_time"] {
            let reader = SeriesReader::new(func, DedupFunc::Fill);
            let range = TimeRange::new(from, from + length);
            let mut found = Samples::default();
            let mut expected = Samples::default();
            reader.read(&chunks, range, &mut found).unwrap();
            reader.read_windows(&chunks, range, &mut expected).unwrap();
            prop_assert_eq!(format!("{found:?}"), format!("{expected:?}"), "{}", func);
            let is_one_chunk = chunks.len() == 1 && !reader.reading.is_counter() && parts.iter().all(|part| part.values.iter().all(|value| !value.is_nan()));
            prop_assert!(!is_one_chunk || single::read(chunks.iter(), reader.reading, range, &mut Samples::default()));
        }
    }
}
