//! Records the times whose samples have changed.

use farview_model::TimeRange;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

/// Samples that begin within this time share a version, in ms.
const SLICE: i64 = 60_000;

/// The time ranges in which a stream has samples. Each has a version, which changes with its samples and is unique in the process.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    slices: BTreeMap<i64, (TimeRange, u64)>,
    /// The version of the current change.
    version: u64,
}

impl Changes {
    /// Begins a change.
    pub(crate) fn begin(&mut self) {
        static VERSIONS: AtomicU64 = AtomicU64::new(0);
        self.version = VERSIONS.fetch_add(1, Ordering::Relaxed);
    }

    /// Records new samples.
    pub(crate) fn add(&mut self, range: TimeRange) {
        if !range.is_empty() {
            let slice = self.slices.entry(range.mint.div_euclid(SLICE)).or_insert((range, 0));
            *slice = (slice.0.union(range), self.version);
        }
    }

    /// Records that samples within `removed` are gone, and that the others are within `left`.
    pub(crate) fn remove(&mut self, removed: TimeRange, left: TimeRange) {
        self.slices.retain(|_, (range, _)| range.overlaps(left));
        self.slices.values_mut().filter(|slice| slice.0.overlaps(removed)).for_each(|slice| slice.1 = self.version);
    }

    pub(crate) fn within(&self, range: TimeRange) -> Vec<(TimeRange, u64)> {
        self.slices.values().filter(|slice| slice.0.overlaps(range)).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_and_removed_samples_change_only_their_own_times() {
        let mut changes = Changes::default();
        let minute = |n: i64| TimeRange::new(n * SLICE, (n + 1) * SLICE - 1);
        changes.begin();
        (0..4).for_each(|n| changes.add(minute(n)));
        let before = changes.within(TimeRange::ALL);
        changes.begin();
        changes.add(TimeRange::new(2 * SLICE + 5, 2 * SLICE + 5));
        changes.remove(minute(0).union(minute(1)), minute(1).union(minute(3)));
        let after = changes.within(TimeRange::ALL);
        assert!(after.iter().map(|slice| slice.0).eq((1..4).map(minute)));
        assert!(after.iter().map(|slice| before.contains(slice)).eq([false, false, true]));
    }
}
