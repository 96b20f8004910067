//! Finds the metrics and labels that have caused the growth of the series in memory.

use farview_head::{Selection, SeriesRef};
use farview_journal::Growth;
use farview_model::METRIC_NAME;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};

/// Maximum number of causes that are returned.
const MAX_CAUSES: usize = 100;
/// Maximum number of series of a metric whose labels are compared.
const MAX_COMPARED: usize = 2_000;

#[derive(Default)]
struct Count<'a> {
    new: Vec<SeriesRef<'a>>,
    old: usize,
    /// Number of series that have ended since the first new one began.
    ended: usize,
}

impl Count<'_> {
    /// Series that replace others, as in a rollout, count a tenth. They take memory, but only for some hours.
    fn growth(&self) -> usize {
        self.new.len() - self.ended.min(self.new.len() * 9 / 10)
    }

    fn label(&self) -> String {
        let mut values: BTreeMap<&str, HashSet<&str>> = BTreeMap::new();
        for (name, value) in
            self.new.iter().step_by(self.new.len().div_ceil(MAX_COMPARED)).flat_map(|series| series.pairs())
        {
            values.entry(name).or_default().insert(value);
        }
        values.iter().max_by_key(|(_, values)| values.len()).map_or(METRIC_NAME, |(name, _)| name).to_owned()
    }
}

/// Returns the greatest causes, each with its tenant. Together, they have half of the newest quarter of the series.
pub(crate) fn causes(streams: &[(String, Selection)]) -> Vec<(String, Growth)> {
    let all =
        || streams.iter().flat_map(|(tenant, series)| series.iter().map(move |one| (tenant.as_str(), one))).enumerate();
    let mut starts: Vec<(i64, usize)> = all().map(|(at, (_, series))| (series.range().mint, at)).collect();
    let (total, rank) = (starts.len(), starts.len() * 3 / 4);
    if total == 0 {
        return Vec::new();
    }
    let since = *starts.select_nth_unstable(rank).1;
    let mut metrics: HashMap<(&str, &str), Count<'_>> = HashMap::new();
    for (at, (tenant, series)) in all() {
        let count = metrics.entry((tenant, series.metric_name())).or_default();
        count.ended += usize::from(series.has_ended() && series.range().maxt >= since.0);
        match (series.range().mint, at) >= since {
            true => count.new.push(series),
            false => count.old += 1,
        }
    }
    // Small metrics that are new as a whole count together.
    let is_new_name = |count: &Count<'_>| count.old == 0 && count.new.len() <= (total - rank) / 100;
    let mut growth: HashMap<(&str, Option<&str>), usize> = HashMap::new();
    for (&(tenant, metric), count) in &metrics {
        *growth.entry((tenant, Some(metric).filter(|_| !is_new_name(count)))).or_default() += count.growth();
    }
    let mut growth = Vec::from_iter(growth);
    growth.sort_unstable_by_key(|(key, count)| (Reverse(*count), *key));
    let mut left = growth.iter().map(|(_, count)| count).sum::<usize>().div_ceil(2);
    let needed = growth.into_iter().take_while(|(_, count)| {
        let is_needed = left > 0;
        left = left.saturating_sub(*count);
        is_needed
    });
    let cause = |((tenant, metric), _): ((&str, Option<&str>), usize)| {
        let cause = match metric {
            Some(metric) => Growth::Label { metric: metric.to_owned(), label: metrics[&(tenant, metric)].label() },
            None => {
                let established = metrics.iter().filter(|((own, _), count)| *own == tenant && !is_new_name(count));
                Growth::Names(established.map(|((_, metric), _)| (*metric).to_owned()).collect())
            }
        };
        (tenant.to_owned(), cause)
    };
    needed.take(MAX_CAUSES).map(cause).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_head::record::{RecordWriter, key};
    use farview_head::{Head, point};
    use farview_model::{Labels, STALE_NAN_BITS, Slots, TimeRange};

    /// Each item is a metric, a label with its value, and a sample.
    fn causes_of(samples: impl Iterator<Item = (String, (&'static str, usize), i64, f64)>) -> Vec<Growth> {
        let (head, mut out) = (Head::new(0), RecordWriter::new(&Labels::empty()));
        for (metric, (label, value), time, sample) in samples {
            let mut points = Vec::new();
            point::put_sample(&mut points, time, 0, sample);
            let labels = [(METRIC_NAME, metric), ("job", (value % 3).to_string()), (label, value.to_string())];
            out.series(&key(&Labels::from_pairs(labels)), &points);
        }
        head.add(0, &out.finish(), Slots::ALL).unwrap();
        let all = [("t".to_owned(), head.streams()[0].select(&[], TimeRange::ALL, Slots::ALL))];
        causes(&all).into_iter().map(|(_, cause)| cause).collect()
    }

    fn pods(
        numbers: std::ops::Range<usize>,
        time: i64,
        value: f64,
    ) -> impl Iterator<Item = (String, (&'static str, usize), i64, f64)> {
        numbers.map(move |number| ("good".to_owned(), ("pod", number), time, value))
    }

    #[test]
    fn a_larger_rollout_at_the_same_time_is_not_the_cause() {
        let rollout = pods(0..600, 2, f64::from_bits(STALE_NAN_BITS)).chain(pods(3000..3600, 2, 1.0));
        let requests = (0..400).map(|number| ("bad".to_owned(), ("id", number), 2, 1.0));
        let expected = Growth::Label { metric: "bad".to_owned(), label: "id".to_owned() };
        assert_eq!(causes_of(pods(0..3000, 1, 1.0).chain(rollout).chain(requests)), [expected]);
    }

    #[test]
    fn an_id_in_the_names_of_metrics_is_one_cause() {
        let names = (0..1000).map(|number| (format!("request_{number}"), ("pod", 0), 2, 1.0));
        assert_eq!(causes_of(pods(0..3000, 1, 1.0).chain(names)), [Growth::Names(["good".to_owned()].into())]);
    }
}
