//! The state of one request: its parameters, its warnings about missing data, and its cost.

mod notes;
mod tenancy;

use crate::endpoints::timeline::Timeline;
use crate::endpoints::{Api, Endpoint, EndpointCriteria};
use crate::ledger::Missing;
use farview_model::rollup::is_about_expiry;
use farview_model::time::unix_millis;
use farview_model::{Budget, ErrorKind, Labels, Matcher, Reservation, TimeRange};
use farview_storeapi::fingerprints::hash;
use farview_storeapi::status::MESSAGE_SIZE;
use farview_storeapi::{Cause, MissingData, Notice, PartialResponse, StoreError, notice};
pub(crate) use notes::Notes;
use parking_lot::Mutex;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
pub(crate) use tenancy::{Tenancy, Tenant};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// A series that a ruler has sent along with its query.
#[derive(Debug, Clone)]
pub(crate) struct AttachedSeries {
    pub(crate) series: farview_model::Series,
    /// Whether its samples replace those that any replica has for the same times.
    pub(crate) is_correction: bool,
}

/// State that all parts of a request share, from the HTTP handler down to the streams of the endpoints.
pub(crate) struct QueryRun {
    /// Whether partial answers are allowed.
    pub(crate) partial_response: PartialResponse,
    /// Matchers of `storeMatch[]`.
    pub(crate) store_matchers: Vec<Vec<Matcher>>,
    /// Replica labels. Empty if replicas are not deduplicated.
    pub(crate) replica_labels: Vec<String>,
    /// The tenant that sent the request.
    pub(crate) tenant: Tenant,
    /// Cancelled when the client no longer waits for the answer.
    pub(crate) cancelled: CancellationToken,
    /// Time at which the request fails with a timeout.
    pub(crate) deadline: Instant,
    /// Timeout of the request.
    pub(crate) timeout: Duration,
    /// Memory budget of the request.
    pub(crate) budget: Arc<Budget>,
    /// What the endpoints have confirmed for this request, if they were asked before the evaluation.
    pub(crate) timeline: Option<Arc<Timeline>>,
    /// Whether no query service above this one can add data from its own endpoints.
    pub(crate) is_outermost: bool,
    /// The value of [`farview_facts::ruler::METRICS_HEADER`].
    pub(crate) ruler_metrics: Option<u64>,
    /// The series that a ruler has sent along with its query.
    pub(crate) attached: Arc<[AttachedSeries]>,
    /// The time at which the evaluation began, in Unix ms.
    pub(crate) began: i64,
    /// Start of the time in which the evaluation only waits for endpoints. `None` while it computes.
    waiting_since: Mutex<Option<Instant>>,
    report: Mutex<Report>,
}

/// Everything that is reported with the answer in addition to its data.
#[derive(Debug, Default)]
struct Report {
    /// By [`Notice::is_info`] and text.
    notices: BTreeMap<(bool, String), Notice>,
    endpoint_stats: BTreeMap<String, EndpointStats>,
    missing: Vec<MissingSource>,
    skipped: BTreeMap<String, &'static str>,
    gaps: Vec<Gap>,
    /// Addresses of the endpoints that failed.
    failed: BTreeSet<String>,
}

impl Report {
    fn add(&mut self, notice: Notice) {
        self.notices.insert((notice.is_info, notice.text.clone()), notice);
    }
}

/// Time range in which data of an endpoint are missing or may be missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Gap {
    /// Address of the endpoint.
    pub(crate) endpoint: String,
    range: TimeRange,
    /// Time range that the selector requested.
    selected: TimeRange,
}

impl Gap {
    /// Returns the range of the answer's points that depend on the missing data.
    pub(crate) fn affected_points(&self, points: TimeRange) -> TimeRange {
        let Self { range, selected, .. } = self;
        // With the `@` modifier, all points read the same data.
        if selected.maxt.saturating_sub(selected.mint) < points.maxt - points.mint {
            return points;
        }
        // The selected range and the points have the same offset at both ends: the last point reads the end of the
        // selected range, and the first point its start.
        let first = range.mint.saturating_add(points.maxt.saturating_sub(selected.maxt));
        let last = range.maxt.saturating_add(points.mint.saturating_sub(selected.mint));
        TimeRange::new(first, last).intersect(points)
    }
}

/// Statistics of one endpoint in one request.
#[derive(Debug, Clone, Default)]
pub(crate) struct EndpointStats {
    /// Duration of the call.
    pub(crate) duration: Duration,
    /// Bytes received.
    pub(crate) bytes: u64,
    /// Frames received.
    pub(crate) responses: u64,
    /// Series received.
    pub(crate) series: u64,
    /// Chunks received.
    pub(crate) chunks: u64,
    /// Samples in the chunks.
    pub(crate) samples: u64,
    /// Error of the call, if it failed.
    pub(crate) error: Option<String>,
}

impl EndpointStats {
    /// Counts a received frame.
    pub(crate) fn add(&mut self, frame: &farview_storeapi::DecodedFrame) {
        self.bytes += frame.bytes as u64;
        self.responses += 1;
        let farview_storeapi::Frame::Series(series) = &frame.frame else { return };
        self.series += series.len() as u64;
        for chunk in series.iter().flat_map(|series| &series.chunks) {
            self.chunks += 1;
            self.samples += match &chunk.data {
                farview_series::ChunkData::Raw(raw) => raw.num_samples().unwrap_or(0) as u64,
                farview_series::ChunkData::Aggregated(_) => farview_tsdb::MAX_SAMPLES as u64,
            };
        }
    }
}

/// A source that matches the request but is unavailable.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MissingSource {
    /// Address of the endpoint.
    pub(crate) endpoint: String,
    /// External labels of the source.
    pub(crate) labels: BTreeMap<String, String>,
    /// Reason why it is missing.
    pub(crate) reason: String,
    /// Whether the source has ever announced its data.
    pub(crate) known: bool,
}

/// Updates the statistics of one endpoint.
pub(crate) struct EndpointStatsHandle {
    run: Arc<QueryRun>,
    address: String,
}

impl EndpointStatsHandle {
    pub(crate) fn update(&self, change: impl FnOnce(&mut EndpointStats)) {
        let mut report = self.run.report.lock();
        change(report.endpoint_stats.entry(self.address.clone()).or_default());
    }
}

impl QueryRun {
    /// Returns the time up to which a selector sees the writes to receivers, in Unix ms. It is the same for all selectors of the first seconds.
    pub(crate) fn view_time(&self) -> i64 {
        // Receivers remember their writes for a few seconds. Each would replace an older time by one of its own.
        const MAX_AGE: i64 = 3_000;
        self.began.max(unix_millis(farview_host::now()) - MAX_AGE)
    }

    /// Creates the state of a new request.
    pub(crate) fn new(
        partial_response: PartialResponse,
        replica_labels: Vec<String>,
        store_matchers: Vec<Vec<Matcher>>,
        tenant: Tenant,
        timeout: Duration,
        budget: Arc<Budget>,
    ) -> Arc<Self> {
        Arc::new(Self {
            partial_response,
            store_matchers,
            replica_labels,
            tenant,
            cancelled: CancellationToken::new(),
            deadline: Instant::now() + timeout,
            timeout,
            budget,
            timeline: None,
            is_outermost: false,
            ruler_metrics: None,
            attached: Arc::default(),
            began: unix_millis(farview_host::now()),
            waiting_since: Mutex::default(),
            report: Mutex::default(),
        })
    }

    /// Creates the state for another evaluation within this request, with the same parameters, deadline and budget.
    pub(crate) fn fork(&self) -> Arc<Self> {
        self.fork_with(self.timeline.clone())
    }

    /// Like [`QueryRun::fork`], with another timeline.
    pub(crate) fn fork_with(&self, timeline: Option<Arc<Timeline>>) -> Arc<Self> {
        let replica_labels = self.replica_labels.clone();
        let store_matchers = self.store_matchers.clone();
        let tenant = self.tenant.clone();
        let budget = Arc::clone(&self.budget);
        let mut fork = Self::new(self.partial_response, replica_labels, store_matchers, tenant, self.timeout, budget);
        if let Some(fork) = Arc::get_mut(&mut fork) {
            (fork.deadline, fork.timeline, fork.is_outermost) = (self.deadline, timeline, self.is_outermost);
            fork.ruler_metrics = self.ruler_metrics;
            fork.attached = Arc::clone(&self.attached);
        }
        fork
    }

    /// Returns the criteria by which endpoints are selected for this request.
    pub(crate) fn criteria<'a>(&'a self, range: TimeRange, matchers: &'a [Matcher], api: Api) -> EndpointCriteria<'a> {
        let Self { store_matchers, replica_labels, .. } = self;
        EndpointCriteria { range, matchers, store_matchers, replica_labels, api }
    }

    /// Reports whether the sender of the query has confirmed that an endpoint has no metric for a selector.
    pub(crate) fn is_needless_ruler(&self, endpoint: &Endpoint, matchers: &[Matcher]) -> bool {
        self.ruler_metrics.zip(endpoint.info.as_ref()).is_some_and(|(confirmed, info)| {
            let criteria = EndpointCriteria { matchers, ..EndpointCriteria::ALL };
            !criteria.may_select(&info.metric_names) && hash((&info.label_sets, &info.metric_names)) == confirmed
        })
    }

    /// Runs a function that blocks the evaluation until endpoints answer, and records that it waits.
    pub(crate) fn wait_for_endpoints<T>(&self, receive: impl FnOnce() -> T) -> T {
        *self.waiting_since.lock() = Some(Instant::now());
        let received = receive();
        *self.waiting_since.lock() = None;
        received
    }

    /// Reports whether the evaluation has been waiting for endpoints for at least `min`.
    pub(crate) fn has_waited_for_endpoints(&self, min: Duration) -> bool {
        self.waiting_since.lock().is_some_and(|since| since.elapsed() >= min)
    }

    /// Returns the time until the deadline.
    pub(crate) fn remaining(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Returns a handle for the statistics of an endpoint.
    pub(crate) fn stats(self: &Arc<Self>, address: &str) -> EndpointStatsHandle {
        self.report.lock().endpoint_stats.entry(address.to_owned()).or_default();
        EndpointStatsHandle { run: Arc::clone(self), address: address.to_owned() }
    }

    /// Adds a warning and marks the answer as incomplete.
    pub(crate) fn warn(&self, text: impl Into<String>) {
        self.report.lock().add(Notice::warning(text));
    }

    /// Adds an info of this service.
    pub(crate) fn add_info(&self, info: Notice) {
        self.report.lock().add(info);
    }

    /// Records an unavailable source: as an info if a replica answers for it, otherwise as a warning.
    pub(crate) fn add_missing(&self, missing: &Missing, text: String) {
        let mut report = self.report.lock();
        report.add(Notice::about(missing.into(), text.clone()));
        let labels = missing.labels.to_map();
        let source = MissingSource { endpoint: missing.address.clone(), labels, reason: text, known: !missing.unknown };
        if !report.missing.iter().any(|other| other.endpoint == source.endpoint && other.labels == source.labels) {
            report.missing.push(source);
        }
    }

    /// Records that data of an endpoint are missing, or may be missing, in the part `range` of the time range that a
    /// selector requested.
    pub(crate) fn add_gap(&self, endpoint: &str, range: TimeRange, selected: TimeRange) {
        let gap = Gap { endpoint: endpoint.to_owned(), range: range.intersect(selected), selected };
        let mut report = self.report.lock();
        if !gap.range.is_empty() && !report.gaps.contains(&gap) {
            report.gaps.push(gap);
        }
    }

    /// Records endpoints that were not queried, with the reasons.
    pub(crate) fn add_skipped(&self, skipped: &[(String, &'static str)]) {
        self.report.lock().skipped.extend(skipped.iter().cloned());
    }

    /// Records that an endpoint failed, with a warning that ends with `times`.
    ///
    /// # Errors
    /// Returns the error of the endpoint if partial answers are not allowed.
    pub(crate) fn add_failure(
        &self,
        endpoint: &Endpoint,
        mut error: StoreError,
        times: &str,
    ) -> Result<(), StoreError> {
        // `NotFound` would become HTTP status 404, as if the client had requested an unknown path.
        if error.kind == ErrorKind::NotFound {
            error.kind = ErrorKind::Unavailable;
        }
        // The message comes from the gRPC library, which does not know the flag that sets the limit.
        if error.limit == Some(MESSAGE_SIZE) {
            error.limit = Some("--query.max-message-bytes");
            error.message += " (--query.max-message-bytes)";
        }
        if self.partial_response == PartialResponse::Abort {
            return Err(error.within(format_args!("endpoint {}", endpoint.address)).external());
        }
        self.record_failure(endpoint, &error, times, false);
        Ok(())
    }

    /// Records that an endpoint failed although its replica is queried too. This is an info and not a warning.
    pub(crate) fn add_covered_failure(&self, endpoint: &Endpoint, error: &StoreError, times: &str) {
        self.record_failure(endpoint, error, times, true);
    }

    fn record_failure(&self, endpoint: &Endpoint, error: &StoreError, times: &str, replica_answers: bool) {
        let sets = endpoint.info.iter().flat_map(|info| &info.label_sets).filter(|set| self.tenant.may_see(set));
        let common = |common: Labels, set: Labels| common.without(|name| common.get(name) != set.get(name));
        let missing = MissingData {
            component: endpoint.info.as_ref().map(|info| info.component.clone()).unwrap_or_default(),
            endpoint: endpoint.address.clone(),
            labels: sets.clone().cloned().reduce(common).unwrap_or_default(),
            since: unix_millis(farview_host::now()),
            problem: error.to_string(),
            replica_answers,
            last_scrape: None,
        };
        let text = notice::failed(&missing, sets, error) + times;
        let mut report = self.report.lock();
        report.endpoint_stats.entry(endpoint.address.clone()).or_default().error = Some(error.to_string());
        report.failed.insert(endpoint.address.clone());
        report.add(Notice::about(missing, text));
    }

    /// Reports whether an endpoint has failed in this request.
    pub(crate) fn has_failed(&self, address: &str) -> bool {
        self.report.lock().failed.contains(address)
    }

    /// Adds a warning or info that an endpoint returned with its answer.
    ///
    /// # Errors
    /// Returns the warning as an error if partial answers are not allowed: endpoints without a strict mode return a
    /// warning where they should fail.
    pub(crate) fn add_notice(&self, address: &str, notice: Notice) -> Result<(), StoreError> {
        // A query service below may not keep tenants apart, and a request for a list has no matchers.
        if matches!(&notice.cause, Cause::Missing(data) if !self.tenant.may_see(&data.labels)) {
            return Ok(());
        }
        let text = format!("{address}: {}", notice.text);
        if !notice.is_info && self.partial_response == PartialResponse::Abort {
            return Err(StoreError::new(ErrorKind::Unavailable, format!("endpoint {text}")).external());
        }
        self.report.lock().add(Notice { text, ..notice });
        Ok(())
    }

    /// Adds the warnings of a protobuf message, like [`QueryRun::add_notice`].
    pub(crate) fn add_notices(
        &self,
        address: &str,
        texts: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<(), StoreError> {
        let now = unix_millis(farview_host::now());
        texts.into_iter().try_for_each(|text| self.add_notice(address, Notice::parse(text.as_ref(), now)))
    }

    /// Returns the warnings, and then the infos if the client distinguishes them.
    pub(crate) fn notices(&self, takes_infos: bool) -> Vec<Notice> {
        self.report.lock().notices.values().filter(|notice| takes_infos || !notice.is_info).cloned().collect()
    }

    /// Returns the [notices](Self::notices) for a gRPC API that has only texts.
    pub(crate) fn grpc_warnings(&self, takes_infos: bool) -> Vec<String> {
        self.notices(takes_infos).iter().map(ToString::to_string).collect()
    }

    /// Returns the current warnings and infos.
    pub(crate) fn notes(&self) -> Notes {
        let all = &self.report.lock().notices;
        // Without partial responses, a store reports expired series as an info, because a warning would fail the request.
        let is_info = |one: &Notice| one.is_info && !is_about_expiry(&one.text);
        let texts = |infos| all.values().filter(|one| is_info(one) == infos).map(|one| one.text.clone()).collect();
        Notes { warnings: texts(false), infos: texts(true), complete: all.values().all(Notice::is_hint) }
    }

    /// Reports whether the answer is complete: every endpoint that may have matching data has answered.
    pub(crate) fn is_complete(&self) -> bool {
        self.report.lock().notices.values().all(Notice::is_hint)
    }

    /// Returns the resolution with which the answer would have data for all times, if it lacks data because they are too
    /// coarse for the request, ms.
    pub(crate) fn coarser_resolution(&self) -> Option<i64> {
        let coarser =
            |notice: &Notice| if let Cause::Coarser(resolution) = notice.cause { Some(resolution) } else { None };
        self.report.lock().notices.values().filter_map(coarser).max()
    }

    /// Returns the statistics of all queried endpoints, by address.
    pub(crate) fn endpoint_stats(&self) -> BTreeMap<String, EndpointStats> {
        self.report.lock().endpoint_stats.clone()
    }

    /// Returns the endpoints that no selector queried, with the reasons.
    pub(crate) fn skipped_endpoints(&self) -> BTreeMap<String, &'static str> {
        let report = self.report.lock();
        let never = report.skipped.iter().filter(|(address, _)| !report.endpoint_stats.contains_key(*address));
        never.map(|(address, reason)| (address.clone(), *reason)).collect()
    }

    /// Returns the time ranges in which data are missing.
    pub(crate) fn gaps(&self) -> Vec<Gap> {
        self.report.lock().gaps.clone()
    }

    /// Returns the missing data, including those that query services below this one reported.
    pub(crate) fn missing_data(&self) -> Vec<MissingData> {
        let missing = |notice: Notice| if let Cause::Missing(data) = notice.cause { Some(*data) } else { None };
        // Each selector of a query reports the same sources, possibly a second later.
        let mut seen = BTreeSet::new();
        let all = self.notices(true).into_iter().filter_map(missing);
        all.filter(|data| seen.insert((data.endpoint.clone(), data.labels.clone()))).collect()
    }

    /// Returns the sources that were unavailable.
    pub(crate) fn missing_sources(&self) -> Vec<MissingSource> {
        self.report.lock().missing.clone()
    }
}

/// Keeps a memory reservation until the iterator is dropped.
pub(crate) fn with_reservation<T>(items: impl Iterator<Item = T>, memory: Reservation) -> impl Iterator<Item = T> {
    items.inspect(move |_| _ = &memory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_affect_the_points_whose_windows_overlap_them() {
        let gap = |range, selected| Gap { endpoint: "x".to_owned(), range, selected };
        let range = TimeRange::new;
        let points = TimeRange::new(1_000, 2_000);
        // `x[5m] offset 1h`, with all times in minutes.
        let selected = range(1_000 - 5 - 60, 2_000 - 60);
        assert_eq!(gap(range(1_100, 1_200), selected).affected_points(points), range(1_160, 1_265));
        assert_eq!(gap(selected, selected).affected_points(points), points);
        assert_eq!(gap(range(1_500, i64::MAX), selected).affected_points(points), range(1_560, 2_000));
        // `x @ 1500`
        assert_eq!(gap(range(1_499, 1_500), range(1_495, 1_500)).affected_points(points), points);
        // A single point.
        assert_eq!(gap(range(950, 960), range(900, 1_000)).affected_points(range(1_000, 1_000)), range(1_000, 1_000));
    }
}
