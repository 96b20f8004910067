//! Measures Farview beside its peers on the reference workload, and prints the tables of `docs/reference/performance.md`.
//!
//! `./justw bench` runs this program in the root of the repository. Each table has a file in `tables`.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "the output is the result")]

mod answers;
mod builds;
mod data;
mod grafana;
mod limit;
mod machine;
mod manual;
mod questions;
mod recorded;
mod rounds;
mod rule_files;
mod servers;
mod size;
mod subject;
mod table;
mod tables;
mod usage;

use anyhow::ensure;
use builds::Build;
use clap::Parser;
use machine::Load;
use size::Size;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;
use tables::Name;

/// Folder for the builds of other commits, and for the data of a run.
const FOLDER: &str = "target/bench";

/// Measures Farview beside Prometheus and VictoriaMetrics, and prints the tables of docs/reference/performance.md.
#[derive(Parser)]
#[command(bin_name = "./justw bench")]
struct Args {
    /// The tables to measure. By default, all.
    names: Vec<Name>,
    /// Replace the tables in docs/reference/performance.md.
    #[arg(long, conflicts_with_all = ["small", "against", "dashboards"])]
    write: bool,
    /// Also measure this commit. Its build stays in target/bench/HASH, where HASH has the first 7 digits.
    #[arg(long, value_name = "COMMIT")]
    against: Option<String>,
    /// Measure this binary instead of building one with the profile `dist`.
    #[arg(long, value_name = "PATH")]
    farview: Option<PathBuf>,
    /// Also measure this binary of Thanos, except in the tables `receiver` and `rules`.
    #[arg(long, value_name = "PATH", env = "FARVIEW_THANOS")]
    thanos: Option<PathBuf>,
    /// Use the Grafana dashboards FOLDER/*.json and the rule files in FOLDER/rules instead of those in kustomize/components.
    #[arg(long, value_name = "FOLDER")]
    dashboards: Option<PathBuf>,
    /// Measure everything this many times. By default, short measurements are made three times, and long ones once.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: Option<u16>,
    /// Use tiny data, to check that the benchmarks work.
    #[arg(long, conflicts_with = "long")]
    small: bool,
    /// Use 43 days of a larger mesh instead of two weeks, and send receivers 30 minutes of samples.
    #[arg(long)]
    long: bool,
    /// Number of active series in the table `size`.
    #[arg(long, value_name = "N", default_value_t = 1_000_000)]
    series: usize,
    /// Replace the pods this many times a day in the tables `compactor` and `weeks`.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=100), conflicts_with = "write")]
    releases: u16,
    /// The binary of Prometheus 3.
    #[arg(
        long,
        value_name = "PATH",
        env = "FARVIEW_PROMETHEUS3",
        default_value = ".tools/prometheus3/usr/bin/prometheus"
    )]
    prometheus: PathBuf,
    /// The binary of VictoriaMetrics.
    #[arg(
        long,
        value_name = "PATH",
        env = "FARVIEW_VICTORIAMETRICS",
        default_value = ".tools/victoriametrics/usr/bin/victoria-metrics"
    )]
    victoriametrics: PathBuf,
}

/// The settings that all benchmarks of a run share.
struct Run {
    args: Args,
    size: Size,
    /// The build that is measured, followed by those of `--against` and `--thanos`.
    builds: Vec<Build>,
    /// Folder for data that several benchmarks use.
    shared: PathBuf,
}

/// Runs one benchmark, and prints its table.
async fn measure(run: &Run, name: Name, commit: &str) -> anyhow::Result<()> {
    let dir = tempfile::tempdir_in(&run.shared)?;
    let load = Load::start()?;
    let table = name.measure(run, dir.path()).await?;
    let busy = load
        .foreign_share()?
        .map(|share| format!(" **The machine was busy: other work took {:.0} % of its CPU time.**", 100.0 * share));
    let text = format!("{table} {commit}.{}", busy.unwrap_or_default());
    println!("## {name}\n\n{text}\n");
    if run.args.write { manual::replace(&name.to_string(), &text) } else { Ok(()) }
}

async fn run(args: Args) -> anyhow::Result<()> {
    ensure!(Path::new(manual::PATH).is_file(), "{} is missing: run `./justw bench` in the repository", manual::PATH);
    let machine = machine::describe(&args)?;
    let builds = builds::all(&args)?;
    let commit = builds::describe(&args);
    std::fs::create_dir_all(FOLDER)?;
    let shared = tempfile::Builder::new().prefix("data-").tempdir_in(std::path::absolute(FOLDER)?)?;
    let run = Run { size: Size::of(&args), args, builds, shared: shared.path().to_owned() };
    println!("{machine}\n");
    if run.args.write {
        manual::replace("machine", &machine)?;
    }
    let mut failed = Vec::new();
    for name in Name::selected(&run.args.names) {
        let began = Instant::now();
        eprintln!("measuring {name}");
        if let Err(error) = measure(&run, name, &commit).await {
            eprintln!("{name} failed: {error:#}");
            failed.push(name.to_string());
        }
        usage::children_ended().await;
        eprintln!("{name} took {} s", began.elapsed().as_secs());
    }
    ensure!(failed.is_empty(), "these benchmarks failed: {}", failed.join(", "));
    Ok(())
}

#[tokio::main]
async fn main() -> ExitCode {
    // An interrupted run is dropped, which ends its processes and deletes its data.
    let result = tokio::select! {
        biased;
        _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
        result = run(Args::parse()) => result,
    };
    result.map_or_else(
        |error| {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}
