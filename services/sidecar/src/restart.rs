//! Detects a Prometheus that is ready after a restart but has not scraped its targets yet. Its answers about the
//! present are outdated or empty.

use farview_config::PromDuration;
use farview_model::targets::TargetHealth;
use farview_model::time::unix_millis;
use farview_model::{METRIC_NAME, Matcher, TimeRange};
use farview_prometheus::{Prometheus, seconds};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value as Json;
use std::time::{Duration, Instant, SystemTime};

/// A Prometheus that has found no targets within this time is assumed to have none.
const DISCOVERY_TIME: Duration = Duration::from_secs(5 * 60);
/// Prometheus' default lookback delta, ms.
const LOOKBACK: i64 = 5 * 60_000;

/// A restart of Prometheus. Times are in ms.
pub(crate) struct Restart {
    /// The time at which the first missed scrape was due, at the latest.
    pub(crate) due: i64,
    started: i64,
    /// The global scrape interval.
    interval: i64,
    noticed: Instant,
}

impl Restart {
    /// Returns the last start of Prometheus, or `None` if it has no scrape jobs or had not scraped before.
    pub(crate) async fn find(prometheus: &Prometheus, timeout: Duration) -> anyhow::Result<Option<Self>> {
        #[derive(Deserialize)]
        struct File {
            global: Global,
            scrape_configs: Option<IgnoredAny>,
            scrape_config_files: Option<IgnoredAny>,
        }
        #[derive(Deserialize)]
        struct Global {
            scrape_interval: PromDuration,
        }
        let (config, _): (Json, _) = prometheus.get("/api/v1/status/config", &[], timeout).await?;
        let yaml = config["yaml"].as_str().unwrap_or_default();
        let file: File = farview_config::yaml::from_str_verbatim(yaml, "the configuration of Prometheus")?;
        if file.scrape_configs.or(file.scrape_config_files).is_none() {
            return Ok(None);
        }
        let (runtime, _): (Json, _) = prometheus.get("/api/v1/status/runtimeinfo", &[], timeout).await?;
        let started = runtime["startTime"].as_str().unwrap_or_default().parse::<jiff::Timestamp>()?.as_millisecond();
        let last = last_scrape(prometheus, started, timeout).await?;
        let up = [Matcher::equal(METRIC_NAME, "up")];
        let earlier = TimeRange::new(0, started);
        if last.is_none() && prometheus.series(&up, earlier, 1, timeout).await?.0.is_empty() {
            return Ok(None);
        }
        let interval = file.global.scrape_interval.as_millis();
        let due = last.unwrap_or(started - LOOKBACK) + interval;
        Ok(Some(Self { due, started, interval, noticed: Instant::now() }))
    }

    /// Reports whether Prometheus has scraped all targets, or has been scraping for a whole interval. Targets with longer
    /// intervals and new ones do not count after that.
    pub(crate) async fn is_over(&self, prometheus: &Prometheus, timeout: Duration) -> anyhow::Result<bool> {
        #[derive(Deserialize)]
        struct Target {
            health: TargetHealth,
        }
        let earlier = last_scrape(prometheus, unix_millis(SystemTime::now()) - self.interval, timeout).await?;
        if earlier.is_some_and(|scraped| scraped > self.started) {
            return Ok(true);
        }
        let targets: Vec<Target> = crate::targets::active(prometheus, None, timeout).await?;
        Ok(match &targets[..] {
            [] => self.noticed.elapsed() > DISCOVERY_TIME,
            all => all.iter().all(|target| target.health != TargetHealth::Unknown),
        })
    }
}

/// Returns the time of the last scrape within the lookback delta before `at`.
async fn last_scrape(prometheus: &Prometheus, at: i64, timeout: Duration) -> anyhow::Result<Option<i64>> {
    let params = [("query", "max(timestamp(up))".to_owned()), ("time", seconds(at))];
    let (data, _): (Json, _) = prometheus.get("/api/v1/query", &params, timeout).await?;
    let value = data["result"][0]["value"][1].as_str().and_then(|text| text.parse::<f64>().ok());
    Ok(value.map(|seconds| (seconds * 1_000.0) as i64))
}
