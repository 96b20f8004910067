//! Benchmarks queries through sidecar and query: compared with the same queries sent directly to Prometheus, or a pair compared with one
//! replica. `docs/performance.md` describes how to run it.
#![allow(clippy::print_stdout, reason = "the output is a table")]

use anyhow::Context;
use clap::Parser;
use farview_integration::Farview;
use farview_integration::measure::{cpu, median, peak_rss};
use farview_integration::scrapes::{self, RECEIVER, Scrapes};
use farview_model::{Labels, TimeRange};
use farview_testkit::poll;
use farview_testkit::ports::free;
use farview_testkit::prometheus::{Prometheus, Version};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::path::Path;
use std::time::{Duration, Instant};

/// Benchmarks queries through sidecar and query.
#[derive(Parser)]
struct Args {
    /// Hours of data.
    #[arg(long, default_value_t = 6)]
    hours: i64,
    /// Number of the newest hours, at most two, that Prometheus has in memory instead of blocks.
    #[arg(long, default_value_t = 0)]
    head_hours: i64,
    /// Number of pods. Each has ten counters, two gauges and an info series; ten pods share a histogram with twenty buckets.
    #[arg(long, default_value_t = 660)]
    pods: usize,
    /// Number of measured rounds, after one for warm-up.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Use the newest available Prometheus version.
    #[arg(long)]
    newest: bool,
    /// Compare a pair with one replica, over one hour in memory.
    #[arg(long)]
    pair: bool,
    /// A flag for the sidecars. Repeatable.
    #[arg(long, allow_hyphen_values = true)]
    sidecar_flag: Vec<String>,
}

/// Scrape interval, in ms.
const SCRAPE: i64 = 15_000;
const HOUR: i64 = 3_600_000;
/// Short queries are repeated for about this time in each round, because CPU time has a precision of 10 ms.
const MIN_ROUND: Duration = Duration::from_millis(400);

fn cluster(pods: usize, range: TimeRange) -> Scrapes {
    let mut all = Scrapes::new();
    let mut series = |name: &str, labels: &[(&str, String)], value: &dyn Fn(i64) -> f64| {
        let labels = Labels::from_pairs(labels.iter().cloned().chain([("__name__", name.to_owned())]));
        all.insert(
            labels,
            (0..=(range.maxt - range.mint) / SCRAPE).map(|i| (range.mint + i * SCRAPE, value(i))).collect(),
        );
    };
    for pod in 0..pods as i64 {
        let (ns, name) = (("ns", format!("ns-{}", pod % 10)), ("pod", format!("pod-{pod}")));
        for code in 0..10 {
            let labels = [ns.clone(), name.clone(), ("code", (200 + code * 30).to_string())];
            let rate = 1 + (pod * 7 + code * 13) % 50;
            series("http_requests_total", &labels, &|i| (i * rate + (i * 7919 + pod) % 11) as f64);
        }
        for kind in ["rss", "cache"] {
            let labels = [ns.clone(), name.clone(), ("kind", kind.to_owned())];
            series("memory_bytes", &labels, &|i| ((pod as f64 + i as f64 / 97.0).sin() * 1e6).round() / 1e3);
        }
        series("pod_info", &[name, ("node", format!("node-{}", pod % 20))], &|_| 1.0);
    }
    for dest in 0..pods as i64 / 10 {
        for le in 0..20 {
            let bound = if le == 19 { "+Inf".to_owned() } else { format!("{}", f64::from(1 << le) / 1_000.0) };
            let labels = [("dest", format!("dest-{dest}")), ("le", bound)];
            series("request_duration_seconds_bucket", &labels, &|i| (i * (le + 1) * (1 + dest % 5)) as f64);
        }
    }
    all
}

/// Returns the counters that a replica has scraped, with labels as in Kubernetes. Those of `missed_total` lack 1 of 1,000 scrapes.
fn replica(pods: usize, range: TimeRange, seed: u64) -> Scrapes {
    let (mut all, mut rng) = (Scrapes::new(), StdRng::seed_from_u64(seed));
    for (name, missed) in [("requests_total", 0.0), ("missed_total", 0.001)] {
        for pod in 0..pods {
            let times = (range.mint + rng.random_range(0..SCRAPE)..=range.maxt).step_by(SCRAPE as usize);
            let times: Vec<i64> = times.filter(|_| !rng.random_bool(missed)).collect();
            for code in 0..10 {
                let labels = Labels::from_pairs([
                    ("__name__", name.to_owned()),
                    ("code", (200 + code * 30).to_string()),
                    ("container", "application-server".to_owned()),
                    ("endpoint", "http-metrics".to_owned()),
                    ("instance", format!("10.0.{}.{}:8080", pod / 200, pod % 200)),
                    ("job", format!("service-{}", pod % 5)),
                    ("namespace", format!("team-{}", pod % 10)),
                    ("node", format!("ip-10-0-{}.eu-central-1.compute.internal", pod % 40)),
                    ("pod", format!("service-{}-7d9c8b6f5d-{pod:05}", pod % 5)),
                ]);
                let mut value = 0.0;
                let sample = |t: &i64| {
                    value += f64::from(rng.random_range(0..50));
                    (*t, value)
                };
                all.insert(labels, times.iter().map(sample).collect());
            }
        }
    }
    all
}

const QUERIES: [(&str, &str, bool); 12] = [
    ("one series, instant", "memory_bytes{pod=\"pod-1\",kind=\"rss\"}", false),
    ("one series, raw", "memory_bytes{pod=\"pod-1\",kind=\"rss\"}", true),
    ("sum(rate), instant", "sum(rate(http_requests_total[5m]))", false),
    ("sum by (ns) (rate)", "sum by (ns) (rate(http_requests_total[5m]))", true),
    ("rate of 200 series", "rate(http_requests_total{pod=~\"pod-1.\"}[5m])", true),
    (
        "histogram_quantile by (dest)",
        "histogram_quantile(0.9, sum by (dest, le) (rate(request_duration_seconds_bucket[5m])))",
        true,
    ),
    ("topk(5, sum by (pod) (rate))", "topk(5, sum by (pod) (rate(http_requests_total[5m])))", true),
    ("sum by (ns) (counter)", "sum by (ns) (http_requests_total)", true),
    ("max by (ns) (avg_over_time 1h)", "max by (ns) (avg_over_time(memory_bytes[1h]))", true),
    ("quantile by (ns)", "quantile by (ns) (0.95, memory_bytes)", true),
    (
        "error ratio",
        "sum by (ns) (rate(http_requests_total{code=\"470\"}[5m])) / sum by (ns) (rate(http_requests_total[5m]))",
        true,
    ),
    ("join", "memory_bytes * on (pod) group_left (node) pod_info", true),
];

const PAIR_QUERIES: [(&str, &str, bool); 4] = [
    ("sum by (namespace) (rate)", "sum by (namespace) (rate(requests_total[5m]))", true),
    ("the same, with missed scrapes", "sum by (namespace) (rate(missed_total[5m]))", true),
    ("quantile (rate)", "quantile(0.9, rate(requests_total[5m]))", true),
    ("sum(rate), instant", "sum(rate(requests_total[5m]))", false),
];

/// A Prometheus and its sidecar.
struct Server {
    prometheus: Prometheus,
    sidecar: Farview,
}

/// Starts a server that has the samples of `range` before `head` in blocks, and the others in memory.
async fn server(
    args: &Args,
    dir: &Path,
    name: &str,
    all: Scrapes,
    (range, head): (TimeRange, i64),
) -> anyhow::Result<Server> {
    let version = Version::available().into_iter().next_back().filter(|_| args.newest).unwrap_or_default();
    let builder =
        Prometheus::builder().version(version).external_label("cluster", "bench").external_label("replica", name);
    let mut builder = builder.arg(RECEIVER).arg("--storage.tsdb.max-block-duration=2h");
    for mint in (range.mint..head).step_by(2 * HOUR as usize) {
        builder = builder.blocks(&scrapes::block(dir, &all, TimeRange::new(mint, head.min(mint + 2 * HOUR) - 1))?);
    }
    let prometheus = builder.start().await?;
    scrapes::push(&prometheus.url(), &all, TimeRange::new(head, range.maxt)).await?;
    let mut flags = vec![
        format!("--prometheus.url={}", prometheus.url()),
        format!("--tsdb.path={}/data", prometheus.dir().display()),
    ];
    flags.extend(args.sidecar_flag.iter().cloned());
    let mut sidecar =
        Farview::start(&farview_integration::binary()?, dir, name, "sidecar", (free()?, free()?), &flags)?;
    sidecar.ready().await?;
    if range.mint < head && args.sidecar_flag.is_empty() {
        let blocks = async || sidecar.metric("farview_sidecar_disk_blocks", "").await.ok().filter(|count| *count > 0.0);
        poll("the sidecar reads blocks", async || blocks().await.ok_or_else(|| sidecar.log())).await?;
    }
    Ok(Server { prometheus, sidecar })
}

/// A way to get an answer.
struct Way {
    url: String,
    prometheus: Vec<u32>,
    farview: Vec<u32>,
    _query: Option<Farview>,
}

impl Way {
    /// Starts a query service.
    async fn through(dir: &Path, name: &str, servers: &[Server], flag: &str) -> anyhow::Result<Self> {
        let mut flags: Vec<_> = servers.iter().map(|server| format!("--endpoint={}", server.sidecar.grpc)).collect();
        flags.extend(["--query.replica-label=replica".to_owned(), flag.to_owned()]);
        let mut query =
            Farview::start(&farview_integration::binary()?, dir, name, "query", (free()?, free()?), &flags)?;
        query.ready().await?;
        // Until the sidecars have responded for the first time, responses are incomplete.
        query.until("up", &[], "the sidecars are known", |answer| answer.is_complete()).await?;
        let prometheus = servers.iter().filter_map(|server| server.prometheus.pid()).collect();
        let farview = servers.iter().filter_map(|server| server.sidecar.pid()).chain(query.pid()).collect();
        Ok(Self { url: query.url(), prometheus, farview, _query: Some(query) })
    }

    /// Returns the CPU time of all processes and of Prometheus so far, in seconds.
    fn cpu(&self) -> anyhow::Result<[f64; 2]> {
        let sum = |pids: &[u32]| pids.iter().map(|pid| cpu(*pid)).sum::<anyhow::Result<f64>>();
        let prometheus = sum(&self.prometheus)?;
        Ok([prometheus + sum(&self.farview)?, prometheus])
    }

    /// Repeats a request. Returns the means of the CPU time of all processes, of that of Prometheus, and of the duration.
    async fn measure(&self, path: &str, params: &[(&str, String)]) -> anyhow::Result<[f64; 3]> {
        let client = reqwest::Client::builder().timeout(Duration::from_secs(120)).build()?;
        let (before, began, mut count) = (self.cpu()?, Instant::now(), 0.0);
        while began.elapsed() < MIN_ROUND {
            let request = client.get(format!("{}{path}", self.url)).query(params).header("Cache-Control", "no-store");
            let response = request.send().await?.error_for_status()?;
            let is_complete = response.headers().get("X-Farview-Complete").is_none_or(|value| value == "true");
            let body = response.bytes().await?;
            anyhow::ensure!(is_complete && body.len() > 70, "{params:?}: {:.500}", String::from_utf8_lossy(&body));
            count += 1.0;
        }
        let (wall, after) = (began.elapsed().as_secs_f64(), self.cpu()?);
        Ok([after[0] - before[0], after[1] - before[1], wall].map(|total| total / count))
    }
}

/// Prints a row for each query and each way after the first, with the medians of the ratios to the first way.
async fn compare(
    args: &Args,
    ways: &[(&str, Way)],
    queries: &[(&str, &str, bool)],
    steps: TimeRange,
) -> anyhow::Result<()> {
    println!("CPU times in ms; ratios to: {}; medians of {} rounds", ways[0].0, args.rounds);
    println!(
        "{:32} {:24} {:>8} {:>8} {:>10} {:>9} {:>8}",
        "query", "way", "first", "CPU", "Prometheus", "CPU ratio", "duration"
    );
    let seconds = |t: i64| (t / 1_000).to_string();
    for &(name, text, is_range) in queries {
        let (path, mut params) = match is_range {
            true => (
                "/api/v1/query_range",
                vec![("start", seconds(steps.mint)), ("end", seconds(steps.maxt)), ("step", "60".into())],
            ),
            false => ("/api/v1/query", vec![("time", seconds(steps.maxt - 60_000))]),
        };
        params.push(("query", text.into()));
        let mut rounds = Vec::new();
        for _ in 0..=args.rounds {
            let mut round = Vec::new();
            for (_, way) in ways {
                round.push(way.measure(path, &params).await?);
            }
            rounds.push(round);
        }
        for (n, (way, _)) in ways.iter().enumerate().skip(1) {
            let of = |figure: &dyn Fn(&[f64; 3], &[f64; 3]) -> f64| {
                median(&mut rounds[1..].iter().map(|round| figure(&round[0], &round[n])).collect::<Vec<_>>())
            };
            let [first, all, prometheus] =
                [of(&|first, _| first[0]), of(&|_, own| own[0]), of(&|_, own| own[1])].map(|s| s * 1e3);
            let (ratio, duration) = (of(&|first, own| own[0] / first[0]), of(&|first, own| own[2] / first[2]));
            println!("{name:32} {way:24} {first:>8.1} {all:>8.1} {prometheus:>10.1} {ratio:>9.2} {duration:>8.2}");
        }
    }
    let (_, way) = &ways[1];
    let peaks = |pids: &[u32]| pids.iter().map(|pid| peak_rss(*pid).round()).collect::<Vec<_>>();
    println!("peak RSS MiB: Prometheus {:?}, sidecars and query {:?}", peaks(&way.prometheus), peaks(&way.farview));
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let (args, dir) = (Args::parse(), tempfile::tempdir()?);
    let (dir, now) = (dir.path(), farview_model::time::unix_millis(std::time::SystemTime::now()));
    let end = (now - HOUR) / (2 * HOUR) * (2 * HOUR);
    if args.pair {
        let (range, mut servers) = (TimeRange::new(end - 2 * HOUR, end - 1), Vec::new());
        for (seed, name) in [(1, "a"), (2, "b")] {
            servers.push(server(&args, dir, name, replica(args.pods, range, seed), (range, range.mint)).await?);
        }
        println!("{} series for each query, the last hour of two in memory, steps of 60 s", args.pods * 10);
        let ways = [
            ("one replica", Way::through(dir, "one", &servers[..1], "--query.pairs=true").await?),
            ("pair", Way::through(dir, "pair", &servers, "--query.pairs=true").await?),
            ("pair, --query.pairs=false", Way::through(dir, "plain", &servers, "--query.pairs=false").await?),
        ];
        return compare(&args, &ways, &PAIR_QUERIES, TimeRange::new(end - HOUR, end)).await;
    }
    let range = TimeRange::new(end - args.hours * HOUR, end - 1);
    let all = cluster(args.pods, range);
    println!("{} series, {} h of which {} h in memory, steps of 60 s", all.len(), args.hours, args.head_hours);
    let servers = [server(&args, dir, "a", all, (range, end - args.head_hours * HOUR)).await?];
    let prometheus = vec![servers[0].prometheus.pid().context("Prometheus is not running")?];
    let direct = Way { url: servers[0].prometheus.url(), prometheus, farview: Vec::new(), _query: None };
    let ways =
        [("Prometheus alone", direct), ("Farview", Way::through(dir, "query", &servers, "--query.pairs=true").await?)];
    compare(&args, &ways, &QUERIES, TimeRange::new(range.mint, end)).await
}
