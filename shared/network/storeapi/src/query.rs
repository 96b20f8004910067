//! The client for the Query API, which evaluates PromQL over gRPC, and the conversion of its series.

use crate::client::call;
use crate::{CallOptions, PartialResponse, StoreClient, StoreError, histogram};
use bytes::Bytes;
use farview_model::{ErrorKind, Labels, Series};
use farview_proto::prometheus_copy::{Sample, TimeSeries};
use farview_proto::thanos::{self, Label, query_client::QueryClient};
use std::sync::Arc;
use tonic::body::Body;
use tonic::client::GrpcService;
use tonic::codegen::StdError;
use tonic::metadata::MetadataMap;

/// gRPC metadata key for [`ExactTimes`].
const TIMES_METADATA_KEY: &str = "farview-query-times";

/// Times of a query in ms. They are sent as metadata, because the messages of the Query API only have whole seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExactTimes {
    /// Time of the first step.
    pub start: i64,
    /// End of the query.
    pub end: i64,
    /// Distance between steps; 0 for an instant query.
    pub step: i64,
    /// Lookback delta of instant selectors.
    pub lookback: i64,
    /// Maximum resolution of downsampled data; 0 for raw data.
    pub max_resolution: i64,
}

impl ExactTimes {
    /// Parses the times from the metadata of a request. Returns `None` if the client is not a query service of Farview.
    pub fn of(metadata: &MetadataMap) -> Option<Self> {
        let numbers = metadata.get(TIMES_METADATA_KEY)?.to_str().ok()?.split(',').map(str::parse);
        let numbers: Vec<i64> = numbers.collect::<Result<_, _>>().ok()?;
        let [start, end, step, lookback, max_resolution] = numbers[..] else { return None };
        Some(Self { start, end, step, lookback, max_resolution })
    }

    fn text(self) -> String {
        let Self { start, end, step, lookback, max_resolution } = self;
        format!("{start},{end},{step},{lookback},{max_resolution}")
    }
}

/// A part of an answer.
#[derive(Debug, Clone, PartialEq)]
pub enum QueryPart {
    /// A resulting series.
    Series(Series),
    /// An annotation of the evaluation, or a warning about missing data.
    Warning(String),
}

/// A client for `thanos.Query` over any gRPC channel `T`.
#[derive(Debug, Clone)]
pub struct QueryApiClient<T> {
    /// The channel.
    pub channel: T,
    /// The tenant; empty if there is none.
    pub tenant: String,
    /// Whether partial answers are allowed.
    pub partial_response: PartialResponse,
    /// Options of the call.
    pub options: CallOptions,
}

/// Calls a method and passes each part of the answer to a function.
macro_rules! receive {
    ($stream:expr, $response:ident, $receive:ident) => {{
        use thanos::$response::Result as Message;
        let mut stream = $stream.into_inner();
        while let Some(message) = stream.message().await? {
            match message.result {
                Some(Message::Warnings(text)) => $receive(QueryPart::Warning(text))?,
                Some(Message::Timeseries(series)) => $receive(QueryPart::Series(series_from_proto(series)))?,
                Some(Message::TimeseriesBatch(batch)) => {
                    batch.series.into_iter().try_for_each(|one| $receive(QueryPart::Series(series_from_proto(one))))?;
                }
                Some(Message::Stats(_)) | None => {}
            }
        }
    }};
}

impl<T> QueryApiClient<T>
where
    T: GrpcService<Body> + Clone,
    T::Error: Into<StdError>,
    T::ResponseBody: http_body::Body<Data = Bytes> + Send + 'static,
    <T::ResponseBody as http_body::Body>::Error: Into<StdError> + Send,
{
    /// Evaluates a query and passes each part of the answer to `receive`. Series are deduplicated if there are `replica_labels`.
    ///
    /// # Errors
    /// [`StoreError`] if the call fails, and the errors of `receive`.
    pub async fn evaluate(
        self,
        query: String,
        times: ExactTimes,
        replica_labels: Vec<String>,
        mut receive: impl FnMut(QueryPart) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let max = self.options.max_message_bytes.unwrap_or(StoreClient::<T>::DEFAULT_MAX_MESSAGE_BYTES);
        let mut client = QueryClient::new(self.channel).max_decoding_message_size(max);
        let exact =
            times.text().parse().map_err(|_| StoreError::new(ErrorKind::Internal, "the times are not ASCII"))?;
        let timeout_seconds = self.options.timeout.map_or(0, |timeout| timeout.as_secs().max(1) as i64);
        let enable_partial_response = self.partial_response == PartialResponse::Warn;
        let ExactTimes { start, end, step, lookback, max_resolution } = times;
        if step == 0 {
            let message = thanos::QueryRequest {
                query,
                time_seconds: start / 1_000,
                timeout_seconds,
                max_resolution_seconds: max_resolution / 1_000,
                enable_dedup: !replica_labels.is_empty(),
                replica_labels,
                enable_partial_response,
                lookback_delta_seconds: lookback / 1_000,
                ..thanos::QueryRequest::default()
            };
            let mut request = call(message, (&self.tenant, None), &self.options)?;
            request.metadata_mut().insert(TIMES_METADATA_KEY, exact);
            receive!(client.query(request).await?, query_response, receive);
        } else {
            let message = thanos::QueryRangeRequest {
                query,
                start_time_seconds: start / 1_000,
                end_time_seconds: end / 1_000,
                interval_seconds: (step / 1_000).max(1),
                timeout_seconds,
                max_resolution_seconds: max_resolution / 1_000,
                enable_dedup: !replica_labels.is_empty(),
                replica_labels,
                enable_partial_response,
                lookback_delta_seconds: lookback / 1_000,
                ..thanos::QueryRangeRequest::default()
            };
            let mut request = call(message, (&self.tenant, None), &self.options)?;
            request.metadata_mut().insert(TIMES_METADATA_KEY, exact);
            receive!(client.query_range(request).await?, query_range_response, receive);
        }
        Ok(())
    }
}

/// Converts a series to protobuf.
pub fn series_to_proto(series: &Series) -> TimeSeries {
    let label = |(name, value): (&str, &str)| Label { name: name.to_owned(), value: value.to_owned() };
    let samples = series.timestamps.iter().zip(&series.values);
    TimeSeries {
        labels: series.labels.iter().map(label).collect(),
        samples: samples.map(|(timestamp, value)| Sample { value: *value, timestamp: *timestamp }).collect(),
        exemplars: Vec::new(),
        histograms: series.histograms.iter().map(|(t, histogram)| histogram::to_proto(*t, histogram)).collect(),
    }
}

/// Converts a series from protobuf.
pub fn series_from_proto(series: TimeSeries) -> Series {
    let labels = series.labels.iter().map(|label| (label.name.as_str(), label.value.as_str()));
    Series {
        labels: Labels::from_pairs(labels),
        timestamps: series.samples.iter().map(|sample| sample.timestamp).collect(),
        values: series.samples.iter().map(|sample| sample.value).collect(),
        histograms: series.histograms.iter().map(|h| (h.timestamp, Arc::new(histogram::from_proto(h)))).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_model::histogram::{CUSTOM_BUCKETS_SCHEMA, CounterResetHint, FloatHistogram, Span};

    #[test]
    fn series_survive_the_conversion_to_protobuf_and_back() {
        let histogram = FloatHistogram {
            counter_reset_hint: CounterResetHint::Gauge,
            schema: 1,
            count: 3.5,
            sum: -1.0,
            zero_count: 0.5,
            positive_spans: vec![Span { offset: -2, length: 1 }],
            positive_buckets: vec![3.0],
            ..FloatHistogram::default()
        };
        let custom = FloatHistogram {
            schema: CUSTOM_BUCKETS_SCHEMA,
            custom_values: Some([1.0, 2.0].into()),
            ..FloatHistogram::default()
        };
        let series = Series {
            labels: Labels::from_pairs([("a", "b"), ("c", "d")]),
            timestamps: vec![1_001, 2_002],
            values: vec![0.5, f64::INFINITY],
            histograms: vec![(3_003, Arc::new(histogram)), (4_004, Arc::new(custom))],
        };
        assert_eq!(series_from_proto(series_to_proto(&series)), series);
    }
}
