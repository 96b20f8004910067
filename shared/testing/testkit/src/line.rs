//! An object store with simulated latency and bandwidth, for counting sequential round trips. The objects are files in a folder.
//!
//! The simulation uses Tokio's clock. If the clock is paused, computing takes no time, so that the result depends only on the requests.

use anyhow::Context as _;
use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::{BoxStream, once};
use object_store::local::LocalFileSystem;
use object_store::path::Path as Key;
use object_store::{
    CopyOptions, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The simulated connection and the folder. Responses are transferred in the order of the requests, regardless of the
/// order in which the files are read, so that results are reproducible.
#[derive(Debug)]
pub struct Line {
    folder: LocalFileSystem,
    latency: Duration,
    /// Total bandwidth of all requests in bytes per second.
    bandwidth: f64,
    traffic: Mutex<Traffic>,
    /// Notified when a response has been scheduled for transfer.
    placed: Notify,
}

#[derive(Debug, Default)]
struct Traffic {
    requests: u64,
    /// Numbers of the requests whose responses have not been scheduled yet.
    asked: BTreeSet<u64>,
    /// The time at which the last scheduled transfer ends.
    busy_until: Option<Instant>,
    idle: Duration,
}

impl Line {
    /// Creates an object store for a folder.
    ///
    /// # Errors
    /// Fails if the folder does not exist.
    pub fn to(folder: &Path, latency: Duration, bandwidth: f64) -> anyhow::Result<Self> {
        let place = folder.display().to_string();
        let folder = LocalFileSystem::new_with_prefix(folder).context(place)?;
        Ok(Self { folder, latency, bandwidth, traffic: Mutex::default(), placed: Notify::new() })
    }

    /// Returns the number of requests since the last call, and the idle time of the connection between the first
    /// request and the last byte, in multiples of the latency. The latter is the number of sequential round trips: how
    /// often the reader had to wait for a response before it could send the next request.
    #[must_use]
    pub fn waits(&self) -> (u64, f64) {
        let Traffic { requests, idle, .. } = std::mem::take(&mut *self.traffic());
        (requests, idle.as_secs_f64() / self.latency.as_secs_f64())
    }

    fn traffic(&self) -> MutexGuard<'_, Traffic> {
        self.traffic.lock()
    }

    fn ask(&self) -> Turn<'_> {
        let mut traffic = self.traffic();
        let number = traffic.asked.last().map_or(0, |last| last + 1);
        traffic.asked.insert(number);
        Turn { line: self, number }
    }

    /// Schedules the transfer of a response and returns the time at which it ends.
    fn schedule(&self, asked: Instant, bytes: usize) -> Instant {
        let mut traffic = self.traffic();
        let now = Instant::now();
        let free = traffic.busy_until.unwrap_or(asked);
        traffic.idle += now.saturating_duration_since(free);
        traffic.requests += 1;
        let end = now.max(free) + Duration::from_secs_f64(bytes as f64 / self.bandwidth);
        traffic.busy_until = Some(end);
        end
    }
}

/// The position of a request in the order of transfers.
struct Turn<'a> {
    line: &'a Line,
    number: u64,
}

impl Turn<'_> {
    /// Waits until the responses to all earlier requests have been scheduled.
    async fn wait(&self) {
        loop {
            let placed = self.line.placed.notified();
            if self.line.traffic().asked.first().is_none_or(|first| *first >= self.number) {
                return;
            }
            placed.await;
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.line.traffic().asked.remove(&self.number);
        self.line.placed.notify_waiters();
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} with simulated latency", self.folder)
    }
}

#[async_trait]
impl ObjectStore for Line {
    async fn get_opts(&self, location: &Key, options: GetOptions) -> Result<GetResult> {
        let asked = Instant::now();
        let turn = self.ask();
        tokio::time::sleep(self.latency).await;
        let found = self.folder.get_opts(location, options).await?;
        let meta = found.meta.clone();
        let range = found.range.clone();
        let attributes = found.attributes.clone();
        let extensions = found.extensions.clone();
        let bytes = found.bytes().await?;
        turn.wait().await;
        let end = self.schedule(asked, bytes.len());
        drop(turn);
        tokio::time::sleep_until(end).await;
        let payload = GetResultPayload::Stream(once(async { Ok(bytes) }).boxed());
        Ok(GetResult { payload, meta, range, attributes, extensions })
    }

    async fn put_opts(&self, location: &Key, payload: PutPayload, opts: PutOptions) -> Result<PutResult> {
        self.folder.put_opts(location, payload, opts).await
    }

    async fn put_multipart_opts(&self, location: &Key, opts: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        self.folder.put_multipart_opts(location, opts).await
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Key>>) -> BoxStream<'static, Result<Key>> {
        self.folder.delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Key>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.folder.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Key>) -> Result<ListResult> {
        self.folder.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Key, to: &Key, options: CopyOptions) -> Result<()> {
        self.folder.copy_opts(from, to, options).await
    }
}
