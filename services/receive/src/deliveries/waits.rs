//! Remembers since when rules wait for each steady sender, so that its backlog does not count as a [late one](super::newcomers).
//!
//! For example, `west` is cut off at 12:00, and its agent finds a new pod at 12:10. The scrapes of that pod arrive at 12:30. They are old, but
//! rules have not gone beyond 12:00.

use super::targets::Key;
use super::times::{MIN_PAUSE, QUEUE_SPREAD};
use farview_storeapi::SenderInfo;
use farview_storeapi::lateness::EXPECTED_FOR;
use std::collections::BTreeMap;

/// Times are in ms.
#[derive(Default)]
struct Wait {
    /// The last time at which the sender was not steady.
    new_until: Option<i64>,
    /// The time after which rules lack its scrapes.
    since: Option<i64>,
    /// The first round in which it had caught up. Its last requests may arrive a little later.
    ended: Option<i64>,
}

/// Returns the time after which rules lack the scrapes of a sender at present. `outage` is its last scrape before an outage. In ms.
pub(super) fn awaited_after(info: &SenderInfo, outage: Option<i64>) -> Option<i64> {
    outage.into_iter().chain(info.backlog_after).min().filter(|_| info.is_steady)
}

#[derive(Default)]
pub(super) struct Waits(BTreeMap<Key, Wait>);

impl Waits {
    /// Returns the time since which rules wait for a sender, in ms.
    pub(super) fn since(&self, key: &Key) -> Option<i64> {
        self.0.get(key)?.since
    }

    /// Returns the last time at which a sender was not steady, in ms.
    pub(super) fn new_until(&self, key: &Key) -> Option<i64> {
        self.0.get(key)?.new_until
    }

    /// Takes the announcements of a round. `outage_of` returns the last scrape before the current outage of a sender. Times are in ms.
    pub(super) fn update(
        &mut self,
        senders: &BTreeMap<Key, SenderInfo>,
        outage_of: impl Fn(&Key) -> Option<i64>,
        now: i64,
    ) {
        // The series of a silent sender leave the memory.
        let is_expected = |wait: &Wait| wait.since.is_some_and(|since| now - since < EXPECTED_FOR);
        self.0.retain(|key, wait| senders.contains_key(key) || is_expected(wait));
        for (key, info) in senders {
            let wait = self.0.entry(key.clone()).or_default();
            let outstanding = awaited_after(info, outage_of(key));
            // After such a silence, it looks like a new sender.
            let is_returning = !info.is_steady && info.last_scrape.is_some_and(|last| now - last > MIN_PAUSE);
            if let Some(since) = outstanding {
                let earlier = wait.since.filter(|_| wait.ended.is_none());
                wait.since = Some(earlier.unwrap_or(since).min(since)).max(wait.new_until);
                wait.ended = None;
            } else if !is_returning && now - *wait.ended.get_or_insert(now) > QUEUE_SPREAD {
                wait.since = None;
            }
            if !info.is_steady && wait.since.is_none() {
                wait.new_until = Some(now);
            }
        }
    }
}
