//! OTLP over HTTP: posts batches of spans to a collector as protobuf (<https://opentelemetry.io/docs/specs/otlp/#otlphttp>).

use farview_config::tls::Clients;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderValue};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::transform::common::tonic::ResourceAttributesWithSchema;
use opentelemetry_proto::transform::trace::tonic::group_spans_by_resource_and_scope;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::{OTelSdkError, OTelSdkResult};
use opentelemetry_sdk::trace::{SpanData, SpanExporter};
use prost::Message;
use std::io::Write;
use std::time::Duration;
use tokio::runtime::Handle;

/// Delays before a batch is sent again after a temporary error.
const RETRIES: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(2)];

/// Posts spans to a URL.
#[derive(Debug)]
pub(super) struct HttpExporter {
    /// Needed because the exporting thread does not belong to a runtime.
    pub(super) runtime: Handle,
    pub(super) clients: Clients<reqwest::Client>,
    pub(super) url: String,
    pub(super) headers: HeaderMap,
    pub(super) gzip: bool,
    /// Timeout of a single attempt.
    pub(super) timeout: Duration,
    pub(super) resource: ResourceAttributesWithSchema,
}

impl HttpExporter {
    fn request(&self, batch: Vec<SpanData>) -> std::io::Result<reqwest::RequestBuilder> {
        let resource_spans = group_spans_by_resource_and_scope(batch, &self.resource);
        let mut body = ExportTraceServiceRequest { resource_spans }.encode_to_vec();
        let mut headers = self.headers.clone();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
        if self.gzip {
            let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
            packed.write_all(&body)?;
            body = packed.finish()?;
            headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        Ok(self.clients.current().post(&self.url).headers(headers).timeout(self.timeout).body(body))
    }
}

async fn send(request: reqwest::RequestBuilder) -> Result<(), String> {
    let mut waits = RETRIES.iter();
    loop {
        let Some(attempt) = request.try_clone() else { return Err("the request cannot be sent again".to_owned()) };
        let (problem, passes) = match attempt.send().await {
            Ok(answer) if answer.status().is_success() => return Ok(()),
            Ok(answer) => {
                let status = answer.status();
                (format!("the collector returned {status}"), matches!(status.as_u16(), 429 | 502..=504))
            }
            Err(error) => (error.to_string(), true),
        };
        match waits.next() {
            Some(wait) if passes => tokio::time::sleep(*wait).await,
            _ => return Err(problem),
        }
    }
}

impl SpanExporter for HttpExporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let failed = |text: String| OTelSdkError::InternalFailure(text);
        let request = self.request(batch).map_err(|error| failed(error.to_string()))?;
        self.runtime.spawn(send(request)).await.map_err(|error| failed(error.to_string()))?.map_err(failed)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.resource = resource.into();
    }
}
