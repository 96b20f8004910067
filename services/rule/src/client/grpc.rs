//! Queries over the gRPC Query API. Its times are whole seconds.

use super::overlay::samples_of;
use super::{Answer, Failure, Query, too_large};
use farview_channels::Channel;
use farview_proto::prometheus_copy::TimeSeries;
use farview_proto::thanos::{self, query_client::QueryClient};
use farview_storeapi::query::series_from_proto;
use prost::Message;
use std::time::Duration;
use tonic::{Code, Status};

fn failure(status: Status) -> Failure {
    let text = status.message().to_owned();
    match status.code() {
        Code::InvalidArgument | Code::OutOfRange | Code::FailedPrecondition => Failure::Rejected(text),
        _ => Failure::Unavailable(text),
    }
}

fn add(answer: &mut Answer, series: TimeSeries) {
    answer.samples.extend(samples_of(&series_from_proto(series)));
}

/// Reads the answer of one of the two methods, which have different types for the same messages.
macro_rules! read {
    ($call:expr, $response:ident, $max_bytes:expr) => {{
        use thanos::$response::Result as Part;
        let mut stream = $call.await.map_err(failure)?.into_inner();
        let mut answer = Answer::default();
        let mut bytes = 0;
        while let Some(message) = stream.message().await.map_err(failure)? {
            bytes += message.encoded_len();
            match message.result {
                _ if bytes > $max_bytes => return Err(too_large($max_bytes)),
                Some(Part::Warnings(text)) => answer.add_warning(text, None, None),
                Some(Part::Timeseries(series)) => add(&mut answer, series),
                Some(Part::TimeseriesBatch(batch)) => batch.series.into_iter().for_each(|one| add(&mut answer, one)),
                Some(Part::Stats(_)) | None => {}
            }
        }
        Ok(answer)
    }};
}

pub(super) async fn ask(channel: Channel, query: Query<'_>, timeout: Duration) -> Result<Answer, Failure> {
    let mut client = QueryClient::new(channel).max_decoding_message_size(query.max_bytes);
    let instant = thanos::QueryRequest {
        query: query.text.to_owned(),
        time_seconds: query.start / 1_000,
        timeout_seconds: timeout.as_secs() as i64,
        max_resolution_seconds: query.resolution.unwrap_or(0) / 1_000,
        lookback_delta_seconds: query.lookback / 1_000,
        enable_dedup: true,
        enable_partial_response: true,
        ..thanos::QueryRequest::default()
    };
    if query.step == 0 {
        return read!(client.query(instant), query_response, query.max_bytes);
    }
    let range = thanos::QueryRangeRequest {
        query: instant.query,
        start_time_seconds: instant.time_seconds,
        end_time_seconds: query.end / 1_000,
        interval_seconds: query.step / 1_000,
        timeout_seconds: instant.timeout_seconds,
        max_resolution_seconds: instant.max_resolution_seconds,
        lookback_delta_seconds: instant.lookback_delta_seconds,
        enable_dedup: true,
        enable_partial_response: true,
        ..thanos::QueryRangeRequest::default()
    };
    read!(client.query_range(range), query_range_response, query.max_bytes)
}
