//! The smallest parts of a series that can be used or omitted.

use crate::chunk_series::Aggregated;
use crate::combine::columns::Columns;
use crate::{AggrChunk, Reading};
use farview_model::downsampled::whole_windows;
use farview_model::{Resolution, Samples, TimeRange};
use farview_tsdb::ChunkError;

/// Index of the track with the raw samples.
pub(super) const RAW: usize = 0;
pub(super) const FIVE_MINUTES: i64 = Resolution::FiveMinutes.millis();
pub(super) const HOUR: i64 = Resolution::OneHour.millis();

/// A raw sample, or the part of a window that is in one chunk.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Piece {
    pub(super) track: usize,
    /// Index of the value in the columns of the track.
    pub(super) at: usize,
    /// The time that contains the raw samples. It ends at the stored timestamp.
    pub(super) span: TimeRange,
    /// Number of raw samples, without stale markers.
    pub(super) count: f64,
    /// Number of samples in a window without missed scrapes; 0 if it is unknown.
    pub(super) full: f64,
    /// See [`Window`](farview_model::downsampled::Window).
    pub(super) is_uncertain: bool,
    /// Whether it is the first window after a deletion, which [begins](crate::cut) 1 ms after `span`. It may have a sample of that time.
    pub(super) is_cut: bool,
}

impl Piece {
    pub(super) fn raw(span: TimeRange, at: usize, count: f64) -> Self {
        Self { track: RAW, at, span, count, full: 0.0, is_uncertain: false, is_cut: false }
    }
}

/// Returns the window that contains `t`.
pub(super) fn window_at(t: i64, resolution: i64) -> TimeRange {
    whole_windows(TimeRange::new(t, t), resolution)
}

/// Returns the resolution of a chunk in ms, given the times of its windows and of its first raw sample.
pub(super) fn resolution(chunk: &AggrChunk, parts: &Aggregated, times: &[i64], start: Option<i64>) -> i64 {
    let Some((_, closed)) = times.split_last() else { return FIVE_MINUTES };
    // Thanos' stores do not name the resolution. The estimate from the length of a chunk fails for short chunks and sparse series.
    let named = chunk.source.as_ref().map_or_else(|| chunk.resolution(), |source| source.resolution);
    let ends_hours = closed.iter().all(|t| t.rem_euclid(HOUR) == HOUR - 1);
    let is_long = times[times.len() - 1].saturating_sub(times[0]) > FIVE_MINUTES;
    let is_hourly = match start {
        _ if parts.count.is_none() => named >= HOUR,
        // A series can begin in the last five minutes of an hour, so a late start does not show a finer resolution.
        Some(start) => {
            let starts_early = start < window_at(times[0], FIVE_MINUTES).mint;
            ends_hours && (named >= HOUR || starts_early || chunk.source.is_none() && is_long)
        }
        None => ends_hours && (named >= HOUR || is_long),
    };
    if is_hourly { HOUR } else { FIVE_MINUTES }
}

/// The windows of a chunk, at least one, with their numbers of samples.
pub(super) struct Counts {
    times: Vec<i64>,
    counts: Vec<f64>,
    /// Time of the first raw sample, if it is known.
    start: Option<i64>,
    /// In ms.
    pub(super) resolution: i64,
}

impl Counts {
    /// Decodes the counts. Without that aggregate, each window counts as one sample.
    pub(super) fn new(chunk: &AggrChunk, parts: &Aggregated) -> Result<Option<Self>, ChunkError> {
        let mut samples = Samples::default();
        parts.iter().take(1).try_for_each(|part| part.decode_counter(TimeRange::ALL, &mut samples))?;
        let Samples { timestamps: mut times, values: mut counts, .. } = Columns::of_samples(samples).samples;
        if parts.count.is_none() {
            times.dedup();
            counts = vec![1.0; times.len()];
        }
        let Some(first) = times.first() else { return Ok(None) };
        // A released version has lost the start where it has deleted samples. A window with several samples cannot begin at its end.
        let start =
            parts.start(*first).filter(|start| start < first || counts.first().is_none_or(|count| *count <= 1.0));
        Ok(Some(Self { resolution: resolution(chunk, parts, &times, start), times, counts, start }))
    }

    /// Returns whether the chunk begins after a piece.
    pub(super) fn follows(&self, last: &Piece) -> bool {
        let fits = || {
            // Two parts of a window have no more samples than a whole one.
            let full = self.full().max(last.full);
            last.span.maxt < window_at(self.times[0], self.resolution).mint
                || full == 0.0
                || last.count + self.counts[0] <= full + 1.0
        };
        self.start.map_or_else(|| last.span.maxt < self.times[0] && fits(), |start| last.span.maxt < start)
    }

    /// Returns the number of samples in a window without missed scrapes, or 0.
    fn full(&self) -> f64 {
        let [_, inner @ .., _] = &self.counts[..] else { return 0.0 };
        let mut inner = inner.to_vec();
        inner.sort_unstable_by(f64::total_cmp);
        let Some(median) = inner.get(inner.len() / 2) else { return 0.0 };
        // If the scrape interval does not divide the window, two counts alternate.
        let lower = inner[inner.len() / 4];
        if lower + 1.0 == *median { lower } else { *median }
    }

    /// Appends a piece for each window that has a value in `columns`, where the chunk begins at index `at`.
    pub(super) fn add_pieces(&self, reading: Reading, columns: &Columns, mut at: usize, out: &mut Vec<Piece>) {
        let full = self.full();
        out.reserve(self.times.len());
        for (i, (t, count)) in self.times.iter().copied().zip(self.counts.iter().copied()).enumerate() {
            while at < columns.len() && columns.time(at) < t {
                at += 1;
            }
            if !reading.is_counter() && (at == columns.len() || columns.time(at) != t) {
                continue;
            }
            let start = match self.start {
                Some(start) if i == 0 => start,
                // An estimate that is too late lets pieces overlap, which only matters if they are added up.
                None if i == 0 && full > 0.0 && !reading.is_cumulative() => {
                    t.saturating_sub((count / full * self.resolution as f64 - 1.0) as i64)
                }
                _ => i64::MIN,
            };
            let free = out.last().map_or(i64::MIN, |last| last.span.maxt.saturating_add(1));
            let first = window_at(t, self.resolution).mint.max(start).max(free).min(t);
            let is_cut = first == start && first > free && first < t && first.rem_euclid(FIVE_MINUTES) == 1;
            let span = TimeRange::new(first - i64::from(is_cut), t);
            out.push(Piece { full, is_cut, ..Piece::raw(span, at, count) });
        }
    }
}
