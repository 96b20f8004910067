//! Reads the series of several blocks as remote read returns them: sorted, without overlaps, and cut to the time range.

use anyhow::{Context, bail};
use farview_localblock::LocalBlock;
use farview_model::{Budget, Matcher, Reservation, Samples, TimeRange};
use farview_prometheus::Reader;
use farview_series::numbered::{Batch, NumberedMerge};
use farview_series::{AggrChunk, ChunkData, ChunkSeries, merge_overlaps};
use farview_tsdb::index::SeriesRef;
use std::sync::Arc;
use tokio::task::JoinHandle;

/// Number of series that are read from a block at once.
const SERIES_AHEAD: usize = 128;
/// Maximum numbers of series and chunks in a batch. The last series may exceed the latter.
const BATCH_SERIES: usize = 256;
const BATCH_CHUNKS: usize = 16 << 10;

/// The series of blocks. The next batch is read in the background.
pub(crate) struct DiskStream {
    reader: Arc<Reader>,
    /// `None` after the end.
    pending: Option<JoinHandle<Advanced>>,
}

impl DiskStream {
    pub(super) fn start(
        reader: Arc<Reader>,
        blocks: Vec<Arc<LocalBlock>>,
        matchers: Vec<Matcher>,
        range: TimeRange,
        budget: &Arc<Budget>,
    ) -> Self {
        let budget = Arc::clone(budget);
        let pending = Some(reader.spawn_blocking(move || Cursor::new(blocks, &matchers, range, &budget)?.advance()));
        Self { reader, pending }
    }

    /// Returns the next series, or `None` at the end.
    pub(crate) async fn next(&mut self) -> anyhow::Result<Option<Vec<ChunkSeries>>> {
        let Some(pending) = self.pending.take() else { return Ok(None) };
        let (cursor, batch) = pending.await??;
        if !cursor.merge.is_done() {
            self.pending = Some(self.reader.spawn_blocking(move || cursor.advance()));
        }
        Ok(Some(batch))
    }
}

/// A cursor, and the batch that it has read.
type Advanced = anyhow::Result<(Cursor, Vec<ChunkSeries>)>;

struct Cursor {
    inputs: Vec<Input>,
    merge: NumberedMerge,
    range: TimeRange,
    _held: Reservation,
}

/// The matching series of a block.
struct Input {
    block: Arc<LocalBlock>,
    references: Vec<SeriesRef>,
    /// Number of references that have been read.
    done: usize,
}

impl Cursor {
    fn new(
        blocks: Vec<Arc<LocalBlock>>,
        matchers: &[Matcher],
        range: TimeRange,
        budget: &Arc<Budget>,
    ) -> anyhow::Result<Self> {
        let mut inputs = Vec::with_capacity(blocks.len());
        let mut held = budget.reserve(0)?;
        for block in blocks {
            let references = block.matching(matchers)?;
            held.grow((references.capacity() * size_of::<SeriesRef>()) as u64)?;
            inputs.push(Input { block, references, done: 0 });
        }
        Ok(Self { merge: NumberedMerge::new(inputs.len(), None), inputs, range, _held: held })
    }

    /// Reads a batch.
    fn advance(mut self) -> Advanced {
        let mut batch = Vec::new();
        let mut chunks = 0;
        let mut samples = Samples::default();
        while !self.merge.is_done() && batch.len() < BATCH_SERIES && chunks < BATCH_CHUNKS {
            if let Some(input) = self.merge.needs() {
                self.merge.feed(self.inputs[input].next(self.range)?);
            } else if let Some(mut series) = self.merge.pop() {
                trim(&mut series.chunks, self.range, &mut samples).with_context(|| series.labels.to_string())?;
                if !series.chunks.is_sorted_by(|a, b| a.maxt < b.mint) {
                    series.chunks = merge_overlaps(&series.chunks).with_context(|| series.labels.to_string())?;
                }
                chunks += series.chunks.len();
                batch.extend(Some(series).filter(|series| !series.chunks.is_empty()));
            }
            self.merge.take_error().map_or(Ok(()), Err)?;
        }
        Ok((self, batch))
    }
}

impl Input {
    fn next(&mut self, range: TimeRange) -> anyhow::Result<Option<Batch>> {
        let Some(references) = self.references[self.done..].chunks(SERIES_AHEAD).next() else { return Ok(None) };
        self.done += references.len();
        Ok(Some(self.block.batch(references, range)?))
    }
}

/// Removes the samples outside of a time range, which would change how the gaps of a replica are filled. `samples` is a buffer.
pub(crate) fn trim(chunks: &mut Vec<AggrChunk>, range: TimeRange, samples: &mut Samples) -> anyhow::Result<()> {
    let mut trimmed = Vec::with_capacity(chunks.len());
    for chunk in chunks.drain(..) {
        let ChunkData::Raw(raw) = &chunk.data else { bail!("a chunk is downsampled") };
        if range.intersect(chunk.range()) == chunk.range() {
            trimmed.push(chunk);
            continue;
        }
        samples.clear();
        raw.decode(range, samples)?;
        trimmed.extend(AggrChunk::encode(raw.encoding, samples)?);
    }
    trimmed.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
    *chunks = trimmed;
    Ok(())
}
