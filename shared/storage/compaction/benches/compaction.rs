//! Throughput and memory of merging, deduplication and downsampling, for a day of blocks in a local folder.
//!
//! `FARVIEW_SERIES` sets the number of series. Run it with `cargo bench -p farview-compaction --profile ci`. Each job runs in a process of its own, so
//! that its peak memory can be measured.
#![allow(clippy::unwrap_used, clippy::print_stdout, missing_docs, reason = "a failed step ends the benchmark")]

#[path = "../tests/common/mod.rs"]
mod common;

use common::{describe_result, input};
use farview_block::{BlockId, BlockMeta, describe};
use farview_compaction::{Options, Overlap, downsample, merge};
use farview_localblock::{LocalBlock, LocalBlockWriter};
use farview_model::{Labels, Samples, TimeRange};
use farview_series::{AggrChunk, ChunkData};
use farview_tsdb::{Chunk, MAX_SAMPLES};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Instant;

/// The allocator of the `farview` binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const START: i64 = 1_767_225_600_000;
const INTERVAL: i64 = 15_000;
/// Samples of a series in a block of two hours.
const SAMPLES: i64 = 480;
const BLOCKS: i64 = 12;
const ROUNDS: usize = 5;

fn labels(series: usize) -> Labels {
    Labels::from_pairs([
        ("__name__", format!("service_requests_{:03}_total", series / 200)),
        ("cluster_zone", format!("zone-{}", series % 3)),
        ("code", ["200", "404", "500"][series % 3].to_owned()),
        ("instance", format!("10.0.{}.{}:9090", series / 250 % 250, series % 250)),
        ("job", "services".to_owned()),
        ("method", ["GET", "POST"][series % 2].to_owned()),
        ("namespace", format!("team-{}", series % 40)),
        ("pod", format!("service-{:05}-7c9d8b6f5-{:05x}", series % 200, series * 7919 % 1_048_576)),
    ])
}

/// Writes one block of counters. The second replica scrapes 7.3 s later. Both miss one scrape in a thousand.
fn write(folder: &Path, series: usize, block: i64, replica: usize) -> BlockId {
    let mut all: Vec<(Labels, usize)> = (0..series).map(|series| (labels(series), series)).collect();
    all.sort();
    let id = BlockId::generate();
    let target = folder.join(id.to_string());
    let symbols: BTreeSet<&str> = all.iter().flat_map(|(labels, _)| labels.iter()).flat_map(|(n, v)| [n, v]).collect();
    let mut writer = LocalBlockWriter::create(&target, symbols).unwrap();
    for (labels, number) in &all {
        let mut random = (*number as u64 + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15) + replica as u64;
        let mut next = || {
            random ^= random << 13;
            random ^= random >> 7;
            random ^= random << 17;
            random
        };
        let mut times = Vec::new();
        let mut values = Vec::new();
        // Both replicas scrape the same counter.
        let rate = (*number % 50) as f64;
        for i in block * SAMPLES..(block + 1) * SAMPLES {
            // Most scrapes are on time; some are a few milliseconds late.
            let late = if next() % 20 == 0 { (next() % 5) as i64 } else { 0 };
            if next() % 1_000 == 0 {
                continue;
            }
            times.push(START + i * INTERVAL + late + 7_300 * replica as i64);
            values.push((i as f64 * rate + replica as f64 * rate / 2.0).floor() + (next() % 3) as f64 * rate.min(1.0));
        }
        let chunks: Vec<AggrChunk> = times
            .chunks(MAX_SAMPLES)
            .zip(values.chunks(MAX_SAMPLES))
            .map(|(times, values)| {
                let data = ChunkData::Raw(Chunk::encode_xor(times, values));
                AggrChunk { mint: times[0], maxt: times[times.len() - 1], data, source: None }
            })
            .collect();
        writer.add_series(labels, &chunks).unwrap();
    }
    let summary = writer.finish().unwrap();
    let files = describe(&target, false).unwrap();
    let stats = farview_block::Stats { num_samples: summary.samples, num_series: summary.series, ..Default::default() };
    let range = TimeRange::new(summary.range.mint, summary.range.maxt);
    let source = farview_block::Source("sidecar".to_owned());
    let meta = BlockMeta::new(id, range, stats, &Labels::from_pairs([("cluster", "c")]), source, files);
    std::fs::write(target.join("meta.json"), meta.to_json()).unwrap();
    id
}

/// CPU time of the process in user mode and in the kernel, in seconds.
fn cpu() -> [f64; 2] {
    let usage = getrusage(UsageWho::RUSAGE_SELF).unwrap();
    [usage.user_time(), usage.system_time()].map(|time| time.num_microseconds() as f64 / 1e6)
}

/// Returns the CPU time in which one sample of the chunks is decoded, in ns.
fn decoding(chunks: &[AggrChunk]) -> f64 {
    let mut samples = Samples::default();
    let mut count = 0;
    let before = cpu();
    for chunk in chunks {
        let ChunkData::Raw(raw) = &chunk.data else { continue };
        samples.clear();
        raw.decode(TimeRange::ALL, &mut samples).unwrap();
        count += std::hint::black_box(&samples).len();
    }
    (cpu().iter().sum::<f64>() - before.iter().sum::<f64>()) * 1e9 / count as f64
}

/// Peak memory of the process in MiB.
fn peak() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with("VmHWM:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() / 1_024
}

/// Runs a job, writes its result as block `id`, and prints the figures that [`measure`] reads.
fn run(job: &str, folder: &Path, id: BlockId, inputs: &[Arc<BlockMeta>]) {
    let bucket = common::bucket(folder);
    let resolution = match job {
        "downsample to 5 min" => 300_000,
        "downsample to 60 min" => 3_600_000,
        _ => 0,
    };
    let overlap = match job {
        "deduplicate, fill" => Overlap::Fill,
        "deduplicate, penalty" => Overlap::Penalty,
        _ => Overlap::Merge,
    };
    let options = Options { overlap, ..Options::default() };
    // The first half of the blocks belongs to the first replica.
    let replicas = inputs.iter().enumerate().map(|(i, meta)| input(meta, i * 2 / inputs.len()));
    let work = async {
        match resolution {
            0 => merge(&bucket, replicas.collect(), id, &options, Arc::default()).await.unwrap(),
            _ => downsample(&bucket, Arc::clone(&inputs[0]), id, resolution, &options, Arc::default()).await.unwrap(),
        }
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let wall = Instant::now();
    let written = runtime.block_on(work);
    let wall = wall.elapsed().as_secs_f64();
    let [user, kernel] = cpu();
    let peak = peak();
    let cpu = user + kernel;
    let files = inputs.iter().flat_map(|meta| &meta.thanos.as_ref().unwrap().files);
    let bytes: u64 = files.map(|file| file.size_bytes).sum();
    let samples: u64 = inputs.iter().map(|meta| meta.stats.num_samples).sum();
    println!("{} {} {} {} {peak}", bytes as f64 / 1e6 / cpu, cpu * 1e9 / samples as f64, kernel / cpu, wall);
    describe_result(folder, id, resolution, &written);
}

fn main() {
    let args: Vec<String> = std::env::args().collect();
    if let [_, job, folder, id, inputs @ ..] = &args[..] {
        let folder = Path::new(folder);
        let inputs: Vec<_> = inputs.iter().map(|id| Arc::new(BlockMeta::read(&folder.join(id)).unwrap())).collect();
        return run(job, folder, id.parse().unwrap(), &inputs);
    }
    let series = std::env::var("FARVIEW_SERIES").map_or(2_800, |series| series.parse().unwrap());
    let folder = tempfile::tempdir().unwrap();
    let day: Vec<BlockId> = (0..BLOCKS).map(|block| write(folder.path(), series, block, 0)).collect();
    let other: Vec<BlockId> = (0..2).map(|block| write(folder.path(), series, block, 1)).collect();
    let first = LocalBlock::open(&folder.path().join(day[0].to_string())).unwrap();
    let all = first.series(&[], TimeRange::ALL, usize::MAX).unwrap();
    let chunks: Vec<AggrChunk> = all.iter().flat_map(|series| first.chunks(series).unwrap()).collect();
    println!("medians of {ROUNDS} rounds; decoding is measured before each of them");
    let merged = measure("merge", folder.path(), &day, &chunks);
    for job in ["deduplicate, fill", "deduplicate, penalty", "deduplicate, merge"] {
        measure(job, folder.path(), &[&day[..2], &other].concat(), &chunks);
    }
    let fine = measure("downsample to 5 min", folder.path(), &[merged], &chunks);
    measure("downsample to 60 min", folder.path(), &[fine], &chunks);
}

/// Runs a job several times, prints its medians, and returns its last result.
fn measure(job: &str, folder: &Path, inputs: &[BlockId], chunks: &[AggrChunk]) -> BlockId {
    let id = BlockId::generate();
    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        let _ = std::fs::remove_dir_all(folder.join(id.to_string()));
        let decoding = decoding(chunks);
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.arg(job).arg(folder).arg(id.to_string()).args(inputs.iter().map(BlockId::to_string));
        let output = command.stderr(Stdio::inherit()).output().unwrap();
        assert!(output.status.success());
        let text = String::from_utf8(output.stdout).unwrap();
        let mut figures: Vec<f64> = text.split_whitespace().map(|number| number.parse().unwrap()).collect();
        figures.extend([decoding, figures[1] / decoding]);
        rounds.push(figures);
    }
    let [speed, sample, kernel, wall, peak, decoding, times] = std::array::from_fn(|figure| {
        rounds.sort_by(|a, b| a[figure].total_cmp(&b[figure]));
        rounds[ROUNDS / 2][figure]
    });
    println!(
        "{job}: {wall:.2} s, {speed:.0} MB/s a core, {sample:.2} ns a sample ({:.0} % in the kernel), {times:.2} times decoding ({decoding:.2} ns), peak {peak} MiB",
        kernel * 100.0,
    );
    id
}
