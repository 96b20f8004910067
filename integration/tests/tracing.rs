//! Tests the trace of a query, from the caller through query and sidecar to Prometheus, with an OTLP collector.

use farview_integration::Farview;
use farview_integration::process::http;
use farview_testkit::poll;
use farview_testkit::prometheus::{Prometheus, Version};
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{TraceService, TraceServiceServer};
use opentelemetry_proto::tonic::collector::trace::v1::{ExportTraceServiceRequest, ExportTraceServiceResponse};
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value::Value};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};

#[derive(Debug, Clone)]
struct Span {
    service: String,
    name: String,
    trace: String,
    id: Vec<u8>,
    parent: Vec<u8>,
    attributes: BTreeMap<String, String>,
}

/// A collector that stores all received spans.
#[derive(Clone, Default)]
struct Collector(Arc<Mutex<Vec<Span>>>);

fn pairs(attributes: Vec<KeyValue>) -> BTreeMap<String, String> {
    let text = |value: Option<Value>| match value {
        Some(Value::StringValue(text)) => text,
        Some(Value::IntValue(number)) => number.to_string(),
        _ => String::new(),
    };
    attributes.into_iter().map(|pair| (pair.key, text(pair.value.and_then(|value| value.value)))).collect()
}

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        for group in request.into_inner().resource_spans {
            let of = pairs(group.resource.unwrap_or_default().attributes);
            let spans = group.scope_spans.into_iter().flat_map(|scope| scope.spans).map(|span| Span {
                service: of["service.name"].clone(),
                name: span.name,
                trace: span.trace_id.iter().map(|byte| format!("{byte:02x}")).collect(),
                id: span.span_id,
                parent: span.parent_span_id,
                attributes: pairs(span.attributes),
            });
            self.0.lock().extend(spans);
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

impl Collector {
    async fn start() -> (Self, SocketAddr) {
        let this = Self::default();
        let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let service = TraceServiceServer::new(this.clone()).accept_compressed(tonic::codec::CompressionEncoding::Gzip);
        let server = tonic::transport::Server::builder().add_service(service);
        tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
        (this, address)
    }

    /// Waits until a trace has spans of all these services, and the parents of all spans except the first. Returns the spans.
    async fn trace(&self, id: &str, services: &[&str]) -> Vec<Span> {
        let spans = poll("the trace is complete", async || {
            let all = self.0.lock().clone();
            let trace: Vec<Span> = all.iter().filter(|span| span.trace == id).cloned().collect();
            let strangers = trace.iter().filter(|span| !trace.iter().any(|parent| parent.id == span.parent)).count();
            let whole = services.iter().all(|service| trace.iter().any(|span| span.service == *service));
            if whole && strangers == 1 {
                return Ok(trace);
            }
            Err(format!("spans of {services:?} are missing in {trace:#?} of {all:#?}"))
        });
        spans.await.unwrap()
    }
}

fn free() -> SocketAddr {
    farview_testkit::ports::free().unwrap()
}

async fn start(dir: &Path, service: &str, args: &[String]) -> Farview {
    let binary = farview_integration::binary().unwrap();
    let mut farview = Farview::start(&binary, dir, service, service, (free(), free()), args).unwrap();
    farview.ready().await.unwrap();
    farview
}

#[tokio::test(flavor = "multi_thread")]
async fn sampled_or_forced_queries_are_traced_from_caller_to_prometheus() {
    let (collector, address) = Collector::start().await;
    let dir = tempfile::tempdir().unwrap();
    // Debian's builds of Prometheus 2 have no tracing.
    let version = Version::Three;
    let config = format!(
        "global: {{scrape_interval: 200ms, external_labels: {{cluster: a}}}}\n\
         scrape_configs: [{{job_name: x, static_configs: [{{targets: ['localhost:1']}}]}}]\n\
         tracing: {{endpoint: '{address}', client_type: grpc, insecure: true, sampling_fraction: 0}}\n"
    );
    let prometheus = Prometheus::builder().version(version).config(&config).start().await.unwrap();
    prometheus.wait_for("up", 1).await.unwrap();
    let tracing = |more: &str| {
        format!(
            "--tracing.config={{type: OTLP, config: {{client_type: grpc, insecure: true, endpoint: '{address}', {more}}}}}"
        )
    };
    let args = [tracing("compression: gzip"), format!("--prometheus.url={}", prometheus.url())];
    let sidecar = start(dir.path(), "sidecar", &args).await;
    let none = "sampler_type: ParentBasedTraceIDRatioBased, sampler_param: '0', service_name: ask";
    let query = start(dir.path(), "query", &[tracing(none), format!("--endpoint={}", sidecar.grpc)]).await;
    query.until("up", &[], "a result", |answer| answer.is_complete() && answer.vector().len() == 1).await.unwrap();

    let ask = async |name: &'static str, value: &str| {
        let url = format!("{}/api/v1/query?query=up", query.url());
        let answer = http().get(url).header(name, value).send().await.unwrap();
        answer.headers().get("x-thanos-trace-id").map(|id| id.to_str().unwrap().to_owned())
    };
    assert_eq!(ask("x-nothing", "1").await, None, "no query is sampled");

    // Thanos' header for tracing a single request.
    let id = ask("X-Thanos-Force-Tracing", "1").await.expect("the response has no trace ID");
    let trace = collector.trace(&id, &["ask", "farview-sidecar", "prometheus"]).await;
    let root: Vec<&Span> = trace.iter().filter(|span| span.parent.is_empty()).collect();
    assert!(root.len() == 1 && root[0].name == "GET query", "{trace:#?}");
    let find = |service: &str, name: &str| {
        let found = trace.iter().find(|span| span.service == service && span.name == name);
        found.unwrap_or_else(|| panic!("no span {name} of {service} in {trace:#?}"))
    };
    let evaluation = find("ask", "evaluate");
    let call = find("ask", "thanos.Store/Series");
    assert_eq!((evaluation.attributes["query"].as_str(), &call.parent), ("up", &evaluation.id));
    assert_eq!(call.attributes["server.address"], sidecar.grpc.to_string());
    assert_eq!(find("farview-sidecar", "thanos.Store/Series").parent, call.id);

    // The same through a frontend.
    let args = [tracing(&none.replace("ask", "front")), format!("--query-frontend.downstream-url={}", query.url())];
    let frontend = start(dir.path(), "query-frontend", &args).await;
    let request = http().get(format!("{}/api/v1/query?query=up", frontend.url()));
    let answer = request.header("X-Thanos-Force-Tracing", "1").send().await.unwrap();
    let of_frontend = answer.headers()["x-thanos-trace-id"].to_str().unwrap().to_owned();
    let trace = collector.trace(&of_frontend, &["front", "ask"]).await;
    assert!(trace.iter().all(|span| !span.parent.is_empty() || span.service == "front"), "{trace:#?}");

    // A trace that the caller has started.
    let theirs = "0af7651916cd43dd8448eb211c80319c";
    let parent = "b7ad6b7169203331";
    assert_eq!(ask("traceparent", &format!("00-{theirs}-{parent}-01")).await.as_deref(), Some(theirs));
    let trace = collector.trace(theirs, &["ask", "farview-sidecar"]).await;
    let first = trace.iter().find(|span| span.name == "GET query").unwrap();
    assert_eq!(first.parent.iter().map(|byte| format!("{byte:02x}")).collect::<String>(), parent);

    // Probes and the first queries must not be traced.
    let traces = collector.0.lock().iter().map(|span| span.trace.clone()).collect::<std::collections::BTreeSet<_>>();
    assert_eq!(traces.into_iter().collect::<Vec<_>>(), {
        let mut all = vec![id, of_frontend, theirs.to_owned()];
        all.sort();
        all
    });
}
