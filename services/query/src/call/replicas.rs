//! Groups endpoints with the same data. One of them is queried, and the others are used for hedged requests and
//! failover.
//!
//! Endpoints announce an identifier of their data ([`data_identity`](farview_storeapi::EndpointInfo::data_identity)), so that nothing must be
//! configured. Stores of Thanos do not announce it, and each of them is queried.

use crate::endpoints::{Endpoint, data_identity};
use farview_channels::less_busy_first;
use farview_model::Slots;
use farview_storeapi::fingerprints::hash;
use farview_storeapi::{EndpointInfo, Role, ShardsInfo};
use std::collections::BTreeMap;

/// Reason for not querying a replica.
pub(crate) const REPLICA_QUERIED: &str = "another store with the same data is queried";

/// Endpoints with the same data.
pub(crate) struct Group {
    /// The endpoints, in the order in which they are tried.
    pub(crate) replicas: Vec<Endpoint>,
    /// Slots to request from stores that divide the blocks among each other.
    pub(crate) slots: Option<Slots>,
}

/// Groups endpoints with the same data, the least busy first. Stores that divide the blocks among each other are in
/// several groups, one for each set of slots that the same stores have.
pub(crate) fn group(endpoints: Vec<Endpoint>) -> Vec<Group> {
    let (divided, whole): (Vec<_>, Vec<_>) = endpoints.into_iter().partition(|endpoint| shards(endpoint).is_some());
    let mut groups = group_by_slots(&divided);
    let mut by_data: BTreeMap<String, usize> = BTreeMap::new();
    for endpoint in whole {
        let data = endpoint.live.as_ref().map(|live| identity(&live.identity)).unwrap_or_default();
        if data.is_empty() {
            groups.push(Group { replicas: vec![endpoint], slots: None });
            continue;
        }
        let at = *by_data.entry(data).or_insert_with(|| {
            groups.push(Group { replicas: Vec::new(), slots: None });
            groups.len() - 1
        });
        groups[at].replicas.push(endpoint);
    }
    for group in &mut groups {
        less_busy_first(&mut group.replicas, |endpoint| endpoint.peer.load());
    }
    groups
}

/// Returns a text that is equal for endpoints with the same data, or an empty one. The version of a query service covers its endpoints. One
/// that is no leaf may hide or change series.
fn identity(info: &EndpointInfo) -> String {
    match data_identity(info) {
        "" if info.role() == Role::Query && info.leaf.is_some() => {
            let missing = Vec::from_iter(info.missing.iter().map(|one| (&one.endpoint, one.replica_answers)));
            format!("query-{:x}", hash((info.data_version, &info.label_sets, missing)))
        }
        own => own.to_owned(),
    }
}

/// Like [`group`]. The `spares` are tried last, and never on their own.
pub(crate) fn group_with_spares(mut endpoints: Vec<Endpoint>, spares: &[Endpoint]) -> Vec<Group> {
    endpoints.extend_from_slice(spares);
    let is_spare = |endpoint: &Endpoint| spares.iter().any(|spare| spare.address == endpoint.address);
    let mut groups = group(endpoints);
    groups.retain(|group| !group.replicas.iter().all(is_spare));
    groups.iter_mut().for_each(|group| group.replicas.sort_by_key(is_spare));
    groups
}

/// Returns the slots that an available endpoint announces.
pub(crate) fn shards(endpoint: &Endpoint) -> Option<&ShardsInfo> {
    endpoint.live.as_ref()?.identity.shards.as_ref()
}

/// Reports whether two stores serve a slot with different blocks, as they do until both have loaded a new block.
pub(crate) fn have_different_blocks(a: &Endpoint, b: &Endpoint) -> bool {
    let Some((a, b)) = shards(a).zip(shards(b)).filter(|(a, b)| a.group == b.group) else { return false };
    let own: BTreeMap<u8, &u64> = a.slots.iter().zip(&a.identities).collect();
    b.slots.iter().zip(&b.identities).any(|(slot, identity)| own.get(&slot).is_some_and(|own| *own != identity))
}

/// Divides the slots among the stores that serve them, so that no block is queried twice.
fn group_by_slots(stores: &[Endpoint]) -> Vec<Group> {
    // The usual receiver or ruler is alone.
    if let [only] = stores
        && let Some(shards) =
            shards(only).filter(|shards| !shards.identities.is_empty() && !shards.identities.contains(&0))
    {
        return vec![Group { replicas: vec![only.clone()], slots: Some(shards.slots) }];
    }
    // Stores with the same blocks, by slot. A store that has loaded another block than the others has an entry of its
    // own and is queried too.
    let mut by_slot: BTreeMap<(&str, u8, u64), Vec<usize>> = BTreeMap::new();
    for (at, store) in stores.iter().enumerate() {
        let Some(shards) = shards(store) else { continue };
        for (slot, identity) in shards.slots.iter().zip(&shards.identities).filter(|(_, identity)| **identity != 0) {
            by_slot.entry((&shards.group, slot, *identity)).or_default().push(at);
        }
    }
    let mut parts: BTreeMap<Vec<usize>, Slots> = BTreeMap::new();
    for ((_, slot, _), holders) in by_slot {
        parts.entry(holders).or_default().insert(slot);
    }
    let group = |(holders, slots): (Vec<usize>, Slots)| Group {
        replicas: holders.into_iter().map(|at| stores[at].clone()).collect(),
        slots: Some(slots),
    };
    parts.into_iter().map(group).collect()
}
