//! Hides the series that are being deleted, until the compactor has removed them from the bucket.

use super::{BATCHES_AHEAD, BatchReceiver, Fanout};
use crate::request::QueryRun;
use farview_model::{Deletion, ErrorKind, Labels, METRIC_NAME, MatchOp, Matcher, Reservation, TimeSet};
use farview_series::ChunkSeries;
use farview_series::cut::cut;
use farview_storeapi::{LabelsRequest, SelectRequest, StoreError};
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use tokio::sync::mpsc;

/// Removes the deleted samples of a series. A selector may name a replica label, which only the source of a chunk has.
fn cut_series(series: &mut ChunkSeries, deletions: &[Deletion]) -> Result<(), StoreError> {
    let mut known: Option<(Option<Labels>, TimeSet)> = None;
    for chunk in std::mem::take(&mut series.chunks) {
        let replica = chunk.source.as_ref().map(|source| &source.replica);
        let (_, deleted) = match known.take().filter(|(last, _)| last.as_ref() == replica) {
            Some(same) => known.insert(same),
            None => {
                let labels = replica.map_or_else(|| series.labels.clone(), |replica| series.labels.with(replica));
                let own = deletions.iter().filter(|deletion| deletion.matches(&labels));
                known.insert((replica.cloned(), own.map(|deletion| deletion.range_in(&labels)).collect()))
            }
        };
        let resolution = chunk.source.as_ref().map_or_else(|| chunk.resolution(), |source| source.resolution);
        series.chunks.extend(
            cut(chunk, deleted, resolution).map_err(|error| StoreError::new(ErrorKind::Corrupt, error.to_string()))?,
        );
    }
    series.chunks.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
    Ok(())
}

/// Returns whether a deletion names one of the replica labels. The other replicas keep the series then.
fn is_of_one_replica(deletion: &Deletion, replica_labels: &[String]) -> bool {
    deletion.matchers.iter().any(|matcher| replica_labels.iter().any(|name| name == matcher.name()))
}

fn negated(matcher: &Matcher) -> Result<Matcher, StoreError> {
    let op = match matcher.op() {
        MatchOp::Equal => MatchOp::NotEqual,
        MatchOp::NotEqual => MatchOp::Equal,
        MatchOp::Regex => MatchOp::NotRegex,
        MatchOp::NotRegex => MatchOp::Regex,
    };
    Matcher::new(op, matcher.name(), matcher.value()).map_err(|error| StoreError::new(error.kind(), error.to_string()))
}

impl Fanout {
    /// Like [`Fanout::select`], without the samples of `deletions`.
    pub(super) fn select_remaining(
        self: &Arc<Self>,
        run: &Arc<QueryRun>,
        request: SelectRequest,
        mut deletions: Vec<Deletion>,
    ) -> Result<BatchReceiver, StoreError> {
        deletions
            .retain(|deletion| !request.skip_chunks || !is_of_one_replica(deletion, &request.without_replica_labels));
        let mut all = self.select_all(run, request.clone())?;
        let (fanout, run, (out, batches)) = (Arc::clone(self), Arc::clone(run), mpsc::channel(BATCHES_AHEAD));
        tokio::spawn(async move {
            let forward = async {
                let (mut spared, mut held) = (Vec::new(), run.budget.reserve(0)?);
                for deletion in if request.skip_chunks { &deletions[..] } else { &[] } {
                    spared.push(fanout.spared(&run, &request, deletion, &mut held).await?);
                }
                while let Some(mut batch) = all.recv().await.transpose()? {
                    if !request.skip_chunks {
                        batch.series.iter_mut().try_for_each(|series| cut_series(series, &deletions))?;
                    }
                    batch.series.retain(|ChunkSeries { labels, chunks }| match request.skip_chunks {
                        true => deletions
                            .iter()
                            .zip(&spared)
                            .all(|(deletion, spared)| !deletion.matches(labels) || spared.contains(labels)),
                        false => !chunks.is_empty(),
                    });
                    if !batch.series.is_empty() && out.send(Ok(batch)).await.is_err() {
                        break;
                    }
                }
                Ok(())
            };
            let result = tokio::select! {
                () = out.closed() => Ok(()),
                result = forward => result,
            };
            if let Err(error) = result {
                let _ = out.send(Err(error)).await;
            }
        });
        Ok(batches)
    }

    /// Returns the series of a request that a deletion selects, and that have samples outside of its time range.
    async fn spared(
        self: &Arc<Self>,
        run: &Arc<QueryRun>,
        request: &SelectRequest,
        deletion: &Deletion,
        held: &mut Reservation,
    ) -> Result<HashSet<Labels>, StoreError> {
        let mut all = HashSet::new();
        let ranges: Vec<_> = TimeSet::from_iter([deletion.range]).outside(request.range).iter().collect();
        for range in ranges {
            let matchers = [&request.matchers[..], &deletion.matchers].concat();
            let mut batches =
                self.select_all(run, SelectRequest { range, matchers, skip_chunks: true, ..request.clone() })?;
            while let Some(batch) = batches.recv().await.transpose()? {
                held.absorb(batch.held);
                all.extend(batch.series.into_iter().map(|series| series.labels));
            }
        }
        Ok(all)
    }

    /// Returns the names of labels, or the values of one label, from all endpoints, sorted and without duplicates.
    pub(crate) async fn labels(
        self: &Arc<Self>,
        run: &Arc<QueryRun>,
        mut request: LabelsRequest,
    ) -> Result<Vec<String>, StoreError> {
        let mut deletions = self.endpoints.deletions(&request.matchers, request.range);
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
            let any = negated(&Matcher::equal(if label.is_empty() { METRIC_NAME } else { &label }, ""))?;
            for matcher in &deletion.matchers {
                let matchers = [&request.matchers[..], &[any.clone(), negated(matcher)?]].concat();
                remaining.extend(self.all_labels(run, LabelsRequest { matchers, ..request.clone() }).await?);
            }
            for labels in self.spared(run, &series, deletion, &mut run.budget.reserve(0)?).await? {
                let pairs = labels.iter().filter(|(name, _)| label.is_empty() || *name == label);
                remaining.extend(pairs.map(|(name, value)| if label.is_empty() { name } else { value }.to_owned()));
            }
            all.retain(|value| remaining.contains(value));
        }
        Ok(all)
    }
}
