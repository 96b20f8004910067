//! Finds pushed samples that have left the memory of the receivers, and whose blocks no store serves.
//!
//! A receiver of Thanos serves its blocks for `--tsdb.retention`. Its installation may therefore have no store for them, or one with `--max-time`.

use super::Endpoint;
use super::selector::Selector;
use crate::ledger::{Api, EndpointCriteria, Ledger, Missing};
use farview_model::{Labels, TimeRange};
use farview_storeapi::{Component, EndpointInfo, Inherited, Role};

/// Returns the time until which matching samples are not served, in ms.
pub(super) fn until(
    all: &[Endpoint],
    ledger: &Ledger,
    missing: &[Missing],
    selector: &Selector,
    criteria: &EndpointCriteria<'_>,
) -> Option<i64> {
    // The ledger reports the stores that are away.
    if criteria.api != Api::Store || missing.iter().any(|one| one.component == Component::STORE && !one.replica_answers)
    {
        return None;
    }
    let may_serve = |endpoint: &Endpoint| match endpoint.info.as_ref().map(|info| info.role()) {
        Some(Role::Sidecar | Role::Receive | Role::Rule) => false,
        Some(Role::Store) => endpoint.live.is_none(),
        Some(Role::Query | Role::Other) => true,
        None => ledger.may_serve_blocks(&endpoint.address),
    };
    let knows_all_stores = !all.iter().any(may_serve);
    let announced = || all.iter().filter_map(|endpoint| endpoint.info.as_deref());
    let unserved = announced().filter_map(|receiver| {
        let shards = receiver.shards.as_ref().filter(|_| knows_all_stores)?;
        let in_blocks = shards.in_blocks.filter(|range| range.overlaps(criteria.range))?;
        receiver.label_sets.iter().find(|set| criteria.may_match(set))?;
        let stores = Vec::from_iter(announced().filter(|info| info.role() == Role::Store));
        if stores.is_empty() {
            return Some(in_blocks);
        }
        // Without a recent block, the retention may have deleted all of them.
        let newest = shards.newest_block?;
        let common = shards.common_labels.as_ref()?;
        let stores =
            stores.into_iter().filter(|store| store.label_sets.iter().any(|set| may_be_of(set, receiver, common)));
        let served = stores.map(|store| store.range().maxt).max().unwrap_or(i64::MIN);
        (served < newest).then(|| TimeRange::new(served + 1, in_blocks.maxt))
    });
    let inherited = announced().filter(|member| criteria.may_select(&member.metric_names)).filter_map(|member| {
        let inherited =
            member.shards.as_ref()?.inherited.as_ref().filter(|volume| volume.times.overlaps(criteria.range))?;
        let mut live = all.iter().filter_map(|endpoint| Some(&*endpoint.live.as_ref()?.identity));
        let is_wanted = |set: &Labels| criteria.may_match(set) && selector.keeps(set);
        let has_replica = member.role() == Role::Rule && live.any(|other| is_ruler_with(other, inherited, criteria));
        (!has_replica && ledger.lacks_blocks_of(member, is_wanted, farview_host::now())).then_some(inherited.times)
    });
    unserved.chain(inherited).filter(|range| range.overlaps(criteria.range)).map(|range| range.maxt).max()
}

/// Reports whether an endpoint is a ruler of Thanos that has, as a replica, the requested results on the volume of another one. With a
/// warning, all of its rules would fail.
fn is_ruler_with(endpoint: &EndpointInfo, inherited: &Inherited, criteria: &EndpointCriteria<'_>) -> bool {
    let shared = |set: &Labels| set.without(|name| criteria.replica_labels.iter().any(|label| label == name));
    let is_replica = |own: &Labels| endpoint.label_sets.iter().any(|set| shared(set) == shared(own));
    let needed_from = criteria.range.mint.max(inherited.times.mint);
    endpoint.role() == Role::Rule
        && endpoint.version.is_empty()
        && inherited.label_sets.iter().all(is_replica)
        && endpoint.store.as_ref().is_some_and(|store| store.range.mint <= needed_from)
}

/// Returns a label that series had with Thanos and have lost at the takeover, if a request reads both times and does not join them.
pub(super) fn lost_label(all: &[Endpoint], criteria: &EndpointCriteria<'_>) -> Option<String> {
    let announced = all.iter().filter_map(|endpoint| endpoint.info.as_deref());
    announced.filter(|member| criteria.api == Api::Store && criteria.may_select(&member.metric_names)).find_map(
        |member| {
            let inherited = member.shards.as_ref()?.inherited.as_ref()?;
            if inherited.times.is_empty() || !criteria.range.contains(inherited.times.maxt) {
                return None;
            }
            let streams = member.store.as_ref()?.tsdbs.iter().map(|stream| &stream.labels);
            streams.filter(|stream| !stream.is_empty() && criteria.may_match(stream)).find_map(|stream| {
                let earlier = inherited.label_sets.iter().find(|set| set.includes(stream))?;
                let is_lost = |name: &&str| {
                    stream.get(name).is_none() && !criteria.replica_labels.iter().any(|label| label == name)
                };
                earlier.iter().map(|(name, _)| name).find(is_lost).map(str::to_owned)
            })
        },
    )
}

/// Returns the series that the selector has kept with Thanos, and drops because they have lost a label at the takeover.
pub(super) fn unselected(all: &[Endpoint], selector: &Selector, criteria: &EndpointCriteria<'_>) -> Option<Missing> {
    all.iter().filter(|_| criteria.api == Api::Store).find_map(|endpoint| {
        let member = endpoint.info.as_deref()?;
        let inherited = member.shards.as_ref()?.inherited.as_ref()?;
        let was_kept =
            |stream: &Labels| inherited.label_sets.iter().any(|set| set.includes(stream) && selector.keeps(set));
        let mut streams = member.store.as_ref()?.tsdbs.iter().map(|stream| &stream.labels);
        let labels =
            streams.find(|stream| !selector.keeps(stream) && criteria.may_match(stream) && was_kept(stream))?;
        Some(Missing {
            address: endpoint.address.clone(),
            component: member.component.clone(),
            labels: labels.clone(),
            since: std::time::UNIX_EPOCH + std::time::Duration::from_millis(inherited.times.maxt.max(0).unsigned_abs()),
            problem:
                "--selector.relabel-config needs a label that only the receivers of Thanos add; select by another label"
                    .to_owned(),
            replica_answers: false,
            unknown: false,
            is_journal: false,
            gaps: Vec::new(),
            last_scrape: None,
        })
    })
}

/// Reports whether stores have blocks of a receiver, and all of them have listed the bucket after a time, in Unix ms.
pub(crate) fn has_listed(all: &[Endpoint], receiver: &Endpoint, time: i64) -> bool {
    let Some(receiver) = receiver.info.as_deref() else { return false };
    let Some(common) = receiver.shards.as_ref().and_then(|shards| shards.common_labels.as_ref()) else { return false };
    let live = all.iter().filter_map(|endpoint| Some(&endpoint.live.as_ref()?.identity));
    let stores = Vec::from_iter(live.filter(|info| info.role() == Role::Store));
    let own = stores.iter().filter(|store| store.label_sets.iter().any(|set| may_be_of(set, receiver, common)));
    // The block may belong to a member that has no other block of the receiver.
    let with_members = own.flat_map(|own| {
        let is_member = |other: &EndpointInfo| own.shards.iter().zip(&other.shards).any(|(a, b)| a.group == b.group);
        stores.iter().filter(move |other| is_member(other)).chain([own])
    });
    with_members.map(|store| store.listed_until).min() > Some(time)
}

/// Reports whether a receiver may have written blocks with these labels. Their tenant may have stopped sending, and the compactor may have removed
/// replica labels.
fn may_be_of(block: &Labels, receiver: &EndpointInfo, common: &Labels) -> bool {
    let mut streams = receiver.label_sets.iter().filter(|set| *set != common);
    let has_tenant =
        |stream: &Labels| stream.iter().any(|(name, _)| common.get(name).is_none() && block.get(name).is_some());
    common.iter().all(|(name, value)| block.get(name).is_none_or(|own| own == value))
        && streams.next().is_none_or(has_tenant)
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_storeapi::StoreInfo;

    #[test]
    fn only_a_replica_with_the_requested_times_stands_in_for_the_volume_of_a_ruler() {
        let labels = |ruler, replica| vec![Labels::from_pairs([("replica", replica), ("ruler", ruler)])];
        let inherited = Inherited {
            last_times: Vec::new(),
            first_times: Vec::new(),
            label_sets: labels("global", "a"),
            times: TimeRange::new(0, 900),
            lost: TimeRange::EMPTY,
            uploaded: 0,
        };
        let replica_labels = ["replica".to_owned()];
        let criteria = EndpointCriteria {
            replica_labels: &replica_labels,
            range: TimeRange::new(500, 1_000),
            ..EndpointCriteria::ALL
        };
        let stands_in = |ruler, mint: Option<i64>| {
            let store = mint.map(|mint| StoreInfo {
                range: TimeRange::new(mint, i64::MAX),
                supports_sharding: true,
                supports_without_replica_labels: true,
                tsdbs: Vec::new(),
            });
            let info = EndpointInfo {
                component: "rule".to_owned(),
                label_sets: labels(ruler, "b"),
                store,
                ..EndpointInfo::default()
            };
            is_ruler_with(&info, &inherited, &criteria)
        };
        assert!(stands_in("global", Some(500)));
        assert!(!stands_in("global", Some(501)) && !stands_in("global", None) && !stands_in("other", Some(0)));
    }
}
