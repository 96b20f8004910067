//! Builds the series of Prometheus from the entries of its write-ahead log, within a limit for the memory.
//!
//! A metric is kept with all of its samples or not at all. It is given up for anything but floats in order.

use super::labels::{Label, LabelPool};
use super::series::Series;
use farview_model::{Labels, METRIC_NAME, Matcher, TimeRange};
use farview_prometheus::WalEntry;
use farview_series::ChunkSeries;
use hashbrown::{HashMap, HashSet};
use std::collections::BTreeMap;

/// Number of consecutive series whose places are stored together. Prometheus numbers its series without gaps.
const PAGE: u64 = 64;
/// Memory of a metric, of a series, and of an entry in a hash table, without their texts and samples. In bytes.
const METRIC_OVERHEAD: usize = 512;
const SERIES_OVERHEAD: usize = size_of::<Series>() + 96;
const ENTRY_OVERHEAD: usize = 32;
/// A metric that is requested once is worth as much as this number of metrics of its size without requests.
const REQUEST_WEIGHT: u64 = 1_000;

/// The number of requests for each metric.
pub(super) type Demand = HashMap<Box<[u8]>, u64>;

/// The position of a series in [`Table::series`] plus [`FIRST`], or one of these values.
type Place = u32;
const UNKNOWN: Place = 0;
const IGNORED: Place = 1;
const FIRST: Place = 2;

#[derive(Default)]
struct Metric {
    /// Positions in [`Table::series`]. `None` after the metric was given up.
    series: Option<BTreeMap<Box<[Label]>, usize>>,
    bytes: usize,
    requests: u64,
}

#[derive(Default)]
pub(super) struct Table {
    /// Earlier samples are ignored, in ms.
    from: i64,
    /// Prometheus has no samples in order before this time, although the log may have some. In ms.
    pub(super) oldest: i64,
    max_bytes: usize,
    bytes: usize,
    /// The requests before this table was created.
    demand: Demand,
    names: HashMap<Box<[u8]>, usize>,
    metrics: Vec<Metric>,
    labels: LabelPool,
    /// Each one with the position of its metric.
    series: Vec<Option<Box<(usize, Series)>>>,
    places: HashMap<u64, Box<[Place; PAGE as usize]>>,
    /// Series with samples whose labels are not in the log yet. They may belong to any metric.
    unnamed: HashSet<u64>,
}

impl Table {
    pub(super) fn new(from: i64, oldest: i64, max_bytes: usize, demand: Demand) -> Self {
        Self { from, oldest, max_bytes, demand, ..Self::default() }
    }

    /// Returns an estimate of the memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.labels.bytes()
    }

    /// Reports whether the numbers of the series alone exceed the limit. The table then ignores all entries.
    pub(super) fn is_overfull(&self) -> bool {
        self.bytes() > self.max_bytes
    }

    /// Returns the requests for the next table. Earlier ones count less.
    pub(super) fn demand(&self) -> Demand {
        let requested = self.names.iter().filter(|(_, at)| self.metrics[**at].requests > 0);
        requested.map(|(name, at)| (name.clone(), self.metrics[*at].requests * 3 / 4)).collect()
    }

    pub(super) fn apply(&mut self, entry: WalEntry<'_>) {
        match entry {
            _ if self.is_overfull() => return,
            WalEntry::Series(number, labels) => self.add_series(number, labels),
            WalEntry::Sample(_, t, _) | WalEntry::Histogram(_, t, _) if t < self.from => {}
            WalEntry::Sample(number, t, value) => {
                self.change(number, value.filter(|_| t >= self.oldest).map(|v| (t, v)))
            }
            WalEntry::Deletion(number) | WalEntry::Histogram(number, ..) => self.change(number, None),
        }
        if self.is_overfull() {
            self.make_room();
        }
    }

    fn add_series(&mut self, number: u64, labels: &[(&[u8], &[u8])]) {
        let name = labels.iter().find(|(name, _)| *name == METRIC_NAME.as_bytes()).map_or(&[][..], |(_, value)| value);
        let metric = self.names.get(name).copied().unwrap_or_else(|| {
            // Prometheus confirms the table by the metric `up`.
            let requests = self.demand.remove(name).unwrap_or(0) + u64::from(name == b"up");
            self.bytes += METRIC_OVERHEAD + name.len();
            self.names.insert(name.into(), self.metrics.len());
            self.metrics.push(Metric { series: Some(BTreeMap::new()), bytes: 0, requests });
            self.metrics.len() - 1
        });
        let place = self.place_for(metric, labels).filter(|_| !self.unnamed.contains(&number));
        if place.is_none() {
            self.unnamed.remove(&number);
            self.give_up(metric);
        }
        let page = self.places.entry(number / PAGE).or_insert_with(|| {
            self.bytes += ENTRY_OVERHEAD + PAGE as usize * size_of::<Place>();
            Box::new([UNKNOWN; _])
        });
        page[(number % PAGE) as usize] = place.unwrap_or(IGNORED);
    }

    fn place_for(&mut self, metric: usize, labels: &[(&[u8], &[u8])]) -> Option<Place> {
        let Metric { series, bytes, .. } = &mut self.metrics[metric];
        let series = series.as_mut()?;
        let texts = labels.iter().map(|(name, value)| str::from_utf8(name).ok().zip(str::from_utf8(value).ok()));
        let labels = Labels::from_sorted(texts.collect::<Option<Vec<_>>>()?)?;
        let labels: Box<[Label]> = labels.iter().map(|(name, value)| self.labels.intern(name, value)).collect();
        let size = SERIES_OVERHEAD + size_of_val(&*labels);
        let at = *series.entry(labels).or_insert_with(|| {
            *bytes += size;
            self.bytes += size + 2 * size_of::<usize>();
            self.series.push(Some(Box::new((metric, Series::default()))));
            self.series.len() - 1
        });
        // A series gets a new number after Prometheus has dropped it with its samples.
        self.series[at].as_ref()?.1.is_empty().then_some(Place::try_from(at).ok()?.checked_add(FIRST)?)
    }

    /// Adds a sample to a series. `None` stands for any other change.
    fn change(&mut self, number: u64, sample: Option<(i64, f64)>) {
        let place = self.places.get(&(number / PAGE)).map_or(UNKNOWN, |page| page[(number % PAGE) as usize]);
        if place == UNKNOWN && self.unnamed.insert(number) {
            self.bytes += ENTRY_OVERHEAD;
        }
        let found = place.checked_sub(FIRST).and_then(|at| self.series[at as usize].as_deref_mut());
        let Some(&mut (metric, ref mut series)) = found else { return };
        let Some(growth) = sample.and_then(|(t, value)| series.push(t, value)) else { return self.give_up(metric) };
        for bytes in [&mut self.bytes, &mut self.metrics[metric].bytes] {
            *bytes = bytes.saturating_add_signed(growth);
        }
    }

    fn give_up(&mut self, metric: usize) {
        let Metric { series, bytes, .. } = &mut self.metrics[metric];
        for (labels, at) in series.take().into_iter().flatten() {
            self.series[at] = None;
            labels.into_iter().for_each(|label| self.labels.release(label));
        }
        self.bytes -= std::mem::take(bytes);
    }

    /// Frees a tenth of the memory. The metrics with the fewest requests for their size go first.
    fn make_room(&mut self) {
        let worth = |Metric { bytes, requests, .. }: &Metric| (1 + REQUEST_WEIGHT * requests) as f64 / *bytes as f64;
        let mut kept = Vec::from_iter((0..self.metrics.len()).filter(|at| self.metrics[*at].bytes > 0));
        kept.sort_by(|a, b| worth(&self.metrics[*b]).total_cmp(&worth(&self.metrics[*a])));
        while let Some(metric) = kept.pop().filter(|_| self.bytes() > self.max_bytes / 10 * 9) {
            self.give_up(metric);
        }
    }

    fn series_of(&self, name: &str) -> Option<&BTreeMap<Box<[Label]>, usize>> {
        let metric = &self.metrics[*self.names.get(name.as_bytes())?];
        metric.series.as_ref().filter(|_| self.unnamed.is_empty() && !self.is_overfull())
    }

    /// Returns the names of the metrics that the table has.
    pub(super) fn metric_names(&self) -> impl Iterator<Item = &str> {
        let names = self.names.keys().filter_map(|name| str::from_utf8(name).ok());
        names.filter(|name| !name.is_empty() && self.series_of(name).is_some())
    }

    /// Leaves a metric to Prometheus.
    pub(super) fn remove(&mut self, name: &str) {
        if let Some(metric) = self.names.get(name.as_bytes()) {
            self.give_up(*metric);
        }
    }

    /// Counts a request for a metric. Returns the number of its series if the table has them.
    pub(super) fn request(&mut self, name: &str) -> Option<usize> {
        self.metrics[*self.names.get(name.as_bytes())?].requests += 1;
        self.count(name)
    }

    /// Returns the number of series of a metric if the table has them.
    pub(super) fn count(&self, name: &str) -> Option<usize> {
        self.series_of(name).map(BTreeMap::len)
    }

    /// Returns the sorted series of a metric that match, with the chunks that overlap `range`.
    pub(super) fn select(&self, name: &str, matchers: &[Matcher], range: TimeRange) -> Option<Vec<ChunkSeries>> {
        // Consecutive series mostly fail the same matcher, so that one is tested first.
        let mut matchers =
            Vec::from_iter(matchers.iter().filter(|one| one.name() != METRIC_NAME || !one.matches(name)));
        let mut matches = |labels: &[Label]| {
            let value = |name: &str| labels.iter().find(|label| label.0 == name).map_or("", |label| &label.1);
            let failed = matchers.iter().position(|one| !one.matches(value(one.name())));
            failed.inspect(|at| matchers.swap(0, *at)).is_none()
        };
        let found = self.series_of(name)?.iter().filter(|(labels, _)| matches(labels)).map(|(labels, at)| {
            let labels = Labels::from_sorted(labels.iter().map(|label| (label.0.as_str(), label.1.as_str())))?;
            Some(ChunkSeries { labels, chunks: self.series[*at].as_ref()?.1.chunks(range).collect() })
        });
        found.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use WalEntry::{Deletion, Sample};

    fn add(table: &mut Table, number: u64, name: &str, pod: &str) {
        table.apply(WalEntry::Series(number, &[(METRIC_NAME.as_bytes(), name.as_bytes()), (b"pod", pod.as_bytes())]));
    }

    #[test]
    fn a_metric_is_given_up_if_prometheus_may_have_other_samples() {
        let again: &[(&[u8], &[u8])] = &[(b"__name__", b"a"), (b"pod", b"x")];
        for (entry, is_kept) in [
            (Sample(1, 31, Some(2.0)), true),
            (Sample(1, 30, Some(1.0)), true),
            (Sample(1, 9, None), true),
            (Sample(1, 30, Some(2.0)), false),
            (Sample(1, 29, Some(1.0)), false),
            (Sample(1, 31, None), false),
            (Sample(2, 19, Some(1.0)), false),
            (Deletion(1), false),
            (WalEntry::Series(4, again), false),
        ] {
            let mut table = Table::new(10, 20, 1 << 20, Demand::new());
            for (number, name, pod) in [(1, "a", "x"), (2, "a", "y"), (3, "b", "x")] {
                add(&mut table, number, name, pod);
            }
            table.apply(Sample(1, 30, Some(1.0)));
            table.apply(entry);
            assert_eq!([table.request("a"), table.request("b")], [is_kept.then_some(2), Some(1)], "{entry:?}");
        }
    }

    #[test]
    fn no_metric_is_served_while_a_sample_has_no_labels() {
        let mut table = Table::new(0, 0, 1 << 20, Demand::new());
        add(&mut table, 1, "a", "x");
        table.apply(Sample(2, 5, Some(1.0)));
        assert_eq!(table.request("a"), None);
        add(&mut table, 2, "b", "x");
        assert_eq!([table.request("a"), table.request("b")], [Some(1), None]);
    }

    #[test]
    fn small_and_requested_metrics_stay_within_the_limit() {
        let fill = |demand| {
            let mut table = Table::new(0, 0, 120_000, demand);
            let names = [("small", 10), ("medium", 100), ("large", 150)];
            for (number, name) in (0..).zip(names.into_iter().flat_map(|(name, count)| vec![name; count])) {
                add(&mut table, number, name, &number.to_string());
            }
            for (t, number) in (0..250).flat_map(|t| (0..260).map(move |number| (t, number))) {
                table.apply(Sample(number, t, Some(1.0)));
                assert!(table.bytes() <= 120_000);
            }
            (names.map(|(name, _)| table.series_of(name).is_some()), table)
        };
        let (kept, mut table) = fill(Demand::new());
        assert_eq!(kept, [true, true, false]);
        assert_eq!([table.request("large"), table.request("large")], [None; 2]);
        assert_eq!(fill(table.demand()).0, [true, false, true]);
    }
}
