//! `/status/cardinality`: counts series by metric, label and label value, and compares two times.

use super::Api;
use super::error::ApiError;
use super::params::Params;
use super::response;
use crate::request::QueryRun;
use crate::select::usage;
use axum::extract::State;
use axum::response::Response;
use farview_model::time::unix_millis;
use farview_model::{BudgetExceeded, Labels, METRIC_NAME, Matcher, Reservation, TimeRange};
use farview_storeapi::{SelectRequest, StoreError};
use serde::Serialize;
use serde_json::{Value as Json, json};
use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

/// A series is counted if it has samples within this time, ms.
const WINDOW: i64 = 15 * 60_000;
/// Default number of entries in each list.
const DEFAULT_LIMIT: usize = 20;
/// Approximate memory for counting and sorting a name or value, without its text, in bytes.
const ENTRY_BYTES: usize = 160;

/// A number at the requested time and at the earlier one.
type Both = [u64; 2];

struct Counts {
    series: Both,
    /// Series by label and value.
    pairs: HashMap<String, HashMap<String, Both>>,
    held: Reservation,
}

#[derive(Serialize)]
struct Entry<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    value: &'a str,
    count: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    before: Option<u64>,
}

impl Counts {
    /// Counts a series. `time` is an index of [`Both`].
    fn add(&mut self, labels: &Labels, time: usize) -> Result<(), BudgetExceeded> {
        self.series[time] += 1;
        for (name, value) in labels.iter() {
            if let Some(both) = self.pairs.get_mut(name).and_then(|values| values.get_mut(value)) {
                both[time] += 1;
            } else {
                self.held.grow((name.len() + value.len() + ENTRY_BYTES) as u64)?;
                self.pairs.entry(name.to_owned()).or_default().entry(value.to_owned()).or_default()[time] = 1;
            }
        }
        Ok(())
    }

    fn json(&self, is_compared: bool, limit: usize) -> Json {
        let entry =
            |name, value, [count, before]: Both| Entry { name, value, count, before: is_compared.then_some(before) };
        let mut metrics = Vec::new();
        let mut labels = Vec::new();
        let mut pairs = Vec::new();
        for (name, values) in &self.pairs {
            let distinct = [0, 1].map(|time| values.values().filter(|both| both[time] > 0).count() as u64);
            labels.push(entry(name.as_str(), "", distinct));
            if name == METRIC_NAME {
                metrics.extend(values.iter().map(|(value, both)| entry(value, "", *both)));
            } else {
                pairs.extend(values.iter().map(|(value, both)| entry(name, value, *both)));
            }
        }
        for list in [&mut metrics, &mut labels, &mut pairs] {
            list.sort_unstable_by_key(|one| {
                (Reverse((one.count.abs_diff(one.before.unwrap_or(0)), one.count)), one.name, one.value)
            });
            list.truncate(limit);
        }
        json!({ "series": entry("", "", self.series), "metrics": metrics, "labels": labels, "pairs": pairs })
    }
}

/// Returns the request for the series that count at the time `t`.
pub(super) fn request(run: &QueryRun, matchers: &[Matcher], t: i64, max_resolution: i64) -> SelectRequest {
    SelectRequest {
        skip_chunks: true,
        max_resolution,
        partial_response: run.partial_response,
        without_replica_labels: run.replica_labels.clone(),
        tenant: run.tenant.id.clone(),
        ..SelectRequest::new(TimeRange::new(t.saturating_sub(WINDOW.max(max_resolution)), t), matchers.to_vec())
    }
}

/// Counts the series at one or two times. They are streamed: only the distinct label values stay in memory.
async fn count(
    api: &Api,
    run: &Arc<QueryRun>,
    matchers: &[Matcher],
    times: &[i64],
    max_resolution: i64,
) -> Result<Counts, StoreError> {
    let _cancel = run.cancelled.clone().drop_guard();
    let mut counts = Counts { series: [0; 2], pairs: HashMap::new(), held: run.budget.reserve(0)? };
    for (time, t) in times.iter().enumerate() {
        let mut batches = api.engine.fanout.select(run, request(run, matchers, *t, max_resolution))?;
        while let Some(batch) = batches.recv().await {
            batch?.series.iter().try_for_each(|series| counts.add(&series.labels, time))?;
        }
    }
    Ok(counts)
}

/// `/status/cardinality`
pub(super) async fn cardinality(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let mut matchers = params.one_selector("match[]")?;
    matchers.extend(usage::survey());
    let time = params.time("time")?.unwrap_or_else(|| unix_millis(farview_host::now()));
    let earlier = params.duration("offset")?.map(|offset| time.saturating_sub(offset));
    let times: Vec<i64> = [time].into_iter().chain(earlier).collect();
    let limit = params.limit_or(DEFAULT_LIMIT)?;
    let mut resolution = 0;
    loop {
        let run = params.run(&api.settings, api.engine.budget())?;
        let counts = count(&api, &run, &matchers, &times, resolution).await?;
        // The raw data of the earlier time may have expired.
        match run.coarser_resolution().filter(|coarser| *coarser > resolution) {
            Some(coarser) => resolution = coarser,
            None => return Ok(response::json(&counts.json(earlier.is_some(), limit), &run.notes())),
        }
    }
}
