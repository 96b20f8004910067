//! Keeps the [`JournalState`] in the bucket current. A member that is killed cannot record its end, so the state is renewed regularly.

use farview_block::flushed::JournalState;
use farview_journal::Journal;
use farview_model::Slots;
use farview_objstore::Bucket;
use farview_shards::Shards;
use farview_storeapi::Role;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Interval at which the state is renewed, in ms.
const RENEW_AFTER: i64 = 30_000;
/// Time after a renewal that the state covers, in ms.
const COVERED: i64 = 45_000;
/// Interval at which the metric names of a ruler are collected, and at which a failed write is repeated.
const SLOW_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum number of metric names. With more, the journal may have any metric.
const MAX_NAMES: usize = 2_000;

pub(crate) struct StateWriter<'a> {
    journal: &'a Journal,
    bucket: &'a Bucket,
    state: JournalState,
    written: Option<JournalState>,
    /// In Unix ms.
    renewed_at: i64,
    /// The time at which the metric names were collected.
    collected: Option<Instant>,
}

impl<'a> StateWriter<'a> {
    /// `source` is the `thanos.source` of the blocks.
    pub(crate) fn new(journal: &'a Journal, bucket: &'a Bucket, source: &str) -> Self {
        let component = if source == "ruler" { "rule" } else { source }.to_owned();
        let state = JournalState { component, ..JournalState::default() };
        Self { journal, bucket, state, written: None, renewed_at: 0, collected: None }
    }

    /// Does not return.
    pub(crate) async fn run(&mut self, shards: &Shards) {
        self.state.group = shards.info().group;
        loop {
            sleep(CHECK_INTERVAL).await;
            let now = self.bucket.now();
            if now - self.renewed_at >= RENEW_AFTER && !self.journal.unflushed().is_empty() {
                self.renewed_at = now;
                if !shards.info().is_leaving {
                    self.state.running_at = now;
                }
            }
            if !self.update(self.renewed_at + COVERED).await {
                sleep(SLOW_INTERVAL).await;
            }
        }
    }

    /// Writes the state if it has changed. This member takes no samples after the time `until`. Returns false if that fails.
    pub(crate) async fn update(&mut self, until: i64) -> bool {
        let times = self.journal.unflushed();
        self.state.is_flushed = times.is_empty();
        if !times.is_empty() {
            self.state.times = Some([times.mint, until]);
            self.describe_series();
        }
        if self.state.group.is_empty() || self.written.as_ref() == Some(&self.state) {
            return true;
        }
        self.written = None;
        match self.state.write(self.bucket).await {
            Ok(()) => self.written = Some(self.state.clone()),
            Err(error) => tracing::warn!(%error, "cannot record which samples are only in the journal"),
        }
        self.written.is_some()
    }

    fn describe_series(&mut self) {
        let streams = self.journal.head().streams();
        let Some(first) = streams.first() else { return };
        let is_common =
            |(name, value): &(&str, &str)| streams.iter().all(|one| one.external().get(name) == Some(value));
        let common = first.external().iter().filter(is_common);
        self.state.labels = common.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        if Role::of(&self.state.component) != Role::Rule || self.journal.slots() != Slots::ALL {
            self.state.metric_names.clear();
        } else if self.collected.is_none_or(|time| time.elapsed() >= SLOW_INTERVAL) {
            let names = Some(self.journal.metric_names(Slots::ALL));
            self.state.metric_names = names.filter(|names| names.len() <= MAX_NAMES).unwrap_or_default();
            self.collected = Some(Instant::now());
        }
    }
}
