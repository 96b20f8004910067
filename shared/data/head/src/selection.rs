//! Series that were found in a stream. They can be read while the stream changes.

use crate::RecordError;
use crate::pairs::{Pairs, Sets};
use crate::record::SeriesId;
use crate::run::{chunks, end_at};
use farview_model::{Labels, METRIC_NAME, Matcher, TimeRange};
use farview_series::AggrChunk;
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct Selected {
    pub(crate) id: SeriesId,
    /// Its position in the sets.
    pub(crate) labels: usize,
    pub(crate) range: TimeRange,
    pub(crate) has_ended: bool,
    pub(crate) until: i64,
    pub(crate) points: Option<Arc<Points>>,
}

/// A copy of the points of a series for a time range.
#[derive(Debug)]
pub struct Points {
    /// Sorted by time. They do not overlap.
    pub(crate) groups: Vec<Vec<u8>>,
    pub(crate) range: TimeRange,
    /// Later samples are left out.
    pub(crate) until: i64,
}

impl Points {
    /// Returns the chunks that overlap the time range.
    ///
    /// # Errors
    /// [`RecordError`] if the points are malformed.
    pub fn chunks(&self) -> Result<Vec<AggrChunk>, RecordError> {
        let mut all = Vec::new();
        for points in &self.groups {
            all.extend(chunks(points, self.range)?);
        }
        end_at(&mut all, self.until)?;
        Ok(all)
    }
}

/// Some series of a stream. Their labels become texts only when they are read.
#[derive(Debug)]
pub struct Selection {
    pub(crate) pairs: Pairs,
    pub(crate) sets: Sets,
    pub(crate) series: Vec<Selected>,
}

/// A series of a [`Selection`].
#[derive(Debug, Clone, Copy)]
pub struct SeriesRef<'a> {
    pub(crate) pairs: &'a Pairs,
    pub(crate) sets: &'a Sets,
    pub(crate) series: &'a Selected,
}

impl Selection {
    /// Returns whether it has no series.
    pub fn is_empty(&self) -> bool {
        self.series.is_empty()
    }

    /// Returns the series.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = SeriesRef<'_>> + Clone {
        self.series.iter().map(|series| SeriesRef { pairs: &self.pairs, sets: &self.sets, series })
    }

    pub(crate) fn keep_matching(&mut self, matchers: &[Matcher]) {
        self.series.retain(|series| {
            let series = SeriesRef { pairs: &self.pairs, sets: &self.sets, series };
            matchers.iter().all(|matcher| matcher.matches(series.get(matcher.name()).unwrap_or_default()))
        });
    }
}

impl<'a> SeriesRef<'a> {
    /// Returns the ID by which its stream finds its samples.
    pub fn id(self) -> SeriesId {
        self.series.id
    }

    /// Returns the times of its first and last sample.
    pub fn range(self) -> TimeRange {
        self.series.range
    }

    /// Returns the time up to which its samples belong to the selection. Later ones are from writes that it does not see.
    pub fn until(self) -> i64 {
        self.series.until
    }

    /// Returns whether its last sample is a stale marker.
    pub fn has_ended(self) -> bool {
        self.series.has_ended
    }

    /// Returns its points at the time of the selection, if they were copied.
    pub fn points(self) -> Option<Arc<Points>> {
        self.series.points.clone()
    }

    /// Returns the names and values of its labels, without the external ones.
    pub fn pairs(self) -> impl Iterator<Item = (&'a str, &'a str)> + Clone {
        self.pairs.of(self.sets.get(self.series.labels))
    }

    /// Returns the value of a label.
    pub fn get(self, name: &str) -> Option<&'a str> {
        self.pairs().find(|(own, _)| *own == name).map(|(_, value)| value)
    }

    /// Returns the name of its metric, or an empty string.
    pub fn metric_name(self) -> &'a str {
        self.get(METRIC_NAME).unwrap_or_default()
    }

    /// Returns its labels, without the external ones.
    pub fn labels(self) -> Labels {
        Labels::from_sorted(self.pairs()).expect("the labels were sorted when the series was added")
    }
}
