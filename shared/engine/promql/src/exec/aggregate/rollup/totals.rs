//! Adds up the contributions of series by group.

use super::contribution::Contribution;
use super::form::{Form, Function};
use super::slots::{self, SlotValues, Slots, Table};
use crate::distribute::Grouping;
use crate::error::Error;
use crate::exec::scan;
use crate::plan;
use crate::run::{Hold, Run};
use crate::tally::Scope;
use farview_model::rollup::windows::Growth;
use farview_model::rollup::{WINDOW, window_of};
use farview_model::{Labels, TimeSet};
use std::sync::atomic::Ordering;

/// The contributions of some series, by group.
pub(super) struct Totals {
    pub(super) values: Table,
    /// The numbers of values, for `avg`.
    pub(super) counts: Table,
    /// The growth across gaps, by step.
    pub(super) gaps: Table,
    /// The greatest growth that may be missing, by step.
    pub(super) uncertain: Table,
    /// The memory of the tables.
    pub(super) hold: Hold,
    grouping: Grouping,
    scope: Scope,
}

impl Totals {
    pub(super) fn new(run: &Run<'_>, form: &Form<'_>, slots: &Slots, scope: Scope) -> Result<Self, Error> {
        let steps = Slots::of_steps(form.windows);
        Ok(Self {
            values: Table::new(slots, form.combine()),
            counts: Table::new(slots, form.combine()),
            gaps: Table::new(&steps, form.combine()),
            uncertain: Table::new(&steps, form.combine()),
            hold: run.hold(0, 0)?,
            grouping: Grouping::of(form.aggregate),
            scope,
        })
    }

    /// Adds the contribution of a series, except for its starts.
    pub(super) fn add(
        &mut self,
        run: &Run<'_>,
        form: &Form<'_>,
        labels: &Labels,
        one: &Contribution,
    ) -> Result<(), Error> {
        run.counters.series.fetch_add(1, Ordering::Relaxed);
        run.counters.samples_read.fetch_add(one.samples, Ordering::Relaxed);
        run.tally.add(self.scope, one.samples, |_| {});
        if form.is_growth() && !one.values.floats.is_empty() {
            scan::check_counter_name(run, form.span, labels);
        }
        let group = self.group(form, labels);
        let bytes = self.values.add(&group, &one.values)
            + self.counts.add(&group, &one.counts)
            + self.gaps.add(&group, &one.gaps);
        if bytes == 0 { Ok(()) } else { self.hold.grow(run, bytes, 0) }
    }

    /// Adds the first values of counters that may have had a gap. `present` has the windows with series of the same roll-up. The gap can
    /// have begun only in one of these.
    pub(super) fn add_starts(
        &mut self,
        run: &Run<'_>,
        form: &Form<'_>,
        labels: &Labels,
        starts: &[Growth<f64>],
        present: &TimeSet,
    ) -> Result<(), Error> {
        let gap = |start: &Growth<f64>| {
            let latest = window_of(start.from).min(window_of(start.to) - WINDOW);
            let before = present.iter().take_while(|windows| windows.mint <= latest).last()?;
            Some(Growth { from: before.maxt.min(latest), ..*start })
        };
        let mut parts = SlotValues::default();
        slots::across_gaps(form.windows, starts.iter().filter_map(gap), &mut parts.floats);
        let bytes = self.uncertain.add(&self.group(form, labels), &parts);
        self.hold.grow(run, bytes, 0)
    }

    fn group(&self, form: &Form<'_>, labels: &Labels) -> Labels {
        let keeps_metadata = form.function == Function::Selector && form.factor.is_none();
        labels.only(|name| self.grouping.keeps(name) && (keeps_metadata || !plan::is_metadata(name)))
    }
}
