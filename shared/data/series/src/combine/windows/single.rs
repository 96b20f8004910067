//! Reads the usual downsampled series: floats of one source, whose chunks have different windows. There is nothing to choose, and the result
//! is that of [`Sources`](super::Sources) in a third of the time.

use super::piece::{resolution, window_at};
use super::replica;
use crate::reading::window_end;
use crate::{AggrChunk, ChunkData, CounterTotal, Reading};
use farview_model::downsampled::Window;
use farview_model::{Samples, TimeRange};
use farview_tsdb::Encoding;

/// Writes the samples and windows in `range` to `out`, which must be empty. Returns false and leaves it empty for any other series, and
/// for a chunk that cannot be decoded.
pub(crate) fn read<'a>(
    chunks: impl Iterator<Item = &'a AggrChunk>,
    reading: Reading,
    range: TimeRange,
    out: &mut Samples,
) -> bool {
    let is_usual = read_all(chunks, reading, out).is_some();
    out.windows.truncate(out.windows.partition_point(|window| window.span.mint <= range.maxt));
    out.windows.drain(..out.windows.partition_point(|window| window.t < range.mint));
    if !is_usual || out.windows.is_empty() {
        out.clear();
        return is_usual;
    }
    let [begin, end] =
        [out.timestamps.partition_point(|t| *t < range.mint), out.timestamps.partition_point(|t| *t <= range.maxt)];
    out.timestamps.truncate(end);
    out.values.truncate(end);
    out.timestamps.drain(..begin.min(end));
    out.values.drain(..begin.min(end));
    true
}

fn read_all<'a>(chunks: impl Iterator<Item = &'a AggrChunk>, reading: Reading, out: &mut Samples) -> Option<()> {
    let mut total = CounterTotal::default();
    let mut source = None;
    // The last millisecond of the last window.
    let mut covered = i64::MIN;
    for chunk in chunks {
        let ChunkData::Aggregated(parts) = &chunk.data else { return None };
        parts.iter().all(|part| part.encoding == Encoding::Xor).then_some(())?;
        let begin = out.timestamps.len();
        let first_window = out.windows.len();
        parts.count.as_ref()?.decode(TimeRange::ALL, out).ok()?;
        let times = &out.timestamps[begin..];
        let start = parts.start(*times.first()?)?;
        let resolution = resolution(chunk, parts, times, Some(start));
        if *source.get_or_insert((replica(chunk), resolution)) != (replica(chunk), resolution) || start <= covered {
            return None;
        }
        out.windows.reserve(times.len());
        for (&t, &count) in times.iter().zip(&out.values[begin..]) {
            let window = window_at(t, resolution);
            (t > covered).then_some(())?;
            covered = window.maxt;
            out.windows.push(Window {
                span: TimeRange::new(window.mint.max(start), t),
                t,
                count,
                resolution,
                is_uncertain: false,
                has_deltas: false,
            });
        }
        out.timestamps.truncate(begin);
        out.values.truncate(begin);
        let values = if reading == Reading::Count && parts.sum.is_some() { Reading::Sum } else { reading };
        values.read_stored(parts, TimeRange::ALL, out).ok()?;
        if reading.is_counter() {
            add_up(&mut total, begin, out);
            continue;
        }
        let windows = &mut out.windows[first_window..];
        windows.iter().map(|window| &window.t).eq(&out.timestamps[begin..]).then_some(())?;
        for (window, at) in windows.iter_mut().zip(begin..) {
            window.t = window_end(window.t);
            out.timestamps[at] = window.t;
            if reading == Reading::Count {
                out.values[at] = window.count;
            }
        }
    }
    let begins_in_a_window =
        out.timestamps.first().zip(out.windows.first()).is_none_or(|(t, first)| *t >= first.span.mint);
    (!reading.is_counter() || begins_in_a_window && out.values.is_sorted()).then_some(())
}

/// Replaces the values of a counter chunk, which begins at the index `begin`, by totals.
fn add_up(total: &mut CounterTotal, begin: usize, out: &mut Samples) {
    let mut kept = begin;
    for at in begin..out.timestamps.len() {
        let t = out.timestamps[at];
        if let Some(value) = total.add(t, out.values[at]) {
            (out.timestamps[kept], out.values[kept]) = (t, value);
            kept += 1;
        }
    }
    out.timestamps.truncate(kept);
    out.values.truncate(kept);
}
