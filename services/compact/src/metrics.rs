//! Metrics of the compactor, with the names of Thanos where it has them.

use crate::plan::Kind;
use crate::view::View;
use farview_block::filter::Excluded;
use farview_block::{BlockId, BlockObjects, DeletionMark, Fetched, FetchedBlock, MarkFile, NoCompactMark};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
use std::collections::BTreeSet;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfResolution {
    resolution: i64,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Marked {
    marker: &'static str,
    reason: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct State {
    state: &'static str,
}

/// The reason why a block was marked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MarkReason {
    /// Another block contains its data.
    Replaced,
    /// It is older than its retention.
    Retention,
    /// Its index is too large.
    IndexSize,
    /// An operator has set this mark.
    Manual(&'static str),
}

impl MarkReason {
    fn labels(self) -> Marked {
        let (marker, reason) = match self {
            Self::Replaced => (DeletionMark::NAME, "outdated"),
            Self::Retention => (DeletionMark::NAME, "retention"),
            Self::IndexSize => (NoCompactMark::NAME, "index-size-exceeding"),
            Self::Manual(marker) => (marker, "manual"),
        };
        Marked { marker, reason }
    }
}

/// Resolutions of blocks, ms.
const RESOLUTIONS: [i64; 3] = [0, 300_000, 3_600_000];

#[derive(Debug, Clone)]
pub(crate) struct Metrics {
    pub(crate) halted: Gauge,
    pub(crate) retries: Counter,
    pub(crate) iterations: Counter,
    runs_started: Family<OfResolution, Counter>,
    runs_completed: Family<OfResolution, Counter>,
    compactions: Family<OfResolution, Counter>,
    compaction_failures: Family<OfResolution, Counter>,
    vertical_compactions: Family<OfResolution, Counter>,
    downsamplings: Family<OfResolution, Counter>,
    downsampling_failures: Family<OfResolution, Counter>,
    downsampling_duration: Family<OfResolution, Histogram>,
    marked: Family<Marked, Counter>,
    pub(crate) garbage_collected: Counter,
    pub(crate) garbage_collections: Counter,
    pub(crate) garbage_collection_failures: Counter,
    pub(crate) garbage_collection_duration: Histogram,
    pub(crate) blocks_cleaned: Counter,
    pub(crate) cleanup_failures: Counter,
    pub(crate) cleanup_loops: Counter,
    pub(crate) aborted_uploads: Counter,
    pub(crate) todo_compactions: Gauge,
    pub(crate) todo_compaction_blocks: Gauge,
    pub(crate) todo_downsample_blocks: Gauge,
    pub(crate) todo_deletion_blocks: Gauge,
    pub(crate) delete_delay: Gauge,
    pub(crate) consistency_delay: Gauge,
    pub(crate) syncs: Counter,
    pub(crate) sync_failures: Counter,
    pub(crate) sync_duration: Histogram,
    synced: Family<State, Gauge>,
    pub(crate) units_aside: Gauge,
    pub(crate) takeovers: Counter,
    pub(crate) void_results: Counter,
    pub(crate) foreign_blocks: Gauge,
    pub(crate) incomplete_results: Gauge,
    pub(crate) retention_waiting: Gauge,
    pub(crate) members: Gauge,
    pub(crate) rollups: Counter,
    pub(crate) rollup_failures: Counter,
    pub(crate) todo_rollups: Gauge,
    pub(crate) open_deletions: Gauge,
}

impl Metrics {
    pub(crate) fn register(registry: &mut Registry) -> Self {
        const SECONDS: [f64; 9] = [1.0, 5.0, 15.0, 60.0, 180.0, 600.0, 1800.0, 3600.0, 10800.0];
        let this = Self {
            halted: Gauge::default(),
            rollups: Counter::default(),
            rollup_failures: Counter::default(),
            todo_rollups: Gauge::default(),
            open_deletions: Gauge::default(),
            retries: Counter::default(),
            iterations: Counter::default(),
            runs_started: Family::default(),
            runs_completed: Family::default(),
            compactions: Family::default(),
            compaction_failures: Family::default(),
            vertical_compactions: Family::default(),
            downsamplings: Family::default(),
            downsampling_failures: Family::default(),
            downsampling_duration: Family::new_with_constructor(|| Histogram::new(SECONDS)),
            marked: Family::default(),
            garbage_collected: Counter::default(),
            garbage_collections: Counter::default(),
            garbage_collection_failures: Counter::default(),
            garbage_collection_duration: Histogram::new(SECONDS),
            blocks_cleaned: Counter::default(),
            cleanup_failures: Counter::default(),
            cleanup_loops: Counter::default(),
            aborted_uploads: Counter::default(),
            todo_compactions: Gauge::default(),
            todo_compaction_blocks: Gauge::default(),
            todo_downsample_blocks: Gauge::default(),
            todo_deletion_blocks: Gauge::default(),
            delete_delay: Gauge::default(),
            consistency_delay: Gauge::default(),
            syncs: Counter::default(),
            sync_failures: Counter::default(),
            sync_duration: Histogram::new(SECONDS),
            synced: Family::default(),
            units_aside: Gauge::default(),
            takeovers: Counter::default(),
            void_results: Counter::default(),
            foreign_blocks: Gauge::default(),
            incomplete_results: Gauge::default(),
            retention_waiting: Gauge::default(),
            members: Gauge::default(),
        };
        // A rate needs series that start at zero.
        for resolution in RESOLUTIONS {
            let labels = OfResolution { resolution };
            for family in [&this.runs_started, &this.runs_completed, &this.compactions, &this.compaction_failures] {
                drop(family.get_or_create(&labels));
            }
            drop(this.vertical_compactions.get_or_create(&labels));
            if resolution > 0 {
                drop(this.downsamplings.get_or_create(&labels));
                drop(this.downsampling_failures.get_or_create(&labels));
            }
        }
        for reason in [MarkReason::Replaced, MarkReason::Retention, MarkReason::IndexSize] {
            drop(this.marked.get_or_create(&reason.labels()));
        }
        this.register_jobs(registry.sub_registry_with_prefix("thanos_compact"));
        this.register_cleanup(registry.sub_registry_with_prefix("thanos_compact"));
        registry.register(
            "thanos_delete_delay_seconds",
            "Time between marking and deleting a block",
            this.delete_delay.clone(),
        );
        registry.register(
            "thanos_consistency_delay_seconds",
            "Minimum age of uploaded blocks before they are compacted",
            this.consistency_delay.clone(),
        );
        let meta = registry.sub_registry_with_prefix("thanos_blocks_meta");
        meta.register("syncs", "Listings of the bucket", this.syncs.clone());
        meta.register("sync_failures", "Listings that failed", this.sync_failures.clone());
        meta.register("sync_duration_seconds", "Duration of listings", this.sync_duration.clone());
        meta.register("synced", "Blocks in the bucket by state", this.synced.clone());
        this.register_own(registry.sub_registry_with_prefix("farview_compact"));
        this
    }

    fn register_jobs(&self, thanos: &mut Registry) {
        thanos.register(
            "halted",
            "1 if at least one block cannot be compacted until an operator acts",
            self.halted.clone(),
        );
        thanos.register("retries", "Jobs and listings that failed and are tried again", self.retries.clone());
        thanos.register("iterations", "Rounds of compaction that succeeded", self.iterations.clone());
        thanos.register("group_compaction_runs_started", "Compactions started", self.runs_started.clone());
        thanos.register("group_compaction_runs_completed", "Compactions completed", self.runs_completed.clone());
        thanos.register("group_compactions", "Compactions that created a block", self.compactions.clone());
        thanos.register("group_compactions_failures", "Compactions that failed", self.compaction_failures.clone());
        thanos.register(
            "group_vertical_compactions",
            "Compactions of overlapping blocks that created a block",
            self.vertical_compactions.clone(),
        );
        thanos.register("downsample", "Downsampled blocks created", self.downsamplings.clone());
        thanos.register("downsample_failures", "Downsampling jobs that failed", self.downsampling_failures.clone());
        thanos.register(
            "downsample_duration_seconds",
            "Duration of downsampling a block",
            self.downsampling_duration.clone(),
        );
        thanos.register("todo_compactions", "Compactions that are planned", self.todo_compactions.clone());
        thanos.register("todo_compaction_blocks", "Blocks in planned compactions", self.todo_compaction_blocks.clone());
        thanos.register("todo_downsample_blocks", "Blocks to downsample", self.todo_downsample_blocks.clone());
        thanos.register("todo_deletion_blocks", "Blocks past their retention", self.todo_deletion_blocks.clone());
    }

    fn register_cleanup(&self, thanos: &mut Registry) {
        thanos.register("blocks_marked", "Marks created, by mark and reason", self.marked.clone());
        thanos.register(
            "garbage_collected_blocks",
            "Blocks marked for deletion because another block contains their data",
            self.garbage_collected.clone(),
        );
        thanos.register("garbage_collection", "Searches for replaced blocks", self.garbage_collections.clone());
        thanos.register(
            "garbage_collection_failures",
            "Searches for replaced blocks that failed",
            self.garbage_collection_failures.clone(),
        );
        thanos.register(
            "garbage_collection_duration_seconds",
            "Duration of a round of cleanup",
            self.garbage_collection_duration.clone(),
        );
        thanos.register("blocks_cleaned", "Blocks deleted", self.blocks_cleaned.clone());
        thanos.register("block_cleanup_failures", "Blocks that could not be deleted", self.cleanup_failures.clone());
        thanos.register("block_cleanup_loops", "Rounds of cleanup", self.cleanup_loops.clone());
        thanos.register(
            "aborted_partial_uploads_deletion_attempts",
            "Uploads without meta.json that were deleted",
            self.aborted_uploads.clone(),
        );
    }

    fn register_own(&self, own: &mut Registry) {
        own.register("rollups", "Roll-ups made or merged", self.rollups.clone());
        own.register("rollup_failures", "Roll-ups that could not be made or merged", self.rollup_failures.clone());
        own.register("todo_rollups", "Roll-ups to make or merge", self.todo_rollups.clone());
        own.register("open_deletions", "Requests to delete series that are not finished", self.open_deletions.clone());
        own.register("units_aside", "Blocks and overlaps that an operator has to resolve", self.units_aside.clone());
        own.register(
            "takeovers",
            "Units taken over from compactors that had not renewed their claim",
            self.takeovers.clone(),
        );
        own.register(
            "void_results",
            "Results that do not count because another compactor had taken over",
            self.void_results.clone(),
        );
        own.register(
            "foreign_blocks",
            "Blocks that another compactor than Farview's has created in the last hour",
            self.foreign_blocks.clone(),
        );
        own.register("incomplete_results", "Compacted blocks whose files are missing", self.incomplete_results.clone());
        own.register(
            "retention_waiting_blocks",
            "Blocks past their retention that have to be downsampled first",
            self.retention_waiting.clone(),
        );
        own.register("members", "Compactors that share the work, including this one", self.members.clone());
    }

    pub(crate) fn started(&self, kind: Kind, resolution: i64) {
        if kind == Kind::Compact {
            self.runs_started.get_or_create(&OfResolution { resolution }).inc();
        }
    }

    /// Counts a block that was created.
    pub(crate) fn created(&self, kind: Kind, resolution: i64, is_vertical: bool, seconds: f64) {
        let labels = OfResolution { resolution };
        match kind {
            Kind::Compact => {
                self.runs_completed.get_or_create(&labels).inc();
                self.compactions.get_or_create(&labels).inc();
                self.vertical_compactions.get_or_create(&labels).inc_by(u64::from(is_vertical));
            }
            Kind::Downsample => {
                self.downsamplings.get_or_create(&labels).inc();
                self.downsampling_duration.get_or_create(&labels).observe(seconds);
            }
        }
    }

    pub(crate) fn failed(&self, kind: Kind, resolution: i64) {
        let failures = match kind {
            Kind::Compact => &self.compaction_failures,
            Kind::Downsample => &self.downsampling_failures,
        };
        failures.get_or_create(&OfResolution { resolution }).inc();
    }

    pub(crate) fn marked(&self, reason: MarkReason) {
        self.marked.get_or_create(&reason.labels()).inc();
    }

    /// Counts the blocks of a listing by state. `consistency_delay` is in ms.
    pub(crate) fn listed(&self, view: &View, consistency_delay: i64) {
        let replaced = view.groups.values().flat_map(|group| &group.replaced);
        let replaced: BTreeSet<BlockId> = replaced.map(|(block, _)| block.meta.ulid).collect();
        let state = |block: &FetchedBlock| match view.excluded.get(&block.meta.ulid) {
            Some(excluded) => excluded.word(),
            None if block.objects.deletion_mark.is_some() => Excluded::MarkedForDeletion.word(),
            None if replaced.contains(&block.meta.ulid) => Excluded::Duplicate.word(),
            None if block.is_fresh(view.time, consistency_delay) => Excluded::TooFresh.word(),
            None => "loaded",
        };
        let Fetched { blocks, partial, corrupt, failed, .. } = &*view.fetched;
        let states: Vec<&str> = blocks.values().map(state).collect();
        let excluded = [Excluded::Time, Excluded::Label, Excluded::TooFresh, Excluded::MarkedForDeletion];
        for name in excluded.map(Excluded::word).into_iter().chain([Excluded::Duplicate.word(), "loaded"]) {
            self.set_synced(name, states.iter().filter(|state| **state == name).count());
        }
        let marked = |has: fn(&BlockObjects) -> bool| blocks.values().filter(|block| has(&block.objects)).count();
        self.set_synced("marked-for-no-compact", marked(|objects| objects.no_compact_mark.is_some()));
        self.set_synced("marked-for-no-downsample", marked(|objects| objects.no_downsample_mark.is_some()));
        self.set_synced("no-meta-json", partial.len());
        self.set_synced("corrupted-meta-json", corrupt.len());
        self.set_synced("failed", failed.len());
    }

    fn set_synced(&self, state: &'static str, count: usize) {
        self.synced.get_or_create(&State { state }).set(count as i64);
    }
}
