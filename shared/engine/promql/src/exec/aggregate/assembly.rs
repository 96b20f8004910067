//! Joins the results of an aggregation whose steps are evaluated in several ways.

use crate::error::Error;
use crate::exec::packed::{Packed, batch_len};
use crate::exec::{Column, Operator, same_labels};
use crate::run::{Hold, Run};
use farview_model::Labels;
use hashbrown::HashMap;
use std::collections::VecDeque;

/// The result for all steps, which is put together from those of the segments.
pub(super) struct Assembly {
    /// The segments of each column, with their first steps.
    columns: VecDeque<Vec<(usize, Packed)>>,
    index: HashMap<Labels, usize>,
    count: usize,
    hold: Hold,
}

impl Assembly {
    /// Begins a result with `count` steps.
    pub(super) fn new(run: &Run<'_>, count: usize) -> Result<Self, Error> {
        Ok(Self { columns: VecDeque::new(), index: HashMap::new(), count, hold: run.hold(0, 0)? })
    }

    /// Sorts the complete result by labels.
    pub(super) fn sort(&mut self) {
        self.columns.make_contiguous().sort_by(|a, b| a[0].1.labels().cmp(b[0].1.labels()));
    }

    /// Adds the result of the segment that begins at step `first`.
    pub(super) fn add(&mut self, run: &Run<'_>, segment: &mut dyn Operator, first: usize) -> Result<(), Error> {
        while let Some(batch) = segment.next(run)? {
            run.check()?;
            for part in batch {
                let end = self.columns.len();
                let at = self.index.entry(part.labels.clone()).or_insert(end);
                if *at == end || part.len() == self.count {
                    *at = end;
                    self.columns.push_back(Vec::with_capacity(1));
                }
                self.columns[*at].push((first, Packed::new(part, run, &mut self.hold)?));
            }
        }
        Ok(())
    }
}

fn join(segments: Vec<(usize, Packed)>, count: usize) -> Result<Column, Error> {
    let labels = segments[0].1.labels().clone();
    let mut segments = segments.into_iter().map(|(first, part)| (first, part.into_column())).peekable();
    let whole = segments.next_if(|(_, part)| part.len() == count);
    let mut whole = whole.map_or_else(|| Column::new(labels, count), |(_, part)| part);
    for (first, part) in segments {
        for (k, point) in part.present.iter().filter_map(|k| Some((first + k, part.point(k)?))) {
            if whole.present.get(k) {
                return Err(same_labels());
            }
            whole.put(k, point);
        }
    }
    Ok(whole)
}

impl Operator for Assembly {
    fn next(&mut self, _: &Run<'_>) -> Result<Option<Vec<Column>>, Error> {
        let length = batch_len(self.count).min(self.columns.len());
        let batch =
            self.columns.drain(..length).map(|segments| join(segments, self.count)).collect::<Result<_, _>>()?;
        self.hold.release_share(length, length + self.columns.len());
        Ok((length > 0).then_some(batch))
    }
}
