//! Follows the data of receivers and rulers from Thanos to Farview, and back.
//!
//! Neither serves the recent samples of the other. These go to the bucket as blocks, and stores list the bucket only every few minutes. Strict
//! queries would fail for so long that the alerts of a ruler of Thanos expire. The ledger therefore tells when such blocks have been uploaded,
//! and the next Info request asks the stores to list the bucket.
//!
//! For example, a receiver of Farview uploads the volume of Thanos until 12:00:03. A store gets this time at 12:00:05, lists the bucket, and
//! announces that. The old endpoint is missing until then: its record is never closed before a store has its blocks.

use super::record::{Record, State};
use super::{Api, Ledger, elapsed};
use farview_model::time::unix_millis;
use farview_model::{Labels, Slots};
use farview_storeapi::{EndpointInfo, Inherited, Role, RuleSet};
use std::time::{Duration, SystemTime};

/// Maximum age of [`EndpointInfo::listed_until`] in a working store without `--max-time`, in ms.
const MAX_LISTING_AGE: i64 = 40 * 60_000;
/// The stores are asked for the last blocks of a member at this interval in ms, and for this time after its end.
const LISTING_INTERVAL: i64 = 5_000;
const FLUSH_TIME: Duration = Duration::from_mins(3);
/// The instance ID in the record of a damaged volume.
const DAMAGED: &str = "damaged";

/// Reports whether a condition holds for all stores of a bucket that serve its newest blocks. They may divide these.
fn all_recent(stores: &[&EndpointInfo], condition: impl Fn(&EndpointInfo) -> bool) -> bool {
    stores.iter().map(|store| store.listed_until).max().is_some_and(|newest| {
        stores.iter().all(|store| store.listed_until < newest.saturating_sub(MAX_LISTING_AGE) || condition(store))
    })
}

/// Reports whether these endpoints serve the blocks of a volume, which are in the bucket with this ID.
pub(super) fn is_served(volume: &Inherited, bucket_id: u64, endpoints: &[&EndpointInfo], now: SystemTime) -> bool {
    let Some(since) = volume.in_bucket_since() else { return false };
    // A compactor may have removed replica labels.
    let is_own = |set: &Labels| !set.is_empty() && volume.label_sets.iter().any(|own| own.includes(set));
    let is_similar =
        |set: &Labels| set.iter().any(|(name, value)| volume.label_sets.iter().any(|own| own.get(name) == Some(value)));
    let is_recent = unix_millis(now) - since < Inherited::THANOS_SYNC;
    // A bucket can have several addresses, and so several IDs. One that Thanos has stopped to use lacks the last block.
    let last = volume.last_times.iter().copied().max().unwrap_or(volume.times.maxt);
    let has_last_block = |store: &&&EndpointInfo| {
        store.store.iter().flat_map(|api| &api.tsdbs).any(|stream| is_own(&stream.labels) && stream.range.maxt >= last)
    };
    let aliases = Vec::from_iter(endpoints.iter().filter(has_last_block).map(|store| store.bucket_id));
    let mut of_farview = Vec::new();
    let mut is_in_other = false;
    for &endpoint in endpoints {
        let sets = &endpoint.label_sets;
        match endpoint.role() {
            Role::Store if !endpoint.version.is_empty() => {
                let is_alias = aliases.contains(&endpoint.bucket_id) && sets.iter().any(is_own);
                of_farview.extend((endpoint.bucket_id == bucket_id || is_alias).then_some(endpoint));
            }
            // These say neither which bucket they serve, nor when they have listed it.
            Role::Store | Role::Query | Role::Other => {
                let has_blocks = sets.iter().any(is_own) && endpoint.range().maxt >= volume.times.maxt;
                let may_be_shard = endpoint.role() == Role::Store && (sets.is_empty() || sets.iter().any(is_similar));
                if is_recent && may_be_shard && !has_blocks {
                    return false;
                }
                is_in_other |= has_blocks;
            }
            Role::Sidecar | Role::Receive | Role::Rule => {}
        }
    }
    all_recent(&of_farview, |store| store.listed_until >= since) || is_in_other && (of_farview.is_empty() || !is_recent)
}

/// Reports whether no endpoint serves the blocks with these labels, for example because the stores select other tenants. `last` is the time
/// of their last sample, in ms. Samples that are older than all blocks have passed their retention, unless a store sees them in its bucket.
pub(super) fn lacks_store(own: &Labels, last: i64, stores: &[&EndpointInfo]) -> bool {
    // A compactor may have removed replica labels.
    let has = |sets: &[Labels]| sets.binary_search(own).is_ok() || sets.iter().any(|set| own.includes(set));
    let oldest = stores.iter().map(|info| info.range()).filter(|range| !range.is_empty()).map(|range| range.mint).min();
    last >= 0
        && !stores.iter().any(|info| has(&info.label_sets))
        && (Some(last) >= oldest || stores.iter().any(|info| has(&info.bucket_streams)))
}

/// Reports whether one of these absent stores may be the shard with some blocks of a volume, and was lost before it had announced them.
fn may_be_in(stores: &[Record], volume: &Inherited, bucket_id: u64) -> bool {
    let listed_at = volume.in_bucket_since().map_or(i64::MAX, |since| since.saturating_add(Inherited::THANOS_SYNC));
    stores.iter().any(|store| store.may_serve(bucket_id) && unix_millis(store.last_seen) < listed_at)
}

pub(super) fn is_of_thanos(record: &Record) -> bool {
    record.role().has_journal() && record.instance.is_empty()
}

impl Record {
    /// Reports whether this is a ruler of Thanos, and an endpoint with these `rules` is another ruler. Such a one announces all labels in its
    /// journal, but has only the results that Farview has written with them.
    pub(super) fn is_foreign_to(&self, rules: Option<&RuleSet>) -> bool {
        is_of_thanos(self) && rules.is_some_and(|rules| !self.data.is_empty() && !self.data.contains_key(&rules.labels))
    }

    /// Reports whether these are the samples on a volume of Thanos that cannot be taken over.
    pub(super) fn is_damaged(&self) -> bool {
        self.address.starts_with(Inherited::PREFIX)
    }
}

impl Ledger {
    /// Keeps a record of the samples that a member cannot take over. It outlasts the member, and ends when that reads its volume again.
    pub(super) fn expect_damaged(&mut self) {
        for (member, info) in self.present.values().filter(|(_, info)| info.is_journal_member()) {
            let Some(shards) = &info.shards else { continue };
            let address = format!("{}{}", Inherited::PREFIX, shards.member);
            let volume = shards.inherited.as_ref();
            let has_labels = |record: &Record| {
                volume.is_some_and(|volume| volume.label_sets.iter().any(|set| record.data.contains_key(set)))
            };
            self.absent.retain(|record| {
                !(record.is_damaged()
                    && record.component == member.component
                    && (record.address == address || has_labels(record)))
            });
            if let Some(volume) =
                volume.filter(|volume| !volume.lost.is_empty() && self.declared_gone(&address).is_none())
            {
                let since = SystemTime::UNIX_EPOCH + Duration::from_millis(volume.lost.maxt.max(0).unsigned_abs());
                self.absent.push(Record {
                    instance: DAMAGED.to_owned(),
                    apis: vec![Api::Store],
                    data: volume.label_sets.iter().map(|set| (set.clone(), volume.lost)).collect(),
                    rules: None,
                    // No endpoint has these slots.
                    shards: Some((address.clone(), Slots::ALL)),
                    address,
                    last_seen: since.min(member.last_seen),
                    state: State::Ended,
                    ..member.clone()
                });
            }
        }
    }

    /// Reports whether stores lack blocks of the volume of a member, with labels that a request wants.
    pub(crate) fn lacks_blocks_of(
        &self,
        member: &EndpointInfo,
        is_wanted: impl Fn(&Labels) -> bool,
        now: SystemTime,
    ) -> bool {
        !self.unserved_sets(member, is_wanted, &self.absent, now).is_empty()
    }

    /// Returns the wanted label sets on the volume of a member whose blocks are not all served.
    fn unserved_sets<'a>(
        &self,
        member: &'a EndpointInfo,
        is_wanted: impl Fn(&Labels) -> bool,
        lost_stores: &[Record],
        now: SystemTime,
    ) -> Vec<&'a Labels> {
        let volume = member.shards.as_ref().and_then(|shards| shards.inherited.as_ref());
        let Some(volume) = volume.filter(|volume| !volume.times.is_empty()) else { return Vec::new() };
        let announced = self.present.values().map(|(_, info)| &**info);
        let stores =
            Vec::from_iter(announced.filter(|info| matches!(info.role(), Role::Store | Role::Query | Role::Other)));
        if !is_served(volume, member.bucket_id, &stores, now) || may_be_in(lost_stores, volume, member.bucket_id) {
            return volume.label_sets.iter().filter(|set| is_wanted(set)).collect();
        }
        let sets = volume.label_sets.iter().zip(&volume.last_times);
        sets.filter(|(set, last)| is_wanted(set) && lacks_store(set, **last, &stores)).map(|(set, _)| set).collect()
    }

    /// Returns the time after which stores have to list their buckets, in Unix ms.
    pub(crate) fn awaited_listing(&self) -> i64 {
        let volumes = self.present.values().filter_map(|(_, info)| info.shards.as_ref()?.inherited.as_ref());
        volumes.filter_map(|volume| volume.in_bucket_since()).fold(self.thanos_returned, i64::max)
    }

    /// Notes the time if Thanos may have replaced a member of a journal: when it has `arrived`, and while the last blocks are outstanding.
    pub(super) fn notice_return(&mut self, arrived: &[String], now: SystemTime) {
        let is_due = unix_millis(now) - self.thanos_returned >= LISTING_INTERVAL;
        let needs_listing = |old: &Record| {
            let is_awaited = is_due && self.is_expected(old, now) && elapsed(old.last_seen, now) <= FLUSH_TIME;
            self.siblings(old).any(|new| is_of_thanos(new) && (is_awaited || arrived.contains(&new.address)))
        };
        // It may have replaced one just before the start of this service.
        let is_first = self.thanos_returned == 0 && arrived.iter().any(|new| is_of_thanos(&self.present[new].0));
        if is_first || self.absent.iter().filter(|old| old.shards.is_some()).any(needs_listing) {
            self.thanos_returned = unix_millis(now);
        }
    }

    /// Removes the data of a receiver or ruler of Thanos that a member has taken over from its volume, once stores serve them.
    /// Returns whether the record is replaced completely.
    pub(super) fn remove_inherited_data(&self, record: &mut Record, lost_stores: &[Record], now: SystemTime) -> bool {
        if record.data.is_empty() || !record.role().has_journal() {
            return false;
        }
        // For a tenant without samples, Thanos announces times that begin at the last one. Its volume has nothing to take over.
        if self.has_left(record) && self.siblings(record).any(|new| new.shards.is_some()) {
            record.data.retain(|_, times| times.mint < i64::MAX);
        }
        for (_, member) in self.present.values().filter(|(other, _)| other.component == record.component) {
            if let Some(inherited) = member.shards.as_ref().and_then(|shards| shards.inherited.as_ref()) {
                let unserved = self.unserved_sets(member, |set| record.data.contains_key(set), lost_stores, now);
                record.data.retain(|labels, _| !inherited.label_sets.contains(labels) || unserved.contains(&labels));
            }
        }
        record.data.is_empty()
    }

    /// Reports whether Thanos has replaced a member of a journal, and others have its data.
    pub(super) fn is_back_in_thanos(&self, record: &Record, lost_stores: &[Record]) -> bool {
        let has_successor = self.has_left(record) && self.siblings(record).any(is_of_thanos);
        // A ruler with remote write leaves no samples behind.
        if !record.apis.contains(&Api::Store) {
            let is_new = |new: &Record| new.address == record.address || self.listed[&new.address].is_newcomer;
            return has_successor && self.siblings(record).any(|new| is_of_thanos(new) && is_new(new));
        }
        // The selector of a store may need a label that only the blocks of Thanos have.
        let is_selected = |labels: &Labels| {
            let stores = self.present.values().filter(|(other, _)| other.is_store());
            let sets = Vec::from_iter(stores.flat_map(|(store, _)| store.data.keys()));
            sets.iter().any(|set| labels.includes(set)) || !sets.iter().any(|set| set.includes(labels))
        };
        has_successor
            && self.is_flushed(record)
            && !lost_stores.iter().any(|store| store.may_serve(record.bucket_id))
            && record.pushed().all(|(labels, _)| is_selected(labels))
    }

    /// Reports whether the stores serve the blocks that the last member of a journal has written when it stopped.
    fn is_flushed(&self, record: &Record) -> bool {
        let has_blocks = |store: &EndpointInfo| store.flushed_members.contains(&record.instance);
        let stores = || self.present.values().map(|(_, info)| &**info).filter(|info| info.role() == Role::Store);
        stores().find(|store| has_blocks(store)).is_some_and(|first| {
            all_recent(&Vec::from_iter(stores().filter(|store| store.bucket_id == first.bucket_id)), has_blocks)
        })
    }

    /// Keeps the samples of a member of a journal expected if Thanos has taken its place. Returns whether that is the case.
    pub(super) fn await_flush(&mut self, old: &Record, new: &Record) -> bool {
        let is_back = old.shards.is_some() && old.apis.contains(&Api::Store) && is_of_thanos(new);
        if is_back && old.state == State::Expected {
            let mut record = Record { state: State::Withdrawn, rules: None, apis: vec![Api::Store], ..old.clone() };
            record.data.values_mut().for_each(|range| range.maxt = unix_millis(new.last_seen));
            self.absent.push(record);
        }
        is_back
    }
}
