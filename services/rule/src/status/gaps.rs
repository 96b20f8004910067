//! The past times for which a rule has not stored all of its results. All times are evaluation times in ms.

use crate::client::missing_input::MISSED;
use crate::clock::doubled;
use farview_model::Labels;
use farview_rules::AffectedResults;

/// Maximum number of gaps of a rule. Beyond it, the oldest ones are joined.
const MAX_GAPS: usize = 256;
/// Maximum time between two attempts to fill a gap, in ms.
const MAX_DELAY: i64 = 10 * 60_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Gap {
    pub(crate) first: i64,
    pub(crate) last: i64,
    /// The results that are not stored.
    pub(crate) affected: AffectedResults,
    /// Whether a slow group has skipped these times. Prometheus would lack them too, so rules that read the results do not wait.
    pub(crate) is_skipped: bool,
    /// The time before which it is not tried again, and the delay after the last attempt.
    pub(crate) retry: (i64, i64),
}

impl Gap {
    pub(crate) fn new(first: i64, last: i64, affected: AffectedResults) -> Self {
        Self { first, last, affected, is_skipped: false, retry: (0, 0) }
    }

    /// Returns the results whose data were missing. Another member may have evaluated those that this one has only missed.
    pub(crate) fn unseen(&self) -> AffectedResults {
        self.affected.patterns().iter().filter(|pattern| &*pattern.source != MISSED).cloned().collect()
    }

    /// Returns [`Self::retry`] after an attempt at the time `now`.
    fn next_retry(&self, interval: i64, now: i64) -> (i64, i64) {
        let delay = doubled(self.retry.1, MAX_DELAY).max(interval.min(MAX_DELAY));
        (now + delay, delay)
    }

    fn join(&mut self, later: &Self) {
        (self.last, self.affected) = (later.last, self.affected.union(&later.affected));
        (self.is_skipped, self.retry) = (self.is_skipped && later.is_skipped, self.retry.min(later.retry));
    }
}

/// Gaps in order of time. They do not overlap.
#[derive(Debug, Clone, Default)]
pub(crate) struct Gaps(Vec<Gap>);

impl Gaps {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Gap> + Clone {
        self.0.iter()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the time from which a result has been missing without a break, if it is missing at the time `last`.
    pub(crate) fn waiting_since(&self, result: &Labels, last: i64, interval: i64) -> Option<i64> {
        let own = self.0.iter().rev().filter(|gap| gap.affected.affects(result));
        let first =
            own.fold(last + interval, |first, gap| if gap.last + interval >= first { gap.first } else { first });
        (first <= last).then_some(first)
    }

    /// Returns the last time up to `t` that a slow group has not skipped.
    pub(crate) fn last_evaluated(&self, t: i64, interval: i64) -> i64 {
        let skipped = self.0.iter().rev().filter(|gap| gap.is_skipped);
        skipped.fold(t, |t, gap| if (gap.first..=gap.last).contains(&t) { gap.first - interval } else { t })
    }

    /// Joins a gap with the later ones that only skipped times separate from it, so that one query can fill them.
    pub(crate) fn join_over_skipped(&mut self, first: &Gap, interval: i64) {
        let mut last = first.last;
        for [skipped, next] in self.0.array_windows() {
            let follows = skipped.first == last + interval && next.first == skipped.last + interval;
            if follows && skipped.is_skipped && first.affected.covers(&next.affected) {
                last = next.last;
            }
        }
        if last > first.last {
            self.cover(Gap::new(first.first, last, first.affected.clone()), interval);
        }
    }

    /// Adds a gap for times that have none. It is joined with an adjacent one that lacks the same results.
    pub(crate) fn add(&mut self, gap: Gap, interval: i64) {
        if gap.first > gap.last || gap.affected.is_empty() {
            return;
        }
        let at = self.0.partition_point(|other| other.first < gap.first);
        let is_alike = |other: &&mut Gap| {
            let is_same = other.affected.covers(&gap.affected) && gap.affected.covers(&other.affected);
            other.last + interval >= gap.first && other.is_skipped == gap.is_skipped && is_same
        };
        match self.0[..at].last_mut().filter(is_alike) {
            Some(before) => before.join(&gap),
            None => self.0.insert(at, gap),
        }
        self.limit(MAX_GAPS);
    }

    /// Like [`Self::add`], for times that may have gaps. These are joined with it.
    pub(crate) fn cover(&mut self, mut gap: Gap, interval: i64) {
        if gap.first > gap.last || gap.affected.is_empty() {
            return;
        }
        let times = gap.first..=gap.last;
        let overlaps = |other: &mut Gap| other.first <= *times.end() && other.last >= *times.start();
        for other in self.0.extract_if(.., overlaps) {
            gap = Gap::new(gap.first.min(other.first), gap.last.max(other.last), gap.affected.union(&other.affected));
        }
        self.add(gap, interval);
    }

    /// Joins the oldest gaps until at most `count` are left. That of an outage would never end if it took in the times that a slow group skips.
    fn limit(&mut self, count: usize) {
        while self.0.len() > count.max(1) {
            let at = self.0.array_windows().position(|[a, b]| a.is_skipped == b.is_skipped).unwrap_or(0);
            let second = self.0.remove(at + 1);
            self.0[at].join(&second);
        }
    }

    /// Joins all gaps, except that one which begins at the time `border` stays apart from those before it.
    pub(crate) fn join_all(&mut self, border: Option<i64>) {
        let at = self.0.iter().position(|gap| Some(gap.first) == border).unwrap_or(0);
        let mut later = Self(self.0.split_off(at));
        self.limit(1);
        later.limit(1);
        self.0.append(&mut later.0);
    }

    /// Removes the times before `first`, and returns the removed ranges.
    pub(crate) fn expire(&mut self, first: i64) -> Vec<(i64, i64)> {
        let old =
            self.0.iter().filter(|gap| gap.first < first).map(|gap| (gap.first, gap.last.min(first - 1))).collect();
        self.0.retain(|gap| gap.last >= first);
        self.0.iter_mut().for_each(|gap| gap.first = gap.first.max(first));
        old
    }

    /// Records an attempt at time `now` to fill the beginning of `gap`. `left` has each of its times with the results that are still missing.
    pub(crate) fn fill(&mut self, gap: &Gap, left: Vec<(i64, AffectedResults)>, interval: i64, now: i64) {
        let Some(&(until, _)) = left.last() else { return };
        self.0.retain(|other| other.first != gap.first);
        let retry = gap.next_retry(interval, now);
        for (t, affected) in left {
            self.add(Gap { first: t, last: t, affected, retry, ..*gap }, interval);
        }
        // The rest stays apart, so that one time that cannot be filled does not hold up the later ones.
        if until + interval <= gap.last {
            let at = self.0.partition_point(|other| other.first <= until);
            self.0.insert(at, Gap { first: until + interval, ..gap.clone() });
        }
    }

    /// Puts off the next attempt for a whole gap.
    pub(crate) fn postpone(&mut self, gap: &Gap, interval: i64, now: i64) {
        if let Some(own) = self.0.iter_mut().find(|other| other.first == gap.first) {
            own.retry = gap.next_retry(interval, now);
        }
    }

    /// Marks the gaps as skipped that `present` does not cover, and returns their ranges.
    pub(crate) fn give_up(&mut self, present: &AffectedResults) -> Vec<(i64, i64)> {
        let own = self.0.iter_mut().filter(|gap| !gap.is_skipped && !present.covers(&gap.affected));
        own.map(|gap| {
            gap.is_skipped = true;
            (gap.first, gap.last)
        })
        .collect()
    }

    /// Changes all times by a function that keeps their order.
    pub(crate) fn move_times(&mut self, moved: impl Fn(i64) -> i64) {
        for gap in &mut self.0 {
            gap.first = moved(gap.first);
            gap.last = moved(gap.last);
        }
    }

    /// Lets all gaps be tried again at once.
    pub(crate) fn wake(&mut self) {
        self.0.iter_mut().for_each(|gap| gap.retry = (0, 0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn times(gaps: &Gaps) -> Vec<(i64, i64, i64)> {
        gaps.iter().map(|gap| (gap.first, gap.last, gap.retry.0)).collect()
    }

    #[test]
    fn times_that_cannot_be_filled_are_tried_later_and_the_rest_at_once() {
        let mut gaps = Gaps::default();
        let all = AffectedResults::total("a");
        (1..=6).for_each(|n| gaps.add(Gap::new(n * 10, n * 10, all.clone()), 10));
        gaps.add(Gap::new(70, 70, AffectedResults::default()), 10);
        assert_eq!(times(&gaps), [(10, 60, 0)]);
        let gap = gaps.0[0].clone();
        gaps.fill(&gap, vec![(10, AffectedResults::default()), (20, all.clone()), (30, all)], 10, 100);
        assert_eq!(times(&gaps), [(20, 30, 110), (40, 60, 0)]);
        assert_eq!(gaps.expire(50), [(20, 30), (40, 49)]);
        assert_eq!(times(&gaps), [(50, 60, 0)]);
    }

    #[test]
    fn a_source_that_comes_and_goes_needs_limited_memory_and_loses_no_time() {
        let mut gaps = Gaps::default();
        (0..1_000).for_each(|n| gaps.add(Gap::new(n * 20, n * 20, AffectedResults::total("a")), 10));
        assert_eq!(gaps.0.len(), MAX_GAPS);
        assert!((0..1_000).all(|n| gaps.iter().any(|gap| (gap.first..=gap.last).contains(&(n * 20)))));
    }

    #[test]
    fn the_gap_of_an_outage_does_not_grow_while_a_slow_group_skips_times() {
        let mut gaps = Gaps::default();
        for n in 0..1_000 {
            gaps.add(Gap { is_skipped: n > 0, ..Gap::new(n * 20, n * 20, AffectedResults::total(MISSED)) }, 10);
        }
        assert_eq!(Vec::from_iter(gaps.iter().filter(|gap| !gap.is_skipped).map(|gap| gap.last)), [0]);
    }

    #[test]
    fn the_times_of_an_outage_in_a_slow_group_are_found_and_joined() {
        let mut gaps = Gaps::default();
        for n in 1..=6 {
            let source = if n % 2 == 0 { MISSED } else { "west" };
            gaps.add(Gap { is_skipped: n % 2 == 0, ..Gap::new(n * 10, n * 10, AffectedResults::total(source)) }, 10);
        }
        assert_eq!([50, 60, 70].map(|t| gaps.last_evaluated(t, 10)), [50, 50, 70]);
        gaps.join_over_skipped(&gaps.0[0].clone(), 10);
        assert_eq!(times(&gaps), [(10, 50, 0), (60, 60, 0)]);
    }

    #[test]
    fn a_result_waits_since_its_last_stored_time() {
        let mut gaps = Gaps::default();
        for (first, source) in [(10, "a"), (40, "a"), (60, "b")] {
            gaps.add(Gap::new(first, first + 10, AffectedResults::total(source)), 10);
        }
        assert_eq!([70, 80].map(|last| gaps.waiting_since(&Labels::empty(), last, 10)), [Some(40), None]);
    }

    #[test]
    fn only_gaps_whose_source_has_returned_are_given_up() {
        let mut gaps = Gaps::default();
        gaps.add(Gap::new(10, 30, AffectedResults::total("a")), 10);
        assert_eq!(gaps.give_up(&AffectedResults::total("a")), []);
        assert_eq!([(); 2].map(|()| gaps.give_up(&AffectedResults::default())), [vec![(10, 30)], vec![]]);
    }
}
