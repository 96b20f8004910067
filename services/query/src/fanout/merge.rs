//! Merges the series of all endpoints.

use super::{Batch, Fanout, Message, StreamError, cancelled, criteria};
use crate::endpoints::Endpoint;
use crate::run::QueryRun;
use crate::sources::join_pushed;
use crate::stragglers::{self, StragglerWatch};
use farview_model::{ErrorKind, Labels, Reservation};
use farview_series::{ChunkSeries, Merge};
use farview_storeapi::{SelectRequest, StoreError};
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::mpsc;

/// Number of series in a batch for the engine.
const BATCH: usize = 128;

/// The series of an endpoint.
pub(super) struct MergeInput {
    pub(super) endpoint: Endpoint,
    pub(super) receiver: mpsc::Receiver<Message>,
    pub(super) has_answered: bool,
    /// Labels of the last series in the current batch. The next batch may continue this series.
    pub(super) last: Option<Labels>,
    /// Memory of the current batch, and of previous batches that contain the beginning of its first series.
    pub(super) held: Option<Reservation>,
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

/// The task that merges the series and sends them to the engine.
pub(super) struct MergeTask {
    pub(super) fanout: Arc<Fanout>,
    pub(super) run: Arc<QueryRun>,
    pub(super) request: Arc<SelectRequest>,
    pub(super) merge: Merge,
    pub(super) began: Instant,
    pub(super) watch: StragglerWatch,
    pub(super) inputs: Vec<MergeInput>,
    pub(super) out: mpsc::Sender<Result<Batch, StoreError>>,
    pub(super) sent: u64,
}

impl MergeTask {
    pub(super) async fn run(mut self) {
        if let Err(error) = self.drive().await {
            let _ = self.out.send(Err(error)).await;
        }
    }

    async fn drive(&mut self) -> Result<(), StoreError> {
        let mut batch = Vec::with_capacity(BATCH);
        while !self.merge.is_done() {
            for input in self.merge.needs().to_vec() {
                self.feed(input).await?;
            }
            while let Some(mut series) = self.merge.pop() {
                join_pushed(&mut series);
                batch.push(series);
                if batch.len() == BATCH && !self.send(std::mem::replace(&mut batch, Vec::with_capacity(BATCH))).await? {
                    return Ok(());
                }
            }
        }
        if !batch.is_empty() {
            self.send(batch).await?;
        }
        Ok(())
    }

    /// Receives the next message of an endpoint. Gives the endpoint up if it takes much longer than its replica.
    async fn receive(&mut self, input: usize) -> Option<Message> {
        loop {
            tokio::select! {
                biased;
                () = self.out.closed() => return Some(Message::End),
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
            .filter_map(|other| other.endpoint.announcement())
            .filter(|(address, _)| !self.run.has_failed(address))
            .collect();
        let (criteria, waited) = (criteria(&self.run, &self.request), self.began.elapsed());
        self.watch.update(&self.fanout.endpoints, &criteria, &answered, waited);
        self.watch.check(&self.fanout.response_times, &self.inputs[input].endpoint.address, waited)
    }

    async fn feed(&mut self, input: usize) -> Result<(), StoreError> {
        match self.receive(input).await {
            Some(Message::Series(series, held)) => {
                self.inputs[input].hold(&series, held);
                if let Err(error) = self.merge.feed(input, series) {
                    self.fail_input(input, StoreError::new(ErrorKind::Corrupt, error.to_string()))?;
                }
            }
            Some(Message::End) => self.merge.finish(input),
            Some(Message::Failed(StreamError::Query(error))) => return Err(error),
            Some(Message::Failed(StreamError::Endpoint(error))) => self.fail_input(input, error)?,
            None => self.fail_input(input, StoreError::new(ErrorKind::Internal, "its task ended unexpectedly"))?,
        }
        Ok(())
    }

    /// Ends the stream of an endpoint that failed. Returns an error if the whole query fails.
    fn fail_input(&mut self, input: usize, error: StoreError) -> Result<(), StoreError> {
        self.merge.finish(input);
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

    /// Sends a batch to the engine. Returns `false` if the engine no longer reads.
    async fn send(&mut self, series: Vec<ChunkSeries>) -> Result<bool, StoreError> {
        self.sent += series.len() as u64;
        let max_series = self.fanout.max_series;
        if max_series > 0 && self.sent > max_series {
            let text = format!(
                "the query selects more than {max_series} series (--query.max-series); use more specific matchers"
            );
            return Err(StoreError::limit("--query.max-series", text));
        }
        let held = self.run.budget.reserve(series.iter().map(|one| one.size_bytes() as u64).sum())?;
        Ok(self.out.send(Ok(Batch { series, held })).await.is_ok())
    }
}
