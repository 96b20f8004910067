//! Adds up the contributions of series by group.

use super::form::{Form, Function};
use super::slots::{Parts, Slots, Table};
use crate::distribute::Grouping;
use crate::error::Error;
use crate::exec::scan;
use crate::plan;
use crate::run::{Hold, Run};
use crate::tally::Scope;
use farview_model::Labels;
use std::sync::atomic::Ordering;

/// The contributions of some series, by group.
pub(super) struct Totals {
    pub(super) values: Table,
    /// The numbers of values, for `avg`.
    pub(super) counts: Table,
    /// The memory of the tables.
    pub(super) holds: Vec<Hold>,
    grouping: Grouping,
    scope: Scope,
}

impl Totals {
    pub(super) fn new(run: &Run<'_>, form: &Form<'_>, slots: &Slots, scope: Scope) -> Result<Self, Error> {
        let (values, counts) = (Table::new(slots, form.combine()), Table::new(slots, form.combine()));
        Ok(Self { values, counts, holds: vec![run.hold(0, 0)?], grouping: Grouping::of(form.aggregate), scope })
    }

    /// Adds the values and counts of a series with this number of samples.
    pub(super) fn add(
        &mut self,
        run: &Run<'_>,
        form: &Form<'_>,
        labels: &Labels,
        parts: [&Parts; 2],
        samples: u64,
    ) -> Result<(), Error> {
        run.counters.series.fetch_add(1, Ordering::Relaxed);
        run.counters.samples_read.fetch_add(samples, Ordering::Relaxed);
        run.tally.add(self.scope, samples, |_| {});
        if form.is_growth() && !parts[0].floats.is_empty() {
            scan::check_counter_name(run, form.span, labels);
        }
        let keeps_metadata = form.function == Function::Selector;
        let group = labels.only(|name| self.grouping.keeps(name) && (keeps_metadata || !plan::is_metadata(name)));
        self.add_to(run, &group, parts)
    }

    /// Adds values and counts to a group.
    pub(super) fn add_to(&mut self, run: &Run<'_>, group: &Labels, [values, counts]: [&Parts; 2]) -> Result<(), Error> {
        match self.values.add(group, values) + self.counts.add(group, counts) {
            0 => Ok(()),
            bytes => self.holds[0].grow(run, bytes, 0),
        }
    }

    pub(super) fn absorb(&mut self, other: Self) {
        self.values.absorb(other.values);
        self.counts.absorb(other.counts);
        self.holds.extend(other.holds);
    }
}
