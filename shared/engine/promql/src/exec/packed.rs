//! Columns that are held for long keep only the steps from their first to their last sample. In a week, most pods live for a few hours.

use super::column::{Bits, Column};
use crate::error::Error;
use crate::run::{Hold, Run};
use farview_model::Labels;
use std::borrow::Cow;
use std::ops::Range;

/// Size of the columns that are unpacked at a time, in bytes.
const BATCH_BYTES: u64 = 4 << 20;
const USUAL_LABELS_BYTES: u64 = 1 << 10;

/// Returns the number of columns with `count` steps that are unpacked at a time.
pub(crate) fn batch_len(count: usize) -> usize {
    BATCH_BYTES.div_ceil(Column::bytes_for(count) + USUAL_LABELS_BYTES) as usize
}

/// Extends the values of the steps `from` to the steps `to`, which include them.
pub(crate) fn widen<T: Clone>(values: &mut Vec<T>, from: &Range<usize>, to: &Range<usize>, empty: T) {
    values.reserve_exact(to.len() - values.len());
    values.splice(..0, std::iter::repeat_n(empty.clone(), from.start - to.start));
    values.resize(to.len(), empty);
}

#[derive(Clone)]
pub(crate) struct Packed {
    /// Its floats are those of `steps`.
    column: Column,
    steps: Range<usize>,
    count: usize,
}

impl Packed {
    /// Packs a column, and adds its memory to `hold`.
    pub(crate) fn new(mut column: Column, run: &Run<'_>, hold: &mut Hold) -> Result<Self, Error> {
        let count = column.len();
        let steps = column.present.hull().filter(|steps| steps.len() < count / 2).unwrap_or(0..count);
        if steps.len() < count {
            column.values = column.values[steps.clone()].to_vec();
        }
        hold.grow(run, column.size_bytes() + (count - steps.len()) as u64 / 8, column.sample_count())?;
        Ok(Self { column, steps, count })
    }

    pub(crate) fn labels(&self) -> &Labels {
        &self.column.labels
    }

    /// Returns the additional memory of the whole column, in bytes.
    pub(crate) fn saved_bytes(&self) -> u64 {
        ((self.count - self.steps.len()) * size_of::<f64>()) as u64
    }

    pub(crate) fn drops_name(&self) -> bool {
        self.column.drop_name
    }

    pub(crate) fn present(&self) -> &Bits {
        &self.column.present
    }

    pub(crate) fn column(&self) -> Cow<'_, Column> {
        if self.steps.len() == self.count {
            Cow::Borrowed(&self.column)
        } else {
            Cow::Owned(self.clone().into_column())
        }
    }

    pub(crate) fn into_column(mut self) -> Column {
        widen(&mut self.column.values, &self.steps, &(0..self.count), 0.0);
        self.column
    }
}
