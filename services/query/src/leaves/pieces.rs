//! Lists the data that an aggregation reads, from the announcements of the endpoints.

use crate::endpoints::EndpointCriteria;
use farview_model::{Labels, Resolution, Slots, TimeRange};
use farview_promql::divide::{Divisible, Grid};
use farview_storeapi::{EndpointInfo, Extent};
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
}

/// The data of a holder with the same external labels in one time range.
pub(super) struct Piece<'a> {
    pub(super) holder: &'a Holder<'a>,
    pub(super) labels: Labels,
    /// The external labels without the replica labels.
    pub(super) group: Labels,
    pub(super) extent: Extent,
    /// The steps that read the piece, for each selector that does.
    pub(super) steps: Vec<Range<usize>>,
    /// Whether the query may read downsampled data from it.
    pub(super) is_downsampled: bool,
    /// Blocks of sidecars for which this piece of a store stands in.
    pub(super) copies: Vec<Piece<'a>>,
}

impl Piece<'_> {
    pub(super) fn is_read_in(&self, steps: &Range<usize>) -> bool {
        self.steps.iter().any(|own| own.start < steps.end && steps.start < own.end)
    }

    /// Reports whether this is a piece of a store that probably has a block of a sidecar. The store checks it by the block's sources.
    fn covers(&self, block: &Self) -> bool {
        let served = self.holder.info.store.as_ref().map_or(TimeRange::EMPTY, |store| store.range);
        self.holder.info.component == farview_storeapi::Component::STORE
            && !self.holder.leaves.is_empty()
            && self.extent.resolution == 0
            && self.extent.range.intersect(served).intersect(block.extent.range) == block.extent.range
    }
}

impl Holder<'_> {
    /// Returns the extents for each set of external labels. An endpoint that is not a leaf may have any data in its time range.
    fn extents(&self) -> Vec<(Labels, Vec<Extent>)> {
        if let Some(holdings) = self.info.leaf.as_ref().filter(|_| !self.leaves.is_empty()) {
            let is_own = |extent: &&Extent| self.slots.is_none_or(|slots| slots.contains(extent.slot));
            return holdings
                .iter()
                .map(|one| (one.labels.clone(), one.extents.iter().filter(is_own).cloned().collect()))
                .collect();
        }
        let range = self.info.store.as_ref().map_or(TimeRange::ALL, |store| store.range);
        let resolution = Resolution::FiveMinutes.millis();
        let sets = self.info.label_sets.iter().cloned().chain(self.info.label_sets.is_empty().then(Labels::empty));
        sets.map(|labels| (labels, vec![Extent { resolution, ..Extent::raw(range) }])).collect()
    }
}

/// Returns the pieces that any step reads.
pub(super) fn list<'a>(
    holders: &'a [Holder<'a>],
    divisible: &Divisible,
    replica_labels: &[String],
    max_resolution: i64,
) -> Vec<Piece<'a>> {
    let mut pieces = Vec::new();
    for holder in holders {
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
                    // A downsampled value can count at another time than its samples, and also affects steps that do not read it.
                    let (shift, margin) = match is_downsampled {
                        true => (2 * Resolution::OneHour.millis(), reach.stride),
                        false => (0, Grid::MARGIN),
                    };
                    let read = widened(extent.range, shift).intersect(select.range);
                    reach.steps(widened(read, margin), divisible.grid.count)
                });
                let steps: Vec<_> = steps.filter(|steps| !steps.is_empty()).collect();
                if !steps.is_empty() {
                    let (labels, group) = (labels.clone(), group.clone());
                    pieces.push(Piece { holder, labels, group, extent, steps, is_downsampled, copies: Vec::new() });
                }
            }
        }
    }
    // Raw data of a sidecar take precedence over downsampled data, so a store cannot stand in for them.
    if pieces.iter().any(|piece| piece.is_downsampled) { pieces } else { without_copies(pieces) }
}

fn widened(range: TimeRange, margin: i64) -> TimeRange {
    if range.is_empty() {
        return range;
    }
    TimeRange::new(range.mint.saturating_sub(margin), range.maxt.saturating_add(margin))
}

/// Moves the finished blocks of sidecars into the pieces of stores that cover them.
fn without_copies(pieces: Vec<Piece<'_>>) -> Vec<Piece<'_>> {
    let (blocks, others): (Vec<_>, Vec<_>) = pieces.into_iter().partition(|piece| !piece.extent.sources.is_empty());
    let mut streams: BTreeMap<Labels, Vec<Piece<'_>>> = BTreeMap::new();
    others.into_iter().for_each(|piece| streams.entry(piece.labels.clone()).or_default().push(piece));
    let mut uncovered: Vec<Piece<'_>> = Vec::new();
    for block in blocks {
        match streams.get_mut(&block.labels).into_iter().flatten().find(|piece| piece.covers(&block)) {
            Some(piece) => piece.copies.push(block),
            None => uncovered.push(block),
        }
    }
    streams.into_values().flatten().chain(uncovered).collect()
}
