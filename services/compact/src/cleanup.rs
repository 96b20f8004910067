//! Marks blocks that others have replaced, and deletes the garbage that the inventory names.

use crate::claim::{self, Claim};
use crate::group::{FORTNIGHT, Unit, is_live, is_tombstone, labels, without};
use crate::plan::Rules;
use crate::storage::Storage;
use crate::view::View;
use farview_block::deletions::Changes;
use farview_block::inventory::Garbage;
use farview_block::inventory::garbage::{Kept, MAX_UPLOAD_DURATION, Policy, Reason, TOMBSTONE_LIFETIME};
use farview_block::{BlockId, BlockKind, BlockMeta, BlockState, Holders, Inventory, MarkReason, change};
use farview_objstore::BucketError;
use std::collections::BTreeSet;

/// Time for which unused claims are kept, ms. A compactor that is suspended for longer could create a result twice.
const KEEP_CLAIMS: i64 = TOMBSTONE_LIFETIME;

/// One step of a cleanup.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Step {
    /// Mark a block for deletion because another one contains its data.
    Mark { block: BlockId, by: BlockId },
    /// Remove the mark of a last copy whose replacement no longer exists, so that it is merged and downsampled.
    Unmark(BlockId),
    /// Delete a block or its files.
    Delete(Garbage),
    /// Add the missing mark to a tombstone.
    MarkTombstone(BlockId),
    /// Delete an old claim, which has this key.
    DeleteClaim(String),
}

/// The result of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    Marked,
    Deleted,
    DeletedUpload,
    Other,
    /// The bucket has changed since the listing, so nothing was deleted.
    Skipped,
}

/// The steps of a cleanup, and the blocks that prevent more of them.
#[derive(Debug, Default)]
pub(crate) struct Cleanup {
    pub(crate) steps: Vec<Step>,
    /// Damaged results, whose inputs are kept.
    pub(crate) incomplete: Vec<BlockId>,
    /// The blocks that stay because they may have the last copy of their samples.
    pub(crate) last_copies: Vec<(BlockId, Kept)>,
}

impl Cleanup {
    /// Plans the cleanup of the blocks of one kind, which are those of `view`. `delete_delay` is in ms.
    pub(crate) fn plan(view: &View, inventory: &Inventory, kind: BlockKind, rules: &Rules, delete_delay: i64) -> Self {
        let now = view.time;
        let is_expired =
            |meta: &BlockMeta| rules.retention.is_expired(labels(meta), meta.resolution(), meta.max_time, now);
        let policy = Policy { now, delete_delay, consistency_delay: rules.consistency_delay, is_expired: &is_expired };
        let plan = inventory.garbage(kind, policy);
        // The results of a cancelled deletion replace no block.
        let cancelled = Changes::of(inventory.deletions.cancelled(), inventory).results;
        let replaced =
            view.groups.values().flat_map(|group| &group.replaced).filter(|(_, by)| !cancelled.contains_key(by));
        let mut steps: Vec<Step> = replaced.map(|(block, by)| Step::Mark { block: block.meta.ulid, by: *by }).collect();
        let is_selected =
            |one: &Garbage| !matches!(one.reason, Reason::Marked(_)) || !view.excluded.contains_key(&one.id);
        let is_old = |id: &BlockId| {
            plan.garbage.iter().any(|one| one.id == *id && matches!(one.reason, Reason::OldTombstone(_)))
        };
        let unmarked = view.fetched.blocks.values().filter(|block| block.objects.deletion_mark.is_none());
        let tombstones = unmarked.filter(|block| is_tombstone(&block.meta)).map(|block| block.meta.ulid);
        steps.extend(tombstones.filter(|id| !is_old(id)).map(Step::MarkTombstone));
        let stranded = stranded_inputs(inventory, kind);
        steps.extend(stranded.iter().copied().filter(|id| !view.excluded.contains_key(id)).map(Step::Unmark));
        let garbage = plan.garbage.into_iter().filter(|one| is_selected(one) && !stranded.contains(&one.id));
        steps.extend(garbage.map(Step::Delete));
        steps.extend(old_claims(view, rules));
        let last_copies = plan.kept.into_iter().filter(|(_, why)| *why != Kept::ForCancellation).collect();
        Self { steps, incomplete: incomplete_results(view), last_copies }
    }
}

/// Returns the last copies whose replacement was removed. A takeover of its claim leaves a tombstone in its place.
fn stranded_inputs(inventory: &Inventory, kind: BlockKind) -> BTreeSet<BlockId> {
    let is_removed = |id| inventory.get(id).is_none_or(|entry| entry.state == BlockState::Tombstone);
    let stranded = inventory.described().filter(|(entry, block)| {
        entry.kind == kind
            && entry.state == BlockState::LastCopy
            && matches!(block.objects.mark_reason, Some(MarkReason::ReplacedBy(Some(by))) if is_removed(by))
    });
    stranded.map(|(entry, _)| entry.id).collect()
}

fn incomplete_results(view: &View) -> Vec<BlockId> {
    let damaged = view.groups.values().flat_map(|group| &group.blocks).filter(|block| !block.is_intact());
    let damaged: Holders<'_> = damaged.map(|block| &*block.meta).collect();
    let results = view.fetched.blocks.values().filter_map(|block| damaged.replacement(&block.meta));
    BTreeSet::from_iter(results.map(|meta| meta.ulid)).into_iter().collect()
}

/// Returns the steps that delete the claims of units without live blocks.
fn old_claims<'a>(view: &'a View, rules: &'a Rules) -> impl Iterator<Item = Step> + 'a {
    let mut units = BTreeSet::new();
    for block in view.fetched.blocks.values().filter(|block| is_live(block)) {
        let resolution = block.meta.resolution();
        let window = block.meta.min_time.div_euclid(FORTNIGHT);
        for labels in [labels(&block.meta).clone(), without(labels(&block.meta), &rules.replica_labels)] {
            units.insert(Unit { labels, resolution, window }.name());
        }
    }
    let is_old =
        move |listed: &&claim::Listed| view.time - listed.modified > KEEP_CLAIMS && !units.contains(&listed.unit);
    view.claims.listed.iter().filter(is_old).map(|listed| Step::DeleteClaim(claim::key(&listed.unit, listed.number)))
}

impl Step {
    /// Returns the block that the step concerns.
    pub(crate) fn block(&self) -> Option<BlockId> {
        match self {
            Self::Mark { block, .. } | Self::Unmark(block) | Self::MarkTombstone(block) => Some(*block),
            Self::Delete(garbage) => Some(garbage.id),
            Self::DeleteClaim(_) => None,
        }
    }

    /// Carries out the step.
    pub(crate) async fn run<S: Storage>(&self, storage: &S, view: &View) -> Result<Effect, BucketError> {
        match self {
            Self::Mark { block, by } => {
                let is_new = claim::mark_deleted(storage, *block, &MarkReason::ReplacedBy(Some(*by))).await?;
                Ok(if is_new { Effect::Marked } else { Effect::Other })
            }
            Self::Unmark(block) => change::unmark(storage, *block).await.map(|()| Effect::Other),
            Self::Delete(garbage) => delete(storage, view, garbage).await,
            Self::MarkTombstone(block) => claim::mark_tombstone(storage, *block).await.map(|()| Effect::Other),
            Self::DeleteClaim(key) => storage.delete(key).await.map(|()| Effect::Other),
        }
    }
}

async fn delete<S: Storage>(storage: &S, view: &View, garbage: &Garbage) -> Result<Effect, BucketError> {
    let effect = match garbage.reason {
        Reason::AbandonedUpload(_) => {
            tracing::warn!(block = %garbage.id, reason = %garbage.reason, "deleting a folder without meta.json");
            Effect::DeletedUpload
        }
        Reason::OldTombstone(_) | Reason::BesideTombstone => Effect::Other,
        _ => Effect::Deleted,
    };
    let claims = view.claims.listed.iter().filter_map(|listed| listed.claim.as_ref().ok());
    let claim: Option<&Claim> = claims.rev().find(|claim| claim.result == garbage.id);
    // The owner of the claim must not be able to complete the result without its files.
    if let Some(claim) = claim.filter(|_| effect == Effect::DeletedUpload)
        && !claim::abort(storage, claim, view.start_of(claim), "the upload was not finished").await?
    {
        return Ok(Effect::Skipped);
    }
    Ok(if change::delete(storage, garbage).await? { effect } else { Effect::Skipped })
}

/// Deletes the half-written files of killed processes, which listings of a local folder do not show. Beside a marked tombstone, their age does not
/// matter.
pub(crate) async fn delete_unfinished<S: Storage>(storage: &S, view: &View) {
    let marked =
        view.fetched.blocks.values().filter(|block| is_tombstone(&block.meta) && block.objects.deletion_mark.is_some());
    let tombstones: BTreeSet<BlockId> = marked.map(|block| block.meta.ulid).collect();
    let now = view.time;
    let before = move |folder: &str| match folder.parse() {
        Ok(id) if tombstones.contains(&id) => Some(now),
        Ok(_) => Some(now - MAX_UPLOAD_DURATION),
        Err(_) => (claim::FOLDER.split('/').next() == Some(folder)).then_some(now - MAX_UPLOAD_DURATION),
    };
    match storage.delete_unfinished(before).await {
        Ok(0) => {}
        Ok(files) => tracing::info!(files, "deleted files of interrupted uploads"),
        Err(error) => tracing::warn!(%error, "cannot delete the files of interrupted uploads"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{block, extended, id, rules};
    use farview_block::Fetched;
    use farview_objstore::Object;
    use std::sync::Arc;

    #[test]
    fn the_input_of_a_removed_result_loses_its_mark() {
        let tombstone = extended(block(3, 0, 0, &[]), serde_json::json!({"farview": {"aborted": "taken over"}}));
        let unmark = || vec![Step::Unmark(id(1))];
        for (others, expected) in
            [(vec![], unmark()), (vec![tombstone], unmark()), (vec![block(3, 0, 20, &[1, 2])], vec![])]
        {
            let mut input = block(1, 0, 10, &[1]);
            let objects = Arc::make_mut(&mut input.objects);
            objects.deletion_mark = Some(Box::new(Object { key: String::new(), size: 1, modified: 0, tag: None }));
            objects.mark_reason = Some(MarkReason::ReplacedBy(Some(id(3))));
            input.deletion = Some(0);
            let blocks = others.into_iter().chain([input]).map(|block| (block.meta.ulid, block)).collect();
            let inventory =
                Inventory::new(Arc::default(), Fetched { blocks, ..Fetched::default() }.into(), Default::default());
            assert_eq!(Cleanup::plan(&View::default(), &inventory, BlockKind::Series, &rules(), 1_000).steps, expected);
        }
    }
}
