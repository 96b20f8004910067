//! Lists of label sets that have each text only once or a few times.

use crate::{AggrChunk, ChunkSeries};
use farview_model::Labels;
use std::ops::Range;
use std::sync::Arc;

/// Returns the range of an item, given the ends of all items.
#[inline]
fn item(ends: &[usize], at: usize) -> Range<usize> {
    at.checked_sub(1).map_or(0, |before| ends[before])..ends[at]
}

/// Labels by their numbers.
#[derive(Debug, Default)]
pub(super) struct Texts {
    all: String,
    /// The positions of each name and its value.
    bounds: Vec<[Range<usize>; 2]>,
}

impl Texts {
    /// Adds a label and returns its number.
    pub(super) fn push(&mut self, (name, value): (&str, &str)) -> u32 {
        let bounds = [self.append(name), self.append(value)];
        self.bounds.push(bounds);
        self.bounds.len() as u32 - 1
    }

    /// Adds a label with the name of another one, and returns its number.
    pub(super) fn push_value(&mut self, other: u32, value: &str) -> u32 {
        let bounds = [self.bounds[other as usize][0].clone(), self.append(value)];
        self.bounds.push(bounds);
        self.bounds.len() as u32 - 1
    }

    fn append(&mut self, text: &str) -> Range<usize> {
        self.all.push_str(text);
        self.all.len() - text.len()..self.all.len()
    }

    #[inline]
    pub(super) fn name(&self, number: u32) -> &str {
        &self.all[self.bounds[number as usize][0].clone()]
    }

    #[inline]
    pub(super) fn value(&self, number: u32) -> &str {
        &self.all[self.bounds[number as usize][1].clone()]
    }

    #[inline]
    pub(super) fn get(&self, number: u32) -> (&str, &str) {
        (self.name(number), self.value(number))
    }

    pub(super) fn len(&self) -> usize {
        self.bounds.len()
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.all.capacity() + size_of_val(&self.bounds[..])
    }

    /// Returns the texts of the labels with these numbers.
    pub(super) fn pairs<'a>(&'a self, labels: &'a [u32]) -> impl Iterator<Item = (&'a str, &'a str)> + Clone {
        labels.iter().map(|label| self.get(*label))
    }

    /// Returns the set of sorted labels with these numbers.
    pub(super) fn labels(&self, labels: &[u32]) -> Labels {
        Labels::from_sorted(self.pairs(labels)).unwrap_or_else(|| Labels::from_pairs(self.pairs(labels)))
    }
}

/// A list of label sets. The labels of each one are sorted by name, and no value is empty.
#[derive(Debug, Default)]
pub struct LabelSets {
    pub(super) texts: Texts,
    /// The numbers of the labels of all sets.
    labels: Vec<u32>,
    ends: Vec<usize>,
}

impl LabelSets {
    /// Returns the number of sets.
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Returns whether the list has no sets.
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Returns the names and values of a set.
    pub fn pairs(&self, at: usize) -> impl Iterator<Item = (&str, &str)> + Clone {
        self.texts.pairs(self.numbers(at))
    }

    /// Returns a set.
    pub fn labels(&self, at: usize) -> Labels {
        self.texts.labels(self.numbers(at))
    }

    /// Returns the approximate memory of the list, in bytes.
    pub fn size_bytes(&self) -> usize {
        self.texts.size_bytes() + self.labels.capacity() * size_of::<u32>() + self.ends.capacity() * size_of::<usize>()
    }

    /// Appends a set. It shares the texts that the previous set has at the same positions.
    pub fn push(&mut self, labels: &Labels) {
        let mut previous = self.len().checked_sub(1).map_or(0..0, |last| item(&self.ends, last));
        for label in labels.iter() {
            let same = previous.next().map(|at| self.labels[at]).filter(|number| self.texts.get(*number) == label);
            self.labels.push(same.unwrap_or_else(|| self.texts.push(label)));
        }
        self.ends.push(self.labels.len());
    }

    /// Appends a set of known texts. `expected` is the number of sets that the list may have in the end.
    pub(super) fn push_numbers(&mut self, labels: &[u32], expected: usize) {
        /// Maximum number of labels of a set for which memory is reserved in advance.
        const USUAL: usize = 48;
        if self.is_empty() {
            self.labels.reserve(labels.len().min(USUAL) * expected);
            self.ends.reserve(expected);
        }
        self.labels.extend_from_slice(labels);
        self.ends.push(self.labels.len());
    }

    #[inline]
    pub(super) fn numbers(&self, at: usize) -> &[u32] {
        &self.labels[item(&self.ends, at)]
    }
}

/// Consecutive series of a list, with their chunks.
#[derive(Debug, Default)]
pub struct Batch {
    /// The list, which several batches may share.
    pub sets: Arc<LabelSets>,
    /// Index of the first series in the list.
    pub first: usize,
    /// The number of chunks of each series.
    pub counts: Vec<usize>,
    /// The chunks of all series. Those of a series are sorted by time.
    pub chunks: Vec<AggrChunk>,
}

impl Batch {
    /// Creates a batch from series with texts.
    pub fn of(series: Vec<ChunkSeries>) -> Self {
        let mut sets = LabelSets::default();
        let mut counts = Vec::with_capacity(series.len());
        let mut chunks = Vec::new();
        for one in series {
            sets.push(&one.labels);
            counts.push(one.chunks.len());
            chunks.extend(one.chunks);
        }
        Self { sets: Arc::new(sets), first: 0, counts, chunks }
    }

    /// Returns the series with their texts.
    pub fn into_series(self) -> Vec<ChunkSeries> {
        let mut chunks = self.chunks.into_iter();
        let series =
            |(at, count)| ChunkSeries { labels: self.sets.labels(at), chunks: chunks.by_ref().take(count).collect() };
        (self.first..).zip(self.counts).map(series).collect()
    }

    /// Returns the labels of the last series.
    pub fn last(&self) -> Option<Labels> {
        Some(self.sets.labels(self.first + self.counts.len().checked_sub(1)?))
    }
}
