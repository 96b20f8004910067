//! `mark`: marks blocks for deletion, or excludes them from compaction or downsampling.

use super::BucketFlags;
use anyhow::Context;
use clap::{Args, ValueEnum};
use farview_block::{
    BlockId, BlockKind, BlockState, DeletionMark, Inventory, MarkFile, MarkReason, NoCompactMark, NoDownsampleMark,
    list,
};
use farview_bootstrap::Tool;
use farview_config::{Error, Flags};
use farview_objstore::Bucket;
use farview_telemetry::logs::LogFlags;
use std::io::Write;

/// Flags of `mark`.
#[derive(Debug, Args)]
pub(crate) struct Mark {
    #[command(flatten)]
    bucket: BucketFlags,
    /// Block to mark. Repeatable.
    #[arg(long = "id", value_name = "ULID", required = true)]
    ids: Vec<BlockId>,
    /// Marker to set or remove.
    #[arg(long = "marker", value_enum, required = true)]
    marker: Option<Marker>,
    /// Reason for the mark, stored in the marker file.
    #[arg(long = "details", value_name = "TEXT", default_value = "")]
    details: String,
    /// Remove the marker.
    #[arg(long = "remove")]
    remove: bool,
    /// Only print what would be changed.
    #[arg(long = "dry-run")]
    dry_run: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Marker {
    /// Delete the block.
    #[value(name = DeletionMark::NAME)]
    Deletion,
    /// Exclude the block from compaction.
    #[value(name = NoCompactMark::NAME)]
    NoCompact,
    /// Exclude the block from downsampling.
    #[value(name = NoDownsampleMark::NAME)]
    NoDownsample,
}

impl Marker {
    fn name(self) -> &'static str {
        match self {
            Self::Deletion => DeletionMark::NAME,
            Self::NoCompact => NoCompactMark::NAME,
            Self::NoDownsample => NoDownsampleMark::NAME,
        }
    }

    /// Returns the content of the marker file; `time` is in Unix seconds.
    fn content(self, id: BlockId, details: String, time: i64) -> serde_json::Result<Vec<u8>> {
        let version = 1;
        let reason = "manual".to_owned();
        match self {
            Self::Deletion => serde_json::to_vec(&DeletionMark::new(id, &MarkReason::Order(details), time * 1_000)),
            Self::NoCompact => {
                serde_json::to_vec(&NoCompactMark { id, version, details, no_compact_time: time, reason })
            }
            Self::NoDownsample => {
                serde_json::to_vec(&NoDownsampleMark { id, version, details, no_downsample_time: time, reason })
            }
        }
    }
}

impl Flags for Mark {
    const SERVICE: &'static str = "tools-bucket-mark";
    const ABOUT: &'static str =
        "Marks blocks for deletion or as excluded from compaction or downsampling, or removes such marks.";

    fn validate(&self) -> Result<(), Error> {
        if self.details.is_empty() && !self.remove {
            return Err(Error::Usage("--details must state the reason".to_owned()));
        }
        self.bucket.validate()
    }
}

impl AsRef<LogFlags> for Mark {
    fn as_ref(&self) -> &LogFlags {
        self.bucket.as_ref()
    }
}

impl Tool for Mark {
    async fn run(self, out: &mut dyn Write) -> anyhow::Result<bool> {
        let bucket = self.bucket.open()?;
        let marker = self.marker.context("--marker is not set")?;
        let before = Inventory::read(&bucket).await?;
        let mut listed = list(&bucket).await?.blocks;
        listed.extend(list(&BlockKind::Rollup.folder(&bucket)).await?.blocks);
        let mut success = true;
        for id in &self.ids {
            let Some((entry, objects)) = before.get(*id).zip(listed.get(id)) else {
                writeln!(out, "{id}: there is no such block")?;
                success = false;
                continue;
            };
            // The mark would also apply to a second attempt of its upload.
            if marker == Marker::Deletion && !self.remove && objects.lacks_only_meta() {
                writeln!(out, "{id}: not marked, because it has no meta.json; remove its folder to give it up")?;
                success = false;
                continue;
            }
            let there = match marker {
                // The mark of a last copy has no effect, so the order of the operator replaces it.
                Marker::Deletion => {
                    objects.deletion_mark.is_some() && (self.remove || entry.state != BlockState::LastCopy)
                }
                Marker::NoCompact => objects.no_compact_mark.is_some(),
                Marker::NoDownsample => objects.no_downsample_mark.is_some(),
            };
            let done = match (self.remove, there) {
                (false, true) => "is marked already",
                (true, false) => "is not marked",
                (false, false) => "marked",
                (true, true) => "mark removed",
            };
            if self.remove == there && !self.dry_run {
                self.apply(&entry.kind.folder(&bucket), marker, *id).await?;
            }
            let dry = if self.dry_run { " (dry run)" } else { "" };
            writeln!(out, "{id}: {done}: {}{dry}", marker.name())?;
        }
        let is_new = |id: BlockId| before.get(id).is_some_and(|entry| entry.state != BlockState::LastCopy);
        let after = Inventory::read(&bucket).await?;
        for entry in
            self.ids.iter().filter(|_| self.remove && marker == Marker::Deletion).filter_map(|id| after.get(*id))
        {
            if let BlockState::Replaced { by } = entry.state {
                writeln!(
                    out,
                    "{}: {by} replaces it, so a compactor deletes it nevertheless; mark that block to keep this one",
                    entry.id
                )?;
            }
        }
        for entry in after.entries().filter(|entry| entry.state == BlockState::LastCopy && is_new(entry.id)) {
            writeln!(
                out,
                "{}: is served again, because a marked block had replaced it; mark it too if its data must go",
                entry.id
            )?;
        }
        Ok(success)
    }
}

impl Mark {
    async fn apply(&self, bucket: &Bucket, marker: Marker, id: BlockId) -> anyhow::Result<()> {
        let key = format!("{id}/{}", marker.name());
        match self.remove {
            true => bucket.delete(&key).await?,
            false => {
                let mark = marker.content(id, self.details.clone(), bucket.now() / 1_000)?;
                bucket.put(&key, mark.into()).await?
            }
        }
        Ok(())
    }
}
