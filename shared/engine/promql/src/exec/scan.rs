//! Selectors: read compressed series from the source and convert them to columns.

mod twins;
mod windows;

use super::accuracy::ResolutionCheck;
use super::names::Names;
use super::range_fn::{self, Buffers, Findings, RangeFn, Task, Windows};
use super::scalar::Params;
use super::{Column, Grid, Op, Operator, Visitor, labels, without_name};
use crate::annotations::Note;
use crate::ast::*;
use crate::error::Error;
use crate::plan::{self, Enclosing};
use crate::profile::Reader;
use crate::run::{Hold, Run};
use crate::source::{SampleSource, SeriesStream};
use crate::tally::Scope;
use farview_model::downsampled::Resolutions;
use farview_model::{CounterResetHint, FloatHistogram, Labels, Matcher, Samples, TimeRange};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use twins::{Slot, Twins};

/// The value that an instant selector returns for a series.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Instant {
    /// The newest sample within the lookback delta.
    Newest,
    /// The timestamp of that sample, in seconds.
    Timestamp,
    /// The start timestamp of that sample, in seconds; 0 if it is unknown.
    StartTimestamp,
    /// The value interpolated at the time of the step.
    Smoothed,
}

/// The calculation that a selector applies to the samples of a series.
enum Kernel {
    Instant(Instant, Windows, Span),
    Range(RangeWork),
}

/// A range function with the positions of its arguments. The worker threads share it.
pub(super) struct RangeWork {
    pub(super) task: Task,
    /// Position of the range vector.
    pub(super) argument: Span,
    /// Position of the first argument.
    pub(super) first: Span,
}

impl RangeWork {
    /// Evaluates the parameters before the first series.
    pub(super) fn ready(&mut self, run: &Run<'_>, params: &mut Params<'_>) -> Result<(), Error> {
        if let Some(params) = params.take(run)? {
            self.task.params = params;
        }
        Ok(())
    }

    /// Evaluates one series and adds annotations. Returns the number of samples in all windows.
    pub(super) fn evaluate(
        &self,
        run: &Run<'_>,
        labels: &Labels,
        samples: &Samples,
        scratch: &mut Buffers,
        out: &mut Column,
    ) -> Result<u64, Error> {
        self.check_params(samples)?;
        let findings = range_fn::evaluate(&self.task, samples, scratch, out);
        self.annotate(run, labels, findings, out);
        Ok(findings.samples)
    }

    /// Adds the annotations for a series and its result.
    fn annotate(&self, run: &Run<'_>, labels: &Labels, findings: Findings, out: &Column) {
        let name = labels.metric_name();
        findings.annotate(&run.annotations, name, self.argument, self.first);
        if self.task.function == RangeFn::Quantile {
            // Only windows with floats cause this warning, because the function is not evaluated for others.
            let q = self.task.params.first().map_or(&[][..], |q| q);
            let bad = |k: &usize| q.get(*k).is_some_and(|q| !(0.0..=1.0).contains(q));
            out.present.iter().filter(bad).for_each(|k| run.note(self.first, Note::QuantileOutOfRange(q[k])));
        }
        if self.task.function.is_counter() && out.present.iter().any(|k| out.histogram(k).is_none()) {
            check_counter_name(run, self.first, labels);
        }
    }

    /// Returns an error for invalid parameters at the steps at which they would be used.
    fn check_params(&self, samples: &Samples) -> Result<(), Error> {
        if self.task.function != RangeFn::DoubleExponentialSmoothing {
            return Ok(());
        }
        let mut result = Ok(());
        range_fn::samples_per_step(self.task.windows, samples, &mut |k, _| {
            for (params, [name, short]) in self.task.params.iter().zip([["smoothing", "sf"], ["trend", "tf"]]) {
                if result.is_ok() && !(params[k] > 0.0 && params[k] < 1.0) {
                    let text = format!("invalid {name} factor. Expected: 0 < {short} < 1, got: {:.6}", params[k]);
                    result = Err(Error::Execution(text));
                }
            }
        });
        result
    }
}

pub(super) fn check_counter_name(run: &Run<'_>, span: Span, labels: &Labels) {
    let name = labels.metric_name();
    if run.options().type_and_unit_labels {
        let kind = labels.get("__type__").unwrap_or("");
        if kind != "counter" && kind != "histogram" {
            run.note(span, Note::PossiblyNotCounterType { kind, name });
        }
    } else if !name.is_empty() && !["_total", "_sum", "_count", "_bucket"].iter().any(|end| name.ends_with(end)) {
        run.note(span, Note::PossiblyNotCounter(name));
    }
}

/// Returns the resolutions for a selector, and adds their reason to the explanation of the query.
fn resolutions(run: &Run<'_>, selector: Span) -> Resolutions {
    if let Some(text) = run.choices.explain(selector) {
        super::explain(run, || text);
    }
    run.choices.resolutions(selector)
}

/// Builds an instant selector.
pub(super) fn instant<'a>(
    run: &Run<'_>,
    selector: &'a VectorSelector,
    span: Span,
    grid: Grid,
    enclosing: &Enclosing,
    what: Instant,
) -> Result<Op<'a>, Error> {
    let what = match (selector.extension, what) {
        (Extension::Smoothed, Instant::Newest) => Instant::Smoothed,
        (Extension::Anchored, _) => {
            return Err(Error::Execution("anchored modifier can only be used with range selectors".to_owned()));
        }
        (_, what) => what,
    };
    let windows = plan::lookback_windows(run, selector, grid)?;
    let mut range = windows.bounds_with_margins();
    if what == Instant::Smoothed {
        range.maxt = range.maxt.saturating_add(run.lookback);
    }
    let names = Names::of(run, matches!(what, Instant::Newest | Instant::Smoothed));
    let stream =
        run.source.select(&plan::select(&selector.matchers, resolutions(run, span), range, 0, grid, enclosing))?;
    let leaf = Leaf {
        range,
        grid,
        kernel: Kernel::Instant(what, windows, span),
        ignores_name: false,
        names,
        lost_metadata: Arc::default(),
        scope: run.tally.scope(),
        reader: run.profile.reader(),
        statistics: run.statistics.contains(&span),
        resolution: ResolutionCheck { func: enclosing.func.clone(), range: 0, span },
    };
    let scan = Scan::new(stream, Params::none(), leaf);
    Ok(if names == Names::Keep { Box::new(scan) } else { unique(scan, &selector.matchers) })
}

/// Builds a function over a range selector.
pub(super) fn range<'a>(
    run: &Run<'_>,
    work: RangeWork,
    params: Params<'a>,
    matrix: &'a MatrixSelector,
    enclosing: &Enclosing,
    names: Names,
) -> Result<Op<'a>, Error> {
    let windows = work.task.windows;
    let mut range = extended_bounds(run, work.task.extension, windows);
    if work.task.function.anchored().is_some() {
        range.mint = range.mint.saturating_sub(work.task.lookback);
    }
    let resolutions = resolutions(run, matrix.selector_span);
    let select = plan::select(&matrix.selector.matchers, resolutions, range, windows.range, windows.grid, enclosing);
    let stream = run.source.select(&select)?;
    let leaf = Leaf {
        range,
        grid: windows.grid,
        kernel: Kernel::Range(work),
        ignores_name: names == Names::DropNow
            && select.kept.is_some()
            && !enclosing.kept.iter().flatten().any(|name| plan::is_metadata(name)),
        names,
        lost_metadata: Arc::default(),
        scope: run.tally.scope(),
        reader: run.profile.reader(),
        statistics: run.statistics.contains(&matrix.selector_span),
        resolution: ResolutionCheck { func: select.func, range: windows.range, span: matrix.selector_span },
    };
    let scan = Scan::new(stream, params, leaf);
    Ok(if names == Names::Keep { Box::new(scan) } else { unique(scan, &matrix.selector.matchers) })
}

/// Returns the time range that the windows need. Extended windows look beyond their boundaries.
pub(super) fn extended_bounds(run: &Run<'_>, extension: Extension, windows: Windows) -> TimeRange {
    let mut range = windows.bounds_with_margins();
    if extension != Extension::None {
        range.mint = range.mint.saturating_sub(run.lookback);
    }
    if extension == Extension::Smoothed {
        range.maxt = range.maxt.saturating_add(run.lookback);
    }
    range
}

/// Returns an error if series become equal because their metric names are removed. Series with the same metric name
/// still differ afterwards, unless metadata labels are removed too.
fn unique<'a>(scan: Scan<'a>, matchers: &[Matcher]) -> Op<'a> {
    let lost = plan::has_one_name(matchers).then(|| Arc::clone(&scan.leaf.lost_metadata));
    Box::new(labels::Unique::after_range_function(Box::new(scan), lost))
}

struct Scan<'a> {
    stream: Box<dyn SeriesStream>,
    params: Params<'a>,
    leaf: Leaf,
    /// Reservation for the batch that was returned last.
    hold: Option<Hold>,
    /// The buffers of the workers. New ones for long series would cost many page faults.
    spare: Vec<Scratch>,
    /// Compressed size of the largest series that the buffers have held, in bytes.
    largest: usize,
}

impl<'a> Scan<'a> {
    fn new(stream: Box<dyn SeriesStream>, params: Params<'a>, leaf: Leaf) -> Self {
        Self { stream, params, leaf, hold: None, spare: Vec::new(), largest: 0 }
    }
}

/// The evaluation of one series. The worker threads share it.
struct Leaf {
    range: TimeRange,
    grid: Grid,
    kernel: Kernel,
    names: Names,
    /// Whether nothing reads the metric name of the result, so that the labels need not be copied without it.
    ignores_name: bool,
    /// Set if metadata labels were removed from a series together with the metric name.
    lost_metadata: Arc<AtomicBool>,
    scope: Scope,
    reader: Reader,
    /// Whether only counts and sums of histograms are needed.
    statistics: bool,
    resolution: ResolutionCheck,
}

/// Buffers that a worker reuses for the next series.
#[derive(Default)]
struct Scratch {
    samples: Samples,
    buffers: Buffers,
}

/// Maximum ratio of decoded to compressed size. A sample has at least 1.3 bytes compressed and 16 bytes decoded.
const EXPANSION: u64 = 12;

impl Operator for Scan<'_> {
    fn next(&mut self, run: &Run<'_>) -> Result<Option<Vec<Column>>, Error> {
        Ok(self.evaluate(run)?.map(Twins::into_columns))
    }

    fn visit(&mut self, run: &Run<'_>, each: Visitor<'_>) -> Result<bool, Error> {
        self.evaluate(run)?.map_or(Ok(false), |batch| batch.visit(each).map(|()| true))
    }
}

impl Scan<'_> {
    /// Evaluates the next batch.
    fn evaluate(&mut self, run: &Run<'_>) -> Result<Option<Twins>, Error> {
        run.check()?;
        self.hold = None;
        if let Kernel::Range(work) = &mut self.leaf.kernel {
            work.ready(run, &mut self.params)?;
        }
        let Some(batch) = self.stream.next()? else {
            self.spare.clear();
            return Ok(None);
        };
        run.counters.series.fetch_add(batch.len() as u64, Ordering::Relaxed);
        let sizes = batch.iter().map(|series| series.samples.size_bytes());
        let (total, largest) = sizes.fold((0, 0), |(sum, most), bytes| (sum + bytes, bytes.max(most)));
        // Reserve memory for the columns of the batch, and for the decoded samples of one series per worker.
        let columns = batch.len() as u64 * Column::bytes_for(self.leaf.grid.count);
        self.largest = self.largest.max(largest);
        let buffers = run.options().workers.min(batch.len()).max(self.spare.len());
        let decoded = self.largest as u64 * EXPANSION * buffers as u64;
        self.hold = Some(run.hold(columns + decoded, 0)?);
        let has_metadata = |labels: &Labels| labels.get("__type__").is_some() || labels.get("__unit__").is_some();
        if self.leaf.names == Names::DropNow && batch.iter().any(|series| has_metadata(&series.labels)) {
            self.leaf.lost_metadata.store(true, Ordering::Relaxed);
            self.leaf.ignores_name = false;
        }
        let leaf = &self.leaf;
        let mut twins = Twins::of(batch);
        run.in_parallel(&mut twins::groups(&mut twins.sorted()), total, &mut self.spare, |scratch, group| {
            leaf.evaluate_group(run, scratch, group)
        })?;
        Ok(Some(twins))
    }
}

impl Leaf {
    /// Returns whether the calculation uses the windows of downsampled data that end before or after its range.
    fn needs_neighbours(&self) -> bool {
        match &self.kernel {
            Kernel::Instant(what, ..) => matches!(what, Instant::Newest | Instant::Timestamp),
            Kernel::Range(RangeWork { task, .. }) => task.function.is_counter() && task.extension == Extension::None,
        }
    }

    /// Evaluates series that may have the same samples.
    fn evaluate_group(&self, run: &Run<'_>, scratch: &mut Scratch, mut group: &mut [&mut Slot]) -> Result<(), Error> {
        while let Some(slot) = group.split_off_first_mut() {
            let Some(samples) = slot.samples.take() else { continue };
            let mut column = Column::new(slot.labels.clone(), self.grid.count);
            let mut copies = 1;
            let findings = self.evaluate_samples(run, scratch, &*samples, &mut column)?;
            self.finish(run, findings, &mut slot.labels, &column);
            for twin in group.iter_mut() {
                if twin.samples.take_if(|other| other.is_same(&*samples)).is_some() {
                    self.finish(run, findings, &mut twin.labels, &column);
                    (twin.first, copies) = (slot.first, copies + 1);
                }
            }
            self.count(run, &scratch.samples, &column, findings.samples, copies);
            column.drop_name = self.names == Names::DropLater;
            slot.column = (!column.present.is_empty()).then_some(column);
        }
        Ok(())
    }

    /// Decodes samples into `scratch`, and sets the steps of `column`.
    fn evaluate_samples(
        &self,
        run: &Run<'_>,
        Scratch { samples, buffers }: &mut Scratch,
        source: &dyn SampleSource,
        column: &mut Column,
    ) -> Result<Findings, Error> {
        run.check()?;
        let range =
            if self.needs_neighbours() && source.is_downsampled() { windows::around(self.range) } else { self.range };
        samples.clear();
        source.read(range, samples)?;
        self.resolution.annotate(&run.annotations, samples);
        if self.statistics {
            note_resets(&mut samples.histograms);
        }
        Ok(match &self.kernel {
            Kernel::Instant(Instant::Smoothed, windows, _) => {
                range_fn::drop_stale(samples);
                range_fn::smoothed_instant(*windows, run.lookback, samples, column)
            }
            Kernel::Instant(what, windows, _) => {
                Findings { samples: newest(samples, *windows, *what, column), ..Findings::default() }
            }
            Kernel::Range(work) => {
                range_fn::drop_stale(samples);
                work.check_params(samples)?;
                range_fn::evaluate(&work.task, samples, buffers, column)
            }
        })
    }

    /// Adds the statistics for `copies` series with the same samples, of which the windows have `seen`.
    fn count(&self, run: &Run<'_>, samples: &Samples, column: &Column, seen: u64, copies: u64) {
        self.reader.add(seen * copies);
        match &self.kernel {
            Kernel::Instant(..) => {
                let read = column.present.count() as u64 * copies;
                run.counters.samples_read.fetch_add(read, Ordering::Relaxed);
                run.tally.read(self.scope, read, |each| column.present.iter().for_each(|k| each(k, copies)));
            }
            Kernel::Range(work) => {
                let Task { windows, extension, function, .. } = work.task;
                let is_plain =
                    samples.histograms.is_empty() && extension == Extension::None && function.anchored().is_none();
                let is_disjoint = windows.range < windows.grid.step && windows.at.is_none();
                count_read(run, self.scope, windows, (samples, copies), (is_plain && is_disjoint).then_some(seen));
            }
        }
        run.tally.add(self.scope, seen * copies, |each| match &self.kernel {
            Kernel::Instant(..) => column.present.iter().for_each(|k| {
                each(k, column.histogram(k).map_or(1, |histogram| histogram.sample_count() as u64) * copies);
            }),
            Kernel::Range(work) => {
                range_fn::samples_per_step(work.task.windows, samples, &mut |k, count| each(k, count * copies))
            }
        });
    }

    /// Adds the annotations for a series with these results, and removes its name if necessary.
    fn finish(&self, run: &Run<'_>, findings: Findings, labels: &mut Labels, column: &Column) {
        match &self.kernel {
            Kernel::Instant(_, _, span) => findings.annotate(&run.annotations, labels.metric_name(), *span, *span),
            Kernel::Range(work) => work.annotate(run, labels, findings, column),
        }
        // The warnings of an aggregation about histograms have the name.
        if self.names == Names::DropNow
            && (!self.ignores_name || column.histograms.is_some())
            && !column.present.is_empty()
        {
            *labels = without_name(labels);
        }
    }
}

/// Counts the samples in the windows of a range selector as read, once for each copy. `known` is their number, if the caller has it.
pub(super) fn count_read(
    run: &Run<'_>,
    scope: Scope,
    windows: Windows,
    (samples, copies): (&Samples, u64),
    known: Option<u64>,
) {
    let mut read = 0;
    if let Some(known) = known {
        read = known;
    } else if windows.range < windows.grid.step {
        range_fn::new_samples_per_step(windows, samples, |_, new| read += new);
    } else {
        // The windows have no gaps between them.
        let TimeRange { mint, maxt } = windows.bounds();
        for times in [&samples.timestamps, &samples.histogram_timestamps] {
            // Only the few samples of the margins are outside.
            let outside =
                times.iter().take_while(|t| **t < mint).count() + times.iter().rev().take_while(|t| **t > maxt).count();
            read += times.len().saturating_sub(outside) as u64;
        }
    }
    run.counters.samples_read.fetch_add(read * copies, Ordering::Relaxed);
    run.tally.read(scope, read * copies, |each| {
        range_fn::new_samples_per_step(windows, samples, |k, new| each(k, new * copies))
    });
}

/// Sets the counter reset hint of histograms that have none. Prometheus does this if only counts and sums are used, and
/// aggregations then warn about conflicting hints.
fn note_resets(histograms: &mut [Arc<FloatHistogram>]) {
    let mut last: Option<Arc<FloatHistogram>> = None;
    for histogram in histograms.iter_mut().filter(|histogram| !histogram.is_stale()) {
        if histogram.counter_reset_hint == CounterResetHint::Unknown
            && let Some(last) = &last
        {
            let reset = histogram.detect_reset(last);
            let hint = if reset { CounterResetHint::Reset } else { CounterResetHint::NotReset };
            Arc::make_mut(histogram).counter_reset_hint = hint;
        }
        last = Some(Arc::clone(histogram));
    }
}

/// Sets each step of a column to the newest sample with `t - lookback < ts <= t`. Steps at which that sample is a stale
/// marker stay empty.
pub(super) fn newest(samples: &Samples, windows: Windows, what: Instant, out: &mut Column) -> u64 {
    if !samples.windows.is_empty() && matches!(what, Instant::Newest | Instant::Timestamp) {
        return windows::newest(samples, windows, what, out);
    }
    if samples.histograms.is_empty() && what == Instant::Newest {
        return newest_float(samples, windows, out);
    }
    let mut float = 0;
    let mut histogram = 0;
    let mut seen = 0;
    let times = &samples.timestamps[..];
    let histogram_times = &samples.histogram_timestamps[..];
    for k in 0..windows.grid.count {
        let t = windows.end(k);
        while float < times.len() && times[float] <= t {
            float += 1;
        }
        while histogram < histogram_times.len() && histogram_times[histogram] <= t {
            histogram += 1;
        }
        let newest_float = float.checked_sub(1).map(|i| times[i]);
        let newest_histogram = histogram.checked_sub(1).map(|i| histogram_times[i]);
        let Some(newest) = newest_float.max(newest_histogram) else { continue };
        if newest <= t.saturating_sub(windows.range) {
            continue;
        }
        let is_histogram = newest_histogram == Some(newest);
        let stale = match is_histogram {
            true => samples.histograms[histogram - 1].is_stale(),
            false => farview_model::is_stale_nan(samples.values[float - 1]),
        };
        if stale {
            continue;
        }
        // If only the timestamp is used, a histogram counts as one sample.
        let is_whole = is_histogram && what == Instant::Newest;
        seen += if is_whole { samples.histograms[histogram - 1].sample_count() as u64 } else { 1 };
        match what {
            Instant::Timestamp => out.set(k, newest as f64 / 1_000.0),
            Instant::StartTimestamp => {
                let start = match is_histogram {
                    true => samples.histogram_start_timestamps.get(histogram - 1),
                    false => samples.start_timestamps.get(float - 1),
                };
                out.set(k, start.map_or(0.0, |start| *start as f64 / 1_000.0));
            }
            _ if is_histogram => out.set_histogram(k, Arc::clone(&samples.histograms[histogram - 1])),
            _ => out.set(k, samples.values[float - 1]),
        }
    }
    seen
}

fn newest_float(samples: &Samples, windows: Windows, out: &mut Column) -> u64 {
    let times = &samples.timestamps[..];
    let values = &samples.values[..];
    let mut next = 0;
    let mut seen = 0;
    for k in windows.steps_over([times]) {
        let t = windows.end(k);
        while next < times.len() && times[next] <= t {
            next += 1;
        }
        if next > 0 && times[next - 1] > t.saturating_sub(windows.range) {
            let value = values[next - 1];
            if !farview_model::is_stale_nan(value) {
                out.set(k, value);
                seen += 1;
            }
        }
    }
    seen
}
