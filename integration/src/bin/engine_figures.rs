//! Benchmarks the engine over blocks in a folder, compared with Prometheus with the same blocks and VictoriaMetrics with the same samples.
//! Measures CPU time, wall time and peak memory of each query. `docs/performance.md` describes how to run it.
#![allow(clippy::print_stdout, reason = "the output is a table")]

use anyhow::Context;
use axum::body::Body;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::routing::get;
use clap::Parser;
use farview_block::BlockId;
use farview_integration::measure::{cpu, median, peak_rss, reset_peak_memory};
use farview_integration::victoria::Victoria;
use farview_integration::{Farview, blocks, differential};
use farview_localblock::LocalBlock;
use farview_localquery::{LocalBlocks, LocalBlocksConfig};
use farview_model::{Labels, TimeRange};
use farview_promql::answer_json::pieces;
use farview_promql::engine::{Engine, EngineOptions, QueryContext};
use farview_series::{AggrChunk, ChunkData};
use farview_testkit::ports::free;
use farview_testkit::prometheus::{Prometheus, Version};
use farview_tsdb::{Chunk, MAX_SAMPLES};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The same allocator as in the `farview` binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Benchmarks the engine. Use `taskset -c 0` to give each engine one core.
#[derive(Parser)]
struct Args {
    /// Number of series that a query selects. Ten series are the buckets of one histogram.
    #[arg(long, default_value_t = 10_000)]
    series: usize,
    /// Number of measured rounds, after one for warm-up.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Only run queries whose name contains one of these texts.
    #[arg(long, value_delimiter = ',', default_value = "")]
    only: Vec<String>,
    /// Serve the blocks in this folder at `--address` instead. The benchmark starts itself with this flag to measure the engine.
    #[arg(long, hide = true, requires = "address")]
    serve: Option<PathBuf>,
    #[arg(long, hide = true)]
    address: Option<SocketAddr>,
}

/// Start of the first block, in ms.
const START: i64 = 1_775_001_600_000;
const SCRAPE: i64 = 15_000;
const HOURS: i64 = 2;
const HOUR: i64 = 3_600_000;
/// Duration and scrape interval of the data for service levels, in ms.
const WEEKS: i64 = 12 * 7 * 24 * HOUR;
const SLO_SCRAPE: i64 = 60_000;
const SERVICES: usize = 25;

/// Name, instant query and range query. Range queries have a step of a minute over the last 100 minutes, or a step of an hour over twelve
/// weeks for service levels.
const QUERIES: [(&str, &str, &str); 9] = [
    ("selector", "requests_bucket", "requests_bucket"),
    ("rate", "rate(requests_bucket[5m])", "rate(requests_bucket[5m])"),
    ("sum by (rate)", "sum by (job) (rate(requests_bucket[5m]))", "sum by (job) (rate(requests_bucket[5m]))"),
    (
        "histogram_quantile",
        "histogram_quantile(0.9, sum by (job, le) (rate(requests_bucket[5m])))",
        "histogram_quantile(0.9, sum by (job, le) (rate(requests_bucket[5m])))",
    ),
    ("topk", "topk(5, rate(requests_bucket[5m]))", "topk(5, rate(requests_bucket[5m]))"),
    (
        "join",
        "rate(requests_bucket[5m]) * on (pod) group_left (node) pod_info",
        "rate(requests_bucket[5m]) * on (pod) group_left (node) pod_info",
    ),
    (
        "quantile_over_time",
        "quantile_over_time(0.9, requests_bucket[10m])",
        "quantile_over_time(0.9, requests_bucket[10m])",
    ),
    (
        "subquery",
        "max_over_time(rate(requests_bucket[5m])[30m:1m])",
        "max_over_time(rate(requests_bucket[5m])[30m:1m])",
    ),
    (
        "SLO of 12 weeks",
        "1 - sum(increase(slo_errors_total[12w])) / sum(increase(slo_requests_total[12w]))",
        "1 - sum(increase(slo_errors_total[1h])) / sum(increase(slo_requests_total[1h]))",
    ),
];

/// The series of a metric: labels, and a seed for the values.
type Family = Vec<(Labels, u64)>;

/// Returns a pseudo-random number derived from two numbers.
fn noise(a: u64, b: u64) -> u64 {
    let x = (a << 32 ^ b).wrapping_add(0x9E37_79B9_7F4A_7C15).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    (x ^ x >> 31).wrapping_mul(0x94D0_49BB_1331_11EB) >> 33
}

/// Returns times and values of a series: a counter with random increases and some late scrapes.
fn samples(seed: u64, (start, length, scrape): (i64, i64, i64)) -> (Vec<i64>, Vec<f64>) {
    let (pod, bucket) = (seed / 10, seed % 10 + 1);
    let rate = 1 + pod % 50;
    let sample = |i: i64| {
        let late = if noise(seed, i as u64).is_multiple_of(20) { 3 } else { 0 };
        (start + i * scrape + late, (bucket * (i as u64 * rate + noise(pod, i as u64) % rate)) as f64)
    };
    (0..length / scrape).map(sample).unzip()
}

fn requests(series: usize) -> Family {
    let mut all = Family::new();
    for i in 0..series {
        let (job, pod, le) = (
            format!("job-{}", i / 10 % 20),
            format!("pod-{:05}", i / 10),
            ["0.1", "0.2", "0.5", "1", "2", "5", "10", "20", "50", "+Inf"][i % 10],
        );
        all.push((
            Labels::from_pairs([("__name__", "requests_bucket"), ("job", &job), ("le", le), ("pod", &pod)]),
            i as u64,
        ));
        if i % 10 == 0 {
            let node = format!("node-{}", i / 10 % 50);
            all.push((Labels::from_pairs([("__name__", "pod_info"), ("node", &node), ("pod", &pod)]), 0));
        }
    }
    all.sort();
    all
}

fn levels() -> Family {
    let of = |name: &'static str, seed: u64| {
        (0..SERVICES).map(move |i| {
            let service = format!("service-{i:02}");
            (Labels::from_pairs([("__name__", name), ("service", &service)]), (i as u64 + 1) * 100 + seed)
        })
    };
    of("slo_errors_total", 0).chain(of("slo_requests_total", 9)).collect()
}

type Times = (i64, i64, i64);

/// Writes the series into a block and imports them into VictoriaMetrics.
async fn write(folder: &Path, victoria: &Victoria, family: Family, times: Times) -> anyhow::Result<()> {
    let texts = family.iter().flat_map(|(labels, _)| labels.iter());
    let symbols: BTreeSet<String> = texts.flat_map(|(name, value)| [name.to_owned(), value.to_owned()]).collect();
    let id = BlockId::generate();
    let series = family.iter().map(|(labels, seed)| {
        let (t, values) = samples(*seed, times);
        let chunks = t.chunks(MAX_SAMPLES).zip(values.chunks(MAX_SAMPLES)).map(|(t, values)| {
            let data = ChunkData::Raw(Chunk::encode_xor(t, values));
            AggrChunk { mint: t[0], maxt: t[t.len() - 1], data, source: None }
        });
        (labels.clone(), chunks.collect())
    });
    blocks::write(
        &folder.join(id.to_string()),
        id,
        &[],
        TimeRange::new(times.0, times.0 + times.1 - 1),
        symbols,
        series,
    )?;
    victoria
        .import(family.into_iter().map(|(labels, seed)| {
            let (t, values) = samples(seed, times);
            (labels, t, values)
        }))
        .await
}

/// An engine with Prometheus' HTTP API.
struct Side {
    url: String,
    pid: u32,
    /// CPU time in seconds, wall time in seconds, and peak memory in MiB of each round.
    figures: [Vec<f64>; 3],
}

impl Side {
    fn new(url: String, pid: Option<u32>) -> anyhow::Result<Self> {
        Ok(Self { url, pid: pid.context("the engine is not running")?, figures: Default::default() })
    }

    async fn ask(&self, client: &reqwest::Client, path: &str, params: &[(&str, String)]) -> anyhow::Result<Vec<u8>> {
        let response = client.get(format!("{}{path}", self.url)).query(params).send().await?;
        let (status, body) = (response.status(), response.bytes().await?);
        anyhow::ensure!(status.is_success(), "{status}: {}", String::from_utf8_lossy(&body[..body.len().min(500)]));
        Ok(body.into())
    }

    /// Repeats the query often enough for the resolution of the CPU time.
    async fn measure(
        &mut self,
        client: &reqwest::Client,
        path: &str,
        params: &[(&str, String)],
        times: u32,
    ) -> anyhow::Result<()> {
        reset_peak_memory(self.pid)?;
        let (before, began) = (cpu(self.pid)?, Instant::now());
        for _ in 0..times {
            self.ask(client, path, params).await?;
        }
        let figures = [
            (cpu(self.pid)? - before) / f64::from(times),
            began.elapsed().as_secs_f64() / f64::from(times),
            peak_rss(self.pid),
        ];
        self.figures.iter_mut().zip(figures).for_each(|(all, figure)| all.push(figure));
        Ok(())
    }
}

/// Serves Prometheus' HTTP API over the blocks in a folder. Apart from the engine's own threads, everything runs on the current thread.
async fn serve(folder: &Path, address: SocketAddr) -> anyhow::Result<()> {
    let folders = std::fs::read_dir(folder)?.map(|entry| Ok(LocalBlock::open(&entry?.path())?));
    let blocks = LocalBlocks::new(folders.collect::<anyhow::Result<_>>()?, LocalBlocksConfig::default())?;
    let shared = Arc::new((Engine::new(EngineOptions::default())?, blocks));
    let answer = |State(shared): State<Arc<(Engine, LocalBlocks)>>, Query(params): Query<HashMap<String, String>>| async move {
        let (engine, blocks) = &*shared;
        let time =
            |name: &str| params.get(name).and_then(|text| text.parse::<i64>().ok()).map(|seconds| seconds * 1_000);
        let (cx, query) = (QueryContext::default(), params.get("query").map_or("", String::as_str));
        let answer = match (time("start"), time("end"), time("step")) {
            (Some(start), Some(end), Some(step)) => engine.range(&cx, blocks, query, start, end, step),
            _ => engine.instant(&cx, blocks, query, time("time").unwrap_or_default()),
        };
        let answer = answer.map_err(|error| (StatusCode::UNPROCESSABLE_ENTITY, error.to_string()))?;
        let (start, end) = (r#"{"status":"success","data":{"#.to_owned(), "}}".to_owned());
        let text = [start].into_iter().chain(pieces(answer.value)).chain([end]);
        Ok::<_, (StatusCode, String)>(Body::from_stream(futures::stream::iter(text.map(anyhow::Ok))))
    };
    let api = axum::Router::new()
        .route("/-/ready", get(|| async {}))
        .route("/api/v1/query", get(answer))
        .route("/api/v1/query_range", get(answer))
        .with_state(shared);
    Ok(axum::serve(tokio::net::TcpListener::bind(address).await?, api).await?)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    if let (Some(folder), Some(address)) = (&args.serve, args.address) {
        return serve(folder, address).await;
    }
    let dir = tempfile::tempdir()?;
    let folder = dir.path().join("blocks");
    let victoria = Victoria::start(dir.path()).await?;
    write(&folder, &victoria, requests(args.series), (START, HOURS * HOUR, SCRAPE)).await?;
    write(&folder, &victoria, levels(), (START - WEEKS, WEEKS, SLO_SCRAPE)).await?;
    let mut builder = Prometheus::builder().version(Version::Three).config("global: {}\n").arg("--query.timeout=5m");
    for entry in std::fs::read_dir(&folder)? {
        builder = builder.blocks(&entry?.path());
    }
    let prometheus = builder.start().await?;
    let address = free()?;
    let own = ["--serve".to_owned(), folder.display().to_string(), "--address".to_owned(), address.to_string()];
    let own = Farview::start_as(
        &std::env::current_exe()?,
        dir.path(),
        "engine",
        (address, address),
        own.into(),
        BTreeMap::new(),
    );
    let mut own = own?;
    own.ready().await?;

    let client = reqwest::Client::builder().timeout(Duration::from_secs(300)).build()?;
    println!("{} series x {HOURS} h at 15 s, medians of {} rounds", args.series, args.rounds);
    println!("Farview, Prometheus, VictoriaMetrics: CPU time in ms, with ratios; wall time in ms; peak RSS in MiB");
    let mut ratios: [Vec<f64>; 2] = Default::default();
    let wanted = |name: &str| args.only.iter().any(|part| name.contains(part));
    for (name, instant, range) in QUERIES.into_iter().filter(|(name, ..)| wanted(name)) {
        let is_slo = name.starts_with("SLO");
        let end = if is_slo { START } else { START + HOURS * HOUR } / 1_000 - 60;
        let (length, step) = if is_slo { (WEEKS / 1_000 - 7_200, 3_600) } else { (6_000, 60) };
        let instant = vec![("query", instant.to_owned()), ("time", end.to_string())];
        let mut range = vec![("query", range.to_owned()), ("step", step.to_string())];
        range.extend([("start", (end - length).to_string()), ("end", end.to_string())]);
        for (kind, path, params) in [("instant", "/api/v1/query", instant), ("range", "/api/v1/query_range", range)] {
            let sides = [
                Side::new(own.url(), own.pid())?,
                Side::new(prometheus.url(), prometheus.pid())?,
                Side::new(victoria.url(), victoria.pid())?,
            ];
            let name = format!("{name}, {kind}");
            let by = compare(&client, &name, sides, path, &params, args.rounds).await.context(name)?;
            ratios.iter_mut().zip(by).for_each(|(all, ratio)| all.push(ratio));
        }
    }
    let [theirs, other] = ratios.each_mut().map(|all| median(all));
    println!("median of the CPU ratios: {theirs:.2} of Prometheus, {other:.2} of VictoriaMetrics");
    Ok(())
}

/// Runs a query on all engines, checks that the results are equal, measures, and prints a line. Returns the ratios of Farview's CPU time to
/// that of the others.
async fn compare(
    client: &reqwest::Client,
    name: &str,
    mut sides: [Side; 3],
    path: &str,
    params: &[(&str, String)],
    rounds: usize,
) -> anyhow::Result<[f64; 2]> {
    let (mut answers, mut longest) = (Vec::new(), 0.0);
    for side in &sides {
        let began = Instant::now();
        answers.push(side.ask(client, path, params).await?);
        longest = f64::max(longest, began.elapsed().as_secs_f64());
    }
    let difference = differential::difference(&answers[0], &answers[1])?;
    anyhow::ensure!(difference.is_none(), "the results differ: {difference:?}");
    // VictoriaMetrics' rates are not extrapolated, so only the number of series can be compared.
    let series = |answer: &[u8]| answer.windows(9).filter(|text| text == b"\"metric\":").count();
    let note = if series(&answers[0]) == series(&answers[2]) { "" } else { "  VictoriaMetrics has other series" };
    drop(answers);
    let times = (0.3 / longest).clamp(1.0, 50.0) as u32;
    for _ in 0..rounds {
        for side in &mut sides {
            side.measure(client, path, params, times).await?;
        }
    }
    let [ours, theirs, other] = sides.each_mut().map(|side| side.figures.each_mut().map(|all| median(all)));
    let by = [ours[0] / theirs[0], ours[0] / other[0]];
    let (cpu, wall) =
        ([ours[0], theirs[0], other[0]].map(|s| s * 1e3), [ours[1], theirs[1], other[1]].map(|s| s * 1e3));
    println!(
        "{name:27}{:>8.1}{:>9.1} ({:.2}){:>9.1} ({:.2}) |{:>8.1}{:>9.1}{:>9.1} |{:>6.0}{:>6.0}{:>6.0}{note}",
        cpu[0], cpu[1], by[0], cpu[2], by[1], wall[0], wall[1], wall[2], ours[2], theirs[2], other[2]
    );
    Ok(by)
}
