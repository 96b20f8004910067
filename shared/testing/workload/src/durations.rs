//! Divides a number of requests among the buckets of a histogram.

use crate::random::Random;
use farview_model::{FloatHistogram, Span};

/// Istio's upper bounds in ms, as Prometheus 3 stores them, and the share of the slower requests that each bucket takes.
pub(crate) const CLASSIC: [(&str, f64); 20] = [
    ("0.5", 0.01),
    ("1.0", 0.04),
    ("5.0", 0.26),
    ("10.0", 0.36),
    ("25.0", 0.56),
    ("50.0", 0.55),
    ("100.0", 0.61),
    ("250.0", 0.66),
    ("500.0", 0.67),
    ("1000.0", 0.75),
    ("2500.0", 0.8),
    ("5000.0", 1.0),
    ("10000.0", 1.0),
    ("30000.0", 1.0),
    ("60000.0", 1.0),
    ("300000.0", 1.0),
    ("600000.0", 1.0),
    ("1.8e+06", 1.0),
    ("3.6e+06", 1.0),
    ("+Inf", 1.0),
];

/// A duration in ms within each bucket of [`CLASSIC`] that has requests.
const TYPICAL: [f64; 12] = [0.35, 0.8, 3.15, 7.3, 16.45, 35.6, 70.05, 156.9, 348.25, 690.7, 1_520.15, 3_410.4];

/// The native histogram has two buckets for each power of two, from 0.5 ms to about 4 s.
const SCHEMA: i32 = 1;
const FIRST_INDEX: i32 = -2;
const NATIVE_BUCKETS: usize = 27;

/// Returns the requests of each bucket. No bucket loses a request if `requests` grows, so the result never looks like a counter reset.
fn divide(requests: f64, random: Random, shares: impl Iterator<Item = f64>) -> impl Iterator<Item = f64> {
    shares.zip(0..).scan(requests, move |slower, (share, bucket)| {
        let taken = (*slower * share + random.at(bucket).unit()).floor().min(*slower);
        *slower -= taken;
        Some(taken)
    })
}

/// Returns the cumulative buckets of the classic histogram, and the sum of the durations.
pub(crate) fn classic(requests: f64, random: Random) -> ([f64; CLASSIC.len()], f64) {
    let mut buckets = [0.0; CLASSIC.len()];
    let mut count = 0.0;
    let mut sum = 0.0;
    for (bucket, taken) in divide(requests, random, CLASSIC.iter().map(|(_, share)| *share)).enumerate() {
        count += taken;
        buckets[bucket] = count;
        sum += taken * TYPICAL.get(bucket).unwrap_or(&0.0);
    }
    (buckets, sum)
}

/// Returns the native histogram. As in client libraries, a bucket appears with its first request.
pub(crate) fn native(requests: f64, random: Random) -> FloatHistogram {
    let share =
        |bucket: usize| if bucket + 1 == NATIVE_BUCKETS { 1.0 } else { (0.01 + 0.022 * bucket as f64).min(0.4) };
    let mut histogram =
        FloatHistogram { schema: SCHEMA, count: requests, sum: classic(requests, random).1, ..Default::default() };
    let mut end = 0;
    let buckets = divide(requests, random, (0..NATIVE_BUCKETS).map(share)).zip(FIRST_INDEX..);
    for (taken, index) in buckets.filter(|(taken, _)| *taken > 0.0) {
        match histogram.positive_spans.last_mut() {
            Some(span) if index == end => span.length += 1,
            _ => histogram.positive_spans.push(Span { offset: index - end, length: 1 }),
        }
        histogram.positive_buckets.push(taken);
        end = index + 1;
    }
    histogram
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_have_all_requests_and_never_lose_one() {
        let own =
            |cumulative: [f64; 20]| (0..20).map(move |i| cumulative[i] - if i == 0 { 0.0 } else { cumulative[i - 1] });
        for requests in (1..3_000).map(f64::from) {
            let before = classic(requests - 1.0, Random(7));
            let after = classic(requests, Random(7));
            assert_eq!(after.0[19], requests);
            assert!(own(before.0).zip(own(after.0)).all(|(before, after)| before <= after) && before.1 < after.1);
            assert_eq!(native(requests, Random(7)).positive_buckets.iter().sum::<f64>(), requests);
        }
    }
}
