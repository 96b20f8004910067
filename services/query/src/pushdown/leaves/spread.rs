//! Spreads a large aggregation over all stores that have its blocks. Each of them evaluates some of the steps.

use super::plan::{Assignment, Part, Stretch};
use farview_promql::divide::Divisible;

/// Minimum time of the steps of a store, as a multiple of the time that its neighbour reads too.
const MIN_LENGTH: i64 = 8;

/// Splits the stretches that several stores can evaluate. `worth` is the number of stores that all steps would keep busy, and `margin`
/// that of a part of the steps, in ms.
pub(super) fn spread(stretches: Vec<Stretch>, divisible: &Divisible, worth: f64, margin: i64) -> Vec<Stretch> {
    // The number of steps that each store needs. All stores would read the whole window of a selector with `@`.
    let least = divisible.reaches.iter().try_fold(1, |least: i64, reach| {
        let shared = reach.first.maxt.saturating_sub(reach.first.mint).saturating_add(2 * margin);
        Some(least.max(shared.saturating_mul(MIN_LENGTH).checked_div(reach.stride)?))
    });
    let Some(least) = least else { return stretches };
    let split = |Stretch { steps, assignment }: Stretch| {
        let ways = assignment.as_ref().map_or(1, |Assignment { parts, .. }| {
            let stores = parts.iter().map(|part| if part.is_store { part.leaves.len() } else { 1 }).min().unwrap_or(1);
            let worth = worth * steps.len() as f64 / divisible.grid.count as f64 / parts.len() as f64;
            stores.min(worth as usize).min(steps.len() / least as usize).max(1)
        });
        let border = move |way: usize| steps.start + steps.len() * way / ways;
        (0..ways).map(move |way| {
            let mut assignment = assignment.clone();
            assignment
                .iter_mut()
                .flat_map(|one| &mut one.parts)
                .for_each(|part: &mut Part| part.leaves.rotate_left(way));
            Stretch { steps: border(way)..border(way + 1), assignment }
        })
    };
    stretches.into_iter().flat_map(split).collect()
}
