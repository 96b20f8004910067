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

use crate::group::{FORTNIGHT, GroupKey, Groups, LabelMap, labels};
use farview_block::FetchedBlock;
use farview_block::inventory::provenance::is_of_thanos_receiver;
use farview_model::TENANT_LABEL;
use std::collections::BTreeSet;

/// The streams of a group.
pub(crate) struct Streams<'a> {
    key: &'a GroupKey,
    /// The numbers of the fortnights in which receivers of Thanos have stored samples of its tenant.
    divided: BTreeSet<i64>,
}

impl<'a> Streams<'a> {
    pub(crate) fn new(groups: &Groups, key: &'a GroupKey) -> Self {
        let own = groups.get(key).map(|group| group.blocks.as_slice()).unwrap_or_default();
        if key.resolution > 0 || own.iter().all(|block| *labels(&block.meta) == key.labels) {
            return Self { key, divided: BTreeSet::new() };
        }
        let tenant = key.labels.get(TENANT_LABEL);
        // The label of a receiver need not be a replica label of the compactor.
        let is_related = |other: &LabelMap| match tenant {
            None => *other == key.labels,
            Some(_) => {
                other.get(TENANT_LABEL) == tenant && key.labels.iter().all(|(name, own)| other.get(name) == Some(own))
            }
        };
        let related = groups.iter().filter(|(other, _)| is_related(&other.labels)).flat_map(|(_, group)| &group.blocks);
        let times = related.filter(|block| is_of_thanos_receiver(&block.meta)).map(|block| block.meta.range());
        let divided = times.flat_map(|times| [times.mint, times.maxt]).map(|time| time.div_euclid(FORTNIGHT));
        Self { key, divided: divided.collect() }
    }

    /// Returns the labels of the stream to which a block belongs.
    pub(crate) fn of<'b>(&'b self, block: &'b FetchedBlock) -> &'b LabelMap {
        let meta = &block.meta;
        let is_share = self.divided.contains(&meta.min_time.div_euclid(FORTNIGHT)) && !is_of_thanos_receiver(meta);
        if self.key.resolution > 0 || is_share { labels(meta) } else { &self.key.labels }
    }
}
