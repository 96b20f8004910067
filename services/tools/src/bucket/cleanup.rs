//! `cleanup`: deletes blocks that are marked for deletion, and partial uploads.

use super::BucketFlags;
use clap::Args;
use farview_block::inventory::garbage::{MAX_UPLOAD_DURATION, Policy, Reason};
use farview_block::{BlockId, BlockKind, Inventory, change, checksums};
use farview_bootstrap::Tool;
use farview_bootstrap::progress;
use farview_config::{Error, Flags, PromDuration};
use farview_telemetry::logs::LogFlags;
use futures::{StreamExt, TryStreamExt, stream};
use std::io::Write;

/// Flags of `cleanup`.
#[derive(Debug, Args)]
pub(crate) struct Cleanup {
    #[command(flatten)]
    bucket: BucketFlags,
    /// Time between marking a block for deletion and deleting it. Stores need this time to load its replacement.
    #[arg(long = "delete-delay", default_value = "48h")]
    delete_delay: PromDuration,
    /// Minimum age of a block before it is deleted.
    #[arg(long = "consistency-delay", default_value = "30m")]
    consistency_delay: PromDuration,
    /// Number of blocks to delete concurrently.
    #[arg(long = "block-sync-concurrency", default_value_t = 20)]
    concurrency: usize,
    /// Only print what would be deleted.
    #[arg(long = "dry-run")]
    dry_run: bool,
}

impl Flags for Cleanup {
    const SERVICE: &'static str = "tools-bucket-cleanup";
    const ABOUT: &'static str = "Deletes blocks that are marked for deletion, and the remains of aborted uploads.";

    fn validate(&self) -> Result<(), Error> {
        self.bucket.validate()
    }
}

impl AsRef<LogFlags> for Cleanup {
    fn as_ref(&self) -> &LogFlags {
        self.bucket.as_ref()
    }
}

impl Tool for Cleanup {
    async fn run(self, out: &mut dyn Write) -> anyhow::Result<bool> {
        let bucket = self.bucket.open()?;
        let inventory = Inventory::read(&bucket).await?;
        let policy = Policy {
            now: bucket.now(),
            delete_delay: self.delete_delay.as_millis(),
            consistency_delay: self.consistency_delay.as_millis(),
            is_expired: &|_| false,
        };
        let due = BlockKind::ALL.map(|kind| inventory.garbage(kind, policy).garbage).concat();
        let due = if self.dry_run { &[][..] } else { &due };
        let faults = checksums::check_successors(&bucket, &inventory, due, &mut Default::default()).await;
        faults.iter().try_for_each(|(id, fault)| writeln!(out, "{id}: {fault}"))?;
        let inventory = inventory.with_faults(&faults);
        let mut garbage = Vec::new();
        for plan in BlockKind::ALL.map(|kind| inventory.garbage(kind, policy)) {
            plan.kept.iter().try_for_each(|(id, why)| writeln!(out, "{id}: {why}"))?;
            // Compactors delete the files beside their tombstones.
            garbage.extend(plan.garbage.into_iter().filter(|one| one.reason != Reason::BesideTombstone));
        }
        let dry = if self.dry_run { "would be " } else { "" };
        let bar = progress::bar(garbage.len(), "deleting");
        let deletions = garbage.iter().map(|one| {
            let folder = one.kind.folder(&bucket);
            async move { anyhow::Ok((self.dry_run || change::delete(&folder, one).await?).then_some(one)) }
        });
        let mut deletions = stream::iter(deletions).buffered(self.concurrency.max(1)).inspect(|_| bar.inc(1));
        let mut count = 0;
        while let Some(deleted) = deletions.try_next().await? {
            if let Some(one) = deleted {
                writeln!(out, "{}: {dry}deleted: {}", one.id, one.reason)?;
                count += 1;
            }
        }
        bar.finish_and_clear();
        if !self.dry_run {
            let before = bucket.now() - MAX_UPLOAD_DURATION;
            let files = bucket.delete_unfinished(move |folder| folder.parse::<BlockId>().ok().map(|_| before)).await?;
            if files > 0 {
                writeln!(out, "{files} files of interrupted uploads deleted")?;
            }
        }
        writeln!(out, "{count} of {} blocks {dry}deleted", inventory.entries().count())?;
        Ok(faults.is_empty())
    }
}
