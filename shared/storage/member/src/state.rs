//! Keeps the [`JournalState`] in the bucket current. A member that is killed cannot record its end, so the state is renewed regularly.

use farview_block::flushed::JournalState;
use farview_journal::Journal;
use farview_model::{Slots, TimeRange};
use farview_objstore::Bucket;
use farview_shards::Shards;
use farview_storeapi::Role;
use std::time::Duration;
use tokio::time::sleep;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Interval at which the state is renewed, in ms.
const RENEW_AFTER: i64 = 30_000;
/// Time after a renewal that the state covers, in ms.
const COVERED: i64 = 45_000;
const RETRY_DELAY: Duration = Duration::from_secs(10);

pub(crate) struct StateWriter<'a> {
    journal: &'a Journal,
    bucket: &'a Bucket,
    state: JournalState,
    written: Option<JournalState>,
    /// In Unix ms.
    renewed_at: i64,
}

impl<'a> StateWriter<'a> {
    /// `source` is the `thanos.source` of the blocks.
    pub(crate) fn new(journal: &'a Journal, bucket: &'a Bucket, source: &str) -> Self {
        let component = if source == "ruler" { "rule" } else { source }.to_owned();
        let state = JournalState { component, ..JournalState::default() };
        Self { journal, bucket, state, written: None, renewed_at: 0 }
    }

    /// Does not return. A member that is not ready may have left DNS, so it does not count as running.
    pub(crate) async fn run(&mut self, shards: &Shards, is_ready: impl Fn() -> bool) {
        self.state.group = shards.info().group;
        loop {
            sleep(CHECK_INTERVAL).await;
            let now = self.bucket.now();
            if now - self.renewed_at >= RENEW_AFTER && !self.journal.unflushed().is_empty() {
                self.renewed_at = now;
                if is_ready() && !shards.info().is_leaving {
                    self.state.running_at = now;
                }
            }
            if !self.update().await {
                sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Writes the last state of this member. It covers the time until the others renew it.
    pub(crate) async fn finish(&mut self) {
        self.renewed_at = self.bucket.now();
        self.update().await;
    }

    /// Writes the state if it has changed. Returns false if that fails.
    async fn update(&mut self) -> bool {
        let times = self.journal.unflushed();
        self.state.is_flushed = times.is_empty();
        if !times.is_empty() {
            self.state.times = Some([times.mint, self.last_time()]);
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
        let knows_names = Role::of(&self.state.component) == Role::Rule && self.journal.slots() == Slots::ALL;
        self.state.metric_names = if knows_names { self.journal.metric_names([]) } else { Default::default() };
    }

    /// Returns the last time that samples can have until the next renewal. The clock of a sender may be ahead.
    fn last_time(&self) -> i64 {
        let covered = self.renewed_at + COVERED;
        let later = TimeRange::new(covered, i64::MAX);
        let ahead = self.journal.head().streams().into_iter().flat_map(|stream| stream.versions(later));
        // It is rounded, so that not each sample changes the state.
        ahead.map(|(times, _)| (times.maxt / RENEW_AFTER * RENEW_AFTER).saturating_add(COVERED)).fold(covered, i64::max)
    }
}
