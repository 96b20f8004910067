//! Conversion of native histograms from and to protobuf (`prometheus_copy.Histogram`).

use farview_model::histogram::{CUSTOM_BUCKETS_SCHEMA, CounterResetHint, FloatHistogram, Span};
use farview_proto::prometheus_copy::histogram::{Count, ResetHint, ZeroCount};
use farview_proto::prometheus_copy::{BucketSpan, Histogram};

/// Converts a histogram to protobuf. `timestamp` is in milliseconds.
pub fn to_proto(timestamp: i64, from: &FloatHistogram) -> Histogram {
    let spans = |spans: &[Span]| spans.iter().map(|s| BucketSpan { offset: s.offset, length: s.length }).collect();
    let hint = match from.counter_reset_hint {
        CounterResetHint::Unknown => ResetHint::Unknown,
        CounterResetHint::Reset => ResetHint::Yes,
        CounterResetHint::NotReset => ResetHint::No,
        CounterResetHint::Gauge => ResetHint::Gauge,
    };
    Histogram {
        sum: from.sum,
        schema: from.schema,
        zero_threshold: from.zero_threshold,
        negative_spans: spans(&from.negative_spans),
        negative_counts: from.negative_buckets.clone(),
        positive_spans: spans(&from.positive_spans),
        positive_counts: from.positive_buckets.clone(),
        reset_hint: hint.into(),
        timestamp,
        custom_values: from.custom_bounds().to_vec(),
        count: Some(Count::CountFloat(from.count)),
        zero_count: Some(ZeroCount::ZeroCountFloat(from.zero_count)),
        ..Histogram::default()
    }
}

/// Converts a histogram from protobuf. Integer counts are converted to floats, and bucket deltas to absolute counts.
pub fn from_proto(from: &Histogram) -> FloatHistogram {
    let spans = |spans: &[BucketSpan]| spans.iter().map(|s| Span { offset: s.offset, length: s.length }).collect();
    let has_floats = matches!(from.count, Some(Count::CountFloat(_)));
    let buckets = |counts: &[f64], deltas: &[i64]| {
        let summed = deltas.iter().scan(0i64, |count, delta| {
            *count = count.wrapping_add(*delta);
            Some(*count as f64)
        });
        if has_floats { counts.to_vec() } else { summed.collect() }
    };
    FloatHistogram {
        counter_reset_hint: match from.reset_hint() {
            ResetHint::Unknown => CounterResetHint::Unknown,
            ResetHint::Yes => CounterResetHint::Reset,
            ResetHint::No => CounterResetHint::NotReset,
            ResetHint::Gauge => CounterResetHint::Gauge,
        },
        schema: from.schema,
        zero_threshold: from.zero_threshold,
        zero_count: match from.zero_count {
            Some(ZeroCount::ZeroCountInt(count)) => count as f64,
            Some(ZeroCount::ZeroCountFloat(count)) => count,
            None => 0.0,
        },
        count: match from.count {
            Some(Count::CountInt(count)) => count as f64,
            Some(Count::CountFloat(count)) => count,
            None => 0.0,
        },
        sum: from.sum,
        positive_spans: spans(&from.positive_spans),
        positive_buckets: buckets(&from.positive_counts, &from.positive_deltas),
        negative_spans: spans(&from.negative_spans),
        negative_buckets: buckets(&from.negative_counts, &from.negative_deltas),
        custom_values: (from.schema == CUSTOM_BUCKETS_SCHEMA).then(|| from.custom_values.as_slice().into()),
    }
}
