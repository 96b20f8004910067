//! Blocks of Prometheus that do not reach the bucket.

use crate::BlockId;
use farview_model::TimeRange;
use farview_model::time::rfc3339;
use std::fmt;

/// A block that is not uploaded, although the bucket lacks its samples.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeftOut {
    /// The block. For [`Reason::Gap`], the last block that was uploaded.
    pub block: BlockId,
    /// Its time range, in ms.
    pub range: TimeRange,
    /// Why it is not uploaded.
    pub reason: Reason,
}

/// The reason why a block is not uploaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// Prometheus compacted it before the uploads began.
    History,
    /// It is compacted, and overlaps with this block of another origin.
    Overlap(BlockId),
    /// Prometheus deleted it while it waited for its upload.
    Deleted,
    /// Prometheus wrote and deleted blocks while no shipper ran. Their IDs are unknown.
    Gap,
    /// It was uploaded, and the bucket no longer has it.
    Vanished,
    /// The bucket lacks a part of it, and series were deleted from the other part.
    UndoesDeletion,
}

impl fmt::Display for LeftOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let from = rfc3339(self.range.mint);
        let to = rfc3339(self.range.maxt.saturating_add(1));
        match self.reason {
            Reason::Gap => write!(f, "the blocks after {} (about {from} to {to}) are not uploaded: ", self.block)?,
            _ => write!(f, "block {} ({from} to {to}) is not uploaded: ", self.block)?,
        }
        match self.reason {
            Reason::History => f.write_str(
                "Prometheus compacted it before the uploads began; set --shipper.upload-compacted to upload it",
            ),
            Reason::Overlap(other) => write!(
                f,
                "it overlaps with block {other} in the bucket, which has the same external labels and other sources; upload it with other labels"
            ),
            Reason::Deleted => f.write_str(
                "Prometheus deleted it first; give Prometheus a retention that outlasts outages of the bucket",
            ),
            Reason::Vanished => f.write_str(
                "the bucket has lost it since its upload; restore a backup, or else remove thanos.shipper.json from the data folder and restart the sidecar",
            ),
            Reason::UndoesDeletion => f.write_str(
                "the bucket lacks a part of it, but an upload would bring back deleted series; to upload it, remove thanos.shipper.json from the data folder, restart the sidecar, and delete these series again",
            ),
            Reason::Gap => f.write_str(
                "Prometheus deleted them while the sidecar was stopped; give Prometheus a retention that outlasts outages of the sidecar",
            ),
        }
    }
}
