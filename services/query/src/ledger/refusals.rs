//! Hands the backlogs of refused requests from receivers that have stopped to the other members of their journal.
//!
//! Only the receiver that has refused a request knows that its samples are outstanding. A new pod has neither its memory nor its disk.
//!
//! For example, the bucket fails at 12:00, and the pods of the receivers are deleted at 12:05. The new ones start at 12:10, when the bucket
//! has returned. They learn from this service that the sender has delivered only up to 12:00, and follow its backlog.
//!
//! The invariant: such a backlog is forgotten only if a receiver that knows it no longer announces it, or if no receiver takes it over.

use super::Ledger;
use farview_storeapi::{EndpointInfo, Role, SenderInfo};
use std::collections::{BTreeMap, BTreeSet};

/// Time after which receivers that have not taken over a backlog cannot do so, in ms. Earlier versions ignore it.
const TAKEN_OVER_WITHIN: i64 = 60_000;

/// The last announcement of a backlog.
#[derive(Debug)]
pub(super) struct Refusal {
    sender: SenderInfo,
    /// The IDs of the processes that have made it. It is empty once they have all stopped.
    instances: BTreeSet<String>,
    /// The time since which other members could have taken it over, in ms.
    offered: Option<i64>,
}

/// By the group of the journal, and the name of the sender.
pub(super) type Refusals = BTreeMap<(String, String), Refusal>;

fn journal_of(info: &EndpointInfo) -> Option<&String> {
    info.shards.as_ref().filter(|_| info.role() == Role::Receive).map(|shards| &shards.group)
}

impl Ledger {
    /// Updates the backlogs with the announcements of the available receivers. `now` is in ms.
    pub(super) fn observe_refusals(&mut self, now: i64) {
        let receivers = Vec::from_iter(self.present.values().filter_map(|(_, info)| Some((journal_of(info)?, info))));
        let mut all = Refusals::new();
        for (journal, info) in &receivers {
            for sender in info.senders.iter().filter(|sender| sender.refused.is_some() && sender.pause().is_none()) {
                // Its other fields would soon be outdated.
                let sender = SenderInfo {
                    name: sender.name.clone(),
                    labels: sender.labels.clone(),
                    backlog_after: sender.backlog_after,
                    refused: sender.refused,
                    ..SenderInfo::default()
                };
                let key = ((*journal).clone(), sender.name.clone());
                let refusal = all.entry(key).or_insert(Refusal { sender, instances: BTreeSet::new(), offered: None });
                refusal.instances.insert(info.instance_id.clone());
            }
        }
        for (key, mut refusal) in std::mem::take(&mut self.refusals) {
            let members = || receivers.iter().filter(|(journal, _)| **journal == key.0);
            let is_over = members().any(|(_, info)| refusal.instances.contains(&info.instance_id));
            let is_expected =
                self.records().any(|record| record.shards.as_ref().is_some_and(|(journal, _)| *journal == key.0));
            refusal.instances.clear();
            refusal.offered = members().next().map(|_| refusal.offered.unwrap_or(now));
            if !is_over && is_expected && refusal.offered.is_none_or(|time| now - time < TAKEN_OVER_WITHIN) {
                all.entry(key).or_insert(refusal);
            }
        }
        self.refusals = all;
    }

    /// Returns the backlogs that a receiver should take over.
    pub(super) fn refusals_for(&self, receiver: &EndpointInfo) -> impl Iterator<Item = &SenderInfo> {
        let journal = journal_of(receiver);
        unannounced(&self.refusals).filter(move |(of, _)| journal == Some(of)).map(|(_, sender)| sender)
    }
}

/// Returns the backlogs whose receivers have stopped, each with the group of its journal.
pub(super) fn unannounced(all: &Refusals) -> impl Iterator<Item = (&String, &SenderInfo)> {
    let found = all.iter().filter(|(_, refusal)| refusal.instances.is_empty());
    found.map(|((journal, _), refusal)| (journal, &refusal.sender))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::{EndpointCriteria, Member, Name};
    use farview_model::{Labels, TimeRange};
    use farview_storeapi::{RefusedSamples, ShardsInfo, StoreInfo};
    use std::sync::Arc;
    use std::time::{Duration, SystemTime};

    /// A receiver: its instance, its journal, and whether it announces the backlog.
    type Receiver = (&'static str, &'static str, bool);

    /// Observes some receivers each minute. Returns whether the sender is then missing, and the receivers that are given its backlog.
    fn observe(rounds: &[&[Receiver]]) -> (bool, Vec<&'static str>) {
        let mut now = SystemTime::UNIX_EPOCH;
        let mut ledger = Ledger::new(Duration::from_mins(5), Vec::new(), now);
        let member = |(instance, journal, has_backlog): &Receiver| {
            let refused = Some(RefusedSamples::default());
            let sender =
                SenderInfo { name: "west".to_owned(), backlog_after: Some(1), refused, ..SenderInfo::default() };
            let info = EndpointInfo {
                component: "receive".to_owned(),
                instance_id: (*instance).to_owned(),
                label_sets: vec![Labels::from_pairs([("journal", *journal)])],
                store: Some(StoreInfo {
                    range: TimeRange::ALL,
                    supports_sharding: true,
                    supports_without_replica_labels: true,
                    tsdbs: Vec::new(),
                }),
                shards: Some(ShardsInfo { group: (*journal).to_owned(), ..ShardsInfo::default() }),
                senders: Vec::from_iter(has_backlog.then_some(sender)),
                ..EndpointInfo::default()
            };
            Member::up(*instance, Arc::new(info))
        };
        for round in rounds {
            now += Duration::from_mins(1);
            let members = round.iter().map(member).collect();
            ledger.observe(&[Name { name: "r:1".to_owned(), members, ..Name::default() }], now);
        }
        let instances = rounds[rounds.len() - 1].iter().map(|receiver| receiver.0);
        let heirs = instances.filter(|address| !ledger.unstored_backlogs(address).is_empty()).collect();
        (!ledger.late_senders(&EndpointCriteria::ALL, now).is_empty(), heirs)
    }

    #[test]
    fn the_next_receivers_of_a_journal_get_the_backlog_of_one_that_has_stopped() {
        let old = ("old", "a", true);
        let new = ("new", "a", false);
        let other = ("other", "b", false);
        assert_eq!(observe(&[&[old, new]]), (true, vec![]));
        assert_eq!(observe(&[&[old], &[("old", "a", false)]]), (false, vec![]), "it has ended");
        assert_eq!(observe(&[&[old], &[other], &[other], &[other], &[new, other]]), (true, vec!["new"]));
        assert_eq!(observe(&[&[old], &[new], &[("new", "a", true)]]), (true, vec![]), "it was taken over");
        assert_eq!(observe(&[&[old], &[new], &[("new", "a", true)], &[new]]), (false, vec![]));
        assert_eq!(observe(&[&[old], &[new], &[new]]), (false, vec![]), "an earlier version ignores it");
    }
}
