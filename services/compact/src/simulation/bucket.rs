//! The bucket of the simulation, as one process sees it.

use super::readers::metas;
use super::shared::{Answer, Operation, Request, Shared, Without};
use crate::claim::FOLDER;
use crate::plan::Plan;
use crate::storage::Storage;
use crate::work::{Failure, Worker};
use bytes::Bytes;
use farview_block::Provenance;
use farview_block::change::Objects;
use farview_block::{
    BlockError, BlockFile, BlockId, BlockMeta, BlockObjects, DeletionMark, Fetched, FetchedBlock, MarkFile,
    NoCompactMark, NoDownsampleMark,
};
use farview_compaction::{Progress, Written};
use farview_objstore::{BucketError, Object};
use parking_lot::Mutex;
use serde_json::json;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// The future of a request.
struct Sent {
    shared: Arc<Mutex<Shared>>,
    number: u64,
}

impl Future for Sent {
    type Output = Answer;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Answer> {
        let mut shared = self.shared.lock();
        let Some(request) = shared.requests.get_mut(&self.number) else { return Poll::Pending };
        match request.answer.clone().filter(|_| request.is_delivered) {
            Some(answer) => Poll::Ready(answer),
            None => {
                request.waker = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Drop for Sent {
    fn drop(&mut self) {
        let mut shared = self.shared.lock();
        let request = shared.requests.remove(&self.number);
        // A write that was sent can arrive after its process has cancelled the request or was killed.
        if let Some(request) = request.filter(|request| request.answer.is_none() && request.operation.is_write()) {
            shared.late.push(request.operation);
        }
    }
}

pub(super) struct SimulatedBucket {
    pub(super) shared: Arc<Mutex<Shared>>,
    pub(super) process: usize,
    pub(super) without: Without,
    /// Error of the clock of this process, ms.
    pub(super) skew: i64,
    pub(super) metas: Mutex<BTreeMap<String, (Object, Bytes)>>,
    /// A listing from before the claims were listed.
    pub(super) early: Mutex<Option<Vec<Object>>>,
    /// Key of the last claim of this process.
    pub(super) claimed: Mutex<String>,
    /// Tombstones that this process considers created, although they are not in the bucket.
    pub(super) imagined: Mutex<BTreeMap<String, Bytes>>,
}

impl SimulatedBucket {
    fn send(&self, operation: Operation) -> Sent {
        let mut shared = self.shared.lock();
        let number = shared.next_request;
        shared.next_request += 1;
        let request = Request { process: self.process, operation, answer: None, is_delivered: false, waker: None };
        shared.requests.insert(number, request);
        Sent { shared: Arc::clone(&self.shared), number }
    }

    fn lost(key: &str) -> BucketError {
        let bucket = "simulation".to_owned();
        let reason = "the answer was lost".to_owned();
        BucketError::Failed { bucket, operation: "request", key: key.to_owned(), reason }
    }

    async fn list_all(&self, folder: &str) -> Result<Vec<Object>, BucketError> {
        match self.send(Operation::List(folder.to_owned())).await {
            Answer::Objects(objects) => Ok(objects),
            _ => Err(Self::lost(folder)),
        }
    }

    /// Adds the results that are missing in an outdated listing, without their sources.
    ///
    /// The compactor only works on a unit if the listed blocks contain its last result. This check alone makes outdated listings harmless. With these
    /// entries, a unit is free as soon as its last result is in the bucket.
    fn add_finished(&self, fetched: &mut Fetched) {
        let shared = self.shared.lock();
        for (id, meta) in metas(&shared).filter(|(_, meta)| Provenance::of(meta).result.is_some()) {
            let mut meta = (*meta).clone();
            meta.compaction.sources = Vec::new().into();
            let extensions = json!({"farview": {"aborted": "finished after the listing"}});
            meta.thanos.get_or_insert_default().extensions = Some(extensions.into());
            let mark = Object { key: String::new(), size: 0, modified: 0, tag: None };
            let objects = BlockObjects { deletion_mark: Some(mark.into()), ..BlockObjects::default() };
            let block = FetchedBlock { meta: Arc::new(meta), objects: Arc::new(objects), deletion: Some(0) };
            fetched.blocks.entry(id).or_insert(block);
        }
    }

    fn is_tombstone(bytes: &Bytes) -> Option<String> {
        let meta = BlockMeta::parse(bytes, "").ok()?;
        Provenance::of(&meta).aborted
    }
}

impl Objects for SimulatedBucket {
    async fn list(&self, folder: &str) -> Result<Vec<Object>, BucketError> {
        if folder == FOLDER && self.without == Without::ClaimsFirst {
            *self.early.lock() = None;
            let early = self.list_all("").await?;
            *self.early.lock() = Some(early);
        }
        let mut objects = self.list_all(folder).await?;
        if folder.starts_with(FOLDER) && folder != FOLDER && self.without == Without::LaterClaims {
            let last = self.claimed.lock();
            objects.retain(|object| object.key <= *last);
        }
        Ok(objects)
    }

    async fn get(&self, key: &str) -> Result<Bytes, BucketError> {
        match self.send(Operation::Get(key.to_owned())).await {
            Answer::Content(Some(bytes)) => Ok(bytes),
            Answer::Content(None) => {
                Err(BucketError::NotFound { bucket: "simulation".to_owned(), key: key.to_owned() })
            }
            _ => Err(Self::lost(key)),
        }
    }

    async fn delete(&self, key: &str) -> Result<(), BucketError> {
        match self.send(Operation::Delete(key.to_owned())).await {
            Answer::Done => Ok(()),
            _ => Err(Self::lost(key)),
        }
    }
}

impl Storage for SimulatedBucket {
    fn now(&self) -> i64 {
        self.shared.lock().now + self.skew
    }

    fn new_id(&self) -> BlockId {
        let mut shared = self.shared.lock();
        shared.next_id += 1;
        let number = if self.without == Without::NewNames { 7 } else { shared.next_id };
        let time = if self.without == Without::NewNames { 0 } else { shared.now };
        BlockId::from_parts(time, u128::from(number))
    }

    async fn sleep(&self, duration: Duration) {
        let until = self.shared.lock().now + duration.as_millis() as i64;
        self.send(Operation::Sleep(until)).await;
    }

    async fn blocks(&self) -> Result<Fetched, BlockError> {
        let early = self.early.lock().take();
        let is_outdated = early.is_some();
        let objects = match early {
            Some(objects) => objects,
            None => self.list_all("").await?,
        };
        let mut found: BTreeMap<BlockId, BlockObjects> = BTreeMap::new();
        for object in objects {
            let Some((id, path)) = object.key.split_once('/') else { continue };
            let Ok(id) = id.parse::<BlockId>() else { continue };
            let block = found.entry(id).or_default();
            block.modified = block.modified.max(object.modified);
            match path {
                "meta.json" => block.meta = Some(object),
                DeletionMark::NAME => block.deletion_mark = Some(object.into()),
                NoCompactMark::NAME => block.no_compact_mark = Some(object.into()),
                NoDownsampleMark::NAME => block.no_downsample_mark = Some(object.into()),
                path => {
                    block.files.insert(path.into(), object.size);
                }
            }
        }
        let mut fetched = Fetched::default();
        for (id, mut objects) in found {
            let mark =
                objects.deletion_mark.as_ref().and_then(|mark| self.shared.lock().objects.get(&mark.key).cloned());
            let mark = mark.and_then(|stored| serde_json::from_slice::<DeletionMark>(&stored.bytes).ok());
            objects.mark_reason = mark.as_ref().map(DeletionMark::reason);
            let key = format!("{id}/meta.json");
            let imagined = self.imagined.lock().get(&key).cloned();
            if objects.meta.is_none() && imagined.is_none() {
                fetched.partial.insert(id, Arc::new(objects));
                continue;
            }
            let bytes = match (&objects.meta, imagined) {
                (Some(object), _) => {
                    let known = self.metas.lock().get(&key).filter(|(known, _)| known == object).cloned();
                    match known {
                        Some((_, bytes)) => Ok(bytes),
                        None => {
                            let read = self.get(&key).await;
                            if let Ok(bytes) = &read {
                                self.metas.lock().insert(key.clone(), (object.clone(), bytes.clone()));
                            }
                            read
                        }
                    }
                }
                (None, Some(imagined)) => Ok(imagined),
                (None, None) => continue,
            };
            match bytes {
                Ok(bytes) => {
                    let meta = Arc::new(BlockMeta::parse(&bytes, &key)?);
                    let deletion = objects.deletion_mark.as_ref().map(|mark| mark.modified);
                    fetched.blocks.insert(id, FetchedBlock { meta, objects: Arc::new(objects), deletion });
                }
                Err(error) if error.is_not_found() => {}
                Err(error) => {
                    fetched.failed.insert(id, error.to_string());
                }
            }
        }
        if is_outdated {
            self.add_finished(&mut fetched);
        }
        // Tombstones that are not in the bucket.
        for (key, bytes) in self.imagined.lock().iter() {
            let meta = Arc::new(BlockMeta::parse(bytes, key)?);
            let block = FetchedBlock { meta, objects: Arc::default(), deletion: Some(0) };
            fetched.blocks.entry(block.meta.ulid).or_insert(block);
        }
        Ok(fetched)
    }

    async fn create(&self, key: &str, bytes: Bytes) -> Result<bool, BucketError> {
        let aborted = key.ends_with("/meta.json").then(|| Self::is_tombstone(&bytes)).flatten();
        let is_commit = key.ends_with("/meta.json") && aborted.is_none();
        let is_leftover = aborted.as_ref().is_some_and(|why| why.contains("not finished"));
        if self.without == Without::TombstoneBeforeLeftovers && is_leftover {
            return Ok(true);
        }
        if self.without == Without::Fence && aborted.is_some() && !is_leftover {
            self.imagined.lock().insert(key.to_owned(), bytes);
            return Ok(true);
        }
        let is_claim = key.starts_with(FOLDER);
        if self.without == Without::Claims && is_claim || self.without == Without::ConditionalCommit && is_commit {
            return self.put(key, bytes).await.map(|()| true);
        }
        if is_claim {
            key.clone_into(&mut self.claimed.lock());
        }
        match self.send(Operation::Create(key.to_owned(), bytes.clone())).await {
            Answer::Created(true) => Ok(true),
            // As in a real bucket, the content decides.
            _ => match self.get(key).await {
                Ok(found) => Ok(found == bytes),
                Err(_) => Err(Self::lost(key)),
            },
        }
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), BucketError> {
        match self.send(Operation::Put(key.to_owned(), bytes)).await {
            Answer::Done => Ok(()),
            _ => Err(Self::lost(key)),
        }
    }

    async fn abort_upload(&self, _: &str, _: &str) -> Result<(), BucketError> {
        // The simulated worker has no uploads in parts.
        Ok(())
    }
}

/// Merges lists of sources.
pub(super) struct SimulatedWorker(pub(super) SimulatedBucket);

impl Worker for SimulatedWorker {
    async fn run(&self, plan: &Plan, id: BlockId, _: Arc<Progress>) -> Result<Written, Failure> {
        let mut sources: Vec<String> = Vec::new();
        for input in plan.ids() {
            let content = self.0.get(&format!("{input}/chunks/000001")).await?;
            sources.extend(String::from_utf8_lossy(&content).lines().map(str::to_owned));
        }
        sources.sort();
        sources.dedup();
        let content = Bytes::from(sources.join("\n"));
        let mut files = Vec::new();
        for (path, content) in [("chunks/000001", content), ("index", Bytes::from_static(b"index"))] {
            files.push(BlockFile { rel_path: path.to_owned(), size_bytes: content.len() as u64, hash: None });
            self.0.put(&format!("{id}/{path}"), content).await?;
        }
        Ok(Written { files, ..Written::default() })
    }
}
