//! Combines counters of several resolutions.
//!
//! A downsampled counter is a total adjusted for resets, which cannot be compared with a raw value. Each source is
//! therefore converted to a total. Where the source changes, the combined total continues with the growth of the
//! counter between the two samples.

use super::Sources;
use super::piece::{Piece, RAW};
use crate::combine::columns::Columns;
use crate::counter::CounterValue;
use crate::reading::window_end;
use crate::{CounterTotal, Reading};
use farview_model::{Samples, TimeRange};

/// Appends the totals of the `chosen` pieces in `range`. `outdated` is described at [`Choice`](super::choice::Choice).
pub(super) fn combine(
    sources: &Sources<'_>,
    chosen: &[Piece],
    outdated: &[(usize, i64)],
    range: TimeRange,
    out: &mut Samples,
) {
    let float = |columns: &Columns, at| columns.histogram(at).is_none().then(|| columns.value(at));
    let floats = totals(sources, outdated, float);
    if let [raw, Total { times, totals, .. }] = &floats[..]
        && raw.times.is_empty()
        && chosen.len() == sources.tracks[RAW + 1].pieces.len()
        && totals.is_sorted()
        && chosen.first().is_some_and(|piece| times.first().is_none_or(|t| *t >= piece.span.mint))
        && out.start_timestamps.is_empty()
    {
        // With one source, there is nothing to continue.
        let wanted = times.partition_point(|t| *t < range.mint)..times.partition_point(|t| *t <= range.maxt);
        out.timestamps.extend(times.get(wanted.clone()).unwrap_or_default());
        out.values.extend(totals.get(wanted).unwrap_or_default());
    } else {
        join(sources, &floats, chosen, range, |t, total| out.push(t, total));
    }
    if sources.tracks.iter().any(|track| !track.columns.histograms.is_empty()) {
        let totals = totals(sources, outdated, |columns, at| columns.histogram(at).cloned());
        join(sources, &totals, chosen, range, |t, total| out.push_histogram(t, total));
    }
}

/// One source converted to a total.
struct Total<V> {
    times: Vec<i64>,
    totals: Vec<V>,
    /// The value that was read for each total, and whether it is a raw value.
    values: Vec<(V, bool)>,
    /// The first and the last value as read; `None` if there are no samples.
    ends: Option<(V, V)>,
    /// Timestamp and raw value after each reset that must stay visible.
    resets: Vec<(i64, V)>,
}

/// Converts the samples of each source for which `value` returns a value.
fn totals<V: CounterValue>(
    sources: &Sources<'_>,
    outdated: &[(usize, i64)],
    value: impl Fn(&Columns, usize) -> Option<V>,
) -> Vec<Total<V>> {
    let convert = |track: usize| {
        let columns = &sources.tracks[track].columns;
        let shows_resets = track == RAW && sources.reading == Reading::Resets;
        let mut counter = CounterTotal::default();
        let mut first = None;
        let mut times = Vec::with_capacity(columns.len());
        let mut totals = Vec::with_capacity(columns.len());
        let mut resets = Vec::new();
        let mut values: Vec<(V, bool)> = Vec::with_capacity(columns.len());
        for at in 0..columns.len() {
            let Some(value) = value(columns, at) else { continue };
            let t = columns.time(at);
            if shows_resets && counter.last().is_some_and(|last| value.is_reset(&last)) {
                resets.push((t, value.clone()));
            }
            if let Some(total) = counter.add(t, value.clone())
                && (first.is_none() || outdated.binary_search(&(track, t)).is_err())
            {
                // Only the first and the last sample of a chunk are not at the end of a window.
                values.push((value.clone(), track == RAW || t != window_end(t)));
                first.get_or_insert(value);
                times.push(t);
                totals.push(total);
            } else if let Some(last) = values.last_mut().filter(|_| times.last() == Some(&t)) {
                *last = (value.clone(), !value.is_missing());
            }
        }
        Total { times, totals, values, ends: first.zip(counter.last()), resets }
    };
    (0..sources.tracks.len()).map(convert).collect()
}

/// Calls `push` with the combined totals in `range`.
fn join<V: CounterValue>(
    sources: &Sources<'_>,
    totals: &[Total<V>],
    chosen: &[Piece],
    range: TimeRange,
    mut push: impl FnMut(i64, V),
) {
    let point = |track: usize, at: usize| {
        let Total { times, totals, ends, .. } = &totals[track];
        Point { times, totals, ends: ends.as_ref(), at }
    };
    // Source and index of the last sample, and its combined total.
    let mut last: Option<(usize, usize, V)> = None;
    let mut offset: Option<V> = None;
    // Index and offset of the sample of each source that was used last.
    let mut earlier: Vec<Option<(usize, Option<V>)>> = vec![None; totals.len()];
    let mut cursors = vec![0; totals.len()];
    for piece in chosen {
        let own = &totals[piece.track];
        while let Some(t) = own.times.get(cursors[piece.track]).copied().filter(|t| *t <= piece.span.maxt) {
            let at = cursors[piece.track];
            cursors[piece.track] += 1;
            if t < piece.span.mint {
                continue;
            }
            if let Some(&(other, before, ref total)) = last.as_ref().filter(|(other, ..)| *other != piece.track) {
                earlier[other] = Some((before, offset.take()));
                let may_lag = !sources.is_same_replica(other, piece.track);
                let after = |growth: V| Some(total.plus(&growth).minus(&own.totals[at]));
                let (old, is_old_raw) = &totals[other].values[before];
                let (new, _) = &own.values[at];
                let continues = |(used, offset): &(usize, Option<V>)| {
                    // The other sources may not have been read for the time before the range.
                    !may_lag
                        && used + 1 == at
                        && own.times[*used] >= range.mint
                        && shifted(&own.totals[at], offset.as_ref()).count() >= total.count()
                };
                offset = if !may_lag && *is_old_raw && (piece.track == RAW || t < piece.span.maxt) {
                    // Both values are raw, as where a chunk ends and another one begins.
                    after(if new.count() < old.count() { new.clone() } else { new.minus(old) })
                } else if let Some((_, known)) = earlier[piece.track].take().filter(continues) {
                    // A source knows the growth during its gap, unless it has missed a reset. The other offsets were estimates.
                    earlier.fill(None);
                    known
                } else {
                    after(growth(&point(other, before), &point(piece.track, at), may_lag))
                };
            }
            let total = match own.resets.binary_search_by_key(&t, |(t, _)| *t) {
                Ok(reset) => {
                    earlier.fill(None);
                    offset = Some(own.resets[reset].1.minus(&own.totals[at]));
                    own.resets[reset].1.clone()
                }
                Err(_) => {
                    let total = shifted(&own.totals[at], offset.as_ref());
                    // A rounding error in the offset must not look like a reset.
                    let is_rounding =
                        |before: &V| total.count() < before.count() && total.count() > before.count() * (1.0 - 1e-9);
                    last.map(|(.., before)| before).filter(is_rounding).unwrap_or(total)
                }
            };
            if range.contains(t) {
                push(t, total.clone());
            }
            last = Some((piece.track, at, total));
        }
    }
}

fn shifted<V: CounterValue>(total: &V, offset: Option<&V>) -> V {
    offset.map_or_else(|| total.clone(), |offset| total.plus(offset))
}

/// A sample of a source.
struct Point<'a, V> {
    times: &'a [i64],
    totals: &'a [V],
    ends: Option<&'a (V, V)>,
    at: usize,
}

impl<V: CounterValue> Point<'_, V> {
    fn time(&self) -> i64 {
        self.times[self.at]
    }

    fn total(&self) -> &V {
        &self.totals[self.at]
    }

    /// Returns the total of the source at a point in time, interpolated linearly between the surrounding samples, and
    /// the distance between these samples in ms.
    fn total_at(&self, t: i64) -> Option<(V, i64)> {
        let after = self.times.partition_point(|time| *time < t);
        let high = self.totals.get(after)?;
        if self.times[after] == t {
            return Some((high.clone(), 0));
        }
        let before = after.checked_sub(1)?;
        let low = &self.totals[before];
        let width = self.times[after] - self.times[before];
        let part = (t - self.times[before]) as f64 / width as f64;
        Some((low.plus(&high.minus(low).times(part)), width))
    }
}

/// Returns the growth of the counter from a sample of the old source to a later sample of the new source. With `may_lag`, the sources
/// are different replicas, so that a small decrease is no reset.
fn growth<V: CounterValue>(old: &Point<'_, V>, new: &Point<'_, V>, may_lag: bool) -> V {
    let by_new = new.total_at(old.time()).map(|(total, width)| (width, new.total().minus(&total)));
    let by_old = old.total_at(new.time()).map(|(total, width)| (width, total.minus(old.total())));
    if let Some((_, growth)) = by_new.into_iter().chain(by_old).min_by_key(|(width, _)| *width) {
        return growth;
    }
    // The new source begins after the old sample, and the old one ends before the new sample.
    let since_begin = new.total().minus(&new.totals[0]);
    if let Some((total, _)) = old.total_at(new.times[0]) {
        return total.minus(old.total()).plus(&since_begin);
    }
    let within = old.totals[old.totals.len() - 1].minus(old.total()).plus(&since_begin);
    let (Some((_, before)), Some((after, _))) = (old.ends, new.ends) else { return within };
    if after.count() >= before.count() {
        within.plus(&after.minus(before))
    } else if !may_lag || after.count() < before.count() / 2.0 {
        within.plus(after)
    } else {
        within
    }
}
