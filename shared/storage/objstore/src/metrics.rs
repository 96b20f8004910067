//! Metrics of buckets: with the names that Thanos' alerts use, and by purpose.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, SystemTime};

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Operation {
    bucket: String,
    operation: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfBucket {
    bucket: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ForPurpose {
    purpose: &'static str,
}

/// Metrics of operations on buckets. Create them once per process.
#[derive(Debug, Clone)]
pub struct BucketMetrics {
    operations: Family<Operation, Counter>,
    failures: Family<Operation, Counter>,
    duration: Family<Operation, Histogram>,
    last_upload: Family<OfBucket, Gauge<f64, AtomicU64>>,
    requests: Family<ForPurpose, Counter>,
    fetched: Family<ForPurpose, Counter>,
    fetched_by: Family<Operation, Counter>,
    hedged: Counter,
    refetched: Counter,
}

impl BucketMetrics {
    /// Creates the metrics and registers them.
    pub fn register(registry: &mut Registry) -> Self {
        const SECONDS: [f64; 12] = [0.001, 0.01, 0.1, 0.3, 0.6, 1.0, 3.0, 6.0, 9.0, 20.0, 30.0, 60.0];
        let this = Self {
            operations: Family::default(),
            failures: Family::default(),
            duration: Family::new_with_constructor(|| Histogram::new(SECONDS)),
            last_upload: Family::default(),
            requests: Family::default(),
            fetched: Family::default(),
            fetched_by: Family::default(),
            hedged: Counter::default(),
            refetched: Counter::default(),
        };
        let thanos = registry.sub_registry_with_prefix("thanos_objstore_bucket");
        thanos.register("operations", "Operations on the bucket", this.operations.clone());
        thanos.register("operation_failures", "Failed operations, not counting missing objects", this.failures.clone());
        thanos.register("operation_fetched_bytes", "Bytes fetched by operations", this.fetched_by.clone());
        thanos.register("operation_duration_seconds", "Duration of operations", this.duration.clone());
        thanos.register(
            "last_successful_upload_time",
            "Time of the last successful upload of a block, in seconds since the epoch",
            this.last_upload.clone(),
        );
        let own = registry.sub_registry_with_prefix("farview_bucket");
        own.register("requests", "Requests to the bucket by purpose", this.requests.clone());
        own.register("fetched_bytes", "Bytes fetched from the bucket by purpose", this.fetched.clone());
        own.register("hedged_reads", "Second reads sent because the first was slow", this.hedged.clone());
        own.register("refetched", "Reads repeated because the response had the wrong length", this.refetched.clone());
        this
    }

    pub(crate) fn done(&self, bucket: &str, operation: &'static str, purpose: &'static str, took: Duration, ok: bool) {
        let labels = Operation { bucket: bucket.to_owned(), operation };
        self.operations.get_or_create(&labels).inc();
        // The counter of failures starts at zero, because `rate` misses the first failure if the series starts with it.
        self.failures.get_or_create(&labels).inc_by(u64::from(!ok));
        self.duration.get_or_create(&labels).observe(took.as_secs_f64());
        self.requests.get_or_create(&ForPurpose { purpose }).inc();
        if operation == "upload" {
            // Only blocks set the time. Until then it is zero, so that alerts notice a writer that never completes a block.
            drop(self.last_upload.get_or_create(&OfBucket { bucket: bucket.to_owned() }));
        }
    }

    pub(crate) fn uploaded(&self, bucket: &str, at: SystemTime) {
        let at = at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        self.last_upload.get_or_create(&OfBucket { bucket: bucket.to_owned() }).set(at.as_secs_f64());
    }

    pub(crate) fn fetched(&self, bucket: &str, operation: &'static str, purpose: &'static str, bytes: u64) {
        self.fetched_by.get_or_create(&Operation { bucket: bucket.to_owned(), operation }).inc_by(bytes);
        self.fetched.get_or_create(&ForPurpose { purpose }).inc_by(bytes);
    }

    pub(crate) fn hedged(&self) {
        self.hedged.inc();
    }

    pub(crate) fn refetched(&self) {
        self.refetched.inc();
    }

    /// Returns the number of requests and of fetched bytes for a purpose.
    pub fn spent(&self, purpose: crate::Purpose) -> (u64, u64) {
        let labels = ForPurpose { purpose: purpose.name() };
        (self.requests.get_or_create(&labels).get(), self.fetched.get_or_create(&labels).get())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Bucket;
    use object_store::memory::InMemory;
    use std::sync::Arc;

    #[tokio::test]
    async fn only_blocks_set_the_time_of_the_last_upload() {
        let metrics = BucketMetrics::register(&mut Registry::default());
        let bucket = Bucket::over("b", Arc::new(InMemory::new()), metrics.clone());
        let time = || metrics.last_upload.get(&OfBucket { bucket: "b".to_owned() }).unwrap().get();
        bucket.create("claim", "1".into()).await.unwrap();
        bucket.put("mark", "1".into()).await.unwrap();
        assert!(time() < 1.0);
        bucket.block_uploaded();
        assert!(time() > 1.0);
    }
}
