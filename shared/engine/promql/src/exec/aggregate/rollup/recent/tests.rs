//! Compares the answers of a query that is refreshed with those without recent totals.

use super::*;
use crate::engine::{Engine, EngineOptions, QueryContext, Value};
use crate::memory::MemoryStorage;
use crate::source::{Queryable, SampleSource, SeriesStream, SourceError, SourceSeries};
use farview_model::rollup::{FUNC, Marker, Role};
use parking_lot::Mutex;
use proptest::prelude::*;

const MINUTE: i64 = 60_000;
/// The times of the roll-ups, which have no series.
const ROLLED: TimeRange = TimeRange { mint: 0, maxt: 96 * HOUR - 1 };

#[derive(Clone, Default)]
struct Kept(Arc<Mutex<HashMap<String, RecentTotals>>>);

struct Entry(Kept, String);

impl TotalsEntry for Entry {
    fn settled(&self) -> i64 {
        i64::MAX
    }

    fn take(&mut self) -> Option<RecentTotals> {
        self.0.0.lock().get(&self.1).cloned()
    }

    fn keep(self: Box<Self>, totals: RecentTotals) {
        self.0.0.lock().insert(self.1.clone(), totals);
    }
}

struct Rolled;

impl SampleSource for Rolled {
    fn read(&self, _: TimeRange, _: &mut Samples) -> Result<(), SourceError> {
        Ok(())
    }

    fn size_bytes(&self) -> usize {
        0
    }

    fn times(&self) -> TimeSet {
        TimeSet::from_iter([ROLLED])
    }
}

struct Once(Option<SourceSeries>);

impl SeriesStream for Once {
    fn next(&mut self) -> Result<Option<Vec<SourceSeries>>, SourceError> {
        Ok(self.0.take().map(|series| vec![series]))
    }
}

struct Source<'a> {
    pods: &'a MemoryStorage,
    kept: Option<&'a Kept>,
    /// The start of the last request for pods.
    read_from: Mutex<i64>,
}

impl Queryable for Source<'_> {
    fn select(&self, select: &Select) -> Result<Box<dyn SeriesStream>, SourceError> {
        if select.func == FUNC {
            let labels = Marker::new(Role::Complete, Labels::empty()).labels();
            return Ok(Box::new(Once(Some(SourceSeries { labels, samples: Box::new(Rolled) }))));
        }
        *self.read_from.lock() = select.range.mint;
        self.pods.select(select)
    }

    fn resolutions(&self) -> crate::resolution::Policy {
        crate::resolution::Policy::fixed(WINDOW)
    }

    fn rollups(&self) -> Option<TimeRange> {
        Some(ROLLED)
    }

    fn recent_totals(&self, _: &Select, key: &str) -> Option<Box<dyn TotalsEntry>> {
        Some(Box::new(Entry(self.kept?.clone(), key.to_owned())))
    }
}

/// Creates a counter for each list of distances between samples in ms, and growths. A negative growth is a reset.
fn pods(all: &[Vec<(i64, f64)>]) -> MemoryStorage {
    let mut storage = MemoryStorage::default();
    for (number, pod) in all.iter().enumerate() {
        let (mut samples, mut t, mut value) = (Samples::default(), ROLLED.maxt + 1, 0.0);
        for (distance, growth) in pod {
            (t, value) = (t + distance, if *growth >= 0.0 { value + growth } else { 1.0 });
            samples.push(t, if growth.is_nan() { f64::NAN } else { value });
        }
        let labels = [("__name__", "x_total"), ("job", &(number % 2).to_string()), ("pod", &number.to_string())];
        storage.add(Labels::from_pairs(labels), samples);
    }
    storage
}

/// Checks the answer that ends at a time. Returns the time for which it has read pods. Without a step, it is an instant query.
fn check(pods: &MemoryStorage, kept: &Kept, (range, step): (i64, Option<i64>), end: i64) -> i64 {
    let engine = Engine::new(EngineOptions { workers: 1, ..EngineOptions::default() }).unwrap();
    let [(found, read_from), (expected, _)] = [Some(kept), None].map(|kept| {
        let (source, context) = (Source { pods, kept, read_from: Mutex::default() }, QueryContext::default());
        let text = format!("sum by (job) (increase(x_total[{range}ms]))");
        let answer = match step {
            Some(step) => engine.range(&context, &source, &text, end - 60 * HOUR / step * step, end, step),
            None => engine.instant(&context, &source, &text, end),
        };
        let (Value::Vector(series) | Value::Matrix(series)) = answer.unwrap().value else { panic!("no series") };
        (series, source.read_from.into_inner())
    });
    assert_eq!(found.len(), expected.len());
    for (found, expected) in found.iter().zip(&expected) {
        assert_eq!((&found.labels, &found.timestamps), (&expected.labels, &expected.timestamps));
        assert!(found.values.iter().zip(&expected.values).all(|(a, b)| (a - b).abs() < 1e-6), "{found:?} {expected:?}");
    }
    end - read_from
}

#[test]
fn a_refresh_reads_only_the_last_minutes_unless_a_pod_continues_after_a_gap() {
    let steady = |minutes| vec![(MINUTE, 1.0); minutes];
    let pods = pods(&[steady(600), steady(170), [steady(240), vec![(50 * MINUTE, 7.0)], steady(300)].concat()]);
    let kept = Kept::default();
    let minutes = |end: i64| check(&pods, &kept, (48 * HOUR, None), ROLLED.maxt + 1 + end * MINUTE) / MINUTE;
    let all = 48 * 60 + 4;
    assert_eq!([180, 181, 190, 280, 285, 295, 310, 311].map(minutes), [all, 31, 40, 120, 35, all, all, 31]);
}

proptest! {
    #[test]
    fn recent_totals_change_no_answer(
        all in prop::collection::vec(prop::collection::vec((
            prop_oneof![40 => Just(MINUTE), 20 => 1..6 * MINUTE, 4 => (1..4i64).prop_map(|n| n * WINDOW), 2 => 1..90 * MINUTE],
            prop_oneof![30 => 0.0..100.0, 1 => Just(-1.0), 1 => Just(f64::NAN)],
        ), 0..120), 1..5),
        shape in prop_oneof![
            (12 * HOUR..60 * HOUR, Just(None)),
            (10 * MINUTE..9 * HOUR, (7 * MINUTE..40 * MINUTE).prop_map(Some)),
        ],
        moves in prop::collection::vec(-1..4i64, 1..25),
    ) {
        let (pods, kept, mut end) = (pods(&all), Kept::default(), ROLLED.maxt + 2 * HOUR);
        for steps in moves {
            end += steps * shape.1.unwrap_or(4 * MINUTE);
            check(&pods, &kept, shape, end);
        }
    }
}
