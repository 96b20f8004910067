//! Expects all shards of stores that divide the blocks by a `hashmod` of their IDs.
//!
//! These stores announce the same labels and nearly the same times, so one of them looks like all. A store of Farview therefore also announces
//! its shard. One of Thanos does not, and only the times of its blocks give evidence.
//!
//! For example, the shards 1 and 2 of 3 answer beside a store of Thanos. They tell that shard 0 has a block of Monday. If Thanos lacks
//! that time, shard 0 is missing. Otherwise answers have a hint, because another block may have the same time.
//!
//! The invariant: shards replace a lost store only if they announce all results of their `hashmod`.

use super::partitions::{needs_all_stores, padded};
use super::record::Record;
use super::unknown::unknown;
use super::{EndpointCriteria, Ledger, Missing};
use farview_model::time::unix_millis;
use farview_model::{Labels, TimeRange, TimeSet};
use farview_proto::thanos::info::{HashShard, ShardBlock};
use farview_storeapi::{EndpointInfo, Notice, TsdbInfo, notice};
use std::collections::{BTreeMap, HashMap};
use std::time::SystemTime;

/// Age up to which sidecars and receivers serve their samples themselves, in ms.
const MIN_BLOCK_AGE: i64 = 3_600_000;
/// Maximum time by which the new shards may start later than a lost store, because of a relative `--min-time`. In ms.
const MAX_RESHARDING_TIME: i64 = 2 * 3_600_000;

/// Reports whether a store that is no shard has the labels and times of one.
fn is_undivided(other: &EndpointInfo, shard: &EndpointInfo) -> bool {
    other.hash_shard.is_none()
        && other.role() == shard.role()
        && other.bucket_id == shard.bucket_id
        && padded(other.range()).union(shard.range()) == padded(other.range())
        && shard.label_sets.iter().all(|set| other.label_sets.binary_search(set).is_ok())
}

/// Reports whether the stores with one modulus keep a result of a `hashmod` with another one. Shard 1 of 4 is a part of shard 1 of 2.
fn keeps(others: &[&HashShard], shard: u64, modulus: u64) -> bool {
    let of_others = others[0].modulus.max(1);
    let mut results = (0..of_others).map(|step| (shard + step * modulus) % of_others);
    results.all(|result| others.iter().any(|other| other.kept.contains(&result)))
}

/// The available stores that divide the same blocks, sorted by modulus.
struct Group<'a>(Vec<(&'a Record, &'a EndpointInfo, &'a HashShard)>);

impl Group<'_> {
    /// Returns the results of a `hashmod` that none of them keeps.
    fn unkept(&self, modulus: u64) -> Vec<u64> {
        let shards = Vec::from_iter(self.0.iter().map(|(.., shard)| *shard));
        let by_modulus = || shards.chunk_by(|a, b| a.modulus == b.modulus);
        (0..modulus).filter(|shard| !by_modulus().any(|all| keeps(all, *shard, modulus))).collect()
    }

    fn is_complete(&self) -> bool {
        self.0.chunk_by(|a, b| a.2.modulus == b.2.modulus).any(|stores| self.unkept(stores[0].2.modulus).is_empty())
    }

    /// Returns the times of the blocks of all shards, as far as they are announced.
    fn streams(&self) -> BTreeMap<Labels, TimeRange> {
        let mut all = BTreeMap::new();
        for TsdbInfo { labels, range } in self.0.iter().flat_map(|(.., shard)| &shard.streams).map(TsdbInfo::from_proto)
        {
            all.entry(labels).and_modify(|known| *known = range.union(*known)).or_insert(range);
        }
        all
    }
}

/// A shard that no store has.
#[derive(Debug)]
pub(super) struct UnseenShard {
    missing: Missing,
    /// The data that it may have. It is empty if they are unknown.
    pub(super) streams: BTreeMap<Labels, TimeRange>,
}

impl Ledger {
    fn shard_groups(&self) -> Vec<Group<'_>> {
        let stores =
            self.present.values().filter_map(|(record, info)| Some((record, &**info, info.hash_shard.as_ref()?)));
        // A modulus of 1 stands for a pattern.
        let mut stores = Vec::from_iter(stores.filter(|(.., shard)| shard.modulus > 1));
        stores.sort_by_key(|&(.., shard)| (&shard.group, shard.modulus));
        stores.chunk_by(|a, b| a.2.group == b.2.group).map(|group| Group(group.to_vec())).collect()
    }

    /// Returns a result of the `hashmod` of the first store in a group that no known store can have.
    fn unkept_shard(&self, group: &Group<'_>) -> Option<u64> {
        let (record, _, own) = group.0[0];
        let unkept = group.unkept(own.modulus);
        // A store of Thanos does not tell its shard, and one that is away has its own warning.
        let untold = Vec::from_iter(self.records().filter(|other| {
            other.may_serve(record.bucket_id) && (other.bucket_id == 0 || !self.present.contains_key(&other.address))
        }));
        if unkept.len() > untold.len() * own.kept.len() {
            return Some(unkept[0]);
        }
        let mut held: HashMap<u64, TimeSet> = HashMap::new();
        for store in untold {
            for (labels, range) in &store.data {
                let times = store.holes.get(labels).unwrap_or(&TimeSet::default()).outside(*range);
                held.entry(labels.hash64()).or_default().extend(times.iter());
            }
        }
        let is_held = |block: &ShardBlock| held.get(&block.labels_hash).is_some_and(|times| times.contains(block.time));
        own.other_blocks.iter().find(|block| unkept.contains(&block.shard) && !is_held(block)).map(|block| block.shard)
    }

    /// Returns a shard of each group whose stores are found by DNS, and lack one.
    pub(super) fn find_unseen_shards(&self) -> Vec<UnseenShard> {
        let describe = |group: &Group<'_>| {
            let (record, info, own) = group.0[0];
            if group.is_complete() || self.present.values().any(|(_, other)| is_undivided(other, info)) {
                return None;
            }
            let problem = format!(
                "not all of the {} shards in --selector.relabel-config of {} have a store; none announces shard {}",
                own.modulus,
                record.address,
                self.unkept_shard(group)?
            );
            Some(UnseenShard {
                missing: unknown(self.dns_name(record)?, "", self.started, &problem),
                streams: group.streams(),
            })
        };
        self.shard_groups().iter().filter_map(describe).collect()
    }

    /// Returns the shards without a store that a request may need.
    pub(super) fn missing_shards(&self, criteria: &EndpointCriteria<'_>) -> Vec<Missing> {
        let matches = |(labels, range): (&Labels, &TimeRange)| {
            padded(*range).overlaps(criteria.range) && criteria.may_match(labels)
        };
        let needed = self.unseen_shards.iter().filter(|shard| {
            needs_all_stores(criteria) && (shard.streams.is_empty() || shard.streams.iter().any(matches))
        });
        needed.map(|shard| shard.missing.clone()).collect()
    }

    /// Removes the data of an absent store that a complete group of shards has. Returns whether the record is replaced completely.
    pub(super) fn remove_resharded_data(&self, record: &mut Record, now: SystemTime) -> bool {
        if !record.is_store() || record.data.is_empty() {
            return false;
        }
        let age = record.age(now).min(MAX_RESHARDING_TIME);
        for group in self.shard_groups().iter().filter(|group| group.is_complete()) {
            let has_bucket = |store: &Record| match record.bucket_id {
                0 => store.is_sibling(record) || self.configured(&record.names).next().is_none(),
                id => store.bucket_id == id,
            };
            if group.0.iter().any(|(store, ..)| has_bucket(store)) {
                let streams = group.streams();
                record.data.retain(|labels, range| {
                    // A relative limit moves the start.
                    let covers =
                        |held: TimeRange| held.mint <= range.mint.saturating_add(age) && held.maxt >= range.maxt;
                    !streams.get(labels).is_some_and(|held| covers(padded(*held)))
                });
            }
        }
        record.data.is_empty()
    }

    /// Returns a hint if a store may be one of an unknown number of shards.
    pub(super) fn find_shards_hint(&self) -> Option<Notice> {
        let stores = || self.present.values().filter(|(record, _)| record.is_store());
        let may_be_shard = |store: &Record| {
            store.holes.iter().any(|(labels, holes)| {
                let divides = |other: &Record| {
                    other.is_hash_shard || other.holes.get(labels).is_some_and(|others| others != holes)
                };
                !holes.is_empty() || stores().any(|(other, _)| divides(other))
            })
        };
        stores().find_map(|(store, info)| {
            let name = self.dns_name(store)?;
            let has_pattern = info.hash_shard.as_ref().is_some_and(|own| own.modulus == 1 && own.streams.is_empty());
            if has_pattern && !stores().any(|(_, other)| is_undivided(other, info)) {
                return Some(notice::shards_by_pattern(name));
            }
            may_be_shard(store).then(|| notice::untold_shards(name))
        })
    }

    /// Returns that hint if a request needs blocks. Another shard can have any labels, and any times that are old enough.
    pub(crate) fn shards_hint(&self, criteria: &EndpointCriteria<'_>, now: SystemTime) -> Option<Notice> {
        let needs_blocks = needs_all_stores(criteria) && criteria.range.mint < unix_millis(now) - MIN_BLOCK_AGE;
        self.shards_hint.as_ref().filter(|_| needs_blocks).cloned()
    }
}
