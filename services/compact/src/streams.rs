//! Decides which blocks of a group may be merged with each other. These form a stream.
//!
//! Raw blocks of replicas are one stream, so that merging deduplicates them. Downsampled blocks of different replicas stay apart.
//!
//! A move from the receivers of Thanos to those of Farview is an exception. It divides the samples of each sender between both kinds. The
//! replica label of a sender is an external label in the blocks of Farview, but a label of the series in those of Thanos. A merge would
//! deduplicate only the share of Farview, and nobody could tell afterwards which sender's samples it continues.
//!
//! For example, Thanos has the scrapes 1 and 3 of the senders `a` and `b`, and Farview has their scrapes 2 and 4. Farview's blocks of `a`
//! and `b` then stay apart for that fortnight. Queries unite the four scrapes of each sender, and deduplicate afterwards.
//!
//! The invariant: in a fortnight with samples of Thanos' receivers, the other blocks of the tenant keep their replica labels.

use crate::group::{FORTNIGHT, GroupKey, Groups, LabelMap, is_live, labels, without};
use farview_block::FetchedBlock;
use farview_block::inventory::provenance::is_of_thanos_receiver;
use farview_model::TENANT_LABEL;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of fortnights of one block. A damaged `meta.json` can have any times.
const MAX_FORTNIGHTS: usize = 1_000;

/// The streams of a bucket.
#[derive(Debug, Clone, Default)]
pub(crate) struct Streams {
    /// For the labels of a group, the numbers of the fortnights in which receivers of Thanos have stored samples of its tenant.
    divided: BTreeMap<LabelMap, BTreeSet<i64>>,
}

/// Returns whether the receivers of Thanos with the labels `other` may have shares of the series of a group. Their own label need not be a
/// replica label of the compactor.
fn may_share(group: &LabelMap, other: &LabelMap) -> bool {
    // If the label of the tenant has another name, the two may differ only in the label of a receiver.
    let is_of_member = |(name, value): (&String, &String)| {
        name.ends_with("replica") || name.starts_with("receive") || value.contains("receive")
    };
    let mut further = other.iter().filter(|(name, _)| !group.contains_key(*name));
    group.iter().all(|(name, value)| other.get(name) == Some(value))
        && (group.contains_key(TENANT_LABEL) || further.all(is_of_member))
}

impl Streams {
    /// Finds the streams of some groups. `all` includes the blocks that the selector of this compactor excludes.
    pub(crate) fn new<'a>(
        groups: &Groups,
        all: impl Iterator<Item = &'a FetchedBlock>,
        replica_labels: &[String],
    ) -> Self {
        if replica_labels.is_empty() {
            return Self::default();
        }
        let mut of_thanos: BTreeMap<LabelMap, BTreeSet<i64>> = BTreeMap::new();
        for block in all.filter(|block| is_live(block) && is_of_thanos_receiver(&block.meta)) {
            let times = block.meta.range();
            let fortnights = of_thanos.entry(without(labels(&block.meta), replica_labels)).or_default();
            let [first, last] = [times.mint, times.maxt].map(|time| time.div_euclid(FORTNIGHT));
            fortnights.extend((first..=last).take(MAX_FORTNIGHTS));
        }
        let fortnights = |group: &LabelMap| {
            of_thanos.iter().filter(|(other, _)| may_share(group, other)).flat_map(|(_, all)| all).copied().collect()
        };
        let raw = groups.keys().filter(|key| key.resolution == 0);
        Self { divided: raw.map(|key| (key.labels.clone(), fortnights(&key.labels))).collect() }
    }

    /// Returns the labels of the stream to which a block of a group belongs.
    pub(crate) fn of<'a>(&self, key: &'a GroupKey, block: &'a FetchedBlock) -> &'a LabelMap {
        let meta = &block.meta;
        let fortnight = meta.min_time.div_euclid(FORTNIGHT);
        let is_divided = self.divided.get(&key.labels).is_some_and(|all| all.contains(&fortnight));
        if key.resolution > 0 || is_divided && !is_of_thanos_receiver(meta) { labels(meta) } else { &key.labels }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_model::Labels;

    #[test]
    fn receivers_share_the_series_of_a_tenant_whatever_its_label_is_called() {
        for label in [TENANT_LABEL, "team"] {
            let of_thanos = Labels::from_pairs([("region", "eu"), (label, "a"), ("replica", "pod-0")]).to_map();
            let group = |tenant| Labels::from_pairs([("region", "eu"), (label, tenant)]).to_map();
            assert_eq!(["a", "b", ""].map(|tenant| may_share(&group(tenant), &of_thanos)), [true, false, false]);
        }
    }
}
