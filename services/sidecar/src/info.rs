//! The Info API: announces what the sidecar serves.

use crate::finished::Finished;
use crate::state::CurrentSnapshot;
use arc_swap::ArcSwap;
use farview_config::TimeOrDuration;
use farview_model::TimeRange;
use farview_model::time::unix_millis;
use farview_proto::thanos::info::{InfoRequest, InfoResponse, info_server::Info};
use farview_storeapi::{Component, EndpointInfo, StoreError, StoreInfo, TsdbInfo};
use std::sync::Arc;
use std::time::SystemTime;
use tonic::{Request, Response, Status, async_trait};

/// Implements the Info API.
#[derive(Clone)]
pub(crate) struct SidecarInfo {
    pub(crate) state: Arc<CurrentSnapshot>,
    pub(crate) instance_id: String,
    /// Start of the time range to serve (`--min-time`).
    pub(crate) min_time: TimeOrDuration,
    /// The blocks of Prometheus, if the sidecar is a leaf.
    pub(crate) finished: Option<Arc<ArcSwap<Finished>>>,
}

#[async_trait]
impl Info for SidecarInfo {
    async fn info(&self, _: Request<InfoRequest>) -> Result<Response<InfoResponse>, Status> {
        let snapshot = self.state.get();
        if !snapshot.is_ready() {
            let why = snapshot.down.clone().unwrap_or_else(|| "its external labels are not known yet".to_owned());
            let text = format!("Prometheus is unavailable: {why}");
            return Err(StoreError::new(farview_model::ErrorKind::Unavailable, text).into());
        }
        let min_time = self.min_time.millis(unix_millis(SystemTime::now()));
        let range = TimeRange::new(snapshot.range().mint.max(min_time), i64::MAX);
        let info = EndpointInfo {
            label_sets: vec![snapshot.external.clone()],
            component: Component::SIDECAR.to_owned(),
            store: Some(StoreInfo {
                range,
                supports_sharding: true,
                supports_without_replica_labels: true,
                tsdbs: vec![TsdbInfo { labels: snapshot.external.clone(), range }],
            }),
            rules: true,
            metric_metadata: true,
            targets: true,
            exemplars: Some(range),
            status: true,
            instance_id: self.instance_id.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            notices: {
                let notices = snapshot.upload_blocker.iter().chain(&snapshot.duplicate_notice).cloned();
                notices
                    .chain(snapshot.renamed_in(TimeRange::ALL))
                    .chain(snapshot.unscraped_in(TimeRange::ALL))
                    .collect()
            },
            leaf: self.finished.as_ref().and_then(|finished| finished.load().holdings(&snapshot, range)),
            ..EndpointInfo::default()
        };
        let data_version = crate::fingerprints::version(&info, &snapshot);
        Ok(Response::new(EndpointInfo { data_version, ..info }.to_proto()))
    }
}
