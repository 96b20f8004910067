//! Facts about a bucket, its blocks and its compactors.

use crate::{Labels, Range};
use serde::{Deserialize, Serialize};

/// The folder of a bucket in which the rights of services are tried.
pub const FOLDER: &str = "farview/doctor";
/// The folder with a [`crate::Service`] as JSON for each running compactor. Compactors have no gRPC server, so stores pass their reports on.
pub const COMPACTORS: &str = "farview/doctor/compactors";
/// Interval at which a compactor writes its report, even if nothing has changed.
pub const REPORT_INTERVAL: i64 = 5 * 60_000;
/// Holes between blocks up to this length are ignored. A block may begin with its first sample.
pub const TOLERANCE: i64 = 10 * 60_000;
/// Time after its upload by which a compactor should have processed a block.
pub const PROCESSED_WITHIN: i64 = 86_400_000;

/// A bucket, as one service sees it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Bucket {
    /// Its name, or the path of a folder.
    pub name: String,
    /// The folder in it that the service uses; empty for the whole bucket.
    pub prefix: String,
    /// Difference between its clock and that of the service, or 0 if it is below 30 s.
    pub clock_ahead: i64,
    /// The first operation that the service needs and that has failed.
    pub failure: Option<Failure>,
    /// Whether it creates an object at most once. Only compactors try it.
    pub has_conditional_writes: Option<bool>,
    /// Its enabled lifecycle rules, if they can be read.
    pub lifecycle: Option<Vec<LifecycleRule>>,
    /// Whether it keeps deleted objects as old versions, if that can be read.
    pub is_versioned: Option<bool>,
}

/// A failed operation on a bucket.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Failure {
    /// `list`, `read`, `write` or `delete`.
    pub operation: String,
    /// Whether the bucket has denied it, as opposed to not answering.
    pub is_denied: bool,
    /// The error.
    pub error: String,
    /// Time of the first failure that is known.
    pub since: Option<i64>,
}

/// A lifecycle rule of S3.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LifecycleRule {
    /// Its name.
    pub id: String,
    /// The beginning of the keys to which it applies.
    pub prefix: String,
    /// Whether it applies only to objects with certain tags.
    pub needs_tags: bool,
    /// The time at which it deletes objects, such as `after 30 days`.
    pub deletes: Option<String>,
    /// The storage classes to which it moves objects.
    pub storage_classes: Vec<String>,
    /// The number of days after which it aborts uploads.
    pub aborts_uploads_after: Option<u32>,
    /// Whether it deletes old versions.
    pub deletes_versions: bool,
}

/// The content of a bucket, as a store has listed it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Inventory {
    /// All streams, also those that the store does not serve.
    pub streams: Vec<Stream>,
    /// The IDs of the compactors that work on this bucket.
    pub compactors: Vec<String>,
}

/// The blocks with the same external labels that are not marked for deletion.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Stream {
    /// The external labels.
    pub labels: Labels,
    /// The times that have a block in any resolution, sorted.
    pub stored: Vec<Range>,
    /// Those of the times that the flags of the store select.
    pub selected: Vec<Range>,
    /// The two raw blocks that have overlapped for the longest time.
    pub overlap: Option<Overlap>,
    /// Number of blocks that are not compacted although they are older than [`PROCESSED_WITHIN`].
    pub uncompacted: usize,
    /// The upload time of the first of them.
    pub uncompacted_since: Option<i64>,
    /// For each resolution, the oldest block that is long enough to be downsampled, older than [`PROCESSED_WITHIN`], and not downsampled.
    pub not_downsampled: Vec<NotDownsampled>,
}

/// Two blocks with samples of the same time from different sources.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Overlap {
    /// Their IDs.
    pub blocks: [String; 2],
    /// The common time.
    pub range: Range,
    /// The upload time of the later one.
    pub since: i64,
}

/// A block without a counterpart in the next resolution.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NotDownsampled {
    /// Its ID.
    pub block: String,
    /// Its resolution.
    pub resolution: i64,
    /// Its upload time.
    pub since: i64,
    /// Whether it has `no-downsample-mark.json`.
    pub is_marked: bool,
}

/// The state of a compactor.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Compactor {
    /// The last block that a compactor other than Farview's has created while this one runs, with the time of that.
    pub foreign_block: Option<(String, i64)>,
    /// The blocks that an operator has to look at.
    pub blocked: Vec<Blocked>,
}

/// A block that a compactor cannot process.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Blocked {
    /// Its ID.
    pub block: String,
    /// The reason.
    pub reason: String,
    /// The command that solves it.
    pub command: String,
    /// Time of the first failure, if it is known.
    pub since: Option<i64>,
}
