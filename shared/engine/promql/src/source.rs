//! The interface through which the engine reads series and samples.

use crate::divide::{Divisible, Division};
pub use crate::error::SourceError;
use crate::resolution::Policy;
pub use crate::select::Select;
#[cfg(doc)]
use farview_model::ErrorKind;
use farview_model::{Labels, Samples, TimeRange, TimeSet};
use std::any::Any;

/// A source of series.
pub trait Queryable: Send + Sync {
    /// Opens a stream of the matching series. The engine calls this once for each selector of a plan and does not read
    /// any stream until all are open, so that the source can fetch them concurrently.
    ///
    /// # Errors
    /// [`SourceError`] if the stream cannot be opened.
    fn select(&self, select: &Select) -> Result<Box<dyn SeriesStream>, SourceError>;

    /// Divides the steps of an aggregation or a filter, and starts the evaluation of those that leaves can evaluate.
    ///
    /// # Errors
    /// [`SourceError`] as for [`Queryable::select`].
    fn divide(&self, _: &Divisible) -> Result<Division, SourceError> {
        Ok(Division::default())
    }

    /// Returns the [margins](crate::divide::Grid::margins) of a range query, in ms.
    fn margins(&self) -> [i64; 2] {
        [0; 2]
    }

    /// Returns the resolutions that the query may read.
    fn resolutions(&self) -> Policy {
        Policy::default()
    }

    /// Returns the range from the first to the last time with [roll-ups](farview_model::rollup), if the query may use them.
    fn rollups(&self) -> Option<TimeRange> {
        None
    }

    /// Returns whether several buckets have series for a selector whose external labels differ at most in replica labels. A roll-up has
    /// only the totals of its own bucket.
    fn is_in_several_buckets(&self, _matchers: &[farview_model::Matcher], _range: TimeRange) -> bool {
        false
    }
}

/// A source without series, for queries that are only explained.
#[derive(Debug, Clone, Copy, Default)]
pub struct EmptySource;

impl Queryable for EmptySource {
    fn select(&self, _: &Select) -> Result<Box<dyn SeriesStream>, SourceError> {
        Ok(Box::new(Self))
    }
}

impl SeriesStream for EmptySource {
    fn next(&mut self) -> Result<Option<Vec<SourceSeries>>, SourceError> {
        Ok(None)
    }
}

/// A stream of series in label order.
pub trait SeriesStream: Send {
    /// Blocks until the next batch of series is available; returns `None` at the end. Label sets are strictly
    /// increasing, within a batch and across batches. A batch contains up to a few hundred series.
    ///
    /// # Errors
    /// [`SourceError`] if the source fails, which ends the stream. The cancellation of a query is also reported this
    /// way.
    fn next(&mut self) -> Result<Option<Vec<SourceSeries>>, SourceError>;
}

/// A series whose samples have not been decoded yet.
pub struct SourceSeries {
    /// The labels of the series as the query sees them.
    pub labels: Labels,
    /// The samples.
    pub samples: Box<dyn SampleSource>,
}

/// The compressed samples of one series.
pub trait SampleSource: Any + Send + Sync {
    /// Decodes the samples in `range` and appends them to `out`. May be called several times and from any thread.
    ///
    /// # Errors
    /// [`SourceError`] of kind [`ErrorKind::Corrupt`] if a chunk cannot be decoded.
    fn read(&self, range: TimeRange, out: &mut Samples) -> Result<(), SourceError>;

    /// Returns the memory size in bytes, for memory accounting.
    fn size_bytes(&self) -> usize;

    /// Returns the first time and a hash, which series with the [same](SampleSource::is_same) samples have in common.
    fn likeness(&self) -> Option<(i64, u64)> {
        None
    }

    /// Returns whether another series of the same stream certainly has the same samples. Many buckets of a histogram do.
    fn is_same(&self, _: &dyn SampleSource) -> bool {
        false
    }

    /// Returns the times of the chunks, which are the content of a [`Marker`](farview_model::rollup::Marker).
    fn times(&self) -> TimeSet {
        TimeSet::default()
    }

    /// Returns whether the samples come from several replicas.
    fn has_replicas(&self) -> bool {
        false
    }

    /// Returns whether some of the samples are downsampled.
    fn is_downsampled(&self) -> bool {
        false
    }
}
