//! Finds the stores that were not in DNS when this service started, if stores divide a bucket by hashes or times.
//!
//! An upgrade of a Helm chart restarts the query service and all stores at once, and the stores can have one DNS name. The first one that
//! is ready would then look like the only one. So each store announces what it leaves to others.
//!
//! For example, a store with `--min-time=-2w` announces that the bucket has blocks of January. If no known endpoint has these times, a
//! query for January is told so.
//!
//! The invariant: only stores that are found by DNS cause a report. With fixed addresses, the configuration tells which stores there are.

use super::record::{CLOCK_TOLERANCE, Record};
use super::unknown::unknown;
use super::{Api, EndpointCriteria, Ledger, Missing, is_of_receiver};
use farview_model::{Labels, TimeRange, TimeSet};
use farview_proto::thanos::info::{HashShard, ShardBlock};
use farview_storeapi::{EndpointInfo, Notice, TsdbInfo, times};
use std::cell::LazyCell;
use std::collections::{HashMap, HashSet};
use std::time::SystemTime;

pub(super) fn needs_all_stores(criteria: &EndpointCriteria<'_>) -> bool {
    criteria.api == Api::Store && criteria.store_matchers.is_empty()
}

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

/// Endpoints announce their relative limits at different moments.
fn padded(range: TimeRange) -> TimeRange {
    TimeRange::new(range.mint.saturating_sub(CLOCK_TOLERANCE), range.maxt.saturating_add(CLOCK_TOLERANCE))
}

impl Ledger {
    /// Returns the expected DNS name by which an endpoint was found.
    pub(super) fn dns_name<'a>(&'a self, record: &'a Record) -> Option<&'a str> {
        let mut names = self.configured(&record.names).map(|one| &one.name);
        names.find(|name| name.name != record.address && self.expects(name)).map(|name| &*name.name)
    }

    /// Returns a result of the `hashmod` of a store that no known store keeps. `group` has the shards of its blocks, sorted by modulus.
    fn unkept_shard(&self, bucket_id: u64, modulus: u64, group: &[&HashShard]) -> Option<u64> {
        let by_modulus = || group.chunk_by(|a, b| a.modulus == b.modulus);
        let unkept = Vec::from_iter((0..modulus).filter(|shard| !by_modulus().any(|all| keeps(all, *shard, modulus))));
        let first = *unkept.first()?;
        // A store of Thanos does not tell its shard, and one that is away has its own warning.
        let untold = Vec::from_iter(self.records().filter(|other| {
            other.may_serve(bucket_id) && (other.bucket_id == 0 || !self.present.contains_key(&other.address))
        }));
        let own = group.iter().filter(|one| one.modulus == modulus);
        if unkept.len() > untold.len() * own.clone().map(|one| one.kept.len()).max()? {
            return Some(first);
        }
        let mut held: HashMap<u64, TimeSet> = HashMap::new();
        for store in untold {
            for (labels, range) in &store.data {
                let times = store.holes.get(labels).unwrap_or(&TimeSet::default()).outside(*range);
                held.entry(labels.hash64()).or_default().extend(times.iter());
            }
        }
        let is_held = |block: &ShardBlock| {
            held.get(&block.labels_hash).is_some_and(|times| times.overlaps(TimeRange::new(block.time, block.time)))
        };
        own.flat_map(|one| &one.other_blocks)
            .find(|block| unkept.contains(&block.shard) && !is_held(block))
            .map(|block| block.shard)
    }

    /// Reports the results of a `hashmod` that no store keeps.
    pub(super) fn find_unseen_shards(&self) -> Vec<Missing> {
        let announced = || self.present.values().map(|(_, info)| &**info);
        let mut groups = HashSet::new();
        let describe = |(record, info): &(Record, std::sync::Arc<EndpointInfo>)| {
            let own = info.hash_shard.as_ref().filter(|own| groups.insert((own.group.clone(), own.modulus)))?;
            let shards = announced().filter_map(|other| other.hash_shard.as_ref());
            // A modulus of 1 stands for a pattern.
            let mut group = Vec::from_iter(shards.filter(|other| other.group == own.group && other.modulus > 1));
            group.sort_by_key(|other| other.modulus);
            let unkept = self.unkept_shard(record.bucket_id, own.modulus, &group)?;
            let problem = format!(
                "not all of the {} shards in --selector.relabel-config of {} have a store; none announces shard {unkept}",
                own.modulus, record.address
            );
            let name = self.dns_name(record).filter(|_| !announced().any(|other| is_undivided(other, info)))?;
            Some(unknown(name, "", self.started, &problem))
        };
        self.present.values().filter_map(describe).collect()
    }

    /// Returns the times that the known endpoints have, by their labels with and without replica labels.
    fn held_times(&self, now: SystemTime) -> HashMap<Labels, TimeSet> {
        let mut held: HashMap<Labels, TimeSet> = HashMap::new();
        let mut add = |(labels, range): (&Labels, TimeRange)| {
            for key in [labels.clone(), labels.without(|name| self.is_replica_label(name))] {
                held.entry(key).or_default().extend((!range.is_empty()).then(|| padded(range)));
            }
        };
        for (record, info) in self.present.values() {
            let Some(store) = &info.store else { continue };
            match info.is_journal_member() {
                true => store.tsdbs.iter().map(|tsdb| (&tsdb.labels, tsdb.range)).for_each(&mut add),
                false => record.data_at(now).for_each(&mut add),
            }
        }
        // These have their own warnings.
        self.absent
            .iter()
            .filter(|record| self.is_expected(record, now))
            .flat_map(|record| record.data_at(now))
            .for_each(add);
        held
    }

    /// Returns the times that stores leave to others, and that no known endpoint has. Each has the DNS name of such a store.
    pub(super) fn find_unserved_times(&self, now: SystemTime) -> Vec<(String, TsdbInfo)> {
        let held = LazyCell::new(|| self.held_times(now));
        let nothing = TimeSet::default();
        let mut unserved = Vec::new();
        for (record, info) in self.present.values().filter(|(_, info)| !info.other_times.is_empty()) {
            let Some(name) = self.dns_name(record) else { continue };
            for TsdbInfo { labels, range } in &info.other_times {
                let key = labels.without(|name| self.is_replica_label(name) && !is_of_receiver(labels));
                let gaps = held.get(&key).unwrap_or(&nothing).outside(*range);
                unserved.extend(gaps.iter().map(|range| (name.to_owned(), TsdbInfo { labels: labels.clone(), range })));
            }
        }
        unserved
    }

    /// Describes the requested times that only the bucket has. They may be hidden on purpose, so this is a warning only while a store can
    /// still be starting. `is_selected` tells whether this service queries a label set.
    pub(crate) fn unserved_times(
        &self,
        criteria: &EndpointCriteria<'_>,
        is_selected: impl Fn(&Labels) -> bool,
        now: SystemTime,
    ) -> Option<Notice> {
        let unserved = self.unserved_times.iter().filter(|(_, TsdbInfo { labels, range })| {
            needs_all_stores(criteria)
                && range.overlaps(criteria.range)
                && criteria.may_match(labels)
                && is_selected(labels)
        });
        let (names, gaps): (Vec<_>, Vec<_>) = unserved.map(|(name, tsdb)| (name, tsdb.range)).unzip();
        let text = format!(
            "the bucket of {} has blocks outside of --min-time and --max-time of its stores, their data are not in this answer (if that \
             is intended, give the stores fixed addresses){}",
            names.first()?,
            times::describe(&gaps, criteria.range)
        );
        Some(if self.is_new(now) { Notice::warning(text) } else { Notice::info(text) })
    }
}
