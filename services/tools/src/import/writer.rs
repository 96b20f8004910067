//! Turns the series of a window into blocks, and uploads those that the bucket lacks. It runs on a blocking thread.
//!
//! The labels of a block are in memory while it is written. A window with many series therefore gets several blocks, which the compactor merges.

use super::Job;
use super::spool::{Counts, Spool};
use farview_block::{BlockId, describe};
use farview_model::TimeRange;
use tokio::runtime::Handle;
use xxhash_rust::xxh3::xxh3_128;

/// Maximum number of series in a block.
pub(super) const MAX_SERIES: usize = 100_000;

/// The blocks of an import, or of one of its windows.
#[derive(Debug, Default)]
pub(super) struct Imported {
    pub(super) blocks: Vec<BlockId>,
    /// The samples that were read for `blocks`.
    pub(super) counts: Counts,
    /// The number of blocks that the bucket already had.
    pub(super) skipped: usize,
    /// Whether the bucket may have other values for samples of `blocks`.
    pub(super) may_conflict: bool,
}

impl Imported {
    pub(super) fn add(&mut self, other: Self) {
        self.blocks.extend(other.blocks);
        self.counts.read += other.counts.read;
        self.counts.repeated += other.counts.repeated;
        self.skipped += other.skipped;
        self.may_conflict |= other.may_conflict;
    }
}

/// Collects the series of one window.
pub(super) struct Writer<'a> {
    job: &'a Job,
    window: TimeRange,
    spool: Spool,
    imported: &'a mut Imported,
}

impl<'a> Writer<'a> {
    pub(super) fn new(job: &'a Job, window: TimeRange, imported: &'a mut Imported) -> anyhow::Result<Self> {
        Ok(Self { job, window, spool: job.new_spool()?, imported })
    }

    /// Returns a spool with room for another series.
    pub(super) fn spool(&mut self) -> anyhow::Result<&mut Spool> {
        if self.spool.len() >= MAX_SERIES {
            let full = std::mem::replace(&mut self.spool, self.job.new_spool()?);
            upload(self.job, &full, self.window, false, self.imported)?;
        }
        Ok(&mut self.spool)
    }

    pub(super) fn finish(self) -> anyhow::Result<()> {
        upload(self.job, &self.spool, self.window, true, self.imported)
    }
}

/// Uploads the samples of a spool within a window as a block, unless the bucket has it. The last block of a window records that it is done.
pub(super) fn upload(
    job: &Job,
    spool: &Spool,
    window: TimeRange,
    is_last: bool,
    imported: &mut Imported,
) -> anyhow::Result<()> {
    let folder = tempfile::tempdir_in(&job.scratch)?;
    let mut may_conflict = false;
    let (summary, counts) = spool.write(window, folder.path(), |labels, range| {
        may_conflict = may_conflict || job.earlier.may_have(labels, &job.external, range);
    })?;
    let Some(summary) = summary else { return Ok(()) };
    let hashes: Vec<_> = describe(folder.path(), true)?.into_iter().map(|file| file.hash).collect();
    let identity = format!("{} {}{}", serde_json::to_string(&hashes)?, job.external, job.backfiller.epoch(window));
    let content = BlockId::from_parts(window.mint.max(0), xxh3_128(identity.as_bytes()));
    let is_new = |source: &BlockId| !job.known.lock().contains(source);
    if !job.again && !is_new(&content) {
        imported.skipped += 1;
        return Ok(());
    }
    job.check_raw_data(window)?;
    // With a source that another block has, this one could be taken for a duplicate.
    let sources: Vec<BlockId> =
        [content].into_iter().chain(is_last.then(|| job.source(window))).filter(is_new).collect();
    let block = Handle::current().block_on(job.backfiller.upload(folder.path(), summary, sources.clone()))?;
    job.known.lock().extend(sources);
    imported.add(Imported { blocks: vec![block], counts, skipped: 0, may_conflict });
    Ok(())
}
