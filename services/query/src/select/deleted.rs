//! Hides the series that are being deleted, until the compactor has removed them from the bucket.

use super::{BATCHES_AHEAD, BatchReceiver, Fanout};
use crate::endpoints::Hidden;
use crate::request::QueryRun;
use farview_model::downsampled::whole_windows;
use farview_model::{Aggregate, ErrorKind, Labels, METRIC_NAME, Matcher, Reservation, TimeSet};
use farview_series::cut::cut;
use farview_series::{ChunkSeries, Source};
use farview_storeapi::{LabelsRequest, Notice, SelectRequest, StoreError};
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use tokio::sync::mpsc;

const CUT_POINTS: &str = "until a deletion is final, this answer lacks the whole downsampled points that its times cut through; \
     max_source_resolution=0s reads the raw samples if they still exist";

/// Notes that a list has become shorter. Lists have no chunks, and only these tell that they are exempt from a deletion.
fn note_hidden(run: &QueryRun, before: usize, after: usize) {
    if after < before {
        run.add_info(Notice::info("until a deletion is final, this list lacks the series that it selects, also those that were imported again"));
    }
}

/// Removes the deleted samples from the series of one endpoint, and the series that have no others.
pub(super) fn hide(
    run: &QueryRun,
    series: &mut Vec<ChunkSeries>,
    deletions: &[&Hidden],
    request: &SelectRequest,
) -> Result<(), StoreError> {
    if request.skip_chunks {
        series.retain(|one| !deletions.iter().any(|deletion| deletion.matches(&one.labels)));
    } else if !deletions.is_empty() {
        series.iter_mut().try_for_each(|one| cut_series(run, one, deletions, request))?;
        series.retain(|one| !one.chunks.is_empty());
    }
    Ok(())
}

/// Removes the deleted samples of a series. A selector may name a replica label, which only the source of a chunk has.
fn cut_series(
    run: &QueryRun,
    series: &mut ChunkSeries,
    deletions: &[&Hidden],
    request: &SelectRequest,
) -> Result<(), StoreError> {
    let replica_labels = &request.without_replica_labels;
    let deleted_times = |source: Option<&Source>| -> TimeSet {
        let labels = source.map_or_else(|| series.labels.clone(), |source| series.labels.with(&source.replica));
        // Samples without replica labels may be those of all replicas together.
        let is_combined = source.is_none_or(|source| source.replica.is_empty());
        let applies = |hidden: &&Hidden| {
            hidden.matches(&labels)
                && !source.is_some_and(|source| hidden.open.exempts(&source.endpoint))
                && !(is_combined && is_of_one_replica(hidden, replica_labels))
        };
        deletions.iter().copied().filter(applies).map(|hidden| hidden.open.deletion.range_in(&labels)).collect()
    };
    let mut known: Option<(Option<Arc<Source>>, TimeSet)> = None;
    for chunk in std::mem::take(&mut series.chunks) {
        known.take_if(|(last, _)| *last != chunk.source);
        let (_, deleted) = known.get_or_insert_with(|| (chunk.source.clone(), deleted_times(chunk.source.as_deref())));
        let resolution = chunk.source.as_ref().map_or_else(|| chunk.resolution(), |source| source.resolution);
        let hidden = TimeSet::from_iter(deleted.iter().map(|range| whole_windows(range, resolution)));
        if hidden.without(deleted).overlaps(whole_windows(chunk.range(), resolution).intersect(request.range)) {
            run.add_info(Notice::info(CUT_POINTS));
        }
        series.chunks.extend(
            cut(chunk, deleted, resolution).map_err(|error| StoreError::new(ErrorKind::Corrupt, error.to_string()))?,
        );
    }
    series.chunks.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
    Ok(())
}

/// Returns whether a deletion names one of the replica labels. The other replicas keep the series then.
fn is_of_one_replica(hidden: &Hidden, replica_labels: &[String]) -> bool {
    hidden.open.deletion.matchers.iter().any(|matcher| replica_labels.iter().any(|name| name == matcher.name()))
}

impl Fanout {
    /// Like [`Fanout::select`], without the samples of `deletions`.
    pub(super) fn select_remaining(
        self: &Arc<Self>,
        run: &Arc<QueryRun>,
        mut request: SelectRequest,
        deletions: Vec<Hidden>,
    ) -> Result<BatchReceiver, StoreError> {
        if !deletions.is_empty() && request.aggregates.contains(&Aggregate::Counter) && !request.is_for_rollups() {
            // They tell the raw values of a counter beside a deleted time.
            let others = [Aggregate::Sum, Aggregate::Min, Aggregate::Max].into_iter();
            let others = Vec::from_iter(others.filter(|other| !request.aggregates.contains(other)));
            request.aggregates.extend(others);
        }
        let mut deletions =
            Vec::from_iter(deletions.into_iter().map(|one| one.without(&request.without_replica_labels)));
        if !request.skip_chunks {
            return self.select_all(run, request, &deletions);
        }
        deletions.retain(|deletion| !is_of_one_replica(deletion, &request.without_replica_labels));
        let mut all = self.select_all(run, request.clone(), &[])?;
        let fanout = Arc::clone(self);
        let run = Arc::clone(run);
        let (out, batches) = mpsc::channel(BATCHES_AHEAD);
        super::spawn_sender(out.clone(), async move {
            let mut spared = Vec::new();
            let mut held = run.budget.reserve(0)?;
            for deletion in &deletions {
                spared.push(fanout.spared(&run, &request, deletion, &mut held).await?);
            }
            while let Some(mut batch) = all.recv().await.transpose()? {
                let count = batch.series.len();
                batch.series.retain(|ChunkSeries { labels, .. }| {
                    deletions
                        .iter()
                        .zip(&spared)
                        .all(|(deletion, spared)| !deletion.matches(labels) || spared.contains(labels))
                });
                note_hidden(&run, count, batch.series.len());
                if !batch.series.is_empty() && out.send(Ok(batch)).await.is_err() {
                    break;
                }
            }
            Ok(())
        });
        Ok(batches)
    }

    /// Returns the series of a request that a deletion selects, and that have samples outside of its time range or of its streams.
    async fn spared(
        self: &Arc<Self>,
        run: &Arc<QueryRun>,
        request: &SelectRequest,
        hidden: &Hidden,
        held: &mut Reservation,
    ) -> Result<HashSet<Labels>, StoreError> {
        let mut all = HashSet::new();
        let deletion = &hidden.open.deletion;
        let mut ranges: Vec<_> = TimeSet::from_iter([deletion.range]).outside(request.range).iter().collect();
        let within = deletion.range.intersect(request.range);
        ranges.extend(hidden.spares_streams().then_some(within));
        for range in ranges {
            let matchers = [&request.matchers[..], &deletion.matchers].concat();
            let applied = if range == within { std::slice::from_ref(hidden) } else { &[] };
            let mut batches =
                self.select_all(run, SelectRequest { range, matchers, skip_chunks: true, ..request.clone() }, applied)?;
            while let Some(batch) = batches.recv().await.transpose()? {
                held.absorb(batch.held);
                all.extend(batch.series.into_iter().map(|series| series.labels));
            }
        }
        Ok(all)
    }

    /// Returns the names of labels, or the values of one label, that only hidden series have.
    pub(crate) async fn deleted_labels(
        self: &Arc<Self>,
        run: &Arc<QueryRun>,
        request: LabelsRequest,
    ) -> Result<BTreeSet<String>, StoreError> {
        let all = BTreeSet::from_iter(self.all_labels(run, request.clone()).await?);
        Ok(&all - &BTreeSet::from_iter(self.labels(run, request).await?))
    }

    /// Returns the names of labels, or the values of one label, from all endpoints, sorted and without duplicates.
    pub(crate) async fn labels(
        self: &Arc<Self>,
        run: &Arc<QueryRun>,
        mut request: LabelsRequest,
    ) -> Result<Vec<String>, StoreError> {
        let deletions = self.endpoints.deletions(&request.matchers, request.range);
        let mut deletions =
            Vec::from_iter(deletions.into_iter().map(|one| one.without(&request.without_replica_labels)));
        deletions.retain(|deletion| !is_of_one_replica(deletion, &request.without_replica_labels));
        if !deletions.is_empty() {
            request.limit = 0;
        }
        let mut all = self.all_labels(run, request.clone()).await?;
        let LabelsRequest { label, range, matchers, partial_response, without_replica_labels, tenant, .. } =
            request.clone();
        let series =
            SelectRequest { partial_response, without_replica_labels, tenant, ..SelectRequest::new(range, matchers) };
        for deletion in &deletions {
            // A value stays if a series has it that fails one of the matchers, or has samples at other times.
            let mut remaining = BTreeSet::new();
            let any = Matcher::equal(if label.is_empty() { METRIC_NAME } else { &label }, "").negated();
            for matcher in &deletion.open.deletion.matchers {
                let matchers = [&request.matchers[..], &[any.clone(), matcher.negated()]].concat();
                remaining.extend(self.all_labels(run, LabelsRequest { matchers, ..request.clone() }).await?);
            }
            for labels in self.spared(run, &series, deletion, &mut run.budget.reserve(0)?).await? {
                let pairs = labels.iter().filter(|(name, _)| label.is_empty() || *name == label);
                remaining.extend(pairs.map(|(name, value)| if label.is_empty() { name } else { value }.to_owned()));
            }
            let count = all.len();
            all.retain(|value| remaining.contains(value));
            note_hidden(run, count, all.len());
        }
        Ok(all)
    }
}
