//! Reads the series of a pair. The samples of the first replica are merged with the lists of the others. Series with gaps then wait in a
//! window until the other replicas have sent their samples.

use super::merge::{Merger, Role};
use super::{Fanout, Message, StreamError, cancelled, size_bytes};
use crate::endpoints::Endpoint;
use crate::pairs::{Pair, is_most, narrow};
use crate::run::QueryRun;
use farview_leaf::pair::{Examiner, Need, are_faster, listing};
use farview_model::{ErrorKind, Labels, Reservation};
use farview_series::{ChunkSeries, Merge};
use farview_storeapi::{SelectRequest, StoreError};
use std::sync::Arc;
use tokio::sync::mpsc;

/// The task that reads a pair. Its series are an input of the merge of all endpoints.
pub(super) struct PairTask {
    pub(super) fanout: Arc<Fanout>,
    pub(super) run: Arc<QueryRun>,
    pub(super) request: Arc<SelectRequest>,
    pub(super) pair: Pair,
    /// Size from which a window is completed, in bytes.
    pub(super) window_bytes: u64,
    pub(super) sender: mpsc::Sender<Message>,
}

/// Consecutive series that have not been sent yet. Those that only other replicas have are without chunks.
struct Window {
    series: Vec<ChunkSeries>,
    needs: Vec<Need>,
    held: Reservation,
}

/// The progress of a task.
#[derive(Default)]
struct Progress {
    /// Number of series of the pair.
    all: usize,
    /// Number of series that the other replicas have sent with samples.
    read: usize,
    /// The last series that was sent.
    last: Option<Labels>,
}

impl PairTask {
    pub(super) async fn run(mut self) {
        let sender = self.sender.clone();
        let result = tokio::select! {
            biased;
            () = sender.closed() => return,
            result = self.read() => result,
        };
        // The failures of endpoints have been handled.
        let _ = sender
            .send(result.map_or_else(|error| Message::Failed(StreamError::Query(error)), |()| Message::End))
            .await;
    }

    async fn read(&mut self) -> Result<(), StoreError> {
        let mut listed = Merger::new(&self.fanout, &self.run, &self.request);
        listed.add_replica(&self.pair.first, &self.request, Role::Replica);
        let listing = Arc::new(listing(&self.request));
        self.pair.others.iter().for_each(|other| listed.add_replica(other, &listing, Role::Listing));
        let mut examiner = Examiner::new(self.pair.replica.clone(), self.request.range);
        let (mut progress, mut is_done) = (Progress::default(), false);
        while !is_done {
            let mut window = Window { series: Vec::new(), needs: Vec::new(), held: self.run.budget.reserve(0)? };
            let mut waits = false;
            while !is_done && (window.series.is_empty() || waits && window.held.bytes() < self.window_bytes) {
                let batch = listed.next_batch().await?;
                is_done = batch.is_empty();
                window.held.grow(size_bytes(&batch))?;
                for series in batch {
                    let need = examiner.need(&series);
                    waits |= need != Need::None;
                    window.needs.push(need);
                    window.series.push(series);
                }
            }
            progress.all += window.series.len();
            self.pair.others.retain(|other| !listed.has_failed(other));
            if listed.lacks_a_listing() || waits && !self.fill(&mut window, &mut progress).await? {
                self.fanout.pairs.pause(self.pair.attempt);
                return self.read_all(window, listed, progress.last).await;
            }
            progress.last = window.series.last().map(|series| series.labels.clone());
            self.send(window.series, window.held).await?;
        }
        self.fanout.pairs.record(self.pair.attempt, progress.read, progress.all);
        Ok(())
    }

    /// Requests samples from the other replicas.
    fn ask_others(&self, request: &Arc<SelectRequest>) -> Merger {
        let mut merger = Merger::new(&self.fanout, &self.run, &self.request).beside(self.pair.first.clone());
        self.pair.others.iter().for_each(|other| merger.add_replica(other, request, Role::Replica));
        merger
    }

    /// Adds the samples of the other replicas to the series that need them. Returns `false` if all of their samples should be read instead.
    async fn fill(&mut self, window: &mut Window, progress: &mut Progress) -> Result<bool, StoreError> {
        let with_needs = || window.series.iter().map(|series| &series.labels).zip(&window.needs);
        let [wanted, unwanted] = [true, false].map(|kind| {
            with_needs().filter(|(_, need)| (**need != Need::None) == kind).map(|one| one.0).collect::<Vec<_>>()
        });
        if is_most(progress.read + wanted.len(), progress.all) {
            return Ok(false);
        }
        let mut request = SelectRequest::clone(&self.request);
        request.matchers.extend(narrow(&wanted, &unwanted));
        let (mut others, mut found, mut is_first) = (self.ask_others(&Arc::new(request)), Vec::new(), true);
        while is_first && let batch @ [_, ..] = &mut others.next_batch().await?[..] {
            progress.read += batch.len();
            for series in batch {
                let Ok(at) = window.series.binary_search_by(|own| own.labels.cmp(&series.labels)) else { continue };
                match window.needs[at] {
                    Need::None => {}
                    Need::Probe => is_first &= !are_faster(series, &window.series[at]),
                    Need::Gaps => {
                        window.held.grow(series.size_bytes() as u64)?;
                        found.push(ChunkSeries {
                            labels: series.labels.clone(),
                            chunks: std::mem::take(&mut series.chunks),
                        });
                    }
                }
            }
        }
        self.pair.others.retain(|other: &Endpoint| !others.has_failed(other));
        if is_first {
            window.series = join([std::mem::take(&mut window.series), found])?;
        }
        Ok(is_first)
    }

    /// Reads all samples of the other replicas for the series after `last`, and merges them with the rest of the first replica.
    async fn read_all(&self, window: Window, listed: Merger, last: Option<Labels>) -> Result<(), StoreError> {
        let (mut inputs, mut merge) = ([listed, self.ask_others(&self.request)], Merge::new(2));
        let mut held = [window.held, self.run.budget.reserve(0)?];
        merge.feed(0, window.series).map_err(unsorted)?;
        while !merge.is_done() {
            for input in merge.needs().to_vec() {
                let mut batch = inputs[input].next_batch().await?;
                if batch.is_empty() {
                    merge.finish(input);
                }
                batch.retain(|series| last.as_ref().is_none_or(|last| series.labels > *last));
                held[input].resize(size_bytes(&batch))?;
                merge.feed(input, batch).map_err(unsorted)?;
            }
            let series: Vec<_> = std::iter::from_fn(|| merge.pop()).collect();
            let held = self.run.budget.reserve(size_bytes(&series))?;
            self.send(series, held).await?;
        }
        Ok(())
    }

    async fn send(&self, mut series: Vec<ChunkSeries>, held: Reservation) -> Result<(), StoreError> {
        // Prometheus also lists series whose samples are only near the time range.
        series.retain(|series| !series.chunks.is_empty());
        self.sender.send(Message::Series(series, held)).await.map_err(|_| cancelled())
    }
}

fn unsorted(error: farview_series::OrderError) -> StoreError {
    StoreError::new(ErrorKind::Corrupt, error.to_string())
}

/// Merges sorted lists of series.
///
/// # Errors
/// If a list is not sorted.
pub(crate) fn join(lists: impl IntoIterator<Item = Vec<ChunkSeries>>) -> Result<Vec<ChunkSeries>, StoreError> {
    let lists: Vec<_> = lists.into_iter().collect();
    let mut merge = Merge::new(lists.len());
    for (input, list) in lists.into_iter().enumerate() {
        merge.feed(input, list).map_err(unsorted)?;
        merge.finish(input);
    }
    Ok(std::iter::from_fn(|| merge.pop()).collect())
}
