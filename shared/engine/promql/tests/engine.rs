//! Tests of the engine that Prometheus' scripts do not cover: order of results, limits, statistics, and regressions.

use farview_model::downsampled::Window;
use farview_model::{Budget, ErrorKind, FloatHistogram, Labels, Samples, TimeRange};
use farview_promql::annotations::Severity;
use farview_promql::engine::{Answer, Engine, EngineOptions, Error, QueryContext, Series, Value};
use farview_promql::memory::MemoryStorage;
use farview_promql::source::EmptySource;
use farview_promql::{Queryable, Select, SeriesStream, SourceError, SourceSeries, parse};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

const MINUTE: i64 = 60_000;

fn engine(workers: usize) -> Engine {
    Engine::new(EngineOptions { workers, parse: parse::Options::all(), ..EngineOptions::default() }).unwrap()
}

fn labels(text: &str) -> Labels {
    Labels::from_pairs(text.split(',').map(|pair| pair.split_once('=').unwrap()))
}

/// Creates series with one sample per minute, beginning at time 0. NaN means that there is no sample.
fn storage(series: &[(&str, &[f64])]) -> MemoryStorage {
    let mut storage = MemoryStorage::default();
    for (text, values) in series {
        let mut samples = Samples::default();
        for (i, value) in values.iter().enumerate().filter(|(_, value)| !value.is_nan()) {
            samples.push(i as i64 * MINUTE, *value);
        }
        storage.add(labels(text), samples);
    }
    storage
}

fn instant(storage: &MemoryStorage, query: &str, minute: i64) -> Result<Vec<Series>, Error> {
    match engine(1).instant(&QueryContext::default(), storage, query, minute * MINUTE)?.value {
        Value::Vector(series) => Ok(series),
        other => panic!("no vector: {other:?}"),
    }
}

fn range(storage: &MemoryStorage, query: &str, minutes: i64) -> Result<Vec<Series>, Error> {
    match engine(1).range(&QueryContext::default(), storage, query, 0, minutes * MINUTE, MINUTE)?.value {
        Value::Matrix(series) => Ok(series),
        other => panic!("no matrix: {other:?}"),
    }
}

fn values(series: &[Series]) -> Vec<(String, Vec<f64>)> {
    series.iter().map(|series| (series.labels.to_string(), series.values.clone())).collect()
}

/// Creates many series of two metrics, with gaps.
fn many() -> MemoryStorage {
    let mut storage = MemoryStorage::default();
    for i in 0..600u64 {
        let mut samples = Samples::default();
        let mut total = 0.1;
        let mut random = i + 1;
        for k in 0..80 {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            total = if random >> 60 == 0 { 0.3 } else { total + (random >> 40) as f64 / 1e5 };
            if random >> 33 & 7 != 0 {
                samples.push(k * MINUTE / 2, total);
            }
        }
        let le = ["0.1", "1", "10", "+Inf"][i as usize % 4];
        let name = if i % 2 == 0 { "even_total" } else { "odd_total" };
        let job = format!("job-{}", i % 7);
        let pod = format!("pod-{:03}", i / 4);
        storage.add(Labels::from_pairs([("__name__", name), ("job", &job), ("pod", &pod), ("le", le)]), samples);
    }
    storage
}

#[test]
fn rate_covers_the_window_if_it_begins_in_downsampled_data() {
    let window = |hour: i64| {
        let span = TimeRange::new(hour * 60 * MINUTE, (hour * 60 + 59) * MINUTE);
        Window { span, t: span.maxt, count: 60.0, resolution: 60 * MINUTE, is_uncertain: false, has_deltas: false }
    };
    let mut samples = Samples { windows: (0..12).map(window).collect(), ..Samples::default() };
    // The counter grows by one in each minute. It has one sample per hour for half a day, then one per minute.
    for minute in (59..720).step_by(60).chain(720..=1_470) {
        samples.push(minute * MINUTE, (1_000_000 + minute) as f64);
    }
    let mut storage = MemoryStorage::default();
    storage.add(labels("__name__=x"), samples);
    for minute in [1_441, 1_470] {
        let increase = instant(&storage, "increase(x[1d])", minute).unwrap()[0].values[0];
        assert!((increase - 1_440.0).abs() < 1e-6, "{minute}: {increase}");
    }
}

#[test]
fn results_do_not_depend_on_the_number_of_workers() {
    let storage = many();
    let ask = |engine: &Engine, query: &str| -> Answer {
        engine.range(&QueryContext::default(), &storage, query, 0, 40 * MINUTE, MINUTE).unwrap()
    };
    let one = engine(1);
    let four = engine(4);
    for query in [
        "even_total",
        "sum(rate(even_total[5m]))",
        "avg by (job) (odd_total)",
        "stddev by (job) (odd_total)",
        "topk by (job) (3, even_total)",
        "quantile by (job) (0.3, odd_total)",
        "count_values(\"v\", floor(odd_total))",
        "histogram_quantile(0.9, sum by (job, le) (rate(even_total[5m])))",
        "sum by (pod) (even_total) / on (pod) group_left sum by (pod) (odd_total)",
        "max_over_time(rate(even_total[5m])[10m:1m])",
        "even_total and on (pod) odd_total > 3",
    ] {
        let a = ask(&one, query);
        let b = ask(&four, query);
        assert!(matches!(&a.value, Value::Matrix(series) if !series.is_empty()), "{query}");
        assert_eq!(format!("{:?}", a.value), format!("{:?}", b.value), "{query}");
        let notes = |answer: &Answer| answer.annotations.texts(Severity::Info, query);
        assert_eq!(notes(&a), notes(&b), "{query}");
    }
}

/// Records the requests for series.
struct Recorder(Mutex<Vec<String>>, MemoryStorage);

impl Queryable for Recorder {
    fn select(&self, select: &Select) -> Result<Box<dyn SeriesStream>, SourceError> {
        let name = select.matchers[0].value().to_owned();
        self.0.lock().push(format!("open {name} {} {}", select.func, select.range.maxt - select.range.mint));
        self.1.select(select)
    }
}

/// A source whose streams fail at the first read.
struct Failing(Mutex<Vec<String>>);

struct Broken;

impl Queryable for Failing {
    fn select(&self, select: &Select) -> Result<Box<dyn SeriesStream>, SourceError> {
        self.0.lock().push(select.matchers[0].value().to_owned());
        Ok(Box::new(Broken))
    }
}

impl SeriesStream for Broken {
    fn next(&mut self) -> Result<Option<Vec<SourceSeries>>, SourceError> {
        Err(SourceError::new(ErrorKind::Unavailable, "the store is unavailable"))
    }
}

#[test]
fn all_selectors_are_opened_before_any_is_read() {
    let failing = Failing(Mutex::default());
    let query = "sum(a) / b + clamp(topk(scalar(c), d), scalar(e), 3) - max_over_time(f[5m:1m]) * info(g)";
    let error = engine(1).instant(&QueryContext::default(), &failing, query, 0).unwrap_err();
    assert_eq!(error.to_string(), "expanding series: the store is unavailable");
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    let mut asked = failing.0.into_inner();
    asked.sort();
    assert_eq!(asked, ["a", "b", "c", "d", "e", "f", "g", "target_info"]);
}

#[test]
fn selectors_request_the_required_range_and_name_the_enclosing_function() {
    let recorder = Recorder(Mutex::default(), MemoryStorage::default());
    let query = "sum(rate(a[10m] offset 1h)) + max by (x) (b) + (-c)";
    engine(1).instant(&QueryContext::default(), &recorder, query, 0).unwrap();
    let asked = recorder.0.into_inner();
    assert_eq!(asked, ["open a rate 599999", "open b max 299999", "open c  299999"]);
}

#[test]
fn memory_reservations_are_always_released() {
    let storage = many();
    let process = Budget::root("--query.memory", 0);
    for (limit, query) in
        [(0, "sort(even_total)"), (0, "sum(even_total)"), (20_000, "sum(even_total)"), (1, "odd_total")]
    {
        let budget = process.child("--query.memory-per-query", limit);
        let cx = QueryContext { budget: budget.clone(), ..QueryContext::default() };
        let answer = engine(2).range(&cx, &storage, query, 0, 40 * MINUTE, MINUTE);
        assert_eq!(answer.is_ok(), limit == 0, "{query}");
        if let Err(error) = answer {
            assert_eq!(error.kind(), ErrorKind::LimitExceeded);
            assert!(error.to_string().contains("--query.memory-per-query"), "{error}");
        } else {
            assert!(budget.peak() > 0);
        }
        assert_eq!((budget.used(), process.used()), (0, 0), "{query}");
    }
}

#[test]
fn label_values_that_functions_build_are_limited_and_reserved() {
    let join = |inner: String| format!("label_join({inner}, 'a', ''{})", ", 'a'".repeat(16));
    let replace = |inner: String| format!("label_replace({inner}, 'a', '{}', 'a', '(.*)')", "$1".repeat(16));
    let storage = many();
    for grow in [&join as &dyn Fn(String) -> String, &replace] {
        let nested = |series: &str, levels: usize| {
            (0..levels).fold(format!("label_replace({series}, 'a', 'x', '', '')"), |inner, _| grow(inner))
        };
        let largest = instant(&storage, &nested("vector(1)", 5), 0).unwrap();
        assert_eq!(largest[0].labels.get("a").map(str::len), Some(1 << 20));
        let error = instant(&storage, &nested("vector(1)", 7), 0).unwrap_err();
        assert!(error.to_string().contains("more than the limit of 1048576"), "{error}");
        // The aggregation keeps none of the long values.
        let query = format!("count({})", nested("even_total", 4));
        let cx = QueryContext { budget: Budget::root("--query.memory", 4 << 20), ..QueryContext::default() };
        let error = engine(1).instant(&cx, &storage, &query, 20 * MINUTE).unwrap_err();
        assert!(error.to_string().contains("--query.memory"), "{error}");
    }
}

#[test]
fn aggregation_memory_does_not_grow_with_the_number_of_series() {
    let peak = |series: u64| {
        let mut storage = MemoryStorage::default();
        for i in 0..series {
            let mut samples = Samples::default();
            (0..600).for_each(|k| samples.push(k * MINUTE, i as f64));
            storage.add(Labels::from_pairs([("__name__", "m"), ("i", &format!("{i:05}"))]), samples);
        }
        let cx = QueryContext::default();
        engine(1).range(&cx, &storage, "sum(m)", 0, 599 * MINUTE, MINUTE).unwrap();
        cx.budget.peak()
    };
    assert!(peak(2_000) < peak(200) * 2);
}

#[test]
fn queries_with_too_many_steps_are_rejected_before_evaluation() {
    let storage = storage(&[("__name__=m", &[1.0])]);
    let cx = QueryContext::default();
    for query in ["sum_over_time(m[1y:1ms])", "max_over_time(min_over_time(m[1d:1ms])[100y:1s])"] {
        let error = engine(1).instant(&cx, &storage, query, 0).unwrap_err();
        assert_eq!(error.to_string(), "query processing would load too many samples into memory in query execution");
    }
    let error = engine(1).range(&cx, &storage, "m", i64::MIN / 2, i64::MAX / 2, 1).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::LimitExceeded);
    assert!(cx.budget.peak() < 1 << 20, "an evaluation has used {} bytes", cx.budget.peak());
}

#[test]
fn cancelled_and_timed_out_queries_return_errors() {
    let storage = storage(&[("__name__=m", &[1.0])]);
    let cx = QueryContext::default();
    cx.cancelled.store(true, Ordering::Relaxed);
    let error = engine(1).instant(&cx, &storage, "m", 0).unwrap_err();
    assert_eq!(error.to_string(), "query was canceled in expression evaluation");
    let error = engine(1).instant(&QueryContext::with_timeout(Duration::ZERO), &storage, "m", 0).unwrap_err();
    assert_eq!(error.to_string(), "query timed out in expression evaluation");
}

#[test]
fn series_that_become_equal_are_an_error_without_delayed_name_removal() {
    let apart = storage(&[("__name__=a,x=1", &[1.0, 2.0, 3.0]), ("__name__=b,x=1", &[f64::NAN; 60])]);
    assert_eq!(range(&apart, "rate({x=\"1\"}[5m])", 3).unwrap().len(), 1);
    let a = [1.0, 2.0];
    let mut b = vec![f64::NAN; 20];
    b.extend([5.0, 6.0]);
    let apart = storage(&[("__name__=a,x=1", &a), ("__name__=b,x=1", &b)]);
    let error = range(&apart, "rate({x=\"1\"}[5m])", 25).unwrap_err();
    assert_eq!(error.to_string(), "vector cannot contain metrics with the same labelset");
    // Functions of single samples detect duplicates per step, and join parts of the same series.
    for query in ["abs({x=\"1\"})", "-{x=\"1\"}", "{x=\"1\"} * 2", "sum by (x) ({x=\"1\"})"] {
        assert_eq!(range(&apart, query, 25).unwrap().len(), 1, "{query}");
    }
    assert_eq!(values(&range(&apart, "max_over_time(abs({x=\"1\"})[30m:1m])", 25).unwrap())[0].1[25], 6.0);
    let together = storage(&[("__name__=a,x=1", &[1.0]), ("__name__=b,x=1", &[2.0])]);
    for query in ["abs({x=\"1\"})", "-{x=\"1\"}", "{x=\"1\"} * 2", "timestamp({x=\"1\"})"] {
        assert!(range(&together, query, 1).is_err(), "{query}");
    }
}

#[test]
fn duplicates_on_the_one_side_matter_only_at_steps_of_the_many_side() {
    let gap = f64::NAN;
    let one = storage(&[
        ("__name__=many,x=1", &[gap, gap, 3.0]),
        ("__name__=one,x=1,y=1", &[1.0, 1.0]),
        ("__name__=one,x=1,y=2", &[1.0]),
    ]);
    let cx = QueryContext { lookback_delta: Some(MINUTE), ..QueryContext::default() };
    let ask = |storage: &MemoryStorage| engine(1).range(&cx, storage, "many + on (x) one", 0, 2 * MINUTE, MINUTE);
    assert!(ask(&one).is_ok());
    let two = storage(&[
        ("__name__=many,x=2", &[5.0]),
        ("__name__=one,x=1,y=1", &[1.0, 1.0]),
        ("__name__=one,x=1,y=2", &[1.0]),
    ]);
    let text = ask(&two).unwrap_err().to_string();
    assert!(text.starts_with("found duplicate series for the match group {x=\"1\"} on the right hand-side"), "{text}");
}

#[test]
fn a_reset_before_the_window_is_ignored() {
    let storage = storage(&[("__name__=c_total", &[9.0, 1.0, 2.0, 3.0, 4.0])]);
    let answer = range(&storage, "resets(c_total[2m])", 4).unwrap();
    assert_eq!(answer[0].values, [0.0, 1.0, 0.0, 0.0, 0.0]);
    let answer = range(&storage, "increase(c_total[2m])", 4).unwrap();
    assert_eq!(answer[0].values[1..], [2.0, 2.0, 2.0]);
}

#[test]
fn topk_selects_the_first_of_equal_series() {
    let series: Vec<String> = (0..9).map(|i| format!("__name__=m,i={i}")).collect();
    let series: Vec<(&str, &[f64])> = series.iter().map(|text| (text.as_str(), &[1.0, 1.0][..])).collect();
    let storage = storage(&series);
    let names = |series: Vec<Series>| series.iter().map(|s| s.labels.get("i").unwrap().to_owned()).collect::<String>();
    assert_eq!(names(instant(&storage, "topk(3, m)", 0).unwrap()), "012");
    assert_eq!(names(instant(&storage, "bottomk(3, m)", 0).unwrap()), "012");
    assert_eq!(names(range(&storage, "topk(4, m)", 1).unwrap()), "0123");
}

#[test]
fn nested_subqueries_with_offsets_read_the_whole_range() {
    let rising: Vec<f64> = (0..60).map(f64::from).collect();
    let storage = storage(&[("__name__=m", &rising)]);
    let query = "max_over_time((min_over_time(m[2m:1m] offset 5m))[10m:1m] offset 10m)";
    assert_eq!(instant(&storage, query, 59).unwrap()[0].values, [43.0]);
    assert_eq!(instant(&storage, "sum_over_time(m[3m:2m])", 10).unwrap()[0].values, [18.0]);
}

#[test]
fn groups_without_labels_have_no_name() {
    let storage = storage(&[("__name__=a,x=1", &[1.0]), ("__name__=b,x=1", &[2.0])]);
    for query in ["sum without () ({x=\"1\"})", "sum without (y) ({x=\"1\"})", "sum by (x) ({x=\"1\"})"] {
        assert_eq!(values(&instant(&storage, query, 0).unwrap()), [("{x=\"1\"}".to_owned(), vec![3.0])], "{query}");
    }
}

#[test]
fn signed_zeros_and_nan_survive_aggregation() {
    let storage = storage(&[("__name__=m,x=1", &[-0.0])]);
    for query in ["sum(m)", "min(m)", "max(m)", "sum_over_time(m[1m])", "topk(1, m)"] {
        let value = instant(&storage, query, 0).unwrap()[0].values[0];
        // A compensated sum finally adds its compensation, which is +0.
        let negative = !query.starts_with("sum");
        assert_eq!((value, value.is_sign_negative()), (0.0, negative), "{query}");
    }
}

#[test]
fn explain_returns_the_operators_and_analyze_their_cost() {
    let engine = engine(1);
    let query = "sum by (job) (rate(m[5m])) / scalar(vector(2))";
    let tree = engine.explain(&EmptySource, query, 0, 600_000, 60_000).unwrap();
    assert_eq!(tree.name, "[binary] /");
    assert_eq!(tree.children[0].name, "[aggregate] sum by (job)");
    assert_eq!(tree.children[0].children[0].name, "[matrixSelector] rate(m[5m])");
    let storage = many();
    let cx = QueryContext { analyze: true, ..QueryContext::default() };
    let answer = engine.range(&cx, &storage, "sum(rate(even_total[5m]))", 0, 40 * MINUTE, MINUTE).unwrap();
    let sum = answer.analysis.unwrap();
    assert_eq!((sum.series, sum.children[0].series), (1, 300));
    assert!(sum.nanos >= sum.children[0].nanos);
    assert_eq!(sum.children[0].samples, answer.stats.total_samples, "a selector reports the samples that it processed");
}

#[test]
fn stats_count_the_samples_of_every_window() {
    let storage = storage(&[("__name__=m", &[1.0, 2.0, 3.0, 4.0, 5.0, 6.0])]);
    let answer =
        |query: &str| engine(1).range(&QueryContext::default(), &storage, query, 0, 5 * MINUTE, MINUTE).unwrap();
    assert_eq!(answer("m").stats.total_samples, 6);
    let rate = answer("rate(m[2m])").stats;
    assert_eq!((rate.total_samples, rate.samples_read, rate.series), (11, 6, 1));
}

#[test]
fn stats_weight_histograms_and_ignore_info_metrics() {
    let mut storage = storage(&[
        ("__name__=m,instance=a,job=b", &[1.0, 2.0]),
        ("__name__=target_info,instance=a,job=b,version=1", &[1.0, 1.0]),
    ]);
    let mut samples = Samples::default();
    (0..2).for_each(|i| samples.push_histogram(i * MINUTE, Arc::new(FloatHistogram::default())));
    storage.add(labels("__name__=h"), samples);
    let total = |query: &str| {
        let answer = engine(1).range(&QueryContext::default(), &storage, query, 0, MINUTE, MINUTE).unwrap();
        let Value::Matrix(series) = answer.value else { panic!("no matrix") };
        assert_eq!(series.len(), 1, "{query}");
        answer.stats.total_samples
    };
    assert_eq!(total("info(m)"), 2);
    assert_eq!(total("histogram_sum(h)"), total("h"));
    assert!(total("h") > 2);
    assert_eq!(total("timestamp(h)"), 2);
}

#[test]
fn annotations_include_parentheses_of_step_invariant_arguments() {
    let storage = storage(&[("__name__=m,le=1", &[1.0, 1.0]), ("__name__=m,le=+Inf", &[1.0, 1.0])]);
    for (query, column) in [
        ("histogram_quantile((2), m)", 20),
        ("histogram_quantile(((2)), (m))", 20),
        ("histogram_quantile((2), m @ 60)", 21),
        ("histogram_quantile((time()), m)", 21),
        ("quantile_over_time((2), m[5m])", 20),
        ("quantile((2), m)", 11),
    ] {
        let answer = engine(1).instant(&QueryContext::default(), &storage, query, MINUTE).unwrap();
        let texts = answer.annotations.texts(Severity::Warning, query);
        assert!(texts.len() == 1 && texts[0].ends_with(&format!("(1:{column})")), "{query}: {texts:?}");
    }
}

#[test]
fn stats_attribute_samples_to_the_step_that_read_them() {
    let storage = storage(&[("__name__=m", &[1.0, 2.0, 3.0, 4.0, 5.0, 6.0])]);
    let engine = Engine::new(EngineOptions { per_step_stats: true, ..EngineOptions::default() }).unwrap();
    for (query, read) in [
        ("m", [1, 1, 1]),
        ("m offset 1m", [1, 1, 1]),
        ("sum_over_time(m[10s])", [1, 1, 1]),
        ("sum_over_time(m[10s] offset 30s)", [0, 0, 0]),
        ("sum_over_time(m[3m])", [3, 1, 1]),
        ("m @ 60", [1, 0, 0]),
        ("sum_over_time(m[1m:30s])", [0, 0, 6]),
    ] {
        let answer = engine.range(&QueryContext::default(), &storage, query, 2 * MINUTE, 4 * MINUTE, MINUTE).unwrap();
        let steps: Vec<u64> = answer.stats.samples_read_per_step.iter().map(|(_, samples)| *samples).collect();
        assert_eq!(steps.iter().sum::<u64>(), answer.stats.samples_read, "{query}");
        assert_eq!(steps, read, "{query}");
    }
}

#[test]
fn extreme_timestamps_do_not_cause_internal_errors() {
    let storage = storage(&[("__name__=m", &[1.0])]);
    for query in
        ["m offset 200y", "rate(m[200y])", "m @ 9223372036854775", "m offset -250y", "sum_over_time(m[10m:5m] @ -9e15)"]
    {
        let at = engine(1).instant(&QueryContext::default(), &storage, query, 9_000_000_000_000_000_000);
        assert!(at.is_ok() || at.is_err_and(|error| error.kind() != ErrorKind::Internal), "{query}");
    }
    assert!(TimeRange::ALL.contains(0));
}

#[test]
fn the_largest_accepted_trees_can_be_evaluated() {
    let storage = storage(&[("__name__=m", &[1.0])]);
    let limits = parse::Limits::default();
    let chain = vec!["m"; limits.height - 10].join(" + ");
    assert_eq!(instant(&storage, &chain, 0).unwrap()[0].values, [(limits.height - 10) as f64]);
    let deep = format!("{}m{}", "abs(".repeat(limits.depth - 8), ")".repeat(limits.depth - 8));
    assert_eq!(instant(&storage, &deep, 0).unwrap()[0].values, [1.0]);
}

#[test]
fn invalid_duration_expressions_are_query_errors() {
    let storage = storage(&[("__name__=m", &[1.0])]);
    for query in ["rate(m[5m - 5m])", "m offset (1 / 0)", "sum_over_time(m[5m:step()])"] {
        assert_eq!(instant(&storage, query, 0).unwrap_err().kind(), ErrorKind::Invalid, "{query}");
    }
}

#[test]
fn subqueries_join_the_parts_of_a_series() {
    let gap = f64::NAN;
    let first = [1.0, 2.0, gap, gap, gap];
    let second = [gap, gap, gap, 4.0, 3.0];
    let storage =
        storage(&[("__name__=m,x=1", &[1.0; 5]), ("__name__=n,x=1,y=1", &first), ("__name__=n,x=1,y=2", &second)]);
    for delayed_name_removal in [false, true] {
        let options = EngineOptions { delayed_name_removal, lookback_delta: MINUTE, ..EngineOptions::default() };
        let engine = Engine::new(options).unwrap();
        let query = "count_over_time((m * on (x) n)[5m:1m])";
        let answer = engine.instant(&QueryContext::default(), &storage, query, 4 * MINUTE).unwrap();
        let Value::Vector(series) = answer.value else { panic!("no vector") };
        assert_eq!(values(&series), [("{x=\"1\"}".to_owned(), vec![4.0])]);
    }
}

/// Regressions found by comparing random queries with Prometheus (`integration/tests/differential.rs`).
#[test]
fn regressions_found_by_random_queries() {
    let rising = [1.0, 2.0, 3.0];
    let data = storage(&[("__name__=a,x=1", &rising), ("__name__=b,x=1", &rising), ("__name__=c,x=1,y=1", &rising)]);
    let one = |query: &str| values(&instant(&data, query, 1).unwrap());
    // Series with different metric names become equal without them, but `absent_over_time` ignores labels.
    assert_eq!(one("absent_over_time({x=\"1\"}[1m])"), []);
    // Go's math.Max(NaN, +Inf) is +Inf.
    assert_eq!(one("clamp_min(vector(NaN), Inf)")[0].1, [f64::INFINITY]);
    assert_eq!(one("clamp_max(vector(NaN), -Inf)")[0].1, [f64::NEG_INFINITY]);
    assert!(one("clamp_min(vector(NaN), 1)")[0].1[0].is_nan());
    let said = |query: &str| {
        let answer = engine(1).instant(&QueryContext::default(), &data, query, MINUTE).unwrap();
        let of = |severity| answer.annotations.shown(severity, query);
        [of(Severity::Warning), of(Severity::Info)].concat()
    };
    // There is no annotation if nothing is evaluated.
    assert_eq!(said("quantile_over_time(2, none[5m])"), [""; 0]);
    let out_of_range = "PromQL warning: quantile value should be between 0 and 1, got 2";
    assert_eq!(said("quantile_over_time(2, a[5m])"), [format!("{out_of_range} (1:20)")]);
    // The position is that of the last evaluated expression, without its parentheses.
    assert_eq!(said("quantile(2, a) + quantile(2, a)"), [format!("{out_of_range} (1:27)")]);
    let missing = "PromQL warning: bucket label \"le\" is missing or has a malformed value of \"\"";
    assert_eq!(said("histogram_quantile(0.5, (a))"), [format!("{missing} (1:26)")]);
}

#[test]
fn topk_replaces_the_same_of_equal_values_as_prometheus() {
    // The heap is full after three equal values. A greater value replaces the first of them.
    let values = [1.0, 1.0, 1.0, 2.0];
    let series: Vec<String> = (0..4).map(|i| format!("__name__=m,i={i}")).collect();
    let series: Vec<(&str, &[f64])> =
        series.iter().zip(&values).map(|(text, value)| (text.as_str(), std::slice::from_ref(value))).collect();
    let mut names: Vec<_> = instant(&storage(&series), "topk(3, m)", 0)
        .unwrap()
        .iter()
        .map(|series| series.labels.get("i").unwrap().to_owned())
        .collect();
    names.sort();
    assert_eq!(names, ["1", "2", "3"]);
}

#[test]
fn x_functions_include_the_sample_before_the_window() {
    let none = f64::NAN;
    let storage = storage(&[
        ("__name__=m,a=1", &[0.0, 10.0, 20.0, 25.0, 2.0, 8.0, 8.0, 9.5]),
        // This series begins with the value 5 and stays there.
        ("__name__=m,a=2", &[none, none, none, 5.0, 5.0, 5.0, 5.0, 5.0]),
    ]);
    for (query, first, second) in [
        ("xincrease(m[2m])", [0.0, 10.0, 20.0, 15.0, 7.0, 8.0, 6.0, 1.5], vec![5.0, 5.0, 5.0, 0.0, 0.0]),
        ("xdelta(m[2m])", [0.0, 10.0, 20.0, 15.0, -18.0, -17.0, 6.0, 1.5], vec![0.0; 5]),
        ("round(120 * xrate(m[2m]), 0.01)", [0.0, 10.0, 20.0, 15.0, 7.0, 8.0, 6.0, 1.5], vec![0.0; 5]),
    ] {
        let answer = values(&range(&storage, query, 7).unwrap());
        assert_eq!(answer[0].1, first, "{query}");
        assert_eq!(answer[1].1, second, "{query}");
    }
}

#[test]
fn x_functions_are_anchored_for_native_histograms() {
    let mut samples = Samples::default();
    for (i, count) in [1.0, 4.0, 9.0, 2.0, 7.0].into_iter().enumerate() {
        let histogram = FloatHistogram { count, sum: count, ..FloatHistogram::default() };
        samples.push_histogram(i as i64 * MINUTE, Arc::new(histogram));
    }
    let mut storage = MemoryStorage::default();
    storage.add(labels("__name__=h"), samples);
    for (ours, prometheus) in
        [("xincrease(h[2m])", "increase(h[2m] anchored)"), ("xrate(h[1m])", "rate(h[1m] anchored)")]
    {
        let ask = |query: &str| values(&range(&storage, &format!("histogram_count({query})"), 4).unwrap());
        assert_eq!(ask(ours), ask(prometheus), "{ours}");
        assert!(!ask(ours).is_empty(), "{ours}");
    }
}

#[test]
fn topk_selects_equal_samples_in_label_order() {
    let storage = storage(&[("__name__=m,a=3", &[1.0]), ("__name__=m,a=1", &[1.0]), ("__name__=m,a=2", &[1.0])]);
    for query in ["topk(2, m)", "bottomk(2, m)"] {
        let taken: Vec<String> =
            values(&range(&storage, query, 0).unwrap()).into_iter().map(|(labels, _)| labels).collect();
        assert_eq!(taken, ["{__name__=\"m\", a=\"1\"}", "{__name__=\"m\", a=\"2\"}"], "{query}");
    }
}

#[test]
fn syntax_trees_have_null_for_durations_that_are_no_expressions() {
    let tree = |query: &str| farview_promql::json::tree(&engine(1).parse(query).unwrap());
    for (query, keys) in [("m", 1), ("m offset 1m", 1), ("m[5m]", 2), ("m[5m:]", 3)] {
        for (i, key) in ["offsetExpr", "rangeExpr", "stepExpr"].into_iter().enumerate() {
            assert_eq!(tree(query).get(key), (i < keys).then_some(&serde_json::Value::Null), "{query} {key}");
        }
    }
    assert_eq!(tree("m[5m * 2]")["rangeExpr"]["op"], "*");
}

#[test]
fn annotations_about_a_subquery_point_to_the_start_of_the_query() {
    let storage = storage(&[("__name__=m", &[1.0, 2.0, 3.0, 4.0, 5.0, 6.0])]);
    for (query, position) in
        [("increase(m[5m:] offset 33s)", "(1:1)"), ("1 + rate((m[5m:]))", "(1:1)"), ("increase(m[5m])", "(1:10)")]
    {
        let answer = engine(1).instant(&QueryContext::default(), &storage, query, 5 * MINUTE).unwrap();
        let infos = answer.annotations.texts(Severity::Info, query);
        assert!(infos.len() == 1 && infos[0].ends_with(position), "{query}: {infos:?}");
    }
}
