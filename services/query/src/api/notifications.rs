//! `/notifications`: problems that users should know about. A tenant does not see the labels of other tenants.

use super::error::ApiError;
use super::params::Params;
use super::{Api, response};
use crate::request::Tenant;
use axum::extract::State;
use axum::response::Response;
use axum::response::sse::{Event, KeepAlive, Sse};
use farview_storeapi::MissingData;
use futures::{Stream, stream};
use serde_json::{Value as Json, json};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

#[derive(Debug, Clone, PartialEq, Eq)]
struct Notification {
    text: String,
    since: SystemTime,
    /// Set if the problem makes data missing.
    missing: Option<MissingData>,
}

impl Notification {
    fn json(&self, active: bool) -> Json {
        let date = jiff::Timestamp::try_from(self.since).map(|t| t.to_string()).unwrap_or_default();
        let mut json = json!({ "text": self.text, "date": date, "active": active });
        if let Some(missing) = &self.missing {
            json["missing"] = response::missing_data(missing);
        }
        json
    }
}

/// Returns the current problems: missing data, notices of endpoints, DNS names that cannot be confirmed, and invalid files.
fn current(api: &Api, tenant: &Tenant) -> Vec<Notification> {
    let endpoints = &api.endpoints;
    let missing = endpoints.missing_data(&api.settings.replica_labels).into_iter();
    let missing = missing.filter(|missing| tenant.may_see(&missing.labels)).map(|missing| Notification {
        text: missing.to_string(),
        since: SystemTime::UNIX_EPOCH + Duration::from_millis(missing.since.unsigned_abs()),
        missing: Some(missing),
    });
    let notices = endpoints.all().into_iter().filter_map(|endpoint| {
        let info = endpoint.live?.identity;
        let is_visible = info.label_sets.iter().all(|labels| tenant.may_see(labels));
        let notices = if is_visible { info.notices.clone() } else { Vec::new() };
        Some(notices.into_iter().map(move |notice| Notification {
            text: format!("{} {}: {notice}", info.component, endpoint.address),
            since: endpoint.status.since,
            missing: None,
        }))
    });
    let stale = endpoints.targets().into_iter().filter(|target| target.stale).map(|target| Notification {
        text: format!("the addresses of {} have not been confirmed by DNS for over an hour", target.target),
        since: target.last_success.unwrap_or(api.started),
        missing: None,
    });
    let files = endpoints.files().into_iter().filter_map(|(flag, status)| {
        let text = format!("the file of {flag} is invalid: {}", status.error?);
        Some(Notification { text, since: status.loaded.unwrap_or(api.started), missing: None })
    });
    missing.chain(notices.flatten()).chain(stale).chain(files).collect()
}

/// `/notifications`
pub(super) async fn notifications(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let all = current(&api, &params.tenant(&api.settings)?);
    Ok(response::local(&all.iter().map(|notification| notification.json(true)).collect()))
}

/// `/notifications/live`: current problems and then all changes, as server-sent events.
pub(super) async fn live_notifications(
    State(api): State<Arc<Api>>,
    params: Params,
) -> Result<Sse<impl Stream<Item = Result<Event, Infallible>>>, ApiError> {
    let tenant = params.tenant(&api.settings)?;
    let changes = api.endpoints.changes();
    let ready = api.readiness.subscribe();
    let begun = (api, changes, ready, Vec::new(), true);
    let events = stream::unfold(begun, move |(api, mut changes, mut ready, sent, first)| {
        let tenant = tenant.clone();
        async move {
            let mut first = first;
            loop {
                if !std::mem::take(&mut first) {
                    tokio::select! {
                        changed = changes.changed() => changed.ok()?,
                        changed = ready.changed() => changed.ok()?,
                    }
                }
                // Clients that wait for the next event must not delay the shutdown.
                if api.readiness.is_shutting_down() {
                    return None;
                }
                let now = current(&api, &tenant);
                let new = now.iter().filter(|one| !sent.contains(*one)).map(|one| one.json(true));
                let resolved = sent.iter().filter(|one| !now.contains(one)).map(|one| one.json(false));
                let events: Vec<_> =
                    new.chain(resolved).map(|json| Ok(Event::default().data(json.to_string()))).collect();
                if !events.is_empty() {
                    return Some((stream::iter(events), (api, changes, ready, now, false)));
                }
            }
        }
    });
    Ok(Sse::new(futures::StreamExt::flatten(events)).keep_alive(KeepAlive::default()))
}
