//! Chooses the samples of the first source, and fills its gaps with samples of the next ones.

use super::columns::is_stale_marker;
use super::few_samples::LOOKBACK;
use super::lane::{Lane, Position, UNKNOWN_INTERVAL, between_scrapes, due_after, is_edge_gap};
use super::nearby::is_gap;
use super::pairs::JITTER;
use farview_model::TimeRange;
use farview_tsdb::ChunkError;
use smallvec::SmallVec;
use std::ops::Range;

/// Consecutive samples of one source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Run {
    /// Index of the source.
    pub(super) lane: usize,
    /// Indices of the samples in the columns of the source.
    pub(super) range: Range<usize>,
}

/// The time range for which samples are needed, in ms, both ends inclusive.
#[derive(Debug, Clone, Copy)]
struct Window {
    from: i64,
    to: i64,
}

/// Chooses samples of several sources, the preferred source first.
pub(super) struct Filling<'l, 'a> {
    lanes: &'l mut [Lane<'a>],
    range: TimeRange,
    runs: Vec<Run>,
}

/// Returns the samples that represent all sources, in order of time. The first source is the preferred one.
pub(super) fn choose(lanes: &mut [Lane<'_>], range: TimeRange) -> Result<Vec<Run>, ChunkError> {
    if let Some(last) = lanes.last_mut() {
        last.decode_partially = true;
    }
    let mut filling = Filling { lanes, range, runs: Vec::new() };
    filling.fill(0, Window { from: range.mint, to: range.maxt })?;
    let Filling { lanes, mut runs, .. } = filling;
    // A gap at the end was filled beyond the range.
    while let Some(run) = runs.last_mut() {
        let times = &lanes[run.lane].columns.samples.timestamps[run.range.clone()];
        run.range.end = run.range.start + times.partition_point(|t| *t <= range.maxt);
        if runs.pop_if(|run| run.range.is_empty()).is_none() {
            break;
        }
    }
    Ok(runs)
}

impl Filling<'_, '_> {
    /// Adds the samples that source `number` and the sources after it have in a window.
    fn fill(&mut self, number: usize, window: Window) -> Result<(), ChunkError> {
        let is_last = number + 1 == self.lanes.len();
        let Some(lane) = self.lanes.get_mut(number) else { return Ok(()) };
        if window.from > window.to {
            return Ok(());
        }
        if is_last {
            for range in self.lanes[number].slices(window.from, window.to)? {
                self.append_run(number, range);
            }
            return Ok(());
        }
        let mut last = lane.before(window.from)?;
        loop {
            let lane = &mut self.lanes[number];
            let (markers, mut next) = lane.next(last)?;
            if lane.may_be_share && last.is_some() {
                // Another receiver may have the next scrape, and has not sent it because it is after the range.
                next.take_if(|next| lane.columns.time(next.at) > self.range.maxt);
            }
            let begin = last.map_or(self.range.mint, |position| lane.columns.time(position.at));
            let end = next.map_or(self.range.maxt, |position| lane.columns.time(position.at));
            let is_gap = !markers.is_empty()
                || match (last, next) {
                    (Some(last), Some(_)) => lane.is_gap(last, end)?,
                    (Some(only), None) | (None, Some(only)) => {
                        self.is_edge_gap(number, only, end.saturating_sub(begin))?
                    }
                    (None, None) => true,
                };
            if is_gap {
                self.fill_gap(number, (last, next), &markers, window)?;
            }
            let Some(position) = next.filter(|_| end <= window.to) else { return Ok(()) };
            let run = self.lanes[number].run(position, window.to)?;
            last = Some(Position { at: run.end - 1, ..position });
            self.append_run(number, run);
        }
    }

    /// Returns whether source `number` may lack a scrape between one of its samples and an end of the range.
    ///
    /// The next scrape may be a little late, so a replica with other scrape times has to wait for it. A source without samples between the
    /// scrapes is a copy or a continuation, such as another receiver. Its next sample is that scrape.
    fn is_edge_gap(&mut self, number: usize, nearest: Position, distance: i64) -> Result<bool, ChunkError> {
        let lane = &mut self.lanes[number];
        if lane.is_edge_gap(nearest, distance)? {
            return Ok(true);
        }
        let t = lane.columns.time(nearest.at);
        let interval = self.interval(number, nearest)?;
        if is_edge_gap(distance, interval) {
            return Ok(true);
        }
        if distance < due_after(interval) {
            return Ok(false);
        }
        for other in &mut self.lanes[number + 1..] {
            for between in between_scrapes(t, interval) {
                if !other.slices(between.mint, between.maxt)?.is_empty() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Fills a gap between two samples of source `number` from the other sources. Keeps its stale markers where no
    /// other source continues.
    fn fill_gap(
        &mut self,
        number: usize,
        (last, next): (Option<Position>, Option<Position>),
        markers: &[Position],
        window: Window,
    ) -> Result<(), ChunkError> {
        let interval = last.or(next).map(|position| self.interval(number, position)).transpose()?.unwrap_or_default();
        let near = interval / 2;
        let earlier_runs = self.runs.len();
        let lane = &mut self.lanes[number];
        let time = |position: Position| lane.columns.time(position.at);
        let last = last.map(time);
        let next = next.map(time);
        let markers: Vec<(Position, i64)> = markers.iter().map(|position| (*position, time(*position))).collect();
        // Only the later samples show whether the series ends, and so whether the first source has missed a scrape.
        let decided_at =
            markers.first().filter(|_| number == 0 && last.is_some()).map(|(_, t)| t.saturating_add(interval));
        let window = Window { to: window.to.max(decided_at.unwrap_or(i64::MIN)), ..window };
        let mut from = window.from.max(last.map_or(self.range.mint, |last| last.saturating_add(near + 1)));
        let to = window.to.min(next.map_or(i64::MAX, |next| next.saturating_sub(near + 1)));
        for &(position, t) in &markers {
            if t < window.from || t > window.to {
                continue;
            }
            self.fill(number + 1, Window { from, to: to.min(t - 1) })?;
            // The interval of a share can seem so long that `from` is after the marker of the next source.
            from = t;
            if !self.has_current_sample(number + 1, t, last)? {
                self.append_run(number, position.at..position.at + 1);
                from = from.max(t + 1);
            }
        }
        self.fill(number + 1, Window { from, to })?;
        // Each further source would shorten the series by up to another interval.
        if number > 0 {
            return Ok(());
        }
        if let Some((last, (_, marker))) = last.zip(markers.first()) {
            self.remove_last_scrape(earlier_runs, last.saturating_add(interval).min(*marker));
        }
        next.map_or(Ok(()), |next| self.remove_first_scrape(earlier_runs, next, interval))
    }

    /// Returns the time of each sample of the runs from `first` on, and whether it is a stale marker.
    fn chosen(&self, first: usize) -> impl DoubleEndedIterator<Item = (i64, bool)> {
        self.runs[first..].iter().flat_map(|run| {
            let columns = &self.lanes[run.lane].columns;
            run.range.clone().map(|at| (columns.time(at), is_stale_marker(columns.value(at))))
        })
    }

    /// Removes the first sample of the runs from `first` on if the series ends with it, before the next scrape of the preferred source is `due`.
    ///
    /// That source has then missed no scrape, and the series would have one sample more than any replica.
    fn remove_last_scrape(&mut self, first: usize, due: i64) {
        let chosen = SmallVec::<_, 2>::from_iter(self.chosen(first).take(2));
        if matches!(chosen[..], [(t, false), (_, true)] if t < due) {
            self.runs[first].range.start += 1;
            if self.runs[first].range.is_empty() {
                self.runs.remove(first);
            }
        }
    }

    /// Removes the last sample of the runs from `first` on if the series begins with it, and the preferred source has it at `next`, before
    /// the second scrape of the other one.
    fn remove_first_scrape(&mut self, first: usize, next: i64, interval: i64) -> Result<(), ChunkError> {
        let Some((t, false)) = self.chosen(first).next_back() else { return Ok(()) };
        let begins = match self.chosen(0).nth_back(1) {
            Some((_, is_marker)) => is_marker,
            None => is_edge_gap(t.saturating_sub(self.range.mint), interval),
        };
        if !begins || next > self.range.maxt {
            return Ok(());
        }
        for lane in &mut self.lanes[1..] {
            // The sample also stands for the scrapes of further sources. One of these may show that the preferred source has missed one.
            let earlier = lane.before(t.min(next.saturating_sub(due_after(interval))))?;
            if earlier.is_some_and(|earlier| !is_gap(t - lane.columns.time(earlier.at), interval)) {
                return Ok(());
            }
        }
        let last = self.runs.len() - 1;
        let lane = &mut self.lanes[self.runs[last].lane];
        if lane.slices(t + 1, next)?.is_empty()
            && !lane.slices(next, t.saturating_add(interval).saturating_add(interval / 20))?.is_empty()
        {
            self.runs[last].range.end -= 1;
            self.runs.pop_if(|run| run.range.is_empty());
        }
        Ok(())
    }

    /// Returns the scrape interval at a sample of source `number`, in ms. For a source with few samples, it is that of the next source at
    /// this time. The mean of all chunks would depend on the time range.
    fn interval(&mut self, number: usize, position: Position) -> Result<i64, ChunkError> {
        let least = match self.lanes[number].own_interval(position)? {
            Ok(interval) => return Ok(interval),
            Err(least) => least,
        };
        let t = self.lanes[number].columns.time(position.at);
        let mut least_of_others = i64::MAX;
        for lane in &mut self.lanes[number + 1..] {
            let nearest = match lane.before(t)? {
                None => lane.next(None)?.1,
                before => before,
            };
            match nearest.map(|nearest| lane.own_interval(nearest)).transpose()? {
                Some(Ok(interval)) => return Ok(interval.min(least)),
                Some(Err(shortest)) => least_of_others = least_of_others.min(shortest),
                None => {}
            }
        }
        let interval = self.lanes[number].interval(position)?;
        // A single sample has no distance. Without an interval, it would hide all samples of the others.
        Ok(if least == i64::MAX { interval.min(least_of_others) } else { interval })
    }

    /// Returns whether the sources from `number` on still have the target at `t`: their last sample is recent and not a stale marker, and
    /// they go on. `previous` is the time of the last sample of the source that has a marker at `t`.
    fn has_current_sample(&mut self, number: usize, t: i64, previous: Option<i64>) -> Result<bool, ChunkError> {
        if number >= self.lanes.len() {
            return Ok(false);
        }
        let saved_runs = std::mem::take(&mut self.runs);
        let mut longest = 0;
        for lane in &mut self.lanes[number..] {
            longest = longest.max(lane.interval_at(t)?.unwrap_or_default());
        }
        let from = t.saturating_sub(longest.saturating_mul(2));
        self.fill(number, Window { from, to: t })?;
        let runs = std::mem::replace(&mut self.runs, saved_runs);
        let Some(run) = runs.last() else { return self.has_sample_before_range(number, t) };
        let lane = &mut self.lanes[run.lane];
        let at = run.range.end - 1;
        let last = lane.columns.time(at);
        if is_stale_marker(lane.columns.value(at)) {
            return Ok(false);
        }
        let Some(position) = lane.before(last.saturating_add(1))? else { return Ok(false) };
        if lane.is_gap(position, t)? {
            return Ok(false);
        }
        let interval = lane.interval(position)?;
        // The next scrape can be in another source, because merged blocks end where those of the replicas begin.
        let due = last.saturating_add(interval / 2 * 3).max(t.saturating_add(interval - JITTER));
        for lane in &mut self.lanes[number..] {
            if !lane.slices(t, due)?.is_empty() {
                return Ok(true);
            }
        }
        if interval == UNKNOWN_INTERVAL {
            // The next scrape of a server can be after the range. A ruler may have been replaced by the one with the marker.
            return Ok(self.lanes[run.lane].is_of_server && self.range.maxt.saturating_sub(last) <= LOOKBACK);
        }
        if number == 1 && self.lanes[run.lane].may_be_merged {
            // It stands for the other replicas, whose first chunks may begin after the range.
            return Ok(self.range.maxt < due);
        }
        if is_gap(self.range.maxt.saturating_sub(last), interval) {
            return Ok(false);
        }
        // A replica has the scrape before its marker. Otherwise, the marker may be the next scrape of this source, sent to another receiver.
        Ok(t - last < due_after(interval) || previous > Some(last.saturating_sub(interval / 2)))
    }

    /// Returns whether a source from `number` on has a sample soon after `t`, and its previous scrape was before the range.
    fn has_sample_before_range(&mut self, number: usize, t: i64) -> Result<bool, ChunkError> {
        for lane in &mut self.lanes[number..] {
            let (markers, Some(first)) = lane.next(None)? else { continue };
            let time = lane.columns.time(first.at);
            let Ok(interval) = lane.own_interval(first)? else { continue };
            if markers.is_empty() && t < time && time.saturating_sub(interval) < self.range.mint.min(t) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn append_run(&mut self, lane: usize, range: Range<usize>) {
        match self.runs.last_mut().filter(|last| last.lane == lane && last.range.end == range.start) {
            Some(last) => last.range.end = range.end,
            None => self.runs.push(Run { lane, range }),
        }
    }
}
