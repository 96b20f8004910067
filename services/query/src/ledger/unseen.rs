//! Expects the receivers and rulers that were not in DNS when this service started, during a move between Thanos and Farview.
//!
//! An upgrade of a Helm chart restarts the query service and a receiver at the same time. The new query service has never seen that receiver,
//! and no sibling can tell of it. But the bucket has its blocks.
//!
//! For example, `receive-0` and `receive-1` answer, and a store has a block of two hours ago with `receive_replica="receive-2"`. The times after
//! that block are missing until this pod answers, or another one has its volume. The blocks do not tell whether it was
//! removed or killed, so an operator has to declare a removed one gone.
//!
//! On the way back, the stores tell of the samples that only a journal has. They are missing if Thanos has the place of all its members.

use super::record::{Record, State};
use super::takeover::is_of_thanos;
use super::{Api, EndpointCriteria, Ledger};
use farview_model::time::{rfc3339_seconds, unix_millis};
use farview_model::{Labels, TimeRange};
use farview_storeapi::{EndpointInfo, Inherited, Notice, Role, notice};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::SystemTime;

/// Maximum age of the end of the newest block that a store has of a running receiver, in ms.
pub(super) const MAX_BLOCK_AGE: i64 = 4 * 3_600_000;
/// Time for which a member may still run after it has left DNS, plus the age of an announcement, in ms.
const LEAVE_TIME: i64 = 15_000;
/// The instance ID in the record of such a receiver.
const UNSEEN: &str = "unseen";

impl Record {
    /// Reports whether only the bucket tells of these data. The address is the name of a pod or of a journal.
    pub(super) fn is_unseen(&self) -> bool {
        self.instance == UNSEEN
    }

    /// Reports whether these are the samples of a journal without members.
    pub(super) fn is_journal(&self) -> bool {
        self.is_unseen() && self.shards.is_some() && !self.is_damaged()
    }
}

impl Ledger {
    pub(super) fn is_replica_label(&self, name: &str) -> bool {
        name.ends_with("replica") || self.replica_labels.iter().any(|label| label == name)
    }

    pub(super) fn without_tenant(&self, labels: &Labels) -> Labels {
        labels.without(|name| name.contains("tenant") || self.tenant_label.as_deref() == Some(name))
    }

    /// Returns the name of the pod in these labels, and the labels without its number and the tenant. A small tenant may be in only one pod.
    fn pod_of<'a>(&self, labels: &'a Labels) -> Option<(&'a str, Labels)> {
        let (name, pod) = labels.iter().find(|(name, _)| self.is_replica_label(name))?;
        let unnumbered = format!("{}*", pod.trim_end_matches(|c: char| c.is_ascii_digit()));
        Some((pod, self.without_tenant(labels).with(&Labels::from_pairs([(name, unnumbered)]))))
    }

    /// Returns a hint while a receiver or store may be away of which nothing tells for certain.
    pub(crate) fn unseen_hint(&self, criteria: &EndpointCriteria<'_>, now: SystemTime) -> Option<Notice> {
        let since = unix_millis(self.known_since);
        // A receiver that stays away has only samples from before the start.
        let asks_for_start = criteria.range.overlaps(TimeRange::new(since - MAX_BLOCK_AGE, since));
        if criteria.api != Api::Store || !self.is_new(now) && !asks_for_start {
            return None;
        }
        let is_unserved = |stream: &Labels| {
            criteria.may_match(stream) && !self.records().any(|record| record.data.contains_key(stream))
        };
        let may_have_peers = |record: &Record, info: &EndpointInfo| match record.role() {
            role if !self.is_new(now) => role == Role::Receive && is_of_thanos(record),
            Role::Receive => {
                let volume = info.shards.as_ref().and_then(|shards| shards.inherited.as_ref());
                is_of_thanos(record) || volume.is_some_and(|volume| volume.times.maxt >= since - MAX_BLOCK_AGE)
            }
            Role::Store => record.instance.is_empty() || info.bucket_streams.iter().any(is_unserved),
            _ => false,
        };
        let name = self
            .present
            .values()
            .find_map(|(record, info)| may_have_peers(record, info).then(|| self.dns_name(record))?)?;
        Some(notice::unseen_servers(name, &rfc3339_seconds(since)))
    }

    /// Replaces the records of the data that only the bucket tells of.
    pub(super) fn expect_unseen(&mut self, now: SystemTime) {
        let previous = Vec::from_iter(self.absent.extract_if(.., |record| record.is_unseen()));
        let mut known = std::mem::take(&mut self.seen_receivers);
        let mut unseen = self.unseen_receivers(&mut known, previous);
        self.seen_receivers = known;
        unseen.retain(|record| self.is_expected(record, now));
        self.absent.extend(unseen);
        let members = self.present.values().filter(|(record, _)| record.role().has_journal());
        self.seen_journals.extend(members.filter_map(|(record, _)| Some((record.shards.as_ref()?.0.clone(), now))));
        let mut announced: HashMap<u64, Vec<EndpointInfo>> = HashMap::new();
        for (_, store) in self.present.values().filter(|(record, _)| record.is_store()) {
            announced.entry(store.bucket_id).or_default().extend(store.journals.iter().cloned());
        }
        self.journals.extend(announced);
        let journals = self.journals.values().flatten();
        let mut left = Vec::from_iter(journals.filter_map(|journal| self.left_journal(journal, now)));
        left.sort_by(|a, b| a.address.cmp(&b.address));
        left.dedup_by(|a, b| a.address == b.address && a.data == b.data);
        self.absent.extend(left);
    }

    /// Returns a record for the samples of a journal, if Thanos has replaced its members and no other record expects them.
    fn left_journal(&self, journal: &EndpointInfo, now: SystemTime) -> Option<Record> {
        let shards = journal.shards.as_ref()?;
        let group = &shards.group;
        let is_member = |record: &Record| {
            record.shards.as_ref().is_some_and(|(own, _)| own == group) && self.is_expected(record, now)
        };
        if self.records().any(is_member) || self.declared_gone(group).is_some() {
            return None;
        }
        if let Some(member) = group.strip_prefix(Inherited::PREFIX) {
            return self.left_volume(member, journal);
        }
        // Other clusters may have the same bucket.
        let own = journal.label_sets.first().map(|labels| self.without_tenant(labels)).unwrap_or_default();
        let own = own.without(|name| self.is_replica_label(name));
        let (successor, _) = self.present.values().find(|(record, _)| {
            is_of_thanos(record)
                && record.component == journal.component
                && record.data.keys().any(|labels| labels.is_empty() || labels.includes(&own))
        })?;
        let last_seen = self.seen_journals.get(group).copied().unwrap_or(self.started);
        let record = Record::new(group, journal, last_seen);
        // Its members run beside Thanos, and are no endpoints of this service.
        if !shards.is_leaving && record.age(now) > EndpointInfo::JOURNAL_RUNS_FOR + LEAVE_TIME {
            return None;
        }
        Some(Record { names: successor.names.clone(), instance: UNSEEN.to_owned(), state: State::Ended, ..record })
    }

    /// Returns a record for the samples that a member could not take over. While the member answers with that volume, it has the newer state.
    fn left_volume(&self, member: &str, volume: &EndpointInfo) -> Option<Record> {
        let is_member = |info: &EndpointInfo| {
            info.component == volume.component
                && info.shards.as_ref().is_some_and(|shards| shards.member == member && shards.inherited.is_some())
                && volume
                    .label_sets
                    .iter()
                    .all(|own| own.is_empty() || info.label_sets.iter().any(|set| set.includes(own)))
        };
        if self.present.values().any(|(_, info)| is_member(info)) {
            return None;
        }
        let names = self.records().find(|record| record.is_store())?.names.clone();
        let record = Record::new(&volume.shards.as_ref()?.group, volume, self.started);
        Some(Record { names, instance: UNSEEN.to_owned(), state: State::Ended, ..record })
    }

    /// Returns the two names of a receiver of Thanos: its labels, and its pod. That of a pod is not unique among clusters.
    fn receiver_ids(&self, labels: &Labels) -> Vec<String> {
        self.pod_of(labels).map_or(Vec::new(), |(pod, _)| vec![self.without_tenant(labels).to_string(), pod.to_owned()])
    }

    /// Adds the receivers that answer to `known`, and returns records for the others. `previous` is the last result.
    fn unseen_receivers(&self, known: &mut HashSet<String>, previous: Vec<Record>) -> Vec<Record> {
        let oldest = unix_millis(self.started) - MAX_BLOCK_AGE;
        let mut rings = HashMap::new();
        for (record, info) in self.present.values().filter(|(record, _)| record.role() == Role::Receive) {
            let of_thanos = match &info.shards {
                Some(shards) => shards.inherited.as_ref().map_or(&[][..], |volume| &volume.label_sets),
                None => &info.label_sets,
            };
            known.extend(of_thanos.iter().flat_map(|labels| self.receiver_ids(labels)));
            rings.extend(of_thanos.iter().filter_map(|labels| Some((self.pod_of(labels)?.1, record))));
        }
        let receivers = self.absent.iter().filter(|record| record.role() == Role::Receive);
        known.extend(receivers.flat_map(|record| record.data.keys()).flat_map(|labels| self.receiver_ids(labels)));
        // Labels that no available receiver has may be those of a tenant, or of a cluster that does not belong to this service.
        let is_known = |labels: &Labels, known: &HashSet<String>| {
            known.contains(&self.without_tenant(labels).to_string())
                || self.pod_of(labels).is_some_and(|(pod, ring)| !rings.contains_key(&ring) && known.contains(pod))
        };
        let stores = self.records().filter(|record| record.is_store() && !rings.is_empty());
        let mut unseen = BTreeMap::new();
        let mut recent = Vec::from_iter(stores.flat_map(|store| &store.data));
        recent.retain(|(labels, blocks)| blocks.maxt >= oldest && !is_known(labels, known));
        let pods = recent.iter().filter_map(|(labels, _)| self.pod_of(labels));
        let peers = HashMap::<_, _>::from_iter(pods.filter_map(|(pod, ring)| Some((pod, *rings.get(&ring)?))));
        for (labels, blocks) in recent {
            if let Some((pod, _)) = self.pod_of(labels)
                && let Some(peer) = peers.get(pod)
            {
                let record = unseen.entry(pod.to_owned()).or_insert_with(|| Record {
                    names: peer.names.clone(),
                    component: peer.component.clone(),
                    instance: UNSEEN.to_owned(),
                    apis: vec![Api::Store],
                    data: BTreeMap::new(),
                    // With fixed addresses, the configuration tells which receivers belong to this service.
                    state: if peer.names.contains(&peer.address) { State::Withdrawn } else { State::Ended },
                    ..Record::new(pod, &EndpointInfo::default(), self.started)
                });
                // It may also have tenants that have no block yet.
                let range = record.data.entry(self.without_tenant(labels)).or_insert(TimeRange::EMPTY);
                *range = range.union(TimeRange::new(blocks.maxt, i64::MAX));
            }
        }
        // A compactor may have removed the replica label, and a sibling may know of older blocks.
        for record in previous.into_iter().filter(|record| record.shards.is_none() && record.state == State::Ended) {
            unseen.entry(record.address.clone()).or_insert(record);
        }
        let is_gone = |record: &&Record| {
            self.declared_gone(&record.address).is_some()
                || self.abandoned.iter().any(|one| one.address == record.address && one.declaration >= oldest)
        };
        for record in unseen.values().filter(is_gone) {
            known.extend(record.data.keys().flat_map(|labels| self.receiver_ids(labels)));
        }
        unseen.values_mut().for_each(|record| record.data.retain(|labels, _| !is_known(labels, known)));
        unseen.into_values().filter(|record| !record.data.is_empty()).collect()
    }
}
