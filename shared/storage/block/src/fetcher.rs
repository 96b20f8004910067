//! Finds the blocks of a bucket and reads their metadata.

use crate::lineage::{LabelMap, is_live, sources};
use crate::{BlockError, BlockId, BlockMeta, BlockObjects, DeletionMark, Listing, MarkReason, list};
use farview_localblock::{MAX_META_BYTES, Shared};
use farview_objstore::{Bucket, Object};
use futures::{StreamExt, stream};
use sha2::Digest;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Number of objects from which a bucket is large. A listing takes one request for each thousand.
const LARGE: usize = 20_000;
/// Maximum age of the last complete listing of a large bucket in which no block comes or goes, in ms.
const MAX_REST: i64 = 30 * 60_000;

/// A block in a bucket.
#[derive(Debug, Clone)]
pub struct FetchedBlock {
    /// Its metadata.
    pub meta: Arc<BlockMeta>,
    /// Its objects.
    pub objects: Arc<BlockObjects>,
    /// Time of the deletion mark in ms since the epoch, if there is one.
    pub deletion: Option<i64>,
}

impl FetchedBlock {
    /// Returns whether the block was uploaded less than `delay` ms before `now`. Blocks made from other blocks in the bucket are never fresh,
    /// because their sources may be deleted at any time. If the clock of the uploader was ahead, the modification time in the bucket is used.
    pub fn is_fresh(&self, now: i64, delay: i64) -> bool {
        let made_of_blocks = self.meta.thanos.as_ref().is_some_and(|thanos| thanos.source.rewrites());
        let written = match self.objects.modified {
            0 => self.meta.upload_time(),
            modified => self.meta.upload_time().min(modified),
        };
        !made_of_blocks && (0..delay).contains(&now.saturating_sub(written))
    }

    /// Returns the time at which the block was marked for deletion, in ms. If the clock of the marking process was behind that of the bucket, the
    /// clock of the bucket applies.
    pub fn marked_at(&self) -> Option<i64> {
        self.deletion.max(self.objects.deletion_mark.as_ref().map(|mark| mark.modified))
    }

    /// Returns whether no damage is known.
    pub fn is_intact(&self) -> bool {
        self.objects.fault.is_none() && self.missing_file().is_none()
    }

    /// Describes the damage, if any is known.
    pub fn damage(&self) -> Option<String> {
        let describe = |file: &str| match self.objects.files.contains_key(file) {
            true => format!("{file} does not have the size in meta.json"),
            false => format!("{file} is missing"),
        };
        self.objects.fault.clone().or_else(|| self.missing_file().map(describe))
    }

    /// Returns the path of the index or of a segment that is not in the bucket, or does not have the size that `meta.json` lists.
    pub fn missing_file(&self) -> Option<&str> {
        let files = self.meta.thanos.as_ref().map(|thanos| thanos.files.as_slice()).unwrap_or_default();
        let is_there =
            |path: &str, size: u64| self.objects.files.get(path).is_some_and(|found| size == 0 || *found == size);
        let listed = files.iter().map(|file| (file.rel_path.as_str(), file.size_bytes));
        let mut needed =
            listed.filter(|(path, _)| *path == "index" || path.starts_with("chunks/")).chain([("index", 0)]);
        needed.find(|(path, size)| !is_there(path, *size)).map(|(path, _)| path)
    }
}

/// The blocks found in a bucket.
#[derive(Debug, Clone, Default)]
pub struct Fetched {
    /// Blocks with valid metadata.
    pub blocks: BTreeMap<BlockId, FetchedBlock>,
    /// Blocks without `meta.json`: an upload or a deletion is in progress or was interrupted. A marked block with invalid metadata counts as one.
    pub partial: BTreeMap<BlockId, Arc<BlockObjects>>,
    /// Blocks with invalid metadata, with the reason.
    pub corrupt: BTreeMap<BlockId, String>,
    /// Blocks whose metadata could not be read this time, with the reason. If it was read before, the block is also in `blocks`.
    pub failed: BTreeMap<BlockId, String>,
    /// Whether only the folders were listed: see [`MetaFetcher::refresh`].
    pub may_be_outdated: bool,
}

impl Fetched {
    /// Returns the folders that may be blocks which have lost their `meta.json`, and whose samples no raw block is known to have. Uploads that
    /// have ended just before this file look the same. `now` is in ms.
    pub fn without_meta(&self, now: i64) -> impl Iterator<Item = BlockId> {
        let has_copy = |id: BlockId| {
            let mut raw = self.blocks.values().filter(|block| block.meta.resolution() == 0 && is_live(block));
            raw.any(|block| sources(&block.meta).iter().any(|source| id.is_for(*source)) && block.is_intact())
        };
        let partial = self.partial.iter().filter(move |(_, objects)| objects.may_have_lost_meta(now));
        partial.map(|(id, _)| *id).filter(move |id| !has_copy(*id))
    }
}

/// Finds the blocks of a bucket with one listing. Reads only metadata that is new or has changed.
#[derive(Debug)]
pub struct MetaFetcher {
    bucket: Bucket,
    /// Folder in which metadata is cached across restarts.
    folder: Option<PathBuf>,
    concurrency: usize,
    metas: HashMap<BlockId, (Version, Result<Arc<BlockMeta>, String>)>,
    marks: HashMap<BlockId, (Option<Version>, i64, MarkReason)>,
    common: Common,
    last: Fetched,
    /// The time of the last listing in ms, if the bucket is large and that listing has found no change.
    resting_since: Option<i64>,
}

/// The values that blocks have in common. For example, the three resolutions of a block have the same sources.
#[derive(Debug, Default)]
struct Common {
    sources: HashSet<Shared<Vec<BlockId>>>,
    labels: HashSet<Shared<LabelMap>>,
    segments: HashSet<Shared<Vec<String>>>,
}

impl Common {
    fn intern(&mut self, mut meta: BlockMeta) -> Arc<BlockMeta> {
        meta.compaction.sources.intern(&mut self.sources);
        if let Some(thanos) = &mut meta.thanos {
            thanos.labels.intern(&mut self.labels);
            thanos.segment_files.intern(&mut self.segments);
        }
        Arc::new(meta)
    }

    fn drop_unused(&mut self) {
        self.sources.retain(Shared::is_shared);
        self.labels.retain(Shared::is_shared);
        self.segments.retain(Shared::is_shared);
    }
}

/// Size, modification time and ETag of an object. They change whenever the object changes.
type Version = (u64, i64, Option<String>);

fn version(object: &Object) -> Version {
    (object.size, object.modified, object.tag.clone())
}

impl MetaFetcher {
    /// Creates a fetcher that reads the metadata of up to `concurrency` blocks at a time and caches it in `folder`, if given.
    pub fn new(bucket: Bucket, folder: Option<PathBuf>, concurrency: usize) -> Self {
        let metas = HashMap::new();
        let marks = HashMap::new();
        Self {
            bucket,
            folder,
            concurrency: concurrency.max(1),
            metas,
            marks,
            common: Common::default(),
            last: Fetched::default(),
            resting_since: None,
        }
    }

    /// Lists the bucket and reads new metadata.
    ///
    /// # Errors
    /// [`BlockError`] if the bucket cannot be listed. Unreadable metadata is not an error: it is reported in [`Fetched`].
    pub async fn fetch(&mut self) -> Result<Fetched, BlockError> {
        self.resting_since = None;
        let began = self.bucket.now();
        let listing = list(&self.bucket).await?;
        let fetched = self.read(listing).await;
        let is_same = |(new, old): (&FetchedBlock, &FetchedBlock)| Arc::ptr_eq(&new.objects, &old.objects);
        let is_resting = fetched.blocks.values().map(|block| block.objects.files.len() + 1).sum::<usize>() >= LARGE
            && fetched.blocks.len() == self.last.blocks.len()
            && fetched.blocks.values().zip(self.last.blocks.values()).all(is_same)
            && fetched.partial.len() + fetched.corrupt.len() + fetched.failed.len() == 0;
        self.resting_since = is_resting.then_some(began);
        self.last = fetched.clone();
        Ok(fetched)
    }

    /// Like [`MetaFetcher::fetch`], but lists only the folders of a large bucket at rest. A block that comes or goes is found at once. Another
    /// change, such as a mark of an operator, can take [`MAX_REST`].
    ///
    /// # Errors
    /// Those of [`MetaFetcher::fetch`].
    pub async fn refresh(&mut self) -> Result<Fetched, BlockError> {
        if self.resting_since.is_some_and(|since| (0..MAX_REST).contains(&(self.bucket.now() - since))) {
            let mut ids: Vec<BlockId> =
                self.bucket.folders().await?.iter().filter_map(|name| name.parse().ok()).collect();
            ids.sort_unstable();
            if ids.iter().eq(self.last.blocks.keys()) {
                return Ok(Fetched { may_be_outdated: true, ..self.last.clone() });
            }
        }
        self.fetch().await
    }

    /// Returns the blocks whose metadata is in the cache folder. Their objects are not known.
    pub fn remembered(&self) -> BTreeMap<BlockId, FetchedBlock> {
        let Some(entries) = self.folder.as_ref().and_then(|folder| std::fs::read_dir(folder).ok()) else {
            return BTreeMap::new();
        };
        let block = |entry: std::fs::DirEntry| {
            let id: BlockId = entry.file_name().to_string_lossy().parse().ok()?;
            let file = std::fs::read(entry.path().join("meta.json")).ok()?;
            let meta = parse_cached(&file, file.len().checked_sub(CHECKSUM_LEN)?, id)?;
            Some((id, FetchedBlock { meta: Arc::new(meta), objects: Arc::default(), deletion: None }))
        };
        entries.flatten().filter_map(block).collect()
    }

    /// Removes the cached metadata of blocks that are not in `found`.
    pub fn clean_cache(&self, found: &Fetched) {
        let Some(folder) = &self.folder else { return };
        remove_others(folder, |id| {
            let is_known = found.blocks.contains_key(&id) || found.corrupt.contains_key(&id);
            is_known || found.failed.contains_key(&id) || found.partial.contains_key(&id)
        });
    }

    /// Reads the metadata and deletion marks that are new in a listing.
    pub async fn read(&mut self, listing: Listing) -> Fetched {
        self.metas.retain(|id, _| listing.blocks.contains_key(id));
        self.marks.retain(|id, _| listing.blocks.contains_key(id));
        self.common.drop_unused();
        let mut fetched = Fetched::default();
        self.read_metas(&listing, &mut fetched).await;
        self.read_marks(&listing).await;
        for (id, mut objects) in listing.blocks {
            if objects.meta.is_none() {
                fetched.partial.insert(id, Arc::new(objects));
                continue;
            }
            match self.metas.get(&id) {
                Some((_, Ok(meta))) => {
                    let mark = self.marks.get(&id).filter(|_| objects.deletion_mark.is_some());
                    let deletion = mark.map(|(_, time, _)| *time);
                    objects.mark_reason = mark.map(|(.., reason)| reason.clone());
                    let known =
                        self.last.blocks.get(&id).map(|block| &block.objects).filter(|known| ***known == objects);
                    let objects = known.map_or_else(|| Arc::new(objects), Arc::clone);
                    let block = FetchedBlock { meta: Arc::clone(meta), objects, deletion };
                    fetched.blocks.insert(id, block);
                }
                Some((_, Err(_))) if objects.deletion_mark.is_some() => {
                    fetched.partial.insert(id, Arc::new(objects));
                }
                Some((_, Err(reason))) => {
                    fetched.corrupt.insert(id, reason.clone());
                }
                None => {}
            }
        }
        fetched
    }

    async fn read_metas(&mut self, listing: &Listing, fetched: &mut Fetched) {
        let wanted: Vec<(BlockId, Object)> = listing
            .blocks
            .iter()
            .filter_map(|(id, objects)| Some((*id, objects.meta.clone()?)))
            .filter(|(id, object)| self.metas.get(id).is_none_or(|(known, _)| *known != version(object)))
            .collect();
        let bucket = &self.bucket;
        let folder = self.folder.as_deref();
        let reads = wanted.into_iter().map(|(id, object)| async move {
            let read = match folder.and_then(|folder| read_cached(folder, id, &object)) {
                Some(meta) => Ok(meta),
                None => fetch_meta(bucket, folder, id, &object).await,
            };
            (id, object, read)
        });
        let mut reads = stream::iter(reads).buffer_unordered(self.concurrency);
        while let Some((id, object, read)) = reads.next().await {
            match read {
                Ok(meta) => {
                    self.metas.insert(id, (version(&object), Ok(self.common.intern(meta))));
                }
                Err(BlockError::Meta { reason, .. }) => {
                    let reason = format!("{}: {reason}", object.key);
                    tracing::warn!(block = %id, reason, "invalid block metadata");
                    self.metas.insert(id, (version(&object), Err(reason)));
                }
                // The block was deleted after the listing.
                Err(error) if error.kind() == farview_model::ErrorKind::NotFound => {}
                Err(error) => {
                    fetched.failed.insert(id, error.to_string());
                }
            }
        }
    }

    async fn read_marks(&mut self, listing: &Listing) {
        let wanted: Vec<(BlockId, Object)> = listing
            .blocks
            .iter()
            .filter_map(|(id, objects)| Some((*id, *objects.deletion_mark.clone()?)))
            .filter(|(id, object)| self.marks.get(id).is_none_or(|(known, ..)| *known != Some(version(object))))
            .collect();
        let bucket = &self.bucket;
        let reads = wanted.into_iter().map(|(id, object)| async move {
            let read = bucket.get(&object.key, crate::change::MAX_SMALL_OBJECT).await;
            (id, object, read)
        });
        let mut reads = stream::iter(reads).buffer_unordered(self.concurrency);
        while let Some((id, object, read)) = reads.next().await {
            // An unreadable mark still marks the block. The time at which the mark was written replaces the time in it.
            let known = Some(version(&object));
            let mark = match read.map(|bytes| serde_json::from_slice::<DeletionMark>(&bytes)) {
                Ok(Ok(mark)) => (known, mark.deletion_time.saturating_mul(1_000), mark.reason()),
                Ok(Err(_)) => (known, object.modified, MarkReason::Order(String::new())),
                Err(error) if error.is_not_found() => {
                    self.marks.remove(&id);
                    continue;
                }
                // With this reason, the block is not deleted without a replacement. The next listing reads the mark again.
                Err(error) => {
                    tracing::warn!(%error, block = %id, "cannot read deletion mark, using its modification time");
                    (None, object.modified, MarkReason::ReplacedBy(None))
                }
            };
            self.marks.insert(id, mark);
        }
    }
}

/// Removes the folders of blocks for which `exists` returns false from `folder`. Other entries are left alone.
pub fn remove_others(folder: &Path, exists: impl Fn(BlockId) -> bool) {
    let Ok(entries) = std::fs::read_dir(folder) else { return };
    for entry in entries.flatten() {
        if let Ok(id) = entry.file_name().to_string_lossy().parse::<BlockId>()
            && !exists(id)
            && let Err(error) = std::fs::remove_dir_all(entry.path())
        {
            tracing::warn!(%error, block = %id, folder = %folder.display(), "cannot remove the local files of a deleted block");
        }
    }
}

fn cache_path(folder: &Path, id: BlockId) -> PathBuf {
    folder.join(id.to_string()).join("meta.json")
}

/// Returns the cached metadata of a block if it is intact and as long as the object in the bucket.
fn read_cached(folder: &Path, id: BlockId, object: &Object) -> Option<BlockMeta> {
    let file = std::fs::read(cache_path(folder, id)).ok()?;
    parse_cached(&file, usize::try_from(object.size).ok()?, id)
}

/// Parses a cached file whose metadata has `len` bytes.
fn parse_cached(file: &[u8], len: usize, id: BlockId) -> Option<BlockMeta> {
    let (bytes, sum) = file.split_at_checked(len)?;
    if sum != checksum(bytes).as_bytes() {
        return None;
    }
    BlockMeta::parse(bytes, "").ok().filter(|meta| meta.ulid == id)
}

/// Length of a [`checksum`], in bytes.
const CHECKSUM_LEN: usize = 65;

/// Returns the checksum that follows the metadata in a cached file. Without it, a flipped bit on the disk could change a label unnoticed.
fn checksum(bytes: &[u8]) -> String {
    format!("\n{}", hex::encode(sha2::Sha256::digest(bytes)))
}

async fn fetch_meta(
    bucket: &Bucket,
    folder: Option<&Path>,
    id: BlockId,
    object: &Object,
) -> Result<BlockMeta, BlockError> {
    let place = &object.key;
    if object.size > MAX_META_BYTES {
        let reason = format!("its size of {} bytes exceeds the limit of {MAX_META_BYTES}", object.size);
        return Err(BlockError::Meta { place: place.clone(), reason });
    }
    let bytes = bucket.get(place, MAX_META_BYTES).await?;
    let meta = BlockMeta::parse(&bytes, place)?;
    if meta.ulid != id {
        let reason = format!("its ULID is {}, expected {id}", meta.ulid);
        return Err(BlockError::Meta { place: place.clone(), reason });
    }
    if let Some(folder) = folder
        && let Err(error) = write_cached(&cache_path(folder, id), &bytes)
    {
        // It is read from the bucket again after a restart.
        tracing::debug!(%error, block = %id, "cannot cache block metadata");
    }
    Ok(meta)
}

/// Caches metadata with its checksum.
fn write_cached(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    farview_mapped::replace(path, &[bytes, checksum(bytes).as_bytes()].concat())
}
