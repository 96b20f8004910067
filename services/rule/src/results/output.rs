//! Stores the results. They wait in memory while their destination fails, so that evaluation and alerts go on.

mod refusals;
mod remote_write;

pub(crate) use refusals::{Refusal, Refusals};
pub(crate) use remote_write::{RemoteWrite, RemoteWriteFile};

use crate::metrics::Metrics;
use crate::results::old_series::OldSeries;
use farview_bootstrap::Process;
use farview_facts::Problem;
use farview_head::point::{put_histogram, put_sample};
use farview_head::record::{MAX_KEY_BYTES, RecordWriter, put_key};
use farview_journal::{Batch, Journal, window_of};
use farview_model::{Labels, TimeRange, is_stale_nan};
use farview_rules::Sample;
use farview_siblings::{Kind, Need};
use futures::StreamExt;
use parking_lot::Mutex;
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};
use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

/// Time for which results wait before rules no longer expect to find them in queries.
const BEHIND_AFTER: Duration = Duration::from_secs(3);
/// Time in which queries get the results after the destination has caught up.
const VISIBLE_WITHIN: Duration = Duration::from_secs(20);
/// Maximum number of requests at a time for the metrics that a destination refuses.
const CONCURRENT_REQUESTS: usize = 8;
/// Maximum time for which results wait for an endpoint of remote write.
const MAX_WAIT: Duration = Duration::from_hours(1);
/// Dropped results that are further apart belong to different outages, in ms.
const OUTAGE_PAUSE: i64 = 30 * 60_000;
/// Time after which a destination counts as failed. No gaps are filled while all have.
const STALLED_AFTER: Duration = Duration::from_mins(1);
/// Maximum number of samples, and their approximate maximum size in bytes, in one write to the journal.
const MAX_BATCH: (usize, usize) = (50_000, 8 << 20);
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Identifies queued samples. Later ones have larger tickets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(u64);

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
    /// The last samples that any queue has finished.
    stored: watch::Sender<Ticket>,
    /// The reason why the last write has failed.
    problem: Mutex<Option<Problem>>,
    /// The results that any queue has had refused, except for old ones that were out of order.
    refusals: Arc<Mutex<Refusals>>,
}

/// The results of one evaluation.
#[derive(Clone)]
struct Entry {
    samples: Vec<Sample>,
    /// The series that these replace.
    ended: Vec<OldSeries>,
    arrived: Instant,
    ticket: Ticket,
    is_past: bool,
}

#[derive(Default)]
struct Waiting {
    results: VecDeque<Entry>,
    bytes: usize,
    /// The time at which the oldest samples of the running write arrived.
    writing: Option<Instant>,
    /// The last time at which results were stored late.
    late_at: Option<Instant>,
    /// The arrival of the first results that were stored late then.
    late_from: Option<Instant>,
    /// The times of the results that were dropped in the last outage, in ms.
    lost: Option<TimeRange>,
    /// Whether queries have lacked results while these were waiting here, if that has been tried.
    is_queried: Option<bool>,
}

impl Waiting {
    fn is_late(&self) -> bool {
        self.writing.is_some_and(|since| since.elapsed() > BEHIND_AFTER)
    }

    /// Returns the arrival of the oldest late results that queries may lack.
    fn unstored_since(&self) -> Option<Instant> {
        let is_recent = self.late_at.is_some_and(|time| time.elapsed() < BEHIND_AFTER);
        self.late_from.filter(|_| is_recent).or(self.writing.filter(|_| self.is_late()))
    }

    fn lose(&mut self, samples: &[Sample]) {
        let times = samples.iter().map(|sample| TimeRange::new(sample.t, sample.t)).reduce(TimeRange::union);
        let is_same_outage = |lost: &TimeRange| times.is_none_or(|times| times.mint - lost.maxt < OUTAGE_PAUSE);
        self.lost = times.into_iter().chain(self.lost.filter(is_same_outage)).reduce(TimeRange::union);
    }
}

fn size(samples: &[Sample]) -> usize {
    let extra = |sample: &Sample| sample.labels.size_bytes() + sample.histogram.as_ref().map_or(0, |h| h.size_bytes());
    samples.iter().map(|sample| size_of::<Sample>() + extra(sample)).sum()
}

/// One queue for each destination.
pub(crate) struct Output {
    queues: Vec<Arc<Queue>>,
    last: Mutex<Ticket>,
    stored: watch::Sender<Ticket>,
    pub(crate) refusals: Arc<Mutex<Refusals>>,
}

impl Destination {
    /// Returns the labels under which it stores a series, unless it drops the series.
    pub(crate) fn stored_labels(&self, labels: &Labels) -> Option<Labels> {
        match self {
            Self::Journal(_, external) => Some(labels.with(external)),
            Self::Remote(remote) => remote.labels(labels),
        }
    }
}

impl Output {
    /// Starts a task for each of the named destinations. They share `max_bytes`.
    pub(crate) fn start(
        all: Vec<(String, Destination)>,
        max_bytes: usize,
        metrics: &Metrics,
        process: &Process,
    ) -> Self {
        let max_bytes = max_bytes / all.len().max(1);
        let stored = watch::Sender::default();
        let refusals = Arc::default();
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
                stored: stored.clone(),
                problem: Mutex::default(),
                refusals: Arc::clone(&refusals),
            });
            let own = Arc::clone(&queue);
            process.tasks.spawn("results", move |stop| async move {
                stop.run_until_cancelled(own.run()).await;
                Ok(())
            });
            queue
        };
        Self { queues: all.into_iter().map(start).collect(), last: Mutex::default(), stored, refusals }
    }

    /// Queues samples, unless there are none. They are written in the order of the calls.
    pub(crate) fn push(&self, samples: Vec<Sample>, is_past: bool) -> Option<Ticket> {
        self.replace(samples, None, is_past)
    }

    /// Queues samples, and the stale markers of the series that they replace. The journal gets both in one write.
    pub(crate) fn replace(&self, samples: Vec<Sample>, ended: Option<OldSeries>, is_past: bool) -> Option<Ticket> {
        let (last, others) = self.queues.split_last().filter(|_| !samples.is_empty() || ended.is_some())?;
        let mut ticket = self.last.lock();
        ticket.0 += 1;
        let entry = Entry { samples, ended: Vec::from_iter(ended), arrived: Instant::now(), ticket: *ticket, is_past };
        others.iter().for_each(|queue| queue.push(entry.clone()));
        last.push(entry);
        Some(*ticket)
    }

    /// Waits until a destination has stored or dropped the samples with this ticket.
    pub(crate) async fn stored(&self, ticket: Ticket) {
        let _ = self.stored.subscribe().wait_for(|stored| *stored >= ticket).await;
    }

    /// Returns the last ticket for which [`Output::stored`] does not wait.
    pub(crate) fn last_stored(&self) -> Ticket {
        *self.stored.borrow()
    }

    pub(crate) fn has_several_destinations(&self) -> bool {
        self.queues.len() > 1
    }

    /// Returns the labels of a series in the first destination that stores it.
    pub(crate) fn stored_labels(&self, labels: &Labels) -> Option<Labels> {
        self.queues.iter().find_map(|queue| queue.destination.stored_labels(labels))
    }

    /// Returns the destinations whose last write has failed.
    pub(crate) fn problems(&self) -> Vec<(String, Problem)> {
        self.queues.iter().filter_map(|queue| Some((queue.name.clone(), queue.problem.lock().clone()?))).collect()
    }

    /// Returns a need for each destination of remote write. The journal has its own.
    pub(crate) fn needs(&self) -> Vec<Need> {
        let remote = self.queues.iter().filter(|queue| matches!(queue.destination, Destination::Remote(_)));
        let need = |(position, queue): (usize, &Arc<Queue>)| {
            let is_suspect = queue.is_stalled() || queue.problem.lock().is_some();
            let queue = Arc::clone(queue);
            Need::new(
                Kind::RemoteWrite,
                format!("the destination {} of remote write", position + 1),
                is_suspect,
                async move {
                    let Destination::Remote(remote) = &queue.destination else { return Ok(()) };
                    match remote.send(Vec::new()).await {
                        Err(WriteError::Temporary(error)) => Err(error),
                        // A destination may refuse an empty request.
                        Ok(()) | Err(WriteError::Refused(_)) => Ok(()),
                    }
                },
            )
        };
        remote.enumerate().map(need).collect()
    }

    /// Returns whether no destination has taken results for a long time.
    pub(crate) fn is_stalled(&self) -> bool {
        self.queues.iter().all(|queue| queue.is_stalled())
    }

    /// Returns whether queries may lack results, because their destination has not taken them in time.
    pub(crate) fn is_behind(&self) -> bool {
        self.queues.iter().all(|queue| queue.is_behind())
            || self.queues.iter().any(|queue| queue.is_behind() && queue.waiting.lock().is_queried == Some(true))
    }

    /// Returns the time from which queries may lack a series because it waits for remote write, in ms. A journal reports that in its answers.
    pub(crate) fn unsent_since(&self, series: &Labels) -> Option<i64> {
        let remote = self.queues.iter().filter(|queue| matches!(queue.destination, Destination::Remote(_)));
        remote.clone().find(|queue| queue.unsent_since().is_some())?;
        // Relabelling may depend on labels that only the results have.
        let stores = |queue: &Queue| queue.destination.stored_labels(series).is_some();
        let is_stored = remote.clone().any(|queue| stores(queue));
        let own = remote.filter(|queue| !is_stored || stores(queue));
        let needed = own.clone().filter(|queue| queue.waiting.lock().is_queried != Some(false));
        needed
            .filter_map(|queue| queue.unsent_since())
            .min()
            .or_else(|| own.map(|queue| queue.unsent_since()).collect::<Option<Vec<_>>>()?.into_iter().max())
    }

    /// Notes whether a query has found a result of a time in ms. That shows whether queries need the destinations which lack it.
    pub(crate) fn note_probe(&self, time: i64, is_found: bool) {
        for queue in self.queues.iter().filter(|queue| queue.unsent_since().is_some_and(|since| since < time)) {
            queue.waiting.lock().is_queried = Some(!is_found);
        }
    }

    /// Returns the times of the results that the only destination has not got because it failed for too long, in ms.
    pub(crate) fn lost(&self) -> Option<TimeRange> {
        let [queue] = &self.queues[..] else { return None };
        queue.waiting.lock().lost
    }

    /// Slows down evaluations that are made up to the speed of the destinations.
    pub(crate) async fn wait_for_room(&self) {
        let is_full = |queue: &Arc<Queue>| {
            !queue.is_stalled() && queue.waiting.lock().bytes > MAX_BATCH.1.min(queue.max_bytes / 2)
        };
        while self.queues.iter().any(is_full) {
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Waits until all results are written.
    pub(crate) async fn drain(&self) {
        let is_busy = |waiting: &Waiting| waiting.writing.is_some() || !waiting.results.is_empty();
        while self.queues.iter().any(|queue| is_busy(&queue.waiting.lock())) {
            sleep(CHECK_INTERVAL).await;
        }
    }
}

impl Queue {
    fn push(&self, entry: Entry) {
        if let Destination::Journal(journal, external) = &self.destination
            && !journal.is_open()
        {
            batches(external, &entry.samples).values().for_each(|batch| journal.hold(&batch.records));
        }
        let mut waiting = self.waiting.lock();
        waiting.bytes += size(&entry.samples);
        waiting.results.push_back(entry);
        while waiting.bytes > self.max_bytes
            && let Some(Entry { samples: oldest, ended, .. }) = waiting.results.pop_front()
        {
            // Dropped results are evaluated again, but these markers are not.
            if let Some(next) = waiting.results.front_mut() {
                next.ended.extend(ended);
            }
            waiting.bytes -= size(&oldest);
            waiting.lose(&oldest);
            self.dropped.inc_by(oldest.len() as u64);
        }
        self.pending.set(waiting.bytes as i64);
        self.arrived.notify_one();
    }

    /// Returns the arrival of the oldest late results that queries may lack, in ms.
    fn unsent_since(&self) -> Option<i64> {
        Some(crate::clock::now() - self.waiting.lock().unstored_since()?.elapsed().as_millis() as i64)
    }

    fn is_stalled(&self) -> bool {
        self.waiting.lock().writing.is_some_and(|since| since.elapsed() > STALLED_AFTER)
    }

    fn is_behind(&self) -> bool {
        let waiting = self.waiting.lock();
        let is_closed = matches!(&self.destination, Destination::Journal(journal, _) if !journal.is_open());
        is_closed || waiting.is_late() || waiting.late_at.is_some_and(|time| time.elapsed() < VISIBLE_WITHIN)
    }

    /// Removes the oldest results, and joins them. They have the arrival of the first and the ticket of the last.
    fn take(&self) -> Option<Entry> {
        let mut waiting = self.waiting.lock();
        if waiting.is_late() {
            waiting.late_from = waiting.unstored_since();
            waiting.late_at = Some(Instant::now());
        }
        waiting.writing = waiting.results.front().map(|entry| entry.arrived);
        let mut batch = waiting.results.pop_front()?;
        let mut bytes = size(&batch.samples);
        // Prometheus refuses a whole request if one sample is out of order. That must not cost the current results.
        let joins_all = matches!(self.destination, Destination::Journal(..));
        while batch.samples.len() < MAX_BATCH.0
            && bytes < MAX_BATCH.1
            && let Some(next) = waiting.results.pop_front_if(|next| joins_all || next.is_past == batch.is_past)
        {
            bytes += size(&next.samples);
            batch.samples.extend(next.samples);
            batch.ended.extend(next.ended);
            batch.ticket = next.ticket;
        }
        waiting.bytes -= bytes;
        self.pending.set(waiting.bytes as i64);
        Some(batch)
    }

    async fn run(&self) {
        loop {
            let Some(Entry { samples: mut batch, ended, arrived, ticket, is_past }) = self.take() else {
                self.arrived.notified().await;
                continue;
            };
            drop_replaced_markers(&mut batch);
            let refused = self.take_refused_metrics(&mut batch);
            self.write_all(&batch, ended, arrived, is_past).await;
            let write =
                |samples: Vec<Sample>| async move { self.write_all(&samples, Vec::new(), arrived, is_past).await };
            futures::stream::iter(refused).for_each_concurrent(CONCURRENT_REQUESTS, write).await;
            self.stored.send_modify(|stored| *stored = ticket.max(*stored));
            if let Destination::Journal(journal, _) = &self.destination
                && !self.is_behind()
            {
                journal.release_held().await;
            }
        }
    }

    /// Removes the samples of each metric whose last request was refused. Requests of their own show which of these metrics were the reason.
    fn take_refused_metrics(&self, batch: &mut Vec<Sample>) -> Vec<Vec<Sample>> {
        let refusals = self.refusals.lock();
        let is_remote = matches!(self.destination, Destination::Remote(_));
        let mut by_metric: BTreeMap<String, Vec<Sample>> = BTreeMap::new();
        for sample in batch.extract_if(.., |sample| is_remote && refusals.is_refused(sample.labels.metric_name())) {
            by_metric.entry(sample.labels.metric_name().to_owned()).or_default().push(sample);
        }
        by_metric.into_values().collect()
    }

    /// Writes samples in requests of the allowed size.
    async fn write_all(&self, samples: &[Sample], mut ended: Vec<OldSeries>, arrived: Instant, is_past: bool) {
        let length = match &self.destination {
            Destination::Journal(..) => MAX_BATCH.0,
            Destination::Remote(remote) => remote.max_samples,
        };
        let has_only_markers = samples.is_empty() && !ended.is_empty();
        for samples in samples.chunks(length).chain(has_only_markers.then_some(&[][..])) {
            let ended = std::mem::take(&mut ended);
            let counter =
                if self.write(samples, &ended, arrived, is_past).await { &self.written } else { &self.dropped };
            counter.inc_by(samples.len() as u64);
        }
    }

    /// Returns whether the samples were written.
    async fn write(&self, samples: &[Sample], ended: &[OldSeries], arrived: Instant, is_past: bool) -> bool {
        let mut delay = RETRY_DELAYS.0;
        loop {
            let written = match &self.destination {
                Destination::Journal(journal, external) => write_to_journal(journal, external, samples, ended).await,
                Destination::Remote(remote) => remote.replace(samples, ended, is_past).await,
            };
            let error =
                written.as_ref().err().map(|(WriteError::Temporary(text) | WriteError::Refused(text))| text.clone());
            Problem::update(&mut self.problem.lock(), error, crate::clock::now());
            match written {
                Ok(()) => {
                    if matches!(self.destination, Destination::Remote(_)) {
                        self.refusals.lock().note_accepted(samples, crate::clock::now());
                    }
                    return true;
                }
                Err(WriteError::Temporary(ref error))
                    if arrived.elapsed() < MAX_WAIT || matches!(self.destination, Destination::Journal(..)) =>
                {
                    if delay == RETRY_DELAYS.0 {
                        tracing::warn!(destination = self.name, error, "cannot store results, retrying");
                    }
                    sleep(delay).await;
                    delay = farview_model::backoff(delay, 1, RETRY_DELAYS.1);
                }
                Err(WriteError::Temporary(ref error) | WriteError::Refused(ref error)) => {
                    let is_at_limit = farview_storeapi::notice::quotes_refused(error);
                    if matches!(written, Err(WriteError::Temporary(_))) {
                        self.waiting.lock().lose(samples);
                    } else if !is_past || is_at_limit {
                        self.refusals.lock().add_request(samples, is_at_limit, crate::clock::now());
                    }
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

/// Returns the records of samples by their windows.
fn batches(external: &Labels, samples: &[Sample]) -> BTreeMap<i64, Batch> {
    let mut windows: BTreeMap<i64, (RecordWriter, Batch)> = BTreeMap::new();
    let mut key = Vec::new();
    let mut points = Vec::new();
    for Sample { labels, t, value, histogram } in samples {
        key.clear();
        points.clear();
        // The external labels replace these. With them, a restored alert would continue in another series.
        put_key(&mut key, labels.iter().filter(|(name, _)| external.get(name).is_none()));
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
    windows
        .into_iter()
        .map(|(window, (records, batch))| (window, Batch { records: records.finish(), ..batch }))
        .collect()
}

async fn write_to_journal(
    journal: &Journal,
    external: &Labels,
    samples: &[Sample],
    ended: &[OldSeries],
) -> Result<(), WriteError> {
    let mut all = batches(external, samples);
    for (window, markers) in ended.iter().flat_map(|old| batches(&old.external, &old.markers)) {
        let batch = all.entry(window).or_default();
        batch.records.extend(markers.records);
        batch.samples += markers.samples;
        batch.range = batch.range.union(markers.range);
    }
    // The newest window has the progress of the groups, which must not be stored before their results.
    for (window, batch) in all {
        journal.write(window, batch).await.map_err(|error| WriteError::Temporary(error.to_string()))?;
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
