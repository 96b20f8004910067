//! `/stores` with the format of Thanos, and `/endpoints` with all details. With enforced tenancy, the labels of other
//! tenants are hidden.

use super::Api;
use super::error::ApiError;
use super::params::Params;
use super::response;
use super::response::rfc3339;
use crate::endpoints::{Endpoint, EndpointCriteria};
use crate::request::Tenant;
use axum::extract::State;
use axum::response::Response;
use farview_model::{Labels, TimeRange};
use serde_json::{Map, Value as Json, json};
use std::sync::Arc;

fn range(endpoint: &Endpoint) -> TimeRange {
    let store = endpoint.info.as_ref().and_then(|info| info.store.as_ref());
    store.map_or(TimeRange::new(0, 0), |store| store.range)
}

/// Returns the endpoints that may have data of a tenant, with the label sets that the tenant may see.
fn visible(api: &Api, tenant: &Tenant) -> Vec<(Endpoint, Vec<Labels>)> {
    let all = api.endpoints.all().into_iter().map(|endpoint| {
        let sets: Vec<Labels> = endpoint.info.iter().flat_map(|info| &info.label_sets).cloned().collect();
        (endpoint, sets)
    });
    let own = all.filter_map(|(endpoint, mut sets)| {
        let all = sets.len();
        sets.retain(|set| tenant.may_see(set));
        (all == 0 || !sets.is_empty()).then_some((endpoint, sets))
    });
    own.collect()
}

/// `/stores`: endpoints by component.
pub(super) async fn stores(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let mut by_component: Map<String, Json> = Map::new();
    for (endpoint, sets) in visible(&api, &params.tenant(&api.settings)?) {
        let component = endpoint.info.as_ref().map_or("unknown", |info| info.component.as_str()).to_owned();
        let range = range(&endpoint);
        let last_error = if endpoint.live.is_some() { Json::Null } else { json!(endpoint.problem()) };
        let entry = json!({
            "name": endpoint.address,
            "lastCheck": rfc3339(endpoint.status.last_healthy.unwrap_or(endpoint.status.since)),
            "lastError": last_error,
            "labelSets": sets.iter().map(response::labels).collect::<Vec<_>>(),
            "minTime": range.mint,
            "maxTime": range.maxt,
        });
        if let Json::Array(list) = by_component.entry(component).or_insert_with(|| json!([])) {
            list.push(entry);
        }
    }
    Ok(response::local(&Json::Object(by_component)))
}

/// `/endpoints`: endpoints with their state, announcement and history, the DNS names and files that list them, and
/// missing data.
pub(super) async fn endpoints(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let tenant = params.tenant(&api.settings)?;
    let endpoints = visible(&api, &tenant).into_iter().map(|(endpoint, sets)| {
        let range = range(&endpoint);
        let info = endpoint.info.as_deref().cloned().unwrap_or_default();
        let transitions = endpoint.peer.history().into_iter().map(|change| {
            json!({ "at": rfc3339(change.at), "from": change.from.name(), "to": change.to.name(), "reason": change.reason })
        });
        let last_error = endpoint.status.last_error.as_ref().map(|(at, text)| json!({ "at": rfc3339(*at), "text": text }));
        // Notices contain labels as text, from which those of other tenants cannot be removed.
        let notices = if sets.len() == info.label_sets.len() { info.notices } else { Vec::new() };
        let missing = info.missing.iter().filter(|missing| tenant.may_see(&missing.labels)).map(ToString::to_string);
        json!({
            "address": endpoint.address,
            "component": info.component,
            "version": info.version,
            "instanceId": info.instance_id,
            "state": endpoint.status.state.name(),
            "inUse": endpoint.live.is_some(),
            "strict": endpoint.strict,
            "group": endpoint.group,
            "since": rfc3339(endpoint.status.since),
            "lastHealthy": endpoint.status.last_healthy.map(rfc3339),
            "lastError": last_error,
            "generation": endpoint.status.generation,
            "connects": endpoint.status.connects,
            "labelSets": sets.iter().map(response::labels).collect::<Vec<_>>(),
            "minTime": range.mint,
            "maxTime": range.maxt,
            "notices": notices.into_iter().chain(missing).collect::<Vec<_>>(),
            "history": transitions.collect::<Vec<_>>(),
        })
    });
    let names = api.endpoints.targets().into_iter().map(|target| {
        json!({
            "target": target.target.to_string(),
            "addresses": target.addresses.iter().map(ToString::to_string).collect::<Vec<_>>(),
            "lastAnswer": target.last_answer,
            "lastLookup": target.last_lookup.map(rfc3339),
            "lastSuccess": target.last_success.map(rfc3339),
            "stale": target.stale,
        })
    });
    let history = api.endpoints.history().into_iter().map(|change| {
        json!({
            "at": rfc3339(change.at),
            "target": change.target,
            "address": change.address.to_string(),
            "change": change.movement.to_string(),
        })
    });
    let files = api
        .endpoints
        .files()
        .into_iter()
        .map(|(flag, status)| json!({ "flag": flag, "loaded": status.loaded.map(rfc3339), "error": status.error }));
    let now = farview_host::now();
    let missing = api.endpoints.matching(&EndpointCriteria::ALL).missing.into_iter();
    let missing: Vec<_> = missing.filter(|missing| tenant.may_see(&missing.labels)).collect();
    // `json!` would copy all of these values.
    let data: [(_, Vec<Json>); 6] = [
        ("missing", missing.iter().map(|missing| missing.text(now).into()).collect()),
        ("absent", super::absent::list(&api, &missing)),
        ("files", files.collect()),
        ("endpoints", endpoints.collect()),
        ("names", names.collect()),
        ("history", history.collect()),
    ];
    Ok(response::local(&data.into_iter().collect()))
}
