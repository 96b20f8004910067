//! Claims and tombstones, with which compactors avoid duplicate work and take over from each other.
//!
//! A result is valid if its `meta.json` can be created. A compactor that takes over first creates a tombstone under the same key, so that the old
//! result and the new one can never both be valid.

use crate::group::{LabelMap, is_tombstone};
use crate::plan::{Kind, Plan};
pub(crate) use crate::storage::FOLDER;
use crate::storage::Storage;
use bytes::Bytes;
use farview_block::{BlockId, BlockMeta, DeletionMark, MarkFile, MarkReason, Provenance, Source, Stats};
use farview_model::{Labels, TimeRange};
use farview_objstore::{BucketError, Object};
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};

/// Claims that are read at the same time.
const READS_AT_ONCE: usize = 16;

/// The announcement that a compactor works on a unit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub(crate) version: u32,
    /// The block that is created.
    pub(crate) result: BlockId,
    pub(crate) inputs: Vec<BlockId>,
    pub(crate) kind: Kind,
    /// Labels and resolution of the result.
    pub(crate) labels: LabelMap,
    pub(crate) resolution: i64,
    /// Name of the compactor.
    pub(crate) owner: String,
    /// Number of the attempt: 1, and one more each time that the work is taken over.
    pub(crate) attempt: u32,
    /// Blocks that could not be compacted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) aside: Vec<Aside>,
    /// Files of the result that are being uploaded in parts, with the IDs of the uploads.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) uploads: BTreeMap<String, String>,
}

/// A block that cannot be compacted until an operator acts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Aside {
    pub(crate) block: BlockId,
    pub(crate) reason: String,
    /// Command that repairs or excludes the block.
    pub(crate) command: String,
    /// Seconds since the epoch.
    pub(crate) since: i64,
    /// The memory limit that was too low, bytes. A compactor with a higher one tries again at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) memory: Option<u64>,
}

impl Aside {
    /// Time after which the block is tried again, s.
    const RETRY: i64 = 86_400;

    /// Returns whether the block is still set aside at `now`, ms.
    pub(crate) fn is_current(&self, now: i64) -> bool {
        now.div_euclid(1_000) < self.since.saturating_add(Self::RETRY)
    }
}

impl Claim {
    pub(crate) fn to_json(&self) -> Bytes {
        serde_json::to_vec(self).unwrap_or_default().into()
    }
}

/// Returns the folder with the claims of a unit.
pub(crate) fn folder(unit: &str) -> String {
    format!("{FOLDER}/{unit}")
}

pub(crate) fn key(unit: &str, number: u64) -> String {
    format!("{FOLDER}/{unit}/{number:010}")
}

/// Returns the unit and the number in the key of a claim.
pub(crate) fn parse_key(key: &str) -> Option<(&str, u64)> {
    let (unit, number) = key.strip_prefix(FOLDER)?.strip_prefix('/')?.split_once('/')?;
    let is_name = unit.len() == 16 && unit.bytes().all(|byte| byte.is_ascii_hexdigit());
    let number = (number.len() == 10).then(|| number.parse().ok()).flatten()?;
    is_name.then_some((unit, number))
}

/// A claim in the bucket.
#[derive(Debug, Clone)]
pub(crate) struct Listed {
    pub(crate) unit: String,
    pub(crate) number: u64,
    /// Time at which its owner last wrote it, by the clock of the bucket, ms.
    pub(crate) modified: i64,
    /// The claim, or the reason why it cannot be used.
    pub(crate) claim: Result<Claim, String>,
}

/// All claims of a bucket.
#[derive(Debug, Clone, Default)]
pub(crate) struct Claims {
    /// Sorted by unit and number.
    pub(crate) listed: Vec<Listed>,
}

impl Claims {
    /// Returns the current claim of a unit, which is the one with the highest number.
    pub(crate) fn head(&self, unit: &str) -> Option<&Listed> {
        let end = self.listed.partition_point(|listed| listed.unit.as_str() <= unit);
        self.listed[..end].last().filter(|listed| listed.unit == unit)
    }

    /// Returns the current claim of each unit.
    pub(crate) fn heads(&self) -> impl Iterator<Item = &Listed> {
        self.listed.chunk_by(|a, b| a.unit == b.unit).filter_map(<[Listed]>::last)
    }
}

/// Claims that have been read, by key. The listed object shows whether a claim has been written again since then.
pub(crate) type Cache = Mutex<HashMap<String, (Object, Result<Claim, String>)>>;

/// Lists and reads all claims. Must be called before the blocks are listed.
pub(crate) async fn read_all<S: Storage>(storage: &S, cache: &Cache) -> Result<Claims, BucketError> {
    let objects = storage.list(FOLDER).await?;
    let known = std::mem::take(&mut *cache.lock());
    let objects = objects.into_iter().filter(|object| parse_key(&object.key).is_some());
    let reads = objects.map(|object| {
        let known = known.get(&object.key).filter(|(before, _)| *before == object).map(|(_, claim)| claim.clone());
        async move {
            let claim = match known {
                Some(claim) => claim,
                None => match storage.get(&object.key).await {
                    Ok(bytes) => parse(&object.key, &bytes),
                    // Another compactor has just claimed the unit.
                    Err(error) if error.is_not_found() => Err("it has just been replaced".to_owned()),
                    Err(error) => return Err(error),
                },
            };
            Ok((object, claim))
        }
    });
    let reads: Vec<_> = reads.collect();
    let mut read = stream::iter(reads).buffered(READS_AT_ONCE);
    let mut listed = Vec::new();
    let mut fresh = HashMap::new();
    while let Some(result) = read.next().await {
        let (object, claim) = result?;
        let Some((unit, number)) = parse_key(&object.key) else { continue };
        listed.push(Listed { unit: unit.to_owned(), number, modified: object.modified, claim: claim.clone() });
        fresh.insert(object.key.clone(), (object, claim));
    }
    *cache.lock() = fresh;
    Ok(Claims { listed })
}

fn parse(key: &str, bytes: &[u8]) -> Result<Claim, String> {
    let claim: Claim = serde_json::from_slice(bytes).map_err(|error| format!("{key} is not a claim: {error}"))?;
    match claim.version {
        1 => Ok(claim),
        version => Err(format!("{key} has the unknown version {version}, probably of a newer Farview")),
    }
}

/// Returns the `meta.json` of an abandoned result: an empty block that readers ignore.
fn tombstone(claim: &Claim, start: i64, reason: &str) -> BlockMeta {
    let labels = Labels::from_pairs(&claim.labels);
    let source = Source("compactor".to_owned());
    let mut meta =
        BlockMeta::new(claim.result, TimeRange::new(start, start), Stats::default(), &labels, source, Vec::new());
    meta.max_time = start;
    meta.compaction.sources.clear();
    meta.thanos.get_or_insert_default().downsample.resolution = claim.resolution;
    Provenance { aborted: Some(reason.to_owned()), ..Provenance::default() }.store(&mut meta);
    meta
}

/// Ensures that the result of a claim can never become valid. Returns `false` if it is valid already. `start` is the start of its time range, ms.
pub(crate) async fn abort<S: Storage>(
    storage: &S,
    claim: &Claim,
    start: i64,
    reason: &str,
) -> Result<bool, BucketError> {
    let id = claim.result;
    let key = format!("{id}/meta.json");
    if !storage.create(&key, tombstone(claim, start, reason).to_json().into()).await? {
        let found = storage.get(&key).await?;
        if !BlockMeta::parse(&found, &key).is_ok_and(|meta| is_tombstone(&meta)) {
            return Ok(false);
        }
    }
    mark_tombstone(storage, id).await?;
    for (path, upload) in &claim.uploads {
        // The upload may be complete. Parts that remain cost storage, but do no harm.
        if let Err(error) = storage.abort_upload(&format!("{id}/{path}"), upload).await {
            tracing::debug!(%error, "cannot delete the parts of an upload");
        }
    }
    Ok(true)
}

/// Marks a tombstone as deleted long ago, so that readers of other systems ignore it immediately.
pub(crate) async fn mark_tombstone<S: Storage>(storage: &S, id: BlockId) -> Result<(), BucketError> {
    let reason = MarkReason::Order("a result that was given up".to_owned());
    let mark = DeletionMark::new(id, &reason, DeletionMark::LONG_AGO);
    create_mark(storage, id, &mark).await.map(|_| ())
}

/// Marks a block for deletion. Returns whether this request created the mark.
pub(crate) async fn mark_deleted<S: Storage>(
    storage: &S,
    id: BlockId,
    reason: &MarkReason,
) -> Result<bool, BucketError> {
    create_mark(storage, id, &DeletionMark::new(id, reason, storage.now())).await
}

/// Creates a mark for a block unless the block already has it.
pub(crate) async fn create_mark<S: Storage, M: MarkFile>(
    storage: &S,
    id: BlockId,
    mark: &M,
) -> Result<bool, BucketError> {
    let json = serde_json::to_vec(mark).unwrap_or_default();
    storage.create(&format!("{id}/{}", M::NAME), json.into()).await
}

/// Returns the blocks that are set aside, each with the latest reason.
pub(crate) fn asides(claims: &Claims, now: i64) -> BTreeMap<BlockId, Aside> {
    let current = claims.heads().filter_map(|head| head.claim.as_ref().ok()).flat_map(|claim| &claim.aside);
    let mut asides: BTreeMap<BlockId, Aside> = BTreeMap::new();
    for aside in current.filter(|aside| aside.is_current(now)) {
        let known = asides.entry(aside.block).or_insert_with(|| aside.clone());
        if known.since < aside.since {
            *known = aside.clone();
        }
    }
    asides
}

/// Returns the first claim for a plan.
pub(crate) fn new(plan: &Plan, result: BlockId, owner: &str, attempt: u32, aside: Vec<Aside>) -> Claim {
    Claim {
        version: 1,
        result,
        inputs: plan.ids(),
        kind: plan.kind,
        labels: plan.labels.clone(),
        resolution: plan.resolution,
        owner: owner.to_owned(),
        attempt,
        aside,
        uploads: BTreeMap::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::id;
    use serde_json::json;

    #[test]
    fn keys_of_claims_are_recognised() {
        let unit = "0123456789abcdef";
        assert_eq!(parse_key(&key(unit, 7)), Some((unit, 7)));
        for other in ["farview/compact/owner", "farview/compact/probe-1", "farview/compact/0123456789abcdef/7"] {
            assert_eq!(parse_key(other), None, "{other}");
        }
    }

    #[test]
    fn a_tombstone_is_a_valid_description_of_an_empty_block() {
        let claim = Claim {
            version: 1,
            result: id(5),
            inputs: vec![id(1)],
            kind: Kind::Compact,
            labels: [("cluster".to_owned(), "east".to_owned())].into(),
            resolution: 0,
            owner: "a".to_owned(),
            attempt: 1,
            aside: Vec::new(),
            uploads: [("index".to_owned(), "2~x".to_owned())].into(),
        };
        let json = tombstone(&claim, 1_000, "taken over").to_json();
        let meta = BlockMeta::parse(&json, "test").unwrap();
        assert!(is_tombstone(&meta) && meta.compaction.sources.is_empty());
        assert_eq!((meta.min_time, meta.max_time), (1_000, 1_000));
        let value: serde_json::Value = serde_json::from_slice(&json).unwrap();
        assert_eq!(value["stats"], json!({}));
        assert_eq!(value["thanos"]["labels"], json!({"cluster": "east"}));
        let again: Claim = serde_json::from_slice(&claim.to_json()).unwrap();
        assert_eq!(again, claim);
    }
}
