//! Combines downsampled data with each other and with raw samples.
//!
//! A window cannot be divided, so gaps cannot be filled sample by sample. Instead, all data are cut into [`piece`]s, and each window gets
//! the pieces that have the most samples and do not overlap ([`choice`]). Counters continue across sources ([`totals`]).
//!
//! For example, the replica `a` has 7 samples in a window, and `b` has 10. The window gets the aggregates of `b`, although `a` is the first
//! source.
//!
//! The invariant: a window counts each sample at most once. Where that cannot be known, the window is marked as uncertain, and the answer says so.

mod choice;
mod piece;
pub(crate) mod single;
mod totals;

use super::columns::{Columns, is_stale_marker};
use crate::reading::window_end;
use crate::{AggrChunk, ChunkData, Reading};
use choice::Choice;
use farview_model::downsampled::{Window, whole_windows};
use farview_model::{Labels, Samples, TimeRange};
use farview_tsdb::ChunkError;
use piece::{Counts, Piece, RAW};
use std::sync::Arc;

/// The data of one series from all sources.
pub(crate) struct Sources<'a> {
    reading: Reading,
    /// Whether the series is a counter of deltas. Late samples add to its growth, unlike those of an ordinary counter.
    pub(crate) has_deltas: bool,
    /// The raw samples, followed by the downsampled data in order of preference.
    tracks: Vec<Track<'a>>,
}

/// Chunks of one replica and resolution that follow each other.
#[derive(Default)]
struct Track<'a> {
    /// `None` if the replica is unknown, or if raw samples come from several.
    replica: Option<&'a Labels>,
    /// See [`Source::is_of_thanos_receiver`](crate::Source::is_of_thanos_receiver).
    is_of_thanos_receiver: bool,
    resolution: i64,
    columns: Columns,
    pieces: Vec<Piece>,
}

fn replica(chunk: &AggrChunk) -> Option<&Labels> {
    chunk.source.as_deref().map(|source| &source.replica)
}

impl<'a> Sources<'a> {
    /// Decodes the downsampled ones of `chunks`, which must be sorted by mint.
    pub(crate) fn new(
        chunks: impl Iterator<Item = &'a AggrChunk> + Clone,
        reading: Reading,
    ) -> Result<Self, ChunkError> {
        let mut raw = chunks.clone().filter(|chunk| matches!(chunk.data, ChunkData::Raw(_))).map(replica);
        let only = raw.next().flatten().filter(|first| raw.all(|other| other == Some(*first)));
        let mut tracks = vec![Track { replica: only, ..Track::default() }];
        for chunk in chunks {
            let ChunkData::Aggregated(parts) = &chunk.data else { continue };
            let Some(counts) = Counts::new(chunk, parts)? else { continue };
            let replica = replica(chunk);
            let resolution = counts.resolution;
            let fits = |track: &Track<'_>| {
                (track.replica, track.resolution) == (replica, resolution)
                    && track.pieces.last().is_none_or(|last| counts.follows(last))
            };
            let number = tracks.iter().position(fits).unwrap_or(tracks.len());
            if number == tracks.len() {
                tracks.push(Track { replica, resolution, ..Track::default() });
            }
            let Track { columns, pieces, is_of_thanos_receiver, .. } = &mut tracks[number];
            *is_of_thanos_receiver |= chunk.source.as_ref().is_some_and(|source| source.is_of_thanos_receiver);
            let begin = columns.len();
            // The pieces have the counts. The sums tell late samples from copies.
            let values = if reading == Reading::Count && parts.sum.is_some() { Reading::Sum } else { reading };
            values.read_stored(parts, TimeRange::ALL, &mut columns.samples)?;
            columns.settle();
            counts.add_pieces(reading, columns, begin, pieces);
        }
        tracks.sort_by_key(|track| (track.resolution, track.replica.is_none_or(Labels::is_empty), track.replica));
        for (number, track) in tracks.iter_mut().enumerate() {
            track.pieces.iter_mut().for_each(|piece| piece.track = number);
        }
        Ok(Self { reading, has_deltas: false, tracks })
    }

    /// Returns whether the downsampled data may come from several replicas.
    pub(crate) fn has_downsampled_replicas(&self) -> bool {
        (RAW + 2..self.tracks.len()).any(|track| !self.is_same_replica(RAW + 1, track))
    }

    fn is_same_replica(&self, a: usize, b: usize) -> bool {
        self.tracks[a].replica.is_some() && self.tracks[a].replica == self.tracks[b].replica
    }

    /// Adds the combined raw samples of all replicas.
    pub(crate) fn add_raw(&mut self, samples: Samples) {
        let columns = Columns::of_samples(samples);
        let ends = self.tracks.iter().filter_map(|track| track.pieces.last());
        let end = ends.map(|last| whole_windows(last.span, i64::MAX).maxt).max().unwrap_or(i64::MIN);
        let contested = columns.samples.timestamps.partition_point(|t| *t <= end);
        let piece = |first: usize, last: usize| {
            let count = if is_stale_marker(columns.value(first)) { 0.0 } else { 1.0 };
            Piece::raw(TimeRange::new(columns.time(first), columns.time(last)), first, count)
        };
        // The samples after the last window need no choice, and are one piece.
        let rest = (contested < columns.len()).then(|| piece(contested, columns.len() - 1));
        self.tracks[RAW].pieces = (0..contested).map(|at| piece(at, at)).chain(rest).collect();
        self.tracks[RAW].columns = columns;
    }

    /// Appends the samples and windows in `range` to `out`. Returns false, and appends nothing, if the raw samples are complete.
    pub(crate) fn combine(&self, range: TimeRange, out: &mut Samples) -> bool {
        let Choice { pieces, outdated } = Choice::new(self);
        let times = self.timestamps(&pieces);
        let before = out.windows.len();
        out.windows.reserve(pieces.len());
        let windows = pieces.iter().zip(&times).filter(|(piece, _)| piece.track != RAW || piece.is_uncertain);
        out.windows.extend(windows.filter_map(|(piece, t)| self.window(piece, *t, range)));
        if out.windows.len() == before {
            return false;
        }
        if self.reading.is_counter() {
            totals::combine(self, &pieces, &outdated, range, out);
            return true;
        }
        for (piece, t) in pieces.iter().zip(times) {
            let columns = &self.tracks[piece.track].columns;
            if piece.track == RAW && piece.span.mint < piece.span.maxt {
                let times = &columns.samples.timestamps;
                let begin = times.partition_point(|t| *t < range.mint).max(piece.at);
                columns.copy(begin..times.partition_point(|t| *t <= range.maxt).max(begin), out);
            } else if range.contains(t) {
                match columns.histogram(piece.at) {
                    _ if self.reading == Reading::Count && piece.track != RAW => out.push(t, piece.count),
                    Some(histogram) => out.push_histogram_with_start(t, Arc::clone(histogram), columns.start(piece.at)),
                    None => out.push_with_start(t, columns.value(piece.at), columns.start(piece.at)),
                }
            }
        }
        true
    }

    /// Adds the windows in `range` to samples that another algorithm has chosen.
    pub(crate) fn describe(&self, range: TimeRange, out: &mut Samples) {
        for Track { pieces, .. } in &self.tracks {
            let windows = pieces.iter().zip(self.timestamps(pieces));
            out.windows.extend(windows.filter_map(|(piece, t)| self.window(piece, t, range)));
        }
        out.windows.sort_by_key(|window| window.t);
        out.windows.dedup_by_key(|window| window.t);
    }

    /// Returns strictly increasing timestamps for pieces, corrected as described in [`reading`](crate::reading).
    fn timestamps(&self, pieces: &[Piece]) -> Vec<i64> {
        let mut times = vec![0; pieces.len()];
        let mut next = i64::MAX;
        for (piece, t) in pieces.iter().zip(&mut times).rev() {
            let stored = if piece.track == RAW { piece.span.mint } else { piece.span.maxt };
            let moves = piece.track != RAW && !self.reading.is_counter() && window_end(stored) < next;
            next = if moves { window_end(stored) } else { stored.min(next.saturating_sub(1)) };
            *t = next;
        }
        times
    }

    /// Describes a piece whose sample is at `t`, if it reaches into `range`.
    fn window(&self, piece: &Piece, t: i64, range: TimeRange) -> Option<Window> {
        let Piece { span, count, is_uncertain, is_cut, .. } = *piece;
        let span = TimeRange::new(span.mint + i64::from(is_cut), span.maxt);
        let resolution = self.tracks[piece.track].resolution;
        let window = Window { span, t, count, resolution, is_uncertain, has_deltas: self.has_deltas };
        (t >= range.mint && span.mint <= range.maxt).then_some(window)
    }
}
