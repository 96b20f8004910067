//! Sends queries to one of several query services, and finds out whether an answer is complete.

mod grpc;
mod histogram;
mod json;

use crate::config::QueryFlags;
use crate::metrics::Metrics;
use crate::servers::{Servers, describe};
use farview_channels::{Channel, ServicePeers};
use farview_model::number::push_time;
use farview_rules::Sample;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use reqwest::{Method, StatusCode};
use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

/// Time after which a second query service gets a query that the first one has not answered.
const HEDGE_AFTER: Duration = Duration::from_secs(5);
/// Time for which a query service that has failed is tried last.
const AVOID_FOR: Duration = Duration::from_secs(15);
/// A Thanos query service warns of this although nothing is missing.
const NOTHING_MATCHED: &str = "No StoreAPIs matched for this query";

/// A query. All times are in ms.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Query<'a> {
    pub(crate) text: &'a str,
    /// The purpose, for the metrics.
    pub(crate) kind: &'static str,
    pub(crate) start: i64,
    pub(crate) end: i64,
    /// 0 for an instant query.
    pub(crate) step: i64,
    /// 0 for the default of the query service.
    pub(crate) lookback: i64,
    /// The coarsest resolution; `None` for that of an ordinary instant query.
    pub(crate) resolution: Option<i64>,
    /// Maximum size of the answer in bytes, in addition to `--farview.rule-max-answer`.
    pub(crate) max_bytes: usize,
}

impl<'a> Query<'a> {
    pub(crate) fn instant(kind: &'static str, text: &'a str, t: i64) -> Self {
        Self { text, kind, start: t, end: t, step: 0, lookback: 0, resolution: None, max_bytes: usize::MAX }
    }
}

/// The answer to a query.
#[derive(Debug, Default)]
pub(crate) struct Answer {
    pub(crate) samples: Vec<Sample>,
    /// Descriptions of the missing data; empty if the answer is complete.
    pub(crate) missing: Vec<String>,
    /// The other warnings and infos.
    pub(crate) notes: Vec<String>,
    pub(crate) is_from_farview: bool,
    /// Whether histograms were rebuilt from JSON, which lacks some of their fields.
    pub(crate) has_rebuilt_histograms: bool,
    /// Describes a histogram that could not be rebuilt.
    pub(crate) lost_histogram: Option<String>,
}

impl Answer {
    /// Adds a warning. Thanos marks only those of PromQL, so all others may mean missing data.
    fn add_warning(&mut self, text: String) {
        let is_note = text.starts_with("PromQL ") || text.contains(NOTHING_MATCHED);
        if is_note { &mut self.notes } else { &mut self.missing }.push(text);
    }

    pub(crate) fn has_promql_warnings(&self) -> bool {
        self.notes.iter().any(|note| note.starts_with("PromQL warning"))
    }
}

/// The reason why a query has no answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Failure {
    /// No query service could answer. A later attempt may succeed.
    Unavailable(String),
    /// The query is invalid for the data, or exceeds a limit.
    Rejected(String),
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (Self::Unavailable(text) | Self::Rejected(text)) = self;
        f.write_str(text)
    }
}

fn too_large(limit: usize) -> Failure {
    Failure::Rejected(format!("the answer is larger than {limit} bytes (--farview.rule-max-answer)"))
}

enum Route<'a> {
    Http(&'a Servers),
    Grpc { channel: Channel, is_farview: bool },
}

/// A client for all query services.
pub(crate) struct Client {
    http: Vec<Servers>,
    grpc: Option<ServicePeers>,
    method: Method,
    only_prometheus_params: bool,
    timeout: Duration,
    max_bytes: usize,
    turns: Semaphore,
    next: AtomicUsize,
    /// The time of the last failure, by address.
    failed: Mutex<HashMap<String, Instant>>,
    metrics: Metrics,
}

impl Client {
    pub(crate) fn new(http: Vec<Servers>, grpc: Option<ServicePeers>, flags: &QueryFlags, metrics: Metrics) -> Self {
        Self {
            http,
            grpc,
            method: if flags.method == "GET" { Method::GET } else { Method::POST },
            only_prometheus_params: flags.only_prometheus_params,
            timeout: flags.timeout.get(),
            max_bytes: flags.max_answer.as_usize(),
            turns: Semaphore::new(flags.max_queries.get().min(Semaphore::MAX_PERMITS)),
            next: AtomicUsize::new(0),
            failed: Mutex::default(),
            metrics,
        }
    }

    /// Evaluates a query. Partial answers are always requested, because their warnings name what is missing.
    pub(crate) async fn query(&self, query: Query<'_>) -> Result<Answer, Failure> {
        let query = Query { max_bytes: query.max_bytes.min(self.max_bytes), ..query };
        let _turn = self.turns.acquire().await;
        self.metrics.queries.get_or_create(&[("kind", query.kind.to_owned())]).inc();
        let limit = self.timeout;
        let answer = timeout(limit, async {
            let answer = self.first_answer(self.routes(true), query).await?;
            if answer.has_rebuilt_histograms && self.grpc.is_some() {
                return self.first_answer(self.routes(false), query).await;
            }
            answer.lost_histogram.clone().map_or(Ok(answer), |text| Err(Failure::Rejected(text)))
        });
        let late = || Failure::Unavailable(format!("no answer within {limit:?} (--farview.rule-query-timeout)"));
        // The future is large, and each group would have room for several.
        Box::pin(answer).await.map_err(|_| late())?
    }

    /// Returns the query services in the order in which they are tried.
    fn routes(&self, with_http: bool) -> Vec<(String, Route<'_>)> {
        let turn = self.next.fetch_add(1, Ordering::Relaxed);
        let sets = self.http.iter().filter(|_| with_http);
        let mut routes: Vec<_> =
            sets.flat_map(|set| set.urls().into_iter().map(move |url| (url, Route::Http(set)))).collect();
        let peers = self.grpc.as_ref().map(ServicePeers::peers);
        let grpc = peers.iter().flat_map(|peers| peers.peers().iter()).filter_map(|peer| {
            let live = peer.live()?;
            let route = Route::Grpc { channel: live.channel.clone(), is_farview: !live.identity.version.is_empty() };
            Some((peer.address().to_string(), route))
        });
        let mut grpc: Vec<_> = grpc.collect();
        for list in [&mut routes, &mut grpc] {
            let first = turn.checked_rem(list.len()).unwrap_or(0);
            list.rotate_left(first);
        }
        routes.append(&mut grpc);
        let mut failed = self.failed.lock();
        failed.retain(|_, time| time.elapsed() < AVOID_FOR);
        routes.sort_by_key(|(address, _)| failed.get(address).copied());
        routes
    }

    async fn first_answer(&self, routes: Vec<(String, Route<'_>)>, query: Query<'_>) -> Result<Answer, Failure> {
        let (mut waiting, mut running) = (routes.iter(), FuturesUnordered::new());
        let mut problem = "no query service was found".to_owned();
        let mut latest = None;
        loop {
            if running.len() < 2
                && let Some((address, route)) = waiting.next()
            {
                latest = Some(address);
                running.push(async move { (address, self.ask(address, route, query).await) });
            }
            let slow = tokio::select! {
                ended = running.next() => match ended {
                    None => return Err(Failure::Unavailable(problem)),
                    Some((address, Err(Failure::Unavailable(text)))) => {
                        problem = format!("the query service {address} failed: {text}");
                        self.http.iter().for_each(Servers::refresh);
                        Some(address)
                    }
                    Some((_, answer)) => return answer,
                },
                () = sleep(HEDGE_AFTER) => latest.take(),
            };
            self.failed.lock().extend(slow.map(|address| (address.clone(), Instant::now())));
        }
    }

    async fn ask(&self, address: &str, route: &Route<'_>, query: Query<'_>) -> Result<Answer, Failure> {
        match route {
            Route::Http(servers) => self.ask_by_http(servers, address, query).await,
            Route::Grpc { channel, is_farview } => {
                let answer = grpc::ask(channel.clone(), query, self.timeout).await?;
                Ok(Answer { is_from_farview: *is_farview, ..answer })
            }
        }
    }

    fn parameters(&self, query: Query<'_>) -> Vec<(&'static str, String)> {
        let mut times = match query.step {
            0 => vec![("time", query.start)],
            step => vec![("start", query.start), ("end", query.end), ("step", step)],
        };
        times.extend((query.lookback > 0).then_some(("lookback_delta", query.lookback)));
        let mut parameters = vec![("query", query.text.to_owned())];
        if !self.only_prometheus_params {
            parameters.extend([("dedup", "true".to_owned()), ("partial_response", "true".to_owned())]);
            times.extend(query.resolution.map(|resolution| ("max_source_resolution", resolution)));
        }
        parameters.extend(times.into_iter().map(|(name, millis)| (name, seconds(millis))));
        parameters
    }

    async fn ask_by_http(&self, servers: &Servers, base: &str, query: Query<'_>) -> Result<Answer, Failure> {
        let url = format!("{base}/api/v1/{}", if query.step == 0 { "query" } else { "query_range" });
        let parameters = self.parameters(query);
        let sent = servers.http.send(self.method.clone(), &url, |request| {
            // Compression would cost more CPU time than the query, and a cache may have older data.
            let request = request.header("accept-encoding", "identity").header("cache-control", "no-store");
            if self.method == Method::GET { request.query(&parameters) } else { request.form(&parameters) }
        });
        let mut response = sent.await.map_err(Failure::Unavailable)?;
        let is_rejected = matches!(response.status().as_u16(), 400 | 413 | 414 | 422);
        if response.status() != StatusCode::OK && !is_rejected {
            return Err(Failure::Unavailable(describe(response).await));
        }
        let is_complete = response.headers().get("x-farview-complete").map(|value| value == "true");
        let mut body = Vec::new();
        let interrupted = |error: reqwest::Error| Failure::Unavailable(farview_prometheus::root_cause(&error));
        while let Some(chunk) = response.chunk().await.map_err(interrupted)? {
            if body.len() + chunk.len() > query.max_bytes {
                return Err(too_large(query.max_bytes));
            }
            body.extend_from_slice(&chunk);
        }
        if is_rejected {
            return Err(json::rejection(response.status(), &body));
        }
        let is_large = body.len() > 64 << 10;
        let is_range = query.step > 0;
        let parse = move || json::answer(&body, is_complete, is_range);
        if is_large { crate::blocking(parse).await } else { parse() }
    }
}

/// Formats ms as seconds, without rounding.
pub(crate) fn seconds(millis: i64) -> String {
    let mut text = String::new();
    push_time(&mut text, millis);
    text
}
