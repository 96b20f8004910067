//! Keeps the samples of a receiver of Thanos missing if it returns with an empty volume.
//!
//! Such a receiver has its earlier labels, so it would count as its own successor. Only the start of its data shows the loss.
//!
//! For example, `receive-0` stops at 12:00, and its last block in the bucket ends at 10:00. At 12:05 it announces samples from 12:05 on. The
//! times from 10:00 to its stop stay missing. If it gets the earlier volume back, the samples on the new one are missing instead.
//!
//! The invariant: these times are missing until a receiver has the earlier volume again, or an operator declares it gone.

use super::record::{CLOCK_TOLERANCE, Record, State};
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
/// Maximum age of the samples that agents keep during an outage, in ms. A new volume can begin with these.
pub(super) const MAX_BACKLOG: i64 = 8 * 3_600_000;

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

/// Reports whether a time in ms can be the start of a block of Thanos, which is the first scrape after a full hour.
pub(super) fn may_begin_block(time: i64) -> bool {
    time.rem_euclid(3_600_000) <= 60_000
}

/// Reports whether retention can have removed the samples before `start` from a volume with these `times`. In ms.
pub(super) fn is_cut_by_retention(start: i64, times: TimeRange) -> bool {
    let latest = times.maxt - if may_begin_block(start) { ALWAYS_KEPT } else { MAX_BACKLOG };
    (times.mint..=latest).contains(&start)
}

/// Returns the start of the samples with these labels on the volume of Thanos that an endpoint has. Farview also tells their end. In ms.
pub(super) fn volume_of((record, info): &(Record, Arc<EndpointInfo>), labels: &Labels) -> Option<(i64, Option<i64>)> {
    let Some(shards) = &info.shards else {
        return Some((record.data.get(labels).filter(|_| is_receiver_of_thanos(record))?.mint, None));
    };
    let volume = shards.inherited.as_ref()?;
    let at = volume.label_sets.iter().position(|set| set == labels)?;
    // The times are known once it has read the log.
    Some((volume.first_times.get(at).copied().unwrap_or(volume.times.mint), Some(*volume.last_times.get(at)?)))
}

impl Ledger {
    /// Returns whether an endpoint has the volume on which a receiver of Thanos had samples with these labels and times. Returns `None` if it has
    /// no volume with these labels.
    pub(super) fn has_volume(
        &self,
        endpoint: &(Record, Arc<EndpointInfo>),
        labels: &Labels,
        times: TimeRange,
    ) -> Option<bool> {
        let (start, last) = volume_of(endpoint, labels)?;
        let distance = start.abs_diff(times.mint);
        let labels = labels.to_map();
        let entries = self.abandoned.iter().filter(|one| one.labels == labels);
        let others = entries.filter_map(|one| Some((one.volume_start?, one.declaration)));
        let others = Vec::from_iter(others.filter(|(other, _)| *other != times.mint));
        // Another volume has taken its place. Late samples can move the start of that one.
        if others.iter().any(|(other, seen)| *seen >= times.maxt && !is_cut_by_retention(*other, times)) {
            let is_nearest = others.iter().all(|(other, _)| distance < other.abs_diff(start));
            let is_similar = distance <= CLOCK_TOLERANCE.unsigned_abs() && is_nearest && last >= Some(times.mint);
            return Some(distance == 0 || is_similar);
        }
        // Farview counts the late samples in the log too, and Thanos a first sample that it has refused.
        let latest_start = times.mint.midpoint(times.maxt).min(times.mint.saturating_add(CLOCK_TOLERANCE));
        let is_similar = start <= latest_start && last >= Some(times.mint);
        Some(distance == 0 || is_cut_by_retention(start, times) || is_similar)
    }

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
            let found = successors.filter_map(|new| self.has_volume(&self.present[&new.address], labels, times));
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
        lost.data.retain(|labels, times| {
            !self.present.values().any(|new| self.has_volume(new, labels, *times) == Some(true))
        });
        lost.data.is_empty()
    }
}
