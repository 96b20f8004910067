//! Sends results by remote write 1.0 (`--remote-write.config`).

use super::WriteError;
use crate::results::old_series::OldSeries;
use anyhow::Context;
use farview_config::{PromDuration, Secret, redact_url};
use farview_httpclient::{HttpClient, HttpClientConfig, add_header, describe};
use farview_model::{Labels, RelabelConfig, relabel};
use farview_proto::prometheus_copy::{self, TimeSeries};
use farview_proto::thanos::{Label, WriteRequest};
use farview_rules::Sample;
use farview_storeapi::corrections::Correction;
use farview_storeapi::notice;
use prost::Message;
use reqwest::Method;
use reqwest::header::HeaderMap;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use url::Url;

/// Time after which a refused request is no longer divided by time, because the results of the present wait behind it.
const MAX_DIVIDING_TIME: Duration = Duration::from_millis(500);

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RemoteWriteFile {
    pub(crate) remote_write: Vec<Endpoint>,
}

/// An entry of `remote_write` in Prometheus' configuration. Fields with an underscore are accepted and ignored.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Endpoint {
    url: String,
    name: String,
    remote_timeout: Option<PromDuration>,
    headers: BTreeMap<String, Secret>,
    write_relabel_configs: Vec<RelabelConfig>,
    send_native_histograms: Option<bool>,
    protobuf_message: String,
    queue_config: QueueConfig,
    #[serde(rename = "*")]
    client: HttpClientConfig,
    #[serde(rename = "send_exemplars")]
    _send_exemplars: IgnoredAny,
    #[serde(rename = "metadata_config")]
    _metadata_config: IgnoredAny,
    #[serde(rename = "round_robin_dns")]
    _round_robin_dns: IgnoredAny,
}

/// The other fields are about shards and a queue of Prometheus, which the ruler does not have.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct QueueConfig {
    max_samples_per_send: usize,
}

pub(crate) struct RemoteWrite {
    http: HttpClient,
    url: Url,
    headers: HeaderMap,
    timeout: Duration,
    external: Labels,
    pub(crate) relabel: Vec<RelabelConfig>,
    sends_histograms: bool,
    pub(super) max_samples: usize,
}

impl RemoteWrite {
    /// Returns a hash of the headers and the path that can name a tenant. It is 0 without any.
    pub(crate) fn tenant_hash(&self) -> u64 {
        let headers =
            self.headers.iter().filter(|(name, _)| ["tenant", "orgid"].iter().any(|part| name.as_str().contains(part)));
        let path = Some(self.url.path()).filter(|path| !path.starts_with("/api/v1/"));
        let names = headers.map(|(_, value)| value.as_bytes()).chain(path.map(str::as_bytes));
        names.map(|name| xxhash_rust::xxh64::xxh64(name, 0)).fold(0, u64::wrapping_add)
    }

    /// Returns the name and the client of an endpoint.
    pub(crate) fn new(config: Endpoint, external: Labels) -> anyhow::Result<(String, Self)> {
        let url = Url::parse(config.url.trim()).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let mut url = url.with_context(|| format!("url: {:?} is not an HTTP URL", redact_url(&config.url)))?;
        if !matches!(config.protobuf_message.as_str(), "" | "prometheus.WriteRequest") {
            tracing::warn!("protobuf_message has no effect, the results are sent with remote write 1.0");
        }
        let mut headers = HeaderMap::new();
        let fixed = [
            ("content-type", "application/x-protobuf"),
            ("content-encoding", "snappy"),
            ("x-prometheus-remote-write-version", "0.1.0"),
        ];
        for (name, value) in config.headers.iter().map(|(name, value)| (name.as_str(), value.expose())).chain(fixed) {
            headers.remove(name);
            add_header(&mut headers, name, value).map_err(anyhow::Error::msg).context("headers")?;
        }
        let http = HttpClient::new(config.client.with_user_of(&mut url))?;
        let name = Some(config.name).filter(|name| !name.is_empty());
        let name = name.unwrap_or_else(|| url[..url::Position::AfterPath].to_owned());
        let max_samples = Some(config.queue_config.max_samples_per_send).filter(|max| *max > 0).unwrap_or(2_000);
        let this = Self {
            http,
            url,
            headers,
            timeout: config.remote_timeout.filter(|time| !time.is_zero()).map_or(Duration::from_secs(30), Into::into),
            external,
            relabel: config.write_relabel_configs,
            sends_histograms: config.send_native_histograms.unwrap_or(true),
            max_samples,
        };
        Ok((name, this))
    }

    /// Returns the labels with which a series is sent, unless it is dropped.
    pub(super) fn labels(&self, labels: &Labels) -> Option<Labels> {
        // The result of a correction is relabelled already. It belongs to the destinations that keep this result.
        if let Some(correction) = Correction::from_labels(labels) {
            return self.labels(&correction.result).map(|_| labels.clone());
        }
        // As in Prometheus, the labels of the series take precedence.
        relabel(&self.external.with(labels), &self.relabel)
    }

    fn series(&self, sample: &Sample) -> Option<TimeSeries> {
        let labels = self.labels(&sample.labels)?;
        let labels = labels.iter().map(|(name, value)| Label { name: name.to_owned(), value: value.to_owned() });
        let mut series = TimeSeries { labels: labels.collect(), ..TimeSeries::default() };
        match &sample.histogram {
            Some(_) if !self.sends_histograms => return None,
            Some(histogram) => series.histograms.push(farview_storeapi::histogram::to_proto(sample.t, histogram)),
            None => series.samples.push(prometheus_copy::Sample { value: sample.value, timestamp: sample.t }),
        }
        Some(series)
    }

    /// Sends samples after the stale markers of the series that they replace. A marker that is refused must not cost a sample.
    pub(super) async fn replace(
        &self,
        samples: &[Sample],
        ended: &[OldSeries],
        is_past: bool,
    ) -> Result<(), WriteError> {
        for markers in ended.iter().flat_map(|old| old.markers.chunks(self.max_samples)) {
            if let Err(error @ WriteError::Temporary(_)) = self.write(markers).await {
                return Err(error);
            }
        }
        if is_past { self.write_in_parts(samples).await } else { self.write(samples).await }
    }

    /// Sends samples, and divides a request that is refused: by metric, and then by time. Prometheus refuses all of it for one sample
    /// that is out of order, or has another value than a stored one.
    async fn write_in_parts(&self, samples: &[Sample]) -> Result<(), WriteError> {
        let began = Instant::now();
        let mut sorted = samples.to_vec();
        sorted.sort_by(|a, b| (a.labels.metric_name(), a.t).cmp(&(b.labels.metric_name(), b.t)));
        let mut left = vec![&sorted[..]];
        let mut result = Ok(());
        while let Some(part @ [first, ..]) = left.pop() {
            let refusal = match self.write(part).await {
                Ok(()) => continue,
                Err(refusal @ WriteError::Refused(_)) => refusal,
                Err(error) => return Err(error),
            };
            let last = &part[part.len() - 1];
            if first.labels.metric_name() != last.labels.metric_name() {
                left.extend(part.chunk_by(|a, b| a.labels.metric_name() == b.labels.metric_name()));
            } else if first.t < last.t && began.elapsed() < MAX_DIVIDING_TIME {
                let (earlier, later) =
                    part.split_at(part.partition_point(|sample| sample.t <= first.t.midpoint(last.t)));
                left.extend([later, earlier]);
            } else {
                result = Err(refusal);
            }
        }
        result
    }

    async fn write(&self, samples: &[Sample]) -> Result<(), WriteError> {
        let timeseries: Vec<TimeSeries> = samples.iter().filter_map(|sample| self.series(sample)).collect();
        if timeseries.is_empty() {
            return Ok(());
        }
        self.send(timeseries).await
    }

    /// Sends a request, also one without series.
    pub(super) async fn send(&self, timeseries: Vec<TimeSeries>) -> Result<(), WriteError> {
        // With only this field, Thanos' message has the same encoding as that of Prometheus.
        let message = WriteRequest { timeseries, ..WriteRequest::default() }.encode_to_vec();
        let body = snap::raw::Encoder::new().compress_vec(&message).map_err(|e| WriteError::Refused(e.to_string()))?;
        let request = self.http.request(Method::POST, self.url.clone()).headers(self.headers.clone());
        let response = self.http.send(request.timeout(self.timeout).body(body)).await.map_err(WriteError::Temporary)?;
        match response.status().as_u16() {
            200..=299 => Ok(()),
            400 | 409 | 413 | 415 | 422 => Err(WriteError::Refused(describe(response).await)),
            // Credentials and routes may be repaired while the results wait.
            _ => Err(match describe(response).await {
                // A limit for series lasts, and all other results would wait behind these.
                text if notice::quotes_refused(&text) => WriteError::Refused(text),
                text => WriteError::Temporary(text),
            }),
        }
    }
}
