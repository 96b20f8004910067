//! Announces the progress of a late sender only when queries get its samples.
//!
//! If receivers have several members, queries leave out the writes of the last seconds, so that they see each [as a whole](farview_head::View).
//! For example, `west` is silent since 12:00, and delivers its backlog at 12:10:00. Queries get it at 12:10:03, and have a warning until then.
//!
//! The invariant: such a member announces no more progress for a late sender than it has read [`VISIBLE_WITHIN`] ago.

use super::targets::Key;
use super::times::DELAYED_AFTER;
use farview_storeapi::SenderInfo;
use std::collections::{BTreeMap, VecDeque};

/// Maximum time from the first round that has some samples until queries get them, in ms.
const VISIBLE_WITHIN: i64 = 3_500;

/// The late senders of the last rounds, each with the time of the following round in ms. Under load, a round can take many seconds.
#[derive(Default)]
pub(super) struct LateSenders(VecDeque<(Option<i64>, Key, SenderInfo)>);

/// Returns the time up to which a sender has delivered, in ms.
fn progress(info: &SenderInfo) -> i64 {
    info.backlog_after.or(info.last_scrape).unwrap_or(i64::MAX)
}

impl LateSenders {
    /// Replaces the announcements of the late senders that have just made progress by earlier ones. `now` is in ms.
    pub(super) fn delay_progress(&mut self, senders: &mut BTreeMap<Key, SenderInfo>, now: i64) {
        self.0.retain_mut(|(next_round, ..)| (0..VISIBLE_WITHIN).contains(&(now - *next_round.get_or_insert(now))));
        let is_late = |info: &SenderInfo| {
            let is_overdue = now.saturating_sub(progress(info)) > info.time_to_next_scrape() + DELAYED_AFTER;
            info.backlog_after.is_some() || info.is_steady && is_overdue
        };
        let late = senders.iter().filter(|(_, info)| is_late(info));
        self.0.extend(late.map(|(key, info)| (None, key.clone(), info.clone())));
        for (_, key, earlier) in &self.0 {
            if senders.get(key).is_none_or(|info| progress(earlier) < progress(info)) {
                senders.insert(key.clone(), earlier.clone());
            }
        }
    }
}
