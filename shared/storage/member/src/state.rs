//! Keeps the [`JournalState`] in the bucket current. It changes about twice in two hours.

use farview_block::flushed::JournalState;
use farview_journal::Journal;
use farview_model::Slots;
use farview_objstore::Bucket;
use farview_storeapi::Role;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Interval at which the metric names of a ruler are collected, and at which a failed write is repeated.
const SLOW_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum number of metric names. With more, the journal may have any metric.
const MAX_NAMES: usize = 2_000;

pub(crate) struct StateWriter<'a> {
    journal: &'a Journal,
    bucket: &'a Bucket,
    state: JournalState,
    written: Option<JournalState>,
    /// The time at which the metric names were collected.
    collected: Option<Instant>,
}

impl<'a> StateWriter<'a> {
    /// `source` is the `thanos.source` of the blocks.
    pub(crate) fn new(journal: &'a Journal, bucket: &'a Bucket, source: &str) -> Self {
        let component = if source == "ruler" { "rule" } else { source }.to_owned();
        let state = JournalState { component, ..JournalState::default() };
        Self { journal, bucket, state, written: None, collected: None }
    }

    /// Does not return.
    pub(crate) async fn run(&mut self, group: String) {
        self.state.group = group;
        loop {
            sleep(CHECK_INTERVAL).await;
            if !self.update().await {
                sleep(SLOW_INTERVAL).await;
            }
        }
    }

    /// Writes the state if it has changed. Returns false if that fails.
    pub(crate) async fn update(&mut self) -> bool {
        let times = self.journal.unflushed();
        self.state.is_flushed = times.is_empty();
        if !times.is_empty() {
            self.state.times = Some([times.mint, times.maxt]);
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
