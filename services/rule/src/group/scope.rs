//! The clients and settings with which the rules of a group are evaluated.

use super::overlap::Overlap;
use crate::book::{Book, GroupEntry, RuleEntry};
use crate::client::Client;
use crate::clock::duration;
use crate::metrics::{GroupMetrics, Metrics};
use crate::notifier::Notifier;
use crate::results::checkpoint::Checkpoint;
use crate::results::history::{History, Past};
use crate::results::output::{Output, Ticket};
use crate::status::Board;
use farview_model::{Labels, METRIC_NAME};
use farview_rules::{Context, Restore, Sample};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The minimum of [`Scope::time_for_second_query`], in ms.
const MIN_WAIT: i64 = 5_000;

/// The clients and settings that all groups share.
pub(crate) struct Shared {
    pub(crate) client: Arc<Client>,
    pub(crate) history: History,
    pub(crate) checkpoint: Checkpoint,
    pub(crate) output: Output,
    pub(crate) notifier: Notifier,
    pub(crate) metrics: Metrics,
    pub(crate) external: Labels,
    /// A hash of the labels that it shares with its replicas.
    pub(crate) labels_hash: u32,
    pub(crate) external_url: String,
    pub(crate) restore: Restore,
    /// `--resend-delay`, in ms.
    pub(crate) resend_delay: i64,
    /// `--farview.rule-catch-up`, in ms.
    pub(crate) catch_up: i64,
    /// `--rule-concurrent-evaluation`
    pub(crate) concurrency: usize,
    /// One permit for each group that may fill gaps between its evaluations.
    pub(crate) fillers: Semaphore,
    /// The newest sample with the progress of any group.
    pub(crate) last_progress: Mutex<Option<(Ticket, Sample)>>,
    /// The data that stored results lack.
    pub(crate) abandoned: farview_member::AbandonedList,
    /// The last time at which a query service has asked it as an endpoint, in ms.
    pub(crate) asked_at: AtomicI64,
}

impl Shared {
    /// Returns those `labels` of some results of a rule that these still have when they are stored. Remote write can relabel them, and a
    /// receiver replaces the tenant.
    pub(crate) fn as_stored(&self, entry: &RuleEntry, labels: &Labels) -> Labels {
        if self.history.recent.is_some() || labels.is_empty() {
            return labels.clone();
        }
        let sent = self.output.stored_labels(&labels.with(&Labels::from_pairs([(METRIC_NAME, entry.metric())])));
        labels.without_pairs(|name, value| {
            // Receivers correct the tenant in what they announce, so only the rules of this ruler need that.
            sent.as_ref().is_some_and(|sent| sent.get(name) != Some(value))
                || entry.is_read && self.history.may_replace(name, value)
        })
    }

    /// Returns the value of [`WRITER_LABEL`](farview_storeapi::corrections::WRITER_LABEL).
    pub(crate) fn writer(&self, book: &Book) -> String {
        let names = Labels::from_pairs(book.rules.iter().map(|entry| (&entry.rule.name, "1")));
        format!("{:08x}.{:08x}", self.labels_hash, names.hash64() as u32)
    }

    /// Returns the time after which the firing alerts of a group are sent again, in ms.
    pub(crate) fn resend_period(&self, group: &GroupEntry) -> i64 {
        group.schedule.interval.max(self.resend_delay)
    }

    pub(super) fn context(&self, group: &GroupEntry, t: i64) -> Context<'_> {
        Context {
            t,
            interval: group.schedule.interval,
            query_offset: group.query_offset,
            limit: group.group.limit,
            resend_delay: self.resend_delay,
            external_labels: &self.external,
            external_url: &self.external_url,
        }
    }
}

/// The context that the rules of one group share.
pub(crate) struct Scope {
    pub(crate) shared: Arc<Shared>,
    pub(crate) board: Arc<Board>,
    /// The number of the group in the book.
    pub(crate) number: usize,
    pub(crate) metrics: GroupMetrics,
    pub(crate) overlap: Overlap,
}

impl Scope {
    pub(crate) fn new(shared: Arc<Shared>, board: Arc<Board>, number: usize) -> Self {
        let metrics = shared.metrics.group(&board.book.groups[number]);
        Self { shared, board, number, metrics, overlap: Overlap::default() }
    }

    /// Returns a scope in which the queries of another group can be repeated.
    pub(super) fn of_group(&self, number: usize) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            board: Arc::clone(&self.board),
            number,
            metrics: self.metrics.clone(),
            overlap: Overlap::default(),
        }
    }

    pub(super) fn resend_period(&self) -> i64 {
        self.shared.resend_period(self.group())
    }

    /// Returns how long a rule waits for a query that only refines its result.
    pub(super) fn time_for_second_query(&self) -> Duration {
        duration((self.group().schedule.interval / 2).max(MIN_WAIT))
    }

    pub(super) fn group(&self) -> &GroupEntry {
        &self.board.book.groups[self.number]
    }

    pub(super) fn context(&self, t: i64) -> Context<'_> {
        self.shared.context(self.group(), t)
    }

    /// Returns whether `is_enough` accepts the furthest progress that any member has stored for the group.
    pub(super) async fn has_progress(&self, is_enough: impl Fn(&Past) -> bool) -> bool {
        self.overlap.has(&self.shared.history, self.group(), is_enough).await
    }

    /// Returns the positions in the group of the rules whose results the rule at a position reads.
    pub(super) fn inputs_in_group(&self, at: usize) -> Vec<usize> {
        let own = &self.group().rules;
        let entry = &self.board.book.rules[own.start + at];
        let all = entry.producers.iter().chain(&entry.followers).map(|input| *input as usize);
        all.filter(|input| own.contains(input)).map(|input| input - own.start).collect()
    }
}
