//! Follows the times in which no sender could deliver: no receiver has run, or the bucket has failed.
//!
//! A [refused request](super::refusals) shows which sender has a backlog. But a receiver that is down sees no requests, and one whose memory is
//! full does not read them. In these cases, each sender that was running is expected to have a backlog.
//!
//! For example, the only receiver is down from 12:00 to 12:10. The next one reads in the bucket that a member last ran at 12:00. The series of
//! `west` stop at that time, so answers have a warning until they have caught up.
//!
//! The invariant: such a time is a [past outage](super::past_outages) of all senders if it lasts over a minute, or if requests were not read.

use super::Deliveries;
use super::past_outages::PastOutage;
use super::times::{MIN_PAUSE, QUEUE_SPREAD};
use farview_head::Head;
use farview_member::RENEWED_WITHIN;
use farview_model::{Slots, TimeRange};
use farview_storeapi::RefusedSamples;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

/// Times are in ms.
#[derive(Default)]
pub(super) struct BucketState {
    /// The time at which this member has noticed the current failure. That may have begun up to [`QUEUE_SPREAD`] earlier.
    failing_since: Option<i64>,
    /// Whether all senders were given a backlog for it.
    expects_all: bool,
    /// The last time at which a request was refused without being read.
    last_unread: Option<i64>,
}

impl BucketState {
    pub(super) fn is_failing(&self) -> bool {
        self.failing_since.is_some()
    }
}

impl Deliveries {
    /// Records a request that was refused at a time in ms, before its series were known.
    pub(crate) fn note_unread(&self, now: i64) {
        self.bucket.lock().last_unread = Some(now);
    }

    /// Records whether the bucket keeps all members from accepting samples at a time, in ms. This member holds the series of `slots`.
    pub(crate) fn follow_bucket(&self, is_failing: bool, head: &Head, slots: Slots, now: i64) {
        let mut bucket = self.bucket.lock();
        let Some(since) = bucket.failing_since.or(is_failing.then_some(now)) else { return };
        let after = since - QUEUE_SPREAD;
        let expected_all = bucket.expects_all;
        let expects_all = bucket.last_unread >= Some(after) && !slots.is_empty() && self.sender_labels.is_some();
        bucket.failing_since = is_failing.then_some(since);
        bucket.expects_all = is_failing && expects_all;
        drop(bucket);
        if expects_all && !expected_all {
            self.expect_running_senders(after, head, slots);
        }
        if !is_failing && (expects_all || now - since > MIN_PAUSE) {
            self.watch_all_senders(after, now);
        }
    }

    /// Follows the time before the start of this member, if no receiver has run. It does so once, when it has that time and its series. `now` is in ms.
    pub(super) fn follow_downtime(&self, head: &Head, slots: Slots, now: i64) {
        let Some(TimeRange { mint, maxt }) = self.downtime.get().copied() else { return };
        if slots.is_empty() || !self.late.read.initialized() || self.has_followed_downtime.swap(true, Ordering::Relaxed)
        {
            return;
        }
        if maxt - mint > RENEWED_WITHIN {
            self.watch_all_senders(mint, now);
        }
        // After an ordinary restart, the series that have just ended must not cause a warning.
        if maxt - mint > MIN_PAUSE {
            self.expect_running_senders(mint, head, slots);
        }
    }

    /// Lets the senders have a backlog whose series were running at a time, in ms. They may have sent their newest samples since.
    fn expect_running_senders(&self, after: i64, head: &Head, slots: Slots) {
        let is_result = self.results();
        let mut senders = BTreeSet::new();
        for stream in head.streams() {
            // A job that has ended earlier has no backlog.
            stream.each_stopped(TimeRange::new(after - MIN_PAUSE, i64::MAX), slots, |series| {
                let had_begun = series.range().mint <= after + RENEWED_WITHIN;
                if had_begun && !series.has_ended() && !is_result(series.metric_name()) {
                    senders.insert(self.sender(stream.external(), series.pairs()));
                }
            });
        }
        for sender in &senders {
            self.resume_outage(sender, RefusedSamples { began: after, until: after }, after);
        }
    }

    /// Records that no sender could deliver after a time, in ms.
    fn watch_all_senders(&self, after: i64, now: i64) {
        if self.sender_labels.is_some() {
            let outage = PastOutage { around: (after, now), began: after, ended: now, ..PastOutage::default() };
            self.late.watch_outage(None, outage, now);
        }
    }
}
