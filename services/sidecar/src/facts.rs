//! Reports the facts about Prometheus to the doctor.

use crate::state::CurrentSnapshot;
use farview_facts::prometheus::{self as facts, MAX_TARGETS};
use farview_facts::{Range, Reporter};
use farview_model::{Budget, Labels, RelabelConfig, relabel};
use farview_prometheus::{OwnMetrics, Prometheus};
use farview_storeapi::StoreError;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Timeout of each request to Prometheus.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The beginnings of the flags that are reported. Others may contain secrets.
const FLAGS: [&str; 6] =
    ["query.lookback-delta", "storage.tsdb.", "web.enable-", "web.listen-address", "web.config.file", "config.file"];
/// Maximum memory for the list of targets, in bytes.
const MAX_TARGET_BYTES: u64 = 64 << 20;
/// Maximum number of targets that are read with all their discovered labels.
const MAX_LISTED_TARGETS: usize = 2_000;
/// The usual lookback delta, in ms.
const LOOKBACK: i64 = 300_000;
/// Tolerance between the start of Prometheus and the time of a file, which a file server may have set, in ms.
const FILE_CLOCK_TOLERANCE: i64 = 600_000;

/// Asks Prometheus for the facts.
pub(crate) struct PrometheusFacts {
    pub(crate) prometheus: Prometheus,
    pub(crate) state: Arc<CurrentSnapshot>,
    /// `--tsdb.path`
    pub(crate) folder: PathBuf,
    pub(crate) is_uploaded: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Runtime {
    start_time: String,
    reload_config_success: bool,
}

#[derive(Deserialize)]
struct Scalar {
    result: (f64, String),
}

/// The parts of `prometheus.yml` that the doctor needs.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Configuration {
    alerting: Alerting,
    rule_files: Vec<String>,
    scrape_configs: Vec<Job>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Alerting {
    #[serde(deserialize_with = "reported_rules")]
    alert_relabel_configs: Vec<RelabelConfig>,
    /// Each of them can have rules of its own.
    alertmanagers: Vec<Self>,
}

/// Reads the rules for relabelling that Prometheus reports. It prints the default of `replacement`, and leaves out an empty one.
fn reported_rules<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Vec<RelabelConfig>, D::Error> {
    let parse = |mut rule: serde_json::Map<String, serde_json::Value>| {
        if rule.get("action").is_none_or(|action| action == "replace") {
            rule.entry("replacement").or_insert("".into());
        }
        serde_json::from_value(rule.into()).map_err(serde::de::Error::custom)
    };
    Vec::deserialize(from)?.into_iter().map(parse).collect()
}

#[derive(Deserialize)]
struct Job {
    #[serde(alias = "scrapePool")]
    job_name: String,
    #[serde(alias = "scrapeInterval")]
    scrape_interval: farview_config::PromDuration,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ActiveTargets {
    active_targets: Vec<Job>,
}

impl Configuration {
    fn alert_labels(&self, external: &Labels) -> Option<Labels> {
        let first = self.alerting.alertmanagers.first().filter(|_| !self.rule_files.is_empty())?;
        relabel(&relabel(external, &self.alerting.alert_relabel_configs)?, &first.alert_relabel_configs)
    }
}

impl PrometheusFacts {
    pub(crate) fn report_to(self, reporter: &Reporter) {
        let this = Arc::new(self);
        reporter.add("Prometheus", move |inquiry| {
            let this = Arc::clone(&this);
            async move {
                let found = this.read().await.map_err(|error| error.to_string());
                inquiry.own(|own| own.prometheus = Some(found));
            }
        });
    }

    async fn read(&self) -> Result<facts::Prometheus, StoreError> {
        let prometheus = &self.prometheus;
        prometheus.ready(TIMEOUT).await?;
        let asked = farview_facts::now();
        let (time, _): (Scalar, _) =
            prometheus.get("/api/v1/query", &[("query", "time()".to_owned())], TIMEOUT).await?;
        let time = (time.result.0 * 1_000.0) as i64;
        let answered = farview_facts::now();
        let (labels, version, mut flags, out_of_order_window, metrics, (runtime, _), targets) = tokio::try_join!(
            prometheus.external_labels(TIMEOUT),
            prometheus.version(TIMEOUT),
            prometheus.flags(TIMEOUT),
            prometheus.out_of_order_window(TIMEOUT),
            prometheus.own_metrics(TIMEOUT),
            prometheus.get::<Runtime>("/api/v1/status/runtimeinfo", &[], TIMEOUT),
            async { Ok(self.targets(time).await.unwrap_or_default()) },
        )?;
        flags.retain(|name, _| FLAGS.iter().any(|start| name.starts_with(start)));
        let millis = |name| metrics.value(name).map(|seconds| (seconds * 1_000.0) as i64);
        let started = millis("process_start_time_seconds");
        let is_cut = metrics.value("prometheus_tsdb_size_retentions_total").is_some_and(|count| count > 0.0);
        let oldest = millis("prometheus_tsdb_lowest_timestamp_seconds").filter(|_| is_cut);
        let renamed = self.state.get().renamed.clone().into_iter();
        let folder = self.folder.clone();
        let wrong_folder = tokio::task::spawn_blocking(move || wrong_folder(&folder, &metrics, started)).await;
        let configuration: Configuration = prometheus.configuration(TIMEOUT).await.unwrap_or_default();
        Ok(facts::Prometheus {
            alert_labels: configuration.alert_labels(&labels).as_ref().map(farview_model::Labels::to_map),
            slowest_job: configuration
                .scrape_configs
                .into_iter()
                .chain(self.jobs_of_targets().await.unwrap_or_default())
                .map(|job| (job.scrape_interval.as_millis(), job.job_name))
                .max(),
            id: runtime.start_time,
            version,
            started,
            labels: labels.to_map(),
            flags,
            out_of_order_window,
            reload_failed: !runtime.reload_config_success,
            clock_ahead: time.saturating_sub(time.clamp(asked, answered.max(asked))),
            targets,
            kept_by_size: oldest.map(|oldest| time.saturating_sub(oldest).max(0)),
            is_uploaded: self.is_uploaded,
            wrong_folder: wrong_folder.unwrap_or_default(),
            renamed: renamed.map(|one| (one.labels.to_map(), Range(one.range.mint, one.range.maxt))).collect(),
        })
    }

    /// Returns the job and interval of each target, unless there are too many. The configuration lacks the intervals that labels set, and
    /// the jobs of `scrape_config_files`.
    async fn jobs_of_targets(&self) -> Result<Vec<Job>, StoreError> {
        let count = [("query", "scalar(count(up) or vector(0))".to_owned())];
        let (count, _): (Scalar, _) = self.prometheus.get("/api/v1/query", &count, TIMEOUT).await?;
        if !count.result.1.parse().is_ok_and(|count: usize| count <= MAX_LISTED_TARGETS) {
            return Ok(Vec::new());
        }
        let targets =
            self.prometheus.get::<ActiveTargets>("/api/v1/targets", &[("state", "active".to_owned())], TIMEOUT).await?;
        Ok(targets.0.active_targets)
    }

    async fn targets(&self, time: i64) -> Result<Vec<u32>, StoreError> {
        let mut held = Budget::root("the list of targets", MAX_TARGET_BYTES).reserve(0)?;
        let up = self.prometheus.query("group by (job, instance) (up)", (time, LOOKBACK), TIMEOUT, &mut held).await?;
        let hashes = up.values.iter().filter_map(|(labels, _)| farview_facts::prometheus::target_hash(labels));
        Ok(hashes.collect::<BTreeSet<_>>().into_iter().take(MAX_TARGETS).collect())
    }
}

/// Returns why `folder` is not the data folder of Prometheus, which begins a new segment of its write-ahead log at each start.
fn wrong_folder(folder: &Path, metrics: &OwnMetrics, started: Option<i64>) -> Option<String> {
    let segment =
        folder.join("wal").join(format!("{:08}", metrics.value("prometheus_tsdb_wal_segment_current")? as u64));
    match std::fs::read_dir(folder).and_then(|_| std::fs::metadata(&segment)?.modified()) {
        Ok(modified) => (farview_model::time::unix_millis(modified) < started? - FILE_CLOCK_TOLERANCE)
            .then(|| "its write-ahead log has not changed since Prometheus started".to_owned()),
        Err(_) if !folder.exists() => Some("it does not exist".to_owned()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            Some("it does not have the write-ahead log of Prometheus".to_owned())
        }
        Err(error) => Some(format!("it cannot be read: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reported_rule_without_a_replacement_removes_its_label() {
        let text = "rule_files: [rules.yml]\nalerting:\n  alertmanagers: [{}]\n  alert_relabel_configs:\n  \
            - {source_labels: [replica], separator: ;, regex: (.*), target_label: replica, action: replace}";
        let configuration: Configuration = farview_config::yaml::from_str(text, "test").unwrap();
        let external = Labels::from_pairs([("cluster", "east"), ("replica", "a")]);
        assert_eq!(configuration.alert_labels(&external), Some(Labels::from_pairs([("cluster", "east")])));
    }
}
