//! Benchmarks the store: selecting a tenth of many series from a folder and from S3, startup with many blocks, queries compared with
//! Prometheus with the same blocks, and uploads compared with copying. `docs/performance.md` describes how to run it.
#![allow(clippy::print_stdout, reason = "the output consists of tables")]

use anyhow::Context;
use clap::Parser;
use farview_block::BlockId;
use farview_integration::counters::{BLOCK, Counters, JOBS};
use farview_integration::measure::{Asked, cpu, median, peak_rss, rss};
use farview_integration::victoria::Victoria;
use farview_integration::{Farview, blocks, differential};
use farview_model::{MatchOp, Matcher, TimeRange};
use farview_storeapi::{CallOptions, Frame, SelectRequest, StoreClient};
use farview_testkit::ports::free;
use farview_testkit::prometheus::Version;
use farview_testkit::s3::{Fault, S3Server};
use futures::StreamExt;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Benchmarks the store.
#[derive(Parser)]
struct Args {
    /// Number of series in each block of two hours.
    #[arg(long, default_value_t = 100_000)]
    series: usize,
    /// Number of blocks of two hours.
    #[arg(long, default_value_t = 3)]
    blocks: i64,
    /// Number of measured rounds, after one for warm-up.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Numbers of small blocks with which to measure the startup time.
    #[arg(long, value_delimiter = ',', default_values_t = [400, 4_000, 40_000])]
    ready: Vec<usize>,
    /// Number of series in each of these blocks.
    #[arg(long, default_value_t = 10)]
    ready_series: usize,
    /// File `cgroup.procs` of a cgroup with a memory limit, for the benchmark `memory`.
    #[arg(long)]
    cgroup_procs: Option<PathBuf>,
    /// Number of blocks for the benchmark `unmerged`.
    #[arg(long, default_value_t = 360)]
    unmerged_blocks: i64,
    /// Number of series in each of these blocks.
    #[arg(long, default_value_t = 1_000)]
    unmerged_series: usize,
    /// Only run queries whose name contains one of these texts.
    #[arg(long, value_delimiter = ',', default_value = "")]
    only: Vec<String>,
    /// Evaluate queries in the query service instead of the store.
    #[arg(long)]
    no_leaves: bool,
    /// Benchmarks to run. `memory`, `blocks` and `unmerged` are also available.
    #[arg(long, value_delimiter = ',', default_values = ["select", "query", "upload", "ready"])]
    parts: Vec<String>,
}

fn counters(series: usize) -> Counters {
    Counters { series, interval: 15_000, duration: BLOCK }
}

fn store(dir: &Path, name: &str, objstore: &str, data: &Path) -> anyhow::Result<Farview> {
    let args = [format!("--objstore.config={objstore}"), format!("--data-dir={}", data.display())];
    Farview::start(&farview_integration::binary()?, dir, name, "store", (free()?, free()?), &args)
}

struct Select {
    series: usize,
    wall: f64,
    first: f64,
}

/// Selects a tenth of the series, which are adjacent in the index.
fn adjacent() -> Vec<Matcher> {
    vec![Matcher::equal("__name__", "http_requests_total"), Matcher::equal("job", "job-3")]
}

/// Selects a tenth of the series, which are spread over the index.
fn scattered() -> anyhow::Result<Vec<Matcher>> {
    let last_digit = Matcher::new(MatchOp::Regex, "pod", ".*7")?;
    Ok(vec![Matcher::equal("__name__", "http_requests_total"), last_digit])
}

async fn select(store: &Farview, range: TimeRange) -> anyhow::Result<Select> {
    select_where(store, range, adjacent()).await
}

async fn select_where(store: &Farview, range: TimeRange, matchers: Vec<Matcher>) -> anyhow::Result<Select> {
    let channel = tonic::transport::Endpoint::from_shared(format!("http://{}", store.grpc))?.connect().await?;
    let began = Instant::now();
    let options = CallOptions { max_message_bytes: Some(64 << 20), ..CallOptions::default() };
    let mut frames = StoreClient::new(channel).select(&SelectRequest::new(range, matchers), &options).await?;
    let (mut series, mut first) = (0, None);
    while let Some(frame) = frames.next().await {
        match frame?.frame {
            Frame::Series(more) => series += more.len(),
            Frame::Warning(text) => anyhow::bail!("{text}"),
            Frame::Hints(_) => {}
        }
        first.get_or_insert_with(|| began.elapsed().as_secs_f64());
    }
    Ok(Select { series, wall: began.elapsed().as_secs_f64(), first: first.unwrap_or_default() })
}

/// Measures selecting one job from all blocks, with cold and with warm caches.
async fn selects(args: &Args, dir: &Path, root: &Path, server: &S3Server, range: TimeRange) -> anyhow::Result<()> {
    println!("\nselect of {} of {} series over {} blocks", args.series / JOBS, args.series, args.blocks);
    println!(
        "{:32} {:>9} {:>9} {:>9} {:>9} {:>6} {:>9} {:>9} {:>9}",
        "", "wall", "first", "CPU", "peak RSS", "GETs", "fetched", "chunks", "needed"
    );
    let delay = Some(Duration::from_millis(50));
    for (name, yaml, delay, matchers) in [
        ("folder", blocks::folder_bucket(&root.join("bucket")), None, adjacent()),
        ("S3", server.yaml("uploaded"), None, adjacent()),
        ("S3, 50 ms a request", server.yaml("uploaded"), delay, adjacent()),
        ("folder, scattered", blocks::folder_bucket(&root.join("bucket")), None, scattered()?),
        ("S3, 50 ms, scattered", server.yaml("uploaded"), delay, scattered()?),
    ] {
        let data = tempfile::tempdir()?;
        let mut store = store(dir, &name.replace([' ', ','], "-"), &yaml, data.path())?;
        store.ready().await?;
        // Index headers are created after the store is ready. Their cost is measured elsewhere.
        wait_for_headers(data.path(), args.blocks as usize).await;
        if let Some(delay) = delay {
            server.inject(move |_, _| Some(Fault::Delay(delay)));
        }
        let pid = store.pid().context("the store is not running")?;
        let mut warm: [Vec<f64>; 3] = Default::default();
        for round in 0..=args.rounds {
            let before = (cpu(pid)?, server.requests(), bytes(&store).await?);
            let answer = select_where(&store, range, matchers.clone()).await?;
            anyhow::ensure!(answer.series == args.series / JOBS, "{} series", answer.series);
            let used = cpu(pid)? - before.0;
            let after = bytes(&store).await?;
            if round == 0 {
                let [all, chunks, needed] = [0, 1, 2].map(|i| (after[i] - before.2[i]) / 1_048_576.0);
                println!(
                    "{:32} {:>8.3}s {:>8.3}s {used:>8.2}s {:>5.0} MiB {:>6} {all:>5.1} MiB {chunks:>5.1} MiB {needed:>5.1} MiB",
                    format!("{name}, cold"),
                    answer.wall,
                    answer.first,
                    peak_rss(pid),
                    server.requests() - before.1,
                );
            } else {
                [answer.wall, answer.first, used].into_iter().zip(&mut warm).for_each(|(value, all)| all.push(value));
            }
        }
        let [wall, first, used] = warm.each_mut().map(|values| median(values));
        println!("{:32} {wall:>8.3}s {first:>8.3}s {used:>8.2}s {:>5.0} MiB", format!("{name}, warm"), peak_rss(pid));
        server.heal();
    }
    Ok(())
}

/// Returns the number of bytes fetched so far, of those fetched for chunks, and of those needed for chunks.
async fn bytes(store: &Farview) -> anyhow::Result<[f64; 3]> {
    const FETCHED: &str = "farview_bucket_fetched_bytes_total";
    let chunks = store.metric(FETCHED, "purpose=\"chunks\"").await?;
    Ok([store.metric(FETCHED, "").await?, chunks, store.metric("farview_store_chunk_bytes_needed_total", "").await?])
}

/// Waits until the index headers of all blocks are on disk.
async fn wait_for_headers(data: &Path, blocks: usize) {
    let kept = || {
        let entries = std::fs::read_dir(data).into_iter().flatten().flatten();
        entries.filter(|entry| entry.path().join("index-header").exists()).count()
    };
    let end = Instant::now() + Duration::from_secs(120);
    while kept() < blocks && Instant::now() < end {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Names and texts of queries. The names of instant queries end with "instant".
const QUERIES: [(&str, &str); 6] = [
    ("sum by (job) (rate)", "sum by (job) (rate(http_requests_total[5m]))"),
    ("sum by (job) (avg_over_time)", "sum by (job) (avg_over_time(http_requests_total[1h]))"),
    ("sum(rate), instant", "sum(rate(http_requests_total[5m]))"),
    ("sum(rate) of a tenth", "sum(rate(http_requests_total{job=\"job-3\"}[5m]))"),
    ("max_over_time of a tenth", "max(max_over_time(http_requests_total{job=\"job-3\"}[1h]))"),
    ("topk(5, rate of a tenth)", "topk(5, rate(http_requests_total{job=\"job-3\"}[5m]))"),
];

/// Starts a store for a folder and a query service for it. Returns them in this order.
async fn store_and_query(args: &Args, dir: &Path, name: &str, bucket: &Path) -> anyhow::Result<[Farview; 2]> {
    let data = dir.join(format!("{name}-data"));
    let mut store = store(dir, &format!("{name}-store"), &blocks::folder_bucket(bucket), &data)?;
    store.ready().await?;
    wait_for_headers(&data, std::fs::read_dir(bucket)?.count()).await;
    let flags = [
        format!("--endpoint={}", store.grpc),
        format!("--query.leaves={}", !args.no_leaves),
        "--query.max-samples=500000000".to_owned(),
    ];
    let binary = farview_integration::binary()?;
    let mut query = Farview::start(&binary, dir, &format!("{name}-query"), "query", (free()?, free()?), &flags)?;
    query.ready().await?;
    Ok([store, query])
}

/// Compares queries between a store with a query service, Prometheus with the same blocks, and VictoriaMetrics with the same samples.
async fn queries(args: &Args, dir: &Path, root: &Path, range: TimeRange) -> anyhow::Result<()> {
    let version = Version::available().into_iter().next_back().context("no Prometheus is available")?;
    let config = dir.join("prometheus.yml");
    std::fs::write(&config, "global: {}\n")?;
    let address = free()?;
    // Use separate links to the blocks, because Prometheus deletes blocks that it considers obsolete.
    let data = dir.join("prometheus");
    for entry in std::fs::read_dir(root.join("bucket"))? {
        blocks::link(&entry?.path(), &data)?;
    }
    let flags = vec![
        format!("--config.file={}", config.display()),
        format!("--storage.tsdb.path={}", data.display()),
        format!("--web.listen-address={address}"),
        "--storage.tsdb.retention.time=100y".to_owned(),
        "--storage.tsdb.min-block-duration=2h".to_owned(),
        "--storage.tsdb.max-block-duration=2h".to_owned(),
    ];
    let program = version.prometheus()?;
    let mut prometheus = Farview::start_as(&program, dir, "prometheus", (address, address), flags, BTreeMap::new())?;
    prometheus.ready().await?;
    let victoria = Victoria::start(dir).await?;
    for start in (0..args.blocks).map(|n| range.mint + n * BLOCK) {
        victoria.import(counters(args.series).samples(start)).await?;
    }
    println!(
        "\nqueries at 60 s steps, medians of {} rounds: store and query, Prometheus with the same blocks,",
        args.rounds
    );
    println!(
        "VictoriaMetrics with the same samples; CPU and wall time in s, in brackets the median ratio of Farview to the other;"
    );
    println!("peak RSS in MiB");
    let wanted = |name: &str| args.only.iter().any(|part| name.contains(part));
    for (number, (name, text)) in QUERIES.into_iter().enumerate().filter(|(_, (name, _))| wanted(name)) {
        // New processes show the memory of this query alone.
        let [store, query] = store_and_query(args, dir, &format!("query-{number}"), &root.join("bucket")).await?;
        let (start, end) = ((range.mint / 1_000 + 300).to_string(), (range.maxt / 1_000).to_string());
        let (path, mut params) = match name.ends_with("instant") {
            true => ("query", vec![("time", end)]),
            false => ("query_range", vec![("start", start), ("end", end), ("step", "60".to_owned())]),
        };
        params.push(("query", text.to_owned()));
        let sides = [
            (query.url(), vec![store.pid(), query.pid()]),
            (prometheus.url(), vec![prometheus.pid()]),
            (victoria.url(), vec![victoria.pid()]),
        ];
        let sides = sides.map(|(url, pids)| Asked {
            url: format!("{url}/api/v1/{path}"),
            params: &params,
            pids: pids.into_iter().flatten().collect(),
        });
        compare(name, &sides, args.rounds).await.context(name)?;
    }
    Ok(())
}

/// Measures a query of Farview, Prometheus and VictoriaMetrics in turns, and prints a line.
async fn compare(name: &str, sides: &[Asked<'_>; 3], rounds: usize) -> anyhow::Result<()> {
    let (mut answers, mut repeats) = (Vec::new(), Vec::new());
    for side in sides {
        side.take_peaks()?;
        let (answer, [used, _]) = side.measure(1).await?;
        answers.push(answer);
        // CPU time has a resolution of 10 ms.
        repeats.push((0.5 / used).clamp(1.0, 20.0) as u32);
    }
    if name.starts_with("topk") {
        // The series have external labels in Farview, and many have equal values.
        let points = |answer: &[u8]| answer.windows(2).filter(|text| text == b"\"]").count();
        anyhow::ensure!(points(&answers[0]) == points(&answers[1]), "the numbers of points differ");
    } else if let Some(difference) = differential::difference(&answers[0], &answers[1])? {
        anyhow::bail!("the results differ: {difference:?}");
    }
    // VictoriaMetrics has other values, because it does not extrapolate rates.
    let has_series = |answer: &Vec<u8>| answer.windows(9).any(|text| text == b"\"metric\":");
    anyhow::ensure!(answers.iter().all(has_series), "a result is empty");
    let mut all = vec![[[0.0; 2]; 3]; rounds];
    for round in &mut all {
        for (side, figures) in round.iter_mut().enumerate() {
            *figures = sides[side].measure(repeats[side]).await?.1;
        }
    }
    let median_of = |figure: &dyn Fn(&[[f64; 2]; 3]) -> f64| median(&mut all.iter().map(figure).collect::<Vec<_>>());
    print!("{name:28}");
    for figure in 0..2 {
        print!("{:>8.3}", median_of(&|round| round[0][figure]));
        for side in 1..3 {
            let ratio = median_of(&|round| round[0][figure] / round[side][figure]);
            print!("{:>8.3} ({ratio:.2})", median_of(&|round| round[side][figure]));
        }
        print!(" |");
    }
    println!(" {:.0?}", sides.iter().map(Asked::take_peaks).collect::<anyhow::Result<Vec<_>>>()?);
    Ok(())
}

/// Measures a query over many blocks of two hours.
async fn unmerged(args: &Args, dir: &Path) -> anyhow::Result<()> {
    let (bucket, blocks, series) = (dir.join("unmerged"), args.unmerged_blocks, args.unmerged_series);
    (0..blocks).try_for_each(|n| counters(series).write(&bucket, n * BLOCK).map(drop))?;
    let [store, query] = store_and_query(args, dir, "unmerged", &bucket).await?;
    let params = [
        ("query", "sum by (job) (rate(http_requests_total[1h]))".to_owned()),
        ("start", "3600".to_owned()),
        ("end", (blocks * BLOCK / 1_000).to_string()),
        ("step", "3600".to_owned()),
    ];
    let pids = [store.pid(), query.pid()].into_iter().flatten().collect();
    let asked = Asked { url: format!("{}/api/v1/query_range", query.url()), params: &params, pids };
    let mut figures: [Vec<f64>; 2] = Default::default();
    asked.measure(1).await?;
    for _ in 0..args.rounds {
        figures.iter_mut().zip(asked.measure(1).await?.1).for_each(|(all, figure)| all.push(figure));
    }
    let [used, took] = figures.each_mut().map(|all| median(all));
    let each = used * 1e6 / (blocks as f64 * series as f64);
    println!(
        "\n{blocks} blocks of {series} series: {took:.2} s, {used:.2} CPU s, {each:.1} µs for each series of each block"
    );
    println!("peak RSS of store and query: {:.0?} MiB", asked.take_peaks()?);
    Ok(())
}

/// Selects all series eight times concurrently from a store with limited memory.
async fn memory(args: &Args, dir: &Path, root: &Path, range: TimeRange) -> anyhow::Result<()> {
    let procs = args.cgroup_procs.as_ref().context("--cgroup-procs is not set")?;
    let (http, grpc) = (free()?, free()?);
    let enter = format!("echo $$ > {}; exec \"$0\" \"$@\"", procs.display());
    let binary = farview_integration::binary()?.display().to_string();
    let mut all = vec!["-c".to_owned(), enter, binary, "store".to_owned()];
    all.push(format!("--objstore.config={}", blocks::folder_bucket(&root.join("bucket"))));
    all.push(format!("--data-dir={}", dir.join("memory").display()));
    all.extend([format!("--http-address={http}"), format!("--grpc-address={grpc}")]);
    let mut store = Farview::start_as(Path::new("/bin/sh"), dir, "memory-store", (http, grpc), all, BTreeMap::new())?;
    store.ready().await?;
    let pid = store.pid().context("the store is not running")?;
    let selects = (0..8).map(|_| select_where(&store, range, vec![Matcher::equal("__name__", "http_requests_total")]));
    let results = futures::future::join_all(selects).await;
    let whole =
        results.iter().filter(|result| result.as_ref().is_ok_and(|answer| answer.series == args.series)).count();
    println!(
        "\n8 concurrent selects of all series with limited memory: {whole} complete, peak RSS {:.0} MiB",
        peak_rss(pid)
    );
    for error in results.iter().filter_map(|result| result.as_ref().err()) {
        println!("  refused: {error:#}");
    }
    let again = select(&store, range).await?;
    println!("  the store still responds: {} series", again.series);
    Ok(())
}

/// Measures uploading the blocks, compared with copying them.
async fn uploads(dir: &Path, root: &Path, server: &S3Server) -> anyhow::Result<()> {
    let bytes = blocks::size(&root.join("bucket")) as f64 / 1e6;
    println!("\nuploads of {bytes:.0} MB");
    let copy = || -> anyhow::Result<f64> {
        let began = Instant::now();
        let status =
            std::process::Command::new("cp").arg("-r").arg(root.join("bucket")).arg(dir.join("copy")).status()?;
        anyhow::ensure!(status.success(), "cp failed");
        let took = began.elapsed().as_secs_f64();
        std::fs::remove_dir_all(dir.join("copy"))?;
        Ok(took)
    };
    copy()?;
    println!("{:20} {:>8.0} MB/s", "cp -r", bytes / copy()?);
    for (name, yaml) in
        [("to a folder", blocks::folder_bucket(&dir.join("folder"))), ("to S3", server.yaml("uploaded"))]
    {
        let _ = std::fs::remove_file(root.join("bucket/thanos.shipper.json"));
        let mut command = std::process::Command::new(farview_integration::binary()?);
        command.args(["tools", "bucket", "upload-blocks", "--label=cluster=\"bench\"", "--log.level=error"]);
        command.arg(format!("--path={}", root.join("bucket").display())).arg(format!("--objstore.config={yaml}"));
        let began = Instant::now();
        let output = tokio::task::spawn_blocking(move || command.output()).await??;
        let took = began.elapsed().as_secs_f64();
        anyhow::ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        println!("{name:20} {:>8.0} MB/s", bytes / took);
    }
    let _ = std::fs::remove_file(root.join("bucket/thanos.shipper.json"));
    Ok(())
}

/// Writes a block and creates many copies by hard links, each covering the next two hours.
fn many(bucket: &Path, series: usize, count: usize) -> anyhow::Result<()> {
    std::fs::create_dir_all(bucket)?;
    let first = counters(series).write(bucket, 0)?;
    let source = bucket.join(first.to_string());
    let meta = std::fs::read_to_string(source.join("meta.json"))?;
    for n in 1..count {
        let id = BlockId::generate();
        let folder = bucket.join(id.to_string());
        std::fs::create_dir_all(folder.join("chunks"))?;
        std::fs::hard_link(source.join("index"), folder.join("index"))?;
        std::fs::hard_link(source.join("chunks/000001"), folder.join("chunks/000001"))?;
        let (from, to) = (n as i64 * BLOCK, (n as i64 + 1) * BLOCK);
        let meta = meta.replace(&first.to_string(), &id.to_string());
        let meta = meta.replace("\"minTime\": 0", &format!("\"minTime\": {from}"));
        let meta = meta.replace(&format!("\"maxTime\": {BLOCK}"), &format!("\"maxTime\": {to}"));
        std::fs::write(folder.join("meta.json"), meta)?;
    }
    Ok(())
}

/// Measures the startup of a store with many blocks, first with an empty and then with a filled data directory.
async fn ready(args: &Args, dir: &Path) -> anyhow::Result<()> {
    println!("\nstartup with blocks of {} series in a folder", args.ready_series);
    println!("{:>8} {:>9} {:>9} {:>12} {:>12}", "blocks", "cold", "warm", "RSS cold", "RSS warm");
    for count in &args.ready {
        let bucket = dir.join(format!("small-{count}"));
        many(&bucket, args.ready_series, *count)?;
        let data = dir.join(format!("data-{count}"));
        let (mut took, mut held) = (Vec::new(), Vec::new());
        for round in ["cold", "warm"] {
            let began = Instant::now();
            let mut store = store(dir, &format!("{round}-{count}"), &blocks::folder_bucket(&bucket), &data)?;
            store.ready().await?;
            took.push(began.elapsed().as_secs_f64());
            let loaded = store.metric("thanos_bucket_store_blocks_loaded", "").await?;
            anyhow::ensure!(loaded as usize == *count, "{loaded} blocks");
            // Index headers are created after the store is ready.
            wait_for_headers(&data, *count).await;
            held.push(rss(store.pid().context("the store is not running")?));
            store.kill().await?;
        }
        println!("{count:>8} {:>8.2}s {:>8.2}s {:>8.0} MiB {:>8.0} MiB", took[0], took[1], held[0], held[1]);
        std::fs::remove_dir_all(&bucket)?;
        std::fs::remove_dir_all(&data)?;
    }
    Ok(())
}

/// Measures the memory of a store after requests that read many small blocks at once.
async fn many_blocks(args: &Args, dir: &Path) -> anyhow::Result<()> {
    println!("\nrequests for all data in many blocks of {} series in a folder", args.ready_series);
    println!(
        "{:>8} {:>9} {:>9} {:>9} {:>9} {:>9} {:>14} {:>12}",
        "blocks", "duration", "before", "peak", "after", "10 s later", "index headers", "index cache"
    );
    for count in &args.ready {
        let bucket = dir.join(format!("many-{count}"));
        many(&bucket, args.ready_series, *count)?;
        let data = dir.join(format!("many-data-{count}"));
        let mut store = store(dir, &format!("many-{count}"), &blocks::folder_bucket(&bucket), &data)?;
        store.ready().await?;
        wait_for_headers(&data, *count).await;
        let pid = store.pid().context("the store is not running")?;
        let idle = rss(pid);
        let range = TimeRange::new(0, *count as i64 * BLOCK);
        for _ in 0..args.rounds {
            let answer = select_where(&store, range, vec![Matcher::equal("__name__", "http_requests_total")]).await?;
            anyhow::ensure!(answer.series == args.ready_series, "{} series", answer.series);
            let after = rss(pid);
            tokio::time::sleep(Duration::from_secs(10)).await;
            let [headers, cache] = [
                store.metric("farview_store_index_header_bytes", "").await?,
                store.metric("thanos_store_index_cache_total_size_bytes", "").await?,
            ];
            println!(
                "{count:>8} {:>8.2}s {idle:>5.0} MiB {:>5.0} MiB {after:>5.0} MiB {:>5.0} MiB {:>10.1} MiB {:>8.1} MiB",
                answer.wall,
                peak_rss(pid),
                rss(pid),
                headers / 1_048_576.0,
                cache / 1_048_576.0
            );
        }
        drop(store);
        std::fs::remove_dir_all(&bucket)?;
        std::fs::remove_dir_all(&data)?;
    }
    Ok(())
}

fn main() -> anyhow::Result<()> {
    // The S3 server reads 4 KiB at a time on this pool. With hundreds of threads, they would mostly wait for each other.
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().max_blocking_threads(2).build()?;
    runtime.block_on(measure(Args::parse()))
}

async fn measure(args: Args) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let root: PathBuf = dir.path().join("root");
    let has = |part: &str| args.parts.iter().any(|name| name == part);
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?.as_millis() as i64;
    let start = (now / BLOCK - args.blocks - 12) * BLOCK;
    let range = TimeRange::new(start, start + args.blocks * BLOCK - 1);
    if has("select") || has("query") || has("upload") || has("memory") {
        let began = Instant::now();
        for n in 0..args.blocks {
            counters(args.series).write(&root.join("bucket"), start + n * BLOCK)?;
        }
        let (mb, took) = (blocks::size(&root.join("bucket")) as f64 / 1e6, began.elapsed().as_secs_f64());
        println!("{} blocks of {} series at 15 s: {mb:.0} MB, written in {took:.1} s", args.blocks, args.series);
    }
    std::fs::create_dir_all(dir.path().join("uploaded"))?;
    // Objects that were not uploaded through this server have no stored ETag, so the server would hash them for every request.
    let server = S3Server::start(dir.path()).await?;
    if has("upload") || has("select") {
        uploads(dir.path(), &root, &server).await?;
    }
    if has("select") {
        selects(&args, dir.path(), &root, &server, range).await?;
    }
    if has("query") {
        queries(&args, dir.path(), &root, range).await?;
    }
    if has("memory") {
        memory(&args, dir.path(), &root, range).await?;
    }
    if has("ready") {
        ready(&args, dir.path()).await?;
    }
    if has("unmerged") {
        unmerged(&args, dir.path()).await?;
    }
    if has("blocks") {
        many_blocks(&args, dir.path()).await?;
    }
    Ok(())
}
