//! Computes the memory that a request needs when it is decoded. An empty message of two bytes becomes a struct of some hundred.

use super::messages::{
    AnyValue, Exemplar, ExponentialPoint, HistogramPoint, KeyValue, Metric, NumberPoint, Quantile, ResourceMetrics,
    ScopeMetrics, SummaryPoint,
};
use farview_storeapi::FrameError;
use farview_storeapi::wire::{Cursor, Field};

/// Maximum nesting depth of messages, as in prost.
const MAX_DEPTH: usize = 100;

/// The types of messages that contain lists.
#[derive(Clone, Copy)]
enum Type {
    Request,
    Resource,
    Scopes,
    Scope,
    Metric,
    Numbers,
    Histograms,
    Exponentials,
    Summaries,
    Number,
    Histogram,
    Exponential,
    Summary,
    Buckets,
    Exemplar,
    Attributes,
    Attribute,
    Value,
    Values,
    Plain,
}

impl Type {
    /// Returns the type of a field that is a message, and the size of its struct if the field is a list.
    fn field(self, number: u64) -> Option<(Self, usize)> {
        Some(match (self, number) {
            (Self::Request, 1) => (Self::Resource, size_of::<ResourceMetrics>()),
            (Self::Resource, 1) | (Self::Value, 6) => (Self::Attributes, 0),
            (Self::Resource, 2) => (Self::Scopes, size_of::<ScopeMetrics>()),
            (Self::Scopes, 1) => (Self::Scope, 0),
            (Self::Scopes, 2) => (Self::Metric, size_of::<Metric>()),
            (Self::Metric, 5 | 7) => (Self::Numbers, 0),
            (Self::Metric, 9) => (Self::Histograms, 0),
            (Self::Metric, 10) => (Self::Exponentials, 0),
            (Self::Metric, 11) => (Self::Summaries, 0),
            (Self::Numbers, 1) => (Self::Number, size_of::<NumberPoint>()),
            (Self::Histograms, 1) => (Self::Histogram, size_of::<HistogramPoint>()),
            (Self::Exponentials, 1) => (Self::Exponential, size_of::<ExponentialPoint>()),
            (Self::Summaries, 1) => (Self::Summary, size_of::<SummaryPoint>()),
            (Self::Summary, 6) => (Self::Plain, size_of::<Quantile>()),
            (Self::Exponential, 8 | 9) => (Self::Buckets, 0),
            (Self::Number, 5) | (Self::Histogram, 8) | (Self::Exponential, 11) => {
                (Self::Exemplar, size_of::<Exemplar>())
            }
            (Self::Attributes | Self::Exponential, 1)
            | (Self::Scope, 3)
            | (Self::Number | Self::Summary | Self::Exemplar, 7)
            | (Self::Histogram, 9) => (Self::Attribute, size_of::<KeyValue>()),
            (Self::Attribute, 2) => (Self::Value, 0),
            (Self::Value, 5) => (Self::Values, 0),
            (Self::Values, 1) => (Self::Value, size_of::<AnyValue>()),
            _ => return None,
        })
    }
}

/// Returns an upper bound for the memory of a decoded `ExportMetricsServiceRequest`, in bytes.
pub(super) fn of_protobuf(request: Cursor<'_>) -> Result<usize, FrameError> {
    of_message(request, Type::Request, 0)
}

fn of_message(mut message: Cursor<'_>, own: Type, depth: usize) -> Result<usize, FrameError> {
    if depth > MAX_DEPTH {
        return Err(message.error("the messages are nested too deeply"));
    }
    let mut bytes = 0;
    let mut lists = 0u64;
    while let Some((number, field)) = message.field()? {
        let (start, end) = if let Field::Bytes(start, end) = field { (start, end) } else { (0, 1) };
        bytes += match own.field(number) {
            Some((inner, size)) => {
                // A list starts with room for four items, and doubles.
                let is_first = lists & 1 << number == 0;
                lists |= 1 << number;
                size * if is_first { 4 } else { 2 } + of_message(message.within(start, end), inner, depth + 1)?
            }
            // A count of one byte becomes an integer and a float, in lists that double.
            None if matches!(own, Type::Buckets) => (end - start) * 24,
            None => (end - start) * 2,
        };
    }
    Ok(bytes)
}
