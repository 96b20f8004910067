//! Marks blocks that others have replaced, and deletes what is no longer needed.

use crate::claim::{self, Claim};
use crate::group::{Unit, WINDOW, extension, is_complete, is_live, is_tombstone, labels, sources, without};
use crate::plan::Rules;
use crate::storage::Storage;
use crate::view::View;
use crate::work::{REPLACED_BY, replaced_by};
use farview_block::{BlockId, DeletionMark, FetchedBlock, MAX_UPLOAD_DURATION, MarkFile};
use farview_model::TimeSet;
use farview_objstore::BucketError;
use std::collections::{BTreeMap, BTreeSet};

/// Time for which tombstones and unused claims are kept, ms. A compactor that is suspended for longer could create a result twice.
const KEEP_CLAIMS: i64 = farview_block::TOMBSTONE_LIFETIME;

/// A cleanup task.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Chore {
    /// Mark a block for deletion because another one contains its data.
    Mark { block: BlockId, by: BlockId },
    /// Delete a block that was marked long ago.
    Delete { block: BlockId },
    /// Delete the files of a failed upload. `claim` is the claim for this block, if there is one.
    Leftover { block: BlockId, claim: Option<Box<Claim>> },
    /// Add the missing mark to a tombstone.
    MarkTombstone { block: BlockId },
    /// Delete the files that were written beside a tombstone.
    Strip { block: BlockId },
    /// Delete a tombstone.
    DeleteTombstone { block: BlockId },
    /// Delete another object, such as an old claim.
    Object { key: String },
}

impl Chore {
    /// Returns the block that the chore concerns.
    pub(crate) fn block(&self) -> Option<BlockId> {
        match self {
            Self::Mark { block, .. }
            | Self::Delete { block }
            | Self::Leftover { block, .. }
            | Self::MarkTombstone { block }
            | Self::Strip { block }
            | Self::DeleteTombstone { block } => Some(*block),
            Self::Object { .. } => None,
        }
    }
}

/// The blocks that a cleanup leaves alone because of deletions of series.
#[derive(Debug, Default)]
pub(crate) struct Spared {
    /// They are not deleted.
    pub(crate) kept: BTreeSet<BlockId>,
    /// The results of cancelled deletions, which replace no block.
    pub(crate) cancelled: BTreeSet<BlockId>,
}

impl Spared {
    pub(crate) fn allows(&self, chore: &Chore) -> bool {
        match chore {
            Chore::Delete { block } => !self.kept.contains(block),
            Chore::Mark { by, .. } => !self.cancelled.contains(by),
            _ => true,
        }
    }
}

/// The chores of a cleanup, and the blocks that prevent more of them.
#[derive(Debug, Default)]
pub(crate) struct Chores {
    pub(crate) chores: Vec<Chore>,
    /// Results whose files are missing, so that the blocks they were made of are kept.
    pub(crate) incomplete: Vec<BlockId>,
}

/// Returns the chores of a cleanup. `delete_delay` is in ms.
pub(crate) fn chores(view: &View, rules: &Rules, delete_delay: i64) -> Chores {
    let (now, mut found) = (view.time, Chores::default());
    for (block, by) in view.groups.values().flat_map(|group| &group.replaced) {
        match view.fetched.blocks.get(by) {
            Some(holder) if is_complete(holder) => {
                found.chores.push(Chore::Mark { block: block.meta.ulid, by: *by });
            }
            _ => found.incomplete.push(*by),
        }
    }
    found.incomplete.sort();
    found.incomplete.dedup();
    for (id, block) in &view.fetched.blocks {
        let described = block.objects.meta.as_ref().map_or(now, |object| object.modified);
        if is_tombstone(&block.meta) {
            if now - described > KEEP_CLAIMS {
                found.chores.push(Chore::DeleteTombstone { block: *id });
                continue;
            }
            if block.objects.deletion_mark.is_none() {
                found.chores.push(Chore::MarkTombstone { block: *id });
            }
            if !block.objects.files.is_empty() {
                found.chores.push(Chore::Strip { block: *id });
            }
        } else if !view.excluded.contains_key(id) && marked_at(block).is_some_and(|marked| now - marked >= delete_delay)
        {
            found.chores.push(Chore::Delete { block: *id });
        }
    }
    let claims: BTreeMap<BlockId, &Claim> = view
        .claims
        .listed
        .iter()
        .filter_map(|listed| listed.claim.as_ref().ok())
        .map(|claim| (claim.result, claim))
        .collect();
    for (id, objects) in &view.fetched.partial {
        let deletion = objects.deletion_mark.as_ref().map(|mark| mark.modified);
        if deletion.is_some_and(|marked| now - marked >= delete_delay) {
            // Its deletion was interrupted.
            found.chores.push(Chore::Delete { block: *id });
        } else if now - objects.modified > MAX_UPLOAD_DURATION.max(rules.consistency_delay) {
            let claim = claims.get(id).map(|claim| Box::new((*claim).clone()));
            found.chores.push(Chore::Leftover { block: *id, claim });
        }
    }
    found.chores.extend(old_claims(view, rules));
    found
}

/// Returns the time at which the block was marked for deletion, ms. If the clock of the marking process was behind that of the bucket, the clock of
/// the bucket applies.
pub(crate) fn marked_at(block: &FetchedBlock) -> Option<i64> {
    let mark = block.objects.deletion_mark.as_ref()?;
    Some(block.deletion.unwrap_or(mark.modified).max(mark.modified))
}

/// Returns the claims of units without live blocks.
fn old_claims<'a>(view: &'a View, rules: &'a Rules) -> impl Iterator<Item = Chore> + 'a {
    let mut units = BTreeSet::new();
    for block in view.fetched.blocks.values().filter(|block| is_live(block)) {
        let (resolution, window) = (block.meta.resolution(), block.meta.min_time.div_euclid(WINDOW));
        for labels in [labels(&block.meta).clone(), without(labels(&block.meta), &rules.replica_labels)] {
            units.insert(Unit { labels, resolution, window }.name());
        }
    }
    let is_old =
        move |listed: &&claim::Listed| view.time - listed.modified > KEEP_CLAIMS && !units.contains(&listed.unit);
    let key = |listed: &claim::Listed| Chore::Object { key: claim::key(&listed.unit, listed.number) };
    view.claims.listed.iter().filter(is_old).map(key)
}

/// The result of a chore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tidied {
    Marked,
    Deleted,
    Other,
    /// The block must be kept, so nothing was deleted.
    Kept,
}

/// Does one chore.
pub(crate) async fn tidy<S: Storage>(
    storage: &S,
    view: &View,
    rules: &Rules,
    chore: &Chore,
) -> Result<Tidied, BucketError> {
    match chore {
        Chore::Mark { block, by } => {
            let created = claim::mark_deleted(storage, *block, replaced_by(*by)).await?;
            Ok(if created { Tidied::Marked } else { Tidied::Other })
        }
        Chore::Delete { block } => {
            if let Some(found) = view.fetched.blocks.get(block)
                && !may_delete(storage, view, rules, found).await?
            {
                return Ok(Tidied::Kept);
            }
            delete_block(storage, *block).await?;
            Ok(Tidied::Deleted)
        }
        Chore::Leftover { block, claim } => {
            if let Some(claim) = claim
                && !claim::abort(storage, claim, view.start_of(claim), "the upload was not finished").await?
            {
                return Ok(Tidied::Kept);
            }
            delete_files(storage, *block).await?;
            storage.delete_empty_folder(&block.to_string()).await?;
            Ok(Tidied::Deleted)
        }
        Chore::MarkTombstone { block } => claim::mark_tombstone(storage, *block).await.map(|()| Tidied::Other),
        Chore::Strip { block } => delete_files(storage, *block).await.map(|()| Tidied::Other),
        Chore::DeleteTombstone { block } => delete_block(storage, *block).await.map(|()| Tidied::Other),
        Chore::Object { key } => storage.delete(key).await.map(|()| Tidied::Other),
    }
}

/// Returns whether a marked block may be deleted. If it was marked because another block replaces it, a complete block must contain its data, so that
/// a damaged result does not cause the loss of its inputs.
async fn may_delete<S: Storage>(
    storage: &S,
    view: &View,
    rules: &Rules,
    block: &FetchedBlock,
) -> Result<bool, BucketError> {
    let Some(mark) = &block.objects.deletion_mark else { return Ok(false) };
    let mark: Option<DeletionMark> = match storage.get(&mark.key).await {
        Ok(bytes) => serde_json::from_slice(&bytes).ok(),
        // The mark has been removed since the listing.
        Err(error) if error.is_not_found() => return Ok(false),
        Err(error) => return Err(error),
    };
    if !mark.is_some_and(|mark| mark.details.starts_with(REPLACED_BY)) {
        return Ok(true);
    }
    let wanted = sources(&block.meta);
    let holds = |other: &&FetchedBlock| {
        let held = sources(&other.meta);
        other.meta.ulid != block.meta.ulid
            && other.meta.resolution() == block.meta.resolution()
            && held.len() >= wanted.len()
            && wanted.iter().all(|source| held.contains(source))
    };
    let is_expired =
        rules.retention.is_expired(labels(&block.meta), block.meta.resolution(), block.meta.max_time, view.time);
    let mut others = view.fetched.blocks.values().filter(|other| is_live(other) && is_complete(other));
    // A roll-up that is made again has new sources.
    let is_made_again = extension(&block.meta, "rollup").is_some() && {
        let group = others.clone().filter(|other| labels(&other.meta) == labels(&block.meta));
        TimeSet::from_iter(group.map(|other| other.meta.range())).outside(block.meta.range()).is_empty()
    };
    Ok(is_expired || is_made_again || others.any(|other| holds(&other)))
}

/// Deletes the half-written files of killed processes, which listings of a local folder do not show. Beside a marked tombstone, their age does not
/// matter.
pub(crate) async fn delete_unfinished<S: Storage>(storage: &S, view: &View) {
    let marked =
        view.fetched.blocks.values().filter(|block| is_tombstone(&block.meta) && block.objects.deletion_mark.is_some());
    let (tombstones, now): (BTreeSet<BlockId>, _) = (marked.map(|block| block.meta.ulid).collect(), view.time);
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

/// Deletes all objects of a block.
async fn delete_block<S: Storage>(storage: &S, id: BlockId) -> Result<(), BucketError> {
    for key in farview_block::deletion_order(storage.list(&id.to_string()).await?) {
        storage.delete(&key).await?;
    }
    storage.delete_empty_folder(&id.to_string()).await
}

/// Deletes the files of a block, except for `meta.json` and the deletion mark.
async fn delete_files<S: Storage>(storage: &S, id: BlockId) -> Result<(), BucketError> {
    for object in storage.list(&id.to_string()).await? {
        if !object.key.ends_with("/meta.json") && !object.key.ends_with(DeletionMark::NAME) {
            storage.delete(&object.key).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::DAY;
    use crate::testing::{block, extended, id, rules};

    #[test]
    fn a_block_with_the_extension_of_a_tombstone_keeps_its_files() {
        let block = extended(block(1, 0, DAY, &[1]), serde_json::json!({"farview": {"aborted": "copied by Thanos"}}));
        let mut view = View::default();
        view.fetched.blocks.insert(id(1), block);
        assert_eq!(chores(&view, &rules(), 0).chores, []);
    }
}
