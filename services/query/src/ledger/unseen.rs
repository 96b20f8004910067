//! Expects the receivers of Thanos that were not in DNS when this service started.
//!
//! An upgrade of a Helm chart restarts the query service and a receiver at the same time. The new query service has never seen that receiver,
//! and no sibling can tell of it. But the bucket has its blocks.
//!
//! For example, `receive-0` and `receive-1` answer, and a store has a block of two hours ago with `receive_replica="receive-2"`. The times after
//! that block are missing until this pod answers, or another one has its volume. A receiver that was removed has uploaded its last samples,
//! so the expectation ends after `--farview.expect-for`.

use super::record::{Record, State};
use super::{Api, Ledger, elapsed};
use farview_model::time::unix_millis;
use farview_model::{Labels, TimeRange};
use farview_storeapi::{EndpointInfo, Role};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::SystemTime;

/// Maximum age of the end of the newest block that a store has of a running receiver, in ms.
const MAX_BLOCK_AGE: i64 = 4 * 3_600_000;
/// The instance ID in the record of such a receiver.
const UNSEEN: &str = "unseen";

impl Record {
    /// Reports whether only blocks tell of this receiver. Its address is the name of its pod.
    pub(super) fn is_unseen(&self) -> bool {
        self.instance == UNSEEN
    }
}

impl Ledger {
    /// Returns the name of the pod in these labels, and the labels without its number and the tenant. A small tenant may be in only one pod.
    fn pod_of<'a>(&self, labels: &'a Labels) -> Option<(&'a str, Labels)> {
        let is_replica =
            |name: &str| name.ends_with("replica") || self.replica_labels.iter().any(|label| label == name);
        let (name, pod) = labels.iter().find(|(name, _)| is_replica(name))?;
        let unnumbered = format!("{}*", pod.trim_end_matches(|c: char| c.is_ascii_digit()));
        let is_tenant = |name: &str| name.contains("tenant") || self.tenant_label.as_deref() == Some(name);
        Some((pod, labels.without(is_tenant).with(&Labels::from_pairs([(name, unnumbered)]))))
    }

    /// Replaces the records of the receivers that only blocks tell of.
    pub(super) fn expect_unseen_receivers(&mut self, now: SystemTime) {
        self.absent.retain(|record| !record.is_unseen());
        if elapsed(self.started, now) < self.expect_for {
            let mut known = std::mem::take(&mut self.seen_receivers);
            let unseen = self.unseen_receivers(&mut known);
            self.seen_receivers = known;
            self.absent.extend(unseen);
        }
    }

    /// Adds the pods that answer to `known`, and returns records for the others.
    fn unseen_receivers(&self, known: &mut HashSet<String>) -> Vec<Record> {
        let oldest = unix_millis(self.started) - MAX_BLOCK_AGE;
        let mut rings = HashMap::new();
        for (record, info) in self.present.values().filter(|(record, _)| record.role() == Role::Receive) {
            let of_thanos = match &info.shards {
                Some(shards) => shards.inherited.as_ref().map_or(&[][..], |volume| &volume.label_sets),
                None => &info.label_sets,
            };
            for (pod, ring) in of_thanos.iter().filter_map(|labels| self.pod_of(labels)) {
                known.insert(pod.to_owned());
                rings.insert(ring, record);
            }
        }
        let receivers = self.absent.iter().filter(|record| record.role() == Role::Receive);
        known.extend(
            receivers
                .flat_map(|record| record.data.keys())
                .filter_map(|labels| Some(self.pod_of(labels)?.0.to_owned())),
        );
        let stores = self.records().filter(|record| record.is_store() && !rings.is_empty());
        let mut unseen = BTreeMap::new();
        let recent = Vec::from_iter(stores.flat_map(|store| &store.data).filter(|(_, blocks)| blocks.maxt >= oldest));
        let pods = recent.iter().filter_map(|(labels, _)| self.pod_of(labels));
        let peers = HashMap::<_, _>::from_iter(pods.filter_map(|(pod, ring)| Some((pod, *rings.get(&ring)?))));
        for (labels, blocks) in recent {
            if let Some((pod, _)) = self.pod_of(labels)
                && let Some(peer) = peers.get(pod)
                && !known.contains(pod)
                && self.declared_gone(pod).is_none()
            {
                let record = unseen.entry(pod).or_insert_with(|| Record {
                    names: peer.names.clone(),
                    component: peer.component.clone(),
                    instance: UNSEEN.to_owned(),
                    apis: vec![Api::Store],
                    data: BTreeMap::new(),
                    state: State::Withdrawn,
                    ..Record::new(pod, &EndpointInfo::default(), self.started)
                });
                record.data.insert(labels.clone(), TimeRange::new(blocks.maxt, i64::MAX));
            }
        }
        unseen.into_values().collect()
    }
}
