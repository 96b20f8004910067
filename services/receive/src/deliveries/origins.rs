//! Decides whether series that name one sender may come from another one.
//!
//! For example, Argo CD in the cluster `west` exports series with `cluster="east"`. They stop when `west` is silent.

use super::outage::LastSamples;
use super::scrapes::was_due;
use super::targets::{Key, Target, Targets};
use super::times::QUEUE_SPREAD;
use farview_model::{Labels, Matcher, Slots, TimeRange};
use std::collections::{BTreeMap, BTreeSet};

/// The targets of a sender by job and instance, each with its shard.
type ByName<'a> = BTreeMap<[&'a str; 2], Vec<(&'a Key, &'a Target<'a>)>>;

pub(super) struct Origins<'a> {
    senders: BTreeMap<&'a Labels, ByName<'a>>,
    late: BTreeSet<Key>,
    steady: BTreeSet<Labels>,
    /// The labels whose series are followed by themselves, because they were [refused](super::refusals) or have [paused](super::pauses).
    refused: BTreeSet<Labels>,
    /// For a sender and a job without targets: whether any of its series goes on.
    running_jobs: BTreeMap<(Labels, String), bool>,
}

impl<'a> Origins<'a> {
    pub(super) fn new(
        targets: &'a Targets<'a>,
        late: BTreeSet<Key>,
        steady: BTreeSet<Labels>,
        refused: BTreeSet<Labels>,
    ) -> Self {
        let mut senders: BTreeMap<&Labels, ByName<'_>> = BTreeMap::new();
        for (key, all) in targets {
            let by_name = senders.entry(&key.0).or_default();
            all.iter()
                .for_each(|target| by_name.entry([target.job(), target.instance()]).or_default().push((key, target)));
        }
        Self { senders, late, steady, refused, running_jobs: BTreeMap::new() }
    }

    /// Returns whether the series of a job and instance that name the sender `named` may be from `silent`, whose outage `began` at
    /// one time, and whose series have `stopped` at others.
    pub(super) fn may_be_from(
        &mut self,
        silent: &Labels,
        (began, stopped): (i64, TimeRange),
        named: &Labels,
        name: [&str; 2],
        last: &LastSamples,
    ) -> bool {
        let own = self.senders.get(silent).and_then(|own| own.get(&name));
        if own.is_none() && self.refused.contains(named) {
            return false;
        }
        let Some(theirs) = self.senders.get(named) else { return true };
        if let Some(all) = theirs.get(&name) {
            // Both senders have a target with this name. The samples of one scrape have the same time.
            let has_stopped_alone = |(_, own): &(&Key, &Target<'_>)| {
                last.contains_key(&(own.last() / 1_000 * 1_000))
                    && all.iter().all(|(_, other)| other.last() > stopped.maxt)
            };
            if own.is_some_and(|own| own.iter().any(has_stopped_alone)) {
                return true;
            }
            let is_running =
                |(_, target): &(&Key, &Target<'_>)| target.last() > stopped.maxt || !was_due(target, stopped.maxt);
            // The other agent of a pair still scrapes the target.
            if all.iter().any(|one| is_running(one) && !one.1.series.has_ended()) {
                return false;
            }
            // Or it has removed the target meanwhile.
            let is_removed_by_twin = |(_, target): &(&Key, &Target<'_>)| {
                target.series.has_ended()
                    && target.last() >= stopped.mint
                    && all.iter().any(|(_, twin)| twin.stream.external() != target.stream.external())
            };
            if all.iter().any(is_removed_by_twin) {
                return false;
            }
            // A steady sender that has stopped as a whole is judged by itself.
            let goes_on = || theirs.values().flatten().any(is_running);
            // Nobody expects the others. A batch job has ended at another time, or has a name that the silent sender uses itself.
            let is_young_target = || {
                own.is_none()
                    && !self.steady.contains(named)
                    && all.iter().any(|(_, target)| !was_due(target, began - QUEUE_SPREAD))
            };
            return all.iter().any(|(key, target)| {
                !self.late.contains(*key) && !target.series.has_ended() && stopped.contains(target.last())
            }) && (goes_on() || is_young_target());
        }
        if own.is_some() {
            return true;
        }
        let [job, _] = name;
        let is_running = || {
            let streams = theirs.values().flatten().map(|(_, target)| (target.stream.external(), target.stream));
            BTreeMap::from_iter(streams).into_iter().any(|(external, stream)| {
                let own = named.iter().filter(|(name, _)| external.get(name).is_none()).chain([("job", job)]);
                let matchers = Vec::from_iter(own.map(|(name, value)| Matcher::equal(name, value)));
                !stream.select(&matchers, TimeRange::new(stopped.maxt + 1, i64::MAX), Slots::ALL).is_empty()
            })
        };
        !*self.running_jobs.entry((named.clone(), job.to_owned())).or_insert_with(is_running)
    }
}
