//! Serves the digest of the [metric names and targets](farview_storeapi::inventory) of Prometheus.

use crate::store::PrometheusStore;
use farview_bootstrap::JsonMethod;
use farview_storeapi::fingerprints::hash;
use farview_storeapi::{Store, inventory};
use futures::TryStreamExt;
use std::sync::Arc;
use tonic::Status;

#[derive(Clone)]
pub(crate) struct DigestMethod(pub(crate) Arc<PrometheusStore>);

#[tonic::async_trait]
impl JsonMethod for DigestMethod {
    const SERVICE: &'static str = "farview.Inventory";
    const PATH: &'static str = inventory::DIGEST_PATH;
    /// The time of the caller, in ms.
    type Request = i64;
    type Response = u64;

    async fn call(&self, now: i64) -> Result<u64, Status> {
        let names = self.0.label_values(inventory::metrics(now, Vec::new())).await?.values;
        let frames = self.0.select(inventory::targets(now)).await?.try_collect().await?;
        Ok(hash(inventory::items(names, frames)))
    }
}
