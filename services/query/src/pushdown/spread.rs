//! Spreads a large aggregation over all stores that can read its blocks. Each of them evaluates some of the steps.
//!
//! One store has only its own cores and its own line to the bucket, while the other stores may be idle. Steps are independent of each other, so
//! they can be divided without merging any results. For example, two owners of the blocks and one further store each take 240 of 720 steps.
//!
//! The invariant: the new stretches have the steps of the old one, each step once and with all its partitions. Only the store that is asked
//! first differs, so an owner still answers if that one fails.

use super::plan::{Partition, Stretch};
use farview_promql::divide::Divisible;
use std::collections::BTreeSet;

/// Minimum time of the steps of a store, as a multiple of the time that its neighbour reads too.
const MIN_LENGTH: i64 = 8;

/// Splits the stretches that several stores can evaluate. `worth` is the number of stores that all steps would keep busy, and `margin`
/// that of a part of the steps, in ms. `members` returns the stores that divide the blocks with a store.
pub(super) fn spread(
    stretches: Vec<Stretch>,
    divisible: &Divisible,
    worth: f64,
    margin: i64,
    members: impl Fn(&str) -> Vec<String>,
) -> Vec<Stretch> {
    // The number of steps that each store needs. All stores would read the whole window of a selector with `@`.
    let least = divisible.reaches.iter().try_fold(1, |least: i64, reach| {
        let shared = reach.first.maxt.saturating_sub(reach.first.mint).saturating_add(2 * margin);
        Some(least.max(shared.saturating_mul(MIN_LENGTH).checked_div(reach.stride)?))
    });
    let Some(least) = least else { return stretches };
    let parts = stretches.iter().flat_map(|stretch| &stretch.assignment).flat_map(|assignment| &assignment.parts);
    // Only stores without a part help. Otherwise a long query would make each store load the index headers of all blocks.
    let mut busy: BTreeSet<String> = parts.flat_map(|part| part.leaves.iter().cloned()).collect();
    let split = |Stretch { steps, assignment }: Stretch| {
        let parts = assignment.as_ref().map_or(&[][..], |assignment| &assignment.parts);
        let worth = worth * steps.len() as f64 / divisible.grid.count as f64 / parts.len() as f64;
        let most = (worth as usize).min(steps.len() / least as usize);
        let owners = |part: &Partition| if part.is_store { part.leaves.len() } else { 1 };
        let mut helpers = vec![Vec::new(); parts.len()];
        for ways in parts.iter().map(owners).min().unwrap_or(most)..most {
            let add = |(part, helpers): (&Partition, &mut Vec<String>)| {
                if part.is_store && owners(part) <= ways {
                    helpers.extend(members(&part.leaves[0]).into_iter().find(|member| busy.insert(member.clone())));
                }
                owners(part) + helpers.len() > ways
            };
            if !parts.iter().zip(&mut helpers).all(add) {
                break;
            }
        }
        let stores = parts.iter().zip(&helpers).map(|(part, helpers)| owners(part) + helpers.len()).min();
        let ways = stores.unwrap_or(1).min(most).max(1);
        let border = move |way: usize| steps.start + steps.len() * way / ways;
        (0..ways).map(move |way| {
            let mut assignment = assignment.clone();
            for (part, helpers) in assignment.iter_mut().flat_map(|one| &mut one.parts).zip(&helpers) {
                let owners = part.leaves.len();
                part.helper = way.checked_sub(owners).map(|at| helpers[at].clone());
                part.leaves.rotate_left(way % owners);
            }
            Stretch { steps: border(way)..border(way + 1), assignment }
        })
    };
    stretches.into_iter().flat_map(split).collect()
}
