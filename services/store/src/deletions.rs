//! Follows the requests to delete series, which a store announces to the query services.

use arc_swap::ArcSwap;
use farview_block::deletions::{self, Listed, OPEN, Request};
use farview_bootstrap::CancellationToken;
use farview_model::Deletion;
use farview_objstore::Bucket;
use std::sync::Arc;
use std::time::Duration;

/// The open requests. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Deletions {
    requests: Arc<ArcSwap<Vec<Request>>>,
    /// The invalid requests that have been logged.
    problems: Arc<ArcSwap<Vec<String>>>,
}

impl Deletions {
    pub(crate) fn all(&self) -> Vec<Deletion> {
        self.requests.load().iter().map(|request| request.deletion.clone()).collect()
    }

    /// Reads the requests. After a failure, the known ones stay.
    pub(crate) async fn read(&self, bucket: &Bucket) {
        match deletions::read(bucket, OPEN, &self.requests.load_full()).await {
            Ok(Listed { requests, problems }) => {
                let known = self.problems.swap(Arc::new(problems.clone()));
                problems
                    .iter()
                    .filter(|problem| !known.contains(problem))
                    .for_each(|problem| tracing::warn!("{problem}"));
                self.requests.store(Arc::new(requests));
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
