//! StoreAPI over the data of one Prometheus.

mod relay;

use crate::disk;
use crate::head::HeadCache;
use crate::metrics::Metrics;
use crate::state::{CurrentSnapshot, Snapshot};
use crate::timeline::Timeline;
use async_trait::async_trait;
use farview_config::TimeOrDuration;
use farview_leaf::{LeafRequest, LeafStore, SimpleAggregation, SimpleAnswer};
use farview_model::labels::is_legacy_name;
use farview_model::time::unix_millis;
use farview_model::{Budget, ErrorKind, Matcher, TimeRange, Warnings};
use farview_prometheus::{Prometheus, ReadRequest};
use farview_series::{ChunkSeries, LabelRewriter};
use farview_storeapi::{
    AnswerLimits, AnswerWriter, LabelsAnswer, LabelsRequest, SelectRequest, SelectStream, Store, StoreError,
};
use futures::future::BoxFuture;
use relay::{OpenResponse, Relay, Source, SourceReader};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

/// Maximum number of requests on which Prometheus works for clients at a time. A remote read counts until its first byte, because its client may wait
/// for another one.
pub(crate) const MAX_CONCURRENT_REQUESTS: usize = 8;
/// Maximum number of series from the HTTP API, for which Prometheus holds the whole list in memory. More are streamed by remote read.
const MAX_LISTED: usize = 2_000;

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
    /// One permit for each of the [`MAX_CONCURRENT_REQUESTS`].
    pub(crate) gate: Arc<Semaphore>,
    pub(crate) metrics: Metrics,
    pub(crate) timeline: Arc<Timeline>,
    pub(crate) head: Arc<HeadCache>,
    /// `--store.read-blocks`
    pub(crate) reads_blocks: bool,
    /// `--store.leaf.prometheus-aggregates`
    pub(crate) aggregates: bool,
}

/// A request without the matchers on external labels.
pub(crate) struct ReducedRequest {
    /// The remaining matchers; empty if all matchers were on external labels.
    pub(crate) matchers: Vec<Matcher>,
    pub(crate) range: TimeRange,
}

impl ReducedRequest {
    /// Returns the matchers for the label APIs, which accept either no matcher or at least one that does not match the empty string.
    fn label_api_matchers(&self) -> Vec<Matcher> {
        if self.matchers.is_empty() { Vec::new() } else { with_selective_matcher(&self.matchers) }
    }
}

impl PrometheusStore {
    pub(crate) fn ready(&self) -> Result<Arc<Snapshot>, StoreError> {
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
    pub(crate) fn reduce(&self, snapshot: &Snapshot, matchers: &[Matcher], range: TimeRange) -> Option<ReducedRequest> {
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

    /// Sends a request to Prometheus when it works on few others.
    pub(crate) async fn in_turn<T>(&self, request: impl Future<Output = T>) -> T {
        // The semaphore is never closed.
        let _permit = self.gate.acquire().await;
        request.await
    }

    async fn has_series(&self, matchers: &[Matcher], range: TimeRange) -> Result<bool, StoreError> {
        let (series, _) = self.in_turn(self.prometheus.series(matchers, range, 1, self.limits.timeout)).await?;
        Ok(!series.is_empty())
    }

    /// Returns the external labels and replica labels that matching series have themselves. Only such series have to be sorted again.
    pub(crate) async fn clashing_names<'a>(
        &self,
        snapshot: &'a Snapshot,
        matchers: &[Matcher],
        range: TimeRange,
        replica_labels: &'a [String],
    ) -> Result<Vec<&'a str>, StoreError> {
        let mut names = std::collections::BTreeSet::from_iter(replica_labels.iter().map(String::as_str));
        names.extend(snapshot.external.iter().map(|(name, _)| name));
        let mut found = Vec::new();
        for name in names {
            if snapshot.label_names.contains(name)
                && self.has_series(&[matchers, &[Matcher::equal(name, "").negated()]].concat(), range).await?
            {
                found.push(name);
            }
        }
        Ok(found)
    }

    /// Starts to read the series. Returns `None` if no series can match.
    async fn open(&self, request: &SelectRequest, reads_disk: bool) -> Result<Option<OpenResponse>, StoreError> {
        let snapshot = self.ready()?;
        let Some(reduced) = self.reduce(&snapshot, &request.matchers, request.range) else { return Ok(None) };
        let budget = self.budget.child("--store.limits.request-bytes", self.limits.request_bytes);
        let generation = snapshot.generation;
        let matchers = with_selective_matcher(&reduced.matchers);
        let mut range = reduced.range;
        let mut parts = Vec::new();
        if self.timeline.lacks(&matchers).await {
            return Ok(Some(OpenResponse { parts, warnings: Vec::new(), generation }));
        }
        let clashing = self.clashing_names(&snapshot, &matchers, range, &request.without_replica_labels).await?;
        let has_label = |name: &str| clashing.contains(&name);
        let relabel = || LabelRewriter::new(&snapshot.external, &request.without_replica_labels, has_label, &budget);
        // Any series will do for a limit, unless some are dropped or merged afterwards.
        let may_be_cut = (1..=MAX_LISTED).contains(&request.limit) && request.shard.is_none() && clashing.is_empty();
        let listed = match request.skip_chunks {
            true => {
                Some(self.in_turn(self.prometheus.series(&matchers, range, MAX_LISTED, self.limits.timeout)).await?)
            }
            false => None,
        };
        if let Some((mut sets, mut warnings)) = listed.filter(|(sets, _)| may_be_cut || sets.len() != MAX_LISTED) {
            warnings.retain(|warning| !warning.contains("results truncated due to limit"));
            sets.sort();
            let series = Vec::from_iter(sets.into_iter().map(|labels| ChunkSeries { labels, chunks: Vec::new() }));
            parts.push(SourceReader::new(Source::Listed { series: series.into_iter(), _held: None }, relabel()?));
            return Ok(Some(OpenResponse { parts, warnings, generation }));
        }
        if self.reads_blocks
            && reads_disk
            && let Some((stream, rest)) =
                disk::read(&self.timeline, &self.prometheus.reader, &matchers, range, &budget).await
        {
            self.metrics.disk_reads.inc();
            parts.push(SourceReader::new(Source::Disk(stream), relabel()?));
            range = rest;
        }
        if range.is_empty() {
            return Ok(Some(OpenResponse { parts, warnings: Vec::new(), generation }));
        }
        if let Some(series) = self.head.read(&matchers, range).await
            && let Ok(held) = budget.reserve(series.iter().map(|one| one.size_bytes() as u64).sum())
        {
            self.metrics.head_cache_reads.inc();
            parts.push(SourceReader::new(Source::Listed { series: series.into_iter(), _held: Some(held) }, relabel()?));
        } else {
            let hints = request.hints.clone();
            let external = snapshot.external.clone();
            let read = ReadRequest { matchers, range, hints, external, budget: Arc::clone(&budget) };
            parts.push(SourceReader::new(self.in_turn(self.read(read)).await?, relabel()?.expect_merged()));
        }
        Ok(Some(OpenResponse { parts, warnings: Vec::new(), generation }))
    }

    async fn read(&self, request: ReadRequest) -> Result<Source, StoreError> {
        let prometheus = self.prometheus.clone();
        let read = async move { prometheus.remote_read(request).await };
        let stream = AbortOnDropHandle::new(self.prometheus.reader.spawn(read.in_current_span())).await;
        let stream = stream
            .map_err(|cause| StoreError::new(ErrorKind::Internal, format!("the remote-read task failed: {cause}")))?;
        Ok(Source::Remote(Box::new(stream?)))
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

#[async_trait]
impl Store for PrometheusStore {
    async fn select(&self, request: SelectRequest) -> Result<SelectStream, StoreError> {
        let Some(response) = self.open(&request, true).await? else { return Ok(Box::pin(futures::stream::empty())) };
        let (answer, frames) = AnswerWriter::new(&request, self.limits.answer);
        let relay = Relay { store: self.clone(), request, answer, last: None };
        if !response.parts.iter().any(SourceReader::is_remote) {
            return Ok(farview_storeapi::written_by(relay.run(response), frames));
        }
        // Runs on the thread that reads the response, so that the series are not sent between threads one by one.
        self.prometheus.reader.spawn(relay.run(response));
        Ok(frames)
    }

    async fn label_names(&self, request: LabelsRequest) -> Result<LabelsAnswer, StoreError> {
        let snapshot = self.ready()?;
        let Some(reduced) = self.reduce(&snapshot, &request.matchers, request.range) else {
            return Ok(LabelsAnswer::default());
        };
        let matchers = reduced.label_api_matchers();
        let asked = self.prometheus.label_names(&matchers, reduced.range, self.limits.timeout);
        let (mut names, warnings) = self.in_turn(asked).await?;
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
            if !reduced.matchers.is_empty()
                && !self.has_series(&with_selective_matcher(&reduced.matchers), reduced.range).await?
            {
                return Ok(LabelsAnswer::default());
            }
            return Ok(answer(vec![value.to_owned()], Vec::new(), request.limit));
        }
        let matchers = reduced.label_api_matchers();
        let asked = self.prometheus.label_values(&request.label, &matchers, reduced.range, timeout);
        let (values, warnings) = self.in_turn(asked).await?;
        Ok(answer(values, warnings, request.limit))
    }
}

impl LeafStore for PrometheusStore {
    fn aggregate<'a>(
        &'a self,
        request: &'a LeafRequest,
        simple: &'a SimpleAggregation,
    ) -> BoxFuture<'a, Option<SimpleAnswer>> {
        Box::pin(self.aggregate_in_prometheus(request, simple))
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
