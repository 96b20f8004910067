//! The series of a test. Input samples appear when their time has come, and rules append their results.

use crate::Sample;
use farview_model::{Labels, Samples, TimeRange, is_stale_nan};
use farview_promql::{Queryable, SampleSource, Select, SeriesStream, SourceError, SourceSeries};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

pub(super) struct Storage {
    /// The input samples that are still in the future, sorted by time.
    input: VecDeque<Sample>,
    series: BTreeMap<Labels, Stored>,
}

/// The samples of a series, sorted by time.
#[derive(Clone, Default)]
struct Stored(Arc<Vec<Sample>>);

impl Storage {
    pub(super) fn new(input: Vec<Sample>) -> Self {
        Self { input: input.into(), series: BTreeMap::new() }
    }

    pub(super) fn load_until(&mut self, t: i64) -> Result<(), String> {
        while let Some(sample) = self.input.pop_front_if(|sample| sample.t <= t) {
            self.append(sample)?;
        }
        Ok(())
    }

    /// Appends the result of a rule. As in Prometheus, a stale marker that conflicts with a sample is dropped.
    pub(super) fn add_result(&mut self, sample: Sample) -> Result<(), String> {
        let is_marker = is_stale_nan(sample.value);
        self.append(sample).or_else(|error| if is_marker { Ok(()) } else { Err(error) })
    }

    fn append(&mut self, sample: Sample) -> Result<(), String> {
        let stored = &mut self.series.entry(sample.labels.clone()).or_default().0;
        match stored.last().filter(|last| last.t >= sample.t) {
            None => Arc::make_mut(stored).push(sample),
            Some(last) if last.t > sample.t => return Err(format!("out of order sample of {}", sample.labels)),
            Some(last) if last.value.to_bits() == sample.value.to_bits() && last.histogram == sample.histogram => {}
            Some(_) => return Err(format!("{} already has another value at this time", sample.labels)),
        }
        Ok(())
    }
}

impl Stored {
    fn within(&self, range: TimeRange) -> &[Sample] {
        let from = &self.0[self.0.partition_point(|sample| sample.t < range.mint)..];
        &from[..from.partition_point(|sample| sample.t <= range.maxt)]
    }
}

impl Queryable for Storage {
    fn select(&self, select: &Select) -> Result<Box<dyn SeriesStream>, SourceError> {
        let is_selected = |(labels, stored): &(&Labels, &Stored)| {
            select.matchers.iter().all(|matcher| matcher.matches(labels.get(matcher.name()).unwrap_or_default()))
                && !stored.within(select.range).is_empty()
        };
        let series = self.series.iter().filter(is_selected);
        let series =
            series.map(|(labels, stored)| SourceSeries { labels: labels.clone(), samples: Box::new(stored.clone()) });
        Ok(Box::new(Batch(series.collect())))
    }
}

struct Batch(Vec<SourceSeries>);

impl SeriesStream for Batch {
    fn next(&mut self) -> Result<Option<Vec<SourceSeries>>, SourceError> {
        Ok(Some(std::mem::take(&mut self.0)).filter(|series| !series.is_empty()))
    }
}

impl SampleSource for Stored {
    fn read(&self, range: TimeRange, out: &mut Samples) -> Result<(), SourceError> {
        for sample in self.within(range) {
            match &sample.histogram {
                Some(histogram) => out.push_histogram(sample.t, Arc::clone(histogram)),
                None => out.push(sample.t, sample.value),
            }
        }
        Ok(())
    }

    fn size_bytes(&self) -> usize {
        0
    }
}
