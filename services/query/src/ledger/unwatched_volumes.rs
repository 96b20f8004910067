//! Tells of the times at which a receiver of Thanos may have lost a volume, if nothing has [stored](super::stored_volumes) that.
//!
//! For example, the query service starts at 12:10, and the first sample of `receive-0` is that of 12:05. The pod may be new, or may have lost a
//! volume. Answers about the hours before 12:10 have an info, also after Farview has taken over the new volume.
//!
//! The same holds if the start of a volume has moved during a restart, and both retention and the backlog on a new volume can explain that.

use super::empty_volumes::{MAX_BACKLOG, is_cut_by_retention, is_receiver_of_thanos, may_begin_block};
use super::record::Record;
use super::unseen::MAX_BLOCK_AGE;
use super::{Api, EndpointCriteria, Ledger};
use farview_model::time::unix_millis;
use farview_model::{Labels, TimeRange};
use farview_storeapi::{Abandoned, AbandonedKind, EndpointInfo, Notice, Role, notice};
use std::sync::Arc;
use std::time::SystemTime;

/// Maximum number of receivers that a hint names.
const MAX_NAMES: usize = 5;

/// Returns the label sets on the volume of Thanos that a receiver has, each with the time of its first sample in ms.
fn starts<'a>(record: &'a Record, info: &'a EndpointInfo) -> Option<Vec<(&'a Labels, i64)>> {
    if is_receiver_of_thanos(record) {
        let own = record.data.iter().filter(|(labels, _)| !labels.is_empty());
        return Some(own.map(|(labels, times)| (labels, times.mint)).collect());
    }
    let volume = info.shards.as_ref()?.inherited.as_ref().filter(|_| record.role() == Role::Receive)?;
    (!volume.first_times.is_empty()).then(|| volume.label_sets.iter().zip(volume.first_times.iter().copied()).collect())
}

/// Reports whether samples that begin at `start` in ms count as those of an absent volume, although they may be a backlog.
fn may_be_new_volume(absence: &Abandoned, labels: &Labels, start: i64) -> bool {
    let has_moved =
        |earlier: i64| earlier < start && is_cut_by_retention(start, TimeRange::new(earlier, absence.declaration));
    start > absence.declaration - MAX_BACKLOG
        && absence.volume_start.is_some_and(has_moved)
        && absence.labels == labels.to_map()
}

impl Ledger {
    /// Returns a hint if a request asks for the times of a lost volume that may have no entry.
    pub(crate) fn volumes_hint(&self, criteria: &EndpointCriteria<'_>, now: SystemTime) -> Option<Notice> {
        if criteria.api != Api::Store {
            return None;
        }
        let limit = AbandonedKind::LostVolume.limit();
        // The newest entries are first.
        let last = self.abandoned.iter().filter(|entry| entry.kind() == AbandonedKind::LostVolume).nth(limit - 1);
        if last.is_some_and(|last| criteria.range.mint <= last.declaration) {
            return Some(notice::many_volumes(limit));
        }
        let absences = self.abandoned.iter().filter(|entry| {
            entry.is_lost_volume() && criteria.range.overlaps(TimeRange::new(entry.since, entry.declaration))
        });
        let absences = Vec::from_iter(absences);
        let is_ambiguous = |&(labels, start): &(&Labels, i64)| {
            criteria.may_match(labels) && absences.iter().any(|entry| may_be_new_volume(entry, labels, start))
        };
        let is_unwatched = |(record, info): &&(Record, Arc<EndpointInfo>)| {
            starts(record, info)
                .is_some_and(|starts| self.may_follow_loss(&starts, criteria) || starts.iter().any(is_ambiguous))
                && self.is_expected(record, now)
        };
        let receivers = self.present.values().filter(is_unwatched).map(|(record, _)| record.address.as_str());
        let addresses = Vec::from_iter(receivers.take(MAX_NAMES));
        (!addresses.is_empty()).then(|| notice::earlier_volume(&addresses.join(", ")))
    }

    /// Reports whether a volume with these [`starts`] may have replaced one with requested samples before this ledger has seen it.
    fn may_follow_loss(&self, starts: &[(&Labels, i64)], criteria: &EndpointCriteria<'_>) -> bool {
        let known_since = unix_millis(self.known_since);
        let start = starts.iter().map(|(_, start)| *start).fold(known_since, i64::min);
        let end = start.saturating_add(MAX_BACKLOG).min(known_since);
        // The earlier volume may have had further tenants.
        let is_selected = |(labels, _): &(&Labels, i64)| criteria.may_match(&self.without_tenant(labels));
        let has_passed_retention = |&(labels, start): &(&Labels, i64)| {
            let mut blocks = self.records().filter(|store| store.is_store()).filter_map(|store| store.data.get(labels));
            may_begin_block(start) && blocks.any(|times| times.mint < start && start <= times.maxt)
        };
        criteria.range.overlaps(TimeRange::new(start.saturating_sub(MAX_BLOCK_AGE), end - 1))
            && (starts.is_empty() || starts.iter().any(is_selected))
            && !starts.iter().any(has_passed_retention)
    }
}
