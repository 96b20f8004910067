//! Tells query services how Prometheus turns a scrape into series, so that they know whether one replica can answer for the other.

use crate::store::PrometheusStore;
use farview_bootstrap::JsonMethod;
use farview_storeapi::fingerprints::hash;
use farview_storeapi::{StoreError, inventory};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tonic::Status;

/// Time for which the settings are reused. Reading them costs as much as a query of some thousand series.
const MAX_AGE: Duration = Duration::from_secs(5);

/// The parts of the configuration of Prometheus that decide about its series.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Configuration {
    scrape_configs: Vec<BTreeMap<String, Value>>,
    remote_read: Vec<Value>,
}

impl Configuration {
    /// Returns `None` if Prometheus has series from elsewhere. The choice of targets is left out, because `up` shows it.
    fn digest(&self) -> Option<u64> {
        let is_for_targets =
            |key: &str| key.ends_with("_sd_configs") || ["static_configs", "relabel_configs"].contains(&key);
        let settings = self.scrape_configs.iter().flatten().filter(|(key, _)| !is_for_targets(key));
        self.remote_read.is_empty().then(|| hash(Vec::from_iter(settings.map(|(key, value)| (key, value.to_string())))))
    }
}

/// A digest of the settings, and the time at which they were read.
type Settings = (Option<u64>, Instant);

#[derive(Clone)]
pub(crate) struct ScrapingMethod {
    store: Arc<PrometheusStore>,
    settings: Arc<Mutex<Option<Settings>>>,
}

impl ScrapingMethod {
    pub(crate) fn new(store: Arc<PrometheusStore>) -> Self {
        Self { store, settings: Arc::default() }
    }

    async fn settings(&self) -> Result<Option<u64>, StoreError> {
        let mut known = self.settings.lock().await;
        if let Some((digest, _)) = known.filter(|(_, time)| time.elapsed() < MAX_AGE) {
            return Ok(digest);
        }
        let PrometheusStore { prometheus, limits, .. } = &*self.store;
        let configuration: Configuration = prometheus.configuration(limits.timeout).await?;
        let features = prometheus.flags(limits.timeout).await?.remove("enable-feature");
        // Version 3 writes the label `le` in another way.
        let is_version_3 = self.store.ready()?.supports_utf8_names;
        let digest = configuration.digest().map(|digest| hash((digest, features, is_version_3)));
        *known = Some((digest, Instant::now()));
        Ok(digest)
    }

    async fn records_any(&self, metrics: &[String]) -> Result<bool, StoreError> {
        let names = metrics.iter().map(|name| ("rule_name[]", name.clone()));
        let params = Vec::from_iter(names.chain([("type", "record".to_owned())]));
        let answer = self.store.prometheus.get::<Value>("/api/v1/rules", &params, self.store.limits.timeout).await?.0;
        let groups = answer["groups"].as_array().into_iter().flatten();
        let mut rules = groups.filter_map(|group| group["rules"].as_array()).flatten();
        Ok(rules.any(|rule| metrics.iter().any(|name| rule["name"] == *name)))
    }
}

#[tonic::async_trait]
impl JsonMethod for ScrapingMethod {
    const SERVICE: &'static str = "farview.Scraping";
    const PATH: &'static str = inventory::SCRAPING_PATH;
    type Request = String;
    type Response = Option<u64>;

    async fn call(&self, metrics: String) -> Result<Option<u64>, Status> {
        let metrics: Vec<String> =
            serde_json::from_str(&metrics).map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(if self.records_any(&metrics).await? { None } else { self.settings().await? })
    }
}
