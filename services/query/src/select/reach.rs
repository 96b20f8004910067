//! Finds the data that the steps of a query read.

use farview_model::downsampled::whole_windows;
use farview_model::{Matcher, TimeRange};
use farview_promql::ast::{AggregateOp, At, Duration, Expr, Extension, Node, VectorSelector};

/// Time that `xrate`, `xincrease` and `xdelta` read before their range, in ms.
const X_LOOKBACK: i64 = 3_600_000;

/// The data that a query reads.
#[derive(Debug, Clone)]
pub(crate) struct Reach {
    /// The different selectors.
    pub(crate) selectors: Vec<Vec<Matcher>>,
    /// Whether the value of a step may depend on the start or the end of the query.
    pub(crate) depends_on_range: bool,
    /// Whether a part of the expression is evaluated at other times than the steps.
    pub(crate) has_subquery: bool,
    /// The times that are read relative to a step, and those that are read for every step.
    relative: TimeRange,
    fixed: TimeRange,
    max_resolution: i64,
}

/// The times at which an expression is evaluated, or which it reads.
#[derive(Clone, Copy)]
struct Times {
    range: TimeRange,
    is_fixed: bool,
}

/// Returns a range that is longer on both sides.
pub(crate) fn widened(range: TimeRange, before: i64, after: i64) -> TimeRange {
    TimeRange::new(range.mint.saturating_sub(before), range.maxt.saturating_add(after))
}

fn millis(duration: &Duration) -> Result<i64, &'static str> {
    match duration {
        Duration::Millis(millis) => Ok(*millis),
        Duration::Expr(_) => Err("the query has a duration expression"),
    }
}

impl Reach {
    /// Examines a query from `query.mint` to `query.maxt`. All times are in ms.
    ///
    /// # Errors
    /// The reason why its answers are not cached.
    pub(crate) fn of(expr: &Expr, query: TimeRange, lookback: i64, max_resolution: i64) -> Result<Self, &'static str> {
        let relative = TimeRange::EMPTY;
        let fixed = TimeRange::EMPTY;
        let mut this = Self {
            selectors: Vec::new(),
            depends_on_range: false,
            has_subquery: false,
            relative,
            fixed,
            max_resolution,
        };
        let mut left = vec![(expr, Times { range: TimeRange::new(0, 0), is_fixed: false })];
        while let Some((expr, times)) = left.pop() {
            match &expr.node {
                Node::Number(_) | Node::String(_) => {}
                Node::Vector(selector) => this.select(selector, times, query, (lookback, lookback))?,
                Node::Matrix(matrix) => {
                    this.select(&matrix.selector, times, query, (millis(&matrix.range)?, lookback))?
                }
                Node::Subquery(subquery) => {
                    this.has_subquery = true;
                    subquery.step.as_ref().map(millis).transpose()?;
                    let times = this.moved(times, (subquery.at, subquery.offset.as_ref()), query)?;
                    left.push((
                        &subquery.expr,
                        Times { range: widened(times.range, millis(&subquery.range)?, 0), ..times },
                    ));
                }
                Node::Paren(inner) => left.push((inner, times)),
                Node::Unary(unary) => left.push((&unary.expr, times)),
                Node::Binary(binary) => left.extend([(&binary.lhs, times), (&binary.rhs, times)]),
                Node::Aggregate(aggregate) => {
                    // It takes the first series, whose order can depend on all steps.
                    this.depends_on_range |= aggregate.op == AggregateOp::LimitK;
                    left.extend(aggregate.param.iter().chain([&aggregate.expr]).map(|inner| (&**inner, times)));
                }
                Node::Call(call) => {
                    let extra = match call.func.name {
                        "info" => return Err("the query has the function info"),
                        "xrate" | "xincrease" | "xdelta" => X_LOOKBACK,
                        _ => 0,
                    };
                    this.depends_on_range |= matches!(call.func.name, "start" | "end" | "range");
                    left.extend(
                        call.args.iter().map(|arg| (arg, Times { range: widened(times.range, extra, 0), ..times })),
                    );
                }
            }
        }
        if this.selectors.is_empty() { Err("the query reads no series") } else { Ok(this) }
    }

    /// Applies `@` and `offset`.
    fn moved(
        &mut self,
        mut times: Times,
        (at, offset): (Option<At>, Option<&Duration>),
        query: TimeRange,
    ) -> Result<Times, &'static str> {
        if let Some(at) = at {
            let t = match at {
                At::Timestamp(t) => t,
                At::Start => query.mint,
                At::End => query.maxt,
            };
            // An expression with a fixed time may be evaluated only once, at the first step.
            self.depends_on_range = true;
            // The enclosing function may be `xrate`.
            times = Times { range: widened(TimeRange::new(t, t), X_LOOKBACK, 0), is_fixed: true };
        }
        let offset = offset.map_or(Ok(0), millis)?;
        Ok(Times { range: widened(times.range, offset, offset.saturating_neg()), ..times })
    }

    fn select(
        &mut self,
        selector: &VectorSelector,
        times: Times,
        query: TimeRange,
        (window, lookback): (i64, i64),
    ) -> Result<(), &'static str> {
        let times = self.moved(times, (selector.at, selector.offset.as_ref()), query)?;
        let extension = if selector.extension == Extension::None { 0 } else { lookback };
        let all = if times.is_fixed { &mut self.fixed } else { &mut self.relative };
        *all = all.union(widened(times.range, window.saturating_add(extension), extension));
        if self.selectors.iter().all(|known| known[..] != selector.matchers[..]) {
            self.selectors.push(selector.matchers.to_vec());
        }
        Ok(())
    }

    /// Returns a time range with all samples that the steps within `steps` read, and `margin` more on both sides.
    pub(crate) fn read_by(&self, steps: TimeRange, margin: i64) -> TimeRange {
        let TimeRange { mint, maxt } = self.relative;
        let relative =
            if self.relative.is_empty() { self.relative } else { widened(steps, mint.saturating_neg(), maxt) };
        widened(whole_windows(relative.union(self.fixed), self.max_resolution), margin, margin)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_promql::engine::{Engine, EngineOptions, QueryContext};
    use farview_promql::source::EmptySource;
    use farview_promql::{Queryable, Select, SeriesStream, SourceError};
    use parking_lot::Mutex;

    struct Recorder(Mutex<TimeRange>);

    impl Queryable for Recorder {
        fn select(&self, select: &Select) -> Result<Box<dyn SeriesStream>, SourceError> {
            let mut read = self.0.lock();
            *read = read.union(select.range);
            EmptySource.select(select)
        }
    }

    #[test]
    fn the_engine_reads_nothing_outside_of_the_reach() {
        let mut options = EngineOptions { workers: 1, ..EngineOptions::default() };
        options.enable("promql-extended-range-selectors").unwrap();
        options.enable("promql-experimental-functions").unwrap();
        options.parse.x_functions = true;
        let engine = Engine::new(options).unwrap();
        let steps = TimeRange::new(100_000_000, 100_600_000);
        for (text, depends_on_range) in [
            ("x", false),
            ("rate(x[1h] offset 1d) / y offset -2h", false),
            ("max_over_time(sum(rate(x[5m] offset 1m))[1h:7m] offset -10m)", false),
            ("increase(x[5m] anchored)", false),
            ("rate(x[5m] smoothed) + x smoothed", false),
            ("xrate(x[5m])", false),
            ("clamp_min(x, scalar(y offset 3h))", false),
            ("xrate(x[5m] @ 500)", true),
            ("x - x @ end() offset -1h", true),
            ("min_over_time(x[1h:] @ start())", true),
            ("x * range()", true),
        ] {
            let reach = Reach::of(&engine.parse(text).unwrap(), steps, 300_000, 0).unwrap();
            let recorder = Recorder(Mutex::new(TimeRange::EMPTY));
            engine.range(&QueryContext::default(), &recorder, text, steps.mint, steps.maxt, 60_000).unwrap();
            let read = *recorder.0.lock();
            let ours = reach.read_by(steps, 0);
            assert!(!read.is_empty() && ours.union(read) == ours, "{text}: {read:?} {ours:?}");
            assert!(
                depends_on_range || ours.union(widened(read, 420_000, 420_000)) == widened(read, 420_000, 420_000),
                "{text}"
            );
            assert_eq!(reach.depends_on_range, depends_on_range, "{text}");
        }
    }
}
