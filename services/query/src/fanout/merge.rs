//! Merges the series of all endpoints.

use super::stream::EndpointTask;
use super::{Batch, FRAMES_AHEAD, Fanout, Message, StreamError, cancelled, criteria, size_bytes};
use crate::endpoints::Endpoint;
use crate::run::QueryRun;
use crate::sources::{Part, join_pushed};
use crate::stragglers::{self, StragglerWatch};
use farview_model::{ErrorKind, Labels, Reservation, Slots};
use farview_series::{ChunkSeries, Merge};
use farview_storeapi::{SelectRequest, StoreError};
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::Instrument;

/// Number of series in a batch for the engine.
const BATCH: usize = 128;

/// The kind of an input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Endpoint,
    /// Samples of a replica of a pair.
    Replica,
    /// The series of a replica of a pair, without samples.
    Listing,
}

/// The series of an endpoint.
struct MergeInput {
    endpoint: Endpoint,
    role: Role,
    receiver: mpsc::Receiver<Message>,
    has_answered: bool,
    has_failed: bool,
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
    /// A replica of the inputs that has already answered the request.
    beside: Option<Endpoint>,
    lacks_a_listing: bool,
}

impl Merger {
    pub(super) fn new(fanout: &Arc<Fanout>, run: &Arc<QueryRun>, request: &Arc<SelectRequest>) -> Self {
        Self {
            fanout: Arc::clone(fanout),
            run: Arc::clone(run),
            request: Arc::clone(request),
            merge: None,
            began: Instant::now(),
            watch: StragglerWatch::default(),
            inputs: Vec::new(),
            beside: None,
            lacks_a_listing: false,
        }
    }

    /// Names a replica that has already answered the request.
    pub(super) fn beside(self, replica: Endpoint) -> Self {
        Self { beside: Some(replica), ..self }
    }

    /// Queries one of several endpoints with the same data.
    pub(super) fn add(&mut self, replicas: Vec<Endpoint>, slots: Option<Slots>, part: Part) {
        self.spawn(Arc::clone(&self.request), replicas, (slots, part), Role::Endpoint);
    }

    /// Queries a replica of a pair.
    pub(super) fn add_replica(&mut self, replica: &Endpoint, request: &Arc<SelectRequest>, role: Role) {
        self.spawn(Arc::clone(request), vec![replica.clone()], (None, Part::default()), role);
    }

    /// Adds the input for the task of a pair. That task gives up replicas itself.
    pub(super) fn add_pair(&mut self, first: &Endpoint) -> mpsc::Sender<Message> {
        self.add_input(first, Role::Endpoint, (1, true))
    }

    fn spawn(
        &mut self,
        request: Arc<SelectRequest>,
        replicas: Vec<Endpoint>,
        (slots, part): (Option<Slots>, Part),
        role: Role,
    ) {
        let sender = self.add_input(&replicas[0], role, (FRAMES_AHEAD, false));
        let (fanout, run, pings) = (Arc::clone(&self.fanout), Arc::clone(&self.run), role != Role::Endpoint);
        let task = EndpointTask { fanout, run, request, replicas, slots, part, pings, sender };
        tokio::spawn(task.run().in_current_span());
    }

    fn add_input(
        &mut self,
        endpoint: &Endpoint,
        role: Role,
        (ahead, has_answered): (usize, bool),
    ) -> mpsc::Sender<Message> {
        let (endpoint, (sender, receiver)) = (endpoint.clone(), mpsc::channel(ahead));
        self.inputs.push(MergeInput {
            endpoint,
            role,
            receiver,
            has_answered,
            has_failed: false,
            last: None,
            held: None,
        });
        sender
    }

    /// Reports whether the failure of an endpoint has been recorded.
    pub(super) fn has_failed(&self, endpoint: &Endpoint) -> bool {
        self.inputs.iter().any(|input| input.has_failed && input.endpoint.address == endpoint.address)
    }

    /// Reports whether a replica has too many series to list them.
    pub(super) fn lacks_a_listing(&self) -> bool {
        self.lacks_a_listing
    }

    /// Returns the next series. The batch is empty at the end.
    pub(super) async fn next_batch(&mut self) -> Result<Vec<ChunkSeries>, StoreError> {
        let mut merge = self.merge.take().unwrap_or_else(|| Merge::new(self.inputs.len()));
        let mut batch = Vec::with_capacity(BATCH);
        while batch.len() < BATCH && !merge.is_done() {
            if let Some(&input) = merge.needs().first() {
                self.feed(&mut merge, input).await?;
            } else if let Some(mut series) = merge.pop() {
                join_pushed(&mut series);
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
                () = tokio::time::sleep(stragglers::CHECK_INTERVAL), if !self.inputs[input].has_answered => {}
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
            .chain(&self.beside)
            .filter_map(Endpoint::announcement)
            .filter(|(address, _)| !self.run.has_failed(address))
            .collect();
        let (criteria, waited) = (criteria(&self.run, &self.request), self.began.elapsed());
        self.watch.update(&self.fanout.endpoints, &criteria, &answered, waited);
        self.watch.check(&self.fanout.response_times, &self.inputs[input].endpoint, waited)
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
        if self.inputs[input].role == Role::Listing && error.kind == ErrorKind::LimitExceeded {
            self.lacks_a_listing = true;
            return Ok(());
        }
        self.inputs[input].has_failed = true;
        let endpoint = &self.inputs[input].endpoint;
        if self.run.cancelled.is_cancelled() || error.kind == ErrorKind::Cancelled {
            return Err(cancelled());
        }
        // An invalid request is not a fault of the store, so it must not be reported as missing data.
        if error.kind == ErrorKind::Invalid {
            return Err(error.within(format_args!("endpoint {}", endpoint.address)));
        }
        let criteria = criteria(&self.run, &self.request);
        let queried = self.inputs.iter().map(|input| &input.endpoint).chain(&self.beside);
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
        let (max_series, mut sent) = (self.merger.fanout.max_series, 0);
        loop {
            let series = self.merger.next_batch().await?;
            sent += series.len() as u64;
            if max_series > 0 && sent > max_series {
                let text = format!(
                    "the query selects more than {max_series} series (--query.max-series); use more specific matchers"
                );
                return Err(StoreError::limit("--query.max-series", text));
            }
            let held = self.merger.run.budget.reserve(size_bytes(&series))?;
            if series.is_empty() || self.out.send(Ok(Batch { series, held })).await.is_err() {
                return Ok(());
            }
        }
    }
}
