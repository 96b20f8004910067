//! Remembers how much data selectors have read. Most panels read a few dozen series, and for them the plain way costs least.

use farview_model::{Matcher, TimeRange};
use farview_storeapi::fingerprints::hash;
use parking_lot::Mutex;
use std::collections::HashMap;

/// Maximum number of selectors. All are forgotten when it is reached.
const MAX_SELECTORS: usize = 50_000;
/// The time that a chunk usually covers, in ms. A shorter time range has as many chunks.
const CHUNK_SPAN: u64 = 3_600_000;

/// Minimum size of the part of a query that a further store gets, as a multiple of that of a small query.
const STORE_PART: u64 = 100;

/// The amount of data that a query reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Size {
    Small,
    /// A selector has not been read yet.
    Unknown,
    Large,
}

/// The sizes of selectors.
pub(crate) struct Sizes {
    /// `--query.small-query-chunks`
    limit: u64,
    /// By the hash of the selector.
    known: Mutex<HashMap<u64, Known>>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Known {
    /// The number of chunks for each [`CHUNK_SPAN`] at the last read.
    chunks: f64,
    /// Whether any read has found native histograms.
    has_histograms: bool,
}

fn spans(range: TimeRange) -> f64 {
    range.maxt.abs_diff(range.mint).max(CHUNK_SPAN) as f64 / CHUNK_SPAN as f64
}

impl Sizes {
    pub(super) fn new(limit: u64) -> Self {
        Self { limit, known: Mutex::default() }
    }

    /// Records the number of chunks that a selector has in a time range.
    pub(crate) fn record(&self, matchers: &[Matcher], range: TimeRange, chunks: u64, has_histograms: bool) {
        let key = hash(matchers);
        let mut known = self.known.lock();
        if known.len() >= MAX_SELECTORS {
            known.clear();
        }
        let known = known.entry(key).or_default();
        *known = Known { chunks: chunks as f64 / spans(range), has_histograms: has_histograms || known.has_histograms };
    }

    /// Returns the number of stores that selectors would keep busy. It is 0 for native histograms, because a leaf refuses a part of
    /// their steps if there are replicas.
    pub(crate) fn stores_for<'a>(&self, mut selectors: impl Iterator<Item = (&'a [Matcher], TimeRange)>) -> f64 {
        let chunks = selectors.try_fold(0.0, |chunks, (matchers, range)| {
            let known = *self.known.lock().get(&hash(matchers))?;
            (!known.has_histograms).then(|| chunks + known.chunks * spans(range))
        });
        chunks.unwrap_or(0.0) / STORE_PART.saturating_mul(self.limit.max(1)) as f64
    }

    /// Reports whether selectors may have `factor` times as many chunks as another one.
    pub(crate) fn may_exceed(&self, selectors: &[Vec<Matcher>], other: &[Matcher], factor: f64) -> bool {
        let chunks = |matchers: &[Matcher]| self.known.lock().get(&hash(matchers)).map_or(0.0, |known| known.chunks);
        self.limit == 0 || selectors.iter().map(|matchers| chunks(matchers)).sum::<f64>() >= factor * chunks(other)
    }

    /// Estimates the size of selectors with their time ranges.
    pub(crate) fn of<'a>(&self, selectors: impl Iterator<Item = (&'a [Matcher], TimeRange)>) -> Size {
        let mut chunks = 0.0;
        let mut size = Size::Small;
        for (matchers, range) in selectors {
            let key = hash(matchers);
            match self.known.lock().get(&key) {
                Some(known) => chunks += known.chunks * spans(range),
                None => size = Size::Unknown,
            }
        }
        if chunks >= self.limit as f64 { Size::Large } else { size }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_grows_with_the_time_range_and_the_selectors() {
        let sizes = Sizes::new(100);
        let [a, b] = ["a", "b"].map(|name| [Matcher::equal("__name__", name)]);
        let hours = |count: i64| TimeRange::new(0, count * CHUNK_SPAN as i64);
        let size = |selectors: &[&[Matcher]], count| sizes.of(selectors.iter().map(|one| (*one, hours(count))));
        sizes.record(&a, TimeRange::new(0, 1), 30, false);
        assert_eq!([size(&[&a], 3), size(&[&a], 4)], [Size::Small, Size::Large]);
        assert_eq!([size(&[&a, &b], 3), size(&[&a, &b], 4)], [Size::Unknown, Size::Large]);
        sizes.record(&b, hours(10), 100, false);
        assert_eq!([size(&[&a, &b], 2), size(&[&a, &b], 3)], [Size::Small, Size::Large]);
        assert_eq!(Sizes::new(0).of([(&a[..], hours(1))].into_iter()), Size::Large);
    }
}
