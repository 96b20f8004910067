//! A bucket in memory with the clock of the simulation, and the lines over which processes reach it.

use crate::clock::{Clock, millis};
use async_trait::async_trait;
use farview_block::BlockMeta;
use farview_model::{Labels, TimeRange};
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

/// A block that a sidecar or a receiver has uploaded.
#[derive(Debug, Clone)]
pub(crate) struct Upload {
    pub(crate) time: i64,
    pub(crate) labels: Labels,
    pub(crate) range: TimeRange,
}

/// The objects that all processes share.
#[derive(Debug)]
pub(crate) struct Storage {
    objects: InMemory,
    /// The metadata of all objects, with times of the simulation.
    listing: Mutex<BTreeMap<Path, ObjectMeta>>,
    pub(crate) uploads: Mutex<Vec<Upload>>,
    clock: Arc<Clock>,
}

impl Storage {
    pub(crate) fn new(clock: &Arc<Clock>) -> Self {
        Self {
            objects: InMemory::new(),
            listing: Mutex::default(),
            uploads: Mutex::default(),
            clock: Arc::clone(clock),
        }
    }

    fn now(&self) -> i64 {
        self.clock.now()
    }

    fn record_upload(&self, meta: PutPayload) {
        let Ok(meta) = serde_json::from_slice::<BlockMeta>(&Vec::from_iter(meta.iter().flatten().copied())) else {
            return;
        };
        if meta.thanos.as_ref().is_some_and(|thanos| ["sidecar", "receive"].contains(&thanos.source.0.as_str())) {
            let labels = meta.external_labels().labels().clone();
            self.uploads.lock().push(Upload { time: self.now(), labels, range: meta.range() });
        }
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
    /// Whether writes wait on a timer. Those of shippers and compactors let the clock jump instead.
    waits: bool,
}

fn failure(reason: &str) -> Error {
    Error::Generic { store: "simulation", source: reason.into() }
}

impl Line {
    pub(crate) fn new(storage: &Arc<Storage>) -> Self {
        Self { storage: Arc::clone(storage), fault: Arc::new(Mutex::new((Fault::Down, 0))), waits: false }
    }

    pub(crate) fn of_service(storage: &Arc<Storage>) -> Self {
        Self { waits: true, ..Self::new(storage) }
    }

    pub(crate) fn bucket(&self) -> Bucket {
        let storage = Arc::clone(&self.storage);
        let metrics = BucketMetrics::register(&mut Registry::default());
        Bucket::over("years", Arc::new(self.clone()), metrics).with_time(move || storage.now())
    }

    pub(crate) fn fail(&self, fault: Fault, duration: i64) {
        *self.fault.lock() = (fault, self.storage.now().saturating_add(duration));
    }

    pub(crate) fn fault(&self) -> Option<Fault> {
        let (fault, until) = *self.fault.lock();
        (self.storage.now() < until).then_some(fault)
    }

    fn connect(&self) -> Result<()> {
        if self.fault() == Some(Fault::Down) { Err(failure("the line is down")) } else { Ok(()) }
    }

    /// Sends a write. The inner result tells whether its response arrives.
    async fn send(&self) -> Result<Result<()>> {
        self.connect()?;
        self.storage.clock.jump((!self.waits).into());
        match self.fault() {
            Some(Fault::Slow(duration)) if self.waits => tokio::time::sleep(millis(duration)).await,
            Some(Fault::Slow(duration)) => self.storage.clock.jump(duration),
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
        let response = self.send().await?;
        let result = self.storage.objects.put_opts(location, payload.clone(), options).await?;
        if location.filename() == Some("meta.json") {
            self.storage.record_upload(payload);
        }
        let meta = self.storage.objects.head(location).await?;
        let meta = ObjectMeta { last_modified: self.storage.clock.time().into(), ..meta };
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
                let response = line.send().await?;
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
        let later = listing.range(folder.cloned().unwrap_or_default()..).map(|(_, meta)| meta);
        let near = later.take_while(|meta| meta.location.as_ref().starts_with(prefix.trim_end_matches('/')));
        let found = near.filter(|meta| meta.location.as_ref().starts_with(&prefix));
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
