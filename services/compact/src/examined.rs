//! Tells whether a block has been examined for a deletion or a retention by metric.

use crate::group::{HOUR, labels};
use farview_block::deletions::Request;
use farview_block::{FetchedBlock, Provenance};
use farview_model::{Matcher, TimeRange};

/// The symbols of a block can include those of series up to this far outside of its time, ms.
const NEARBY: i64 = 2 * HOUR;

/// Returns whether a removal is known to have nothing left to remove in a block.
pub(crate) fn is_done(block: &FetchedBlock, id: &str) -> bool {
    block.objects.files.contains_key(&*format!("removed-{id}"))
        || Provenance::of(&block.meta).removed.iter().any(|known| known == id)
}

/// Returns whether a block may contain samples or texts that a request deletes.
pub(crate) fn may_contain(block: &FetchedBlock, request: &Request) -> bool {
    let range = block.meta.range();
    let external = labels(&block.meta);
    let matches = |matcher: &Matcher| external.get(matcher.name()).is_none_or(|value| matcher.matches(value));
    request
        .deletion
        .range
        .overlaps(TimeRange::new(range.mint.saturating_sub(NEARBY), range.maxt.saturating_add(NEARBY)))
        && request.deletion.matchers.iter().all(matches)
        && !is_done(block, &request.id.to_string())
        && !Provenance::of(&block.meta).exempt.contains(&request.id)
}
