//! `--query.mode=distributed`: the query services below this one evaluate aggregations over their own data, and only
//! the results are transferred.
//!
//! This is correct only if no series, and no replica of a series, exists in two of them. Their external labels without
//! the replica labels must prove it: they must have a label with different values. All other aggregations are evaluated
//! in this service over the series of the endpoints. Missing data cause the same warnings in both cases.

use crate::endpoints::{Api, Endpoint};
use crate::fanout::Fanout;
use crate::leaves::Leaves;
use crate::replicas::{self, Group};
use crate::run::QueryRun;
use farview_leaf::series::source_error;
use farview_model::{ErrorKind, Labels};
use farview_promql::annotations::Severity;
use farview_promql::distribute::{Distributable, Distributed, Grouping, PartAnswer, Variant};
use farview_promql::divide::{Divisible, Division};
use farview_promql::source::EmptySource;
use farview_promql::{Queryable, Select, SeriesStream, SourceError};
use farview_storeapi::query::{ExactTimes, QueryApiClient, QueryPart};
use farview_storeapi::{CallOptions, StoreError};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tracing::Instrument;

/// Finds the query services that can evaluate an aggregation.
#[derive(Debug, Clone)]
pub(crate) struct Distribution {
    /// `--query.partition-label`. Only these labels prove that data are different. Any label does if this is empty.
    pub(crate) partition_labels: Vec<String>,
}

/// Query services that have the same part of the data. Any of them can evaluate it.
struct Partition {
    replicas: Vec<Endpoint>,
    sets: BTreeSet<Labels>,
}

impl Distribution {
    /// Divides an aggregation among the query services below. Returns the index of the first variant of `aggregation` that
    /// gives the correct result, or `None` if the aggregation must be evaluated in this service.
    fn partition(
        &self,
        fanout: &Fanout,
        run: &QueryRun,
        aggregation: &Distributable,
    ) -> Option<(usize, Vec<Partition>)> {
        // The services below know neither the tenant's restrictions nor the labels of `--selector-label`.
        let has_selector_label = |select: &Select| {
            select.matchers.iter().any(|matcher| fanout.selector_labels.get(matcher.name()).is_some())
        };
        if run.tenant.enforced.is_some() || aggregation.selects.iter().any(has_selector_label) {
            return None;
        }
        let mut endpoints: BTreeMap<String, (Endpoint, BTreeSet<Labels>)> = BTreeMap::new();
        for select in &aggregation.selects {
            let criteria = run.criteria(select.range, &select.matchers, Api::Store);
            for endpoint in fanout.endpoints.matching(&criteria).chosen {
                let info = Arc::clone(&endpoint.live.as_ref()?.identity);
                // Only query services of Farview accept the exact times, and additional matchers cannot be sent with a
                // query.
                if !info.query || info.version.is_empty() || !endpoint.extra_matchers.is_empty() {
                    return None;
                }
                let is_replica = |name: &str| run.replica_labels.iter().any(|label| label == name);
                let sets = info.label_sets.iter().filter(|set| criteria.may_match(set));
                let mut sets: BTreeSet<Labels> = sets.map(|set| set.without(is_replica)).collect();
                if info.label_sets.is_empty() {
                    sets.insert(Labels::empty());
                }
                endpoints
                    .entry(endpoint.address.clone())
                    .or_insert_with(|| (endpoint, BTreeSet::new()))
                    .1
                    .append(&mut sets);
            }
        }
        let sets_of: BTreeMap<String, BTreeSet<Labels>> =
            endpoints.iter().map(|(address, (_, sets))| (address.clone(), sets.clone())).collect();
        let groups = replicas::group(endpoints.into_values().map(|(endpoint, _)| endpoint).collect());
        let part = |Group { replicas, slots }: Group| {
            let sets = replicas.iter().filter_map(|replica| sets_of.get(&replica.address)).flatten().cloned().collect();
            slots.is_none().then_some(Partition { replicas, sets })
        };
        let mut parts = groups.into_iter().map(part).collect::<Option<Vec<Partition>>>()?;
        parts.sort_by(|a, b| a.sets.cmp(&b.sets));
        let is_right = |variant: &Variant| match &variant.apart_in {
            Some(groupings) => {
                parts.iter().enumerate().all(|(i, a)| parts[i + 1..].iter().all(|b| self.are_disjoint(a, b, groupings)))
            }
            None => parts.len() == 1,
        };
        let variant = aggregation.variants.iter().position(is_right).filter(|_| !parts.is_empty())?;
        Some((variant, parts))
    }

    /// Reports whether two parts cannot have a common series, nor two series that are equal in the labels that one of
    /// the groupings keeps.
    fn are_disjoint(&self, a: &Partition, b: &Partition, groupings: &[Grouping]) -> bool {
        let proves = |name: &str| self.partition_labels.is_empty() || self.partition_labels.iter().any(|l| l == name);
        let counts = |name: &str| proves(name) && groupings.iter().all(|grouping| grouping.keeps(name));
        a.sets.iter().all(|a| b.sets.iter().all(|b| contradict(a, b, counts)))
    }

    /// Starts the evaluation of an aggregation in the query services below, if the result is correct.
    ///
    /// # Errors
    /// If data are missing and partial responses are not allowed.
    pub(crate) fn distribute(
        &self,
        fanout: &Arc<Fanout>,
        run: &Arc<QueryRun>,
        aggregation: &Distributable,
        max_resolution: i64,
    ) -> Result<Option<Box<dyn Distributed>>, StoreError> {
        let Some((variant, parts)) = self.partition(fanout, run, aggregation) else { return Ok(None) };
        for select in &aggregation.selects {
            fanout.choose_endpoints(run, &run.criteria(select.range, &select.matchers, Api::Store))?;
        }
        let Distributable { start, end, step, lookback, .. } = *aggregation;
        let times = ExactTimes { start, end, step, lookback, max_resolution };
        let places = places(&parts);
        let (sender, answers) = oneshot::channel();
        let query = aggregation.variants[variant].query.clone();
        let remote_query = RemoteQuery { fanout: Arc::clone(fanout), run: Arc::clone(run), query, times };
        let remote_query = async move {
            let mut sender = sender;
            let all = join_all(parts.iter().map(|part| remote_query.part(&part.replicas)));
            tokio::select! {
                () = sender.closed() => {}
                () = remote_query.run.cancelled.cancelled() => {}
                all = all => { let _ = sender.send(all); }
            }
        };
        tokio::spawn(remote_query.in_current_span());
        Ok(Some(Box::new(RemoteEvaluation { run: Arc::clone(run), variant, places, answers })))
    }
}

/// Reports whether two sets of external labels have different values for a label that `counts`.
pub(crate) fn contradict(a: &Labels, b: &Labels, counts: impl Fn(&str) -> bool) -> bool {
    a.iter().any(|(name, value)| counts(name) && b.get(name).is_some_and(|other| other != value))
}

fn places(parts: &[Partition]) -> Vec<String> {
    parts.iter().map(|part| part.replicas[0].address.clone()).collect()
}

/// Result of one part.
enum Outcome {
    Answer {
        address: String,
        answer: PartAnswer,
        warnings: Vec<String>,
    },
    /// None of the services with this part answers.
    Missing(Box<Endpoint>, StoreError),
    /// The service rejected the query. This service evaluates it instead, and returns the correct error if it fails
    /// here too.
    Refused(StoreError),
}

struct RemoteQuery {
    fanout: Arc<Fanout>,
    run: Arc<QueryRun>,
    query: String,
    times: ExactTimes,
}

impl RemoteQuery {
    /// Queries one replica after the other until one answers.
    async fn part(&self, replicas: &[Endpoint]) -> Outcome {
        let mut last = None;
        for endpoint in replicas {
            let stats = self.run.stats(&endpoint.address);
            let began = tokio::time::Instant::now();
            let remaining = self.run.remaining();
            let asked = tokio::time::timeout(remaining, self.ask(endpoint, remaining)).await;
            stats.update(|stats| stats.duration = began.elapsed());
            match asked.unwrap_or_else(|_| Err(self.fanout.timeout_error("the result of an aggregation", remaining))) {
                Ok((answer, warnings)) => {
                    stats.update(|stats| {
                        stats.series += answer.series.len() as u64;
                        stats.samples += answer.series.iter().map(|s| s.values.len() as u64).sum::<u64>();
                    });
                    return Outcome::Answer { address: endpoint.address.clone(), answer, warnings };
                }
                Err(error) if matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Timeout) => {
                    stats.update(|stats| stats.error = Some(error.to_string()));
                    last = Some((endpoint, error));
                }
                Err(error) => return Outcome::Refused(error),
            }
        }
        match last {
            Some((endpoint, error)) => Outcome::Missing(Box::new(endpoint.clone()), error),
            None => Outcome::Refused(StoreError::new(ErrorKind::Internal, "there is no endpoint to query")),
        }
    }

    async fn ask(&self, endpoint: &Endpoint, timeout: Duration) -> Result<(PartAnswer, Vec<String>), StoreError> {
        let Some(live) = &endpoint.live else {
            return Err(StoreError::new(ErrorKind::Unavailable, endpoint.problem()));
        };
        let _busy = endpoint.peer.load().enter();
        let max_message_bytes = Some(self.fanout.max_message_bytes);
        let client = QueryApiClient {
            channel: self.fanout.channel(endpoint, live),
            tenant: self.run.tenant.id.clone(),
            partial_response: self.run.partial_response,
            options: CallOptions { timeout: Some(timeout), max_message_bytes },
        };
        let mut received =
            ReceivedAnswer { held: self.run.budget.reserve(0)?, answer: PartAnswer::default(), warnings: Vec::new() };
        let (query, replica_labels) = (self.query.clone(), self.run.replica_labels.clone());
        client.evaluate(query, self.times, replica_labels, |part| received.add(part)).await?;
        Ok((received.answer, received.warnings))
    }
}

/// A partially received answer.
struct ReceivedAnswer {
    held: farview_model::Reservation,
    answer: PartAnswer,
    /// Warnings about missing data.
    warnings: Vec<String>,
}

impl ReceivedAnswer {
    fn add(&mut self, part: QueryPart) -> Result<(), StoreError> {
        match part {
            QueryPart::Series(series) => {
                let histograms: usize = series.histograms.iter().map(|(_, one)| one.size_bytes() + 16).sum();
                self.held.grow((series.labels.size_bytes() + series.values.len() * 16 + histograms) as u64)?;
                self.answer.series.push(series);
            }
            QueryPart::Warning(text) if is_annotation(&text) => self.answer.notes.push(text),
            QueryPart::Warning(text) => self.warnings.push(text),
        }
        Ok(())
    }
}

/// Distinguishes annotations of the evaluation from warnings about missing data.
fn is_annotation(text: &str) -> bool {
    [Severity::Warning, Severity::Info].iter().any(|severity| text.starts_with(severity.prefix()))
        || text.ends_with("annotations omitted")
}

/// An aggregation that is being evaluated in query services below this one.
struct RemoteEvaluation {
    run: Arc<QueryRun>,
    variant: usize,
    places: Vec<String>,
    answers: oneshot::Receiver<Vec<Outcome>>,
}

impl Distributed for RemoteEvaluation {
    fn variant(&self) -> usize {
        self.variant
    }

    fn places(&self) -> Vec<String> {
        self.places.clone()
    }

    fn answers(self: Box<Self>) -> Result<Option<Vec<PartAnswer>>, SourceError> {
        let outcomes = farview_host::wait(self.answers)
            .map_err(|_| source_error(StoreError::new(ErrorKind::Cancelled, "the query was cancelled")))?;
        for outcome in &outcomes {
            if let Outcome::Refused(error) = outcome {
                tracing::debug!(%error, "a query service rejected an aggregation, it is evaluated locally");
                return Ok(None);
            }
        }
        let mut answers = Vec::with_capacity(outcomes.len());
        for outcome in outcomes {
            match outcome {
                Outcome::Answer { address, answer, warnings } => {
                    warnings
                        .iter()
                        .try_for_each(|text| self.run.add_endpoint_warning(&address, text))
                        .map_err(source_error)?;
                    answers.push(answer);
                }
                Outcome::Missing(endpoint, error) => {
                    self.run.add_failure(&endpoint, error, "").map_err(source_error)?
                }
                Outcome::Refused(_) => {}
            }
        }
        Ok(Some(answers))
    }
}

/// A data source for `/query_explain`. It has no data, but returns where aggregations would be evaluated.
pub(crate) struct ExplainSource {
    pub(crate) distribution: Option<Distribution>,
    pub(crate) fanout: Arc<Fanout>,
    pub(crate) leaves: Arc<Leaves>,
    pub(crate) run: Arc<QueryRun>,
}

/// An aggregation that would be evaluated in other services.
pub(crate) struct ExplainedDistribution {
    pub(crate) variant: usize,
    pub(crate) places: Vec<String>,
}

impl Queryable for ExplainSource {
    fn select(&self, select: &Select) -> Result<Box<dyn SeriesStream>, SourceError> {
        EmptySource.select(select)
    }

    fn divide(&self, divisible: &Divisible) -> Result<Division, SourceError> {
        Ok(self.leaves.explain(divisible))
    }

    fn distribute(&self, aggregation: &Distributable) -> Result<Option<Box<dyn Distributed>>, SourceError> {
        let divided = self.distribution.as_ref().and_then(|all| all.partition(&self.fanout, &self.run, aggregation));
        Ok(divided.map(|(variant, parts)| {
            Box::new(ExplainedDistribution { variant, places: places(&parts) }) as Box<dyn Distributed>
        }))
    }
}

impl Distributed for ExplainedDistribution {
    fn variant(&self) -> usize {
        self.variant
    }

    fn places(&self) -> Vec<String> {
        self.places.clone()
    }

    fn answers(self: Box<Self>) -> Result<Option<Vec<PartAnswer>>, SourceError> {
        Ok(None)
    }
}
