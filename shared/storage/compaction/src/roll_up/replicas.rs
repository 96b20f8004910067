//! Brings the replicas of a series together if their replica labels are labels of the series, as those of pushed samples can be.
//!
//! Replicas must be deduplicated before pods are added up. Otherwise the totals of two shards look like those of two replicas.
//!
//! The index is sorted by labels, so other series can lie between two replicas: `{pod="p", replica="0", status="500"}` lies between
//! `{pod="p", replica="0", status="200"}` and `{pod="p", replica="1", status="200"}`. But all of them begin with the same labels before the
//! replica label. So a series is held until one with another beginning arrives.

use super::groups::Key;
use super::runs::{put_pieces, take_pieces};
use crate::CompactionError;
use crate::input::InputChunk;
use crate::join::Joiner;
use crate::spool::Spool;
use farview_tsdb::index::Scratch;
use hashbrown::HashMap;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Maximum size of the chunks with one beginning that are kept in memory, in bytes.
const BUFFER: usize = 4 << 20;
/// Estimated memory of a held series in addition to its labels, in bytes.
const SERIES_BYTES: usize = 128;

/// A series with the chunks of all its replicas.
pub(super) struct United {
    /// Without the replica labels.
    pub(super) labels: Key,
    /// The symbols of the names of its replica labels.
    pub(super) replica_labels: BTreeSet<u32>,
    pub(super) pieces: Vec<InputChunk>,
}

/// The series whose labels have the same beginning.
struct Neighbours {
    beginning: Key,
    chunks: Spool,
    /// The names of the replica labels of each series, and the places of its chunks.
    series: BTreeMap<Key, (BTreeSet<u32>, Vec<Range<usize>>)>,
    /// The memory of `series`, in bytes.
    size: usize,
}

/// The series that may have further replicas.
pub(super) struct Replicas {
    /// The symbols of the names of the replica labels.
    names: BTreeSet<u32>,
    folder: PathBuf,
    /// Maximum memory of the labels with one beginning, in bytes.
    limit: usize,
    /// Each beginning continues the one before it.
    held: Vec<Neighbours>,
    /// The number of the [`Joiner`]'s input for each block and replica.
    inputs: HashMap<(usize, Key), usize>,
}

impl Replicas {
    /// Returns `None` without replica labels.
    pub(super) fn new(names: BTreeSet<u32>, folder: &Path, limit: usize) -> Option<Self> {
        let folder = folder.to_owned();
        (!names.is_empty()).then(|| Self { names, folder, limit, held: Vec::new(), inputs: HashMap::new() })
    }

    /// Passes on the series that can have no replica from `next` on. The empty labels come after all series.
    pub(super) fn release(
        &mut self,
        next: &[(u32, u32)],
        mut each: impl FnMut(United) -> Result<(), CompactionError>,
    ) -> Result<(), CompactionError> {
        while let Some(done) = self.held.pop_if(|last| next.is_empty() || !next.starts_with(&last.beginning)) {
            for (labels, (replica_labels, places)) in done.series {
                let mut pieces = Vec::new();
                for place in places {
                    take_pieces(done.chunks.bytes_at(place.start, place.len())?.into_owned().into(), &mut pieces)?;
                }
                each(United { labels, replica_labels, pieces })?;
            }
        }
        Ok(())
    }

    /// Holds a series, after [`Replicas::release`] for its labels.
    pub(super) fn hold(
        &mut self,
        labels: &Key,
        pieces: &mut [InputChunk],
        joiner: &mut Joiner,
    ) -> Result<(), CompactionError> {
        let (replica, others): (Key, Key) = labels.iter().partition(|(name, _)| self.names.contains(name));
        for piece in &mut *pieces {
            let entry = self.inputs.entry((piece.input, replica.clone()));
            piece.input = *entry.or_insert_with(|| joiner.add_replica(piece.input, &replica));
        }
        let beginning = &labels[..labels.partition_point(|(name, _)| Some(name) < self.names.first())];
        let mut own = self.held.pop_if(|last| last.beginning == beginning).unwrap_or_else(|| Neighbours {
            beginning: beginning.to_vec(),
            chunks: Spool::new(&self.folder, BUFFER),
            series: BTreeMap::new(),
            size: 0,
        });
        let mut record = Vec::new();
        put_pieces(&mut record, pieces);
        own.size += SERIES_BYTES + size_of_val(&others[..]);
        if own.size > self.limit {
            return Err(CompactionError::Memory { needed: 4 * own.size as u64, limit: 4 * self.limit as u64 });
        }
        let (names, places) = own.series.entry(others).or_default();
        names.extend(replica.iter().map(|(name, _)| name));
        places.push(own.chunks.size()..own.chunks.size() + record.len());
        own.chunks.add(&record)?;
        self.held.push(own);
        Ok(())
    }
}
