//! Collects the results that rulers have not stored, for the query of another ruler.
//!
//! With provisional results, its alerts can begin during an outage. With corrected ones, they get the incidents of a late backlog.

use super::written_corrections;
use crate::api::Api;
use crate::api::error::ApiError;
use crate::api::params::Params;
use crate::evaluate::query::{Query, When};
use crate::request::{AttachedSeries, QueryRun};
use farview_model::TimeRange;
use farview_promql::dependence::reaches;
use farview_storeapi::lists::{CORRECTED_RESULTS, ListRequest, UNSTORED_RESULTS};
use farview_storeapi::request::{matchers_from_proto, matchers_to_proto};
use farview_storeapi::{Cause, Notice, Role, StoreError, attached};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The warning of an answer that lacks corrections.
const NOT_CORRECTED: &str = "another ruler is computing its recorded series again for a late backlog";

/// The results that rulers have returned.
#[derive(Default)]
pub(super) struct Results {
    pub(super) series: Vec<AttachedSeries>,
    /// About the rulers that have not computed their corrections yet, or have not answered.
    pub(super) warnings: BTreeSet<String>,
}

/// Returns the lists that the parameters of a query ask for.
pub(super) fn requests(api: &Api, params: &Params, query: &Query) -> Result<Vec<ListRequest>, ApiError> {
    let request = |list: &str, matchers: &[_]| ListRequest {
        list: list.to_owned(),
        targets: matchers_to_proto(matchers),
        limit: u32::MAX,
        ..ListRequest::default()
    };
    let selectors = params.selectors(attached::OF_RULERS)?;
    let mut all = Vec::from_iter(selectors.iter().map(|matchers| request(UNSTORED_RESULTS, matchers)));
    let Some(asker) = params.get(attached::CORRECTED_FOR) else { return Ok(all) };
    let asker = asker.parse().map_err(|_| ApiError::parameter(attached::CORRECTED_FOR, "it must be a number"))?;
    let engine = &api.engine.engine;
    // The evaluation reports an invalid query.
    let Ok(expr) = engine.parse(&query.text) else { return Ok(all) };
    let (start, end) = match query.when {
        When::Instant(t) => (t, t),
        When::Range { start, end, .. } => (start, end),
    };
    let lookback = query.lookback_delta.unwrap_or(engine.options().lookback_delta);
    let mut longest = BTreeMap::new();
    for (selector, reach) in reaches(&expr) {
        let key = Vec::from_iter(selector.matchers.iter().map(ToString::to_string));
        let (_, known) = longest.entry(key).or_insert((&selector.matchers, reach));
        *known = reach.max(*known);
    }
    all.extend(longest.into_values().map(|(matchers, reach)| {
        let start = start.saturating_sub(reach).saturating_sub(lookback);
        ListRequest { start, end, asker, ..request(CORRECTED_RESULTS, matchers) }
    }));
    Ok(all)
}

fn is_about_ruler(warning: &str) -> bool {
    matches!(Notice::parse(warning, 0).cause, Cause::Missing(data) if Role::of(&data.component) == Role::Rule)
}

/// Sends these requests to the rulers, and adds the corrections that they have written.
pub(super) async fn results(api: &Api, run: &Arc<QueryRun>, requests: Vec<ListRequest>) -> Result<Results, StoreError> {
    let mut found = Results::default();
    let mut all = BTreeMap::new();
    for request in requests {
        let is_correction = request.list == CORRECTED_RESULTS;
        let entries = api.collector.list(run, request.clone()).await?;
        if is_correction {
            let matchers = matchers_from_proto(&request.targets)?;
            let times = TimeRange::new(request.start, request.end);
            if written_corrections::are_outstanding(api, run, &matchers, times, request.asker).await? {
                found.warnings.insert(NOT_CORRECTED.to_owned());
            }
            let written = written_corrections::read(api, run, &matchers, times).await?;
            found.series.extend(written.into_iter().map(|series| AttachedSeries { series, is_correction }));
            found.warnings.extend(entries.contains(&Value::Null).then(|| NOT_CORRECTED.to_owned()));
            found.warnings.extend(run.notes().warnings.into_iter().filter(|text| is_about_ruler(text)));
        }
        for series in entries.iter().filter_map(|entry| attached::decode(entry.as_str()?).ok()).flatten() {
            // The corrections of one replica apply to all of them.
            let key = series.labels.without(|name| is_correction && run.replica_labels.iter().any(|one| one == name));
            all.insert((key, is_correction), AttachedSeries { series, is_correction });
        }
    }
    found.series.extend(all.into_values());
    Ok(found)
}
