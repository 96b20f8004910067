//! One query that answers the selections of many rules.

use super::split::{Aggregation, Selection};
use super::{Unusable, is_plain};
use crate::client::{Client, Failure, Query};
use farview_model::{Labels, MatchOp, Matcher};
use farview_promql::ast::{Aggregate, Expr, Node};
use farview_rules::Sample;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Maximum size of the answer in bytes. If it is larger, each rule sends its own query.
const MAX_BYTES: usize = 8 << 20;
/// Time for which rules send their own queries after a combined one was refused or too large.
const PAUSE: Duration = Duration::from_mins(30);
/// Time for which other rules get the same failure without a new attempt.
const FAILURE_TIME: Duration = Duration::from_millis(500);
/// Maximum number of evaluation times whose answers are kept for rules that have not read them.
const MAX_TIMES: usize = 3;

pub(super) struct Combined {
    pub(super) text: String,
    /// The labels for which the selections require different values.
    varying: Vec<String>,
    /// Whether the query lacks the filters of the selections.
    lacks_filters: bool,
    readers: usize,
    cache: Mutex<Cache>,
}

#[derive(Default)]
struct Cache {
    answers: BTreeMap<i64, Cached>,
    paused_until: Option<Instant>,
}

struct Cached {
    rows: Result<Arc<Rows>, Unusable>,
    received: Instant,
    unread: usize,
}

struct Rows {
    /// The sorted series by their values of the varying labels.
    by_key: HashMap<String, Vec<Sample>>,
    label_names: BTreeSet<String>,
}

fn key<'a>(values: impl Iterator<Item = &'a str>) -> String {
    values.map(|value| format!("{}:{value}", value.len())).collect()
}

impl Combined {
    /// Combines selections with the same shape and the same names in `equal`. Unless `lacks_filters` is set, they have the same filters.
    pub(super) fn new(selections: &[&Selection], lacks_filters: bool) -> Option<Self> {
        let first = selections.first()?;
        let mut matchers = Vec::new();
        let mut varying = Vec::new();
        for (at, matcher) in first.equal.iter().enumerate() {
            let values: BTreeSet<&str> = selections.iter().map(|one| one.equal[at].value()).collect();
            if values.len() == 1 {
                matchers.push(Matcher::clone(matcher));
                continue;
            }
            let pattern = values.into_iter().map(regex::escape).collect::<Vec<_>>().join("|");
            matchers.push(Matcher::new(MatchOp::Regex, matcher.name(), pattern).ok()?);
            varying.push(matcher.name().to_owned());
        }
        let mut needed: BTreeSet<&str> = varying.iter().map(String::as_str).collect();
        if lacks_filters {
            needed.extend(selections.iter().flat_map(|one| &one.filters).map(|filter| filter.name()));
        } else {
            matchers.extend(first.filters.iter().map(|filter| Matcher::clone(filter)));
        }
        let mut expr = first.shape.with(matchers);
        if let Some(Aggregation { op, grouping, without }) = first.aggregation.as_deref() {
            let grouping = if *without {
                grouping.iter().filter(|label| !needed.contains(label.as_str())).cloned().collect()
            } else {
                let aggregations = selections.iter().filter_map(|one| one.aggregation.as_deref());
                needed.extend(aggregations.flat_map(|one| &one.grouping).map(String::as_str));
                needed.into_iter().map(str::to_owned).collect()
            };
            let span = expr.span;
            let aggregate = Aggregate { op: *op, expr: Box::new(expr), param: None, grouping, without: *without };
            expr = Expr { span, node: Node::Aggregate(aggregate) };
        }
        Some(Self {
            text: expr.to_string(),
            varying,
            lacks_filters,
            readers: selections.len(),
            cache: Mutex::default(),
        })
    }

    /// Returns the series of one selection at time `t`, sorted by labels.
    pub(super) async fn read(&self, client: &Client, selection: &Selection, t: i64) -> Result<Vec<Sample>, Unusable> {
        let rows = self.rows(client, t).await?;
        let filters = if self.lacks_filters { &selection.filters[..] } else { &[] };
        // A label that no series has may be a replica label, which the query service matches and then removes.
        if !rows.by_key.is_empty() && filters.iter().any(|filter| !rows.label_names.contains(filter.name())) {
            return Err(Unusable::Separately);
        }
        let varying = selection.equal.iter().filter(|matcher| self.varying.iter().any(|name| name == matcher.name()));
        let own = rows.by_key.get(&key(varying.map(|matcher| matcher.value()))).into_iter().flatten();
        let matches = |labels: &Labels| filters.iter().all(|one| one.matches(labels.get(one.name()).unwrap_or("")));
        Ok(own.filter(|row| matches(&row.labels)).cloned().collect())
    }

    async fn rows(&self, client: &Client, t: i64) -> Result<Arc<Rows>, Unusable> {
        let mut cache = self.cache.lock().await;
        if cache.paused_until.is_some_and(|until| Instant::now() < until) {
            return Err(Unusable::Separately);
        }
        let is_outdated = |cached: &Cached| {
            matches!(cached.rows, Err(Unusable::Unavailable(_))) && cached.received.elapsed() > FAILURE_TIME
        };
        let mut cached = match cache.answers.remove(&t).filter(|cached| !is_outdated(cached)) {
            Some(cached) => cached,
            None => {
                let rows = self.fetch(client, t).await;
                if matches!(rows, Err(Unusable::Lasting)) {
                    tracing::info!(
                        query = self.text,
                        "rules cannot share this query, and send their own for {PAUSE:?}"
                    );
                    cache.paused_until = Some(Instant::now() + PAUSE);
                }
                Cached { rows, received: Instant::now(), unread: self.readers }
            }
        };
        let rows = cached.rows.clone();
        cached.unread -= 1;
        if cached.unread > 0 {
            let oldest = cache.answers.iter().min_by_key(|(_, cached)| cached.received).map(|(t, _)| *t);
            if let Some(oldest) = oldest.filter(|_| cache.answers.len() >= MAX_TIMES) {
                cache.answers.remove(&oldest);
            }
            cache.answers.insert(t, cached);
        }
        rows
    }

    async fn fetch(&self, client: &Client, t: i64) -> Result<Arc<Rows>, Unusable> {
        let answer = client.query(Query { max_bytes: MAX_BYTES, ..Query::instant("combined", &self.text, t) }).await;
        let mut answer = answer.map_err(|failure| match failure {
            Failure::Unavailable(text) => Unusable::Unavailable(text),
            Failure::Rejected(_) => Unusable::Lasting,
        })?;
        if answer.has_rebuilt_histograms || answer.has_promql_warnings() {
            return Err(Unusable::Lasting);
        }
        is_plain(&answer)?;
        answer.samples.sort_unstable_by(|a, b| a.labels.cmp(&b.labels));
        let mut rows = Rows { by_key: HashMap::new(), label_names: BTreeSet::new() };
        for row in answer.samples {
            // The selections differ in a replica label, or the series cannot be assigned for another reason.
            if self.varying.iter().any(|name| row.labels.get(name).is_none()) {
                return Err(Unusable::Lasting);
            }
            for (name, _) in row.labels.iter() {
                if !rows.label_names.contains(name) {
                    rows.label_names.insert(name.to_owned());
                }
            }
            let key = key(self.varying.iter().filter_map(|name| row.labels.get(name)));
            rows.by_key.entry(key).or_default().push(row);
        }
        Ok(Arc::new(rows))
    }
}
