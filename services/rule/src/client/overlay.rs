//! Evaluates a query in the ruler, if the query service takes no [attached series](farview_storeapi::attached).
//!
//! Only the HTTP API of Farview's query service takes them. From any other, the ruler reads the stored samples of these series, and lays its
//! own over them. The query service still evaluates each part of the expression that reads none of them.
//!
//! For example, `errors:rate > 0 and on () sum(up) > 1` has a correction of `errors:rate`. The ruler reads `errors:rate[5m]` and
//! `sum(up) > 1`. A range has no stale markers, so it also reads `errors:rate`, which tells the series that have ended.
//!
//! The invariant: the result is that of a query service in which the attached samples have replaced the stored ones.

use super::{Failure, Query, selector_text};
use farview_model::{Labels, Matcher, Samples, Series, is_stale_nan};
use farview_promql::ast::{Expr, Extension, Node, ValueType, VectorSelector};
use farview_promql::engine::{Engine, QueryContext, Value};
use farview_promql::memory::MemoryStorage;
use farview_promql::source::EmptySource;
use farview_promql::{Queryable, Select, SeriesStream, SourceError};
use farview_rules::Sample;
use futures::future::try_join_all;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The only label of a selector that stands for a part of the expression. Its value is that part.
const PART: &str = "__part__";
/// Below this depth, the ruler evaluates all parts itself.
const MAX_DEPTH: usize = 24;

/// A query for the query service. Times are in ms.
#[derive(Debug)]
pub(super) struct Read {
    pub(super) text: String,
    pub(super) start: i64,
    pub(super) end: i64,
    /// 0 for an instant query.
    pub(super) step: i64,
    /// Whether the text is a range selector.
    pub(super) is_raw: bool,
}

/// The samples of some series, by their times.
type Table = BTreeMap<Labels, BTreeMap<i64, Sample>>;

fn add_to(table: &mut Table, samples: impl IntoIterator<Item = Sample>) {
    for sample in samples {
        table.entry(sample.labels.clone()).or_default().insert(sample.t, sample);
    }
}

/// Returns the samples of a series.
pub(super) fn samples_of(series: &Series) -> impl Iterator<Item = Sample> {
    let sample = |t, value, histogram| Sample { labels: series.labels.clone(), t, value, histogram };
    let floats = series.timestamps.iter().zip(&series.values).map(move |(t, value)| sample(*t, *value, None));
    floats.chain(series.histograms.iter().map(move |(t, histogram)| sample(*t, 0.0, Some(Arc::clone(histogram)))))
}

fn selects(matchers: &[Matcher], series: &Series) -> bool {
    matchers.iter().all(|matcher| matcher.matches(series.labels.get(matcher.name()).unwrap_or_default()))
}

/// Replaces the largest parts of an expression that read no attached series by selectors with the label [`PART`].
fn replace_parts(expr: &mut Expr, attached: &[Series], depth: usize) {
    let is_attached = |selector: &&VectorSelector| attached.iter().any(|series| selects(&selector.matchers, series));
    let selectors = expr.selectors();
    if expr.value_type() == ValueType::Vector && !selectors.is_empty() && !selectors.iter().any(is_attached) {
        let text = expr.to_string();
        // `start()` and `end()` would refer to another query.
        if !text.contains("@ start()") && !text.contains("@ end()") {
            let matchers = [Matcher::equal(PART, &text)].into();
            expr.node = Node::Vector(VectorSelector {
                name: None,
                matchers,
                offset: None,
                at: None,
                extension: Extension::None,
            });
            return;
        }
    }
    let operands: Vec<&mut Expr> = match &mut expr.node {
        _ if depth > MAX_DEPTH => Vec::new(),
        Node::Number(_) | Node::String(_) | Node::Vector(_) | Node::Matrix(_) => Vec::new(),
        Node::Subquery(subquery) => vec![&mut subquery.expr],
        Node::Paren(inner) => vec![inner],
        Node::Unary(unary) => vec![&mut unary.expr],
        Node::Binary(binary) => vec![&mut binary.lhs, &mut binary.rhs],
        Node::Aggregate(aggregate) => {
            aggregate.param.as_deref_mut().into_iter().chain([&mut *aggregate.expr]).collect()
        }
        // These depend on the selector itself.
        Node::Call(call) if matches!(call.func.name, "absent" | "timestamp" | "info") => {
            call.args.iter_mut().filter(|arg| !matches!(arg.unwrapped().node, Node::Vector(_))).collect()
        }
        Node::Call(call) => call.args.iter_mut().collect(),
    };
    operands.into_iter().for_each(|operand| replace_parts(operand, attached, depth + 1));
}

/// Makes the `stored` series visible at exactly those `steps` at which the query service has `shown` them.
fn show_at_steps(stored: &mut Table, shown: &Table, steps: &[i64], lookback: i64) {
    for (labels, samples) in shown {
        let own = stored.entry(labels.clone()).or_default();
        for (t, sample) in samples {
            // The query service may have a longer lookback.
            let oldest = t - lookback + 1;
            if own.range(oldest..=*t).next().is_none() {
                own.insert(oldest, Sample { t: oldest, ..sample.clone() });
            }
        }
    }
    for (labels, samples) in stored {
        let mut last_shown = i64::MIN;
        for t in steps {
            if shown.get(labels).is_some_and(|own| own.contains_key(t)) {
                last_shown = *t;
            } else if let Some((last, sample)) = samples.range(t - lookback + 1..=*t).next_back()
                && !is_stale_nan(sample.value)
            {
                // This is the earliest possible time. A later attached sample has a stale marker of its own when it ends.
                let end = (last_shown.max(*last) + 1).min(*t);
                samples.insert(end, Sample::stale(labels.clone(), end));
            }
        }
    }
}

/// Returns the stored samples that the engine needs for a selector.
async fn read_stored<F: Future<Output = Result<Vec<Sample>, Failure>>>(
    select: &Select,
    lookback: i64,
    read: &impl Fn(Read) -> F,
) -> Result<Table, Failure> {
    let end = select.range.maxt;
    let length = end - select.range.mint + 1;
    let part = select.matchers.iter().find(|matcher| matcher.name() == PART);
    let text = part.map_or_else(|| selector_text(&select.matchers), |part| part.value().to_owned());
    let mut stored = Table::new();
    if part.is_none() {
        let raw = Read { text: format!("{text}[{length}ms]"), start: end, end, step: 0, is_raw: true };
        add_to(&mut stored, read(raw).await?);
    }
    if select.window == 0 {
        let earlier_steps = (length - lookback).checked_div(select.step).unwrap_or(0).max(0);
        let steps = Vec::from_iter((0..=earlier_steps).rev().map(|number| end - number * select.step));
        let mut shown = Table::new();
        add_to(&mut shown, read(Read { text, start: steps[0], end, step: select.step, is_raw: false }).await?);
        if part.is_some() {
            stored.clone_from(&shown);
        }
        show_at_steps(&mut stored, &shown, &steps, lookback);
    }
    Ok(stored)
}

fn into_storage(table: Table) -> MemoryStorage {
    let mut storage = MemoryStorage::default();
    for (labels, by_time) in table {
        let mut samples = Samples::default();
        for Sample { t, value, histogram, .. } in by_time.into_values() {
            match histogram {
                Some(histogram) => samples.push_histogram(t, histogram),
                None => samples.push(t, value),
            }
        }
        storage.add(labels, samples);
    }
    storage
}

/// Identifies the request of a selector.
fn key(select: &Select) -> String {
    format!("{} {:?} {} {}", selector_text(&select.matchers), select.range, select.step, select.window)
}

/// The series of each selector. It notes the selectors that have not been read yet, so an evaluation tells what the next one needs.
#[derive(Default)]
struct Selections {
    known: BTreeMap<String, MemoryStorage>,
    wanted: Mutex<BTreeMap<String, Select>>,
}

impl Queryable for Selections {
    fn select(&self, select: &Select) -> Result<Box<dyn SeriesStream>, SourceError> {
        let key = key(select);
        let Some(storage) = self.known.get(&key) else {
            self.wanted.lock().insert(key, select.clone());
            return EmptySource.select(select);
        };
        storage.select(&Select { matchers: Vec::new(), ..select.clone() })
    }
}

/// Returns the result of a query with the `attached` series. Of several samples for one time, the last one counts. Returns `None` if the
/// query reads none of them. `read` sends a query to the query service.
pub(super) async fn evaluate<F: Future<Output = Result<Vec<Sample>, Failure>>>(
    engine: &Arc<Engine>,
    query: Query<'_>,
    attached: &[Series],
    read: impl Fn(Read) -> F,
) -> Result<Option<Vec<Sample>>, Failure> {
    let rejected = |error: farview_promql::engine::Error| Failure::Rejected(error.to_string());
    let mut expr = engine.parse(query.text).map_err(rejected)?;
    if !expr.selectors().iter().any(|selector| attached.iter().any(|series| selects(&selector.matchers, series))) {
        return Ok(None);
    }
    replace_parts(&mut expr, attached, 0);
    let expr = Arc::new(expr);
    let replica_labels = BTreeSet::from_iter(query.replica_labels.iter().map(String::as_str));
    let Query { start, end, step, .. } = query;
    let mut selections = Selections::default();
    loop {
        let own_engine = Arc::clone(engine);
        let own_expr = Arc::clone(&expr);
        let result;
        (result, selections) = farview_host::blocking(move || {
            let cx = QueryContext::default();
            let result = match step {
                0 => own_engine.instant_expr(&cx, &selections, &own_expr, start),
                _ => own_engine.range_expr(&cx, &selections, &own_expr, start, end, step),
            };
            (result, selections)
        })
        .await;
        let wanted = std::mem::take(selections.wanted.get_mut());
        if wanted.is_empty() {
            return Ok(Some(match result.map_err(rejected)?.value {
                Value::Matrix(all) => all.iter().flat_map(samples_of).collect(),
                other => farview_rules::samples_of(other).map_err(|error| Failure::Rejected(error.to_string()))?,
            }));
        }
        let lookback = engine.options().lookback_delta;
        let tables = try_join_all(wanted.values().map(|select| read_stored(select, lookback, &read))).await?;
        for ((key, select), mut table) in wanted.into_iter().zip(tables) {
            for series in attached.iter().filter(|series| selects(&select.matchers, series)) {
                let labels = series.labels.without(|name| replica_labels.contains(name));
                add_to(&mut table, samples_of(series).map(|sample| Sample { labels: labels.clone(), ..sample }));
            }
            selections.known.insert(key, into_storage(table));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_model::STALE_NAN_BITS;
    use farview_promql::engine::EngineOptions;
    use proptest::prelude::*;

    const INTERVAL: i64 = 60_000;
    const TIMES: usize = 20;
    const QUERIES: [&str; 10] = [
        "recorded",
        "recorded offset 90s > 1",
        "timestamp(recorded)",
        "absent(recorded{id='0'})",
        "sum(sum_over_time(recorded[3m])) + scalar(count(other))",
        "recorded * on (id) other",
        "recorded unless on (id) max by (id) (rate(other[4m])) > 0",
        "count_over_time((recorded > on (id) other)[5m:25s])",
        "sum(recorded) + sum(timestamp(other)) + sum(other @ end())",
        "count by (__name__) ({id='1'})",
    ];

    /// Returns a series with a sample for each value. 0 stands for a stale marker.
    fn series(labels: &[(&str, &str)], values: &[Option<u8>]) -> Series {
        let number = |value| if value == 0 { f64::from_bits(STALE_NAN_BITS) } else { f64::from(value) };
        let samples = (1..).zip(values).filter_map(|(at, value)| Some((at * INTERVAL, number((*value)?))));
        let (timestamps, values) = samples.unzip();
        Series { labels: Labels::from_pairs(labels.iter().copied()), timestamps, values, ..Series::default() }
    }

    fn answer(engine: &Engine, all: &[Series], Read { text, start, end, step, .. }: Read) -> Vec<Sample> {
        let mut table = Table::new();
        add_to(&mut table, all.iter().flat_map(samples_of));
        let storage = into_storage(table);
        let cx = QueryContext::default();
        let answer = match step {
            0 => engine.instant(&cx, &storage, &text, start),
            _ => engine.range(&cx, &storage, &text, start, end, step),
        };
        let (Value::Matrix(all) | Value::Vector(all)) = answer.unwrap().value else { panic!("{text}") };
        all.iter().flat_map(samples_of).collect()
    }

    fn comparable(samples: Vec<Sample>) -> BTreeSet<(Labels, i64, String)> {
        samples.into_iter().map(|sample| (sample.labels, sample.t, sample.value.to_string())).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn the_result_is_that_of_a_query_service_with_the_attached_samples(
            values in prop::collection::vec(prop::collection::vec(prop::option::of(0..4_u8), TIMES), 5),
            start in 0..25 * INTERVAL,
            step in prop::sample::select(vec![0, 25_000, INTERVAL, 7 * INTERVAL]),
        ) {
            let stored = [
                series(&[("__name__", "recorded"), ("id", "0")], &values[0]),
                series(&[("__name__", "other"), ("id", "0")], &values[1]),
                series(&[("__name__", "other"), ("id", "1")], &values[2]),
            ];
            let ends = values[0].iter().map(|value| value.filter(|value| *value == 0));
            let with_ends = Vec::from_iter(values[3].iter().zip(ends).map(|(value, end)| value.or(end)));
            let own = |replica| {
                [("0", &with_ends), ("1", &values[4])]
                    .map(|(id, values)| series(&[("__name__", "recorded"), ("id", id), ("replica", replica)], values))
            };
            let all = [&stored[..], &own("")].concat();
            let engine = Arc::new(Engine::new(EngineOptions { workers: 1, ..EngineOptions::default() }).unwrap());
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            let end = start + 9 * step;
            let replica_labels = ["replica".to_owned()];
            for text in QUERIES {
                let query = Query { end, step, replica_labels: &replica_labels, ..Query::instant("rule", text, start) };
                let read = |read| std::future::ready(Ok(answer(&engine, &stored, read)));
                let found = runtime.block_on(evaluate(&engine, query, &own("a"), read)).unwrap().unwrap();
                let expected = answer(&engine, &all, Read { text: text.to_owned(), start, end, step, is_raw: false });
                prop_assert_eq!(comparable(found), comparable(expected), "{}", text);
            }
        }
    }

    #[tokio::test]
    async fn the_query_service_evaluates_the_parts_without_attached_series() {
        let engine = Arc::new(Engine::new(EngineOptions { workers: 1, ..EngineOptions::default() }).unwrap());
        let texts = Mutex::new(BTreeSet::new());
        let read = |read: Read| {
            texts.lock().insert(read.text);
            std::future::ready(Ok(Vec::new()))
        };
        let query = Query::instant("rule", "max_over_time(recorded[1m]) and on () sum(rate(large[5m])) > 1", INTERVAL);
        evaluate(&engine, query, &[series(&[("__name__", "recorded")], &[Some(1)])], read).await.unwrap();
        assert_eq!(
            Vec::from_iter(texts.into_inner()),
            ["sum(rate(large[5m])) > 1", "{__name__=\"recorded\"}[60000ms]"]
        );
    }
}
