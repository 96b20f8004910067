//! Benchmarks a dashboard that is repeated: its CPU time in all processes, relative to the first time. `docs/performance.md` describes how to
//! run it.
#![allow(clippy::print_stdout, reason = "the output consists of tables")]

use anyhow::{Context, ensure};
use clap::Parser;
use farview_integration::counters::{BLOCK, Counters};
use farview_integration::measure::{cpu, median};
use farview_integration::{Farview, blocks, remote_write};
use farview_model::Series;
use farview_model::time::unix_millis;
use farview_testkit::ports::free;
use farview_testkit::prometheus::{Prometheus, Version};
use farview_testkit::until;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// Benchmarks a repeated dashboard.
#[derive(Parser)]
struct Args {
    /// Number of series.
    #[arg(long, default_value_t = 5_000)]
    series: usize,
    /// Time ranges of the dashboard, in hours.
    #[arg(long, value_delimiter = ',', default_values_t = [6, 24])]
    hours: Vec<i64>,
    /// Number of measured rounds, after one for warm-up.
    #[arg(long, default_value_t = 5)]
    rounds: i64,
}

/// Scrape interval and step, in ms.
const INTERVAL: i64 = 15_000;
const STEP: i64 = 30_000;
/// Time that Prometheus has in memory, in ms.
const HEAD: i64 = BLOCK;
/// Number of repetitions in a measurement. CPU time has a precision of 10 ms.
const REPEATS: i64 = 10;
const PANELS: [&str; 3] = [
    "sum by (job) (rate(http_requests_total[5m]))",
    "topk(5, sum by (pod) (increase(http_requests_total{job='job-1'}[10m])))",
    "count(http_requests_total)",
];

async fn start(dir: &Path, name: &str, service: &str, args: &[String]) -> anyhow::Result<Farview> {
    let mut process = Farview::start(&farview_integration::binary()?, dir, name, service, (free()?, free()?), args)?;
    process.ready().await?;
    Ok(process)
}

async fn store(dir: &Path, name: &str, all: &[PathBuf]) -> anyhow::Result<Farview> {
    let bucket = dir.join(name);
    all.iter().try_for_each(|block| blocks::link(block, &bucket))?;
    let args = [
        format!("--objstore.config={}", blocks::folder_bucket(&bucket)),
        format!("--data-dir={}-data", bucket.display()),
    ];
    start(dir, name, "store", &args).await
}

/// Writes the blocks of a replica, which end at `end`, the newest first.
fn write_blocks(args: &Args, dir: &Path, replica: &str, end: i64) -> anyhow::Result<Vec<PathBuf>> {
    let (folder, counters) = (dir.join(replica), Counters { series: args.series, interval: INTERVAL, duration: BLOCK });
    std::fs::create_dir(&folder)?;
    let write = |n: i64| {
        let block = folder.join(counters.write(&folder, end - (n + 1) * BLOCK)?.to_string());
        let mut meta: serde_json::Value = serde_json::from_slice(&std::fs::read(block.join("meta.json"))?)?;
        meta["thanos"]["labels"]["replica"] = replica.into();
        std::fs::write(block.join("meta.json"), meta.to_string())?;
        Ok(block)
    };
    (0..=args.hours.iter().max().context("--hours is empty")? / 2).map(write).collect()
}

/// Starts a Prometheus with one block and with samples in memory after `end`, and its sidecar.
async fn replica(args: &Args, dir: &Path, name: &str, block: &Path, end: i64) -> anyhow::Result<(Prometheus, Farview)> {
    let config = format!("global: {{external_labels: {{cluster: bench, replica: {name}}}}}");
    let builder = Prometheus::builder().version(Version::Three).config(&config).blocks(block);
    let prometheus = builder.arg("--web.enable-remote-write-receiver").start().await?;
    let counters = Counters { series: args.series, interval: INTERVAL, duration: HEAD / 4 };
    for quarter in 0..4 {
        let series = counters.samples(end + quarter * counters.duration);
        let series: Vec<_> = series
            .map(|(labels, timestamps, values)| Series { labels, timestamps, values, ..Series::default() })
            .collect();
        for batch in series.chunks(1_000) {
            remote_write::send(&format!("{}/api/v1/write", prometheus.url()), batch).await?;
        }
    }
    let flags =
        [format!("--prometheus.url={}", prometheus.url()), format!("--tsdb.path={}/data", prometheus.dir().display())];
    let sidecar = start(dir, &format!("sidecar-{name}"), "sidecar", &flags).await?;
    Ok((prometheus, sidecar))
}

struct Bench {
    query: Farview,
    client: reqwest::Client,
    /// All processes.
    pids: Vec<u32>,
}

impl Bench {
    /// Requests all panels for a tenant. Returns whether each had kept parts.
    async fn dashboard(&self, tenant: &str, hours: i64, end: i64, cache_control: &str) -> anyhow::Result<bool> {
        let mut is_kept = true;
        for text in PANELS {
            let times =
                [("start", end - hours * 3_600_000), ("end", end), ("step", STEP)].map(|(name, t)| (name, t / 1_000));
            let request = self
                .client
                .get(format!("{}/api/v1/query_range", self.query.url()))
                .query(&[("query", text)])
                .query(&times);
            let response =
                request.header("thanos-tenant", tenant).header("cache-control", cache_control).send().await?;
            let header = |name| response.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
            ensure!(header("x-farview-complete") == "true", "{text}: {}", response.text().await?);
            is_kept &= header("cache-status").ends_with("hit") || header("cache-status").ends_with("partial");
            ensure!(response.bytes().await?.len() > 1_000, "{text} has no result");
        }
        Ok(is_kept)
    }

    /// Returns the mean CPU time of dashboards with these ends, in seconds.
    async fn cost(&self, tenant: &str, hours: i64, ends: &[i64], cache_control: &str) -> anyhow::Result<f64> {
        let total = || self.pids.iter().map(|pid| cpu(*pid)).sum::<anyhow::Result<f64>>();
        let before = total()?;
        for end in ends {
            self.dashboard(tenant, hours, *end, cache_control).await?;
        }
        Ok((total()? - before) / ends.len() as f64)
    }

    /// Prints a row for each time range. `last` returns the latest end of a dashboard.
    async fn run(&self, args: &Args, name: &str, last: impl Fn() -> i64) -> anyhow::Result<()> {
        until("answers are kept", async || self.dashboard("probe", 1, last(), "").await.unwrap_or_default()).await;
        for &hours in &args.hours {
            let mut columns: [Vec<f64>; 4] = Default::default();
            for round in 0..=args.rounds {
                // Each tenant has its own entries.
                let (tenant, last) = (format!("{hours}-{round}"), last());
                let ends: Vec<i64> = (0..=REPEATS).map(|n| last - (REPEATS - n) * STEP).collect();
                let uncached = self.cost(&tenant, hours, &ends[..1], "no-store").await?;
                let first = self.cost(&tenant, hours, &ends[..1], "").await?;
                let moved = self.cost(&tenant, hours, &ends[1..], "").await?;
                let same = self.cost(&tenant, hours, &[last; REPEATS as usize], "").await?;
                let row = [first, first / uncached, same / first, moved / first];
                columns.iter_mut().zip(row).filter(|_| round > 0).for_each(|(column, value)| column.push(value));
            }
            let [first, overhead, same, moved] = columns.map(|mut column| median(&mut column));
            println!("{name:28} {hours:4} h {first:8.2} s {overhead:12.2} {same:8.3} {moved:8.3}");
        }
        Ok(())
    }
}

async fn bench(dir: &Path, name: &str, endpoints: &[&Farview], others: &[&Prometheus]) -> anyhow::Result<Bench> {
    let mut args: Vec<String> = endpoints.iter().map(|one| format!("--endpoint={}", one.grpc)).collect();
    args.extend(["--query.replica-label=replica", "--query.cache-size=128MiB"].map(str::to_owned));
    let query = start(dir, name, "query", &args).await?;
    let pids = endpoints.iter().map(|one| one.pid()).chain(others.iter().map(|one| one.pid())).chain([query.pid()]);
    Ok(Bench { pids: pids.flatten().collect(), query, client: reqwest::Client::new() })
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let (args, dir) = (Args::parse(), tempfile::tempdir()?);
    let (dir, now) = (dir.path(), || unix_millis(SystemTime::now()) / STEP * STEP);
    // The samples in memory reach nine minutes into the future, so that they stand in for new scrapes.
    let end = now() + 18 * STEP - HEAD;
    let (a, b) = (write_blocks(&args, dir, "a", end)?, write_blocks(&args, dir, "b", end)?);
    println!("{} series, {} panels, steps of {} s; CPU time of all processes", args.series, PANELS.len(), STEP / 1_000);
    println!("{:28} {:>6} {:>10} {:>12} {:>8} {:>8}", "data", "range", "first", "of uncached", "same", "moved");
    {
        let (first, second) =
            (replica(&args, dir, "a", &a[0], end).await?, replica(&args, dir, "b", &b[0], end).await?);
        let store = store(dir, "pair", &[&a[..], &b[..]].concat()).await?;
        let pair = bench(dir, "query-pair", &[&store, &first.1, &second.1], &[&first.0, &second.0]).await?;
        pair.run(&args, "pair and store, until now", now).await?;
    }
    let store = store(dir, "single", &a).await?;
    bench(dir, "query-single", &[&store], &[]).await?.run(&args, "one replica in a store", || end - STEP).await
}
