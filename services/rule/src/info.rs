//! The Info API: announces the rules and their results.

use farview_journal::{Journal, window_of};
use farview_model::{Labels, TimeRange};
use farview_proto::thanos::info::{InfoRequest, InfoResponse, info_server::Info};
use farview_shards::Shards;
use farview_storeapi::{EndpointInfo, StoreInfo, TsdbInfo};
use std::sync::Arc;
use tonic::{Request, Response, Status, async_trait};

pub(crate) struct RulerInfo {
    /// `None` with remote write.
    pub(crate) journal: Option<Arc<Journal>>,
    pub(crate) shards: Shards,
    pub(crate) external: Labels,
    pub(crate) instance_id: String,
    /// Maximum age of the results that may be written, in ms.
    pub(crate) max_age: i64,
}

#[async_trait]
impl Info for RulerInfo {
    async fn info(&self, _: Request<InfoRequest>) -> Result<Response<InfoResponse>, Status> {
        let mut shards = self.shards.info();
        // All owners of a slot have the same data.
        shards.identities = vec![1; shards.slots.len() as usize];
        let mut info = EndpointInfo {
            label_sets: vec![self.external.clone()],
            component: "rule".to_owned(),
            rules: true,
            instance_id: self.instance_id.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            shards: Some(shards),
            ..EndpointInfo::default()
        };
        if let Some(journal) = &self.journal {
            // The journal also has the results of other rulers with the same bucket.
            let streams = journal.head().streams();
            info.label_sets
                .extend(streams.iter().map(|stream| stream.external().clone()).filter(|l| *l != self.external));
            let oldest = window_of(journal.now().saturating_sub(self.max_age));
            let range = TimeRange::new(journal.oldest_window().unwrap_or(oldest).min(oldest), i64::MAX);
            let held = TimeRange::new(journal.complete_from(), i64::MAX);
            let tsdbs = info.label_sets.iter().map(|labels| TsdbInfo { labels: labels.clone(), range: held }).collect();
            info.store =
                Some(StoreInfo { range, supports_sharding: true, supports_without_replica_labels: true, tsdbs });
            info.notices = journal.problems();
        }
        Ok(Response::new(info.to_proto()))
    }
}
