//! Runs a job. Reads and uploads are asynchronous; the computation runs on a blocking thread.

use crate::estimate::Budget;
use crate::input::{BlockReader, Opened};
use crate::output::{BlockWriter, Unstarted};
use crate::symbols;
use crate::{CompactionError, Input, Options, Progress, Written};
use farview_block::BlockId;
use farview_objstore::Bucket;
use futures::{StreamExt, TryStreamExt, stream};
use std::sync::Arc;
use tokio::task::{JoinSet, spawn_blocking};

/// Maximum number of inputs that are opened concurrently.
const OPENED_AT_ONCE: usize = 16;

/// Runs `work`, which reads the inputs and writes block `id`. Each input is positioned at its first series. If the future is dropped, the next read or
/// write of the thread fails, and the thread ends.
pub(crate) async fn run(
    bucket: &Bucket,
    inputs: Vec<Input>,
    id: BlockId,
    options: &Options,
    progress: Arc<Progress>,
    work: impl FnOnce(&mut [BlockReader], &mut BlockWriter) -> Result<(), CompactionError> + Send + 'static,
) -> Result<Written, CompactionError> {
    let open = |input| Opened::open(bucket.clone(), input, Arc::clone(&progress));
    let budget = Budget::new(inputs.len(), options)?;
    let opened: Vec<Opened> = stream::iter(inputs).map(open).buffered(OPENED_AT_ONCE).try_collect().await?;

    // Dropping the set cancels all reads.
    let mut tasks = JoinSet::new();
    let mut readers: Vec<BlockReader> = opened.iter().map(|opened| opened.start(budget.window, &mut tasks)).collect();
    drop(opened);
    let (writer, [index, segments]) = Unstarted::new();
    let folder = options.spill.clone();
    let thread = spawn_blocking(move || {
        let symbols = symbols::merge(&mut readers, &folder, budget)?;
        let mut writer = writer.start(symbols, &folder, budget)?;
        readers.iter_mut().try_for_each(BlockReader::advance)?;
        work(&mut readers, &mut writer)?;
        writer.finish()
    });
    let upload = |result: Result<_, _>| result.map_err(CompactionError::Write);
    let (written, segments, index) = tokio::try_join!(
        async { thread.await.map_err(|error| CompactionError::Internal(error.to_string()))? },
        async { upload(segments.run(bucket, id, options.part_size, &progress).await) },
        async { upload(index.run(bucket, id, options.part_size, &progress).await) },
    )?;
    Ok(Written { files: segments.into_iter().chain(index).collect(), ..written })
}
