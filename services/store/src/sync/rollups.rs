//! Keeps the served roll-ups up to date.

use crate::block::{Access, Block};
use crate::config::Config;
use crate::header::Headers;
use crate::metrics::HeaderMetrics;
use crate::rollups::Served;
use farview_block::rollups::Rollup;
use farview_block::{BlockError, BlockKind, Fetched, MetaFetcher};
use farview_objstore::Purpose;
use prometheus_client::registry::Registry;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The roll-ups in the bucket.
pub(super) struct Rollups {
    fetcher: MetaFetcher,
    access: Arc<Access>,
    pub(super) listed: Arc<Fetched>,
    /// Time to wait before repeating a listing from which all roll-ups are missing.
    relist_delay: Duration,
}

impl Rollups {
    /// `access` is that of the blocks.
    pub(super) fn new(config: &Config, access: &Access, relist_delay: Duration) -> Self {
        let bucket = BlockKind::Rollup.folder(&access.bucket);
        let cache = &config.cache;
        let folder = cache.data_dir.join("rollups");
        let fetcher = MetaFetcher::new(
            bucket.purpose(Purpose::Sync),
            Some(folder.join("meta-syncer")),
            config.bucket.meta_concurrency,
        );
        let memory = (cache.header_memory.get() / 8, cache.header_idle.get());
        let metrics = HeaderMetrics::register(&mut Registry::default());
        let headers = Headers::new(&bucket, cache.keep_headers.then_some(folder), memory, metrics);
        Self {
            fetcher,
            access: Arc::new(Access { bucket, headers, ..access.clone() }),
            listed: Arc::default(),
            relist_delay,
        }
    }

    /// Lists the roll-ups. This must precede the listing of the blocks.
    pub(super) async fn fetch(&mut self) -> Result<(), BlockError> {
        let mut fetched = self.fetcher.fetch().await?;
        if fetched.blocks.is_empty() && !self.listed.blocks.is_empty() {
            tokio::time::sleep(self.relist_delay).await;
            fetched = self.fetcher.fetch().await?;
        }
        self.fetcher.clean_cache(&fetched);
        self.listed = Arc::new(fetched);
        self.access.headers.clean_up().await;
        Ok(())
    }

    /// Returns the roll-ups to serve. `slot` returns `None` for those that the flags exclude.
    pub(super) fn select(
        &self,
        all: Vec<Rollup>,
        before: &[Served],
        slot: impl Fn(&Rollup) -> Option<u8>,
    ) -> Vec<Served> {
        let known: BTreeMap<_, _> = before.iter().map(|one| (one.block.id, &one.block)).collect();
        let serve = |rollup: Rollup| {
            let slot = slot(&rollup)?;
            let same = known.get(&rollup.block.meta.ulid).filter(|block| {
                block.objects.files == rollup.block.objects.files && block.objects.fault == rollup.block.objects.fault
            });
            let new = || Arc::new(Block::new(&rollup.block, slot, self.access.clone()));
            let block = same.map_or_else(new, |block| Arc::clone(block));
            Some(Served { block, rollup: Arc::new(rollup) })
        };
        let served: Vec<Served> = all.into_iter().filter_map(serve).collect();
        self.access.headers.retain(&served.iter().map(|one| one.block.id).collect());
        served
    }
}
