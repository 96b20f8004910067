//! Benchmarks for combining replicas, merging sorted streams and comparing label sets.
//!
//! `calibration` is a loop that does not depend on this crate. Divide other results by it to compare different machines
//! or runs.
#![allow(missing_docs, clippy::unwrap_used, reason = "criterion's macros make undocumented functions")]

use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use farview_model::{Labels, Samples, TimeRange};
use farview_series::{AggrChunk, ChunkData, ChunkSeries, DedupFunc, Merge, SeriesReader, Source};
use farview_tsdb::{Chunk, MAX_SAMPLES};
use std::hint::black_box;
use std::sync::Arc;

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

/// Number of samples in six hours, one every 15 s.
const SAMPLES: i64 = 1_440;

/// Creates the chunks of a counter as one replica scrapes it, `phase` ms after each multiple of 15 s. One of `missed`
/// scrapes is missing.
fn chunks(seed: i64, replica: &str, phase: i64, missed: i64) -> Vec<AggrChunk> {
    let scrapes = (0..SAMPLES).filter(|i| (i + seed * 37) % missed != missed - 1);
    let value = |i: i64| (i * (seed % 50) + (i * 7_919 + seed) % 11) as f64;
    let (times, values): (Vec<i64>, Vec<f64>) = scrapes.map(|i| (i * 15_000 + phase, value(i))).unzip();
    let replica = Labels::from_pairs([("replica", replica)]);
    let source = Arc::new(Source { replica, ..Source::default() });
    let chunk = |(times, values): (&[i64], &[f64])| AggrChunk {
        mint: times[0],
        maxt: times[times.len() - 1],
        data: ChunkData::Raw(Chunk::encode_xor(times, values)),
        source: Some(Arc::clone(&source)),
    };
    times.chunks(MAX_SAMPLES).zip(values.chunks(MAX_SAMPLES)).map(chunk).collect()
}

/// Throughput is measured in output samples.
fn dedup(c: &mut Criterion) {
    let one: Vec<_> = (0..100).map(|seed| chunks(seed, "a", 0, i64::MAX)).collect();
    let two = |missed: i64| -> Vec<Vec<AggrChunk>> {
        let both = (0..100).map(|seed| {
            let second = chunks(seed, "b", 1_000 + seed * 130, missed);
            let mut both = [chunks(seed, "a", 0, missed), second].concat();
            both.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
            both
        });
        both.collect()
    };
    let even = two(i64::MAX);
    let missing = two(1_000);
    let mut group = c.benchmark_group("read");
    group.throughput(Throughput::Elements(one.len() as u64 * SAMPLES as u64));
    for (name, series, dedup) in [
        ("one replica", &one, DedupFunc::Fill),
        ("two replicas", &even, DedupFunc::Fill),
        ("two replicas that miss 1 scrape in 1,000", &missing, DedupFunc::Fill),
        ("two replicas, penalty", &even, DedupFunc::Penalty),
    ] {
        let reader = SeriesReader::new("rate", dedup);
        // Queries have an end, beyond which no replica is searched for more samples.
        let range = TimeRange::new(0, SAMPLES * 15_000 - 1);
        let mut out = Samples::default();
        group.bench_function(name, |b| {
            b.iter(|| {
                for chunks in series {
                    out.clear();
                    reader.read(chunks, range, &mut out).unwrap();
                    black_box(&out);
                }
            });
        });
    }
    group.finish();
}

fn labels(i: usize) -> Labels {
    let pod = format!("pod-{:05}", i / 4);
    let job = format!("job-{}", i / 1_000);
    let code = ["200", "404", "500", "503"][i % 4];
    let fixed = [("__name__", "http_requests_total"), ("cluster", "europe-west-1"), ("namespace", "production")];
    Labels::from_pairs(fixed.into_iter().chain([("code", code), ("job", &job), ("method", "GET"), ("pod", &pod)]))
}

const SERIES: usize = 10_000;

/// Throughput is measured in input series.
fn merge(c: &mut Criterion) {
    let mut all: Vec<Labels> = (0..SERIES).map(labels).collect();
    all.sort();
    let series = |labels: &Labels| ChunkSeries { labels: labels.clone(), chunks: Vec::new() };
    let apart = |input: usize| all.iter().skip(input).step_by(8).map(series).collect::<Vec<_>>();
    let same = |_| all.iter().step_by(8).map(series).collect::<Vec<_>>();
    let mut group = c.benchmark_group("merge of 8 streams");
    group.throughput(Throughput::Elements(SERIES as u64));
    for (name, inputs) in
        [("series apart", (0..8).map(apart).collect::<Vec<_>>()), ("the same series", (0..8).map(same).collect())]
    {
        group.bench_function(name, |b| {
            b.iter_batched(|| inputs.clone(), merged, BatchSize::LargeInput);
        });
    }
    group.finish();
    let mut group = c.benchmark_group("labels");
    group.throughput(Throughput::Elements(SERIES as u64));
    group.bench_function("hash", |b| b.iter(|| all.iter().fold(0, |sum, labels| sum ^ labels.hash64())));
    group.bench_function("compare", |b| b.iter(|| all.windows(2).filter(|pair| pair[0] < pair[1]).count()));
    group.finish();
}

/// Merges the inputs in batches of 64 series, the size of a frame.
fn merged(inputs: Vec<Vec<ChunkSeries>>) -> usize {
    let mut merge = Merge::new(inputs.len());
    let mut inputs: Vec<_> = inputs.into_iter().map(Vec::into_iter).collect();
    let mut count = 0;
    while !merge.is_done() {
        while let Some(input) = merge.needs().first().copied() {
            let batch: Vec<_> = inputs[input].by_ref().take(64).collect();
            if batch.is_empty() { merge.finish(input) } else { merge.feed(input, batch).unwrap() }
        }
        while merge.pop().is_some() {
            count += 1;
        }
    }
    count
}

criterion_group!(benches, calibration, dedup, merge);
criterion_main!(benches);
