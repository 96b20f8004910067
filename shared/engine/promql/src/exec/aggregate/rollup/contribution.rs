//! The values that a roll-up, or a series with detail labels, adds to the slots of its group.

use super::form::{Form, Function};
use super::slots::{self, SlotValues, Slots};
use crate::ast::AggregateOp;
use crate::error::Error;
use crate::exec::Column;
use crate::exec::scan::{self, Instant};
use crate::run::Run;
use crate::source::SourceSeries;
use farview_model::counter::CounterValue;
use farview_model::rollup::windows::{Growth, Growths, Points};
use farview_model::rollup::{self, ALIGNMENT, WINDOW, border_after, carried_at, gap_at, window_of};
use farview_model::{Labels, Samples, TimeRange, TimeSet};
use std::sync::Arc;

/// Maximum number of series that are compared with each other.
const MAX_ALIKE: usize = 32;
/// The share of a result that may be wrong at most.
pub(super) const TOLERANCE: f64 = 0.01;

/// The contribution of one series.
#[derive(Default)]
pub(super) struct Contribution {
    pub(super) values: SlotValues,
    /// The numbers of values, for `avg`.
    pub(super) counts: SlotValues,
    /// The growth across gaps, by step.
    pub(super) gaps: SlotValues,
    /// See [`rollup::Column::Start`].
    pub(super) starts: Vec<Growth<f64>>,
    /// The windows in which a roll-up has values.
    pub(super) windows: TimeSet,
    /// See [`Rolled::borders`].
    pub(super) borders: TimeSet,
    pub(super) samples: u64,
}

/// Decodes series on the workers, and returns a value for each. Series with the same samples are decoded once; most buckets of a
/// histogram are empty, or equal to the next one. `of` also gets the value of the first such series.
pub(super) fn each<T: Send + Sync>(
    run: &Run<'_>,
    (batch, range): (&[SourceSeries], TimeRange),
    spare: &mut Vec<Samples>,
    of: impl Fn(&Labels, &Samples, Option<&Arc<T>>) -> Arc<T> + Sync,
) -> Result<Vec<Arc<T>>, Error> {
    run.check()?;
    let bytes: usize = batch.iter().map(|series| series.samples.size_bytes()).sum();
    let mut values = vec![None; batch.len()];
    let mut all =
        Vec::from_iter(batch.iter().zip(&mut values).map(|(one, value)| (one.samples.likeness(), one, value)));
    all.sort_unstable_by_key(|(likeness, ..)| *likeness);
    let alike = all.chunk_by_mut(|a, b| a.0.is_some() && a.0 == b.0).flat_map(|alike| alike.chunks_mut(MAX_ALIKE));
    run.in_parallel(&mut Vec::from_iter(alike), bytes, spare, |samples, alike| {
        while let Some((_, first, value)) = alike.split_off_first_mut() {
            if value.is_some() {
                continue;
            }
            samples.clear();
            first.samples.read(range, samples)?;
            **value = Some(of(&first.labels, samples, None));
            for (_, twin, own) in alike.iter_mut() {
                if own.is_none() && twin.samples.is_same(&*first.samples) {
                    **own = Some(of(&twin.labels, samples, value.as_ref()));
                }
            }
        }
        Ok(())
    })?;
    Ok(values.into_iter().flatten().collect())
}

/// Adds the runs of consecutive windows to `out`. `times` are the ends of windows, in ascending order.
fn add_runs(mut times: &[i64], out: &mut TimeSet) {
    while let [first, .., last] | [first @ last] = *times {
        let count = match last - first == (times.len() as i64 - 1) * WINDOW {
            true => times.len(),
            false => 1 + times.array_windows().take_while(|[a, b]| b - a == WINDOW).count(),
        };
        out.add(TimeRange::new(first, times[count - 1]));
        times = &times[count..];
    }
}

/// Returns the contribution of a column of a roll-up, without the `ignored` windows.
pub(super) fn of_rollup(
    form: &Form<'_>,
    slots: &Slots,
    column: Option<rollup::Column>,
    ignored: &TimeSet,
    samples: &Samples,
) -> Contribution {
    let mut one = Contribution { samples: samples.len() as u64, ..Contribution::default() };
    if let Some(column @ (rollup::Column::Gap | rollup::Column::Start)) = column {
        let floats = gaps(&samples.timestamps, &samples.values, ignored);
        let histograms = gaps(&samples.histogram_timestamps, &samples.histograms, ignored);
        let ends = floats.iter().map(|gap| gap.to).chain(histograms.iter().map(|gap| gap.to));
        one.windows = ends.map(|end| TimeRange::new(end, end)).collect();
        if column == rollup::Column::Start {
            return Contribution { starts: floats, ..one };
        }
        slots::across_gaps(form.windows, floats.into_iter(), &mut one.gaps.floats);
        slots::across_gaps(form.windows, histograms.into_iter(), &mut one.gaps.histograms);
        slots.spread(carried(&samples.timestamps, &samples.values, ignored), &mut one.values.floats);
        slots.spread(carried(&samples.histogram_timestamps, &samples.histograms, ignored), &mut one.values.histograms);
        return one;
    }
    let is_divisor = form.op == AggregateOp::Avg && column == Some(rollup::Column::Count);
    let parts = if is_divisor { &mut one.counts } else { &mut one.values };
    add_runs(&samples.timestamps, &mut one.windows);
    add_runs(&samples.histogram_timestamps, &mut one.windows);
    one.windows = one.windows.without(ignored);
    for TimeRange { mint, maxt } in ignored.outside(TimeRange::ALL).iter() {
        let times = &samples.timestamps;
        let used = times.partition_point(|t| *t < mint)..times.partition_point(|t| *t <= maxt);
        slots.float_windows(&times[used.clone()], &samples.values[used], form.combine(), &mut parts.floats);
    }
    let histograms =
        samples.histogram_timestamps.iter().zip(&samples.histograms).filter(|(t, _)| !ignored.contains(**t));
    slots.windows(histograms.map(|(t, value)| (*t, Arc::clone(value))), form.combine(), &mut parts.histograms);
    one
}

/// Decodes the samples of a column for gaps, without those that end in the `ignored` windows.
fn gaps<V: Clone>(times: &[i64], values: &[V], ignored: &TimeSet) -> Vec<Growth<V>> {
    let gap = |(t, amount): (&i64, &V)| {
        let (from, to) = gap_at(*t);
        (!ignored.contains(to) && carried_at(*t).is_none()).then(|| Growth { from, to, amount: amount.clone() })
    };
    times.iter().zip(values).filter_map(gap).collect()
}

/// Decodes the [carried](Growths::carried) growth in a column for gaps, unless the window that stores it is `ignored`.
fn carried<V: Clone>(times: &[i64], values: &[V], ignored: &TimeSet) -> impl Iterator<Item = Growth<V>> {
    times.iter().zip(values).filter_map(|(t, amount)| {
        let to = carried_at(*t).filter(|to| !ignored.contains(border_after(*to)))?;
        Some(Growth { from: to.saturating_sub(WINDOW), to, amount: amount.clone() })
    })
}

/// The times at which the series of a group are in roll-ups.
#[derive(Clone, Copy)]
pub(super) struct Rolled<'a> {
    /// The windows that roll-ups have.
    pub(super) hidden: &'a TimeSet,
    /// The samples that sources may have left out.
    pub(super) skipped: &'a TimeSet,
}

impl Rolled<'_> {
    /// Returns the times around the ends of roll-ups at which a rate would have a false peak or dip.
    ///
    /// A window of a roll-up has the growth until its last scrape, so it lags behind the series. A range with only one end in roll-ups
    /// is too long or too short by that lag.
    fn borders<V>(self, form: &Form<'_>, growths: &Growths<V>) -> impl Iterator<Item = TimeRange> {
        let harmless = (form.windows.range as f64 * TOLERANCE) as i64;
        let is_possible = harmless < WINDOW && !self.hidden.is_empty() && !form.is_last_window;
        growths.windows.iter().take_while(move |_| is_possible).filter_map(move |growth| {
            let earlier = window_of(growth.from.saturating_add(1));
            let later = window_of(growth.to);
            let is_border = || match [earlier, later].map(|window| self.hidden.contains(window)) {
                [true, false] => true,
                // At other times, the series itself begins.
                [false, true] => later.rem_euclid(ALIGNMENT) == 0,
                _ => false,
            };
            (earlier.saturating_sub(growth.from) > harmless && is_border())
                .then(|| TimeRange::new(growth.from, earlier))
        })
    }

    /// Returns the growth that roll-ups do not have, by slot and across gaps by step. Appends the uncertain growth to `starts`.
    fn remaining<V: CounterValue>(
        self,
        form: &Form<'_>,
        slots: &Slots,
        Growths { windows, carried, expected, gaps, start }: Growths<V>,
        starts: &mut Vec<Growth<f64>>,
    ) -> [Vec<(usize, V)>; 2] {
        let hull = self.hidden.hull();
        let is_shown = |to: i64| !hull.contains(window_of(to)) || !self.hidden.contains(window_of(to));
        // Samples that were left out look like a gap.
        let (seeming, gaps): (Vec<_>, Vec<_>) = gaps.into_iter().filter(|gap| is_shown(gap.to)).partition(|gap| {
            let between = TimeRange::new(gap.from, gap.to);
            self.skipped.overlaps(between) && self.hidden.overlaps(between)
        });
        let seeming = seeming.iter().map(|gap| (gap.to, gap.amount.count()));
        let uncertain = start.filter(|start| is_shown(start.to)).map(|start| (start.to, start.amount));
        let uncertain = uncertain.into_iter().chain(seeming).filter(|_| form.may_lack_growth());
        starts.extend(uncertain.map(|(to, amount)| Growth { from: to, to, amount }));
        let [mut by_slot, mut by_step] = [Vec::new(), Vec::new()];
        slots.spread(windows.into_iter().chain(expected).filter(|growth| is_shown(growth.to)), &mut by_slot);
        slots.spread(carried.into_iter().filter(|growth| is_shown(border_after(growth.to))), &mut by_slot);
        slots::across_gaps(form.windows, gaps.into_iter(), &mut by_step);
        [by_slot, by_step]
    }
}

/// Returns the contribution of a series with detail labels, without the windows that roll-ups have.
pub(super) fn of_details(form: &Form<'_>, slots: &Slots, rolled: Rolled<'_>, samples: &Samples) -> Contribution {
    let range = form.details_range();
    let op = form.op;
    let mut one = Contribution { samples: samples.len() as u64, ..Contribution::default() };
    let hull = rolled.hidden.hull();
    let is_hidden = |t| hull.contains(t) && rolled.hidden.contains(t);
    match form.function {
        Function::Rate | Function::Increase => {
            let floats = Points::floats(samples).growths(range);
            let histograms = Points::histograms(samples).growths(range);
            // Only raw samples give a better result at a border.
            if samples.windows.is_empty() {
                one.borders = rolled.borders(form, &floats).chain(rolled.borders(form, &histograms)).collect();
            }
            [one.values.floats, one.gaps.floats] = rolled.remaining(form, slots, floats, &mut one.starts);
            [one.values.histograms, one.gaps.histograms] = rolled.remaining(form, slots, histograms, &mut one.starts);
        }
        // A sample that is also in a roll-up changes no minimum or maximum.
        Function::OverTime => {
            let floats = samples.timestamps.iter().zip(&samples.values).filter(|(_, value)| !value.is_nan());
            slots.windows(floats.map(|(t, value)| (*t, *value)), form.combine(), &mut one.values.floats);
        }
        Function::Selector => {
            let mut column = Column::new(Labels::empty(), form.windows.grid.count);
            scan::newest(samples, form.windows, Instant::Newest, &mut column);
            for k in column.present.iter().filter(|k| !is_hidden(slots::last_window(form.windows.end(*k)))) {
                match (op, column.histogram(k)) {
                    (AggregateOp::Count | AggregateOp::Group, _) => one.values.floats.push((k, 1.0)),
                    (AggregateOp::Sum | AggregateOp::Avg, Some(histogram)) => {
                        one.values.histograms.push((k, Arc::clone(histogram)))
                    }
                    (_, Some(_)) => {}
                    (_, None) => one.values.floats.push((k, column.values[k])),
                }
                one.counts.floats.extend((op == AggregateOp::Avg).then_some((k, 1.0)));
            }
        }
    }
    one
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_window_ends_a_run() {
        let mut runs = TimeSet::default();
        add_runs(&[1, 2, 3, 5, 7, 8, 10].map(|k| k * WINDOW), &mut runs);
        let found: Vec<_> = runs.iter().map(|run| (run.mint / WINDOW, run.maxt / WINDOW)).collect();
        assert_eq!(found, [(1, 3), (5, 5), (7, 8), (10, 10)]);
    }
}
