//! Sends the requests to leaves. A failure is not reported here: the query reads the series instead, which reports missing data.

use super::Leaves;
use super::pair::Others;
use super::plan::Assignment;
use crate::endpoints::Endpoint;
use farview_leaf::{LeafAnswer, LeafCall, LeafRequest};
use farview_model::ErrorKind;
use farview_promql::SourceError;
use farview_promql::distribute::{Distributed, PartAnswer};
use farview_promql::divide::Fragment;
use farview_series::ChunkSeries;
use farview_storeapi::{CallOptions, StoreError};
use futures::future::try_join_all;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tracing::Instrument;

/// A request, and the leaves that can answer it.
pub(super) struct Call {
    pub(super) request: LeafRequest,
    pub(super) endpoints: Vec<Endpoint>,
    /// Set if the leaf is the first replica of a pair.
    pub(super) others: Option<Others>,
}

/// The answer of a leaf, and the series that it has left to this service.
type Answer = (LeafAnswer, Vec<ChunkSeries>);

/// Steps that leaves are evaluating. Dropping it cancels the calls.
struct Evaluation {
    leaves: Arc<Leaves>,
    variant: usize,
    places: Vec<String>,
    /// The steps and the lookback delta of the calls.
    steps: Option<(Fragment, i64)>,
    answers: oneshot::Receiver<Result<Vec<Answer>, StoreError>>,
}

/// Starts the calls for an assignment.
pub(super) fn start(leaves: &Arc<Leaves>, assignment: &Assignment, calls: Vec<Call>) -> Box<dyn Distributed> {
    let (shared, (mut sender, answers)) = (Arc::clone(leaves), oneshot::channel());
    let steps = calls.first().map(|call| (call.request.fragment.clone(), call.request.lookback));
    let task = async move {
        tokio::select! {
            () = sender.closed() => {}
            () = shared.run.cancelled.cancelled() => {}
            all = try_join_all(calls.iter().map(|call| call.ask(&shared))) => { let _ = sender.send(all); }
        }
    };
    tokio::spawn(task.in_current_span());
    Box::new(Evaluation {
        leaves: Arc::clone(leaves),
        variant: assignment.variant,
        places: assignment.places(),
        steps,
        answers,
    })
}

impl Call {
    async fn ask(&self, leaves: &Leaves) -> Result<Answer, StoreError> {
        match &self.others {
            Some(others) => others.complete(leaves, (&self.endpoints, &self.request), self.ask_leaf(leaves)).await,
            None => Ok((self.ask_leaf(leaves).await?, Vec::new())),
        }
    }

    async fn ask_leaf(&self, leaves: &Leaves) -> Result<LeafAnswer, StoreError> {
        let Leaves { fanout, run, .. } = leaves;
        let (began, remaining, patience) = (Instant::now(), run.remaining(), leaves.patience());
        let options = CallOptions { timeout: Some(remaining), max_message_bytes: Some(fanout.max_message_bytes) };
        let next = AtomicUsize::new(0);
        let attempt = || async {
            let endpoint = self.endpoints.get(next.fetch_add(1, Ordering::Relaxed));
            let Some((endpoint, Some(live))) = endpoint.map(|endpoint| (endpoint, &endpoint.live)) else {
                return Err(StoreError::new(ErrorKind::Unavailable, "no leaf is available"));
            };
            let busy = endpoint.peer.load().enter();
            let call = LeafCall::open(fanout.channel(endpoint, live), &self.request, &options, patience).await;
            Ok((&endpoint.address, call.map_err(|error| error.within(&endpoint.address))?, busy))
        };
        let (address, call, _busy) =
            if self.endpoints.len() > 1 { fanout.hedge.run(attempt).await } else { attempt().await }?;
        let answer = call.finish(&run.budget).await.map_err(|error| error.within(address))?;
        run.stats(address).update(|stats| {
            stats.duration = began.elapsed();
            stats.bytes += answer.bytes;
            stats.responses += answer.messages;
            stats.series += answer.part.stats.series;
            stats.chunks += answer.chunks;
            stats.samples += answer.part.stats.samples_read;
        });
        Ok(answer)
    }
}

impl Distributed for Evaluation {
    fn variant(&self) -> usize {
        self.variant
    }

    fn places(&self) -> Vec<String> {
        self.places.clone()
    }

    fn answers(self: Box<Self>) -> Result<Option<Vec<PartAnswer>>, SourceError> {
        let Self { leaves, steps, answers, .. } = *self;
        let answers = leaves.run.wait_for_endpoints(|| farview_host::wait(answers));
        let answers = answers.map_err(|_| SourceError::new(ErrorKind::Cancelled, "the query was cancelled"))?;
        let parts = answers.and_then(|answers| {
            let (answers, rest): (Vec<_>, Vec<_>) = answers.into_iter().unzip();
            let rest: Vec<_> = rest.into_iter().flatten().collect();
            let steps = steps.filter(|_| !rest.is_empty());
            let rest =
                steps.map(|(fragment, lookback)| leaves.evaluate_rest((&fragment, lookback), rest)).transpose()?;
            leaves.metrics.leaf_answers.inc_by(answers.len() as u64);
            Ok(answers.into_iter().map(|answer| answer.part).chain(rest).collect())
        });
        match parts {
            Ok(parts) => Ok(Some(parts)),
            Err(error) => {
                tracing::debug!(%error, "a leaf did not evaluate an aggregation, reading the series");
                leaves.metrics.leaf_failures.inc();
                leaves.has_failed.store(true, Ordering::Relaxed);
                Ok(None)
            }
        }
    }
}
