//! Brings a final roll-up up to date. Some of its blocks have expired, so the new roll-up takes their totals over from it.
//!
//! | change | taken over | from blocks |
//! |---|---|---|
//! | a deletion, after a retention by metric | the totals that may include expired series | all other totals |
//! | the blocks of another shard have arrived | all totals | the series of that shard, which are added |
//!
//! Other late blocks may repeat series whose labels the roll-up no longer has. They cannot be added, and are kept instead.

use super::{Description, Rollup, State, with_margin};
use crate::inventory::expired::Filters;
use crate::lineage::{LabelMap, edits, is_live, labels, sources};
use crate::{FetchedBlock, Holders, is_filtered};
use farview_model::TimeRange;

/// The totals that a new roll-up takes over from the previous one.
#[derive(Debug, Clone)]
pub enum TakeOver {
    /// Those that may include series which these filters have removed from the blocks.
    Expired(Vec<Filters>),
    /// All of them.
    All,
}

/// The way to make a final roll-up again.
#[derive(Debug, Clone)]
pub struct Renewal {
    /// The blocks to read, in all resolutions.
    pub blocks: Vec<FetchedBlock>,
    /// The totals that do not come from them.
    pub take_over: TakeOver,
    /// The description of the new roll-up.
    pub description: Description,
}

/// Returns the shard of a Prometheus.
fn shard(stream: &LabelMap, replica_labels: &[String]) -> u32 {
    replica_labels.iter().find_map(|name| farview_model::operator_shard(stream.get(name)?)).unwrap_or_default()
}

impl Renewal {
    /// `group` are the blocks with the labels of the roll-up.
    pub(super) fn of(rollup: &Rollup, description: &Description, group: &[&FetchedBlock]) -> Option<Self> {
        if !rollup.is_edited && rollup.state != State::Partial {
            return None;
        }
        let range = rollup.block.meta.range();
        let is_near = |block: &&FetchedBlock| {
            is_live(block) && block.is_intact() && block.meta.range().overlaps(with_margin(range))
        };
        let near: Vec<&FetchedBlock> = group.iter().copied().filter(is_near).collect();
        Self::after_edits(description, range, &near).or_else(|| Self::with_shards(description, range, &near))
    }

    fn after_edits(previous: &Description, range: TimeRange, near: &[&FetchedBlock]) -> Option<Self> {
        // The totals that are taken over lack late samples, so the new roll-up must not claim to have them.
        let is_known = |block: &&FetchedBlock| {
            !block.meta.range().overlaps(range) || sources(&block.meta).iter().all(|id| previous.knows(id))
        };
        let blocks: Vec<FetchedBlock> = near.iter().copied().filter(is_known).cloned().collect();
        let all = || blocks.iter().map(|block| &*block.meta);
        let own = || all().filter(|meta| meta.range().overlaps(range));
        let mut description = previous.clone();
        description.edits.extend(own().flat_map(edits));
        if description.edits == previous.edits || !previous.is_within(all()) {
            return None;
        }
        description.may_have_deleted = true;
        let holders: Holders<'_> = all().collect();
        let coarsest = own().filter(|meta| !holders.have_all(meta, |other| other.resolution() > meta.resolution()));
        let take_over = TakeOver::Expired(coarsest.map(Filters::of).collect());
        Some(Self { blocks, take_over, description })
    }

    fn with_shards(previous: &Description, range: TimeRange, near: &[&FetchedBlock]) -> Option<Self> {
        let shard = |stream: &LabelMap| shard(stream, &previous.schema.replica_labels);
        let is_new = |block: &&FetchedBlock| {
            let stream = labels(&block.meta);
            // A block without replica labels may have the samples of all shards.
            let has_replica =
                |stream: &LabelMap| previous.schema.replica_labels.iter().any(|name| stream.contains_key(name));
            let is_other = |known: &super::Stream| has_replica(&known.labels) && shard(&known.labels) != shard(stream);
            has_replica(stream) && !is_filtered(&block.meta) && previous.streams.iter().all(is_other)
        };
        let blocks: Vec<FetchedBlock> = near.iter().copied().filter(is_new).cloned().collect();
        let mut description = previous.clone();
        blocks.iter().for_each(|block| description.add_block(&block.meta, range));
        (description.sources != previous.sources).then_some(Self { blocks, take_over: TakeOver::All, description })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_are_told_by_the_names_of_the_operator() {
        let of = |pod: &str| shard(&[("replica".to_owned(), pod.to_owned())].into(), &["replica".to_owned()]);
        assert_eq!(["prometheus-k8s-1", "prometheus-k8s-shard-2-1", "shard-7", "b"].map(of), [0, 2, 0, 0]);
    }
}
