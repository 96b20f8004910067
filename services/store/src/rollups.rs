//! The roll-ups that a store serves ([`farview_model::rollup`]), and their selection for a request.

use crate::block::Block;
use crate::error::ReadError;
use crate::read::labels::{self, Question};
use crate::read::postings::LazyConfig;
use farview_block::rollups::{Rollup, State};
use farview_model::rollup::{DETAILS_LABEL, Marker, Role, WINDOW, expired_label, expired_series};
use farview_model::{Labels, Matcher, OpenDeletion, TimeRange, TimeSet, metric_of};
use farview_series::ChunkSeries;
use farview_storeapi::{SelectRequest, times};
use futures::{StreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Number of roll-ups that are searched for expired series at a time.
const CHECKS_AT_ONCE: usize = 8;

/// A roll-up that is served.
#[derive(Debug, Clone)]
pub(crate) struct Served {
    pub(crate) block: Arc<Block>,
    pub(crate) rollup: Arc<Rollup>,
}

/// The expired series of a request whose totals remain.
#[derive(Default)]
pub(crate) struct Expired {
    /// The message for times whose roll-ups cannot answer the query.
    pub(crate) warning: Option<String>,
    /// The messages about roll-ups that cannot be read, and whose blocks have expired.
    pub(crate) damaged: Vec<String>,
    /// The times whose roll-ups are coarser than the request allows, with their resolution in ms.
    pub(crate) coarser: Vec<(TimeRange, i64)>,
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
    fn obstacle(
        &self,
        Served { block, rollup }: &Served,
        deletions: &[OpenDeletion],
        is_expired: bool,
    ) -> Option<String> {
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
        } else if rollup.state == State::Outdated || (rollup.state == State::Partial || rollup.is_edited) && !is_expired
        {
            Some("blocks have been added or changed since they were made".to_owned())
        } else if !is_expired && rollup.has_lost(&request.matchers) {
            Some("their retention has ended for these series".to_owned())
        } else if !is_expired && deletions.iter().any(|open| open.deletion.may_affect(&request.matchers, block.range)) {
            Some("series are being deleted".to_owned())
        } else {
            block.quarantined()
        }
    }

    /// Returns the blocks to read for a request for roll-ups, and the sorted markers that describe them.
    pub(crate) fn choose(&self, deletions: &[OpenDeletion]) -> (Vec<Chosen>, Vec<ChunkSeries>) {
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

    /// Finds the series that the request needs and that have expired, although roll-ups have their totals.
    pub(crate) async fn expired(&self, lazy_config: LazyConfig) -> Expired {
        let (request, mut expired) = (self.request, Expired::default());
        // Other clients cannot read roll-ups.
        if !request.takes_infos || request.skip_chunks {
            return expired;
        }
        let outlived = self.all.iter().map(|(one, _)| *one).filter(|one| one.rollup.has_outlived(&request.matchers));
        let (readable, damaged): (Vec<_>, Vec<_>) = outlived.partition(|one| one.block.quarantined().is_none());
        let describe =
            |one: &Served| Some(one.block.quarantined()? + &times::describe(&[one.block.range], request.range));
        expired.damaged = damaged.into_iter().filter_map(describe).collect();
        let (mut label, mut checks, mut until) = (None, Vec::new(), None);
        for (one, matchers) in
            self.all.iter().filter(|(one, _)| readable.iter().any(|other| other.block.id == one.block.id))
        {
            match self.needed_detail(&one.rollup) {
                Some(name) => label = label.max(Some((one.block.range.maxt, name))),
                None if self.is_used(one) => {}
                None => checks.push(async move { (one, self.has_totals(one, matchers, lazy_config).await) }),
            }
        }
        let checked: Vec<_> = stream::iter(checks).buffered(CHECKS_AT_ONCE).collect().await;
        // If in doubt, the answer says that series have expired.
        for (Served { block, rollup }, _) in checked.into_iter().filter(|(_, found)| !matches!(found, Ok(false))) {
            let resolution = rollup.description.resolution.max(WINDOW);
            match resolution > request.max_resolution {
                true => expired.coarser.push((block.range.intersect(request.range), resolution)),
                false => until = until.max(Some(block.range.maxt)),
            }
        }
        let label = label.map(|(until, name)| expired_label(self.metric, name, until));
        Expired { warning: label.or_else(|| Some(expired_series(self.metric, until?))), ..expired }
    }

    /// Returns whether the query reads a roll-up whose details have expired.
    fn is_used(&self, one: &Served) -> bool {
        match self.request.is_for_rollups() {
            true => self.obstacle(one, &[], true).is_none(),
            false => !self.request.covered.is_empty(),
        }
    }

    /// Returns whether a roll-up has totals of expired series for the request. A retention by `pod` spares a metric without that label.
    async fn has_totals(&self, one: &Served, matchers: &[Matcher], lazy_config: LazyConfig) -> Result<bool, ReadError> {
        let (range, mut names, mut details) = (self.request.range, BTreeSet::new(), BTreeSet::new());
        labels::read(&one.block, Question::Names, matchers, range, lazy_config, &mut names).await?;
        labels::read(&one.block, Question::Values(DETAILS_LABEL), matchers, range, lazy_config, &mut details).await?;
        names.extend(details.iter().flat_map(|list| list.split(',')).map(str::to_owned));
        Ok(!names.is_empty() && one.rollup.has_outlived_with(&self.request.matchers, &names))
    }
}
