use super::*;
use crate::{AggrChunk, ChunkData, SeriesReader};
use farview_model::{STALE_NAN_BITS, TimeRange};
use farview_tsdb::Chunk;
use proptest::prelude::*;

fn samples(pairs: &[(i64, f64)]) -> Samples {
    let (timestamps, values) = pairs.iter().copied().unzip();
    Samples { timestamps, values, ..Samples::default() }
}

fn deduped(replicas: &[Samples], counter: bool) -> Vec<(i64, f64)> {
    let mut out = Samples::default();
    dedup(replicas.to_vec(), DedupFunc::Penalty, counter, &mut out).unwrap();
    out.timestamps.into_iter().zip(out.values).collect()
}

#[test]
fn switches_after_two_intervals_and_stays_on_the_new_replica() {
    let a: Vec<_> = [0, 10, 20, 80, 90].map(|s| (s * 1_000, 1.0)).into();
    let b: Vec<_> = [5, 15, 25, 35, 45, 55, 65, 75, 85, 95].map(|s| (s * 1_000, 2.0)).into();
    let got: Vec<i64> = deduped(&[samples(&a), samples(&b)], false).iter().map(|(t, _)| t / 1_000).collect();
    // At 20 s the penalty of `b` is 20 s, so its next sample can be used from 41 s on.
    assert_eq!(got, [0, 10, 20, 45, 55, 65, 75, 85, 95]);
}

#[test]
fn a_switch_does_not_decrease_a_counter() {
    let a: Vec<_> = (0..5).map(|i| (i * 10_000, 100.0 + i as f64)).collect();
    let b: Vec<_> = (0..12).map(|i| (i * 10_000 + 5_000, i as f64)).collect();
    let got = deduped(&[samples(&a), samples(&b)], true);
    assert!(got.is_sorted_by(|x, y| x.1 <= y.1), "{got:?}");
    assert!(got.last().unwrap().0 > 100_000);
}

#[test]
fn a_second_replica_that_begins_earlier_does_not_change_the_counter() {
    let a: Vec<_> = (1..6).map(|i| (i * 10_000, 100.0 + i as f64)).collect();
    let b: Vec<_> = (0..6).map(|i| (i * 10_000 + 5_000, 90.0 + i as f64)).collect();
    assert_eq!(deduped(&[samples(&a), samples(&b)], true), b);
}

#[test]
fn one_or_no_replica_is_returned_unchanged() {
    let a = [(1, 1.0), (2, 2.0)];
    assert_eq!(deduped(&[samples(&a)], true), a);
    assert_eq!(deduped(&[], true), []);
}

#[test]
fn chain_is_the_sorted_union() {
    let mut out = Samples::default();
    let replicas = [samples(&[(1, 1.0), (3, 1.0)]), samples(&[(1, 2.0), (2, 2.0), (4, 2.0)])];
    dedup(replicas.into(), DedupFunc::Chain, false, &mut out).unwrap();
    assert_eq!(out.timestamps, [1, 2, 3, 4]);
    assert_eq!(out.values, [1.0, 2.0, 1.0, 2.0]);
}

#[test]
fn stale_markers_are_not_changed() {
    let marker = f64::from_bits(STALE_NAN_BITS);
    let a = samples(&[(0, 5.0), (10_000, marker)]);
    let b = samples(&[(5_000, 1.0), (15_000, 2.0), (25_000, marker), (90_000, 3.0)]);
    for replicas in [vec![a.clone(), b.clone()], vec![a, b, Samples::default()]] {
        let got = deduped(&replicas, true);
        let markers: Vec<i64> = got.iter().filter(|(_, v)| v.to_bits() == STALE_NAN_BITS).map(|(t, _)| *t).collect();
        assert_eq!(markers, [10_000], "{got:?}");
    }
}

fn chunks(samples: &Samples, len: usize) -> Vec<AggrChunk> {
    let parts = samples.timestamps.chunks(len).zip(samples.values.chunks(len));
    let chunk = |(times, values): (&[i64], &[f64])| AggrChunk {
        mint: times[0],
        maxt: times[times.len() - 1],
        data: ChunkData::Raw(Chunk::encode_xor(times, values)),
        source: None,
    };
    parts.map(chunk).collect()
}

#[test]
fn a_replica_that_is_not_needed_is_not_decoded() {
    let replica = |phase: i64| samples(&(0..60).map(|i| (i * 15_000 + phase, i as f64)).collect::<Vec<_>>());
    let a = chunks(&replica(0), 20);
    let mut b = chunks(&replica(3_000), 20);
    for chunk in &mut b[1..] {
        chunk.data =
            ChunkData::Raw(Chunk { encoding: farview_tsdb::Encoding::Xor, data: bytes::Bytes::from_static(b"?") });
    }
    let mut all = [a, b].concat();
    all.sort_by_key(|chunk| chunk.mint);
    let mut out = Samples::default();
    SeriesReader::new("rate", DedupFunc::Penalty).read(&all, TimeRange::ALL, &mut out).unwrap();
    assert_eq!(out, replica(0));
}

fn arb_replica() -> impl Strategy<Value = Samples> {
    let step = prop_oneof![8 => 14_900i64..15_100, 1 => 15_000i64..300_000, 1 => 1i64..8_000];
    (0i64..20_000, proptest::collection::vec((step, 0i64..5), 0..60)).prop_map(|(start, steps)| {
        let mut t = start;
        let mut value = 0.0;
        let mut out = Samples::default();
        for (step, increment) in steps {
            t += step;
            value = if increment == 0 { 0.0 } else { value + increment as f64 };
            out.push(t, value);
        }
        out
    })
}

proptest! {
    #[test]
    fn the_fast_path_matches_the_general_algorithm(a in arb_replica(), b in arb_replica(), counter in any::<bool>()) {
        let leaf = |samples| Cursor::Leaf(Leaf { samples, float: 0, histogram: 0, counter, offset: 0.0 });
        let mut pair = Pair::new(leaf(&a), leaf(&b));
        let mut expected = Vec::new();
        loop {
            pair.next();
            let Some((t, Sample::Float(value, _))) = pair.at() else { break };
            expected.push((t, value));
        }
        prop_assert_eq!(deduped(&[a, b], counter), expected);
    }

    #[test]
    fn lazily_decoded_chunks_give_the_same_result(
        a in arb_replica(), b in arb_replica(), len in 1usize..25, mint in 0i64..400_000, span in 0i64..900_000, counter in any::<bool>(),
    ) {
        let range = TimeRange::new(mint, mint + span);
        let within = |replica: &Samples| {
            let all = replica.timestamps.iter().copied().zip(replica.values.iter().copied());
            samples(&all.filter(|(t, _)| range.contains(*t)).collect::<Vec<_>>())
        };
        let [replica_a, replica_b] = [&a, &b].map(|replica| {
            let chunks = chunks(replica, len);
            let wanted: Vec<_> = chunks.into_iter().filter(|chunk| chunk.range().overlaps(range)).collect();
            wanted
        });
        let replicas = [&replica_a, &replica_b].map(|chunks| {
            float_pair::Replica::of_chunks(&chunks.iter().collect::<Vec<_>>(), range).unwrap()
        });
        let mut out = Samples::default();
        float_pair::penalty(replicas, counter, &mut out).unwrap();
        let got: Vec<_> = out.timestamps.into_iter().zip(out.values).collect();
        prop_assert_eq!(got, deduped(&[within(&a), within(&b)], counter));
    }

    #[test]
    fn results_contain_only_samples_of_replicas_in_order_of_time(replicas in proptest::collection::vec(arb_replica(), 0..5)) {
        let got = deduped(&replicas, false);
        prop_assert!(got.is_sorted_by(|x, y| x.0 < y.0));
        for (t, value) in got {
            let known = replicas.iter().any(|r| r.timestamps.iter().zip(&r.values).any(|(rt, rv)| (*rt, *rv) == (t, value)));
            prop_assert!(known, "no replica has the sample at {t}");
        }
    }

    #[test]
    fn counters_of_several_replicas_do_not_decrease_at_a_switch(offset in 0i64..15_000, gap in 0usize..40, len in 0usize..30) {
        let make = |phase: i64, skip: std::ops::Range<usize>| {
            let mut out = Samples::default();
            (0..60).filter(|i| !skip.contains(i)).for_each(|i| {
                let t = i as i64 * 15_000 + phase;
                out.push(t, t as f64 / 15_000.0);
            });
            out
        };
        let replicas = [make(0, gap..gap + len), make(offset, 0..0), make(offset / 2, gap + 5..gap + len)];
        let got = deduped(&replicas, true);
        prop_assert!(got.is_sorted_by(|x, y| x.1 <= y.1));
    }
}
