//! Endpoints whose data are missing, and `/endpoints/gone`, which declares one of them gone for good.

use super::error::ApiError;
use super::params::Params;
use super::{Api, response};
use crate::ledger::{Missing, Refusal};
use axum::extract::State;
use axum::response::Response;
use farview_model::ErrorKind;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Maximum time for which a declaration waits until a receiver or ruler has it, and the interval at which it checks that.
const MAX_WAIT: Duration = Duration::from_secs(8);
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Returns an entry for each address in `missing`.
pub(super) fn list(api: &Api, missing: &[Missing]) -> Vec<Json> {
    let mut by_address: BTreeMap<&str, Vec<&Missing>> = BTreeMap::new();
    missing.iter().for_each(|one| by_address.entry(&one.address).or_default().push(one));
    let entries = by_address.into_iter().map(|(address, all)| {
        let sets = all.iter().filter(|one| !one.labels.is_empty()).map(|one| response::labels(&one.labels));
        json!({
            "address": address,
            "component": all[0].component,
            "labelSets": sets.collect::<Vec<_>>(),
            "since": response::rfc3339(all[0].since),
            "problem": all[0].problem,
            "canBeDeclaredGone": api.endpoints.ledger().refusal(address).is_none(),
        })
    });
    entries.collect()
}

/// `/endpoints/gone`
pub(super) async fn gone(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let address = params.get("address").ok_or_else(|| ApiError::parameter("address", "it is missing"))?.trim();
    let tenant = params.tenant(&api.settings)?;
    if tenant.enforced.is_some() && tenant.id != api.settings.tenancy.default_tenant {
        let text = "this request affects the answers of all tenants: send it without a tenant";
        return Err(ApiError::new(ErrorKind::Invalid, text));
    }
    api.endpoints.current_ledger().forget(address, farview_host::now()).map_err(|refusal| match refusal {
        Refusal::NotMissing(_) => ApiError::new(ErrorKind::NotFound, refusal.to_string()),
        Refusal::Configured(_) => ApiError::parameter("address", refusal),
    })?;
    tracing::info!(address, by = params.asker(&api.settings), "endpoint declared gone for good");
    let mut answer = json!({ "gone": address });
    // The entries travel with the next request for the announcement of each member.
    drop(api.endpoints.current_ledger());
    let deadline = Instant::now() + MAX_WAIT;
    while api.endpoints.ledger().has_unstored_abandoned() && Instant::now() < deadline {
        sleep(CHECK_INTERVAL).await;
    }
    let ledger = api.endpoints.ledger();
    if ledger.lacks_members(farview_host::now()) || ledger.has_unstored_abandoned() {
        let text = "no receiver or ruler is available to store the declaration; keep a query service running until one returns";
        tracing::warn!(address, "{text}");
        answer["warning"] = text.into();
    }
    Ok(response::local(&answer))
}
