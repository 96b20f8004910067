//! Reads the active targets of Prometheus.

use farview_prometheus::Prometheus;
use farview_storeapi::StoreError;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::time::Duration;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Targets<T> {
    active_targets: Vec<T>,
}

/// Returns the targets of one scrape pool, or of all. `T` has the fields that the caller needs.
pub(crate) async fn active<T: DeserializeOwned>(
    prometheus: &Prometheus,
    pool: Option<&str>,
    timeout: Duration,
) -> Result<Vec<T>, StoreError> {
    let mut params = vec![("state", "active".to_owned())];
    params.extend(pool.map(|pool| ("scrapePool", pool.to_owned())));
    Ok(prometheus.get::<Targets<T>>("/api/v1/targets", &params, timeout).await?.0.active_targets)
}
