//! Keeps a copy of some of the metrics that Prometheus has in memory. A remote read costs about a millisecond even for a single series, which
//! is most of the cost of a usual rule or panel.
//!
//! The copy is made from the write-ahead log, and made again whenever Prometheus has written a block. Each request reads the log to its end.

mod labels;
mod series;
mod table;

use crate::metrics::Metrics;
use crate::timeline::{HeadState, Timeline, View};
use anyhow::ensure;
use farview_bootstrap::CancellationToken;
use farview_host::blocking;
use farview_model::error::with_causes;
use farview_model::time::unix_millis;
use farview_model::{Budget, Labels, METRIC_NAME, Matcher, Samples, TimeRange, metric_of};
use farview_prometheus::{Prometheus, ReadRequest, WalTail};
use farview_series::{ChunkData, ChunkSeries};
use parking_lot::Mutex;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use table::{Demand, Table};
use tokio_util::task::AbortOnDropHandle;

/// Interval for reading the log between requests.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval for checking why the cache is off. It is longer than the default interval at which Prometheus confirms its log.
const OUTAGE_INTERVAL: Duration = Duration::from_secs(45);
/// The pause after reading the whole log is this many times as long as the reading.
const PAUSE_FACTOR: u32 = 20;
/// Maximum pause after repeated failures.
const MAX_BACKOFF: Duration = Duration::from_secs(1_800);
/// A metric with more series is searched in another thread, so that it does not delay connections.
const MAX_SERIES_IN_TASK: usize = 1_000;
/// Samples of this age are compared with Prometheus, in ms. Newer ones may still arrive.
const SETTLED: i64 = 60_000;

/// The cached metrics.
pub(crate) struct HeadCache {
    pub(crate) timeline: Arc<Timeline>,
    pub(crate) prometheus: Prometheus,
    /// Timeout for requests to Prometheus.
    pub(crate) timeout: Duration,
    /// The folder of the log.
    pub(crate) folder: PathBuf,
    /// `--store.head-cache-size`
    pub(crate) max_bytes: usize,
    pub(crate) metrics: Metrics,
    pub(crate) loaded: Mutex<Option<Loaded>>,
}

/// The result of the log up to some position.
pub(crate) struct Loaded {
    /// `None` after an error.
    state: Option<HeadState>,
    tail: WalTail,
    table: Table,
}

impl Loaded {
    fn is_for(&self, view: &View) -> bool {
        self.state.is_some() && self.state == view.head
    }

    fn is_behind(&self, view: &View) -> bool {
        self.tail.position() < view.log_position
    }

    /// Reads the entries that a view has seen. Returns the table if it has them all.
    fn catch_up(&mut self, view: &View) -> Option<&mut Table> {
        if self.is_for(view)
            && self.is_behind(view)
            && let Err(error) = self.tail.read_entries(&mut |entry| self.table.apply(entry), &|| Ok(()))
        {
            tracing::debug!(%error, "the head cache cannot follow the log");
            self.state = None;
        }
        (self.is_for(view) && !self.is_behind(view)).then_some(&mut self.table)
    }
}

/// Removes the samples outside of a time range, and the series without others.
fn trimmed(mut all: Vec<ChunkSeries>, range: TimeRange) -> anyhow::Result<Vec<ChunkSeries>> {
    let mut samples = Samples::default();
    for series in &mut all {
        crate::disk::trim(&mut series.chunks, range, &mut samples)?;
    }
    all.retain(|series| !series.chunks.is_empty());
    Ok(all)
}

/// Returns the number of floats within a time range, and a checksum of them that does not depend on their order.
fn digest(all: &[ChunkSeries], range: TimeRange, (mut count, mut sum): (usize, u64)) -> anyhow::Result<(usize, u64)> {
    let mut samples = Samples::default();
    for chunk in all.iter().flat_map(|series| &series.chunks) {
        let ChunkData::Raw(raw) = &chunk.data else { continue };
        samples.clear();
        raw.decode(range, &mut samples)?;
        for (t, value) in samples.timestamps.iter().zip(&samples.values) {
            (count, sum) = (count + 1, sum.wrapping_add(t.cast_unsigned() ^ value.to_bits()));
        }
    }
    Ok((count, sum))
}

impl HeadCache {
    /// Reports whether [`Self::read`] will probably have the series of a selector.
    pub(crate) fn has(&self, matchers: &[Matcher]) -> bool {
        let (Some(mut loaded), Some(name)) = (self.loaded.try_lock(), metric_of(matchers)) else { return false };
        // Otherwise, `read` counts the request.
        loaded.as_mut().is_some_and(|Loaded { table, .. }| table.count(name).or_else(|| table.request(name)).is_some())
    }

    /// Returns the series as remote read would, but without the external labels. Returns `None` if Prometheus has to answer.
    pub(crate) async fn read(self: &Arc<Self>, matchers: &[Matcher], range: TimeRange) -> Option<Vec<ChunkSeries>> {
        let name = metric_of(matchers).filter(|_| self.max_bytes > 0)?;
        let view = self.timeline.current().await;
        view.head.filter(|head| head.blocks_end <= range.mint)?;
        if let Some(mut guard) = self.loaded.try_lock() {
            let loaded = guard.as_mut().filter(|loaded| loaded.is_for(&view))?;
            if !loaded.is_behind(&view) && loaded.table.count(name) <= Some(MAX_SERIES_IN_TASK) {
                loaded.table.request(name)?;
                let series = loaded.table.select(name, matchers, range)?;
                drop(guard);
                return trimmed(series, range).ok();
            }
        }
        let this = Arc::clone(self);
        let name = name.to_owned();
        let matchers = matchers.to_vec();
        blocking(move || {
            let series = this.loaded.lock().as_mut()?.catch_up(&view).and_then(|table| {
                table.request(&name)?;
                table.select(&name, &matchers, range)
            });
            trimmed(series?, range).ok()
        })
        .await
    }

    /// Keeps the cache current until `stop` is cancelled.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) -> anyhow::Result<()> {
        let follow = async {
            let mut demand = Demand::new();
            let mut next_load = Instant::now();
            let mut backoff = POLL_INTERVAL;
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                let view = self.timeline.recent();
                // The state is unknown for a moment whenever the blocks change, also if old ones are deleted.
                let Some(state) = view.head else { continue };
                let this = Arc::clone(&self);
                match blocking(move || this.update(&view)).await {
                    Ok(()) => continue,
                    Err(last) => demand = last.unwrap_or(demand),
                }
                let began = Instant::now();
                if began < next_load {
                    continue;
                }
                backoff = match self.load(state, demand.clone(), stop.clone()).await {
                    Ok(()) => POLL_INTERVAL,
                    Err(error) => {
                        let error = with_causes(error.as_ref());
                        // The first attempts usually fail while Prometheus starts.
                        if (MAX_BACKOFF / 32..MAX_BACKOFF / 16).contains(&backoff) {
                            tracing::info!(error, "the head cache cannot be loaded, using remote read instead");
                        } else {
                            tracing::debug!(error, "the head cache cannot be loaded");
                        }
                        farview_model::backoff(backoff, 1, MAX_BACKOFF)
                    }
                };
                next_load = began + backoff.max(began.elapsed() * PAUSE_FACTOR);
            }
        };
        stop.run_until_cancelled(futures::future::join(follow, self.log_outages())).await;
        Ok(())
    }

    /// Logs why the cache is off, if the reason has been the same at two checks.
    async fn log_outages(&self) {
        let mut previous = None;
        let mut logged = None;
        loop {
            tokio::time::sleep(OUTAGE_INTERVAL).await;
            let reason = self.timeline.take_log_problem().await;
            if reason.is_some() && reason == previous && reason != logged {
                tracing::info!(reason, "the head cache is off, using remote read instead");
                logged.clone_from(&reason);
            }
            previous = reason;
        }
    }

    /// Reads the new entries of the log. Fails if the cache has to be loaded, with the requests that the previous one has counted.
    fn update(&self, view: &View) -> Result<(), Option<Demand>> {
        let mut loaded = self.loaded.lock();
        let bytes = loaded.as_mut().and_then(|loaded| loaded.catch_up(view)).map(|table| table.bytes());
        self.metrics.head_cache_bytes.set(bytes.unwrap_or(0) as i64);
        bytes.map(drop).ok_or_else(|| Some(loaded.take()?.table.demand()))
    }

    async fn load(self: &Arc<Self>, state: HeadState, demand: Demand, stop: CancellationToken) -> anyhow::Result<()> {
        let range = TimeRange::new(state.blocks_end, unix_millis(SystemTime::now()) - SETTLED);
        let this = Arc::clone(self);
        let (mut loaded, digests) = blocking(move || {
            let mut table = Table::new(state.blocks_end, state.oldest, this.max_bytes, demand);
            let check = || if stop.is_cancelled() { Err(io::ErrorKind::Interrupted.into()) } else { Ok(()) };
            let tail = WalTail::replay(&this.folder, &mut |entry| table.apply(entry), &check)?;
            ensure!(!table.is_overfull(), "Prometheus has too many series for --store.head-cache-size");
            // Prometheus has accepted all later samples after it reported its oldest one.
            table.oldest = i64::MIN;
            let own = |name: &str| {
                Ok((name.to_owned(), digest(&table.select(name, &[], range).unwrap_or_default(), range, (0, 0))?))
            };
            let digests = table.metric_names().map(own).collect::<anyhow::Result<Vec<_>>>()?;
            ensure!(!digests.is_empty(), "the log has no metric with all of its samples");
            Ok((Loaded { state: Some(state), tail, table }, digests))
        })
        .await?;
        // After a repair of its log, or a start from a snapshot, Prometheus can have samples that the log lacks.
        for (name, own) in digests {
            let theirs = self.digest_of_prometheus(&name, range).await?;
            if own != theirs {
                ensure!(name != "up", "the log and Prometheus differ in up, with {} and {} samples", own.0, theirs.0);
                tracing::debug!(name, "the log and Prometheus differ in a metric, which is not cached");
                loaded.table.remove(&name);
            }
        }
        ensure!(loaded.table.metric_names().next().is_some(), "the log and Prometheus differ in all metrics");
        *self.loaded.lock() = Some(loaded);
        Ok(())
    }

    async fn digest_of_prometheus(&self, name: &str, range: TimeRange) -> anyhow::Result<(usize, u64)> {
        let matchers = vec![Matcher::equal(METRIC_NAME, name)];
        let budget = Budget::root("--store.head-cache-size", self.max_bytes as u64);
        let request = ReadRequest { matchers, range, hints: None, external: Labels::empty(), budget };
        let prometheus = self.prometheus.clone();
        let read = async move {
            let mut stream = prometheus.remote_read(request).await?;
            let mut sum = (0, 0);
            while let Some(series) = stream.next().await? {
                sum = digest(&series, range, sum)?;
            }
            Ok(sum)
        };
        tokio::time::timeout(self.timeout, AbortOnDropHandle::new(self.prometheus.reader.spawn(read))).await??
    }
}
