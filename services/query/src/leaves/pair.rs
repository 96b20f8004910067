//! Completes the result of the first replica of a pair, which evaluates only the series that it has without a gap. The other series are
//! read from all replicas and evaluated here, as if another leaf had them.

use super::Leaves;
use crate::endpoints::Endpoint;
use crate::fanout::{join, size_bytes};
use crate::pairs::{Attempt, narrow};
use crate::stragglers::{CHECK_INTERVAL, PING_AFTER, is_congested};
use farview_leaf::pair::{Remainder, are_faster, listing};
use farview_leaf::series::{select_request, source_series};
use farview_leaf::{LeafAnswer, LeafRequest};
use farview_model::{Budget, ErrorKind, Labels, Reservation};
use farview_promql::annotations::Severity;
use farview_promql::distribute::PartAnswer;
use farview_promql::divide::Fragment;
use farview_promql::engine::{Answer, EngineOptions, QueryContext, Value};
use farview_promql::{Queryable, Select, SeriesStream, SourceError, SourceSeries, parse};
use farview_series::{ChunkData, ChunkSeries, DedupFunc, SeriesReader};
use farview_storeapi::{CallOptions, Frame, SelectRequest, StoreClient, StoreError};
use futures::StreamExt;
use futures::future::try_join_all;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Interval for checking that the replicas are not frozen.
const PING_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum size of the samples of the other replicas, in bytes.
const MAX_BYTES: u64 = 64 << 20;
/// Number of series in a batch for the engine.
const BATCH: usize = 128;

/// The requests to the other replicas.
pub(super) struct Others {
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) attempt: Attempt,
    /// The request for all series, or the reason why there is none.
    pub(super) request: Result<SelectRequest, StoreError>,
}

fn refusal(text: impl Into<String>) -> StoreError {
    StoreError::new(ErrorKind::Execution, text.into())
}

impl Others {
    /// Returns the answer of the first replica, and the series that it has not evaluated, with the chunks of all replicas.
    pub(super) async fn complete(
        &self,
        leaves: &Leaves,
        (first, request): (&[Endpoint], &LeafRequest),
        answer: impl Future<Output = Result<LeafAnswer, StoreError>>,
    ) -> Result<(LeafAnswer, Vec<ChunkSeries>), StoreError> {
        let select = self.request.as_ref().map_err(StoreError::clone)?;
        let watch = |endpoint| watch(leaves, endpoint, select);
        let result = tokio::select! {
            result = self.read(leaves, (request, select), answer) => result,
            Err(error) = try_join_all(first.iter().chain(&self.endpoints).map(watch)) => Err(error),
        };
        result.inspect_err(|_| leaves.fanout.pairs.pause(self.attempt))
    }

    async fn read(
        &self,
        leaves: &Leaves,
        (request, select): (&LeafRequest, &SelectRequest),
        answer: impl Future<Output = Result<LeafAnswer, StoreError>>,
    ) -> Result<(LeafAnswer, Vec<ChunkSeries>), StoreError> {
        let (budget, list) = (leaves.run.budget.child("the series of other replicas", MAX_BYTES), listing(select));
        let ask = |endpoint, select| collect(leaves, endpoint, select, &request.own, &budget);
        let (mut answer, lists) =
            tokio::try_join!(answer, try_join_all(self.endpoints.iter().map(|endpoint| ask(endpoint, &list))))?;
        // An older sidecar evaluates all series.
        let Remainder { evaluated, series } =
            answer.remainder.take().ok_or_else(|| refusal("the leaf sent no remainder"))?;
        let is_evaluated = |labels: &Labels| evaluated.contains(&labels.hash64());
        let (probes, gappy): (Vec<_>, Vec<_>) = series.into_iter().partition(|series| is_evaluated(&series.labels));
        let listed = lists.iter().flat_map(|(list, _)| list).map(|series| &series.labels);
        let (unwanted, wanted): (Vec<_>, Vec<_>) = listed.partition(|labels| is_evaluated(labels));
        let wanted: BTreeSet<&Labels> = wanted.into_iter().chain(probes.iter().map(|probe| &probe.labels)).collect();
        let mut narrowed = select.clone();
        narrowed.matchers.extend(narrow(&wanted.iter().copied().collect::<Vec<_>>(), &unwanted));
        let asked = self.endpoints.iter().filter(|_| !wanted.is_empty()).map(|endpoint| ask(endpoint, &narrowed));
        let (found, _held): (Vec<_>, Vec<_>) = try_join_all(asked).await?.into_iter().unzip();
        let mut found = join(found)?;
        let read = found.len();
        for probe in &probes {
            let at = found.binary_search_by(|series| series.labels.cmp(&probe.labels));
            if at.is_ok_and(|at| are_faster(&found[at], probe)) {
                return Err(refusal(format!("another replica scrapes {} more often", probe.labels)));
            }
        }
        found.retain(|series| !is_evaluated(&series.labels));
        // After a change of the replica, native histograms keep the lower of both resolutions until the end of the query.
        let mut chunks = found.iter().flat_map(|series| &series.chunks);
        if request.fragment.grid.margins != [0; 2]
            && chunks.any(|chunk| !matches!(&chunk.data, ChunkData::Raw(raw) if raw.encoding.is_float()))
        {
            return Err(refusal("steps over native histograms of several replicas cannot be divided"));
        }
        answer.held.absorb(leaves.run.budget.reserve(size_bytes(&found))?);
        let rest = join([gappy, found])?;
        leaves.fanout.pairs.record(self.attempt, read, evaluated.len() + rest.len());
        Ok((answer, rest))
    }
}

/// Fails as soon as a replica does not answer. The query then reads the series, which waits only briefly for a frozen replica.
async fn watch(leaves: &Leaves, endpoint: &Endpoint, request: &SelectRequest) -> Result<(), StoreError> {
    let (Leaves { fanout, run, .. }, address) = (leaves, &endpoint.address);
    tokio::time::sleep(PING_AFTER).await;
    loop {
        let limit = fanout.response_times.max_wait(address, PING_AFTER);
        let (mut ping, began) = (pin!(fanout.ping(run, endpoint, request)), Instant::now());
        let answer = loop {
            if let Ok(answer) = tokio::time::timeout(CHECK_INTERVAL, &mut ping).await {
                break answer;
            }
            if !is_congested(endpoint) && began.elapsed() >= limit {
                fanout.response_times.give_up(address);
                return Err(StoreError::new(ErrorKind::Timeout, format!("{address} has not answered for {limit:?}")));
            }
        };
        answer?;
        tokio::time::sleep(PING_INTERVAL).await;
    }
}

/// Returns the whole answer of a replica, with its memory. Anything unusual is an error, so that a request for series reports it.
async fn collect(
    leaves: &Leaves,
    endpoint: &Endpoint,
    request: &SelectRequest,
    groups: &[Labels],
    budget: &Arc<Budget>,
) -> Result<(Vec<ChunkSeries>, Reservation), StoreError> {
    let (Leaves { fanout, run, .. }, began, patience) = (leaves, Instant::now(), leaves.patience());
    let live = endpoint.live.as_ref().ok_or_else(|| refusal(endpoint.problem()))?;
    let options = CallOptions { timeout: Some(run.remaining()), max_message_bytes: Some(fanout.max_message_bytes) };
    let late = |_| refusal(format!("{} made no progress for {patience:?}", endpoint.address));
    let (client, stats, _busy) =
        (StoreClient::new(fanout.channel(endpoint, live)), run.stats(&endpoint.address), endpoint.peer.load().enter());
    let mut frames = tokio::time::timeout(patience, client.select(request, &options)).await.map_err(late)??;
    let is_expected = |series: &ChunkSeries| {
        groups.iter().any(|group| group.iter().all(|(name, value)| series.labels.get(name) == Some(value)))
    };
    let (mut all, mut held) = (Vec::new(), budget.reserve(0)?);
    while let Some(frame) = tokio::time::timeout(patience, frames.next()).await.map_err(late)?.transpose()? {
        stats.update(|stats| stats.add(&frame));
        match frame.frame {
            Frame::Series(series) if frame.unknown_encodings.is_empty() && series.iter().all(is_expected) => {
                held.grow(size_bytes(&series))?;
                all.extend(series);
            }
            Frame::Series(_) => return Err(refusal(format!("{} sent unexpected series", endpoint.address))),
            Frame::Warning(text) => return Err(refusal(text)),
            Frame::Hints(_) => {}
        }
    }
    stats.update(|stats| stats.duration += began.elapsed());
    Ok((all, held))
}

/// The series for the only selector of an aggregation.
struct Given {
    series: Mutex<Vec<ChunkSeries>>,
    /// The selectors that the engine has opened.
    selects: Mutex<Vec<Select>>,
}

struct GivenStream(std::vec::IntoIter<ChunkSeries>, SeriesReader);

impl Queryable for Given {
    fn select(&self, select: &Select) -> Result<Box<dyn SeriesStream>, SourceError> {
        self.selects.lock().push(select.clone());
        let series = std::mem::take(&mut *self.series.lock());
        Ok(Box::new(GivenStream(series.into_iter(), SeriesReader::new(&select.func, DedupFunc::Fill))))
    }
}

impl SeriesStream for GivenStream {
    fn next(&mut self) -> Result<Option<Vec<SourceSeries>>, SourceError> {
        let batch: Vec<_> = self.0.by_ref().take(BATCH).map(|series| source_series(series, self.1)).collect();
        Ok(Some(batch).filter(|batch| !batch.is_empty()))
    }
}

impl Leaves {
    /// Evaluates the steps of a leaf over sorted series. Returns the answer and the selectors.
    fn evaluate(
        &self,
        (fragment, lookback): (&Fragment, i64),
        series: Vec<ChunkSeries>,
    ) -> Result<(Answer, Vec<Select>), StoreError> {
        let options =
            EngineOptions { lookback_delta: lookback, parse: parse::Options::all(), ..self.engine.options().clone() };
        let context =
            QueryContext { budget: Arc::clone(&self.run.budget), ..QueryContext::with_timeout(self.run.remaining()) };
        let source = Given { series: Mutex::new(series), selects: Mutex::default() };
        let answer = self.engine.with_options(options).fragment(&context, &source, fragment);
        Ok((answer.map_err(|error| refusal(error.to_string()))?, source.selects.into_inner()))
    }

    /// Returns the request with which a leaf reads its series.
    pub(super) fn select_of(&self, request: &LeafRequest) -> Result<SelectRequest, StoreError> {
        let (_, selects) = self.evaluate((&request.fragment, request.lookback), Vec::new())?;
        let [select] = &selects[..] else { return Err(refusal("the aggregation has several selectors")) };
        let mut request = SelectRequest {
            without_replica_labels: self.settings.replica_labels.clone(),
            tenant: self.settings.tenant.clone(),
            ..select_request(select, self.settings.max_resolution)
        };
        request.matchers.extend(self.settings.matchers.iter().cloned());
        Ok(request)
    }

    /// Evaluates the series that the first replicas have left.
    pub(super) fn evaluate_rest(
        &self,
        (fragment, lookback): (&Fragment, i64),
        mut series: Vec<ChunkSeries>,
    ) -> Result<PartAnswer, StoreError> {
        series.sort_by(|a, b| a.labels.cmp(&b.labels));
        let (Answer { value, annotations, stats, .. }, _) = self.evaluate((fragment, lookback), series)?;
        let Value::Matrix(series) = value else { return Err(refusal("the result has no series")) };
        let notes =
            [Severity::Warning, Severity::Info].map(|severity| annotations.texts(severity, &fragment.query)).concat();
        Ok(PartAnswer { series, notes, stats })
    }
}
