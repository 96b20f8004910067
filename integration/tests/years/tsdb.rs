//! A model of the storage of Prometheus, which writes real blocks: it cuts, merges and deletes them as Prometheus does.

use crate::samples::{Pods, Sample};
use crate::{HOUR, temporary_folder};
use farview_block::{BlockId, BlockMeta, Parent};
use farview_integration::blocks;
use farview_model::TimeRange;
use farview_series::ChunkSeries;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use tempfile::TempDir;

const BLOCK: i64 = 2 * HOUR;
/// Durations of the blocks that Prometheus compacts to.
const RANGES: [i64; 3] = [3 * BLOCK, 9 * BLOCK, 27 * BLOCK];

pub(crate) struct Block {
    pub(crate) meta: BlockMeta,
    pub(crate) samples: BTreeSet<Sample>,
}

/// A data folder and the head.
pub(crate) struct Tsdb {
    pub(crate) folder: TempDir,
    /// Sorted by start time.
    pub(crate) blocks: Vec<Block>,
    head: BTreeSet<Sample>,
    late: BTreeSet<Sample>,
    random: StdRng,
    pods: Arc<Pods>,
}

impl Tsdb {
    pub(crate) fn new(seed: u64, pods: &Arc<Pods>) -> Self {
        let (blocks, head, late) = Default::default();
        Self {
            folder: temporary_folder(),
            blocks,
            head,
            late,
            random: StdRng::seed_from_u64(seed),
            pods: Arc::clone(pods),
        }
    }

    /// Appends a sample in order, and writes a block if the head covers three hours.
    pub(crate) fn append(&mut self, sample: Sample) {
        self.head.insert(sample);
        while let Some(&(first, _)) = self.head.first().filter(|(first, _)| sample.0 - first > BLOCK * 3 / 2) {
            let end = (first / BLOCK + 1) * BLOCK;
            let samples = take_before(&mut self.head, end);
            self.add(TimeRange::new(first, end - 1), samples, sample.0, |_| {});
            self.write_late(sample.0);
        }
    }

    /// Appends a sample out of order. Prometheus does not compare it with the samples in its blocks.
    pub(crate) fn append_late(&mut self, sample: Sample) {
        self.late.insert(sample);
    }

    fn write_late(&mut self, now: i64) {
        while let Some(&(first, _)) = self.late.first() {
            let start = first / BLOCK * BLOCK;
            let samples = take_before(&mut self.late, start + BLOCK);
            self.add(TimeRange::new(start, start + BLOCK - 1), samples, now, |meta| {
                meta.compaction.rest.insert("hints".to_owned(), serde_json::json!(["from-out-of-order"]));
            });
        }
    }

    /// Merges blocks that overlap.
    pub(crate) fn merge_overlaps(&mut self, now: i64) {
        while let Some(at) = self.blocks.windows(2).position(|pair| pair[1].meta.min_time < pair[0].meta.max_time) {
            self.merge(at..at + 2, now);
        }
    }

    /// Merges the blocks of each finished range. The newest block is left out.
    pub(crate) fn compact(&mut self, now: i64) {
        let Some(newest) = self.blocks.last().map(|block| block.meta.min_time) else { return };
        for range in RANGES {
            let mut at = 0;
            while let Some(first) = self.blocks.get(at) {
                let end = (first.meta.min_time / range + 1) * range;
                let count = self.blocks[at..].iter().take_while(|block| block.meta.max_time <= end).count();
                if count > 1 && end <= newest {
                    self.merge(at..at + count, now);
                }
                at += 1;
            }
        }
    }

    fn merge(&mut self, positions: std::ops::Range<usize>, now: i64) {
        let inputs: Vec<Block> = self.blocks.drain(positions).collect();
        let metas = || inputs.iter().map(|block| &block.meta);
        let range = metas().fold(TimeRange::EMPTY, |range, meta| range.union(meta.range()));
        let samples = inputs.iter().flat_map(|block| &block.samples).copied().collect();
        self.add(range, samples, now, |merged| {
            let parent =
                |meta: &BlockMeta| Parent { ulid: meta.ulid, min_time: meta.min_time, max_time: meta.max_time };
            merged.compaction.level = metas().map(|meta| meta.compaction.level + 1).max().unwrap();
            merged.compaction.sources = metas().flat_map(|meta| &*meta.compaction.sources).copied().collect();
            merged.compaction.sources.sort();
            merged.compaction.parents = metas().map(parent).collect();
        });
        inputs.iter().for_each(|block| self.delete(block));
    }

    /// Deletes the blocks that end more than `retention` before the newest one, and returns them.
    pub(crate) fn expire(&mut self, retention: i64) -> Vec<Block> {
        let newest = self.blocks.last().map_or(0, |block| block.meta.max_time);
        let expired: Vec<_> = self.blocks.extract_if(.., |block| newest - block.meta.max_time > retention).collect();
        expired.iter().for_each(|block| self.delete(block));
        expired
    }

    /// Returns a folder with all blocks and a block of the head. As in Prometheus, it lacks the late samples of the head.
    pub(crate) fn snapshot(&mut self, now: i64) -> (TempDir, BTreeSet<Sample>) {
        let folder = temporary_folder();
        for block in &self.blocks {
            blocks::link(&self.folder.path().join(block.meta.ulid.to_string()), folder.path()).unwrap();
        }
        if let (Some(first), Some(last)) = (self.head.first(), self.head.last()) {
            let id = BlockId::from_parts(now, self.random.random());
            write(folder.path(), id, TimeRange::new(first.0, last.0), self.pods.encode(&self.head), |_| {});
        }
        (folder, self.head.clone())
    }

    pub(crate) fn samples(&self) -> impl Iterator<Item = Sample> {
        self.blocks.iter().flat_map(|block| &block.samples).chain(&self.head).chain(&self.late).copied()
    }

    /// Returns the series that remote read returns.
    pub(crate) fn series(&self) -> Vec<ChunkSeries> {
        self.pods.encode(&self.samples().collect())
    }

    fn add(&mut self, range: TimeRange, samples: BTreeSet<Sample>, now: i64, change: impl FnOnce(&mut BlockMeta)) {
        let id = BlockId::from_parts(now, self.random.random());
        let meta = write(self.folder.path(), id, range, self.pods.encode(&samples), change);
        let at = self.blocks.partition_point(|block| block.meta.min_time <= meta.min_time);
        self.blocks.insert(at, Block { meta, samples });
    }

    fn delete(&self, block: &Block) {
        std::fs::remove_dir_all(self.folder.path().join(block.meta.ulid.to_string())).unwrap();
    }
}

fn take_before(samples: &mut BTreeSet<Sample>, end: i64) -> BTreeSet<Sample> {
    let later = samples.split_off(&(end, 0));
    std::mem::replace(samples, later)
}

fn write(
    root: &Path,
    id: BlockId,
    range: TimeRange,
    series: Vec<ChunkSeries>,
    change: impl FnOnce(&mut BlockMeta),
) -> BlockMeta {
    let folder = root.join(id.to_string());
    let symbols = series.iter().flat_map(|series| series.labels.iter()).flat_map(<[&str; 2]>::from);
    let symbols = symbols.map(str::to_owned).collect();
    let series = series.into_iter().map(|series| (series.labels, series.chunks));
    let mut meta = BlockMeta { thanos: None, ..blocks::write(&folder, id, &[], range, symbols, series).unwrap() };
    change(&mut meta);
    std::fs::write(folder.join("meta.json"), meta.to_json()).unwrap();
    meta
}
