//! Serves the Alertmanagers of Prometheus, its scrape pools, and the metadata of its targets.

use crate::store::PrometheusStore;
use farview_bootstrap::JsonMethod;
use farview_model::TimeRange;
use farview_storeapi::federated::WithWarnings;
use farview_storeapi::lists::{self, ListRequest};
use farview_storeapi::request::matchers_from_proto;
use serde_json::Value;
use std::sync::Arc;
use tonic::Status;

#[derive(Clone)]
pub(crate) struct ListsMethod(pub(crate) Arc<PrometheusStore>);

#[tonic::async_trait]
impl JsonMethod for ListsMethod {
    const SERVICE: &'static str = lists::SERVICE;
    const PATH: &'static str = lists::PATH;
    type Request = ListRequest;
    type Response = WithWarnings<Vec<Value>>;

    async fn call(&self, request: ListRequest) -> Result<Self::Response, Status> {
        let PrometheusStore { prometheus, limits, .. } = &*self.0;
        if request.list == lists::ALERTMANAGERS {
            let (data, warnings) = prometheus.get::<Value>("/api/v1/alertmanagers", &[], limits.timeout).await?;
            return Ok((data["activeAlertmanagers"].as_array().cloned().unwrap_or_default(), warnings));
        }
        let snapshot = self.0.ready()?;
        let Some(own) = self.0.reduce(&snapshot, &matchers_from_proto(&request.targets)?, TimeRange::ALL) else {
            return Ok(Default::default());
        };
        if request.list == lists::SCRAPE_POOLS {
            // A tenant with a part of the targets may only know the pools of these.
            if !own.matchers.is_empty() {
                return Ok(Default::default());
            }
            let (data, warnings) = prometheus.get::<Value>("/api/v1/scrape_pools", &[], limits.timeout).await?;
            return Ok((data["scrapePools"].as_array().cloned().unwrap_or_default(), warnings));
        }
        let mut params = vec![("metric", request.metric), ("limit", request.limit.to_string())];
        params
            .extend((!own.matchers.is_empty()).then(|| ("match_target", farview_prometheus::selector(&own.matchers))));
        let asked = prometheus.get::<Vec<Value>>("/api/v1/targets/metadata", &params, limits.timeout);
        let (mut entries, warnings) = self.0.in_turn(asked).await?;
        for target in entries.iter_mut().filter_map(|entry| entry.get_mut("target")?.as_object_mut()) {
            target.extend(snapshot.external.iter().map(|(name, value)| (name.to_owned(), value.into())));
        }
        Ok((entries, warnings))
    }
}
