//! Measures the cost of reading a block: chunks, posting lists, series, and the parts of an index that a store keeps.
//!
//! `calibration` is a loop that is independent of this crate. Compare results of different machines and times by their ratio to it.
#![allow(missing_docs, clippy::unwrap_used, reason = "criterion's macros make undocumented functions")]

use bytes::Bytes;
use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use farview_model::{FloatHistogram, Labels, Samples, Span, TimeRange};
use farview_tsdb::index::{
    ChunkMeta, ChunkRef, IndexVersion, IndexWriter, PostingsOffsets, SeriesEntry, SeriesRef, Symbols, Toc, postings,
    series,
};
use farview_tsdb::{Chunk, MAX_SAMPLES};
use std::collections::BTreeSet;
use std::hint::black_box;
use std::sync::Arc;

/// A million dependent multiplications and shifts.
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

/// Number of chunks of one kind: enough that the CPU cannot learn their branches.
const CHUNKS: u64 = 500;

/// Returns a pseudo-random number that is determined by two others.
fn noise(a: u64, b: u64) -> u64 {
    let x = (a << 32 ^ b).wrapping_add(0x9E37_79B9_7F4A_7C15).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    (x ^ x >> 31).wrapping_mul(0x94D0_49BB_1331_11EB) >> 33
}

/// Returns the timestamps of scrapes every 15 s. One in `late` of them is off by some milliseconds.
fn times(seed: u64, late: u64) -> Vec<i64> {
    let off = |i| if noise(seed, i).is_multiple_of(late) { noise(i, seed) as i64 % 7 - 3 } else { 0 };
    (0..MAX_SAMPLES as u64).map(|i| 1_767_225_600_000 + i as i64 * 15_000 + off(i)).collect()
}

/// Throughput is measured in samples.
fn floats(c: &mut Criterion) {
    let counter = |seed: u64, i: u64| (1_000_000 + i * (seed % 50) + noise(seed, i) % (seed % 50 + 1)) as f64;
    let bucket = |seed: u64, i: u64| (seed * 1_000 + i / 3 + noise(seed, i / 3) % 2) as f64;
    let gauge = |seed: u64, i: u64| (noise(seed, i) % 1_000_000) as f64 / 1_000.0;
    type Value<'a> = &'a dyn Fn(u64, u64) -> f64;
    let kinds: [(&str, u64, Value<'_>); 5] = [
        ("counter", 20, &counter),
        ("bucket", 20, &bucket),
        ("gauge", 20, &gauge),
        ("constant", 20, &|_, _| 1.0),
        ("counter, never on time", 1, &counter),
    ];
    // With start timestamps, the program restarts in every fourth chunk.
    type Encode<'a> = &'a dyn Fn(u64, &[i64], &[f64]) -> Chunk;
    let starts = |seed: u64, times: &[i64]| -> Vec<i64> {
        let restart = if seed.is_multiple_of(4) { noise(seed, 7) as usize % MAX_SAMPLES } else { usize::MAX };
        let start =
            |(i, t): (usize, &i64)| if i < restart { times[0] - 3_600_000 } else { t - (i - restart) as i64 * 15_000 };
        times.iter().enumerate().map(start).collect()
    };
    let encodings: [(&str, Encode<'_>); 3] = [
        ("xor", &|_, times, values| Chunk::encode_xor(times, values)),
        ("xor2", &|_, times, values| Chunk::encode_xor2(times, values, &[])),
        ("xor2 with start timestamps", &|seed, times, values| Chunk::encode_xor2(times, values, &starts(seed, times))),
    ];
    for (encoding, encode) in encodings {
        let mut group = c.benchmark_group(encoding);
        group.throughput(Throughput::Elements(CHUNKS * MAX_SAMPLES as u64));
        for (name, late, value) in kinds {
            let chunk = |seed| {
                let values: Vec<f64> = (0..MAX_SAMPLES as u64).map(|i| value(seed, i)).collect();
                encode(seed, &times(seed, late), &values)
            };
            let chunks: Vec<Chunk> = (0..CHUNKS).map(chunk).collect();
            let mut out = Samples::default();
            group.bench_function(name, |b| {
                b.iter(|| {
                    for chunk in &chunks {
                        out.clear();
                        chunk.decode(TimeRange::ALL, &mut out).unwrap();
                        black_box(&out);
                    }
                });
            });
        }
        group.finish();
    }
}

/// Throughput is measured in samples.
fn histograms(c: &mut Criterion) {
    let times = times(1, 1);
    let buckets = |i: usize| (0..20).map(|bucket| ((i + 1) * (bucket + 3)) as f64).collect::<Vec<f64>>();
    let histogram = |i: usize| FloatHistogram {
        schema: 3,
        count: buckets(i).iter().sum(),
        sum: i as f64 * 1.37,
        positive_spans: vec![Span { offset: -4, length: 12 }, Span { offset: 2, length: 8 }],
        positive_buckets: buckets(i),
        ..FloatHistogram::default()
    };
    let histograms: Vec<_> = (0..MAX_SAMPLES).map(|i| Arc::new(histogram(i))).collect();
    let mut group = c.benchmark_group("chunk");
    group.throughput(Throughput::Elements(MAX_SAMPLES as u64));
    for (name, chunk) in [
        ("histogram", Chunk::encode_histograms(&times, &histograms).unwrap().remove(0)),
        ("float histogram", Chunk::encode_float_histograms(&times, &histograms).unwrap().remove(0)),
    ] {
        let mut out = Samples::default();
        group.bench_function(name, |b| {
            b.iter(|| {
                out.clear();
                black_box(&chunk).decode(TimeRange::ALL, &mut out).unwrap();
                out.len()
            });
        });
    }
    group.finish();
}

/// Returns an index of 20,000 series with twelve labels and ten chunks each.
fn index() -> (Bytes, Vec<SeriesRef>) {
    let labels = |i: usize| {
        let label = |name: &str, value: String| (name.to_owned(), value);
        let mut pairs =
            vec![label("__name__", format!("metric_{}", i % 50)), label("pod", format!("pod-{:05}", i / 50))];
        pairs.extend((0..10).map(|n| label(&format!("label_{n}"), format!("value_{}", i % (n * n + 2)))));
        Labels::from_pairs(pairs)
    };
    let sets: BTreeSet<Labels> = (0..20_000).map(labels).collect();
    let symbols: BTreeSet<&str> = sets.iter().flat_map(|labels| labels.iter()).flat_map(|(n, v)| [n, v]).collect();
    let mut writer = IndexWriter::new(Vec::new(), symbols).unwrap();
    let mut at = 8;
    let mut refs = vec![];
    for set in &sets {
        let metas: Vec<ChunkMeta> = (0..10)
            .map(|i| {
                at += 180;
                let mint = 1_767_225_600_000 + i * 1_800_000;
                ChunkMeta { mint, maxt: mint + 1_785_000, reference: ChunkRef(at) }
            })
            .collect();
        refs.push(writer.add_series(set, &metas).unwrap());
    }
    (writer.finish().unwrap().0.into(), refs)
}

fn indices(c: &mut Criterion) {
    let (index, refs) = index();
    let toc = Toc::decode(&index).unwrap();
    let part = |range: std::ops::Range<u64>| index.slice(range.start as usize..range.end as usize);
    let symbols_part = part(toc.symbols_range());
    let table_part = part(toc.postings_table_range(index.len() as u64));
    let symbols = Symbols::decode(symbols_part.clone(), IndexVersion::V2).unwrap();
    let table = PostingsOffsets::decode(table_part.clone(), toc.postings_end()).unwrap();
    let mut group = c.benchmark_group("index");
    group.throughput(Throughput::Elements(refs.len() as u64));
    let all = part(table.all().unwrap());
    group.bench_function("postings", |b| b.iter(|| postings::decode(black_box(&all)).unwrap().to_vec()));
    let mut entry = SeriesEntry::default();
    group.bench_function("series", |b| {
        b.iter(|| {
            for reference in &refs {
                let bytes = &index[reference.offset(IndexVersion::V2) as usize..];
                series::decode(bytes, TimeRange::ALL, &mut entry).unwrap();
                black_box(&entry);
            }
        });
    });
    group.bench_function("labels", |b| {
        b.iter(|| {
            for reference in &refs {
                let bytes = &index[reference.offset(IndexVersion::V2) as usize..];
                series::decode(bytes, TimeRange::new(0, 0), &mut entry).unwrap();
                let pairs = entry.labels.iter().map(|(n, v)| (symbols.get(n).unwrap(), symbols.get(v).unwrap()));
                black_box(Labels::from_sorted(pairs).unwrap());
            }
        });
    });
    group.throughput(Throughput::Elements(symbols.len() as u64));
    group.bench_function("open symbols", |b| {
        b.iter(|| Symbols::decode(symbols_part.clone(), IndexVersion::V2).unwrap())
    });
    group.throughput(Throughput::Elements(table.len() as u64));
    group.bench_function("open table", |b| {
        b.iter(|| PostingsOffsets::decode(table_part.clone(), toc.postings_end()).unwrap());
    });
    group.throughput(Throughput::Elements(1));
    group.bench_function("find value", |b| b.iter(|| table.find("pod", black_box("pod-00217")).unwrap()));
    group.finish();
}

criterion_group!(benches, calibration, floats, histograms, indices);
criterion_main!(benches);
