//! Collects requests and writes them as segments.

use crate::batch::{Batch, MAX_BATCH_BYTES};
use crate::error::{JournalError, Result};
use crate::segment;
use crate::sizing::Sizing;
use crate::storage::{key, log_folder};
use crate::tails::{TAIL_AGE, Written};
use crate::timing::{MAX_LAG, elapsed};
use crate::{Journal, compute};
use bytes::Bytes;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Maximum number of logs of a window to which this member writes at a time.
const MAX_LOGS: usize = 4;
/// Time after which further requests do not wait for a running one, and go to another log.
const SLOW: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// A log that was not written for this time is given up, long before an end marker in it is deleted.
const MAX_IDLE: Duration = Duration::from_hours(24);
/// Maximum number of windows of a request that are written at a time.
const CONCURRENT_WINDOWS: usize = 8;
const NO_ANSWER: &str = "the bucket is slow or unavailable";

struct Request {
    batch: Batch,
    arrived: Instant,
    written: oneshot::Sender<()>,
}

/// The requests that wait for a segment.
#[derive(Default)]
pub(crate) struct Inbox {
    /// Each with its window.
    requests: Mutex<Vec<(i64, Request)>>,
    arrived: Notify,
    /// Set until a segment is written.
    failure: Mutex<Option<Failure>>,
}

/// A series of failed attempts to write segments.
#[derive(Clone)]
pub(crate) struct Failure {
    /// Start of the first attempt, in ms.
    pub(crate) since: i64,
    /// End of the last attempt.
    last: Instant,
    pub(crate) reason: String,
}

/// A log of this member.
struct Log {
    number: u64,
    next: u64,
    /// Time of the last segment, in ms.
    used: i64,
}

/// The requests and logs of one window.
#[derive(Default)]
struct Queue {
    waiting: VecDeque<Request>,
    idle: Vec<Log>,
    running: usize,
    started: Option<Instant>,
}

impl Queue {
    /// Returns the time for the next segment.
    fn due(&self, interval: Duration, sizing: &Sizing, now: Instant) -> Option<Instant> {
        let is_full = self.waiting.iter().map(|request| request.batch.size()).sum::<usize>() >= sizing.full_bytes();
        let due = match self.started {
            Some(started) if !is_full => started + if self.running == 0 { interval } else { interval.max(SLOW) },
            _ => now,
        };
        (!self.waiting.is_empty() && self.running < MAX_LOGS).then_some(due)
    }

    fn start_segment(&mut self, sizing: &Sizing, now: Instant) -> (Batch, Vec<oneshot::Sender<()>>) {
        // With a backlog, the oldest requests would time out during their upload, and no request would ever succeed.
        self.waiting.make_contiguous().sort_by_key(|request| !sizing.has_time(now - request.arrived));
        let mut batch = Batch::default();
        let mut senders = Vec::new();
        let mut size = 0;
        while size < sizing.full_bytes()
            && let Some(request) = self.waiting.pop_front()
        {
            size += request.batch.size();
            batch.append(request.batch);
            senders.push(request.written);
        }
        (self.running, self.started) = (self.running + 1, Some(now));
        (batch, senders)
    }
}

impl Journal {
    /// Writes samples of the window that starts at `window`, and returns when they are durable. The caller limits the size of all batches
    /// that wait.
    ///
    /// # Errors
    /// [`JournalError`] if they were not written in time. They may still be written, and writing them again does no harm.
    pub async fn write(&self, window: i64, batch: Batch) -> Result<()> {
        if batch.size() > MAX_BATCH_BYTES {
            return Err(JournalError::Unavailable(format!("the samples take more than {MAX_BATCH_BYTES} bytes")));
        }
        if let Some(error) = self.opening_error() {
            return Err(JournalError::Unavailable(error));
        }
        let (written, receiver) = oneshot::channel();
        self.inbox.requests.lock().push((window, Request { batch, arrived: Instant::now(), written }));
        self.inbox.arrived.notify_one();
        let limit = self.timing.write_timeout;
        if let Ok(Ok(())) = timeout(limit, receiver).await {
            return Ok(());
        }
        let reason = self.inbox.failure.lock().clone().map_or_else(|| NO_ANSWER.to_owned(), |failure| failure.reason);
        Err(JournalError::Unavailable(format!(
            "the samples were not stored within {limit:?} (--farview.journal-timeout): {reason}"
        )))
    }

    /// Like [`Journal::write`], for the samples of several windows. Only a few are written at a time, because each new window needs the
    /// next entry of the catalog, for which other requests wait too.
    ///
    /// # Errors
    /// The first error.
    pub async fn write_all(&self, batches: BTreeMap<i64, Batch>) -> Result<()> {
        let writes = futures::stream::iter(batches).map(|(window, batch)| self.write(window, batch));
        writes.buffer_unordered(CONCURRENT_WINDOWS).try_collect().await
    }

    /// Returns why the segments of this member are not written, if senders have been waiting for more than a moment.
    pub(crate) fn refusal(&self) -> Option<Failure> {
        let failure = self.inbox.failure.lock().clone()?;
        (elapsed(failure.since, self.now()) > MAX_LAG && self.is_recent(&failure)).then_some(failure)
    }

    /// Returns whether reading or writing the journal has failed recently, or reading is late.
    pub fn has_trouble(&self) -> bool {
        let progress = self.progress();
        let has_failed = self.inbox.failure.lock().as_ref().is_some_and(|failure| self.is_recent(failure));
        has_failed || progress.error.is_some() || !self.is_current(&progress.reader)
    }

    /// Senders repeat their requests within seconds. If there are no further attempts, other members have accepted them.
    fn is_recent(&self, failure: &Failure) -> bool {
        failure.last.elapsed() < self.timing.write_timeout + self.timing.silence
    }

    /// Records a failed attempt that has started at `started`, in ms. Without a reason, that of the previous attempt stays.
    fn note_failure(&self, started: i64, reason: Option<String>) {
        let mut failure = self.inbox.failure.lock();
        let previous = failure.take().filter(|previous| self.is_recent(previous));
        let since = previous.as_ref().map_or(started, |previous| previous.since);
        let is_first = previous.is_none();
        let reason = reason.or(previous.map(|previous| previous.reason)).unwrap_or_else(|| NO_ANSWER.to_owned());
        if is_first {
            tracing::warn!(error = reason, "cannot write to the journal, retrying");
        }
        *failure = Some(Failure { since, last: Instant::now(), reason });
    }

    /// Ends the logs of this member, so that the others need not wait for it.
    pub async fn end_logs(&self) {
        let keys: Vec<String> = self.tails.take().map(|(log, next)| key(&log_folder(log), next)).collect();
        // After an error, another member ends the log.
        join_all(keys.iter().map(|key| self.storage.create(key, segment::end_marker()))).await;
    }

    pub(crate) async fn write_segments(&self) {
        let mut queues: BTreeMap<i64, Queue> = BTreeMap::new();
        let mut running = FuturesUnordered::new();
        let mut sizing = Sizing::new(self.timing.write_timeout);
        loop {
            for (window, request) in self.inbox.requests.lock().drain(..) {
                queues.entry(window).or_default().waiting.push_back(request);
            }
            let state = self.catalog.state();
            let now = Instant::now();
            for (&window, queue) in &mut queues {
                let is_open = |log: &Log| state.open_cut(window).is_some_and(|cut| cut.logs.contains_key(&log.number));
                let unusable =
                    queue.idle.extract_if(.., |log| !is_open(log) || elapsed(log.used, self.now()) > MAX_IDLE);
                unusable.for_each(|log| self.tails.forget(log.number));
                queue.waiting.retain(|request| !request.written.is_closed());
                while queue.due(self.timing.interval, &sizing, now).is_some_and(|due| due <= now) {
                    let log = queue.idle.pop();
                    let (batch, senders) = queue.start_segment(&sizing, now);
                    let bytes = batch.size();
                    let write = self.write_segment(window, log, batch, senders);
                    running.push(async move { (window, bytes, now, write.await) });
                }
            }
            queues.retain(|_, queue| queue.running + queue.idle.len() + queue.waiting.len() > 0);
            self.tails.trim();
            let due = queues.values().filter_map(|queue| queue.due(self.timing.interval, &sizing, now)).min();
            tokio::select! {
                biased;
                Some((window, bytes, started, log)) = running.next() => {
                    sizing.record(bytes, started.elapsed());
                    let queue = queues.entry(window).or_default();
                    queue.running -= 1;
                    queue.idle.extend(log);
                }
                () = self.inbox.arrived.notified() => {}
                () = sleep_until(due.unwrap_or(now + TAIL_AGE / 4)) => {}
            }
        }
    }

    /// Writes a segment and answers its requests. Returns the log if it can take another one.
    async fn write_segment(
        &self,
        window: i64,
        mut log: Option<Log>,
        batch: Batch,
        senders: Vec<oneshot::Sender<()>>,
    ) -> Option<Log> {
        let samples = batch.samples;
        let written = compute(move || Written::new(batch)).await;
        let started = self.now();
        let attempts = async {
            let written = written.inspect_err(|error| tracing::error!(%error, "cannot compress a segment")).ok()?;
            while let Err(error) = self.create_segment(window, &mut log, &written.object).await {
                self.note_failure(started, Some(error.to_string()));
                sleep(RETRY_DELAY).await;
            }
            Some(written)
        };
        let Ok(Some(written)) = timeout(self.timing.write_timeout, attempts).await else {
            // The segment may still be created, so the next free number of the log is unknown.
            log.inspect(|log| self.tails.forget(log.number));
            self.note_failure(started, None);
            self.metrics.write_failures.inc();
            return None;
        };
        let log = log?;
        self.metrics.segment_bytes.inc_by(written.object.len() as u64);
        // Owners rely on the tail to have all acknowledged segments.
        self.tails.push(log.number, log.next, written);
        *self.inbox.failure.lock() = None;
        self.metrics.segments.inc();
        self.metrics.samples.inc_by(samples);
        for sender in senders {
            let _ = sender.send(());
        }
        Some(log)
    }

    async fn create_segment(&self, window: i64, current: &mut Option<Log>, object: &Bytes) -> Result<()> {
        loop {
            if let Some(log) = current {
                if self.storage.create(&key(&log_folder(log.number), log.next), object.clone()).await? {
                    (log.next, log.used) = (log.next + 1, self.now());
                    return Ok(());
                }
                // The log has an end marker.
                self.tails.forget(log.number);
                *current = None;
            }
            let number = self.catalog.append(|state| Some(state.new_log(window, &self.name))).await?;
            *current = number.map(|number| Log { number, next: 1, used: self.now() });
        }
    }
}
