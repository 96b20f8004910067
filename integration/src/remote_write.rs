//! Sends series by remote write 1.0, so that Prometheus and Farview get the same samples.

use crate::process::http;
use anyhow::ensure;
use farview_model::Series;
use farview_proto::thanos::WriteRequest;
use farview_storeapi::query::series_to_proto;
use prost::Message;

/// Sends series in one request.
///
/// # Errors
/// If they are not accepted.
pub async fn send(url: &str, series: &[Series]) -> anyhow::Result<()> {
    let request = WriteRequest { timeseries: series.iter().map(series_to_proto).collect(), ..WriteRequest::default() };
    let body = snap::raw::Encoder::new().compress_vec(&request.encode_to_vec())?;
    let request =
        http().post(url).header("content-type", "application/x-protobuf").header("content-encoding", "snappy");
    let response = request.body(body).send().await?;
    ensure!(response.status().is_success(), "{url} answered {}: {}", response.status(), response.text().await?);
    Ok(())
}
