//! Joins the results of an aggregation whose steps are evaluated in several ways.

use crate::error::Error;
use crate::exec::{Column, same_labels};
use crate::run::{Hold, Run};
use farview_model::Labels;
use hashbrown::HashMap;

/// The result for all steps, which is put together from those of the segments.
pub(super) struct Assembly {
    pub(super) columns: Vec<Column>,
    index: HashMap<Labels, usize>,
    hold: Hold,
}

impl Assembly {
    pub(super) fn new(run: &Run<'_>) -> Result<Self, Error> {
        Ok(Self { columns: Vec::new(), index: HashMap::new(), hold: run.hold(0, 0)? })
    }

    /// Adds the result of the segment that begins at step `first` of `count`.
    pub(super) fn add(&mut self, run: &Run<'_>, columns: Vec<Column>, first: usize, count: usize) -> Result<(), Error> {
        for part in columns {
            self.hold.grow(run, part.size_bytes(), part.sample_count())?;
            if part.len() == count {
                self.index.insert(part.labels.clone(), self.columns.len());
                self.columns.push(part);
                continue;
            }
            let at = *self.index.entry(part.labels.clone()).or_insert(self.columns.len());
            if at == self.columns.len() {
                self.hold.grow(run, Column::bytes_for(count - part.len()), 0)?;
                self.columns.push(Column::new(part.labels.clone(), count));
            }
            let whole = &mut self.columns[at];
            for (k, point) in part.present.iter().filter_map(|k| Some((first + k, part.point(k)?))) {
                if whole.present.get(k) {
                    return Err(same_labels());
                }
                whole.put(k, point);
            }
        }
        Ok(())
    }
}
