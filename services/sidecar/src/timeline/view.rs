//! The data of Prometheus at one moment.

use super::block::Block;
use farview_model::{Matcher, TimeRange, metric_of};
use farview_storeapi::Extent;
use farview_storeapi::fingerprints::{Fingerprint, UNSETTLED, hash};
use std::collections::HashSet;
use std::sync::Arc;

/// Maximum number of source blocks in an Info response, about a year. A sidecar with more announces no blocks.
const MAX_SOURCES: usize = 5_000;

/// The finished blocks of Prometheus, and the times at which it may have other samples. Times are in ms.
pub(crate) struct View {
    /// Sorted by their start.
    pub(super) blocks: Arc<[Arc<Block>]>,
    /// The blocks have all samples before this time. `i64::MIN` if it is unknown.
    pub(super) memory_from: i64,
    /// The fingerprints of the other samples.
    pub(super) memory: Vec<Fingerprint>,
    /// The time of the oldest late sample that is known.
    pub(super) oldest_late: i64,
    /// The hashes of the names of all metrics, if they are known.
    pub(super) metrics: Option<Arc<HashSet<u64>>>,
    /// `out_of_order_time_window`
    late_window: i64,
    /// Whether answers have samples of other servers, which may be older than any of its own.
    reads_remote: bool,
    /// Set if the write-ahead log has all samples after the blocks.
    pub(crate) head: Option<HeadState>,
    /// The segment and the offset up to which that log was read.
    pub(crate) log_position: (u32, u64),
}

/// While these values stay the same, the memory of Prometheus changes only by the entries of its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct HeadState {
    pub(super) epoch: u64,
    /// The first time after all blocks, in ms.
    pub(crate) blocks_end: i64,
    /// The time of the oldest sample in order that Prometheus has reported, in ms.
    pub(crate) oldest: i64,
}

/// Moves a time to the start of the blocks that contain it. A border within a block would cut its chunks.
fn between_blocks(blocks: impl Iterator<Item = TimeRange> + Clone, mut border: i64) -> i64 {
    while let Some(cut) = blocks.clone().find(|block| block.mint < border && border <= block.maxt) {
        border = cut.mint;
    }
    border
}

impl View {
    /// Returns the view in which all times are open.
    pub(super) fn unknown(late_window: i64, reads_remote: bool) -> Self {
        let memory = vec![Fingerprint::raw(TimeRange::ALL, UNSETTLED)];
        let memory_from = i64::MIN;
        let oldest_late = i64::MAX;
        Self {
            blocks: Arc::default(),
            memory_from,
            memory,
            oldest_late,
            metrics: None,
            late_window,
            reads_remote,
            head: None,
            log_position: (0, 0),
        }
    }

    /// Reports whether Prometheus certainly has no series for a selector.
    pub(crate) fn lacks(&self, matchers: &[Matcher]) -> bool {
        let name = metric_of(matchers).filter(|name| !name.is_empty());
        self.metrics.as_ref().zip(name).is_some_and(|(all, name)| !all.contains(&hash(name.as_bytes())))
    }

    /// Returns the time before which samples are read from the blocks.
    pub(crate) fn border(&self) -> i64 {
        between_blocks(self.blocks.iter().map(|block| block.range), self.memory_from)
    }

    pub(crate) fn blocks_before(&self, border: i64) -> impl Iterator<Item = &Arc<Block>> {
        self.blocks.iter().filter(move |block| block.range.maxt < border)
    }

    /// Returns the time of the oldest sample. `reported` is the one in the metrics of Prometheus, which ignore out-of-order samples.
    pub(crate) fn oldest(&self, reported: i64) -> i64 {
        reported.min(self.oldest_late)
    }

    /// Returns the time before which Prometheus neither has samples nor accepts any.
    fn earliest(&self, oldest: i64) -> i64 {
        if self.reads_remote { i64::MIN } else { oldest.saturating_sub(self.late_window) }
    }

    /// Returns the time from which Prometheus may have or get samples that are not in its blocks.
    fn open_from(&self) -> i64 {
        if self.late_window == 0 {
            return self.memory_from;
        }
        // An announcement is also used after Prometheus has stopped, and late samples may have arrived just before that.
        let newest = self.blocks.iter().map(|block| block.range.mint).filter(|mint| *mint < self.memory_from).max();
        newest.map_or(i64::MIN, |mint| mint.saturating_sub(self.late_window))
    }

    /// Returns the blocks with samples from `oldest` on, and the time range in which Prometheus may have other samples.
    pub(crate) fn extents(&self, oldest: i64) -> Vec<Extent> {
        let open = |from| Extent::raw(TimeRange::new(from, i64::MAX));
        if self.blocks.iter().map(|block| block.sources.len()).sum::<usize>() > MAX_SOURCES {
            return vec![open(self.earliest(oldest))];
        }
        let blocks = self.blocks.iter().filter(|block| block.range.maxt >= oldest);
        let blocks = blocks.map(|block| Extent { sources: block.sources.clone(), ..Extent::raw(block.range) });
        blocks.chain([open(self.open_from().max(self.earliest(oldest)))]).collect()
    }

    /// Returns a value that changes with the [`extents`](Self::extents).
    pub(crate) fn version(&self) -> u64 {
        let blocks: Vec<_> = self.blocks.iter().map(|block| block.id).collect();
        hash((blocks, self.open_from(), self.late_window, self.reads_remote))
    }

    /// Returns the fingerprints that overlap a time range. With `labels_only`, the answer consists of labels.
    pub(crate) fn fingerprints(&self, range: TimeRange, oldest: i64, labels_only: bool) -> Vec<Fingerprint> {
        let blocks = self.blocks.iter().filter(|block| block.range.overlaps(range)).map(|block| block.fingerprint());
        // Prometheus returns the labels of all series in its memory, whatever their times.
        let labels = labels_only.then(|| Fingerprint::raw(TimeRange::new(self.memory_from, i64::MAX), UNSETTLED));
        let memory = self.memory.iter().copied().chain(labels).map(|one| match one.range.mint {
            i64::MIN => {
                let from = if one.hash == UNSETTLED { self.earliest(oldest) } else { oldest };
                Fingerprint { range: TimeRange::new(from, one.range.maxt), ..one }
            }
            _ => one,
        });
        blocks.chain(memory).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_border_is_between_blocks() {
        let blocks = [(0, 99), (100, 199), (150, 299), (300, 399)].map(|(mint, maxt)| TimeRange::new(mint, maxt));
        for (memory_from, border) in [(400, 400), (350, 300), (290, 100), (-700, -700)] {
            assert_eq!(between_blocks(blocks.into_iter(), memory_from), border);
        }
    }

    #[test]
    fn without_confirmation_all_times_that_prometheus_may_answer_for_are_open() {
        for (late_window, reads_remote, from) in [(0, false, 9_000), (500, false, 8_500), (0, true, i64::MIN)] {
            let view = View::unknown(late_window, reads_remote);
            let open = TimeRange::new(from, i64::MAX);
            assert_eq!(view.extents(9_000), [Extent::raw(open)]);
            assert_eq!(view.fingerprints(TimeRange::ALL, 9_000, false), [Fingerprint::raw(open, UNSETTLED)]);
            assert!(view.border() == i64::MIN && !view.lacks(&[Matcher::equal(farview_model::METRIC_NAME, "up")]));
        }
    }
}
