//! Downsampling of a block.

use crate::input::{BlockReader, InputChunk};
use crate::join::Joiner;
use crate::output::BlockWriter;
use crate::twins::Twins;
use crate::{CompactionError, Input, Options, Overlap, Progress, Written, job};
use farview_block::{BlockId, BlockMeta, Stats};
use farview_model::{Samples, TimeRange};
use farview_objstore::Bucket;
use farview_series::AggrChunk;
use farview_series::downsample::{downsample_aggregates, downsample_raw};
use farview_tsdb::{Chunk, ChunkError};
use std::sync::Arc;

/// Downsamples one block to `resolution` ms and writes the chunks and the index of block `id`. The input must have a finer resolution.
///
/// # Errors
/// [`CompactionError`] if the input cannot be read, is corrupt or not finer than `resolution`, or if the result cannot be written. Dropping the future
/// stops the work and aborts uploads.
pub async fn downsample(
    bucket: &Bucket,
    input: Arc<BlockMeta>,
    id: BlockId,
    resolution: i64,
    options: &Options,
    progress: Arc<Progress>,
) -> Result<Written, CompactionError> {
    let from = input.thanos.as_ref().map_or(0, |thanos| thanos.downsample.resolution);
    if from >= resolution {
        let reason =
            format!("block {} has a resolution of {from} ms, which is not finer than {resolution} ms", input.ulid);
        return Err(CompactionError::Invalid(reason));
    }
    let inputs = vec![Input { meta: Arc::clone(&input), replica: 0 }];
    let work = move |inputs: &mut [BlockReader], output: &mut BlockWriter| series(inputs, output, from, resolution);
    let written = job::run(bucket, inputs, id, options, progress, work).await?;
    // As in Thanos, `meta.json` keeps the numbers of float samples and histograms of the input.
    let stats = Stats {
        num_float_samples: input.stats.num_float_samples,
        num_histogram_samples: input.stats.num_histogram_samples,
        rest: input.stats.rest.clone(),
        ..written.stats
    };
    Ok(Written { stats, ..written })
}

fn series(
    inputs: &mut [BlockReader],
    output: &mut BlockWriter,
    from: i64,
    resolution: i64,
) -> Result<(), CompactionError> {
    let joiner = Joiner::new(inputs, Overlap::Merge);
    let mut pieces = Vec::new();
    let mut samples = Samples::default();
    let mut twins = Twins::default();
    for input in inputs {
        while !input.is_done {
            pieces.clear();
            input.read_chunks(0, &mut pieces)?;
            joiner.join(&mut pieces)?;
            let coarse = twins.result(&pieces, || {
                let coarse = coarser(&pieces, from, resolution, &mut samples)?;
                let size = coarse.iter().map(|piece| size_of::<InputChunk>() + piece.chunk.stored().len()).sum();
                Ok::<_, ChunkError>((coarse, size))
            });
            output.add(&input.labels, coarse.map_err(|error| joiner.culprit(&pieces, &error.to_string()))?)?;
            input.advance()?;
        }
    }
    Ok(())
}

fn coarser(
    pieces: &[InputChunk],
    from: i64,
    resolution: i64,
    samples: &mut Samples,
) -> Result<Vec<InputChunk>, ChunkError> {
    let chunks = pieces.iter().map(InputChunk::open).collect::<Result<Vec<_>, _>>()?;
    let coarse = if from > 0 {
        downsample_aggregates(&chunks, from, resolution)?
    } else {
        samples.clear();
        Chunk::decode_all(chunks.iter().filter_map(AggrChunk::raw), TimeRange::ALL, samples)?;
        downsample_raw(samples, resolution)?
    };
    Ok(coarse.into_iter().map(|chunk| InputChunk::new(chunk, 0)).collect())
}
