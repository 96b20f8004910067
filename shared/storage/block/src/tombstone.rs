//! Tombstones: a `meta.json` without data, which keeps a suspended compactor from completing its result.

use crate::BlockMeta;

/// Time for which a tombstone must stay in the bucket, in ms.
pub const TOMBSTONE_LIFETIME: i64 = 30 * 86_400_000;

/// Returns whether this `meta.json` is a tombstone. The extension alone does not prove it, because Thanos' compactor copies extensions into
/// its results.
pub fn is_tombstone(meta: &BlockMeta) -> bool {
    let aborted = || meta.thanos.as_ref()?.rest.get("extensions")?.get("farview")?.get("aborted");
    meta.min_time == meta.max_time && meta.compaction.sources.is_empty() && aborted().is_some()
}
