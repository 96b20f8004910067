//! Queries all selected endpoints at the same time and merges their series into one stream.
//!
//! Each endpoint has a task that reads a few frames ahead. Three timeouts apply: for the first frame, between two
//! frames, and for the whole query. The merge needs only the next series of each stream, so that memory does not grow
//! with the size of the answer. A fault of an endpoint ends its stream but not the answer: if partial responses are
//! allowed, the answer gets a warning, otherwise the query fails.

pub(crate) mod attached;
mod deleted;
mod expired;
mod gaps;
mod labels;
mod merge;
pub(crate) mod reach;
pub(crate) mod sizes;
mod sources;
mod stream;
mod timeline;
pub(crate) mod usage;

pub(crate) use sources::has_pushed_series;

use crate::call::Calls;
use crate::call::batches::Batches;
use crate::call::replicas::{self, Group, REPLICA_QUERIED};
use crate::config::Config;
use crate::endpoints::selector::take_matchers;
use crate::endpoints::{Api, Endpoint, EndpointCriteria, Endpoints, Hidden, Matching};
use crate::request::QueryRun;
use anyhow::Context;
use farview_model::labels::parse_pair;
use farview_model::time::unix_millis;
use farview_model::{BudgetExceeded, ErrorKind, Labels, Reservation, TimeRange};
use farview_series::ChunkSeries;
use farview_storeapi::fingerprints::{Fingerprints, FingerprintsRequest, MAX_REQUESTS};
use farview_storeapi::{EndpointInfo, PartialResponse, Role, SelectRequest, StoreError, times};
use farview_telemetry::GrpcMetrics;
use merge::{MergeTask, Merger};
use sizes::Sizes;
use sources::{Subrequest, split_by_replica};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use usage::Usage;

/// Number of frames that are read ahead from each endpoint.
const FRAMES_AHEAD: usize = 4;

/// Number of batches that are buffered for the engine.
const BATCHES_AHEAD: usize = 2;

/// Merged series. Their memory stays reserved until `held` is dropped.
pub(crate) struct Batch {
    pub(crate) series: Vec<ChunkSeries>,
    pub(crate) held: Reservation,
}

/// Returns the approximate memory of series, in bytes.
pub(crate) fn size_bytes(series: &[ChunkSeries]) -> u64 {
    series.iter().map(|one| one.size_bytes() as u64).sum()
}

/// Receives the merged series.
pub(crate) type BatchReceiver = mpsc::Receiver<Result<Batch, StoreError>>;

/// Queries endpoints.
pub(crate) struct Fanout {
    pub(crate) endpoints: Arc<Endpoints>,
    pub(crate) calls: Calls,
    pub(crate) max_series: u64,
    /// `--query.fingerprint-timeout`
    pub(crate) timeline_timeout: Duration,
    timelines: Batches<FingerprintsRequest, Fingerprints>,
    /// `--selector-label`
    pub(crate) selector_labels: Labels,
    /// The metrics that requests have selected.
    pub(crate) usage: Usage,
    pub(crate) sizes: Sizes,
}

/// Parses the values of `--selector-label`, in the format `name="value"`.
fn selector_labels(texts: &[String]) -> anyhow::Result<Labels> {
    let pair =
        |text: &String| parse_pair(text).with_context(|| format!("--selector-label={text}: expected name=\"value\""));
    Ok(Labels::from_pairs(texts.iter().map(pair).collect::<anyhow::Result<Vec<_>>>()?))
}

/// Message from the task of an endpoint to the merge. The memory of series is reserved before they are sent.
enum Message {
    Series(Vec<ChunkSeries>, Reservation),
    End,
    Failed(StreamError),
}

/// Reason why a stream ends early.
enum StreamError {
    /// The endpoint failed. Its data are missing from the answer.
    Endpoint(StoreError),
    /// The query reached a limit of this service. The whole query fails.
    Query(StoreError),
}

impl From<StoreError> for StreamError {
    fn from(error: StoreError) -> Self {
        Self::Endpoint(error)
    }
}

impl From<BudgetExceeded> for StreamError {
    fn from(error: BudgetExceeded) -> Self {
        Self::Query(error.into())
    }
}

impl Fanout {
    /// Creates the fan-out to `endpoints`. `calls` has the metrics of the calls to them.
    ///
    /// # Errors
    /// If a selector label is invalid.
    pub(crate) fn new(config: &Config, endpoints: Arc<Endpoints>, calls: GrpcMetrics) -> anyhow::Result<Self> {
        Ok(Self {
            endpoints,
            calls: Calls::new(&config.limits, calls),
            max_series: config.limits.max_series,
            timeline_timeout: config.frontend.fingerprint_timeout.into(),
            timelines: Batches::new(MAX_REQUESTS),
            selector_labels: selector_labels(&config.endpoint.selector_labels)?,
            usage: Usage::new(config.query.max_used_metrics, unix_millis(farview_host::now())),
            sizes: Sizes::new(config.query.small_query_chunks),
        })
    }

    /// Returns the endpoints to query. Unavailable sources are reported as warnings, or as an error if partial
    /// responses are not allowed.
    pub(crate) fn choose_endpoints(
        &self,
        run: &QueryRun,
        criteria: &EndpointCriteria<'_>,
    ) -> Result<Matching, StoreError> {
        let matching = self.endpoints.matching(criteria);
        let now = farview_host::now();
        self.usage.record(run.tenant.scope(), criteria.matchers, unix_millis(now));
        let strict = run.partial_response == PartialResponse::Abort;
        for missing in &matching.missing {
            let mut text = missing.text(now);
            if criteria.api == Api::Store {
                text += &times::describe(&missing.gaps, criteria.range);
            }
            // A strict query still succeeds if a replica answers. Otherwise, a restart of one Prometheus would fail
            // every rule.
            if strict && !missing.replica_answers {
                return Err(StoreError::new(ErrorKind::Unavailable, text).external());
            }
            run.add_missing(missing, text);
            if !missing.replica_answers {
                missing.gaps.iter().for_each(|gap| run.add_gap(&missing.address, *gap, criteria.range));
            }
        }
        for sender in &matching.delayed {
            run.add_info(farview_storeapi::notice::delayed(sender.into()));
        }
        if let Some(until) = matching.unserved.filter(|_| run.is_outermost) {
            let text = format!(
                "pushed samples until {} are only in the bucket, and no endpoint serves their blocks; wait until the stores have listed \
                 the bucket, or run 'farview store' without --max-time on the bucket of the receivers or rulers, whose --tsdb.retention has no effect",
                farview_model::time::rfc3339_seconds(until)
            );
            if strict {
                return Err(StoreError::new(ErrorKind::Unavailable, text).external());
            }
            run.warn(text);
        }
        match matching.unserved_times.clone() {
            Some(notice) if notice.is_info => run.add_info(notice),
            Some(notice) if strict => return Err(StoreError::new(ErrorKind::Unavailable, notice.text).external()),
            Some(notice) => run.warn(notice.text),
            None => {}
        }
        // A query service above this one may lack the label.
        let shows_replicas = run.is_outermost && criteria.replica_labels.is_empty();
        let is_intended = |label: &String| shows_replicas && self.endpoints.ledger().replica_labels().contains(label);
        if let Some(label) = matching.lost_label.as_ref().filter(|label| !is_intended(label)) {
            let text = format!(
                "series have lost their label {label} when Farview replaced Thanos, and count twice in the minutes after that; add \
                 --query.replica-label={label} to all query services"
            );
            if strict {
                return Err(StoreError::new(ErrorKind::Unavailable, text).external());
            }
            run.warn(text);
        }
        run.add_skipped(&matching.skipped);
        matching.hints.iter().chain(&matching.late_backlogs).for_each(|hint| run.add_info(hint.clone()));
        for name in &matching.stale {
            run.warn(format!("the addresses of {name} have not been confirmed by DNS for over an hour"));
        }
        let bare = matching.without_labels();
        if criteria.api == Api::Store && bare.len() > 1 {
            run.warn(format!(
                "{} have no external labels: equal series of different endpoints cannot be distinguished; set \
                 global.external_labels in the configuration of each Prometheus",
                bare.join(" and ")
            ));
        }
        if matching.known == 0 && matching.missing.is_empty() {
            let text = if self.endpoints.configured() == 0 {
                "no endpoint is configured, so no data were queried"
            } else {
                "no endpoint is known yet, so no data were queried"
            };
            if strict {
                return Err(StoreError::new(ErrorKind::Unavailable, text).external());
            }
            run.warn(text);
        }
        Ok(matching)
    }

    /// Starts a query for series. Sources that are already known to be unavailable are among the warnings of `run` when
    /// this function returns. Later failures are added to these warnings, or end the stream with an error if partial
    /// responses are not allowed.
    pub(crate) fn select(
        self: &Arc<Self>,
        run: &Arc<QueryRun>,
        request: SelectRequest,
    ) -> Result<BatchReceiver, StoreError> {
        let streams = self.streams_of_thanos(run, &request);
        if streams.is_empty() {
            self.select_undeleted(run, request)
        } else {
            self.with_expired_times(run, request, streams)
        }
    }

    /// Like [`Fanout::select`], without the check for [expired] times.
    fn select_undeleted(
        self: &Arc<Self>,
        run: &Arc<QueryRun>,
        mut request: SelectRequest,
    ) -> Result<BatchReceiver, StoreError> {
        let deletions = self.endpoints.deletions(&request.matchers, request.range);
        if deletions.is_empty() {
            return self.select_all(run, request, &[]);
        }
        // The limit applies to the series that remain.
        request.limit = 0;
        self.select_remaining(run, request, deletions)
    }

    /// Like [`Fanout::select`], with only these deletions. A request without chunks loses all series that they select.
    fn select_all(
        self: &Arc<Self>,
        run: &Arc<QueryRun>,
        mut request: SelectRequest,
        deletions: &[Hidden],
    ) -> Result<BatchReceiver, StoreError> {
        request.matchers.extend(run.tenant.enforced.clone());
        request.began.get_or_insert_with(|| run.view_time());
        let (out, batches) = mpsc::channel(BATCHES_AHEAD);
        if !take_matchers(&self.selector_labels, &mut request.matchers) {
            return Ok(batches);
        }
        let Matching { chosen, mut spares, .. } = match request.is_for_rollups() {
            // The request for the other times reports what is missing.
            true => self.endpoints.matching(&criteria(run, &request)),
            false => self.choose_endpoints(run, &criteria(run, &request))?,
        };
        let (mut endpoints, needless): (Vec<_>, Vec<_>) = chosen.into_iter().partition(|one| {
            one.info.as_ref().is_none_or(|info| !needed_range(info, &request).is_empty()) || request.range.is_empty()
        });
        spares.extend(needless.into_iter().filter(Endpoint::divides_blocks));
        endpoints.retain(|one| !run.is_needless_ruler(one, &request.matchers));
        // Receivers and rulers announce their whole retention, and mostly have no series for a selector.
        if let Some(timeline) = run.timeline.as_ref().filter(|it| it.describes(&request.matchers, request.range)) {
            let is_member = |one: &Endpoint| one.info.as_ref().is_some_and(|info| info.is_journal_member());
            // A member that has not answered may fail, and then needs the others.
            if endpoints.iter().filter(|one| is_member(one)).all(|one| timeline.answer(&one.address).is_some()) {
                endpoints.retain(|one| {
                    !is_member(one) || timeline.answer(&one.address).is_some_and(|answer| !answer.sets.is_empty())
                });
            }
        }
        let request = Arc::new(request);
        let mut merger = Merger::new(self, run, &request, deletions);
        for Group { replicas, slots } in replicas::group_with_spares(endpoints, &spares) {
            let spared: Vec<_> =
                replicas[1..].iter().map(|replica| (replica.address.clone(), REPLICA_QUERIED)).collect();
            run.add_skipped(&spared);
            let parts = replicas[0]
                .live
                .as_ref()
                .map_or_else(|| vec![Subrequest::default()], |live| split_by_replica(&live.identity, &request));
            parts.into_iter().for_each(|part| merger.add(replicas.clone(), slots, part));
        }
        tokio::spawn(MergeTask { merger, out }.run());
        Ok(batches)
    }

    /// Records that a queried endpoint failed. If one of its replicas was queried too, nothing is missing. This covers
    /// the seconds in which a replica has stopped and its probes have not failed yet.
    ///
    /// # Errors
    /// Returns `error` if data are missing and partial responses are not allowed.
    pub(crate) fn handle_failure<'a>(
        &self,
        run: &QueryRun,
        criteria: &EndpointCriteria<'_>,
        queried: impl IntoIterator<Item = &'a Endpoint>,
        endpoint: &Endpoint,
        mut error: StoreError,
    ) -> Result<(), StoreError> {
        if error.kind == ErrorKind::LimitExceeded {
            self.endpoints.limits.hit_in(&endpoint.address, &error.message);
        }
        if endpoint.info.as_ref().is_some_and(|info| !criteria.may_select(&info.metric_names)) {
            return Ok(());
        }
        let others: Vec<_> = queried
            .into_iter()
            .filter(|other| other.address != endpoint.address && !run.has_failed(&other.address))
            .filter_map(Endpoint::announcement)
            .collect();
        let gaps = self.failure_gaps(endpoint, &others, criteria);
        let times = times::describe(&gaps, criteria.range);
        let is_away = matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Timeout);
        let has_sibling =
            || endpoint.announcement().is_some_and(|own| self.endpoints.ledger().has_sibling(&own, &others));
        if is_away && (has_sibling() || self.endpoints.replaceable(&others, criteria).contains(&endpoint.address)) {
            run.add_covered_failure(endpoint, &error, &times);
            return Ok(());
        }
        let is_store = endpoint.info.as_ref().is_some_and(|info| info.role() == Role::Store);
        let differs =
            |other: &Endpoint| other.address != endpoint.address && replicas::have_different_blocks(endpoint, other);
        if is_away && is_store && self.endpoints.all().iter().any(differs) {
            error.message += "; the other stores had not loaded the same blocks yet";
        }
        gaps.iter().for_each(|gap| run.add_gap(&endpoint.address, *gap, criteria.range));
        run.add_failure(endpoint, error, &times)
    }
}

/// Returns the times for which a request needs an endpoint, in view of roll-ups.
fn needed_range(info: &EndpointInfo, request: &SelectRequest) -> TimeRange {
    match (info.role(), &info.label_sets[..]) {
        (role, _) if request.is_for_rollups() => {
            let knows_them =
                info.rollups.is_some() || info.is_journal_member() || role == Role::Query && !info.version.is_empty();
            if knows_them { request.range } else { TimeRange::EMPTY }
        }
        (Role::Sidecar, [labels]) if !request.covered.is_empty() => {
            request.covered.needed(labels, request.range.intersect(TimeRange::new(info.range().mint, i64::MAX)))
        }
        _ => request.range,
    }
}

/// Returns the criteria by which endpoints are selected for a request.
fn criteria<'a>(run: &'a QueryRun, request: &'a SelectRequest) -> EndpointCriteria<'a> {
    let replica_labels = &request.without_replica_labels;
    EndpointCriteria { replica_labels, ..run.criteria(request.range, &request.matchers, Api::Store) }
}

/// Runs a task that sends batches, until their receiver is dropped. Its error ends the stream.
fn spawn_sender<T: Send + 'static>(
    out: mpsc::Sender<Result<T, StoreError>>,
    task: impl Future<Output = Result<(), StoreError>> + Send + 'static,
) {
    tokio::spawn(async move {
        let result = tokio::select! {
            () = out.closed() => Ok(()),
            result = task => result,
        };
        if let Err(error) = result {
            let _ = out.send(Err(error)).await;
        }
    });
}

fn cancelled() -> StoreError {
    StoreError::new(ErrorKind::Cancelled, "the query was cancelled")
}
