//! The data of a leaf, in enough detail to decide whether it has all samples of a time range.

use crate::info::{labels_from_proto, labels_to_proto};
use farview_model::{Labels, TimeRange};
use farview_proto::farview;

/// The data of an endpoint with the same external labels.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holding {
    /// The external labels.
    pub labels: Labels,
    /// The endpoint has no samples outside of these extents. They may overlap.
    pub extents: Vec<Extent>,
}

/// A time range in which an endpoint may have samples.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Extent {
    /// The time range in ms, inclusive.
    pub range: TimeRange,
    /// Resolution in ms; 0 for raw data.
    pub resolution: i64,
    /// The slot of the blocks. It has a meaning only for stores that divide the blocks.
    pub slot: u8,
    /// The IDs of the source blocks, if this is a finished block of Prometheus. A store with these sources has all of its samples.
    pub sources: Vec<String>,
}

impl Extent {
    /// Creates an extent of raw data whose sources are unknown.
    pub fn raw(range: TimeRange) -> Self {
        Self { range, resolution: 0, slot: 0, sources: Vec::new() }
    }
}

impl Holding {
    /// Converts the protobuf message.
    pub fn from_proto(holding: farview::Holding) -> Self {
        let extent = |extent: farview::Extent| Extent {
            range: TimeRange::new(extent.min_time, extent.max_time),
            resolution: extent.resolution,
            slot: extent.slot as u8,
            sources: extent.sources,
        };
        Self {
            labels: holding.labels.as_ref().map(labels_from_proto).unwrap_or_default(),
            extents: holding.extents.into_iter().map(extent).collect(),
        }
    }

    /// Converts the holding to protobuf.
    pub fn to_proto(&self) -> farview::Holding {
        let extent = |extent: &Extent| farview::Extent {
            min_time: extent.range.mint,
            max_time: extent.range.maxt,
            resolution: extent.resolution,
            slot: extent.slot.into(),
            sources: extent.sources.clone(),
        };
        farview::Holding {
            labels: Some(labels_to_proto(&self.labels)),
            extents: self.extents.iter().map(extent).collect(),
        }
    }
}
