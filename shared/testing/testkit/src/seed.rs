//! The seed of random tests.

use std::ops::Range;

/// Returns the seed of a random test, and prints it: `$FARVIEW_SEED`, by default 1.
///
/// `./justw fuzz` runs the tests that call this function or [`seeds`] in their own body with other seeds.
///
/// # Panics
/// If the variable is not a number below 2³².
#[allow(clippy::print_stdout, reason = "the output of a failed test must have its seed")]
pub fn seed() -> u64 {
    let seed: u32 = std::env::var("FARVIEW_SEED").map_or(1, |text| text.parse().expect("FARVIEW_SEED is a number"));
    println!("FARVIEW_SEED={seed}");
    seed.into()
}

/// Returns the seeds of a test with `count` runs. They begin at 0 by default, and differ for each positive [`seed`].
pub fn seeds(count: u64) -> Range<u64> {
    let first = seed().saturating_sub(1) * count;
    first..first + count
}
