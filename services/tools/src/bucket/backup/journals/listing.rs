//! Lists the journals of a bucket, and finds the objects that they have lost.
//!
//! The objects of a log have no gaps until its samples are in blocks, so a gap is a lost segment. Only an earlier copy shows that the last one is
//! lost: the backup for the bucket, and the state for the backup.

use farview_block::JOURNALS;
use farview_journal::{BucketStorage, Catalog, Cut, JournalError};
use farview_objstore::Bucket;
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum size of an object of a journal, in bytes.
const MAX_OBJECT_BYTES: u64 = 512 << 20;
pub(super) const CONCURRENT_OBJECTS: usize = 8;
/// Maximum number of lost segments that are named for one log.
const MAX_GAPS: usize = 20;

/// The keys of the entries and segments of a journal.
#[derive(Default)]
pub(super) struct Journal {
    pub(super) catalog: BTreeSet<String>,
    pub(super) logs: BTreeSet<String>,
    /// The sizes of the listed objects of `logs`, in bytes.
    pub(super) sizes: BTreeMap<String, u64>,
    /// Those of `logs` that end their log.
    pub(super) end_markers: BTreeSet<String>,
    /// The folders of the logs whose samples are not in blocks yet, each with a slash at its end, and their cuts.
    pub(super) unflushed: BTreeMap<String, Arc<Cut>>,
    /// The same for the other logs whose segments are not deleted yet.
    pub(super) flushed: BTreeMap<String, Arc<Cut>>,
    /// The reason why members cannot read the catalog.
    pub(super) damage: Option<String>,
}

impl Journal {
    /// Returns the keys of the objects in the folder of a log.
    pub(super) fn objects<'a>(&'a self, log: &'a str) -> impl Iterator<Item = &'a String> {
        self.logs.range(log.to_owned()..).take_while(move |key| key.starts_with(log))
    }

    /// Returns whether a log has its end marker before a key.
    pub(super) fn has_ended_before(&self, log: &str, key: &str) -> bool {
        self.end_markers.range(log.to_owned()..key.to_owned()).next().is_some()
    }

    /// Returns the keys that the unflushed logs lack before their last object, or before the last one of an `earlier` copy.
    fn gaps(&self, earlier: &Self) -> Vec<String> {
        let mut gaps = Vec::new();
        for log in self.unflushed.keys() {
            let numbers = self.objects(log).chain(earlier.objects(log).filter(|key| !self.has_ended_before(log, key)));
            let last = numbers.filter_map(|key| key[log.len()..].parse::<u64>().ok()).max().unwrap_or(0);
            let expected = (1..=last).map(|number| format!("{log}{number:010}"));
            gaps.extend(expected.filter(|key| !self.logs.contains(key)).take(MAX_GAPS));
        }
        gaps
    }

    /// Describes the objects that it has lost in `bucket`.
    pub(super) fn losses(&self, bucket: &Bucket, earlier: &Self) -> Vec<String> {
        self.gaps(earlier).iter().map(|key| missing(bucket, key)).chain(self.damage.clone()).collect()
    }

    /// Returns the keys whose loss would leave no gap.
    pub(super) fn last_objects(&self) -> impl Iterator<Item = &String> {
        self.unflushed.keys().filter_map(|log| self.objects(log).last()).chain(self.catalog.last())
    }
}

fn missing(bucket: &Bucket, key: &str) -> String {
    format!("{key}: it is missing in {}, so samples of the journal cannot be read there", bucket.name())
}

pub(super) fn damaged(key: &str) -> String {
    format!("{key}: its checksum is wrong, so its samples cannot be read")
}

async fn exists(bucket: &Bucket, key: &str) -> anyhow::Result<bool> {
    match bucket.size(key).await {
        Err(error) if error.is_not_found() => Ok(false),
        size => Ok(size.map(|_| true)?),
    }
}

/// Describes those of the last objects of a state's journals that a backup has lost.
pub(in crate::bucket) async fn lost_ends(backup: &Bucket, keys: &[String]) -> anyhow::Result<Vec<String>> {
    let mut lost = Vec::new();
    for key in keys {
        if !exists(backup, key).await? {
            lost.push(missing(backup, key));
        }
    }
    Ok(lost)
}

/// Reads the segments of a bucket whose samples are not in blocks yet. Describes those that are missing or damaged.
pub(in crate::bucket) async fn find_faults(bucket: &Bucket) -> anyhow::Result<Vec<String>> {
    let mut faults = Vec::new();
    for journal in journals(bucket).await?.values() {
        faults.extend(journal.losses(bucket, &Journal::default()));
        let keys = Vec::from_iter(journal.unflushed.keys().flat_map(|log| journal.objects(log)).cloned());
        let check = |key: String| async move {
            let content = read(bucket, &key).await?;
            anyhow::Ok(content.filter(|content| farview_journal::is_damaged(content)).map(|_| damaged(&key)))
        };
        let found: Vec<_> = stream::iter(keys).map(check).buffered(CONCURRENT_OBJECTS).try_collect().await?;
        faults.extend(found.into_iter().flatten());
    }
    Ok(faults)
}

/// Returns the journals by their folders. Logs that the catalog does not have yet are left out.
pub(super) async fn journals(bucket: &Bucket) -> anyhow::Result<BTreeMap<String, Journal>> {
    let mut all: BTreeMap<String, Journal> = BTreeMap::new();
    // A listing of a folder has no order, so the logs are listed again.
    for object in bucket.list(JOURNALS).await? {
        if let Some((folder, _)) = object.key.rsplit_once("/catalog/") {
            all.entry(folder.to_owned()).or_default().catalog.insert(object.key);
        }
    }
    // Each segment is larger.
    let marker_size = farview_journal::end_marker().len() as u64;
    for (folder, journal) in &mut all {
        let logs = format!("{folder}/logs");
        let last = journal.catalog.last().and_then(|key| key.rsplit('/').next());
        // All numbers have ten digits.
        for object in bucket.list(&logs).await?.into_iter().filter(|object| object.key.rsplit('/').nth(1) <= last) {
            journal.end_markers.extend((object.size == marker_size).then(|| object.key.clone()));
            journal.sizes.insert(object.key.clone(), object.size);
            journal.logs.insert(object.key);
        }
        // No member has deleted a segment of a log that is still unflushed after the listing.
        let name = folder.strip_prefix(JOURNALS).unwrap_or_default().trim_start_matches('/');
        match Catalog::new(Arc::new(BucketStorage::new(bucket, name))).cuts().await {
            Ok(cuts) => {
                for cut in cuts.into_iter().map(Arc::new) {
                    let known = if cut.is_done() { &mut journal.flushed } else { &mut journal.unflushed };
                    known.extend(cut.log_numbers().map(|log| (format!("{logs}/{log:010}/"), Arc::clone(&cut))));
                }
            }
            Err(error @ JournalError::Damaged { .. }) => {
                journal.damage = Some(format!("{folder} in {}: {error}", bucket.name()));
            }
            Err(error) => return Err(error.into()),
        }
        // A listing of a folder can miss a new segment, and show the next one.
        for key in journal.gaps(&Journal::default()) {
            if exists(bucket, &key).await? {
                journal.logs.insert(key);
            }
        }
    }
    Ok(all)
}

pub(super) async fn read(bucket: &Bucket, key: &str) -> anyhow::Result<Option<bytes::Bytes>> {
    match bucket.get(key, MAX_OBJECT_BYTES).await {
        Err(error) if error.is_not_found() => Ok(None),
        content => Ok(Some(content?)),
    }
}
