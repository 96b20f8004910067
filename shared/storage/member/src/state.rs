//! Keeps the [`JournalState`] in the bucket current. A member that is killed cannot record its end, so the state is renewed regularly.
//!
//! A receiver acknowledges samples of any tenant and time without waiting for the state. Its state therefore covers all of these in advance,
//! until the last member stops. Nobody waits for the results of a ruler, so its state follows them.

use anyhow::Context;
use farview_block::flushed::{COVERED, JournalState};
use farview_journal::Journal;
use farview_model::{Slots, TimeRange};
use farview_objstore::{Bucket, BucketError};
use farview_shards::Shards;
use farview_storeapi::Role;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Interval at which the state is renewed, in ms.
const RENEW_AFTER: i64 = 30_000;
/// Maximum time between two signs of a running receiver in the bucket, in ms.
pub const RENEWED_WITHIN: i64 = RENEW_AFTER + 10_000;
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Maximum time for which a starting member waits for the first read and the first write.
const FIRST_WAIT: Duration = Duration::from_secs(6);
/// Maximum time for which a ruler waits for the states of the journals.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// Fails if members with other labels use the default journal. Clusters of Thanos share only their blocks, but the members of a journal
/// serve each other's series.
pub(crate) async fn check_owner(own: &JournalState, bucket: &Bucket) -> anyhow::Result<()> {
    if own.name != own.component {
        return Ok(());
    }
    let all = match timeout(CHECK_TIMEOUT, farview_block::flushed::read(bucket)).await {
        Ok(Ok(all)) => all,
        // Alerts must not wait for the bucket. Answers tell of a shared journal anyway.
        _ if Role::of(&own.component) == Role::Rule => return Ok(()),
        _ => farview_block::flushed::read(bucket).await.context("check which members use the journal")?,
    };
    let is_in_use =
        |state: &JournalState| !state.is_flushed && state.times.is_some_and(|[_, last]| last >= all.read_at);
    for (other, _) in
        all.journals.iter().filter(|(other, _)| other.name == own.name && !other.is_volume && is_in_use(other))
    {
        let differs = |(name, value): &(&String, &String)| {
            !name.ends_with("replica") && own.labels.get(*name).is_some_and(|own| own != *value)
        };
        if let Some((name, value)) = other.labels.iter().find(differs) {
            let advice = match Role::of(&own.component) {
                Role::Rule => "give each group of rulers its own --farview.rule-journal".to_owned(),
                _ => format!(
                    "give each cluster its own --farview.journal-name, or set --farview.member-labels={name} if that label names a pod"
                ),
            };
            anyhow::bail!(
                "members with the label {name}={value:?} use the journal {:?} of this bucket, and would serve the series of this one; {advice}",
                own.name
            );
        }
    }
    Ok(())
}

pub(crate) struct StateWriter<'a> {
    journal: &'a Journal,
    bucket: &'a Bucket,
    state: JournalState,
    written: Option<JournalState>,
    /// In Unix ms.
    renewed_at: i64,
    /// Whether senders may add samples.
    takes_writes: bool,
    /// See [`crate::Membership::downtime`].
    downtime: &'a OnceLock<TimeRange>,
    /// The start of a receiver that has not read the stored state yet, in Unix ms.
    unread_since: Option<i64>,
}

impl<'a> StateWriter<'a> {
    /// `state` has the component and the labels of the member.
    pub(crate) fn new(
        journal: &'a Journal,
        bucket: &'a Bucket,
        state: JournalState,
        downtime: &'a OnceLock<TimeRange>,
    ) -> Self {
        let takes_writes = Role::of(&state.component) == Role::Receive;
        Self { journal, bucket, state, written: None, renewed_at: 0, takes_writes, downtime, unread_since: None }
    }

    /// Writes the state that covers the first samples.
    pub(crate) async fn begin(&mut self, group: String) {
        self.state.group = group;
        self.renewed_at = self.bucket.now();
        if self.takes_writes {
            self.unread_since = Some(self.renewed_at);
            let _ = timeout(FIRST_WAIT, self.update()).await;
        }
    }

    /// Reads since when no receiver has run, unless that is known. A write before that would erase this time.
    async fn read_downtime(&mut self) -> Result<(), BucketError> {
        let Some(started) = self.unread_since else { return Ok(()) };
        let last_run = self.state.read_stored(self.bucket).await?.map_or(0, |stored| stored.running_at.min(started));
        // The next member needs that time too if this one stops before it is ready.
        self.state.running_at = self.state.running_at.max(last_run);
        self.unread_since = None;
        if last_run > 0 {
            self.downtime.get_or_init(|| TimeRange::new(last_run, started));
        }
        Ok(())
    }

    /// Does not return. A member that is not ready may have left DNS, so it does not count as running. Nor does a receiver that
    /// cannot write to its journal.
    pub(crate) async fn run(&mut self, shards: &Shards, is_ready: impl Fn() -> bool) {
        loop {
            sleep(CHECK_INTERVAL).await;
            let now = self.bucket.now();
            let refuses_writes = self.takes_writes && self.journal.has_trouble();
            let is_running = is_ready() && !shards.info().is_leaving && !refuses_writes;
            let last = if is_running { self.state.running_at } else { self.renewed_at };
            if now - last >= RENEW_AFTER && !self.unflushed().is_empty() {
                self.renewed_at = now;
                if is_running {
                    self.state.running_at = now;
                }
            }
            if !self.update().await {
                sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Writes the last state of this member. Unless it `is_last`, that covers the time until the others renew it.
    pub(crate) async fn finish(&mut self, is_last: bool) {
        self.renewed_at = self.bucket.now();
        self.takes_writes &= !is_last;
        self.update().await;
    }

    /// Returns the times for which only the journal may have samples.
    fn unflushed(&self) -> TimeRange {
        if self.takes_writes { TimeRange::new(0, i64::MAX) } else { self.journal.unflushed() }
    }

    /// Writes the state if it has changed. Returns false if that fails.
    async fn update(&mut self) -> bool {
        if let Err(error) = self.read_downtime().await {
            tracing::warn!(%error, "cannot read since when no receiver has run, retrying");
            return false;
        }
        let times = self.unflushed();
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
        self.state.labels.retain(|name, value| streams.iter().all(|one| one.external().get(name) == Some(value)));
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
