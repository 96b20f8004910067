//! Serves the pods of a mesh as scrape targets, and lists them for Prometheus' HTTP service discovery.

use axum::extract::Query;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::routing::get;
use axum::{Json, Router};
use farview_model::TimeRange;
use farview_model::time::unix_millis;
use farview_testkit::ports;
use farview_workload::{Mesh, exposition};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// One server for all pods of a mesh. The parameter `pod` of a scrape selects the pod. Dropping it stops the server.
#[derive(Debug)]
pub struct Target {
    address: SocketAddr,
    _server: JoinSet<std::io::Result<()>>,
}

fn present() -> TimeRange {
    let now = unix_millis(SystemTime::now());
    TimeRange::new(now, now)
}

/// Returns a pod's proxy as Kubernetes' service discovery finds it.
fn discovered(address: SocketAddr, [app, namespace, pod, instance]: [&str; 4]) -> Value {
    let labels = json!({
        "__param_pod": pod,
        "instance": instance,
        "__meta_kubernetes_namespace": namespace,
        "__meta_kubernetes_pod_name": pod,
        "__meta_kubernetes_pod_label_app": app,
        "__meta_kubernetes_pod_container_name": "istio-proxy",
        "__meta_kubernetes_pod_container_port_name": "http-envoy-prom",
    });
    json!({"targets": [address.to_string()], "labels": labels})
}

impl Target {
    /// Starts the server.
    ///
    /// # Errors
    /// If no port is free.
    pub async fn start(mesh: Mesh) -> anyhow::Result<Self> {
        let address = ports::free()?;
        let list = async move || {
            let pods = mesh.pods(present()).into_iter().map(|pod| {
                let app = Mesh::name(pod.workload);
                let namespace = Mesh::namespace(pod.workload);
                discovered(address, [&app, &namespace, &pod.name, &pod.instance])
            });
            Json(pods.collect::<Value>())
        };
        let scrape = async move |Query(parameters): Query<BTreeMap<String, String>>| {
            let now = present();
            let pod = mesh.pods(now).into_iter().find(|pod| parameters.get("pod") == Some(&pod.name));
            let body = pod.map(|pod| exposition::encode(&pod, now.mint)).ok_or(StatusCode::SERVICE_UNAVAILABLE);
            body.map(|body| ([(CONTENT_TYPE, exposition::CONTENT_TYPE)], body))
        };
        let routes = Router::new().route("/pods", get(list)).route("/stats/prometheus", get(scrape));
        let mut server = JoinSet::new();
        server.spawn(axum::serve(TcpListener::bind(address).await?, routes).into_future());
        Ok(Self { address, _server: server })
    }

    /// Returns the URL that lists the running pods.
    pub fn discovery_url(&self) -> String {
        format!("http://{}/pods", self.address)
    }

    /// Returns a target for service discovery whose scrapes always fail.
    pub fn pod_that_is_down(&self) -> Value {
        discovered(self.address, ["warehouse", "team-0", "warehouse-0", "warehouse-0:15090"])
    }

    /// Returns an entry of `scrape_configs` that gives the same labels as the job `envoy-stats` of the manifests.
    pub fn scrape_config(&self, interval: Duration) -> String {
        let rules = [("namespace", "namespace"), ("pod_name", "pod"), ("pod_label_app", "app")]
            .map(|(from, to)| json!({"source_labels": [format!("__meta_kubernetes_{from}")], "target_label": to}));
        let job = json!({
            "job_name": "envoy-stats",
            "scrape_interval": format!("{}ms", interval.as_millis()),
            "scrape_timeout": format!("{}ms", interval.as_millis()),
            "metrics_path": "/stats/prometheus",
            "http_sd_configs": [{"url": self.discovery_url(), "refresh_interval": "5s"}],
            "relabel_configs": rules,
        });
        format!("- {job}\n")
    }
}
