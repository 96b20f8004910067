//! Requests to the HTTP API of a query service.

use crate::service::{HTTP, Service};
use crate::{HOUR, MINUTE};
use anyhow::{Context, ensure};
use farview_model::time::rfc3339;
use farview_model::{Labels, TimeRange};
use serde_json::Value;
use std::fmt;

/// A request for the sums of the samples in each hour.
pub(crate) struct Request {
    /// Whole hours.
    pub(crate) range: TimeRange,
    /// The maximum resolution, ms.
    pub(crate) resolution: i64,
    pub(crate) deduplicates: bool,
    /// Whether the pods are added up, which leaves can do.
    pub(crate) aggregates: bool,
    /// The only cluster that is selected.
    pub(crate) cluster: Option<&'static str>,
}

pub(crate) struct Answer {
    /// The labels of each series, and the end and the sum of each hour.
    pub(crate) series: Vec<(Labels, Vec<(i64, u64)>)>,
    pub(crate) warnings: Vec<String>,
    pub(crate) infos: Vec<String>,
    /// Whether some steps are from the cache.
    pub(crate) is_cached: bool,
}

impl Request {
    fn text(&self) -> String {
        let cluster = self.cluster.map(|name| format!(", cluster=\"{name}\"")).unwrap_or_default();
        let sums = format!("sum_over_time({{__name__=~\"pushed|scraped\"{cluster}}}[1h])");
        if self.aggregates { format!("sum by (cluster, generation, replica, job) ({sums})") } else { sums }
    }

    pub(crate) async fn ask(&self, service: &Service) -> anyhow::Result<Answer> {
        let start = rfc3339(self.range.mint + HOUR - 1);
        let end = rfc3339(self.range.maxt);
        let dedup = self.deduplicates;
        let seconds = self.resolution / 1_000;
        let options = format!("start={start}&end={end}&step=1h&dedup={dedup}&max_source_resolution={seconds}s");
        Answer::of(service, &self.text(), &options).await
    }
}

impl Answer {
    /// Evaluates a range query. `options` has the other parameters.
    pub(crate) async fn of(service: &Service, text: &str, options: &str) -> anyhow::Result<Self> {
        let query: String = text.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let response = service.call(HTTP, &format!("GET /api/v1/query_range?query={query}&{options}"), "", &[]).await?;
        ensure!(response.is_success(), "the query failed: {}", String::from_utf8_lossy(&response.body));
        let json: Value = serde_json::from_slice(&response.body)?;
        let texts = |name| list(&json[name]).iter().filter_map(Value::as_str).map(str::to_owned).collect();
        Ok(Self {
            series: list(&json["data"]["result"]).iter().map(series).collect::<anyhow::Result<_>>()?,
            warnings: texts("warnings"),
            infos: texts("infos"),
            is_cached: ["farview; hit", "farview; fwd=partial"].iter().any(|status| response.head.contains(status)),
        })
    }
}

fn list(json: &Value) -> &[Value] {
    json.as_array().map(Vec::as_slice).unwrap_or_default()
}

fn series(json: &Value) -> anyhow::Result<(Labels, Vec<(i64, u64)>)> {
    let pairs = json["metric"].as_object().context("a series has no labels")?.iter();
    let labels = Labels::from_pairs(pairs.filter_map(|(name, value)| Some((name.as_str(), value.as_str()?))));
    let point = |point: &Value| Some(((point[0].as_f64()? * 1_000.0).round() as i64, point[1].as_str()?.parse().ok()?));
    let points = list(&json["values"]).iter();
    let points = points.map(|it| point(it).with_context(|| format!("{labels} has the point {it}")));
    let points = points.collect::<anyhow::Result<_>>()?;
    Ok((labels, points))
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let from = rfc3339(self.range.mint);
        let to = rfc3339(self.range.maxt);
        let minutes = self.resolution / MINUTE;
        write!(f, "{} from {from} to {to}, resolution {minutes}m, deduplication {}", self.text(), self.deduplicates)
    }
}
