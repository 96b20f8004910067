//! Keeps the samples of a receiver of Thanos missing if it returns with an empty volume.
//!
//! Such a receiver has its earlier labels, so it would count as its own successor. Only the start of its data shows the loss.
//!
//! For example, `receive-0` stops at 12:00, and its last block in the bucket ends at 10:00. At 12:05 it announces samples from 12:05 on. The
//! times from 10:00 to its stop stay missing.
//!
//! The invariant: these times are missing until a receiver has the earlier volume again, or an operator declares it gone.

use super::record::{Record, State};
use super::takeover::is_of_thanos;
use super::{Api, Ledger, NOTICE_TIME};
use farview_model::time::unix_millis;
use farview_model::{Labels, TimeRange};
use farview_storeapi::{EndpointInfo, Role};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

/// The start of the address in the record of a lost volume. The address of its receiver follows.
const PREFIX: &str = "lost-volume-";
/// The retention of Thanos leaves at least the samples of this time, in ms. A new volume can begin that early too, with the backlog of a sender.
const ALWAYS_KEPT: i64 = 30 * 60_000;

fn is_receiver_of_thanos(record: &Record) -> bool {
    record.role() == Role::Receive && is_of_thanos(record) && !record.is_lost_volume()
}

impl Record {
    pub(super) fn is_lost_volume(&self) -> bool {
        self.address.starts_with(PREFIX)
    }
}

/// Reports whether samples that begin at `start` in ms cannot be from the volume that had these `times`.
fn is_new_volume(start: i64, times: TimeRange) -> bool {
    start > times.mint.max(times.maxt - ALWAYS_KEPT)
}

impl Ledger {
    /// Gives the samples that returning receivers lack their own records. `arrived` has the addresses that have just become available.
    pub(super) fn notice_empty_volumes(&mut self, arrived: &[String], now: SystemTime) {
        let mut absent = std::mem::take(&mut self.absent);
        let mut lost = Vec::new();
        for old in absent.iter_mut().filter(|old| old.state == State::Expected && is_receiver_of_thanos(old)) {
            let data = self.lost_data(old, arrived, now);
            if !data.is_empty() {
                old.data.retain(|labels, _| !data.contains_key(labels));
                let address = format!("{PREFIX}{}", old.address);
                lost.push(Record { address, data, apis: vec![Api::Store], state: State::Ended, ..old.clone() });
            }
        }
        self.absent = absent.into_iter().chain(lost).collect();
    }

    /// Returns the samples of an absent receiver that neither its successor nor a store has.
    fn lost_data(&self, old: &Record, arrived: &[String], now: SystemTime) -> BTreeMap<Labels, TimeRange> {
        let successors = || self.siblings(old).filter(|new| is_receiver_of_thanos(new));
        // A new volume has no tenants until they get samples.
        let has_returned = |new: &Record| {
            new.address == old.address && new.names.contains(&new.address)
                || arrived.contains(&new.address) && new.shares_labels(old)
        };
        let end = unix_millis(now.min(old.last_seen + NOTICE_TIME));
        let lost = |(labels, announced): (&Labels, &TimeRange)| {
            let is_lost = match successors().filter_map(|new| new.data.get(labels)).map(|held| held.mint).min() {
                Some(start) => is_new_volume(start, TimeRange::new(announced.mint, end)),
                None => successors().any(has_returned),
            };
            let stores = self.present.values().filter(|(store, _)| store.is_store());
            let uploaded = stores.filter_map(|(store, _)| store.data.get(labels)).map(|held| held.maxt).max();
            let start = uploaded.filter(|uploaded| *uploaded < end).map_or(i64::MIN, |uploaded| uploaded + 1);
            let times = announced.intersect(TimeRange::new(start, end));
            (is_lost && !labels.is_empty() && !times.is_empty()).then(|| (labels.clone(), times))
        };
        old.data.iter().filter_map(lost).collect()
    }

    /// Removes the samples of a lost volume that a receiver has again. Returns whether none are left.
    pub(super) fn remove_returned_data(&self, lost: &mut Record) -> bool {
        lost.data.retain(|labels, times| {
            let start_of = |(record, info): &(Record, Arc<EndpointInfo>)| match &info.shards {
                Some(shards) => {
                    let volume = shards.inherited.as_ref().filter(|volume| volume.in_bucket_since().is_some())?;
                    Some(volume.times.mint).filter(|_| volume.label_sets.contains(labels))
                }
                None => Some(record.data.get(labels)?.mint).filter(|_| is_receiver_of_thanos(record)),
            };
            self.present.values().filter_map(start_of).all(|start| is_new_volume(start, *times))
        });
        lost.data.is_empty()
    }
}
