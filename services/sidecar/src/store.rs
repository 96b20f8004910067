//! StoreAPI over the data of one Prometheus.

use crate::metrics::Metrics;
use crate::state::{CurrentSnapshot, Snapshot};
use async_trait::async_trait;
use farview_config::TimeOrDuration;
use farview_leaf::LeafStore;
use farview_model::labels::is_legacy_name;
use farview_model::time::unix_millis;
use farview_model::{Budget, ErrorKind, Labels, Matcher, Slots, TimeRange, Warnings};
use farview_prometheus::{Prometheus, ReadRequest, ReadStream};
use farview_series::{ChunkSeries, LabelRewriteError, LabelRewriter};
use farview_storeapi::{
    AnswerLimits, AnswerWriter, Frame, Holding, LabelsAnswer, LabelsRequest, SelectRequest, SelectStream, Stop, Store,
    StoreError,
};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

/// Limits for each request.
#[derive(Debug, Clone)]
pub(crate) struct Limits {
    pub(crate) answer: AnswerLimits,
    /// Start of the time range to serve (`--min-time`). A relative time moves with the clock.
    pub(crate) min_time: TimeOrDuration,
    /// Maximum memory for sorting the series, in bytes (`--store.limits.request-bytes`).
    pub(crate) request_bytes: u64,
    /// Timeout for requests to Prometheus whose response is not streamed (`--farview.request-timeout`).
    pub(crate) timeout: Duration,
}

/// Implements [`Store`] for the sidecar's Prometheus.
#[derive(Clone)]
pub(crate) struct PrometheusStore {
    pub(crate) prometheus: Prometheus,
    pub(crate) state: Arc<CurrentSnapshot>,
    pub(crate) limits: Limits,
    pub(crate) budget: Arc<Budget>,
    pub(crate) metrics: Metrics,
}

/// Maximum number of times that a response is restarted because the labels of Prometheus have changed.
const MAX_RESTARTS: usize = 2;

/// A response of Prometheus that is ready to be read.
struct OpenResponse {
    source: Source,
    relabel: LabelRewriter,
    /// Generation of the external labels for which `relabel` was created.
    generation: u64,
}

/// A request without the matchers on external labels.
struct ReducedRequest {
    /// The remaining matchers; empty if all matchers were on external labels.
    matchers: Vec<Matcher>,
    range: TimeRange,
}

impl ReducedRequest {
    /// Returns the matchers for the label APIs, which accept either no matcher or at least one that does not match the empty string.
    fn label_api_matchers(&self) -> Vec<Matcher> {
        if self.matchers.is_empty() { Vec::new() } else { with_selective_matcher(&self.matchers) }
    }
}

impl PrometheusStore {
    fn ready(&self) -> Result<Arc<Snapshot>, StoreError> {
        let snapshot = self.state.get();
        if snapshot.is_ready() {
            return Ok(snapshot);
        }
        let why = snapshot.down.clone().unwrap_or_else(|| "its external labels are not known yet".to_owned());
        Err(StoreError::new(
            ErrorKind::Unavailable,
            format!("Prometheus at {} is unavailable: {why}", self.prometheus.base()),
        ))
    }

    /// Evaluates and removes the matchers on external labels. Returns `None` if no series can match.
    fn reduce(&self, snapshot: &Snapshot, matchers: &[Matcher], range: TimeRange) -> Option<ReducedRequest> {
        let mut rest = Vec::with_capacity(matchers.len());
        for matcher in matchers {
            let is_unsupported = !snapshot.supports_utf8_names && !is_legacy_name(matcher.name());
            match snapshot.external.get(matcher.name()).or(is_unsupported.then_some("")) {
                Some(value) if matcher.matches(value) => {}
                Some(_) => return None,
                None => rest.push(matcher.clone()),
            }
        }
        let min_time = self.limits.min_time.millis(unix_millis(SystemTime::now()));
        let range = TimeRange::new(range.mint.max(min_time), range.maxt);
        if range.is_empty() {
            return None;
        }
        Some(ReducedRequest { matchers: rest, range })
    }

    async fn series(&self, reduced: &ReducedRequest) -> Result<Source, StoreError> {
        let matchers = with_selective_matcher(&reduced.matchers);
        let (sets, warnings) = self.prometheus.series(&matchers, reduced.range, 0, self.limits.timeout).await?;
        let mut series: Vec<ChunkSeries> =
            sets.into_iter().map(|labels| ChunkSeries { labels, chunks: Vec::new() }).collect();
        series.sort_by(|a, b| a.labels.cmp(&b.labels));
        Ok(Source::Series { series, warnings })
    }

    /// Sends a request to Prometheus. Returns `None` if no series can match.
    async fn open(&self, request: &SelectRequest) -> Result<Option<OpenResponse>, StoreError> {
        let snapshot = self.ready()?;
        let Some(reduced) = self.reduce(&snapshot, &request.matchers, request.range) else { return Ok(None) };
        let budget = self.budget.child("--store.limits.request-bytes", self.limits.request_bytes);
        let has_label = |name: &str| snapshot.label_names.contains(name);
        let mut relabel = LabelRewriter::new(&snapshot.external, &request.without_replica_labels, has_label, &budget)?;
        let source = if request.skip_chunks {
            self.series(&reduced).await?
        } else {
            relabel = relabel.expect_merged();
            let read = ReadRequest {
                matchers: with_selective_matcher(&reduced.matchers),
                range: reduced.range,
                hints: request.hints.clone(),
                external: snapshot.external.clone(),
                budget,
            };
            self.read(read).await?
        };
        Ok(Some(OpenResponse { source, relabel, generation: snapshot.generation }))
    }

    async fn read(&self, request: ReadRequest) -> Result<Source, StoreError> {
        let prometheus = self.prometheus.clone();
        let read = async move { prometheus.remote_read(request).await };
        let stream = AbortOnDropHandle::new(self.prometheus.reader.spawn(read.in_current_span())).await;
        let stream = stream
            .map_err(|cause| StoreError::new(ErrorKind::Internal, format!("the remote-read task failed: {cause}")))?;
        Ok(Source::Chunks(Box::new(stream?)))
    }
}

/// Ensures that at least one matcher does not match the empty string, as Prometheus requires. The matcher added for this matches every
/// series, since each has a metric name.
fn with_selective_matcher(matchers: &[Matcher]) -> Vec<Matcher> {
    let mut matchers = matchers.to_vec();
    if matchers.iter().all(Matcher::matches_empty) {
        let any = Matcher::new(farview_model::MatchOp::NotEqual, farview_model::METRIC_NAME, "");
        matchers.extend(any);
    }
    matchers
}

/// The response of Prometheus.
enum Source {
    /// All series without samples, and the warnings of Prometheus.
    Series {
        series: Vec<ChunkSeries>,
        warnings: Vec<String>,
    },
    Chunks(Box<ReadStream>),
}

#[async_trait]
impl Store for PrometheusStore {
    async fn select(&self, request: SelectRequest) -> Result<SelectStream, StoreError> {
        let Some(OpenResponse { source, relabel, generation }) = self.open(&request).await? else {
            return Ok(Box::pin(futures::stream::empty()));
        };
        let (answer, frames) = AnswerWriter::new(&request, self.limits.answer);
        let relay = Relay {
            source,
            relabel,
            batch: request.batch_size.max(1),
            generation,
            state: Arc::clone(&self.state),
            metrics: self.metrics.clone(),
            store: self.clone(),
            request,
            answer,
        };
        // Runs on the thread that reads the response, so that the series are not sent between threads one by one.
        self.prometheus.reader.spawn(relay.run());
        Ok(frames)
    }

    async fn label_names(&self, request: LabelsRequest) -> Result<LabelsAnswer, StoreError> {
        let snapshot = self.ready()?;
        let Some(reduced) = self.reduce(&snapshot, &request.matchers, request.range) else {
            return Ok(LabelsAnswer::default());
        };
        let matchers = reduced.label_api_matchers();
        let asked = self.prometheus.label_names(&matchers, reduced.range, self.limits.timeout);
        let (mut names, warnings) = asked.await?;
        if !names.is_empty() {
            names.extend(snapshot.external.iter().map(|(name, _)| name.to_owned()));
        }
        names.retain(|name| !request.without_replica_labels.contains(name));
        Ok(answer(names, warnings, request.limit))
    }

    async fn label_values(&self, request: LabelsRequest) -> Result<LabelsAnswer, StoreError> {
        let snapshot = self.ready()?;
        let Some(reduced) = self.reduce(&snapshot, &request.matchers, request.range) else {
            return Ok(LabelsAnswer::default());
        };
        let is_unsupported = !snapshot.supports_utf8_names && !is_legacy_name(&request.label);
        if is_unsupported || request.without_replica_labels.contains(&request.label) {
            return Ok(LabelsAnswer::default());
        }
        let timeout = self.limits.timeout;
        if let Some(value) = snapshot.external.get(&request.label) {
            // External labels have a value only if at least one series matches.
            if !reduced.matchers.is_empty() {
                let matchers = with_selective_matcher(&reduced.matchers);
                let (series, _) = self.prometheus.series(&matchers, reduced.range, 1, timeout).await?;
                if series.is_empty() {
                    return Ok(LabelsAnswer::default());
                }
            }
            return Ok(answer(vec![value.to_owned()], Vec::new(), request.limit));
        }
        let matchers = reduced.label_api_matchers();
        let asked = self.prometheus.label_values(&request.label, &matchers, reduced.range, timeout);
        let (values, warnings) = asked.await?;
        Ok(answer(values, warnings, request.limit))
    }
}

impl LeafStore for PrometheusStore {
    fn has_blocks(&self, _: &Holding, _: Option<Slots>) -> bool {
        // Only stores stand in for other endpoints.
        false
    }
}

fn answer(mut values: Vec<String>, warnings: Vec<String>, limit: usize) -> LabelsAnswer {
    values.sort_unstable();
    values.dedup();
    if limit > 0 {
        values.truncate(limit);
    }
    let mut answer = LabelsAnswer { values, warnings: Warnings::default() };
    warnings.into_iter().for_each(|warning| answer.warnings.add(warning));
    answer
}

/// Sends one response to the client in its own task. If the client disconnects, the channel closes, which ends the task and with it the
/// connection to Prometheus.
struct Relay {
    source: Source,
    relabel: LabelRewriter,
    request: SelectRequest,
    batch: usize,
    generation: u64,
    state: Arc<CurrentSnapshot>,
    metrics: Metrics,
    /// Used to restart the request.
    store: PrometheusStore,
    answer: AnswerWriter,
}

/// The reason why a relay ends early.
enum StopReason {
    /// The client has disconnected or has received as many series as it requested.
    ClientDone,
    /// The labels of Prometheus have changed since the request was sent.
    LabelsChanged(StoreError),
    Failed(StoreError),
}

impl From<StoreError> for StopReason {
    fn from(error: StoreError) -> Self {
        Self::Failed(error)
    }
}

impl From<Stop> for StopReason {
    fn from(stop: Stop) -> Self {
        match stop {
            Stop::ClientDone => Self::ClientDone,
            Stop::Failed(error) => Self::Failed(error),
        }
    }
}

impl From<LabelRewriteError> for StopReason {
    fn from(error: LabelRewriteError) -> Self {
        let text = error.to_string();
        match error {
            LabelRewriteError::Budget(_) => Self::Failed(StoreError::new(ErrorKind::LimitExceeded, text)),
            LabelRewriteError::NewLabel(_) | LabelRewriteError::Changed(_) => {
                Self::LabelsChanged(StoreError::new(ErrorKind::Unavailable, text))
            }
        }
    }
}

impl Relay {
    async fn run(mut self) {
        let mut result = self.relay().await;
        for _ in 0..MAX_RESTARTS {
            // Series already sent cannot be taken back and may be in the wrong order.
            if self.answer.sent().series > 0 || !matches!(result, Err(StopReason::LabelsChanged(_))) {
                break;
            }
            self.state.refresh_and_wait().await;
            result = self.restart().await;
        }
        if let Err(StopReason::Failed(error) | StopReason::LabelsChanged(error)) = result {
            self.answer.fail(error).await;
        }
        let sent = self.answer.sent();
        self.metrics.series_sent.inc_by(sent.series);
        self.metrics.chunks_sent.inc_by(sent.chunks);
        self.metrics.chunk_bytes_sent.inc_by(sent.chunk_bytes);
    }

    /// Repeats the request to Prometheus.
    async fn restart(&mut self) -> Result<(), StopReason> {
        let Some(opened) = self.store.open(&self.request).await? else { return Ok(()) };
        OpenResponse { source: self.source, relabel: self.relabel, generation: self.generation } = opened;
        self.relay().await
    }

    async fn relay(&mut self) -> Result<(), StopReason> {
        let mut ordered = Vec::new();
        while let Some(batch) = self.next_batch().await? {
            for series in batch {
                if let Err(error) = self.relabel.push(series, &mut ordered) {
                    if !matches!(error, LabelRewriteError::Budget(_)) {
                        self.state.request_refresh();
                    }
                    return Err(error.into());
                }
            }
            if ordered.len() >= self.batch {
                self.send_series(std::mem::take(&mut ordered)).await?;
            }
        }
        if self.state.get().generation != self.generation {
            let text = "the external labels of Prometheus changed during the response; repeat the request";
            return Err(StopReason::LabelsChanged(StoreError::new(ErrorKind::Unavailable, text)));
        }
        self.relabel.finish(&mut ordered);
        // The warning is relevant only if the response has series.
        let renamed = self.state.get();
        let renamed =
            renamed.renamed_in(self.request.range).filter(|_| self.answer.sent().series > 0 || !ordered.is_empty());
        let unscraped = self.state.get().unscraped_in(self.request.range);
        let messages: Vec<String> = self.relabel.clashes().chain(renamed).chain(unscraped).collect();
        for frame in messages.into_iter().filter_map(|text| self.request.remark(text)) {
            self.answer.frame(frame).await?;
        }
        self.send_series(ordered).await
    }

    /// Waits for Prometheus, but stops when the client disconnects.
    async fn next_batch(&mut self) -> Result<Option<Vec<ChunkSeries>>, StopReason> {
        match &mut self.source {
            Source::Series { series, warnings } => {
                let (series, warnings) = (std::mem::take(series), std::mem::take(warnings));
                for warning in warnings {
                    self.answer.frame(Frame::Warning(warning)).await?;
                }
                Ok(Some(series).filter(|series| !series.is_empty()))
            }
            Source::Chunks(stream) => tokio::select! {
                biased;
                () = self.answer.closed() => Err(StopReason::ClientDone),
                batch = stream.next() => Ok(batch?),
            },
        }
    }

    async fn send_series(&mut self, mut series: Vec<ChunkSeries>) -> Result<(), StopReason> {
        if let Some(shard) = &self.request.shard {
            series.retain(|series| shard.matches(&series.labels));
        }
        Ok(self.answer.series(series).await?)
    }
}

/// Adds the external labels to a label set. They replace labels of the same name.
pub(crate) fn with_external(labels: &Labels, external: &Labels) -> Labels {
    let mut builder = farview_model::LabelsBuilder::new(labels);
    external.iter().for_each(|(name, value)| {
        builder.set(name, value);
    });
    builder.build()
}
