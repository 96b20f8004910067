//! Benchmarks for encoding and decoding the frames of a Series response.
//!
//! `calibration` is a loop that does not depend on this project. Compare results from different machines or times by their ratio to it.
#![allow(missing_docs, clippy::unwrap_used, reason = "criterion's macros make undocumented functions")]

use bytes::BytesMut;
use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use farview_model::Labels;
use farview_series::{AggrChunk, ChunkData, ChunkSeries};
use farview_storeapi::frame::LabelFormat;
use farview_storeapi::{DecodedFrame, Frame};
use farview_tsdb::{Chunk, Encoding};
use std::hint::black_box;

/// Runs a million dependent multiplications and shifts.
fn calibration(c: &mut Criterion) {
    c.bench_function("calibration", |b| {
        b.iter(|| {
            let mut x = black_box(0x9E37_79B9_7F4A_7C15u64);
            for _ in 0..1_000_000 {
                x = (x ^ x >> 31).wrapping_mul(0xBF58_476D_1CE4_E5B9);
            }
            x
        });
    });
}

/// Number of series in a frame.
const SERIES: usize = 64;

/// Returns a frame of series with nine labels and chunks of 285 bytes each.
fn frame(chunks: i64) -> Frame {
    let series = |i: usize| {
        let pod = format!("api-6f7c9d-{i:05}");
        let instance = format!("10.0.{i}.7:8080");
        let fixed =
            [("__name__", "http_requests_total"), ("cluster", "europe-west-1"), ("code", "200"), ("job", "api")];
        let own = [
            ("instance", &*instance),
            ("method", "GET"),
            ("namespace", "production"),
            ("pod", &pod),
            ("service", "api"),
        ];
        let chunk = |n: i64| AggrChunk {
            mint: 1_767_225_600_000 + n * 1_800_000,
            maxt: 1_767_225_600_000 + n * 1_800_000 + 1_785_000,
            data: ChunkData::Raw(Chunk { encoding: Encoding::Xor, data: vec![i as u8; 285].into() }),
            source: None,
        };
        ChunkSeries {
            labels: Labels::from_pairs(fixed.into_iter().chain(own)),
            chunks: (0..chunks).map(chunk).collect(),
        }
    };
    Frame::Series((0..SERIES).map(series).collect())
}

/// Measures the throughput in series.
fn frames(c: &mut Criterion) {
    let mut group = c.benchmark_group("frame");
    group.throughput(Throughput::Elements(SERIES as u64));
    for chunks in [0, 1, 12] {
        let frame = frame(chunks);
        let mut out = BytesMut::new();
        group.bench_function(format!("encode, {chunks} chunks"), |b| {
            b.iter(|| {
                out.clear();
                frame.encode(LabelFormat::Changes, &mut out);
                out.len()
            });
        });
        let wire = out.freeze();
        group.bench_function(format!("decode, {chunks} chunks"), |b| {
            b.iter(|| DecodedFrame::decode(black_box(wire.clone())).unwrap());
        });
    }
    group.finish();
}

criterion_group!(benches, calibration, frames);
criterion_main!(benches);
