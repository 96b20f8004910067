//! Rebuilds native histograms from JSON, which has only the bounds and counts of the buckets that are not empty.

use super::number::Number;
use farview_model::histogram::{MAX_EXPONENTIAL_SCHEMA, MIN_EXPONENTIAL_SCHEMA, upper_bound};
use farview_model::{FloatHistogram, Span};
use serde::Deserialize;

#[derive(Debug, Deserialize)]
pub(super) struct JsonHistogram {
    count: Number,
    sum: Number,
    /// Which bounds are inclusive, the lower bound, the upper bound and the count.
    #[serde(default)]
    buckets: Vec<(u8, Number, Number, Number)>,
}

/// A bucket with the absolute values of its bounds.
struct Bucket {
    inner: f64,
    outer: f64,
    count: f64,
}

impl JsonHistogram {
    /// Returns the histogram, or `None` if its buckets are not exponential.
    pub(super) fn rebuild(&self) -> Option<FloatHistogram> {
        // Without buckets, the finest schema is taken, because it does not coarsen a sum with other histograms.
        let mut histogram = FloatHistogram {
            schema: MAX_EXPONENTIAL_SCHEMA,
            count: self.count.0,
            sum: self.sum.0,
            ..FloatHistogram::default()
        };
        let mut positive = Vec::new();
        let mut negative = Vec::new();
        for &(_, Number(lower), Number(upper), Number(count)) in &self.buckets {
            if lower > 0.0 {
                positive.push(Bucket { inner: lower, outer: upper, count });
            } else if upper < 0.0 {
                negative.push(Bucket { inner: -upper, outer: -lower, count });
            } else if lower == -upper && upper.is_finite() {
                (histogram.zero_threshold, histogram.zero_count) = (upper, count);
            } else {
                return None;
            }
        }
        negative.reverse();
        let mut schemas = (MIN_EXPONENTIAL_SCHEMA..=MAX_EXPONENTIAL_SCHEMA).rev();
        schemas.find_map(|schema| {
            let positive_spans = spans(&positive, schema)?;
            let negative_spans = spans(&negative, schema)?;
            let counts = |buckets: &[Bucket]| buckets.iter().map(|bucket| bucket.count).collect();
            let positive_buckets = counts(&positive);
            let negative_buckets = counts(&negative);
            let histogram = histogram.clone();
            Some(FloatHistogram {
                schema,
                positive_spans,
                negative_spans,
                positive_buckets,
                negative_buckets,
                ..histogram
            })
        })
    }
}

/// Returns the spans of ascending buckets, if they all belong to `schema`.
fn spans(buckets: &[Bucket], schema: i32) -> Option<Vec<Span>> {
    let mut spans: Vec<Span> = Vec::new();
    let mut next: i32 = 0;
    for bucket in buckets {
        let below = (bucket.outer.min(f64::MAX).log2() * 2f64.powi(schema)).round() as i32;
        let index = below + i32::from(bucket.outer.is_infinite());
        let inner = upper_bound(index - 1, schema, &[]);
        // The zero bucket may cut off the first bucket.
        let fits = inner == bucket.inner || spans.is_empty() && buckets.len() > 1 && inner < bucket.inner;
        if !fits || upper_bound(index, schema, &[]) != bucket.outer {
            return None;
        }
        match spans.last_mut() {
            Some(_) if index < next => return None,
            Some(span) if index == next => span.length += 1,
            _ => spans.push(Span { offset: index - next, length: 1 }),
        }
        next = index + 1;
    }
    Some(spans)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn through_json(histogram: &FloatHistogram) -> Option<FloatHistogram> {
        let mut text = String::new();
        histogram.push_json(&mut text);
        serde_json::from_str::<JsonHistogram>(&text).unwrap().rebuild()
    }

    #[test]
    fn histograms_of_all_exponential_schemas_survive_json() {
        for schema in MIN_EXPONENTIAL_SCHEMA..=MAX_EXPONENTIAL_SCHEMA {
            let histogram = FloatHistogram {
                schema,
                zero_threshold: 1e-100,
                zero_count: 0.5,
                count: 10.5,
                sum: -3.0,
                positive_spans: vec![Span { offset: -3, length: 2 }, Span { offset: 7, length: 1 }],
                positive_buckets: vec![1.0, 2.0, 3.0],
                negative_spans: vec![Span { offset: 5, length: 1 }],
                negative_buckets: vec![4.0],
                ..FloatHistogram::default()
            };
            assert_eq!(through_json(&histogram), Some(histogram));
        }
    }

    #[test]
    fn custom_buckets_are_refused() {
        let histogram = FloatHistogram {
            schema: farview_model::histogram::CUSTOM_BUCKETS_SCHEMA,
            custom_values: Some([0.1, 0.25].into()),
            positive_spans: vec![Span { offset: 1, length: 1 }],
            positive_buckets: vec![1.0],
            ..FloatHistogram::default()
        };
        assert_eq!(through_json(&histogram), None);
    }
}
