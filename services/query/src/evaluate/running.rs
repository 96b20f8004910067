//! Lists the running queries, which can be cancelled, and the finished queries of the last hour with their cost.

use crate::evaluate::query::{Query, When};
use crate::request::QueryRun;
use farview_model::time::unix_millis;
use farview_storeapi::PartialResponse;
use parking_lot::Mutex;
use serde::Serialize;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of finished queries to keep.
const MAX_FINISHED: usize = 2_000;
/// Time for which finished queries are kept.
const RETENTION: Duration = Duration::from_secs(3_600);
/// Maximum size of a query's text, in bytes. Longer ones are truncated.
const MAX_TEXT_BYTES: usize = 8_000;
/// Maximum size of the description of a query's origin, and of its replica labels, in bytes.
const MAX_FIELD_BYTES: usize = 500;

/// Running and finished queries.
#[derive(Default)]
pub(crate) struct RunningQueries {
    running: Mutex<BTreeMap<String, StartedQuery>>,
    finished: Mutex<VecDeque<FinishedQuery>>,
}

struct StartedQuery {
    record: QueryRecord,
    started: Instant,
    run: Weak<QueryRun>,
}

struct FinishedQuery {
    at: Instant,
    record: QueryRecord,
}

/// The options that repeat a query.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
struct Options {
    /// In ms.
    max_resolution: i64,
    lookback_delta: Option<i64>,
    partial_response: bool,
    replica_labels: Vec<String>,
    /// The queried endpoints, if `storeMatch[]` selected them.
    endpoints: Vec<String>,
}

/// A running or finished query.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct QueryRecord {
    /// ID of the query, for cancelling it.
    pub(crate) id: String,
    /// PromQL expression.
    pub(crate) query: String,
    /// Whether `query` is only the beginning of the expression.
    pub(crate) truncated: bool,
    /// Evaluation times, ms.
    pub(crate) start: i64,
    pub(crate) end: i64,
    pub(crate) step: i64,
    /// Start time, Unix ms.
    pub(crate) began: i64,
    /// Duration so far.
    pub(crate) seconds: f64,
    pub(crate) asker: String,
    pub(crate) tenant: String,
    /// Data received from the endpoints so far.
    pub(crate) bytes: u64,
    pub(crate) samples: u64,
    /// Peak of the reserved memory, in bytes.
    pub(crate) memory: u64,
    options: Options,
}

/// Total cost of the finished queries with the same text.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ExpensiveQuery {
    pub(crate) query: String,
    pub(crate) count: u64,
    /// Duration of all queries together and of the longest one, in seconds.
    pub(crate) seconds: f64,
    pub(crate) longest: f64,
    pub(crate) bytes: u64,
    pub(crate) samples: u64,
    /// The most memory that one of the queries has reserved, in bytes.
    pub(crate) memory: u64,
    /// The longest one.
    pub(crate) slowest: QueryRecord,
}

fn truncated(text: &str, bytes: usize) -> String {
    text[..text.floor_char_boundary(bytes)].to_owned()
}

impl QueryRecord {
    fn new(id: String, run: &QueryRun, query: &Query) -> Self {
        let (start, end, step) = match query.when {
            When::Instant(t) => (t, t, 0),
            When::Range { start, end, step } => (start, end, step),
        };
        let replica_labels = truncated(&run.replica_labels.join(","), MAX_FIELD_BYTES);
        Self {
            id,
            query: truncated(&query.text, MAX_TEXT_BYTES),
            truncated: query.text.len() > MAX_TEXT_BYTES,
            start,
            end,
            step,
            began: unix_millis(farview_host::now()),
            seconds: 0.0,
            asker: truncated(&query.asker, MAX_FIELD_BYTES),
            tenant: run.tenant.id.clone(),
            bytes: 0,
            samples: 0,
            memory: 0,
            options: Options {
                max_resolution: query.resolutions.max(),
                lookback_delta: query.lookback_delta,
                partial_response: run.partial_response == PartialResponse::Warn,
                replica_labels: replica_labels.split_terminator(',').map(str::to_owned).collect(),
                endpoints: Vec::new(),
            },
        }
    }

    fn is_visible(&self, tenant: Option<&str>) -> bool {
        tenant.is_none_or(|tenant| tenant == self.tenant)
    }
}

impl StartedQuery {
    /// Updates the cost in the record.
    fn measure(&mut self) -> &QueryRecord {
        let record = &mut self.record;
        record.seconds = self.started.elapsed().as_secs_f64();
        if let Some(run) = self.run.upgrade() {
            let endpoints = run.endpoint_stats();
            record.bytes = endpoints.values().map(|stats| stats.bytes).sum();
            record.samples = endpoints.values().map(|stats| stats.samples).sum();
            record.memory = run.budget.peak();
            if !run.store_matchers.is_empty() {
                record.options.endpoints = endpoints.into_keys().collect();
            }
        }
        record
    }
}

impl ExpensiveQuery {
    fn of(runs: &[&QueryRecord]) -> Option<Self> {
        let slowest = *runs.iter().max_by(|a, b| a.seconds.total_cmp(&b.seconds))?;
        Some(Self {
            query: slowest.query.clone(),
            count: runs.len() as u64,
            seconds: runs.iter().map(|run| run.seconds).sum(),
            longest: slowest.seconds,
            bytes: runs.iter().map(|run| run.bytes).sum(),
            samples: runs.iter().map(|run| run.samples).sum(),
            memory: runs.iter().map(|run| run.memory).max()?,
            slowest: slowest.clone(),
        })
    }
}

impl RunningQueries {
    /// Lists a query until the returned value is dropped.
    pub(crate) fn enter(&self, run: &Arc<QueryRun>, query: &Query) -> ListedQuery<'_> {
        let id = ulid::Ulid::generate().to_string();
        let entry = StartedQuery {
            record: QueryRecord::new(id.clone(), run, query),
            started: Instant::now(),
            run: Arc::downgrade(run),
        };
        self.running.lock().insert(id.clone(), entry);
        ListedQuery { all: self, id }
    }

    /// Returns the running queries of a tenant, or of all tenants, the oldest first.
    pub(crate) fn running(&self, tenant: Option<&str>) -> Vec<QueryRecord> {
        let mut running = self.running.lock();
        running
            .values_mut()
            .filter(|entry| entry.record.is_visible(tenant))
            .map(|entry| entry.measure().clone())
            .collect()
    }

    /// Returns the finished queries of the last hour, the latest first.
    pub(crate) fn finished(&self, tenant: Option<&str>, limit: usize) -> Vec<QueryRecord> {
        let finished = self.finished.lock();
        let visible = finished.iter().rev().filter(|one| one.at.elapsed() < RETENTION && one.record.is_visible(tenant));
        visible.take(limit).map(|one| one.record.clone()).collect()
    }

    /// Cancels a query of a tenant, or of any tenant. Returns `false` if it is not running.
    pub(crate) fn cancel(&self, id: &str, tenant: Option<&str>) -> bool {
        let running = self.running.lock();
        let entry = running.get(id).filter(|entry| entry.record.is_visible(tenant));
        let run = entry.and_then(|entry| entry.run.upgrade());
        if let Some(run) = &run {
            run.cancelled.cancel();
        }
        run.is_some()
    }

    /// Returns the queries of the last hour with the longest total duration. Queries with the same text are combined.
    pub(crate) fn expensive(&self, tenant: Option<&str>, limit: usize) -> Vec<ExpensiveQuery> {
        let finished = self.finished(tenant, MAX_FINISHED);
        let mut by_text: HashMap<&str, Vec<&QueryRecord>> = HashMap::new();
        for record in &finished {
            by_text.entry(&record.query).or_default().push(record);
        }
        let mut all: Vec<_> = by_text.values().filter_map(|runs| ExpensiveQuery::of(runs)).collect();
        all.sort_unstable_by(|a, b| b.seconds.total_cmp(&a.seconds).then_with(|| a.query.cmp(&b.query)));
        all.truncate(limit);
        all
    }
}

/// An entry in the list of running queries. It is removed when this value is dropped.
pub(crate) struct ListedQuery<'a> {
    all: &'a RunningQueries,
    id: String,
}

impl Drop for ListedQuery<'_> {
    fn drop(&mut self) {
        let Some(mut entry) = self.all.running.lock().remove(&self.id) else { return };
        entry.measure();
        let mut finished = self.all.finished.lock();
        while finished.len() >= MAX_FINISHED || finished.front().is_some_and(|first| first.at.elapsed() > RETENTION) {
            finished.pop_front();
        }
        finished.push_back(FinishedQuery { at: Instant::now(), record: entry.record });
    }
}
