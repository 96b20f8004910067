//! Adds the series that a ruler has sent along with its query to those of the endpoints.

use super::sources::{JOURNAL, join_copies};
use crate::request::AttachedSeries;
use farview_model::{ErrorKind, Samples, Series, TimeRange};
use farview_series::{AggrChunk, ChunkSeries, Source};
use farview_storeapi::{SelectRequest, StoreError};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The attached chunks of one series.
#[derive(Default)]
struct Chunks {
    added: Vec<AggrChunk>,
    corrections: Vec<AggrChunk>,
    /// The time of each correction.
    corrected: BTreeSet<i64>,
}

impl Chunks {
    fn add_to(self, chunks: &mut Vec<AggrChunk>) -> Result<(), StoreError> {
        chunks.extend(self.added);
        if self.corrections.is_empty() {
            return Ok(());
        }
        // Deduplication may choose any replica, so each one gets the corrections.
        let mut sources = Vec::new();
        let all = if chunks.is_empty() { &self.corrections } else { &*chunks };
        for chunk in all {
            if !sources.contains(&chunk.source) && chunk.source.as_ref().is_none_or(|source| source.resolution == 0) {
                sources.push(chunk.source.clone());
            }
        }
        for chunk in std::mem::take(chunks) {
            let source = chunk.source.clone();
            let within = self.corrected.range(chunk.mint..).take_while(|t| **t <= chunk.maxt);
            let within = Vec::from_iter(within.map(|t| TimeRange::new(*t, *t)));
            let parts =
                chunk.without(&within).map_err(|error| StoreError::new(ErrorKind::Internal, error.to_string()))?;
            chunks.extend(parts.into_iter().map(|part| AggrChunk { source: source.clone(), ..part }));
        }
        for source in sources {
            chunks.extend(self.corrections.iter().map(|chunk| AggrChunk { source: source.clone(), ..chunk.clone() }));
        }
        Ok(())
    }
}

/// The attached series that match a selector and have not been returned yet.
pub(crate) struct Attached(BTreeMap<farview_model::Labels, Chunks>);

impl Attached {
    /// Selects series as an endpoint would. Of several corrections for one time, the last one counts.
    pub(crate) fn select(all: &[AttachedSeries], request: &SelectRequest) -> Result<Self, StoreError> {
        let is_replica = |name: &str| request.without_replica_labels.iter().any(|label| label == name);
        let matches = |AttachedSeries { series, .. }: &&AttachedSeries| {
            request.matchers.iter().all(|one| one.matches(series.labels.get(one.name()).unwrap_or_default()))
        };
        let mut found: BTreeMap<_, Chunks> = BTreeMap::new();
        for AttachedSeries { series, is_correction } in all.iter().rev().filter(matches) {
            let Series { labels, timestamps, values, histograms } = series;
            let own = found.entry(labels.without(is_replica)).or_default();
            let mut counts = |t: i64| !is_correction || own.corrected.insert(t);
            let mut samples = Samples::default();
            for (t, value) in timestamps.iter().zip(values).filter(|(t, _)| counts(**t)) {
                samples.push(*t, *value);
            }
            for (t, histogram) in histograms.iter().filter(|(t, _)| counts(*t)) {
                samples.push_histogram_with_start(*t, Arc::clone(histogram), 0);
            }
            let chunks =
                AggrChunk::pack(&samples).map_err(|error| StoreError::new(ErrorKind::Invalid, error.to_string()))?;
            // With this name, they form one sequence with the stored samples of their replica.
            let source = Source { replica: labels.only(is_replica), endpoint: JOURNAL.to_owned(), ..Source::default() };
            let source = Some(Arc::new(source));
            let chunks = chunks.into_iter().map(|chunk| AggrChunk { source: source.clone(), ..chunk });
            if *is_correction {
                own.corrections.extend(chunks);
            } else {
                own.added.extend(chunks);
            }
        }
        Ok(Self(found))
    }

    /// Adds the series up to the last one of a sorted batch to it. An empty batch is the end, and gets all others.
    pub(crate) fn add_to(&mut self, batch: &mut Vec<ChunkSeries>) -> Result<(), StoreError> {
        let last = batch.last().map(|series| series.labels.clone());
        while let Some(next) = self.0.first_entry().filter(|next| last.as_ref().is_none_or(|last| next.key() <= last)) {
            let (labels, chunks) = next.remove_entry();
            let at = batch.binary_search_by(|series| series.labels.cmp(&labels)).unwrap_or_else(|at| {
                batch.insert(at, ChunkSeries { labels, chunks: Vec::new() });
                at
            });
            chunks.add_to(&mut batch[at].chunks)?;
            batch[at].chunks.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
            join_copies(&mut batch[at]);
        }
        Ok(())
    }
}
