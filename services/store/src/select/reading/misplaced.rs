//! Reads blocks whose index has series that are out of order, because their labels were written unsorted. Prometheus up to 2.8 and some
//! remote writers produce such blocks. All series of a request are read and sorted before the first one is sent.

use super::{Output, Request, Selected, fetch, in_answer, parts};
use crate::error::ReadError;
use crate::read::series::List;
use farview_model::TimeRange;
use farview_series::{Source, numbered};
use std::sync::Arc;

/// Reads the selected series of a block and sends them sorted by their final labels.
pub(super) async fn read(
    selected: &Selected,
    request: &Request,
    range: TimeRange,
    output: &mut Output,
) -> Result<(), ReadError> {
    let without = &request.select.without_replica_labels;
    let block = &selected.block;
    let (all, held) = selected.list_all(request, range).await?;
    let held = Arc::new(held);
    let labels = |at: &usize| in_answer(block, request, &all.sets.labels(*at));
    // This response cannot be completed if a series belongs before those already sent.
    if all.misplaced.iter().any(|at| output.has_passed(&labels(at))) {
        return Err(ReadError::Misplaced);
    }
    let mut order: Vec<usize> = all.all().collect();
    order.sort_by_cached_key(labels);
    let sorted = List::of(order.into_iter().map(|at| (all.sets.labels(at), all.chunks(at..at + 1))));
    let is_replica = |name: &str| without.iter().any(|label| label == name);
    let of_block = Source {
        replica: block.external.labels().only(is_replica),
        resolution: block.resolution,
        endpoint: request.source_name(block),
        is_of_thanos_receiver: block.is_of_thanos_receiver,
    };
    for part in parts(block, request, sorted) {
        let mut batch = fetch(block, request, part).await?;
        let mut series = batch.series.into_series();
        for one in &mut series {
            let replica = of_block.replica_with(&one.labels.only(is_replica), block.external.labels());
            // Samples of several replicas have no single source.
            let has_source = !replica.is_empty() || !selected.has_merged_replicas();
            let source = has_source.then(|| Arc::new(Source { replica, ..of_block.clone() }));
            one.chunks.iter_mut().for_each(|chunk| chunk.source.clone_from(&source));
            one.labels = in_answer(block, request, &one.labels);
        }
        batch.series = numbered::Batch::of(series);
        batch.listed = Some(Arc::clone(&held));
        if !output.send(batch.into()).await {
            return Ok(());
        }
    }
    Ok(())
}
