//! The deletions that stores announce, and the series to which each applies.
//!
//! A deletion belongs to one bucket. It applies to the streams of that bucket, also at the sidecars and receivers that upload there. The endpoints
//! of other buckets keep their series, even if they have the same external labels. Endpoints that do not name a known bucket, such as those of
//! Thanos, are judged by their labels alone.

use super::{Endpoint, Endpoints};
use crate::ledger::without;
use farview_channels::Peer;
use farview_model::{Labels, Matcher, OpenDeletion, TimeRange};
use farview_storeapi::{EndpointInfo, Role};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A deletion, and the streams in which its samples are hidden.
#[derive(Debug, Clone)]
pub(crate) struct Hidden {
    pub(crate) open: OpenDeletion,
    /// The external labels of the streams of its bucket, without replica labels.
    own: BTreeSet<Labels>,
    /// The external labels of other streams. Their series may have the labels of an own stream too, as the results of a global ruler do.
    foreign: BTreeSet<Labels>,
    /// The IDs of the buckets whose stores do not announce the deletion.
    other_buckets: BTreeSet<u64>,
    /// Whether its stores are behind another query service, which hides their samples itself.
    is_indirect: bool,
}

impl Hidden {
    /// Finds the streams of a deletion. `all` are the announcements of all endpoints.
    fn new(open: &OpenDeletion, all: &[&EndpointInfo], replica_labels: &[String]) -> Self {
        let is_own = |info: &&&EndpointInfo| info.deletions.contains(open);
        // Stores of older versions announce only the streams that they serve.
        let own = all.iter().filter(is_own).flat_map(|info| info.bucket_streams.iter().chain(&info.label_sets));
        let mut exact: BTreeSet<&Labels> = own.collect();
        let stores = all.iter().filter(|info| info.role() == Role::Store);
        let in_buckets: BTreeSet<&Labels> = stores.clone().flat_map(|info| &info.label_sets).collect();
        // One bucket can have several IDs, because a server can have several names.
        let own_buckets =
            BTreeSet::from_iter(all.iter().filter(is_own).map(|info| info.bucket_id).filter(|id| *id != 0));
        let other_buckets = stores.map(|info| info.bucket_id).filter(|id| *id != 0 && !own_buckets.contains(id));
        let other_buckets = BTreeSet::from_iter(other_buckets);
        // Two buckets can also have one ID, if each cluster has a server of that name. Then a store with this ID lacks the deletion.
        let is_ambiguous =
            |id| all.iter().any(|info| info.role() == Role::Store && info.bucket_id == id && !is_own(&info));
        let uploaders = all.iter().filter(|info| info.role().has_own_data() && own_buckets.contains(&info.bucket_id));
        for store in uploaders.filter(|info| !is_ambiguous(info.bucket_id)).flat_map(|info| &info.store) {
            exact.extend(store.tsdbs.iter().map(|tsdb| &tsdb.labels));
        }
        // A receiver may know the bucket by another name. Its other streams then show where the first block of a new one will go.
        let is_only_bucket = all.iter().all(|info| info.role().has_own_data() || is_own(&info));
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
                && !exact.iter().any(|stream| stream.includes(set))
        };
        let foreign = all.iter().flat_map(|info| &info.label_sets).filter(is_foreign).cloned().collect();
        Self { open: open.clone(), own, foreign, other_buckets, is_indirect: false }
    }

    /// Returns whether samples of an endpoint may be hidden.
    pub(crate) fn applies_to(&self, endpoint: &Endpoint) -> bool {
        endpoint.info.as_ref().is_none_or(|info| {
            let hides_itself = info.deleting_stores.iter().any(|store| store.deletions.contains(&self.open));
            !self.other_buckets.contains(&info.bucket_id)
                && !hides_itself
                && (!self.is_indirect || info.role().has_own_data())
        })
    }

    /// Returns a remark about an endpoint that has blocks of the same streams, which may be those of another bucket.
    pub(crate) fn remark_about(&self, endpoint: &Endpoint) -> Option<String> {
        let info = endpoint.info.as_ref()?;
        let is_unknown = !info.role().has_own_data() && info.bucket_id == 0 && !info.deletions.contains(&self.open);
        let has_stream = || info.label_sets.iter().any(|set| self.own.iter().any(|stream| set.includes(stream)));
        (is_unknown && has_stream()).then(|| {
            format!(
                "deletion {} also hides the matching samples of {}, which has the same external labels and does not name its bucket",
                self.open.id, endpoint.address
            )
        })
    }

    /// Returns the deletion for series from which these labels have been removed.
    pub(crate) fn without(mut self, replica_labels: &[String]) -> Self {
        self.own = self.own.iter().map(|set| without(set, replica_labels)).collect();
        self
    }

    /// Returns whether samples of a series are hidden.
    pub(crate) fn matches(&self, labels: &Labels) -> bool {
        self.open.deletion.matches(labels)
            && self.own.iter().any(|stream| labels.includes(stream))
            && !self.foreign.iter().any(|stream| labels.includes(stream))
    }

    /// Returns whether some endpoint has streams to which the deletion does not apply.
    pub(crate) fn spares_streams(&self) -> bool {
        !self.foreign.is_empty() || self.own.is_empty() || !self.other_buckets.is_empty() || self.is_indirect
    }

    /// Returns whether a selector may match one of its streams.
    pub(crate) fn may_affect(&self, matchers: &[Matcher]) -> bool {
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
        && (one.bucket_id == other.bucket_id || one.bucket_id == 0 || other.bucket_id == 0)
        && one.listed_until >= other.listed_until
        && (is_same_group || one.label_sets.iter().any(|labels| other.label_sets.contains(labels)))
}

impl Endpoints {
    /// Returns the announcements of the stores that have deletions.
    fn with_deletions(&self) -> Vec<Arc<EndpointInfo>> {
        let peers = self.peers.peers();
        // An unavailable store cannot announce that a deletion was cancelled.
        let is_superseded = |info: &EndpointInfo| {
            let mut others = peers.peers().iter().filter_map(Peer::live);
            others.any(|live| !live.identity.has_handed_over() && is_later_view(&live.identity, info))
        };
        let is_valid = |peer: &Peer<_>, info: &EndpointInfo| {
            !info.deletions.is_empty() && (peer.live().is_some() && !info.has_handed_over() || !is_superseded(info))
        };
        peers.peers().iter().filter_map(|peer| peer.identity().filter(|info| is_valid(peer, info))).collect()
    }

    /// Describes these stores to the query services above, whose sidecars and receivers may upload to the same buckets.
    pub(crate) fn deleting_stores(&self) -> Vec<EndpointInfo> {
        let brief = |info: Arc<EndpointInfo>| EndpointInfo {
            store: None,
            leaf: None,
            shards: None,
            ..EndpointInfo::clone(&info)
        };
        self.with_deletions().into_iter().map(brief).collect()
    }

    /// Returns the deletions that may concern a selector.
    pub(crate) fn deletions(&self, matchers: &[Matcher], range: TimeRange) -> Vec<Hidden> {
        let direct = self.with_deletions();
        let known = self.announcements();
        let has_uploaders = known.iter().any(|info| info.role().has_own_data());
        let indirect = known.iter().filter(|_| has_uploaders).flat_map(|info| &info.deleting_stores);
        let mut open: Vec<&OpenDeletion> = Vec::new();
        for one in direct.iter().map(Arc::as_ref).chain(indirect.clone()).flat_map(|info| &info.deletions) {
            if one.deletion.may_affect(matchers, range) && !open.contains(&one) {
                open.push(one);
            }
        }
        if open.is_empty() {
            return Vec::new();
        }
        let all = Vec::from_iter(known.iter().map(Arc::as_ref).chain(indirect));
        let replica_labels = self.ledger.read().replica_labels().to_vec();
        let hidden = open.into_iter().map(|one| Hidden {
            is_indirect: !direct.iter().any(|info| info.deletions.contains(one)),
            ..Hidden::new(one, &all, &replica_labels)
        });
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

    #[test]
    fn a_server_without_blocks_belongs_to_the_bucket_that_it_names() {
        let deletion = Deletion { matchers: vec![Matcher::equal("job", "shop")], range: TimeRange::ALL };
        let open = OpenDeletion { id: "1".to_owned(), deletion };
        let sidecar = |stream: &str, bucket_id| {
            let range = TimeRange::ALL;
            let tsdbs = vec![TsdbInfo { labels: labels(stream), range }];
            let store = StoreInfo { range, supports_sharding: true, supports_without_replica_labels: true, tsdbs };
            EndpointInfo { store: Some(store), bucket_id, ..endpoint("sidecar", stream) }
        };
        let all = [
            &EndpointInfo { deletions: vec![open.clone()], bucket_id: 1, ..endpoint("store", "site=old") },
            &sidecar("site=new", 1),
            &sidecar("site=other", 2),
        ];
        let hidden = Hidden::new(&open, &all, &[]);
        assert_eq!(
            ["new", "other"].map(|site| hidden.matches(&labels(&format!("job=shop,site={site}")))),
            [true, false]
        );
    }
}
