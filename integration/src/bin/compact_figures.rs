//! Benchmarks the compactor with a year of data: the time in which one and two compactors merge and downsample blocks of two hours, and queries over
//! the year with and without downsampled blocks. `docs/performance.md` describes how to run it.
#![allow(clippy::print_stdout, reason = "the output consists of tables")]

use anyhow::Context;
use clap::Parser;
use farview_integration::counters::{BLOCK, Counters};
use farview_integration::measure::{Asked, cpu, median, peak_rss};
use farview_integration::{Farview, binary, blocks};
use farview_testkit::ports::free;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

/// Benchmarks the compactor.
#[derive(Parser)]
struct Args {
    /// Number of series in the blocks of two hours.
    #[arg(long, default_value_t = 500)]
    small: usize,
    /// Number of series for the queries.
    #[arg(long, default_value_t = 5_000)]
    series: usize,
    /// Duration of the data, in ranges of two weeks.
    #[arg(long, default_value_t = 26)]
    ranges: i64,
    /// Number of times that each query is measured.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Only measure the queries.
    #[arg(long)]
    no_backlog: bool,
}

/// Scrape interval, in ms.
const INTERVAL: i64 = 60_000;
const DAY: i64 = 86_400_000;
/// Range of the largest blocks, in ms.
const RANGE: i64 = 14 * DAY;
/// Time for which compactors have to find nothing to do, before the work counts as finished.
const QUIET: Duration = Duration::from_secs(4);
/// Maximum difference between two answers for the same time, relative to the value. Rates over raw and downsampled data begin at different samples.
const TOLERANCE: f64 = 0.01;

const QUERIES: [(&str, &str); 2] = [
    ("sum by (job) (rate)", "sum by (job) (rate(http_requests_total[1d]))"),
    ("max by (job) (max_over_time)", "max by (job) (max_over_time(http_requests_total[1d]))"),
];

fn start(dir: &Path, name: &str, service: &str, bucket: &Path, flags: &[&str]) -> anyhow::Result<Farview> {
    let mut args = vec![
        format!("--objstore.config={}", blocks::folder_bucket(bucket)),
        format!("--data-dir={}", dir.join(format!("{name}-data")).display()),
    ];
    args.extend(flags.iter().map(|flag| (*flag).to_owned()));
    Farview::start(&binary()?, dir, name, service, (free()?, free()?), &args)
}

/// Runs compactors until they have merged and downsampled everything.
async fn compact(dir: &Path, bucket: &Path, count: usize) -> anyhow::Result<()> {
    let flags = ["--wait", "--wait-interval=1s", "--consistency-delay=0s"];
    let began = SystemTime::now();
    let mut compactors = Vec::new();
    for number in 0..count {
        let name = format!("compact-{count}-{number}");
        let owner = format!("--farview.compact-name={name}");
        compactors.push(start(dir, &name, "compact", bucket, &[&flags[..], &[&owner]].concat())?);
    }
    for compactor in &mut compactors {
        compactor.ready().await?;
    }
    let mut idle_since: Option<Instant> = None;
    while idle_since.is_none_or(|since| since.elapsed() < QUIET) {
        tokio::time::sleep(Duration::from_millis(200)).await;
        let mut is_busy = false;
        for compactor in &compactors {
            let planned = compactor.metric("thanos_compact_todo_compactions", "").await?
                + compactor.metric("thanos_compact_todo_downsample_blocks", "").await?;
            is_busy |= planned > 0.0 || compactor.metric("thanos_compact_iterations_total", "").await? < 1.0;
        }
        if is_busy {
            idle_since = None;
        } else {
            idle_since.get_or_insert_with(Instant::now);
        }
    }
    // The compactors learn later than this that nothing is left.
    let took = last_change(bucket)?.duration_since(began)?.as_secs_f64();
    let pids: Vec<u32> = compactors.iter().filter_map(Farview::pid).collect();
    let used = pids.iter().map(|pid| cpu(*pid)).sum::<anyhow::Result<f64>>()?;
    let memory: Vec<String> = pids.iter().map(|pid| format!("{:.0}", peak_rss(*pid))).collect();
    println!("{count} compactors: {took:.0} s, {used:.0} CPU s, peak memory {} MiB", memory.join(", "));
    Ok(())
}

/// Returns the time at which the newest block was completed.
fn last_change(bucket: &Path) -> anyhow::Result<SystemTime> {
    let blocks = std::fs::read_dir(bucket)?.filter_map(|entry| entry.ok()?.path().join("meta.json").metadata().ok());
    blocks.filter_map(|meta| meta.modified().ok()).max().context("the bucket is empty")
}

/// The values of each series by time.
type Values = BTreeMap<(String, i64), f64>;

/// Measures queries over all blocks of a bucket, each with new processes.
async fn queries(
    dir: &Path,
    name: &str,
    bucket: &Path,
    (from, to): (i64, i64),
    rounds: usize,
) -> anyhow::Result<Vec<Values>> {
    let mut all = Vec::new();
    for (number, (what, text)) in QUERIES.iter().enumerate() {
        let mut store = start(dir, &format!("store-{name}-{number}"), "store", bucket, &[])?;
        store.ready().await?;
        let flags = [
            format!("--endpoint={}", store.grpc),
            "--query.auto-downsampling".to_owned(),
            "--query.timeout=10m".to_owned(),
            "--query.max-samples=10000000000".to_owned(),
        ];
        let addresses = (free()?, free()?);
        let mut query = Farview::start(&binary()?, dir, &format!("query-{name}-{number}"), "query", addresses, &flags)?;
        query.ready().await?;
        let pids = [&store, &query].into_iter().filter_map(Farview::pid).collect();
        let [start, end] = [from, to].map(|t| (t / 1_000).to_string());
        let params = [("query", (*text).to_owned()), ("start", start), ("end", end), ("step", "86400".to_owned())];
        let asked = Asked { url: format!("{}/api/v1/query_range", query.url()), params: &params, pids };
        let mut figures: [Vec<f64>; 2] = Default::default();
        for round in 0..rounds {
            let (answer, measured) = asked.measure(1).await?;
            figures.iter_mut().zip(measured).for_each(|(all, figure)| all.push(figure));
            if round == 0 {
                all.push(values(&serde_json::from_slice(&answer)?));
            }
        }
        let [used, took] = figures.each_mut().map(|all| median(all));
        let fetched = store.metric("farview_bucket_fetched_bytes_total", "").await? / 1e6 / rounds as f64;
        let peaks = asked.take_peaks()?;
        println!(
            "{name:12} {what:30} {took:>7.2} s {used:>7.2} CPU s {fetched:>7.0} MB, peak memory of store and query: {peaks:.0?} MiB"
        );
    }
    Ok(all)
}

fn values(answer: &serde_json::Value) -> Values {
    let series = answer["data"]["result"].as_array().into_iter().flatten();
    let points = series.flat_map(|series| {
        let name = series["metric"].to_string();
        let points = series["values"].as_array().into_iter().flatten();
        points.filter_map(move |point| {
            Some(((name.clone(), point[0].as_f64()? as i64), point[1].as_str()?.parse().ok()?))
        })
    });
    points.collect()
}

/// Writes the blocks that start in a range, in ms.
fn write(bucket: &Path, load: Counters, (from, to): (i64, i64)) -> anyhow::Result<()> {
    let starts: Vec<i64> = (from..to).step_by(load.duration as usize).collect();
    starts.iter().try_for_each(|start| load.write(bucket, *start).map(drop))?;
    println!("{} blocks of {} series, {:.0} MB", starts.len(), load.series, blocks::size(bucket) as f64 / 1e6);
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    let dir = tempfile::tempdir()?;
    let path = |name: &str| dir.path().join(name);
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_millis() as i64;
    let end = now / RANGE * RANGE;
    let start = end - args.ranges * RANGE;
    // The last range is complete only if a newer block exists.
    let newest = (end, end + BLOCK);

    if !args.no_backlog {
        let small = Counters { series: args.small, interval: INTERVAL, duration: BLOCK };
        write(&path("small"), small, (start, newest.1))?;
        for count in [1, 2] {
            let copy = path(&format!("small-{count}"));
            std::fs::read_dir(path("small"))?.try_for_each(|block| blocks::link(&block?.path(), &copy))?;
            compact(dir.path(), &copy, count).await?;
        }
    }

    let large = Counters { series: args.series, interval: INTERVAL, duration: RANGE };
    write(&path("large"), large, (start, end))?;
    write(&path("large"), Counters { duration: BLOCK, ..large }, newest)?;
    // Every step needs a whole day of data before it.
    let asked = (start + DAY, end);
    let raw = queries(dir.path(), "raw", &path("large"), asked, args.rounds).await?;
    compact(dir.path(), &path("large"), 1).await?;
    let coarse = queries(dir.path(), "downsampled", &path("large"), asked, args.rounds).await?;
    for (raw, coarse) in raw.iter().zip(&coarse) {
        anyhow::ensure!(raw.len() > 100 && raw.keys().eq(coarse.keys()), "{} and {}", raw.len(), coarse.len());
        for (point, value) in raw {
            let other = coarse[point];
            anyhow::ensure!((value - other).abs() <= TOLERANCE * value.abs(), "{point:?}: {value} and {other}");
        }
    }
    Ok(())
}
