//! Finds the times for which endpoints of Thanos have only coarser data than a request allows.
//!
//! A store of Farview reports these times, and the query is then repeated with coarser data. One of Thanos just returns nothing. Retention
//! removes the oldest blocks, so only the time before the first returned chunk of each stream needs a check.
//!
//! For example, a request for 90 days of raw data returns the last 30. A second request finds a downsampled point on day 1. A third one finds no
//! raw sample in its hour.
//!
//! The invariant: a time is reported only if a series has a downsampled point there, and no endpoint has its finer samples.

use super::{BATCHES_AHEAD, BatchReceiver, Fanout};
use crate::ledger::without;
use crate::request::QueryRun;
use farview_model::time::unix_millis;
use farview_model::{Aggregate, Labels, MatchOp, Matcher, Resolution, Samples, TimeRange};
use farview_series::{ChunkData, ChunkSeries};
use farview_storeapi::{Notice, Role, SelectRequest, StoreError, notice};
use futures::future::try_join_all;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use tokio::sync::mpsc;

const FIVE_MINUTES: i64 = Resolution::FiveMinutes.millis();
const ONE_HOUR: i64 = Resolution::OneHour.millis();
/// Raw data are kept at least for this time, because they have to be downsampled first. In ms.
const MIN_RETENTION: i64 = 40 * ONE_HOUR;
/// Number of streams that are checked at a time.
const CHECKS_AT_ONCE: usize = 16;

/// The requested times that may have expired, by external labels.
pub(super) type Streams = BTreeMap<Labels, TimeRange>;

/// Returns the time of a downsampled point in a range.
fn downsampled_point(series: &ChunkSeries, range: TimeRange) -> Option<i64> {
    series.chunks.iter().find_map(|chunk| {
        let ChunkData::Aggregated(parts) = &chunk.data else { return None };
        let mut samples = Samples::default();
        parts.count.as_ref()?.decode(range, &mut samples).ok()?;
        samples.timestamps.first().copied()
    })
}

/// Returns matchers that select at least the series of these streams.
fn matchers_for(streams: &Streams) -> impl Iterator<Item = Matcher> {
    streams.keys().take(1).flat_map(Labels::iter).filter_map(|(name, _)| {
        let values: BTreeSet<String> =
            streams.keys().map(|set| set.get(name).map(regex::escape)).collect::<Option<_>>()?;
        Matcher::new(MatchOp::Regex, name, Vec::from_iter(values).join("|")).ok()
    })
}

impl Fanout {
    /// Returns the matching streams in endpoints of Thanos that are old enough.
    pub(super) fn streams_of_thanos(&self, run: &QueryRun, request: &SelectRequest) -> Streams {
        let mut streams = Streams::new();
        let old = request.range.intersect(TimeRange::new(0, unix_millis(farview_host::now()) - MIN_RETENTION));
        if old.is_empty() || request.skip_chunks || request.limit > 0 || request.is_for_rollups() {
            return streams;
        }
        let criteria = super::criteria(run, request);
        for info in self.endpoints.announcements() {
            let times = info.range().intersect(old);
            if info.version.is_empty() && matches!(info.role(), Role::Store | Role::Query) && !times.is_empty() {
                for set in info.label_sets.iter().filter(|set| criteria.may_match(set)) {
                    let labels = without(set, criteria.replica_labels);
                    streams.entry(labels).and_modify(|known| *known = known.union(times)).or_insert(times);
                }
            }
        }
        streams
    }

    /// Passes on the series of a request, and reports the expired times of `streams` before the end.
    pub(super) fn with_expired_times(
        self: &Arc<Self>,
        run: &Arc<QueryRun>,
        request: SelectRequest,
        mut streams: Streams,
    ) -> Result<BatchReceiver, StoreError> {
        if request.preferred_resolution.is_some() {
            run.add_info(Notice::info(
                "stores of Thanos return downsampled data also for the times that have finer ones",
            ));
        }
        let mut all = self.select_undeleted(run, request.clone())?;
        if request.max_resolution >= ONE_HOUR {
            return Ok(all);
        }
        let fanout = Arc::clone(self);
        let run = Arc::clone(run);
        let (out, batches) = mpsc::channel(BATCHES_AHEAD);
        super::spawn_sender(out.clone(), async move {
            let names = BTreeSet::from_iter(streams.keys().flat_map(Labels::iter).map(|(name, _)| name.to_owned()));
            let mut starts: HashMap<Labels, i64> = HashMap::new();
            while let Some(batch) = all.recv().await.transpose()? {
                for series in &batch.series {
                    let start = starts.entry(series.labels.only(|name| names.contains(name))).or_insert(i64::MAX);
                    *start = series.chunks.iter().map(|chunk| chunk.mint).fold(*start, i64::min);
                }
                drop(out.send(Ok(batch)).await);
            }
            streams.retain(|set, times| {
                let with_more_labels = starts.iter().filter(|(labels, _)| labels.includes(set)).map(|(_, start)| start);
                let Some(start) = starts.get(set).or_else(|| with_more_labels.min()) else { return true };
                times.maxt = times.maxt.min(start.saturating_sub(1));
                start.saturating_sub(times.mint) > FIVE_MINUTES
            });
            fanout.report_expired(&run, &request, streams).await
        });
        Ok(batches)
    }

    /// Checks one series of each stream, in the times for which a request has returned nothing.
    async fn report_expired(
        self: &Arc<Self>,
        run: &Arc<QueryRun>,
        request: &SelectRequest,
        mut streams: Streams,
    ) -> Result<(), StoreError> {
        let Some(range) = streams.values().copied().reduce(TimeRange::union) else { return Ok(()) };
        let counts = |range, matchers, max_resolution| SelectRequest {
            max_resolution,
            aggregates: vec![Aggregate::Count],
            partial_response: request.partial_response,
            without_replica_labels: request.without_replica_labels.clone(),
            tenant: request.tenant.clone(),
            ..SelectRequest::new(range, matchers)
        };
        let matchers = request.matchers.iter().cloned().chain(matchers_for(&streams)).collect();
        let mut batches = self.select_undeleted(run, counts(range, matchers, ONE_HOUR))?;
        let mut points = Vec::new();
        while !streams.is_empty()
            && let Some(batch) = batches.recv().await.transpose()?
        {
            streams.retain(|set, times| {
                // A point has the time of the end of its window.
                let ends = TimeRange::new(times.mint, times.maxt.max(times.mint + ONE_HOUR));
                let mut own = batch.series.iter().filter(|series| series.labels.includes(set));
                let point =
                    own.find_map(|series| Some((downsampled_point(series, ends)?, series.labels.clone(), *times)));
                point.map(|point| points.push(point)).is_none()
            });
        }
        drop(batches);
        let check = |(end, labels, times): (i64, Labels, TimeRange)| async move {
            let matchers = Vec::from_iter(labels.iter().map(|(name, value)| Matcher::equal(name, value)));
            let window = |resolution| counts(TimeRange::new(end - ONE_HOUR, end), matchers.clone(), resolution);
            if self.has_series(run, window(request.max_resolution)).await? {
                return Ok::<_, StoreError>(None);
            }
            let resolution = if self.has_series(run, window(FIVE_MINUTES)).await? { FIVE_MINUTES } else { ONE_HOUR };
            Ok(Some((times, resolution)))
        };
        // Usually all streams have the same retention, and the first check is enough.
        let mut count = 1;
        while !points.is_empty() {
            let checks = Vec::from_iter(points.drain(..count.min(points.len())).map(check));
            for (expired, resolution) in try_join_all(checks).await?.into_iter().flatten() {
                run.add_info(notice::coarser(expired, resolution));
                points.retain(|(.., times)| expired.union(*times) != expired);
            }
            count = CHECKS_AT_ONCE;
        }
        Ok(())
    }

    async fn has_series(self: &Arc<Self>, run: &Arc<QueryRun>, request: SelectRequest) -> Result<bool, StoreError> {
        let mut batches = self.select_all(run, request, &[])?;
        while let Some(batch) = batches.recv().await.transpose()? {
            if !batch.series.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
