//! The work that a compactor has not begun yet, for the Blocks page.

use crate::group::{DAY, is_tombstone, labels};
use crate::plan::Kind;
use crate::schedule::Compactor;
use crate::status::Job;
use crate::storage::Storage;
use crate::view::View;
use crate::work::Worker;
use farview_block::FetchedBlock;
use serde::Serialize;

/// Number of waiting jobs that are listed.
const MAX_JOBS: usize = 5;

/// A number of blocks and their size.
#[derive(Debug, Default, Serialize)]
struct Amount {
    blocks: usize,
    bytes: u64,
}

impl Amount {
    fn of<'a>(blocks: impl Iterator<Item = &'a FetchedBlock>) -> Self {
        blocks.fold(Self::default(), |sum, block| Self {
            blocks: sum.blocks + 1,
            bytes: sum.bytes + block.objects.size(),
        })
    }
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Outlook {
    /// The first of the jobs that are due.
    jobs: Vec<Job>,
    /// The inputs of all jobs that are due.
    waiting: Amount,
    /// The blocks that are marked for deletion.
    marked: Amount,
    /// Time from which the first of them is deleted, ms since the epoch.
    next_deletion: Option<i64>,
    /// The blocks that are past their retention in a week.
    expiring: Amount,
}

impl<S: Storage, W: Worker> Compactor<S, W> {
    /// Returns the next work according to a listing, without the jobs that are `running`.
    pub(crate) fn outlook(&self, view: &View, running: &[Job]) -> Outlook {
        let plans = [Kind::Compact, Kind::Downsample].into_iter().flat_map(|kind| self.work_of(view, kind).plans);
        let mut jobs: Vec<Job> = plans.map(|(_, plan)| Job::new(&plan)).collect();
        jobs.retain(|job| !running.iter().any(|other| other.inputs == job.inputs));
        let waiting = Amount::of(jobs.iter().flat_map(|job| &job.inputs).filter_map(|id| view.fetched.blocks.get(id)));
        jobs.truncate(MAX_JOBS);
        let marked =
            view.fetched.blocks.values().filter(|block| block.deletion.is_some() && !is_tombstone(&block.meta));
        let first_mark = marked.clone().filter_map(FetchedBlock::marked_at).min();
        let expiring = view.groups.values().flat_map(|group| &group.blocks).filter(|block| {
            let meta = &block.meta;
            self.rules.retention.is_expired(labels(meta), meta.resolution(), meta.max_time, view.time + 7 * DAY)
        });
        Outlook {
            jobs,
            waiting,
            marked: Amount::of(marked),
            next_deletion: first_mark.map(|time| time.saturating_add(self.pace.delete_delay)),
            expiring: Amount::of(expiring),
        }
    }
}
