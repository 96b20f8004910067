//! Keeps the samples of a receiver of Thanos missing if it returns with an empty volume.
//!
//! Such a receiver has its earlier labels, so it would count as its own successor. Only the start of its data shows the loss.
//!
//! For example, `receive-0` stops at 12:00, and its last block in the bucket ends at 10:00. At 12:05 it announces samples from 12:05 on. The
//! times from 10:00 to its stop stay missing. If it gets the earlier volume back, the samples on the new one are missing instead.
//!
//! Query services have no storage. The receivers and rulers of Farview therefore store each loss as an [`Abandoned`] entry.
//!
//! The invariant: these times are missing until a receiver has the earlier volume again, or an operator declares it gone.

use super::record::{Record, State};
use super::takeover::is_of_thanos;
use super::{Api, Ledger, NOTICE_TIME};
use farview_model::time::unix_millis;
use farview_model::{Labels, TimeRange, TimeSet};
use farview_storeapi::{Abandoned, EndpointInfo, Role};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// The start of the address in the record of a lost volume. The address of its receiver follows.
const PREFIX: &str = "lost-volume-";
/// The instance ID in a record that is made from an [`Abandoned`] entry.
const STORED: &str = "stored loss";
/// The retention of Thanos leaves at least the samples of this time, in ms.
const ALWAYS_KEPT: i64 = 30 * 60_000;

fn is_receiver_of_thanos(record: &Record) -> bool {
    record.role() == Role::Receive && is_of_thanos(record) && !record.is_lost_volume()
}

impl Record {
    pub(super) fn is_lost_volume(&self) -> bool {
        self.address.starts_with(PREFIX)
    }

    /// Returns the time from which no store has the samples of a lost volume, in ms. Its holes are the times before that.
    pub(super) fn lost_from(&self, labels: &Labels) -> Option<i64> {
        Some(self.holes.get(labels).filter(|_| self.is_lost_volume())?.iter().last()?.maxt + 1)
    }
}

/// Reports whether samples that begin at `start` in ms can be from the volume that had these `times`.
fn is_same_volume(start: i64, times: TimeRange) -> bool {
    start == times.mint || (times.mint..=times.maxt - ALWAYS_KEPT).contains(&start)
}

/// Returns whether an endpoint has the volume on which a receiver of Thanos had samples with these labels and times. Returns `None` if it has
/// no volume with these labels. `first` is the start of all samples of that receiver, in ms.
fn has_volume(
    (record, info): &(Record, Arc<EndpointInfo>),
    labels: &Labels,
    times: TimeRange,
    first: i64,
) -> Option<bool> {
    let Some(shards) = &info.shards else {
        let start = record.data.get(labels).filter(|_| is_receiver_of_thanos(record))?.mint;
        return Some(is_same_volume(start, times));
    };
    // Farview announces the start of a whole volume, once it has read the log.
    let volume = shards.inherited.as_ref().filter(|volume| !volume.last_times.is_empty())?;
    let (_, last) = volume.label_sets.iter().zip(&volume.last_times).find(|(set, _)| *set == labels)?;
    Some(*last >= times.mint && is_same_volume(volume.times.mint, TimeRange::new(first, times.maxt)))
}

fn first_time(record: &Record) -> i64 {
    record.data.values().map(|times| times.mint).min().unwrap_or(i64::MAX)
}

impl Ledger {
    /// Gives the samples that returning receivers lack their own records. `arrived` has the addresses that have just become available.
    pub(super) fn notice_empty_volumes(&mut self, arrived: &[String], now: SystemTime) {
        let is_waiting =
            |old: &Record| matches!(old.state, State::Expected | State::Withdrawn) && is_receiver_of_thanos(old);
        let mut lost = Vec::new();
        for at in (0..self.absent.len()).filter(|at| is_waiting(&self.absent[*at])) {
            lost.push((at, self.lost_data(&self.absent[at], arrived, now)));
        }
        for (at, data) in lost.into_iter().filter(|(_, data)| !data.is_empty()) {
            let holes = data.iter().map(|(labels, times)| (labels.clone(), self.uploaded(labels, *times))).collect();
            let old = &mut self.absent[at];
            old.data.retain(|labels, _| !data.contains_key(labels));
            let address = format!("{PREFIX}{}", old.address);
            let record = Record { address, data, holes, apis: vec![Api::Store], state: State::Ended, ..old.clone() };
            let entries = record.data.iter().map(|(labels, times)| Abandoned {
                declaration: times.maxt,
                address: record.address.clone(),
                component: Abandoned::LOST_VOLUME.to_owned(),
                labels: labels.to_map(),
                since: record.lost_from(labels).unwrap_or(times.mint),
                returned: None,
                volume_start: Some(times.mint),
            });
            self.add_abandoned(entries.collect(), now);
            self.absent.push(record);
        }
    }

    /// Closes the entries of the volumes that are back or were declared gone. Gives each other one a record, unless it has one.
    pub(super) fn expect_stored_losses(&mut self) {
        self.absent.retain(|record| record.instance != STORED);
        let mut entries = std::mem::take(&mut self.abandoned);
        let is_open = |one: &Abandoned| one.is_lost_volume() && one.returned.is_none();
        let mut first_times = BTreeMap::new();
        for entry in entries.iter().filter(|one| is_open(one)) {
            let first = first_times.entry((entry.address.clone(), entry.declaration)).or_insert(i64::MAX);
            *first = entry.volume_start.unwrap_or(entry.since).min(*first);
        }
        for entry in entries.iter_mut().filter(|one| is_open(one)) {
            let labels = Labels::from_pairs(&entry.labels);
            let times = TimeRange::new(entry.volume_start.unwrap_or(entry.since), entry.declaration);
            let first = first_times[&(entry.address.clone(), entry.declaration)];
            let is_back = self.present.values().any(|new| has_volume(new, &labels, times, first) == Some(true));
            let is_known = |record: &Record| {
                record.address == entry.address && record.data.get(&labels).is_some_and(|known| known.overlaps(times))
            };
            if is_back || self.declaration_id(&entry.address) >= Some(entry.declaration) {
                entry.returned = Some(entry.since);
            } else if !self.absent.iter().any(is_known) {
                self.absent.extend(self.record_of_loss(entry, labels, times));
            }
        }
        self.abandoned = entries;
    }

    /// Returns the record for an entry, if this service has receivers or blocks with its labels. A ruler may be an endpoint of others too.
    fn record_of_loss(&self, entry: &Abandoned, labels: Labels, times: TimeRange) -> Option<Record> {
        let common = |labels: &Labels| self.without_tenant(labels).without(|name| self.is_replica_label(name));
        let is_related = |record: &&Record| match record.role() {
            Role::Receive => record.data.keys().any(|own| common(own).includes(&common(&labels))),
            _ => record.is_store() && record.data.contains_key(&labels),
        };
        let names = self.records().find(is_related)?.names.clone();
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

    /// Returns the first part of the times of a volume that stores have. Later blocks may be those of the next volume.
    fn uploaded(&self, labels: &Labels, times: TimeRange) -> TimeSet {
        let stores = self.present.values().filter(|(store, _)| store.is_store());
        let end = stores.filter_map(|(store, _)| store.data.get(labels)).map(|held| held.maxt).max();
        end.filter(|end| times.contains(*end)).map(|end| TimeRange::new(times.mint, end)).into_iter().collect()
    }

    /// Returns the samples of an absent receiver that its successor lacks.
    fn lost_data(&self, old: &Record, arrived: &[String], now: SystemTime) -> BTreeMap<Labels, TimeRange> {
        // A running receiver of Thanos withdraws an idle tenant after its upload.
        let has_stopped = old.state == State::Expected;
        // A new volume has no tenants until they get samples.
        let has_returned = |new: &Record| {
            new.address == old.address && new.names.contains(&new.address)
                || arrived.contains(&new.address) && new.shares_labels(old)
        };
        let end = unix_millis(now.min(old.last_seen + NOTICE_TIME));
        let lost = |(labels, announced): (&Labels, &TimeRange)| {
            let times = TimeRange::new(announced.mint, end);
            // Farview can get the volume that was lost before this one. The start of other volumes is not exact enough.
            let has_earlier = self.absent.iter().any(|other| other.is_lost_volume() && other.data.contains_key(labels));
            let successors =
                self.siblings(old).filter(|new| if is_receiver_of_thanos(new) { has_stopped } else { has_earlier });
            let found =
                successors.filter_map(|new| has_volume(&self.present[&new.address], labels, times, first_time(old)));
            let is_lost = match found.max() {
                Some(is_same) => !is_same,
                None => has_stopped && self.siblings(old).any(|new| is_receiver_of_thanos(new) && has_returned(new)),
            };
            (is_lost && !labels.is_empty() && !times.is_empty()).then(|| (labels.clone(), times))
        };
        old.data.iter().filter_map(lost).collect()
    }

    /// Removes the samples of a lost volume that a receiver has again. Returns whether none are left.
    pub(super) fn remove_returned_data(&self, lost: &mut Record) -> bool {
        let first = first_time(lost);
        lost.data.retain(|labels, times| {
            !self.present.values().any(|new| has_volume(new, labels, *times, first) == Some(true))
        });
        lost.data.is_empty()
    }
}
