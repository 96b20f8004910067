//! Tells query services what the sidecar serves: the Info API, and the fingerprints.

use crate::state::{CurrentSnapshot, Snapshot};
use crate::timeline::{Timeline, View};
use farview_config::TimeOrDuration;
use farview_model::time::unix_millis;
use farview_model::{ErrorKind, TimeRange};
use farview_proto::thanos::info::{InfoRequest, InfoResponse, info_server::Info};
use farview_storeapi::fingerprints::{
    Fingerprint, FingerprintSource, Fingerprints, FingerprintsRequest, UNSETTLED, hash,
};
use farview_storeapi::{Component, EndpointInfo, Holding, StoreError, StoreInfo, TsdbInfo};
use std::sync::Arc;
use std::time::SystemTime;
use tonic::{Request, Response, Status, async_trait};

/// Precision of the time of the oldest sample that Prometheus reports, in ms.
const PRECISION: i64 = 1_000;

/// Implements the Info API and the fingerprints.
#[derive(Clone)]
pub(crate) struct SidecarInfo {
    pub(crate) state: Arc<CurrentSnapshot>,
    pub(crate) timeline: Arc<Timeline>,
    pub(crate) instance_id: String,
    pub(crate) bucket_id: u64,
    /// Start of the time range to serve (`--min-time`).
    pub(crate) min_time: TimeOrDuration,
    /// Whether the sidecar evaluates aggregations.
    pub(crate) is_leaf: bool,
}

/// Returns the version of an announcement. It does not change with a relative `--min-time`.
fn version(snapshot: &Snapshot, view: &View) -> u64 {
    hash((&snapshot.external, view.oldest(snapshot.mint), view.version()))
}

impl SidecarInfo {
    fn ready(&self) -> Result<Arc<Snapshot>, StoreError> {
        let snapshot = self.state.get();
        if snapshot.is_ready() {
            return Ok(snapshot);
        }
        let why = snapshot.down.as_deref().unwrap_or("its external labels are not known yet");
        Err(StoreError::new(ErrorKind::Unavailable, format!("Prometheus is unavailable: {why}")))
    }

    fn served(&self) -> TimeRange {
        TimeRange::new(self.min_time.millis(unix_millis(SystemTime::now())), i64::MAX)
    }
}

#[async_trait]
impl FingerprintSource for SidecarInfo {
    async fn fingerprints(&self, request: FingerprintsRequest) -> Result<Fingerprints, StoreError> {
        let snapshot = self.ready()?;
        let view = self.timeline.current().await;
        let served = self.served();
        let mut all = Fingerprints { data_version: version(&snapshot, &view), ..Fingerprints::default() };
        let mut add = |range: TimeRange, hash| {
            all.add(&request, &snapshot.external, Fingerprint::raw(range.intersect(served), hash));
        };
        if !request.selectors.iter().all(|matchers| view.lacks(matchers)) {
            let oldest = view.oldest(snapshot.mint);
            // A request for these times alone is not sent to this sidecar.
            let unannounced = TimeRange::new(i64::MIN, oldest.saturating_sub(PRECISION));
            for Fingerprint { range, hash, .. } in view.fingerprints(request.range, oldest, request.labels_only) {
                add(range, hash);
                add(range.intersect(unannounced), UNSETTLED);
            }
        }
        // Answers about these times have remarks.
        let unscraped = snapshot.scrape_due.map(|from| TimeRange::new(from, i64::MAX));
        snapshot.renamed.iter().map(|renamed| renamed.range).chain(unscraped).for_each(|range| add(range, UNSETTLED));
        Ok(all)
    }
}

#[async_trait]
impl Info for SidecarInfo {
    async fn info(&self, _: Request<InfoRequest>) -> Result<Response<InfoResponse>, Status> {
        let snapshot = self.ready()?;
        let view = self.timeline.recent();
        // The range has no end, because new samples keep arriving.
        let range = TimeRange::new(view.oldest(snapshot.mint), i64::MAX).intersect(self.served());
        let holding = || vec![Holding { labels: snapshot.external.clone(), extents: view.extents(range.mint) }];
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
            bucket_id: self.bucket_id,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            notices: {
                let notices = snapshot.upload_blocker.iter().chain(&snapshot.duplicate_notice).cloned();
                notices
                    .chain(snapshot.renamed_in(TimeRange::ALL))
                    .chain(snapshot.unscraped_in(TimeRange::ALL).map(|notice| notice.text))
                    .collect()
            },
            // Only a request for series returns the remark about renamed blocks.
            leaf: (self.is_leaf && snapshot.renamed.is_empty()).then(holding),
            data_version: version(&snapshot, &view),
            ..EndpointInfo::default()
        };
        Ok(Response::new(info.to_proto()))
    }
}
