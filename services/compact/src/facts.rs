//! Reports the state of the compactor to the doctor. A compactor has no gRPC server, so it writes its report to the bucket, where stores read it.

use crate::status::Status;
use axum::routing::get;
use axum::{Json, Router};
use farview_bootstrap::CancellationToken;
use farview_facts::bucket::{self as facts, Blocked, COMPACTORS, Compactor, Failure, REPORT_INTERVAL};
use farview_facts::{Reporter, Request};
use farview_objstore::{Bucket, BucketError};
use serde_json::json;
use std::time::Duration;

/// Interval at which the state is compared with the written one.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Time between two attempts to write the report, in ms.
const RETRY_INTERVAL: i64 = 60_000;
/// Age from which the report of another compactor is deleted, in ms. That compactor was killed and has not come back.
const ABANDONED_AFTER: i64 = 86_400_000;
/// Maximum time for deleting the report at shutdown.
const DELETE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of blocked blocks in a report.
const MAX_BLOCKED: usize = 100;

/// Writes the report of a compactor that keeps running.
pub(crate) struct Publisher {
    reporter: Reporter,
    bucket: Bucket,
    status: Status,
    key: String,
}

fn state(status: &Status, bucket: &Bucket) -> (Compactor, facts::Bucket) {
    let notes = status.notes();
    let blocked = status.problems().into_iter().take(MAX_BLOCKED).map(|problem| Blocked {
        block: problem.block.to_string(),
        reason: problem.reason,
        command: problem.command,
        since: problem.since,
    });
    let failure =
        [("list", notes.trouble), ("write or delete", notes.refused)].into_iter().find_map(|(operation, error)| {
            let is_denied = error.as_ref()?.contains("denied access");
            Some(Failure { operation: operation.to_owned(), is_denied, error: error?, since: None })
        });
    let foreign_block = notes.foreign.map(|block| (block.to_string(), block.time()));
    let bucket = facts::Bucket { failure, has_conditional_writes: notes.has_conditional_writes, ..bucket.facts() };
    (Compactor { foreign_block, blocked: blocked.collect() }, bucket)
}

impl Publisher {
    /// Adds the facts of the compactor `name` to `reporter`.
    pub(crate) fn new(reporter: &Reporter, name: &str, bucket: Bucket, status: Status) -> Self {
        // After a restart, a compactor replaces its report.
        let key = format!("{COMPACTORS}/{:016x}.json", xxhash_rust::xxh64::xxh64(name.as_bytes(), 0));
        let this = Self { reporter: reporter.clone(), bucket: bucket.clone(), status: status.clone(), key };
        reporter.add_known(move |own| {
            let (compactor, bucket) = state(&status, &bucket);
            (own.compactor, own.buckets) = (Some(compactor), vec![bucket]);
        });
        this
    }

    /// Returns the route at which the doctor can ask a compactor that cannot write to its bucket.
    pub(crate) fn routes(&self) -> Router {
        let reporter = self.reporter.clone();
        let request = Request { with_log: true, ..Request::default() };
        let facts = async move || Json(json!({"status": "success", "data": reporter.report(request).await}));
        Router::new().route("/api/v1/doctor/facts", get(facts))
    }

    /// Keeps the report current until `stop` is cancelled, and then deletes it.
    pub(crate) async fn run(self, stop: CancellationToken) -> anyhow::Result<()> {
        stop.run_until_cancelled(self.publish()).await;
        let _ = tokio::time::timeout(DELETE_TIMEOUT, self.bucket.delete(&self.key)).await;
        Ok(())
    }

    async fn publish(&self) {
        let mut written = None;
        let mut due = i64::MIN;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let mut current = state(&self.status, &self.bucket);
            let now = self.bucket.now();
            // These values change with each request.
            current.1.clock_ahead = 0;
            current.1.failure.iter_mut().for_each(|failure| failure.error.clear());
            if now < due && written.as_ref() == Some(&current) {
                continue;
            }
            let result = self.write().await;
            // The other work of the compactor reports a bucket that fails.
            let wait = result.inspect_err(|error| tracing::debug!(%error, "cannot write the report for the doctor"));
            (written, due) = (Some(current), now + wait.map_or(RETRY_INTERVAL, |()| REPORT_INTERVAL));
        }
    }

    async fn write(&self) -> Result<(), BucketError> {
        let report = self.reporter.report(Request { with_log: true, ..Request::default() }).await;
        self.bucket.put(&self.key, serde_json::to_vec(&report.services[0]).unwrap_or_default().into()).await?;
        if let Err(error) = self.delete_abandoned().await {
            tracing::debug!(%error, "cannot delete the reports of stopped compactors");
        }
        Ok(())
    }

    async fn delete_abandoned(&self) -> Result<(), BucketError> {
        let reports = self.bucket.list(COMPACTORS).await?;
        for report in reports.iter().filter(|report| self.bucket.now() - report.modified > ABANDONED_AFTER) {
            self.bucket.delete(&report.key).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_objstore::{BucketConfig, BucketMetrics};
    use std::time::SystemTime;

    #[tokio::test]
    async fn the_report_of_a_killed_compactor_is_deleted_when_it_is_a_day_old() {
        let folder = tempfile::tempdir().unwrap();
        let bucket =
            BucketConfig::folder(folder.path()).open(BucketMetrics::register(&mut Default::default())).unwrap();
        let start = |name| Publisher::new(&Reporter::new(Default::default()), name, bucket.clone(), Status::default());
        let killed = start("killed");
        let running = start("running");
        killed.write().await.unwrap();
        let path = folder.path().join(&killed.key);
        for (hours, is_kept) in [(23, true), (25, false)] {
            let modified = SystemTime::now() - Duration::from_hours(hours);
            std::fs::File::open(&path).unwrap().set_modified(modified).unwrap();
            running.write().await.unwrap();
            assert_eq!((path.exists(), folder.path().join(&running.key).exists()), (is_kept, true));
        }
    }
}
