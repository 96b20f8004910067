//! Stores the results. They wait in memory while their destination fails, so that evaluation and alerts go on.

mod remote_write;

pub(crate) use remote_write::{RemoteWrite, RemoteWriteFile};

use crate::metrics::Metrics;
use farview_bootstrap::Process;
use farview_head::point::{put_histogram, put_sample};
use farview_head::record::{MAX_KEY_BYTES, RecordWriter, put_key};
use farview_journal::{Batch, Journal, window_of};
use farview_model::{Labels, TimeRange, is_stale_nan};
use farview_rules::Sample;
use parking_lot::Mutex;
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};
use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// Maximum time for which results wait.
const MAX_WAIT: Duration = Duration::from_hours(1);
/// Time after which rules no longer rely on waiting results.
const STALLED_AFTER: Duration = Duration::from_mins(1);
/// Maximum number of samples, and their approximate maximum size in bytes, in one write to the journal.
const MAX_BATCH: (usize, usize) = (50_000, 8 << 20);
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) enum Destination {
    /// With the external labels.
    Journal(Arc<Journal>, Labels),
    Remote(Box<RemoteWrite>),
}

/// The reason why a write has failed.
#[derive(Debug)]
enum WriteError {
    Temporary(String),
    Refused(String),
}

struct Queue {
    name: String,
    destination: Destination,
    waiting: Mutex<Waiting>,
    arrived: Notify,
    max_bytes: usize,
    written: Counter,
    dropped: Counter,
    pending: Gauge,
}

#[derive(Default)]
struct Waiting {
    /// The results of each evaluation, with the time at which they arrived.
    results: VecDeque<(Instant, Vec<Sample>)>,
    bytes: usize,
    /// The time at which the oldest samples of the running write arrived.
    writing: Option<Instant>,
}

fn size(samples: &[Sample]) -> usize {
    let extra = |sample: &Sample| sample.labels.size_bytes() + sample.histogram.as_ref().map_or(0, |h| h.size_bytes());
    samples.iter().map(|sample| size_of::<Sample>() + extra(sample)).sum()
}

/// One queue for each destination.
pub(crate) struct Output(Vec<Arc<Queue>>);

impl Output {
    /// Starts a task for each of the named destinations. They share `max_bytes`.
    pub(crate) fn start(
        all: Vec<(String, Destination)>,
        max_bytes: usize,
        metrics: &Metrics,
        process: &Process,
    ) -> Self {
        let max_bytes = max_bytes / all.len().max(1);
        let start = |(name, destination): (String, Destination)| {
            let labels = [("destination", name.clone())];
            let queue = Arc::new(Queue {
                name,
                destination,
                waiting: Mutex::default(),
                arrived: Notify::new(),
                max_bytes,
                written: metrics.written_samples.get_or_create_owned(&labels),
                dropped: metrics.dropped_samples.get_or_create_owned(&labels),
                pending: metrics.pending_bytes.get_or_create_owned(&labels),
            });
            let own = Arc::clone(&queue);
            process.tasks.spawn("results", move |stop| async move {
                stop.run_until_cancelled(own.run()).await;
                Ok(())
            });
            queue
        };
        Self(all.into_iter().map(start).collect())
    }

    /// Queues samples. They are written in the order of the calls.
    pub(crate) fn push(&self, samples: Vec<Sample>) {
        let Some((last, others)) = self.0.split_last().filter(|_| !samples.is_empty()) else { return };
        others.iter().for_each(|queue| queue.push(samples.clone()));
        last.push(samples);
    }

    /// Returns whether no destination has taken results for a long time.
    pub(crate) fn is_stalled(&self) -> bool {
        self.0.iter().all(|queue| queue.is_stalled())
    }

    /// Slows down evaluations that are made up to the speed of the destinations.
    pub(crate) async fn wait_for_room(&self) {
        let is_full = |queue: &Arc<Queue>| {
            !queue.is_stalled() && queue.waiting.lock().bytes > MAX_BATCH.1.min(queue.max_bytes / 2)
        };
        while self.0.iter().any(is_full) {
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Waits until all results are written.
    pub(crate) async fn drain(&self) {
        let is_busy = |waiting: &Waiting| waiting.writing.is_some() || !waiting.results.is_empty();
        while self.0.iter().any(|queue| is_busy(&queue.waiting.lock())) {
            sleep(CHECK_INTERVAL).await;
        }
    }
}

impl Queue {
    fn push(&self, samples: Vec<Sample>) {
        let mut waiting = self.waiting.lock();
        waiting.bytes += size(&samples);
        waiting.results.push_back((Instant::now(), samples));
        while waiting.bytes > self.max_bytes
            && let Some((_, oldest)) = waiting.results.pop_front()
        {
            waiting.bytes -= size(&oldest);
            self.dropped.inc_by(oldest.len() as u64);
        }
        self.pending.set(waiting.bytes as i64);
        self.arrived.notify_one();
    }

    fn is_stalled(&self) -> bool {
        self.waiting.lock().writing.is_some_and(|since| since.elapsed() > STALLED_AFTER)
    }

    /// Removes the oldest results, and returns them with the time at which the first arrived.
    fn take(&self) -> Option<(Instant, Vec<Sample>)> {
        let (mut waiting, mut batch, mut bytes) = (self.waiting.lock(), Vec::new(), 0);
        waiting.writing = waiting.results.front().map(|(arrived, _)| *arrived);
        while batch.len() < MAX_BATCH.0
            && bytes < MAX_BATCH.1
            && let Some((_, samples)) = waiting.results.pop_front()
        {
            bytes += size(&samples);
            batch.extend(samples);
        }
        waiting.bytes -= bytes;
        self.pending.set(waiting.bytes as i64);
        Some((waiting.writing?, batch))
    }

    async fn run(&self) {
        loop {
            let Some((arrived, mut batch)) = self.take() else {
                self.arrived.notified().await;
                continue;
            };
            drop_replaced_markers(&mut batch);
            let length = match &self.destination {
                Destination::Journal(..) => MAX_BATCH.0,
                Destination::Remote(remote) => remote.max_samples,
            };
            for samples in batch.chunks(length) {
                let counter = if self.write(samples, arrived).await { &self.written } else { &self.dropped };
                counter.inc_by(samples.len() as u64);
            }
        }
    }

    /// Returns whether the samples were written.
    async fn write(&self, samples: &[Sample], arrived: Instant) -> bool {
        let mut delay = RETRY_DELAYS.0;
        loop {
            let written = match &self.destination {
                Destination::Journal(journal, external) => write_to_journal(journal, external, samples).await,
                Destination::Remote(remote) => remote.write(samples).await,
            };
            match written {
                Ok(()) => return true,
                Err(WriteError::Temporary(error)) if arrived.elapsed() < MAX_WAIT => {
                    if delay == RETRY_DELAYS.0 {
                        tracing::warn!(destination = self.name, error, "cannot store results, retrying");
                    }
                    sleep(delay).await;
                    delay = (2 * delay).min(RETRY_DELAYS.1);
                }
                Err(WriteError::Temporary(error) | WriteError::Refused(error)) => {
                    tracing::error!(destination = self.name, error, samples = samples.len(), "dropping results");
                    return false;
                }
            }
        }
    }
}

/// Removes the stale marker of a series that has moved to another rule.
fn drop_replaced_markers(batch: &mut Vec<Sample>) {
    let key = |sample: &Sample| (sample.labels.clone(), sample.t);
    let mut markers: HashSet<_> = batch.iter().filter(|sample| is_stale_nan(sample.value)).map(key).collect();
    if !markers.is_empty() {
        batch.iter().filter(|sample| !is_stale_nan(sample.value)).for_each(|sample| _ = markers.remove(&key(sample)));
        batch.retain(|sample| !is_stale_nan(sample.value) || markers.remove(&key(sample)));
    }
}

async fn write_to_journal(journal: &Journal, external: &Labels, samples: &[Sample]) -> Result<(), WriteError> {
    let mut windows: BTreeMap<i64, (RecordWriter, Batch)> = BTreeMap::new();
    let (mut key, mut points) = (Vec::new(), Vec::new());
    for Sample { labels, t, value, histogram } in samples {
        key.clear();
        points.clear();
        put_key(&mut key, labels.iter());
        match histogram {
            Some(histogram) => put_histogram(&mut points, *t, 0, histogram),
            None => put_sample(&mut points, *t, 0, *value),
        }
        // Members could not read a segment with such a record.
        if key.len() > MAX_KEY_BYTES || histogram.as_ref().is_some_and(|histogram| histogram.validate().is_err()) {
            tracing::warn!(
                metric = labels.metric_name(),
                "dropping an invalid histogram or a series with too long labels"
            );
            continue;
        }
        let new = || (RecordWriter::new(external), Batch::default());
        let (records, batch) = windows.entry(window_of(*t)).or_insert_with(new);
        records.series(&key, &points);
        (batch.samples, batch.range) = (batch.samples + 1, batch.range.union(TimeRange::new(*t, *t)));
    }
    // The newest window has the progress of the groups, which must not be stored before their results.
    for (window, (records, batch)) in windows {
        let written = journal.write(window, Batch { records: records.finish(), ..batch }).await;
        written.map_err(|error| WriteError::Temporary(error.to_string()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_that_moves_to_another_rule_is_not_marked_stale() {
        let [a, b] = ["a", "b"].map(|name| Labels::from_pairs([("__name__", name)]));
        let mut batch = vec![Sample::stale(a.clone(), 1), Sample::stale(b, 1), Sample::float(a, 1, 5.0)];
        drop_replaced_markers(&mut batch);
        let kept: Vec<_> = batch.iter().map(|sample| (sample.labels.metric_name(), sample.value.is_nan())).collect();
        assert_eq!(kept, [("b", true), ("a", false)]);
    }
}
