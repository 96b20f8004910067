//! Finds the shards and times that the stores of a bucket leave to each other, and that none of them has.

use super::UNKNOWN_FORMAT;
use super::containers::Container;
use farview_config::TimeOrDuration;
use farview_model::{HashSelection, TimeRange, hash_shard, hashed_labels};
use std::collections::BTreeMap;

/// A store in the manifests.
struct Store<'a> {
    container: &'a Container<'a>,
    times: TimeRange,
    /// By the hashed label.
    shards: BTreeMap<&'a str, HashSelection>,
}

impl<'a> Store<'a> {
    fn new(container: &'a Container<'a>, now: i64) -> Option<Self> {
        let time = |flag| Some(container.service.flag(flag).parse::<TimeOrDuration>().ok()?.millis(now));
        let rules = &container.selector;
        let shards = hashed_labels(rules).filter_map(|label| Some((label, hash_shard(rules, label)?))).collect();
        let times = TimeRange::new(time("min-time").unwrap_or(i64::MIN), time("max-time").unwrap_or(i64::MAX));
        (container.service.component == "store").then_some(Self { container, times, shards })
    }

    /// Reports whether its selector has a pattern on the IDs, or a `hashmod` that is not understood or has no effect.
    fn has_unknown_shard(&self) -> bool {
        let rules = &self.container.selector;
        rules.iter().any(|rule| rule.reads("__block_id") && rule.target_label().is_empty())
            || self.shards.len() < hashed_labels(rules).count()
            || self.shards.values().any(|shard| shard.modulus > 1 && shard.kept.len() as u64 == shard.modulus)
    }

    /// Describes the first result of the `hashmod` on a label that no store keeps at the middle of its times.
    fn unkept_shard(&self, label: &str, all: &[&Self], now: i64) -> Option<String> {
        let own = &self.shards[label];
        let time = self.times.mint.midpoint(self.times.maxt.min(now));
        let mut shards = Vec::new();
        for other in all.iter().filter(|other| other.times.contains(time)) {
            // A store without this hash may have all shards.
            let shard = other.shards.get(label)?;
            // One shard of a label may be divided further.
            shards.extend((shard.group == own.group || other.shards.len() != self.shards.len()).then_some(shard));
        }
        // The store with the larger modulus checks the shards of both.
        if shards.iter().any(|other| other.modulus > own.modulus) {
            return None;
        }
        shards.retain(|other| own.modulus.is_multiple_of(other.modulus));
        let is_kept = |result: &u64| shards.iter().any(|other| other.kept.contains(&(result % other.modulus)));
        let result = (0..own.modulus).find(|result| !is_kept(result))?;
        Some(format!("shard {result} of the hashmod on {label} with the modulus {}", own.modulus))
    }

    /// Describes the times between its end and the start of the next store.
    fn gap(&self, all: &[&Self]) -> Option<String> {
        let later = all.iter().filter(|other| other.times.maxt > self.times.maxt);
        let next = later.min_by_key(|other| other.times.mint)?;
        // Times in flags have whole seconds, as in 23:59:59.
        (next.times.mint > self.times.maxt.saturating_add(1_000)).then(|| {
            let end = self.container.service.flag("max-time");
            format!("the times between --max-time={end} and --min-time={}", next.container.service.flag("min-time"))
        })
    }
}

/// Adds the facts about the blocks without a store. `now` is in ms.
pub(super) fn compare(containers: &mut [Container<'_>], now: i64) {
    let stores = Vec::from_iter(containers.iter().map(|container| Store::new(container, now)));
    let endpoints = containers.iter().flat_map(|one| &one.service.query).flat_map(|query| &query.endpoints);
    let may_be_read = |store: &Store<'_>| {
        endpoints.clone().any(|endpoint| endpoint.service.as_ref().is_none_or(|id| *id == store.container.service.id))
    };
    let examine = |store: &Store<'_>| {
        let all = stores.iter().flatten().filter(|other| other.container.bucket == store.container.bucket);
        let all = Vec::from_iter(all.filter(|other| may_be_read(other) || !may_be_read(store)));
        let shards = store.shards.keys().filter_map(|label| store.unkept_shard(label, &all, now));
        (Vec::from_iter(shards.chain(store.gap(&all))), store.has_unknown_shard())
    };
    let found = Vec::from_iter(stores.iter().map(|store| store.as_ref().map(examine).unwrap_or_default()));
    for (Container { service, .. }, (blocks, is_unknown)) in containers.iter_mut().zip(found) {
        service.left_to_nobody = blocks;
        service.unknown.extend(is_unknown.then(|| format!("the shard in --selector.relabel-config: {UNKNOWN_FORMAT}")));
    }
}
