//! Decides when other endpoints have the data of an absent one. Without these rules, every rollout would leave a
//! warning behind.

use super::coverage::{Announcements, gaps};
use super::record::{CLOCK_TOLERANCE, Record, State, has_unknown_start, is_open};
use super::{Api, Ledger, ROLLOUT, elapsed, without};
use farview_model::time::unix_millis;
use farview_model::{Labels, Slots, TimeRange};
use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::time::SystemTime;

/// Evidence that an endpoint which has just answered takes the place of an absent one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Evidence {
    /// It is the same process, or one with the same role at the same address.
    Address,
    /// It has the same labels. If it identifies its data, they are the same too.
    Data,
    /// It is a store with the same labels. The blocks may have changed during the restart.
    Bucket,
    /// It has other labels, but its data begin in the same millisecond: the external labels were changed.
    Disk,
    /// It is a new replica.
    Replica,
}

/// The available endpoints, by their label sets.
type Holders<'a> = HashMap<Labels, Vec<(&'a Record, TimeRange)>>;

/// Returns the endpoints that may have the data of a record with these labels.
fn holders_for<'a>(
    record: &'a Record,
    labels: &Labels,
    holders: &'a Holders<'_>,
) -> impl Iterator<Item = &'a (&'a Record, TimeRange)> + use<'a> {
    holders.get(labels).into_iter().flatten().filter(|(other, _)| !record.is_foreign_to(other.rules.as_ref()))
}

impl Ledger {
    /// Updates the records of absent endpoints. `arrived` has the addresses that have just become available.
    pub(super) fn settle(&mut self, mut arrived: Vec<String>, now: SystemTime) {
        self.apply_declarations(now);
        if self.absent.is_empty() {
            return;
        }
        self.reveal_tenants();
        self.notice_empty_volumes(&arrived, now);
        self.absent.sort_by_key(|record| Reverse(record.last_seen));
        // Each endpoint takes only one place, and the strongest evidence counts first.
        for evidence in [Evidence::Address, Evidence::Data, Evidence::Bucket, Evidence::Disk, Evidence::Replica] {
            arrived.retain(|address| !self.take_place(address, evidence, now));
        }
        let mut absent = std::mem::take(&mut self.absent);
        let live: Vec<_> = self.present.iter().map(|(address, (_, info))| (address.clone(), info.clone())).collect();
        let live = Announcements::of(&live, Api::Store);
        let holders = self.holders(&[]);
        let replicas = self.holders(&self.replica_labels);
        let lost_stores = Vec::from_iter(
            absent.iter().filter(|record| record.is_store() && record.state == State::Expected).cloned(),
        );
        let unreadable: HashSet<Labels> = lost_stores.iter().flat_map(|store| store.data.keys().cloned()).collect();
        for record in absent.iter_mut().filter(|record| !matches!(record.state, State::Replaced | State::Gone)) {
            let is_replaced = match &record.shards {
                Some((group, slots)) => {
                    // A ruler with remote write stores nothing.
                    let is_served =
                        live.serves(group, *slots) || record.rules.is_some() && !record.apis.contains(&Api::Store);
                    is_served && self.are_rules_continued(record)
                        || self.is_regrouped(record, &live)
                        || self.is_back_in_thanos(record, &lost_stores)
                }
                None if record.is_lost_volume() => self.remove_returned_data(record),
                None => {
                    self.remove_inherited_data(record, &lost_stores, now)
                        || self.remove_resharded_data(record, now)
                        || self.remove_held_data(record, &holders)
                        || self.is_regrouped(record, &live)
                        || self.is_past_replica(record, (&holders, &replicas), &unreadable, now)
                }
            };
            if is_replaced || !self.is_expected(record, now) {
                record.close(if record.state == State::Expected { State::Replaced } else { State::Gone });
            }
        }
        self.remove_closed(&mut absent, now);
        self.absent = absent;
    }

    /// Removes the records without data, unless they explain an unavailable address or a name without addresses.
    fn remove_closed(&self, absent: &mut Vec<Record>, now: SystemTime) {
        let mut unexplained: HashMap<&str, usize> = HashMap::new();
        for (name, configured) in &self.names {
            let members = &configured.name.members;
            let down = members.iter().filter(|member| member.info.is_none()).count();
            unexplained.insert(name, if members.is_empty() { 1 } else { down });
        }
        let mut explained = HashSet::new();
        absent.retain(|record| {
            let is_down = self.listed.contains_key(&record.address) && !self.present.contains_key(&record.address);
            let mut explains = is_down && explained.insert(record.address.clone());
            for name in record.names.iter().filter(|_| record.is_vacancy()) {
                if let Some(left) = unexplained.get_mut(name.as_str()).filter(|left| **left > 0) {
                    *left -= 1;
                    explains = true;
                }
            }
            match record.state {
                State::Replaced => explains || elapsed(record.last_seen, now) <= ROLLOUT,
                State::Gone => explains,
                State::Expected | State::Ended | State::Withdrawn => true,
            }
        });
    }

    fn holders(&self, ignored: &[String]) -> Holders<'_> {
        let mut holders = Holders::new();
        for (record, _) in self.present.values() {
            for (labels, range) in &record.data {
                holders.entry(without(labels, ignored)).or_default().push((record, *range));
            }
        }
        holders
    }

    /// Returns the available endpoints with the name and the component of a record.
    pub(super) fn siblings<'a>(&'a self, record: &'a Record) -> impl Iterator<Item = &'a Record> {
        let members = self.configured(&record.names).flat_map(|configured| &configured.name.members);
        let present = members.filter_map(|member| Some(&self.present.get(&member.address)?.0));
        present.filter(|other| other.component == record.component)
    }

    /// Reports whether the address of an absent endpoint has left its names, or belongs to another process.
    pub(super) fn has_left(&self, record: &Record) -> bool {
        self.present.contains_key(&record.address) || !self.listed.contains_key(&record.address)
    }

    /// Lets the endpoint at `address` take the place of an absent one. Returns whether there is one.
    fn take_place(&mut self, address: &str, evidence: Evidence, now: SystemTime) -> bool {
        let Some((mut new, info)) = self.present.remove(address) else { return false };
        let mut places = (0..self.absent.len())
            .filter(|at| self.absent[*at].is_vacancy() && self.shows(evidence, &self.absent[*at], &new));
        let mut found = places.next();
        let has_data = |at: &usize| !self.absent[*at].data.is_empty();
        if evidence == Evidence::Bucket && found.as_ref().is_some_and(has_data) {
            // Several shards of a bucket can restart at once.
            found = found.into_iter().chain(places.filter(has_data)).min_by_key(|at| distance(&self.absent[*at], &new));
        }
        if let Some(mut old) = found.map(|at| self.absent.remove(at)) {
            // The place may be that of another shard, whose replicas must not become twins of this store.
            if evidence == Evidence::Bucket && old.is_hash_shard && (new.instance.is_empty() || old.data.is_empty()) {
                old.identities.clear();
            }
            if evidence == Evidence::Replica {
                let end = old.newest().max(unix_millis(now));
                old.data.values_mut().for_each(|range| range.maxt = end);
                old.apis.retain(|api| *api == Api::Store);
                self.absent.push(Record { state: State::Ended, ..old });
            } else {
                self.succeed(old, &mut new);
            }
        }
        self.present.insert(address.to_owned(), (new, info));
        found.is_some()
    }

    fn shows(&self, evidence: Evidence, old: &Record, new: &Record) -> bool {
        let is_similar = || old.data.is_empty() || old.shares_labels(new);
        if evidence == Evidence::Address {
            return old.address == new.address
                && old.component == new.component
                && (is_same_process(old, new) || new.names.contains(&new.address) || is_similar());
        }
        let is_other_ruler = old.rules.is_some() && new.rules.is_some() && !self.continues_rules(old, new);
        if !old.is_sibling(new) || is_other_ruler {
            return false;
        }
        let listing = self.listed.get(&new.address).filter(|listing| listing.is_newcomer);
        let has_left = || old.address == new.address || !self.listed.contains_key(&old.address);
        match (evidence, old.scraped().zip(new.scraped())) {
            (Evidence::Data, _) if old.is_store() => old.is_twin(new),
            (Evidence::Data, _) => old.shares_labels(new) && !old.is_foreign_to(new.rules.as_ref()),
            (Evidence::Bucket, _) => {
                // The replicas of a shard of Thanos are no known twins, so each needs its own successor.
                let is_copy = || {
                    !(old.instance.is_empty() && new.is_hash_shard)
                        && self.siblings(new).any(|other| other.is_twin(new))
                };
                let is_of_other_times = || {
                    has_other_times(old, new)
                        && self.siblings(new).any(|other| other.shares_labels(new) && !has_other_times(other, new))
                };
                old.is_store()
                    && is_similar()
                    && !is_of_other_times()
                    && (listing.is_some() || has_left())
                    && !is_copy()
            }
            (Evidence::Disk, Some(((_, before), (_, after)))) => {
                let follows = old.address == new.address
                    || listing.is_some_and(|listing| elapsed(old.last_seen, listing.since) <= ROLLOUT);
                follows && has_left() && before.mint > 0 && before.mint == after.mint
            }
            (Evidence::Replica, Some(((before, _), (after, _)))) => {
                has_left() && without(before, &self.replica_labels) == without(after, &self.replica_labels)
            }
            _ => false,
        }
    }

    /// Replaces a record with that of the same endpoint or its successor. Data that `new` lacks stay in the ledger.
    pub(super) fn succeed(&mut self, mut old: Record, new: &mut Record) {
        for (identity, seen) in &old.identities {
            new.identities.entry(identity.clone()).or_insert(*seen);
        }
        if let Some(((labels, before), (_, after))) = old.scraped().zip(new.scraped())
            && before.mint < after.mint
        {
            self.hand_over(labels, TimeRange::new(before.mint, after.mint - 1));
        }
        // A receiver drops samples after their upload. They can be as old as the oldest ones that it accepts.
        let oldest = old.data.values().map(|range| range.mint).min().unwrap_or_default();
        for (labels, before) in old.pushed() {
            let from = new.data.get(labels).map_or(unix_millis(new.last_seen), |after| after.mint);
            if before.mint < from {
                self.hand_over(labels, TimeRange::new(oldest, from - 1));
            }
        }
        // A query service announces all data that it expects, and a sidecar all that its Prometheus has.
        if is_same_process(&old, new) && !old.is_store() || self.await_flush(&old, new) {
            return;
        }
        // A ruler that follows its own predecessor does not replace that of another team too.
        if old.rules.as_ref().zip(new.rules.as_ref()).is_some_and(|(a, b)| a.labels == b.labels) {
            new.rules_since = new.rules_since.min(old.rules_since);
        }
        // Slots are expected until a store has loaded them.
        if let Some(((group, before), (new_group, after))) = old.shards.as_ref().zip(new.shards.as_ref()) {
            let slots = if group == new_group { before.difference(*after) } else { *before };
            if !slots.is_empty() && old.state == State::Expected {
                self.absent.push(Record { shards: Some((group.clone(), slots)), rules: None, ..old });
            }
            return;
        }
        old.data.retain(|labels, range| {
            !labels.is_empty() && new.data.get(labels).is_none_or(|held| is_open(*range) && !is_open(*held))
        });
        // Retention does not remove data that still get samples. The query service has lost their source.
        let is_lost = old.is_query() && old.data.values().any(|range| is_open(*range));
        if !old.data.is_empty() {
            let state = if is_lost { State::Expected } else { State::Withdrawn };
            self.absent.push(Record { state, rules: None, ..old });
        }
    }

    /// Adds data that Prometheus or a receiver has deleted to the absent stores, whose buckets may have got them in the meantime.
    fn hand_over(&mut self, labels: &Labels, deleted: TimeRange) {
        for store in self.absent.iter_mut().filter(|record| record.is_store() && record.state == State::Expected) {
            let is_other_bucket =
                |other: &Record| other.is_store() && !other.is_sibling(store) && other.data.contains_key(labels);
            if store.data.contains_key(labels) || !self.present.values().any(|(other, _)| is_other_bucket(other)) {
                let range = store.data.entry(labels.clone()).or_insert(deleted);
                *range = range.union(deleted);
            }
        }
    }

    /// Removes the data that endpoints of the same component have. Their records carry the expectation from then on.
    /// Returns whether the record is replaced completely.
    fn remove_held_data(&self, record: &mut Record, holders: &Holders<'_>) -> bool {
        if record.data.is_empty() {
            return self.siblings(record).any(|other| !record.is_store() || other.is_twin(record));
        }
        let mut data = record.data.clone();
        let mut has_equal = false;
        data.retain(|labels, range| {
            if labels.is_empty() {
                return !self.siblings(record).any(|other| record.is_query() || other.is_twin(record));
            }
            // Unlike that of Thanos, a query service that enforces tenancy does not announce its tenants.
            let hides_tenant =
                |other: &Record| !other.instance.is_empty() && other.data.contains_key(&self.without_tenant(labels));
            if record.is_query()
                && record.instance.is_empty()
                && self.without_tenant(labels) != *labels
                && self.siblings(record).any(hides_tenant)
            {
                return false;
            }
            let mut covered = Vec::new();
            for (other, held) in holders_for(record, labels, holders) {
                let is_same_source = other.is_sibling(record) && !record.is_store() || other.is_twin(record);
                if is_same_source && (is_open(*held) || !is_open(*range)) {
                    has_equal = true;
                    return false;
                }
                if other.component == record.component
                    && (other.identities.is_empty() || record.identities.is_empty())
                    && !other.may_be_other_shard(record, labels, *range)
                    && (other.is_store() || !has_unknown_start(*held, *range))
                {
                    covered.push(TimeRange::new(held.mint.saturating_sub(CLOCK_TOLERANCE), held.maxt));
                }
            }
            !gaps(*range, covered).is_empty()
        });
        record.data = data;
        // Retention has removed the remaining label sets since the last announcement.
        if has_equal && !record.data.is_empty() && !record.data.values().any(|range| is_open(*range)) {
            record.state = State::Withdrawn;
        }
        record.data.is_empty()
    }

    /// Reports whether the stores of a name serve the whole bucket of a record, after their flags for sharding changed.
    fn is_regrouped(&self, record: &Record, live: &Announcements<'_>) -> bool {
        record.is_store()
            && self.has_left(record)
            && self.siblings(record).any(|other| {
                let is_whole = match &other.shards {
                    Some((group, _)) => live.serves(group, Slots::ALL),
                    None => record.shards.is_some(),
                };
                let has_times = |(labels, range): (&Labels, &TimeRange)| {
                    other.data.get(labels).is_some_and(|held| held.contains(range.maxt))
                };
                is_whole && (record.data.is_empty() || record.data.iter().any(has_times))
            })
    }

    /// Reports whether a replica has left its name, another one continues, and its own samples are in the bucket or have
    /// passed the retention. `unreadable` has the label sets of the stores that are missing.
    fn is_past_replica(
        &self,
        record: &Record,
        (holders, replicas): (&Holders<'_>, &Holders<'_>),
        unreadable: &HashSet<Labels>,
        now: SystemTime,
    ) -> bool {
        let Some((labels, range)) = record.scraped() else { return false };
        let is_down = self.listed.contains_key(&record.address) && !self.present.contains_key(&record.address);
        let group = without(labels, &self.replica_labels);
        let replicas = replicas.get(&group).into_iter().flatten();
        let oldest = replicas.filter(|(_, held)| is_open(*held)).map(|(_, held)| held.mint).min();
        let Some(oldest) = oldest.filter(|_| !is_down && elapsed(record.last_seen, now) > ROLLOUT) else {
            return false;
        };
        let end = unix_millis(record.last_seen);
        // With a fast clock, the finished blocks cover `end`, and the head has the samples after them.
        let head = record.blocks_until.map_or(i64::MIN, |until| until.saturating_add(CLOCK_TOLERANCE));
        let has_last_samples = |held: &TimeRange| held.contains(end - CLOCK_TOLERANCE) && held.maxt > head;
        let is_uploaded =
            record.late_from.is_none() && holders_for(record, labels, holders).any(|(_, held)| has_last_samples(held));
        let has_expired = oldest > record.newest() && (range.mint <= 0 || record.age(now) > end - range.mint);
        // A replica that uploads its blocks may return with the samples that the bucket lacks, even if a new one has joined.
        // Its blocks have the labels of the group once a compactor has deduplicated them.
        let may_return = [labels, &group].into_iter().any(|set| holders.contains_key(set) || unreadable.contains(set));
        is_uploaded || has_expired && !may_return
    }
}

/// Returns by how much the times of two endpoints differ, in ms.
fn distance(old: &Record, new: &Record) -> u128 {
    let of_set = |(labels, before): (&Labels, &TimeRange)| {
        let after = new.data.get(labels).copied().unwrap_or(TimeRange::new(0, 0));
        u128::from(before.mint.abs_diff(after.mint)) + u128::from(before.maxt.abs_diff(after.maxt))
    };
    old.data.iter().map(of_set).sum()
}

/// Reports whether two stores have less than half of the shorter one's time in common, as those do that divide a bucket by time.
fn has_other_times(a: &Record, b: &Record) -> bool {
    let hulls = [a, b].map(|record| record.data.values().copied().reduce(TimeRange::union));
    let [Some(first), Some(second)] = hulls else { return false };
    let length = |range: TimeRange| range.maxt.saturating_sub(range.mint);
    length(first.intersect(second)) < length(first).min(length(second)) / 2
}

fn is_same_process(a: &Record, b: &Record) -> bool {
    !a.instance.is_empty() && a.instance == b.instance
}
