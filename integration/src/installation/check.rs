//! Checks the reference installation: its answers against the model of the workload, and its behaviour when processes fail.
#![allow(clippy::print_stdout, reason = "the demo shows the progress of the checks")]

mod faults;
mod values;

use super::Installation;
use crate::doctor;
use crate::process::Answer;
use farview_workload::DAY;

/// Counts the running pods of the meshes.
pub const PODS: &str = "count by (cluster) (up{job='envoy-stats'} == 1)";

/// Waits until the global view has all three clusters, and returns the answer to [`PODS`].
///
/// # Errors
/// After a minute.
pub async fn all_clusters(installation: &Installation) -> anyhow::Result<Answer> {
    let has_all = |answer: &Answer| answer.is_complete() && answer.vector().len() == 3;
    installation.global().until(PODS, &[], "all clusters", has_all).await
}

/// Prints the series of an answer, and all of its warnings and infos.
pub fn show(answer: &Answer) {
    answer.vector().iter().for_each(|(labels, value)| println!("  {labels} {value}"));
    answer.warnings().iter().for_each(|text| println!("  warning: {text}"));
    answer.infos().iter().for_each(|text| println!("  info: {text}"));
}

/// Runs all checks, and prints their results.
///
/// # Errors
/// If a check fails.
pub async fn run(installation: &mut Installation) -> anyhow::Result<()> {
    all_clusters(installation).await?;
    values::history(installation).await?;
    values::present(installation).await?;
    let url = format!("--url={}", installation.global().url());
    // The history lacks the metrics of Farview itself, so these have indeed grown since the day before.
    let has_yesterday = installation.history.maxt - installation.history.mint > DAY;
    let expected = has_yesterday.then_some("growing-metrics");
    doctor::expect(&installation.binary, &[&url], expected.as_slice()).await?;
    println!("farview doctor finds no fault, except that the history lacks metrics of the present");
    faults::rulers(installation).await?;
    faults::receivers(installation).await?;
    faults::prometheus(installation).await?;
    faults::each_process(installation).await?;
    faults::buckets(installation).await?;
    faults::pushing_cluster(installation).await
}
