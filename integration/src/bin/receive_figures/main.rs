//! Measures receivers beside VictoriaMetrics and Prometheus.
#![allow(clippy::print_stdout, reason = "the output is the result")]

mod load;
mod subject;

use anyhow::{Context, ensure};
use clap::Parser;
use farview_integration::measure::{peak_rss, reset_peak_memory};
use farview_integration::process::http;
use farview_model::time::unix_millis;
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use load::{INTERVAL, Load, TARGET_SERIES, scramble};
use std::time::{Duration, SystemTime};
use subject::{Kind, Server, Subject};
use tokio::time::{Instant, sleep, sleep_until};

/// Number of scrapes that count as the start, in which all series are new.
const FIRST_SCRAPES: usize = 3;
/// Number of requests at a time with `--fast`.
const CONCURRENT_REQUESTS: usize = 16;

/// Sends requests of 2,000 samples, one for each target every 15 s.
#[derive(Parser)]
struct Args {
    /// Number of series, a multiple of 2,000.
    #[arg(long, default_value_t = 100_000)]
    series: usize,
    /// Duration, after the first 45 s.
    #[arg(long, default_value_t = 2)]
    minutes: usize,
    /// Send the samples of that time as fast as possible, to one server after the other.
    #[arg(long)]
    fast: bool,
    /// The servers. Without --fast, they run at the same time.
    #[arg(long, value_delimiter = ',', default_values = ["folder", "s3", "victoria", "prometheus"])]
    servers: Vec<Kind>,
}

impl Args {
    fn scrapes(&self) -> usize {
        FIRST_SCRAPES + self.minutes * 4
    }

    fn targets(&self) -> usize {
        self.series / TARGET_SERIES
    }
}

fn now() -> i64 {
    unix_millis(SystemTime::now())
}

fn millis(duration: i64) -> Duration {
    Duration::from_millis(duration.unsigned_abs())
}

/// Returns the median, the 99th percentile and the maximum, in ms.
fn quantiles(mut times: Vec<Duration>) -> String {
    times.sort();
    let at = |percent: usize| times[(times.len() - 1) * percent / 100].as_secs_f64() * 1e3;
    format!("half {:.1} ms, 99 % {:.0} ms, all {:.0} ms", at(50), at(99), at(100))
}

/// Sends these scrapes of all targets, and returns the time until each response. `start` is the time of the first scrape, in ms.
async fn send(
    args: &Args,
    subject: &Subject,
    start: i64,
    scrapes: std::ops::Range<usize>,
) -> anyhow::Result<Vec<Duration>> {
    let load = &Load::new();
    let one = |scrape: usize, target: usize| async move {
        // As in Prometheus, each target has a random offset. It differs between the servers, so that they do not always compete.
        let offset = scramble((target * 4 + subject.kind as usize) as u64) % INTERVAL as u64;
        let time = start + scrape as i64 * INTERVAL + offset as i64;
        if !args.fast {
            sleep(millis((time - now()).max(0))).await;
        }
        let (body, sent) = (load.request(target, TARGET_SERIES, scrape, time)?, Instant::now());
        subject.send(target, body).await.map(|()| sent.elapsed())
    };
    let mut times = Vec::new();
    for scrape in scrapes {
        let requests = stream::iter(0..args.targets()).map(|target| one(scrape, target));
        let at_a_time = if args.fast { CONCURRENT_REQUESTS } else { args.targets() };
        times.extend(requests.buffer_unordered(at_a_time).try_collect::<Vec<_>>().await?);
    }
    Ok(times)
}

/// Measures a server under the load.
async fn receive(args: &Args, subject: &Subject) -> anyhow::Result<()> {
    let (began, idle, before) = (Instant::now(), subject.memory().0, subject.cpu()?);
    let start = now() - if args.fast { args.scrapes() as i64 * INTERVAL } else { 0 };
    let cpu_after = async |scrapes: usize| {
        sleep_until(if args.fast {
            Instant::now() + Duration::from_secs(3)
        } else {
            began + millis(scrapes as i64 * INTERVAL)
        })
        .await;
        subject.cpu()
    };
    send(args, subject, start, 0..FIRST_SCRAPES).await?;
    let (first, new) = (cpu_after(FIRST_SCRAPES).await?, subject.memory().0);
    let times = send(args, subject, start, FIRST_SCRAPES..args.scrapes()).await?;
    let (cpu, millions) = (cpu_after(args.scrapes()).await? - first, (times.len() * TARGET_SERIES) as f64 / 1e6);
    let (memory, peak) = subject.memory();
    let each = |memory: f64| (memory - idle) * 1024.0 / (args.series * subject.copies()) as f64;
    let mut bytes = 0.0;
    for member in subject.members() {
        bytes += member.metric("farview_journal_segment_bytes_total", "").await?;
    }
    println!("{:?}", subject.kind);
    println!(
        "  CPU: {:.2} s in the first 45 s; then {cpu:.1} s, {:.2} s for a million samples",
        first - before,
        cpu / millions
    );
    println!("  memory: {idle:.0} MiB idle, {memory:.0} MiB at the end, peak {peak:.0} MiB");
    println!("  for each series and copy: {:.2} KiB after 45 s, {:.2} KiB at the end", each(new), each(memory));
    println!("  acknowledgement: {}; {:.0?} in all", quantiles(times), began.elapsed());
    if bytes > 0.0 {
        println!("  segments: {:.1} bytes for each sample", bytes / (args.series * args.scrapes()) as f64);
    }
    if let Server::S3(_, s3, _) = &subject.server {
        println!("  requests to S3: {:?}", s3.methods());
    }
    Ok(())
}

/// Measures the time from an acknowledgement until a query service has the sample.
async fn visibility(args: &Args, subject: &Subject) -> anyhow::Result<()> {
    let (query, load, mut delays) = (subject.query().await?, Load::new(), Vec::new());
    let expr = "count_over_time(service_operation_0_total{instance='10.1.4000.0:8080'}[1h])";
    for number in 1..=if args.fast { 1 } else { 20 } {
        subject.send(number, load.request(1_000_000, 1, number, now() - 1)?).await?;
        let acknowledged = Instant::now();
        while query.query(expr, &[]).await?.vector().first().is_none_or(|(_, count)| *count != number.to_string()) {
            ensure!(acknowledged.elapsed() < Duration::from_secs(60), "a sample is not in the answers");
            sleep(Duration::from_millis(20)).await;
        }
        delays.push(acknowledged.elapsed());
        sleep(Duration::from_millis(scramble(number as u64) % 1000)).await;
    }
    println!("{:?}: in the answers after {}", subject.kind, quantiles(delays));
    Ok(())
}

/// Kills all members, and measures the time until they have all series again. Then it measures the writing of the blocks.
async fn restart(args: &Args, subject: &mut Subject) -> anyhow::Result<()> {
    let (before, began) = (subject.memory(), Instant::now());
    let members = match &mut subject.server {
        Server::Folder(member) => std::slice::from_mut(member),
        Server::S3(receivers, ..) => &mut receivers.members[..],
        _ => return Ok(()),
    };
    try_join_all(members.iter_mut().map(|member| member.kill())).await?;
    members.iter_mut().try_for_each(|member| member.restart())?;
    let mut slots = 0.0;
    while slots < 128.0 * subject.copies() as f64 {
        ensure!(began.elapsed() < Duration::from_mins(10), "the members do not load their series");
        sleep(Duration::from_millis(200)).await;
        slots = 0.0;
        for member in subject.members() {
            slots += member.metric("farview_journal_slots", "").await.unwrap_or(0.0);
        }
    }
    let (took, cpu, after) = (began.elapsed(), subject.cpu()?, subject.memory());
    println!(
        "{:?}: restart in {took:.1?} with {cpu:.1} s of CPU; {:.0} MiB (peak {:.0}) instead of {:.0} MiB (peak {:.0})",
        subject.kind, after.0, after.1, before.0, before.1
    );
    let (query, expected) = (subject.query().await?, (20 * args.targets() * args.scrapes()).to_string());
    let expr = "sum(count_over_time(service_operation_7_total[1d]))";
    query.until(expr, &[], "all samples", |answer| answer.vector().iter().any(|(_, count)| *count == expected)).await?;

    subject.pids().into_iter().try_for_each(reset_peak_memory)?;
    let (began, cpu, url) = (Instant::now(), subject.cpu()?, subject.members().first().context("no member")?.url());
    http().post(format!("{url}/-/flush")).send().await?.error_for_status()?;
    let (cpu, peak): (_, f64) = (subject.cpu()? - cpu, subject.pids().into_iter().map(peak_rss).sum());
    println!("{:?}: blocks in {:.1?} with {cpu:.1} s of CPU; peak {peak:.0} MiB", subject.kind, began.elapsed());
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    ensure!(
        args.targets() > 0 && args.minutes > 0,
        "--series must be at least {TARGET_SERIES}, and --minutes at least 1"
    );
    for kinds in args.servers.chunks(if args.fast { 1 } else { args.servers.len() }) {
        let mut subjects = try_join_all(kinds.iter().map(|kind| Subject::start(*kind))).await?;
        try_join_all(subjects.iter().map(|subject| receive(&args, subject))).await?;
        subjects.retain(|subject| !subject.members().is_empty());
        try_join_all(subjects.iter().map(|subject| visibility(&args, subject))).await?;
        for mut subject in subjects {
            restart(&args, &mut subject).await?;
        }
    }
    Ok(())
}
