//! The demo: the reference installation with a small mesh.
#![allow(clippy::print_stdout, reason = "the output is for users")]

use anyhow::Context;
use clap::Parser;
use farview_integration::installation::{Installation, check};
use farview_testkit::ports;
use farview_workload::{DAY, REQUESTS};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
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
    /// Days of historical data to write into the buckets at the start.
    #[arg(long, default_value_t = 90)]
    history_days: u32,
}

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
    println!(
        "writing {} days of a service mesh's history, and starting the manifests as processes:",
        args.history_days
    );
    println!("  east, west: a pair of Prometheus servers with sidecars");
    println!("  edge: three receivers, to which two tenants push");
    println!("  global: two rulers and an Alertmanager");
    println!("each also has a bucket, stores, compactors and query services; logs in {}", dir.path().display());
    // A check must not depend on a fixed port being free.
    let http = if args.check { ports::free()? } else { args.http };
    let mut installation = Installation::start(&binary, dir.path(), args.history_days, http).await?;
    if let Err(error) = &installation.alertmanager {
        println!("no Alertmanager: {error:#}");
    }
    println!("\nwaiting for a deduplicated answer over all clusters to: {}", check::PODS);
    check::show(&check::all_clusters(&installation).await?);
    if args.check {
        check::run(&mut installation).await?;
        println!("demo: ok");
        return Ok(());
    }
    suggest(&installation, &binary);
    println!("\nPress Ctrl-C to stop.");
    std::future::pending().await
}

/// Prints commands for the user to try.
fn suggest(installation: &Installation, binary: &Path) {
    let Installation { clusters, url, write_url, history, alertmanager, .. } = installation;
    let kill = |overlay: &str, container: &str, count: usize| {
        let pids = clusters.containers(overlay, container).take(count).filter_map(|process| process.pid());
        println!("  kill -9{}", pids.map(|pid| format!(" {pid}")).collect::<String>());
    };
    println!("\nthe global query service listens at {url}. Try:");
    println!("  curl -s '{url}/api/v1/query?query=up&completeness=true'");
    println!("  curl -s '{url}/api/v1/stores'");
    let query = format!("query=sum+by+(destination_service_name)+(rate({REQUESTS}\\[1h\\]))");
    let start = (history.mint + DAY).min(history.maxt) / 1_000;
    let end = history.maxt / 1_000;
    println!("  curl -s '{url}/api/v1/query_range?{query}&start={start}&end={end}&step=1d'");
    println!("  {} doctor --url={url}", binary.display());
    for (container, page) in
        [("store", "the blocks that a store serves"), ("compact", "all blocks, and what the compactors do with them")]
    {
        clusters.containers("east", container).take(1).for_each(|process| println!("{page}: {}", process.url()));
    }
    println!("kill one Prometheus of the pair in east: the result stays the same, with an info about it:");
    kill("east", "prometheus", 1);
    println!("kill both in west: a warning names what is missing:");
    kill("west", "prometheus", 2);
    println!("the cluster edge pushes to {write_url}. Kill a receiver: nothing is missing:");
    kill("edge", "receive", 1);
    println!("the rulers evaluate alerts over all clusters: {url}/alerts");
    if let Ok(alertmanager) = alertmanager {
        println!("  curl -s '{}/api/v2/alerts'", alertmanager.url());
    }
    println!("kill a ruler: the alerts go on firing:");
    kill("global", "rule", 1);
}
