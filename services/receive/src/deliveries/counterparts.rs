//! Matches the targets and series of the agents of a pair.
//!
//! Targets are the same if they differ only in the labels of their agents. One of these is the external label of the stream. An agent can
//! have others, such as `zone`, which it adds to the series that lack them. Targets with a unique job and instance show these.
//! A member has only some slots, so it may not see the counterpart of a series.

use super::targets::Target;
use farview_head::Stream;
use farview_head::record::{self, RecordWriter};
use farview_model::{Labels, METRIC_NAME, Slots};
use std::collections::{BTreeMap, BTreeSet};

/// The replicas of a sender.
pub(super) struct Counterparts<'t, 'a> {
    targets: &'t [Target<'a>],
    /// For the external labels of each replica, its stream and its values of the other labels in which the replicas differ.
    replicas: BTreeMap<&'a Labels, (&'a Stream, Labels)>,
}

impl<'t, 'a> Counterparts<'t, 'a> {
    pub(super) fn of(targets: &'t [Target<'a>]) -> Self {
        let mut replicas = BTreeMap::new();
        let mut namesakes: BTreeMap<_, Vec<&Target<'_>>> = BTreeMap::new();
        for target in targets {
            replicas.entry(target.stream.external()).or_insert_with(|| (target.stream, Labels::empty()));
            namesakes.entry([target.job(), target.instance()]).or_default().push(target);
        }
        let is_unique = |all: &&Vec<&Target<'_>>| {
            all.len() == BTreeSet::from_iter(all.iter().map(|one| one.stream.external())).len()
        };
        for all in namesakes.values().filter(is_unique) {
            for target in all {
                // A new pod can get the address of one that has ended.
                let others =
                    || all.iter().filter(|other| other.first() <= target.last() && target.first() <= other.last());
                let differs = |(name, value): &(&str, &str)| {
                    *name != METRIC_NAME && others().any(|other| other.series.get(name) != Some(value))
                };
                let found = Labels::from_pairs(target.series.pairs().filter(differs));
                replicas.entry(target.stream.external()).and_modify(|(_, own)| *own = found.with(own));
            }
        }
        Self { targets, replicas }
    }

    pub(super) fn streams(&self) -> impl Iterator<Item = &'a Stream> {
        self.replicas.values().map(|(stream, _)| *stream)
    }

    /// Returns whether the replicas differ in a label.
    fn is_of_agent(&self, name: &str) -> bool {
        self.replicas.values().any(|(_, own)| own.get(name).is_some())
    }

    /// Returns the replicas of each target.
    pub(super) fn targets(&self) -> impl Iterator<Item = Vec<&'t Target<'a>>> + use<'t, 'a> {
        let mut all: BTreeMap<Labels, Vec<_>> = BTreeMap::new();
        for target in self.targets {
            let labels = target.series.labels().without(|name| name == METRIC_NAME || self.is_of_agent(name));
            all.entry(labels).or_default().push(target);
        }
        all.into_values()
    }

    /// Returns the other replicas of each target, by its [key](Target::key).
    pub(super) fn by_target(&self) -> BTreeMap<u64, Vec<&'t Target<'a>>> {
        let mut all = BTreeMap::new();
        for replicas in self.targets() {
            let others = |key: u64| replicas.iter().copied().filter(|other| other.key() != key).collect();
            all.extend(replicas.iter().map(|own| (own.key(), others(own.key()))));
        }
        all
    }

    /// Returns whether this member can compare a target with the `running` replicas. `others` are its counterparts in `slots`.
    ///
    /// Another member may have all series of a counterpart. One known replica is enough, because the series of each replica have other slots.
    /// No member would know all agents of a DaemonSet.
    pub(super) fn is_comparable(
        &self,
        own: &Target<'_>,
        others: &[&Target<'_>],
        running: &[&Labels],
        slots: Slots,
    ) -> bool {
        let is_known = |replica: &&Labels| {
            others.iter().any(|one| one.stream.external() == *replica) || self.lacks(replica, &own.up_labels(), slots)
        };
        running.is_empty() || running.iter().any(is_known)
    }

    /// Returns whether `slots` show that a replica has no counterpart of the series with these labels.
    pub(super) fn lacks(&self, replica: &Labels, series: &Labels, slots: Slots) -> bool {
        let Some((stream, own)) = self.replicas.get(replica) else { return false };
        let is_absent = |labels: &Labels| {
            let key = record::key(labels);
            slots.contains(RecordWriter::new(replica).slot(&key)) && stream.last_sample(&record::id(&key)).is_none()
        };
        // The series may have its own value for a label of its agent.
        is_absent(series) && is_absent(&series.without(|name| self.is_of_agent(name)).with(own))
    }
}
