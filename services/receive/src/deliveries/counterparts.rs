//! Matches the targets and series of the agents of a pair.
//!
//! Targets are the same if they differ only in the labels of their agents. One of these is the external label of the stream. An agent can
//! have others, such as `zone`, which it adds to all its series. A member has only some slots, so it may not see the counterpart of a series.

use super::targets::Target;
use farview_head::Stream;
use farview_head::record::{self, RecordWriter};
use farview_model::{Labels, METRIC_NAME, Slots};
use std::collections::BTreeMap;

/// The replicas of a sender.
pub(super) struct Counterparts<'t, 'a> {
    targets: &'t [Target<'a>],
    /// For the external labels of each replica, its stream and the labels of all its targets in which the replicas differ.
    replicas: BTreeMap<&'a Labels, (&'a Stream, Labels)>,
}

impl<'t, 'a> Counterparts<'t, 'a> {
    pub(super) fn of(targets: &'t [Target<'a>]) -> Self {
        let mut replicas = BTreeMap::new();
        for target in targets {
            let first = || target.series.labels().without(|name| [METRIC_NAME, "job", "instance"].contains(&name));
            let (_, own) = replicas.entry(target.stream.external()).or_insert_with(|| (target.stream, first()));
            *own = own.without_pairs(|name, value| target.series.get(name) != Some(value));
        }
        let on_all_targets = Vec::from_iter(replicas.values().map(|(_, own)| own.clone()));
        let is_common =
            |name: &str, value: &str| on_all_targets.iter().all(|other| other.get(name).is_none_or(|its| its == value));
        for (_, own) in replicas.values_mut() {
            *own = own.without_pairs(is_common);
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

    /// Returns whether `slots` show that a replica has no counterpart of the series with these labels.
    pub(super) fn lacks(&self, replica: &Labels, series: &Labels, slots: Slots) -> bool {
        let Some((stream, own)) = self.replicas.get(replica) else { return false };
        let is_known = series.iter().all(|(name, _)| !self.is_of_agent(name) || own.get(name).is_some());
        let key = record::key(&series.with(own));
        is_known
            && slots.contains(RecordWriter::new(replica).slot(&key))
            && stream.last_sample(&record::id(&key)).is_none()
    }
}
