//! A cache outside of the process. It may be unavailable, slow, or contain wrong data: this costs little time, and only values that Farview
//! has written are returned.
//!
//! Values are written in the background from a bounded queue. Each has a checksum over itself and its key.

use async_trait::async_trait;
use bytes::{BufMut, Bytes, BytesMut};
use futures::StreamExt;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use xxhash_rust::xxh3::Xxh3;

/// Maximum total size of the values waiting to be written, in bytes.
const WAITING_BYTES: usize = 64 << 20;
/// Size of the checksum in front of a value, in bytes.
pub(crate) const CHECKSUM_LEN: usize = 8;

/// A client for a cache. Calls respect the configured timeouts. Failures are counted and not returned as errors.
#[async_trait]
pub(crate) trait Backend: fmt::Debug + Send + Sync + 'static {
    /// Returns the values of the keys, in the same order.
    async fn get(&self, names: &[String]) -> Vec<Option<Bytes>>;

    /// Writes values.
    async fn set(&self, items: Vec<(String, Bytes)>);
}

/// Settings for writing values.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Writes {
    /// Maximum size of a value, in bytes; 0 for no limit.
    pub(crate) max_item: usize,
    /// Maximum number of values waiting to be written. Further ones are skipped.
    pub(crate) waiting: usize,
    /// Maximum number of concurrent writes.
    pub(crate) at_once: usize,
    /// Maximum number of values per write.
    pub(crate) batch: usize,
}

/// A cache outside of the process. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Outer {
    backend: Arc<dyn Backend>,
    queue: mpsc::Sender<QueuedValue>,
    room: Arc<Semaphore>,
    max_item: usize,
    watch: Watch,
}

struct QueuedValue {
    name: String,
    value: Bytes,
    _room: OwnedSemaphorePermit,
}

impl Outer {
    pub(crate) fn new(backend: impl Backend, writes: Writes, watch: Watch) -> Self {
        let backend: Arc<dyn Backend> = Arc::new(backend);
        let (queue, waiting) = mpsc::channel(writes.waiting.max(1));
        let batches = ReceiverStream::new(waiting).ready_chunks(writes.batch.max(1));
        let writer = Arc::clone(&backend);
        // The task ends when the last sender is dropped.
        tokio::spawn(batches.for_each_concurrent(writes.at_once.max(1), move |batch: Vec<QueuedValue>| {
            let writer = Arc::clone(&writer);
            async move {
                let seal = |item: &QueuedValue| (item.name.clone(), seal(&item.name, &item.value));
                writer.set(batch.iter().map(seal).collect()).await;
            }
        }));
        let max_item = if writes.max_item == 0 { WAITING_BYTES } else { writes.max_item.min(WAITING_BYTES) };
        Self { backend, queue, room: Arc::new(Semaphore::new(WAITING_BYTES)), max_item, watch }
    }

    /// Returns the valid values of the keys, in the same order.
    pub async fn get(&self, names: Vec<String>) -> Vec<Option<Bytes>> {
        let found = self.backend.get(&names).await;
        let open = |(name, sealed): (&String, Option<Bytes>)| {
            let value = open(name, &sealed?);
            if value.is_none() {
                self.watch.failed("getmulti", "corrupt");
            }
            value
        };
        names.iter().zip(found).map(open).collect()
    }

    /// Queues a value for writing, unless it is too large or the queue is full.
    pub fn put(&self, name: String, value: Bytes) {
        if value.len() + CHECKSUM_LEN > self.max_item {
            return self.watch.skipped("max-item-size");
        }
        let room =
            u32::try_from(value.len()).ok().and_then(|len| Arc::clone(&self.room).try_acquire_many_owned(len).ok());
        let waiting = room.map(|room| QueuedValue { name, value, _room: room });
        if waiting.is_none_or(|waiting| self.queue.try_send(waiting).is_err()) {
            self.watch.skipped("async-buffer-full");
        }
    }
}

fn hash(name: &str, value: &[u8]) -> u64 {
    let mut hasher = Xxh3::new();
    hasher.update(name.as_bytes());
    hasher.update(value);
    hasher.digest()
}

fn seal(name: &str, value: &[u8]) -> Bytes {
    let mut sealed = BytesMut::with_capacity(CHECKSUM_LEN + value.len());
    sealed.put_u64(hash(name, value));
    sealed.put_slice(value);
    sealed.freeze()
}

/// Returns the value if its checksum is valid for this key.
fn open(name: &str, sealed: &Bytes) -> Option<Bytes> {
    let (seal, value) = sealed.split_first_chunk::<CHECKSUM_LEN>()?;
    (u64::from_be_bytes(*seal) == hash(name, value)).then(|| sealed.slice(CHECKSUM_LEN..))
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Operation {
    name: &'static str,
    operation: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Fault {
    name: &'static str,
    operation: &'static str,
    reason: &'static str,
}

/// Metrics for caches of one type, with Thanos' names.
#[derive(Debug, Clone)]
pub struct OuterMetrics {
    operations: Family<Operation, Counter>,
    failures: Family<Fault, Counter>,
    skipped: Family<Fault, Counter>,
    duration: Family<Operation, Histogram>,
}

impl OuterMetrics {
    /// Registers the metrics with a prefix such as `thanos_memcached`.
    pub fn register(registry: &mut Registry, prefix: &str) -> Self {
        const SECONDS: [f64; 12] = [0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.2, 0.5, 1.0, 3.0, 6.0, 10.0];
        let this = Self {
            operations: Family::default(),
            failures: Family::default(),
            skipped: Family::default(),
            duration: Family::new_with_constructor(|| Histogram::new(SECONDS)),
        };
        let registry = registry.sub_registry_with_prefix(prefix);
        registry.register("operations", "Total number of operations against the cache", this.operations.clone());
        registry.register(
            "operation_failures",
            "Total number of operations against the cache that failed",
            this.failures.clone(),
        );
        registry.register(
            "operation_skipped",
            "Total number of values that were not written to the cache",
            this.skipped.clone(),
        );
        registry.register(
            "operation_duration_seconds",
            "Duration of operations against the cache",
            this.duration.clone(),
        );
        this
    }

    /// Returns the metrics for the cache with this name.
    pub fn watch(&self, name: &'static str) -> Watch {
        Watch { metrics: self.clone(), name }
    }
}

/// Metrics for one cache.
#[derive(Debug, Clone)]
pub struct Watch {
    metrics: OuterMetrics,
    name: &'static str,
}

impl Watch {
    /// Counts an operation that started at `start`, and its reason if it failed.
    pub(crate) fn done(&self, operation: &'static str, start: Instant, result: Result<(), &'static str>) {
        let labels = Operation { name: self.name, operation };
        self.metrics.operations.get_or_create(&labels).inc();
        self.metrics.duration.get_or_create(&labels).observe(start.elapsed().as_secs_f64());
        if let Err(reason) = result {
            self.failed(operation, reason);
        }
    }

    fn failed(&self, operation: &'static str, reason: &'static str) {
        self.metrics.failures.get_or_create(&Fault { name: self.name, operation, reason }).inc();
    }

    fn skipped(&self, reason: &'static str) {
        self.metrics.skipped.get_or_create(&Fault { name: self.name, operation: "set", reason }).inc();
    }
}

/// Returns the `reason` label for an error.
pub(crate) fn reason(error: &std::io::Error) -> &'static str {
    match error.kind() {
        std::io::ErrorKind::TimedOut => "timeout",
        std::io::ErrorKind::InvalidData => "server-error",
        _ => "network-error",
    }
}

/// Runs `work` with a timeout; zero means none.
pub(crate) async fn within<T>(timeout: Duration, work: impl Future<Output = std::io::Result<T>>) -> std::io::Result<T> {
    if timeout.is_zero() {
        return work.await;
    }
    tokio::time::timeout(timeout, work).await.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_values_with_a_valid_checksum_are_returned() {
        let sealed = seal("a", b"value");
        assert_eq!(open("a", &sealed).unwrap(), "value");
        assert!(open("b", &sealed).is_none());
        for bit in 0..sealed.len() * 8 {
            let mut bad = sealed.to_vec();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(open("a", &bad.into()).is_none(), "{bit}");
        }
        for len in 0..sealed.len() {
            assert!(open("a", &sealed.slice(..len)).is_none(), "{len}");
        }
    }
}
