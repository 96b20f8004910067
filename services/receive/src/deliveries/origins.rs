//! Decides whether series that name one sender may come from another one.
//!
//! For example, Argo CD in the cluster `west` exports series with `cluster="east"`. They stop when `west` is silent.

use super::scrapes::was_due;
use super::targets::{Key, Target, Targets};
use farview_model::{Labels, Matcher, Slots, TimeRange};
use std::collections::{BTreeMap, BTreeSet};

/// The targets of a sender by job and instance, each with its shard.
type ByName<'a> = BTreeMap<[&'a str; 2], Vec<(&'a Key, &'a Target<'a>)>>;

pub(super) struct Origins<'a> {
    senders: BTreeMap<&'a Labels, ByName<'a>>,
    late: BTreeSet<Key>,
    /// For a sender and a job without targets: whether any of its series goes on.
    running_jobs: BTreeMap<(Labels, String), bool>,
}

impl<'a> Origins<'a> {
    pub(super) fn new(targets: &'a Targets<'a>, late: BTreeSet<Key>) -> Self {
        let mut senders: BTreeMap<&Labels, ByName<'_>> = BTreeMap::new();
        for (key, all) in targets {
            let by_name = senders.entry(&key.0).or_default();
            all.iter()
                .for_each(|target| by_name.entry([target.job(), target.instance()]).or_default().push((key, target)));
        }
        Self { senders, late, running_jobs: BTreeMap::new() }
    }

    /// Returns whether the series of a job and instance that name the sender `named` may be from `silent`, which has stopped at these times.
    pub(super) fn may_be_from(&mut self, silent: &Labels, stopped: TimeRange, named: &Labels, name: [&str; 2]) -> bool {
        let Some(theirs) = self.senders.get(named) else { return true };
        if let Some(all) = theirs.get(&name) {
            // A sender that has stopped as a whole is judged by itself.
            let goes_on = || {
                theirs
                    .values()
                    .flatten()
                    .any(|(_, target)| target.last() > stopped.maxt || !was_due(target, stopped.maxt))
            };
            return all.iter().any(|(key, target)| {
                !self.late.contains(*key)
                    && !target.series.has_ended()
                    && stopped.contains(target.last())
                    && was_due(target, stopped.maxt)
            }) && goes_on();
        }
        if self.senders.get(silent).is_some_and(|own| own.contains_key(&name)) {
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
