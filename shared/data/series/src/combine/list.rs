//! The chunks of one source.

use super::lane::Lane;
use super::schedule::Schedule;
use crate::{AggrChunk, Reading, Source};
use farview_model::TimeRange;
use smallvec::SmallVec;

/// Chunks of one source, sorted by mint.
#[derive(Debug)]
pub(crate) struct List<'a> {
    pub(crate) chunks: SmallVec<&'a AggrChunk, 16>,
    /// `None` if the origin is unknown. The chunks may then belong to several replicas.
    pub(crate) source: Option<&'a Source>,
    /// Resolution of the data, in ms; 0 for raw samples.
    pub(super) resolution: i64,
    /// Interval between samples, in ms; `None` if there are too few to determine it.
    pub(super) interval: Option<i64>,
    /// Whether the source is scraped less often than others with the same resolution.
    pub(super) is_slow: bool,
    /// Whether it has the chunks of a source with fewer replica labels too, as a [share](super::shares).
    pub(super) has_shares: bool,
    /// Whether receivers that divide series have some samples of this one.
    pub(super) may_be_share: bool,
    /// See [`Samples::may_have_two_servers`](farview_model::Samples::may_have_two_servers).
    pub(crate) may_have_two_servers: bool,
    /// The times at which it may be a [share](super::shares::limit_intervals), each with the longest possible scrape interval in ms.
    /// They are sorted by their start.
    pub(super) limits: Vec<(TimeRange, i64)>,
    /// Whether it overlaps such a share with gaps. It is then the more complete one, and comes first.
    pub(super) is_merged: bool,
    /// The scrape times of chunks of unknown origin, if replicas have to be distinguished by them.
    pub(super) schedule: Option<Schedule>,
}

impl<'a> List<'a> {
    pub(super) fn new(source: Option<&'a Source>, resolution: i64) -> Self {
        Self {
            chunks: SmallVec::new(),
            source,
            resolution,
            interval: None,
            is_slow: false,
            has_shares: false,
            may_be_share: false,
            may_have_two_servers: false,
            limits: Vec::new(),
            is_merged: false,
            schedule: None,
        }
    }

    /// Returns a lane with its raw samples. `default_interval` applies where they are too few to show the scrape interval, in ms.
    pub(super) fn lane(&self, default_interval: i64) -> Lane<'a> {
        let mut lane = Lane::of_chunks(&self.chunks, Reading::Average, default_interval);
        lane.has_shares = self.has_shares;
        lane.may_be_merged = self.source.is_none();
        lane.may_be_share = self.may_be_share;
        lane.is_of_server = self.source.is_some() && !self.is_of_ruler();
        lane.limits.clone_from(&self.limits);
        lane
    }

    /// Takes over the chunks of another list. `may_be_other_server` says that they need not have the same sender.
    pub(super) fn absorb(&mut self, other: Self, may_be_other_server: bool) {
        self.may_have_two_servers |= other.may_have_two_servers || may_be_other_server;
        self.chunks.extend(other.chunks);
        self.chunks.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
    }

    pub(super) fn is_of_ruler(&self) -> bool {
        self.source.is_some_and(|source| source.replica.iter().any(|(name, value)| Source::is_ruler_label(name, value)))
    }

    /// Returns whether a receiver of Thanos has stored some of its chunks.
    pub(super) fn is_of_thanos_receiver(&self) -> bool {
        self.chunks.iter().filter_map(|chunk| chunk.source.as_ref()).any(|source| source.is_of_thanos_receiver)
    }

    /// Returns whether a chunk begins after the end of the list.
    pub(super) fn has_room(&self, chunk: &AggrChunk) -> bool {
        self.chunks.last().is_none_or(|last| last.maxt < chunk.mint)
    }
}
