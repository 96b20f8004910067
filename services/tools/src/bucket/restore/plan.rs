//! Plans a restore into a bucket that has changed since the backup. No I/O.
//!
//! Copying the missing blocks is not enough. A deletion of series or a retention by metric leaves *reduced* blocks with the same sources, and
//! readers would prefer them to the restored ones. For example, the backup has A, and the bucket has A without a metric:
//!
//! | the reduced block has | result |
//! |---|---|
//! | only sources that are restored | it is discarded, and A comes back |
//! | later sources too | it stays. A is added under a new ID, and the compactor merges the two |
//! | later sources too, and it is a roll-up that cannot be made again | the same, but A stays beside it like a late block |
//!
//! The invariant: no sample leaves the bucket, and each sample of the state arrives or is named in a problem.

use farview_block::deletions::Request;
use farview_block::inventory::expired::Filters;
use farview_block::lineage::{former_sources, labels, sources};
use farview_block::rollups::Description;
use farview_block::{
    BlockId, BlockKind, BlockMeta, BlockState, DeletionMark, FetchedBlock, Holders, Inventory, MarkReason, Provenance,
    allow_overlap,
};
use farview_model::{TimeRange, TimeSet};
use std::collections::BTreeSet;
use std::io::Write;
use xxhash_rust::xxh3::xxh3_128;

/// A block or roll-up, with the facts by which it is compared.
struct Item<'a> {
    kind: BlockKind,
    block: &'a FetchedBlock,
    /// The uploaded blocks whose samples it has.
    sources: BTreeSet<BlockId>,
    /// The finished deletions that have removed samples from it.
    deletions: BTreeSet<BlockId>,
    filters: Filters,
    rewrites: usize,
    /// See [`Description::lacks_expired`].
    lacks_expired: bool,
}

impl<'a> Item<'a> {
    fn new(kind: BlockKind, block: &'a FetchedBlock, target: &Inventory) -> Self {
        let meta = &block.meta;
        let mut deletions = Provenance::of(meta).deletions;
        // The compactor applies an open deletion to the restored blocks too.
        deletions.retain(|id| target.deletions.requests.iter().all(|request| request.id != *id));
        let description = Description::of(meta);
        let lacks_expired = description.as_ref().is_some_and(|one| one.lacks_expired);
        let sources = description.map_or_else(|| sources(meta).iter().copied().collect(), |one| one.sources);
        let rewrites = former_sources(meta).count();
        Self { kind, block, sources, deletions, filters: Filters::of(meta), rewrites, lacks_expired }
    }

    fn id(&self) -> BlockId {
        self.block.meta.ulid
    }

    /// Returns a key that is greater for the blocks that can be made from those with a smaller one.
    fn level(&self) -> (BlockKind, i64) {
        (self.kind, self.block.meta.resolution())
    }

    /// Returns whether the two have samples of the same upload and time.
    fn is_related(&self, other: &Self) -> bool {
        self.block.meta.range().overlaps(other.block.meta.range()) && !self.sources.is_disjoint(&other.sources)
    }

    /// Returns whether a deletion, a retention or a rewrite has removed series from it, and not from `other`.
    fn has_lost_more(&self, other: &Self) -> bool {
        !self.deletions.is_subset(&other.deletions)
            || self.filters.remove_more(&other.filters, &[])
            || self.rewrites > other.rewrites
            || self.lacks_expired && other.kind == BlockKind::Rollup && !other.lacks_expired
    }

    /// Returns whether it has lost series that the related block `saved` has.
    fn is_reduced_from(&self, saved: &Self) -> bool {
        self.level() >= saved.level() && self.is_related(saved) && self.has_lost_more(saved)
    }

    /// Returns whether `others` have all its sources, at all its times.
    fn is_within<'b>(&self, others: impl Iterator<Item = &'b Item<'b>>) -> bool {
        let related: Vec<&Item<'_>> =
            others.filter(|other| other.id() != self.id() && other.is_related(self)).collect();
        // A roll-up has only a part of each source.
        let is_whole = related.iter().all(|other| other.kind == BlockKind::Series);
        let times = TimeSet::from_iter(related.iter().map(|other| other.block.meta.range()));
        self.sources.iter().all(|source| related.iter().any(|other| other.sources.contains(source)))
            && (is_whole || times.outside(self.block.meta.range()).is_empty())
    }
}

/// The changes that a restore makes.
#[derive(Default)]
pub(super) struct Plan<'a> {
    /// The number of the selected blocks and roll-ups.
    pub(super) wanted: usize,
    /// Those that the bucket must have under their IDs.
    pub(super) blocks: Vec<(BlockKind, &'a FetchedBlock)>,
    /// Those of `blocks` that it has already.
    present: BTreeSet<BlockId>,
    /// Those of `blocks` that have a deletion mark there.
    pub(super) marked: BTreeSet<BlockId>,
    /// The number of those whose samples are in other blocks of the bucket.
    pub(super) contained: usize,
    /// Those that are added as other blocks.
    pub(super) renamed: Vec<(&'a FetchedBlock, BlockMeta)>,
    /// The reduced blocks of the bucket that are marked for deletion.
    pub(super) discarded: BTreeSet<(BlockKind, BlockId)>,
    pub(super) problems: Vec<String>,
}

impl<'a> Plan<'a> {
    /// Plans to restore those of the blocks `ids` of the backup `saved` that have samples in `range`. The `later` blocks are added to them.
    pub(super) fn new(
        ids: &BTreeSet<BlockId>,
        later: &BTreeSet<BlockId>,
        range: TimeRange,
        saved: &'a Inventory,
        target: &Inventory,
    ) -> Self {
        let mut plan = Self::default();
        let ids = &plan.with_later(ids, later, range, saved, target);
        let wanted = plan.select(ids, range, saved, target);
        let is_usable = |block: &FetchedBlock| block.is_intact() && block.deletion != Some(DeletionMark::LONG_AGO);
        let existing =
            target.described().filter(|(entry, block)| entry.state != BlockState::Tombstone && is_usable(block));
        let existing = existing.map(|(entry, block)| Item::new(entry.kind, block, target));
        let (reduced, mut whole): (Vec<Item<'_>>, Vec<_>) = existing.partition(|item| {
            let is_changed = !item.deletions.is_empty()
                || item.filters != Filters::default()
                || item.rewrites > 0
                || item.lacks_expired;
            is_changed && !ids.contains(&item.id()) && wanted.iter().any(|saved| item.is_reduced_from(saved))
        });
        whole.retain(|item| item.block.marked_at().is_none());
        let remakeable = Vec::from_iter(target.assess_rollups().into_iter().filter(|rollup| !rollup.is_final()));
        let (discarded, mut staying): (Vec<Item<'_>>, Vec<_>) = reduced.into_iter().partition(|item| {
            let has_its_series = |other: &&Item<'_>| other.level() <= item.level() && !other.has_lost_more(item);
            remakeable.iter().any(|rollup| rollup.block.meta.ulid == item.id())
                || item.is_within(wanted.iter().chain(&whole).filter(has_its_series))
        });
        staying.retain(|item| item.block.marked_at().is_none());
        plan.discarded = discarded.iter().map(|item| (item.kind, item.id())).collect();
        let uploaded: Holders<'_> = whole.iter().chain(&staying).map(|item| &*item.block.meta).collect();
        for item in &wanted {
            let rivals = || staying.iter().filter(|other| other.is_reduced_from(item));
            let is_live = target.block(item.id()).is_some_and(|block| block.marked_at().is_none());
            let is_raw = |other: &&Item<'_>| other.level() == (BlockKind::Series, 0);
            let mut add_renamed = |rival| {
                let meta = renamed(item, rival);
                plan.renamed.extend(uploaded.of(meta.ulid).is_empty().then_some((item.block, meta)));
            };
            // It names the sources of the block, which would therefore expire without reaching the totals.
            let has_deleted_totals =
                |other: &&Item<'_>| other.kind == BlockKind::Rollup && !other.deletions.is_subset(&item.deletions);
            if let Some(rival) = rivals().find(|other| other.level() == item.level()) {
                if is_raw(&item) {
                    add_renamed(rival);
                } else if !rival.is_within(staying.iter().chain(&whole).filter(is_raw))
                    || !item.is_within(wanted.iter().filter(is_raw))
                {
                    plan.problems.push(format!(
                        "{}: not restored, because {} has taken its place without the deleted series, and has later samples too; restore into an \
                         empty bucket",
                        item.id(),
                        rival.id()
                    ));
                }
            } else if !is_live && item.is_within(whole.iter().filter(|other| other.level() == item.level())) {
                plan.contained += 1;
            } else if let Some(rollup) = rivals().find(has_deleted_totals).filter(|_| !is_live) {
                if is_raw(&item) {
                    add_renamed(rollup);
                } else if !item.is_within(wanted.iter().filter(is_raw)) {
                    plan.add(item, target);
                    plan.problems.push(format!(
                        "{}: restored, but the totals in the roll-up {} lack the deleted series and cannot be made again; restore into an empty \
                         bucket",
                        item.id(),
                        rollup.id()
                    ));
                }
            } else {
                plan.add(item, target);
            }
        }
        plan.wanted = wanted.len();
        plan
    }

    /// Keeps all blocks that have expired since the time of a state, in ms. A wrong retention also marks those that are newer than the state.
    pub(super) fn keep_expired(&mut self, state: i64, range: TimeRange, target: &'a Inventory) {
        for (entry, block) in target.described() {
            let has_expired =
                block.objects.mark_reason == Some(MarkReason::Expired) && block.marked_at() >= Some(state);
            let is_planned = self.marked.contains(&entry.id) || self.discarded.contains(&(entry.kind, entry.id));
            if has_expired && !is_planned && block.is_intact() && block.meta.range().overlaps(range) {
                self.add(&Item::new(entry.kind, block, target), target);
            }
        }
    }

    /// Adds later blocks to those of a state, except for those that would replace them with fewer series.
    fn with_later(
        &mut self,
        ids: &BTreeSet<BlockId>,
        later: &BTreeSet<BlockId>,
        range: TimeRange,
        saved: &Inventory,
        target: &Inventory,
    ) -> BTreeSet<BlockId> {
        let item = |id: &BlockId| Some(Item::new(BlockKind::Series, saved.blocks.blocks.get(id)?, target));
        let own = std::cell::LazyCell::new(|| Vec::from_iter(ids.iter().filter_map(item)));
        let mut all = ids.clone();
        for block in later.iter().filter_map(item).filter(|one| one.block.meta.range().overlaps(range)) {
            if own.iter().any(|earlier| block.is_reduced_from(earlier)) {
                self.problems.push(format!(
                    "{}: not restored, because it lacks series of this state; it has the samples that were only in a journal at that \
                     time, so restore it into an empty bucket if you need these",
                    block.id()
                ));
            } else {
                all.insert(block.id());
            }
        }
        all
    }

    /// Returns the blocks to restore, and records those that are damaged in the backup.
    fn select(
        &mut self,
        ids: &BTreeSet<BlockId>,
        range: TimeRange,
        saved: &'a Inventory,
        target: &Inventory,
    ) -> Vec<Item<'a>> {
        let mut intact = Vec::new();
        for id in ids.iter().filter(|id| saved.block(**id).is_none_or(|block| block.meta.range().overlaps(range))) {
            match saved.get(*id).and_then(|entry| Some((entry.kind, entry.block.as_ref()?))) {
                Some((kind, block)) if block.is_intact() => intact.push((kind, block)),
                _ if target.get(*id).is_some_and(|entry| entry.state == BlockState::Current) => {}
                Some((_, block)) => {
                    self.problems.push(format!("{id}: damaged in the backup: {}", block.damage().unwrap_or_default()))
                }
                None => self.problems.push(format!("{id}: the backup has no such block, or cannot read its meta.json; a restore without --id brings back the blocks from which it was made")),
            }
        }
        // A state also has the blocks of the one before it if the bucket had damage.
        let replaced = farview_block::inventory::state::replacements(intact.iter().map(|(_, block)| *block), &[]);
        intact.retain(|(_, block)| !replaced.contains_key(&block.meta.ulid));
        intact.into_iter().map(|(kind, block)| Item::new(kind, block, target)).collect()
    }

    fn add(&mut self, item: &Item<'a>, target: &Inventory) {
        let id = item.id();
        let partial = target.listing(item.kind).partial.get(&id);
        let objects = target.block(id).map(|block| &block.objects).or(partial);
        // The objects of a block with an invalid meta.json are not known.
        if objects.map_or(target.get(id).is_some(), |objects| objects.deletion_mark.is_some()) {
            self.marked.insert(id);
        }
        self.present.extend(target.block(id).is_some_and(FetchedBlock::is_intact).then_some(id));
        self.blocks.push((item.kind, item.block));
    }

    /// Returns the blocks that the bucket gets, and does not serve yet.
    pub(super) fn added(&self) -> impl Iterator<Item = &'a FetchedBlock> {
        let is_new =
            |block: &&FetchedBlock| !self.present.contains(&block.meta.ulid) || self.marked.contains(&block.meta.ulid);
        let blocks = self.blocks.iter().map(|(_, block)| *block).filter(is_new);
        blocks.chain(self.renamed.iter().map(|(block, _)| *block))
    }

    /// Returns whether the bucket may get samples of a time.
    pub(super) fn may_add_samples(&self, range: TimeRange) -> bool {
        self.added().any(|block| block.meta.range().overlaps(range))
    }

    /// Returns whether the bucket may get samples that a finished deletion has removed.
    pub(super) fn may_undo(&self, request: &Request) -> bool {
        self.added().any(|block| {
            block.meta.range().overlaps(request.deletion.range)
                && request.finished.is_some_and(|time| block.objects.modified < time)
                && !Provenance::of(&block.meta).deletions.contains(&request.id)
        })
    }

    /// Prints the changes.
    pub(super) fn describe(&self, out: &mut dyn Write) -> std::io::Result<()> {
        for (_, block) in &self.blocks {
            let id = block.meta.ulid;
            let stream = farview_model::Labels::from_pairs(labels(&block.meta));
            let [from, until] = [block.meta.min_time, block.meta.max_time].map(super::super::time);
            if !self.present.contains(&id) || self.marked.contains(&id) {
                writeln!(out, "{id}: would be restored: {stream} from {from} until {until}")?;
            }
        }
        self.renamed
            .iter()
            .try_for_each(|(block, _)| writeln!(out, "{}: would be added under a new ID", block.meta.ulid))?;
        self.discarded
            .iter()
            .try_for_each(|(_, id)| writeln!(out, "{id}: would be marked for deletion, because it lacks series"))
    }
}

/// Returns the `meta.json` of a raw block as a new upload. A second restore gives it the same ID, until `rival` loses further series.
fn renamed(item: &Item<'_>, rival: &Item<'_>) -> BlockMeta {
    let mut meta = BlockMeta::clone(&item.block.meta);
    let identity = format!("{} {:?} {}", meta.ulid, rival.deletions, rival.rewrites);
    meta.ulid = BlockId::from_parts(meta.ulid.time(), xxh3_128(identity.as_bytes()));
    meta.compaction = farview_block::Compaction { level: 1, sources: vec![meta.ulid].into(), ..Default::default() };
    allow_overlap(&mut meta);
    if let Some(thanos) = &mut meta.thanos {
        thanos.source = farview_block::Source("import".to_owned());
        thanos.rest.clear();
        thanos.extensions = None;
    }
    meta
}
