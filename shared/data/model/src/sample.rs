//! The samples of one series, stored as columns.

use crate::downsampled::Window;
use crate::{FloatHistogram, Labels};
use std::sync::Arc;

/// Bits of the NaN with which Prometheus marks a series as stale.
pub const STALE_NAN_BITS: u64 = 0x7FF0_0000_0000_0002;

/// Returns whether `value` is the stale marker. It has one specific bit pattern and does not include other NaNs.
#[inline]
pub fn is_stale_nan(value: f64) -> bool {
    value.to_bits() == STALE_NAN_BITS
}

/// A series of a result. Floats and histograms are in separate lists, each sorted by time.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Series {
    /// The labels.
    pub labels: Labels,
    /// Timestamps of the floats, in ms.
    pub timestamps: Vec<i64>,
    /// The floats.
    pub values: Vec<f64>,
    /// The histograms with their timestamps, in ms.
    pub histograms: Vec<(i64, Arc<FloatHistogram>)>,
}

/// The samples of one series as columns. Floats and histograms are in separate columns, each with strictly increasing timestamps.
///
/// A stale marker is a float with the bits [`STALE_NAN_BITS`], or a histogram whose sum has them.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Samples {
    /// Timestamps of the floats, in ms.
    pub timestamps: Vec<i64>,
    /// Values of the floats, as many as `timestamps`.
    pub values: Vec<f64>,
    /// Start timestamps of the floats in ms, or 0 if unknown. Empty if no float has one, otherwise as many as `timestamps`.
    pub start_timestamps: Vec<i64>,
    /// Timestamps of the histograms, in ms.
    pub histogram_timestamps: Vec<i64>,
    /// The histograms, as many as `histogram_timestamps`.
    pub histograms: Vec<Arc<FloatHistogram>>,
    /// Start timestamps of the histograms in ms, or 0 if unknown. Empty if no histogram has one, otherwise as many as `histograms`.
    pub histogram_start_timestamps: Vec<i64>,
    /// The windows of downsampled data in the time that was read, sorted by time. The last one can end after that time, and then has
    /// no sample. Samples without a window are raw.
    pub windows: Vec<Window>,
    /// Whether the samples of several sources were all used, although two servers may have scraped them. Receivers that take turns have such times,
    /// and so does a series that begins between two merged blocks.
    pub may_have_two_servers: bool,
    /// See [`Samples::spare_histogram`].
    pub spare: Spare,
}

/// Histograms that were removed from [`Samples`]. They are not copied or compared.
#[derive(Default)]
pub struct Spare(Vec<Arc<FloatHistogram>>);

impl Clone for Spare {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl PartialEq for Spare {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl std::fmt::Debug for Spare {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("..")
    }
}

impl Samples {
    /// Returns the info for a function whose result depends on [`Self::may_have_two_servers`].
    pub fn two_servers_info(func: &str) -> Option<String> {
        matches!(func, "sum_over_time" | "count_over_time").then(|| {
            format!(
                "{func} counts twice if two servers have scraped this series: they look like receivers that take turns and need \
                 a replica label, or the range has too few samples to show the scrape interval, or one scrape counts twice because the \
                 series begins or ends between two merged blocks"
            )
        })
    }

    /// Returns the values of some runs of floats whose distances alternate, such as 10 s, 20 s, 10 s. Two servers with the same labels have such
    /// times. Only the ends and a few places between them are examined.
    pub fn runs_of_two_servers(&self) -> impl Iterator<Item = &[f64]> {
        const LENGTH: usize = 8;
        const STEP: usize = 64;
        /// Deviation of scrape times that Prometheus corrects, and the usual delay of a late scrape. In ms.
        const ALIGNED_WITHIN: u64 = 2;
        const JITTER: u64 = 10;
        let alternate = |times: &[i64]| {
            let distance = |at: usize| times[at + 1].saturating_sub(times[at]);
            distance(0).abs_diff(distance(1)) > JITTER
                && (2..LENGTH - 1).all(|at| distance(at).abs_diff(distance(at % 2)) <= ALIGNED_WITHIN)
        };
        let last = self.timestamps.len().checked_sub(LENGTH).filter(|_| self.windows.is_empty());
        let starts = last.into_iter().flat_map(|last| (0..last).step_by(STEP).chain([last]));
        starts.filter(move |at| alternate(&self.timestamps[*at..][..LENGTH])).map(|at| &self.values[at..][..LENGTH])
    }

    /// Removes all samples but keeps the allocated memory.
    pub fn clear(&mut self) {
        self.timestamps.clear();
        self.values.clear();
        self.start_timestamps.clear();
        self.histogram_timestamps.clear();
        if !self.histograms.is_empty() {
            // In reverse, a series gets the histograms in the order of their memory.
            self.spare.0.truncate(self.histograms.capacity() - self.histograms.len());
            self.spare.0.extend(self.histograms.drain(..).rev());
        }
        self.histogram_start_timestamps.clear();
        self.windows.clear();
        self.may_have_two_servers = false;
    }

    /// Returns a histogram with any content, which a decoder can overwrite. A new one needs three allocations, which take longer than decoding it.
    #[inline]
    pub fn spare_histogram(&mut self) -> Arc<FloatHistogram> {
        self.spare.0.pop().unwrap_or_default()
    }

    /// Returns the number of floats and histograms together.
    pub fn len(&self) -> usize {
        self.timestamps.len() + self.histograms.len()
    }

    /// Returns whether there are no samples.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Appends a float at `t` (ms), which must be later than the last float.
    pub fn push(&mut self, t: i64, value: f64) {
        self.push_with_start(t, value, 0);
    }

    /// Like [`Samples::push`], but with a start timestamp in ms, or 0 if it is unknown.
    #[inline]
    pub fn push_with_start(&mut self, t: i64, value: f64, start: i64) {
        push_start(&mut self.start_timestamps, self.timestamps.len(), start);
        self.timestamps.push(t);
        self.values.push(value);
    }

    /// Appends a histogram at `t` (ms), which must be later than the last histogram.
    pub fn push_histogram(&mut self, t: i64, histogram: Arc<FloatHistogram>) {
        self.push_histogram_with_start(t, histogram, 0);
    }

    /// Like [`Samples::push_histogram`], but with a start timestamp in ms, or 0 if it is unknown.
    #[inline]
    pub fn push_histogram_with_start(&mut self, t: i64, histogram: Arc<FloatHistogram>, start: i64) {
        push_start(&mut self.histogram_start_timestamps, self.histogram_timestamps.len(), start);
        self.histogram_timestamps.push(t);
        self.histograms.push(histogram);
    }

    /// Returns the start timestamp of float `i` in ms, or 0 if it is unknown.
    #[inline]
    pub fn start_timestamp(&self, i: usize) -> i64 {
        self.start_timestamps.get(i).copied().unwrap_or(0)
    }

    /// Returns the start timestamp of histogram `i` in ms, or 0 if it is unknown.
    #[inline]
    pub fn histogram_start_timestamp(&self, i: usize) -> i64 {
        self.histogram_start_timestamps.get(i).copied().unwrap_or(0)
    }
}

/// Appends the start timestamp of sample `i`. The column stays empty until a sample has one.
#[inline]
fn push_start(starts: &mut Vec<i64>, i: usize, start: i64) {
    if start != 0 || !starts.is_empty() {
        starts.resize(i, 0);
        starts.push(start);
    }
}
