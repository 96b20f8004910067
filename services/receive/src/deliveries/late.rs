//! Reports a backlog that arrives after its sender has counted as caught up.
//!
//! A sender that keeps its backlog for later looks like one that has lost it. Rules cannot wait for ever, so they evaluate these times without
//! the sender. Stored results cannot be replaced, but answers can say that they are incomplete.
//!
//! For example, `up` has a gap from 12:00 to 12:30, and rules fill their series at 12:31. The samples of 12:10 arrive at 12:40.
//!
//! The invariant: a gap that an outage has left is watched for as long as its samples would stay in memory.

use super::gaps::{Gap, Gaps};
use super::targets::samples_of;
use farview_head::Head;
use farview_model::{ExternalLabels, TimeRange};
use farview_storeapi::{Notice, SelectRequest, SenderInfo, notice};

/// Time for which a gap is watched, and for which a late backlog is reported, in ms.
const KEPT_FOR: i64 = 3 * 3_600_000;
/// Time in which the requests of a sender may overtake each other without a report, in ms.
const USUAL_DELAY: i64 = 10_000;
/// Maximum number of outages that are watched.
const MAX_OUTAGES: usize = 1_000;

/// An outage that has ended with gaps.
struct Ended {
    sender: SenderInfo,
    gaps: Vec<Gap>,
    /// The time of its end, or of the arrival of its backlog, in ms.
    since: i64,
    /// The times of the gaps that have got samples.
    filled: Option<TimeRange>,
}

impl Ended {
    fn notice(&self) -> Option<Notice> {
        Some(notice::late_backlog(&self.sender.name, self.filled?))
    }
}

fn has_samples(head: &Head, gap: &Gap) -> bool {
    let inside = TimeRange::new(gap.around.mint + 1, gap.around.maxt - 1);
    let mut streams = gap.series.iter().filter_map(|(external, id)| Some((head.stream(external)?, id)));
    streams.any(|(stream, id)| !samples_of(&stream, id, inside).timestamps.is_empty())
}

/// The outages that have ended with gaps.
#[derive(Default)]
pub(super) struct LateBacklogs(Vec<Ended>);

impl LateBacklogs {
    /// Watches the gaps of an outage that has ended at a time, in ms.
    pub(super) fn watch(&mut self, sender: &SenderInfo, gaps: Gaps, now: i64) {
        let gaps = Vec::from_iter(gaps.into_all());
        if !gaps.is_empty() {
            if self.0.len() >= MAX_OUTAGES {
                self.0.remove(self.0.iter().position(|ended| ended.filled.is_none()).unwrap_or(0));
            }
            self.0.push(Ended { sender: sender.clone(), gaps, since: now, filled: None });
        }
    }

    /// Looks for samples in the gaps.
    pub(super) fn update(&mut self, head: &Head, now: i64) {
        self.0.retain(|ended| now - ended.since < KEPT_FOR);
        for ended in &mut self.0 {
            let filled = ended.gaps.extract_if(.., |gap| has_samples(head, gap));
            let times = filled.map(|gap| gap.around).reduce(TimeRange::union);
            let Some(times) = times.filter(|_| ended.filled.is_some() || now - ended.since > USUAL_DELAY) else {
                continue;
            };
            let earlier = ended.filled.replace(ended.filled.map_or(times, |earlier| earlier.union(times)));
            ended.since = now;
            if let Some(notice) = ended.notice().filter(|_| earlier.is_none()) {
                tracing::warn!("{}", notice.text);
            }
        }
    }

    /// Describes the late backlogs: all of them, or those on which the answer to a request may depend.
    pub(super) fn notices(&self, request: Option<&SelectRequest>) -> Vec<Notice> {
        let matters = |ended: &&Ended| {
            let Some(times) = ended.filled else { return false };
            let labels = ExternalLabels::new(ended.sender.labels.clone());
            request.is_none_or(|request| request.range.overlaps(times) && labels.strip(&request.matchers).is_some())
        };
        self.0.iter().rev().filter(matters).filter_map(Ended::notice).take(3).collect()
    }
}
