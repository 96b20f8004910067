//! Small objects which tell whether the samples of receivers and rulers are in blocks.
//!
//! That matters when Thanos and Farview replace each other, because neither reads the recent samples of the other. The blocks alone do not
//! tell whether more follow. An empty object proves that a process has uploaded its last block. Each journal has a [`JournalState`],
//! and so has each volume of Thanos with samples that cannot be taken over.

use farview_model::Labels;
use farview_objstore::{Bucket, BucketError};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const FOLDER: &str = "farview/flushed";
/// Age up to which the empty objects are of interest, in ms.
const MAX_AGE: i64 = 24 * 3_600_000;
const MAX_STATE_BYTES: u64 = 1 << 20;
/// Time after its renewal that a state covers, in ms.
pub const COVERED: i64 = 45_000;

/// The samples that only a journal has. It is stored as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JournalState {
    /// The group that the members of the journal announce.
    pub group: String,
    /// The name of the journal.
    pub name: String,
    /// The component that they announce.
    pub component: String,
    /// The external labels that all series have.
    pub labels: BTreeMap<String, String>,
    /// Empty if it may have any metric.
    pub metric_names: BTreeSet<String>,
    /// The first and the last time that the samples may have, in ms.
    pub times: Option<[i64; 2]>,
    /// The last time at which a member was ready, and not about to stop, in Unix ms.
    pub running_at: i64,
    /// Whether these samples have just been written to blocks.
    pub is_flushed: bool,
    /// Whether they are on a damaged volume instead.
    pub is_volume: bool,
}

/// The objects of a bucket, each with a time in Unix ms before which it was written.
#[derive(Debug, Default)]
pub struct Flushed {
    /// The time at which the read began, in Unix ms.
    pub read_at: i64,
    /// The IDs that were [written](write) in the last day.
    pub ids: Vec<(String, i64)>,
    /// The states of all journals.
    pub journals: Vec<(JournalState, i64)>,
}

/// Records that the process with this ID has uploaded its last block.
///
/// # Errors
/// If the object cannot be written.
pub async fn write(bucket: &Bucket, id: &str) -> Result<(), BucketError> {
    bucket.put(&format!("{FOLDER}/{id}"), Default::default()).await
}

impl JournalState {
    /// Replaces the stored state.
    ///
    /// # Errors
    /// If the object cannot be written.
    pub async fn write(&self, bucket: &Bucket) -> Result<(), BucketError> {
        bucket.put(&self.key(), serde_json::to_vec(self).unwrap_or_default().into()).await
    }

    /// Returns the state that [`Self::write`] would replace, if there is a valid one.
    ///
    /// # Errors
    /// If the object cannot be read.
    pub async fn read_stored(&self, bucket: &Bucket) -> Result<Option<Self>, BucketError> {
        match bucket.get(&self.key(), MAX_STATE_BYTES).await {
            Err(error) if error.is_not_found() => Ok(None),
            text => Ok(serde_json::from_slice(&text?).ok()),
        }
    }

    /// Returns the key of the stored state. Members in several clusters can have the same name, so that of a volume depends on its labels.
    pub fn key(&self) -> String {
        if !self.is_volume {
            return format!("{FOLDER}/{}.json", self.group);
        }
        let name = self.group.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        format!("{FOLDER}/{name}-{}-{:016x}.json", self.component, Labels::from_pairs(&self.labels).hash64())
    }

    /// Returns what an unreadable object may stand for: any samples up to shortly after it was `written`, in Unix ms.
    fn unknown(group: &str, written: i64) -> [Self; 2] {
        ["receive", "rule"].map(|component| Self {
            group: group.to_owned(),
            component: component.to_owned(),
            times: Some([0, written + COVERED]),
            running_at: written,
            ..Self::default()
        })
    }
}

/// Reads all objects.
///
/// # Errors
/// If the bucket cannot be read.
pub async fn read(bucket: &Bucket) -> Result<Flushed, BucketError> {
    let mut all = Flushed { read_at: bucket.now(), ..Flushed::default() };
    for object in bucket.list(FOLDER).await? {
        // S3 cuts off the fractions of a second.
        let written = object.modified + 1_000;
        let name = object.key.rsplit('/').next().unwrap_or_default();
        if let Some(group) = name.strip_suffix(".json") {
            let state = match bucket.get(&object.key, MAX_STATE_BYTES).await {
                Ok(text) => serde_json::from_slice(&text).map_err(|error| error.to_string()),
                Err(BucketError::NotFound { .. }) => continue,
                // An old object may be in an archive.
                Err(error @ (BucketError::TooLarge { .. } | BucketError::Refused { .. })) => Err(error.to_string()),
                Err(error) => return Err(error),
            };
            match state {
                Ok(state) => all.journals.push((state, written)),
                Err(error) => {
                    tracing::warn!(key = object.key, %error, "cannot read the state of a journal; delete the object if that is gone");
                    all.journals.extend(JournalState::unknown(group, written).map(|state| (state, written)));
                }
            }
        } else if bucket.now() - object.modified <= MAX_AGE {
            all.ids.push((name.to_owned(), written));
        }
    }
    Ok(all)
}
