//! `/api/v1/status/tsdb`: statistics of the series in memory.

use crate::receiver::Receiver;
use crate::refusal::Refusal;
use axum::Json;
use axum::extract::{Query, State};
use axum::http::HeaderMap;
use farview_head::{Stream, statistics};
use farview_model::Slots;
use farview_model::metadata::TsdbStatus;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Default maximum number of entries in each table.
const DEFAULT_ENTRIES: u32 = 10;

/// The statistics need time and memory for each series, so only one request counts at a time.
static TURN: Semaphore = Semaphore::const_new(1);

#[derive(Deserialize)]
pub(crate) struct Params {
    limit: Option<NonZeroU32>,
    #[serde(default)]
    all_tenants: bool,
}

/// Returns the statistics of some slots of `streams`. By default, these are the slots that no other member counts.
pub(crate) async fn count(
    receiver: &Receiver,
    streams: Vec<Arc<Stream>>,
    slots: Option<Slots>,
    limit: Option<u32>,
) -> Result<TsdbStatus, Refusal> {
    let turn = TURN.acquire().await;
    let slots = slots.unwrap_or_else(|| receiver.journal.counted_slots());
    let count = move || {
        let _turn = turn;
        statistics(&streams, slots, limit.unwrap_or(DEFAULT_ENTRIES) as usize)
    };
    let status = tokio::task::spawn_blocking(count).await.map_err(Refusal::unavailable)?;
    if !receiver.journal.slots().contains_all(slots) {
        return Err(Refusal::unavailable("some of its series have just moved to another receiver; try again"));
    }
    Ok(status)
}

/// Responds with a list, which has an entry for the tenant of the request or for each tenant.
pub(crate) async fn tsdb(
    State(receiver): State<Arc<Receiver>>,
    Query(params): Query<Params>,
    headers: HeaderMap,
) -> Result<Json<Value>, Refusal> {
    let tenants = &receiver.rules.tenants;
    if params.all_tenants && headers.contains_key(&tenants.flags.header) {
        return Err(Refusal::invalid(format!("use either all_tenants or the header {}", tenants.flags.header)));
    }
    let wanted = tenants.of_request(&headers)?;
    let mut streams = BTreeMap::<String, Vec<_>>::new();
    for stream in receiver.journal.head().streams() {
        let tenant = stream.external().get(&tenants.flags.label_name).unwrap_or_default();
        if params.all_tenants || tenant == wanted {
            streams.entry(tenant.to_owned()).or_default().push(stream);
        }
    }
    let mut data = Vec::new();
    for (tenant, streams) in streams {
        let mut status = json!(count(&receiver, streams, None, params.limit.map(NonZeroU32::get)).await?);
        status["tenant"] = tenant.into();
        data.push(status);
    }
    Ok(Json(json!({"status": "success", "data": data})))
}
