//! Sets of times.

use crate::TimeRange;

/// A set of times, as sorted ranges that neither overlap nor touch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TimeSet(Vec<TimeRange>);

impl TimeSet {
    /// Adds the times of a range.
    pub fn add(&mut self, range: TimeRange) {
        if range.is_empty() {
            return;
        }
        let from = self.0.partition_point(|own| own.maxt.saturating_add(1) < range.mint);
        let to = self.0.partition_point(|own| own.mint <= range.maxt.saturating_add(1));
        let joined = self.0[from..to].iter().fold(range, |all, own| all.union(*own));
        self.0.splice(from..to, [joined]);
    }

    /// Returns the parts of `range` that are not in the set.
    pub fn outside(&self, range: TimeRange) -> Self {
        let mut parts = Vec::new();
        let mut next = Some(range.mint);
        for own in self.0.iter().filter(|own| own.overlaps(range)) {
            parts.extend(next.filter(|next| *next < own.mint).map(|next| TimeRange::new(next, own.mint - 1)));
            next = own.maxt.checked_add(1);
        }
        parts.extend(next.filter(|next| *next <= range.maxt).map(|next| TimeRange::new(next, range.maxt)));
        Self(parts)
    }

    /// Returns the times that are not in `other`.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        Self(self.iter().flat_map(|range| other.outside(range).0).collect())
    }

    /// Returns whether the set has a time of `range`.
    pub fn overlaps(&self, range: TimeRange) -> bool {
        self.0.get(self.0.partition_point(|own| own.maxt < range.mint)).is_some_and(|own| own.overlaps(range))
    }

    /// Returns whether the set has the time `t`.
    #[inline]
    pub fn contains(&self, t: i64) -> bool {
        !self.0.is_empty() && self.overlaps(TimeRange::new(t, t))
    }

    /// Returns the range from its first time to its last one.
    pub fn hull(&self) -> TimeRange {
        self.0.first().zip(self.0.last()).map_or(TimeRange::EMPTY, |(first, last)| first.union(*last))
    }

    /// Returns whether the set has no time.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the ranges in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = TimeRange> + Clone {
        self.0.iter().copied()
    }
}

impl Extend<TimeRange> for TimeSet {
    fn extend<I: IntoIterator<Item = TimeRange>>(&mut self, ranges: I) {
        ranges.into_iter().for_each(|range| self.add(range));
    }
}

impl FromIterator<TimeRange> for TimeSet {
    fn from_iter<I: IntoIterator<Item = TimeRange>>(ranges: I) -> Self {
        let mut set = Self::default();
        set.extend(ranges);
        set
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn ranges() -> impl Strategy<Value = Vec<TimeRange>> {
        let time = || prop_oneof![9 => 0..30i64, 1 => prop::sample::select(vec![i64::MIN, i64::MAX])];
        prop::collection::vec((time(), time()).prop_map(|(mint, maxt)| TimeRange::new(mint, maxt)), 0..5)
    }

    proptest! {
        #[test]
        fn a_difference_has_the_times_of_only_the_first_set(a in ranges(), b in ranges()) {
            let left = a.iter().copied().collect::<TimeSet>().without(&b.iter().copied().collect());
            for t in (-1..31).chain([i64::MIN, i64::MAX]) {
                let has = |ranges: &[TimeRange]| ranges.iter().any(|range| range.contains(t));
                prop_assert_eq!(left.contains(t), has(&a) && !has(&b));
            }
            prop_assert!(left.0.is_sorted_by(|a, b| a.maxt + 1 < b.mint));
        }
    }
}
