//! Follows the requests to delete series, which a store announces to the query services.

use farview_block::deletions::{self, Listed, OPEN, Request};
use farview_bootstrap::CancellationToken;
use farview_model::OpenDeletion;
use farview_objstore::Bucket;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// The open requests. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Deletions {
    state: Arc<Mutex<State>>,
    /// Requests a sync of the blocks.
    sync: Arc<Notify>,
}

#[derive(Debug, Default)]
struct State {
    open: Vec<Request>,
    /// Requests that have been finished or cancelled. They apply until the store has listed the blocks again, so that no answer has
    /// only a part of their samples.
    ended: Vec<Request>,
    /// The invalid requests that have been logged.
    problems: Vec<String>,
}

impl Deletions {
    pub(crate) fn new(sync: Arc<Notify>) -> Self {
        Self { state: Arc::default(), sync }
    }

    pub(crate) fn all(&self) -> Vec<OpenDeletion> {
        let state = self.state.lock();
        let announce =
            |request: &Request| OpenDeletion { id: request.id.to_string(), deletion: request.deletion.clone() };
        state.open.iter().chain(&state.ended).map(announce).collect()
    }

    /// Returns a warning for answers if a request is invalid.
    pub(crate) fn problem(&self) -> Option<String> {
        self.state.lock().problems.first().map(|problem| format!("the answer may contain deleted series. {problem}"))
    }

    /// Returns the number of requests that have ended and still apply.
    pub(crate) fn ended(&self) -> usize {
        self.state.lock().ended.len()
    }

    /// Drops the first `count` of the requests that have ended.
    pub(crate) fn forget(&self, count: usize) {
        self.state.lock().ended.drain(..count);
    }

    /// Reads the requests. After a failure, the known ones stay.
    pub(crate) async fn read(&self, bucket: &Bucket) {
        let known = self.state.lock().open.clone();
        match deletions::read(bucket, OPEN, &known).await {
            Ok(Listed { requests, problems, .. }) => {
                let state = &mut *self.state.lock();
                for problem in problems.iter().filter(|problem| !state.problems.contains(problem)) {
                    tracing::warn!("{problem}");
                }
                for request in known.into_iter().filter(|request| !requests.contains(request)) {
                    state.ended.push(request);
                    self.sync.notify_one();
                }
                (state.open, state.problems) = (requests, problems);
            }
            Err(error) => tracing::warn!(%error, "cannot read the requests to delete series"),
        }
    }

    /// Reads the requests at an interval, until `stop` is cancelled.
    pub(crate) async fn follow(
        self,
        bucket: Bucket,
        interval: Duration,
        stop: CancellationToken,
    ) -> anyhow::Result<()> {
        let follow = async {
            loop {
                tokio::time::sleep(interval).await;
                self.read(&bucket).await;
            }
        };
        stop.run_until_cancelled(follow).await;
        Ok(())
    }
}
