//! The data of the Blocks page: the blocks of the bucket, the running jobs, and the problems that an operator has to solve.

mod outlook;

use crate::group::{LabelMap, is_tombstone, labels};
use crate::status::{Job, Problem, Status};
use crate::view::{Vacancy, View};
use farview_block::DeletionMark;
use farview_block::{BlockId, FetchedBlock};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// The state of a bucket. Times are in ms since the epoch, sizes in bytes.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Overview {
    /// Time of the last listing.
    #[serde(skip_serializing_if = "Option::is_none")]
    refreshed_at: Option<i64>,
    /// External label by which the streams are sorted.
    label: String,
    /// Whether blocks can be marked.
    writable: bool,
    streams: Vec<Stream>,
    pub(crate) jobs: Vec<Job>,
    /// Only a compactor knows its next work.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) next: Option<outlook::Outlook>,
    blocked: Vec<Problem>,
    unfinished: Vec<Unfinished>,
    unreadable: Vec<Unreadable>,
}

/// The blocks with the same external labels.
#[derive(Debug, Serialize)]
struct Stream {
    labels: LabelMap,
    blocks: Vec<Block>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Block {
    id: BlockId,
    resolution: i64,
    min_time: i64,
    max_time: i64,
    level: u32,
    series: u64,
    samples: u64,
    bytes: u64,
    /// The block that contains its data as well.
    #[serde(skip_serializing_if = "Option::is_none")]
    replaced_by: Option<BlockId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deletion_time: Option<i64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    no_compact: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    no_downsample: bool,
}

/// A block without `meta.json`.
#[derive(Debug, Serialize)]
struct Unfinished {
    id: BlockId,
    bytes: u64,
    modified: i64,
}

#[derive(Debug, Serialize)]
struct Unreadable {
    id: BlockId,
    reason: String,
}

impl Overview {
    /// Describes the last listing. `owner` is the name of this compactor, and `patience` the time after which the claims of others expire, ms.
    pub(crate) fn new(status: &Status, owner: &str, patience: i64, label: &str, writable: bool) -> Self {
        let mut jobs = status.jobs();
        jobs.iter_mut().for_each(|job| owner.clone_into(&mut job.owner));
        let this = Self { label: label.to_owned(), writable, blocked: status.problems(), ..Self::default() };
        let Some(view) = status.view() else { return Self { jobs, ..this } };
        jobs.extend(jobs_of_others(&view, owner, patience));
        let corrupt = view.fetched.corrupt.iter().chain(&view.fetched.failed);
        let unreadable = corrupt.map(|(id, reason)| Unreadable { id: *id, reason: reason.clone() });
        let partial = view.fetched.partial.iter();
        let unfinished =
            partial.map(|(id, objects)| Unfinished { id: *id, bytes: objects.size(), modified: objects.modified });
        Self {
            refreshed_at: Some(view.time),
            streams: streams(&view, label),
            jobs,
            unfinished: unfinished.collect(),
            unreadable: unreadable.collect(),
            ..this
        }
    }
}

/// Returns all blocks, sorted by the value of `label`.
fn streams(view: &View, label: &str) -> Vec<Stream> {
    let replaced = view.groups.values().flat_map(|group| &group.replaced);
    let replaced: BTreeMap<BlockId, BlockId> = replaced.map(|(block, by)| (block.meta.ulid, *by)).collect();
    let mut streams: BTreeMap<(Option<&String>, &LabelMap), Vec<Block>> = BTreeMap::new();
    for block in view.fetched.blocks.values().filter(|block| !is_tombstone(&block.meta)) {
        let labels = labels(&block.meta);
        let replaced_by = replaced.get(&block.meta.ulid).copied();
        streams.entry((labels.get(label), labels)).or_default().push(Block::new(block, replaced_by));
    }
    streams.into_iter().map(|((_, labels), blocks)| Stream { labels: labels.clone(), blocks }).collect()
}

impl Block {
    fn new(block: &FetchedBlock, replaced_by: Option<BlockId>) -> Self {
        let meta = &block.meta;
        let objects = &block.objects;
        Self {
            id: meta.ulid,
            resolution: meta.resolution(),
            min_time: meta.min_time,
            max_time: meta.max_time,
            level: meta.compaction.level,
            series: meta.stats.num_series,
            samples: meta.stats.num_samples,
            bytes: objects.size(),
            replaced_by,
            deletion_time: block
                .deletion
                .filter(|time| *time != DeletionMark::LONG_AGO)
                .or_else(|| Some(objects.deletion_mark.as_ref()?.modified)),
            no_compact: objects.no_compact_mark.is_some(),
            no_downsample: objects.no_downsample_mark.is_some(),
        }
    }
}

/// Returns the jobs of other compactors, according to their claims.
fn jobs_of_others(view: &View, owner: &str, patience: i64) -> Vec<Job> {
    let heads = view.claims.heads().filter_map(|head| Some((&head.unit, head.claim.as_ref().ok()?)));
    let is_running = |unit: &str| matches!(view.vacancy(unit, patience), Vacancy::Busy(_));
    // A job can have claims on several units.
    let mut seen = BTreeSet::new();
    let running = heads.filter(|(unit, claim)| claim.owner != owner && is_running(unit) && seen.insert(claim.result));
    let job = |(_, claim): (&String, &crate::claim::Claim)| {
        let inputs: Vec<&FetchedBlock> = claim.inputs.iter().filter_map(|id| view.fetched.blocks.get(id)).collect();
        Job {
            kind: claim.kind,
            labels: claim.labels.clone(),
            resolution: claim.resolution,
            min_time: inputs.iter().map(|block| block.meta.min_time).min().unwrap_or_default(),
            max_time: inputs.iter().map(|block| block.meta.max_time).max().unwrap_or_default(),
            inputs: claim.inputs.clone(),
            bytes: inputs.iter().map(|block| block.objects.size()).sum(),
            read: None,
            owner: claim.owner.clone(),
        }
    };
    running.map(job).collect()
}
