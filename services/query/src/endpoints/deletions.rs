//! The deletions that stores announce, and the series to which each applies.
//!
//! A deletion belongs to one bucket. It applies to the streams of that bucket at all endpoints, because sidecars and receivers upload their
//! samples there. The series of other buckets stay, although they may match the selector.

use super::Endpoints;
use farview_channels::Peer;
use farview_model::{Labels, Matcher, OpenDeletion, TimeRange};
use farview_storeapi::{EndpointInfo, Role};
use std::collections::BTreeSet;

/// A deletion, and the streams in which its samples are hidden.
#[derive(Debug, Clone)]
pub(crate) struct Hidden {
    pub(crate) open: OpenDeletion,
    /// The external labels of the streams of its bucket, without replica labels.
    own: BTreeSet<Labels>,
    /// The external labels of other streams. Their series may have the labels of an own stream too, as the results of a global ruler do.
    foreign: BTreeSet<Labels>,
}

fn includes(labels: &Labels, stream: &Labels) -> bool {
    stream.iter().all(|(name, value)| labels.get(name) == Some(value))
}

fn without(labels: &Labels, replica_labels: &[String]) -> Labels {
    labels.without(|name| replica_labels.iter().any(|label| label == name))
}

impl Hidden {
    /// Finds the streams of a deletion. `all` are the announcements of all endpoints.
    fn new(open: &OpenDeletion, all: &[&EndpointInfo], replica_labels: &[String]) -> Self {
        let is_own = |info: &&&EndpointInfo| info.deletions.contains(open);
        // Stores of older versions announce only the streams that they serve.
        let own = all.iter().filter(is_own).flat_map(|info| info.bucket_streams.iter().chain(&info.label_sets));
        let mut exact: BTreeSet<&Labels> = own.collect();
        let stores = all.iter().filter(|info| info.role() == Role::Store);
        let in_buckets: BTreeSet<&Labels> = stores.flat_map(|info| &info.label_sets).collect();
        // A pushed stream is in no bucket until its first block is uploaded. The other streams of its receiver show which one it will be.
        let is_only_bucket = all.iter().all(|info| info.role() != Role::Store || is_own(&info));
        let mut pushed = Vec::new();
        for store in all.iter().filter(|info| info.is_journal_member()).flat_map(|info| &info.store) {
            let streams = store.tsdbs.iter().map(|tsdb| &tsdb.labels);
            if is_only_bucket || streams.clone().any(|set| exact.contains(set)) {
                pushed.extend(streams.filter(|set| !in_buckets.contains(set)));
            }
        }
        exact.extend(pushed);
        let own: BTreeSet<Labels> = exact.iter().map(|set| without(set, replica_labels)).collect();
        let is_foreign = |set: &&Labels| {
            !exact.contains(set)
                && (in_buckets.contains(set) || !own.contains(&without(set, replica_labels)))
                && !exact.iter().any(|stream| includes(stream, set))
        };
        let foreign = all.iter().flat_map(|info| &info.label_sets).filter(is_foreign).cloned().collect();
        Self { open: open.clone(), own, foreign }
    }

    /// Returns the deletion for series from which these labels have been removed.
    pub(crate) fn without(mut self, replica_labels: &[String]) -> Self {
        self.own = self.own.iter().map(|set| without(set, replica_labels)).collect();
        self
    }

    /// Returns whether samples of a series are hidden.
    pub(crate) fn matches(&self, labels: &Labels) -> bool {
        self.open.deletion.matches(labels)
            && self.own.iter().any(|stream| includes(labels, stream))
            && !self.foreign.iter().any(|stream| includes(labels, stream))
    }

    /// Returns whether some endpoint has streams to which the deletion does not apply.
    pub(crate) fn spares_streams(&self) -> bool {
        !self.foreign.is_empty() || self.own.is_empty()
    }

    fn may_affect(&self, matchers: &[Matcher]) -> bool {
        let is_selected = |stream: &Labels| {
            matchers.iter().all(|matcher| stream.get(matcher.name()).is_none_or(|value| matcher.matches(value)))
        };
        self.own.iter().any(is_selected)
    }
}

/// Reports whether `one` is a store of the same bucket as `other`, and has not listed it earlier.
fn is_later_view(one: &EndpointInfo, other: &EndpointInfo) -> bool {
    let is_same_group = one.shards.as_ref().zip(other.shards.as_ref()).is_some_and(|(a, b)| a.group == b.group);
    one.role() == Role::Store
        && one.listed_until >= other.listed_until
        && (is_same_group || one.label_sets.iter().any(|labels| other.label_sets.contains(labels)))
}

impl Endpoints {
    /// Returns the deletions that may concern a selector.
    pub(crate) fn deletions(&self, matchers: &[Matcher], range: TimeRange) -> Vec<Hidden> {
        let peers = self.peers.peers();
        // An unavailable store cannot announce that a deletion was cancelled.
        let is_superseded = |info: &EndpointInfo| {
            let mut others = peers.peers().iter().filter_map(Peer::live);
            others.any(|live| !live.identity.has_handed_over() && is_later_view(&live.identity, info))
        };
        let is_valid = |peer: &Peer<_>, info: &EndpointInfo| {
            !info.deletions.is_empty() && (peer.live().is_some() && !info.has_handed_over() || !is_superseded(info))
        };
        let valid = peers.peers().iter().filter_map(|peer| peer.identity().filter(|info| is_valid(peer, info)));
        let valid = Vec::from_iter(valid);
        let mut open: Vec<&OpenDeletion> = Vec::new();
        for one in valid.iter().flat_map(|info| &info.deletions) {
            if one.deletion.may_affect(matchers, range) && !open.contains(&one) {
                open.push(one);
            }
        }
        if open.is_empty() {
            return Vec::new();
        }
        let known = Vec::from_iter(peers.peers().iter().filter_map(Peer::identity));
        let all: Vec<&EndpointInfo> = known.iter().map(|info| &**info).collect();
        let replica_labels = self.ledger.read().replica_labels().to_vec();
        let hidden = open.into_iter().map(|one| Hidden::new(one, &all, &replica_labels));
        hidden.filter(|hidden| hidden.may_affect(matchers)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_model::Deletion;
    use farview_storeapi::info::{StoreInfo, TsdbInfo};

    fn labels(text: &str) -> Labels {
        Labels::from_pairs(text.split(',').filter_map(|pair| pair.split_once('=')))
    }

    fn endpoint(component: &str, stream: &str) -> EndpointInfo {
        EndpointInfo { component: component.to_owned(), label_sets: vec![labels(stream)], ..EndpointInfo::default() }
    }

    #[test]
    fn a_new_tenant_belongs_to_the_bucket_of_its_receiver() {
        let deletion = Deletion { matchers: vec![Matcher::equal("job", "shop")], range: TimeRange::ALL };
        let open = OpenDeletion { id: "1".to_owned(), deletion };
        let receiver = |site: &str| {
            let label_sets = Vec::from(["old", "new"].map(|tenant| labels(&format!("site={site},tenant={tenant}"))));
            let tsdbs = label_sets.iter().map(|set| TsdbInfo { labels: set.clone(), range: TimeRange::ALL }).collect();
            let store = StoreInfo {
                range: TimeRange::ALL,
                supports_sharding: true,
                supports_without_replica_labels: true,
                tsdbs,
            };
            EndpointInfo { label_sets, store: Some(store), shards: Some(Default::default()), ..endpoint("receive", "") }
        };
        let all = [
            &EndpointInfo { deletions: vec![open.clone()], ..endpoint("store", "site=east,tenant=old") },
            &endpoint("store", "site=west,tenant=old"),
            &receiver("east"),
            &receiver("west"),
        ];
        let hidden = Hidden::new(&open, &all, &[]);
        let is_hidden = |site| hidden.matches(&labels(&format!("job=shop,site={site},tenant=new")));
        assert_eq!(["east", "west"].map(is_hidden), [true, false]);
    }

    #[test]
    fn a_deletion_applies_to_the_streams_of_its_bucket() {
        let deletion = Deletion { matchers: vec![Matcher::equal("job", "shop")], range: TimeRange::ALL };
        let open = OpenDeletion { id: "1".to_owned(), deletion };
        let all = [
            &EndpointInfo { deletions: vec![open.clone()], ..endpoint("store", "cluster=dev,replica=a") },
            &endpoint("sidecar", "cluster=dev,replica=new"),
            &endpoint("store", "cluster=dev,replica=elsewhere"),
            &endpoint("store", "ruler=global"),
            &endpoint("sidecar", "cluster=prod,replica=a"),
        ];
        let hidden = Hidden::new(&open, &all, &["replica".to_owned()]);
        for (stream, is_hidden) in [
            ("cluster=dev", true),
            ("cluster=dev,replica=a", true),
            ("cluster=dev,replica=new", true),
            ("cluster=dev,replica=elsewhere", false),
            ("cluster=dev,ruler=global", false),
            ("cluster=prod,replica=a", false),
        ] {
            assert_eq!(hidden.matches(&labels(&format!("job=shop,{stream}"))), is_hidden, "{stream}");
        }
        assert!(!hidden.may_affect(&[Matcher::equal("cluster", "prod")]));
    }
}
