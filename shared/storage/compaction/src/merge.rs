//! Merging of blocks.

use crate::input::BlockReader;
use crate::join::Joiner;
use crate::output::BlockWriter;
use crate::queue::Queue;
use crate::{CompactionError, Input, Options, Overlap, Progress, Written, job};
use farview_block::BlockId;
use farview_model::TimeRange;
use farview_objstore::Bucket;
use std::sync::Arc;

/// Merges blocks and writes the chunks and the index of the new block `id`. `progress` counts the bytes read.
///
/// Chunks that do not overlap are copied. Deleted samples and series without samples are omitted.
///
/// # Errors
/// [`CompactionError`] if an input cannot be read, is corrupt or has another resolution than the others, if downsampled chunks overlap, or if the result
/// cannot be written. Dropping the future stops the work and aborts uploads.
pub async fn merge(
    bucket: &Bucket,
    inputs: Vec<Input>,
    id: BlockId,
    options: &Options,
    progress: Arc<Progress>,
) -> Result<Written, CompactionError> {
    let resolution = |input: &Input| input.meta.thanos.as_ref().map_or(0, |thanos| thanos.downsample.resolution);
    if let [first, rest @ ..] = &inputs[..]
        && let Some(other) = rest.iter().find(|input| resolution(input) != resolution(first))
    {
        let first = first.meta.ulid;
        let other = other.meta.ulid;
        return Err(CompactionError::Invalid(format!("blocks {first} and {other} have different resolutions")));
    }
    let overlap = options.overlap;
    job::run(bucket, inputs, id, options, progress, move |inputs, output| series(inputs, output, overlap)).await
}

fn series(inputs: &mut [BlockReader], output: &mut BlockWriter, overlap: Overlap) -> Result<(), CompactionError> {
    let joiner = Joiner::new(inputs, overlap);
    let mut labels = Vec::new();
    let mut pieces = Vec::new();
    let mut queue = Queue::new(inputs);
    while queue.next(TimeRange::ALL, &mut labels, &mut pieces)? {
        if joiner.join(&mut pieces)? {
            output.note_two_servers(&labels)?;
        }
        output.add(&labels, &pieces)?;
    }
    Ok(())
}
