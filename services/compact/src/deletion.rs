//! Requests to delete series: how they are made, and what remains to be done for them.

use crate::examined::may_contain;
use crate::group::{HOUR, is_live, is_tombstone};
use anyhow::{Context, ensure};
use farview_block::deletions::Request;
use farview_block::rollups::State;
use farview_block::{Inventory, JOURNALS};
use farview_model::time::rfc3339_seconds;
use farview_model::{Deletion, TimeRange};
use farview_objstore::Bucket;
use farview_promql::parse::parse_selector;

/// Time after which every Prometheus server and receiver has uploaded a sample, ms.
const UPLOADED: i64 = 4 * HOUR;
/// Maximum size of a segment of a journal that has no records, bytes.
const EMPTY_SEGMENT: u64 = 9;

/// Returns a request to delete the series of a selector after `grace` ms. It does not apply to future samples.
pub(crate) fn request(selector: &str, range: TimeRange, grace: i64, now: i64) -> anyhow::Result<Request> {
    let matchers = parse_selector(selector).context("invalid selector")?;
    let range = TimeRange::new(range.mint, range.maxt.min(now));
    ensure!(!range.is_empty(), "the time range is empty: its start must be before its end, and not in the future");
    Ok(Request::new(Deletion { matchers, range }, now, now.saturating_add(grace)))
}

/// Returns the reasons why a request is not finished. The inventory must have been made after `now`.
/// Blocks that were marked for deletion until `marked_until` do not count. Both times are in ms.
pub(crate) async fn remaining(
    bucket: &Bucket,
    request: &Request,
    inventory: &Inventory,
    now: i64,
    marked_until: i64,
) -> anyhow::Result<Vec<String>> {
    let mut reasons = Vec::new();
    let mut count = |what: &str, count: usize| reasons.extend((count > 0).then(|| format!("{what}: {count}")));
    let all = inventory.described().map(|(_, block)| block);
    let (live, marked): (Vec<_>, Vec<_>) =
        all.filter(|block| !is_tombstone(&block.meta) && may_contain(block, request)).partition(|block| is_live(block));
    count("blocks that the compactor has to search", live.len());
    let all = inventory.assess_rollups();
    let outdated = all.iter().filter(|rollup| {
        (rollup.state == State::Outdated || rollup.is_edited && rollup.renewal.is_some())
            && rollup.block.meta.range().overlaps(request.deletion.range)
    });
    count("roll-ups that it has to make again", outdated.count());
    let waiting = marked.iter().filter(|block| block.marked_at().is_none_or(|time| time > marked_until));
    count("old blocks that it deletes after --delete-delay", waiting.count());
    count(
        "blocks whose meta.json cannot be read",
        [&inventory.rollups, &inventory.blocks].iter().map(|all| all.failed.len() + all.corrupt.len()).sum(),
    );
    let journals = bucket.list(JOURNALS).await?;
    let segments = journals.iter().filter(|object| object.size > EMPTY_SEGMENT && !object.key.contains("/catalog/"));
    count(
        "objects in farview/journal that are older than the request",
        segments.filter(|object| object.modified <= request.id.time()).count(),
    );
    let uploaded = request.deletion.range.maxt.saturating_add(UPLOADED);
    if now < request.due {
        reasons.insert(0, format!("blocks are not changed before {}", rfc3339_seconds(request.due)));
    } else if now < uploaded {
        reasons.push(format!("blocks with such samples can be uploaded until {}", rfc3339_seconds(uploaded)));
    }
    Ok(reasons)
}
