//! Tells query services how Prometheus turns a scrape into series, so that they know whether one replica can answer for the other.

use crate::store::PrometheusStore;
use farview_bootstrap::JsonMethod;
use farview_storeapi::fingerprints::hash;
use farview_storeapi::{StoreError, inventory};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tonic::Status;

/// Time for which the settings are reused. Reading them costs as much as a query of some thousand series.
const MAX_AGE: Duration = Duration::from_secs(5);

/// Maximum time from the start of Prometheus until it first loads its configuration.
const MAX_START: SignedDuration = SignedDuration::from_mins(10);

/// The answer to a query service.
#[derive(Clone, Serialize)]
pub(crate) struct Settings {
    /// It is equal for servers that make the same series from the same scrape.
    digest: u64,
    /// The time of the last reload, in ms. Earlier scrapes may have had other settings.
    since: i64,
    /// The jobs whose series may have the labels of other targets.
    proxy_jobs: BTreeSet<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Runtime {
    start_time: String,
    last_config_time: String,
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
    started: Timestamp,
    settings: Arc<Mutex<Option<Reading>>>,
}

impl ScrapingMethod {
    pub(crate) fn new(store: Arc<PrometheusStore>) -> Self {
        Self { store, started: Timestamp::now(), settings: Arc::default() }
    }

    async fn settings(&self) -> Result<Option<Settings>, StoreError> {
        let since = self.last_reload().await?;
        let mut known = self.settings.lock().await;
        if let Some((settings, _)) = known.as_ref().filter(|(_, time)| time.elapsed() < MAX_AGE)
            && settings.as_ref().is_none_or(|settings| settings.since == since)
        {
            return Ok(settings.clone());
        }
        let settings = self.read_settings(since).await?;
        *known = Some((settings.clone(), Instant::now()));
        Ok(settings)
    }

    /// Returns the value of [`Settings::since`].
    async fn last_reload(&self) -> Result<i64, StoreError> {
        let runtime: Runtime =
            self.store.prometheus.get("/api/v1/status/runtimeinfo", &[], self.store.limits.timeout).await?.0;
        let [Ok(start), Ok(loaded)] =
            [runtime.start_time, runtime.last_config_time].map(|time| time.parse::<Timestamp>())
        else {
            return Ok(i64::MAX);
        };
        let is_reloaded = loaded > self.started || loaded.duration_since(start) > MAX_START;
        // Prometheus reports whole seconds.
        Ok(if is_reloaded { loaded.as_millisecond() + 1_000 } else { i64::MIN })
    }

    async fn read_settings(&self, since: i64) -> Result<Option<Settings>, StoreError> {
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
        // Version 3 writes the label `le` in another way.
        let is_version_3 = self.store.ready()?.supports_utf8_names;
        Ok(Some(Settings {
            digest: hash((configuration.digest(), flags.get("enable-feature"), is_version_3)),
            since,
            proxy_jobs,
        }))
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
    type Response = Option<Settings>;

    async fn call(&self, metrics: String) -> Result<Option<Settings>, Status> {
        let metrics: Vec<String> =
            serde_json::from_str(&metrics).map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(if self.records_any(&metrics).await? { None } else { self.settings().await? })
    }
}
