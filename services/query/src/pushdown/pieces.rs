//! Lists the data that an aggregation reads, from the announcements and timelines of the endpoints.

use crate::endpoints::EndpointCriteria;
use crate::endpoints::timeline::announced_times;
use farview_model::{Labels, Resolution, Slots, TimeRange, TimeSet};
use farview_promql::divide::{Divisible, Grid};
use farview_storeapi::fingerprints::Fingerprints;
use farview_storeapi::{EndpointInfo, Extent, Role};
use std::collections::BTreeMap;
use std::ops::Range;

/// Endpoints with the same data.
pub(super) struct Holder<'a> {
    /// The address of one of them, and its announcement.
    pub(super) address: &'a str,
    pub(super) info: &'a EndpointInfo,
    /// The addresses of those that are leaves, the preferred one first.
    pub(super) leaves: Vec<&'a str>,
    /// Their slots, if they divide the blocks with other stores.
    pub(super) slots: Option<Slots>,
    pub(super) known: Known<'a>,
}

/// What is known about the data of a holder.
pub(super) enum Known<'a> {
    /// Only its announcement.
    Announced,
    /// The current timelines of its endpoints, each with the announcement.
    Confirmed(Vec<(&'a EndpointInfo, &'a Fingerprints)>),
}

/// The data of a holder with the same external labels in one time range.
pub(super) struct HeldRange<'a> {
    pub(super) holder: &'a Holder<'a>,
    pub(super) labels: Labels,
    /// The external labels without the replica labels.
    pub(super) group: Labels,
    pub(super) extent: Extent,
    /// The slots that have it, if the holder has any.
    pub(super) slots: Option<Slots>,
    /// The steps that read the piece, for each selector that does.
    pub(super) steps: Vec<Range<usize>>,
    /// Whether the query may read downsampled data from it.
    pub(super) is_downsampled: bool,
    /// Blocks of sidecars for which this piece of a store stands in.
    pub(super) copies: Vec<HeldRange<'a>>,
}

impl HeldRange<'_> {
    pub(super) fn is_read_in(&self, steps: &Range<usize>) -> bool {
        self.steps.iter().any(|own| own.start < steps.end && steps.start < own.end)
    }

    /// Reports whether this is a piece of a store that probably has a block of a sidecar. The store checks it by the block's sources.
    fn covers(&self, block: &Self) -> bool {
        let served = self.holder.info.store.as_ref().map_or(TimeRange::EMPTY, |store| store.range);
        self.holder.info.role() == Role::Store
            && self.holder.has_extents()
            && !self.holder.leaves.is_empty()
            && self.extent.resolution == 0
            && self.extent.range.intersect(served).intersect(block.extent.range) == block.extent.range
    }
}

impl Holder<'_> {
    /// Reports whether the extents in its announcement describe its data.
    fn has_extents(&self) -> bool {
        let is_current = match &self.known {
            Known::Announced => true,
            // A query service announces only its whole time range.
            Known::Confirmed(_) if self.info.role() == Role::Query => false,
            Known::Confirmed(all) => all.iter().all(|(info, answer)| info.data_version == answer.data_version),
        };
        is_current && self.info.leaf.is_some() && !self.leaves.is_empty()
    }

    /// Returns the extents for each set of external labels.
    fn extents(&self) -> BTreeMap<Labels, Vec<Extent>> {
        let mut all: BTreeMap<Labels, Vec<Extent>> = BTreeMap::new();
        if self.has_extents() {
            let has_series = |labels: &Labels| match &self.known {
                Known::Announced => true,
                Known::Confirmed(answers) => answers.iter().any(|(_, answer)| answer.sets.contains_key(labels)),
            };
            let is_own = |extent: &&Extent| self.slots.is_none_or(|slots| slots.contains(extent.slot));
            for holding in self.info.leaf.iter().flatten().filter(|holding| has_series(&holding.labels)) {
                all.entry(holding.labels.clone()).or_default().extend(holding.extents.iter().filter(is_own).cloned());
            }
        } else if let Known::Confirmed(answers) = &self.known {
            for (labels, fingerprints) in answers.iter().flat_map(|(_, answer)| &answer.sets) {
                let extents = all.entry(labels.clone()).or_default();
                for one in fingerprints {
                    match extents.iter_mut().find(|extent| extent.resolution == one.resolution) {
                        Some(extent) => extent.range = extent.range.union(one.range),
                        None => extents.push(Extent { resolution: one.resolution, ..Extent::raw(one.range) }),
                    }
                }
            }
        } else {
            // It may have any data in its time range.
            let resolution = if self.info.is_journal_member() { 0 } else { Resolution::FiveMinutes.millis() };
            let extent = Extent { resolution, ..Extent::raw(announced_times(self.info)) };
            let sets = self.info.label_sets.iter().cloned().chain(self.info.label_sets.is_empty().then(Labels::empty));
            all.extend(sets.map(|labels| (labels, vec![extent.clone()])));
        }
        all
    }
}

/// Returns the pieces that any step reads.
pub(super) fn list<'a>(
    holders: &'a [Holder<'a>],
    divisible: &Divisible,
    replica_labels: &[String],
    max_resolution: i64,
) -> Vec<HeldRange<'a>> {
    let mut pieces = Vec::new();
    let margin = Grid::margin(max_resolution);
    for holder in holders {
        let has_extents = holder.has_extents();
        for (labels, extents) in holder.extents() {
            let selectors = divisible.aggregation.selects.iter().zip(&divisible.reaches);
            let matching = selectors.filter(|(select, _)| {
                EndpointCriteria { matchers: &select.matchers, ..EndpointCriteria::ALL }.may_match(&labels)
            });
            let matching: Vec<_> = matching.collect();
            let group = labels.without(|name| replica_labels.iter().any(|label| label == name));
            for extent in extents {
                let is_downsampled = (1..=max_resolution).contains(&extent.resolution);
                let steps = matching.iter().map(|(select, reach)| {
                    // A downsampled value can count at another time than its samples.
                    let shift = if is_downsampled { margin } else { 0 };
                    let read = widened(extent.range, shift).intersect(select.range);
                    reach.steps(widened(read, margin), divisible.grid.count)
                });
                let steps: Vec<_> = steps.filter(|steps| !steps.is_empty()).collect();
                if !steps.is_empty() {
                    let labels = labels.clone();
                    let group = group.clone();
                    let slots =
                        holder.slots.map(|all| if has_extents { [extent.slot].into_iter().collect() } else { all });
                    pieces.push(HeldRange {
                        holder,
                        labels,
                        group,
                        extent,
                        slots,
                        steps,
                        is_downsampled,
                        copies: Vec::new(),
                    });
                }
            }
        }
    }
    without_copies(pieces)
}

fn widened(range: TimeRange, margin: i64) -> TimeRange {
    if range.is_empty() {
        return range;
    }
    TimeRange::new(range.mint.saturating_sub(margin), range.maxt.saturating_add(margin))
}

/// Moves the finished blocks of sidecars into the pieces of stores that cover them.
fn without_copies(pieces: Vec<HeldRange<'_>>) -> Vec<HeldRange<'_>> {
    // Raw data of a sidecar take precedence over downsampled data, so a store cannot stand in for them.
    let downsampled = pieces.iter().filter(|piece| piece.is_downsampled);
    let mut times: BTreeMap<Labels, TimeSet> = BTreeMap::new();
    downsampled.for_each(|piece| times.entry(piece.group.clone()).or_default().extend([piece.extent.range]));
    let (blocks, others): (Vec<_>, Vec<_>) = pieces.into_iter().partition(|piece| {
        !piece.extent.sources.is_empty() && !times.get(&piece.group).is_some_and(|all| all.overlaps(piece.extent.range))
    });
    let mut streams: BTreeMap<Labels, Vec<HeldRange<'_>>> = BTreeMap::new();
    others.into_iter().for_each(|piece| streams.entry(piece.labels.clone()).or_default().push(piece));
    let mut uncovered: Vec<HeldRange<'_>> = Vec::new();
    for block in blocks {
        match streams.get_mut(&block.labels).into_iter().flatten().find(|piece| piece.covers(&block)) {
            Some(piece) => piece.copies.push(block),
            None => uncovered.push(block),
        }
    }
    streams.into_values().flatten().chain(uncovered).collect()
}
