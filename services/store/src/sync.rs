//! Keeps the set of served blocks up to date.
//!
//! Each sync lists the bucket, reads the `meta.json` of new blocks, and filters the blocks. The new set is published atomically; running
//! requests continue with the set they started with.
//!
//! If most blocks are missing from a listing, it is repeated before it is used. Blocks that have disappeared without a deletion mark and
//! without a compacted successor have vanished: the volume may not be mounted, or the bucket was emptied by mistake. They stay announced,
//! and responses warn that their data are missing, until they are back. So does a known block that loses its `meta.json`.

pub(crate) mod early;
mod rollups;

use crate::block::{Access, Block};
use crate::block_set::BlockSet;
use crate::config::{Config, HeaderDownload};
use crate::deletions::Deletions;
use crate::metrics::SyncMetrics;
use crate::select::{BucketStore, Limits};
use crate::status::Status;
use crate::successors::Successors;
use anyhow::Context;
use arc_swap::ArcSwap;
use farview_block::filter::{self, Excluded, ExcludedBlocks};
use farview_block::rollups::Rollup;
use farview_block::{BlockError, BlockId, Fetched, FetchedBlock, Holders, Inventory, MetaFetcher, is_tombstone};
use farview_bootstrap::{CancellationToken, Process};
use farview_model::time::unix_millis;
use farview_model::{Labels, RelabelConfig, Slots, TimeRange, only_choose, relabel};
use farview_objstore::Purpose;
use farview_shards::Shards;
use farview_storeapi::notice::not_served;
use farview_telemetry::{Latch, Readiness};
use futures::{StreamExt, stream};
use rollups::Rollups;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Maximum interval until the next listing after a failed sync, or while blocks have vanished.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Receivers and rulers drop samples an hour after they have uploaded their block. These two limits let a store serve the block by then:
/// the maximum interval between listings, and the maximum consistency delay for their blocks in ms.
const MAX_INTERVAL: Duration = Duration::from_mins(30);
const MAX_JOURNAL_DELAY: i64 = 10 * 60_000;
const VANISHED: &str = "have vanished from the bucket without a deletion mark, their data are missing until they are back; check that the \
     volume is mounted and the bucket is the right one";
/// Time to wait before repeating a listing in which most blocks are missing.
const RELIST_DELAY: Duration = Duration::from_secs(2);

/// The selection of blocks to serve.
#[derive(Debug, Clone)]
pub(crate) struct Selection {
    pub(crate) rules: Vec<RelabelConfig>,
    /// In ms.
    pub(crate) consistency_delay: i64,
    /// In ms.
    pub(crate) deletion_mark_delay: i64,
}

impl Selection {
    /// Returns the time after which a block of a receiver or ruler is served, in ms.
    fn journal_delay(&self) -> i64 {
        self.consistency_delay.min(MAX_JOURNAL_DELAY)
    }
}

/// The sync task.
pub(crate) struct Syncer {
    fetcher: MetaFetcher,
    rollups: Rollups,
    deletions: Deletions,
    /// Whether each sync reads the deletions, because they have no interval of their own.
    reads_deletions: bool,
    access: Arc<Access>,
    blocks: Arc<ArcSwap<BlockSet>>,
    all_blocks: Arc<ArcSwap<BlockSet>>,
    status: Arc<ArcSwap<Status>>,
    successors: Successors,
    selection: Selection,
    limits: Limits,
    metrics: SyncMetrics,
    readiness: Readiness,
    latch: Latch,
    interval: Duration,
    /// Set if the blocks are divided among stores.
    shards: Option<Shards>,
    /// Result of the last listing, to select from again when the slots of this store change.
    fetched: Arc<Fetched>,
    /// Blocks that disappeared from the bucket unexpectedly.
    vanished: BTreeMap<BlockId, FetchedBlock>,
    early: Arc<early::State>,
    /// Number of index headers of new blocks to create concurrently after a sync; 0 to create them when first needed.
    warm: usize,
}

impl Syncer {
    /// Creates the task that keeps the blocks of `store` up to date.
    ///
    /// # Errors
    /// If the relabelling rules are invalid.
    pub(crate) fn new(
        config: &Config,
        process: &Process,
        access: Access,
        store: &BucketStore,
        shards: Option<Shards>,
    ) -> anyhow::Result<Self> {
        let flags = &config.bucket;
        let cache = &config.cache;
        let rules: Vec<RelabelConfig> = flags.selector.parse()?.unwrap_or_default();
        only_choose(&rules).with_context(|| flags.selector.origin())?;
        let latch = process.readiness.latch("bucket");
        latch.close("the bucket has not been listed yet");
        let bucket = access.bucket.purpose(Purpose::Sync);
        let folder = cache.data_dir.join("meta-syncer");
        Ok(Self {
            fetcher: MetaFetcher::new(bucket, Some(folder), flags.meta_concurrency),
            rollups: Rollups::new(config, &access, RELIST_DELAY),
            deletions: store.deletions.clone(),
            reads_deletions: flags.deletions_interval.get().is_zero(),
            access: Arc::new(access),
            blocks: Arc::clone(&store.blocks),
            all_blocks: Arc::clone(&store.all_blocks),
            status: Arc::clone(&store.status),
            successors: store.successors.clone(),
            selection: Selection {
                rules,
                consistency_delay: flags.consistency_delay.as_millis(),
                deletion_mark_delay: flags.deletion_mark_delay.as_millis(),
            },
            limits: store.limits.clone(),
            metrics: process.registry.register(SyncMetrics::register),
            readiness: process.readiness.clone(),
            latch,
            shards,
            fetched: Arc::default(),
            vanished: BTreeMap::new(),
            early: Arc::default(),
            interval: flags.sync_interval.get().min(MAX_INTERVAL),
            warm: match cache.header_download {
                HeaderDownload::Eager if cache.keep_headers => flags.header_concurrency,
                _ => 0,
            },
        })
    }

    /// Returns the handle by which query services ask for a sync.
    pub(crate) fn early_sync(&self) -> early::EarlySync {
        early::EarlySync::new(
            self.access.bucket.purpose(Purpose::Sync),
            self.selection.journal_delay(),
            self.successors.clone(),
            Arc::clone(&self.early),
        )
    }

    /// Runs until `stop` is cancelled. Failures are logged and retried.
    pub(crate) async fn run(mut self, stop: CancellationToken) -> anyhow::Result<()> {
        let mut held = self.shards.as_ref().map(Shards::held);
        if let Some(held) = &mut held {
            // Without knowing the other stores, this one would load the blocks of all of them.
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                _ = held.wait_for(Option::is_some) => {}
            }
        }
        let mut next = Instant::now();
        loop {
            let round = async {
                // This loop also runs when the slots change, but the bucket is listed only at its interval.
                if Instant::now() >= next {
                    let worked = self.sync().await;
                    self.successors.syncs.send_modify(|syncs| *syncs += 1);
                    let well = worked
                        && self.vanished.is_empty()
                        && self.fetched.failed.is_empty()
                        && self.rollups.listed.failed.is_empty();
                    next = Instant::now() + if well { self.interval } else { self.interval.min(RETRY_INTERVAL) };
                } else if self.status.load().synced > 0 {
                    self.publish(Status::clone(&self.status.load()));
                }
                self.finish().await;
            };
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                () = round => {}
            }
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                () = tokio::time::sleep_until(next) => {}
                () = self.successors.asked.notified() => next = Instant::now(),
                () = changed(&mut held) => {}
            }
        }
    }

    /// Creates index headers for the published blocks, and then reports their slots as loaded.
    async fn finish(&self) {
        let synced = self.status.load().synced > 0;
        if synced && self.warm > 0 {
            self.prepare_headers().await;
        }
        self.access.headers.clean_up().await;
        if let (Some(shards), true) = (&self.shards, synced) {
            shards.has_loaded(self.blocks.load().slots);
        }
    }

    /// Runs one sync and returns whether it succeeded.
    async fn sync(&mut self) -> bool {
        let start = Instant::now();
        let listed_until = self.access.bucket.now() - self.selection.journal_delay();
        let ended = self.deletions.ended();
        self.metrics.syncs.inc();
        match self.fetch().await {
            Ok(fetched) => {
                self.update_vanished(&fetched);
                if self.vanished.is_empty() {
                    self.fetcher.clean_cache(&fetched);
                }
                self.fetched = Arc::new(fetched);
                let synced_locally = Some((Instant::now(), farview_host::now()));
                self.publish(Status {
                    synced: self.access.bucket.now(),
                    synced_locally,
                    listed_until,
                    ..Status::default()
                });
                self.deletions.forget(ended);
                self.metrics.sync_duration.observe(start.elapsed().as_secs_f64());
                self.readiness.note("bucket", None);
                if self.latch.open() {
                    tracing::info!(blocks = self.blocks.load().blocks.len(), took = ?start.elapsed(), "listed the blocks of the bucket");
                }
                true
            }
            Err(error) => {
                self.metrics.sync_failures.inc();
                tracing::warn!(%error, "cannot list the bucket");
                let mut status = Status::clone(&self.status.load());
                status.listing_failed(error.to_string(), self.access.bucket.now());
                if status.synced == 0 {
                    self.latch.close(error.to_string());
                } else {
                    self.readiness.note("bucket", Some(error.to_string()));
                }
                self.status.store(Arc::new(status));
                false
            }
        }
    }

    /// Lists the blocks of the bucket. A listing in which most blocks are missing is repeated.
    async fn fetch(&mut self) -> Result<Fetched, BlockError> {
        self.rollups.fetch().await?;
        if self.status.load().synced == 0 {
            self.early_sync().read_flushed().await?;
        }
        // A cancellation changes only marks.
        let mut fetched = match self.deletions.all().is_empty() {
            true => self.fetcher.refresh().await?,
            false => self.fetcher.fetch().await?,
        };
        // A bucket that limits the rate of requests delays the start, as long as it makes progress.
        let is_throttled =
            |reason: &String| ["SlowDown", "Too Many Requests", "ServerBusy"].iter().any(|word| reason.contains(word));
        let mut idle_rounds = 0;
        while self.status.load().synced == 0 && idle_rounds < 3 && fetched.failed.values().any(is_throttled) {
            tokio::time::sleep(RETRY_INTERVAL).await;
            let left = fetched.failed.len();
            fetched = self.fetcher.fetch().await?;
            idle_rounds = if fetched.failed.len() < left { 0 } else { idle_rounds + 1 };
        }
        if self.reads_deletions || self.status.load().synced == 0 {
            self.deletions.read(&self.access.bucket.purpose(Purpose::Sync)).await;
        }
        let before = self.fetched.blocks.len();
        if before == 0 || fetched.blocks.len() * 2 >= before {
            return Ok(fetched);
        }
        tracing::warn!(before, now = fetched.blocks.len(), "most blocks are missing from the listing, repeating it");
        tokio::time::sleep(RELIST_DELAY).await;
        self.fetcher.fetch().await
    }

    /// Updates the set of vanished blocks. Blocks are added if they have lost their `meta.json`, or if more than half of the known blocks
    /// are missing.
    fn update_vanished(&mut self, now: &Fetched) {
        let is_empty =
            now.blocks.is_empty() && now.partial.is_empty() && now.corrupt.is_empty() && now.failed.is_empty();
        let lacks_meta = |id: &BlockId| now.partial.get(id).is_some_and(|objects| objects.lacks_only_meta());
        // Both are equally suspicious if the cache on disk has blocks from an earlier process.
        let needs_cache = self.status.load().synced == 0 && (is_empty || now.partial.keys().any(lacks_meta));
        let mut remembered = needs_cache.then(|| self.fetcher.remembered());
        remembered.iter_mut().for_each(|blocks| blocks.retain(|id, _| is_empty || lacks_meta(id)));
        let before = remembered.as_ref().unwrap_or(&self.fetched.blocks);
        let without_meta = before.iter().filter(|(id, block)| lacks_meta(id) && block.deletion.is_none());
        let without_meta = without_meta.filter(|(_, block)| !is_tombstone(&block.meta));
        self.vanished.extend(without_meta.map(|(id, block)| (*id, block.clone())));
        let suspects = before.values().filter(|_| now.blocks.len() * 2 < before.len()).chain(self.vanished.values());
        let holders = Holders::for_sources_of(suspects, now.blocks.values());
        // During a long time without a listing, a compactor can mark and delete blocks. A lost volume has none of the earlier data.
        let has_missed_marks = self.access.bucket.now() - self.status.load().synced
            > self.selection.deletion_mark_delay
            && before.values().flat_map(|block| &*block.meta.compaction.sources).any(|id| !holders.of(*id).is_empty());
        if now.blocks.len() * 2 < before.len() && !has_missed_marks {
            let without_deletion_mark = before.iter().filter(|(_, block)| block.deletion.is_none());
            self.vanished.extend(without_deletion_mark.map(|(id, block)| (*id, block.clone())));
        }
        self.vanished.retain(|id, block| {
            let is_replaced = holders.have_all(&block.meta, |_| true);
            let is_in_bucket = now.blocks.contains_key(id)
                || now.partial.contains_key(id) && !lacks_meta(id)
                || now.corrupt.contains_key(id)
                || now.failed.contains_key(id);
            !is_in_bucket && !is_replaced
        });
        if !self.vanished.is_empty() {
            tracing::error!(blocks = self.vanished.len(), "{VANISHED}");
        }
        self.metrics.vanished.set(self.vanished.len() as i64);
    }

    fn publish(&self, status: Status) {
        let fetched = &self.fetched;
        let mut listed = Arc::clone(fetched);
        if !self.vanished.is_empty() {
            Arc::make_mut(&mut listed).blocks.extend(self.vanished.clone());
        }
        // Deletions matter only for garbage.
        let inventory = Inventory::new(Arc::clone(&self.rollups.listed), listed, Default::default());
        let mut blocks = inventory.blocks.blocks.clone();
        let mut excluded = ExcludedBlocks::new();
        let count = self.vanished.len();
        let vanished: Arc<str> = format!("{count} blocks {VANISHED}").into();
        filter::by_relabelling_like(&mut blocks, &mut excluded, &self.selection.rules, &inventory.blocks.blocks);
        let now = self.access.bucket.now();
        let delay = self.selection.consistency_delay;
        let assessed = inventory.assess_served_rollups();
        let rolled_up = assessed.iter().flat_map(|rollup| &rollup.streams);
        let rolled_up = rolled_up.map(|(labels, times)| farview_storeapi::TsdbInfo {
            labels: Labels::from_pairs(labels),
            range: times.hull(),
        });
        let hash_shard = crate::hash_shard::describe(
            &self.selection.rules,
            (&fetched.blocks, &blocks),
            rolled_up,
            self.limits.range(),
            now,
        );
        let of_other_shards =
            crate::hash_shard::with_other_labels(&self.selection.rules, &fetched.blocks, &blocks, now);
        let mut urgent = blocks.extract_if(.., |_, block| is_from_journal(block)).collect();
        filter::by_age(&mut urgent, &mut excluded, now, delay.min(MAX_JOURNAL_DELAY));
        filter::by_age(&mut blocks, &mut excluded, now, delay);
        blocks.append(&mut urgent);
        let mut other_times = crate::announced::other_times(&blocks, self.limits.range());
        other_times.extend(crate::announced::other_times(&of_other_shards, TimeRange::EMPTY));
        // The store for the newer times can give up a block before the next sync of this one.
        let soon_served = self.limits.range_within(2 * self.interval.as_millis() as i64);
        filter::by_time(&mut blocks, &mut excluded, soon_served);
        filter::by_deletion_mark(&mut blocks, &mut excluded, &inventory, now - self.selection.deletion_mark_delay);
        filter::by_duplication(&mut blocks, &mut excluded);
        let slots = self.shards.as_ref().map_or(Some(Slots::ALL), |shards| *shards.held().borrow()).unwrap_or_default();
        let schemes = self.shards.as_ref().map(Shards::schemes).unwrap_or_default();
        let slots_of = |block: &FetchedBlock| {
            let external = block.meta.external_labels();
            let mint = block.meta.range().mint;
            (schemes.slot(external.labels(), mint), schemes.other_slots(external.labels(), mint))
        };
        let of_all_slots = blocks.clone();
        filter::by_shard(&mut blocks, &mut excluded, |block| {
            let (slot, others) = slots_of(block);
            slots.contains(slot) || !slots.intersection(others).is_empty()
        });
        let others = blocks.iter().map(|(id, block)| (*id, slots_of(block).1));
        let other_slots = others.filter(|(_, others)| !others.is_empty()).collect();
        let before = self.blocks.load();
        let all_before = self.all_blocks.load();
        let of_rollups = assessed.iter().flat_map(|rollup| rollup.streams.keys());
        let of_blocks = inventory.blocks.blocks.values().map(|block| farview_block::lineage::labels(&block.meta));
        let streams = BTreeSet::from_iter(of_blocks.chain(of_rollups)).into_iter().map(Labels::from_pairs).collect();
        let all_rollups = self.rollups.select(assessed, &all_before.rollups, |Rollup { block, streams, .. }| {
            let is_kept = |labels| relabel(&Labels::from_pairs(labels), &self.selection.rules).is_some();
            let is_selected = block.meta.range().overlaps(self.limits.range()) && streams.keys().all(is_kept);
            is_selected.then(|| slots_of(block).0)
        });
        let rollups = all_rollups.iter().filter(|one| slots.contains(one.block.slot)).cloned().collect();
        let mut all = BTreeMap::new();
        let mut served = BTreeMap::new();
        for (id, block) in &of_all_slots {
            let known = all_before.blocks.get(id).filter(|known| {
                known.meta == block.meta
                    && known.objects.files == block.objects.files
                    && known.objects.fault == block.objects.fault
            });
            let block =
                known.cloned().unwrap_or_else(|| Arc::new(Block::new(block, slots_of(block).0, self.access.clone())));
            block.set_vanished(self.vanished.contains_key(id).then_some(&vanished));
            if blocks.contains_key(id) {
                self.metrics.block_loads.inc_by((known.is_none() || !before.blocks.contains_key(id)).into());
                served.insert(*id, Arc::clone(&block));
            }
            all.insert(*id, block);
        }
        let gone = before.blocks.keys().filter(|id| !served.contains_key(id)).count();
        self.metrics.block_drops.inc_by(gone as u64);
        self.count(
            &served,
            &excluded,
            &fetched.partial.keys().copied().collect::<Vec<_>>(),
            &fetched.corrupt,
            &fetched.failed,
        );
        let rollup_metas = &inventory.rollups;
        let corrupt = fetched.corrupt.iter().chain(&rollup_metas.corrupt);
        let corrupt = corrupt.map(|(id, why)| (*id, not_served(id, &format!(": {why}"))));
        let failed = fetched.failed.iter().filter(|(id, _)| !served.contains_key(id));
        let failed = failed.chain(rollup_metas.failed.iter().filter(|(id, _)| inventory.block(**id).is_none()));
        let failed = failed.map(|(id, why)| (*id, not_served(id, &format!(" yet: cannot read its meta.json: {why}"))));
        let without_meta = fetched.without_meta(now).chain(rollup_metas.without_meta(now));
        let advice = ": it has no meta.json; restore it, or remove its folder if it is an interrupted upload";
        let without_meta = without_meta.map(|id| (id, not_served(id, advice)));
        let status = Status {
            unreadable: corrupt.chain(failed).chain(without_meta).collect(),
            fetched: Arc::clone(fetched),
            streams,
            other_times,
            hash_shard,
            selection: crate::hash_shard::selection(&self.selection.rules),
            excluded,
            partial: fetched.partial.keys().copied().collect(),
            ..status
        };
        let borrowed = all.values().filter(|block| block.is_borrowed()).map(|block| block.id);
        let ids: BTreeSet<BlockId> = served.keys().copied().chain(borrowed).collect();
        let own = Arc::new(BlockSet::new(served, slots).with_other_slots(other_slots).with_rollups(rollups));
        let all = match slots == Slots::ALL {
            true => Arc::clone(&own),
            false => Arc::new(BlockSet::new(all, Slots::ALL).with_rollups(all_rollups)),
        };
        self.all_blocks.store(all);
        self.blocks.store(own);
        self.status.store(Arc::new(status));
        self.access.headers.retain(&ids);
    }

    fn count(
        &self,
        served: &BTreeMap<BlockId, Arc<Block>>,
        excluded: &ExcludedBlocks,
        partial: &[BlockId],
        corrupt: &BTreeMap<BlockId, String>,
        failed: &BTreeMap<BlockId, String>,
    ) {
        self.metrics.blocks_loaded.set(served.len() as i64);
        self.metrics.last_loaded.set(unix_millis(farview_host::now()) / 1_000);
        self.metrics.set_synced("loaded", served.len());
        self.metrics.set_synced("no-meta-json", partial.len());
        self.metrics.set_synced("corrupted-meta-json", corrupt.len());
        self.metrics.set_synced("failed", failed.len());
        for why in [
            Excluded::Time,
            Excluded::Label,
            Excluded::TooFresh,
            Excluded::MarkedForDeletion,
            Excluded::Duplicate,
            Excluded::Shard,
        ] {
            self.metrics.set_excluded(why, excluded.values().filter(|excluded| **excluded == why).count());
        }
        let quarantined = served.values().filter(|block| block.quarantined().is_some()).count();
        self.metrics.quarantined.set(quarantined as i64);
    }

    /// Creates the index headers of all blocks on disk, newest block first.
    async fn prepare_headers(&self) {
        let blocks: Vec<Arc<Block>> = self.blocks.load().blocks.values().rev().cloned().collect();
        let started = Instant::now();
        let blocks = blocks.into_iter().filter(|block| block.quarantined().is_none());
        let prepare = blocks.map(|block| async move {
            if let Err(error) = block.prepare().await {
                self.metrics.block_load_failures.inc();
                block.failed(&error, started).await;
            }
        });
        stream::iter(prepare).buffer_unordered(self.warm).for_each(|()| async {}).await;
    }
}

fn is_from_journal(block: &FetchedBlock) -> bool {
    block.meta.thanos.as_ref().is_some_and(|thanos| ["receive", "ruler"].contains(&thanos.source.0.as_str()))
}

async fn changed(held: &mut Option<watch::Receiver<Option<Slots>>>) {
    if let Some(held) = held
        && held.changed().await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_block::{BlockMeta, Source, Stats};
    use farview_objstore::{BucketConfig, BucketMetrics};
    use std::path::Path;

    const MINUTE: Duration = Duration::from_mins(1);

    /// Returns a store for the bucket in `dir`, with the clock of the test.
    fn store(dir: &Path, flags: &[&str]) -> (BucketStore, Syncer) {
        let data = format!("--data-dir={}/data", dir.display());
        let process = Process::for_test("store");
        let own = [&data, "--objstore.config={type: FILESYSTEM, config: {directory: unused}}"];
        let config = farview_config::load::<Config>([&own, flags].concat(), |_| None).unwrap().config;
        let started = Instant::now();
        let now = unix_millis(farview_host::now());
        let bucket =
            BucketConfig::folder(dir.join("bucket")).create(process.registry.register(BucketMetrics::register));
        let bucket = bucket.unwrap().with_time(move || now + started.elapsed().as_millis() as i64);
        let access = crate::app::access(&config, &process, &bucket).unwrap();
        let store = BucketStore::new(&config, &process, Arc::default(), Arc::default(), Arc::clone(&access.memory));
        let syncer = Syncer::new(&config, &process, access, &store, None).unwrap();
        (store, syncer)
    }

    fn write_block(dir: &Path, source: &str, range: TimeRange) {
        let id = BlockId::generate_at(unix_millis(farview_host::now()));
        let labels = Labels::from_pairs([("from", source)]);
        let meta = BlockMeta::new(id, range, Stats::default(), &labels, Source(source.to_owned()), Vec::new());
        let folder = dir.join("bucket").join(id.to_string());
        std::fs::create_dir_all(folder.join("chunks")).unwrap();
        for file in ["index", "chunks/000001"] {
            std::fs::write(folder.join(file), "unread").unwrap();
        }
        std::fs::write(folder.join("meta.json"), serde_json::to_vec(&meta).unwrap()).unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn blocks_of_receivers_are_served_within_an_hour_despite_long_intervals() {
        let dir = tempfile::tempdir().unwrap();
        let (store, syncer) = store(dir.path(), &["--sync-block-duration=3h", "--consistency-delay=2h"]);
        tokio::spawn(syncer.run(CancellationToken::new()));
        tokio::time::sleep(MINUTE).await;
        for source in ["receive", "sidecar"] {
            write_block(dir.path(), source, TimeRange::new(0, 1));
        }
        tokio::time::sleep(50 * MINUTE).await;
        let served: Vec<_> = store.blocks.load().blocks.values().map(|block| block.meta.external_labels()).collect();
        assert_eq!(served.iter().map(|labels| labels.labels().get("from")).collect::<Vec<_>>(), [Some("receive")]);
        assert_eq!(store.status.load().missing_since(0), [""; 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_shard_knows_which_blocks_the_others_have() {
        let by_hash = "{action: hashmod, source_labels: [__block_id], target_label: s, modulus: 2}, {action: keep, source_labels: [s], regex: '0'}";
        let by_pattern = "{action: drop, source_labels: [__block_id], regex: '.+[0-9A-F]'}";
        for rules in [by_hash, &by_hash.replace("__block_id", "__block_id, from"), by_pattern] {
            let dir = tempfile::tempdir().unwrap();
            let (store, mut syncer) = store(dir.path(), &[&format!("--selector.relabel-config=[{rules}]")]);
            (1..=64).for_each(|hour| {
                write_block(dir.path(), "receive", TimeRange::new(hour * 3_600_000, (hour + 1) * 3_600_000 - 1))
            });
            let announced = || store.status.load().hash_shard.as_ref().unwrap().other_blocks.len();
            assert!(syncer.sync().await);
            assert_eq!(announced(), 0, "the other stores may not have listed the new blocks");
            tokio::time::sleep(90 * MINUTE).await;
            assert!(syncer.sync().await);
            let status = store.status.load();
            assert_eq!(announced(), if rules == by_pattern { 0 } else { status.excluded.len() });
            let mut own = BlockMeta::clone(&status.fetched.blocks[status.excluded.keys().next().unwrap()].meta);
            assert_eq!(status.has_finer_copy(0)(&own), rules != by_pattern);
            own.stats.num_series += 1;
            assert!(!status.has_finer_copy(0)(&own));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_shard_tells_only_of_the_labels_that_its_group_keeps() {
        let status = async |hashed: &str, kept: &str| {
            let rules = format!(
                "--selector.relabel-config=[{{action: keep, source_labels: [from], regex: {kept}}}, \
                 {{action: hashmod, source_labels: [{hashed}], target_label: s, modulus: 2}}, {{action: drop, source_labels: [s]}}]"
            );
            let dir = tempfile::tempdir().unwrap();
            let (store, mut syncer) = store(dir.path(), &[&rules]);
            ["a", "b"].into_iter().for_each(|source| write_block(dir.path(), source, TimeRange::new(0, 1)));
            tokio::time::sleep(90 * MINUTE).await;
            assert!(syncer.sync().await);
            Status::clone(&store.status.load())
        };
        let first = status("__block_id", "a").await.hash_shard.unwrap();
        assert_eq!(first.streams.len(), 1);
        assert_ne!(first.group, status("__block_id", "b").await.hash_shard.unwrap().group);
        assert_eq!(status("from", "a").await.other_times.len(), 1);
    }

    #[tokio::test]
    async fn a_block_is_loaded_before_a_relative_limit_reaches_it() {
        let dir = tempfile::tempdir().unwrap();
        let (store, mut syncer) = store(dir.path(), &["--max-time=-1h"]);
        let now = unix_millis(farview_host::now());
        write_block(dir.path(), "receive", TimeRange::new(now - 58 * 60_000, now));
        assert!(syncer.sync().await);
        assert_eq!(store.blocks.load().blocks.len(), 1);
        assert_eq!(store.status.load().other_times.len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn an_old_listing_is_reported_even_if_none_has_failed() {
        let dir = tempfile::tempdir().unwrap();
        let (store, mut syncer) = store(dir.path(), &[]);
        assert!(syncer.sync().await);
        let status = store.status.load_full();
        tokio::time::sleep(40 * MINUTE).await;
        assert_eq!((status.missing_since(0).len(), status.notices().len()), (0, 0));
        tokio::time::sleep(15 * MINUTE).await;
        assert_eq!((status.missing_since(0).len(), status.notices().len()), (1, 1));
        assert_eq!(status.missing_since(status.synced), [""; 0], "receivers still have these samples");
        assert!(syncer.sync().await);
        assert_eq!(store.status.load().missing_since(0), [""; 0]);
    }
}
