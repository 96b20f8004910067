//! Farview's extension of `meta.json`: how a block was made. Only this file knows its keys.

use super::metric_set::MetricSet;
use crate::lineage::edits;
use crate::rollups::description::Description;
use crate::{BlockId, BlockMeta};
use farview_model::time::BLOCK_DURATION;
use farview_model::{TimeRange, is_of_receiver};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// The time of which an import makes a block by default, in ms.
pub(super) const DAY: i64 = 12 * BLOCK_DURATION;

/// The extension `farview` in the section `thanos` of `meta.json`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Provenance {
    /// The ID of the block, if a compactor of Farview has made it. Thanos' compactor copies the extension, which then has another ID.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "Option::is_none")]
    pub result: Option<BlockId>,
    /// The reason why a result was given up, in a [tombstone](is_tombstone).
    #[serde(deserialize_with = "lenient", skip_serializing_if = "Option::is_none")]
    pub aborted: Option<String>,
    /// The starts and ends of the times for which it has the regular blocks of a server, in ms.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "Option::is_none")]
    pub regular: Option<Vec<(i64, i64)>>,
    /// The repairs, and the deletions by a label that roll-ups lack, which have changed its data.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "BTreeSet::is_empty")]
    pub edits: BTreeSet<BlockId>,
    /// The retentions by metric that have removed series from it.
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub filtered: Option<Vec<Filter>>,
    /// The IDs of the deletions and retentions for which this very block was written, and of the open deletions that its input had passed.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "Vec::is_empty")]
    pub removed: Vec<String>,
    /// The deletions that have removed samples from it, or from the blocks that it was made of.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "BTreeSet::is_empty")]
    pub deletions: BTreeSet<BlockId>,
    /// The blocks that it was made of, if a cancellation of one of the `deletions` may need them.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "BTreeSet::is_empty")]
    pub inputs: BTreeSet<BlockId>,
    /// The deletions that were open when the import or backfill of its samples began. They do not apply to it.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "BTreeSet::is_empty")]
    pub exempt: BTreeSet<BlockId>,
    /// Whether receivers of Thanos have stored some of its samples.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "std::ops::Not::not")]
    pub thanos_receiver: bool,
    /// Whether it is made only of blocks of receivers with the same labels. Late samples are then the cause of further sources.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "std::ops::Not::not")]
    pub one_stream: bool,
    /// The first and the last time for which Thanos' compactor has merged a block of Farview's receivers with another one, in ms. Its
    /// deduplication takes shares for replicas, and its default function doubles the samples of a pair.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "Option::is_none")]
    pub merged_by_thanos: Option<(i64, i64)>,
    /// The first and the last time of each window whose block was written without a lost segment of its journal, in ms.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "BTreeSet::is_empty")]
    pub incomplete: BTreeSet<(i64, i64)>,
    /// The metrics for which a merge has kept the samples of several sources, although two servers may have scraped them.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "MetricSet::is_empty")]
    pub two_servers: MetricSet,
    /// The description of a roll-up.
    #[serde(deserialize_with = "lenient", skip_serializing_if = "Option::is_none")]
    pub rollup: Option<Description>,
    /// Keys of later versions.
    #[serde(flatten)]
    pub rest: Map<String, Value>,
}

/// A selector of the retention that was applied to a block. The first one that matches a series has decided. The last one of a
/// retention has no matchers. Those of the retentions that were applied earlier follow it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filter {
    /// The matchers, as in PromQL.
    pub matchers: Vec<String>,
    /// Whether its series have been removed.
    pub expired: bool,
}

/// Reads a value in an unknown format as an empty one, so that it does not hide the other keys.
fn lenient<'de, D: Deserializer<'de>, T: DeserializeOwned + Default>(from: D) -> Result<T, D::Error> {
    Ok(T::deserialize(Value::deserialize(from)?).unwrap_or_default())
}

fn present<'de, D: Deserializer<'de>, T: DeserializeOwned + Default>(from: D) -> Result<Option<T>, D::Error> {
    lenient(from).map(Some)
}

/// Parses our extension as `T`.
fn stored<T: DeserializeOwned>(meta: &BlockMeta) -> Option<T> {
    #[derive(Deserialize)]
    struct All<T> {
        farview: T,
    }
    serde_json::from_str(meta.thanos.as_ref()?.extensions.as_ref()?.text()).ok().map(|all: All<T>| all.farview)
}

/// Returns whether our extension has a field.
fn has_field(meta: &BlockMeta, name: &str) -> bool {
    let extensions = meta.thanos.as_ref().and_then(|thanos| thanos.extensions.as_ref());
    extensions.is_some_and(|all| all.text().contains(name))
        && stored::<std::collections::BTreeMap<String, serde::de::IgnoredAny>>(meta)
            .is_some_and(|own| own.contains_key(name))
}

/// The way in which a compactor makes a block from others.
#[derive(Debug, Clone)]
pub enum Operation {
    /// It merges blocks.
    Merge,
    /// It downsamples one block.
    Downsample,
    /// It writes one block again without some series.
    Remove(Removed),
    /// It makes a roll-up, or merges roll-ups.
    RollUp(Description),
}

/// The removals for which a block is written again.
#[derive(Debug, Clone, Default)]
pub struct Removed {
    /// See [`Provenance::removed`].
    pub ids: Vec<String>,
    /// The deletions that have samples in the block.
    pub deletions: BTreeSet<BlockId>,
    /// Those of them that select by a label which roll-ups lack.
    pub edits: BTreeSet<BlockId>,
    /// The retention, if series of the block have expired by it.
    pub filters: Option<Vec<Filter>>,
}

impl Provenance {
    /// Reads the provenance of a block. It is empty if another system has written the block.
    pub fn of(meta: &BlockMeta) -> Self {
        stored(meta).unwrap_or_default()
    }

    /// Returns the provenance of the block `id`, which a compactor has made from `inputs`.
    pub fn derive(id: BlockId, inputs: &[&BlockMeta], operation: Operation) -> Self {
        let all: Vec<Self> = inputs.iter().map(|meta| Self::of(meta)).collect();
        let mut new = Self {
            result: Some(id),
            edits: inputs.iter().flat_map(|meta| edits(meta)).collect(),
            deletions: all.iter().flat_map(|input| input.deletions.clone()).collect(),
            incomplete: all.iter().flat_map(|input| input.incomplete.clone()).collect(),
            thanos_receiver: inputs.iter().any(|meta| is_of_thanos_receiver(meta)),
            one_stream: inputs.iter().all(|meta| is_one_stream(meta))
                && inputs.array_windows().all(|[a, b]| a.external_labels().labels() == b.external_labels().labels()),
            ..Self::default()
        };
        let merged = inputs.iter().map(|meta| merged_by_thanos(meta)).filter(|times| !times.is_empty());
        new.merged_by_thanos = merged.reduce(TimeRange::union).map(|times| (times.mint, times.maxt));
        new.two_servers.extend(all.iter().flat_map(|input| input.two_servers.clone()));
        let first = all.into_iter().next().unwrap_or_default();
        match operation {
            Operation::Merge => {}
            Operation::Downsample => new.filtered = first.filtered,
            Operation::Remove(removed) => {
                new.removed = removed.ids;
                new.deletions.extend(removed.deletions);
                new.edits.extend(removed.edits);
                new.filtered =
                    [removed.filters, first.filtered].into_iter().flatten().reduce(|new, old| [new, old].concat());
                new.exempt = first.exempt;
                new.rollup = first.rollup;
            }
            Operation::RollUp(description) => {
                // The description has the edits.
                new.edits.clear();
                new.rollup = Some(description);
            }
        }
        if !new.deletions.is_empty() || !new.removed.is_empty() {
            new.inputs = inputs.iter().map(|meta| meta.ulid).collect();
        }
        new
    }

    /// Writes the provenance into `meta`, beside the extensions of others.
    pub fn store(&self, meta: &mut BlockMeta) {
        let stored = &mut meta.thanos.get_or_insert_default().extensions;
        let mut extensions =
            stored.as_ref().map(|all| all.value()).filter(Value::is_object).unwrap_or_else(|| json!({}));
        extensions["farview"] = json!(self);
        *stored = Some(extensions.into());
    }
}

/// Returns whether this `meta.json` is a tombstone: it has no data, and keeps a suspended compactor from completing its result. The extension
/// alone does not prove it, because Thanos' compactor copies extensions into its results.
pub fn is_tombstone(meta: &BlockMeta) -> bool {
    meta.min_time == meta.max_time && meta.compaction.sources.is_empty() && Provenance::of(meta).aborted.is_some()
}

/// Returns whether the block lacks series whose retention has ended.
pub fn is_filtered(meta: &BlockMeta) -> bool {
    has_field(meta, "filtered")
}

/// Returns whether a block is known to have only what receivers have stored under one set of labels.
fn is_one_stream(meta: &BlockMeta) -> bool {
    let provenance = Provenance::of(meta);
    meta.thanos.as_ref().is_some_and(|thanos| thanos.source.0 == "receive")
        || provenance.one_stream && provenance.result == Some(meta.ulid)
}

/// Returns whether a compactor may have merged replicas into a block. It then has more source blocks of two hours than fit into its times.
pub fn may_have_replicas(meta: &BlockMeta) -> bool {
    let range = meta.range();
    let room = (range.maxt - range.mint) / BLOCK_DURATION + 2;
    meta.compaction.sources.len() as i64 * 4 > room * 5 && !is_one_stream(meta)
}

/// Returns whether receivers of Thanos have stored some samples of a block.
pub fn is_of_thanos_receiver(meta: &BlockMeta) -> bool {
    let Some(thanos) = &meta.thanos else { return false };
    if thanos.source.0 == "receive" {
        // The source of a block of Farview is derived from its journal.
        return meta.compaction.sources.contains(&meta.ulid);
    }
    let provenance = Provenance::of(meta);
    // The compactor of Thanos keeps no such record.
    provenance.thanos_receiver
        || provenance.result != Some(meta.ulid) && is_of_receiver(meta.external_labels().labels())
}

/// Returns the times of [`Provenance::merged_by_thanos`], also for a block that Thanos' compactor has made.
///
/// The source of a block of Farview's receivers has the start of its window as its time. Two of them for one window are those of a pair of
/// senders. That of a receiver of Thanos was created after its samples. The labels need not show a receiver. The sources of an import
/// look alike, but they are the only ones of their day.
pub fn merged_by_thanos(meta: &BlockMeta) -> TimeRange {
    let provenance = Provenance::of(meta);
    let stored = provenance.merged_by_thanos.map(|(mint, maxt)| TimeRange::new(mint, maxt));
    let is_of_thanos =
        provenance.result != Some(meta.ulid) && meta.thanos.as_ref().is_some_and(|own| own.source.0 == "compactor");
    let times = meta.compaction.sources.iter().filter(|_| is_of_thanos).map(|source| source.time());
    let mut times = Vec::from_iter(times);
    times.sort_unstable();
    let last_of_thanos = times.iter().copied().rfind(|time| time % BLOCK_DURATION != 0);
    let is_imported = |start: i64| {
        let next = times.get(times.partition_point(|time| *time <= start));
        start % DAY == 0
            && meta.max_time > start + BLOCK_DURATION
            && next.is_none_or(|next| *next >= start + DAY)
            && !is_of_receiver(meta.external_labels().labels())
    };
    let windows = times.chunk_by(|a, b| a == b).filter(|same| same[0] % BLOCK_DURATION == 0 && !is_imported(same[0]));
    let merged = windows.filter(|same| same.len() > 1 || Some(same[0]) <= last_of_thanos);
    let merged = merged.map(|same| TimeRange::new(same[0], same[0] + BLOCK_DURATION - 1));
    merged.chain(stored).reduce(TimeRange::union).unwrap_or(TimeRange::EMPTY)
}

/// Returns whether the block is a roll-up.
pub fn is_rollup(meta: &BlockMeta) -> bool {
    has_field(meta, "rollup")
}

/// Returns an ID for a block with the same sources as `old` that takes its place. Of such blocks, readers use the one with the lowest ID.
pub fn id_in_place_of(old: BlockId) -> BlockId {
    BlockId::generate_at((old.time() - 1).max(0))
}

#[cfg(test)]
mod tests {
    use super::super::testing::{block, extended, id};
    use super::*;

    #[test]
    fn a_block_of_a_receiver_of_thanos_is_known_after_its_compaction() {
        let [thanos, farview] = [1, 7].map(|source| {
            let mut meta = BlockMeta::clone(&block(1, &[source]).meta);
            meta.thanos.get_or_insert_default().source.0 = "receive".to_owned();
            meta
        });
        let merged = |inputs: &[&BlockMeta]| {
            let mut meta = BlockMeta::clone(&block(3, &[1, 7]).meta);
            Provenance::derive(id(3), inputs, Operation::Merge).store(&mut meta);
            meta
        };
        let all = [&thanos, &merged(&[&merged(&[&thanos, &farview])]), &farview, &merged(&[&farview])];
        assert_eq!(all.map(is_of_thanos_receiver), [true, true, false, false]);
    }

    #[test]
    fn late_blocks_of_receivers_are_no_replicas_after_their_compaction() {
        let input = |source: &str, agent: &str| {
            let mut meta = BlockMeta::clone(&block(1, &[1]).meta);
            let thanos = meta.thanos.get_or_insert_default();
            thanos.source.0 = source.to_owned();
            thanos.labels = crate::lineage::LabelMap::from([("agent".to_owned(), agent.to_owned())]).into();
            meta
        };
        let merged = |inputs: &[&BlockMeta]| {
            let mut meta = BlockMeta::clone(&block(3, &Vec::from_iter(1..=30)).meta);
            Provenance::derive(id(3), inputs, Operation::Merge).store(&mut meta);
            meta
        };
        let late = merged(&[&input("receive", "a"), &input("receive", "a")]);
        let pair = merged(&[&input("receive", "a"), &input("receive", "b")]);
        let servers = merged(&[&input("sidecar", "a"), &input("sidecar", "a")]);
        let all = [&late, &merged(&[&late]), &pair, &merged(&[&pair]), &servers];
        assert_eq!(all.map(may_have_replicas), [false, false, true, true, true]);
    }

    #[test]
    fn the_times_that_the_compactor_of_thanos_has_merged_are_known_after_further_compactions() {
        let first = TimeRange::new(BLOCK_DURATION, 2 * BLOCK_DURATION - 1);
        for (times, expected) in [
            (&[BLOCK_DURATION + 5, BLOCK_DURATION, 2 * BLOCK_DURATION][..], first),
            (&[BLOCK_DURATION, BLOCK_DURATION, 2 * BLOCK_DURATION], first),
            (&[BLOCK_DURATION - 5, BLOCK_DURATION, 2 * BLOCK_DURATION], TimeRange::EMPTY),
            (&[5, 5, BLOCK_DURATION + 5], TimeRange::EMPTY),
            (&[DAY, DAY + 5], TimeRange::new(DAY, DAY + BLOCK_DURATION - 1)),
            (&[DAY, DAY, 2 * DAY, 2 * DAY, 3 * DAY + 5], TimeRange::EMPTY),
        ] {
            let mut meta = BlockMeta::clone(&block(3, &[]).meta);
            meta.max_time = 4 * DAY;
            meta.compaction.sources = times.iter().map(|time| BlockId::generate_at(*time)).collect();
            let thanos = meta.thanos.get_or_insert_default();
            thanos.source.0 = "compactor".to_owned();
            thanos.labels = crate::lineage::LabelMap::from([("team".to_owned(), "a".to_owned())]).into();
            let result_of = |inputs: &[&BlockMeta]| {
                let mut result = meta.clone();
                Provenance::derive(id(3), inputs, Operation::Merge).store(&mut result);
                result
            };
            let all = [&meta, &result_of(&[&meta]), &result_of(&[])];
            assert_eq!(all.map(merged_by_thanos), [expected, expected, TimeRange::EMPTY], "{times:?}");
        }
    }

    #[test]
    fn the_forms_of_released_versions_are_stored_again_unchanged() {
        let stream = json!({"labels": {"cluster": "a"}, "times": [[0, 9]]});
        let rollup = json!({"details": {"detail_labels": ["pod"]}, "replica_labels": ["replica"], "resolution": 0,
            "sources": [id(1)], "margin": [], "edits": [], "streams": [stream]});
        for form in [
            json!({"aborted": "taken over from a"}),
            json!({"result": id(3), "regular": []}),
            json!({"result": id(3), "regular": [[0, 7_200_000]], "edits": [id(2)], "later": {"key": 1}}),
            json!({"result": id(3), "removed": [id(9), "00ff"], "deletions": [id(9)], "inputs": [id(1)]}),
            json!({"result": id(3), "filtered": [{"matchers": ["pod!=\"\""], "expired": true}]}),
            json!({"result": id(3), "rollup": rollup}),
        ] {
            let old = extended(block(3, &[1]), &form).meta;
            let mut new = BlockMeta::clone(&block(3, &[1]).meta);
            Provenance::of(&old).store(&mut new);
            assert_eq!(new, *old);
        }
    }

    #[test]
    fn a_value_in_an_unknown_format_does_not_hide_the_others() {
        let found =
            Provenance::of(&extended(block(3, &[1]), &json!({"edits": 1, "filtered": true, "result": id(3)})).meta);
        assert_eq!(found, Provenance { result: Some(id(3)), filtered: Some(Vec::new()), ..Provenance::default() });
    }
}
