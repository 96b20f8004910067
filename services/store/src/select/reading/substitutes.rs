//! Reads the totals of a roll-up in the place of expired series. The columns of a series are apart in the index, so all labels are read and
//! sorted first.

use super::{Request, Selected, Sent, fetch, in_answer, parts};
use crate::error::ReadError;
use crate::read::series::List;
use crate::rollups::{Served, single};
use farview_model::rollup::{WINDOW, is_internal};
use farview_model::{Labels, Matcher};
use farview_series::{ChunkSeries, Source, numbered};
use std::sync::Arc;
use tokio::sync::mpsc;

type Batches = mpsc::Sender<Result<Sent, ReadError>>;

/// Sends the substitutes in order.
pub(in crate::select) async fn read_substitutes(
    served: Served,
    matchers: Arc<[Matcher]>,
    request: Arc<Request>,
    batches: Batches,
) {
    if let Err(error) = Box::pin(read(&served, &matchers, &request, &batches)).await {
        served.block.failed(&error, request.started).await;
        // Sending fails only if the client has disconnected.
        let _ = batches.send(Err(error)).await;
    }
}

async fn read(served: &Served, matchers: &[Matcher], request: &Request, batches: &Batches) -> Result<(), ReadError> {
    let block = &served.block;
    let (all, held) = Selected::new(block, matchers, request).await?.list_all(request, request.range).await?;
    let held = Arc::new(held);
    let identity = |own: &Labels| {
        let own = own.without(is_internal);
        (in_answer(block, request, &own), own)
    };
    let mut order: Vec<usize> = all.all().collect();
    order.sort_by_cached_key(|at| identity(&all.sets.labels(*at)));
    let sorted = List::of(order.into_iter().map(|at| (all.sets.labels(at), all.chunks(at..at + 1))));
    let mut left = parts(block, request, sorted).into_iter().peekable();
    let mut columns: Vec<ChunkSeries> = Vec::new();
    while let Some(part) = left.next() {
        let mut batch = fetch(block, request, part).await?;
        columns.extend(batch.series.into_series());
        // The next part may have further columns of the last series.
        let open = columns.last().filter(|_| left.peek().is_some()).map(|last| identity(&last.labels).0);
        let complete = columns.partition_point(|column| Some(identity(&column.labels).0) != open);
        let mut series: Vec<ChunkSeries> = Vec::new();
        for own in columns[..complete].chunk_by(|a, b| identity(&a.labels) == identity(&b.labels)) {
            let Some(one) = substitute(served, request, own)? else { continue };
            match series.last_mut().filter(|last| last.labels == one.labels) {
                Some(last) => {
                    last.chunks.extend(one.chunks);
                    last.chunks.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
                }
                None => series.push(one),
            }
        }
        columns.drain(..complete);
        batch.held.grow(series.iter().map(|one| one.size_bytes() as u64).sum())?;
        batch.series = numbered::Batch::of(series);
        batch.listed = Some(Arc::clone(&held));
        if batches.send(Ok(batch.into())).await.is_err() {
            break;
        }
    }
    Ok(())
}

/// Returns the series for some columns with the same labels, unless blocks still have it.
fn substitute(served: &Served, request: &Request, columns: &[ChunkSeries]) -> Result<Option<ChunkSeries>, ReadError> {
    let Served { block, rollup } = served;
    let own = columns[0].labels.without(is_internal);
    let labels = in_answer(block, request, &own);
    if request.select.skip_chunks {
        return Ok(Some(ChunkSeries { labels, chunks: Vec::new() }));
    }
    let selector = Vec::from_iter(own.iter().map(|(name, value)| Matcher::equal(name, value)));
    if !rollup.has_outlived(&selector) {
        return Ok(None);
    }
    let corrupt = |error: farview_tsdb::ChunkError| ReadError::Corrupt {
        object: format!("{}/chunks", block.id),
        reason: error.to_string(),
    };
    let mut chunks = single::chunks(columns, &request.select).map_err(corrupt)?;
    let replica = own.only(|name| request.select.without_replica_labels.iter().any(|label| label == name));
    let source = Arc::new(Source { replica, resolution: WINDOW, ..Source::default() });
    chunks.iter_mut().for_each(|chunk| chunk.source = Some(Arc::clone(&source)));
    Ok((!chunks.is_empty()).then_some(ChunkSeries { labels, chunks }))
}
