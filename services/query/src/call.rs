//! Sends the requests of a query to an endpoint and its replicas. A [`Call`] owns the order of the replicas, the hedge, the timeout, the load
//! and the statistics. A caller chooses only the [`Kind`] of its request.

pub(crate) mod batches;
pub(crate) mod replicas;
pub(crate) mod stragglers;
mod timing;

use crate::config::LimitFlags;
use crate::endpoints::Endpoint;
use crate::request::{EndpointStats, EndpointStatsHandle, QueryRun};
use farview_channels::{Busy, Channel, Hedge, HedgeConfig};
use farview_model::ErrorKind;
use farview_storeapi::{CallOptions, StoreError};
use farview_telemetry::{GrpcMetrics, GrpcMetricsService};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use stragglers::ResponseTimes;
pub(crate) use timing::Timing;
use timing::timeout_error;
use tokio::time::Instant;

/// The state that all calls share.
pub(crate) struct Calls {
    pub(crate) timing: Timing,
    /// Decides when a replica is given up because another one has answered.
    pub(crate) response_times: ResponseTimes,
    /// `--query.max-message-bytes`
    pub(crate) max_message_bytes: usize,
    /// Decides when a hedged request is sent to a second replica.
    hedge: Hedge,
    metrics: GrpcMetrics,
}

/// The kinds of requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A stream of series. The timeout ends with its first frame.
    Series,
    /// Any other request for data.
    Answer,
    /// An aggregation in a query service. It may take as long as the query, and is too costly for a hedge.
    Evaluation,
    /// A request without which the query can go on. A failure is neither repeated nor recorded. The flag sets the timeout.
    Optional(Duration, &'static str),
}

/// A request to any one of some endpoints with the same data.
pub(crate) struct Call<'a> {
    calls: &'a Calls,
    run: &'a Arc<QueryRun>,
    kind: Kind,
    /// In the order in which they are tried.
    replicas: &'a [Endpoint],
    tried: usize,
}

/// The endpoint to which a caller sends its request.
pub(crate) struct Target<'a> {
    pub(crate) endpoint: &'a Endpoint,
    pub(crate) channel: GrpcMetricsService<Channel>,
    pub(crate) options: CallOptions,
}

/// The request to one endpoint. It counts as load until it is dropped.
pub(crate) struct Attempt<'a> {
    pub(crate) endpoint: &'a Endpoint,
    pub(crate) started: Instant,
    stats: Option<EndpointStatsHandle>,
    _busy: Busy,
}

impl Attempt<'_> {
    /// Changes the statistics of the endpoint, unless the request is optional.
    pub(crate) fn record(&self, change: impl FnOnce(&mut EndpointStats)) {
        if let Some(stats) = &self.stats {
            stats.update(change);
        }
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        self.record(|stats| stats.duration = self.started.elapsed());
    }
}

impl Calls {
    /// `metrics` are those of the gRPC clients.
    pub(crate) fn new(flags: &LimitFlags, metrics: GrpcMetrics) -> Self {
        Self {
            timing: Timing::new(flags),
            response_times: ResponseTimes::default(),
            max_message_bytes: flags.max_message_bytes.as_usize(),
            hedge: Hedge::new(HedgeConfig { after: Timing::HEDGE_AFTER, ..HedgeConfig::default() }),
            metrics,
        }
    }

    /// Prepares a call.
    pub(crate) fn to<'a>(&'a self, replicas: &'a [Endpoint], run: &'a Arc<QueryRun>, kind: Kind) -> Call<'a> {
        Call { calls: self, run, kind, replicas, tried: 0 }
    }
}

impl Kind {
    /// Reports whether a replica may succeed after this error.
    fn tries_replica_after(self, error: &StoreError) -> bool {
        match self {
            Self::Series | Self::Answer => {
                !matches!(error.kind, ErrorKind::Invalid | ErrorKind::LimitExceeded | ErrorKind::Cancelled)
            }
            Self::Evaluation => matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Timeout),
            Self::Optional(..) => false,
        }
    }
}

impl<'a> Call<'a> {
    /// Returns the first successful result of `send`, which sends the request to one endpoint. For a stream, it returns after the first frame.
    pub(crate) async fn send<T, F>(&mut self, send: impl Fn(Target<'a>) -> F) -> Result<(T, Attempt<'a>), StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        loop {
            let rest = &self.replicas[self.tried..];
            if rest.is_empty() {
                return Err(StoreError::new(ErrorKind::Internal, "there is no endpoint to query"));
            }
            let next = AtomicUsize::new(0);
            let attempt = || async {
                let endpoint = &rest[next.fetch_add(1, Ordering::Relaxed).min(rest.len() - 1)];
                self.attempt(endpoint, &send).await.map_err(|error| (endpoint, error))
            };
            let is_hedged = rest.len() > 1 && self.kind != Kind::Evaluation;
            let result = if is_hedged { self.calls.hedge.run(attempt).await } else { attempt().await };
            self.tried += next.into_inner().clamp(1, rest.len());
            match result {
                Ok(answer) => return Ok(answer),
                Err((endpoint, error)) => self.fail(endpoint, error)?,
            }
        }
    }

    /// Records that an endpoint has failed, also within its stream.
    ///
    /// # Errors
    /// Returns the error unless [`Call::send`] can try another replica.
    pub(crate) fn fail(&self, endpoint: &Endpoint, error: StoreError) -> Result<(), StoreError> {
        let address = &endpoint.address;
        let tried = self.tried;
        if tried < self.replicas.len() && self.kind.tries_replica_after(&error) {
            tracing::debug!(endpoint = address, %error, "endpoint failed, trying its replica");
            self.run.stats(address).update(|stats| stats.error = Some(error.to_string()));
            return Ok(());
        }
        Err(match tried {
            0 | 1 => error,
            _ => error.within(format_args!("all {tried} endpoints with the same data failed; the last one, {address}")),
        })
    }

    async fn attempt<T, F>(
        &self,
        endpoint: &'a Endpoint,
        send: &impl Fn(Target<'a>) -> F,
    ) -> Result<(T, Attempt<'a>), StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        let live = endpoint.live.as_ref().ok_or_else(|| StoreError::new(ErrorKind::Unavailable, endpoint.problem()))?;
        let calls = self.calls;
        let remaining = self.run.remaining();
        let stats = (!matches!(self.kind, Kind::Optional(..))).then(|| self.run.stats(&endpoint.address));
        let attempt = Attempt { endpoint, started: Instant::now(), stats, _busy: endpoint.peer.load().enter() };
        let channel = calls.metrics.measure(live.channel.clone(), &endpoint.address);
        let options = CallOptions { timeout: Some(remaining), max_message_bytes: Some(calls.max_message_bytes) };
        let (limit, flag) = match self.kind {
            Kind::Optional(limit, flag) => (limit, flag),
            Kind::Series | Kind::Answer if calls.timing.first_frame <= remaining => {
                (calls.timing.first_frame, "--query.first-frame-timeout")
            }
            _ => (remaining, "--query.timeout"),
        };
        let answer = tokio::time::timeout(limit, send(Target { endpoint, channel, options })).await;
        let answer = answer.map_err(|_| match self.kind {
            Kind::Series => timeout_error("the first frame", limit, flag),
            Kind::Answer => timeout_error("an answer", limit, flag),
            Kind::Evaluation => timeout_error("the result of an aggregation", limit, flag),
            Kind::Optional(..) => StoreError::new(ErrorKind::Timeout, format!("no answer within {limit:?} ({flag})")),
        })??;
        if matches!(self.kind, Kind::Series | Kind::Answer) {
            calls.response_times.record(&endpoint.address, attempt.started.elapsed());
        }
        Ok((answer, attempt))
    }
}
