//! Lets the volume of an absent receiver of Thanos stay missing after all query services have restarted.
//!
//! Query services have no storage, and Thanos records nothing about a volume that is gone. So each such volume becomes an [`Abandoned`] entry,
//! which the receivers and rulers of Farview store. A query service makes a record from each open entry that it has none for.
//!
//! For example, `receive-0` stops at 12:00, and the query service restarts at 12:01. At 12:05 the pod returns with an empty volume. A ruler has
//! the entry, so the times until 12:00 are missing. With its old volume, the pod would have closed the entry.
//!
//! A volume can also get lost while no query service runs. So those of the available receivers have entries too. A starting service takes
//! each of them for absent, until a receiver has it.
//!
//! Nothing stores the entries while all receivers and rulers are Thanos, and their number is limited. Answers then have a
//! [hint](super::unwatched_volumes).
//!
//! The invariant: an entry is open until a receiver has its volume, or an operator has given it up.

use super::empty_volumes::{PREFIX, is_receiver_of_thanos, volume_of};
use super::record::{Record, State};
use super::{Api, Ledger, NOTICE_TIME, pseudonym};
use farview_model::time::unix_millis;
use farview_model::{Labels, TimeRange};
use farview_storeapi::{Abandoned, AbandonedKind, EndpointInfo, Role};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

/// The instance ID in a record that is made from an entry.
const STORED: &str = "stored loss";

/// The samples of one tenant on a volume: the address of the entry, the labels, and the time of the first sample in ms.
pub(super) type VolumeKey = (String, Labels, Option<i64>);
/// The volumes that have a record, each with the time at which that expires without a successor.
pub(super) type RecordedVolumes = BTreeMap<VolumeKey, Option<SystemTime>>;

fn key_of(entry: &Abandoned) -> VolumeKey {
    (entry.address.clone(), Labels::from_pairs(&entry.labels), entry.volume_start)
}

fn is_open(entry: &Abandoned) -> bool {
    entry.kind() == AbandonedKind::LostVolume
}

fn new_entry((address, labels, volume_start): VolumeKey, times: TimeRange) -> Abandoned {
    Abandoned {
        declaration: times.maxt,
        address,
        component: Abandoned::LOST_VOLUME.to_owned(),
        labels: labels.to_map(),
        since: times.mint,
        returned: None,
        volume_start,
    }
}

impl Ledger {
    /// Adds entries for the absent receivers, closes those that are over, and gives each other one a record.
    pub(super) fn store_volumes(&mut self, now: SystemTime) {
        self.absent.retain(|record| record.instance != STORED);
        let recorded = self.add_absent_volumes(now);
        let previous = std::mem::replace(&mut self.recorded_volumes, recorded);
        self.follow_used_volumes(now);
        let is_over = |entry: &Abandoned| {
            let key = key_of(entry);
            let addresses = [&entry.address, entry.address.trim_start_matches(PREFIX)];
            let had_record = previous.get(&key).is_some_and(|expiry| expiry.is_none_or(|expiry| now < expiry));
            had_record && !self.recorded_volumes.contains_key(&key)
                || addresses.iter().any(|address| self.declaration_id(address) >= Some(entry.declaration))
                || self.has_returned(entry)
        };
        let closed = self.abandoned.iter().filter(|entry| is_open(entry) && is_over(entry));
        let closed = closed.map(|entry| Abandoned { returned: Some(entry.since), ..entry.clone() });
        self.add_abandoned(closed.collect(), now);
        let unknown =
            self.abandoned.iter().filter(|one| is_open(one) && !self.recorded_volumes.contains_key(&key_of(one)));
        self.absent.extend(Vec::from_iter(unknown.filter_map(|entry| self.record_of_loss(entry))));
    }

    /// Keeps an open entry for each volume of an available receiver. Those from before the start of this service become absent ones.
    fn follow_used_volumes(&mut self, now: SystemTime) {
        let receivers = self.present.values().map(|(record, _)| record).filter(|record| is_receiver_of_thanos(record));
        let mut used = BTreeSet::new();
        for record in receivers.filter(|record| self.is_expected(record, now)) {
            let own = record.data.iter().filter(|(labels, times)| !labels.is_empty() && times.mint <= unix_millis(now));
            used.extend(
                own.map(|(labels, times)| (format!("{PREFIX}{}", record.address), labels.clone(), Some(times.mint))),
            );
        }
        let previous = std::mem::replace(&mut self.used_volumes, used.clone());
        let started = unix_millis(self.started);
        let mut entries = Vec::new();
        let mut open = 0;
        for entry in self.abandoned.iter().filter(|one| one.kind() == AbandonedKind::UsedVolume) {
            let key = key_of(entry);
            used.remove(&key);
            let is_inherited = entry.declaration < started && !previous.contains(&key);
            // Other entries are those of the receivers of other services.
            let is_own = previous.contains(&key) || is_inherited && self.related_names(&key.1).is_some();
            if self.used_volumes.contains(&key) || !is_own {
                open += 1;
                continue;
            }
            entries.push(Abandoned { returned: Some(entry.since), ..entry.clone() });
            if is_inherited {
                entries.push(self.absent_entry(key, TimeRange::new(entry.since, started)));
            }
        }
        for key in used.into_iter().take(AbandonedKind::UsedVolume.limit().saturating_sub(open)) {
            let times = TimeRange::new(key.2.unwrap_or_default(), unix_millis(now));
            entries.push(Abandoned { component: Abandoned::USED_VOLUME.to_owned(), ..new_entry(key, times) });
        }
        self.add_abandoned(entries, now);
    }

    /// Returns the entry for a volume with samples of these times. The first ones may be in the bucket.
    fn absent_entry(&self, key: VolumeKey, times: TimeRange) -> Abandoned {
        let since = self.uploaded(&key.1, times).iter().last().map_or(times.mint, |blocks| blocks.maxt + 1);
        new_entry(key, TimeRange::new(since, times.maxt))
    }

    /// Gives an entry to each volume that has the record of an absent receiver, and returns these volumes.
    fn add_absent_volumes(&mut self, now: SystemTime) -> RecordedVolumes {
        // A receiver of Thanos that goes on withdraws an idle tenant after its upload.
        let has_gone_on = |record: &Record| {
            let mut receivers = self.records().filter(|other| is_receiver_of_thanos(other));
            receivers.any(|other| other.address == record.address && other.last_seen > record.last_seen)
        };
        let is_absent = |record: &&Record| match record.state {
            State::Expected | State::Ended => is_receiver_of_thanos(record) || record.is_lost_volume(),
            State::Withdrawn => is_receiver_of_thanos(record) && !has_gone_on(record),
            State::Replaced | State::Gone => false,
        };
        let is_hidden = |labels| self.tenant_label.as_ref().is_some_and(|label| pseudonym::is_hidden(labels, label));
        let mut recorded = BTreeMap::new();
        let mut entries = Vec::new();
        for record in self.absent.iter().filter(is_absent) {
            let address = format!("{PREFIX}{}", record.address.trim_start_matches(PREFIX));
            let end = unix_millis(now.min(record.last_seen + NOTICE_TIME));
            let own = record.data.iter().filter(|(labels, _)| !labels.is_empty() && !is_hidden(labels));
            for (labels, times) in own.map(|(labels, times)| (labels, TimeRange::new(times.mint, end))) {
                let key = (address.clone(), labels.clone(), Some(times.mint));
                let is_stored = |entry: &Abandoned| {
                    entry.address == address
                        && entry.is_lost_volume()
                        && entry.declaration >= unix_millis(record.last_seen)
                        && key_of(entry) == key
                };
                if !times.is_empty() && !self.abandoned.iter().any(is_stored) {
                    entries.push(self.absent_entry(key.clone(), times));
                }
                let expiry = (record.state == State::Withdrawn).then(|| record.last_seen + self.expect_for);
                recorded.insert(key, expiry);
            }
        }
        self.add_abandoned(entries, now);
        recorded
    }

    /// Adds entries for each receiver that only its blocks have told of, and that answers with a volume that begins after these.
    pub(super) fn notice_lost_unseen(&mut self, now: SystemTime) {
        let unseen = self.absent.iter().filter(|record| record.is_unseen() && record.shards.is_none());
        self.add_abandoned(unseen.flat_map(|record| self.losses_of_unseen(record)).collect(), now);
    }

    fn losses_of_unseen(&self, unseen: &Record) -> Vec<Abandoned> {
        let mut ends = BTreeMap::new();
        for (labels, blocks) in self.records().filter(|record| record.is_store()).flat_map(|store| &store.data) {
            if unseen.data.contains_key(&self.without_tenant(labels)) {
                ends.entry(labels).and_modify(|end| *end = blocks.maxt.max(*end)).or_insert(blocks.maxt);
            }
        }
        let receivers = self.present.values().map(|(record, _)| record).filter(|record| is_receiver_of_thanos(record));
        let own = receivers.flat_map(|record| &record.data);
        let own = own.filter(|(labels, _)| unseen.data.contains_key(&self.without_tenant(labels)));
        let start = own.map(|(_, times)| times.mint).min();
        // A volume that it has kept has its newest block too.
        let Some(start) = start.filter(|start| *start < i64::MAX && ends.values().all(|end| end + 1 < *start)) else {
            return Vec::new();
        };
        let is_stored = |labels: &Labels, end: i64| {
            let mut open = self.abandoned.iter().filter(|entry| is_open(entry) && entry.declaration >= end);
            open.any(|entry| entry.labels == labels.to_map())
        };
        let address = format!("{PREFIX}{}", unseen.address);
        let lost = ends.into_iter().filter(|(labels, end)| !is_stored(labels, *end));
        let entry = |(labels, end): (&Labels, i64)| {
            new_entry((address.clone(), labels.clone(), None), TimeRange::new(end, start))
        };
        lost.map(entry).collect()
    }

    /// Reports whether an endpoint has the volume of an entry.
    fn has_returned(&self, entry: &Abandoned) -> bool {
        let labels = Labels::from_pairs(&entry.labels);
        let Some(own_start) = entry.volume_start else {
            let mut volumes = self.present.values().filter_map(|new| volume_of(new, &labels));
            return volumes.any(|(start, _)| start < entry.since);
        };
        let times = TimeRange::new(own_start, entry.declaration);
        self.present.values().any(|new| self.has_volume(new, &labels, times) == Some(true))
    }

    /// Returns the configured names of a receiver or store with the labels of a volume. A ruler may be an endpoint of other services too.
    fn related_names(&self, labels: &Labels) -> Option<&Vec<String>> {
        let common = |labels: &Labels| self.without_tenant(labels).without(|name| self.is_replica_label(name));
        let is_related = |record: &&Record| match record.role() {
            Role::Receive => record.data.keys().any(|own| common(own).includes(&common(labels))),
            _ => record.is_store() && record.data.contains_key(labels),
        };
        self.records().find(is_related).map(|record| &record.names)
    }

    /// Returns the record for an entry, if it is about the data of this service.
    fn record_of_loss(&self, entry: &Abandoned) -> Option<Record> {
        let labels = Labels::from_pairs(&entry.labels);
        let names = self.related_names(&labels)?.clone();
        let times = TimeRange::new(entry.volume_start.unwrap_or(entry.since), entry.declaration);
        let uploaded = Some(TimeRange::new(times.mint, entry.since - 1)).filter(|times| !times.is_empty());
        let last_seen = SystemTime::UNIX_EPOCH + Duration::from_millis(entry.declaration.max(0).unsigned_abs());
        Some(Record {
            names,
            component: "receive".to_owned(),
            instance: STORED.to_owned(),
            apis: vec![Api::Store],
            holes: BTreeMap::from([(labels.clone(), uploaded.into_iter().collect())]),
            data: BTreeMap::from([(labels, times)]),
            state: State::Ended,
            ..Record::new(&entry.address, &EndpointInfo::default(), last_seen)
        })
    }
}
