//! Replica deduplication with the algorithms of Thanos. The default is [`combine`](crate::combine()).
//!
//! `penalty` is Thanos' algorithm (`pkg/dedup/iter.go`). It works sample by sample and stays on the current replica;
//! the other one can take over only after a gap of twice the last interval. `chain` returns the union of all samples;
//! if several have the same timestamp, the first replica's is used.

use farview_model::{FloatHistogram, Samples};
use farview_tsdb::ChunkError;
use std::sync::Arc;

pub(crate) mod float_pair;

/// The algorithm that combines the replicas of a series.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum DedupFunc {
    /// Uses the first source and fills its gaps from the next.
    #[default]
    Fill,
    /// Stays on one replica and switches to another at a gap.
    Penalty,
    /// Uses every sample of every replica. This is meant for replicas with identical data.
    Chain,
}

/// Penalty of the replica that was not chosen first, in ms. No scrape interval is known at that point, and replicas
/// scrape seconds apart.
const INITIAL_PENALTY: i64 = 5_000;

/// A value with its start timestamp, in ms; 0 if that is unknown.
#[derive(Debug, Clone, Copy)]
enum Sample<'a> {
    Float(f64, i64),
    Histogram(&'a Arc<FloatHistogram>, i64),
}

/// The samples of one replica in order of time, or the deduplicated samples of two.
#[derive(Debug)]
enum Cursor<'a> {
    Leaf(Leaf<'a>),
    Pair(Box<Pair<'a>>),
}

#[derive(Debug)]
struct Leaf<'a> {
    samples: &'a Samples,
    float: usize,
    histogram: usize,
    /// Whether the values are a counter, so that a switch must not look like a reset.
    counter: bool,
    offset: f64,
}

#[derive(Debug)]
struct Pair<'a> {
    a: Cursor<'a>,
    b: Cursor<'a>,
    /// Time of the last chosen sample; `None` before the first.
    last_t: Option<i64>,
    penalty_a: i64,
    penalty_b: i64,
    use_a: bool,
    exhausted: bool,
}

impl<'a> Leaf<'a> {
    /// Returns the time and value of the current sample; `None` at the end.
    #[inline]
    fn at(&self) -> Option<(i64, Sample<'a>)> {
        let float = self.samples.timestamps.get(self.float);
        let histogram = self.samples.histogram_timestamps.get(self.histogram);
        match (float, histogram) {
            (Some(t), h) if h.is_none_or(|h| t <= h) => {
                let value = with_offset(self.samples.values[self.float], self.offset);
                Some((*t, Sample::Float(value, self.samples.start_timestamp(self.float))))
            }
            (_, Some(t)) => {
                let start = self.samples.histogram_start_timestamp(self.histogram);
                Some((*t, Sample::Histogram(&self.samples.histograms[self.histogram], start)))
            }
            (_, None) => None,
        }
    }

    #[inline]
    fn seek(&mut self, t: i64) {
        while self.samples.timestamps.get(self.float).is_some_and(|at| *at < t) {
            self.float += 1;
        }
        while self.samples.histogram_timestamps.get(self.histogram).is_some_and(|at| *at < t) {
            self.histogram += 1;
        }
    }
}

impl<'a> Cursor<'a> {
    fn at(&self) -> Option<(i64, Sample<'a>)> {
        match self {
            Self::Leaf(leaf) => leaf.at(),
            Self::Pair(pair) => pair.at(),
        }
    }

    fn seek(&mut self, t: i64) {
        match self {
            Self::Leaf(leaf) => leaf.seek(t),
            // Every sample must be visited, because only this reveals the gaps of a replica.
            Self::Pair(pair) => {
                while pair.last_t.is_none_or(|last| last < t) && !pair.exhausted {
                    pair.next();
                }
            }
        }
    }

    /// Raises the following values so that the current one is not below `value`.
    fn adjust(&mut self, value: f64) {
        match self {
            Self::Leaf(leaf) => {
                if leaf.counter
                    && let Some((_, Sample::Float(at, _))) = leaf.at()
                    && value > at
                {
                    leaf.offset += value - at;
                }
            }
            Self::Pair(pair) => {
                pair.a.adjust(value);
                pair.b.adjust(value);
            }
        }
    }
}

impl<'a> Pair<'a> {
    fn new(a: Cursor<'a>, b: Cursor<'a>) -> Self {
        let mut a = a;
        let mut b = b;
        // A nested pair has no current sample until it has been advanced once.
        a.seek(i64::MIN);
        b.seek(i64::MIN);
        Self { a, b, last_t: None, penalty_a: 0, penalty_b: 0, use_a: true, exhausted: false }
    }

    fn at(&self) -> Option<(i64, Sample<'a>)> {
        if self.exhausted {
            return None;
        }
        self.last_t?;
        if self.use_a { self.a.at() } else { self.b.at() }
    }

    fn chosen_float(&self) -> Option<f64> {
        let side = if self.use_a { self.a.at() } else { self.b.at() };
        match side {
            Some((_, Sample::Float(value, _))) => Some(value),
            _ => None,
        }
    }

    fn next(&mut self) {
        // Before the first sample there is no value that the next one must not fall below. Thanos uses the first value
        // of `a`, which makes rates too low if the second replica begins earlier.
        let before = self.last_t.and_then(|_| self.chosen_float());
        let used_a = self.use_a;
        let after = self.last_t.map_or(i64::MIN, |t| t.saturating_add(1));
        self.a.seek(after.saturating_add(self.penalty_a));
        self.b.seek(after.saturating_add(self.penalty_b));
        let ta = self.a.at().map(|(t, _)| t);
        let tb = self.b.at().map(|(t, _)| t);
        match (ta, tb) {
            (None, None) => {
                self.use_a = false;
                self.exhausted = true;
                return;
            }
            (None, Some(tb)) => {
                self.use_a = false;
                self.last_t = Some(tb);
                self.penalty_b = 0;
            }
            (Some(ta), None) => {
                self.use_a = true;
                self.last_t = Some(ta);
                self.penalty_a = 0;
            }
            (Some(ta), Some(tb)) => {
                self.use_a = ta <= tb;
                let t = ta.min(tb);
                let penalty = self.last_t.map_or(INITIAL_PENALTY, |last| t.saturating_sub(last).saturating_mul(2));
                (self.penalty_a, self.penalty_b) = if self.use_a { (0, penalty) } else { (penalty, 0) };
                self.last_t = Some(t);
            }
        }
        if self.use_a != used_a
            && let Some(value) = before
        {
            self.a.adjust(value);
            self.b.adjust(value);
        }
    }
}

/// Deduplicates the samples of several replicas and appends the result to `out`. If `counter` is set, a switch between
/// replicas must not look like a counter reset.
pub(crate) fn dedup(
    replicas: Vec<Samples>,
    func: DedupFunc,
    counter: bool,
    out: &mut Samples,
) -> Result<(), ChunkError> {
    if func == DedupFunc::Chain {
        chain(&replicas, out);
        return Ok(());
    }
    match <[Samples; 2]>::try_from(replicas) {
        Ok(two) if two.iter().all(|samples| samples.histograms.is_empty()) => {
            float_pair::penalty(two.map(float_pair::Replica::of_samples), counter, out)?
        }
        Ok(two) => penalty(&two, counter, out),
        Err(replicas) => penalty(&replicas, counter, out),
    }
    Ok(())
}

/// Adds the offset to a value. NaN is left unchanged, because a stale marker would become an ordinary NaN.
#[inline]
fn with_offset(value: f64, offset: f64) -> f64 {
    if offset == 0.0 || value.is_nan() { value } else { value + offset }
}

fn push(out: &mut Samples, t: i64, sample: Sample<'_>) {
    match sample {
        Sample::Float(value, start) => out.push_with_start(t, value, start),
        Sample::Histogram(histogram, start) => out.push_histogram_with_start(t, Arc::clone(histogram), start),
    }
}

fn penalty(replicas: &[Samples], counter: bool, out: &mut Samples) {
    let leaf = |samples| Cursor::Leaf(Leaf { samples, float: 0, histogram: 0, counter, offset: 0.0 });
    let folded = replicas.iter().map(leaf).reduce(|a, b| Cursor::Pair(Box::new(Pair::new(a, b))));
    let Some(mut cursor) = folded else { return };
    let mut t = i64::MIN;
    loop {
        cursor.seek(t);
        let Some((at, sample)) = cursor.at() else { return };
        push(out, at, sample);
        if at == i64::MAX {
            return;
        }
        t = at + 1;
    }
}

/// Merges all samples. If several have the same timestamp, the first replica's is used.
fn chain(replicas: &[Samples], out: &mut Samples) {
    let mut leaves: Vec<Leaf<'_>> =
        replicas.iter().map(|samples| Leaf { samples, float: 0, histogram: 0, counter: false, offset: 0.0 }).collect();
    while let Some((t, sample)) = leaves.iter().filter_map(Leaf::at).min_by_key(|(t, _)| *t) {
        push(out, t, sample);
        let after = t.saturating_add(1);
        leaves.iter_mut().for_each(|leaf| leaf.seek(after));
        if t == i64::MAX {
            return;
        }
    }
}

#[cfg(test)]
#[path = "dedup/tests.rs"]
mod tests;
