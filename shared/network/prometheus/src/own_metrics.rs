//! The metrics that Prometheus exposes about itself.

use crate::{Prometheus, read_all};
use farview_storeapi::StoreError;
use std::time::Duration;

/// The page `/metrics` of Prometheus.
#[derive(Debug)]
pub struct OwnMetrics(String);

impl OwnMetrics {
    /// Returns the value of a metric without labels, if it exists and is finite.
    pub fn value(&self, name: &str) -> Option<f64> {
        let text = self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
        text.trim().parse::<f64>().ok().filter(|value| value.is_finite())
    }
}

impl Prometheus {
    /// Requests the metrics of the server.
    ///
    /// # Errors
    /// [`StoreError`] if the request fails.
    pub async fn own_metrics(&self, timeout: Duration) -> Result<OwnMetrics, StoreError> {
        let url = self.url("/metrics");
        let response =
            self.send(self.client().request(reqwest::Method::GET, url.clone()).timeout(timeout), &url).await?;
        Ok(OwnMetrics(String::from_utf8_lossy(&read_all(response, &url).await?).into_owned()))
    }
}
