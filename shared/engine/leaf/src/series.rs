//! Connects the engine with StoreAPI. Query services and leaves share this code, so that they evaluate the same samples.

use farview_model::downsampled::{needs_two_samples, whole_windows};
use farview_model::{ErrorKind, FloatHistogram, OpenDeletion, Samples, Series, TimeRange, TimeSet};
use farview_promql::{SampleSource, Select, SourceError, SourceSeries};
use farview_series::{AggrChunk, ChunkSeries, Reading, SeriesReader, Source};
use farview_storeapi::{QueryHints, SelectRequest, StoreError};
use std::any::Any;

/// Returns the request for the series of a selector.
pub fn select_request(select: &Select) -> SelectRequest {
    let mut max_resolution = select.resolutions.max;
    if needs_two_samples(&select.func) && select.window > 0 {
        max_resolution = max_resolution.min(select.window / 2);
    }
    let reading = Reading::of(&select.func);
    let range = whole_windows(select.range, max_resolution);
    let grouping = (!select.grouping.is_empty() || select.by).then(|| (select.by, select.grouping.clone()));
    SelectRequest {
        max_resolution,
        preferred_resolution: Some(select.resolutions.preferred).filter(|preferred| *preferred < max_resolution),
        aggregates: reading.aggregates().to_vec(),
        skip_chunks: select.labels_only,
        sources: true,
        limit: select.limit,
        covered: select.covered.clone(),
        hints: Some(QueryHints { step: select.step, func: select.func.clone(), grouping, range: select.window }),
        ..SelectRequest::new(range, select.matchers.clone())
    }
}

/// Converts an error for the engine.
pub fn source_error(error: StoreError) -> SourceError {
    SourceError { kind: error.kind, message: error.message, limit: error.limit }
}

/// Returns the approximate memory of a resulting series, in bytes.
pub fn memory_size(series: &Series) -> u64 {
    let histogram = size_of::<FloatHistogram>() + 256;
    let samples = 16 * series.timestamps.capacity() + histogram * series.histograms.len();
    (size_of_val(series) + series.labels.size_bytes() + samples) as u64
}

/// Gives the chunks that are exempt from deletions the source of the other chunks of their replica, so that all their samples count.
pub fn end_exemptions(ChunkSeries { chunks, .. }: &mut ChunkSeries) {
    let is_exempt = |source: &Source| OpenDeletion::is_exempt_source(&source.endpoint);
    for at in 0..chunks.len() {
        let Some(own) = chunks[at].source.as_ref().filter(|source| is_exempt(source)) else { continue };
        let all = chunks.iter().filter_map(|chunk| chunk.source.as_ref());
        let same = all.filter(|other| other.replica == own.replica && other.resolution == own.resolution);
        chunks[at].source = same.min_by_key(|other| (is_exempt(other), *other)).cloned();
    }
}

/// Converts a series for the engine. Its replicas are deduplicated when it is decoded.
pub fn source_series(mut series: ChunkSeries, reader: SeriesReader) -> SourceSeries {
    end_exemptions(&mut series);
    SourceSeries { labels: series.labels, samples: Box::new(Chunks { chunks: series.chunks, reader }) }
}

/// Chunks of a series from all endpoints that have it.
struct Chunks {
    chunks: Vec<AggrChunk>,
    reader: SeriesReader,
}

impl SampleSource for Chunks {
    fn read(&self, range: TimeRange, out: &mut Samples) -> Result<(), SourceError> {
        self.reader
            .read(&self.chunks, range, out)
            .map_err(|error| SourceError::new(ErrorKind::Corrupt, error.to_string()))
    }

    fn size_bytes(&self) -> usize {
        self.chunks.iter().map(AggrChunk::data_len).sum()
    }

    fn likeness(&self) -> Option<(i64, u64)> {
        // The data themselves are not in the cache of this core.
        let add = |hash: u64, chunk: &AggrChunk| {
            hash.wrapping_mul(8_191).wrapping_add(chunk.data_len() as u64 ^ (chunk.maxt as u64) << 16)
        };
        Some((self.chunks.first()?.mint, self.chunks.iter().fold(0, add)))
    }

    fn is_same(&self, other: &dyn SampleSource) -> bool {
        (other as &dyn Any).downcast_ref::<Self>().is_some_and(|other| self.chunks == other.chunks)
    }

    fn times(&self) -> TimeSet {
        self.chunks.iter().map(AggrChunk::range).collect()
    }

    fn has_replicas(&self) -> bool {
        let mut replicas = self.chunks.iter().filter_map(|chunk| Some(&chunk.source.as_ref()?.replica));
        replicas.next().is_some_and(|first| replicas.any(|other| other != first))
    }

    fn is_downsampled(&self) -> bool {
        self.chunks.iter().any(AggrChunk::is_downsampled)
    }
}
