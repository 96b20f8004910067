use super::*;
use crate::chunk_series::Aggregated;
use crate::{DedupFunc, SeriesReader, Source};
use farview_model::{CounterResetHint, FloatHistogram, Labels, STALE_NAN_BITS, Span};
use farview_tsdb::{Chunk, Encoding};
use std::sync::Arc;

const MARKER: f64 = f64::from_bits(STALE_NAN_BITS);

fn source(replica: &str, resolution: i64) -> Option<Arc<Source>> {
    let replica = Labels::from_pairs([("replica", replica)].into_iter().filter(|(_, value)| !value.is_empty()));
    Some(Arc::new(Source { replica, resolution, ..Source::default() }))
}

/// Creates samples from timestamps in seconds.
fn samples(pairs: &[(i64, f64)]) -> Samples {
    let (timestamps, values) = pairs.iter().map(|(t, value)| (t * 1_000, *value)).unzip();
    Samples { timestamps, values, ..Samples::default() }
}

fn pairs(samples: &Samples) -> Vec<(i64, f64)> {
    samples.timestamps.iter().map(|t| t / 1_000).zip(samples.values.iter().copied()).collect()
}

fn combined(sources: &[&[(i64, f64)]], counter: bool) -> Vec<(i64, f64)> {
    let mut out = Samples::default();
    combine(sources.iter().map(|pairs| samples(pairs)).collect(), TimeRange::new(0, 1_000_000), counter, &mut out);
    pairs(&out)
}

fn times(sources: &[&[(i64, f64)]]) -> Vec<i64> {
    combined(sources, false).into_iter().map(|(t, _)| t).collect()
}

/// Creates one scrape every 10 s, except for those in `missed`.
fn scrapes(phase: i64, missed: &[i64]) -> Vec<(i64, f64)> {
    (0..100).filter(|i| !missed.contains(i)).map(|i| (phase + i * 10, (phase + i * 10) as f64)).collect()
}

#[test]
fn the_first_source_is_used_again_after_a_gap() {
    let a = scrapes(0, &[5, 6]);
    let b = scrapes(4, &[]);
    let mut expected: Vec<(i64, f64)> = a.clone();
    // The sample at 44 s is too close to the one at 40 s: both represent the same scrape.
    expected.extend([(54, 54.0), (64, 64.0)]);
    expected.sort_by_key(|(t, _)| *t);
    assert_eq!(combined(&[&a, &b], false), expected);
    assert_eq!(combined(&[&a, &b], true), expected);
    let c = scrapes(7, &[]);
    let b = scrapes(4, &[5]);
    assert!(
        times(&[&a, &b, &c]).windows(2).any(|pair| pair == [57, 64]),
        "the third source fills the gap of the second"
    );
}

#[test]
fn a_stale_marker_ends_a_series_only_if_no_other_source_continues() {
    let with_end = |phase: i64, last: i64| {
        let mut all: Vec<_> = scrapes(phase, &[]).into_iter().filter(|(t, _)| *t <= last).collect();
        all.push((phase + last / 10 * 10 + 10, MARKER));
        all
    };
    let a = with_end(0, 300);
    let b = scrapes(4, &[]);
    let got = combined(&[&a, &b], false);
    assert!(got.iter().all(|(_, value)| !value.is_nan()) && got.last() == Some(&(994, 994.0)));
    // Both replicas lose the target: the later marker ends the series.
    let b = with_end(4, 304);
    let got = combined(&[&a, &b], false);
    assert!(got.last().is_some_and(|(t, value)| *t == 314 && value.is_nan()), "{got:?}");
    // The other replica has no samples at that time.
    let b: Vec<_> = scrapes(4, &[]).into_iter().filter(|(t, _)| *t < 200).collect();
    let got = combined(&[&a, &b], false);
    assert!(got.last().is_some_and(|(t, value)| *t == 310 && value.is_nan()), "{got:?}");
}

#[test]
fn a_stale_marker_ends_a_series_that_another_receiver_had_until_then() {
    let other = &scrapes(0, &[])[10..30];
    for earlier in [0, 10] {
        let own = [&scrapes(0, &[])[..earlier], &[(300, MARKER)]].concat();
        for sources in [[&own[..], other], [other, &own[..]]] {
            let got = combined(&sources, false);
            assert!(got.last().is_some_and(|(t, value)| *t == 300 && value.is_nan()), "{got:?}");
        }
    }
}

#[test]
fn a_counter_value_is_repeated_until_a_lagging_source_has_caught_up() {
    let a: Vec<_> = scrapes(0, &[5]).into_iter().map(|(t, _)| (t, t as f64 + 1_008.0)).collect();
    let b: Vec<_> = scrapes(2, &[]).into_iter().map(|(t, _)| (t, t as f64 + 991.0)).collect();
    let got = combined(&[&a, &b], true);
    let around: Vec<_> = got.iter().copied().filter(|(t, _)| (40..=60).contains(t)).collect();
    assert_eq!(around, [(40, 1_048.0), (52, 1_048.0), (60, 1_068.0)]);
    assert_eq!(combined(&[&a, &b], false)[5], (52, 1_043.0), "a gauge is not changed");
}

#[test]
fn a_reset_that_one_source_sees_later_counts_once() {
    let grown = |t: i64, reset: i64| if t < reset { 1_000.0 + t as f64 } else { (t - reset) as f64 };
    // The clock of b is 8 s behind.
    let a: Vec<_> = scrapes(0, &[6]).into_iter().map(|(t, _)| (t, grown(t, 45))).collect();
    let b: Vec<_> = scrapes(1, &[]).into_iter().map(|(t, _)| (t, grown(t - 8, 54))).collect();
    let got = combined(&[&a, &b], true);
    let falls = got.windows(2).filter(|pair| pair[1].1 < pair[0].1).count();
    assert_eq!(falls, 1, "{got:?}");
    assert!(got.windows(2).all(|pair| pair[1].1 - pair[0].1 < 30.0), "{got:?}");
}

#[test]
fn a_reset_while_no_source_has_samples_omits_none_of_a_stored_series() {
    // The counter was 30 or 40 before all replicas were away. It is 30 again when the first one is back.
    for away in [60, 600] {
        let step = |t: i64| (t / 100 * 10) as f64;
        let a = scrapes(0, &[]).into_iter().filter(|(t, _)| *t < 400).map(|(t, _)| (t, step(t)));
        let a = a.chain((0..50).map(|i| (400 + away + i * 10, step(340 + i * 10))));
        let b = scrapes(5, &[]).into_iter().filter(|(t, _)| *t < 410).map(|(t, _)| (t, step(t)));
        let a: Vec<_> = a.collect();
        let b: Vec<_> = b.collect();
        let chunks = [chunk(&a, source("a", 0)), chunk(&b, source("b", 0))];
        let stored = combine_replicas(&chunks, DedupFunc::Fill, TimeRange::ALL).unwrap().chunks;
        let got = pairs(&read(stored, ""));
        assert!(a.iter().all(|sample| got.contains(sample)), "{got:?}");
    }
}

fn chunk(pairs: &[(i64, f64)], source: Option<Arc<Source>>) -> AggrChunk {
    let samples = samples(pairs);
    let data = ChunkData::Raw(Chunk::encode_xor(&samples.timestamps, &samples.values));
    AggrChunk { mint: samples.timestamps[0], maxt: pairs[pairs.len() - 1].0 * 1_000, data, source }
}

fn read(mut chunks: Vec<AggrChunk>, func: &str) -> Samples {
    chunks.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
    let mut out = Samples::default();
    SeriesReader::new(func, DedupFunc::Fill).read(&chunks, TimeRange::new(0, 1_000_000_000), &mut out).unwrap();
    out
}

#[test]
fn single_gaps_are_filled_like_others() {
    let mut state = 7u64;
    let mut random = |below: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % below
    };
    let mut filled = 0;
    for _ in 0..2_000 {
        let count = 50 + random(400) as i64;
        let missed = 20 + random(300);
        let jitter = 1 + random(3);
        let mut replica = |name: &str| {
            let phase = random(15) as i64;
            let delay = random(4) as i64;
            let scrapes = (0..count).filter(|_| random(missed) > 0).collect::<Vec<_>>();
            let sample = |i: i64| (phase + i * 15 + random(jitter) as i64, (phase + i * 15 - delay).max(0) as f64);
            let all: Vec<(i64, f64)> = scrapes.into_iter().map(sample).collect();
            all.chunks(120).map(|part| chunk(part, source(name, 0))).collect::<Vec<_>>()
        };
        let mut chunks = [replica("a"), replica("b")].concat();
        chunks.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
        let from = random(100) as i64 * 15_000;
        let range = TimeRange::new(from, from + random(400) as i64 * 15_000);
        let counter = random(2) > 0;
        let wanted = || chunks.iter().filter(|chunk| chunk.range().overlaps(range));
        let lists = order::lists(wanted());
        let mut out = Samples::default();
        let mut general = Samples::default();
        combine_chunks(&lists, counter, range, &mut out).unwrap();
        let usual = order::shortest_interval(&lists);
        let lanes = lists.iter().map(|list| list.lane(usual)).collect();
        join(lanes, range, counter, &mut general).unwrap();
        assert_eq!(pairs(&out), pairs(&general), "{range:?}, counter: {counter}");

        if let [first, second] = &lists[..] {
            let mut samples = Samples::default();
            let ends = read_floats(first, &mut samples).unwrap().unwrap();
            let before = samples.timestamps.len();
            let is_done = patch::fill_gaps(&mut samples, &ends, second, range, counter).unwrap();
            filled += usize::from(is_done && samples.timestamps.len() > before);
        }
    }
    assert!(filled > 200, "{filled}");
}

#[test]
fn a_replica_fills_a_gap_at_an_end_of_the_range() {
    for start in 380..430 {
        for range in [
            TimeRange::new(start * 1_000, start * 1_000 + 120_000),
            TimeRange::new(start * 1_000 - 120_000, start * 1_000),
        ] {
            // Prometheus sends no samples outside of the range.
            let replica = |name, phase, missed: &[i64]| {
                let mut all = scrapes(phase, missed);
                all.retain(|(t, _)| (range.mint..=range.maxt).contains(&(t * 1_000)));
                chunk(&all, source(name, 0))
            };
            let chunks = [replica("a", 0, &[40]), replica("b", 1, &[])];
            let mut out = Samples::default();
            let mut lists = order::lists(chunks.iter());
            lists.sort_by_key(|list| list.chunks[0].mint % 10_000);
            combine_chunks(&lists, true, range, &mut out).unwrap();
            let edges = [out.timestamps[0] - range.mint, range.maxt - out.timestamps.last().unwrap()];
            assert!(edges.iter().all(|edge| *edge <= 11_000), "{range:?}: {edges:?}");
        }
    }
}

#[test]
fn copies_that_begin_and_end_at_different_times_give_every_sample_of_any_range() {
    let all = scrapes(0, &[]);
    let of_two = vec![chunk(&all[20..60], source("a", 0)), chunk(&all, source("b", 0))];
    let of_three = [&of_two[..], &[chunk(&all[20..60], source("aa", 0))]].concat();
    let outside = [chunk(&all[..20], source("b", 0)), chunk(&all[60..], source("b", 0))];
    let in_turns = [&of_two[..1], &outside].concat();
    for mut chunks in [of_two, of_three, in_turns] {
        chunks.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
        for shift in (0..30_000).step_by(100) {
            for range in [TimeRange::new(300_000, 585_000 + shift), TimeRange::new(175_000 + shift, 500_000)] {
                let mut out = Samples::default();
                combine_chunks(&order::lists(chunks.iter()), true, range, &mut out).unwrap();
                let expected = Vec::from_iter(all.iter().copied().filter(|(t, _)| range.contains(t * 1_000)));
                assert_eq!(pairs(&out), expected, "{range:?}");
            }
        }
    }
}

#[test]
fn irregular_replicas_give_the_same_samples_in_any_range() {
    // cAdvisor exposes the times of its measurements, which are 10 to 20 s apart.
    let next = |t: &i64| Some(t + 10 + t * t * 7_919 % 1_009 % 11).filter(|t| *t < 7_200);
    let measured: Vec<i64> = std::iter::successors(Some(0), next).collect();
    let read = |range: TimeRange| {
        let replica = |name: &str, phase: i64| {
            let seen = (phase..7_000).step_by(30).map(|t| measured[measured.partition_point(|at| *at <= t) - 1]);
            let all: Vec<_> = seen.map(|t| (t, t as f64)).collect();
            let parts = all.chunks(120).map(|part| part.iter().copied().filter(|(t, _)| range.contains(t * 1_000)));
            let parts = parts.map(Vec::from_iter).filter(|part| !part.is_empty());
            parts.map(|part| chunk(&part, source(name, 0))).collect::<Vec<_>>()
        };
        let mut chunks = [replica("a", 0), replica("b", 17)].concat();
        let mut out = Samples::default();
        chunks.sort_by_key(|chunk| chunk.mint);
        combine_chunks(&order::lists(chunks.iter()), true, range, &mut out).unwrap();
        pairs(&out)
    };
    let whole = read(TimeRange::new(0, 7_000_000));
    for start in (0..6_000).step_by(70) {
        let inner =
            |all: &[(i64, f64)]| Vec::from_iter(all.iter().copied().filter(|(t, _)| (300..600).contains(&(t - start))));
        assert_eq!(inner(&read(TimeRange::new(start * 1_000, (start + 900) * 1_000))), inner(&whole), "{start}");
    }
}

#[test]
fn the_end_of_a_short_series_is_filled_alike_in_any_range() {
    // The second replica scrapes half an interval later. Its last chunk has a shorter mean interval.
    let first = [(0, 0.0), (40, 40.0), (80, 80.0), (120, 120.0)];
    let second: Vec<_> = (0..20).map(|n| 20 + 40 * n).map(|t| (t, t as f64)).collect();
    let later: Vec<_> = (0..5).map(|n| 820 + 38 * n).map(|t| (t, t as f64)).collect();
    let read = |until: i64| {
        let chunks = [chunk(&first, source("a", 0)), chunk(&second, source("b", 0)), chunk(&later, source("b", 0))];
        let range = TimeRange::new(0, until * 1_000);
        let mut out = Samples::default();
        combine_chunks(&order::lists(chunks.iter().filter(|one| one.mint <= range.maxt)), true, range, &mut out)
            .unwrap();
        pairs(&out)[..6].to_vec()
    };
    assert_eq!(read(1_000), read(600));
}

#[test]
fn chunks_that_are_not_needed_are_not_decoded() {
    let a = scrapes(0, &[32]);
    let b = scrapes(3, &[]);
    let mut chunks: Vec<_> = a.chunks(20).map(|part| chunk(part, source("a", 0))).collect();
    chunks.extend(b.chunks(20).enumerate().map(|(number, part)| {
        let mut chunk = chunk(part, source("b", 0));
        if number != 1 {
            chunk.data =
                ChunkData::Raw(Chunk { encoding: Encoding::Xor, data: bytes::Bytes::from_static(b"\x00\x14") });
        }
        chunk
    }));
    assert_eq!(read(chunks, "rate").timestamps.len(), 100);
}

#[test]
fn late_samples_belong_to_their_source() {
    let all = scrapes(0, &[]);
    let late: Vec<_> = all.iter().copied().filter(|(t, _)| t % 70 == 0).collect();
    let rest: Vec<_> = all.iter().copied().filter(|(t, _)| t % 70 != 0).collect();
    let chunks =
        vec![chunk(&late, source("a", 0)), chunk(&rest, source("a", 0)), chunk(&scrapes(5, &[]), source("b", 0))];
    assert_eq!(pairs(&read(chunks, "")), all);
}

/// Creates a downsampled chunk with windows of `width` ms.
fn coarse(raw: &[(i64, f64)], width: i64, source: Option<Arc<Source>>) -> AggrChunk {
    let mut windows: Vec<(i64, Vec<f64>)> = Vec::new();
    for (t, value) in raw.iter().map(|(t, value)| (t * 1_000, *value)) {
        let end = (t - t % width + width - 1).min(raw[raw.len() - 1].0 * 1_000);
        match windows.last_mut() {
            Some((last, values)) if *last == end => values.push(value),
            _ => windows.push((end, vec![value])),
        }
    }
    let times: Vec<i64> = windows.iter().map(|(end, _)| *end).collect();
    let of = |fold: &dyn Fn(&[f64]) -> f64| {
        Some(Chunk::encode_xor(&times, &windows.iter().map(|(_, values)| fold(values)).collect::<Vec<_>>()))
    };
    let mut total = raw[0].1;
    let mut last = raw[0].1;
    let mut counter_times = vec![raw[0].0 * 1_000];
    let mut counter = vec![raw[0].1];
    for (end, values) in &windows {
        for value in values {
            total += if *value < last { *value } else { value - last };
            last = *value;
        }
        counter_times.push(*end);
        counter.push(total);
    }
    counter_times.push(times[times.len() - 1]);
    counter.push(last);
    let data = ChunkData::Aggregated(Box::new(Aggregated {
        count: of(&|values| values.len() as f64),
        sum: of(&|values| values.iter().sum()),
        min: of(&|values| values.iter().copied().fold(f64::MAX, f64::min)),
        max: of(&|values| values.iter().copied().fold(f64::MIN, f64::max)),
        counter: Some(Chunk::encode_xor(&counter_times, &counter)),
    }));
    AggrChunk { mint: raw[0].0 * 1_000, maxt: times[times.len() - 1], data, source }
}

/// A counter that grows by 5 per second, is reset once, and is scraped every minute for two days.
fn two_days() -> Vec<(i64, f64)> {
    (0..2_880).map(|i| (i * 60, if i < 700 { 300.0 * i as f64 + 1e6 } else { 300.0 * (i - 700) as f64 })).collect()
}

#[test]
fn totals_continue_with_the_growth_of_the_counter_at_any_resolution() {
    let all = two_days();
    for width in [300_000, 3_600_000] {
        let mut chunks: Vec<_> = all.chunks(1_440).map(|day| coarse(day, width, source("a", width))).collect();
        // Raw data for some hours at the start, and before and after the reset.
        for hours in [2..5, 10..13, 30..33] {
            let raw = &all[hours.start * 60..hours.end * 60];
            chunks.extend(raw.chunks(120).map(|part| chunk(part, source("a", 0))));
        }
        let got = pairs(&read(chunks, "rate"));
        assert!(got.is_sorted_by(|a, b| a.0 < b.0 && a.1 <= b.1), "{width}: totals must not decrease");
        for pair in got.windows(2) {
            let time = (pair[1].0 - pair[0].0) as f64;
            let grown = pair[1].1 - pair[0].1;
            // Growth between the last scrape and the reset cannot be known.
            assert!(grown <= time * 5.0 + 310.0 && grown >= time * 5.0 - 610.0, "{width}: {pair:?}");
        }
        let first = got[0];
        let last = got[got.len() - 1];
        assert!(((last.1 - first.1) - (last.0 - first.0) as f64 * 5.0).abs() < 1_200.0, "{width}: {first:?} {last:?}");
    }
}

#[test]
fn samples_of_overlapping_windows_are_not_counted_twice() {
    let all = two_days();
    for width in [300_000, 3_600_000] {
        let mut chunks = vec![coarse(&all, width, source("a", width))];
        let raw = &all[7 * 60 + 7..11 * 60 + 11];
        chunks.extend(raw.chunks(120).map(|part| chunk(part, source("a", 0))));
        let sum = |func: &str| read(chunks.clone(), func).values.iter().sum::<f64>();
        let total: f64 = all.iter().map(|(_, value)| value).sum();
        assert_eq!(sum("sum_over_time"), total, "{width}");
    }
}

fn histogram(count: f64, buckets: &[f64], hint: CounterResetHint) -> Arc<FloatHistogram> {
    Arc::new(FloatHistogram {
        counter_reset_hint: hint,
        schema: 1,
        count,
        sum: count,
        positive_spans: vec![Span { offset: 0, length: buckets.len() as u32 }],
        positive_buckets: buckets.to_vec(),
        ..FloatHistogram::default()
    })
}

/// Creates histograms whose count grows by 2 per second, split over two buckets.
fn histograms(phase: i64, delay: i64, missed: &[i64], change: impl Fn(FloatHistogram) -> FloatHistogram) -> Samples {
    let mut samples = Samples::default();
    for i in (0..60).filter(|i| !missed.contains(i)) {
        let t = phase + i * 10;
        let counted = (t + delay) as f64 * 2.0 + 1_000.0;
        let hint = if i == 0 { CounterResetHint::Unknown } else { CounterResetHint::NotReset };
        let upper = (counted / 2.0).floor();
        let histogram = change(FloatHistogram::clone(&histogram(counted, &[upper, counted - upper], hint)));
        samples.push_histogram(t * 1_000, Arc::new(histogram));
    }
    samples
}

/// Counts the counter resets that PromQL detects.
fn resets(samples: &Samples) -> usize {
    samples.histograms.windows(2).filter(|pair| pair[1].detect_reset(&pair[0])).count()
}

/// Converts the counter of a downsampled chunk to histograms.
fn with_histograms(mut chunk: AggrChunk) -> AggrChunk {
    let ChunkData::Aggregated(parts) = &mut chunk.data else { panic!("the chunk is not downsampled") };
    let mut counter = Samples::default();
    parts.counter.as_ref().unwrap().decode_counter(TimeRange::ALL, &mut counter).unwrap();
    let gauge = |count: &f64| histogram(*count, &[count * 0.25, count * 0.75], CounterResetHint::Gauge);
    let gauges: Vec<_> = counter.values.iter().map(gauge).collect();
    let encoded = Chunk::encode_float_histograms(&counter.timestamps, &gauges).unwrap();
    let [encoded] = &encoded[..] else { panic!("the histograms need several chunks") };
    // The last count may be lower than the one before, which the encoder allows only for gauges. The third byte marks
    // them.
    let mut data = encoded.data.to_vec();
    data[2] = 0;
    let counter = Chunk { encoding: encoded.encoding, data: data.into() };
    **parts = Aggregated { counter: Some(counter), ..Aggregated::default() };
    chunk
}

#[test]
fn totals_of_histograms_include_resets_within_a_chunk() {
    let all = two_days();
    for (width, raw) in [(300_000, 0..0), (3_600_000, 0..0), (300_000, 600..780), (3_600_000, 600..780)] {
        let coarse = |part| with_histograms(coarse(part, width, source("a", width)));
        let mut chunks: Vec<_> = all.chunks(480).map(coarse).collect();
        let mut samples = Samples::default();
        for (t, count) in &all[raw.clone()] {
            let buckets = [count * 0.25, count * 0.75];
            samples.push_histogram(t * 1_000, histogram(*count, &buckets, CounterResetHint::Unknown));
        }
        let raw_chunks = AggrChunk::pack(&samples).unwrap().into_iter();
        chunks.extend(raw_chunks.map(|chunk| AggrChunk { source: source("a", 0), ..chunk }));
        let got = read(chunks, "increase");
        assert!(got.timestamps.is_empty() && got.histograms.len() > 48, "{width} {raw:?}");
        assert_eq!(resets(&got), 0, "{width} {raw:?}");
        let last = got.histograms.len() - 1;
        let time = (got.histogram_timestamps[last] - got.histogram_timestamps[0]) as f64 / 1_000.0;
        let grown = got.histograms[last].count - got.histograms[0].count;
        assert!((grown - time * 5.0).abs() < 1_200.0, "{width} {raw:?}: {grown} in {time} s");
    }
}

#[test]
fn a_change_of_the_source_is_not_a_reset_of_native_histograms() {
    let range = TimeRange::new(0, 1_000_000);
    let same = |histogram| histogram;
    // Replica `b` reads later than `a` in the first case and earlier in the second. In the third case it has finer
    // buckets.
    let finer = |histogram: FloatHistogram| FloatHistogram { schema: 2, ..histogram };
    for (delay, is_finer) in [(7, false), (-7, false), (0, true)] {
        let a = histograms(0, 0, &[5, 6, 7, 30], same);
        let b = if is_finer { histograms(3, delay, &[], finer) } else { histograms(3, delay, &[], same) };
        let mut out = Samples::default();
        combine(vec![a, b], range, true, &mut out);
        assert_eq!(out.histograms.len(), 60);
        if !is_finer {
            assert_eq!(resets(&out), 0, "{delay}");
        }
        let changes = [50, 53, 60, 63].map(|t| out.histogram_timestamps.iter().position(|at| *at == t * 1_000));
        for at in changes.into_iter().flatten().take(1) {
            assert_ne!(
                out.histograms[at].counter_reset_hint,
                CounterResetHint::NotReset,
                "the hint refers to another sample"
            );
        }
    }
    // A reset that `a` saw while `b` was used must not be counted again.
    let restart = |histogram: FloatHistogram| histogram;
    let mut a = histograms(0, 0, &[20, 21], restart);
    for (t, histogram) in a.histogram_timestamps.iter().zip(&mut a.histograms).filter(|(t, _)| **t >= 200_000) {
        let hint = if *t == 220_000 { CounterResetHint::Reset } else { CounterResetHint::NotReset };
        let counted = (t / 1_000 - 195) as f64 * 2.0;
        *histogram = self::histogram(counted, &[0.0, counted], hint);
    }
    let mut b = histograms(3, 0, &[], restart);
    for (t, histogram) in b.histogram_timestamps.iter().zip(&mut b.histograms).filter(|(t, _)| **t >= 200_000) {
        let counted = (t / 1_000 - 195) as f64 * 2.0;
        let hint = if *t == 203_000 { CounterResetHint::Reset } else { CounterResetHint::NotReset };
        *histogram = self::histogram(counted, &[0.0, counted], hint);
    }
    let mut out = Samples::default();
    combine(vec![a, b], range, true, &mut out);
    assert_eq!(resets(&out), 1);
}

#[test]
fn a_series_can_change_from_floats_to_histograms() {
    let mut a = samples(&scrapes(0, &[]).into_iter().filter(|(t, _)| *t < 200 && *t != 100).collect::<Vec<_>>());
    for (t, histogram) in histograms(0, 0, &[], |histogram| histogram).histogram_timestamps.iter().zip(0..) {
        if *t >= 200_000 {
            a.push_histogram(
                *t,
                self::histogram(f64::from(histogram), &[f64::from(histogram)], CounterResetHint::Unknown),
            );
        }
    }
    let b = histograms(4, 0, &[], |histogram| histogram);
    let mut out = Samples::default();
    combine(vec![a, b], TimeRange::new(0, 594_000), true, &mut out);
    assert_eq!((out.timestamps.len(), out.histograms.len()), (19, 41));
    assert_eq!(out.histogram_timestamps[0], 104_000);
}

#[test]
fn unnamed_replicas_are_distinguished_by_their_scrape_times() {
    let a = scrapes(0, &[41]);
    let b = scrapes(3, &[]);
    let lag = |pairs: &[(i64, f64)], by: f64| pairs.iter().map(|(t, value)| (*t, value + 1e6 - by)).collect::<Vec<_>>();
    let a = lag(&a, 0.0);
    let b = lag(&b, 9.0);
    let chunks = a.chunks(20).chain(b.chunks(20)).map(|part| chunk(part, None)).collect();
    let got = pairs(&read(chunks, "rate"));
    assert_eq!(got.len(), 100);
    assert!(got.is_sorted_by(|a, b| a.0 < b.0 && a.1 <= b.1), "{got:?}");
}

#[test]
fn replicas_mixed_by_a_compactor_cause_no_false_reset() {
    // Thanos stays on a replica until it has a gap.
    let a = scrapes(0, &[]).into_iter().filter(|(t, _)| *t < 300 || *t > 600).map(|(t, value)| (t, value + 1e6));
    let b = scrapes(3, &[]).into_iter().filter(|(t, _)| *t > 310 && *t < 596).map(|(t, value)| (t, value + 1e6 - 29.0));
    let mut mixed: Vec<_> = a.chain(b).collect();
    mixed.sort_by_key(|(t, _)| *t);
    let got = pairs(&read(mixed.chunks(20).map(|part| chunk(part, None)).collect(), "rate"));
    assert_eq!(got.len(), mixed.len());
    assert!(got.is_sorted_by(|a, b| a.1 <= b.1), "{got:?}");
    let young: Vec<_> = scrapes(0, &[]).into_iter().map(|(t, _)| (t, if t < 50 { t } else { t - 20 } as f64)).collect();
    assert_eq!(pairs(&read(young.chunks(20).map(|part| chunk(part, None)).collect(), "resets")), young);
}

/// Returns the times in seconds that a query and the compactor give for sources with these replica labels.
fn read_and_stored(sources: &[(&str, Vec<(i64, f64)>)]) -> [Vec<i64>; 2] {
    let mut chunks: Vec<AggrChunk> = sources.iter().map(|(name, all)| chunk(all, source(name, 0))).collect();
    chunks.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
    let mut read = Samples::default();
    combine_chunks(&order::lists(chunks.iter()), true, TimeRange::new(0, 1_000_000), &mut read).unwrap();
    let mut stored = Samples::default();
    for chunk in combine_replicas(&chunks, DedupFunc::Fill, TimeRange::ALL).unwrap().chunks {
        chunk.raw().unwrap().decode(TimeRange::ALL, &mut stored).unwrap();
    }
    [read, stored].map(|samples| pairs(&samples).into_iter().map(|(t, _)| t).collect())
}

#[test]
fn samples_that_receivers_of_thanos_and_farview_have_divided_are_all_kept() {
    let all: Vec<i64> = scrapes(0, &[]).into_iter().map(|(t, _)| t).collect();
    for seed in 0..300_u64 {
        // Each bit tells which receiver got one of the scrapes from 30 to 69. The first pattern alternates.
        let pattern = 0x5555_5555_5555_5555 ^ seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 24;
        let is_old = |scrape: &i64| *scrape < 30 || *scrape < 70 && pattern >> (scrape - 30) & 1 == 1;
        let (old, new): (Vec<i64>, Vec<i64>) = (0..100).partition(is_old);
        let mut sources = vec![("", scrapes(0, &old)), ("r-1", scrapes(0, &new))];
        assert_eq!(read_and_stored(&sources), [all.clone(), all.clone()], "{seed}");
        sources.push(("r-0", scrapes(0, &new)));
        assert_eq!(read_and_stored(&sources), [all.clone(), all.clone()], "with replication, {seed}");
    }
}

#[test]
fn another_server_without_a_replica_label_is_no_share() {
    for phase in 1..10 {
        let sources = [("a", scrapes(0, &[])), ("", scrapes(phase, &[]))];
        for times in read_and_stored(&sources) {
            assert_eq!(times.iter().filter(|t| **t <= 990).count(), 100, "{phase}");
        }
    }
}

#[test]
fn samples_that_several_receivers_of_thanos_have_divided_are_all_kept() {
    let all: Vec<i64> = scrapes(0, &[]).into_iter().map(|(t, _)| t).collect();
    for names in [&["r-0", "r-1"][..], &["r-0", "r-1", "r-2"], &["r-1", "r-0", ""]] {
        for seed in 1..100_u64 {
            let receiver = |scrape: i64| {
                let mixed = (seed << 32 | scrape as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
                ((mixed ^ mixed >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 33) as usize % names.len()
            };
            let share = |at: usize| scrapes(0, &Vec::from_iter((0..100).filter(|scrape| receiver(*scrape) != at)));
            let sources = Vec::from_iter(names.iter().enumerate().map(|(at, name)| (*name, share(at))));
            assert_eq!(read_and_stored(&sources), [all.clone(), all.clone()], "{names:?}, {seed}");
        }
    }
}

#[test]
fn replicas_that_alternate_after_a_change_of_the_interval_are_no_shares() {
    let replica = |first: i64| {
        let times = (0..400).step_by(10).chain((first..1_000).step_by(20));
        Vec::from_iter(times.map(|t| (t, t as f64)))
    };
    for times in read_and_stored(&[("a", replica(400)), ("b", replica(410))]) {
        assert_eq!(times.iter().filter(|t| (600..900).contains(*t)).count(), 15);
    }
}

#[test]
fn divided_samples_of_two_senders_are_kept_after_the_compactor_has_merged_those_of_farview() {
    for seed in 0..600_u64 {
        let random = |number: i64| {
            let mixed = (seed << 32 | number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            ((mixed ^ mixed >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 33) as i64
        };
        let jitter = [1, 100][seed as usize % 2];
        let sixths_of_thanos = [1, 3, 5][seed as usize % 3];
        // Returns the chunks of both senders with the scrapes for which `receivers` has whether they have reached Thanos.
        let senders = |receivers: &[bool]| {
            [(0, "a"), (1_000, "b")].map(|(sender, name)| {
                let is_of_thanos =
                    |scrape: i64| scrape < 40 || scrape < 80 && random(sender + scrape) % 6 < sixths_of_thanos;
                let offset = random(sender + 200) % 15_000;
                let time = |scrape: i64| scrape * 15_000 + offset + random(sender + 300 + scrape) % jitter;
                let timestamps =
                    Vec::from_iter((0..120).filter(|scrape| receivers.contains(&is_of_thanos(*scrape))).map(time));
                let values = Vec::from_iter(timestamps.iter().map(|time| *time as f64));
                let data = ChunkData::Raw(Chunk::encode_xor(&timestamps, &values));
                AggrChunk { mint: timestamps[0], maxt: timestamps[timestamps.len() - 1], data, source: source(name, 0) }
            })
        };
        // Farview stores the label of a sender as an external one, which the compactor removes. Thanos keeps it in the series.
        let mut of_farview = senders(&[false]);
        of_farview.sort_by_key(|chunk| chunk.mint);
        let merged = combine_replicas(&of_farview, DedupFunc::Fill, TimeRange::ALL).unwrap().chunks;
        let merged = merged.into_iter().map(|chunk| AggrChunk { source: source("", 0), ..chunk });
        let found = read(merged.chain(senders(&[true])).collect(), "count_over_time");
        let expected = read(senders(&[true, false]).into(), "count_over_time");
        assert_eq!(found.timestamps, expected.timestamps, "{seed}");
    }
}

#[test]
fn a_sparse_share_is_filled_from_the_merged_shares_of_another_sender() {
    let at = |offset: i64, scrapes: Vec<i64>| Vec::from_iter(scrapes.iter().map(|scrape| (scrape * 15 + offset, 1.0)));
    for rest in
        [&[46, 47, 49, 50, 51, 53, 55, 56, 58, 59, 60, 61, 65, 74, 76, 79, 83][..], &[45, 47, 49, 51, 53, 55, 57]]
    {
        let share = chunk(&at(7, (0..44).chain(rest.iter().copied()).collect()), source("b", 0));
        let merged = at(0, (40..90).chain(110..130).collect());
        let found = pairs(&read(vec![share, chunk(&merged, source("", 0))], "count_over_time"));
        assert_eq!(found.len(), 110);
        assert_eq!(found[40..], merged);
    }
}

#[test]
fn a_share_replaces_one_merged_sample_of_another_sender_for_each_of_its_own() {
    let at = |times: Vec<i64>| Vec::from_iter(times.iter().map(|t| (*t, 1.0)));
    let is_of_thanos = |scrape: &i64| *scrape < 30 || *scrape < 90 && scrape % 3 == 0;
    let share = (0..120).filter(is_of_thanos).map(|scrape| scrape * 15 + 7);
    // The first sender is away for a while, so that the merged samples have both scrape times.
    let is_away = |scrape: &i64| (45..65).contains(scrape);
    let merged = (30..120).filter(|scrape| !is_away(scrape) || !is_of_thanos(scrape));
    let merged = merged.map(|scrape| scrape * 15 + if is_away(&scrape) { 7 } else { 0 });
    let chunks = vec![chunk(&at(share.collect()), source("b", 0)), chunk(&at(merged.collect()), source("", 0))];
    assert_eq!(read(chunks, "count_over_time").len(), 120);
}

#[test]
fn a_source_with_one_sample_hides_no_later_ones() {
    let at = |times: &[i64]| Vec::from_iter(times.iter().map(|t| (*t, *t as f64)));
    for count in 1..8 {
        let all = Vec::from_iter((0..=count).map(|scrape| 100 + scrape * 15));
        let taken_over = [("r-0", at(&all[..1])), ("", at(&all[1..]))];
        assert_eq!(read_and_stored(&taken_over), [all.clone(), all.clone()]);
        let changed_back = [("", at(&all[..1])), ("r-0", at(&all[1..]))];
        assert_eq!(read_and_stored(&changed_back)[0], all, "{count}");
        // One sample of each replica may be the same scrape.
        if count > 1 {
            let pair = [("a", at(&all[..1])), ("b", at(&all[1..]))];
            assert_eq!(read_and_stored(&pair), [all.clone(), all.clone()]);
        }
    }
}

#[test]
fn single_samples_of_replicas_are_one_scrape_unless_they_are_whole_intervals_of_a_rule_apart() {
    let scrapes = [120, 157, 247, 399].map(|later| (later, vec![100]));
    let evaluations = [115, 130, 145, 160, 400, 880].map(|later| (later, vec![100, later]));
    for (later, expected) in scrapes.into_iter().chain(evaluations) {
        let pair = [("a", vec![(100, 1.0)]), ("b", vec![(later, 2.0)])];
        assert_eq!(read_and_stored(&pair), [expected.clone(), expected]);
    }
    let rollout = [("a", 100), ("b", 100), ("c", 160), ("d", 160)].map(|(name, t)| (name, vec![(t, t as f64)]));
    assert_eq!(read_and_stored(&rollout), [[100, 160], [100, 160]]);
    let slow = |first: i64| Vec::from_iter((0..3).map(|scrape| (first + scrape * 240, 1.0)));
    for times in read_and_stored(&[("a", slow(280)), ("b", slow(400))]) {
        assert_eq!(times, [280, 520, 760]);
    }
}

#[test]
fn single_samples_that_are_more_than_five_minutes_apart_are_kept_with_an_info() {
    for (later, expected) in [(399, (1, false)), (401, (2, true)), (2_507, (2, true)), (2_500, (2, false))] {
        let chunks = vec![chunk(&[(100, 1.0)], source("a", 0)), chunk(&[(later, 2.0)], source("b", 0))];
        let stored = combine_replicas(&chunks, DedupFunc::Fill, TimeRange::ALL).unwrap();
        assert_eq!((read(stored.chunks, "").len(), stored.may_have_two_servers), expected, "{later}");
        let found = read(chunks, "count_over_time");
        assert_eq!((found.len(), found.may_have_two_servers), expected, "{later}");
    }
}

#[test]
fn rulers_that_take_over_from_each_other_lose_no_result() {
    for (name, interval) in [("", 30), ("", 45), ("", 60), ("ruler-", 10), ("ruler-", 20), ("ruler-", 60)] {
        for (count, choice) in (2..7).flat_map(|count| (0..3_usize.pow(count)).map(move |choice| (count, choice))) {
            // Each digit tells which ruler has evaluated the rule.
            let rulers = Vec::from_iter((0..count).map(|at| choice / 3_usize.pow(at) % 3));
            let all = Vec::from_iter((0..count).map(|at| 107 + i64::from(at) * interval));
            let names = [0, 1, 2].map(|ruler| format!("{name}{ruler}"));
            let results = |ruler: usize| {
                let own = all.iter().zip(&rulers).filter(|(_, one)| **one == ruler);
                (names[ruler].as_str(), Vec::from_iter(own.map(|(t, _)| (*t, *t as f64))))
            };
            let sources = Vec::from_iter((0..3).map(results).filter(|(_, own)| !own.is_empty()));
            // Without its label, a ruler that comes back can look like a server with a longer interval.
            if !name.is_empty() || rulers.chunk_by(|a, b| a == b).count() == sources.len() {
                assert_eq!(read_and_stored(&sources), [all.clone(), all.clone()], "{name} {interval} {rulers:?}");
            }
        }
    }
}

#[test]
fn a_series_that_all_replicas_have_scraped_from_start_to_end_has_the_samples_of_the_first() {
    for (count, second, third) in
        [1, 2, 3, 20].into_iter().flat_map(|count| (-14..15).flat_map(move |b| [-9, 2, 11].map(|c| (count, b, c))))
    {
        let replica = |offset: i64| {
            let scrapes = |begin: i64| {
                (0..=count).map(move |at| (begin + offset + at * 15, [1.0, MARKER][usize::from(at == count)]))
            };
            Vec::from_iter(scrapes(100).chain(scrapes(550)))
        };
        let sources = [("a", replica(0)), ("b", replica(second)), ("c", replica(third))];
        for replicas in [2, 3].into_iter().filter(|replicas| *replicas == 2 || (second - third).abs() < 15) {
            let chunks = Vec::from_iter(sources[..replicas].iter().map(|(name, all)| chunk(all, source(name, 0))));
            let mut sorted = chunks.clone();
            sorted.sort_by_key(|chunk| chunk.mint);
            let stored = combine_replicas(&sorted, DedupFunc::Fill, TimeRange::ALL).unwrap().chunks;
            for found in [chunks, stored].map(|chunks| pairs(&read(chunks, "count_over_time"))) {
                let values =
                    |all: &[(i64, f64)]| Vec::from_iter(all.iter().copied().filter(|(_, value)| !value.is_nan()));
                assert_eq!(values(&found), values(&sources[0].1), "{count} {second} {third} {replicas}");
                assert_eq!(found.chunk_by(|a, b| a.1.is_nan() == b.1.is_nan()).count(), 4, "it ends twice: {found:?}");
            }
        }
    }
}

#[test]
fn merged_blocks_of_a_pair_have_no_additional_sample_at_their_boundary() {
    for (phase, boundary) in (1..10).flat_map(|phase| (500..510).map(move |boundary| (phase, boundary))) {
        let merged = |range: TimeRange| {
            let replica = |name: &str, phase: i64| {
                let mut all = scrapes(phase, &[]);
                all.retain(|(t, _)| range.contains(t * 1_000));
                chunk(&all, source(name, 0))
            };
            let mut chunks = [replica("a", 0), replica("b", phase)];
            chunks.sort_by_key(|chunk| chunk.mint);
            combine_replicas(&chunks, DedupFunc::Fill, range).unwrap().chunks
        };
        let blocks = [TimeRange::new(0, boundary * 1_000 - 1), TimeRange::new(boundary * 1_000, 999_999)];
        assert_eq!(pairs(&read(blocks.map(merged).concat(), "")), scrapes(0, &[]), "{phase} {boundary}");
    }
}

/// Returns the chunks of replicas in blocks with these times. The first `merged` blocks are merged.
fn in_blocks(replicas: &[(&str, Vec<(i64, f64)>)], blocks: &[TimeRange], merged: usize) -> Vec<AggrChunk> {
    let block = |(number, range): (usize, &TimeRange)| {
        let own = |(name, all): &(&str, Vec<(i64, f64)>)| {
            let inside = Vec::from_iter(all.iter().copied().filter(|(t, _)| range.contains(t * 1_000)));
            (!inside.is_empty()).then(|| chunk(&inside, source(name, 0)))
        };
        let mut chunks = Vec::from_iter(replicas.iter().filter_map(own));
        chunks.sort_by_key(|chunk| chunk.mint);
        if number < merged { combine_replicas(&chunks, DedupFunc::Fill, *range).unwrap().chunks } else { chunks }
    };
    blocks.iter().enumerate().flat_map(block).collect()
}

#[test]
fn a_series_of_a_pair_is_visible_as_long_as_a_replica_has_it_although_blocks_were_merged() {
    const BOUNDARY: i64 = 600;
    let blocks = [TimeRange::new(0, BOUNDARY * 1_000 - 1), TimeRange::new(BOUNDARY * 1_000, 1_500_000)];
    // A series has the scrapes from `begin` until `end`, except for those that fail in the first replica.
    let cases =
        (570..630).step_by(7).flat_map(|t| [(0, t, 0..0), (t - 30, t, 0..0), (t, t + 60, 0..0), (0, 1_200, t..t + 60)]);
    for ((begin, end, failed), phases) in cases.flat_map(|case| (0..100).map(move |phases| (case.clone(), phases))) {
        let replica = |phase: i64, failed: &Range<i64>| {
            let is_up = |t: i64| (begin..end).contains(&t) && !failed.contains(&t);
            let times = (phase..1_500).step_by(30).filter(|t| is_up(*t) || is_up(t - 30));
            Vec::from_iter(times.map(|t| (t, if is_up(t) { 1.0 } else { MARKER })))
        };
        let replicas = [("a", replica(phases / 10 * 3, &failed)), ("b", replica(phases % 10 * 3 + 1, &(0..0)))];
        for merged in 0..=2 {
            let found = pairs(&read(in_blocks(&replicas, &blocks, merged), ""));
            let context =
                format!("{begin}..{end} {failed:?} {phases} {merged}: {:?}", &found[found.len().saturating_sub(30)..]);
            let (last, others) = found.split_last().unwrap();
            assert!(last.1.is_nan(), "it does not end: {context}");
            assert!(others.iter().all(|(t, value)| !value.is_nan() || *t >= end), "it has a gap: {context}");
            assert!(
                found.iter().filter(|(_, value)| !value.is_nan()).count() as i64
                    >= (end - begin) / 30 - i64::from(!failed.is_empty()),
                "{context}"
            );
        }
    }
}

/// Returns the scrapes every 30 s of a series that exists at these times, and its stale marker.
fn scrapes_while(exists: Range<i64>, phase: i64) -> Vec<(i64, f64)> {
    let times = (exists.start..exists.end + 30).filter(|t| t % 30 == phase);
    let times = times.filter(|t| exists.contains(t) || exists.contains(&(t - 30)));
    times.map(|t| (t, if exists.contains(&t) { 1.0 } else { MARKER })).collect()
}

fn read_until(chunks: &[AggrChunk], func: &str, range: Range<i64>) -> Samples {
    let mut chunks = chunks.to_vec();
    chunks.sort_by_key(|chunk| chunk.mint);
    let mut out = Samples::default();
    let range = TimeRange::new(range.start * 1_000, range.end * 1_000);
    SeriesReader::new(func, DedupFunc::Fill).read(&chunks, range, &mut out).unwrap();
    out
}

fn count_values(samples: &Samples) -> usize {
    samples.values.iter().filter(|value| !value.is_nan()).count()
}

#[test]
fn a_series_at_a_boundary_of_merged_blocks_has_no_more_samples_than_a_replica_or_says_so() {
    const BOUNDARY: i64 = 7_200;
    let blocks = [TimeRange::new(0, BOUNDARY * 1_000 - 1), TimeRange::new(BOUNDARY * 1_000, 2 * BOUNDARY * 1_000)];
    let lives = (BOUNDARY - 70..BOUNDARY + 70)
        .step_by(3)
        .flat_map(|t| [t..t + 30, t..t + 47, t..t + 75, t..t + 600, t - 600..t]);
    for (life, phases) in lives.flat_map(|life| (0..100).map(move |phases| (life.clone(), phases))) {
        let replicas = [("a", phases / 10 * 3), ("b", phases % 10 * 3 + 1)]
            .map(|(name, phase)| (name, scrapes_while(life.clone(), phase)));
        let most = replicas.iter().map(|(_, all)| all.len() - 1).max().unwrap();
        for merged in 1..=2 {
            let chunks = in_blocks(&replicas, &blocks, merged);
            let found = read_until(&chunks, "count_over_time", 0..2 * BOUNDARY);
            assert!(
                count_values(&found) <= most || found.may_have_two_servers,
                "{replicas:?} {merged}: {:?}",
                pairs(&found)
            );
        }
    }
    for begin in BOUNDARY - 100..BOUNDARY + 100 {
        let of_one_server = [chunk(&scrapes_while(begin..begin + 90, 7), None)];
        assert!(!read_until(&of_one_server, "count_over_time", 0..2 * BOUNDARY).may_have_two_servers, "{begin}");
    }
}

#[test]
fn the_last_scrape_of_a_series_counts_once_wherever_the_range_ends() {
    for (scrapes, phase) in [1, 2, 20].into_iter().flat_map(|scrapes| (1..30).map(move |phase| (scrapes, phase))) {
        let end = 600 + scrapes * 30;
        let chunks =
            [("a", 0), ("b", phase)].map(|(name, phase)| chunk(&scrapes_while(600..end, phase), source(name, 0)));
        for until in end - 30..end + 60 {
            let found = read_until(&chunks, "count_over_time", 0..until);
            assert_eq!(count_values(&found) as i64, scrapes, "{phase} {until}: {:?}", pairs(&found));
        }
    }
}

#[test]
fn a_scrape_that_another_receiver_has_after_the_range_is_no_gap() {
    let of_thanos = |sender: &str, times: Vec<i64>| {
        pushed(Some(&[("prometheus_replica", sender), ("receive_replica", "0")]), times.into_iter().map(|t| t * 1_000))
    };
    let first = Vec::from_iter((1..600).step_by(15).filter(|t| *t != 301));
    let chunks = [of_thanos("a", first), of_thanos("b", Vec::from_iter((10..600).step_by(15)))];
    for until in 290..299 {
        assert_eq!(read_until(&chunks, "count_over_time", until - 59..until).len(), 4, "{until}");
    }
}

#[test]
fn a_failed_scrape_of_a_rarely_scraped_target_does_not_hide_the_other_replica() {
    let chunks = [chunk(&[(1_000, MARKER)], source("a", 0)), chunk(&[(893, 1.0)], source("b", 0))];
    for until in [1_000, 1_100, 1_192] {
        assert_eq!(pairs(&read_until(&chunks, "", until - 300..until)), [(893, 1.0)], "{until}");
    }
}

#[test]
fn a_failed_scrape_after_a_merged_block_ends_no_series_before_another_replica_is_due() {
    let chunks = [chunk(&scrapes(0, &[])[..50], None), chunk(&[(500, MARKER)], source("a", 0))];
    for (until, has_ended) in [(501, false), (509, false), (511, true)] {
        let mut out = Samples::default();
        SeriesReader::new("", DedupFunc::Fill).read(&chunks, TimeRange::new(0, until * 1_000), &mut out).unwrap();
        assert_eq!(out.values.last().is_some_and(|value| value.is_nan()), has_ended, "{until}");
    }
}

#[test]
fn a_series_ends_if_other_rulers_have_the_markers_for_its_single_results() {
    let all = [("a", 182, MARKER), ("b", 216, MARKER), ("x", 122, 1.0), ("y", 156, 1.0)];
    let found = read(all.map(|(name, t, value)| chunk(&[(t, value)], source(name, 0))).into(), "");
    assert!(found.values.last().is_some_and(|value| value.is_nan()), "{found:?}");
}

#[test]
fn rulers_that_evaluate_at_different_times_stay_replicas() {
    let results = |first: i64| Vec::from_iter((0..3).map(|at| (first + at * 300, 1.0)));
    for times in read_and_stored(&[("ruler-0", results(100)), ("ruler-1", results(221))]) {
        assert_eq!(times, [100, 400, 700]);
    }
}

#[test]
fn an_irregular_sample_just_after_a_takeover_is_kept() {
    let all = scrapes(0, &[]);
    let later = Vec::from_iter(all[50..].iter().map(|(t, value)| (t - 8, *value)));
    for times in read_and_stored(&[("r-0", all[..50].to_vec()), ("", later)]) {
        assert_eq!(times.len(), 100);
    }
}

#[test]
fn senders_that_scrape_at_nearly_the_same_times_count_once_after_a_takeover() {
    let share = |pairs: &[(&str, &str)], offset: i64, scrapes: &dyn Fn(&i64) -> bool| {
        let timestamps = Vec::from_iter((0..120).filter(scrapes).map(|scrape| scrape * 15_000 + offset));
        let data = ChunkData::Raw(Chunk::encode_xor(&timestamps, &vec![1.0; timestamps.len()]));
        let source = Source { replica: Labels::from_pairs(pairs.iter().copied()), ..Source::default() };
        AggrChunk { mint: timestamps[0], maxt: timestamps[timestamps.len() - 1], data, source: Some(Arc::new(source)) }
    };
    for (divided_until, later) in [(40, 0), (40, 1), (80, 0), (80, 1)] {
        let of_thanos = |scrape: &i64| *scrape < 40 || *scrape < divided_until && scrape % 3 == 1;
        let sender = |(name, offset)| {
            let old = share(&[("receiver", "r-0"), ("sender", name)], offset, &of_thanos);
            [old, share(&[("sender", name)], offset, &|scrape| !of_thanos(scrape))]
        };
        let chunks = [("a", 100 * later), ("b", 100 - 100 * later)].into_iter().flat_map(sender).collect();
        assert_eq!(read(chunks, "count_over_time").len(), 120);
    }
}

#[test]
fn short_shares_that_both_lack_half_of_the_scrapes_lose_none() {
    let at = |scrapes: &[i64]| Vec::from_iter(scrapes.iter().map(|scrape| (scrape * 60, *scrape as f64)));
    let old = [0, 1, 2, 3, 5, 6, 8, 9, 10];
    let mut chunks = vec![chunk(&at(&old), source("r-0", 0)), chunk(&at(&[4, 7]), source("", 0))];
    chunks.extend([chunk(&at(&[11, 13]), source("r-0", 0)), chunk(&at(&[12, 14]), source("", 0))]);
    assert_eq!(pairs(&read(chunks, "count_over_time")), at(&Vec::from_iter(0..15)));
}

/// Returns the times in ms of samples that are pushed in bursts, as multiples of `unit`.
fn irregular_times(seed: u64, unit: i64) -> Vec<i64> {
    let distance = |number: u64| {
        let mixed = (seed << 32 | number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let random = ((mixed ^ mixed >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 33) as i64;
        (random / 4 % if random % 4 == 0 { 2_000 } else { 40_000 } / unit + 1) * unit
    };
    Vec::from_iter((0..500).scan(0, |time, number| {
        *time += distance(number);
        Some(*time)
    }))
}

/// Returns the times that a query and the compactor give for sources with these replica labels and times in ms.
fn times_of_copies(sources: &[(&str, Vec<i64>)]) -> [Vec<i64>; 2] {
    let mut chunks = Vec::new();
    for (name, all) in sources {
        chunks.extend(all.chunks(120).map(|times| {
            let data = ChunkData::Raw(Chunk::encode_xor(times, &vec![1.0; times.len()]));
            AggrChunk { mint: times[0], maxt: times[times.len() - 1], data, source: source(name, 0) }
        }));
    }
    chunks.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
    chunks.dedup_by(|a, b| a.data == b.data);
    [combine_replicas(&chunks, DedupFunc::Fill, TimeRange::ALL).unwrap().chunks, chunks].map(|chunks| {
        let mut out = Samples::default();
        SeriesReader::new("", DedupFunc::Fill).read(&chunks, TimeRange::new(0, 100_000_000), &mut out).unwrap();
        out.timestamps
    })
}

#[test]
fn replicated_receivers_lose_no_sample_of_an_irregular_series() {
    for seed in 0..400 {
        let all = irregular_times(seed as u64, [1, 1_000][seed % 2]);
        let without = |first: usize, count: usize| [&all[..first], &all[(first + count).min(500)..]].concat();
        let length = 1 + seed % 7;
        let rollout = |names: [&'static str; 3]| [0, 1, 2].map(|at| (names[at], without(seed + at * length, length)));
        let outage = [("r-0", without(seed, length)), ("r-1", all.clone())];
        let lost = [("r-0", without(seed + 1, 500)), ("r-1", all.clone())];
        let moved = [("r-0", without(seed + 1, 500)), ("r-1", without(0, seed + 1))];
        let there_and_back = [("r-0", without(seed + 1, 30)), ("", all[seed + 1..][..30].to_vec())];
        let cases = [
            &rollout(["r-2", "r-1", "r-0"])[..],
            &rollout(["", "r-1", "r-0"]),
            &outage,
            &lost,
            &moved,
            &there_and_back,
        ];
        for (case, sources) in cases.into_iter().enumerate() {
            assert_eq!(times_of_copies(sources).map(|times| times.len()), [500; 2], "seed {seed}, case {case}");
        }
    }
}

#[test]
fn servers_with_the_same_scrape_times_and_values_are_no_copies() {
    let server = |delay: i64, missed: i64| {
        let scrapes = (0..500).filter(|scrape| *scrape != missed);
        Vec::from_iter(scrapes.map(|scrape| scrape * 15_000 + if scrape % 50 == 7 { delay } else { 0 }))
    };
    assert_eq!(times_of_copies(&[("a", server(0, 20)), ("b", server(30, 300))]).map(|times| times.len()), [500; 2]);
}

#[test]
fn receivers_that_are_known_by_their_labels_lose_no_sample() {
    let names = ["thanos-receive-0", "", "thanos-receive-2"];
    for jitter in [1, 50, 900, 14_000] {
        let random = irregular_times(jitter as u64, 1);
        let all = Vec::from_iter(random.iter().zip(0..).map(|(random, at)| at * 30_000 + random % jitter));
        // A load balancer chooses in turn or at random.
        for choose in [|at, _| at % 3, |_, random| random as usize / 7 % 3] as [fn(usize, i64) -> usize; 2] {
            let share =
                |receiver| (0..500).filter(|at| choose(*at, random[*at]) == receiver).map(|at| all[at]).collect();
            assert_eq!(times_of_copies(&[0, 1, 2].map(|at| (names[at], share(at)))), [all.clone(), all.clone()]);
        }
    }
    let sparse = [(names[0], vec![57_200, 160_300]), ("", vec![90_000, 122_300, 134_800, 147_200])];
    assert_eq!(times_of_copies(&sparse).map(|times| times.len()), [6; 2]);
}

#[test]
fn two_servers_with_a_receiver_each_stay_replicas() {
    let server = |offset: i64| Vec::from_iter((0..500).map(|scrape| scrape * 15_000 + offset));
    let pair = [("thanos-receive-0", server(120)), ("thanos-receive-1", server(4_567))];
    assert_eq!(times_of_copies(&pair), [server(120), server(120)]);
}

/// Returns a chunk with these times in ms. A source with the label `pod` is a receiver of Thanos.
fn pushed(labels: Option<&[(&str, &str)]>, times: impl Iterator<Item = i64>) -> AggrChunk {
    let times = Vec::from_iter(times);
    let data = ChunkData::Raw(Chunk::encode_xor(&times, &vec![1.0; times.len()]));
    let source = labels.map(|pairs| Labels::from_pairs(pairs.iter().copied())).map(|replica| {
        Arc::new(Source { is_of_thanos_receiver: replica.get("pod").is_some(), replica, ..Source::default() })
    });
    AggrChunk { mint: times[0], maxt: times[times.len() - 1], data, source }
}

#[test]
fn servers_with_a_receiver_each_stay_replicas_although_their_scrapes_are_late() {
    for (jitter, offset) in [2, 10, 200].into_iter().flat_map(|jitter| [700, 4_000, 12_345].map(|at| (jitter, at))) {
        let scrapes = |seed: u64, offset: i64| {
            let delays = irregular_times(seed, 1).into_iter().map(move |time| time % (jitter + 1));
            (0..80).zip(delays).map(move |(scrape, delay)| scrape * 30_000 + offset + delay)
        };
        let count = |offset: i64| {
            let first = pushed(Some(&[("receive_replica", "0")]), scrapes(1, 0));
            let second = pushed(Some(&[("receive_replica", "1")]), scrapes(2, offset));
            let samples = read(vec![first, second], "count_over_time");
            (samples.len(), samples.may_have_two_servers)
        };
        assert_eq!([count(offset), count(15_000)], [(80, false), (160, true)], "{jitter} {offset}");
    }
}

#[test]
fn turns_with_a_receiver_of_thanos_are_united_after_a_merge_but_not_for_another_sender() {
    let scrapes = |offset: i64| (0..40).map(move |scrape| scrape * 60_000 + offset);
    for (labels, expected) in [(None, 80), (Some(&[("sender", "a")][..]), 80), (Some(&[("sender", "b")][..]), 40)] {
        let of_thanos = pushed(Some(&[("pod", "host-a"), ("sender", "a")]), scrapes(0));
        assert_eq!(read(vec![of_thanos, pushed(labels, scrapes(30_000))], "count_over_time").len(), expected);
    }
}

#[test]
fn a_sender_that_a_receiver_of_thanos_does_not_have_in_the_range_stays_a_replica() {
    for (name, receiver) in [("receive_replica", "0"), ("pod", "host-a")] {
        for offset in [3, 200, 1_100, 5_300, 59_900] {
            let of_thanos = pushed(Some(&[(name, receiver), ("sender", "a")]), [60_000].into_iter());
            let first = pushed(Some(&[("sender", "a")]), (2..6).map(|scrape| scrape * 60_000));
            let second = |scrapes: std::ops::Range<i64>| {
                pushed(Some(&[("sender", "b")]), scrapes.map(|scrape| scrape * 60_000 + offset))
            };
            let count = |mut chunks: Vec<AggrChunk>, until: i64| {
                chunks.sort_by_key(|chunk| chunk.mint);
                let mut out = Samples::default();
                let range = TimeRange::new(59_990, until);
                SeriesReader::new("count_over_time", DedupFunc::Fill).read(&chunks, range, &mut out).unwrap();
                out.len()
            };
            assert_eq!(count(vec![of_thanos.clone(), first, second(1..6)], 359_990), 5, "{name} {offset}");
            assert_eq!(count(vec![of_thanos, second(1..2)], 119_990), 1, "{name} {offset}");
        }
    }
}

#[test]
fn late_samples_and_shares_are_kept_beside_a_block_of_merged_receivers() {
    let unlabelled = Some(&[][..]);
    for (source, every) in [3, 4, 10, 50].into_iter().flat_map(|every| [(unlabelled, every), (None, every)]) {
        for seed in 0..100 {
            let jitter = if seed % 4 > 1 { 400 } else { 1 };
            let delays = irregular_times(seed, 1);
            let time = |scrape: &i64| scrape * 30_000 + delays[*scrape as usize % delays.len()] % jitter;
            let (own, merged): (Vec<_>, Vec<_>) = (0..300).partition(|scrape| (scrape % every == 1) == (seed % 2 == 0));
            let later = pushed(source, (300..400).map(|scrape| time(&scrape)));
            let chunks = vec![pushed(None, merged.iter().map(time)), pushed(source, own.iter().map(time)), later];
            assert_eq!(read(chunks, "").len(), 400, "{source:?} {every} {seed}");
        }
    }
    let time = |scrape: &i64| scrape * 30_000 + 123;
    let beside = |times: Vec<i64>| {
        let merged = pushed(None, (0..60).map(|scrape| time(&scrape)));
        read(vec![merged, pushed(unlabelled, times.into_iter())], "").len()
    };
    let scrapes = |offset: i64| Vec::from_iter((0..60).map(|scrape| time(&scrape) + offset));
    assert_eq!([0, 15_000, 4_567].map(scrapes).map(beside), [60, 120, 60]);
    assert_eq!(beside(vec![67_000, 71_000, 140_000, 163_000, 300_000]), 65);
}

#[test]
fn late_samples_between_those_of_another_receiver_are_kept() {
    let scrapes = |range: std::ops::Range<i64>| range.map(|scrape| scrape * 15_000 + 123);
    let thanos = &[("receive_replica", "0")][..];
    let farview = &[][..];
    for (seed, (first, second)) in (0..300).flat_map(|seed| [(seed, (thanos, farview)), (seed, (farview, thanos))]) {
        let unit = [1, 1_000][seed as usize % 2];
        let even = Vec::from_iter((0..6).map(|at| 307_000 + at * [15_000, 20_000, 60_000][seed as usize % 3]));
        let late = if seed < 30 { even } else { irregular_times(seed, unit) };
        let late = || late[..2 + seed as usize % 5].iter().map(|t| t + 60_000);
        for later in [0, 2, 40] {
            let chunks =
                vec![pushed(Some(first), scrapes(0..60)), pushed(Some(second), late().chain(scrapes(60..60 + later)))];
            let expected = std::collections::BTreeSet::from_iter(scrapes(0..60 + later).chain(late()));
            let stored = combine_replicas(&chunks, DedupFunc::Fill, TimeRange::ALL).unwrap().chunks;
            for chunks in [chunks, stored] {
                assert_eq!(read(chunks, "").timestamps, Vec::from_iter(expected.iter().copied()), "{seed} {later}");
            }
        }
    }
    let backfill = [67_000, 71_000, 140_000, 163_000, 300_000].into_iter();
    let chunks = vec![pushed(Some(thanos), scrapes(0..60)), pushed(Some(&[("receive_replica", "1")]), backfill)];
    assert_eq!(read(chunks, "").len(), 65);
    let another_server = scrapes(0..60).map(|t| t + 4_567);
    assert_eq!(read(vec![pushed(Some(thanos), scrapes(0..60)), pushed(Some(farview), another_server)], "").len(), 60);
}

#[test]
fn windows_that_receivers_of_thanos_and_farview_have_divided_are_uncertain() {
    let windows = |labels: &[(&str, &str)], offset: i64, value: f64| {
        let all = samples(&Vec::from_iter((0..40).map(|scrape| (scrape * 60 + offset, value))));
        let source = pushed(Some(labels), 0..1).source.unwrap();
        let source = Some(Arc::new(Source { resolution: 300_000, ..Source::clone(&source) }));
        let chunks = crate::downsample::downsample_raw(&all, 300_000).unwrap();
        Vec::from_iter(chunks.into_iter().map(|chunk| AggrChunk { source: source.clone(), ..chunk }))
    };
    for (label, are_shares) in [("pod", true), ("replica", false)] {
        let chunks = [windows(&[(label, "a")], 0, 1.0), windows(&[], 30, 2.0)].concat();
        let sums = read(chunks.clone(), "sum_over_time");
        assert_eq!(sums.windows.iter().all(|window| window.is_uncertain), are_shares);
        assert_eq!(read(chunks.clone(), "rate").windows.iter().all(|window| window.is_uncertain), are_shares);
        assert_eq!(read(chunks, "max_over_time").values.contains(&2.0), are_shares);
    }
    let mut merged = windows(&[("sender", "a")], 0, 1.0);
    for source in merged.iter_mut().flat_map(|chunk| &mut chunk.source) {
        Arc::make_mut(source).is_of_thanos_receiver = true;
    }
    let chunks = [merged, windows(&[("sender", "a")], 30, 1.0)].concat();
    for func in ["count_over_time", "rate"] {
        assert!(read(chunks.clone(), func).windows.iter().all(|window| window.is_uncertain), "{func}");
    }
}

#[test]
fn a_total_of_two_replicas_is_uncertain_if_it_may_lack_a_scrape_or_have_one_twice() {
    let windows = |pod: &str, offset: i64, scrapes: [std::ops::Range<i64>; 2]| {
        let all = samples(&Vec::from_iter(scrapes.into_iter().flatten().map(|scrape| (scrape * 30 + offset, 1.0))));
        let source = pushed(Some(&[("pod", pod)]), 0..1).source.unwrap();
        let source =
            Some(Arc::new(Source { resolution: 300_000, is_of_thanos_receiver: false, ..Source::clone(&source) }));
        let chunks = crate::downsample::downsample_raw(&all, 300_000).unwrap();
        Vec::from_iter(chunks.into_iter().map(|chunk| AggrChunk { source: source.clone(), ..chunk }))
    };
    for (a, b, is_exact) in [
        ([3..32, 34..78], [3..35, 37..78], false),
        ([3..32, 34..78], [3..45, 47..78], true),
        ([3..35, 0..0], [34..78, 0..0], false),
        ([3..35, 0..0], [35..78, 0..0], true),
    ] {
        let counts = read([windows("a", 0, a), windows("b", 4, b.clone())].concat(), "count_over_time");
        assert_eq!(counts.values.iter().sum::<f64>() == 75.0, is_exact, "{b:?}");
        assert_eq!(counts.windows.iter().any(|window| window.is_uncertain), !is_exact, "{b:?}");
    }
}

#[test]
fn a_window_in_which_all_receivers_of_thanos_lack_samples_is_uncertain() {
    let windows = |pod: &str, gap: std::ops::Range<i64>| {
        let scrapes = (3..80).filter(|scrape| !gap.contains(scrape));
        let all = samples(&Vec::from_iter(scrapes.map(|scrape| (scrape * 30, 1.0))));
        let source = pushed(Some(&[("pod", pod)]), 0..1).source.unwrap();
        let source = Some(Arc::new(Source { resolution: 300_000, ..Source::clone(&source) }));
        let chunks = crate::downsample::downsample_raw(&all, 300_000).unwrap();
        Vec::from_iter(chunks.into_iter().map(|chunk| AggrChunk { source: source.clone(), ..chunk }))
    };
    for (gap, expected) in [(35..37, 1), (45..47, 0)] {
        let counts = read([windows("a", 32..34), windows("b", gap)].concat(), "count_over_time");
        assert_eq!(counts.windows.iter().filter(|window| window.is_uncertain).count(), expected);
    }
}

#[test]
fn a_series_stays_ended_if_the_range_has_only_sparse_shares_of_a_pair() {
    let share = |replica: &str, times: &[i64]| {
        let value = |time: &i64| (1_000 + time, if Some(time) == times.last() { MARKER } else { 1.0 });
        chunk(&Vec::from_iter(times.iter().map(value)), source(replica, 0))
    };
    let of_b = share("b", &[-360, -330, -270, -240, -210, -180, -60, -30, 0]);
    for of_a in [&[-343, -223, -73, -43, -13][..], &[-643, -523, -403, -283, -163, -43, -13]] {
        let got = pairs(&read(vec![share("a", of_a), of_b.clone()], ""));
        assert!(got.last().is_some_and(|(_, value)| value.is_nan()), "{got:?}");
    }
}

#[test]
fn overlaps_of_one_source_are_combined_for_thanos_and_its_replica_stays() {
    let chunk = |times: &[i64], replica: &str| {
        let replica = Labels::from_pairs([("replica", replica)]);
        let source = Some(Arc::new(Source { replica, is_of_thanos_receiver: true, ..Source::default() }));
        let data = ChunkData::Raw(Chunk::encode_xor(times, &vec![1.0; times.len()]));
        AggrChunk { mint: times[0], maxt: times[times.len() - 1], data, source }
    };
    let times = Vec::from_iter((0..40).map(|scrape| scrape * 30_000));
    let (first, second): (Vec<_>, Vec<_>) = times.iter().partition(|time| *time % 90_000 == 0);
    assert!(!has_shares(&[chunk(&times, "a"), chunk(&times, "b")]));
    let mut chunks = vec![chunk(&first, "a"), chunk(&times, "b"), chunk(&second, "a")];
    assert!(has_shares(&chunks));
    combine_shares(&mut chunks, TimeRange::ALL).unwrap();
    assert_eq!(Vec::from_iter(chunks.iter().map(|chunk| chunk.num_samples().unwrap())), [40, 40]);
}

#[test]
fn shares_are_combined_for_thanos_unless_they_may_be_two_servers() {
    let chunk = |times: Vec<i64>, is_of_thanos_receiver: bool| {
        let replica = Labels::from_pairs(is_of_thanos_receiver.then_some(("receive_replica", "0")));
        let source = Some(Arc::new(Source { replica, is_of_thanos_receiver, ..Source::default() }));
        let data = ChunkData::Raw(Chunk::encode_xor(&times, &vec![1.0; times.len()]));
        AggrChunk { mint: times[0], maxt: times[times.len() - 1], data, source }
    };
    let count_combined = |of_thanos: Vec<i64>, of_farview: Vec<i64>| {
        let mut chunks = vec![chunk(of_thanos, true), chunk(of_farview, false)];
        assert!(has_shares(&chunks));
        combine_shares(&mut chunks, TimeRange::ALL).unwrap();
        let count = chunks.iter().map(|chunk| chunk.num_samples().unwrap()).sum::<usize>();
        chunks.is_sorted_by(|a, b| a.maxt < b.mint).then_some(count)
    };
    let server = |count: i64, offset: i64| Vec::from_iter((0..count).map(|scrape| scrape * 30_000 + offset));
    let (of_thanos, of_farview) = server(40, 0).into_iter().partition(|time| time % 90_000 == 0);
    assert_eq!(count_combined(of_thanos, of_farview), Some(40));
    // The sender changes between the receivers after several scrapes.
    let (first, second): (Vec<_>, Vec<_>) = server(60, 0).into_iter().partition(|time| time / 300_000 % 2 == 0);
    assert_eq!([count_combined(first.clone(), second.clone()), count_combined(second, first)], [Some(60); 2]);
    // These are replicas, of which the second has one more scrape.
    assert_eq!(count_combined(server(100, 0), server(100, 29_990)), Some(101));
    assert_eq!(count_combined(server(6, 0), server(6, 4_100)), None);
    assert_eq!(count_combined(server(100, 0), server(100, 10_000)), None);
}
