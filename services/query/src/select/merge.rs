//! Merges the series of all endpoints.

use super::sources::{Subrequest, join_copies};
use super::stream::EndpointTask;
use super::{Batch, FRAMES_AHEAD, Fanout, Message, StreamError, cancelled, criteria, size_bytes};
use crate::call::Timing;
use crate::call::stragglers::StragglerWatch;
use crate::endpoints::{Endpoint, Hidden};
use crate::request::QueryRun;
use farview_leaf::series::end_exemptions;
use farview_model::{ErrorKind, Labels, Reservation, Slots};
use farview_series::{AggrChunk, ChunkSeries, Merge};
use farview_storeapi::{SelectRequest, StoreError};
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::Instrument;

/// Number of series in a batch for the engine.
const BATCH: usize = 128;

/// The series of an endpoint.
struct MergeInput {
    endpoint: Endpoint,
    receiver: mpsc::Receiver<Message>,
    has_answered: bool,
    /// Labels of the last series in the current batch. The next batch may continue this series.
    last: Option<Labels>,
    /// Memory of the current batch, and of previous batches that contain the beginning of its first series.
    held: Option<Reservation>,
}

impl MergeInput {
    /// Keeps the memory of a new batch reserved for as long as the merge may hold a part of it.
    fn hold(&mut self, series: &[ChunkSeries], held: Reservation) {
        let goes_on = series.first().is_some_and(|first| self.last.as_ref() == Some(&first.labels));
        match &mut self.held {
            Some(before) if goes_on => before.absorb(held),
            before => *before = Some(held),
        }
        if let Some(last) = series.last() {
            self.last = Some(last.labels.clone());
        }
    }
}

/// Queries endpoints and merges their series. Dropping it cancels the calls.
pub(super) struct Merger {
    fanout: Arc<Fanout>,
    run: Arc<QueryRun>,
    request: Arc<SelectRequest>,
    /// `None` until the first series is requested.
    merge: Option<Merge>,
    began: Instant,
    watch: StragglerWatch,
    inputs: Vec<MergeInput>,
    /// The deletions whose samples are left out.
    deletions: Arc<[Hidden]>,
}

impl Merger {
    pub(super) fn new(
        fanout: &Arc<Fanout>,
        run: &Arc<QueryRun>,
        request: &Arc<SelectRequest>,
        deletions: &[Hidden],
    ) -> Self {
        Self {
            fanout: Arc::clone(fanout),
            run: Arc::clone(run),
            request: Arc::clone(request),
            merge: None,
            began: Instant::now(),
            watch: StragglerWatch::default(),
            inputs: Vec::new(),
            deletions: deletions.into(),
        }
    }

    /// Queries one of several endpoints with the same data.
    pub(super) fn add(&mut self, replicas: Vec<Endpoint>, slots: Option<Slots>, part: Subrequest) {
        let endpoint = replicas[0].clone();
        let (sender, receiver) = mpsc::channel(FRAMES_AHEAD);
        self.inputs.push(MergeInput { endpoint, receiver, has_answered: false, last: None, held: None });
        let fanout = Arc::clone(&self.fanout);
        let run = Arc::clone(&self.run);
        let request = Arc::clone(&self.request);
        let deletions = Arc::clone(&self.deletions);
        tokio::spawn(
            EndpointTask { fanout, run, request, replicas, slots, part, deletions, sender }.run().in_current_span(),
        );
    }

    /// Returns the next series. The batch is empty at the end.
    async fn next_batch(&mut self) -> Result<Vec<ChunkSeries>, StoreError> {
        let mut merge = self.merge.take().unwrap_or_else(|| Merge::new(self.inputs.len()));
        let mut batch = Vec::with_capacity(BATCH);
        while batch.len() < BATCH && !merge.is_done() {
            if let Some(&input) = merge.needs().first() {
                self.feed(&mut merge, input).await?;
            } else if let Some(mut series) = merge.pop() {
                join_copies(&mut series);
                end_exemptions(&mut series);
                batch.push(series);
            }
        }
        self.merge = Some(merge);
        Ok(batch)
    }

    /// Receives the next message of an endpoint. Gives the endpoint up if it takes much longer than its replica.
    async fn receive(&mut self, input: usize) -> Option<Message> {
        loop {
            tokio::select! {
                biased;
                message = self.inputs[input].receiver.recv() => {
                    self.inputs[input].has_answered = true;
                    return message;
                }
                () = tokio::time::sleep(Timing::CHECK_INTERVAL), if !self.inputs[input].has_answered => {}
            }
            if let Some(error) = self.check_straggler(input) {
                return Some(Message::Failed(StreamError::Endpoint(error)));
            }
        }
    }

    /// Returns an error if an endpoint that has not answered is given up.
    fn check_straggler(&mut self, input: usize) -> Option<StoreError> {
        let answered = self.inputs.iter().filter(|other| other.has_answered || !other.receiver.is_empty());
        let answered: Vec<_> = answered
            .map(|other| &other.endpoint)
            .filter_map(Endpoint::announcement)
            .filter(|(address, _)| !self.run.has_failed(address))
            .collect();
        let criteria = criteria(&self.run, &self.request);
        let waited = self.began.elapsed();
        self.watch.update(&self.fanout.endpoints, &criteria, &answered, waited);
        self.watch.check(&self.fanout.calls.response_times, &self.inputs[input].endpoint, waited)
    }

    async fn feed(&mut self, merge: &mut Merge, input: usize) -> Result<(), StoreError> {
        let error = match self.receive(input).await {
            Some(Message::Series(series, held)) => {
                self.inputs[input].hold(&series, held);
                let Err(error) = merge.feed(input, series) else { return Ok(()) };
                Some(StoreError::new(ErrorKind::Corrupt, error.to_string()))
            }
            Some(Message::End) => None,
            Some(Message::Failed(StreamError::Query(error))) => return Err(error),
            Some(Message::Failed(StreamError::Endpoint(error))) => Some(error),
            None => Some(StoreError::new(ErrorKind::Internal, "its task ended unexpectedly")),
        };
        merge.finish(input);
        error.map_or(Ok(()), |error| self.fail_input(input, error))
    }

    /// Ends the stream of an endpoint that failed. Returns an error if the whole query fails.
    fn fail_input(&mut self, input: usize, error: StoreError) -> Result<(), StoreError> {
        self.inputs[input].receiver.close();
        let endpoint = &self.inputs[input].endpoint;
        if self.run.cancelled.is_cancelled() || error.kind == ErrorKind::Cancelled {
            return Err(cancelled());
        }
        // An invalid request is not a fault of the store, so it must not be reported as missing data.
        if error.kind == ErrorKind::Invalid {
            return Err(error.within(format_args!("endpoint {}", endpoint.address)));
        }
        let criteria = criteria(&self.run, &self.request);
        let queried = self.inputs.iter().map(|input| &input.endpoint);
        self.fanout.handle_failure(&self.run, &criteria, queried, endpoint, error)
    }
}

/// The task that sends the merged series to the engine.
pub(super) struct MergeTask {
    pub(super) merger: Merger,
    pub(super) out: mpsc::Sender<Result<Batch, StoreError>>,
}

impl MergeTask {
    pub(super) async fn run(mut self) {
        let out = self.out.clone();
        tokio::select! {
            biased;
            () = out.closed() => {}
            result = self.drive() => {
                if let Err(error) = result {
                    let _ = out.send(Err(error)).await;
                }
            }
        }
    }

    async fn drive(&mut self) -> Result<(), StoreError> {
        let max_series = self.merger.fanout.max_series;
        let mut sent = 0;
        let mut chunks = 0;
        let mut has_histograms = false;
        loop {
            let series = self.merger.next_batch().await?;
            sent += series.len() as u64;
            if max_series > 0 && sent > max_series {
                let text = format!(
                    "the query selects more than {max_series} series (--query.max-series); use more specific matchers"
                );
                return Err(StoreError::limit("--query.max-series", text));
            }
            chunks += series.iter().map(|one| one.chunks.len() as u64).sum::<u64>();
            has_histograms |= series.iter().any(|one| one.chunks.first().is_some_and(AggrChunk::has_raw_histograms));
            let Merger { fanout, run, request, .. } = &self.merger;
            if series.is_empty()
                && !request.skip_chunks
                && request.limit == 0
                && request.covered.is_empty()
                && !request.is_for_rollups()
                && run.is_complete()
            {
                fanout.sizes.record(&request.matchers, request.range, chunks, has_histograms);
            }
            let held = run.budget.reserve(size_bytes(&series))?;
            if series.is_empty() || self.out.send(Ok(Batch { series, held })).await.is_err() {
                return Ok(());
            }
        }
    }
}
