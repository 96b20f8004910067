//! A bucket in memory with the clock of the simulation, and the lines over which processes reach it.

use async_trait::async_trait;
use farview_objstore::{Bucket, BucketMetrics};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime};

/// The objects and the clock that all processes share.
#[derive(Debug, Default)]
pub(crate) struct Storage {
    objects: InMemory,
    /// The metadata of all objects, with times of the simulation.
    listing: Mutex<BTreeMap<Path, ObjectMeta>>,
    now: AtomicI64,
}

impl Storage {
    /// Returns the time of the simulation, ms since the epoch.
    pub(crate) fn now(&self) -> i64 {
        self.now.load(Ordering::Relaxed)
    }

    pub(crate) fn time(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.now() as u64)
    }

    pub(crate) fn advance(&self, millis: i64) {
        self.now.fetch_add(millis, Ordering::Relaxed);
    }
}

/// A fault of a line.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Fault {
    /// No request reaches the bucket.
    Down,
    /// Each write takes this long, ms.
    Slow(i64),
    /// This many writes succeed. The next one takes effect without a response, and then the line is down.
    Breaks(u32),
}

/// The connection of one process to the bucket.
#[derive(Debug, Clone)]
pub(crate) struct Line {
    storage: Arc<Storage>,
    /// The last fault, and the time at which it ends.
    fault: Arc<Mutex<(Fault, i64)>>,
}

fn failure(reason: &str) -> Error {
    Error::Generic { store: "simulation", source: reason.into() }
}

impl Line {
    pub(crate) fn new(storage: &Arc<Storage>) -> Self {
        Self { storage: Arc::clone(storage), fault: Arc::new(Mutex::new((Fault::Down, 0))) }
    }

    pub(crate) fn bucket(&self) -> Bucket {
        let storage = Arc::clone(&self.storage);
        let metrics = BucketMetrics::register(&mut Registry::default());
        Bucket::over("years", Arc::new(self.clone()), metrics).with_time(move || storage.now())
    }

    pub(crate) fn fail(&self, fault: Fault, duration: i64) {
        *self.fault.lock() = (fault, self.storage.now() + duration);
    }

    pub(crate) fn fault(&self) -> Option<Fault> {
        let (fault, until) = *self.fault.lock();
        (self.storage.now() < until).then_some(fault)
    }

    fn connect(&self) -> Result<()> {
        if self.fault() == Some(Fault::Down) { Err(failure("the line is down")) } else { Ok(()) }
    }

    /// Sends a write. The inner result tells whether its response arrives.
    fn send(&self) -> Result<Result<()>> {
        self.connect()?;
        self.storage.advance(1);
        match self.fault() {
            Some(Fault::Slow(duration)) => self.storage.advance(duration),
            Some(Fault::Breaks(left)) => self.fault.lock().0 = left.checked_sub(1).map_or(Fault::Down, Fault::Breaks),
            _ => {}
        }
        Ok(self.connect())
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("simulation")
    }
}

#[async_trait]
impl ObjectStore for Line {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        let response = self.send()?;
        let result = self.storage.objects.put_opts(location, payload, options).await?;
        let meta = self.storage.objects.head(location).await?;
        let meta = ObjectMeta { last_modified: self.storage.time().into(), ..meta };
        self.storage.listing.lock().insert(location.clone(), meta);
        response.map(|()| result)
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        Err(failure("the files of the simulation must fit into one part"))
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.connect()?;
        let result = self.storage.objects.get_opts(location, options).await?;
        Ok(GetResult { meta: self.storage.listing.lock()[location].clone(), ..result })
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let line = self.clone();
        let delete = move |location: Path| {
            let line = line.clone();
            async move {
                let response = line.send()?;
                line.storage.objects.delete(&location).await?;
                line.storage.listing.lock().remove(&location);
                response.map(|()| location)
            }
        };
        locations.and_then(delete).boxed()
    }

    fn list(&self, folder: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        if let Err(error) = self.connect() {
            return stream::iter([Err(error)]).boxed();
        }
        let prefix = folder.map(|folder| format!("{folder}/")).unwrap_or_default();
        let listing = self.storage.listing.lock();
        let found = listing.values().filter(|meta| meta.location.as_ref().starts_with(&prefix));
        stream::iter(found.cloned().map(Ok).collect::<Vec<_>>()).boxed()
    }

    async fn list_with_delimiter(&self, folder: Option<&Path>) -> Result<ListResult> {
        self.connect()?;
        let mut found = self.storage.objects.list_with_delimiter(folder).await?;
        found.objects.iter_mut().for_each(|meta| *meta = self.storage.listing.lock()[&meta.location].clone());
        Ok(found)
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        Err(failure("the simulation does not copy objects"))
    }
}
