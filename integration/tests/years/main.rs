//! Operates whole installations for months or years in a simulated clock, and compares their answers with the scraped samples after each step.
//!
//! Shippers, compactors, stores, ledgers and the deduplication are those of the product, and the blocks are real. Prometheus, the bucket and the
//! network are models. A seed chooses the settings and the [`events`].
//!
//! | variable | meaning |
//! |---|---|
//! | `FARVIEW_YEARS_RUNS` | number of installations |
//! | `FARVIEW_YEARS_SEED` | seed of the first one |
//! | `FARVIEW_YEARS_DAYS` | simulated time of each |

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a failed step fails the test, and long runs show their progress"
)]

mod bucket;
mod check;
mod compactors;
mod events;
mod query;
mod samples;
mod server;
mod store;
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

/// Returns the flags that stores and compactors require. The simulation passes in another bucket than the configured one.
fn bucket_flags(folder: &TempDir) -> Vec<String> {
    let bucket = farview_integration::blocks::folder_bucket(folder.path());
    vec![format!("--objstore.config={bucket}"), format!("--data-dir={}", folder.path().display())]
}

fn setting(name: &str, default: u64) -> u64 {
    let name = format!("FARVIEW_YEARS_{name}");
    std::env::var(&name).map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{name} must be a number")))
}

#[tokio::test(start_paused = true)]
async fn every_sample_is_answered_once_or_named_as_missing() {
    let (first, days) = (setting("SEED", 2), setting("DAYS", 25));
    let mut failed = Vec::new();
    for seed in first..first + setting("RUNS", 3) {
        let (start, mut world) = (Instant::now(), World::new(seed, days as i64 * DAY));
        match world.run().await {
            Ok(()) => println!("seed {seed}: {days} days in {:.0?}, {}", start.elapsed(), world.summary()),
            Err(error) => {
                println!("{}seed {seed} failed: {error:#}", world.report().await);
                failed.push(seed);
            }
        }
    }
    assert!(failed.is_empty(), "seeds {failed:?} failed; repeat one with `./justw years 1 SEED {days}`");
}
