//! `--query.mode=distributed`: the query services below this one evaluate aggregations over their own data, and only
//! the results are transferred.
//!
//! This is correct only if no series, and no replica of a series, exists in two of them. Their external labels without
//! the replica labels must prove it: they must have a label with different values. All other aggregations are evaluated
//! in this service over the series of the endpoints. Missing data cause the same warnings in both cases.

use super::Explained;
use crate::call::replicas::{self, Group};
use crate::call::{Kind, Target};
use crate::endpoints::{Api, Endpoint};
use crate::request::QueryRun;
use crate::select::Fanout;
use farview_leaf::series::source_error;
use farview_model::downsampled::Resolutions;
use farview_model::{ErrorKind, Labels};
use farview_promql::annotations::Severity;
use farview_promql::distribute::{Distributable, Distributed, Grouping, PartAnswer, Variant};
use farview_promql::{Select, SourceError};
use farview_storeapi::StoreError;
use farview_storeapi::query::{ExactTimes, QueryApiClient, QueryPart};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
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
        super::are_disjoint(&a.sets, &b.sets, counts)
    }

    /// Returns where an aggregation would be evaluated.
    pub(crate) fn explain(
        &self,
        fanout: &Fanout,
        run: &QueryRun,
        aggregation: &Distributable,
    ) -> Option<Box<dyn Distributed>> {
        let (variant, parts) = self.partition(fanout, run, aggregation)?;
        Some(Box::new(Explained { variant, places: places(&parts) }))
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
    ) -> Result<Option<Box<dyn Distributed>>, StoreError> {
        let Resolutions { preferred, max: max_resolution } = aggregation.resolutions();
        // The Query API has one resolution, which is also read where finer data exist.
        let partition = self.partition(fanout, run, aggregation).filter(|_| preferred == max_resolution);
        let Some((variant, parts)) = partition else { return Ok(None) };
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
        match self.fanout.calls.to(replicas, &self.run, Kind::Evaluation).send(|to| self.ask(to)).await {
            Ok(((answer, warnings), attempt)) => {
                attempt.record(|stats| {
                    stats.series += answer.series.len() as u64;
                    stats.samples += answer.series.iter().map(|s| s.values.len() as u64).sum::<u64>();
                });
                Outcome::Answer { address: attempt.endpoint.address.clone(), answer, warnings }
            }
            Err(error) => match replicas.last() {
                Some(last) if matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Timeout) => {
                    Outcome::Missing(Box::new(last.clone()), error)
                }
                _ => Outcome::Refused(error),
            },
        }
    }

    async fn ask(&self, Target { channel, options, .. }: Target<'_>) -> Result<(PartAnswer, Vec<String>), StoreError> {
        let (tenant, partial_response) = (self.run.tenant.id.clone(), self.run.partial_response);
        let client = QueryApiClient { channel, tenant, partial_response, options };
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
                    self.run.add_notices(&address, warnings).map_err(source_error)?;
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
