//! Admits and evaluates queries, and ends them at their limits or when the client disconnects.

mod active;
pub(crate) mod evaluated;
mod gate;
pub(crate) mod listing;
pub(crate) mod querier;
pub(crate) mod query;
pub(crate) mod running;

use crate::config::{Config, Dedup, Mode, QueryFlags};
use crate::metrics::Metrics;
use crate::pushdown::{self, Leaves, WholeQuery};
use crate::request::QueryRun;
use crate::select::Fanout;
use active::{ActiveQueries, ActiveQuery};
use anyhow::Context;
use farview_leaf::Settings;
use farview_model::downsampled::Resolutions;
use farview_model::{Budget, Reservation, Resolution, ShardInfo};
use farview_promql::divide::Grid;
use farview_promql::engine::{Answer, Engine, EngineOptions, Error, QueryContext, Value};
use farview_promql::parse;
use farview_promql::resolution::Policy;
use farview_series::DedupFunc;
use farview_telemetry::spans;
use gate::{Gate, Refused};
use querier::FanoutQueryable;
use query::{Query, When};
use running::RunningQueries;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use tracing::Span;

/// Evaluates queries over all endpoints.
pub(crate) struct QueryEngine {
    pub(crate) engine: Arc<Engine>,
    pub(crate) fanout: Arc<Fanout>,
    pub(crate) dedup: DedupFunc,
    pushdown: pushdown::Options,
    /// `--query.leaves`, or `--query.mode=distributed`
    pub(crate) uses_leaves: bool,
    pub(crate) gate: Arc<Gate>,
    pub(crate) process_budget: Arc<Budget>,
    pub(crate) query_bytes: u64,
    pub(crate) metrics: Metrics,
    /// The file with the running queries, if it is configured.
    pub(crate) active: Option<ActiveQueries>,
    /// The running queries, and the cost of finished ones.
    pub(crate) running: RunningQueries,
    /// Whether the lookback delta depends on the resolution of the data (`--query.dynamic-lookback-delta`).
    pub(crate) dynamic_lookback: bool,
    /// `--query.log-longer-than`. Zero disables the log.
    pub(crate) log_longer_than: Duration,
}

/// An answer and its memory reservation, which lasts until the client has received the answer.
pub(crate) struct ReservedAnswer {
    pub(crate) answer: Answer,
    pub(crate) memory: Reservation,
}

/// Returns the approximate memory of a value, in bytes.
fn memory_size(value: &Value) -> u64 {
    let (Value::Vector(series) | Value::Matrix(series)) = value else { return 0 };
    series.iter().map(farview_leaf::series::memory_size).sum()
}

/// Interval for checking whether a query is waiting for endpoints. After waiting this long, the query lets another one
/// run.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Cancels a query when the future that evaluates it is dropped.
struct CancelOnDrop {
    run: Arc<QueryRun>,
    engine: Arc<AtomicBool>,
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.engine.store(true, Ordering::Relaxed);
        self.run.cancelled.cancel();
    }
}

/// Reason why a query failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum QueryError {
    #[error(transparent)]
    Refused(Refused),
    #[error(transparent)]
    Engine(Error),
    /// The message of Prometheus, with the flag that sets the timeout.
    #[error("query timed out in expression evaluation after {0:?} (--query.timeout, or the parameter timeout)")]
    TimedOut(Duration),
    /// The message of Prometheus, with the flag that sets the limit.
    #[error("query processing would load too many samples into memory in query execution (--query.max-samples={0})")]
    TooManySamples(usize),
}

impl QueryError {
    /// Returns the flag of the limit that the query reached, if any.
    pub(crate) fn limit(&self) -> Option<&'static str> {
        match self {
            Self::Refused(refused) => Some(refused.limit()),
            Self::Engine(Error::Timeout) | Self::TimedOut(_) => Some("--query.timeout"),
            Self::Engine(Error::TooManySamples) | Self::TooManySamples(_) => Some("--query.max-samples"),
            Self::Engine(Error::Memory(error)) => Some(error.name),
            Self::Engine(Error::Source(error)) => error.limit,
            Self::Engine(Error::Parse(error)) => error.limit.map(|limit| match limit {
                parse::Limit::Bytes => "--query.max-text-bytes",
                parse::Limit::Depth => "--query.max-depth",
                parse::Limit::Height => "--query.max-terms",
            }),
            Self::Engine(_) => None,
        }
    }
}

fn engine_options(config: &Config) -> anyhow::Result<EngineOptions> {
    let query = &config.query;
    let limits = parse::Limits {
        bytes: config.limits.max_text_bytes,
        depth: config.limits.max_depth,
        height: config.limits.max_terms,
    };
    let mut options = EngineOptions {
        lookback_delta: query.lookback_delta.map_or(300_000, |delta| delta.as_millis()),
        default_subquery_step: query.default_interval.as_millis(),
        max_samples: config.limits.max_samples,
        parse: parse::Options { x_functions: query.x_functions, limits, ..parse::Options::default() },
        ..EngineOptions::default()
    };
    if query.workers > 0 {
        options.workers = query.workers;
    }
    for feature in &query.features {
        options.enable(feature).map_err(|error| anyhow::anyhow!("--enable-feature={error}"))?;
    }
    Ok(options)
}

/// Opens the file with the running queries, if it is configured, and logs those that the previous process did not finish.
fn active_queries(config: &QueryFlags) -> anyhow::Result<Option<ActiveQueries>> {
    let Some(folder) = &config.active_query_path else { return Ok(None) };
    let (active, interrupted) = ActiveQueries::open(folder, config.max_concurrent)?;
    for ActiveQuery { query, timestamp_sec } in interrupted {
        tracing::warn!(query, began = timestamp_sec, "query was interrupted when the previous process ended");
    }
    Ok(Some(active))
}

impl QueryEngine {
    /// Starts the workers.
    ///
    /// # Errors
    /// If a flag is invalid, or the workers or the file with the running queries cannot be created.
    pub(crate) fn new(config: &Config, fanout: Arc<Fanout>, metrics: Metrics) -> anyhow::Result<Self> {
        let query = &config.query;
        let limits = &config.limits;
        let engine = Engine::new(engine_options(config)?).context("cannot start the engine's workers")?;
        let is_distributed = query.mode == Mode::Distributed;
        let partition_labels = if is_distributed { query.partition_labels.clone() } else { Vec::new() };
        Ok(Self {
            engine: Arc::new(engine),
            fanout,
            dedup: match query.dedup {
                Dedup::Fill => DedupFunc::Fill,
                Dedup::Penalty => DedupFunc::Penalty,
                Dedup::Chain => DedupFunc::Chain,
            },
            pushdown: pushdown::Options { is_distributed, partition_labels, uses_pairs: query.pairs },
            uses_leaves: query.leaves || is_distributed,
            gate: Gate::new(query.max_concurrent, limits.max_queued, limits.max_queue_time.into()),
            process_budget: Budget::root(
                "--query.max-total-bytes",
                farview_bootstrap::fit_memory("--query.max-total-bytes", limits.max_total_bytes.get(), 75),
            ),
            query_bytes: limits.max_query_bytes.as_usize() as u64,
            metrics,
            active: active_queries(query)?,
            running: RunningQueries::default(),
            dynamic_lookback: query.dynamic_lookback,
            log_longer_than: query.log_longer_than.into(),
        })
    }

    /// Creates the memory budget of a new query.
    pub(crate) fn budget(&self) -> Arc<Budget> {
        self.process_budget.child("--query.max-query-bytes", self.query_bytes)
    }

    /// Returns the state for the use of leaves in a query.
    pub(crate) fn leaves(&self, run: &Arc<QueryRun>, policy: Policy) -> Arc<Leaves> {
        let options = self.engine.options();
        let settings = Settings {
            resolutions: Resolutions { preferred: policy.preferred, max: policy.max() },
            replica_labels: run.replica_labels.clone(),
            dedup: if run.replica_labels.is_empty() { DedupFunc::Fill } else { self.dedup },
            tenant: run.tenant.id.clone(),
            matchers: run.tenant.restrict(&[]),
            start_timestamps: options.start_timestamps,
            type_and_unit_labels: options.type_and_unit_labels,
            max_samples: options.max_samples,
            max_series: self.fanout.max_series,
            max_bytes: self.query_bytes,
            began: Some(run.view_time()),
        };
        let mut leaves = self.leaves_with(run, settings);
        if !run.attached.is_empty() {
            leaves.obstacle.get_or_insert("a ruler has attached series");
        }
        Arc::new(leaves)
    }

    /// Like [`QueryEngine::leaves`], with the settings of another query service.
    pub(crate) fn leaves_with(&self, run: &Arc<QueryRun>, settings: Settings) -> Leaves {
        Leaves {
            fanout: Arc::clone(&self.fanout),
            run: Arc::clone(run),
            metrics: self.metrics.clone(),
            options: self.pushdown.clone(),
            settings,
            obstacle: (!self.uses_leaves).then_some("--query.leaves is off"),
            expected: None,
            has_failed: AtomicBool::new(false),
            whole: WholeQuery::default(),
        }
    }

    /// Returns the time that a range query reads before its first window, in ms. Replicas and windows of downsampled data are combined
    /// depending on their neighbours, so that the first steps would otherwise depend on the start.
    pub(crate) fn margin(&self, run: &QueryRun, max_resolution: i64) -> i64 {
        let is_needed = match run.replica_labels.is_empty() {
            true => max_resolution >= Resolution::FiveMinutes.millis(),
            // The other algorithms give the results of Thanos.
            false => self.dedup == DedupFunc::Fill,
        };
        if is_needed { Grid::margin(max_resolution) } else { 0 }
    }

    /// Returns the source of the series for a query.
    pub(crate) fn source(
        &self,
        run: &Arc<QueryRun>,
        resolutions: Policy,
        shard: Option<ShardInfo>,
        span: Span,
    ) -> FanoutQueryable {
        FanoutQueryable {
            fanout: Arc::clone(&self.fanout),
            run: Arc::clone(run),
            dedup: self.dedup,
            leaves: self.leaves(run, resolutions),
            shard,
            resolutions,
            margins: [self.margin(run, resolutions.max()), 0],
            runtime: tokio::runtime::Handle::current(),
            span,
        }
    }

    /// Evaluates a query.
    ///
    /// # Cancellation
    /// Dropping the future cancels the evaluation and all calls to endpoints.
    pub(crate) async fn evaluate(&self, run: &Arc<QueryRun>, query: Query) -> Result<ReservedAnswer, QueryError> {
        let began = Instant::now();
        let asked = query.clone();
        let listed = self.running.enter(run, &query);
        let evaluated = tokio::select! {
            biased;
            evaluated = self.try_evaluate(run, query) => evaluated,
            // The query was cancelled through the API.
            () = run.cancelled.cancelled() => Err(QueryError::Engine(Error::Cancelled)),
        };
        let evaluated = evaluated.map_err(|error| self.with_limit(run, error));
        drop(listed);
        let took = began.elapsed();
        if !self.log_longer_than.is_zero() && took > self.log_longer_than {
            let Query { text, when, asker, .. } = asked;
            let endpoint_stats = run.endpoint_stats();
            let bytes: u64 = endpoint_stats.values().map(|stats| stats.bytes).sum();
            let samples: u64 = endpoint_stats.values().map(|stats| stats.samples).sum();
            let tenant = &run.tenant.id;
            let error = evaluated.as_ref().err().map(ToString::to_string);
            let endpoints = endpoint_stats.len();
            tracing::info!(query = text, ?when, ?took, asker, tenant, endpoints, bytes, samples, error, "slow query");
        }
        if let Some(limit) = evaluated.as_ref().err().and_then(QueryError::limit) {
            self.metrics.limit_hit(limit);
        }
        evaluated
    }

    /// Adds the flag and value of the limit to messages of Prometheus that do not have them.
    fn with_limit(&self, run: &QueryRun, error: QueryError) -> QueryError {
        let options = self.engine.options();
        let limits = &options.parse.limits;
        let limit = error.limit();
        match (error, limit) {
            (QueryError::Engine(Error::Timeout), _) => QueryError::TimedOut(run.timeout),
            (QueryError::Engine(Error::TooManySamples), _) => QueryError::TooManySamples(options.max_samples),
            (QueryError::Engine(Error::Parse(mut error)), Some(flag)) => {
                let value = match error.limit {
                    Some(parse::Limit::Bytes) => limits.bytes,
                    Some(parse::Limit::Depth) => limits.depth,
                    _ => limits.height,
                };
                error.message.push_str(&format!(" ({flag}={value})"));
                QueryError::Engine(Error::Parse(error))
            }
            (error, _) => error,
        }
    }

    async fn try_evaluate(&self, run: &Arc<QueryRun>, query: Query) -> Result<ReservedAnswer, QueryError> {
        let waited = Instant::now();
        let entered = tokio::time::timeout_at(run.deadline, self.gate.enter(&run.tenant.id, query.span())).await;
        let mut permit = entered.map_err(|_| QueryError::Engine(Error::Timeout))?.map_err(QueryError::Refused)?;
        let queued = waited.elapsed();
        self.metrics.gate_waited(queued);
        let _running = self.metrics.running();
        let _active = self.active.as_ref().map(|active| active.enter(&query.text));
        let cancelled = Arc::new(AtomicBool::new(false));
        let guard = CancelOnDrop { run: Arc::clone(run), engine: Arc::clone(&cancelled) };
        let lookback = query.lookback_delta.or_else(|| self.lookback(query.resolutions));
        let context = QueryContext {
            cancelled,
            deadline: Some(run.deadline.into_std()),
            budget: Arc::clone(&run.budget),
            lookback_delta: lookback,
            analyze: query.analyze,
        };
        let span = tracing::info_span!(target: spans::TARGET, "evaluate", query = query.text, when = ?query.when);
        let mut source = self.source(run, query.resolutions, query.shard, span);
        source.margins[1] = query.margin_after;
        source.leaves.whole.text.get_or_init(|| query.text.clone());
        let engine = Arc::clone(&self.engine);
        let evaluated = farview_host::spawn_blocking(move || match query.when {
            When::Instant(t) => engine.instant(&context, &source, &query.text, t),
            When::Range { start, end, step } => engine.range(&context, &source, &query.text, start, end, step),
        });
        let mut evaluated = std::pin::pin!(evaluated);
        let mut idle_check = tokio::time::interval_at(Instant::now() + IDLE_CHECK_INTERVAL, IDLE_CHECK_INTERVAL);
        let answer = loop {
            tokio::select! {
                answer = &mut evaluated => break answer,
                // The engine checks its deadline only between batches. This also ends queries whose endpoints send
                // nothing.
                () = tokio::time::sleep_until(run.deadline) => {
                    return Err(QueryError::Engine(Error::Timeout));
                }
                _ = idle_check.tick() => permit.set_idle(run.has_waited_for_endpoints(IDLE_CHECK_INTERVAL)),
            }
        };
        drop(guard);
        // The calls to endpoints end at the deadline too. Without this check, the response would sometimes be a partial one.
        if Instant::now() >= run.deadline {
            return Err(QueryError::Engine(Error::Timeout));
        }
        let mut answer = answer.map_err(QueryError::Engine)?;
        answer.stats.timings.queued = queued;
        let memory =
            run.budget.reserve(memory_size(&answer.value)).map_err(|error| QueryError::Engine(error.into()))?;
        Ok(ReservedAnswer { answer, memory })
    }

    /// Returns a longer lookback delta for downsampled data, as Thanos has it. It also applies to raw samples. A window is visible for its own
    /// length anyway, so it is only used if the user has chosen the resolution, or if the deduplication does not keep the windows.
    pub(crate) fn lookback(&self, policy: Policy) -> Option<i64> {
        let max_resolution = match self.dedup {
            DedupFunc::Fill if policy.is_automatic => 0,
            DedupFunc::Fill => policy.preferred,
            _ => policy.max(),
        };
        let configured = self.engine.options().lookback_delta;
        if !self.dynamic_lookback || max_resolution <= configured {
            return None;
        }
        let five_minutes = Resolution::FiveMinutes.millis();
        let least = match max_resolution > five_minutes.max(configured) {
            true => Resolution::OneHour.millis(),
            false => five_minutes,
        };
        Some(configured.max(least))
    }
}
