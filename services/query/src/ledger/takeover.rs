//! Follows the data of receivers and rulers from Thanos to Farview, and back.
//!
//! Neither serves the recent samples of the other. These go to the bucket as blocks, and stores list the bucket only every few minutes. Strict
//! queries would fail for so long that the alerts of a ruler of Thanos expire. The ledger therefore tells when such blocks have been uploaded,
//! and the next Info request asks the stores to list the bucket.
//!
//! For example, a receiver of Farview uploads the volume of Thanos until 12:00:03. A store gets this time at 12:00:05, lists the bucket, and
//! announces that. The old endpoint is missing until then: its record is never closed before a store has its blocks.

use super::Ledger;
use super::record::{Record, State, is_open};
use farview_model::Labels;
use farview_model::time::unix_millis;
use farview_storeapi::Role;
use std::time::SystemTime;

/// Maximum time from the last sample of a member to its end, in ms. Blocks that it writes while it runs end at least 15 minutes earlier.
const LAST_SAMPLE_AGE: i64 = 2 * 60_000;

fn is_of_thanos(record: &Record) -> bool {
    record.role().has_journal() && record.instance.is_empty()
}

impl Ledger {
    /// Returns the time after which stores have to list their buckets, in Unix ms.
    pub(crate) fn awaited_listing(&self) -> i64 {
        let volumes = self.present.values().filter_map(|(_, info)| info.shards.as_ref()?.inherited.as_ref());
        volumes.filter_map(|volume| volume.in_bucket_since()).fold(self.thanos_returned, i64::max)
    }

    /// Notes the time if one of the endpoints that have `arrived` may have replaced a member of a journal with Thanos.
    pub(super) fn notice_return(&mut self, arrived: &[String], now: SystemTime) {
        let follows_member = |new: &Record| self.absent.iter().any(|old| old.shards.is_some() && old.is_sibling(new));
        if arrived.iter().map(|address| &self.present[address].0).any(|new| is_of_thanos(new) && follows_member(new)) {
            self.thanos_returned = unix_millis(now);
        }
    }

    /// Removes the data of a receiver or ruler of Thanos that a member has taken over from its volume, once stores serve them.
    /// Returns whether the record is replaced completely.
    pub(super) fn remove_inherited_data(&self, record: &mut Record) -> bool {
        if record.data.is_empty() || !record.role().has_journal() {
            return false;
        }
        let announced = || self.present.values().map(|(_, info)| &**info);
        for member in announced().filter(|info| info.component == record.component) {
            if let Some(inherited) = member.shards.as_ref().and_then(|shards| shards.inherited.as_ref())
                && (inherited.times.is_empty() || inherited.is_served_by(announced(), member.bucket_id))
            {
                record.data.retain(|labels, _| !inherited.label_sets.contains(labels));
            }
        }
        record.data.is_empty()
    }

    /// Reports whether Thanos has replaced a member of a journal, and others have its data.
    pub(super) fn is_back_in_thanos(&self, record: &Record) -> bool {
        let has_successor = self.thanos_returned >= unix_millis(record.last_seen)
            && self.has_left(record)
            && self.siblings(record).any(is_of_thanos);
        self.has_only_other_rulers(record) || has_successor && self.is_flushed(record)
    }

    /// Reports whether the stores serve the blocks that the last member of a journal has written when it stopped.
    fn is_flushed(&self, record: &Record) -> bool {
        let last_sample = unix_millis(record.last_seen) - LAST_SAMPLE_AGE;
        let has_last_samples = |store: &Record| {
            record.data.keys().filter_map(|labels| store.data.get(labels)).any(|held| held.maxt >= last_sample)
        };
        let stores = || self.present.values().filter(|(other, _)| other.is_store());
        stores().filter(|(store, _)| has_last_samples(store)).any(|(_, own)| {
            let of_bucket = stores().filter(|(_, info)| info.bucket_id == own.bucket_id);
            farview_storeapi::listed_by_all(of_bucket.map(|(_, info)| info.listed_until)) >= Some(self.thanos_returned)
        })
    }

    /// Reports whether a replaced ruler lacks only the labels of other rulers that are available. It has announced these because they shared
    /// its journal.
    fn has_only_other_rulers(&self, record: &Record) -> bool {
        let is_running = |labels: &Labels| {
            let mut rulers = self.present.values().filter(|(other, _)| other.role() == Role::Rule);
            rulers.any(|(other, _)| other.data.get(labels).is_some_and(|held| is_open(*held)))
        };
        record.role() == Role::Rule && record.state == State::Withdrawn && record.data.keys().all(is_running)
    }
}
