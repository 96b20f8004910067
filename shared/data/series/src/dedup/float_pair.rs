//! The penalty algorithm for two replicas of floats, the most common case. While the current replica has no gap, its
//! samples are copied in bulk and the other replica is not decoded.

use super::{INITIAL_PENALTY, with_offset};
use crate::{AggrChunk, ChunkData};
use farview_model::{Samples, TimeRange};
use farview_tsdb::{Chunk, ChunkError};

/// The float samples of a replica. Chunks are decoded when they are needed.
#[derive(Debug)]
pub(crate) struct Replica<'a> {
    /// The chunks that have not been decoded, each with the time of its last sample.
    chunks: std::vec::IntoIter<(i64, &'a Chunk)>,
    range: TimeRange,
    samples: Samples,
    /// Index of the current sample in `samples`.
    at: usize,
    /// Samples before this time are skipped.
    from: i64,
    /// Added to the values so that a counter does not decrease.
    offset: f64,
}

impl<'a> Replica<'a> {
    /// Creates a replica from non-overlapping chunks in order of time. Returns `None` if any chunk does not contain
    /// floats.
    pub(crate) fn of_chunks(chunks: &[&'a AggrChunk], range: TimeRange) -> Option<Self> {
        let float = |chunk: &&'a AggrChunk| match &chunk.data {
            ChunkData::Raw(raw) if raw.encoding.is_float() => Some((chunk.maxt, raw)),
            _ => None,
        };
        let chunks: Vec<_> = chunks.iter().map(float).collect::<Option<_>>()?;
        Some(Self { chunks: chunks.into_iter(), range, ..Self::of_samples(Samples::default()) })
    }

    pub(super) fn of_samples(samples: Samples) -> Self {
        let chunks = Vec::new().into_iter();
        Self { chunks, range: TimeRange::ALL, samples, at: 0, from: i64::MIN, offset: 0.0 }
    }

    /// Moves to the first sample at or after `from` and returns its time; `None` at the end.
    fn seek(&mut self) -> Result<Option<i64>, ChunkError> {
        loop {
            let rest = &self.samples.timestamps[self.at..];
            if rest.last().is_some_and(|last| *last >= self.from) {
                // Usually this is the next sample.
                if rest[0] < self.from {
                    self.at += rest.partition_point(|t| *t < self.from);
                }
                return Ok(Some(self.samples.timestamps[self.at]));
            }
            self.at = 0;
            self.samples.clear();
            let Some((_, chunk)) = self.chunks.find(|(maxt, _)| *maxt >= self.from) else { return Ok(None) };
            chunk.decode(self.range, &mut self.samples)?;
        }
    }

    fn value(&self) -> Option<f64> {
        self.samples.values.get(self.at).map(|value| with_offset(*value, self.offset))
    }
}

/// Returns whether all distances between samples are within an eighth of `interval`. The other replica can then take
/// over only after the last sample. This is the usual case, and the check can be vectorized.
fn is_steady(interval: i64, times: &[i64]) -> bool {
    if interval < 8 {
        return false;
    }
    // The width is a power of two, so the differences can be combined with OR: if none exceeds the width, no higher bit
    // is set.
    let width = 1u64 << (interval as u64 / 4).ilog2();
    let least = interval - (width / 2) as i64;
    let above = |pair: &[i64]| pair[1].wrapping_sub(pair[0]).wrapping_sub(least) as u64;
    times.windows(2).fold(0, |bits, pair| bits | above(pair)) < width
}

/// Appends the deduplicated samples of two replicas to `out`. The result is the same as that of [`super::Pair`].
pub(crate) fn penalty(mut sides: [Replica<'_>; 2], counter: bool, out: &mut Samples) -> Result<(), ChunkError> {
    let mut used = 0;
    // Time and value of the last sample. The other replica may take over only if the next sample is more than `penalty`
    // ms later.
    let mut last: Option<(i64, f64)> = None;
    let mut penalty = 0i64;
    loop {
        let next = sides[used].seek()?;
        let stays = matches!((last, next), (Some((t, _)), Some(next)) if next <= t.saturating_add(penalty));
        let mut chosen = used;
        if !stays {
            chosen = match (next, sides[1 - used].seek()?) {
                (None, None) => return Ok(()),
                (Some(_), None) => used,
                // If the timestamps are equal, the first replica is used.
                (Some(next), Some(other)) if next < other || next == other && used == 0 => used,
                (_, Some(_)) => 1 - used,
            };
        }
        if chosen != used
            && counter
            && let Some((_, before)) = last
        {
            for side in &mut sides {
                if let Some(value) = side.value()
                    && before > value
                {
                    side.offset += before - value;
                }
            }
        }
        used = chosen;
        let side = &mut sides[used];
        let times = &side.samples.timestamps[side.at..];
        let interval = last.map(|(t, _)| times[0].saturating_sub(t));
        let mut run = if interval.is_some_and(|interval| is_steady(interval, times)) { times.len() } else { 1 };
        penalty = match run {
            1 => interval.map_or(INITIAL_PENALTY, |interval| interval.saturating_mul(2)),
            _ => times[run - 1].saturating_sub(times[run - 2]).saturating_mul(2),
        };
        let mut from = times[run - 1].saturating_add(1).saturating_add(penalty);
        while run < times.len() && times[run] <= times[run - 1].saturating_add(penalty) {
            penalty = times[run].saturating_sub(times[run - 1]).saturating_mul(2);
            from = from.max(times[run].saturating_add(1).saturating_add(penalty));
            run += 1;
        }
        let t = times[run - 1];
        let end = side.at + run;
        out.timestamps.extend_from_slice(&times[..run]);
        let values = &side.samples.values[side.at..end];
        let offset = side.offset;
        match offset {
            0.0 => out.values.extend_from_slice(values),
            _ => out.values.extend(values.iter().map(|value| with_offset(*value, offset))),
        }
        let starts = side.samples.start_timestamps.get(side.at..end).unwrap_or_default();
        if !starts.is_empty() || !out.start_timestamps.is_empty() {
            out.start_timestamps.resize(out.timestamps.len() - run, 0);
            out.start_timestamps.extend_from_slice(starts);
            out.start_timestamps.resize(out.timestamps.len(), 0);
        }
        last = Some((t, with_offset(values[run - 1], offset)));
        side.at = end;
        if t == i64::MAX {
            return Ok(());
        }
        side.from = t + 1;
        let other = &mut sides[1 - used];
        other.from = other.from.max(from);
    }
}
