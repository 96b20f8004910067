//! Remembers the results that a destination has refused, for example at its limit for series. All times are in ms.

use crate::book::MAX_NEEDED_PAST;
use farview_model::TimeRange;
use farview_rules::Sample;
use std::collections::BTreeMap;

/// Some refused requests with the same metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Refusal {
    /// The times of their samples.
    pub(crate) times: TimeRange,
    /// The time of the last request.
    pub(crate) at: i64,
    /// Whether a limit for series was the reason. After other refusals, such as a conflict, the destination may have the results.
    pub(crate) is_at_limit: bool,
}

impl Refusal {
    fn join(self, other: Self) -> Self {
        let is_at_limit = self.is_at_limit || other.is_at_limit;
        Self { times: self.times.union(other.times), at: self.at.max(other.at), is_at_limit }
    }
}

#[derive(Default)]
struct OfMetric {
    /// Those whose results a rule has begun to store again.
    repeated: Vec<Refusal>,
    open: Option<Refusal>,
    /// Whether its last request was refused.
    is_refused: bool,
}

impl OfMetric {
    fn all(&self) -> impl Iterator<Item = Refusal> {
        self.repeated.iter().copied().chain(self.open)
    }
}

/// The refusals by their metrics.
#[derive(Default)]
pub(crate) struct Refusals(BTreeMap<String, OfMetric>);

impl Refusals {
    pub(crate) fn add(&mut self, metric: &str, refusal: Refusal) {
        let own = self.0.entry(metric.to_owned()).or_default();
        own.open = Some(own.open.map_or(refusal, |open| open.join(refusal)));
        own.is_refused = true;
    }

    /// Records a refused request at the time `now`.
    pub(super) fn add_request(&mut self, samples: &[Sample], is_at_limit: bool, now: i64) {
        for sample in samples {
            let times = TimeRange::new(sample.t, sample.t);
            self.add(sample.labels.metric_name(), Refusal { times, at: now, is_at_limit });
        }
    }

    /// Records a request that was accepted at the time `now`, and forgets the old refusals.
    pub(super) fn note_accepted(&mut self, samples: &[Sample], now: i64) {
        self.0.retain(|_, own| {
            own.repeated.retain(|one| now - one.at < MAX_NEEDED_PAST);
            own.open.take_if(|one| now - one.at >= MAX_NEEDED_PAST);
            own.all().next().is_some()
        });
        for sample in samples.iter().take(if self.0.is_empty() { 0 } else { usize::MAX }) {
            self.0.get_mut(sample.labels.metric_name()).into_iter().for_each(|own| own.is_refused = false);
        }
    }

    /// Returns whether the last request with a metric was refused.
    pub(super) fn is_refused(&self, metric: &str) -> bool {
        self.0.get(metric).is_some_and(|own| own.is_refused)
    }

    /// Returns the refusals of a metric after a time as one.
    pub(crate) fn after(&self, metric: &str, time: i64) -> Option<Refusal> {
        self.0.get(metric)?.all().filter(|one| one.at > time).reduce(Refusal::join)
    }

    /// Notes that a rule stores the refused results of a metric again. Later refusals are kept apart from these.
    pub(crate) fn note_repeated(&mut self, metric: &str) {
        self.0.get_mut(metric).into_iter().for_each(|own| own.repeated.extend(own.open.take()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_model::Labels;

    #[test]
    fn times_that_were_stored_again_are_not_a_part_of_a_later_refusal() {
        let samples = |t| [Sample::float(Labels::from_pairs([("__name__", "a")]), t, 1.0)];
        let mut all = Refusals::default();
        [10, 20].into_iter().for_each(|t| all.add_request(&samples(t), true, t));
        all.note_accepted(&samples(30), 30);
        assert!(!all.is_refused("a"));
        all.note_repeated("a");
        all.add_request(&samples(50), false, 50);
        let times = |all: &Refusals, after| all.after("a", after).map(|one| (one.times.mint, one.is_at_limit));
        assert_eq!([0, 20, 50].map(|after| times(&all, after)), [Some((10, true)), Some((50, false)), None]);
        all.note_accepted(&[], 20 + MAX_NEEDED_PAST);
        assert_eq!(times(&all, 0), Some((50, false)));
    }
}
