//! Keeps the samples of a receiver of Thanos missing if it returns with an empty volume.
//!
//! Such a receiver has its earlier labels, so it would count as its own successor. Only the start of its data shows the loss.
//!
//! For example, `receive-0` stops at 12:00, and its last block in the bucket ends at 10:00. At 12:05 it announces samples from 12:05 on. The
//! times from 10:00 to its stop stay missing. If it gets the earlier volume back, the samples on the new one are missing instead.
//!
//! The invariant: these times are missing until a receiver has the earlier volume again, or an operator declares it gone.

use super::record::{Record, State};
use super::takeover::is_of_thanos;
use super::{Api, Ledger, NOTICE_TIME};
use farview_model::time::unix_millis;
use farview_model::{Labels, TimeRange, TimeSet};
use farview_storeapi::{EndpointInfo, Role};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

/// The start of the address in the record of a lost volume. The address of its receiver follows.
pub(super) const PREFIX: &str = "lost-volume-";
/// The retention of Thanos leaves at least the samples of this time, in ms.
const ALWAYS_KEPT: i64 = 30 * 60_000;

pub(super) fn is_receiver_of_thanos(record: &Record) -> bool {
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
pub(super) fn has_volume(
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
            self.absent.push(record);
        }
    }

    /// Returns the first part of the times of a volume that stores have. Later blocks may be those of the next volume.
    pub(super) fn uploaded(&self, labels: &Labels, times: TimeRange) -> TimeSet {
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
