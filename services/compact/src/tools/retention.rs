//! `farview tools bucket retention`: marks expired blocks for deletion.

use super::{Settings, compactor};
use crate::cancel::needed_for_rollups;
use crate::claim;
use crate::config::{RetentionFlags, SourceFlags};
use crate::group::{LabelMap, labels, show};
use crate::metrics::Metrics;
use crate::plan::Rules;
use crate::rolling::unnamed;
use crate::view::View;
use clap::Args;
use farview_block::rollups::{self, State};
use farview_block::{BlockId, BlockKind, BlockMeta, Inventory, MarkReason, MetaFetcher, deletions};
use farview_bootstrap::{CancellationToken, Tool};
use farview_config::{Error, Flags, PromDuration};
use farview_model::{TimeRange, TimeSet};
use farview_objstore::{BucketMetrics, Purpose};
use farview_telemetry::logs::LogFlags;
use prometheus_client::registry::Registry;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

/// The flags of `retention`.
#[derive(Debug, Args)]
pub(crate) struct Retention {
    #[command(flatten)]
    source: SourceFlags,
    #[command(flatten)]
    log: LogFlags,
    #[command(flatten)]
    retention: RetentionFlags,
    #[command(flatten)]
    marking: MarkingFlags,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Retention")]
struct MarkingFlags {
    /// Minimum age of uploaded blocks before they are marked.
    #[arg(long = "consistency-delay", default_value = "30m")]
    consistency_delay: PromDuration,
    /// Number of meta.json files fetched concurrently.
    #[arg(long = "block-sync-concurrency", default_value_t = 20)]
    concurrency: usize,
    /// Accepted for compatibility: this tool only marks blocks. A compactor or 'farview tools bucket cleanup' deletes them.
    #[arg(long = "delete-delay", default_value = "48h")]
    _delete_delay: PromDuration,
    /// Also mark blocks that have not been downsampled. Their data are lost in all resolutions.
    #[arg(long = "downsampling.disable")]
    no_downsampling: bool,
    /// Also mark blocks that are in no roll-up, although the bucket has roll-ups. Their totals are lost.
    #[arg(id = "rollups.disable", long = "rollups.disable")]
    no_rollups: bool,
    /// Only print what would be marked.
    #[arg(long = "dry-run")]
    dry_run: bool,
}

impl Flags for Retention {
    const SERVICE: &'static str = "tools-bucket-retention";
    const ABOUT: &'static str = "Marks blocks for deletion that are older than the retention time of their resolution.";

    fn validate(&self) -> Result<(), Error> {
        self.source.validate()
    }
}

impl AsRef<LogFlags> for Retention {
    fn as_ref(&self) -> &LogFlags {
        &self.log
    }
}

impl Tool for Retention {
    async fn run(self, out: &mut dyn Write) -> anyhow::Result<bool> {
        let mut registry = Registry::default();
        let bucket = self.source.open(BucketMetrics::register(&mut registry))?.purpose(Purpose::Tools);
        let settings = Settings {
            rules: Rules {
                retention: self.retention.read(false)?,
                downsampling: !self.marking.no_downsampling,
                ..Rules::default()
            },
            reads: self.marking.concurrency,
            ..Settings::default()
        };
        let metrics = Metrics::register(&mut registry);
        let rollups =
            MetaFetcher::new(BlockKind::Rollup.folder(&bucket), None, self.marking.concurrency).fetch().await?;
        let compactor = compactor(&self.source, bucket, settings, metrics, CancellationToken::new())?;
        let view = compactor.view().await?;
        let open = deletions::read(&compactor.worker.bucket, deletions::OPEN, &[]).await?;
        let inventory = Inventory::new(rollups.into(), view.fetched.clone(), open);
        let mut unrolled = match self.marking.no_rollups {
            true => BTreeSet::new(),
            false => unrolled(&inventory, &view, &compactor.rules),
        };
        unrolled.extend(needed_for_rollups(&inventory));
        unrolled.extend(crate::cut_points::needed(&inventory));
        let found = view.planner(&compactor.rules).expiry().keep_until_rolled_up(&unrolled, view.time);
        let delay = self.marking.consistency_delay.as_millis();
        let is_done = !self.marking.dry_run;
        let dry = if self.marking.dry_run { "would be " } else { "" };
        let mut count = 0;
        for block in &found.expired {
            if block.is_fresh(view.time, delay) {
                continue;
            }
            let id = block.meta.ulid;
            if is_done {
                claim::mark_deleted(&compactor.storage, id, &MarkReason::Expired).await?;
            }
            count += 1;
            writeln!(out, "{id} {}: {dry}marked for deletion", show(labels(&block.meta)))?;
        }
        for waiting in &found.waiting {
            writeln!(out, "{}", waiting.text)?;
        }
        if !found.waiting.is_empty() {
            writeln!(
                out,
                "'farview compact' with the same retention downsamples blocks and rolls them up; --downsampling.disable and \
                 --rollups.disable mark them without that"
            )?;
        }
        writeln!(out, "{count} of {} blocks {dry}marked", view.fetched.blocks.len())?;
        Ok(true)
    }
}

/// Returns the blocks that a missing roll-up needs, including the block before it. In a bucket without roll-ups, no compactor makes them.
fn unrolled(inventory: &Inventory, view: &View, rules: &Rules) -> BTreeSet<BlockId> {
    let all = inventory.assess_rollups();
    let mut done: BTreeMap<&LabelMap, TimeSet> = BTreeMap::new();
    for rollup in all.iter().filter(|rollup| rollup.state != State::Outdated && rollup.block.is_intact()) {
        rollup.streams.keys().for_each(|stream| done.entry(stream).or_default().add(rollup.block.meta.range()));
    }
    let retention = rules.retention.of_rollups();
    let blocks = view.fetched.blocks.values().map(|block| &*block.meta);
    let mut needed = BTreeMap::<_, TimeSet>::new();
    for meta in blocks.clone().filter(|_| !all.is_empty()) {
        let missing = done.get(labels(meta)).cloned().unwrap_or_default().outside(meta.range());
        let is_kept =
            |range: &TimeRange| !retention.is_expired(labels(meta), 0, range.maxt.saturating_add(1), view.time);
        needed.entry(labels(meta)).or_default().extend(missing.iter().filter(is_kept).map(rollups::with_margin));
    }
    let is_needed = |meta: &&BlockMeta| needed.get(labels(meta)).is_some_and(|times| times.overlaps(meta.range()));
    blocks.filter(is_needed).map(|meta| meta.ulid).chain(unnamed(&all, inventory, &retention, view.time)).collect()
}
