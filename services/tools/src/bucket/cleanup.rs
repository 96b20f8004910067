//! `cleanup`: deletes blocks that are marked for deletion, and partial uploads.

use super::{BucketFlags, fetch};
use clap::Args;
use farview_block::deletions::{self, OPEN, kept_blocks};
use farview_block::{BlockId, DeletionDelays, MAX_UPLOAD_DURATION, deletable, delete, rollups};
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
        let fetched = fetch(&bucket).await?;
        let delays =
            DeletionDelays { marked: self.delete_delay.as_millis(), consistency: self.consistency_delay.as_millis() };
        let mut to_delete = deletable(&fetched, bucket.now(), delays);
        let open = deletions::read(&bucket, OPEN, &[]).await?;
        if open.reversible().next().is_some() {
            let kept = kept_blocks(&open, [&fetch(&bucket.within(rollups::FOLDER)).await?, &fetched]);
            for (id, _) in to_delete.extract_if(.., |(id, _)| kept.contains(id)) {
                writeln!(out, "{id}: kept while a deletion of series can be cancelled")?;
            }
        }
        let dry = if self.dry_run { "would be " } else { "" };
        let bar = progress::bar(to_delete.len(), "deleting");
        let done = to_delete.iter().map(|(id, why)| {
            let (bucket, bar) = (&bucket, &bar);
            async move {
                if !self.dry_run {
                    delete(bucket, *id).await?;
                }
                bar.inc(1);
                anyhow::Ok((id, why))
            }
        });
        let mut done = stream::iter(done).buffered(self.concurrency.max(1));
        while let Some((id, why)) = done.try_next().await? {
            writeln!(out, "{id}: {dry}deleted: {why}")?;
        }
        bar.finish_and_clear();
        if !self.dry_run {
            let before = bucket.now() - MAX_UPLOAD_DURATION;
            let files = bucket.delete_unfinished(move |folder| folder.parse::<BlockId>().ok().map(|_| before)).await?;
            if files > 0 {
                writeln!(out, "{files} files of interrupted uploads deleted")?;
            }
        }
        writeln!(out, "{} of {} blocks {dry}deleted", to_delete.len(), fetched.blocks.len() + fetched.partial.len())?;
        Ok(true)
    }
}
