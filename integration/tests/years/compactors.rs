//! The compactors of the bucket, and the times that their retention allows them to delete.

use crate::bucket::Line;
use crate::site::Site;
use crate::{DAY, HOUR, temporary_folder};
use farview_compact::SteppedCompactor;
use farview_model::TimeRange;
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
    site: Arc<Site>,
}

impl Compactors {
    pub(crate) fn new(site: &Arc<Site>, retention: Retention, deduplicates: bool) -> Self {
        Self { members: Vec::new(), retention, deduplicates, expired_until: [0; 3], site: Arc::clone(site) }
    }

    /// Replaces all compactors with `count` new ones.
    pub(crate) fn start(&mut self, count: usize) {
        self.members = (0..count).map(|_| self.new_member()).collect();
    }

    fn new_member(&self) -> Compactor {
        let line = Line::new(&self.site.storage);
        let folder = temporary_folder();
        let mut flags =
            vec![self.site.bucket_flag(folder.path(), &line), format!("--data-dir={}", folder.path().display())];
        for (name, period) in ["raw", "5m", "1h"].into_iter().zip(self.retention) {
            flags.push(format!("--retention.resolution-{name}={}h", period / HOUR));
        }
        flags.extend(self.deduplicates.then(|| "--deduplication.replica-label=replica".to_owned()));
        let process = SteppedCompactor::new(&farview_config::parse(&flags).unwrap(), line.bucket()).unwrap();
        Compactor { line, process, _folder: folder }
    }

    /// Lets one compactor after the other work. Over a working line, each has to finish without a problem, because no block is damaged.
    pub(crate) async fn run(&mut self, retention_first: bool) -> anyhow::Result<()> {
        self.members.reverse();
        for member in &self.members {
            let has_fault = member.line.fault().is_some();
            // The loops of a compactor are independent, so retention can come before any downsampling.
            let expired = if retention_first { member.process.expire().await } else { Ok(()) };
            expired.and(member.process.pass().await).or_else(|error| if has_fault { Ok(()) } else { Err(error) })?;
        }
        if !self.members.is_empty() {
            for (until, period) in self.expired_until.iter_mut().zip(self.retention).filter(|(_, period)| *period > 0) {
                *until = (self.site.clock.now() - period).max(*until);
            }
        }
        Ok(())
    }

    /// Returns the part of an uploaded time range that the bucket still has under the labels of its replica.
    pub(crate) fn recognizable(&self, uploaded: TimeRange) -> TimeRange {
        if self.deduplicates {
            TimeRange::EMPTY
        } else {
            uploaded.intersect(TimeRange::new(self.kept_from(2), i64::MAX))
        }
    }

    /// Returns the time from which samples must exist in a resolution or a finer one.
    pub(crate) fn kept_from(&self, resolution: usize) -> i64 {
        self.expired_until[..=resolution].iter().copied().min().unwrap()
    }
}
