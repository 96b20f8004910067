use super::*;
use crate::{Cause, MissingData};
use farview_model::Labels;
use farview_model::TimeRange;
use farview_proto::thanos;
use proptest::prelude::*;

fn arb_chunk() -> impl Strategy<Value = Chunk> {
    (1u8..=6, proptest::collection::vec(any::<u8>(), 0..300)).prop_map(|(encoding, data)| Chunk {
        encoding: Encoding::from_byte(encoding).expect("1 to 6 are encodings"),
        data: data.into(),
    })
}

fn arb_aggr_chunk() -> impl Strategy<Value = AggrChunk> {
    let aggregated = proptest::collection::vec(proptest::option::of(arb_chunk()), 5)
        .prop_filter("at least one aggregate", |parts| parts.iter().any(Option::is_some))
        .prop_map(|mut parts| {
            ChunkData::Aggregated(Box::new(Aggregated {
                counter: parts.pop().flatten(),
                max: parts.pop().flatten(),
                min: parts.pop().flatten(),
                sum: parts.pop().flatten(),
                count: parts.pop().flatten(),
            }))
        });
    let data = prop_oneof![arb_chunk().prop_map(ChunkData::Raw), aggregated];
    let source = proptest::option::of((0u8..3, prop_oneof![Just(0i64), Just(300_000)], "[a-z]{0,9}"));
    (any::<i32>(), 0i64..1 << 40, data, source).prop_map(|(mint, span, data, source)| AggrChunk {
        mint: i64::from(mint),
        maxt: i64::from(mint) + span,
        data,
        source: source.map(|(replica, resolution, endpoint)| {
            let replica = Labels::from_pairs([("replica", replica.to_string())].into_iter().take(replica.into()));
            Arc::new(Source { is_of_thanos_receiver: replica.len() == 1, replica, resolution, endpoint })
        }),
    })
}

fn arb_series() -> impl Strategy<Value = ChunkSeries> {
    let pairs = proptest::collection::btree_map("[a-zé]{1,9}", "[^\u{0}]{1,200}", 0..12);
    (pairs, proptest::collection::vec(arb_aggr_chunk(), 0..6))
        .prop_map(|(pairs, chunks)| ChunkSeries { labels: Labels::from_pairs(pairs), chunks })
}

/// Returns notices whose text does not show their cause.
fn arb_notice() -> impl Strategy<Value = Notice> {
    let missing = |(series, since, replica_answers, last_scrape): (ChunkSeries, _, _, _)| {
        let [component, endpoint, problem] = ["store", "s:1", "reset"].map(str::to_owned);
        Cause::Missing(Box::new(MissingData {
            component,
            endpoint,
            labels: series.labels,
            since,
            problem,
            replica_answers,
            last_scrape,
        }))
    };
    let cause = prop_oneof![
        (arb_series(), any::<i64>(), any::<bool>(), any::<Option<i64>>()).prop_map(missing),
        any::<i64>().prop_map(Cause::Coarser),
        any::<i64>().prop_map(Cause::Evicted),
        prop::sample::select(vec![Cause::NotScraped, Cause::NothingMatched, Cause::Other]),
    ];
    (".{0,200}|No StoreAPIs matched for this query", cause, any::<(bool, i64, i64)>()).prop_map(
        |(text, cause, (is_info, mint, maxt))| Notice {
            labels: Labels::from_pairs([("tenant_id", &text)]),
            text,
            is_info,
            cause,
            times: TimeRange::new(mint, maxt),
        },
    )
}

fn arb_frame() -> impl Strategy<Value = Frame> {
    prop_oneof![
        proptest::collection::vec(arb_series(), 0..5).prop_map(Frame::Series),
        arb_notice().prop_map(Frame::Warning),
        ("[a-z./]{0,30}", proptest::collection::vec(any::<u8>(), 0..50))
            .prop_map(|(type_url, value)| Frame::Hints(Any { type_url, value })),
    ]
}

/// Returns series that mostly have the same label names.
fn arb_similar() -> impl Strategy<Value = Frame> {
    let series = (
        proptest::collection::btree_map("[ab]", "[xé]{1,2}|x{130}", 0..3),
        proptest::collection::vec(arb_aggr_chunk(), 0..2),
    );
    let series = series.prop_map(|(pairs, chunks)| ChunkSeries { labels: Labels::from_pairs(pairs), chunks });
    proptest::collection::vec(series, 0..12).prop_map(Frame::Series)
}

fn encoded(frame: &Frame, format: LabelFormat) -> BytesMut {
    let mut out = BytesMut::new();
    frame.encode(format, &mut out);
    out
}

#[test]
fn changes_save_bytes_and_cannot_fill_the_memory() {
    let labels = |n: usize| Labels::from_pairs([("a", "x".repeat(1 << 20)), ("b", n.to_string())]);
    let frame =
        |count| Frame::Series((0..count).map(|n| ChunkSeries { labels: labels(n), chunks: Vec::new() }).collect());
    let [few, many] = [3, 20].map(|count| encoded(&frame(count), LabelFormat::Changes).freeze());
    assert!(many.len() < (1 << 20) + 300, "{}", many.len());
    assert_eq!(DecodedFrame::decode(few).unwrap().frame, frame(3));
    assert!(DecodedFrame::decode(many).unwrap_err().reason.contains("16 MiB"));
}

proptest! {
    #[test]
    fn similar_labels_arrive_in_both_formats(frame in arb_similar(), at in any::<prop::sample::Index>(), bit in 0u8..8) {
        for format in [LabelFormat::Whole, LabelFormat::Changes] {
            let mut out = encoded(&frame, format);
            prop_assert_eq!(&DecodedFrame::decode(out.clone().freeze()).expect("we read it").frame, &frame);
            let at = at.index(out.len());
            out[at] ^= 1 << bit;
            let _ = DecodedFrame::decode(out.freeze());
        }
    }

    #[test]
    fn encoded_frames_can_be_decoded_by_both_implementations(frame in arb_frame()) {
        let mut out = BytesMut::new();
        frame.encode(LabelFormat::Whole, &mut out);
        let wire = out.freeze();
        let generated = thanos::SeriesResponse::decode(wire.clone()).expect("the generated code reads it");
        prop_assert_eq!(&generated.encode_to_vec()[..], &wire[..], "the generated code writes the same bytes");
        let decoded = DecodedFrame::decode(wire.clone()).expect("we read it");
        prop_assert_eq!(decoded.frame, frame);
        prop_assert_eq!(decoded.bytes, wire.len());
    }

    #[test]
    fn arbitrary_bytes_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
        let _ = DecodedFrame::decode(bytes.into());
    }

    #[test]
    fn a_flipped_bit_does_not_panic(frame in arb_frame(), at in any::<prop::sample::Index>(), bit in 0u8..8) {
        let mut out = BytesMut::new();
        frame.encode(LabelFormat::Whole, &mut out);
        if !out.is_empty() {
            let at = at.index(out.len());
            out[at] ^= 1 << bit;
            let _ = DecodedFrame::decode(out.freeze());
        }
    }
}

#[test]
fn unknown_encodings_are_reported_and_the_rest_is_decoded() {
    let chunk = |kind| thanos::AggrChunk {
        min_time: 1,
        max_time: 2,
        raw: Some(thanos::Chunk { r#type: kind, data: Bytes::from_static(b"abc"), hash: 0 }),
        ..Default::default()
    };
    let series = thanos::Series {
        labels: vec![thanos::Label { name: "a".into(), value: "b".into() }],
        chunks: vec![chunk(17), chunk(6), chunk(-5), chunk(3), chunk(0)],
    };
    let wire =
        thanos::SeriesResponse { result: Some(thanos::series_response::Result::Series(series)), farview_notice: None }
            .encode_to_vec();
    let decoded = DecodedFrame::decode(wire.into()).unwrap();
    assert_eq!(decoded.unknown_encodings, ["18", "7", "-4"]);
    let Frame::Series(series) = decoded.frame else { panic!("a series frame") };
    assert_eq!(series[0].chunks.len(), 2);
}

#[test]
fn unsorted_labels_are_rejected() {
    let label = |name: &str| thanos::Label { name: name.into(), value: "x".into() };
    let series = thanos::Series { labels: vec![label("b"), label("a")], chunks: vec![] };
    let wire =
        thanos::SeriesResponse { result: Some(thanos::series_response::Result::Series(series)), farview_notice: None }
            .encode_to_vec();
    let error = DecodedFrame::decode(wire.into()).unwrap_err();
    assert!(error.to_string().contains("not sorted"), "{error}");
}

#[test]
fn a_warning_of_an_earlier_version_gets_its_cause_from_the_text() {
    let notice = crate::notice::coarser(TimeRange::new(0, 1_000), 300_000);
    let result = Some(series_response::Result::Warning(notice.to_string()));
    let wire = SeriesResponse { result, farview_notice: None }.encode_to_vec();
    assert_eq!(DecodedFrame::decode(wire.into()).unwrap().frame, Frame::Warning(notice));
}
