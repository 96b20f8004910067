//! Finds the shards and times that the stores of a bucket leave to each other, and that none of them has.

use super::containers::Container;
use farview_config::TimeOrDuration;
use farview_model::{HashSelection, TimeRange, hash_shard};

/// A store in the manifests.
struct Store<'a> {
    container: &'a Container<'a>,
    times: TimeRange,
    shard: Option<HashSelection>,
}

impl<'a> Store<'a> {
    fn new(container: &'a Container<'a>, now: i64) -> Option<Self> {
        let time = |flag| Some(container.service.flag(flag).parse::<TimeOrDuration>().ok()?.millis(now));
        // A shard that depends on the pod is unknown.
        let shard = hash_shard(&container.selector, "__block_id").filter(|shard| !shard.kept.is_empty());
        let times = TimeRange::new(time("min-time").unwrap_or(i64::MIN), time("max-time").unwrap_or(i64::MAX));
        (container.service.component == "store").then_some(Self { container, times, shard })
    }

    /// Describes the first result of its `hashmod` that no store keeps at the middle of its times.
    fn unkept_shard(&self, all: &[&Self], now: i64) -> Option<String> {
        let own = self.shard.as_ref()?;
        let time = self.times.mint.midpoint(self.times.maxt.min(now));
        let keeps = |other: &Self, result: u64| {
            let is_kept = |shard: &HashSelection| {
                shard.group == own.group
                    && own.modulus.is_multiple_of(shard.modulus)
                    && shard.kept.contains(&(result % shard.modulus))
            };
            other.times.contains(time) && other.shard.as_ref().is_none_or(is_kept)
        };
        // The store with the larger modulus checks the shards of both.
        let mut shards = all.iter().filter(|other| other.times.contains(time)).flat_map(|other| &other.shard);
        if shards.any(|other| other.group == own.group && other.modulus > own.modulus) {
            return None;
        }
        let result = (0..own.modulus).find(|result| !all.iter().any(|other| keeps(other, *result)))?;
        Some(format!("shard {result} of a hashmod with the modulus {}", own.modulus))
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
    let left_by = |store: &Store<'_>| {
        let all =
            Vec::from_iter(stores.iter().flatten().filter(|other| other.container.bucket == store.container.bucket));
        Vec::from_iter(store.unkept_shard(&all, now).into_iter().chain(store.gap(&all)))
    };
    let found = Vec::from_iter(stores.iter().map(|store| store.as_ref().map(left_by).unwrap_or_default()));
    for (container, blocks) in containers.iter_mut().zip(found) {
        container.service.left_to_nobody = blocks;
    }
}
