//! The query engine: evaluates a query and returns its result.

pub use crate::answer::{Answer, Series, Stats, Timings, Value};
use crate::ast::{Expr, Node, ValueType};
use crate::divide::Fragment;
pub use crate::error::Error;
use crate::exec;
use crate::grid::Grid;
pub use crate::options::{EngineOptions, QueryContext, UnknownFeature};
use crate::parse;
use crate::plan;
pub use crate::profile::OperatorNode;
use crate::profile::Profile;
use crate::resolution::{Choices, Times};
use crate::run::{Clock, Run};
use crate::source::Queryable;
use crate::tally::Tally;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Evaluates queries. All queries share one engine and its worker threads.
#[derive(Debug)]
pub struct Engine {
    options: EngineOptions,
    pool: Arc<rayon::ThreadPool>,
}

/// Stack size of the thread that evaluates a query. It is sufficient for the highest tree that the parser accepts.
const STACK_BYTES: usize = 64 << 20;
/// Expressions below this height fit into the usual stack of a thread, so that they need no thread of their own.
const MAX_HEIGHT_IN_PLACE: usize = 16;

/// Returns whether the tree of an expression has fewer than `height` levels.
fn is_lower_than(expr: &Expr, height: usize) -> bool {
    let is_lower = |inner: &Expr| is_lower_than(inner, height - 1);
    height > 1
        && match &expr.node {
            Node::Number(_) | Node::String(_) | Node::Vector(_) | Node::Matrix(_) => true,
            Node::Paren(inner) => is_lower(inner),
            Node::Unary(unary) => is_lower(&unary.expr),
            Node::Subquery(subquery) => is_lower(&subquery.expr),
            Node::Binary(binary) => is_lower(&binary.lhs) && is_lower(&binary.rhs),
            Node::Aggregate(aggregate) => is_lower(&aggregate.expr) && aggregate.param.as_deref().is_none_or(is_lower),
            Node::Call(call) => call.args.iter().all(is_lower),
        }
}

impl crate::run::FragmentEngine for Engine {
    fn evaluate_fragment(
        &self,
        cx: &QueryContext,
        source: &dyn Queryable,
        fragment: &Fragment,
    ) -> Result<Answer, Error> {
        self.fragment(cx, source, fragment)
    }
}

impl Engine {
    /// Creates an engine and starts its worker threads.
    ///
    /// # Errors
    /// [`std::io::Error`] if the threads cannot be started.
    pub fn new(options: EngineOptions) -> std::io::Result<Self> {
        let pool = rayon::ThreadPoolBuilder::new()
            .num_threads(options.workers.max(1))
            .thread_name(|i| format!("promql-{i}"))
            .build()
            .map_err(std::io::Error::other)?;
        Ok(Self { options, pool: Arc::new(pool) })
    }

    /// Returns an engine with other options and the same worker threads.
    #[must_use]
    pub fn with_options(&self, options: EngineOptions) -> Self {
        Self { options: EngineOptions { workers: self.options.workers, ..options }, pool: Arc::clone(&self.pool) }
    }

    /// Returns the options of the engine.
    pub fn options(&self) -> &EngineOptions {
        &self.options
    }

    /// Parses a query with the options of the engine.
    ///
    /// # Errors
    /// [`Error::Parse`] if the query is invalid.
    pub fn parse(&self, query: &str) -> Result<Expr, Error> {
        parse::parse(query, &self.options.parse).map_err(Error::Parse)
    }

    /// Evaluates `query` at time `t`, in ms. Blocks the thread.
    ///
    /// # Errors
    /// [`Error`] if the query fails.
    pub fn instant(&self, cx: &QueryContext, source: &dyn Queryable, query: &str, t: i64) -> Result<Answer, Error> {
        self.evaluate(cx, source, (&self.parse(query)?, Some(query)), When::instant(t))
    }

    /// Evaluates a parsed expression like [`Engine::instant`].
    ///
    /// # Errors
    /// [`Error`] if the query fails.
    pub fn instant_expr(
        &self,
        cx: &QueryContext,
        source: &dyn Queryable,
        expr: &Expr,
        t: i64,
    ) -> Result<Answer, Error> {
        self.evaluate(cx, source, (expr, None), When::instant(t))
    }

    /// Like [`Engine::instant_expr`], but on the calling thread. Starting a thread costs more than evaluating a few samples. The caller
    /// must limit the height of the tree: each level needs up to 32 KiB of its stack.
    ///
    /// # Errors
    /// [`Error`] if the query fails.
    pub fn instant_in_place(&self, source: &dyn Queryable, expr: &Expr, t: i64) -> Result<Answer, Error> {
        self.evaluate_in_place(&QueryContext::default(), source, (expr, None), When::instant(t))
    }

    /// Evaluates `query` at every step from `start` to `end`, both inclusive, in ms. Blocks the thread.
    ///
    /// # Errors
    /// [`Error`] if the query fails.
    pub fn range(
        &self,
        cx: &QueryContext,
        source: &dyn Queryable,
        query: &str,
        start: i64,
        end: i64,
        step: i64,
    ) -> Result<Answer, Error> {
        let expr = self.parse(query)?;
        let when = When::range(source, &expr, start, end, step)?;
        self.evaluate(cx, source, (&expr, Some(query)), when)
    }

    /// Evaluates a parsed expression like [`Engine::range`].
    ///
    /// # Errors
    /// [`Error`] if the query fails.
    pub fn range_expr(
        &self,
        cx: &QueryContext,
        source: &dyn Queryable,
        expr: &Expr,
        start: i64,
        end: i64,
        step: i64,
    ) -> Result<Answer, Error> {
        let when = When::range(source, expr, start, end, step)?;
        self.evaluate(cx, source, (expr, None), when)
    }

    /// Evaluates some steps of an aggregation for another engine. Returns a matrix that is not sorted. Blocks the thread.
    ///
    /// # Errors
    /// [`Error`] if the query fails.
    pub fn fragment(&self, cx: &QueryContext, source: &dyn Queryable, fragment: &Fragment) -> Result<Answer, Error> {
        let Fragment { start, end, step, grid, .. } = *fragment;
        let expr = self.parse(&fragment.query)?;
        let length = i64::try_from(grid.count).ok().and_then(|count| grid.step.checked_mul(count));
        let has_steps = length.is_some_and(|length| length > 0 && grid.start.checked_add(length).is_some());
        if !has_steps || expr.value_type() != ValueType::Vector {
            return Err(Error::Invalid("expected an instant vector and at least one step".to_owned()));
        }
        let when = if step == 0 { When::instant(start) } else { When::range(source, &expr, start, end, step)? };
        self.evaluate(cx, source, (&expr, Some(&fragment.query)), When { fragment: Some(grid), ..when })
    }

    /// Returns the operators of `query` without evaluating it. A `step` of 0 means an instant query at `start`.
    /// Selectors and distributed aggregations are opened at the `source`, but no series are read.
    ///
    /// # Errors
    /// [`Error`] if the query cannot be evaluated, regardless of the data.
    pub fn explain(
        &self,
        source: &dyn Queryable,
        query: &str,
        start: i64,
        end: i64,
        step: i64,
    ) -> Result<OperatorNode, Error> {
        let expr = self.parse(query)?;
        let when = if step == 0 { When::instant(start) } else { When::range(source, &expr, start, end, step)? };
        let cx = QueryContext::default();
        let tree = self.with_stack(|| {
            let run = Run { text: Some(query), ..self.run(&cx, source, &expr, when, Profile::recording(false)) };
            exec::build_only(&run, &expr, when.grid)?;
            Ok(run.profile.tree())
        })?;
        Ok(tree.unwrap_or_default())
    }

    fn evaluate(
        &self,
        cx: &QueryContext,
        source: &dyn Queryable,
        query: (&Expr, Option<&str>),
        when: When,
    ) -> Result<Answer, Error> {
        let evaluate = || self.evaluate_in_place(cx, source, query, when);
        if is_lower_than(query.0, MAX_HEIGHT_IN_PLACE) { evaluate() } else { self.with_stack(evaluate) }
    }

    fn evaluate_in_place(
        &self,
        cx: &QueryContext,
        source: &dyn Queryable,
        (expr, text): (&Expr, Option<&str>),
        when: When,
    ) -> Result<Answer, Error> {
        let grid = when.fragment.unwrap_or(when.grid);
        if grid.count > self.options.max_samples {
            return Err(Error::TooManySamples);
        }
        let profile = if cx.analyze { Profile::recording(true) } else { Profile::default() };
        let statistics = plan::statistics_selectors(expr);
        let run = Run { text, statistics, ..self.run(cx, source, expr, when, profile) };
        run.check()?;
        let evaluate = if when.fragment.is_some() { exec::evaluate_fragment } else { exec::evaluate };
        let value = evaluate(&run, expr, grid)?;
        run.clock.ended(|timings| &mut timings.sorting);
        let stats = Stats {
            total_samples: run.tally.total(),
            samples_per_step: (0..).map(|k| grid.at(k)).zip(run.tally.steps()).collect(),
            samples_read: run.counters.samples_read.load(Ordering::Relaxed),
            samples_read_per_step: (0..).map(|k| grid.at(k)).zip(run.tally.steps_read()).collect(),
            peak_samples: run.counters.peak.load(Ordering::Relaxed),
            series: run.counters.series.load(Ordering::Relaxed),
            timings: run.clock.0.lock().1,
        };
        Ok(Answer { value, stats, analysis: run.profile.tree(), annotations: run.annotations })
    }

    fn run<'r>(
        &'r self,
        query: &'r QueryContext,
        source: &'r dyn Queryable,
        expr: &Expr,
        when: When,
        profile: Profile,
    ) -> Run<'r> {
        let When { grid: outer, end, instant, .. } = when;
        let lookback = query.lookback_delta.filter(|delta| *delta > 0).unwrap_or(self.options.lookback_delta);
        let times = Times {
            step: if instant { 0 } else { outer.step },
            range: end.saturating_sub(outer.start),
            default_subquery_step: self.options.default_subquery_step,
            lookback,
        };
        let (annotations, counters) = Default::default();
        let tally = Tally::new(if self.options.per_step_stats { outer.count } else { 0 });
        Run {
            engine: self,
            options: &self.options,
            pool: &self.pool,
            query,
            source,
            text: None,
            annotations,
            counters,
            tally,
            clock: Clock::start(),
            lookback,
            outer,
            end,
            instant,
            statistics: Vec::new(),
            choices: Choices::of(expr, times, source.resolutions()),
            profile,
        }
    }

    /// Calls `run` on a new thread, which takes up to 0.2 ms. The stack of that thread is large enough for
    /// every tree that the parser accepts.
    fn with_stack<T: Send>(&self, run: impl FnOnce() -> Result<T, Error> + Send) -> Result<T, Error> {
        std::thread::scope(|scope| {
            let worker = std::thread::Builder::new().name("promql-query".to_owned()).stack_size(STACK_BYTES);
            let thread = worker.spawn_scoped(scope, run).map_err(|error| Error::Thread(error.to_string()))?;
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }
}

/// The times of a query.
#[derive(Debug, Clone, Copy)]
struct When {
    grid: Grid,
    /// The requested end, in ms.
    end: i64,
    instant: bool,
    /// The steps to evaluate, if they are not those of the query.
    fragment: Option<Grid>,
}

impl When {
    fn instant(t: i64) -> Self {
        Self { grid: Grid::instant(t), end: t, instant: true, fragment: None }
    }

    fn range(source: &dyn Queryable, expr: &Expr, start: i64, end: i64, step: i64) -> Result<Self, Error> {
        let grid = Grid { margins: source.margins(), ..range_grid(expr, start, end, step)? };
        Ok(Self { grid, end, instant: false, fragment: None })
    }
}

/// Checks the time range of a range query and the type of its expression.
fn range_grid(expr: &Expr, start: i64, end: i64, step: i64) -> Result<Grid, Error> {
    if step <= 0 {
        return Err(Error::Invalid("zero or negative query resolution step widths are not accepted".to_owned()));
    }
    if end < start {
        return Err(Error::Invalid("end timestamp must not be before start time".to_owned()));
    }
    let kind = expr.value_type();
    if !matches!(kind, ValueType::Vector | ValueType::Scalar) {
        let kind = crate::quote::quote(kind.text());
        let text = format!("invalid expression type {kind} for range query, must be Scalar or instant Vector");
        return Err(Error::Invalid(text));
    }
    let steps = end.checked_sub(start).and_then(|range| (range / step).checked_add(1));
    let count = steps.and_then(|steps| usize::try_from(steps).ok()).ok_or(Error::TooManySamples)?;
    Ok(Grid { start, step, count, margins: [0; 2] })
}
