//! Reads the [corrections](farview_storeapi::corrections) that rulers have sent by remote write.

use crate::api::Api;
use crate::api::raw::Selected;
use crate::ledger;
use crate::request::QueryRun;
use farview_facts::ruler::PROBE_METRIC;
use farview_model::time::unix_millis;
use farview_model::{Labels, METRIC_NAME, Matcher, Samples, Series, TimeRange};
use farview_storeapi::corrections::{
    CORRECTION, Correction, DERIVED_LABEL, METRIC_LABEL, PROGRESS, RULER_LABEL, WRITER_LABEL,
};
use farview_storeapi::{Cause, StoreError, notice};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

/// Time for which rules wait for a ruler that no longer writes its progress, in ms.
const AWAITED_FOR: i64 = 15 * 60_000;

/// Returns the series of a metric of [`farview_storeapi::corrections`] that are about the results which `matchers` select.
async fn select(
    api: &Api,
    run: &QueryRun,
    metric: &str,
    matchers: impl Iterator<Item = &Matcher>,
    times: TimeRange,
) -> Result<Vec<(Labels, Samples)>, StoreError> {
    let rename = |one: &Matcher| match one.name() {
        METRIC_NAME => Matcher::new(one.op(), METRIC_LABEL, one.value()).ok(),
        _ => Some(one.clone()),
    };
    let matchers = matchers.filter_map(rename).chain([Matcher::equal(METRIC_NAME, metric)]).collect();
    // The query itself reports the data that are missing.
    let mut selected = Selected::start(api, &run.fork(), matchers, times, 0)?;
    let mut all = Vec::new();
    while let Some(batch) = selected.next(|labels, samples| Ok((labels, samples.clone()))).await? {
        all.extend(batch);
    }
    Ok(all)
}

/// Returns whether another ruler than `asker` has not written its corrections for a late backlog of these times yet.
pub(super) async fn are_outstanding(
    api: &Api,
    run: &Arc<QueryRun>,
    matchers: &[Matcher],
    times: TimeRange,
    asker: u64,
) -> Result<bool, StoreError> {
    // Only the query service next to the receivers knows which metrics without a colon are recorded.
    let of_labels = matchers.iter().filter(|one| one.name() != METRIC_NAME).cloned().chain(run.tenant.enforced.clone());
    let of_any_result = Vec::from_iter(of_labels.chain([Matcher::equal(METRIC_NAME, PROBE_METRIC)]));
    let backlogs = api.endpoints.ledger().late_backlogs(&run.criteria(times, &of_any_result, ledger::Api::Store));
    let arrivals = backlogs.iter().filter_map(|info| match info.cause {
        Cause::LateBacklog(arrived) if !notice::quotes_early_results(&info.text) => Some(arrived),
        _ => None,
    });
    let Some(arrived) = arrivals.max() else { return Ok(false) };
    let now = unix_millis(farview_host::now());
    // Alerts have no corrections.
    let is_recorded = Matcher::equal("alertname", "");
    let of_name = matchers.iter().filter(|one| one.name() == METRIC_NAME).chain([&is_recorded]);
    let mut all = select(api, run, PROGRESS, of_name, TimeRange::new(now - AWAITED_FOR, now + AWAITED_FOR)).await?;
    // The series of a ruler change with its rules.
    all.sort_by_key(|(_, samples)| samples.timestamps.last().copied());
    let writer = |labels: &Labels| labels.without(|name| [RULER_LABEL, WRITER_LABEL, DERIVED_LABEL].contains(&name));
    let newest = HashMap::<_, _>::from_iter(all.iter().map(|series| (writer(&series.0), series)));
    let mut others = newest.into_values().filter(|(labels, _)| labels.get(RULER_LABEL) != Some(&asker.to_string()));
    Ok(others.any(|(_, samples)| samples.values.last().is_some_and(|until| *until < arrived as f64 / 1_000.0)))
}

/// Returns the corrections of the matching results.
pub(super) async fn read(
    api: &Api,
    run: &Arc<QueryRun>,
    matchers: &[Matcher],
    times: TimeRange,
) -> Result<Vec<Series>, StoreError> {
    Ok(newest_versions(select(api, run, CORRECTION, matchers.iter(), times).await?))
}

/// Returns series that have no time in common, so several ones can have the same labels.
fn newest_versions(all: Vec<(Labels, Samples)>) -> Vec<Series> {
    let all = all.into_iter().filter_map(|(labels, samples)| Some((Correction::from_labels(&labels)?, samples)));
    let mut decided: HashMap<Labels, HashSet<i64>> = HashMap::new();
    let mut found = Vec::new();
    for (correction, samples) in BTreeMap::from_iter(all).into_iter().rev() {
        let decided = decided.entry(correction.result.clone()).or_default();
        let floats = samples.timestamps.into_iter().zip(samples.values);
        let (timestamps, values) = floats.filter(|(t, _)| decided.insert(*t)).unzip();
        let histograms = samples.histogram_timestamps.into_iter().zip(samples.histograms);
        let histograms = histograms.filter(|(t, _)| decided.insert(*t)).collect();
        if !correction.is_withdrawn {
            found.push(Series { labels: correction.result, timestamps, values, histograms });
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_time_has_the_correction_with_the_highest_version() {
        let series = |version: u64, is_withdrawn, times: &[i64]| {
            let result = Labels::from_pairs([(METRIC_NAME, "errors")]);
            let values = vec![version as f64; times.len()];
            let samples = Samples { timestamps: times.to_vec(), values, ..Samples::default() };
            (Correction { version, is_withdrawn, result }.to_labels(), samples)
        };
        let found =
            newest_versions(vec![series(10, false, &[2]), series(11, true, &[3]), series(9, false, &[1, 2, 3])]);
        let found = Vec::from_iter(found.into_iter().map(|one| (one.timestamps, one.values)));
        assert_eq!(found, [(vec![2], vec![10.0]), (vec![1], vec![9.0])]);
    }
}
