//! Benchmarks the ruler against Prometheus 3 with the same rules and samples: CPU time, memory, and the delay of alerts.
//! `docs/performance.md` describes how to run it.
#![allow(clippy::print_stdout, reason = "the output is a table")]

use anyhow::{Context, ensure};
use clap::Parser;
use farview_integration::alerts::Inbox;
use farview_integration::measure::{cpu, peak_rss, rss};
use farview_integration::process::{Answer, http};
use farview_integration::{Farview, binary, remote_write};
use farview_model::time::unix_millis;
use farview_model::{Labels, Series};
use farview_testkit::ports::free;
use farview_testkit::prometheus::{Prometheus, Version};
use serde_json::json;
use std::path::Path;
use std::time::{Duration, SystemTime};

/// Evaluates the same recording rules with Prometheus and with a ruler, a query service and a receiver.
#[derive(Parser)]
struct Args {
    /// Number of services. Each has 100 series and a group of 10 rules.
    #[arg(long, default_value_t = 1_000)]
    services: usize,
    /// Interval of the groups in seconds. The CPU time is given for one evaluation of all rules.
    #[arg(long, default_value_t = 20)]
    interval: i64,
    /// Number of measured intervals, after one for warm-up.
    #[arg(long, default_value_t = 2)]
    rounds: i64,
    /// Keep the samples in a Prometheus server with a sidecar instead of a receiver.
    #[arg(long)]
    sidecar: bool,
    /// Let each rule send its own query.
    #[arg(long)]
    no_sharing: bool,
}

const SCRAPE: i64 = 15_000;

const RULES: [(&str, &str); 10] = [
    ("requests", "sum(rate(requests_total{SERVICE}[5m]))"),
    ("errors", "sum(rate(requests_total{SERVICE, code=~'5..'}[5m]))"),
    ("ratio", "sum(rate(requests_total{SERVICE, code=~'5..'}[5m])) / sum(rate(requests_total{SERVICE}[5m]))"),
    ("by_code", "sum by (code) (rate(requests_total{SERVICE}[5m]))"),
    ("busiest", "max(sum by (pod) (rate(requests_total{SERVICE}[5m])))"),
    ("p50", "histogram_quantile(0.5, sum by (le) (rate(duration_seconds_bucket{SERVICE}[5m])))"),
    ("p90", "histogram_quantile(0.9, sum by (le) (rate(duration_seconds_bucket{SERVICE}[5m])))"),
    ("p99", "histogram_quantile(0.99, sum by (le) (rate(duration_seconds_bucket{SERVICE}[5m])))"),
    ("memory", "sum(memory_bytes{SERVICE})"),
    ("memory_peak", "max(max_over_time(memory_bytes{SERVICE}[5m]))"),
];

fn now() -> i64 {
    unix_millis(SystemTime::now())
}

fn write_rules(args: &Args, path: &Path) -> anyhow::Result<()> {
    let group = |n: usize| {
        let rule = |(name, expr): (&str, &str)| {
            let expr = expr.replace("SERVICE", &format!("service='service-{n}'"));
            json!({"record": format!("service:{name}"), "expr": expr, "labels": {"service": format!("service-{n}")}})
        };
        json!({"name": format!("service-{n}"), "rules": RULES.map(rule)})
    };
    let alerts = json!({"name": "alerts", "rules": [{"alert": "Triggered", "expr": "trigger"}]});
    let groups: Vec<_> = (0..args.services).map(group).chain([alerts]).collect();
    Ok(std::fs::write(path, serde_json::to_string_pretty(&json!({"groups": groups}))?)?)
}

/// Sends the samples from 5 minutes ago to the end of the measurement.
async fn load(args: &Args, url: &str) -> anyhow::Result<()> {
    let first = now() / SCRAPE * SCRAPE - 20 * SCRAPE;
    let timestamps: Vec<i64> =
        (first..now() + (args.rounds + 2) * args.interval * 1_000 + 60_000).step_by(SCRAPE as usize).collect();
    let codes = ["200", "404", "500", "503"].map(|code| ("requests_total", "code", code));
    let buckets = ["0.01", "0.1", "1", "10", "+Inf"].map(|le| ("duration_seconds_bucket", "le", le));
    let kinds: Vec<_> = codes.into_iter().chain(buckets).chain([("memory_bytes", "area", "heap")]).collect();
    for services in Vec::from_iter(0..args.services).chunks(10) {
        let mut series = Vec::new();
        for (n, pod) in services.iter().flat_map(|n| (0..10).map(move |pod| (n, pod))) {
            let (service, pod_name) = (format!("service-{n}"), format!("service-{n}-{pod}"));
            for (kind, (metric, name, value)) in kinds.iter().enumerate() {
                let speed = ((kind + 1) * (1 + (n + pod) % 7)) as i64;
                let value_at = |t: &i64| if kind == 9 { speed << 20 } else { (t - first) / 1_000 * speed } as f64;
                series.push(Series {
                    labels: Labels::from_pairs([
                        ("__name__", *metric),
                        ("service", &service),
                        ("pod", &pod_name),
                        (name, value),
                    ]),
                    values: timestamps.iter().map(value_at).collect(),
                    timestamps: timestamps.clone(),
                    histograms: Vec::new(),
                });
            }
        }
        remote_write::send(url, &series).await?;
    }
    Ok(())
}

async fn evaluations(url: &str) -> anyhow::Result<f64> {
    let text = http().get(format!("{url}/metrics")).send().await?.text().await?;
    let lines = text.lines().filter(|line| line.starts_with("prometheus_rule_evaluations_total"));
    Ok(lines.filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok()).sum())
}

/// Returns the CPU time of each process for one evaluation of all rules. Meanwhile, each second has a sample that triggers an alert.
async fn measure(args: &Args, url: &str, write_url: &str, pids: &[u32]) -> anyhow::Result<Vec<f64>> {
    let (interval, rules) = (args.interval * 1_000, (args.services * RULES.len() + 1) as f64);
    // The ruler evaluates at the start of each interval. Its first evaluation is not measured.
    let start = ((now() + 1_000) / interval + 2) * interval - 1_000;
    tokio::time::sleep(Duration::from_millis((start - now()) as u64)).await;
    let times = || pids.iter().map(|pid| cpu(*pid)).collect::<anyhow::Result<Vec<f64>>>();
    let (counted, before) = (evaluations(url).await?, times()?);
    while now() < start + args.rounds * interval {
        let labels = Labels::from_pairs([("__name__", "trigger"), ("sent", &now().to_string())]);
        let trigger = Series { labels, timestamps: vec![now()], values: vec![1.0], histograms: Vec::new() };
        remote_write::send(write_url, &[trigger]).await?;
        tokio::time::sleep(Duration::from_millis((start + args.rounds * interval - now()).clamp(0, 900) as u64)).await;
    }
    let after = times()?;
    let rounds = (evaluations(url).await? - counted) / rules;
    ensure!(rounds > 0.5, "only {rounds} evaluations of all rules; set a longer --interval");
    Ok(after.iter().zip(before).map(|(after, before)| (after - before) / rounds).collect())
}

/// Returns the sum of each recorded metric, with 9 digits.
async fn totals(url: &str) -> anyhow::Result<Vec<String>> {
    let mut totals = Vec::new();
    for (name, _) in RULES {
        let answer = Answer::get(url, "/api/v1/query", &[("query", &format!("sum(service:{name})"))]).await?;
        let value: f64 = answer.vector().first().with_context(|| format!("{name} is not recorded"))?.1.parse()?;
        totals.push(format!("{name} {value:.8e}"));
    }
    Ok(totals)
}

async fn prometheus(args: &Args, config: &serde_json::Value) -> anyhow::Result<(Prometheus, String)> {
    let builder = Prometheus::builder().version(Version::Three).arg("--web.enable-remote-write-receiver");
    let prometheus = builder.config(&config.to_string()).start().await?;
    let url = format!("{}/api/v1/write", prometheus.url());
    load(args, &url).await?;
    Ok((prometheus, url))
}

async fn start(dir: &Path, service: &str, args: &[String]) -> anyhow::Result<Farview> {
    let mut farview = Farview::start(&binary()?, dir, service, service, (free()?, free()?), args)?;
    farview.ready().await?;
    Ok(farview)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let (args, dir) = (Args::parse(), tempfile::tempdir()?);
    let (dir, interval) = (dir.path(), format!("{}s", args.interval));
    let rule_file = dir.join("rules.yaml");
    write_rules(&args, &rule_file)?;
    println!("{} rules over {} series", args.services * RULES.len(), args.services * 100);

    let (reference, url) =
        prometheus(&args, &json!({"global": {"evaluation_interval": interval}, "rule_files": [rule_file]})).await?;
    let alone = measure(&args, &reference.url(), &url, &Vec::from_iter(reference.pid())).await?[0];
    let expected = totals(&reference.url()).await?;
    println!("Prometheus: {alone:.2} s of CPU time for each evaluation of all rules");
    drop(reference);

    let (source, server, write_url) = if args.sidecar {
        let (server, url) = prometheus(&args, &json!({"global": {"external_labels": {"cluster": "a"}}})).await?;
        (start(dir, "sidecar", &[format!("--prometheus.url={}", server.url())]).await?, Some(server), url)
    } else {
        let address = free()?;
        let flags = [format!("--remote-write.address={address}"), format!("--tsdb.path={}/receive", dir.display())];
        let (receiver, url) = (start(dir, "receive", &flags).await?, format!("http://{address}/api/v1/receive"));
        load(&args, &url).await?;
        (receiver, None, url)
    };
    let (inbox, addresses) = (Inbox::start(None).await?, (free()?, free()?));
    let flags = [
        format!("--rule-file={}", rule_file.display()),
        format!("--eval-interval={interval}"),
        format!("--query={}", addresses.0),
        format!("--alertmanagers.url={}", inbox.url),
        format!("--data-dir={}/rule", dir.display()),
        format!("--farview.rule-sharing={}", !args.no_sharing),
        "--label=ruler=\"global\"".to_owned(),
    ];
    let ruler = start(dir, "rule", &flags).await?;
    let endpoints = [source.grpc, ruler.grpc].map(|address| format!("--endpoint={address}"));
    let mut query = Farview::start(&binary()?, dir, "query", "query", addresses, &endpoints)?;
    query.ready().await?;
    let pids = [ruler.pid(), query.pid(), source.pid(), server.as_ref().and_then(Prometheus::pid)];
    let times = measure(&args, &ruler.url(), &write_url, &pids.into_iter().flatten().collect::<Vec<_>>()).await?;
    let found = totals(&query.url()).await?;
    ensure!(found == expected, "the results differ: {found:?}, expected {expected:?}\n{}", ruler.log());

    let (total, names) = (times.iter().sum::<f64>(), ["ruler", "query", source.name(), "Prometheus"]);
    let parts: Vec<String> = names.iter().zip(&times).map(|(name, time)| format!("{name} {time:.2} s")).collect();
    println!("Farview: {total:.2} s ({}), {:.2} of Prometheus, with the same results", parts.join(", "), total / alone);
    let (pid, series) =
        (pids[0].unwrap_or_default(), ruler.metric("farview_journal_memory_bytes", "").await? / 1_048_576.0);
    println!(
        "memory of the ruler without {series:.0} MiB of series: {:.0} MiB, at most {:.0} MiB",
        rss(pid) - series,
        peak_rss(pid) - series
    );
    let mut delays = std::collections::BTreeMap::new();
    for alert in inbox.named("Triggered") {
        let sent: i64 = alert.labels["sent"].as_str().unwrap_or_default().parse()?;
        delays.entry(sent).or_insert(alert.arrived - sent);
    }
    let longest = *delays.values().max().context("no alert has arrived")? as f64 / 1_000.0;
    println!(
        "longest time from a sample to its alert, of {}: {longest:.1} s, with an interval of {interval}",
        delays.len()
    );
    Ok(())
}
