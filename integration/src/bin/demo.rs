//! The demo: two clusters with three Prometheus servers, a third cluster that pushes, and a global view and rulers over them.
#![allow(clippy::print_stdout, reason = "the output is for users")]

use anyhow::{Context, bail, ensure};
use clap::Parser;
use farview_integration::alerts::{Inbox, start_alertmanager};
use farview_integration::process::Answer;
use farview_integration::{World, doctor, proof, services, world::Plan};
use farview_model::time::unix_millis;
use farview_testkit::poll;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};
use tokio::signal::unix::{SignalKind, signal};

/// Starts three clusters and shows the global view over them.
#[derive(Parser)]
struct Args {
    /// Check the results, also after failures, and exit.
    #[arg(long)]
    check: bool,
    /// Path of the farview binary.
    #[arg(long)]
    farview: Option<PathBuf>,
    /// HTTP address of the global query service.
    #[arg(long, default_value = "127.0.0.1:10912")]
    http: SocketAddr,
    /// Days of historical data to write into a bucket at the start; 0 for no bucket, no rulers and no cluster that pushes.
    #[arg(long, default_value_t = 90)]
    history_days: i64,
}

/// Maximum time to wait for an expected result.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The alert of the rulers.
const GLOBAL_ALERT: &str = "TargetDownInSeveralClusters";

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    let mut terminated = signal(SignalKind::terminate())?;
    // Dropping the future of `run` ends all processes that it has started.
    tokio::select! {
        result = run(args) => result,
        interrupted = tokio::signal::ctrl_c() => Ok(interrupted?),
        _ = terminated.recv() => Ok(()),
    }
}

/// Runs until the demo is interrupted, or until the check is done.
async fn run(args: Args) -> anyhow::Result<()> {
    let binary = match args.farview {
        Some(path) => path.canonicalize().with_context(|| format!("{}", path.display()))?,
        None => farview_integration::binary()?,
    };
    let dir = tempfile::Builder::new().prefix("farview-demo-").tempdir()?;
    let mut plan = Plan { has_receivers: true, ..Plan::demo(args.history_days) };
    if args.history_days > 0 {
        println!("writing {} days of history into a bucket on an S3-compatible server", args.history_days);
    }
    println!(
        "starting 3 Prometheus servers, 3 sidecars, an agent, 3 receivers, 3 queries, 3 rulers, an Alertmanager, 2 stores, a compactor and a DNS server; logs in {}",
        dir.path().display()
    );
    plan.global_http = args.http;
    if args.check {
        // A check must not depend on a fixed port being free. It waits until the stores have the results of the compactor.
        plan.global_http = SocketAddr::from(([127, 0, 0, 1], 0));
        plan.bucket_interval = Duration::from_secs(10);
    }
    // Debian's Alertmanager needs a mount namespace, which some containers forbid.
    let alertmanager =
        start_alertmanager(dir.path()).await.inspect_err(|error| println!("no Alertmanager: {error:#}")).ok();
    let inbox = Inbox::start(alertmanager.as_ref().map(|alertmanager| alertmanager.http)).await?;
    let rule_file = dir.path().join("global-rules.yaml");
    std::fs::write(&rule_file, services::GLOBAL_RULES)?;
    plan.ruler_args = Some(vec![
        format!("--rule-file={}", rule_file.display()),
        format!("--alertmanagers.url={}", inbox.url),
        "--resend-delay=5s".to_owned(),
    ]);
    let mut world = World::start(&binary, dir.path(), plan).await?;

    let clusters = cluster_count(&world);
    let query = "count by (cluster) (up)";
    println!("\nwaiting for a deduplicated answer over all clusters to: {query}");
    let counts = eventually(&world, query, |answer| answer.len() == clusters).await?;
    show(&counts);
    println!("without deduplication:");
    show(
        &eventually_with(&world, "count by (cluster, replica) (up)", &[("dedup", "false")], |answer| {
            answer.len() == clusters + 1
        })
        .await?,
    );
    if args.check {
        return check(&mut world, &inbox).await;
    }
    let url = world.global.url();
    let east = &world.clusters[0];
    println!("\nthe global query service listens at {url}. Try:");
    println!("  curl -s '{url}/api/v1/query?query=up'");
    println!("  curl -s '{url}/api/v1/stores'");
    println!("  {} doctor --url={url}", binary.display());
    println!("  curl -s '{url}/api/v1/query?query=up&completeness=true'");
    if let Some(archive) = &world.archive {
        let query = "query=sum+by+(service)+(rate(mesh_requests_total[1h]))";
        let (start, end) = (archive.archived.mint / 1_000 + 3_600, archive.recent.maxt / 1_000);
        println!("  curl -s '{url}/api/v1/query_range?{query}&start={start}&end={end}&step=1d'");
        println!("the blocks that the stores serve: {}", archive.stores[0].url());
        if let Some(compactor) = &archive.compactor {
            println!("all blocks in the bucket, and what the compactor does with them: {}", compactor.url());
        }
    }
    println!("kill one replica of the pair: the result stays the same, with a note about it:");
    println!("  kill -9 {}", east.prometheus[0].pid().unwrap_or_default());
    println!("kill the only replica of the other cluster: a warning names what is missing:");
    println!("  kill -9 {}", world.clusters[1].prometheus[0].pid().unwrap_or_default());
    if let Some(edge) = &world.edge {
        println!("the cluster edge pushes to {}. Kill a receiver: nothing is missing:", edge.receivers.write_url());
        println!("  kill -9 {}", edge.receivers.members[0].pid().unwrap_or_default());
    }
    if let Some(rulers) = &world.rulers {
        println!("the rulers evaluate {GLOBAL_ALERT} over both clusters: {url}/alerts");
        if let Some(alertmanager) = &alertmanager {
            println!("  curl -s '{}/api/v2/alerts'", alertmanager.url());
        }
        println!("kill any rulers but one: the alert goes on firing:");
        rulers.members.iter().for_each(|member| println!("  kill -9 {}", member.pid().unwrap_or_default()));
    }
    println!("\nPress Ctrl-C to stop.");
    std::future::pending().await
}

fn cluster_count(world: &World) -> usize {
    world.clusters.len() + usize::from(world.edge.is_some())
}

fn rows(answer: &Answer) -> Vec<String> {
    answer.vector().into_iter().map(|(labels, value)| format!("{labels} {value}")).collect()
}

fn show(rows: &[String]) {
    for row in rows {
        println!("  {row}");
    }
}

/// Repeats a query until the response is complete and has the wanted result.
async fn eventually(world: &World, query: &str, wanted: impl Fn(&[String]) -> bool) -> anyhow::Result<Vec<String>> {
    eventually_with(world, query, &[], wanted).await
}

async fn eventually_with(
    world: &World,
    query: &str,
    params: &[(&str, &str)],
    wanted: impl Fn(&[String]) -> bool,
) -> anyhow::Result<Vec<String>> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let answer = world.global.query(query, params).await?;
        let found = rows(&answer);
        if answer.is_complete() && wanted(&found) {
            return Ok(found);
        }
        if Instant::now() > deadline {
            bail!(
                "no expected response to {query} within {TIMEOUT:?}; the last one was {}\n{}",
                answer.json,
                world.global.log()
            );
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Kills one replica and then a whole cluster, and checks that responses stay correct and report what is missing.
async fn check(world: &mut World, inbox: &Inbox) -> anyhow::Result<()> {
    if world.archive.is_some() {
        let blocks = proof::wait_for_uploads(world).await?;
        println!("\nthe sidecars have uploaded {blocks} blocks");
        let began = Instant::now();
        let values = proof::history(world).await?;
        println!("{values} historical values are correct, queried in {:.1?}", began.elapsed());
        let [raw, five_minutes, one_hour] = proof::resolutions(world).await?;
        println!("they are also correct when downsampled: {raw} samples raw, {five_minutes} at 5m, {one_hour} at 1h");
    }
    println!(
        "farview doctor: {}",
        doctor::expect(world.binary(), &[&format!("--url={}", world.global.url())], &[]).await?.text.trim()
    );
    check_rulers(world, inbox).await?;
    check_receivers(world).await?;
    let clusters = cluster_count(world);
    let before = eventually(world, "sum by (cluster) (up)", |answer| answer.len() == clusters).await?;
    println!("\nkilling one Prometheus of the pair in east");
    world.clusters[0].prometheus[0].kill().await?;
    said(world, "east", |answer, text| {
        let rows = rows(answer);
        rows.iter().any(|row| row.contains("east"))
            && rows.iter().any(|row| row.contains("west"))
            && text.contains("replica")
    })
    .await?;
    println!("killing the only Prometheus in west");
    world.clusters[1].prometheus[0].kill().await?;
    said(world, "west", |answer, text| rows(answer).iter().any(|row| row.contains("east")) && text.contains("west"))
        .await?;
    let strict = world.global.query("sum by (cluster) (up)", &[("partial_response", "false")]).await?;
    if strict.status == 200 {
        bail!("a strict query succeeded while a cluster is missing: {}", strict.json);
    }
    println!("strict: {} {}", strict.status, strict.json["error"]);
    println!("starting both again");
    world.clusters[0].prometheus[0].restart().await?;
    world.clusters[1].prometheus[0].restart().await?;
    let after = eventually(world, "sum by (cluster) (up)", |answer| answer.len() == clusters).await?;
    println!("complete again: {} before, {} after", before.join(" "), after.join(" "));
    println!("demo: ok");
    Ok(())
}

/// Checks the recorded objectives, kills the ruler of the global alert, and checks that the alert goes on.
async fn check_rulers(world: &mut World, inbox: &Inbox) -> anyhow::Result<()> {
    let (Some(rulers), global) = (&mut world.rulers, &world.global) else { return Ok(()) };
    // The rulers read most of the range from downsampled data.
    let recorded = "max(timestamp(slo:period_error:ratio))";
    let time = global.until(recorded, &[], "recorded objectives", |answer| !answer.vector().is_empty()).await?;
    let query = "abs(slo:period_error:ratio / ignoring (ruler, sloth_window) avg_over_time(slo:sli_error:ratio_rate1h[90d]) - 1) < 1e-4";
    let all = 2 * farview_integration::history::SERVICES;
    let at = [("time", time.vector()[0].1.clone())];
    global.until(query, &[(at[0].0, &at[0].1)], "correct objectives", |answer| answer.vector().len() == all).await?;
    println!("the rulers record the error ratios of {all} objectives over 90 days");

    let received = async |count: usize| {
        let check = async || Some(inbox.named(GLOBAL_ALERT)).filter(|all| all.len() >= count).ok_or(String::new());
        poll("Alertmanager has accepted the global alert", check).await
    };
    rulers.settled().await?;
    let first = received(1).await?.remove(0);
    println!("Alertmanager has the global alert: {}", first.annotations["summary"]);
    let member = rulers.owner_of("global-alerts").await?;
    rulers.members[member].kill().await?;
    let all = received(inbox.named(GLOBAL_ALERT).len() + 2).await?;
    for pair in all.windows(2) {
        let is_continued =
            pair[1].is_firing() && pair[1].arrived < pair[0].ends_at && pair[1].starts_at == first.starts_at;
        ensure!(is_continued, "the alert was interrupted: {pair:#?}");
    }
    println!("without ruler {member}, another one sends the same alert, with no gap");
    rulers.members[member].restart()
}

/// Kills each receiver in turn, and checks that old samples stay visible and new ones arrive.
async fn check_receivers(world: &mut World) -> anyhow::Result<()> {
    let (Some(edge), global) = (&mut world.edge, &world.global) else { return Ok(()) };
    let (receivers, query) =
        (&mut edge.receivers, "sum(count_over_time(prometheus_target_interval_length_seconds{cluster='edge'}[1d]))");
    let count = |answer: &Answer| answer.vector().first().and_then(|(_, value)| value.parse().ok()).unwrap_or(0u64);
    // Waits for a scrape of the agent that starts after now, and returns the time until which all samples have therefore arrived.
    let catch_up = async || {
        let now = (unix_millis(SystemTime::now()) / 1000).to_string();
        let later = format!("timestamp(up{{cluster='edge', job='prometheus'}}) > {now} + 3");
        global
            .until(&later, &[], "new samples", |answer| answer.is_complete() && !answer.vector().is_empty())
            .await
            .map(|_| now)
    };
    global.until(query, &[], "pushed samples", |answer| count(answer) > 0).await?;
    for member in 0..receivers.members.len() {
        receivers.settled().await?;
        let time = catch_up().await?;
        let at_that_time =
            async || global.until(query, &[("time", &time)], "a complete answer", Answer::is_complete).await;
        let before = count(&at_that_time().await?);
        receivers.members[member].kill().await?;
        // The other owners must answer at once, and not only when they have taken over the slots.
        let first = global.query(query, &[("time", &time), ("partial_response", "false")]).await?;
        ensure!(first.is_complete() && count(&first) == before, "without receiver {member}: {}", first.json);
        catch_up().await?;
        let after = count(&at_that_time().await?);
        ensure!(after == before, "without receiver {member}, {query} is {after} instead of {before}");
        println!("without receiver {member}, the cluster edge has the same old samples, and gets new ones");
        receivers.members[member].restart()?;
    }
    Ok(())
}

/// Waits until the response reports that data of `cluster` are missing, and `wanted` accepts it. Fails at once if the cluster is missing
/// from a response without any message.
async fn said(world: &World, cluster: &str, wanted: impl Fn(&Answer, &str) -> bool) -> anyhow::Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let answer = world.global.query("sum by (cluster) (up)", &[]).await?;
        let texts = [answer.warnings(), answer.infos()].concat();
        let present = rows(&answer).iter().any(|row| row.contains(cluster));
        if !present && answer.is_complete() && texts.is_empty() {
            bail!("the response silently lacks {cluster}: {}", answer.json);
        }
        let text = texts.join("\n");
        if !answer.is_complete() && wanted(&answer, &text) {
            show(&rows(&answer));
            println!("  warning: {}", texts.first().cloned().unwrap_or_default());
            return Ok(());
        }
        if Instant::now() > deadline {
            bail!("no message about {cluster} within {TIMEOUT:?}; the last response was {}", answer.json);
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
