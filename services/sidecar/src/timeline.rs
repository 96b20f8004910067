//! Decides at which times Prometheus has samples, and which of these times are final. The announcement, the fingerprints and the reading
//! of blocks all use the same [`View`].
//!
//! [`folder`] follows the files in `--tsdb.path`, and each request gets their current state. The files count only after Prometheus has
//! confirmed that they are its own. If in doubt, a time is open.
//!
//! For example, a late sample for 11:20 arrives at 12:00. The log has it, so the fingerprint of that time changes, and query services evaluate
//! their cached steps again.
//!
//! The invariant: a time keeps its fingerprint only while its samples are the same.

mod block;
mod folder;
mod log;
mod view;

use arc_swap::ArcSwap;
use farview_bootstrap::CancellationToken;
use farview_host::blocking;
use farview_model::error::with_causes;
use farview_model::{METRIC_NAME, Matcher, TimeRange};
use farview_prometheus::Prometheus;
use folder::{Folder, Report};
use log::LateLog;
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
pub(crate) use view::{HeadState, View};

/// Interval for reading the folder between requests.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum interval for comparing the folder with Prometheus while they differ. Most differences last only while it starts or compacts.
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// Time for which a request waits for the check of another one, before it passes its own to a thread.
const LOCK_WAIT: Duration = Duration::from_micros(100);

/// The data of Prometheus over time.
pub(crate) struct Timeline {
    prometheus: Prometheus,
    /// Timeout for requests to Prometheus.
    timeout: Duration,
    folder: Mutex<Folder>,
    view: ArcSwap<View>,
    /// Gets the number of blocks that can be read from their files.
    final_blocks: Gauge,
}

impl Timeline {
    /// `follows_log` is `--store.fingerprints`.
    pub(crate) fn new(
        prometheus: Prometheus,
        timeout: Duration,
        path: PathBuf,
        follows_log: bool,
        final_blocks: Gauge,
    ) -> Arc<Self> {
        let folder = Folder::new(path, follows_log);
        let view = ArcSwap::from_pointee(folder.view());
        Arc::new(Self { prometheus, timeout, folder: Mutex::new(folder), view, final_blocks })
    }

    /// Returns a view that may be a second old.
    pub(crate) fn recent(&self) -> Arc<View> {
        self.view.load_full()
    }

    /// Returns a view with all changes that Prometheus has written until now.
    pub(crate) async fn current(self: &Arc<Self>) -> Arc<View> {
        // The check costs less than passing the work to another thread.
        if let Some(mut folder) = self.folder.try_lock_for(LOCK_WAIT)
            && folder.advance_if_unchanged()
        {
            return self.publish(&folder);
        }
        self.with_folder(|_| ()).await;
        self.recent()
    }

    /// Reports whether Prometheus certainly has no series for a selector.
    pub(crate) async fn lacks(self: &Arc<Self>, matchers: &[Matcher]) -> bool {
        self.recent().lacks(matchers) && self.current().await.lacks(matchers)
    }

    /// Returns the reason why the write-ahead log could not be used since the last call.
    pub(crate) async fn take_log_problem(self: &Arc<Self>) -> Option<String> {
        self.with_folder(|folder| folder.log_problem.take()).await
    }

    fn publish(&self, folder: &Folder) -> Arc<View> {
        let view = Arc::new(folder.view());
        self.view.store(Arc::clone(&view));
        view
    }

    /// Reads the changes of the folder, and then calls a function with it.
    async fn with_folder<T: Send + 'static>(
        self: &Arc<Self>,
        then: impl FnOnce(&mut Folder) -> T + Send + 'static,
    ) -> T {
        let this = Arc::clone(self);
        let update = move || {
            let mut folder = this.folder.lock();
            folder.update();
            let result = then(&mut folder);
            this.publish(&folder);
            result
        };
        blocking(update).await
    }

    /// Keeps the view current until `stop` is cancelled. Prometheus confirms it at each `interval`.
    pub(crate) async fn run(self: Arc<Self>, interval: Duration, stop: CancellationToken) -> anyhow::Result<()> {
        let watch = async {
            let mut checked: Option<Instant> = None;
            let mut backoff = Duration::ZERO;
            let mut late = None;
            loop {
                let is_confirmed = self.with_folder(|folder| folder.is_confirmed()).await;
                let pause = if is_confirmed { interval } else { backoff.min(interval) };
                backoff = if is_confirmed { Duration::ZERO } else { backoff };
                if checked.is_none_or(|at| at.elapsed() >= pause) {
                    (checked, backoff) = (Some(Instant::now()), MAX_BACKOFF.min(backoff + POLL_INTERVAL / 2));
                    if let Err(error) = self.confirm(&mut late).await {
                        tracing::debug!(
                            error = with_causes(error.as_ref()),
                            "Prometheus has not confirmed --tsdb.path"
                        );
                        self.with_folder(move |folder| {
                            _ = folder.log_problem.get_or_insert(with_causes(error.as_ref()))
                        })
                        .await;
                    }
                }
                let view = self.recent();
                view.blocks.iter().for_each(|block| block.close_if_unused());
                self.final_blocks.set(view.blocks_before(view.border()).count() as i64);
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        stop.run_until_cancelled(watch).await.unwrap_or(Ok(()))
    }

    /// Compares the folder with what Prometheus reports.
    async fn confirm(self: &Arc<Self>, late: &mut Option<LateLog>) -> anyhow::Result<()> {
        let before = self.with_folder(|folder| folder.measure()).await?;
        let storage = self.prometheus.storage(self.timeout).await?;
        let mut metrics = None;
        if before.needs_metrics && storage.log_bytes.is_some() && !storage.reads_remote {
            let names = self.prometheus.label_values(METRIC_NAME, &[], TimeRange::ALL, self.timeout).await;
            metrics = names.ok().and_then(|(names, warnings)| warnings.is_empty().then_some(names));
        }
        let known = late.take();
        let path = before.path.join("wbl");
        let read = blocking(move || LateLog::read(known, &path)).await;
        let read = read.inspect_err(|error| tracing::debug!(%error, "late samples have unknown times"));
        let oldest_late = read.as_ref().map_or(i64::MIN, |log| log.as_ref().map_or(i64::MAX, LateLog::oldest));
        *late = read.unwrap_or_default();
        self.with_folder(move |folder| folder.confirm(&before, Report { storage, metrics, oldest_late })).await
    }
}
