//! Exporting spans with OTLP, as configured by `--tracing.config` of Thanos.

mod http;
mod otlp;
mod sampler;

use std::time::Duration;

use clap::Args;
use farview_config::{PairSpec, PathOrContent, yaml};
use opentelemetry::KeyValue;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SdkTracerProvider;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tracing::Subscriber;
use tracing_subscriber::registry::LookupSpan;

use otlp::{Exporter, Otlp};

/// The flags `--tracing.config` and `--tracing.config-file`.
#[derive(Debug)]
pub struct TracingConfig;

impl PairSpec for TracingConfig {
    const NAME: &'static str = "tracing.config";
    const ABOUT: &'static str = "YAML with the tracing configuration, see https://thanos.io/tip/thanos/tracing.md/";
    const GROUP: &'static str = "Tracing";
}

/// `--tracing.*`.
#[derive(Debug, Clone, Default, Args)]
pub struct TracingFlags {
    /// The tracing configuration.
    #[command(flatten)]
    pub config: PathOrContent<TracingConfig>,
}

/// The other types of Thanos.
const OTHER_TYPES: [&str; 5] = ["JAEGER", "STACKDRIVER", "GOOGLE_CLOUD", "ELASTIC_APM", "LIGHTSTEP"];

/// The reason why tracing could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum TracingError {
    /// The configuration cannot be read.
    #[error(transparent)]
    Config(#[from] farview_config::Error),
    /// A type of collector that Farview does not support.
    #[error(
        "{origin}: tracing type {kind} is not supported, only OTLP is; most collectors support OTLP, including Jaeger"
    )]
    Unsupported {
        /// The flag.
        origin: String,
        /// The configured type.
        kind: String,
        /// Whether Thanos has this type. A service then starts without tracing.
        is_of_thanos: bool,
    },
    /// An invalid value.
    #[error("{origin}: {reason}")]
    Invalid {
        /// The flag.
        origin: String,
        /// The reason.
        reason: String,
    },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Head {
    #[serde(rename = "type")]
    kind: String,
    #[serde(default, rename = "config")]
    _config: IgnoredAny,
}

/// The part of the configuration that depends on the type.
#[derive(Deserialize)]
struct Body {
    #[serde(default)]
    config: Otlp,
}

/// Exports spans. Keep it until the process ends, then call [`Tracer::shut_down`].
#[derive(Debug)]
pub struct Tracer {
    provider: SdkTracerProvider,
}

impl TracingFlags {
    /// Creates the tracer, or returns `None` if tracing is not configured. Needs a Tokio runtime. Does not connect yet.
    pub fn tracer(&self, service: &str) -> Result<Option<Tracer>, TracingError> {
        let Some(head) = self.config.parse::<Head>()? else { return Ok(None) };
        let origin = self.config.origin();
        if !head.kind.eq_ignore_ascii_case("OTLP") {
            let is_of_thanos = OTHER_TYPES.iter().any(|kind| head.kind.eq_ignore_ascii_case(kind));
            return Err(TracingError::Unsupported { origin, kind: yaml::redact(&head.kind), is_of_thanos });
        }
        let invalid = |reason: String| TracingError::Invalid { origin: origin.clone(), reason };
        let Some(Body { config: otlp }) = self.config.parse()? else { return Ok(None) };
        let sampler = sampler::of(&otlp.sampler_type, &otlp.sampler_param).map_err(&invalid)?;
        let exporter = otlp.exporter().map_err(&invalid)?;
        let name = if otlp.service_name.is_empty() { format!("farview-{service}") } else { otlp.service_name };
        let attributes = otlp.resource_attributes.into_iter().map(|(k, v)| KeyValue::new(k, v));
        let resource = Resource::builder().with_service_name(name).with_attributes(attributes).build();
        let builder = SdkTracerProvider::builder().with_sampler(sampler).with_resource(resource);
        let builder = match exporter {
            Exporter::Grpc(exporter) => builder.with_batch_exporter(exporter),
            Exporter::Http(exporter) => builder.with_batch_exporter(exporter),
        };
        Ok(Some(Tracer { provider: builder.build() }))
    }
}

impl Tracer {
    /// Returns the layer that converts `tracing` spans to exported spans.
    pub fn layer<S>(&self) -> tracing_opentelemetry::OpenTelemetryLayer<S, opentelemetry_sdk::trace::SdkTracer>
    where
        S: Subscriber + for<'a> LookupSpan<'a>,
    {
        tracing_opentelemetry::layer().with_tracer(self.provider.tracer("farview"))
    }

    /// Exports the remaining spans, with a timeout of a few seconds. Blocks, so it must not be called on a thread of the runtime.
    pub fn shut_down(self) {
        if let Err(e) = self.provider.shutdown_with_timeout(Duration::from_secs(5)) {
            tracing::warn!(error = %e, "failed to export the last spans");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tracer(yaml: &str) -> Result<Option<Tracer>, String> {
        let flags = TracingFlags { config: PathOrContent::inline(yaml) };
        flags.tracer("query").map_err(|e| e.to_string())
    }

    #[tokio::test]
    async fn otlp_is_supported_and_invalid_settings_are_named() {
        assert!(TracingFlags::default().tracer("query").unwrap().is_none());
        let otlp = "type: OTLP\nconfig: {client_type: grpc, endpoint: 'localhost:1', insecure: true, headers: {a: b}}";
        assert!(tracer(otlp).unwrap().is_some());
        assert!(tracer("# none\n").unwrap().is_none());
        // The template from the documentation of Thanos, with numbers and booleans where strings are expected.
        let template = "type: OTLP\nconfig: {client_type: '', service_name: 1, resource_attributes: {ha: true, n: 1}, reconnection_period: 0s, compression: '', insecure: false, endpoint: '', url_path: '', timeout: 0s, retry_config: {retry_enabled: false, retry_initial_interval: 0s}, headers: {}, tls_config: {ca_file: '', cert_file: '', key_file: '', server_name: '', insecure_skip_verify: false}, sampler_type: '', sampler_param: ''}";
        assert!(tracer(template).unwrap().is_some());
        let refused = [
            ("type: JAEGER", "type JAEGER is not supported, only OTLP is"),
            ("type: OTLP\nconfig: {client_type: udp}", "client_type \"udp\" is not known, use grpc or http"),
            ("type: OTLP\nconfig: {client_type: grpc, sampler_type: dice}", "sampler_type \"dice\" is not known"),
            ("type: OTLP\nconfig: {clienttype: grpc}", "config: unknown key clienttype, did you mean client_type?"),
        ];
        for (yaml, reason) in refused {
            let error = tracer(yaml).map(|_| ()).unwrap_err();
            assert!(error.starts_with("--tracing.config: ") && error.contains(reason), "{error}");
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn spans_can_be_exported_over_http() {
        use opentelemetry::trace::{Tracer as _, TracerProvider as _};
        use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
        use prost::Message;
        use std::io::Read;
        let (sent, mut taken) = tokio::sync::mpsc::channel(1);
        let post = move |headers: axum::http::HeaderMap, body: bytes::Bytes| async move {
            assert_eq!(
                (&headers["x-key"], &headers["content-type"]),
                (&"k".parse().unwrap(), &"application/x-protobuf".parse().unwrap())
            );
            sent.send((headers.contains_key("content-encoding"), body)).await.unwrap();
        };
        let app = axum::Router::new().route("/otlp/v1/traces", axum::routing::post(post));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move { axum::serve(listener, app).await.unwrap() });
        for compression in ["none", "gzip"] {
            let yaml = format!(
                "type: OTLP\nconfig: {{client_type: http, endpoint: '{address}', insecure: true, url_path: /otlp/v1/traces, headers: {{X-Key: k}}, compression: {compression}}}"
            );
            let tracer = tracer(&yaml).unwrap().unwrap();
            tracer.provider.tracer("test").start("a span");
            let ended = tokio::task::spawn_blocking(|| tracer.shut_down());
            let (packed, body) = taken.recv().await.unwrap();
            ended.await.unwrap();
            assert_eq!(packed, compression == "gzip");
            let mut plain = body.to_vec();
            if packed {
                plain.clear();
                flate2::read::GzDecoder::new(&body[..]).read_to_end(&mut plain).unwrap();
            }
            let request = ExportTraceServiceRequest::decode(&plain[..]).unwrap();
            assert_eq!(request.resource_spans[0].scope_spans[0].spans[0].name, "a span");
        }
    }
}
