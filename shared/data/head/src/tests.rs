use crate::record::{RecordWriter, SeriesCopier, copy_slots, id, key, shorten, with_labels};
use crate::{Head, point};
use farview_model::metadata::Exemplar;
use farview_model::{FloatHistogram, Labels, Matcher, STALE_NAN_BITS, Samples, Slots, Span, TimeRange};
use farview_series::ChunkData;
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::BTreeMap;

fn tenant() -> Labels {
    Labels::from_pairs([("tenant_id", "a")])
}

fn series(number: u32) -> Labels {
    Labels::from_pairs([
        ("__name__", "m".to_owned()),
        ("n", number.to_string()),
        ("odd", "y".repeat(number as usize % 2)),
    ])
}

fn record(number: u32, time: i64, value: f64, is_histogram: bool) -> Vec<u8> {
    let mut out = RecordWriter::new(&tenant());
    let mut points = Vec::new();
    let positive_spans = vec![Span { offset: 1, length: 1 }];
    let positive_buckets = vec![value];
    let histogram = FloatHistogram { count: value, sum: 1.5, positive_spans, positive_buckets, ..Default::default() };
    match is_histogram {
        true => point::put_histogram(&mut points, time, 0, &histogram),
        false => point::put_sample(&mut points, time, 0, value),
    }
    out.series(&key(&series(number)), &points);
    out.finish()
}

/// Returns time, kind and value of all samples in the order of the chunks.
fn read(head: &Head, range: TimeRange) -> Vec<(i64, (bool, f64))> {
    let mut all = Vec::new();
    for stream in head.streams() {
        for chunk in
            stream.select(&[], range, Slots::ALL).iter().flat_map(|one| stream.chunks(&one.id(), range).unwrap())
        {
            let (ChunkData::Raw(raw), mut out) = (chunk.data, Samples::default()) else { panic!("not raw") };
            raw.decode(range, &mut out).unwrap();
            all.extend(out.timestamps.iter().zip(&out.values).map(|(time, value)| (*time, (false, *value))));
            all.extend(
                out.histogram_timestamps.iter().zip(&out.histograms).map(|(time, one)| (*time, (true, one.count))),
            );
        }
    }
    all
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn the_content_is_a_set_in_any_order_and_after_a_copy(
        samples in vec((1..3u64, 0..500i64, prop::bool::weighted(0.03), 1..4u8), 0..600),
        from in 0..300i64,
    ) {
        let head = Head::new(0);
        let copy = Head::new(0);
        let mut expected = BTreeMap::new();
        for (cut, time, is_histogram, value) in samples {
            head.add(cut, &record(0, time, value.into(), is_histogram), Slots::ALL).unwrap();
            let kept = expected.entry(time).or_insert((is_histogram, value));
            *kept = (is_histogram, value).max(*kept);
        }
        for cut in [1, 2, 1] {
            Slots::ALL.iter().for_each(|slot| _ = copy.add(cut, &head.export(cut, slot), Slots::ALL).unwrap());
        }
        for range in [TimeRange::ALL, TimeRange::new(from, from + 150)] {
            let expected = expected.range(range.mint..=range.maxt);
            let expected: Vec<_> = expected.map(|(time, (kind, value))| (*time, (*kind, f64::from(*value)))).collect();
            prop_assert_eq!(&read(&head, range), &expected);
            prop_assert_eq!(&read(&copy, range), &expected);
        }
    }
}

proptest! {
    #[test]
    fn damaged_records_cause_no_panic_and_no_leak(changes in vec((any::<prop::sample::Index>(), any::<u8>()), 1..4)) {
        let mut data: Vec<u8> = (0..10).flat_map(|time| record(1, time, 2.0, time % 2 == 0)).collect();
        changes.into_iter().for_each(|(at, byte)| *at.get_mut(&mut data) = byte);
        let head = Head::new(1);
        let _ = head.add(1, &data, Slots::ALL);
        for stream in head.streams() {
            stream.select(&[], TimeRange::ALL, Slots::ALL).iter().for_each(|one| drop(stream.chunks(&one.id(), TimeRange::ALL)));
        }
        head.retain(|_, _| false);
        prop_assert!(head.streams().is_empty());
    }
}

#[test]
fn a_number_wins_over_nan_and_a_stale_marker() {
    let mut values = [f64::from_bits(STALE_NAN_BITS), f64::NAN, -5.0];
    for _ in 0..3 {
        values.rotate_left(1);
        let head = Head::new(0);
        values.iter().for_each(|value| _ = head.add(1, &record(0, 7, *value, false), Slots::ALL).unwrap());
        assert_eq!(read(&head, TimeRange::ALL), [(7, (false, -5.0))]);
    }
}

#[test]
fn matchers_select_series_also_after_others_were_removed() {
    let head = Head::new(0);
    (0..40).for_each(|number| {
        _ = head.add(u64::from(number / 20), &record(39 - number, 1, 1.0, false), Slots::ALL).unwrap()
    });
    head.retain(|cut, _| cut == 1);
    for (matchers, count) in [
        ("__name__=m", 20),
        ("n=~1|2|30", 2),
        ("n=~1.+ odd=y", 5),
        ("odd!=y", 10),
        ("odd!=\"\"", 10),
        ("x=y", 0),
        ("n!~1|2|", 18),
    ] {
        let parsed: Vec<Matcher> = matchers.split(' ').map(|text| text.parse().unwrap()).collect();
        assert_eq!(head.streams()[0].select(&parsed, TimeRange::ALL, Slots::ALL).iter().len(), count, "{matchers}");
    }
}

#[test]
fn each_series_is_in_one_slot() {
    let data: Vec<u8> = (0..200).flat_map(|number| record(number, 1, 1.0, false)).collect();
    let low: Slots = (0..64).collect();
    let counts = [low, Slots::ALL.difference(low)].map(|slots| {
        let head = Head::new(0);
        let mut share = Vec::new();
        copy_slots(&data, slots, &mut share).unwrap();
        head.add(1, &share, Slots::ALL).unwrap();
        head.streams()[0].usage().series
    });
    assert!(counts[0] + counts[1] == 200 && counts.iter().all(|count| *count > 70), "{counts:?}");
}

#[test]
fn the_newest_exemplars_are_kept_once() {
    let head = Head::new(2);
    let mut out = RecordWriter::new(&tenant());
    let exemplar = |timestamp| Exemplar { labels: Labels::from_pairs([("trace_id", "1")]), value: 0.5, timestamp };
    [3, 1, 3, 2].into_iter().for_each(|time| out.exemplar(&key(&series(1)), &exemplar(time)));
    head.add(1, &out.finish(), Slots::ALL).unwrap();
    assert_eq!(head.streams()[0].exemplars(TimeRange::ALL).unwrap(), [2, 3].map(|time| (series(1), exemplar(time))));
}

#[test]
fn two_hours_of_a_counter_are_compressed() {
    let head = Head::new(0);
    for step in 0..480 {
        head.add(1, &record(0, 1_767_225_600_000 + step * 15_000, (step / 10) as f64, false), Slots::ALL).unwrap();
    }
    let stream = &head.streams()[0];
    assert_eq!(stream.chunks(&id(&key(&series(0))), TimeRange::ALL).unwrap().len(), 4);
    assert!(stream.usage().bytes < 1000, "{:?}", stream.usage());
}

#[test]
fn the_last_samples_of_a_cut_are_compressed_when_the_next_cut_begins() {
    let head = Head::new(0);
    let add = |cut, time: i64| head.add(cut, &record(1, time * 15_000, 1.0, true), Slots::ALL).unwrap();
    assert_eq!((0..7).map(|time| add(1, time)).sum::<u64>(), 0);
    let before = head.streams()[0].usage().bytes;
    add(2, 8);
    assert!(head.streams()[0].usage().bytes < before, "{before}, {:?}", head.streams()[0].usage());
    add(1, 7);
    assert_eq!(read(&head, TimeRange::ALL), Vec::from_iter((0..9).map(|time| (time * 15_000, (true, 1.0)))));
}

#[test]
fn memory_stays_the_same_while_all_series_are_replaced_again_and_again() {
    let head = Head::new(0);
    let usage = (0..50u32).map(|cut| {
        for number in 0..200 {
            head.add(cut.into(), &record(10_000 + cut * 200 + number, cut.into(), 1.0, false), Slots::ALL).unwrap();
        }
        head.retain(|kept, _| kept == u64::from(cut));
        head.streams()[0].usage()
    });
    let usage: Vec<_> = usage.collect();
    assert!(usage.iter().all(|one| *one == usage[0] && one.series == 200), "{usage:?}");
}

#[test]
fn labels_are_sent_only_for_unknown_series() {
    let head = Head::new(0);
    head.add(1, &record(0, 1, 1.0, false), Slots::ALL).unwrap();
    let data = [(0, 2), (1, 2), (1, 3)].map(|(number, time)| record(number, time, 1.0, false)).concat();
    let short = shorten(&data).unwrap();
    let unknown = head.unknown(&short).unwrap();
    assert_eq!(unknown, [id(&key(&series(1)))]);
    assert!(Head::new(0).add(1, &short, Slots::ALL).is_err());
    // The writer has got another sample meanwhile. It must not be added before the rest of its write.
    let mut copier = SeriesCopier::new(&unknown);
    let mut named = Vec::new();
    assert!(copier.needs_labels(&short, Slots::ALL));
    copier.copy(&[data, record(1, 4, 1.0, false)].concat(), Slots::ALL, &mut named).unwrap();
    assert!(!copier.needs_labels(&short, Slots::ALL));
    let complete = with_labels(&short, &named).unwrap();
    for records in [&named, &complete] {
        assert_eq!(String::from_utf8_lossy(records).matches("__name__").count(), 1);
    }
    head.add(1, &complete, Slots::ALL).unwrap();
    assert!(read(&head, TimeRange::ALL).iter().map(|(time, _)| *time).eq([1, 2, 2, 3]));
}

#[test]
fn a_stale_marker_cuts_no_hole_between_live_samples_in_any_order() {
    let stale = f64::from_bits(STALE_NAN_BITS);
    let mut samples: Vec<(i64, f64)> = (0..300).filter(|step| *step != 200).map(|step| (step * 10, 1.0)).collect();
    samples.extend([(1193, stale), (2000, stale), (3000, stale)]);
    for _ in 0..4 {
        samples.rotate_left(77);
        let head = Head::new(0);
        samples.iter().for_each(|(time, value)| _ = head.add(1, &record(0, *time, *value, false), Slots::ALL).unwrap());
        for range in [TimeRange::ALL, TimeRange::new(1191, 3000)] {
            let markers = read(&head, range).into_iter().filter(|(_, (_, value))| value.is_nan());
            assert_eq!(markers.map(|(time, _)| time).collect::<Vec<_>>(), [2000, 3000]);
        }
        assert_eq!(head.streams()[0].count_active(0), 0);
    }
}

#[test]
fn other_values_at_the_same_time_are_counted_and_repetitions_are_not() {
    let data: Vec<u8> = (0..40).flat_map(|n| record(0, n / 2, f64::from(n == 5 || n == 20), false)).collect();
    assert_eq!(Head::new(0).add(1, &data, Slots::ALL).unwrap(), 2);
}

#[test]
fn a_selection_with_points_has_no_part_of_a_later_write() {
    let head = Head::new(0);
    head.add(1, &record(0, 10, 1.0, false), Slots::ALL).unwrap();
    let stream = head.stream(&tenant()).unwrap();
    let mut budget = 1_000;
    let copied = stream.select_with_points(&[], TimeRange::ALL, Slots::ALL, crate::View::ALL, &mut budget);
    assert!(budget < 1_000);
    let too_large = stream.select_with_points(&[], TimeRange::ALL, Slots::ALL, crate::View::ALL, &mut 1);
    assert!(too_large.iter().next().unwrap().points().is_none());

    let replacement = [record(0, 20, f64::from_bits(STALE_NAN_BITS), false), record(1, 20, 1.0, false)];
    head.add(1, &replacement.concat(), Slots::ALL).unwrap();
    let chunks = copied.iter().flat_map(|series| series.points().unwrap().chunks().unwrap());
    assert_eq!(Vec::from_iter(chunks.map(|chunk| chunk.maxt)), [10]);
}
