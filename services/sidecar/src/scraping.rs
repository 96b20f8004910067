//! Tells query services which series Prometheus has made from its scrapes, so that they know whether one replica can answer for the other.

mod series;

use crate::store::PrometheusStore;
use farview_bootstrap::JsonMethod;
use farview_model::TimeRange;
use farview_storeapi::StoreError;
use farview_storeapi::fingerprints::hash;
use farview_storeapi::inventory::{self, TargetDigest};
use serde::{Deserialize, Serialize};
use serde_json::Value;
pub(crate) use series::TargetSeries;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tonic::Status;

/// Time for which the settings are reused. Reading them costs as much as a query of some thousand series.
const MAX_AGE: Duration = Duration::from_secs(5);

/// The answer to a query service.
#[derive(Serialize)]
pub(crate) struct Scraping {
    #[serde(flatten)]
    settings: Settings,
    targets: Vec<TargetDigest>,
}

#[derive(Clone, Serialize)]
struct Settings {
    /// It is equal for servers that make the same samples from the same scrape.
    digest: u64,
    /// The jobs whose series may have the labels of other targets.
    proxy_jobs: BTreeSet<String>,
}

#[derive(Deserialize)]
struct Target {
    labels: BTreeMap<String, String>,
}

/// The parts of the configuration of Prometheus that decide about its series.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Configuration {
    scrape_configs: Vec<BTreeMap<String, Value>>,
    remote_read: Vec<Value>,
}

impl Configuration {
    /// Reports whether `up` accounts for all samples: none come from elsewhere, and none can be deleted.
    fn has_only_scrapes(&self, is_set: impl Fn(&str) -> bool) -> bool {
        let receives = is_set("web.enable-remote-write-receiver") || is_set("web.enable-otlp-receiver");
        self.remote_read.is_empty() && !is_set("web.enable-admin-api") && (!receives || self.scrape_configs.is_empty())
    }

    /// Returns the scrape pools whose series may have another `instance` than their target.
    fn proxy_pools(&self) -> Vec<&str> {
        let sets_instance = |rule: &Value| {
            rule["action"] == "labelmap"
                || rule["target_label"].as_str().is_some_and(|name| name == "instance" || name.contains('$'))
        };
        let proxies = self.scrape_configs.iter().filter(|pool| {
            let rules = pool.get("metric_relabel_configs").and_then(Value::as_array);
            pool.get("honor_labels").is_some_and(|value| value == true)
                || rules.into_iter().flatten().any(sets_instance)
        });
        proxies.filter_map(|pool| pool.get("job_name")?.as_str()).collect()
    }

    /// The choice of targets is left out, because `up` shows it.
    fn digest(&self) -> u64 {
        let is_for_targets =
            |key: &str| key.ends_with("_sd_configs") || ["static_configs", "relabel_configs"].contains(&key);
        let settings = self.scrape_configs.iter().flatten().filter(|(key, _)| !is_for_targets(key));
        hash(Vec::from_iter(settings.map(|(key, value)| (key, value.to_string()))))
    }
}

/// The settings, and the time at which they were read.
type Reading = (Option<Settings>, Instant);

#[derive(Clone)]
pub(crate) struct ScrapingMethod {
    store: Arc<PrometheusStore>,
    series: Arc<TargetSeries>,
    settings: Arc<Mutex<Option<Reading>>>,
}

impl ScrapingMethod {
    pub(crate) fn new(store: Arc<PrometheusStore>, series: TargetSeries) -> Self {
        Self { store, series: Arc::new(series), settings: Arc::default() }
    }

    async fn settings(&self) -> Result<Option<Settings>, StoreError> {
        let mut known = self.settings.lock().await;
        if let Some((settings, _)) = known.as_ref().filter(|(_, time)| time.elapsed() < MAX_AGE) {
            return Ok(settings.clone());
        }
        let settings = self.read_settings().await?;
        *known = Some((settings.clone(), Instant::now()));
        Ok(settings)
    }

    async fn read_settings(&self) -> Result<Option<Settings>, StoreError> {
        let PrometheusStore { prometheus, limits, .. } = &*self.store;
        let configuration: Configuration = prometheus.configuration(limits.timeout).await?;
        let flags = prometheus.flags(limits.timeout).await?;
        if !configuration.has_only_scrapes(|flag| flags.get(flag).is_some_and(|value| value == "true")) {
            return Ok(None);
        }
        let mut proxy_jobs = BTreeSet::new();
        for pool in configuration.proxy_pools() {
            let targets: Vec<Target> = crate::targets::active(prometheus, Some(pool), limits.timeout).await?;
            proxy_jobs.insert(pool.to_owned());
            proxy_jobs.extend(targets.into_iter().filter_map(|mut target| target.labels.remove("job")));
        }
        Ok(Some(Settings { digest: hash((configuration.digest(), flags.get("enable-feature"))), proxy_jobs }))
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
    type Response = Option<Scraping>;

    async fn call(&self, request: String) -> Result<Option<Scraping>, Status> {
        let (metrics, mint, maxt): (Vec<String>, i64, i64) =
            serde_json::from_str(&request).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let Some(settings) = self.settings().await? else { return Ok(None) };
        if self.records_any(&metrics).await? {
            return Ok(None);
        }
        let targets = self.series.digests(metrics, TimeRange::new(mint, maxt)).await;
        Ok(targets.map(|targets| Scraping { settings, targets }))
    }
}
