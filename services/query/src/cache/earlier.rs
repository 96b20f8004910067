//! Lets a range query over distant clusters use the cache with one round trip.
//!
//! An entry may be stored if its fingerprints were equal at some time before the evaluation and at some time after it. It may be used if
//! they are the current ones. Asking for these timelines in turn would cost two more round trips than the evaluation.
//!
//! So the timeline of the previous request for the same question stands for the time before. The current one is fetched beside the evaluation,
//! and the one for the time after is fetched when the client has its answer. A dashboard's first load therefore stores nothing,
//! and its first refresh evaluates all steps again. That costs more than waiting for query services that are [near](Timelines::are_near).

use crate::endpoints::timeline::Timeline;
use crate::request::QueryRun;
use crate::select::Fanout;
use farview_storeapi::fingerprints::FingerprintsRequest;
use futures::future::{BoxFuture, Shared};
use moka::future::Cache;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Memory of all timelines, in bytes.
const MAX_BYTES: u64 = 16 << 20;
/// Memory of a timeline without its fingerprints, and of a fingerprint with its copies, in bytes.
const TIMELINE_BYTES: usize = 4_096;
const FINGERPRINT_BYTES: usize = 160;

/// Query services are near if they return a timeline within this time.
const NEAR: Duration = Duration::from_millis(25);
/// Time for which a fast answer counts. Query services that are busy answer later.
const NEAR_FOR: Duration = Duration::from_mins(1);

/// Returns the state of the data that the selectors of a request may read, or the reason why it is unknown.
pub(super) async fn current(
    fanout: &Fanout,
    run: &Arc<QueryRun>,
    request: &FingerprintsRequest,
) -> Result<Timeline, &'static str> {
    let selectors = request.selectors.iter().map(|matchers| run.tenant.restrict(matchers)).collect();
    let timeline = fanout.timeline(run, FingerprintsRequest { selectors, ..*request }).await?;
    if timeline.is_current { Ok(timeline) } else { Err("an endpoint has data that it has not announced yet") }
}

/// Ends when the entries of a request are stored.
pub(super) type Storing = Shared<BoxFuture<'static, ()>>;

/// The last timeline of each question.
pub(super) struct Timelines {
    questions: Cache<String, (Arc<Timeline>, Option<Storing>)>,
    /// The last time at which each endpoint was [`NEAR`], by its address.
    near: Mutex<HashMap<String, Instant>>,
}

impl Timelines {
    pub(super) fn new() -> Self {
        let bytes = |_: &String, (timeline, _): &(Arc<Timeline>, _)| {
            let fingerprints: usize = timeline.sets.values().map(|set| set.len() + 4).sum();
            u32::try_from(TIMELINE_BYTES + fingerprints * FINGERPRINT_BYTES).unwrap_or(u32::MAX)
        };
        let cache = Cache::builder().weigher(bytes).max_capacity(MAX_BYTES).time_to_idle(Duration::from_hours(24));
        Self { questions: cache.eviction_policy(moka::policy::EvictionPolicy::lru()).build(), near: Mutex::default() }
    }

    /// Records the time in which a timeline has arrived.
    pub(super) fn record(&self, timeline: &Timeline, took: Duration) {
        let mut near = self.near.lock();
        near.retain(|_, time| time.elapsed() < NEAR_FOR);
        if took < NEAR {
            near.extend(timeline.addresses().map(|address| (address.to_owned(), Instant::now())));
        }
    }

    /// Reports whether all these endpoints have answered fast.
    pub(super) fn are_near<'a>(&self, mut addresses: impl Iterator<Item = &'a str>) -> bool {
        let near = self.near.lock();
        addresses.all(|address| near.contains_key(address))
    }

    /// Returns the timeline of the previous request, as soon as its entries are stored.
    pub(super) async fn get(&self, question: &str) -> Option<Arc<Timeline>> {
        let (timeline, storing) = self.questions.get(question).await?;
        futures::future::OptionFuture::from(storing).await;
        Some(timeline)
    }

    pub(super) async fn set(&self, question: String, timeline: Option<Arc<Timeline>>, storing: Option<Storing>) {
        match timeline {
            Some(timeline) => self.questions.insert(question, (timeline, storing)).await,
            None => self.questions.invalidate(&question).await,
        }
    }
}
