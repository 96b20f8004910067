//! Sends the requests to leaves. A failure is not reported here: the query reads the series instead, which reports missing data.

use super::Leaves;
use super::plan::Assignment;
use crate::call::{Kind, Target};
use crate::endpoints::Endpoint;
use farview_leaf::{LeafAnswer, LeafCall, LeafRequest};
use farview_model::ErrorKind;
use farview_promql::distribute::{Distributed, PartAnswer};
use farview_promql::{Select, SourceError};
use farview_storeapi::{SelectRequest, StoreError};
use futures::future::try_join_all;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::oneshot;
use tracing::Instrument;

/// A request, and the leaves that can answer it.
pub(super) struct Task {
    pub(super) request: LeafRequest,
    pub(super) endpoints: Vec<Endpoint>,
    /// The requests for series that it replaces.
    pub(super) replaced: Arc<[SelectRequest]>,
    /// A store that is asked first, with its [`LeafRequest::slot_identities`].
    pub(super) helper: Option<(Endpoint, Vec<u64>)>,
}

/// Steps that leaves are evaluating. Dropping it cancels the calls.
struct Evaluation {
    leaves: Arc<Leaves>,
    variant: usize,
    places: Vec<String>,
    /// The selectors, if the leaves evaluate all steps.
    selects: Vec<Select>,
    answers: oneshot::Receiver<Result<Vec<LeafAnswer>, StoreError>>,
}

/// Starts the calls for an assignment.
pub(super) fn start(
    leaves: &Arc<Leaves>,
    assignment: &Assignment,
    tasks: Vec<Task>,
    selects: Vec<Select>,
) -> Box<dyn Distributed> {
    let (shared, (mut sender, answers)) = (Arc::clone(leaves), oneshot::channel());
    let all = async move {
        tokio::select! {
            () = sender.closed() => {}
            () = shared.run.cancelled.cancelled() => {}
            all = try_join_all(tasks.iter().map(|task| task.ask(&shared))) => { let _ = sender.send(all); }
        }
    };
    tokio::spawn(all.in_current_span());
    Box::new(Evaluation {
        leaves: Arc::clone(leaves),
        variant: assignment.variant,
        places: assignment.places(),
        selects,
        answers,
    })
}

impl Task {
    /// Asks the preferred leaf, and one more if that one is away or makes no progress. Another leaf would repeat a refusal.
    async fn ask(&self, leaves: &Leaves) -> Result<LeafAnswer, StoreError> {
        if let Some((helper, slot_identities)) = self.helper.clone() {
            let request = LeafRequest { slot_identities, ..self.request.clone() };
            let task = Self { request, endpoints: vec![helper], helper: None, replaced: Arc::clone(&self.replaced) };
            match task.ask_one_of(&task.endpoints, leaves).await {
                Ok(answer) => return Ok(answer),
                Err(error) => tracing::debug!(%error, "a store cannot help, asking an owner of the blocks"),
            }
        }
        match (self.ask_one_of(&self.endpoints, leaves).await, &self.endpoints[..]) {
            (Err(error), [_, others @ ..])
                if !others.is_empty() && matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Timeout) =>
            {
                tracing::debug!(%error, "a leaf has failed, trying another one");
                self.ask_one_of(others, leaves).await
            }
            (answer, _) => answer,
        }
    }

    async fn ask_one_of(
        &self,
        endpoints: &[Endpoint],
        Leaves { fanout, run, .. }: &Leaves,
    ) -> Result<LeafAnswer, StoreError> {
        let patience = fanout.calls.timing.patience(run.remaining());
        let kind = Kind::Optional(patience, "an eighth of the timeouts");
        let (call, attempt) = fanout.calls.to(endpoints, run, kind).send(|to| self.open(to, patience)).await?;
        let address = &attempt.endpoint.address;
        let answer = call.finish(&run.budget).await.map_err(|error| error.within(address))?;
        for notice in &answer.missing {
            for request in self.replaced.iter().filter(|_| !notice.is_info) {
                fanout.add_warning_gaps(run, attempt.endpoint, notice, request);
            }
            run.add_notice(address, notice.clone())?;
        }
        run.stats(address).update(|stats| {
            stats.duration = attempt.started.elapsed();
            stats.bytes += answer.bytes;
            stats.responses += answer.messages;
            stats.series += answer.part.stats.series;
            stats.chunks += answer.chunks;
            stats.samples += answer.part.stats.samples_read;
        });
        Ok(answer)
    }

    async fn open(&self, to: Target<'_>, patience: std::time::Duration) -> Result<LeafCall, StoreError> {
        let call = LeafCall::open(to.channel, &self.request, &to.options, patience).await;
        call.map_err(|error| error.within(&to.endpoint.address))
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
        let Self { leaves, selects, answers, .. } = *self;
        let answers = leaves.run.wait_for_endpoints(|| farview_host::wait(answers));
        match answers.map_err(|_| SourceError::new(ErrorKind::Cancelled, "the query was cancelled"))? {
            Ok(answers) => {
                leaves.metrics.leaf_answers.inc_by(answers.len() as u64);
                // A leaf that has passed the aggregation on does not know its chunks.
                if answers
                    .iter()
                    .all(|answer| answer.chunks >= answer.part.stats.series.max(answer.part.series.len() as u64))
                {
                    let chunks: u64 = answers.iter().map(|answer| answer.chunks).sum();
                    let has_histograms =
                        answers.iter().flat_map(|answer| &answer.part.series).any(|one| !one.histograms.is_empty());
                    let record = |one: &Select| {
                        leaves.fanout.sizes.record(
                            &one.matchers,
                            one.range,
                            chunks / selects.len() as u64,
                            has_histograms,
                        )
                    };
                    selects.iter().for_each(record);
                }
                Ok(Some(answers.into_iter().map(|answer| answer.part).collect()))
            }
            Err(error) => {
                tracing::debug!(%error, "a leaf did not evaluate an aggregation, reading the series");
                leaves.metrics.leaf_failures.inc();
                leaves.has_failed.store(true, Ordering::Relaxed);
                Ok(None)
            }
        }
    }
}
