//! Notices when an endpoint or a sender returns after it was declared gone for good.
//!
//! Rules stop waiting for such an endpoint, and their stored results cannot be replaced. Its data then count as a
//! [late backlog](super::late_backlogs).
//!
//! For example, the sidecar of `west` is lost at 12:00, is declared gone at 12:30, and answers again at 14:00. Recorded series and alerts
//! from 12:00 to 14:00 get the info. They get none if a replica has answered for it, or if it returns with an empty disk.
//!
//! The invariant: the entries outlast all query services. Receivers and rulers store them, and each query service gets them back with their
//! announcements. A query service without such endpoints exchanges them with the query services above it, and with its siblings.

use super::coverage::Announcements;
use super::record::{CLOCK_TOLERANCE, Record, is_open};
use super::{Api, EndpointCriteria, Ledger, Missing, NOTICE_TIME, elapsed, without};
use farview_model::time::unix_millis;
use farview_model::{Labels, TimeRange};
use farview_storeapi::{Abandoned, EndpointInfo, Role, SenderInfo};
use std::collections::HashSet;
use std::time::SystemTime;

impl Ledger {
    /// Remembers the missing data of an endpoint, before the declaration with this ID and time takes effect.
    pub(super) fn abandon(&mut self, address: &str, (declaration, at): (i64, SystemTime), now: SystemTime) {
        let live = Vec::from_iter(self.present.iter().map(|(address, (_, info))| (address.clone(), info.clone())));
        let live = Announcements::of(&live, Api::Store);
        let missing = |range, is_store: bool| {
            let criteria = EndpointCriteria { range, replica_labels: &self.replica_labels, ..EndpointCriteria::ALL };
            let all = self.uncovered(&live, &criteria, now).into_iter();
            all.filter(move |one| (Role::of(&one.component) == Role::Store) == is_store)
        };
        // A replica with a shorter history still has the samples that rules read.
        let all = missing(TimeRange::new(unix_millis(now), i64::MAX), false).chain(missing(TimeRange::ALL, true));
        let is_given_up =
            |one: &Missing| one.address == address && !one.replica_answers && elapsed(at, one.since) <= NOTICE_TIME;
        let entries = all.filter(is_given_up).map(|one| Abandoned {
            address: one.address,
            declaration,
            component: one.component,
            labels: one.labels.to_map(),
            since: unix_millis(one.since),
            ..Abandoned::default()
        });
        self.add_abandoned(entries.collect(), now);
    }

    /// Adds entries of this service or of another one, and drops those that have expired.
    pub(crate) fn add_abandoned(&mut self, entries: Vec<Abandoned>, now: SystemTime) {
        Abandoned::merge(&mut self.abandoned, entries, unix_millis(now));
    }

    pub(crate) fn abandoned(&self) -> &[Abandoned] {
        &self.abandoned
    }

    /// Returns whether receivers or rulers that would store an entry are expected, and none of them is available.
    pub(crate) fn lacks_members(&self, now: SystemTime) -> bool {
        let is_member =
            |record: &Record| matches!(record.role(), Role::Receive | Role::Rule) && record.shards.is_some();
        !self.present.values().any(|(record, _)| is_member(record))
            && self.absent.iter().any(|record| is_member(record) && self.is_expected(record, now))
    }

    /// Returns whether receivers or rulers are available, and none of them has all entries.
    pub(crate) fn has_unstored_abandoned(&self) -> bool {
        let is_member = |info: &EndpointInfo| info.role().has_journal() && info.shards.is_some();
        let mut members = self.present.iter().filter(|(_, (_, info))| is_member(info)).peekable();
        members.peek().is_some() && members.all(|(address, _)| !self.unstored_abandoned(address).is_empty())
    }

    /// Returns the entries that the endpoint at an address lacks. A query service needs only those whose return it may notice.
    pub(crate) fn unstored_abandoned(&self, address: &str) -> Vec<Abandoned> {
        let Some((_, info)) = self.present.get(address) else { return Vec::new() };
        let is_needed = |one: &&Abandoned| match info.role() {
            Role::Receive | Role::Rule => info.shards.is_some(),
            Role::Query => one.returned.is_none() || one.volume_start.is_some() || one.is_lost_volume(),
            _ => false,
        };
        let stored = HashSet::<&Abandoned>::from_iter(&info.abandoned);
        self.abandoned.iter().filter(is_needed).filter(|one| !stored.contains(one)).cloned().collect()
    }

    /// Looks for abandoned data in the available endpoints. A query service can return before its sidecars.
    pub(super) fn notice_abandoned(&mut self, now: SystemTime) {
        let now = unix_millis(now);
        for one in self.abandoned.iter_mut().filter(|one| one.returned.is_none()) {
            let labels = Labels::from_pairs(&one.labels);
            let held = |(record, _): &(Record, _)| {
                let held = *record.data.get(&labels).filter(|_| record.component == one.component)?;
                // The other shards of a bucket have the same labels.
                (if record.is_store() { record.address == one.address } else { is_open(held) }).then_some(held)
            };
            if let Some(held) = self.present.values().find_map(held) {
                one.since = one.since.max(held.mint);
                one.returned = Some(if held.mint < now - CLOCK_TOLERANCE { now } else { one.since });
            }
        }
    }

    /// Returns the end of the blocks of an abandoned sidecar, if some are later than its loss. They may be from a rescued volume.
    fn uploaded_until(&self, one: &Abandoned) -> Option<i64> {
        let labels = (Role::of(&one.component) == Role::Sidecar).then(|| Labels::from_pairs(&one.labels))?;
        let held = self.records().filter(|record| record.is_store()).filter_map(|record| record.data.get(&labels));
        let end = held.filter(|times| !is_open(**times)).map(|times| times.maxt).max();
        end.filter(|end| end.saturating_sub(one.since) > NOTICE_TIME.as_millis() as i64)
    }

    /// Describes the data that have returned, as late backlogs.
    pub(crate) fn returned_endpoints(&self) -> impl Iterator<Item = SenderInfo> {
        // With an offset, rules have lacked an endpoint for times before its loss too.
        let offset = self.records().flat_map(|record| &record.rules).map(|rules| rules.max_offset).max().unwrap_or(0);
        self.abandoned.iter().filter_map(move |one| {
            let returned =
                one.returned.or_else(|| self.uploaded_until(one)).filter(|returned| *returned > one.since)?;
            let labels = without(&Labels::from_pairs(&one.labels), &self.replica_labels);
            let (name, since) = match one.component == SenderInfo::COMPONENT {
                true => (one.address.clone(), one.since),
                false => (format!("{}@{:08x}", one.address, labels.hash64() as u32), one.since.saturating_sub(offset)),
            };
            let late_backlogs = vec![TimeRange::new(since, returned)];
            Some(SenderInfo { name, labels, late_backlogs, ..SenderInfo::default() })
        })
    }
}
