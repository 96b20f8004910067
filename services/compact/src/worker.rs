//! Creates blocks with the compaction library.

use crate::plan::{Kind, Plan, Rewrite, Task};
use crate::work::{Cause, Failure, Worker, replicas};
use farview_block::BlockId;
use farview_compaction::{CompactionError, Input, Options, Progress, Written, downsample, merge, remove, roll_up};
use farview_model::ErrorKind;
use farview_objstore::Bucket;
use std::sync::Arc;

/// Streams blocks from the bucket and back.
#[derive(Debug)]
pub(crate) struct BlockWorker {
    pub(crate) bucket: Bucket,
    pub(crate) options: Options,
}

impl Worker for BlockWorker {
    async fn run(&self, plan: &Plan, id: BlockId, progress: Arc<Progress>) -> Result<Written, Failure> {
        let bucket = &self.bucket;
        let options = &self.options;
        let inputs = plan.inputs.iter().zip(replicas(plan));
        let inputs = inputs.map(|(block, replica)| Input { meta: Arc::clone(&block.meta), replica }).collect();
        let written = match (&plan.task, plan.inputs.first().map(|block| Arc::clone(&block.meta))) {
            (Task::Remove(Rewrite::Downsample(finer), _), _) => {
                downsample(bucket, Arc::clone(finer), id, plan.resolution, options, progress).await
            }
            (Task::Remove(Rewrite::Copy(what), _), Some(input)) => {
                remove(bucket, input, id, (**what).clone(), options, progress).await
            }
            (Task::RollUp(what, _), _) => roll_up(bucket, inputs, id, (**what).clone(), options, progress).await,
            (_, Some(input)) if plan.kind == Kind::Downsample => {
                downsample(bucket, input, id, plan.resolution, options, progress).await
            }
            _ => merge(bucket, inputs, id, options, progress).await,
        };
        written.map_err(|error| failure(&error))
    }
}

fn failure(error: &CompactionError) -> Failure {
    let cause = match error {
        CompactionError::Corrupt { block, .. } => Cause::Input(*block, "corrupt"),
        CompactionError::Unsupported { block, .. } => Cause::Input(*block, "unsupported"),
        CompactionError::Overlap { first, .. } => Cause::Input(*first, "overlap"),
        CompactionError::Read { block, source } if source.kind() == ErrorKind::LimitExceeded => {
            Cause::Input(*block, "unsupported")
        }
        CompactionError::TooLarge { .. } => Cause::IndexSize,
        CompactionError::Memory { limit, .. } => Cause::Memory(*limit),
        CompactionError::Invalid(_) | CompactionError::Internal(_) => Cause::Unknown,
        // A response that was cut off or a full disk is not the fault of a block.
        CompactionError::Read { .. }
        | CompactionError::Write(_)
        | CompactionError::Spill { .. }
        | CompactionError::Stopped => Cause::Temporary,
    };
    let flag = if matches!(cause, Cause::Memory(_)) {
        "; raise --farview.compact-memory, or the memory limit of the process"
    } else {
        ""
    };
    Failure { cause, reason: format!("{error}{flag}") }
}
