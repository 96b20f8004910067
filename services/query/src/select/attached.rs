//! Adds the series that a ruler has sent along with its query to those of the endpoints.

use super::sources::{JOURNAL, join_copies};
use farview_model::{ErrorKind, Samples, Series};
use farview_series::{AggrChunk, ChunkSeries, Source};
use farview_storeapi::{SelectRequest, StoreError};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The attached series that match a selector and have not been returned yet.
pub(crate) struct Attached(BTreeMap<farview_model::Labels, Vec<AggrChunk>>);

impl Attached {
    /// Selects series as an endpoint would.
    pub(crate) fn select(all: &[Series], request: &SelectRequest) -> Result<Self, StoreError> {
        let is_replica = |name: &str| request.without_replica_labels.iter().any(|label| label == name);
        let matches = |series: &&Series| {
            request.matchers.iter().all(|one| one.matches(series.labels.get(one.name()).unwrap_or_default()))
        };
        let mut found: BTreeMap<_, Vec<AggrChunk>> = BTreeMap::new();
        for Series { labels, timestamps, values, histograms } in all.iter().filter(matches) {
            let mut samples = Samples { timestamps: timestamps.clone(), values: values.clone(), ..Samples::default() };
            histograms
                .iter()
                .for_each(|(t, histogram)| samples.push_histogram_with_start(*t, Arc::clone(histogram), 0));
            let chunks =
                AggrChunk::pack(&samples).map_err(|error| StoreError::new(ErrorKind::Invalid, error.to_string()))?;
            // With this name, they form one sequence with the stored samples of their replica.
            let source = Source { replica: labels.only(is_replica), endpoint: JOURNAL.to_owned(), ..Source::default() };
            let source = Some(Arc::new(source));
            let chunks = chunks.into_iter().map(|chunk| AggrChunk { source: source.clone(), ..chunk });
            found.entry(labels.without(is_replica)).or_default().extend(chunks);
        }
        Ok(Self(found))
    }

    /// Adds the series up to the last one of a sorted batch to it. An empty batch is the end, and gets all others.
    pub(crate) fn add_to(&mut self, batch: &mut Vec<ChunkSeries>) {
        let last = batch.last().map(|series| series.labels.clone());
        while let Some(next) = self.0.first_entry().filter(|next| last.as_ref().is_none_or(|last| next.key() <= last)) {
            let (labels, chunks) = next.remove_entry();
            let at = batch.binary_search_by(|series| series.labels.cmp(&labels)).unwrap_or_else(|at| {
                batch.insert(at, ChunkSeries { labels, chunks: Vec::new() });
                at
            });
            batch[at].chunks.extend(chunks);
            batch[at].chunks.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
            join_copies(&mut batch[at]);
        }
    }
}
