//! Sends samples by remote write 1.0, so that Prometheus and Farview get the same ones.

use crate::process::http;
use anyhow::ensure;
use farview_model::Series;
use farview_workload::remote_write::Request;

/// Sends series in one request.
///
/// # Errors
/// If they are not accepted.
pub async fn send(url: &str, series: &[Series]) -> anyhow::Result<()> {
    post(url, &[], Request::new(series)).await
}

/// Sends a request with additional headers.
///
/// # Errors
/// If it is not accepted.
pub async fn post(url: &str, headers: &[(&str, &str)], request: Request) -> anyhow::Result<()> {
    let usual = [("content-type", "application/x-protobuf"), ("content-encoding", "snappy")];
    let builder =
        usual.iter().chain(headers).fold(http().post(url), |builder, (name, value)| builder.header(*name, *value));
    let response = builder.body(request.body).send().await?;
    ensure!(response.status().is_success(), "{url} answered {}: {}", response.status(), response.text().await?);
    Ok(())
}
