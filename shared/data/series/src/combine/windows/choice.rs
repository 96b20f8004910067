//! Chooses the pieces of each window: those with the most samples, and of equally many the finest ones and the preferred replica.

use super::Sources;
use super::piece::{FIVE_MINUTES, HOUR, Piece, RAW, window_at};
use crate::Reading;
use crate::combine::nearby::{MIN_DISTANCES, is_gap};
use farview_model::Labels;

/// The pieces that represent a series.
#[derive(Default)]
pub(super) struct Choice {
    /// Sorted by time.
    pub(super) pieces: Vec<Piece>,
    /// Track and timestamp of the windows that lack samples of other sources, sorted. Their counter can be much older than its timestamp.
    pub(super) outdated: Vec<(usize, i64)>,
}

impl Choice {
    pub(super) fn new(sources: &Sources<'_>) -> Self {
        if let [raw, only] = &sources.tracks[..]
            && raw.pieces.is_empty()
            && only.pieces.is_sorted_by(|a, b| window_at(a.span.maxt, only.resolution).maxt < b.span.maxt)
        {
            // This is the usual case: there is nothing to choose from.
            return Self { pieces: only.pieces.clone(), outdated: Vec::new() };
        }
        let mut choice = Self { pieces: sources.tracks[RAW].pieces.clone(), outdated: Vec::new() };
        for resolution in [FIVE_MINUTES, HOUR] {
            let mut coarse = Vec::new();
            for track in (0..sources.tracks.len()).filter(|track| sources.tracks[*track].resolution == resolution) {
                add_candidates(sources, track, &mut coarse);
            }
            // The sort is stable, so the pieces of a window stay in order of preference.
            coarse.sort_by_key(|piece| piece.span.maxt.div_euclid(resolution));
            let all_finer = std::mem::take(&mut choice.pieces);
            let mut finer = &all_finer[..];
            let mut coarse = &coarse[..];
            while let Some(first) = coarse.first() {
                let window = window_at(first.span.maxt, resolution);
                choice.pieces.extend_from_slice(take(&mut finer, |t| t < window.mint));
                let within = |t| t <= window.maxt;
                choice.add_window(sources, take(&mut finer, within), take(&mut coarse, within), window.maxt);
            }
            choice.pieces.extend_from_slice(finer);
        }
        choice.outdated.sort_unstable();
        choice
    }

    /// Chooses among the pieces of the window that ends at `end`. `coarse` is not empty.
    fn add_window(&mut self, sources: &Sources<'_>, finer: &[Piece], coarse: &[Piece], end: i64) {
        let first = coarse[0];
        // Usually, there is one source, or the replicas agree.
        let agrees =
            |piece: &Piece| (piece.span, piece.count) == (first.span, first.count) && piece.count >= piece.full;
        let has_shares = may_have_shares(sources, coarse);
        let has_merged_shares = may_have_merged_shares(sources, coarse);
        if finer.is_empty() && !has_shares && !has_merged_shares && coarse[1..].iter().all(agrees) {
            return self.pieces.push(first);
        }
        let most = |pieces: &[Piece]| pieces.iter().map(|piece| piece.full).fold(0.0, f64::max);
        let full = if most(coarse) > 0.0 { most(coarse) } else { most(finer) * (HOUR / FIVE_MINUTES) as f64 };
        let is_one_replica = finer.iter().chain(coarse).all(|piece| sources.is_same_replica(first.track, piece.track));
        let mut best = completed(finer, &[], coarse);
        for seed in coarse.chunk_by(|a, b| a.track == b.track) {
            let other = completed(seed, finer, coarse);
            // Replicas scrape at different times, so one more sample does not show a gap.
            let margin = if is_one_replica || count(&best) < full { 0.0 } else { 1.0 };
            if count(&other) > count(&best) + margin {
                best = other;
            }
        }
        if sources.reading.is_counter() {
            let is_outdated = |piece: &&Piece| {
                let own: f64 = coarse.iter().filter(|other| other.track == piece.track).map(|other| other.count).sum();
                piece.span.maxt == end && own < full.max(count(&best) - 1.0) && !best.contains(piece)
            };
            self.outdated.extend(coarse.iter().filter(is_outdated).map(|piece| (piece.track, end)));
            // The last scrape of the window may be in the other share.
            let is_uncertain = has_shares || sources.has_deltas && has_repeated_replica(sources, finer, coarse);
            best.iter_mut().for_each(|piece| piece.is_uncertain |= is_uncertain);
        } else if has_shares && matches!(sources.reading, Reading::Min | Reading::Max) {
            // Copies do not change an extreme.
            let omitted =
                Vec::from_iter(coarse.iter().filter(|piece| piece.count > 0.0 && !best.contains(piece)).copied());
            best.extend(omitted);
        } else if has_shares || count(&best) < full && may_have_different_gaps(sources, coarse) {
            best.iter_mut().for_each(|piece| piece.is_uncertain = true);
        } else if count(&best) < full || full == 0.0 || has_repeated_replica(sources, finer, coarse) {
            add_late(sources, finer, coarse, full, &mut best);
        }
        best.sort_by_key(|piece| piece.span.maxt);
        let is_uncertain = has_merged_shares || may_differ_from_raw(sources, [finer, coarse], &best, full);
        best.iter_mut().for_each(|piece| piece.is_uncertain |= is_uncertain);
        self.pieces.append(&mut best);
    }
}

/// Removes and returns the first pieces whose timestamps satisfy a condition.
fn take<'a>(pieces: &mut &'a [Piece], wanted: impl Fn(i64) -> bool) -> &'a [Piece] {
    let (taken, rest) = pieces.split_at(pieces.iter().take_while(|piece| wanted(piece.span.maxt)).count());
    *pieces = rest;
    taken
}

fn count(pieces: &[Piece]) -> f64 {
    pieces.iter().map(|piece| piece.count).sum()
}

/// Returns whether a replica has pieces in several tracks. Late samples can then be in a window that looks complete.
fn has_repeated_replica(sources: &Sources<'_>, finer: &[Piece], coarse: &[Piece]) -> bool {
    let is_pair = |a: &Piece, b: &Piece| a.track != b.track && is_one_stream(sources, [a.track, b.track]);
    finer.iter().chain(coarse).any(|a| coarse.iter().any(|b| is_pair(a, b)))
}

/// Returns whether a receiver of Thanos and one of Farview have overlapping pieces of one sender. These are either copies or
/// [shares](crate::combine::shares), and the aggregates do not show which.
fn may_have_shares(sources: &Sources<'_>, coarse: &[Piece]) -> bool {
    let lacks_label = |own: &Piece, other: &Piece| {
        let Some(labels) = sources.tracks[own.track].replica.filter(|labels| !labels.is_empty()) else { return false };
        sources.tracks[other.track].replica.is_none_or(|fewer| fewer.len() < labels.len() && labels.includes(fewer))
    };
    let mut of_thanos = coarse.iter().filter(|piece| sources.tracks[piece.track].is_of_thanos_receiver);
    of_thanos.any(|own| coarse.iter().any(|other| other.span.overlaps(own.span) && lacks_label(own, other)))
}

/// Like [`may_have_shares`], after a compactor has removed the label of Thanos' receivers. Their pieces then look like late samples.
fn may_have_merged_shares(sources: &Sources<'_>, coarse: &[Piece]) -> bool {
    let is_of_thanos = |piece: &&Piece| sources.tracks[piece.track].is_of_thanos_receiver;
    let is_beside = |own: &Piece, other: &Piece| {
        !is_of_thanos(&other) && other.span.overlaps(own.span) && is_one_stream(sources, [own.track, other.track])
    };
    coarse.iter().filter(is_of_thanos).any(|own| coarse.iter().any(|other| is_beside(own, other)))
}

/// Returns whether receivers of Thanos may lack different samples of a total, as during a rolling restart. Equal windows at an end of the
/// series are incomplete for another reason.
fn may_have_different_gaps(sources: &Sources<'_>, coarse: &[Piece]) -> bool {
    let of_thanos = || coarse.iter().filter(|piece| sources.tracks[piece.track].is_of_thanos_receiver);
    let may_differ = |a: &Piece, b: &Piece| {
        let is_equal = a.span == b.span && is_copy(sources, &[*a], &[*b]);
        a.track != b.track && a.span.overlaps(b.span) && !(is_equal && is_at_end(sources, a))
    };
    matches!(sources.reading, Reading::Count | Reading::Sum)
        && of_thanos().any(|a| of_thanos().any(|b| may_differ(a, b)))
}

/// Returns whether a piece is the first or the last one of its track.
fn is_at_end(sources: &Sources<'_>, piece: &Piece) -> bool {
    let all = &sources.tracks[piece.track].pieces;
    [all.first(), all.last()].into_iter().flatten().any(|end| end.at == piece.at)
}

/// Returns whether the total of the `chosen` pieces of a window may differ from that of the merged raw samples of several replicas. An omitted
/// replica may have scrapes that they lack, or they may have the same scrape of two replicas.
fn may_differ_from_raw(sources: &Sources<'_>, [finer, coarse]: [&[Piece]; 2], chosen: &[Piece], full: f64) -> bool {
    if !matches!(sources.reading, Reading::Count | Reading::Sum) || full == 0.0 {
        return false;
    }
    let are_replicas = |a: &Piece, b: &Piece| a.track != b.track && !is_one_stream(sources, [a.track, b.track]);
    let interval = sources.tracks[coarse[0].track].resolution as f64 / full;
    let is_repeated = |[a, b]: &[Piece; 2]| {
        let is_seam = a.span.maxt != window_at(a.span.maxt, FIVE_MINUTES).maxt;
        are_replicas(a, b)
            && is_seam
            && a.count * b.count > 0.0
            && (b.span.mint.abs_diff(a.span.maxt) as f64) < interval / 2.0
    };
    let may_fill = |taken: &Piece| {
        // If most windows have gaps, their usual count is too low.
        let has_fuller = || {
            let all = &sources.tracks[taken.track].pieces;
            let at = all.partition_point(|piece| piece.at < taken.at);
            all[at.saturating_sub(2)..].iter().take(5).any(|near| near.count > taken.count)
        };
        let has_other_gap = |other: &Piece| {
            (taken.count < taken.full || other.count < other.full && has_fuller())
                && other.count > 0.0
                && other.span.overlaps(taken.span)
                && are_replicas(taken, other)
        };
        // The windows at an end of a series are incomplete without any gap.
        taken.track != RAW && !is_at_end(sources, taken) && finer.iter().chain(coarse).any(has_other_gap)
    };
    chosen.array_windows().any(is_repeated) || chosen.iter().any(may_fill)
}

/// Returns `seed` and all other pieces that can be added without an overlap.
fn completed(seed: &[Piece], finer: &[Piece], coarse: &[Piece]) -> Vec<Piece> {
    let is_free = |piece: &Piece, taken: &[Piece]| !taken.iter().any(|other| other.span.overlaps(piece.span));
    let mut taken = seed.to_vec();
    taken.extend(finer.iter().filter(|piece| is_free(piece, seed)));
    for piece in coarse {
        if is_free(piece, &taken) {
            taken.push(*piece);
        }
    }
    taken
}

/// Completes a window that may lack samples. Omitted pieces of the same replica have either late samples or copies, and the aggregates do not
/// show which. They count as late if they have exactly the missing number of samples.
fn add_late(sources: &Sources<'_>, finer: &[Piece], coarse: &[Piece], full: f64, best: &mut Vec<Piece>) {
    best.sort_by_key(|piece| (piece.track, piece.at));
    let is_omitted = |piece: &&Piece| {
        piece.count > 0.0
            && best.binary_search_by_key(&(piece.track, piece.at), |taken| (taken.track, taken.at)).is_err()
    };
    let chosen = count(best);
    let mut late = Vec::new();
    let mut is_uncertain = false;
    for other in [finer].into_iter().chain(coarse.chunk_by(|a, b| a.track == b.track)) {
        let omitted: Vec<Piece> = other.iter().filter(is_omitted).copied().collect();
        let (Some(first), Some(last)) = (omitted.first(), omitted.last()) else { continue };
        let beside: Vec<Piece> =
            best.iter().filter(|taken| taken.span.overlaps(first.span.union(last.span))).copied().collect();
        if is_copy(sources, other, best) || is_copy(sources, &omitted, &beside) {
            continue;
        }
        let own = beside.iter().find(|taken| is_one_stream(sources, [taken.track, first.track]));
        if matches!(sources.reading, Reading::Min | Reading::Max) {
            // Copies do not change an extreme.
            late.extend(omitted.into_iter().filter(|_| chosen < full || own.is_some()));
        } else if let Some(taken) = own {
            is_uncertain = true;
            if sources.reading.is_cumulative()
                && chosen + count(&omitted) == full
                && !repeat_each_other(sources, [taken.track, first.track], &coarse[0], full)
            {
                late = omitted;
            }
        } else if chosen < full || full == 0.0 {
            is_uncertain |=
                beside.iter().any(|taken| may_be_one_replica(sources, [taken.track, first.track], finer, coarse));
        }
    }
    best.extend(late);
    best.iter_mut().for_each(|piece| piece.is_uncertain |= is_uncertain);
}

/// Returns whether two tracks come from blocks with the same labels. Stores send no source for a block without replica labels that has many
/// source blocks, and late samples are one cause of these.
fn is_one_stream(sources: &Sources<'_>, [a, b]: [usize; 2]) -> bool {
    let is_unknown = |track: usize| track != RAW && sources.tracks[track].replica.is_none();
    let is_unlabelled = |track: usize| sources.tracks[track].replica.is_some_and(Labels::is_empty);
    sources.is_same_replica(a, b) || is_unknown(a) && is_unlabelled(b) || is_unknown(b) && is_unlabelled(a)
}

/// Returns whether one of two tracks is combined from several replicas, which may include that of the other one.
fn may_be_one_replica(sources: &Sources<'_>, tracks: [usize; 2], finer: &[Piece], coarse: &[Piece]) -> bool {
    match tracks.map(|track| sources.tracks[track].replica) {
        // A compactor removes the replica labels from the blocks that it deduplicates.
        [Some(a), Some(b)] => a.is_empty() || b.is_empty(),
        // Raw samples of several replicas are not late if they equal the window of one.
        _ if tracks.contains(&RAW) => {
            !coarse.chunk_by(|a, b| a.track == b.track).any(|own| is_copy(sources, own, finer))
        }
        _ => true,
    }
}

/// Returns whether two tracks together have more samples than were scraped in the window before or after that of `piece`.
fn repeat_each_other(sources: &Sources<'_>, tracks: [usize; 2], piece: &Piece, full: f64) -> bool {
    let resolution = sources.tracks[piece.track].resolution;
    [-resolution, resolution].into_iter().any(|distance| {
        let window = window_at(piece.span.maxt.saturating_add(distance), resolution);
        let [a, b] = tracks.map(|track| {
            let pieces = &sources.tracks[track].pieces;
            count(take(&mut &pieces[pieces.partition_point(|piece| piece.span.maxt < window.mint)..], |t| {
                t <= window.maxt
            }))
        });
        a + b > full + 1.0
    })
}

/// Returns whether two sets of pieces have the same number of samples and the same aggregate.
fn is_copy(sources: &Sources<'_>, a: &[Piece], b: &[Piece]) -> bool {
    let aggregate = |pieces: &[Piece]| {
        let pieces = pieces.iter().filter(|piece| piece.count > 0.0);
        let value = |piece: &Piece| sources.tracks[piece.track].columns.value(piece.at);
        match sources.reading {
            Reading::Min => pieces.map(value).fold(f64::NAN, f64::min),
            Reading::Max => pieces.map(value).fold(f64::NAN, f64::max),
            Reading::Sum | Reading::Count => pieces.map(value).sum(),
            Reading::WeightedAverage => pieces.map(|piece| value(piece) * piece.count).sum(),
            _ => 0.0,
        }
    };
    let x = aggregate(a);
    let y = aggregate(b);
    // The order of the additions changes the last digits of a sum, and all of them if it is close to 0.
    let differs = (x - y).abs() > 1e-9 * x.abs().max(1.0);
    count(a) == count(b) && !differs
}

/// Appends the pieces of a track. If the scrape interval is longer than a window, replicas have their samples in different windows. These
/// are only used where the preferred replicas have a gap.
fn add_candidates(sources: &Sources<'_>, track: usize, out: &mut Vec<Piece>) {
    let pieces = &sources.tracks[track].pieces;
    let resolution = sources.tracks[track].resolution;
    let sparse = pieces.windows(2).filter(|pair| pair[0].count == 1.0 && pair[1].count == 1.0);
    let mut distances: Vec<i64> = sparse.map(|pair| pair[1].span.maxt.saturating_sub(pair[0].span.maxt)).collect();
    distances.sort_unstable();
    let interval = distances
        .get(distances.len() * 3 / 4)
        .filter(|interval| distances.len() >= MIN_DISTANCES && **interval > resolution);
    let Some(interval) = interval else { return out.extend_from_slice(pieces) };
    let is_covered = |piece: &Piece, other: usize| {
        let others = &sources.tracks[other].pieces;
        let next = others.partition_point(|other| other.span.maxt < piece.span.maxt);
        let around = next.checked_sub(1).and_then(|before| others.get(before..=next));
        !sources.is_same_replica(track, other)
            && around.is_some_and(|pair| !is_gap(pair[1].span.maxt.saturating_sub(pair[0].span.maxt), *interval))
    };
    out.extend(pieces.iter().filter(|piece| piece.count > 1.0 || !(0..track).any(|other| is_covered(piece, other))));
}
