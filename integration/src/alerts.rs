//! Runs a real Alertmanager, and records the alerts that it accepts.

use crate::kubernetes::tool;
use crate::process::{Farview, http};
use anyhow::Context;
use axum::http::StatusCode;
use farview_model::time::unix_millis;
use farview_testkit::ports::free;
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::SystemTime;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Starts an Alertmanager that notifies nobody, and waits until it is ready.
///
/// # Errors
/// If it is not installed, or cannot be started.
pub async fn start_alertmanager(dir: &Path) -> anyhow::Result<Farview> {
    start_alertmanager_with(dir, "route: {receiver: nobody}").await
}

/// Like [`start_alertmanager`], with all keys of its configuration except for the receiver `nobody`.
///
/// # Errors
/// If it is not installed, or cannot be started.
pub async fn start_alertmanager_with(dir: &Path, keys: &str) -> anyhow::Result<Farview> {
    let config = dir.join("alertmanager.yml");
    std::fs::write(&config, format!("receivers: [{{name: nobody}}]\n{keys}"))?;
    let address = free()?;
    let program = tool("alertmanager/usr/bin/prometheus-alertmanager")?;
    let share = program.ancestors().nth(2).context("unexpected folders of the package")?.join("share");
    // Debian's build reads its templates from the path of an installed package.
    let mut arguments = ["--die-with-parent", "--dev-bind", "/", "/", "--ro-bind"].map(str::to_owned).to_vec();
    arguments.extend([share.display().to_string(), "/usr/share".to_owned(), program.display().to_string()]);
    arguments.extend([
        format!("--config.file={}", config.display()),
        format!("--storage.path={}", dir.join("alertmanager").display()),
        format!("--web.listen-address={address}"),
        "--cluster.listen-address=".to_owned(),
    ]);
    let program = tool("bubblewrap/usr/bin/bwrap")?;
    let mut process = Farview::start_as(&program, dir, "alertmanager", (address, address), arguments, BTreeMap::new())?;
    process.ready().await?;
    Ok(process)
}

/// An alert in a request to Alertmanager. Times are in ms.
#[derive(Debug, Clone)]
pub struct Received {
    /// The labels, as a JSON object.
    pub labels: Value,
    /// The annotations, as a JSON object.
    pub annotations: Value,
    /// The link to the expression.
    pub link: String,
    /// The time at which the alert began to fire.
    pub starts_at: i64,
    /// The time at which it was resolved, or at which it expires.
    pub ends_at: i64,
    /// The time of the request.
    pub arrived: i64,
}

impl Received {
    fn parse(alert: &Value, arrived: i64) -> Option<Self> {
        let time = |field: &str| Some(alert[field].as_str()?.parse::<jiff::Timestamp>().ok()?.as_millisecond());
        Some(Self {
            labels: alert["labels"].clone(),
            annotations: Value::Object(alert["annotations"].as_object().cloned().unwrap_or_default()),
            link: alert["generatorURL"].as_str()?.to_owned(),
            starts_at: time("startsAt")?,
            ends_at: time("endsAt")?,
            arrived,
        })
    }

    /// Returns whether Alertmanager takes the alert as firing.
    pub fn is_firing(&self) -> bool {
        self.ends_at > self.arrived
    }
}

/// A server with the API of Alertmanager that records alerts.
#[derive(Debug)]
pub struct Inbox {
    /// The base URL.
    pub url: String,
    received: watch::Receiver<Vec<Received>>,
    task: JoinHandle<()>,
}

impl Inbox {
    /// Starts the server. With an `alertmanager`, it forwards each request, and records only what that has accepted.
    ///
    /// # Errors
    /// If no port is free.
    pub async fn start(alertmanager: Option<SocketAddr>) -> anyhow::Result<Self> {
        let (log, received) = watch::channel(Vec::new());
        let receive = async move |axum::Json(alerts): axum::Json<Vec<Value>>| {
            let arrived = unix_millis(SystemTime::now());
            let Some(parsed) = alerts.iter().map(|alert| Received::parse(alert, arrived)).collect::<Option<Vec<_>>>()
            else {
                return StatusCode::BAD_REQUEST;
            };
            if let Some(address) = alertmanager {
                let response = http().post(format!("http://{address}/api/v2/alerts")).json(&alerts).send().await;
                let status = response.map_or(StatusCode::BAD_GATEWAY, |response| response.status());
                if !status.is_success() {
                    return status;
                }
            }
            log.send_modify(|all| all.extend(parsed));
            StatusCode::OK
        };
        let list = async move |uri: axum::http::Uri| {
            let url = format!("http://{}{uri}", alertmanager.ok_or(StatusCode::NOT_FOUND)?);
            async { http().get(url).send().await?.text().await }.await.or(Err(StatusCode::BAD_GATEWAY))
        };
        let listener = tokio::net::TcpListener::bind(free()?).await?;
        let url = format!("http://{}", listener.local_addr()?);
        let routes = axum::Router::new().route("/api/v2/alerts", axum::routing::post(receive).get(list));
        Ok(Self { url, received, task: tokio::spawn(async move { drop(axum::serve(listener, routes).await) }) })
    }

    /// Returns all alerts in the order of their arrival.
    pub fn all(&self) -> Vec<Received> {
        self.received.borrow().clone()
    }

    /// Returns the alerts with this name in the order of their arrival.
    pub fn named(&self, name: &str) -> Vec<Received> {
        self.received.borrow().iter().filter(|alert| alert.labels["alertname"] == name).cloned().collect()
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        self.task.abort();
    }
}
