//! Uploads in parts whose ID is known, so that another process can abort them.

use crate::settings::Settings;
use async_trait::async_trait;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path as Key;
use object_store::{MultipartId, MultipartUpload, ObjectStore, ObjectStoreExt, PutPayload, PutResult, UploadPart};
use parking_lot::Mutex;
use std::fmt;
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::Arc;

/// The size of parts for a bucket that takes each object in one request.
pub(crate) const NO_PARTS: u64 = u64::MAX;

/// The client for a bucket.
pub(crate) struct Client {
    objects: Arc<dyn ObjectStore>,
    /// The same client, if it can upload single parts.
    pub(crate) uploads: Option<Arc<dyn MultipartStore>>,
    /// The path of a bucket that is a local folder.
    pub(crate) folder: Option<PathBuf>,
    /// The client for the settings of an S3 bucket.
    pub(crate) settings: Option<Settings>,
}

impl Client {
    pub(crate) fn in_folder(objects: Arc<dyn ObjectStore>, folder: PathBuf) -> Self {
        Self { objects, uploads: None, folder: Some(folder), settings: None }
    }

    pub(crate) fn with_uploads(store: impl ObjectStore + MultipartStore) -> Self {
        let store = Arc::new(store);
        let objects = Arc::clone(&store);
        Self { objects, uploads: Some(store), folder: None, settings: None }
    }

    /// Starts an upload in parts. Returns its ID too, if the bucket keeps the parts until the upload is aborted.
    pub(crate) async fn start_upload(
        &self,
        location: &Key,
    ) -> object_store::Result<(Box<dyn MultipartUpload>, Option<MultipartId>)> {
        let Some(store) = self.uploads.clone() else { return Ok((self.objects.put_multipart(location).await?, None)) };
        let id = store.create_multipart(location).await?;
        let upload = NamedUpload { store, location: location.clone(), id: id.clone(), parts: Arc::default() };
        // Uploads to Azure have no ID. It deletes their parts after a week.
        Ok((Box::new(upload), Some(id).filter(|id| !id.is_empty())))
    }
}

impl Deref for Client {
    type Target = dyn ObjectStore;

    fn deref(&self) -> &Self::Target {
        self.objects.as_ref()
    }
}

impl From<Arc<dyn ObjectStore>> for Client {
    fn from(objects: Arc<dyn ObjectStore>) -> Self {
        Self { objects, uploads: None, folder: None, settings: None }
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.objects.fmt(f)
    }
}

/// An upload in parts.
struct NamedUpload {
    store: Arc<dyn MultipartStore>,
    location: Key,
    id: MultipartId,
    /// The parts that are uploaded.
    parts: Arc<Mutex<Vec<Option<PartId>>>>,
}

impl fmt::Debug for NamedUpload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NamedUpload").field("location", &self.location).field("id", &self.id).finish_non_exhaustive()
    }
}

#[async_trait]
impl MultipartUpload for NamedUpload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        let number = {
            let mut parts = self.parts.lock();
            parts.push(None);
            parts.len() - 1
        };
        let store = Arc::clone(&self.store);
        let location = self.location.clone();
        let id = self.id.clone();
        let parts = Arc::clone(&self.parts);
        Box::pin(async move {
            let part = crate::repeat::if_long(|| store.put_part(&location, &id, number, data.clone())).await?;
            parts.lock()[number] = Some(part);
            Ok(())
        })
    }

    async fn complete(&mut self) -> object_store::Result<PutResult> {
        let parts: Option<Vec<PartId>> = std::mem::take(&mut *self.parts.lock()).into_iter().collect();
        let incomplete = || object_store::Error::Generic { store: "upload", source: "a part is missing".into() };
        self.store.complete_multipart(&self.location, &self.id, parts.ok_or_else(incomplete)?).await
    }

    async fn abort(&mut self) -> object_store::Result<()> {
        self.store.abort_multipart(&self.location, &self.id).await
    }
}
