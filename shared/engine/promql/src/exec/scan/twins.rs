//! Finds the series of a batch that have the same samples, so that they are decoded and evaluated once. Most buckets of a histogram are
//! empty, or equal to the next one.

use crate::error::Error;
use crate::exec::{Column, Visitor};
use crate::source::{SampleSource, SourceSeries};
use farview_model::Labels;

/// Maximum number of series that are compared with each other.
const MAX_GROUP: usize = 32;

/// A series of a batch.
pub(super) struct Slot {
    likeness: Option<(i64, u64)>,
    pub(super) labels: Labels,
    /// `None` after the evaluation.
    pub(super) samples: Option<Box<dyn SampleSource>>,
    /// The position in the batch of the first series with the same samples. Only that one has a column, unless it is empty.
    pub(super) first: usize,
    pub(super) column: Option<Column>,
}

/// A batch of series.
pub(super) struct Twins(Vec<Slot>);

impl Twins {
    pub(super) fn of(batch: Vec<SourceSeries>) -> Self {
        let slot = |(first, SourceSeries { labels, samples })| Slot {
            likeness: samples.likeness(),
            labels,
            samples: Some(samples),
            first,
            column: None,
        };
        Self(batch.into_iter().enumerate().map(slot).collect())
    }

    /// Returns the series so that similar ones follow each other. So do those of one target, which share their timestamps.
    pub(super) fn sorted(&mut self) -> Vec<&mut Slot> {
        let mut slots = Vec::from_iter(&mut self.0);
        slots.sort_by_key(|slot| slot.likeness);
        slots
    }

    /// Returns the columns in the order of the batch.
    pub(super) fn into_columns(self) -> Vec<Column> {
        let mut columns: Vec<Option<Column>> = Vec::with_capacity(self.0.len());
        for Slot { labels, first, column, .. } in self.0 {
            columns.push(column.or_else(|| columns.get(first)?.clone()).map(|column| Column { labels, ..column }));
        }
        columns.into_iter().flatten().collect()
    }

    /// Lends the columns in the order of the batch.
    pub(super) fn visit(self, each: Visitor<'_>) -> Result<(), Error> {
        let mut columns = Vec::with_capacity(self.0.len());
        for Slot { labels, first, column, .. } in self.0 {
            columns.push(column);
            if let Some(column) = &mut columns[first] {
                column.labels = labels;
                each(column)?;
            }
        }
        Ok(())
    }
}

/// Returns the groups of sorted series that may have the same samples.
pub(super) fn groups<'a, 's>(sorted: &'a mut [&'s mut Slot]) -> Vec<&'a mut [&'s mut Slot]> {
    let alike = sorted.chunk_by_mut(|a, b| a.likeness.is_some() && a.likeness == b.likeness);
    alike.flat_map(|alike| alike.chunks_mut(MAX_GROUP)).collect()
}
