//! Recorded answers of Prometheus and Thanos, which are stored next to the checkout.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// Returns the folder with the recorded answers: `shared/golden` next to the checkout that contains the current folder.
/// A test that calls this has the attribute `#[ignore = "needs ../shared/golden"]`.
///
/// # Panics
/// If the folder does not exist.
pub fn golden() -> PathBuf {
    let here = std::env::current_dir().unwrap_or_default();
    let found = here.ancestors().map(|folder| folder.join("shared/golden")).find(|folder| folder.is_dir());
    found.expect("this test needs the folder ../shared/golden")
}

/// Returns the recorded answer to the same range query as `entry`, but from raw data.
pub fn raw_answer<'a>(recorded: &'a [Value], entry: &Value) -> Option<&'a Value> {
    let mut params = entry["params"].clone();
    params["max_source_resolution"] = "0s".into();
    recorded.iter().find(|other| other["params"] == params).map(|other| &other["answer"])
}

/// The times and values of each series.
type Matrix<K, T> = BTreeMap<K, Vec<(T, f64)>>;

/// Corrects a `recorded` answer from downsampled data, in which Thanos counts windows as samples and has dips in rates. It gets those
/// steps of `found` that are closer to the recorded answer from `raw` data and within 10 % of it, or within 0.001 % of it.
///
/// In Thanos, a series also appears a window late and stays a window too long. Steps therefore exist as in `found` wherever `raw` agrees.
pub fn corrected<K: Ord, T: Ord + Clone>(
    mut recorded: Matrix<K, T>,
    raw: &Matrix<K, T>,
    found: &Matrix<K, T>,
) -> Matrix<K, T> {
    let times = |all: &Matrix<K, T>| BTreeSet::from_iter(all.values().flatten().map(|(t, _)| t.clone()));
    // At such a time, `topk` may choose other series than among equal raw samples.
    let only_raw = &times(raw) - &times(&recorded);
    for (labels, steps) in &mut recorded {
        let (Some(raw), Some(found)) = (raw.get(labels), found.get(labels)) else { continue };
        let raw: BTreeMap<_, _> = raw.iter().cloned().collect();
        let mut all: BTreeMap<_, _> = steps.drain(..).collect();
        for (t, value) in found {
            let Some(truth) = raw.get(t).or(only_raw.get(t).map(|_| value)) else { continue };
            let error = (value - truth).abs();
            let is_better =
                |other: &f64| error <= 0.1 * truth.abs() && error < (other - truth).abs().max(1e-5 * truth.abs());
            if all.get(t).is_none_or(is_better) {
                all.insert(t.clone(), *value);
            }
        }
        let found: BTreeMap<_, _> = found.iter().cloned().collect();
        steps.extend(all.into_iter().filter(|(t, _)| raw.contains_key(t) || found.contains_key(t)));
    }
    recorded
}
