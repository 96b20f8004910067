//! Keeps the [totals](farview_promql::recent) of the hours after the last roll-up.

use super::entry::Entry;
use super::reach::widened;
use super::storage::Storage;
use super::{Cache, Outcome};
use crate::endpoints::timeline::Timeline;
use crate::evaluate::query::TotalsCache;
use crate::request::QueryRun;
use farview_model::{Matcher, Reservation};
use farview_promql::Select;
use farview_promql::recent::{RecentTotals, TotalsEntry};
use farview_series::DedupFunc;
use farview_storeapi::fingerprints::FingerprintsRequest;
use std::sync::Arc;
use tokio::runtime::Handle;

/// Totals are reused by queries that start at most this much later, in ms.
const MAX_SHIFT: i64 = 24 * 3_600_000;

/// The entry for one aggregation of a running query.
struct Totals {
    cache: Arc<Cache>,
    storage: Storage,
    run: Arc<QueryRun>,
    runtime: Handle,
    key: String,
    /// The state of the data before the evaluation.
    before: Arc<Timeline>,
    settled: i64,
    found: Option<RecentTotals>,
    _held: Vec<Reservation>,
}

/// Blocks a thread of the engine until a task has ended. Returns `None` if the query is cancelled.
fn wait<T: Send + 'static>(
    runtime: &Handle,
    run: &QueryRun,
    task: impl Future<Output = Option<T>> + Send + 'static,
) -> Option<T> {
    let task = runtime.spawn(run.cancelled.clone().run_until_cancelled_owned(task));
    run.wait_for_endpoints(|| farview_host::wait(task)).ok()??
}

impl TotalsCache for Cache {
    fn entry(self: Arc<Self>, run: &Arc<QueryRun>, select: &Select, key: &str) -> Option<Box<dyn TotalsEntry>> {
        // The other algorithms stay with a replica, so that their choice depends on all earlier samples.
        let storage =
            self.ranges.clone().filter(|_| self.engine.dedup == DedupFunc::Fill || run.replica_labels.is_empty())?;
        let selector = Vec::from_iter(select.matchers.iter().map(Matcher::to_string));
        let key = self.keys(run, format_args!("{selector:?} {key}"))("totals");
        let (range, selectors) = (select.range, vec![select.matchers.clone()]);
        let request = FingerprintsRequest { range: widened(range, MAX_SHIFT, 0), selectors, labels_only: false };
        let (own, runtime) = (Arc::clone(run), Handle::current());
        let totals = wait(&runtime.clone(), run, async move {
            // The evaluation leaves out endpoints by the timeline of its request.
            let before = match &own.timeline {
                Some(timeline) => Arc::clone(timeline),
                None => Arc::new(self.timeline(&own, &request).await.ok()?),
            };
            let is_valid = |entry: &Entry| entry.has_digest(before.digest(entry.read()));
            let (mut entries, _held) = storage.get(std::slice::from_ref(&key), &own.budget, is_valid).await;
            let found = entries.pop().flatten().and_then(Entry::into_totals);
            let result = if found.is_some() { "hit" } else { "miss" };
            self.metrics.outcomes.get_or_create(&Outcome { op: "recent_totals", result }).inc();
            let settled =
                before.unsettled(range).iter().map(|one| one.mint.saturating_sub(1)).fold(storage.newest(), i64::min);
            Some(Totals { cache: self, storage, run: own, runtime, key, before, settled, found, _held })
        });
        Some(Box::new(totals?))
    }
}

impl TotalsEntry for Totals {
    fn settled(&self) -> i64 {
        self.settled
    }

    fn take(&mut self) -> Option<RecentTotals> {
        self.found.take()
    }

    fn keep(self: Box<Self>, totals: RecentTotals) {
        let Self { cache, storage, run, runtime, key, before, .. } = *self;
        let Some(digest) = before.digest(totals.read).filter(|_| run.is_complete()) else { return };
        let own = Arc::clone(&run);
        let after =
            wait(
                &runtime,
                &run,
                async move { cache.engine.fanout.timeline(&own, before.request().clone()).await.ok() },
            );
        if after.is_some_and(|after| after.is_current && after.digest(totals.read) == Some(digest)) {
            let _within = runtime.enter();
            storage.put([(key, Entry::of_totals(totals, digest))].into_iter());
        }
    }
}
