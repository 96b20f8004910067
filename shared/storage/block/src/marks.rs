//! Marks: small files in the folder of a block that request or prevent operations on it.

use crate::BlockId;
use serde::{Deserialize, Serialize};

/// A file that marks a block.
pub trait MarkFile: Serialize + for<'de> Deserialize<'de> {
    /// Name of the file in the folder of the block.
    const NAME: &'static str;
}

/// Requests the deletion of a block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletionMark {
    /// The block.
    pub id: BlockId,
    /// Version of the format: 1.
    pub version: u64,
    /// Reason, as free text.
    #[serde(default)]
    pub details: String,
    /// Time of the request, in seconds since the epoch.
    pub deletion_time: i64,
}

impl DeletionMark {
    /// The time in the mark of a block that stores must ignore at once, in ms. They would otherwise serve it for a day.
    pub const LONG_AGO: i64 = 1_000;

    /// Creates a mark. `time` is in ms.
    pub fn new(id: BlockId, reason: &MarkReason, time: i64) -> Self {
        Self { id, version: 1, details: reason.text(), deletion_time: time.div_euclid(1_000) }
    }

    /// Returns the reason.
    pub fn reason(&self) -> MarkReason {
        let successor = REPLACED_BY.iter().find_map(|start| self.details.strip_prefix(start));
        match self.details.as_str() {
            EXPIRED => MarkReason::Expired,
            OUTDATED => MarkReason::Outdated,
            text if successor.is_some() || REPLACED.contains(&text) => {
                MarkReason::ReplacedBy(successor.and_then(|id| id.parse().ok()))
            }
            text => MarkReason::Order(text.to_owned()),
        }
    }
}

/// The texts before the ID of a replacement. The first one is written, and `verify` of released versions has written the others.
const REPLACED_BY: [&str; 3] = ["replaced by block ", "rewritten as ", "compacted from the same blocks as "];
/// The texts of Thanos' compactor, which do not name the replacement.
const REPLACED: [&str; 2] = ["source of compacted block", "outdated block"];
/// The same as in Thanos.
const EXPIRED: &str = "block exceeding retention";
const OUTDATED: &str = "its blocks or the settings of roll-ups have changed";

/// The reason for a deletion mark.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MarkReason {
    /// Another block has its data. It is deleted only while that is true.
    ReplacedBy(Option<BlockId>),
    /// It is past its retention.
    Expired,
    /// It is a roll-up that is made again.
    Outdated,
    /// An operator or a tool has ordered the deletion, with this text.
    Order(String),
}

impl MarkReason {
    fn text(&self) -> String {
        match self {
            Self::ReplacedBy(Some(id)) => format!("{}{id}", REPLACED_BY[0]),
            Self::ReplacedBy(None) => REPLACED[0].to_owned(),
            Self::Expired => EXPIRED.to_owned(),
            Self::Outdated => OUTDATED.to_owned(),
            Self::Order(text) => text.clone(),
        }
    }
}

/// Excludes a block from compaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoCompactMark {
    /// The block.
    pub id: BlockId,
    /// Version of the format: 1.
    pub version: u64,
    /// Reason, as free text.
    #[serde(default)]
    pub details: String,
    /// Time of the decision, in seconds since the epoch.
    pub no_compact_time: i64,
    /// Reason, as one of Thanos' keywords, such as `manual`.
    pub reason: String,
}

/// Excludes a block from downsampling.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoDownsampleMark {
    /// The block.
    pub id: BlockId,
    /// Version of the format: 1.
    pub version: u64,
    /// Reason, as free text.
    #[serde(default)]
    pub details: String,
    /// Time of the decision, in seconds since the epoch.
    pub no_downsample_time: i64,
    /// Reason, as one of Thanos' keywords, such as `manual`.
    pub reason: String,
}

impl MarkFile for DeletionMark {
    const NAME: &'static str = "deletion-mark.json";
}

impl MarkFile for NoCompactMark {
    const NAME: &'static str = "no-compact-mark.json";
}

impl MarkFile for NoDownsampleMark {
    const NAME: &'static str = "no-downsample-mark.json";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_texts_of_released_versions_keep_their_meaning() {
        let id: BlockId = "01ARZ3NDEKTSV4RRFFQ69G5FAV".parse().unwrap();
        for (text, reason) in [
            ("replaced by block 01ARZ3NDEKTSV4RRFFQ69G5FAV", MarkReason::ReplacedBy(Some(id))),
            ("source of compacted block", MarkReason::ReplacedBy(None)),
            ("block exceeding retention", MarkReason::Expired),
            ("its blocks or the settings of roll-ups have changed", MarkReason::Outdated),
            ("block rewritten", MarkReason::Order("block rewritten".to_owned())),
        ] {
            let mark = DeletionMark::new(id, &reason, 1_999);
            assert_eq!((mark.details.as_str(), mark.reason(), mark.deletion_time), (text, reason, 1));
        }
    }
}
