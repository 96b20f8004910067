//! Runs the real compactor over a bucket in memory that decides when each request takes effect.
//!
//! A random seed determines which process continues, which processes are killed or suspended, which responses are lost, and which requests arrive
//! twice. A block is a list of sources, and a merged block has the sources of all its inputs. After every write, a listing of the bucket must contain
//! every uploaded source in exactly one block, and readers with an older listing must still find their files. Each safeguard of the protocol can be
//! disabled, and the simulation must then fail.

mod bucket;
mod choice;
mod readers;
mod shared;
mod world;

pub(crate) use choice::Choice;
use shared::Without;
use world::{Faults, World};

/// Seeds that have caused a failure in the past.
const FAILED_BEFORE: &[u64] = &[];

/// Returns the number of seeds to try. `FARVIEW_SIMULATION_SEEDS` changes it.
fn seed_count(default: u64) -> u64 {
    std::env::var("FARVIEW_SIMULATION_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

#[test]
fn every_sample_is_always_in_exactly_one_block() {
    let count = seed_count(20);
    let mut steps = 0;
    let mut failures = Vec::new();
    for seed in FAILED_BEFORE.iter().copied().chain(farview_testkit::seeds(count)) {
        match World::new(seed, Faults::ALL, Without::Nothing).run() {
            Ok(taken) => steps += taken,
            Err(why) => failures.push(format!("seed {seed}: {why}")),
        }
    }
    println!("{count} seeds, {steps} steps");
    assert!(failures.is_empty(), "{} seeds failed\n{}", failures.len(), failures[..failures.len().min(6)].join("\n"));
}

/// Checks that the simulation fails without a safeguard. `known` is a seed with a failure. After a change to the compactor, another seed may be
/// necessary, so others are tried as well.
fn is_necessary(without: Without, known: u64) {
    let count = seed_count(4_000);
    let failed = std::iter::once(known)
        .chain(0..count)
        .find_map(|seed| Some((seed, World::new(seed, Faults::for_(without), without).run().err()?)));
    match failed {
        Some((seed, why)) => println!("without {without:?}, seed {seed}: {}", why.lines().next().unwrap_or_default()),
        None => panic!("nothing went wrong in {count} runs without {without:?}"),
    }
}

macro_rules! safeguards {
    ($($name:ident: $safeguard:ident, $seed:literal;)*) => {
        $(#[test]
        fn $name() {
            is_necessary(Without::$safeguard, $seed);
        })*
    };
}

safeguards! {
    claims_are_necessary: Claims, 37;
    a_new_name_for_each_attempt_is_necessary: NewNames, 0;
    the_fence_before_taking_over_is_necessary: Fence, 19;
    the_conditional_create_of_a_result_is_necessary: ConditionalCommit, 17;
    the_time_of_the_bucket_in_marks_is_necessary: BucketTime, 6;
    the_delay_before_deletion_is_necessary: DeleteDelay, 0;
    listing_claims_before_blocks_is_necessary: ClaimsFirst, 145;
    looking_for_later_claims_is_necessary: LaterClaims, 45;
    the_tombstone_before_deleting_leftovers_is_necessary: TombstoneBeforeLeftovers, 1_284;
    waiting_until_a_downsampled_block_fits_is_necessary: Fit, 196;
}
