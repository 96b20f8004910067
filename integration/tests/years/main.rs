//! Operates whole installations for months or years in a simulated clock, and compares their answers with the scraped samples after each step.
//!
//! Stores, receivers and query services are started from their flags, and call each other over a [`network`] in memory. Shippers and
//! compactors are those of the product too, and the blocks are real. Prometheus, the bucket and a part of the [`sidecar`] are models. A seed
//! chooses the settings and the [`events`]. The [`rulers`] and the [`commands`] for buckets have installations of their own.
//!
//! | variable | meaning |
//! |---|---|
//! | `FARVIEW_YEARS_RUNS` | number of installations |
//! | `FARVIEW_YEARS_SEED` | seed of the first one |
//! | `FARVIEW_YEARS_DAYS` | simulated time of each. The rulers run for three intervals for each day, and two commands run for each |

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a failed step fails the test, and long runs show their progress"
)]

mod agent;
mod bucket;
mod check;
mod clock;
mod commands;
mod compactors;
mod deletions;
mod events;
mod network;
mod notices;
mod query;
mod recent_faults;
mod rollups;
mod rule_model;
mod rulers;
mod samples;
mod sender;
mod server;
mod service;
mod services;
mod sidecar;
mod site;
mod threads;
mod tsdb;
mod world;

use std::time::Instant;
use tempfile::TempDir;
use world::World;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;

/// Creates a folder, in memory if possible: each of thousands of small blocks is synced.
fn temporary_folder() -> TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

fn setting(name: &str, default: u64) -> u64 {
    let name = format!("FARVIEW_YEARS_{name}");
    std::env::var(&name).map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{name} must be a number")))
}

/// Operates an installation, and returns whether all of its answers were right.
async fn operate(seed: u64, days: u64) -> bool {
    let start = Instant::now();
    let mut world = World::new(seed, days as i64 * DAY).await;
    let result = world.run().await;
    match &result {
        Ok(()) => println!("seed {seed}: {days} days in {:.0?}, {}", start.elapsed(), world.summary()),
        Err(error) => println!("{}seed {seed} failed: {error:#}", world.report().await),
    }
    result.is_ok()
}

/// Operates the rulers, and returns whether all of their alerts and results were right.
async fn operate_rulers(seed: u64, days: u64) -> bool {
    let start = Instant::now();
    let rounds = 3 * days as i64;
    let mut rulers = rulers::Rulers::new(seed, rounds).await;
    let result = rulers.run(rounds).await;
    match &result {
        Ok(()) => println!(
            "seed {seed}: {rounds} intervals of the rulers in {:.0?}, {} events",
            start.elapsed(),
            rulers.log.len()
        ),
        Err(error) => println!("{}\nseed {seed} failed: {error:#}", rulers.report().await),
    }
    result.is_ok()
}

/// Runs commands, and returns whether none has lost or hidden a sample.
async fn run_commands(seed: u64, days: u64) -> bool {
    let start = Instant::now();
    let mut operator = commands::Operator::new(seed).await;
    let result = operator.run(2 * days).await;
    match &result {
        Ok(()) => println!("seed {seed}: {} commands in {:.0?}, {:?}", 2 * days, start.elapsed(), operator.tally),
        Err(error) => println!("{}\nseed {seed} failed: {error:#}", operator.report().await),
    }
    result.is_ok() && operator.tally.contains_key("complete answers")
}

#[test]
fn no_command_loses_or_hides_a_sample() {
    each_seed(20, run_commands);
}

/// These seeds have late sources across two roll-ups, in a leaf, and beside a restored block.
#[test]
fn imports_are_never_hidden() {
    run_seeds([170, 186, 420], 14, run_commands);
}

#[test]
fn every_sample_is_answered_once_or_named_as_missing() {
    each_seed(1, operate);
}

#[test]
fn rules_have_the_results_of_the_complete_data() {
    each_seed(1, operate_rulers);
}

fn each_seed(runs: u64, operate: impl AsyncFn(u64, u64) -> bool) {
    let first = setting("SEED", 6);
    run_seeds(first..first + setting("RUNS", runs), setting("DAYS", 14), operate);
}

fn run_seeds(seeds: impl IntoIterator<Item = u64>, days: u64, operate: impl AsyncFn(u64, u64) -> bool) {
    // A process has one simulated machine.
    static MACHINE: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    let _machine = MACHINE.lock();
    // The end of its runtime ends all tasks of an installation.
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    let failed: Vec<u64> = seeds.into_iter().filter(|seed| !runtime().block_on(operate(*seed, days))).collect();
    assert!(failed.is_empty(), "seeds {failed:?} failed; repeat one with `./justw years 1 SEED {days}`");
}
