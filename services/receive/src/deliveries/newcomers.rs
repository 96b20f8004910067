//! Finds the backlog of a sender that was not steady yet.
//!
//! Nobody waits for such a sender, because it may be a job that has ended. If it was only cut off, rules have gone on without its samples.
//!
//! For example, an agent starts at 12:00, and loses its network from 12:05 to 12:10. The scrape of 12:05 then arrives five minutes later than
//! those before it. The times from 12:05 to 12:10 are a [late backlog](super::late).
//!
//! The invariant: if a scrape of a known sender is over a minute later than usual, either rules have waited for it, or it is reported.

use super::targets::Target;
use super::times::MIN_PAUSE;
use farview_model::{Slots, TimeRange};
use farview_storeapi::{SenderInfo, notice};
use std::collections::BTreeMap;

/// The progress of a sender that is not steady. Times are in ms.
#[derive(Clone, Copy)]
struct Progress {
    last_scrape: i64,
    /// The age of its newest scrape at the last arrival that was on time.
    usual_delay: i64,
    /// Whether the last arrival was late, so that the log has this backlog.
    is_reported: bool,
}

#[derive(Default)]
pub(super) struct Newcomers {
    /// The slots whose series have shown the progress.
    slots: Slots,
    /// By the names of the senders.
    senders: BTreeMap<String, Progress>,
}

impl Newcomers {
    /// Follows all senders, each with its targets in `slots`. Returns an entry for each late backlog that has arrived since the last call.
    pub(super) fn update<'a>(
        &mut self,
        all: impl Iterator<Item = (&'a SenderInfo, &'a [Target<'a>])>,
        slots: Slots,
        now: i64,
    ) -> Vec<SenderInfo> {
        let mut earlier = std::mem::take(&mut self.senders);
        if std::mem::replace(&mut self.slots, slots) != slots {
            earlier.clear();
        }
        let mut found = Vec::new();
        for (info, targets) in all {
            let Some(last_scrape) = targets.iter().map(Target::last).max() else { continue };
            let before = earlier.remove(&info.name);
            let late = before.filter(|before| before.is_late(targets, now));
            if let Some(late) = late.filter(|late| !late.is_reported) {
                tracing::warn!("{}", notice::late_backlog(&info.name, TimeRange::new(late.last_scrape, now), now).text);
            }
            found.extend(late.map(|late| SenderInfo {
                name: info.name.clone(),
                labels: info.labels.clone(),
                late_backlogs: vec![TimeRange::new(late.last_scrape, now)],
                ..SenderInfo::default()
            }));
            if !info.is_steady {
                let unchanged = late.or(before.filter(|before| before.last_scrape == last_scrape));
                let usual_delay = unchanged.map_or((now - last_scrape).max(0), |known| known.usual_delay);
                let is_reported = late.is_some() || unchanged.is_some_and(|known| known.is_reported);
                self.senders.insert(info.name.clone(), Progress { last_scrape, usual_delay, is_reported });
            }
        }
        found
    }
}

impl Progress {
    /// Returns whether a later scrape has arrived that is much older than usual.
    fn is_late(self, targets: &[Target<'_>], now: i64) -> bool {
        let late = TimeRange::new(self.last_scrape + 1, now - self.usual_delay - MIN_PAUSE);
        !late.is_empty() && targets.iter().any(|one| one.last() >= late.mint && !one.times(late).is_empty())
    }
}
