//! The resolutions from which a request is answered.

use crate::block::Block;
use crate::block_set::BlockSet;
use farview_model::downsampled::sufficient_resolution;
use farview_model::{Matcher, Resolution, Slots, TimeRange};
use farview_storeapi::SelectRequest;
use std::collections::HashSet;
use std::sync::Arc;

/// The resolutions that a request accepts, in ms.
#[derive(Debug, Clone, Copy)]
pub(super) struct Resolutions {
    /// The coarsest resolution that is sufficient for the function of the query.
    preferred: i64,
    /// The coarsest resolution for times without such data.
    pub(super) max: i64,
}

impl Resolutions {
    pub(super) const ANY: Self = Self { preferred: i64::MAX, max: i64::MAX };

    pub(super) fn of(request: &SelectRequest) -> Self {
        // The chosen blocks can overlap. Only Farview's query services, which ask for sources, combine resolutions correctly.
        let hints = request.hints.as_ref().filter(|_| request.sources);
        let sufficient = hints.map_or(i64::MAX, |hints| sufficient_resolution(&hints.func, hints.range));
        Self { preferred: sufficient.min(request.max_resolution), max: request.max_resolution }
    }

    /// Selects blocks like [`BlockSet::choose`] with the preferred resolution, and adds coarser ones where it has expired.
    pub(super) fn choose(
        self,
        set: &BlockSet,
        range: TimeRange,
        matchers: &[Matcher],
        slots: Option<Slots>,
    ) -> Vec<(Arc<Block>, Arc<[Matcher]>)> {
        let mut blocks = set.choose(range, matchers, self.preferred, slots);
        for resolution in [Resolution::FiveMinutes, Resolution::OneHour].map(Resolution::millis) {
            if self.preferred < resolution
                && resolution <= self.max
                && let Some((gap, _)) = set.coarser_only_range(range, matchers, resolution - 1, slots)
            {
                let known: HashSet<_> = blocks.iter().map(|(block, _)| block.id).collect();
                let coarser = set.choose(gap, matchers, resolution, slots);
                blocks.extend(coarser.into_iter().filter(|(block, _)| !known.contains(&block.id)));
            }
        }
        blocks
    }
}
