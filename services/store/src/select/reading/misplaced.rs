//! Reads blocks whose index has series that are out of order, because their labels were written unsorted. Prometheus up to 2.8 and some
//! remote writers produce such blocks. All series of a request are read and sorted before the first one is sent.

use super::{Output, Request, fetch, parts, series_cost};
use crate::block::Block;
use crate::error::ReadError;
use crate::header::Loaded;
use crate::read::postings::Chosen;
use crate::read::series::{self, Wanted};
use farview_model::{Labels, TimeRange};
use farview_series::Source;
use std::sync::Arc;

/// Reads the selected series of a block and sends them sorted by their final labels.
pub(super) async fn read(
    block: &Block,
    loaded: &Loaded,
    chosen: &Chosen,
    request: &Request,
    range: TimeRange,
    output: &mut Output,
) -> Result<(), ReadError> {
    let without = &request.select.without_replica_labels;
    let in_answer = |own: &Labels| block.external.merge(own).without(|name| without.iter().any(|label| label == name));
    let held = Arc::new(request.budget.reserve(series_cost(block, range) * chosen.refs.len() as u64)?);
    let mut all = Vec::new();
    for refs in chosen.refs.chunks(request.limits.series_batch.max(1)) {
        all.extend(series::read(block, loaded, refs, Wanted { range, untested: &chosen.untested, added: None }).await?);
    }
    // This response cannot be completed if a series belongs before those already sent.
    if let Some(after) = &output.after
        && all.iter().any(|one| one.misplaced && in_answer(&one.labels) <= *after)
    {
        return Err(ReadError::Misplaced);
    }
    all.sort_by_cached_key(|one| in_answer(&one.labels));
    for part in parts(block, request, all, true) {
        let mut batch = fetch(block, request, part).await?;
        for one in &mut batch.series {
            let replica = block.external.merge(&one.labels).only(|name| without.iter().any(|label| label == name));
            // Samples of several replicas have no single source.
            let source = (!replica.is_empty() || !block.has_merged_replicas())
                .then(|| Arc::new(Source { replica, resolution: block.resolution, endpoint: String::new() }));
            one.chunks.iter_mut().for_each(|chunk| chunk.source.clone_from(&source));
            one.labels = in_answer(&one.labels);
        }
        batch.listed = Some(Arc::clone(&held));
        if !output.send(batch).await {
            return Ok(());
        }
    }
    Ok(())
}
