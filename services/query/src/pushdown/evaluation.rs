//! Sends the requests to leaves. A failure is not reported here: the query reads the series instead, which reports missing data.

use super::pair::Pair;
use super::plan::Assignment;
use super::{Leaves, matchers_of};
use crate::call::{Kind, Target};
use crate::endpoints::Endpoint;
use farview_leaf::{LeafAnswer, LeafCall, LeafRequest};
use farview_model::{ErrorKind, Labels, Matcher};
use farview_promql::distribute::{Answers, Distributed};
use farview_promql::{Select, SourceError};
use farview_storeapi::{SelectRequest, StoreError};
use futures::future::join_all;
use std::collections::BTreeSet;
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
    pub(super) pair: Option<Pair>,
    /// Whether this service has to read the series, to hide some of their samples.
    pub(super) has_deletions: bool,
}

/// The result of a leaf, and the matchers for the series of its task that it has left out. `None` if no leaf was asked.
type Outcome = Result<Option<(LeafAnswer, Option<Vec<Matcher>>)>, StoreError>;

/// Steps that leaves would evaluate, for `explain`.
pub(super) struct Explained {
    pub(super) variant: usize,
    pub(super) places: Vec<String>,
}

impl Distributed for Explained {
    fn variant(&self) -> usize {
        self.variant
    }

    fn places(&self) -> Vec<String> {
        self.places.clone()
    }

    fn answers(self: Box<Self>) -> Result<Option<Answers>, SourceError> {
        Ok(None)
    }
}

/// Steps that leaves are evaluating. Dropping it cancels the calls.
struct Evaluation {
    leaves: Arc<Leaves>,
    assignment: Assignment,
    /// The selectors, if the leaves evaluate all steps.
    selects: Vec<Select>,
    answers: oneshot::Receiver<Vec<Outcome>>,
}

/// Starts the calls for an assignment.
pub(super) fn start(
    leaves: &Arc<Leaves>,
    assignment: &Assignment,
    tasks: Vec<Task>,
    selects: Vec<Select>,
) -> Box<dyn Distributed> {
    let shared = Arc::clone(leaves);
    let (mut sender, answers) = oneshot::channel();
    let all = async move {
        tokio::select! {
            () = sender.closed() => {}
            () = shared.run.cancelled.cancelled() => {}
            all = join_all(tasks.into_iter().map(|task| task.run(&shared))) => { let _ = sender.send(all); }
        }
    };
    tokio::spawn(all.in_current_span());
    Box::new(Evaluation { leaves: Arc::clone(leaves), assignment: assignment.clone(), selects, answers })
}

impl Task {
    async fn run(mut self, leaves: &Leaves) -> Outcome {
        if self.has_deletions {
            return Ok(None);
        }
        let mut left_out = None;
        if let Some(pair) = &self.pair {
            let mut group = Vec::from_iter(self.request.own.iter().flat_map(matchers_of));
            let Some(of_both) = pair.needs_both(&leaves.fanout, &leaves.run, &group).await? else { return Ok(None) };
            self.request.settings.matchers.push(of_both.negated());
            group.push(of_both);
            left_out = Some(group);
        }
        Ok(Some((self.ask(leaves).await?, left_out)))
    }

    /// Asks the preferred leaf, and one more if that one is away or makes no progress. Another leaf would repeat a refusal.
    async fn ask(&self, leaves: &Leaves) -> Result<LeafAnswer, StoreError> {
        if let Some((helper, slot_identities)) = self.helper.clone() {
            let request = LeafRequest { slot_identities, ..self.request.clone() };
            let task = Self {
                request,
                endpoints: vec![helper],
                helper: None,
                pair: None,
                has_deletions: false,
                replaced: Arc::clone(&self.replaced),
            };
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
        self.assignment.variant
    }

    fn places(&self) -> Vec<String> {
        self.assignment.places()
    }

    fn answers(self: Box<Self>) -> Result<Option<Answers>, SourceError> {
        let Self { leaves, selects, answers, assignment } = *self;
        let outcomes = leaves.run.wait_for_endpoints(|| farview_host::wait(answers));
        let outcomes = outcomes.map_err(|_| SourceError::new(ErrorKind::Cancelled, "the query was cancelled"))?;
        let error = outcomes.iter().find_map(|outcome| outcome.as_ref().err());
        if let Some(error) = error {
            tracing::debug!(%error, "a leaf did not evaluate an aggregation, reading the series");
            leaves.metrics.leaf_failures.inc();
            leaves.has_failed.store(true, Ordering::Relaxed);
        }
        // A leaf that gets only some steps may have refused because the steps must not be divided.
        let has_no_answer = !outcomes.iter().any(|outcome| matches!(outcome, Ok(Some(_))));
        let has_all_steps = !selects.is_empty();
        if has_all_steps && has_no_answer || !has_all_steps && error.is_some() {
            return Ok(None);
        }
        let mut answers = Vec::new();
        let mut left_out = Vec::new();
        let mut answered = Vec::new();
        let mut unanswered = Vec::new();
        for (outcome, part) in outcomes.into_iter().zip(&assignment.parts) {
            if let Ok(Some((answer, matchers))) = outcome {
                answers.push(answer);
                left_out.extend(matchers);
                answered.extend(&part.groups);
            } else {
                unanswered.extend(&part.groups);
            }
        }
        if !unanswered.is_empty() {
            let Some(matchers) = all_except(&answered, &unanswered) else { return Ok(None) };
            left_out.push(matchers);
        }
        leaves.metrics.leaf_answers.inc_by(answers.len() as u64);
        if left_out.is_empty() {
            record_sizes(&leaves, &selects, &answers);
        }
        Ok(Some(Answers { parts: answers.into_iter().map(|answer| answer.part).collect(), left_out }))
    }
}

/// Returns matchers for all series except those of the answered groups, if one external label tells these from the unanswered ones.
fn all_except(answered: &[&Labels], unanswered: &[&Labels]) -> Option<Vec<Matcher>> {
    let Some(first) = answered.first() else { return Some(Vec::new()) };
    first.iter().find_map(|(name, _)| {
        let values: BTreeSet<&str> = answered.iter().map(|group| group.get(name)).collect::<Option<_>>()?;
        let differs = unanswered.iter().all(|group| group.get(name).is_some_and(|value| !values.contains(value)));
        differs.then(|| values.into_iter().map(|value| Matcher::equal(name, value).negated()).collect())
    })
}

fn record_sizes(leaves: &Leaves, selects: &[Select], answers: &[LeafAnswer]) {
    // A leaf that has passed the aggregation on does not know its chunks.
    if answers.iter().any(|answer| answer.chunks < answer.part.stats.series.max(answer.part.series.len() as u64)) {
        return;
    }
    let chunks: u64 = answers.iter().map(|answer| answer.chunks).sum();
    let has_histograms = answers.iter().flat_map(|answer| &answer.part.series).any(|one| !one.histograms.is_empty());
    for one in selects {
        leaves.fanout.sizes.record(&one.matchers, one.range, chunks / selects.len() as u64, has_histograms);
    }
}
