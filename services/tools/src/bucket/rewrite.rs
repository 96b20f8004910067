//! `rewrite`: deletes or relabels series of blocks.

use super::{BucketFlags, fetch, span, time};
use anyhow::{Context, ensure};
use clap::Args;
use farview_block::rewrite::Rewrite as BlockRewrite;
use farview_block::{
    BlockId, BlockMeta, BlockObjects, DeletionMark, Fetched, FetchedBlock, Holders, MarkReason, change, download,
    upload,
};
use farview_bootstrap::Tool;
use farview_config::{Error, Flags, PairSpec, PathOrContent};
use farview_model::{Labels, Matcher, RelabelConfig, TimeRange, relabel};
use farview_objstore::Bucket;
use farview_promql::parse::parse_selector;
use farview_series::{AggrChunk, merge_overlaps};
use farview_telemetry::logs::LogFlags;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Maximum number of files that are uploaded concurrently.
const FILES_AT_ONCE: usize = 4;

/// The flags of `rewrite`.
#[derive(Debug, Args)]
pub(crate) struct Rewrite {
    #[command(flatten)]
    bucket: BucketFlags,
    /// Block to rewrite; repeatable.
    #[arg(long = "id", value_name = "ULID", required = true)]
    ids: Vec<BlockId>,
    /// Only print the changes.
    #[arg(long = "dry-run", default_value_t = true)]
    dry_run: bool,
    #[command(flatten)]
    deletions: PathOrContent<DeletionFlag>,
    #[command(flatten)]
    relabelling: PathOrContent<RelabelFlag>,
    /// Upload the list of changes as change.log in the new block.
    #[arg(long = "rewrite.add-change-log", default_value_t = true)]
    add_change_log: bool,
    /// Replace the old blocks, and mark them for deletion. Without this flag, queries see both the old and the new blocks.
    #[arg(long = "delete-blocks")]
    delete_blocks: bool,
    /// Accept blocks without external labels, which only Prometheus can use.
    #[arg(long = "prom-blocks")]
    prom_blocks: bool,
    /// Folder for temporary copies of the blocks.
    #[arg(long = "tmp.dir", value_name = "FOLDER", default_value = "/tmp/thanos-rewrite")]
    tmp_dir: PathBuf,
}

/// `--rewrite.to-delete-config`
#[derive(Debug)]
struct DeletionFlag;

impl PairSpec for DeletionFlag {
    const NAME: &'static str = "rewrite.to-delete-config";
    const ABOUT: &'static str = "YAML with the series to delete: a list of matchers and optional intervals";
    const GROUP: &'static str = "Changes";
    const VERBATIM: bool = true;
}

/// `--rewrite.to-relabel-config`
#[derive(Debug)]
struct RelabelFlag;

impl PairSpec for RelabelFlag {
    const NAME: &'static str = "rewrite.to-relabel-config";
    const ABOUT: &'static str = "YAML with relabelling rules for the labels of each series";
    const GROUP: &'static str = "Changes";
    const VERBATIM: bool = true;
}

/// A `DeletionRequest` of Thanos.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Deletion {
    matchers: String,
    /// All samples are deleted if this is empty.
    #[serde(default)]
    intervals: Vec<Interval>,
    #[serde(default, rename = "request_id")]
    _request_id: String,
}

/// A time range in ms, with both ends inclusive.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Interval {
    mint: i64,
    maxt: i64,
}

impl Flags for Rewrite {
    const SERVICE: &'static str = "tools-bucket-rewrite";
    const ABOUT: &'static str = "Deletes or relabels series of blocks, and writes the result as new blocks.";

    fn validate(&self) -> Result<(), Error> {
        if !self.deletions.is_set() && !self.relabelling.is_set() {
            let text = "nothing to change: give --rewrite.to-delete-config or --rewrite.to-relabel-config";
            return Err(Error::Usage(text.to_owned()));
        }
        self.bucket.validate()
    }
}

impl AsRef<LogFlags> for Rewrite {
    fn as_ref(&self) -> &LogFlags {
        self.bucket.as_ref()
    }
}

impl Tool for Rewrite {
    async fn run(self, out: &mut dyn Write) -> anyhow::Result<bool> {
        let changes = Arc::new(Changes::read(&self.deletions, &self.relabelling)?);
        let bucket = self.bucket.open()?;
        let fetched = fetch(&bucket).await?;
        std::fs::create_dir_all(&self.tmp_dir).with_context(|| self.tmp_dir.display().to_string())?;
        let live = fetched.blocks.values().filter(|block| block.deletion.is_none());
        let live: Holders<'_> = live.map(|block| &*block.meta).collect();
        let mut changed = Vec::new();
        for id in self.ids.iter().collect::<BTreeSet<_>>() {
            let block = fetched.blocks.get(id).with_context(|| format!("{id}: there is no such block"))?;
            ensure!(
                self.prom_blocks || block.meta.thanos.as_ref().is_some_and(|thanos| !thanos.labels.is_empty()),
                "{id} has no external labels; --prom-blocks accepts that"
            );
            // A second result of this block would compete with the first one, and could undo its changes.
            if let Some(other) = live.replacement(&block.meta).filter(|_| block.deletion.is_some()) {
                ensure!(changes.were_applied_to(other), "{id} has been replaced by {0}; use --id={0}", other.ulid);
                writeln!(out, "{id}: already written as {}", other.ulid)?;
                changed.push(block);
            } else if self.rewrite(&bucket, block, &changes, out).await.with_context(|| id.to_string())? {
                changed.push(block);
            }
        }
        // A compactor may have made new blocks from the old ones meanwhile.
        self.name_unchanged(&fetch(&bucket).await?, &changed, &changes, out)?;
        Ok(true)
    }
}

/// Returns the other blocks that have data of a block and are not marked for deletion.
fn relatives<'a>(fetched: &'a Fetched, meta: &'a BlockMeta) -> impl Iterator<Item = &'a BlockMeta> {
    let sources: BTreeSet<&BlockId> = meta.compaction.sources.iter().chain([&meta.ulid]).collect();
    let live = fetched.blocks.values().filter(|block| block.deletion.is_none()).map(|block| block.meta.as_ref());
    live.filter(move |other| other.ulid != meta.ulid && other.compaction.sources.iter().any(|id| sources.contains(id)))
}

impl Rewrite {
    /// Names the blocks that have the data of the `changed` blocks without the changes.
    fn name_unchanged(
        &self,
        fetched: &Fetched,
        changed: &[&FetchedBlock],
        changes: &Changes,
        out: &mut dyn Write,
    ) -> std::io::Result<()> {
        let mut named: BTreeSet<BlockId> = self.ids.iter().copied().collect();
        let has_intervals = changes.deletions.iter().any(|(_, ranges)| !ranges.contains(&TimeRange::ALL));
        for other in changed.iter().flat_map(|block| relatives(fetched, &block.meta)) {
            let id = other.ulid;
            let resolution = other.resolution();
            if changes.were_applied_to(other) || !named.insert(id) {
                continue;
            }
            let advice = match has_intervals && resolution > 0 {
                true => {
                    "if all its raw data still exist, mark it for deletion, and a compactor creates it again".to_owned()
                }
                false => format!("rewrite it too, with --id={id}"),
            };
            writeln!(out, "{id}: still has the unchanged series, with the resolution {}; {advice}", span(resolution))?;
        }
        Ok(())
    }

    /// Returns whether the block has series to change.
    async fn rewrite(
        &self,
        bucket: &Bucket,
        block: &FetchedBlock,
        changes: &Arc<Changes>,
        out: &mut dyn Write,
    ) -> anyhow::Result<bool> {
        let id = block.meta.ulid;
        let from = tempfile::tempdir_in(&self.tmp_dir)?;
        let into = tempfile::tempdir_in(&self.tmp_dir)?;
        download(bucket, block, from.path()).await?;
        let old = Arc::clone(&block.meta);
        let changes = Arc::clone(changes);
        let folders = (from.path().to_owned(), into.path().to_owned());
        let (log, new) = tokio::task::spawn_blocking(move || changes.apply(&folders.0, &folders.1, &old)).await??;
        if self.dry_run {
            out.write_all(log.as_bytes())?;
            writeln!(out, "{id}: {} changes; --no-dry-run makes them", log.lines().count())?;
            return Ok(!log.is_empty());
        }
        if log.is_empty() {
            writeln!(out, "{id}: nothing to change")?;
            return Ok(false);
        }
        match new {
            Some(mut new) => {
                if !self.delete_blocks {
                    // With the old sources, readers would use only one of the two blocks.
                    new.ulid = BlockId::generate();
                    new.compaction.sources = vec![new.ulid].into();
                }
                upload(bucket, into.path(), &new, FILES_AT_ONCE, &BlockObjects::default()).await?;
                if self.add_change_log {
                    bucket.put(&format!("{}/change.log", new.ulid), log.into()).await?;
                    tracing::warn!(
                        "change.log in the new block has the labels of the changed series; for secrets, use --no-rewrite.add-change-log"
                    );
                }
                writeln!(out, "{id}: written as {}", new.ulid)?;
            }
            None => writeln!(out, "{id}: no samples are left")?,
        }
        if self.delete_blocks {
            let reason = MarkReason::Order("block rewritten".to_owned());
            change::mark(bucket, DeletionMark::new(id, &reason, bucket.now())).await?;
            writeln!(out, "{id}: marked for deletion")?;
        } else {
            writeln!(out, "{id}: still has the unchanged series, because --delete-blocks is not set")?;
        }
        Ok(true)
    }
}

/// The changes to the series of a block.
#[derive(Debug)]
struct Changes {
    /// Matchers and time ranges of the samples to delete.
    deletions: Vec<(Vec<Matcher>, Vec<TimeRange>)>,
    relabelling: Vec<RelabelConfig>,
    /// Both configurations as they were given, for `meta.json`.
    given: [serde_json::Value; 2],
}

impl Changes {
    fn read(deletions: &PathOrContent<DeletionFlag>, relabelling: &PathOrContent<RelabelFlag>) -> anyhow::Result<Self> {
        let read = |deletion: Deletion| {
            let matchers = parse_selector(&deletion.matchers)
                .with_context(|| format!("{}: {}", deletions.origin(), deletion.matchers))?;
            let ranges = deletion.intervals.iter().map(|interval| TimeRange::new(interval.mint, interval.maxt));
            let ranges: Vec<TimeRange> = ranges.collect();
            anyhow::Ok((matchers, if ranges.is_empty() { vec![TimeRange::ALL] } else { ranges }))
        };
        let given = [deletions.parse()?.unwrap_or_default(), relabelling.parse()?.unwrap_or_default()];
        let all: Vec<Deletion> = deletions.parse()?.unwrap_or_default();
        let deletions = all.into_iter().map(read).collect::<anyhow::Result<_>>()?;
        Ok(Self { deletions, relabelling: relabelling.parse()?.unwrap_or_default(), given })
    }

    /// Returns whether a block is the result of these changes.
    fn were_applied_to(&self, meta: &BlockMeta) -> bool {
        let rewrites = meta.thanos.as_ref().and_then(|thanos| thanos.rest.get("rewrites")?.as_array());
        let [deletions, relabelling] = &self.given;
        let mut rewrites = rewrites.into_iter().flatten();
        rewrites.any(|done| done["deletions_applied"] == *deletions && done["relabels_applied"] == *relabelling)
    }

    /// Returns the time ranges to delete from a series.
    fn deleted(&self, labels: &Labels) -> Vec<TimeRange> {
        let matches = |matchers: &[Matcher]| {
            matchers.iter().all(|matcher| matcher.matches(labels.get(matcher.name()).unwrap_or_default()))
        };
        let matching = self.deletions.iter().filter(|(matchers, _)| matches(matchers));
        matching.flat_map(|(_, ranges)| ranges.iter().copied()).collect()
    }

    /// Writes the changed block into a folder. Returns a line for each change, and `meta.json`, or `None` if no samples are left.
    fn apply(&self, from: &Path, into: &Path, old: &BlockMeta) -> anyhow::Result<(String, Option<BlockMeta>)> {
        let mut log = String::new();
        let new = BlockRewrite { from, into, old }.run(
            "bucket.rewrite",
            |labels| self.relabel(labels, old, &mut log),
            |labels, same| self.chunks(labels, same),
        )?;
        let Some(mut new) = new else { return Ok((log, None)) };
        let [deletions, relabelling] = &self.given;
        let rewrite = serde_json::json!({
            "sources": old.compaction.sources, "deletions_applied": deletions, "relabels_applied": relabelling,
        });
        let rewrites =
            new.thanos.get_or_insert_default().rest.entry("rewrites").or_insert_with(|| serde_json::json!([]));
        match rewrites.as_array_mut() {
            Some(rewrites) => rewrites.push(rewrite),
            None => *rewrites = serde_json::json!([rewrite]),
        }
        Ok((log, Some(new)))
    }

    /// Returns the new labels of a series of the block `old`, unless it is deleted or dropped. Adds a line to `log` for each change.
    fn relabel(&self, labels: &Labels, old: &BlockMeta, log: &mut String) -> anyhow::Result<Option<Labels>> {
        let deleted = self.deleted(labels);
        for range in &deleted {
            ensure!(
                *range == TimeRange::ALL || old.resolution() == 0,
                "intervals can be deleted only from raw blocks; this one is downsampled"
            );
            *log += &match *range {
                TimeRange::ALL => format!("Deleted {labels}\n"),
                range => format!("Deleted {labels} from {} to {}\n", time(range.mint), time(range.maxt)),
            };
        }
        if deleted.contains(&TimeRange::ALL) {
            return Ok(None);
        }
        let new = relabel(labels, &self.relabelling).filter(|labels| !labels.is_empty());
        match &new {
            None => *log += &format!("Dropped {labels}\n"),
            Some(new) if new != labels => *log += &format!("Relabelled {labels} {new}\n"),
            Some(_) => {}
        }
        Ok(new)
    }

    /// Returns the remaining chunks of the series that get the same `labels`.
    fn chunks(&self, labels: &Labels, same: Vec<(&Labels, Vec<AggrChunk>)>) -> anyhow::Result<Vec<AggrChunk>> {
        let is_single = same.len() == 1;
        let mut left = Vec::new();
        for (old, chunks) in same {
            let deleted = self.deleted(old);
            for chunk in chunks {
                left.extend(chunk.without(&deleted)?);
            }
        }
        if is_single {
            return Ok(left);
        }
        left.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
        let is_raw = left.iter().all(|chunk| chunk.resolution() == 0);
        ensure!(is_raw, "several downsampled series would get the labels {labels}");
        Ok(merge_overlaps(&left)?)
    }
}
