//! Reads the samples of a series from its chunks: selects the aggregate, the source and the time range.

mod deltas;

use crate::combine::boundaries::may_have_scrape_twice;
use crate::combine::combine_chunks;
use crate::combine::order::lists;
use crate::combine::windows::{Sources, single};
use crate::counter::CounterTotal;
use crate::dedup::float_pair::{self, Replica};
use crate::dedup::{DedupFunc, dedup};
use crate::{AggrChunk, Reading, Source};
use farview_model::downsampled::whole_windows;
use farview_model::{Samples, TimeRange};
use farview_tsdb::{Chunk, ChunkError};

/// Returns whether `func` reads counters, which must not decrease where the source changes.
pub fn is_counter_func(func: &str) -> bool {
    matches!(func, "increase" | "rate" | "irate" | "resets" | "xincrease" | "xrate")
}

/// Reads the samples of a series from its chunks.
#[derive(Debug, Clone, Copy)]
pub struct SeriesReader {
    /// The aggregate to read from downsampled data.
    pub reading: Reading,
    /// Whether the consumer treats the values as a counter ([`is_counter_func`]).
    pub counter: bool,
    /// The algorithm that combines chunks from several sources.
    pub dedup: DedupFunc,
}

impl SeriesReader {
    /// Creates a reader for the function that encloses a selector; `func` is empty if there is none.
    pub fn new(func: &str, dedup: DedupFunc) -> Self {
        Self { reading: Reading::of(func), counter: is_counter_func(func), dedup }
    }

    /// Appends the samples in `range` to `out`. `chunks` must be sorted by mint.
    ///
    /// # Errors
    /// [`ChunkError`] if a chunk cannot be decoded.
    pub fn read(&self, chunks: &[AggrChunk], range: TimeRange, out: &mut Samples) -> Result<(), ChunkError> {
        let within = |range| self.within(chunks, range);
        if !chunks.iter().any(AggrChunk::is_downsampled) {
            self.read_wanted(within(range), range, out)?;
            let may_be_merged =
                |chunk: &AggrChunk| chunk.source.as_ref().is_none_or(|source| source.replica.is_empty());
            if matches!(self.reading, Reading::Count | Reading::Sum) && within(range).any(may_be_merged) {
                out.may_have_two_servers |= may_have_scrape_twice(out, range);
            }
            return Ok(());
        }
        if self.reading != Reading::Counter || !chunks.iter().any(deltas::begins_with_one) {
            return self.read_downsampled(chunks, range, out);
        }
        // The first delta depends on the total before it.
        let first =
            within(whole_windows(range, i64::MAX)).next().map_or(range.mint, |chunk| chunk.mint.min(range.mint));
        let mut totals = Samples::default();
        self.read_downsampled(chunks, whole_windows(TimeRange::new(first, range.maxt), i64::MAX), &mut totals)?;
        deltas::of_totals(chunks, &totals, range, out);
        Ok(())
    }

    fn read_downsampled(&self, chunks: &[AggrChunk], range: TimeRange, out: &mut Samples) -> Result<(), ChunkError> {
        let whole = whole_windows(range, i64::MAX);
        if out.is_empty()
            && out.windows.is_empty()
            && single::read(self.within(chunks, whole), self.reading, range, out)
        {
            return Ok(());
        }
        self.read_windows(chunks, range, out)
    }

    fn within<'a>(&self, chunks: &'a [AggrChunk], range: TimeRange) -> impl Iterator<Item = &'a AggrChunk> + Clone {
        chunks.iter().filter(move |chunk| self.reading.range(chunk).overlaps(range))
    }

    /// Like [`SeriesReader::read`], for any series with downsampled chunks.
    fn read_windows(&self, chunks: &[AggrChunk], range: TimeRange, out: &mut Samples) -> Result<(), ChunkError> {
        let is_raw = |chunk: &&AggrChunk| !chunk.is_downsampled();
        let within = |range| self.within(chunks, range);
        let whole = whole_windows(range, i64::MAX);
        let mut sources = Sources::new(within(whole), self.reading)?;
        // Thanos' algorithms treat windows like samples. They skip some, which is wrong for functions that add them up.
        if self.dedup != DedupFunc::Fill && !self.reading.is_cumulative() && sources.has_downsampled_replicas() {
            self.read_wanted(within(range), range, out)?;
            sources.describe(range, out);
            return Ok(());
        }
        let mut raw = Samples::default();
        // The windows next to the range show whether raw samples are late or copies.
        let around =
            whole_windows(TimeRange::new(whole.mint.saturating_sub(1), whole.maxt.saturating_add(1)), i64::MAX);
        self.read_wanted(within(whole).filter(is_raw), around, &mut raw)?;
        if self.reading == Reading::Counter && chunks.iter().any(deltas::begins_with_one) {
            deltas::join(&mut raw);
            sources.has_deltas = true;
        }
        out.may_have_two_servers |= raw.may_have_two_servers;
        sources.add_raw(raw);
        if !sources.combine(range, out) {
            self.read_wanted(within(range).filter(is_raw), range, out)?;
            if sources.has_deltas {
                deltas::join(out);
            }
        }
        Ok(())
    }

    /// Appends the samples in `range` to `out`. All chunks overlap `range`.
    fn read_wanted<'a>(
        &self,
        wanted: impl Iterator<Item = &'a AggrChunk> + Clone,
        range: TimeRange,
        out: &mut Samples,
    ) -> Result<(), ChunkError> {
        let fills = self.dedup == DedupFunc::Fill;
        if self.is_disjoint(wanted.clone()) && (!fills || self.is_one_replica(wanted.clone())) {
            return self.read_disjoint(wanted, range, out);
        }
        if fills {
            let lists = lists(wanted);
            combine_chunks(&lists, self.counter, range, out)?;
            out.may_have_two_servers |= lists.iter().any(|list| list.may_have_two_servers);
            return Ok(());
        }
        let lists = self.pseudo_replicas(wanted);
        if let [a, b] = &lists[..]
            && self.dedup == DedupFunc::Penalty
            && let (Some(a), Some(b)) = (Replica::of_chunks(a, range), Replica::of_chunks(b, range))
        {
            return float_pair::penalty([a, b], self.counter, out);
        }
        let samples = |list: &Vec<&AggrChunk>| {
            let mut samples = Samples::default();
            self.read_disjoint(list.iter().copied(), range, &mut samples)?;
            Ok::<_, ChunkError>(samples)
        };
        let replicas = lists.iter().map(samples).collect::<Result<Vec<_>, _>>()?;
        dedup(replicas, self.dedup, self.counter, out)
    }

    /// Returns whether chunks that do not overlap can be read one after the other. That is the case if they belong to
    /// one replica, whatever their resolution and endpoint, or if the replica does not matter.
    fn is_one_replica<'a>(&self, chunks: impl Iterator<Item = &'a AggrChunk>) -> bool {
        let mut sources = chunks.map(|chunk| chunk.source.as_deref());
        let Some(first) = sources.next() else { return true };
        let is_same = |source: Option<&Source>| match (first, source) {
            (Some(first), Some(source)) => std::ptr::eq(first, source) || first.replica == source.replica,
            (first, source) => first.is_none() && source.is_none(),
        };
        sources.all(is_same) && (first.is_some() || !self.counter)
    }

    /// Reads chunks of one replica that do not overlap.
    fn read_disjoint<'a>(
        &self,
        chunks: impl Iterator<Item = &'a AggrChunk> + Clone,
        range: TimeRange,
        out: &mut Samples,
    ) -> Result<(), ChunkError> {
        // The engine handles counter resets in raw data exactly. Counter chunks of downsampled data contain totals,
        // which must be continued across chunks, including the raw chunks between them.
        if chunks.clone().any(|chunk| self.reading.is_total(chunk)) {
            let mut floats = CounterTotal::default();
            let mut histograms = CounterTotal::default();
            for chunk in chunks {
                let mut samples = Samples::default();
                self.reading.read(chunk, TimeRange::ALL, &mut samples)?;
                histograms.add_histograms(&samples, range, out);
                floats.add_chunk(samples, range, out);
            }
            return Ok(());
        }
        if chunks.clone().any(AggrChunk::is_downsampled) {
            return chunks.into_iter().try_for_each(|chunk| self.reading.read(chunk, range, out));
        }
        // Reserve the memory once, so that long series are not copied repeatedly as they grow.
        let raw = chunks.filter_map(AggrChunk::raw);
        let count = raw.clone().map(|chunk| chunk.num_samples().unwrap_or(0)).sum();
        out.timestamps.reserve(count);
        out.values.reserve(count);
        Chunk::decode_all(raw, range, out)
    }

    /// Returns whether each chunk begins after the end of the previous one.
    fn is_disjoint<'a>(&self, chunks: impl Iterator<Item = &'a AggrChunk>) -> bool {
        let mut ranges = chunks.map(|chunk| self.reading.range(chunk));
        let Some(first) = ranges.next() else { return true };
        let mut end = first.maxt;
        ranges.all(|range| range.mint > std::mem::replace(&mut end, range.maxt))
    }

    /// Distributes chunks over lists without overlaps, as Thanos does: each chunk goes to the first list that ends
    /// before it begins.
    fn pseudo_replicas<'a>(&self, chunks: impl Iterator<Item = &'a AggrChunk>) -> Vec<Vec<&'a AggrChunk>> {
        let mut lists: Vec<Vec<&AggrChunk>> = Vec::new();
        let end = |chunk: &AggrChunk| self.reading.range(chunk).maxt;
        for chunk in chunks {
            let begin = self.reading.range(chunk).mint;
            match lists.iter_mut().find(|list| list.last().is_some_and(|last| end(last) < begin)) {
                Some(list) => list.push(chunk),
                None => lists.push(vec![chunk]),
            }
        }
        lists
    }
}

#[cfg(test)]
mod tests;
