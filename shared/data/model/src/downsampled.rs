//! The windows of downsampled data, and the functions that they are too coarse for.

use crate::{Resolution, TimeRange};

/// A window of downsampled data, or the part of it that is in one chunk. One sample represents all its raw samples.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Window {
    /// The time in which the raw samples were scraped, as far as it is known.
    pub span: TimeRange,
    /// Timestamp of the sample that represents the window, in ms.
    pub t: i64,
    /// Number of raw samples.
    pub count: f64,
    /// Resolution of the data, in ms.
    pub resolution: i64,
    /// Whether other data of the same replica overlap the window, and it is unknown which samples they have in common.
    pub is_uncertain: bool,
    /// Whether the samples are deltas of a counter.
    pub has_deltas: bool,
}

/// The resolutions that a request accepts, in ms.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Resolutions {
    /// The coarsest resolution that is sufficient for the function of the query.
    pub preferred: i64,
    /// The coarsest resolution for samples without such data.
    pub max: i64,
}

impl Resolutions {
    /// Accepts all, and prefers the coarsest.
    pub const ANY: Self = Self { preferred: i64::MAX, max: i64::MAX };

    /// Returns a key that is lower for a better resolution.
    pub fn rank(self, resolution: i64) -> (bool, i64) {
        if resolution <= self.preferred { (false, -resolution) } else { (true, resolution) }
    }
}

/// Extends `range` to whole windows of the coarsest resolution up to `max_resolution` (ms). A reader needs all chunks in that time.
#[inline]
pub fn whole_windows(range: TimeRange, max_resolution: i64) -> TimeRange {
    // A division by a constant is much faster.
    fn whole<const WIDTH: i64>(range: TimeRange) -> TimeRange {
        let mint = range.mint.saturating_sub(range.mint.rem_euclid(WIDTH));
        TimeRange::new(mint, range.maxt.saturating_add(WIDTH - 1 - range.maxt.rem_euclid(WIDTH)))
    }
    const HOUR: i64 = Resolution::OneHour.millis();
    const FIVE_MINUTES: i64 = Resolution::FiveMinutes.millis();
    match max_resolution {
        HOUR.. => whole::<HOUR>(range),
        FIVE_MINUTES.. => whole::<FIVE_MINUTES>(range),
        _ => range,
    }
}

/// Returns whether a PromQL function depends on single samples, which the aggregates of a window do not show.
pub fn needs_raw_samples(func: &str) -> bool {
    matches!(
        func,
        "changes"
            | "resets"
            | "irate"
            | "idelta"
            | "stddev_over_time"
            | "stdvar_over_time"
            | "quantile_over_time"
            | "mad_over_time"
            | "double_exponential_smoothing"
            | "count_values"
    )
}

/// Returns whether a PromQL function has no result unless its range contains two samples.
pub fn needs_two_samples(func: &str) -> bool {
    matches!(
        func,
        "rate"
            | "irate"
            | "increase"
            | "delta"
            | "idelta"
            | "deriv"
            | "predict_linear"
            | "double_exponential_smoothing"
    )
}

/// Returns the coarsest resolution from which a PromQL function can be calculated, in ms. `range` is the range of its selector in ms,
/// or 0 for an instant selector.
pub fn sufficient_resolution(func: &str, range: i64) -> i64 {
    match range {
        _ if needs_raw_samples(func) => 0,
        ..=0 => i64::MAX,
        _ if needs_two_samples(func) => range / 2,
        _ => range,
    }
}
