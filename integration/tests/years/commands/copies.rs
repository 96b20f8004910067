//! Finds the samples of a bucket by reading its blocks, without a look at their sources.

use super::START;
use super::model::{METRICS, PODS, Sample};
use crate::{HOUR, temporary_folder};
use anyhow::Context;
use farview_block::{BlockId, FetchedBlock, MarkReason, MetaFetcher, download};
use farview_localblock::LocalBlock;
use farview_model::{Samples, TimeRange};
use farview_objstore::Bucket;
use farview_series::ChunkData;
use std::collections::{BTreeSet, HashMap};

/// The samples of each block that has been read.
#[derive(Default)]
pub(super) struct Contents(HashMap<BlockId, Vec<Sample>>);

/// The samples that have a readable copy.
#[derive(Default)]
pub(super) struct Readable {
    pub(super) all: BTreeSet<Sample>,
    /// Those with a copy that nobody has ordered to go.
    pub(super) lasting: BTreeSet<Sample>,
}

async fn read(bucket: &Bucket, block: &FetchedBlock) -> anyhow::Result<Vec<Sample>> {
    let folder = temporary_folder();
    download(bucket, block, folder.path()).await?;
    let local = LocalBlock::open(folder.path())?;
    let mut all = Vec::new();
    for series in local.series(&[], TimeRange::ALL, usize::MAX)? {
        let metric = METRICS.into_iter().find(|name| *name == series.labels.metric_name()).context("unknown metric")?;
        let pod = PODS.into_iter().find(|name| Some(*name) == series.labels.get("pod")).context("unknown pod")?;
        for chunk in local.chunks(&series)? {
            let mut samples = Samples::default();
            match &chunk.data {
                ChunkData::Raw(raw) => raw.decode(TimeRange::ALL, &mut samples)?,
                ChunkData::Aggregated(all) => {
                    all.count.as_ref().context("no count")?.decode(TimeRange::ALL, &mut samples)?
                }
            }
            all.extend(samples.timestamps.iter().map(|time| Sample { metric, pod, hour: (time - START) / HOUR }));
        }
    }
    Ok(all)
}

impl Contents {
    pub(super) async fn readable(&mut self, bucket: &Bucket) -> anyhow::Result<Readable> {
        let listing = MetaFetcher::new(bucket.clone(), None, 1).fetch().await?;
        let has_expired = |block: &FetchedBlock| {
            let mut expired =
                listing.blocks.values().filter(|other| other.objects.mark_reason == Some(MarkReason::Expired));
            expired.any(|other| {
                other.meta.resolution() == block.meta.resolution() && other.meta.range().overlaps(block.meta.range())
            })
        };
        let mut readable = Readable::default();
        for (id, block) in listing.blocks.iter().filter(|(_, block)| block.is_intact()) {
            if !self.0.contains_key(id) {
                self.0.insert(*id, read(bucket, block).await?);
            }
            readable.all.extend(&self.0[id]);
            let is_replaced = matches!(block.objects.mark_reason, Some(MarkReason::ReplacedBy(_)));
            if block.deletion.is_none() || is_replaced && !has_expired(block) {
                readable.lasting.extend(&self.0[id]);
            }
        }
        Ok(readable)
    }
}
