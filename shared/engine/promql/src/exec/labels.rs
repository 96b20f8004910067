//! Operators that depend only on labels or on the presence of samples.

use super::names::Names;
use super::{Bits, Collected, Column, Grid, Op, Operator, Point, Visitor, build, collect, join_equal, same_labels};
use crate::ast::*;
use crate::error::Error;
use crate::plan::Enclosing;
use crate::run::{Hold, Run};
use farview_model::{Labels, LabelsBuilder, METRIC_NAME, MatchOp};
use hashbrown::HashMap;
use std::cmp::Ordering;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering as AtomicOrdering};

/// Maximum size of a label value that a function builds. Nested calls would otherwise multiply it without an end.
const MAX_VALUE_BYTES: usize = 1 << 20;

/// Forwards series and returns an error for duplicate label sets. After range functions any duplicate is an error,
/// otherwise only one with samples at the same step.
pub(crate) struct Unique<'a> {
    op: Op<'a>,
    seen: Seen,
}

/// The series that an operator has returned.
#[derive(Default)]
struct Seen {
    steps: HashMap<Labels, Bits>,
    hold: Option<Hold>,
    /// Whether duplicates are an error even if they have no step in common.
    any_duplicate: bool,
    /// Set if all series had the same metric name. They then differ without it too, unless metadata labels were removed
    /// from some of them, which sets the flag. Such series come first, because `__type__` sorts before nearly all other
    /// label names.
    one_name: Option<Arc<AtomicBool>>,
}

impl<'a> Unique<'a> {
    pub(crate) fn new(op: Op<'a>) -> Self {
        Self { op, seen: Seen::default() }
    }

    /// Creates the operator for the output of a range function. `one_name` is given if all series had the same metric
    /// name. The flag is set when metadata labels are removed from one of them.
    pub(crate) fn after_range_function(op: Op<'a>, one_name: Option<Arc<AtomicBool>>) -> Self {
        Self { op, seen: Seen { any_duplicate: true, one_name, ..Seen::default() } }
    }
}

impl Operator for Unique<'_> {
    fn next(&mut self, run: &Run<'_>) -> Result<Option<Vec<Column>>, Error> {
        let Some(batch) = self.op.next(run)? else { return Ok(None) };
        batch.iter().try_for_each(|column| self.seen.add(run, column))?;
        Ok(Some(batch))
    }

    fn visit(&mut self, run: &Run<'_>, each: Visitor<'_>) -> Result<bool, Error> {
        self.op.visit(run, &mut |column| self.seen.add(run, column).and_then(|()| each(column)))
    }
}

impl Seen {
    fn add(&mut self, run: &Run<'_>, column: &Column) -> Result<(), Error> {
        if run.options().delayed_name_removal
            || self.one_name.as_ref().is_some_and(|lost| !lost.load(AtomicOrdering::Relaxed))
        {
            return Ok(());
        }
        let bytes = (column.labels.size_bytes() + column.len() / 8 + 64) as u64;
        match &mut self.hold {
            Some(hold) => hold.grow(run, bytes, 0)?,
            none => *none = Some(run.hold(bytes, 0)?),
        }
        match self.steps.get_mut(&column.labels) {
            None => {
                self.steps.insert(column.labels.clone(), column.present.clone());
            }
            Some(present) if self.any_duplicate || present.overlaps(&column.present) => return Err(same_labels()),
            Some(present) => present.add(&column.present),
        }
        Ok(())
    }
}

/// Collects all series of its input, then returns them modified.
struct Barrier<'a, F> {
    op: Option<Op<'a>>,
    finish: F,
}

impl<F: FnMut(&Run<'_>, Vec<Column>) -> Result<Vec<Column>, Error>> Operator for Barrier<'_, F> {
    fn next(&mut self, run: &Run<'_>) -> Result<Option<Vec<Column>>, Error> {
        let Some(mut op) = self.op.take() else { return Ok(None) };
        let Collected { columns, hold: _hold } = collect(&mut op, run)?;
        (self.finish)(run, columns).map(Some)
    }
}

pub(crate) fn barrier<'a>(
    op: Op<'a>,
    finish: impl FnMut(&Run<'_>, Vec<Column>) -> Result<Vec<Column>, Error> + 'a,
) -> Op<'a> {
    Box::new(Barrier { op: Some(op), finish })
}

/// Joins series with equal labels.
pub(super) fn joined(op: Op<'_>) -> Op<'_> {
    barrier(op, |_, columns| join_equal(columns))
}

/// Builds `-expr`. Series that become equal without their metric names are joined. This cannot happen with `nameless`
/// series.
pub(super) fn negate(op: Op<'_>, nameless: bool) -> Op<'_> {
    let negated = Box::new(Negate { op });
    if nameless { negated } else { joined(negated) }
}

struct Negate<'a> {
    op: Op<'a>,
}

impl Operator for Negate<'_> {
    fn next(&mut self, run: &Run<'_>) -> Result<Option<Vec<Column>>, Error> {
        let Some(mut batch) = self.op.next(run)? else { return Ok(None) };
        let names = Names::of(run, false);
        for column in &mut batch {
            column.values.iter_mut().for_each(|value| *value = -*value);
            for histogram in column.histograms.iter_mut().flatten().flatten() {
                Arc::make_mut(histogram).multiply_by(-1.0);
            }
            names.apply(column);
        }
        Ok(Some(batch))
    }
}

/// Builds `absent` or `absent_over_time`: returns 1 at steps at which no series has a sample, with the labels that the
/// selector determines.
pub(super) fn absent<'a>(op: Op<'a>, selector: &'a Expr, grid: Grid, names: Names) -> Op<'a> {
    let matchers = match &selector.node {
        Node::Vector(vector) => Some(&vector.matchers),
        Node::Matrix(matrix) => Some(&matrix.selector.matchers),
        _ => None,
    };
    let mut labels = LabelsBuilder::default();
    let mut fixed: Vec<&str> = Vec::new();
    for matcher in matchers.into_iter().flat_map(|matchers| matchers.iter()).filter(|m| m.name() != METRIC_NAME) {
        // The first equality matcher sets a label. Any further matcher for the same label removes it.
        if matcher.op() == MatchOp::Equal && !fixed.contains(&matcher.name()) {
            fixed.push(matcher.name());
            labels.set(matcher.name(), matcher.value());
        } else {
            labels.delete(matcher.name());
        }
    }
    let labels = labels.build();
    Box::new(Absent { op: Some(op), labels, count: grid.count, names })
}

struct Absent<'a> {
    op: Option<Op<'a>>,
    labels: Labels,
    count: usize,
    names: Names,
}

impl Operator for Absent<'_> {
    fn next(&mut self, run: &Run<'_>) -> Result<Option<Vec<Column>>, Error> {
        let Some(mut op) = self.op.take() else { return Ok(None) };
        let mut present = Bits::none(self.count);
        while let Some(batch) = op.next(run)? {
            batch.iter().for_each(|column| present.add(&column.present));
        }
        let mut column = Column::new(self.labels.clone(), self.count);
        (0..self.count).filter(|k| !present.get(*k)).for_each(|k| column.set(k, 1.0));
        self.names.apply(&mut column);
        Ok(Some(vec![column]))
    }
}

fn bytes(call: &Call, i: usize) -> Result<&[u8], Error> {
    match call.args.get(i).map(|arg| &arg.unwrapped().node) {
        Some(Node::String(text)) => Ok(&text.value),
        _ => Err(Error::Invalid(format!("argument {} of {} is not a string", i + 1, call.func.name))),
    }
}

fn string(call: &Call, i: usize) -> Result<&str, Error> {
    std::str::from_utf8(bytes(call, i)?)
        .map_err(|_| Error::Execution(format!("argument {} of {} is not UTF-8", i + 1, call.func.name)))
}

/// Returns an argument that names a label, which must be non-empty and valid UTF-8. `role` is used in the error
/// message.
fn label_name<'a>(call: &'a Call, i: usize, role: &str) -> Result<&'a str, Error> {
    let name = bytes(call, i)?;
    std::str::from_utf8(name).ok().filter(|name| !name.is_empty()).ok_or_else(|| {
        let name = String::from_utf8_lossy(name);
        Error::Execution(format!("invalid {role} label name in {}(): {name}", call.func.name))
    })
}

/// Returns an argument that names a label to look up. A name that is not valid UTF-8 becomes an empty one, which no
/// series has.
fn any_name(call: &Call, i: usize) -> Result<&str, Error> {
    Ok(std::str::from_utf8(bytes(call, i)?).unwrap_or_default())
}

/// Reserves the memory for a label value with this many bytes, before it is built.
type Reserve<'r> = &'r mut dyn FnMut(usize) -> Result<(), Error>;

/// Sets the label `dst` of every series for which `value_of` has a result, and joins series that become equal.
fn relabelled<'a>(
    op: Op<'a>,
    dst: &'a str,
    value_of: impl Fn(&Labels, Reserve<'_>) -> Result<Option<String>, Error> + 'a,
) -> Op<'a> {
    barrier(op, move |run, mut columns| {
        let mut hold = run.hold(0, 0)?;
        let mut reserve = |bytes: usize| match bytes > MAX_VALUE_BYTES {
            true => Err(Error::Execution(format!(
                "the new value of the label {dst:.100} has {bytes} bytes, more than the limit of {MAX_VALUE_BYTES}"
            ))),
            false => hold.grow(run, (dst.len() + bytes) as u64, 0),
        };
        for column in &mut columns {
            if let Some(value) = value_of(&column.labels, &mut reserve)? {
                column.labels = LabelsBuilder::new(&column.labels).set(dst, &value).build();
                column.drop_name &= dst != METRIC_NAME;
            }
        }
        join_equal(columns)
    })
}

/// Builds `label_replace(v, dst, replacement, src, regex)`.
pub(super) fn replace<'a>(run: &Run<'_>, call: &'a Call, grid: Grid, enclosing: &Enclosing) -> Result<Op<'a>, Error> {
    let replacement = string(call, 2)?;
    let src = any_name(call, 3)?;
    let pattern = string(call, 4)?;
    let regex = farview_model::pattern::compile(pattern)
        .map_err(|_| Error::Execution(format!("invalid regular expression in label_replace(): {pattern}")))?;
    let dst = label_name(call, 1, "destination")?;
    let template = farview_model::pattern::Template::parse(replacement, &regex);
    let op = build(run, &call.args[0], grid, enclosing)?;
    Ok(relabelled(op, dst, move |labels, reserve| {
        let Some(found) = regex.captures(labels.get(src).unwrap_or("")) else { return Ok(None) };
        reserve(template.expanded_len(&found))?;
        Ok(Some(template.expand(&found)))
    }))
}

/// Builds `label_join(v, dst, separator, src…)`.
pub(super) fn join<'a>(run: &Run<'_>, call: &'a Call, grid: Grid, enclosing: &Enclosing) -> Result<Op<'a>, Error> {
    let dst = label_name(call, 1, "destination")?;
    let separator = string(call, 2)?;
    let sources = (3..call.args.len()).map(|i| label_name(call, i, "source"));
    let sources: Vec<&str> = sources.collect::<Result<_, _>>()?;
    let op = build(run, &call.args[0], grid, enclosing)?;
    Ok(relabelled(op, dst, move |labels, reserve| {
        let values: Vec<&str> = sources.iter().map(|source| labels.get(source).unwrap_or("")).collect();
        let separators = separator.len() * values.len().saturating_sub(1);
        reserve(values.iter().map(|value| value.len()).sum::<usize>() + separators)?;
        Ok(Some(values.join(separator)))
    }))
}

/// Builds `sort` or `sort_desc`: sorts by value with NaN last and drops histograms. Range queries are not sorted by
/// value.
pub(super) fn sort(op: Op<'_>, descending: bool) -> Op<'_> {
    barrier(op, move |run, mut columns| {
        columns.iter_mut().for_each(|column| {
            column.drop_histograms();
        });
        columns.retain(|column| !column.present.is_empty());
        if !run.instant || columns.iter().any(|column| column.len() != 1) {
            return Ok(columns);
        }
        columns.sort_by(|a, b| {
            let x = a.values[0];
            let y = b.values[0];
            let by_value = x.partial_cmp(&y).map_or(Ordering::Equal, |o| if descending { o.reverse() } else { o });
            x.is_nan().cmp(&y.is_nan()).then(by_value)
        });
        Ok(columns)
    })
}

/// Builds `sort_by_label(v, label…)`: sorts by the label values in natural order, then by the complete label sets.
pub(super) fn sort_by_label<'a>(run: &Run<'_>, call: &'a Call, grid: Grid) -> Result<Op<'a>, Error> {
    let descending = call.func.name == "sort_by_label_desc";
    let labels: Vec<&str> = (1..call.args.len()).map(|i| any_name(call, i)).collect::<Result<_, _>>()?;
    let op = build(run, &call.args[0], grid, &Enclosing::named(call.func.name))?;
    Ok(barrier(op, move |_, mut columns| {
        columns.sort_by(|a, b| {
            let by_label = labels
                .iter()
                .map(|label| natural(a.labels.get(label).unwrap_or(""), b.labels.get(label).unwrap_or("")));
            let order = by_label.fold(Ordering::Equal, Ordering::then).then_with(|| a.labels.cmp(&b.labels));
            if descending { order.reverse() } else { order }
        });
        Ok(columns)
    }))
}

/// Compares strings in natural order, in which numbers are compared by value.
fn natural(a: &str, b: &str) -> Ordering {
    let mut a = a;
    let mut b = b;
    loop {
        let x = chunk(&mut a);
        let y = chunk(&mut b);
        if x.is_empty() || y.is_empty() {
            return x.len().cmp(&y.len());
        }
        let numbers = x.as_bytes()[0].is_ascii_digit() && y.as_bytes()[0].is_ascii_digit();
        let order = if numbers {
            let p = x.trim_start_matches('0');
            let q = y.trim_start_matches('0');
            p.len().cmp(&q.len()).then_with(|| p.cmp(q)).then_with(|| x.len().cmp(&y.len()))
        } else {
            x.cmp(y)
        };
        if order.is_ne() {
            return order;
        }
    }
}

/// Removes and returns the longest prefix that consists only of digits, or only of other characters.
fn chunk<'a>(text: &mut &'a str) -> &'a str {
    let digits = text.starts_with(|c: char| c.is_ascii_digit());
    let end = text.find(|c: char| c.is_ascii_digit() != digits).unwrap_or(text.len());
    let (head, tail) = text.split_at(end);
    *text = tail;
    head
}

/// Copies the sample at step `k` to another column.
pub(crate) fn copy(from: &Column, k: usize, to: &mut Column) {
    if let Some(point) = from.point(k) {
        match point {
            Point::Float(value) => to.set(k, value),
            Point::Histogram(histogram) => to.set_histogram(k, histogram),
        }
    }
}
