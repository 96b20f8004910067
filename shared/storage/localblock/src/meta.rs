//! `meta.json`: the metadata of a block.

use crate::{BlockId, LocalBlockError, Shared};
use farview_model::{ExternalLabels, Labels, TimeRange};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::path::Path;

/// Maximum size of `meta.json`, in bytes.
pub const MAX_META_BYTES: u64 = 16 << 20;

/// Contents of `meta.json`. Unknown fields are preserved.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BlockMeta {
    /// ID of the block.
    pub ulid: BlockId,
    /// Start of the time range in ms, inclusive.
    pub min_time: i64,
    /// End of the time range in ms, exclusive.
    pub max_time: i64,
    /// Statistics of the block.
    #[serde(default)]
    pub stats: Stats,
    /// Compaction history of the block.
    #[serde(default)]
    pub compaction: Compaction,
    /// Version of the format.
    pub version: u64,
    /// Fields added by Thanos. Blocks written by Prometheus do not have them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub thanos: Option<ThanosMeta>,
    /// Unknown fields.
    #[serde(flatten)]
    pub rest: Map<String, Value>,
}

/// Statistics of a block.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[allow(missing_docs, reason = "the names are self-explanatory")]
pub struct Stats {
    #[serde(skip_serializing_if = "is_zero")]
    pub num_samples: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub num_series: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub num_chunks: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub num_tombstones: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub num_float_samples: u64,
    #[serde(skip_serializing_if = "is_zero")]
    pub num_histogram_samples: u64,
    #[serde(flatten)]
    pub rest: Map<String, Value>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Compaction history of a block.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Compaction {
    /// Compaction level: 1 for a block that was cut from the head.
    pub level: u32,
    /// The level 1 blocks whose data the block contains.
    #[serde(deserialize_with = "nullable")]
    pub sources: Shared<Vec<BlockId>>,
    /// The blocks that were compacted into this one.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "nullable")]
    pub parents: Vec<Parent>,
    /// Whether a compaction of this block has failed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub failed: bool,
    /// Unknown fields.
    #[serde(flatten)]
    pub rest: Map<String, Value>,
}

/// A block that was compacted into another one.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs, reason = "the names are self-explanatory")]
pub struct Parent {
    pub ulid: BlockId,
    pub min_time: i64,
    pub max_time: i64,
}

/// Metadata that Thanos adds to a block.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ThanosMeta {
    /// Version of this section. 0 means 1.
    pub version: u64,
    /// External labels, which apply to all series of the block.
    #[serde(deserialize_with = "nullable")]
    pub labels: Shared<BTreeMap<String, String>>,
    /// Downsampling of the block.
    pub downsample: Downsample,
    /// Component that created the block.
    pub source: Source,
    /// Names of the segments.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "nullable")]
    pub segment_files: Shared<Vec<String>>,
    /// Files of the block.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "nullable")]
    pub files: Vec<BlockFile>,
    /// Largest series and chunk.
    #[serde(skip_serializing_if = "IndexStats::is_empty")]
    pub index_stats: IndexStats,
    /// Time of the upload, in the format of RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upload_time: Option<String>,
    /// The data of programs that build on Thanos.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub extensions: Option<crate::Extensions>,
    /// Unknown fields.
    #[serde(flatten)]
    pub rest: Map<String, Value>,
}

/// Downsampling of a block.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Downsample {
    /// Interval between samples in ms; 0 for raw data.
    pub resolution: i64,
}

/// Component that created a block, such as `sidecar`, `compactor` or `receive`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source(pub String);

impl Source {
    /// The sidecar.
    pub const SIDECAR: &str = "sidecar";
    /// The command `bucket upload-blocks`.
    pub const BUCKET_UPLOAD: &str = "bucket.upload";
    /// The command that repairs blocks.
    pub const BUCKET_REPAIR: &str = "bucket.repair";

    /// Returns whether the block was made from blocks in the bucket, so that it contains no new data.
    pub fn rewrites(&self) -> bool {
        matches!(self.0.as_str(), "compactor" | "compactor.repair" | Self::BUCKET_REPAIR | "bucket.rewrite")
    }
}

/// A file of a block.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct BlockFile {
    /// Path within the block.
    pub rel_path: String,
    /// Size in bytes; absent for `meta.json`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub size_bytes: u64,
    /// Hash of the contents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hash: Option<Box<Value>>,
}

/// Largest series and chunk of a block. Readers use these sizes to estimate how much to request.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct IndexStats {
    /// Size of the largest series in the index, in bytes; 0 if unknown.
    #[serde(skip_serializing_if = "is_zero")]
    pub series_max_size: u64,
    /// Size of the largest chunk, in bytes; 0 if unknown.
    #[serde(skip_serializing_if = "is_zero")]
    pub chunk_max_size: u64,
}

impl IndexStats {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Reads null as an empty value, because Go writes an empty list as null.
pub fn nullable<'de, D: serde::Deserializer<'de>, T: Default + Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

impl ThanosMeta {
    /// Lists the files of the block, as `farview_block::describe` returns them.
    pub fn set_files(&mut self, files: Vec<BlockFile>) {
        let segments = files.iter().filter_map(|file| file.rel_path.strip_prefix("chunks/"));
        self.segment_files = segments.map(str::to_owned).collect();
        self.files = files;
    }
}

impl BlockFile {
    /// Returns the entry of `meta.json`, which has no size.
    pub fn meta_json() -> Self {
        Self { rel_path: "meta.json".to_owned(), size_bytes: 0, hash: None }
    }
}

impl BlockMeta {
    /// Creates the metadata of a new level 1 block with the `files` that `farview_block::describe` returned. `range` is in ms, both
    /// ends inclusive.
    pub fn new(
        id: BlockId,
        range: TimeRange,
        stats: Stats,
        labels: &Labels,
        source: Source,
        files: Vec<BlockFile>,
    ) -> Self {
        let labels = labels.to_map().into();
        Self {
            ulid: id,
            min_time: range.mint,
            max_time: range.maxt.saturating_add(1),
            stats,
            compaction: Compaction { level: 1, sources: vec![id].into(), ..Compaction::default() },
            version: 1,
            thanos: Some(ThanosMeta { version: 1, labels, source, files, ..ThanosMeta::default() }),
            rest: Map::new(),
        }
    }

    /// Parses `meta.json`. `place` is its path in error messages.
    ///
    /// # Errors
    /// [`LocalBlockError::Meta`] if the text is not valid, has an unsupported version or contains an impossible time range.
    pub fn parse(bytes: &[u8], place: &str) -> Result<Self, LocalBlockError> {
        let wrong = |reason: String| LocalBlockError::Meta { path: place.into(), reason };
        if bytes.len() as u64 > MAX_META_BYTES {
            return Err(wrong(format!("its size of {} bytes exceeds the limit of {MAX_META_BYTES}", bytes.len())));
        }
        let mut meta: Self = serde_json::from_slice(bytes).map_err(|error| wrong(error.to_string()))?;
        // A copy has no spare capacity. Shrinking would keep the allocation.
        meta.compaction.sources = meta.compaction.sources.to_vec().into();
        meta.thanos.iter_mut().for_each(|thanos| thanos.files = thanos.files.to_vec());
        if meta.version != 1 {
            return Err(wrong(format!("unsupported version {}", meta.version)));
        }
        if let Some(version) = meta.thanos.as_ref().map(|thanos| thanos.version).filter(|version| *version > 1) {
            return Err(wrong(format!("unsupported version {version} of the section thanos")));
        }
        if meta.min_time > meta.max_time {
            return Err(wrong(format!("maxTime {} is before minTime {}", meta.max_time, meta.min_time)));
        }
        Ok(meta)
    }

    /// Reads the metadata of the block in a folder. Callers must compare the ULID with the name of the folder.
    ///
    /// # Errors
    /// [`LocalBlockError`] if `meta.json` cannot be read or is not valid.
    pub fn read(folder: &Path) -> Result<Self, LocalBlockError> {
        let path = folder.join("meta.json");
        let bytes = std::fs::read(&path).map_err(LocalBlockError::io(&path))?;
        Self::parse(&bytes, &path.display().to_string())
    }

    /// Returns the contents of `meta.json`.
    pub fn to_json(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let mut serializer =
            serde_json::Serializer::with_formatter(&mut out, serde_json::ser::PrettyFormatter::with_indent(b"\t"));
        // Numbers, strings and collections of them can always be serialised.
        self.serialize(&mut serializer).expect("block metadata can be serialised");
        out
    }

    /// Returns the time range in ms, both ends inclusive.
    pub fn range(&self) -> TimeRange {
        TimeRange::new(self.min_time, self.max_time.saturating_sub(1))
    }

    /// Returns the length of the time range, in ms.
    pub fn duration(&self) -> i64 {
        self.max_time.saturating_sub(self.min_time)
    }

    /// Returns the external labels.
    pub fn external_labels(&self) -> ExternalLabels {
        ExternalLabels::new(self.thanos.as_ref().map_or_else(Labels::empty, |t| Labels::from_pairs(&*t.labels)))
    }

    /// Returns the interval between samples in ms; 0 for raw data.
    pub fn resolution(&self) -> i64 {
        self.thanos.as_ref().map_or(0, |thanos| thanos.downsample.resolution)
    }

    /// Returns the sizes of the largest series and chunk.
    pub fn index_stats(&self) -> IndexStats {
        self.thanos.as_ref().map(|thanos| thanos.index_stats.clone()).unwrap_or_default()
    }

    /// Returns the time of the upload in ms since the epoch. If it is not recorded, this is the creation time of the block.
    pub fn upload_time(&self) -> i64 {
        let said = self.thanos.as_ref().and_then(|thanos| thanos.upload_time.as_deref());
        let said = said.and_then(|text| text.parse::<jiff::Timestamp>().ok()).map(|time| time.as_millisecond());
        said.filter(|time| *time > 0).unwrap_or_else(|| self.ulid.time())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const PLAIN: &str = r#"{"ulid":"01ARZ3NDEKTSV4RRFFQ69G5FAV","minTime":1,"maxTime":7200000,"stats":{"numSamples":5,"numFloatSamples":5},"compaction":{"level":1,"sources":["01ARZ3NDEKTSV4RRFFQ69G5FAV"],"hints":["from-out-of-order"]},"version":1,"new":{"x":1}}"#;

    #[test]
    fn numbers_in_unknown_fields_are_preserved_exactly() {
        let text = PLAIN.replace(r#"{"x":1}"#, "4.0998999999999996e+35");
        let json = BlockMeta::parse(text.as_bytes(), "x").unwrap().to_json();
        assert!(String::from_utf8(json).unwrap().contains("4.0998999999999996e+35"));
    }

    #[test]
    fn unknown_fields_are_preserved() {
        let mut meta = BlockMeta::parse(PLAIN.as_bytes(), "x").unwrap();
        assert_eq!((meta.range(), meta.resolution()), (TimeRange::new(1, 7_199_999), 0));
        assert_eq!(meta.upload_time(), 1_469_922_850_259);
        let before: Value = serde_json::from_str(PLAIN).unwrap();
        assert_eq!(serde_json::from_slice::<Value>(&meta.to_json()).unwrap(), before);
        meta.thanos = Some(ThanosMeta {
            version: 1,
            labels: Shared::from_iter([("a".into(), "b".into())]),
            ..Default::default()
        });
        let again = BlockMeta::parse(&meta.to_json(), "x").unwrap();
        assert_eq!(again, meta);
        assert_eq!(again.external_labels().labels().get("a"), Some("b"));
    }

    #[test]
    fn invalid_metadata_is_rejected_with_its_path() {
        for (text, reason) in [
            ("", "EOF"),
            ("{}", "ulid"),
            (&PLAIN.replace("\"version\":1", "\"version\":9"), "version 9"),
            (&PLAIN.replace("\"maxTime\":7200000", "\"maxTime\":0"), "maxTime 0"),
            (&PLAIN.replace("\"ulid\":\"0", "\"ulid\":\"../0"), "not a ULID"),
            (&PLAIN.replace("\"new\":{\"x\":1}", "\"thanos\":{\"version\":3}"), "version 3"),
        ] {
            let error = BlockMeta::parse(text.as_bytes(), "b/meta.json").unwrap_err().to_string();
            assert!(error.starts_with("b/meta.json") && error.contains(reason), "{error}");
        }
    }

    proptest! {
        #[test]
        fn never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..300), at in 0..PLAIN.len(), byte: u8) {
            let _ = BlockMeta::parse(&bytes, "x");
            let mut changed = PLAIN.as_bytes().to_vec();
            changed[at] = byte;
            let _ = BlockMeta::parse(&changed, "x");
        }
    }
}
