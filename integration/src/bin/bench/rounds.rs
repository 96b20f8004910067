//! Lets the measured systems take turns, so that a change in the speed of the machine affects all of them.

use crate::Run;
use std::time::{Duration, Instant};

/// Without `--rounds`, a system gets no further turn in a measurement once it has used this time.
pub(crate) const BUDGET: Duration = Duration::from_millis(2_500);

/// Calls `turn` with the numbers of `count` systems, round after round. Returns the medians of the figures of each system.
pub(crate) async fn alternate<const N: usize>(
    run: &Run,
    count: usize,
    mut turn: impl AsyncFnMut(usize) -> anyhow::Result<[f64; N]>,
) -> anyhow::Result<Vec<[f64; N]>> {
    let mut systems = vec![(Duration::ZERO, Vec::new()); count];
    for _ in 0..run.args.rounds.unwrap_or(run.size.rounds) {
        for (number, (used, results)) in systems.iter_mut().enumerate() {
            if run.args.rounds.is_some() || *used < BUDGET {
                let began = Instant::now();
                results.push(turn(number).await?);
                *used += began.elapsed();
            }
        }
    }
    let medians = |results: &[[f64; N]]| std::array::from_fn(|at| median(results.iter().map(|it| it[at]).collect()));
    Ok(systems.iter().map(|(_, results)| medians(results)).collect())
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    f64::midpoint(values[(values.len() - 1) / 2], values[values.len() / 2])
}
