//! A store without servers and background tasks, for simulations.

use crate::config::Config;
use crate::info::BucketInfo;
use crate::select::BucketStore;
use crate::sync::Syncer;
use farview_bootstrap::Process;
use farview_objstore::Bucket;
use farview_proto::thanos::info::{InfoRequest, info_server::Info};
use farview_storeapi::{EndpointInfo, Store};
use std::sync::Arc;

/// A store that lists its bucket only when it is told to.
pub struct SteppedStore {
    store: BucketStore,
    info: BucketInfo,
    syncer: Syncer,
}

impl SteppedStore {
    /// Creates a store for `bucket` instead of the configured one.
    ///
    /// # Errors
    /// If the configuration is invalid.
    pub fn new(config: &Config, bucket: &Bucket) -> anyhow::Result<Self> {
        let process = Process::for_test("store");
        let store = BucketStore::new(config, &process, Arc::default(), Arc::default());
        let info = BucketInfo {
            blocks: Arc::clone(&store.blocks),
            status: Arc::clone(&store.status),
            limits: store.limits.clone(),
            instance_id: ulid::Ulid::generate().to_string(),
            is_leaf: false,
            shards: None,
        };
        let syncer = Syncer::new(config, &process, crate::app::access(config, &process, bucket)?, &store, None)?;
        Ok(Self { store, info, syncer })
    }

    /// Lists the bucket and serves its blocks.
    pub async fn sync(&mut self) {
        self.syncer.sync().await;
    }

    /// Returns the announcement of the store, or `None` if it is not ready.
    pub async fn info(&self) -> Option<EndpointInfo> {
        let response = self.info.info(tonic::Request::new(InfoRequest::default())).await.ok()?;
        Some(EndpointInfo::from_proto(response.into_inner()))
    }

    /// Returns the StoreAPI of the store.
    pub fn store(&self) -> &impl Store {
        &self.store
    }
}
