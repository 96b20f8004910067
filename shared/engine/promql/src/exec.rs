//! Query execution: converts an expression to a tree of operators, which return batches of whole series on request.
//!
//! Building the tree opens the stream of every selector, so that all of them are fetched concurrently. Nothing is read
//! before the first batch is requested, not even the parameters of functions. Operators that need only one series at a
//! time forward batches ([`scan`], [`subquery`], [`instant_fn`], and operations between vectors and scalars in
//! [`binary`]). Operators that need several series of a step keep only what is necessary (joins, [`histogram_fn`] and
//! some aggregations in [`aggregate`]). Each series is decoded once, on a worker thread, and evaluated over the whole
//! grid. Aggregations process series in label order, so that the result does not depend on the number of workers.

use crate::annotations::Note;
use crate::answer::{Series, Value};
use crate::ast::*;
use crate::error::Error;
pub(crate) use crate::grid::Grid;
use crate::plan::{self, Enclosing};
use crate::run::{Hold, Run};
use aggregate::distributed::{self, Operation};
pub(crate) use column::{Bits, Column, Point};
use farview_model::{Labels, Samples};
use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use names::Names;
use packed::Packed;
use range_fn::{RangeFn, Task};
use scan::{Instant, RangeWork};
use std::sync::atomic::Ordering;

mod accuracy;
mod aggregate;
mod binary;
mod column;
mod histogram_fn;
mod info;
mod instant_fn;
mod labels;
mod measured;
mod names;
mod packed;
mod range_fn;
mod scalar;
mod scan;
mod subquery;

/// An operator, which returns series in batches on request.
pub(crate) trait Operator {
    /// Returns the next batch, which may be empty; `None` at the end.
    fn next(&mut self, run: &Run<'_>) -> Result<Option<Vec<Column>>, Error>;

    /// Like [`Operator::next`], but only lends each column, so that equal values need no copy. Returns false at the end.
    fn visit(&mut self, run: &Run<'_>, each: Visitor<'_>) -> Result<bool, Error> {
        let Some(batch) = self.next(run)? else { return Ok(false) };
        batch.iter().try_for_each(each).map(|()| true)
    }
}

pub(crate) type Visitor<'v> = &'v mut dyn FnMut(&Column) -> Result<(), Error>;

pub(crate) type Op<'a> = Box<dyn Operator + 'a>;

/// All columns of an operator, with the reservation for their memory.
pub(crate) struct Collected {
    pub(crate) columns: Vec<Column>,
    pub(crate) hold: Hold,
}

/// Reads all batches of an operator.
pub(crate) fn collect(op: &mut Op<'_>, run: &Run<'_>) -> Result<Collected, Error> {
    let mut columns = Vec::new();
    let mut hold = run.hold(0, 0)?;
    while let Some(batch) = op.next(run)? {
        run.check()?;
        let size = |(bytes, samples), column: &Column| (bytes + column.size_bytes(), samples + column.sample_count());
        let (bytes, samples) = batch.iter().fold((0, 0), size);
        hold.grow(run, bytes, samples)?;
        columns.extend(batch);
    }
    Ok(Collected { columns, hold })
}

/// Like [`collect`], for columns that are needed one at a time.
fn collect_packed(op: &mut Op<'_>, run: &Run<'_>) -> Result<(Vec<Packed>, Hold), Error> {
    let mut columns = Vec::new();
    let mut hold = run.hold(0, 0)?;
    while let Some(batch) = op.next(run)? {
        run.check()?;
        for column in batch.into_iter().filter(|column| !column.present.is_empty()) {
            columns.push(Packed::new(column, run, &mut hold)?);
        }
    }
    Ok((columns, hold))
}

/// An operator that returns existing columns.
pub(crate) struct Ready(pub(crate) Option<Vec<Column>>);

impl Operator for Ready {
    fn next(&mut self, _: &Run<'_>) -> Result<Option<Vec<Column>>, Error> {
        Ok(self.0.take())
    }
}

/// Evaluates an expression over a grid.
pub(crate) fn evaluate(run: &Run<'_>, expr: &Expr, grid: Grid) -> Result<Value, Error> {
    aggregate::rollup::sides::align(run, expr, grid)?;
    match expr.value_type() {
        ValueType::String => {
            let Node::String(text) = &expr.unwrapped().node else {
                return Err(Error::Invalid("expected a string literal".to_owned()));
            };
            Ok(Value::String(grid.start, text.value.clone()))
        }
        ValueType::Scalar => {
            let scalar = scalar::build(run, expr, grid)?;
            run.clock.ended(|timings| &mut timings.preparation);
            let values = scalar.eval(run)?;
            run.clock.ended(|timings| &mut timings.evaluation);
            if run.instant {
                return Ok(Value::Scalar(grid.start, values[0]));
            }
            let timestamps = (0..grid.count).map(|k| grid.at(k)).collect();
            Ok(Value::Matrix(vec![Series { timestamps, values, ..Series::default() }]))
        }
        ValueType::Matrix => {
            let value = raw(run, expr, grid);
            run.clock.ended(|timings| &mut timings.evaluation);
            value
        }
        ValueType::Vector | ValueType::None => {
            let mut op = build(run, expr, grid, &Enclosing::default())?;
            run.clock.ended(|timings| &mut timings.preparation);
            let (columns, _hold) = collect_packed(&mut op, run)?;
            run.clock.ended(|timings| &mut timings.evaluation);
            let is_final = !columns.iter().any(Packed::drops_name)
                && (columns.is_sorted_by(|a, b| a.labels() < b.labels())
                    || hashbrown::HashSet::<&Labels>::from_iter(columns.iter().map(Packed::labels)).len()
                        == columns.len());
            let _unpacked = run.hold(if is_final { 0 } else { columns.iter().map(Packed::saved_bytes).sum() }, 0)?;
            let columns = columns.into_iter().map(Packed::into_column);
            let mut series = match is_final {
                true => Vec::from_iter(columns.map(|column| to_series(column, grid))),
                false => finish_names(columns.collect())?.into_iter().map(|column| to_series(column, grid)).collect(),
            };
            if run.instant {
                return Ok(Value::Vector(series));
            }
            series.sort_by(|a, b| a.labels.cmp(&b.labels));
            Ok(Value::Matrix(series))
        }
    }
}

/// Evaluates a vector that is a part of another query. The series keep their order, because operators above may depend on it.
pub(crate) fn evaluate_fragment(run: &Run<'_>, expr: &Expr, grid: Grid) -> Result<Value, Error> {
    let (columns, _hold) = collect_packed(&mut build(run, expr, grid, &Enclosing::default())?, run)?;
    Ok(Value::Matrix(columns.into_iter().map(|column| to_series(column.into_column(), grid)).collect()))
}

/// Builds the operators of an expression without evaluating them.
pub(crate) fn build_only(run: &Run<'_>, expr: &Expr, grid: Grid) -> Result<(), Error> {
    aggregate::rollup::sides::align(run, expr, grid)?;
    match (expr.value_type(), &expr.unwrapped().node) {
        (ValueType::Scalar, _) => {
            let entered = run.profile.enter(|| measured::name(expr));
            scalar::build(run, expr, grid)?;
            run.profile.leave(entered, Box::new(Ready(None)));
        }
        (ValueType::Matrix, Node::Subquery(subquery)) => {
            let entered = run.profile.enter(|| measured::name(expr));
            let (_, inner) = plan::subquery_grid(run, subquery, grid)?;
            build(run, &subquery.expr, inner, &Enclosing::default())?;
            run.profile.leave(entered, Box::new(Ready(None)));
        }
        (ValueType::Vector, _) => {
            build(run, expr, grid, &Enclosing::default())?;
        }
        _ => {
            let entered = run.profile.enter(|| measured::name(expr));
            run.profile.leave(entered, Box::new(Ready(None)));
        }
    }
    Ok(())
}

/// Adds a line to the explanation of the query.
fn explain(run: &Run<'_>, text: impl FnOnce() -> String) {
    let entered = run.profile.enter(text);
    run.profile.leave(entered, Box::new(Ready(None)));
}

/// Returns the samples of a range vector, which has a single window.
fn raw(run: &Run<'_>, expr: &Expr, grid: Grid) -> Result<Value, Error> {
    let mut series = Vec::new();
    let mut hold = run.hold(0, 0)?;
    match &expr.unwrapped().node {
        Node::Matrix(matrix) => {
            let windows = plan::matrix_windows(run, matrix, grid)?;
            let extension = matrix.selector.extension;
            let range = scan::extended_bounds(run, extension, windows);
            let resolutions = run.choices.resolutions(matrix.selector_span);
            let select =
                plan::select(&matrix.selector.matchers, resolutions, range, windows.range, grid, &Enclosing::default());
            let mut stream = run.source.select(&select)?;
            while let Some(batch) = stream.next()? {
                run.check()?;
                run.counters.series.fetch_add(batch.len() as u64, Ordering::Relaxed);
                for source in batch {
                    let mut samples = Samples::default();
                    source.samples.read(range, &mut samples)?;
                    range_fn::drop_stale(&mut samples);
                    scan::count_read(run, run.tally.scope(), windows, (&samples, 1), None);
                    range_fn::samples_per_step(windows, &samples, &mut |_, seen| {
                        run.tally.add(run.tally.scope(), seen, |each| each(0, seen));
                    });
                    if extension != Extension::None {
                        if !samples.histograms.is_empty() {
                            let text = "anchored and smoothed range vectors cannot be shown with histograms";
                            return Err(Error::Execution(text.to_owned()));
                        }
                        let lookback = run.lookback;
                        let (times, values) = range_fn::extended_points(windows, extension, lookback, &samples);
                        samples = Samples { timestamps: times, values, ..Samples::default() };
                    }
                    hold.grow(run, (samples.len() * 16) as u64, samples.len() as u64)?;
                    series.push(Series {
                        labels: source.labels,
                        timestamps: samples.timestamps,
                        values: samples.values,
                        histograms: samples.histogram_timestamps.into_iter().zip(samples.histograms).collect(),
                    });
                }
            }
        }
        Node::Subquery(subquery) => {
            let (_, inner) = plan::subquery_grid(run, subquery, grid)?;
            let mut op = run.tally.subquery(|| build(run, &subquery.expr, inner, &Enclosing::default()))?;
            let Collected { columns, hold: _hold } = collect(&mut op, run)?;
            series.extend(finish_names(columns)?.into_iter().map(|column| to_series(column, inner)));
        }
        _ => return Err(Error::Invalid("expected a range vector".to_owned())),
    }
    series.retain(|series| !series.timestamps.is_empty() || !series.histograms.is_empty());
    series.sort_by(|a, b| a.labels.cmp(&b.labels));
    Ok(Value::Matrix(series))
}

fn to_series(column: Column, grid: Grid) -> Series {
    let mut series = Series { labels: column.labels.clone(), ..Series::default() };
    if column.histograms.is_none() && column.present.is_full(column.len()) {
        series.timestamps = (0..grid.count).map(|k| grid.at(k)).collect();
        series.values = column.values;
        return series;
    }
    let samples = column.present.count();
    series.timestamps.reserve(samples);
    series.values.reserve(samples);
    for k in column.present.iter() {
        match column.histogram(k) {
            Some(histogram) => series.histograms.push((grid.at(k), histogram.clone())),
            None => {
                series.timestamps.push(grid.at(k));
                series.values.push(column.values[k]);
            }
        }
    }
    series
}

pub(crate) fn same_labels() -> Error {
    Error::Execution("vector cannot contain metrics with the same labelset".to_owned())
}

/// Removes the metric names whose removal was delayed. Series that become equal are joined if they have no step in
/// common.
fn finish_names(columns: Vec<Column>) -> Result<Vec<Column>, Error> {
    let columns = columns.into_iter().map(|mut column| {
        if column.drop_name {
            column.labels = without_name(&column.labels);
            column.drop_name = false;
        }
        column
    });
    join_equal(columns.collect())
}

/// Joins series with equal labels. Two samples at the same step are an error. Series whose metric name will be removed
/// later are not joined with series that keep theirs.
pub(crate) fn join_equal(columns: Vec<Column>) -> Result<Vec<Column>, Error> {
    if columns.is_sorted_by(|a, b| a.labels < b.labels) {
        return Ok(columns);
    }
    let mut index = HashMap::with_capacity(columns.len());
    let mut joined: Vec<Column> = Vec::with_capacity(columns.len());
    for column in columns {
        match index.entry((column.labels.clone(), column.drop_name)) {
            Entry::Vacant(entry) => {
                entry.insert(joined.len());
                joined.push(column);
            }
            Entry::Occupied(entry) => {
                let first: &mut Column = &mut joined[*entry.get()];
                if first.present.overlaps(&column.present) {
                    return Err(same_labels());
                }
                first.absorb(&column);
            }
        }
    }
    Ok(joined)
}

pub(crate) fn without_name(labels: &Labels) -> Labels {
    labels.without(plan::is_metadata)
}

/// Repeats the value of the first step at all steps.
struct Broadcast<'a> {
    op: Op<'a>,
    count: usize,
}

impl Operator for Broadcast<'_> {
    fn next(&mut self, run: &Run<'_>) -> Result<Option<Vec<Column>>, Error> {
        let Some(batch) = self.op.next(run)? else { return Ok(None) };
        let repeat = |column: Column| {
            let mut wide = Column::new(column.labels.clone(), self.count);
            wide.drop_name = column.drop_name;
            match column.point(0) {
                None => {}
                Some(Point::Float(value)) => {
                    wide.values.fill(value);
                    wide.present = Bits::all(self.count);
                }
                Some(histogram) => (0..self.count).for_each(|k| wide.put(k, histogram.clone())),
            }
            wide
        };
        Ok(Some(batch.into_iter().map(repeat).collect()))
    }
}

/// Builds the operator for an expression that returns an instant vector.
pub(crate) fn build<'a>(run: &Run<'_>, expr: &'a Expr, grid: Grid, enclosing: &Enclosing) -> Result<Op<'a>, Error> {
    if let Node::Paren(inner) = &expr.node {
        return build(run, inner, grid, enclosing);
    }
    if grid.count > 1 && plan::is_invariant(expr) {
        let entered = run.profile.enter(|| "stepInvariant".to_owned());
        let op = run.tally.invariant(grid.count, || build(run, expr, Grid { count: 1, ..grid }, enclosing))?;
        return Ok(run.profile.leave(entered, Box::new(Broadcast { op, count: grid.count })));
    }
    let entered = run.profile.enter(|| measured::name(expr));
    let op = build_node(run, expr, grid, enclosing)?;
    Ok(run.profile.leave(entered, op))
}

fn build_node<'a>(run: &Run<'_>, expr: &'a Expr, grid: Grid, enclosing: &Enclosing) -> Result<Op<'a>, Error> {
    match &expr.node {
        Node::Paren(inner) => build(run, inner, grid, enclosing),
        Node::Vector(selector) => scan::instant(run, selector, expr.span, grid, enclosing, Instant::Newest),
        Node::Unary(unary) => {
            if unary.op == UnaryOp::Plus {
                return build(run, &unary.expr, grid, enclosing);
            }
            // The maximum of negated values is not the negated maximum of a downsampled window.
            let op = build(run, &unary.expr, grid, &Enclosing::default())?;
            Ok(labels::negate(op, plan::is_nameless(&unary.expr)))
        }
        Node::Binary(binary) => distributed::build(run, expr, Operation::Binary(binary), grid),
        Node::Aggregate(aggregate) => aggregate::build(run, expr, aggregate, grid),
        Node::Call(call) => build_call(run, expr, call, grid, enclosing),
        Node::Number(_) | Node::String(_) | Node::Matrix(_) | Node::Subquery(_) => {
            Err(Error::Invalid(format!("expected an instant vector, got a {}", expr.value_type().text())))
        }
    }
}

fn build_call<'a>(
    run: &Run<'_>,
    expr: &'a Expr,
    call: &'a Call,
    grid: Grid,
    enclosing: &Enclosing,
) -> Result<Op<'a>, Error> {
    let name = call.func.name;
    if let Some(function) = RangeFn::find(name) {
        return range_call(run, call, function, grid, enclosing);
    }
    let argument = |i: usize| build(run, &call.args[i], grid, &Enclosing::named(name));
    match name {
        "vector" => scalar::vector(run, &call.args[0], grid),
        "absent" => Ok(labels::absent(argument(0)?, call.args[0].unwrapped(), grid, Names::Keep)),
        "timestamp" => match &call.args[0].unwrapped().node {
            Node::Vector(selector) => {
                let span = call.args[0].unwrapped().span;
                scan::instant(run, selector, span, grid, &Enclosing::named(name), Instant::Timestamp)
            }
            _ => instant_fn::build(run, call, grid),
        },
        "start_timestamp" => match &call.args[0].unwrapped().node {
            Node::Vector(selector) if run.options().start_timestamps => {
                scan::instant(run, selector, expr.span, grid, &Enclosing::named(name), Instant::StartTimestamp)
            }
            _ => {
                argument(0)?;
                Ok(Box::new(Ready(None)))
            }
        },
        "label_replace" => labels::replace(run, call, grid, enclosing),
        "label_join" => labels::join(run, call, grid, enclosing),
        "sort" | "sort_desc" | "sort_by_label" | "sort_by_label_desc" => {
            if !run.instant {
                run.note(expr.span, Note::SortInRange);
            }
            match name {
                "sort" | "sort_desc" => Ok(labels::sort(argument(0)?, name == "sort_desc")),
                _ => labels::sort_by_label(run, call, grid),
            }
        }
        "info" => info::build(run, call, grid),
        _ if histogram_fn::is_supported(name) => histogram_fn::build(run, call, grid),
        _ => instant_fn::build(run, call, grid),
    }
}

/// Builds a function over a range selector or a subquery.
fn range_call<'a>(
    run: &Run<'_>,
    call: &'a Call,
    function: RangeFn,
    grid: Grid,
    enclosing: &Enclosing,
) -> Result<Op<'a>, Error> {
    let name = call.func.name;
    let matrix_at = call.args.iter().position(|arg| arg.value_type() == ValueType::Matrix).unwrap_or(0);
    let params = call.args.iter().enumerate().filter(|(i, _)| *i != matrix_at).map(|(_, arg)| arg);
    let params = scalar::Params::build(run, params, grid)?;
    // `absent_over_time` ignores labels, so its input may contain series that differ only in the metric name.
    let names = if name == "absent_over_time" { Names::Keep } else { Names::of(run, function.keeps_name()) };
    let matrix = call.args[matrix_at].unwrapped();
    let task = |windows, extension, lookback| Task {
        function,
        windows,
        params: Vec::new(),
        start_timestamps: run.options().start_timestamps,
        extension,
        lookback,
    };
    let argument = plan::argument_span(call, &call.args[matrix_at]);
    let work = |task| RangeWork { task, argument, first: plan::argument_span(call, &call.args[0]) };
    let op = match &matrix.node {
        Node::Matrix(selector) => {
            let extension = selector.selector.extension;
            let lookback = if function.anchored().is_some() { range_fn::X_LOOKBACK } else { run.lookback };
            if let Err(allowed) = function.allows(extension) {
                let modifier = if extension == Extension::Anchored { "anchored" } else { "smoothed" };
                let text = format!("{modifier} modifier can only be used with: {allowed} - not with {name}");
                return Err(Error::Execution(text));
            }
            let windows = plan::matrix_windows(run, selector, grid)?;
            scan::range(
                run,
                work(task(windows, extension, lookback)),
                params,
                selector,
                &Enclosing { kept: enclosing.kept.clone(), ..Enclosing::named(name) },
                names,
            )?
        }
        Node::Subquery(inner) => {
            let (windows, inner_grid) = plan::subquery_grid(run, inner, grid)?;
            // These functions add up the steps of the subquery, not the raw samples in downsampled windows.
            let adds_steps = matches!(function, RangeFn::Sum | RangeFn::Count | RangeFn::Avg);
            let enclosing = Enclosing::named(if adds_steps { "" } else { name });
            let mut op = run.tally.uncounted(|| build(run, &inner.expr, inner_grid, &enclosing))?;
            if may_come_in_parts(&inner.expr) {
                op = labels::joined(op);
            }
            // A subquery is not evaluated before its first window, so there are no earlier samples to look back to.
            subquery::range(run, op, inner_grid, work(task(windows, Extension::None, 0)), params, names)
        }
        _ => return Err(Error::Invalid("expected a range vector".to_owned())),
    };
    // Delayed name removal also removes metadata labels, although here they come from the selector.
    let later = if run.options().delayed_name_removal { Names::DropLater } else { Names::Keep };
    Ok(if name == "absent_over_time" { labels::absent(op, matrix, grid, later) } else { op })
}

/// Returns whether an operator may return several series with equal labels and samples at different steps. This happens
/// if metric names are removed from series with different names.
fn may_come_in_parts(expr: &Expr) -> bool {
    match &expr.unwrapped().node {
        Node::Call(call) => RangeFn::find(call.func.name).is_none(),
        Node::Binary(_) => true,
        _ => false,
    }
}
