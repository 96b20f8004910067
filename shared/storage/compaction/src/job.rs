//! Runs a job. Reads and uploads are asynchronous; the computation runs on a blocking thread.

use crate::estimate::Budget;
use crate::input::{BlockReader, Opened};
use crate::output::{BlockWriter, Unstarted};
use crate::spool::Spool;
use crate::symbols;
use crate::{CompactionError, Input, Options, Progress, Written};
use farview_block::BlockId;
use farview_objstore::Bucket;
use farview_tsdb::index::SymbolTable;
use futures::{StreamExt, TryStreamExt, stream};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::task::{JoinSet, spawn_blocking};

/// Maximum number of inputs that are opened concurrently.
const OPENED_AT_ONCE: usize = 16;

/// The inputs of a job, each positioned at its first series.
pub(crate) struct Reading {
    pub(crate) inputs: Vec<BlockReader>,
    /// The symbols of all inputs.
    pub(crate) symbols: SymbolTable<Spool>,
    /// The folder for temporary files.
    pub(crate) folder: PathBuf,
    pub(crate) budget: Budget,
}

/// Runs `work`, which reads the inputs. If the future is dropped, the next read of the thread fails, and the thread ends.
pub(crate) async fn read<T: Send + 'static>(
    bucket: &Bucket,
    inputs: Vec<Input>,
    options: &Options,
    progress: &Arc<Progress>,
    work: impl FnOnce(Reading) -> Result<T, CompactionError> + Send + 'static,
) -> Result<T, CompactionError> {
    let open = |input| Opened::open(bucket.clone(), input, Arc::clone(progress));
    let budget = Budget::new(inputs.len(), options)?;
    let opened: Vec<Opened> = stream::iter(inputs).map(open).buffered(OPENED_AT_ONCE).try_collect().await?;

    // Dropping the set cancels all reads.
    let mut tasks = JoinSet::new();
    let mut inputs: Vec<BlockReader> = opened.iter().map(|opened| opened.start(budget.window, &mut tasks)).collect();
    drop(opened);
    let folder = options.spill.clone();
    let thread = spawn_blocking(move || {
        let symbols = symbols::merge(&mut inputs, &folder, budget)?;
        inputs.iter_mut().try_for_each(BlockReader::advance)?;
        work(Reading { inputs, symbols, folder, budget })
    });
    thread.await.map_err(|error| CompactionError::Internal(error.to_string()))?
}

/// Runs `work`, and uploads the files that it writes as those of block `id`.
pub(crate) async fn write<F: Future<Output = Result<Written, CompactionError>>>(
    bucket: &Bucket,
    id: BlockId,
    options: &Options,
    progress: &Progress,
    work: impl FnOnce(Unstarted) -> F,
) -> Result<Written, CompactionError> {
    let (writer, [index, segments]) = Unstarted::new();
    let upload = |result: Result<_, _>| result.map_err(CompactionError::Write);
    let (written, segments, index) = tokio::try_join!(
        work(writer),
        async { upload(segments.run(bucket, id, options.part_size, progress).await) },
        async { upload(index.run(bucket, id, options.part_size, progress).await) },
    )?;
    Ok(Written { files: segments.into_iter().chain(index).collect(), ..written })
}

/// Runs `work`, which reads the inputs and writes block `id` with all their symbols.
pub(crate) async fn run(
    bucket: &Bucket,
    inputs: Vec<Input>,
    id: BlockId,
    options: &Options,
    progress: Arc<Progress>,
    work: impl FnOnce(&mut [BlockReader], &mut BlockWriter) -> Result<(), CompactionError> + Send + 'static,
) -> Result<Written, CompactionError> {
    let job = |writer: Unstarted| {
        read(bucket, inputs, options, &progress, |Reading { mut inputs, symbols, folder, budget }| {
            let mut writer = writer.start(symbols, &folder, budget)?;
            work(&mut inputs, &mut writer)?;
            writer.finish()
        })
    };
    write(bucket, id, options, &progress, job).await
}
