//! The roll-ups that a store serves ([`farview_model::rollup`]), and their selection for a request.
//!
//! A request for roll-ups gets their columns, and markers that describe them. Other requests read a roll-up only where its series have
//! expired: for label names and values, for lists of series, and for [`single`] series. If that is not enough, the answer says so.

mod index;
pub(crate) mod single;

use crate::block::Block;
use crate::read::postings::LazyConfig;
use farview_block::rollups::{Rollup, State};
use farview_model::rollup::{COLUMN_LABEL, Column, DETAILS_LABEL, Marker, Role, WINDOW, expired_label, expired_series};
use farview_model::{Labels, Matcher, OpenDeletion, Slots, TimeRange, TimeSet, metric_of};
use farview_series::ChunkSeries;
use farview_storeapi::{LabelsRequest, SelectRequest, times};
use futures::{StreamExt, stream};
use index::{Index, Translated};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Number of roll-ups whose indexes are searched at a time.
const SEARCHED_AT_ONCE: usize = 32;

/// A roll-up that is served.
#[derive(Debug, Clone)]
pub(crate) struct Served {
    pub(crate) block: Arc<Block>,
    pub(crate) rollup: Arc<Rollup>,
}

/// The expired series of a request whose totals remain.
#[derive(Default)]
pub(crate) struct Expired {
    /// The roll-ups whose totals are sent in their place, with the matchers for these.
    pub(crate) substitutes: Vec<(Served, Arc<[Matcher]>)>,
    /// The message that says which series have expired.
    pub(crate) warning: Option<String>,
    /// The messages about roll-ups that cannot be read, and whose blocks have expired.
    pub(crate) damaged: Vec<String>,
    /// The times whose roll-ups are coarser than the request allows, with their resolution in ms.
    pub(crate) coarser: Vec<(TimeRange, i64)>,
}

/// A block with the matchers that are not about its external labels.
type Chosen = (Arc<Block>, Arc<[Matcher]>);

/// A roll-up of the streams and times of a request.
struct Candidate<'a> {
    index: Index<'a>,
    translated: Translated,
    /// Whether it has totals of expired series of the request.
    is_expired: bool,
}

/// The roll-ups that matter to a request.
pub(crate) struct Matching<'a> {
    request: &'a SelectRequest,
    /// The matchers of the request, without the one for the columns.
    pub(crate) selector: Vec<Matcher>,
    all: Vec<Candidate<'a>>,
    /// The times that the store serves.
    served: TimeRange,
}

impl Served {
    /// Returns the matchers that are not about its external labels, if it has the streams, times and slots of a request.
    fn own_matchers(&self, matchers: &[Matcher], range: TimeRange, slots: Option<Slots>) -> Option<Vec<Matcher>> {
        let is_wanted = self.block.range.overlaps(range) && slots.is_none_or(|slots| slots.contains(self.block.slot));
        is_wanted.then(|| self.block.external.strip(matchers)).flatten()
    }
}

/// Returns the roll-ups that may have the labels of expired series for a request.
pub(crate) async fn for_labels(
    all: &[Served],
    request: &LabelsRequest,
    range: TimeRange,
    lazy_config: LazyConfig,
) -> Vec<Chosen> {
    let mut searches = Vec::new();
    for served in all {
        if let Some(own) = served.own_matchers(&request.matchers, range, request.slots)
            && served.rollup.has_outlived(&request.matchers)
        {
            searches.push(async move {
                let translated = Index { served, range, lazy_config }.translate(&own, &[]).await;
                translated.needed.is_none().then(|| (Arc::clone(&served.block), translated.matchers.into()))
            });
        }
    }
    let found: Vec<_> = stream::iter(searches).buffered(SEARCHED_AT_ONCE).collect().await;
    found.into_iter().flatten().collect()
}

impl<'a> Matching<'a> {
    pub(crate) async fn new(
        all: &'a [Served],
        request: &'a SelectRequest,
        served: TimeRange,
        lazy_config: LazyConfig,
    ) -> Self {
        let range = request.range.intersect(served);
        let selector =
            Vec::from_iter(request.matchers.iter().filter(|matcher| matcher.name() != COLUMN_LABEL).cloned());
        let grouping = request.hints.iter().flat_map(|hints| &hints.grouping).find(|(by, _)| *by);
        let grouping = grouping.map_or(&[][..], |(_, labels)| labels);
        // Other clients could not be told what they get.
        let takes_substitutes = request.takes_infos || request.skip_chunks;
        let mut searches = Vec::new();
        for one in all {
            if let Some(own) = one.own_matchers(&selector, range, request.slots)
                && (request.is_for_rollups() || takes_substitutes && one.rollup.has_outlived(&selector))
            {
                let index = Index { served: one, range, lazy_config };
                let selector = &selector;
                searches.push(async move {
                    let translated = index.translate(&own, grouping).await;
                    let is_expired = index.has_expired(selector, &translated.matchers).await;
                    Candidate { index, translated, is_expired }
                });
            }
        }
        let all = stream::iter(searches).buffered(SEARCHED_AT_ONCE).collect().await;
        Self { request, selector, all, served }
    }

    fn column_matchers(&self) -> impl Iterator<Item = &Matcher> {
        self.request.matchers.iter().filter(|matcher| matcher.name() == COLUMN_LABEL)
    }

    /// Returns whether a request for roll-ups names a column or the role of a marker.
    pub(crate) fn asks_for(&self, name: &str) -> bool {
        self.column_matchers().all(|matcher| matcher.matches(name))
    }

    /// Returns whether a roll-up has an older format, which lacks a column of the request.
    fn lacks_column(&self, rollup: &Rollup) -> bool {
        self.asks_for(Column::Start.name()) && !rollup.schema.has(Column::Start)
    }

    /// Returns the reason why a roll-up cannot answer the request.
    fn obstacle(&self, candidate: &Candidate<'_>, deletions: &[OpenDeletion]) -> Option<String> {
        let Served { block, rollup } = candidate.index.served;
        let Translated { needed, replica_labels, .. } = &candidate.translated;
        let request = self.request;
        let range = request.hints.as_ref().map(|hints| hints.range).filter(|range| *range > 0).unwrap_or(i64::MAX);
        if let Some(name) = needed {
            Some(format!(
                "the query needs the {}label {name}",
                if replica_labels.contains(name) { "replica " } else { "" }
            ))
        } else if let Some(name) = replica_labels.iter().find(|name| !request.without_replica_labels.contains(name)) {
            Some(format!("the query does not deduplicate by the label {name}"))
        } else if rollup.schema.resolution > request.max_resolution.min(range / 2) {
            Some("they were made of data that are too coarse for the query".to_owned())
        } else if candidate.is_expired {
            block.quarantined()
        } else if rollup.state == State::Outdated || rollup.state == State::Partial || rollup.is_edited {
            Some("blocks have been added or changed since they were made".to_owned())
        } else if self.lacks_column(rollup) {
            Some("they have an older format, which lacks the growth across gaps".to_owned())
        } else if rollup.has_lost(&self.selector) {
            Some("their retention has ended for these series".to_owned())
        } else if deletions.iter().any(|open| open.deletion.may_affect(&self.selector, block.range)) {
            Some("series are being deleted".to_owned())
        } else {
            block.quarantined()
        }
    }

    /// Returns the blocks to read for a request for roll-ups, and the sorted markers that describe them. `coarse` has the times without raw
    /// samples.
    pub(crate) fn choose(&self, deletions: &[OpenDeletion], coarse: &TimeSet) -> (Vec<Chosen>, Vec<ChunkSeries>) {
        let metric = metric_of(&self.selector).unwrap_or_default();
        let mut blocks = Vec::new();
        let mut markers = BTreeMap::<Labels, (Marker, TimeSet)>::new();
        let mut add = |marker: Marker, times: &TimeSet| {
            let known = markers.entry(marker.labels()).or_insert((marker, TimeSet::default()));
            known.1.extend(times.iter().map(|range| range.intersect(self.served)));
        };
        add(Marker::new(Role::Coarse, Labels::empty()), coarse);
        for candidate in &self.all {
            let Served { block, rollup } = candidate.index.served;
            let mut marker =
                Marker { is_expired: candidate.is_expired, ..Marker::new(Role::Complete, Labels::empty()) };
            let whole = TimeSet::from_iter([block.range]);
            if let Some(reason) = self.obstacle(candidate, deletions) {
                add(Marker { role: Role::Unusable, reason, ..marker }, &whole);
                continue;
            }
            let matchers = candidate.translated.matchers.iter().chain(self.column_matchers()).cloned();
            blocks.push((Arc::clone(block), matchers.collect()));
            if self.lacks_column(rollup) {
                "they have an older format, which lacks the growth across gaps of more than an hour"
                    .clone_into(&mut marker.reason);
            }
            let is_being_deleted = deletions.iter().any(|open| open.deletion.may_affect(&self.selector, block.range));
            if candidate.is_expired && (rollup.may_have_deleted || rollup.is_edited || is_being_deleted) {
                "they still include any series that were deleted by a detail label such as pod"
                    .clone_into(&mut marker.reason);
            }
            let details = &rollup.schema.details;
            // The series of pods lose more labels than the others.
            for is_of_pod in [true, false] {
                let removed =
                    details.of(metric).iter().filter(|name| is_of_pod || details.always_removes(metric, name));
                let marker = Marker { details: removed.cloned().collect(), ..marker.clone() };
                if rollup.state == State::Partial {
                    add(Marker { role: Role::Partial, ..marker }, &whole);
                    continue;
                }
                for (labels, times) in &rollup.streams {
                    add(Marker { external: Labels::from_pairs(labels), ..marker.clone() }, times);
                }
            }
        }
        let markers = markers.values().map(|(marker, times)| ChunkSeries::marker(marker, times));
        (blocks, markers.filter(|series| !series.chunks.is_empty()).collect())
    }

    /// Finds the series that the request needs and that have expired, although roll-ups have their totals.
    pub(crate) async fn expired(&self) -> Expired {
        let request = self.request;
        let mut expired = Expired::default();
        let mut label = None;
        let mut remaining = Vec::new();
        for candidate in self.all.iter().filter(|one| one.is_expired) {
            let Served { block, rollup } = candidate.index.served;
            let resolution = rollup.schema.resolution.max(WINDOW);
            match (block.quarantined(), &candidate.translated.needed) {
                (Some(why), _) => expired.damaged.push(why + &times::describe(&[block.range], request.range)),
                (None, None) if request.skip_chunks => {
                    expired
                        .substitutes
                        .push((candidate.index.served.clone(), candidate.translated.matchers[..].into()));
                }
                _ if request.skip_chunks => {}
                (None, Some(name)) if !candidate.translated.replica_labels.contains(name) => {
                    label = label.max(Some((block.range.maxt, name)))
                }
                _ if self.is_used(candidate) => {}
                _ if resolution > request.max_resolution => {
                    expired.coarser.push((block.range.intersect(request.range), resolution));
                }
                _ => remaining.push(async move { (candidate.index.served, self.single_series(candidate).await) }),
            }
        }
        let mut lacking = None;
        let mut substituted = None;
        let found: Vec<_> = stream::iter(remaining).buffered(SEARCHED_AT_ONCE).collect().await;
        for (served, (matchers, has_others)) in found {
            let end = Some(served.block.range.maxt);
            lacking = lacking.max(end.filter(|_| has_others));
            substituted = substituted.max(end.filter(|_| matchers.is_some()));
            expired.substitutes.extend(matchers.map(|matchers| (served.clone(), matchers.into())));
        }
        let metric = metric_of(&self.selector).unwrap_or("this selector");
        let warning = match (label, lacking, substituted) {
            (Some((until, name)), ..) => Some(expired_label(metric, name, until)),
            (_, Some(until), _) => {
                Some(expired_series(metric, until, "their roll-ups remain, but cannot answer this query"))
            }
            (.., until) => until.map(|until| {
                expired_series(metric, until, "they are read from roll-ups, which have one value for every 5 minutes")
            }),
        };
        Expired { warning, ..expired }
    }

    /// Returns whether the query reads the totals of a roll-up whose details have expired.
    fn is_used(&self, candidate: &Candidate<'_>) -> bool {
        match self.request.is_for_rollups() {
            true => self.obstacle(candidate, &[]).is_none(),
            false => !self.request.covered.is_empty(),
        }
    }

    /// Returns the matchers for the expired series that a roll-up has singly, and whether other series of the request have expired.
    async fn single_series(&self, candidate: &Candidate<'_>) -> (Option<Vec<Matcher>>, bool) {
        let request = self.request;
        if request.is_for_rollups() || candidate.translated.needed.is_some() || !single::can_answer(request) {
            return (None, true);
        }
        let with = |matcher: Matcher| [&candidate.translated.matchers[..], &[matcher]].concat();
        let is_single = Matcher::equal(DETAILS_LABEL, "");
        let mut has_others = false;
        for others in [is_single.negated()].into_iter().chain(single::metrics_without_columns(request)) {
            has_others = has_others || candidate.index.has_expired(&self.selector, &with(others)).await;
        }
        let mut matchers = with(is_single);
        matchers.extend(single::column_matcher(request));
        (candidate.index.has_expired(&self.selector, &matchers).await.then_some(matchers), has_others)
    }
}
