//! Collects values in slots, and combines the slots of each step.
//!
//! For an instant selector, a slot is a step. For a range, the starts and ends of all its windows divide the time into slots. So each value is
//! added once, however many windows overlap.

use super::form::Function;
use crate::exec::Column;
use crate::grid::Windows;
use farview_model::counter::CounterValue;
use farview_model::rollup::windows::Growth;
use farview_model::rollup::{Column as Combine, WINDOW};
use farview_model::{FloatHistogram, Labels};
use hashbrown::HashMap;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

type Histogram = Arc<FloatHistogram>;

/// Returns the end of the last window of a roll-up that is not after `t`.
pub(super) fn last_window(t: i64) -> i64 {
    t.saturating_sub(t.rem_euclid(WINDOW))
}

/// Combines two values. Histograms are always added.
#[inline(always)]
fn combine<V: CounterValue>(how: Combine, a: &V, b: &V) -> V {
    match how {
        Combine::Min => if b.count() < a.count() || a.is_missing() { b } else { a }.clone(),
        Combine::Max => if b.count() > a.count() || a.is_missing() { b } else { a }.clone(),
        _ => a.plus(b),
    }
}

fn either<V: CounterValue>(how: Combine, a: Option<&V>, b: Option<&V>) -> Option<V> {
    a.zip(b).map(|(a, b)| combine(how, a, b)).or_else(|| a.or(b).cloned())
}

/// Adds floats in an order that can be vectorized.
fn sum(values: &[f64]) -> f64 {
    let (rows, rest) = values.as_chunks::<8>();
    let sums: [f64; 8] = rows.iter().fold([0.0; 8], |sums, row| std::array::from_fn(|at| sums[at] + row[at]));
    sums.iter().chain(rest).sum()
}

/// Appends a value for a slot, which is not before the last one.
#[inline(always)]
fn push<V: CounterValue>(out: &mut Vec<(usize, V)>, how: Combine, slot: usize, value: V) {
    match out.last_mut() {
        Some((last, known)) if *last == slot => *known = combine(how, known, &value),
        _ => out.push((slot, value)),
    }
}

/// The values that one series adds to slots.
#[derive(Default)]
pub(super) struct SlotValues {
    pub(super) floats: Vec<(usize, f64)>,
    pub(super) histograms: Vec<(usize, Histogram)>,
}

/// Appends the growth across gaps for each step whose range contains both ends of the gap.
pub(super) fn across_gaps<V: Clone>(
    windows: Windows,
    gaps: impl Iterator<Item = Growth<V>>,
    out: &mut Vec<(usize, V)>,
) {
    for Growth { from, to, amount } in gaps {
        let steps = windows.steps_over([&[to]]);
        let contains = |k: &usize| to <= windows.end(*k) && windows.end(*k).saturating_sub(windows.range) < from;
        out.extend(steps.filter(contains).map(|k| (k, amount.clone())));
    }
}

/// The slots of an aggregation.
pub(super) struct Slots {
    function: Function,
    /// For a range, slot `i` has the times `(borders[i], borders[i + 1]]`. For an instant selector, the window of each step ends here.
    borders: Vec<i64>,
    /// The slots of each step.
    steps: Vec<Range<usize>>,
}

impl Slots {
    /// Returns one slot for each step.
    pub(super) fn of_steps(windows: Windows) -> Self {
        Self::new(windows, Function::Selector)
    }

    pub(super) fn new(windows: Windows, function: Function) -> Self {
        let ends = || (0..windows.grid.count).map(|k| windows.end(k));
        if function == Function::Selector {
            return Self {
                function,
                borders: ends().map(last_window).collect(),
                steps: (0..windows.grid.count).map(|k| k..k + 1).collect(),
            };
        }
        let mut borders: Vec<i64> = ends().flat_map(|end| [end.saturating_sub(windows.range), end]).collect();
        borders.sort_unstable();
        borders.dedup();
        let at = |t: i64| borders.partition_point(|border| *border < t);
        Self { function, steps: ends().map(|end| at(end.saturating_sub(windows.range))..at(end)).collect(), borders }
    }

    /// Appends the values of windows, each with its end, in the order of time.
    pub(super) fn windows<V: CounterValue>(
        &self,
        values: impl Iterator<Item = (i64, V)>,
        how: Combine,
        out: &mut Vec<(usize, V)>,
    ) {
        if matches!(self.function, Function::Rate | Function::Increase) {
            return self.spread(values.map(|(to, amount)| Growth { from: to - WINDOW, to, amount }), out);
        }
        let mut next = 0;
        for (t, value) in values {
            next += self.borders[next..].iter().take_while(|border| **border < t).count();
            if self.function == Function::Selector {
                let count = self.borders[next..].iter().take_while(|border| **border == t).count();
                out.extend((next..next + count).map(|k| (k, value.clone())));
            } else if (1..self.borders.len()).contains(&next) {
                push(out, how, next - 1, value);
            }
        }
    }

    /// Like [`Slots::windows`], but faster if a slot has many windows.
    pub(super) fn float_windows(
        &self,
        mut times: &[i64],
        mut values: &[f64],
        how: Combine,
        out: &mut Vec<(usize, f64)>,
    ) {
        if !matches!(self.function, Function::Rate | Function::Increase) {
            return self.windows(times.iter().copied().zip(values.iter().copied()), how, out);
        }
        let mut borders = self.borders.iter().peekable();
        let until_border = || {
            let from = times.first()? - WINDOW;
            while borders.next_if(|border| **border <= from).is_some() {}
            let border = **borders.peek()?;
            let most = times.len().min((border.abs_diff(from) / WINDOW as u64) as usize);
            let count = times[..most].partition_point(|t| *t <= border).max(1);
            Some(Growth { from, to: times.split_off(..count)?[count - 1], amount: sum(values.split_off(..count)?) })
        };
        self.spread(std::iter::from_fn(until_border), out);
    }

    /// Divides growths among the slots that they overlap.
    pub(super) fn spread<V: CounterValue>(
        &self,
        mut growths: impl Iterator<Item = Growth<V>>,
        out: &mut Vec<(usize, V)>,
    ) {
        let mut next = growths.next();
        while let Some(Growth { from, to, amount }) = next {
            let slot = self.borders.partition_point(|border| *border <= from).saturating_sub(1);
            for (slot, [start, end]) in
                (slot..).zip(self.borders[slot..].array_windows()).take_while(|(_, [start, _])| *start < to)
            {
                match to.min(*end) - from.max(*start) {
                    length if length == to - from => push(out, Combine::Sum, slot, amount.clone()),
                    length if length > 0 => {
                        push(out, Combine::Sum, slot, amount.times(length as f64 / (to - from) as f64))
                    }
                    _ => {}
                }
            }
            next = growths.next();
            // Most growths are in the slot of the one before.
            if let Some((slot, mut sum)) = out.pop() {
                let start = self.borders[slot];
                let end = self.borders[slot + 1];
                while let Some(one) = next.as_ref().filter(|one| start <= one.from && one.to <= end) {
                    sum = sum.plus(&one.amount);
                    next = growths.next();
                }
                out.push((slot, sum));
            }
        }
    }

    /// Calls `each` with the steps that have a value. Each slot is combined twice, and nothing is subtracted, which would not be exact.
    fn slide<V: CounterValue>(&self, values: &[Option<V>], how: Combine, mut each: impl FnMut(usize, V)) {
        // `older[i]` combines the slots from `middle - 1 - i` to `middle`, and `newer` those from `middle` to `end`.
        let mut older = Vec::<Option<V>>::new();
        let mut newer = None;
        let mut middle = 0;
        let mut end = 0;
        for (k, step) in self.steps.iter().enumerate().filter(|(_, step)| !step.is_empty()) {
            if step.start >= middle {
                older.clear();
                for value in values[step.clone()].iter().rev() {
                    older.push(either(how, value.as_ref(), older.last().and_then(Option::as_ref)));
                }
                (newer, middle, end) = (None, step.end, step.end);
            }
            for value in &values[end..step.end] {
                newer = either(how, newer.as_ref(), value.as_ref());
            }
            end = step.end;
            either(how, older[middle - 1 - step.start].as_ref(), newer.as_ref())
                .into_iter()
                .for_each(|value| each(k, value));
        }
    }
}

/// The slots of all groups.
pub(super) struct Table {
    len: usize,
    how: Combine,
    floats: HashMap<Labels, Vec<Option<f64>>>,
    /// By labels, and by whether the histograms have custom buckets.
    histograms: HashMap<(Labels, bool), Vec<Option<Histogram>>>,
}

impl Table {
    pub(super) fn new(slots: &Slots, how: Combine) -> Self {
        Self { len: slots.borders.len(), how, floats: HashMap::new(), histograms: HashMap::new() }
    }

    /// Adds the values of a series to a group. Returns the additional memory, in bytes.
    pub(super) fn add(&mut self, group: &Labels, parts: &SlotValues) -> u64 {
        let len = self.len;
        let how = self.how;
        let mut bytes = 0;
        let groups = self.floats.len() + self.histograms.len();
        if !parts.floats.is_empty() {
            let slots = self.floats.entry(group.clone()).or_insert_with(|| vec![None; len]);
            parts.floats.iter().for_each(|(at, value)| slots[*at] = either(how, slots[*at].as_ref(), Some(value)));
        }
        for run in parts.histograms.chunk_by(|a, b| a.1.uses_custom_buckets() == b.1.uses_custom_buckets()) {
            let slots = self
                .histograms
                .entry((group.clone(), run[0].1.uses_custom_buckets()))
                .or_insert_with(|| vec![None; len]);
            for (at, value) in run {
                bytes += if slots[*at].is_none() { value.size_bytes() } else { 0 };
                slots[*at] = either(how, slots[*at].as_ref(), Some(value));
            }
        }
        (bytes
            + (self.floats.len() + self.histograms.len() - groups)
                * (len * size_of::<Option<f64>>() + group.size_bytes())) as u64
    }

    /// Returns a column for each group and kind of values.
    pub(super) fn into_columns(self, slots: &Slots) -> Vec<Column> {
        let floats = BTreeMap::from_iter(self.floats).into_iter().map(|(labels, values)| {
            let mut column = Column::new(labels, slots.steps.len());
            slots.slide(&values, self.how, |k, value| column.set(k, value));
            column
        });
        let histograms = BTreeMap::from_iter(self.histograms).into_iter().map(|((labels, _), values)| {
            let mut column = Column::new(labels, slots.steps.len());
            slots.slide(&values, self.how, |k, value| column.set_histogram(k, value));
            column
        });
        floats.chain(histograms).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grid::Grid;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_step_has_the_growth_and_the_maximum_of_its_range(
            values in prop::collection::vec(prop::option::of(0..100u8), 1..60),
            (start, step, range, count) in (0..10 * WINDOW, 1..20 * WINDOW, 2 * WINDOW..30 * WINDOW, 1..20usize),
        ) {
            let points = || (1..).zip(&values).filter_map(|(i, value)| Some((i * WINDOW, f64::from((*value)?))));
            let windows = Windows { grid: Grid { start, step, count, margins: [0; 2] }, at: None, offset: 0, range };
            // Histograms take the general way.
            let ways = [(Function::Increase, Combine::Sum, true), (Function::Increase, Combine::Sum, false), (Function::OverTime, Combine::Max, false)];
            for (function, how, is_general) in ways {
                let slots = Slots::new(windows, function);
                let mut parts = SlotValues::default();
                let (times, floats): (Vec<_>, Vec<_>) = points().unzip();
                match is_general {
                    true => slots.windows(points(), how, &mut parts.floats),
                    false => slots.float_windows(&times, &floats, how, &mut parts.floats),
                }
                let mut table = Table::new(&slots, how);
                table.add(&Labels::empty(), &parts);
                let columns = table.into_columns(&slots);
                for (k, end) in (0..count).map(|k| (k, windows.end(k))) {
                    let share = |t: i64| (t.min(end) - (t - WINDOW).max(end - range)) as f64 / WINDOW as f64;
                    let expected = match function {
                        Function::Increase => points().filter(|(t, _)| share(*t) > 0.0).map(|(t, value)| value * share(t)).reduce(|a, b| a + b),
                        _ => points().filter(|(t, _)| end - range < *t && *t <= end).map(|(_, value)| value).reduce(f64::max),
                    };
                    let found = columns.first().and_then(|column| column.float(k));
                    prop_assert_eq!(found.is_some(), expected.is_some());
                    prop_assert!((found.unwrap_or_default() - expected.unwrap_or_default()).abs() < 1e-9);
                }
            }
        }
    }
}
