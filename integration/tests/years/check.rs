//! Compares an answer with the samples that the servers have accepted.

use crate::HOUR;
use crate::query::{Answer, Request};
use crate::samples::{EPOCH, NAMES, Sums, hour};
use crate::server::Server;
use anyhow::{Context, ensure};
use farview_model::time::rfc3339;
use farview_model::{Labels, Samples};
use std::collections::{BTreeMap, BTreeSet};

/// Checks that the answer has no sample twice, none that was not accepted, and all since `kept_from` that it does not name as missing.
pub(crate) fn compare(request: &Request, answer: &Answer, servers: &[Server], kept_from: i64) -> anyhow::Result<()> {
    let label = if request.deduplicates { "cluster" } else { "replica" };
    let mut groups: BTreeMap<&str, (Vec<&Server>, Sums)> = BTreeMap::new();
    for server in servers {
        groups.entry(if request.deduplicates { server.cluster } else { &server.replica }).or_default().0.push(server);
    }
    for (labels, samples) in &answer.series {
        let (members, found) = labels.get(label).and_then(|name| groups.get_mut(name)).context("unknown labels")?;
        add(labels, samples, members, found)?;
    }
    let hours = hour(request.range.mint.max(kept_from + HOUR))..hour(request.range.maxt) + 1;
    for (name, (members, found)) in groups {
        let named: Vec<bool> = members.iter().map(|server| is_named(server, answer)).collect();
        for hour in hours.clone() {
            for series in 0..NAMES.len() {
                let found = found.get(hour, series);
                let lacks = |at: usize| if named[at] { 0 } else { members[at].required.get(hour, series) & !found };
                // Deduplication may take an hour from one replica, because windows of downsampled data cannot be combined.
                let replicas = (0..members.len()).filter(|at| members[*at].accepted.get(hour, series) != 0);
                let lacking = replicas.map(lacks).min().unwrap_or(0);
                ensure!(lacking == 0, "{} of {name} lacks {} without a warning", NAMES[series], show(lacking, hour));
            }
        }
    }
    Ok(())
}

/// Adds the samples of a series to `found`. After a change of external labels, a sample is in the series with the old labels, the new ones, or both.
fn add(labels: &Labels, samples: &Samples, members: &[&Server], found: &mut Sums) -> anyhow::Result<()> {
    let series = NAMES.iter().position(|name| labels.get("__name__") == Some(name)).context("unknown name")?;
    // The engine reports these windows as estimates, because late samples overlap downsampled ones.
    let estimated = samples.windows.iter().filter(|window| window.is_uncertain);
    let estimated: BTreeSet<usize> = estimated.map(|window| hour(window.t)).collect();
    let mut values = samples.values.iter();
    for times in samples.timestamps.chunk_by(|a, b| a / HOUR == b / HOUR) {
        let (hour, sum) = (hour(times[0]), values.by_ref().take(times.len()).sum::<f64>() as u64);
        let accepted = members.iter().fold(0, |all, server| all | server.accepted.get(hour, series));
        let sum = if estimated.contains(&hour) { accepted } else { sum };
        ensure!(sum & !accepted == 0, "{labels} has doubled or invented samples: {}", show(sum, hour));
        *found.get_mut(hour, series) |= sum;
    }
    Ok(())
}

fn is_named(server: &Server, answer: &Answer) -> bool {
    let own = server.labels();
    let matches = |labels: &Labels, name| labels.get(name).is_none_or(|value| own.get(name) == Some(value));
    answer.missing.iter().any(|(labels, _)| matches(labels, "cluster") && matches(labels, "replica"))
}

/// Shows how often each sample of an hour occurs in a sum, in the order of time.
fn show(sum: u64, hour: usize) -> String {
    let digits: String = format!("{sum:012x}").chars().rev().collect();
    format!("{digits} in the hour from {}", rfc3339(EPOCH + hour as i64 * HOUR))
}
