//! Runs a real Envoy that routes requests by their host name.

use super::tool;
use anyhow::{Context, ensure};
use serde_json::{Value, json};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::process::{Child, Command};

/// Maximum time for Envoy to start.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The servers for a host name.
#[derive(Debug)]
pub struct VirtualHost {
    /// The name in Envoy's metrics.
    pub name: String,
    /// The host name without a port, or `*`.
    pub domain: String,
    /// Requests are balanced over these servers.
    pub servers: Vec<SocketAddr>,
    /// Whether the servers speak HTTP/2.
    pub is_grpc: bool,
}

fn at(address: SocketAddr) -> Value {
    json!({"socket_address": {"address": address.ip(), "port_value": address.port()}})
}

fn extension(name: &str) -> String {
    format!("type.googleapis.com/envoy.extensions.{name}")
}

impl VirtualHost {
    fn routes(&self) -> Value {
        json!({"name": self.name, "domains": [self.domain], "routes": [{"match": {"prefix": "/"}, "route": {"cluster": self.name}}]})
    }

    fn cluster(&self) -> Value {
        let endpoints = Vec::from_iter(self.servers.iter().map(|server| json!({"endpoint": {"address": at(*server)}})));
        let mut cluster = json!({
            "name": self.name, "type": "STATIC", "connect_timeout": "5s",
            "load_assignment": {"cluster_name": self.name, "endpoints": [{"lb_endpoints": endpoints}]},
        });
        if self.is_grpc {
            let options = json!({
                "@type": extension("upstreams.http.v3.HttpProtocolOptions"),
                "explicit_http_config": {"http2_protocol_options": {}},
            });
            cluster["typed_extension_protocol_options"] =
                json!({"envoy.extensions.upstreams.http.v3.HttpProtocolOptions": options});
        }
        cluster
    }
}

fn configuration(listener: SocketAddr, hosts: &[VirtualHost]) -> Value {
    let manager = json!({
        "@type": extension("filters.network.http_connection_manager.v3.HttpConnectionManager"),
        "stat_prefix": "inbound",
        // The Gateway API ignores the port of a request.
        "strip_any_host_port": true,
        "route_config": {"virtual_hosts": Vec::from_iter(hosts.iter().map(VirtualHost::routes))},
        "http_filters": [{
            "name": "envoy.filters.http.router",
            "typed_config": {"@type": extension("filters.http.router.v3.Router")},
        }],
    });
    let filter = json!({"name": "envoy.filters.network.http_connection_manager", "typed_config": manager});
    json!({
        "admin": {"address": at((Ipv4Addr::LOCALHOST, 0).into())},
        "static_resources": {
            "listeners": [{"name": "inbound", "address": at(listener), "filter_chains": [{"filters": [filter]}]}],
            "clusters": Vec::from_iter(hosts.iter().map(VirtualHost::cluster)),
        },
    })
}

/// Starts Envoy, which logs to `dir`. Returns the process and the address of its administration interface, which also exports the metrics.
///
/// # Errors
/// If it does not start. The error includes the log.
pub async fn start(dir: &Path, listener: SocketAddr, hosts: &[VirtualHost]) -> anyhow::Result<(Child, SocketAddr)> {
    let config = configuration(listener, hosts);
    let log = std::fs::File::create(dir.join("envoy.log"))?;
    let address = dir.join("envoy-admin");
    let mut child = Command::new(tool("envoy/envoy/_bin/envoy")?)
        // JSON is valid YAML.
        .args(["--config-yaml", &config.to_string(), "--concurrency", "1", "--disable-hot-restart", "-l", "warning"])
        .arg("--admin-address-path")
        .arg(&address)
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .kill_on_drop(true)
        .spawn()
        .context("cannot start Envoy")?;
    let deadline = Instant::now() + TIMEOUT;
    loop {
        // The file may exist before its content is written.
        let written = std::fs::read_to_string(&address).unwrap_or_default();
        if let Ok(admin) = written.trim().parse() {
            return Ok((child, admin));
        }
        let log = || std::fs::read_to_string(dir.join("envoy.log")).unwrap_or_default();
        if let Some(status) = child.try_wait()? {
            anyhow::bail!("Envoy exited with {status}:\n{}", log());
        }
        ensure!(Instant::now() < deadline, "Envoy is not ready after {TIMEOUT:?}:\n{}", log());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
