//! The resolutions from which a request is answered, and the times that have only coarser data.

use crate::block_set::Needed;
use crate::read::labels::{self, Question};
use crate::read::postings::LazyConfig;
use farview_model::downsampled::{Resolutions, sufficient_resolution};
use farview_model::{METRIC_NAME, TimeRange, metric_of};
use farview_storeapi::SelectRequest;
use futures::{StreamExt as _, stream};
use std::collections::BTreeSet;

/// Number of blocks that are searched for expired series at a time.
const CHECKS_AT_ONCE: usize = 16;

/// Returns the resolutions that a request accepts.
pub(super) fn of(request: &SelectRequest) -> Resolutions {
    // The chosen blocks can overlap. Only Farview's query services, which ask for sources, combine resolutions correctly.
    let hints = request.hints.as_ref().filter(|_| request.sources);
    let sufficient = hints.map_or(i64::MAX, |hints| sufficient_resolution(&hints.func, hints.range));
    let preferred = request.preferred_resolution.unwrap_or(i64::MAX).min(sufficient);
    Resolutions { preferred: preferred.min(request.max_resolution), max: request.max_resolution }
}

/// Returns the times and the resolutions, in ms, of those too coarse blocks that have samples for the request.
pub(super) async fn coarser_times(too_coarse: Vec<Needed>, lazy_config: LazyConfig) -> Vec<(TimeRange, i64)> {
    let checks = too_coarse.into_iter().map(|needed| async move {
        has_series(&needed, lazy_config).await.then_some((needed.times, needed.block.resolution))
    });
    let found: Vec<_> = stream::iter(checks).buffered(CHECKS_AT_ONCE).collect().await;
    found.into_iter().flatten().collect()
}

/// Returns whether a block may have the series for which it is needed. A retention by `pod` spares a metric without that label.
async fn has_series(needed: &Needed, lazy_config: LazyConfig) -> bool {
    if let Some(metric) = metric_of(&needed.matchers).filter(|name| !name.is_empty())
        && let Ok(loaded) = needed.block.header().await
        && loaded.header.postings.find(METRIC_NAME, metric).is_none()
    {
        return false;
    }
    let Some(selectors) = &needed.only_for else { return true };
    for expired in selectors.iter().filter_map(|selector| needed.block.external.strip(selector)) {
        let matchers = [&needed.matchers[..], &expired].concat();
        let mut names = BTreeSet::new();
        let read = labels::read(&needed.block, Question::Names, &matchers, needed.times, lazy_config, &mut names).await;
        if read.is_err() || !names.is_empty() {
            return true;
        }
    }
    false
}
