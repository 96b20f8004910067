//! The roll-ups that a store serves ([`farview_model::rollup`]), and their selection for a request.

use crate::block::Block;
use farview_block::rollups::{Rollup, State};
use farview_model::rollup::{Marker, Role, WINDOW, expired_label};
use farview_model::{Deletion, Labels, Matcher, TimeRange, TimeSet, metric_of};
use farview_series::ChunkSeries;
use farview_storeapi::SelectRequest;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A roll-up that is served.
#[derive(Debug, Clone)]
pub(crate) struct Served {
    pub(crate) block: Arc<Block>,
    pub(crate) rollup: Arc<Rollup>,
}

/// A block with the matchers that are not about its external labels.
type Chosen = (Arc<Block>, Arc<[Matcher]>);

/// The roll-ups of the streams and times of a request.
pub(crate) struct Matching<'a> {
    request: &'a SelectRequest,
    metric: &'a str,
    /// Each with the matchers that are not about its external labels.
    all: Vec<(&'a Served, Arc<[Matcher]>)>,
    /// The times that the store serves.
    served: TimeRange,
}

impl<'a> Matching<'a> {
    pub(crate) fn new(all: &'a [Served], request: &'a SelectRequest, served: TimeRange) -> Self {
        let (metric, range) = (metric_of(&request.matchers).unwrap_or_default(), request.range.intersect(served));
        let is_wanted = |one: &&Served| {
            !metric.is_empty()
                && one.block.range.overlaps(range)
                && request.slots.is_none_or(|slots| slots.contains(one.block.slot))
        };
        let all = all
            .iter()
            .filter(is_wanted)
            .filter_map(|one| Some((one, one.block.external.strip(&request.matchers)?.into())));
        Self { request, metric, all: all.collect(), served }
    }

    /// Returns a label that the request needs, and that a roll-up lacks.
    fn needed_label(&self, lacks: impl Fn(&str) -> bool) -> Option<&'a str> {
        let grouping = self
            .request
            .hints
            .iter()
            .flat_map(|hints| &hints.grouping)
            .filter(|(by, _)| *by)
            .flat_map(|(_, labels)| labels);
        self.request.matchers.iter().map(Matcher::name).chain(grouping.map(String::as_str)).find(|name| lacks(name))
    }

    fn needed_detail(&self, rollup: &Rollup) -> Option<&'a str> {
        self.needed_label(|name| rollup.description.details.of(self.metric).contains(name))
    }

    /// Returns the reason why a roll-up cannot answer the request.
    fn obstacle(&self, Served { block, rollup }: &Served, deletions: &[Deletion], is_expired: bool) -> Option<String> {
        let (request, description) = (self.request, &rollup.description);
        let mut replicas = description
            .replica_labels
            .iter()
            .filter(|name| rollup.streams.keys().any(|stream| stream.contains_key(*name)));
        let range = request.hints.as_ref().map(|hints| hints.range).filter(|range| *range > 0).unwrap_or(i64::MAX);
        if let Some(name) = self.needed_detail(rollup) {
            Some(format!("the query needs the label {name}"))
        } else if let Some(name) = self.needed_label(|name| replicas.clone().any(|replica| replica == name)) {
            Some(format!("the query needs the replica label {name}"))
        } else if let Some(name) = replicas.find(|name| !request.without_replica_labels.contains(name)) {
            Some(format!("the query does not deduplicate by the label {name}"))
        } else if description.resolution > request.max_resolution.min(range / 2) {
            Some("they were made of data that are too coarse for the query".to_owned())
        } else if rollup.state == State::Outdated || rollup.state == State::Partial && !is_expired {
            Some("blocks have been added or changed since they were made".to_owned())
        } else if !is_expired && rollup.has_lost(&request.matchers) {
            Some("their retention has ended for these series".to_owned())
        } else if !is_expired && deletions.iter().any(|deletion| deletion.may_affect(&request.matchers, block.range)) {
            Some("series are being deleted".to_owned())
        } else {
            block.quarantined()
        }
    }

    /// Returns the blocks to read for a request for roll-ups, and the sorted markers that describe them.
    pub(crate) fn choose(&self, deletions: &[Deletion]) -> (Vec<Chosen>, Vec<ChunkSeries>) {
        let (mut blocks, mut markers) = (Vec::new(), BTreeMap::<Labels, (Marker, TimeSet)>::new());
        for (one @ Served { block, rollup }, matchers) in &self.all {
            let is_expired = rollup.has_outlived(&self.request.matchers);
            let details = rollup.description.details.of(self.metric).iter().cloned().collect();
            let marker = Marker { details, is_expired, ..Marker::new(Role::Complete, Labels::empty()) };
            let mut add = |marker: Marker, times: &TimeSet| {
                let known = markers.entry(marker.labels()).or_insert((marker, TimeSet::default()));
                known.1.extend(times.iter().map(|range| range.intersect(self.served)));
            };
            let whole = TimeSet::from_iter([block.range]);
            if let Some(reason) = self.obstacle(one, deletions, is_expired) {
                add(Marker { role: Role::Unusable, reason, ..marker }, &whole);
                continue;
            }
            blocks.push((Arc::clone(block), Arc::clone(matchers)));
            if rollup.state == State::Partial {
                add(Marker { role: Role::Partial, ..marker }, &whole);
                continue;
            }
            rollup.streams.iter().for_each(|(labels, times)| {
                add(Marker { external: Labels::from_pairs(labels), ..marker.clone() }, times)
            });
        }
        let markers = markers.values().map(|(marker, times)| ChunkSeries::marker(marker, times));
        (blocks, markers.filter(|series| !series.chunks.is_empty()).collect())
    }

    /// Returns the roll-ups whose details have expired.
    fn outliving(&self) -> impl Iterator<Item = &Served> {
        self.all.iter().map(|(one, _)| *one).filter(|one| one.rollup.has_outlived(&self.request.matchers))
    }

    /// Returns a warning if the request needs a label that has expired.
    pub(crate) fn expired_label(&self) -> Option<String> {
        let (until, label) =
            self.outliving().filter_map(|one| Some((one.block.range.maxt, self.needed_detail(&one.rollup)?))).max()?;
        Some(expired_label(self.metric, label, until))
    }

    /// Returns the times at which a request could be answered only from roll-ups, if it allowed their resolution, and this resolution in ms.
    pub(crate) fn coarser_only(&self) -> impl Iterator<Item = (TimeRange, i64)> {
        let usable = self.outliving().filter(|one| self.needed_detail(&one.rollup).is_none());
        let all = usable
            .map(|one| (one.block.range.intersect(self.request.range), one.rollup.description.resolution.max(WINDOW)));
        all.filter(|(_, resolution)| *resolution > self.request.max_resolution)
    }
}
