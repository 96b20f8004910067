//! Buckets as two columns, index and count, for arithmetic. Adding buckets to spans in place would require splitting and merging them.
//! With columns, it is a merge of two sorted lists.

use super::Span;
use crate::sum::Sum;

/// A count of observations, with or without compensation for rounding errors. Only implemented for `f64` and [`Sum`].
pub trait Count: Copy + Default + std::fmt::Debug {
    /// Creates a count from a float.
    fn of(value: f64) -> Self;
    /// Adds a float.
    fn add(&mut self, value: f64);
    /// Adds a count of the same kind.
    fn absorb(&mut self, other: Self);
    /// Returns the count as a float.
    fn value(self) -> f64;
    /// Applies a linear operation (a multiplication or division).
    fn linear(self, operation: impl Fn(f64) -> f64) -> Self;
    /// Returns whether the count is zero.
    fn is_zero(self) -> bool {
        self.value() == 0.0
    }
}

impl Count for f64 {
    fn of(value: f64) -> Self {
        value
    }

    #[inline(always)]
    fn add(&mut self, value: f64) {
        *self += value;
    }

    fn absorb(&mut self, other: Self) {
        *self += other;
    }

    fn value(self) -> f64 {
        self
    }

    fn linear(self, operation: impl Fn(f64) -> f64) -> Self {
        operation(self)
    }
}

impl Count for Sum {
    fn of(value: f64) -> Self {
        Self::new(value)
    }

    #[inline(always)]
    fn add(&mut self, value: f64) {
        Self::add(self, value);
    }

    fn absorb(&mut self, other: Self) {
        self.compensation += other.compensation;
        Self::add(self, other.sum);
    }

    fn value(self) -> f64 {
        Self::value(self)
    }

    fn linear(self, operation: impl Fn(f64) -> f64) -> Self {
        Self { sum: operation(self.sum), compensation: operation(self.compensation) }
    }
}

/// Buckets of one sign by ascending index. Indexes are unique.
#[derive(Debug, Clone, Default)]
pub(super) struct Sparse<C> {
    pub(super) index: Vec<i32>,
    pub(super) count: Vec<C>,
}

impl<C: Count> Sparse<C> {
    /// Collects buckets in ascending order. Buckets with the same index are added up.
    pub(super) fn collect(buckets: impl Iterator<Item = (i32, f64)>) -> Self {
        let len = buckets.size_hint().1.unwrap_or(0);
        let mut out = Self { index: Vec::with_capacity(len), count: Vec::with_capacity(len) };
        for (index, count) in buckets {
            out.push(index, C::of(count));
        }
        out
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = (i32, C)> + Clone + '_ {
        self.index.iter().copied().zip(self.count.iter().copied())
    }

    /// Appends a bucket. Its index must not be less than the last one.
    fn push(&mut self, index: i32, count: C) {
        if self.index.last() == Some(&index) {
            if let Some(last) = self.count.last_mut() {
                last.absorb(count);
            }
        } else {
            self.index.push(index);
            self.count.push(count);
        }
    }

    /// Gives each bucket a new index. `map` must preserve the order.
    pub(super) fn remap(&mut self, map: impl Fn(i32) -> i32) {
        let old = std::mem::take(self);
        for (index, count) in old.iter() {
            self.push(map(index), count);
        }
    }

    /// Removes the buckets with an index below `first`.
    pub(super) fn drop_below(&mut self, first: i32) {
        let gone = self.index.partition_point(|index| *index < first);
        self.index.drain(..gone);
        self.count.drain(..gone);
    }

    /// Adds buckets in ascending order. Histograms of one metric usually have the same buckets, so that no bucket has to be moved.
    pub(super) fn add(&mut self, other: impl Iterator<Item = (i32, f64)> + Clone) {
        let mut at = 0;
        let mut rest = other;
        loop {
            let before = rest.clone();
            let Some((index, count)) = rest.next() else { return };
            while self.index.get(at).is_some_and(|have| *have < index) {
                at += 1;
            }
            if self.index.get(at) != Some(&index) {
                return self.merge(at, before);
            }
            self.count[at].add(count);
        }
    }

    /// Like [`Sparse::add`], for the spans and counts of a histogram. `signed` is applied to each count.
    pub(super) fn add_spans(&mut self, spans: &[Span], mut counts: &[f64], signed: impl Fn(f64) -> f64 + Copy) {
        let mut first = 0i32;
        let mut at = 0;
        for span in spans {
            first = first.wrapping_add(span.offset);
            let own;
            (own, counts) = counts.split_at(counts.len().min(span.length as usize));
            let last = first.wrapping_add(own.len() as i32).wrapping_sub(1);
            at += self.index[at..].iter().take_while(|have| **have < first).count();
            if self.index.get(at..at + own.len()).is_some_and(|have| have.last().is_none_or(|have| *have == last)) {
                self.count[at..].iter_mut().zip(own).for_each(|(sum, count)| sum.add(signed(*count)));
            } else {
                self.merge(at, own.iter().zip(0..).map(|(count, i)| (first.wrapping_add(i), signed(*count))));
            }
            first = last.wrapping_add(1);
        }
    }

    /// Merges buckets into this list, starting at position `at`.
    fn merge(&mut self, at: usize, other: impl Iterator<Item = (i32, f64)>) {
        let tail = Self { index: self.index.split_off(at), count: self.count.split_off(at) };
        let mut own = tail.iter().peekable();
        for (index, count) in other {
            while let Some((have, have_count)) = own.next_if(|(have, _)| *have <= index) {
                self.push(have, have_count);
            }
            if self.index.last() == Some(&index) {
                if let Some(last) = self.count.last_mut() {
                    last.add(count);
                }
            } else {
                self.push(index, C::of(count));
            }
        }
        own.for_each(|(index, count)| self.push(index, count));
    }

    /// Applies a linear operation to each count.
    pub(super) fn linear(&mut self, operation: impl Fn(f64) -> f64 + Copy) {
        self.count.iter_mut().for_each(|count| *count = count.linear(operation));
    }

    /// Returns the buckets as spans and counts, without empty ones.
    pub(super) fn to_spans(&self) -> (Vec<Span>, Vec<f64>) {
        to_spans(self.iter().map(|(index, count)| (index, count.value())).filter(|(_, count)| *count != 0.0))
    }
}

/// Subtracts counts with the same spans, and leaves out the empty buckets.
pub(super) fn subtract(spans: &[Span], own: &[f64], other: &[f64]) -> (Vec<Span>, Vec<f64>) {
    if own.is_empty() {
        return Default::default();
    }
    let mut counts: Vec<f64> = own.iter().zip(other).map(|(own, other)| own - other).collect();
    let mut out = Vec::with_capacity(spans.len() + 4);
    // `gap` is the distance from the end of the last span in `out`.
    let mut read = 0;
    let mut written = 0;
    let mut gap = 0i32;
    for span in spans {
        gap = gap.wrapping_add(span.offset);
        let end = counts.len().min(read + span.length as usize);
        while read < end {
            let filled = counts[read..end].iter().take_while(|count| **count != 0.0).count();
            match out.last_mut() {
                _ if filled == 0 => (read, gap) = (read + 1, gap.wrapping_add(1)),
                Some(Span { length, .. }) if gap == 0 => *length += filled as u32,
                _ => out.push(Span { offset: std::mem::take(&mut gap), length: filled as u32 }),
            }
            for _ in 0..filled {
                counts[written] = counts[read];
                (read, written) = (read + 1, written + 1);
            }
        }
    }
    counts.truncate(written);
    (out, counts)
}

/// Converts buckets in ascending order to spans and counts.
pub(super) fn to_spans(buckets: impl Iterator<Item = (i32, f64)>) -> (Vec<Span>, Vec<f64>) {
    let mut spans = Vec::<Span>::new();
    let mut counts = Vec::with_capacity(buckets.size_hint().1.unwrap_or(0));
    let mut end = 0i32;
    for (index, count) in buckets {
        match spans.last_mut() {
            Some(span) if end == index => span.length += 1,
            _ => spans.push(Span { offset: index.wrapping_sub(end), length: 1 }),
        }
        end = index.wrapping_add(1);
        counts.push(count);
    }
    (spans, counts)
}
