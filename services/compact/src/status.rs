//! The status of the compactor, for the web page and the log.

use crate::group::LabelMap;
use crate::plan::{Kind, Obstacle, Plan};
use crate::view::View;
use arc_swap::ArcSwapOption;
use farview_block::BlockId;
use farview_compaction::Progress;
use parking_lot::Mutex;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Shared between the jobs and the web pages. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Status(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    view: ArcSwapOption<View>,
    jobs: Mutex<BTreeMap<u64, Running>>,
    next: AtomicU64,
    notes: Mutex<Notes>,
}

/// Messages for the operator.
#[derive(Debug, Clone, Default)]
pub(crate) struct Notes {
    /// The reason why the last listing failed.
    pub(crate) trouble: Option<String>,
    pub(crate) obstacles: Vec<Obstacle>,
    /// The reason why compaction is paused.
    pub(crate) paused: Option<String>,
    /// The error of the last attempt to write and delete an object.
    pub(crate) refused: Option<String>,
    /// Whether the bucket creates an object at most once, when that has been tried.
    pub(crate) has_conditional_writes: Option<bool>,
    /// The last block of another compactor than Farview's, which is not meant to run.
    pub(crate) foreign: Option<BlockId>,
    /// Blocks that are kept although they should be deleted.
    pub(crate) kept: Vec<String>,
}

#[derive(Debug)]
struct Running {
    job: Job,
    progress: Arc<Progress>,
}

/// A block that a compactor is creating.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Job {
    pub(crate) kind: Kind,
    pub(crate) labels: LabelMap,
    /// Resolution of the result.
    pub(crate) resolution: i64,
    pub(crate) min_time: i64,
    pub(crate) max_time: i64,
    pub(crate) inputs: Vec<BlockId>,
    /// Size of the inputs.
    pub(crate) bytes: u64,
    /// Bytes read so far. Only the compactor that does the work knows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) read: Option<u64>,
    /// Name of the compactor.
    pub(crate) owner: String,
}

impl Job {
    pub(crate) fn new(plan: &Plan) -> Self {
        let (min_time, max_time) = plan.range();
        Self {
            kind: plan.kind,
            labels: plan.labels.clone(),
            resolution: plan.resolution,
            min_time,
            max_time,
            inputs: plan.ids(),
            bytes: plan.bytes(),
            read: None,
            owner: String::new(),
        }
    }

    /// Returns the job with the number of bytes read so far.
    pub(crate) fn with_progress(&self, read: u64) -> Self {
        Self { read: Some(read), ..self.clone() }
    }
}

/// Something that an operator has to resolve.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Problem {
    pub(crate) block: BlockId,
    pub(crate) reason: String,
    pub(crate) command: String,
    /// ms since the epoch, if known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) since: Option<i64>,
}

/// Removes a job from the status when it is dropped.
pub(crate) struct JobGuard {
    status: Status,
    number: u64,
    pub(crate) progress: Arc<Progress>,
}

impl Drop for JobGuard {
    fn drop(&mut self) {
        self.status.0.jobs.lock().remove(&self.number);
    }
}

impl Status {
    pub(crate) fn begin(&self, plan: &Plan) -> JobGuard {
        let number = self.0.next.fetch_add(1, Ordering::Relaxed);
        let progress = Arc::new(Progress::default());
        let running = Running { job: Job::new(plan), progress: Arc::clone(&progress) };
        self.0.jobs.lock().insert(number, running);
        JobGuard { status: self.clone(), number, progress }
    }

    pub(crate) fn publish(&self, view: Arc<View>) {
        self.0.view.store(Some(view));
        self.0.notes.lock().trouble = None;
    }

    pub(crate) fn note(&self, change: impl FnOnce(&mut Notes)) {
        change(&mut self.0.notes.lock());
    }

    pub(crate) fn notes(&self) -> Notes {
        self.0.notes.lock().clone()
    }

    /// Returns the last view of the bucket.
    pub(crate) fn view(&self) -> Option<Arc<View>> {
        self.0.view.load_full()
    }

    /// Returns the running jobs.
    pub(crate) fn jobs(&self) -> Vec<Job> {
        let jobs = self.0.jobs.lock();
        jobs.values().map(|running| running.job.with_progress(running.progress.read())).collect()
    }

    /// Returns everything that an operator has to resolve.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        let view = self.view();
        let aside = view.iter().flat_map(|view| view.aside.values()).map(|aside| Problem {
            block: aside.block,
            reason: aside.reason.clone(),
            command: aside.command.clone(),
            since: Some(aside.since.saturating_mul(1_000)),
        });
        let notes = self.notes();
        let obstacles = notes.obstacles.into_iter().map(|obstacle| Problem {
            block: obstacle.block,
            reason: obstacle.reason,
            command: obstacle.command,
            since: None,
        });
        aside.chain(obstacles).collect()
    }
}
