//! XOR chunks: written chunks can be read back, and arbitrary bytes are decoded or rejected.

use farview_model::{Samples, TimeRange};
use farview_tsdb::{Chunk, Encoding};
use proptest::prelude::*;

fn arb_samples() -> impl Strategy<Value = (Vec<i64>, Vec<f64>)> {
    let step = prop_oneof![Just(15_000i64), 14_990i64..15_010, 1i64..9_000, 1i64..2_000_000_000_000];
    let value = prop_oneof![
        (0i64..1_000_000).prop_map(|n| n as f64),
        any::<u64>().prop_map(f64::from_bits),
        Just(f64::from_bits(farview_model::STALE_NAN_BITS)),
        Just(0.1),
    ];
    (-1_000_000_000_000i64..2_000_000_000_000, proptest::collection::vec((step, value), 0..130)).prop_map(
        |(start, steps)| {
            let mut t = start;
            steps
                .into_iter()
                .map(|(step, value)| {
                    t += step;
                    (t, value)
                })
                .unzip()
        },
    )
}

/// Returns samples that are mostly on time, with runs of equal values and of small increases.
fn scraped_samples() -> impl Strategy<Value = (Vec<i64>, Vec<f64>)> {
    let late = prop_oneof![9 => Just(0i64), 1 => 1i64..5];
    let increase = prop_oneof![Just(0.0), (1..50).prop_map(f64::from), 0.0..1e9];
    proptest::collection::vec((1usize..70, late, increase), 1..5).prop_map(|runs| {
        let mut t = 1_700_000_000_000;
        let mut value = 1e6;
        let mut all = Vec::new();
        for (len, late, increase) in runs {
            t += late;
            for _ in 0..len {
                (t, value) = (t + 15_000, value + increase);
                all.push((t, value));
            }
        }
        all.into_iter().unzip()
    })
}

fn bits(values: &[f64]) -> Vec<u64> {
    values.iter().map(|value| value.to_bits()).collect()
}

#[test]
fn a_fraction_does_not_enlarge_the_rest_of_a_tight_chunk() {
    let (times, mut values): (Vec<i64>, Vec<f64>) = (0..500).map(|n| (n, (600 + n * n % 97) as f64)).unzip();
    let integers = Chunk::encode_xor(&times, &values).data.len();
    values[5] = 1_000.1;
    assert!(Chunk::encode_xor(&times, &values).data.len() > 4 * integers);
    assert!(Chunk::encode_xor_tight(&times, &values).data.len() < integers + 30);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3_000))]

    #[test]
    fn several_chunks_give_the_samples_and_errors_of_single_ones(
        all in prop::collection::vec(prop_oneof![9 => scraped_samples(), 1 => arb_samples()], 0..7),
        (damaged, bit, is_cut) in (0..10usize, any::<prop::sample::Index>(), prop::bool::weighted(0.2)),
        (from, length) in (-2_000_000..1_000_000i64, 0..8_000_000i64),
    ) {
        let mut chunks = Vec::from_iter(all.iter().map(|(times, values)| Chunk::encode_xor_tight(times, values)));
        if let Some(chunk) = chunks.get_mut(damaged) {
            let mut data = chunk.data.to_vec();
            let bit = bit.index(8 * chunk.data.len());
            if is_cut { data.truncate(bit / 8) } else { data[bit / 8] ^= 1 << (bit % 8) }
            chunk.data = data.into();
        }
        let from = 1_700_000_000_000 + from;
        for range in [TimeRange::ALL, TimeRange::new(from, from + length)] {
            let mut single = Samples::default();
            let mut several = Samples::default();
            let expected = chunks.iter().try_for_each(|chunk| chunk.decode(range, &mut single));
            prop_assert_eq!(Chunk::decode_all(&chunks, range, &mut several), expected);
            prop_assert_eq!(&several.timestamps, &single.timestamps);
            prop_assert_eq!(bits(&several.values), bits(&single.values));
            if damaged >= all.len() && range == TimeRange::ALL {
                prop_assert_eq!(bits(&several.values), Vec::from_iter(all.iter().flat_map(|(_, values)| bits(values))));
            }
        }
    }
}

proptest! {
    #[test]
    fn written_chunks_can_be_read_back((timestamps, values) in arb_samples()) {
        let chunk = Chunk::encode_xor(&timestamps, &values);
        let mut out = Samples::default();
        chunk.decode(TimeRange::ALL, &mut out).unwrap();
        prop_assert_eq!(&out.timestamps, &timestamps);
        prop_assert_eq!(bits(&out.values), bits(&values));
        if timestamps.len() > 3 {
            let range = TimeRange::new(timestamps[1], timestamps[timestamps.len() - 2]);
            let mut part = Samples::default();
            chunk.decode(range, &mut part).unwrap();
            prop_assert_eq!(&part.timestamps[..], &timestamps[1..timestamps.len() - 1]);
        }
    }

    #[test]
    fn samples_on_time_are_read_up_to_any_time((timestamps, values) in scraped_samples(), length in 0i64..2_000_000) {
        let chunk = Chunk::encode_xor(&timestamps, &values);
        let maxt = timestamps[0] + length;
        for maxt in [maxt, maxt - length % 15_000, i64::MAX] {
            let mut out = Samples::default();
            chunk.decode(TimeRange::new(i64::MIN, maxt), &mut out).unwrap();
            let count = timestamps.partition_point(|t| *t <= maxt);
            prop_assert_eq!(&out.timestamps, &timestamps[..count]);
            prop_assert_eq!(bits(&out.values), bits(&values[..count]));
        }
    }

    #[test]
    fn any_bytes_are_decoded_or_rejected(data in proptest::collection::vec(any::<u8>(), 0..300)) {
        let _ = Chunk { encoding: Encoding::Xor, data: data.into() }.decode(TimeRange::ALL, &mut Samples::default());
    }

    #[test]
    fn a_truncated_chunk_is_rejected((timestamps, values) in prop_oneof![arb_samples(), scraped_samples()], cut in 1usize..40) {
        let whole = Chunk::encode_xor(&timestamps, &values).data;
        // The last byte may contain only padding, but two bytes contain at least one bit of a sample.
        if timestamps.len() > 1 && whole.len() > cut + 2 {
            let chunk = Chunk { encoding: Encoding::Xor, data: whole.slice(..whole.len() - cut) };
            prop_assert!(chunk.decode(TimeRange::ALL, &mut Samples::default()).is_err());
        }
    }
}

/// Only the counters of downsampled data may have a repeated timestamp. No timestamp may be less than the previous one.
#[test]
fn unsorted_timestamps_are_rejected() {
    let histogram = std::sync::Arc::new(farview_model::FloatHistogram::default());
    let histograms =
        |times: &[i64]| Chunk::encode_float_histograms(times, &vec![histogram.clone(); times.len()]).unwrap();
    for (times, increasing, non_decreasing) in [
        (&[1i64, 2, 3, 9][..], true, true),
        (&[1, 2, 2], false, true),
        (&[2, 2, 3], false, true),
        (&[3, 2, 4], false, false),
        (&[1, 5, 4], false, false),
        (&[1, i64::MAX, i64::MIN], false, false),
        (&[i64::MAX - 3, i64::MAX - 2, i64::MAX - 1, i64::MAX, i64::MIN], false, false),
    ] {
        let mut chunks = vec![Chunk::encode_xor(times, &vec![1.0; times.len()])];
        // The encoder of histograms may split the samples into several chunks, which are not tested here.
        chunks.extend(histograms(times).into_iter().filter(|chunk| chunk.num_samples() == Ok(times.len())));
        for chunk in chunks {
            let mut out = Samples::default();
            let mut counter = Samples::default();
            assert_eq!(chunk.decode(TimeRange::ALL, &mut out).is_ok(), increasing, "{times:?}");
            assert_eq!(chunk.decode_counter(TimeRange::ALL, &mut counter).is_ok(), non_decreasing, "{times:?}");
            assert!(out.timestamps.is_sorted_by(|a, b| a < b) && out.histogram_timestamps.is_sorted_by(|a, b| a < b));
        }
    }
}
