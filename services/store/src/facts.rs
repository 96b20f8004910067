//! Reports the content of the bucket to the doctor, and passes on the reports of its compactors.

use crate::select::Limits;
use crate::status::Status;
use arc_swap::ArcSwap;
use farview_block::filter::Excluded;
use farview_block::{DOWNSAMPLING_STEPS, FetchedBlock, is_tombstone};
use farview_facts::bucket::{Inventory, NotDownsampled, Overlap, PROCESSED_WITHIN, Stream, TOLERANCE};
use farview_facts::{Labels, Range, Reporter};
use farview_objstore::{Bucket, Purpose, Rights};
use std::collections::BTreeMap;
use std::sync::Arc;

const HOUR: i64 = 3_600_000;

/// Adds the facts of a store to its reports.
pub(crate) fn report_to(reporter: &Reporter, bucket: &Bucket, status: Arc<ArcSwap<Status>>, limits: Limits) {
    bucket.report_to(reporter, Rights::Read);
    let bucket = bucket.purpose(Purpose::Tools);
    reporter.add("the blocks and compactors of the bucket", move |inquiry| {
        let bucket = bucket.clone();
        let status = status.load_full();
        let served = limits.range();
        async move {
            if status.synced == 0 {
                return;
            }
            let served = Range(served.mint, served.maxt);
            let now = bucket.now();
            let streams = tokio::task::spawn_blocking(move || streams(&status, served, now)).await.unwrap_or_default();
            inquiry.own(|own| own.inventory = Some(Inventory { streams, compactors: Vec::new() }));
            match farview_block::compactors::reports(&bucket).await {
                Ok(mut compactors) => {
                    let ids = compactors.iter().map(|compactor| compactor.id.clone()).collect();
                    inquiry.own(|own| own.inventory.get_or_insert_default().compactors = ids);
                    compactors.iter_mut().filter(|_| !inquiry.request.with_log).for_each(|one| one.log.clear());
                    inquiry.extend(compactors);
                }
                Err(error) => inquiry.own(|own| own.unknown.push(format!("the compactors of the bucket: {error}"))),
            }
        }
    });
}

fn range(block: &FetchedBlock) -> Range {
    Range(block.meta.min_time, block.meta.max_time)
}

/// Describes the streams of the last listing. `served` is the time range of the store, and `now` the time of the bucket.
fn streams(status: &Status, served: Range, now: i64) -> Vec<Stream> {
    let mut by_labels: BTreeMap<Labels, Vec<&FetchedBlock>> = BTreeMap::new();
    for block in status.fetched.blocks.values().filter(|block| block.deletion.is_none() && !is_tombstone(&block.meta)) {
        by_labels.entry(block.meta.external_labels().labels().to_map()).or_default().push(block);
    }
    let excluded = |block: &FetchedBlock| status.excluded.get(&block.meta.ulid).copied();
    let stream = |(labels, mut blocks): (Labels, Vec<&FetchedBlock>)| {
        blocks.sort_by_key(|block| range(block));
        let stored = Range::joined(blocks.iter().map(|block| range(block)), TOLERANCE);
        let selected = blocks.iter().filter(|block| !matches!(excluded(block), Some(Excluded::Time | Excluded::Label)));
        let selected =
            selected.map(|block| Range(block.meta.min_time.max(served.0), block.meta.max_time.min(served.1)));
        let selected = Range::joined(selected, TOLERANCE);
        blocks.retain(|block| excluded(block) != Some(Excluded::Duplicate));
        let is_due = |block: &&&FetchedBlock| now - block.objects.modified > PROCESSED_WITHIN;
        let is_small = |block: &&&FetchedBlock| {
            let meta = &block.meta;
            meta.compaction.level <= 1 && meta.duration() <= 3 * HOUR && block.objects.no_compact_mark.is_none()
        };
        let uncompacted = blocks.iter().filter(is_due).filter(is_small).map(|block| block.objects.modified);
        let not_downsampled = DOWNSAMPLING_STEPS.into_iter().filter_map(|(resolution, next, length)| {
            let of = |resolution| blocks.iter().filter(move |block| block.meta.resolution() == resolution);
            let coarse = Range::joined(of(next).map(|block| range(block)), TOLERANCE);
            let is_lacking = |block: &&&FetchedBlock| {
                block.meta.duration() >= length
                    && range(block).without(&coarse).iter().any(|part| part.duration() > HOUR)
            };
            of(resolution).filter(is_due).find(is_lacking).map(|block| NotDownsampled {
                block: block.meta.ulid.to_string(),
                resolution,
                since: block.objects.modified,
                is_marked: block.objects.no_downsample_mark.is_some(),
            })
        });
        Stream {
            labels,
            stored,
            selected,
            overlap: oldest_overlap(&blocks),
            uncompacted: uncompacted.clone().count(),
            uncompacted_since: uncompacted.min(),
            not_downsampled: not_downsampled.collect(),
        }
    };
    by_labels.into_iter().map(stream).collect()
}

/// Compares each raw block with the earlier one that ends last. `blocks` are sorted by their start.
fn oldest_overlap(blocks: &[&FetchedBlock]) -> Option<Overlap> {
    let mut raw = blocks.iter().filter(|block| block.meta.resolution() == 0);
    let mut earlier = raw.next()?;
    let mut overlaps = Vec::new();
    for block in raw {
        let common = Range(block.meta.min_time, block.meta.max_time.min(earlier.meta.max_time));
        let is_shared = |source| earlier.meta.compaction.sources.contains(source);
        // Some tools write blocks that end a millisecond late.
        if common.duration() > 1 && !block.meta.compaction.sources.iter().any(is_shared) {
            let since = block.objects.modified.max(earlier.objects.modified);
            overlaps.push(Overlap {
                blocks: [earlier, block].map(|one| one.meta.ulid.to_string()),
                range: common,
                since,
            });
        }
        earlier = if block.meta.max_time > earlier.meta.max_time { block } else { earlier };
    }
    overlaps.into_iter().min_by_key(|overlap| overlap.since)
}
