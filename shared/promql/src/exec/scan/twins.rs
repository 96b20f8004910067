//! Finds the series of a batch that have the same samples, so that they are decoded and evaluated once. Most buckets of a histogram are
//! empty, or equal to the next one.

use crate::exec::Column;
use crate::source::SourceSeries;

/// Maximum number of series that are compared with each other.
const MAX_GROUP: usize = 32;

/// A series, until its column replaces it.
pub(super) struct Slot {
    likeness: Option<(i64, u64)>,
    /// Its position in the batch.
    at: usize,
    pub(super) series: Option<SourceSeries>,
    pub(super) column: Option<Column>,
}

/// A batch in which similar series follow each other. So do those of one target, which share their timestamps.
pub(super) struct Twins(Vec<Slot>);

impl Twins {
    pub(super) fn of(batch: Vec<SourceSeries>) -> Self {
        let mut keys: Vec<_> = batch.iter().map(|series| series.samples.likeness()).zip(0..).collect();
        keys.sort_unstable();
        let mut batch: Vec<_> = batch.into_iter().map(Some).collect();
        Self(
            keys.into_iter()
                .map(|(likeness, at)| Slot { likeness, at, series: batch[at].take(), column: None })
                .collect(),
        )
    }

    /// Returns the groups of series that may have the same samples.
    pub(super) fn groups(&mut self) -> impl Iterator<Item = &mut [Slot]> {
        let alike = self.0.chunk_by_mut(|a, b| a.likeness.is_some() && a.likeness == b.likeness);
        alike.flat_map(|alike| alike.chunks_mut(MAX_GROUP))
    }

    /// Returns the columns in the order of the batch.
    pub(super) fn into_columns(mut self) -> Vec<Column> {
        let mut order = vec![0; self.0.len()];
        self.0.iter().enumerate().for_each(|(index, slot)| order[slot.at] = index);
        let mut columns = Vec::with_capacity(order.len());
        columns.extend(order.into_iter().filter_map(|index| self.0[index].column.take()));
        columns
    }
}
