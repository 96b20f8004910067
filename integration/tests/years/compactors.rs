//! The compactors of the bucket, and the times that their retention allows them to delete.

use crate::bucket::{Line, Storage};
use crate::{DAY, HOUR, temporary_folder};
use farview_compact::SteppedCompactor;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use std::sync::Arc;
use tempfile::TempDir;

/// Retentions of raw, 5m and 1h data, ms. 0 is unlimited.
pub(crate) type Retention = [i64; 3];

pub(crate) fn choose_retention(random: &mut StdRng) -> Retention {
    let retentions = [
        [0, 0, 0],
        [40 * HOUR, 0, 0],
        [40 * HOUR, 10 * DAY, 0],
        [2 * DAY, 10 * DAY, 0],
        [7 * DAY, 30 * DAY, 0],
        [30 * DAY, 90 * DAY, 0],
        [30 * DAY, 10 * DAY, 0],
        [3 * DAY, 14 * DAY, 60 * DAY],
        [20 * DAY, 20 * DAY, 20 * DAY],
    ];
    *retentions.choose(random).unwrap()
}

pub(crate) struct Compactor {
    pub(crate) line: Line,
    process: SteppedCompactor,
    _folder: TempDir,
}

pub(crate) struct Compactors {
    pub(crate) members: Vec<Compactor>,
    pub(crate) retention: Retention,
    /// Whether the blocks of replicas are merged.
    pub(crate) deduplicates: bool,
    /// For each resolution, the latest time until which a retention has allowed deletions.
    expired_until: [i64; 3],
    storage: Arc<Storage>,
}

impl Compactors {
    pub(crate) fn new(storage: &Arc<Storage>, retention: Retention, deduplicates: bool) -> Self {
        Self { members: Vec::new(), retention, deduplicates, expired_until: [0; 3], storage: Arc::clone(storage) }
    }

    /// Replaces all compactors with `count` new ones.
    pub(crate) fn start(&mut self, count: usize) {
        self.members = (0..count).map(|_| self.new_member()).collect();
    }

    fn new_member(&self) -> Compactor {
        let (line, folder) = (Line::new(&self.storage), temporary_folder());
        let mut flags = crate::bucket_flags(&folder);
        for (name, period) in ["raw", "5m", "1h"].into_iter().zip(self.retention) {
            flags.push(format!("--retention.resolution-{name}={}h", period / HOUR));
        }
        flags.extend(self.deduplicates.then(|| "--deduplication.replica-label=replica".to_owned()));
        let process = SteppedCompactor::new(&farview_config::parse(&flags).unwrap(), line.bucket()).unwrap();
        Compactor { line, process, _folder: folder }
    }

    /// Lets all compactors work at the same time. Over a working line, each has to finish without a problem, because no block is damaged.
    pub(crate) async fn run(&mut self, retention_first: bool) -> anyhow::Result<()> {
        let run = async |member: &Compactor| {
            let has_fault = member.line.fault().is_some();
            // The loops of a compactor are independent, so retention can come before any downsampling.
            let expired = if retention_first { member.process.expire().await } else { Ok(()) };
            let result = expired.and(member.process.pass().await);
            if has_fault { Ok(()) } else { result }
        };
        futures::future::try_join_all(self.members.iter().map(run)).await?;
        if !self.members.is_empty() {
            for (until, period) in self.expired_until.iter_mut().zip(self.retention).filter(|(_, period)| *period > 0) {
                *until = (self.storage.now() - period).max(*until);
            }
        }
        Ok(())
    }

    /// Returns the time from which samples must exist in a resolution or a finer one.
    pub(crate) fn kept_from(&self, resolution: usize) -> i64 {
        self.expired_until[..=resolution].iter().copied().min().unwrap()
    }
}
