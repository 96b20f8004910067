//! Keeps a counter from decreasing slightly where the source changes.
//!
//! Two replicas read the same counter at different times, and the older value is slightly smaller. PromQL treats each
//! decrease as a counter reset and adds the whole value again. If a value would decrease by less than half where the
//! source changes, the previous value is therefore repeated until the new source has caught up.

use super::columns::{Columns, is_stale_marker, without_hint};
use super::fill::Run;
use super::lane::{Lane, Position};
use super::nearby::is_gap;
use farview_model::{CounterResetHint, FloatHistogram, Samples};
use farview_tsdb::ChunkError;
use std::ops::Range;
use std::sync::Arc;

/// Maximum distance between samples of two sources that are compared, in ms. It is the default lookback delta of
/// PromQL.
pub(super) const MAX_DISTANCE: i64 = 5 * 60_000;

/// The last appended sample that is not a stale marker.
#[derive(Debug, Clone)]
struct Last {
    lane: usize,
    t: i64,
    value: f64,
    histogram: Option<Arc<FloatHistogram>>,
    start: i64,
}

/// The state of a counter after a change of the source, while the new source may be behind the old one.
#[derive(Debug)]
struct Hold {
    /// The last sample before the change.
    last: Last,
    /// The last value of the new source, as scraped.
    own_value: f64,
    /// Time up to which the new source certainly had no counter reset since the last sample before the change. `None` if
    /// there may have been one.
    continuous_until: Option<i64>,
    /// Whether the old source has seen a counter reset that the new source has not seen yet.
    missed_reset: bool,
    /// Whether the values of the old source have decreased since the last sample of the new source before the change.
    old_has_decreased: bool,
    /// Whether the new source has seen a counter reset since then.
    own_has_decreased: bool,
    /// The longer scrape interval of the two sources, in ms, if it has been needed.
    interval: Option<i64>,
}

impl Hold {
    /// Handles a value of the new source, whether it is used or not.
    fn see(&mut self, value: f64) {
        if value < self.own_value {
            (self.continuous_until, self.missed_reset, self.own_has_decreased) = (None, false, true);
        }
        self.own_value = value;
    }

    /// Returns the longer scrape interval of the two sources, in ms.
    fn interval(&mut self, lanes: &mut [Lane<'_>], new: usize, t: i64) -> Result<i64, ChunkError> {
        let interval = match self.interval {
            Some(interval) => interval,
            None => {
                let old = lanes[self.last.lane].interval_at(self.last.t)?;
                old.max(lanes[new].interval_at(t)?).unwrap_or_default()
            }
        };
        self.interval = Some(interval);
        Ok(interval)
    }

    /// Returns whether a sample of the new source at `t` may be older than the last sample before the change. Otherwise its
    /// value is lower because the counter was reset.
    fn is_behind(&mut self, lanes: &mut [Lane<'_>], new: usize, t: i64) -> Result<bool, ChunkError> {
        let interval = self.interval(lanes, new, t)?;
        let lane = &mut lanes[new];
        let previous = lane.before(t)?.map_or(i64::MIN, |previous| lane.columns.time(previous.at));
        // A gap may hide a counter reset.
        let is_near = |from: i64, to: i64| !is_gap(to.saturating_sub(from), interval);
        let is_continuous = |until: &i64| is_near(*until, previous) && is_near(previous, t);
        self.continuous_until = self.continuous_until.filter(is_continuous).map(|_| t);
        let distance = t - self.last.t;
        Ok(distance <= max_lag(interval) || self.continuous_until.is_some() && distance <= MAX_DISTANCE)
    }

    /// Returns whether the new source has missed a counter reset, so that its value is still the high one from before. It is not if the old source
    /// reaches the value with its next sample.
    fn has_missed_reset(
        &mut self,
        lanes: &mut [Lane<'_>],
        new: usize,
        (t, value): (i64, f64),
    ) -> Result<bool, ChunkError> {
        if self.missed_reset {
            let most = max_lag(self.interval(lanes, new, t)?);
            let old = &mut lanes[self.last.lane];
            let last = old.before(self.last.t.saturating_add(1))?;
            let (_, next) = old.next(last)?;
            let is_reached =
                |next: Position| old.columns.time(next.at) - self.last.t <= most && value <= old.columns.value(next.at);
            self.missed_reset = !next.is_some_and(is_reached);
        }
        Ok(self.missed_reset)
    }
}

/// Returns the maximum difference between the times at which two servers scrape, in ms: their clocks rarely differ by more than two and a half scrape
/// intervals.
pub(super) fn max_lag(interval: i64) -> i64 {
    (interval.saturating_mul(5) / 2).min(MAX_DISTANCE)
}

/// Appends samples and smooths changes between sources.
pub(super) struct Steps<'o> {
    out: &'o mut Samples,
    /// Whether the values are those of a counter.
    counter: bool,
    /// Number of samples that `out` contained at the start.
    before: (usize, usize),
    last: Option<Last>,
    hold: Option<Hold>,
    /// Highest schema that histograms may have after a change of the source. A higher resolution would be taken for a
    /// counter reset.
    max_schema: i32,
    /// Whether a sample that would decrease is omitted instead of replaced by the previous value.
    leaves_out: bool,
}

impl<'o> Steps<'o> {
    pub(super) fn new(out: &'o mut Samples, counter: bool) -> Self {
        let before = (out.timestamps.len(), out.histograms.len());
        Self { out, counter, before, last: None, hold: None, max_schema: i32::MAX, leaves_out: false }
    }

    /// Omits samples instead of repeating the previous value, for series that are stored.
    pub(super) fn leaving_out(self) -> Self {
        Self { leaves_out: true, ..self }
    }

    /// Reports whether histograms may have been reduced to a lower resolution.
    pub(super) fn has_reduced_schema(&self) -> bool {
        self.max_schema < i32::MAX
    }

    /// Appends the samples of a run.
    pub(super) fn push(&mut self, lanes: &mut [Lane<'_>], run: &Run) -> Result<(), ChunkError> {
        let mut rest = run.range.clone();
        if let Some(last) = self.last.take_if(|last| last.lane != run.lane) {
            self.hold = None;
            self.max_schema =
                self.max_schema.min(last.histogram.as_ref().map_or(i32::MAX, |histogram| histogram.schema));
            if self.counter || last.histogram.is_some() {
                self.hold = Some(self.change(lanes, run.lane, &last, run.range.start)?);
            }
            self.last = Some(last);
        } else if self.leaves_out {
            // All samples of the other source were omitted.
            self.hold = None;
        }
        while !rest.is_empty()
            && let Some(hold) = self.hold.take()
        {
            let at = rest.start;
            rest.start += 1;
            self.hold = self.step(hold, lanes, run.lane, at)?;
        }
        let columns = &lanes[run.lane].columns;
        self.copy(columns, rest.clone());
        if let Some(at) = rest.rev().find(|at| !is_stale_marker(columns.value(*at))) {
            self.last = Some(Last::new(run.lane, columns, at));
        }
        Ok(())
    }

    /// Compares the samples of both sources before the change. `first` is the index of the new source's first sample after it.
    fn change(&self, lanes: &mut [Lane<'_>], new: usize, last: &Last, first: usize) -> Result<Hold, ChunkError> {
        let lane = &mut lanes[new];
        let then = lane.before(last.t.saturating_add(1))?;
        let then = then.filter(|then| last.t - lane.columns.time(then.at) <= MAX_DISTANCE);
        let value = then.map(|then| lane.columns.value(then.at));
        let recently = last.t.saturating_sub(MAX_DISTANCE);
        let missed_reset = value.is_some_and(|value| last.value < value / 2.0)
            && self.has_decreased(recently)
            && !has_decreased(lane, (recently, last.t))?;
        let mut hold = Hold {
            last: last.clone(),
            own_value: value.unwrap_or(f64::NEG_INFINITY),
            continuous_until: then.map(|then| lane.columns.time(then.at)),
            missed_reset,
            old_has_decreased: false,
            own_has_decreased: false,
            interval: None,
        };
        let begin = lane.columns.time(first);
        if let Some(then) = then
            && (missed_reset || lane.columns.value(first) < last.value)
        {
            // Samples close to the change are not used, but can show a counter reset.
            let mut skipped = Some(then);
            while let Some(position) = skipped {
                hold.see(lane.columns.value(position.at));
                skipped = lane.next(skipped)?.1.filter(|next| lane.columns.time(next.at) < begin);
            }
            let since = lane.columns.time(then.at);
            hold.old_has_decreased =
                self.has_decreased(since) || has_decreased(&mut lanes[last.lane], (since, last.t))?;
        }
        Ok(hold)
    }

    /// Returns whether the appended values have decreased since `since`.
    fn has_decreased(&self, since: i64) -> bool {
        let floats = self.out.timestamps.iter().zip(&self.out.values).map(|(t, value)| (*t, *value));
        let counts = self.out.histogram_timestamps.iter().zip(&self.out.histograms);
        let counts = counts.map(|(t, histogram)| (*t, if histogram.is_stale() { f64::NAN } else { histogram.count }));
        is_decreasing(floats.skip(self.before.0).rev(), since) || is_decreasing(counts.skip(self.before.1).rev(), since)
    }

    /// Appends one sample after a change. Returns the state if the next sample must be checked too.
    fn step(
        &mut self,
        mut hold: Hold,
        lanes: &mut [Lane<'_>],
        lane: usize,
        at: usize,
    ) -> Result<Option<Hold>, ChunkError> {
        let columns = &lanes[lane].columns;
        let t = columns.time(at);
        let value = columns.value(at);
        if is_stale_marker(value) {
            self.copy(columns, at..at + 1);
            return Ok(Some(hold));
        }
        if self.counter && columns.histogram(at).is_some() == hold.last.histogram.is_some() {
            hold.see(value);
            let before = hold.last.value;
            // If only the new source has seen a counter reset, its lower value is right.
            let is_reset = hold.own_has_decreased && !hold.old_has_decreased;
            let is_lower = before / 2.0 <= value && value < before && !is_reset;
            let must_hold = is_lower
                || has_decreased_bucket(columns, at, &hold.last)
                || hold.has_missed_reset(lanes, lane, (t, value))?;
            if must_hold && hold.is_behind(lanes, lane, t)? {
                if !self.leaves_out {
                    let Last { histogram, start, .. } = &hold.last;
                    match histogram {
                        Some(histogram) => self.out.push_histogram_with_start(t, without_hint(histogram), *start),
                        None => self.out.push_with_start(t, before, *start),
                    }
                    self.last = Some(Last { lane, t, ..hold.last.clone() });
                }
                return Ok(Some(hold));
            }
        }
        let columns = &lanes[lane].columns;
        // The counter reset hint of a histogram refers to the previous sample of its own source.
        match columns.histogram(at) {
            Some(histogram) => {
                let histogram = without_hint(&limit_schema(histogram, self.max_schema));
                self.out.push_histogram_with_start(t, histogram, columns.start(at));
            }
            None => self.copy(columns, at..at + 1),
        }
        self.last = Some(Last::new(lane, columns, at));
        Ok(None)
    }

    fn copy(&mut self, columns: &Columns, range: Range<usize>) {
        let begin = self.out.histograms.len();
        columns.copy(range, self.out);
        for histogram in &mut self.out.histograms[begin..] {
            if histogram.schema > self.max_schema {
                *histogram = limit_schema(histogram, self.max_schema);
            }
        }
    }
}

impl Last {
    fn new(lane: usize, columns: &Columns, at: usize) -> Self {
        let t = columns.time(at);
        let value = columns.value(at);
        let start = columns.start(at);
        Self { lane, t, value, histogram: columns.histogram(at).cloned(), start }
    }
}

/// Returns whether the samples, latest first, have decreased since `since`.
fn is_decreasing(latest_first: impl Iterator<Item = (i64, f64)>, since: i64) -> bool {
    let mut later = None;
    for (at, value) in latest_first.filter(|(_, value)| !value.is_nan()) {
        if later.is_some_and(|later| later < value) {
            return true;
        }
        if at < since {
            return false;
        }
        later = Some(value);
    }
    false
}

/// Returns whether the values of a source decreased in a time range.
fn has_decreased(lane: &mut Lane<'_>, (from, to): (i64, i64)) -> Result<bool, ChunkError> {
    let mut later = None;
    let mut end = to.saturating_add(1);
    while let Some(position) = lane.before(end)? {
        let value = lane.columns.value(position.at);
        if later.is_some_and(|later| later < value) {
            return Ok(true);
        }
        later = Some(value);
        end = lane.columns.time(position.at);
        if end < from {
            break;
        }
    }
    Ok(false)
}

/// Returns whether a bucket of a histogram would decrease although the count does not.
fn has_decreased_bucket(columns: &Columns, at: usize, last: &Last) -> bool {
    let (Some(histogram), Some(before)) = (columns.histogram(at), &last.histogram) else { return false };
    let is_gauge = histogram.counter_reset_hint == CounterResetHint::Gauge;
    !is_gauge
        && histogram.count >= before.count
        && without_hint(&limit_schema(histogram, before.schema)).detect_reset(before)
}

/// Returns the histogram with a resolution no higher than that of `schema`.
fn limit_schema(histogram: &Arc<FloatHistogram>, schema: i32) -> Arc<FloatHistogram> {
    let fits = histogram.schema <= schema || histogram.uses_custom_buckets() || histogram.is_stale();
    if fits || schema == farview_model::histogram::CUSTOM_BUCKETS_SCHEMA {
        return Arc::clone(histogram);
    }
    Arc::new(histogram.reduced_to(schema))
}
