//! Request durations of the mesh's services, as classic histograms with exemplars.

use crate::history::{Metric, service};
use std::f64::consts::TAU;

/// Upper bounds of the buckets in seconds, with the cumulative share of requests while a service is fast and while it is slow.
const BUCKETS: [(f64, f64, f64); 8] = [
    (0.005, 0.20, 0.02),
    (0.01, 0.45, 0.08),
    (0.025, 0.75, 0.25),
    (0.05, 0.90, 0.50),
    (0.1, 0.97, 0.72),
    (0.25, 0.99, 0.90),
    (0.5, 0.998, 0.97),
    (1.0, 1.0, 0.995),
];
/// Share of the requests of each service that are fast.
const FAST: [f64; 4] = [0.85, 0.6, 0.5, 0.95];
/// Period in which a service becomes faster and slower again, in seconds at its mean request rate: half an hour.
const WAVE: f64 = 1_800.0;
/// Interval between two exemplars of a bucket, in seconds.
const EXEMPLARS: i64 = 20;

/// The type and help text of the histogram in the OpenMetrics format.
pub const DECLARATION: &str = "# TYPE mesh_request_duration_seconds histogram\n# HELP mesh_request_duration_seconds Duration of requests, in seconds.";

/// Returns the number of requests that were fast, out of all `total` requests.
fn fast_requests(i: usize, total: f64) -> f64 {
    let share = FAST[i % FAST.len()];
    let turn = TAU / (WAVE * crate::history::REQUESTS[i]);
    // The integral of a share that oscillates.
    share * total + 0.9 * share.min(1.0 - share) * (turn * total).sin() / turn
}

/// Returns all series of a service with their values at time `t`, in ms.
pub fn samples(i: usize, t: i64) -> Vec<(String, f64)> {
    let total = Metric::Requests.value(i, t);
    let fast = fast_requests(i, total);
    let name = "mesh_request_duration_seconds";
    let service = service(i);
    let mut all = Vec::new();
    let mut sum = 0.0;
    let mut below = 0.0;
    let mut lower = 0.0;
    for (le, when_fast, when_slow) in BUCKETS {
        let count = when_fast * fast + when_slow * (total - fast);
        all.push((format!("{name}_bucket{{service={service:?},le=\"{le:?}\"}}"), count.floor()));
        sum += (count - below) * f64::midpoint(lower, le);
        (below, lower) = (count, le);
    }
    all.push((format!("{name}_bucket{{service={service:?},le=\"+Inf\"}}"), total));
    all.push((format!("{name}_sum{{service={service:?}}}"), sum + (total - below) * 2.0));
    all.push((format!("{name}_count{{service={service:?}}}"), total));
    all
}

/// Returns the last exemplar of a series at time `t`, in ms, in the OpenMetrics format. `series` is the index in [`samples`].
pub fn exemplar(i: usize, series: usize, t: i64) -> Option<String> {
    let (upper, ..) = BUCKETS.get(series)?;
    let lower = series.checked_sub(1).map_or(0.0, |before| BUCKETS[before].0);
    // The exemplars of each bucket have different times.
    let own = (i * BUCKETS.len() + series) as i64;
    let at = (t / 1_000 - own).div_euclid(EXEMPLARS) * EXEMPLARS + own;
    let [high, low] = [1, 2].map(|part| scrambled((at as u64) << 16 | (own as u64) << 2 | part));
    let value = lower + (upper - lower) * (low % 1_000) as f64 / 1_000.0;
    Some(format!("{{trace_id=\"{high:016x}{low:016x}\"}} {value:.4} {at}"))
}

/// Returns a number that looks random (the finalizer of SplitMix64).
fn scrambled(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_series_are_monotonic() {
        let t = 1_790_000_000_000;
        for i in 0..8 {
            let minutes: Vec<_> = (0..100).map(|n| samples(i, t + n * 60_000)).collect();
            for series in 0..minutes[0].len() {
                let values: Vec<f64> = minutes.iter().map(|all| all[series].1).collect();
                assert!(values.is_sorted(), "{}: {values:?}", minutes[0][series].0);
            }
        }
    }

    #[test]
    fn exemplars_are_in_their_bucket_and_not_in_the_future() {
        for t in (0..100).map(|n| 1_790_000_000_000 + n * 700) {
            let text = exemplar(1, 3, t).unwrap_or_default();
            let numbers: Vec<f64> = text.split(' ').skip(1).map(|number| number.parse().unwrap_or(f64::NAN)).collect();
            assert!((0.025..=0.05).contains(&numbers[0]), "{text}");
            assert!((0.0..20.0).contains(&(t as f64 / 1_000.0 - numbers[1])), "{text} at {t}");
        }
        assert_eq!(exemplar(1, 8, 0), None);
    }
}
