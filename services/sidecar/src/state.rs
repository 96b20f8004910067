//! The state of Prometheus as seen by the sidecar. Each heartbeat updates it, and each request reads it.

use arc_swap::ArcSwap;
use farview_block::Renamed;
use farview_model::time::{rfc3339, unix_millis};
use farview_model::{Labels, TimeRange};
use farview_storeapi::{Notice, notice};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::watch;

/// Maximum time for which a request waits for refreshed labels.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of the last heartbeat.
#[derive(Debug, Clone, Default)]
pub(crate) struct Snapshot {
    /// The error of the last heartbeat, or `None` if it succeeded.
    pub(crate) down: Option<String>,
    /// Whether the following fields have been read from Prometheus at least once.
    pub(crate) is_loaded: bool,
    /// The external labels.
    pub(crate) external: Labels,
    /// Time of the oldest sample, in ms; `i64::MIN` if unknown.
    pub(crate) mint: i64,
    /// The names of all labels in Prometheus. They tell whether adding the external labels changes the order of the series.
    pub(crate) label_names: BTreeSet<String>,
    /// Whether Prometheus supports UTF-8 label names, as since version 3. Older versions reject requests with such names.
    pub(crate) supports_utf8_names: bool,
    /// Whether Prometheus gives the same results for simple aggregations as the engine.
    pub(crate) evaluates_alike: bool,
    /// The reason why the flags or external labels of Prometheus prevent uploads.
    pub(crate) upload_blocker: Option<String>,
    /// Uploaded blocks of this Prometheus that have other external labels in the bucket.
    pub(crate) renamed: Vec<Renamed>,
    /// Message about other sidecars that announce the same labels, if there are any.
    pub(crate) duplicate_notice: Option<String>,
    /// Time of the first missed scrape in ms, while Prometheus has not scraped after a restart.
    pub(crate) scrape_due: Option<i64>,
    /// Incremented when the external labels change.
    pub(crate) generation: u64,
}

/// The current snapshot, shared by all tasks.
#[derive(Debug, Default)]
pub(crate) struct CurrentSnapshot {
    snapshot: ArcSwap<Snapshot>,
    stale: tokio::sync::Notify,
    /// Number of times that everything has been read from Prometheus.
    rounds: watch::Sender<u64>,
}

impl CurrentSnapshot {
    /// Returns the current snapshot.
    pub(crate) fn get(&self) -> Arc<Snapshot> {
        self.snapshot.load_full()
    }

    /// Requests an immediate refresh, because a response of Prometheus contradicts the snapshot.
    pub(crate) fn request_refresh(&self) {
        self.stale.notify_one();
    }

    /// Requests a refresh and waits for it, for at most [`REFRESH_TIMEOUT`].
    pub(crate) async fn refresh_and_wait(&self) {
        let mut rounds = self.rounds.subscribe();
        self.request_refresh();
        let _ = tokio::time::timeout(REFRESH_TIMEOUT, rounds.changed()).await;
    }

    /// Announces a completed refresh.
    pub(crate) fn refresh_finished(&self) {
        self.rounds.send_modify(|rounds| *rounds += 1);
    }

    /// Waits until a refresh is requested.
    pub(crate) async fn refresh_requested(&self) {
        self.stale.notified().await;
    }

    /// Replaces the snapshot with a changed copy.
    pub(crate) fn update(&self, change: impl Fn(&mut Snapshot)) {
        self.snapshot.rcu(|snapshot| {
            let mut next = Snapshot::clone(snapshot);
            change(&mut next);
            next
        });
    }
}

impl Snapshot {
    /// Returns whether requests can be served.
    pub(crate) fn is_ready(&self) -> bool {
        self.down.is_none() && self.is_loaded
    }

    /// Returns a message for each part of `range` whose blocks are in the bucket under other external labels.
    pub(crate) fn renamed_in(&self, range: TimeRange) -> impl Iterator<Item = String> {
        let touched = self.renamed.iter().filter(move |renamed| renamed.range.overlaps(range));
        touched.map(|Renamed { labels, range }| {
            let own = &self.external;
            let from = rfc3339(range.mint);
            let to = rfc3339(range.maxt);
            format!("blocks of this Prometheus from {from} to {to} have the external labels {labels} in the bucket, but {own} here: queries that sum over both count them twice")
        })
    }

    /// Returns a message if `range` lacks samples because Prometheus has not scraped since its restart.
    pub(crate) fn unscraped_in(&self, range: TimeRange) -> Option<Notice> {
        let due = self.scrape_due.filter(|due| *due < range.maxt.min(unix_millis(SystemTime::now())))?;
        Some(notice::not_scraped(&self.external, due))
    }
}
