//! The results in the journal, which this member and the others have in memory.

use crate::results::output::{Output, Ticket};
use farview_journal::{Journal, JournalStore};
use farview_model::{Labels, METRIC_NAME, Matcher, Samples, Slots, TimeRange};
use farview_rules::Sample;
use farview_series::{DedupFunc, SeriesReader};
use farview_shards::{Members, Sibling};
use farview_storeapi::{CallOptions, Frame, PartialResponse, SelectRequest, Store, StoreClient};
use futures::TryStreamExt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

const SIBLING_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Recent {
    pub(crate) journal: Arc<Journal>,
    /// The limits for the requests of query services do not apply to it.
    pub(crate) store: Arc<JournalStore>,
    pub(crate) members: Arc<Members>,
    /// Whether the ruler is one of several members.
    pub(crate) is_divided: bool,
    /// With `Warn`, reads succeed while the bucket fails, and lack the results since then.
    pub(crate) partial_response: PartialResponse,
    /// The last results that all members are known to have.
    pub(crate) caught_up: Mutex<Ticket>,
}

/// Returns a request that a member answers only after it has read the journal again, because the range has no end.
fn request(from: i64, matchers: Vec<Matcher>, slots: Slots) -> SelectRequest {
    let open = TimeRange::new(from, i64::MAX);
    SelectRequest { slots: Some(slots), partial_response: PartialResponse::Abort, ..SelectRequest::new(open, matchers) }
}

/// Adds each histogram as a float with its sum, which also tells a stale marker.
fn add_histogram_sums(samples: &mut Samples) {
    for (time, histogram) in samples.histogram_timestamps.iter().zip(&samples.histograms) {
        let at = samples.timestamps.partition_point(|other| other < time);
        samples.timestamps.insert(at, *time);
        samples.values.insert(at, histogram.sum);
    }
}

fn sample_at(labels: Labels, samples: &Samples, at: usize) -> Sample {
    Sample::float(labels, samples.timestamps[at], samples.values[at])
}

impl Recent {
    /// Returns a reader that accepts what the members had when the bucket failed.
    pub(crate) fn last_known(&self) -> Self {
        Self {
            journal: Arc::clone(&self.journal),
            store: Arc::clone(&self.store),
            members: Arc::clone(&self.members),
            is_divided: self.is_divided,
            partial_response: PartialResponse::Warn,
            caught_up: Mutex::default(),
        }
    }

    /// Returns what `pick` makes of the samples of each series in a range, without holding all chunks.
    async fn select<T>(
        &self,
        member: Option<Sibling>,
        (request, range): (SelectRequest, TimeRange),
        pick: impl Fn(Labels, &Samples) -> Option<T>,
    ) -> anyhow::Result<Vec<T>> {
        let options = CallOptions { timeout: Some(SIBLING_TIMEOUT), max_message_bytes: None };
        let mut frames = match member {
            None => self.store.select(request).await?,
            Some(sibling) => {
                let stream = StoreClient::new(sibling.channel).select(&request, &options).await?;
                Box::pin(stream.map_ok(|decoded| decoded.frame))
            }
        };
        let reader = SeriesReader::new("", DedupFunc::default());
        let mut picked = Vec::new();
        while let Some(frame) = frames.try_next().await? {
            let Frame::Series(all) = frame else { continue };
            for series in all {
                let mut samples = Samples::default();
                reader.read(&series.chunks, range, &mut samples)?;
                add_histogram_sums(&mut samples);
                picked.extend(pick(series.labels, &samples));
            }
        }
        Ok(picked)
    }

    /// Waits until all members have the stored results up to `ticket`, so that it does not matter which owner a query reaches.
    pub(crate) async fn catch_up(&self, ticket: Ticket, output: &Output) {
        let mut caught_up = self.caught_up.lock().await;
        if *caught_up >= ticket {
            return;
        }
        // After this time, a member reads the journal before any answer.
        let stored = output.last_stored();
        let usual = Instant::now() + self.journal.usual_lag();
        // A query service may already know a member that this one does not, or a ruler with other labels that shares the journal.
        let is_alone = !self.is_divided && self.journal.head().streams().len() <= 1;
        let ping = request(0, vec![Matcher::equal(METRIC_NAME, "farview_ping")], self.journal.slots());
        if !is_alone
            || !matches!(timeout_at(usual, self.select(None, (ping, TimeRange::ALL), |_, _| Some(()))).await, Ok(Ok(_)))
        {
            sleep_until(usual).await;
        }
        *caught_up = stored;
    }

    /// Returns the last sample of each series.
    pub(crate) async fn latest(&self, matchers: Vec<Matcher>, range: TimeRange) -> anyhow::Result<Vec<Sample>> {
        self.read(matchers, range, |labels, samples| {
            Some(sample_at(labels, samples, samples.values.len().checked_sub(1)?))
        })
        .await
    }

    /// Returns the sample with the largest value of each series.
    pub(crate) async fn largest(&self, matchers: Vec<Matcher>, range: TimeRange) -> anyhow::Result<Vec<Sample>> {
        let pick = |values: &[f64]| {
            (0..values.len()).filter(|at| !values[*at].is_nan()).max_by(|a, b| values[*a].total_cmp(&values[*b]))
        };
        self.read(matchers, range, |labels, samples| Some(sample_at(labels, samples, pick(&samples.values)?))).await
    }

    /// Returns what `pick` makes of each series, from this member and from the owners of the other slots.
    pub(super) async fn read<T>(
        &self,
        matchers: Vec<Matcher>,
        range: TimeRange,
        pick: impl Fn(Labels, &Samples) -> Option<T>,
    ) -> anyhow::Result<Vec<T>> {
        // Without a new read of the journal, the progress of a group and the state of its alerts could be from different evaluations.
        let request = |slots| SelectRequest {
            partial_response: self.partial_response,
            ..request(range.mint, matchers.clone(), slots)
        };
        let siblings = self.members.siblings().into_iter().map(|sibling| (sibling.slots, Some(sibling)));
        let owners = Vec::from_iter([(self.journal.slots(), None)].into_iter().chain(siblings));
        let mut left = Slots::ALL;
        let mut picked = Vec::new();
        let mut first_error = None;
        // A member that is behind, or whose last write has failed, refers to the other owners.
        for (owned, member) in owners {
            let slots = owned.intersection(left);
            if slots.is_empty() {
                continue;
            }
            let limit = if member.is_some() { SIBLING_TIMEOUT } else { Duration::MAX };
            match timeout(limit, self.select(member, (request(slots), range), &pick)).await {
                Ok(Ok(found)) => {
                    picked.extend(found);
                    left = left.difference(slots);
                }
                Ok(Err(error)) => first_error = first_error.or(Some(error)),
                Err(_) => {}
            }
        }
        if let Some(error) = first_error.filter(|_| !left.is_empty()) {
            return Err(error);
        }
        anyhow::ensure!(left.is_empty(), "{} of {} parts of the journal are not loaded", left.len(), Slots::COUNT);
        Ok(picked)
    }
}
