//! Finds overlapping blocks, and tells the overlaps of one server from those of two servers with equal labels.

use crate::group::{HOUR, sources};
use farview_block::{BlockMeta, FetchedBlock, Provenance, Source};

const MINUTE: i64 = 60_000;
/// Hints of the blocks that Prometheus writes in addition to the regular block of the same time.
const HINTS: [&str; 3] = ["from-out-of-order", "from-stale-series", "from-selected-series"];

/// Returns the end of a block for comparisons with borders and other blocks, ms. Some tools write blocks that end a millisecond after a border.
/// At other times, the last millisecond is that of a flushed sample, which the next block repeats.
pub(crate) fn end_of(meta: &BlockMeta) -> i64 {
    meta.max_time - i64::from(meta.duration() > 1 && meta.max_time.rem_euclid(2 * HOUR) == 1)
}

/// Divides blocks into clusters, so that blocks of different clusters do not overlap. `blocks` must be sorted by start time.
pub(crate) fn clusters<'a>(blocks: impl Iterator<Item = &'a FetchedBlock>) -> Vec<Vec<&'a FetchedBlock>> {
    let mut clusters = Vec::<Vec<&FetchedBlock>>::new();
    let mut end = i64::MIN;
    for block in blocks {
        match clusters.last_mut() {
            Some(cluster) if block.meta.min_time < end => cluster.push(block),
            _ => clusters.push(vec![block]),
        }
        end = end.max(end_of(&block.meta));
    }
    clusters
}

/// Returns the pairs of blocks that overlap. The blocks are sorted by start time.
pub(crate) fn overlaps<'a>(
    cluster: &'a [&'a FetchedBlock],
) -> impl Iterator<Item = (&'a FetchedBlock, &'a FetchedBlock)> {
    cluster.iter().enumerate().flat_map(move |(at, first)| {
        let later = cluster[at + 1..].iter().take_while(|later| later.meta.min_time < end_of(&first.meta));
        later.map(|later| (*first, *later))
    })
}

pub(crate) fn share_sources(a: &BlockMeta, b: &BlockMeta) -> bool {
    sources(a).iter().any(|source| sources(b).contains(source))
}

/// Returns those of the known hints that all blocks have.
pub(crate) fn common_hints(blocks: &[FetchedBlock]) -> Vec<&'static str> {
    HINTS.into_iter().filter(|hint| blocks.iter().all(|block| has_hint(&block.meta, hint))).collect()
}

fn has_hint(meta: &BlockMeta, hint: &str) -> bool {
    let hints = meta.compaction.rest.get("hints").and_then(|hints| hints.as_array());
    hints.is_some_and(|hints| hints.iter().any(|other| other == hint))
}

/// Returns whether two blocks come from different servers. A server writes only one regular block for each time.
pub(crate) fn are_strangers(a: &FetchedBlock, b: &FetchedBlock) -> bool {
    let first = regular(a);
    let second = regular(b);
    first.iter().any(|a| second.iter().any(|b| a.0.max(b.0) < a.1.min(b.1))) && !share_sources(&a.meta, &b.meta)
}

/// Returns the time ranges for which a block is known to contain the regular blocks of a server, ms, without their ends.
fn regular(block: &FetchedBlock) -> Vec<(i64, i64)> {
    let meta = &block.meta;
    if meta.compaction.level > 1 {
        // A merged block can have holes.
        return Provenance::of(meta).regular.unwrap_or_default();
    }
    // A flush ends with its last sample. After a restart, the server writes the same samples again.
    let is_imported = meta.thanos.as_ref().is_some_and(|thanos| thanos.source.0 == Source::BUCKET_UPLOAD);
    let is_flush = !is_imported && meta.max_time % MINUTE != 0;
    // A server whose clock was ahead reaches the same time again.
    let is_early =
        block.objects.meta.as_ref().is_some_and(|object| object.modified.saturating_add(MINUTE) < meta.max_time);
    if is_flush || is_early || HINTS.iter().any(|hint| has_hint(meta, hint)) {
        return Vec::new();
    }
    vec![(meta.min_time, end_of(meta))]
}

/// Returns the ranges of [`regular`] for the result of merging blocks. A block starts with its first sample, so short gaps are closed.
pub(crate) fn regular_ranges(blocks: &[FetchedBlock]) -> Vec<(i64, i64)> {
    let mut ranges: Vec<(i64, i64)> = blocks.iter().flat_map(regular).collect();
    ranges.sort_unstable();
    ranges.dedup_by(|next, last| {
        let continues = next.0 < last.1.saturating_add(MINUTE);
        if continues {
            last.1 = last.1.max(next.1);
        }
        continues
    });
    ranges
}
