//! Sends queries to a measured system.

use crate::answers::{Points, ROUNDING};
use crate::table::Column;
use anyhow::{Context, ensure};
use farview_integration::Farview;
use std::sync::LazyLock;
use std::time::Duration;

/// A request to Prometheus' HTTP API.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    /// The path below `/api/v1/`.
    pub(crate) path: String,
    pub(crate) params: Vec<(&'static str, String)>,
}

/// Formats a time in ms as a parameter.
pub(crate) fn seconds(time: i64) -> String {
    (time as f64 / 1e3).to_string()
}

impl Request {
    /// Returns an instant query. The time is in ms.
    pub(crate) fn instant(query: &str, time: i64) -> Self {
        Self { path: "query".to_owned(), params: vec![("query", query.to_owned()), ("time", seconds(time))] }
    }

    /// Returns a range query. The times are in ms.
    pub(crate) fn range(query: &str, start: i64, end: i64, step: i64) -> Self {
        let times = [("start", start), ("end", end), ("step", step)].map(|(name, time)| (name, seconds(time)));
        Self {
            path: "query_range".to_owned(),
            params: [("query", query.to_owned())].into_iter().chain(times).collect(),
        }
    }
}

/// A system that answers queries.
#[derive(Debug, Clone)]
pub(crate) struct Subject {
    pub(crate) column: Column,
    url: String,
    /// The processes whose CPU time and memory count.
    pub(crate) pids: Vec<u32>,
    /// Parameters for all requests.
    pub(crate) params: Vec<(&'static str, &'static str)>,
    /// The tenant of all requests. Each tenant has its own entries in the cache of a query service.
    pub(crate) tenant: Option<String>,
    /// The greatest difference from the answers of the reference.
    pub(crate) tolerance: f64,
    pub(crate) has_native_histograms: bool,
    /// Whether a replica may be down.
    pub(crate) lacks_replica: bool,
}

impl Subject {
    /// The first process gets the requests.
    pub(crate) fn new<'a>(column: Column, processes: impl IntoIterator<Item = &'a Farview>) -> Self {
        let processes: Vec<_> = processes.into_iter().collect();
        let url = processes[0].url();
        let pids = processes.iter().filter_map(|process| process.pid()).collect();
        Self {
            column,
            url,
            pids,
            params: Vec::new(),
            tenant: None,
            tolerance: ROUNDING,
            has_native_histograms: true,
            lacks_replica: false,
        }
    }

    pub(crate) fn victoria(process: &Farview) -> Self {
        let subject = Self::new(Column::peer("VictoriaMetrics"), [process]).within(crate::answers::VICTORIA);
        // Without `nocache`, it moves the steps.
        Self { params: vec![("nocache", "1")], has_native_histograms: false, ..subject }
    }

    pub(crate) fn within(self, tolerance: f64) -> Self {
        Self { tolerance, ..self }
    }

    /// Returns the body of the response, which may report an error. It fails if the response says that data are missing.
    pub(crate) async fn send(&self, request: &Request) -> anyhow::Result<Vec<u8>> {
        static CLIENT: LazyLock<reqwest::Client> = LazyLock::new(|| {
            let builder = reqwest::Client::builder().tls_certs_only([]).no_gzip().timeout(Duration::from_secs(600));
            builder.build().expect("the settings are valid")
        });
        let url = format!("{}/api/v1/{}", self.url, request.path);
        let builder = if request.path.starts_with("label/") {
            CLIENT.get(url).query(&request.params)
        } else {
            CLIENT.post(url).form(&request.params)
        };
        let builder = self.tenant.iter().fold(builder, |builder, tenant| builder.header("thanos-tenant", tenant));
        let response = builder.query(&self.params).send().await.with_context(|| self.describe(request))?;
        let is_partial = response.status().is_success()
            && response.headers().get("x-farview-complete").is_some_and(|value| value != "true");
        let body: Vec<u8> = response.bytes().await?.into();
        let end = String::from_utf8_lossy(&body[body.len().saturating_sub(500)..]);
        let replica_answers = end.contains("its replica answers") && !end.contains("\"warnings\"");
        ensure!(
            !is_partial || replica_answers && self.lacks_replica,
            "{}: the answer is not complete: {end}",
            self.describe(request)
        );
        Ok(body)
    }

    /// Returns the answer to a query.
    pub(crate) async fn ask(&self, request: &Request) -> anyhow::Result<Points> {
        Points::parse(&self.send(request).await?).with_context(|| self.describe(request))
    }

    /// Names the system and a request, for errors.
    pub(crate) fn describe(&self, request: &Request) -> String {
        let params: Vec<String> = request.params.iter().map(|(name, value)| format!("{name}={value}")).collect();
        format!("column \"{}\", {}", self.column.name, params.join(" "))
    }
}
