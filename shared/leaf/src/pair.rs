//! The first replica of a pair. Deduplication takes nothing from other replicas for a series that it has without a gap.
//!
//! This holds only if the others do not scrape much more often, because the faster replica is preferred. A few series, the probes, are
//! therefore read from all replicas and compared.

use crate::LeafStore;
use bytes::BytesMut;
use farview_model::{Budget, ErrorKind, Labels, Reservation, STALE_NAN_BITS, Samples, Slots, TimeRange};
use farview_proto::farview;
use farview_series::combine::is_edge_gap;
use farview_series::{AggrChunk, ChunkData, ChunkSeries};
use farview_storeapi::{
    DecodedFrame, Frame, Holding, LabelsAnswer, LabelsRequest, QueryHints, SelectRequest, SelectStream, Store,
    StoreError,
};
use futures::StreamExt;
use parking_lot::Mutex;
use std::collections::HashSet;
use std::sync::Arc;

/// Maximum number of series that a replica lists or evaluates for a pair. Both Prometheus and the sidecar hold a list in memory.
pub const MAX_SERIES: usize = 100_000;
/// Maximum size of the series in a [`Remainder`], in bytes.
const MAX_REMAINDER_BYTES: u64 = 16 << 20;
/// The function in the hints of a [`listing`].
const LISTING: &str = "farview_listing";

/// Returns the request for only the labels of the series. A sidecar may refuse it with [`ErrorKind::LimitExceeded`] if they are many.
pub fn listing(request: &SelectRequest) -> SelectRequest {
    let hints = QueryHints { func: LISTING.to_owned(), ..QueryHints::default() };
    SelectRequest { skip_chunks: true, hints: Some(hints), ..request.clone() }
}

/// Reports whether a request is a [`listing`].
pub fn is_listing(request: &SelectRequest) -> bool {
    request.skip_chunks && request.hints.as_ref().is_some_and(|hints| hints.func == LISTING)
}

/// The reason why a series is read from the other replicas, if it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// The first replica has the series without a gap.
    None,
    /// The same, but it is the first one of its job and scrape interval.
    Probe,
    /// The first replica may lack samples.
    Gaps,
}

/// Examines the series of the first replica.
#[derive(Debug)]
pub struct Examiner {
    replica: Labels,
    range: TimeRange,
    /// Job, name of a recorded metric, and class of the interval, of each probe.
    probed: HashSet<(String, String, i32)>,
    samples: Samples,
}

impl Examiner {
    /// Creates an examiner for the samples in `range`. `replica` has the replica labels of the first replica.
    pub fn new(replica: Labels, range: TimeRange) -> Self {
        Self { replica, range, probed: HashSet::new(), samples: Samples::default() }
    }

    /// Returns why a series must be read from the other replicas.
    pub fn need(&mut self, series: &ChunkSeries) -> Need {
        let Some(interval) = interval(&series.chunks).filter(|_| self.is_gapless(&series.chunks)) else {
            return Need::Gaps;
        };
        let (job, name) = (series.labels.get("job").unwrap_or_default(), series.labels.metric_name());
        // Recording rules have intervals of their own.
        let name = if job.is_empty() || name.contains(':') { name } else { "" };
        let class = ((interval as f64).log2() * 4.0) as i32;
        if self.probed.insert((job.to_owned(), name.to_owned(), class)) { Need::Probe } else { Need::None }
    }

    /// Reports whether `farview_series::combine` finds no gap. It measures gaps by a median of distances. This function uses the shortest
    /// distance, which is never longer.
    fn is_gapless(&mut self, chunks: &[AggrChunk]) -> bool {
        self.samples.clear();
        for (at, chunk) in chunks.iter().enumerate() {
            let ChunkData::Raw(raw) = &chunk.data else { return false };
            // Otherwise the interval of another replica counts for this chunk.
            let has_interval = interval(&chunks[at.saturating_sub(1)..chunks.len().min(at + 2)]).is_some();
            let is_own = chunk.source.as_ref().is_some_and(|source| source.replica == self.replica);
            let is_usual = is_own && has_interval && raw.encoding.is_float() && chunk.range().overlaps(self.range);
            if !is_usual || raw.decode(TimeRange::ALL, &mut self.samples).is_err() {
                return false;
            }
        }
        let Samples { timestamps, values, .. } = &self.samples;
        let (Some(first), Some(last)) = (timestamps.first(), timestamps.last()) else { return false };
        let edge = first.saturating_sub(self.range.mint).max(self.range.maxt.saturating_sub(*last));
        let distances = timestamps.windows(2).map(|pair| pair[1].saturating_sub(pair[0]));
        let (least, most) = distances.fold((i64::MAX, 0), |(least, most), one| (least.min(one), most.max(one)));
        least > 0
            && most <= least.saturating_mul(3) / 2
            && !is_edge_gap(edge, least)
            && values.iter().all(|value| value.to_bits() != STALE_NAN_BITS)
    }
}

/// Returns the scrape interval by which sources are ordered, in ms.
fn interval(chunks: &[AggrChunk]) -> Option<i64> {
    chunks.iter().filter_map(AggrChunk::interval).min()
}

/// Reports whether the other replicas scrape a probe so much more often that deduplication may prefer them. It does from a ratio of 1.5.
pub fn are_faster(others: &ChunkSeries, first: &ChunkSeries) -> bool {
    let intervals = interval(&others.chunks).zip(interval(&first.chunks));
    intervals.is_some_and(|(others, first)| others.saturating_mul(7) < first.saturating_mul(5))
}

/// The data that the caller needs to complete the result of the first replica.
#[derive(Debug)]
pub struct Remainder {
    /// The hashes of the labels of the evaluated series.
    pub evaluated: HashSet<u64>,
    /// The other series, and the probes, sorted by labels.
    pub series: Vec<ChunkSeries>,
}

impl Remainder {
    pub(crate) fn from_proto(message: farview::Remainder, held: &mut Reservation) -> Result<Self, StoreError> {
        held.grow(16 * message.evaluated.len() as u64)?;
        let mut series = Vec::new();
        for frame in message.frames {
            held.grow(2 * frame.len() as u64)?;
            match DecodedFrame::decode(frame) {
                Ok(DecodedFrame { frame: Frame::Series(more), unknown_encodings, .. })
                    if unknown_encodings.is_empty() =>
                {
                    series.extend(more);
                }
                _ => return Err(StoreError::new(ErrorKind::Corrupt, "the leaf sent a malformed remainder")),
            }
        }
        Ok(Self { evaluated: message.evaluated.into_iter().collect(), series })
    }
}

/// A store that returns only the series without a gap, for a single selector. It collects the [`Remainder`].
pub(crate) struct Gapless {
    store: Arc<dyn LeafStore>,
    replica: Labels,
    collected: Arc<Mutex<Collected>>,
}

struct Collected {
    remainder: farview::Remainder,
    held: Reservation,
    last: Option<Labels>,
}

impl Gapless {
    pub(crate) fn new(
        store: Arc<dyn LeafStore>,
        replica: Labels,
        budget: &Arc<Budget>,
    ) -> Result<Arc<Self>, StoreError> {
        let held = budget.child("the series with gaps", MAX_REMAINDER_BYTES).reserve(0)?;
        let collected = Arc::new(Mutex::new(Collected { remainder: farview::Remainder::default(), held, last: None }));
        Ok(Arc::new(Self { store, replica, collected }))
    }

    /// Returns the remainder. Its memory stays reserved until the store is dropped.
    pub(crate) fn remainder(&self) -> farview::Remainder {
        std::mem::take(&mut self.collected.lock().remainder)
    }
}

impl Collected {
    /// Returns the series to evaluate, and adds the others to the remainder.
    fn divide(&mut self, examiner: &mut Examiner, all: Vec<ChunkSeries>) -> Result<Vec<ChunkSeries>, StoreError> {
        let (mut evaluated, mut others) = (Vec::with_capacity(all.len()), Vec::new());
        for series in all {
            if self.last.replace(series.labels.clone()).is_some_and(|last| last >= series.labels) {
                return Err(StoreError::new(ErrorKind::Execution, format!("{} came in several pieces", series.labels)));
            }
            match examiner.need(&series) {
                Need::None => evaluated.push(series),
                Need::Probe => {
                    others.push(series.clone());
                    evaluated.push(series);
                }
                Need::Gaps => others.push(series),
            }
        }
        self.remainder.evaluated.extend(evaluated.iter().map(|series| series.labels.hash64()));
        if self.remainder.evaluated.len() > MAX_SERIES {
            return Err(StoreError::new(ErrorKind::LimitExceeded, format!("a pair has more than {MAX_SERIES} series")));
        }
        if !others.is_empty() {
            let mut frame = BytesMut::new();
            Frame::Series(others).encode(&mut frame);
            self.held.grow(frame.len() as u64)?;
            self.remainder.frames.push(frame.freeze());
        }
        Ok(evaluated)
    }
}

#[tonic::async_trait]
impl Store for Gapless {
    async fn select(&self, request: SelectRequest) -> Result<SelectStream, StoreError> {
        let (mut examiner, collected) =
            (Examiner::new(self.replica.clone(), request.range), Arc::clone(&self.collected));
        Ok(Box::pin(self.store.select(request).await?.map(move |frame| match frame? {
            Frame::Series(series) => collected.lock().divide(&mut examiner, series).map(Frame::Series),
            other => Ok(other),
        })))
    }

    async fn label_names(&self, request: LabelsRequest) -> Result<LabelsAnswer, StoreError> {
        self.store.label_names(request).await
    }

    async fn label_values(&self, request: LabelsRequest) -> Result<LabelsAnswer, StoreError> {
        self.store.label_values(request).await
    }
}

impl LeafStore for Gapless {
    fn has_blocks(&self, blocks: &Holding, slots: Option<Slots>) -> bool {
        self.store.has_blocks(blocks, slots)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_series::{DedupFunc, SeriesReader, Source};
    use proptest::prelude::*;

    const INTERVAL: i64 = 15_000;

    /// Returns the chunks of a replica. Each number decides about a scrape: it is missed, fails, is late, or begins a chunk.
    fn chunks(replica: &str, offset: i64, scrapes: &[u8]) -> Vec<AggrChunk> {
        let source =
            Source { replica: Labels::from_pairs([("replica", replica)]), resolution: 0, endpoint: String::new() };
        let mut parts = vec![Samples::default()];
        for (n, fate) in scrapes.iter().enumerate().filter(|(_, fate)| **fate != 0) {
            if (2..12).contains(fate) {
                parts.push(Samples::default());
            }
            let t =
                offset + n as i64 * INTERVAL + if (12..20).contains(fate) { (i64::from(*fate) - 11) * 600 } else { 0 };
            let value = if *fate == 1 { f64::from_bits(STALE_NAN_BITS) } else { (t % 400_000) as f64 };
            parts.last_mut().unwrap().push_with_start(t, value, 0);
        }
        let source = Some(Arc::new(source));
        let chunks = parts.iter().flat_map(|part| AggrChunk::pack(part).unwrap());
        chunks.map(|chunk| AggrChunk { source: source.clone(), ..chunk }).collect()
    }

    fn need(chunks: &[AggrChunk], range: TimeRange) -> Need {
        let series = ChunkSeries { labels: Labels::empty(), chunks: chunks.to_vec() };
        Examiner::new(Labels::from_pairs([("replica", "a")]), range).need(&series)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2_000))]
        #[test]
        fn a_second_replica_changes_nothing_in_a_series_without_a_gap(
            scrapes in prop::collection::vec((0u8..100, 0u8..100), 1..40),
            offsets in (0..2 * INTERVAL, 0..INTERVAL),
            end in -INTERVAL..2 * INTERVAL,
            func in prop::sample::select(vec!["", "rate"]),
        ) {
            let (own, other): (Vec<u8>, Vec<u8>) = scrapes.into_iter().unzip();
            let range = TimeRange::new(0, own.len() as i64 * INTERVAL + end);
            let first = chunks("a", offsets.0, &own);
            if need(&first, range) != Need::Gaps {
                let mut both = [first.clone(), chunks("b", offsets.1, &other)].concat();
                both.sort_by_key(|chunk| chunk.mint);
                let [alone, combined] = [first, both].map(|chunks| {
                    let mut samples = Samples::default();
                    SeriesReader::new(func, DedupFunc::Fill).read(&chunks, range, &mut samples).unwrap();
                    (samples.timestamps, samples.values)
                });
                prop_assert_eq!(alone, combined);
            }
        }
    }

    #[test]
    fn only_regular_scrapes_of_the_first_replica_have_no_gap() {
        let range = TimeRange::new(0, 6 * INTERVAL);
        assert_eq!(need(&chunks("a", 0, &[50, 12, 50, 50, 50, 2]), range), Need::Probe);
        for scrapes in [&[50, 50, 0, 50, 50, 50][..], &[50, 50, 1, 50, 50, 50], &[50; 5], &[50, 50, 50, 2, 50, 50], &[]]
        {
            assert_eq!(need(&chunks("a", 0, scrapes), range), Need::Gaps, "{scrapes:?}");
        }
        assert_eq!(need(&chunks("b", 0, &[50; 6]), range), Need::Gaps);
    }
}
