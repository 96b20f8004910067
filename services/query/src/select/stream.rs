//! Queries one endpoint, or its replicas, and forwards the frames to the merge.

use super::sources::{SourceTagger, Subrequest, has_pushed_series};
use super::{Fanout, Message, StreamError, cancelled, size_bytes};
use crate::call::{Attempt, Kind, Target};
use crate::endpoints::{Endpoint, Hidden, unserved};
use crate::request::QueryRun;
use farview_model::{ErrorKind, Labels, Slots};
use farview_series::ChunkSeries;
use farview_series::merge::without_labels;
use farview_storeapi::{Cause, DecodedFrame, Frame, Notice, QueryHints, Role, SelectRequest, StoreClient, StoreError};
use futures::{Stream, StreamExt};
use std::pin::Pin;
use std::sync::Arc;
use tokio::sync::mpsc;

/// The frames of an endpoint's answer.
type FrameStream = Pin<Box<dyn Stream<Item = Result<DecodedFrame, StoreError>> + Send>>;

/// The task that queries an endpoint.
pub(super) struct EndpointTask {
    pub(super) fanout: Arc<Fanout>,
    pub(super) run: Arc<QueryRun>,
    pub(super) request: Arc<SelectRequest>,
    /// Endpoints with the same data, in the order in which they are tried.
    pub(super) replicas: Vec<Endpoint>,
    /// Slots to request from stores that divide the blocks among each other.
    pub(super) slots: Option<Slots>,
    /// Subrequest of the series to request.
    pub(super) part: Subrequest,
    pub(super) deletions: Arc<[Hidden]>,
    pub(super) sender: mpsc::Sender<Message>,
}

/// A stream whose first frame has arrived.
struct OpenStream {
    frames: FrameStream,
    /// `None` if the answer is empty.
    first: Option<DecodedFrame>,
    /// The endpoint cannot remove replica labels, so this service removes them.
    strip_locally: bool,
    /// The request ends later than that of the query.
    is_extended: bool,
}

impl EndpointTask {
    pub(super) async fn run(self) {
        // The call is cancelled when the receiver of the stream is dropped or the query ends.
        let result = tokio::select! {
            biased;
            () = self.sender.closed() => return,
            () = self.run.cancelled.cancelled() => Err(cancelled().into()),
            result = self.ask() => result,
        };
        let message = match result {
            Ok(()) => Message::End,
            Err(error) => Message::Failed(error),
        };
        let _ = self.sender.send(message).await;
    }

    /// Queries one replica. If it fails, the next one continues after the last series that was forwarded.
    async fn ask(&self) -> Result<(), StreamError> {
        let mut call = self.fanout.calls.to(&self.replicas, &self.run, Kind::Series);
        let mut last = None;
        loop {
            let (stream, attempt) = call.send(|to| self.open(to)).await?;
            match self.forward_frames(&attempt, stream, &mut last).await {
                Err(StreamError::Endpoint(error)) => call.fail(attempt.endpoint, error)?,
                result => return result,
            }
        }
    }

    /// Calls an endpoint and waits for its first frame.
    async fn open(&self, to: Target<'_>) -> Result<OpenStream, StoreError> {
        let store = to.endpoint.live.as_ref().and_then(|live| live.identity.store.as_ref());
        // The senders of a receiver are often replicas. Thanos would remove their labels without telling which chunk had which.
        let has_senders = to.endpoint.live.as_ref().is_some_and(|live| has_pushed_series(&live.identity));
        let hides_senders = has_senders && self.part.may_have_several_replicas(&self.request);
        let strips = store.is_some_and(|store| store.supports_without_replica_labels) && !hides_senders;
        let mut request = SelectRequest::clone(&self.request);
        request.matchers.extend(to.endpoint.extra_matchers.iter().cloned());
        request.matchers.extend(self.part.matchers.iter().cloned());
        request.slots = self.slots;
        let needed = to.endpoint.info.as_ref().map(|info| super::needed_range(info, &request));
        // A spare store is queried although it is not needed.
        request.range = needed.filter(|range| !range.is_empty()).unwrap_or(request.range);
        let criteria = super::criteria(&self.run, &request);
        let extended = to.endpoint.info.as_ref().map_or(request.range, |info| criteria.range_for(info));
        let is_extended = extended != request.range;
        if is_extended {
            // Only the chunks show which series the query has asked for.
            request = SelectRequest { range: extended, skip_chunks: false, limit: 0, ..request };
        }
        let strip_locally = !strips && !request.without_replica_labels.is_empty();
        if strip_locally {
            request.without_replica_labels.clear();
        }
        let mut frames: FrameStream = Box::pin(StoreClient::new(to.channel).select(&request, &to.options).await?);
        let first = frames.next().await.transpose()?;
        Ok(OpenStream { frames, first, strip_locally, is_extended })
    }

    /// Returns the name of the endpoint in the sources of its chunks. Endpoints with the same data have the same name.
    fn source_name(&self) -> String {
        let shards = self.replicas.iter().find_map(|endpoint| endpoint.live.as_ref()?.identity.shards.as_ref());
        let first = self.replicas.iter().map(|endpoint| &endpoint.address).min();
        shards.map(|shards| &shards.group).or(first).cloned().unwrap_or_default()
    }

    /// Forwards frames to the merge. `last` is the last series that was forwarded: after a switch to another replica,
    /// series up to it are skipped.
    async fn forward_frames(
        &self,
        call: &Attempt<'_>,
        OpenStream { mut frames, first, strip_locally, is_extended }: OpenStream,
        last: &mut Option<Labels>,
    ) -> Result<(), StreamError> {
        let timing = self.fanout.calls.timing;
        let resume = last.clone();
        let remaining_labels = if strip_locally { &self.request.without_replica_labels[..] } else { &[] };
        let name = self.source_name();
        let mut tagger = SourceTagger::new(&name, &self.part, remaining_labels);
        let live = call.endpoint.live.as_ref();
        tagger.is_of_thanos_receiver =
            live.is_some_and(|live| live.identity.version.is_empty() && has_pushed_series(&live.identity));
        if !strip_locally && self.part.may_have_several_replicas(&self.request) {
            tagger.expect_several_replicas();
        }
        let mut stripped = Vec::new();
        let mut stripped_held = self.run.budget.reserve(0)?;
        let deletions = Vec::from_iter(self.deletions.iter().filter(|one| one.applies_to(call.endpoint)));
        deletions
            .iter()
            .filter_map(|one| one.remark_about(call.endpoint))
            .for_each(|text| self.run.add_info(Notice::info(text)));
        let mut next = first;
        while let Some(frame) = next {
            self.record_frame(call, &frame)?;
            match frame.frame {
                Frame::Series(mut series) => {
                    self.check_labels(call.endpoint, &series)?;
                    if let Some(resume) = &resume {
                        series.retain(|series| series.labels > *resume);
                    }
                    if is_extended {
                        series.retain_mut(|series| self.keep_requested_chunks(series));
                    }
                    tagger.tag(&mut series);
                    super::deleted::hide(&self.run, &mut series, &deletions, &self.request)?;
                    let held = self.run.budget.reserve(size_bytes(&series))?;
                    if strip_locally {
                        stripped_held.absorb(held);
                        stripped.extend(series);
                    } else if let Some(end) = series.last().map(|series| series.labels.clone()) {
                        if self.sender.send(Message::Series(series, held)).await.is_err() {
                            return Ok(());
                        }
                        *last = Some(end);
                    }
                }
                Frame::Warning(notice) => self.report(call.endpoint, notice)?,
                Frame::Hints(_) => {}
            }
            next =
                tokio::time::timeout(timing.gap, frames.next()).await.map_err(|_| timing.gap_error())?.transpose()?;
        }
        let shows_each_sample =
            |hints: &QueryHints| hints.range > 0 && matches!(&*hints.func, "" | "sum_over_time" | "count_over_time");
        if tagger.has_hidden_senders && self.request.hints.as_ref().is_some_and(shows_each_sample) {
            self.run.add_info(Notice::info(
                "the label \"replica\" of Thanos' receivers overrides that of their senders, so a range can have the same scrape of both senders",
            ));
        }
        if strip_locally {
            let series = without_labels(stripped, &self.request.without_replica_labels);
            let _ = self.sender.send(Message::Series(series, stripped_held)).await;
        }
        Ok(())
    }

    /// Removes the chunks that only an extended request has returned. Reports whether the series has any others.
    fn keep_requested_chunks(&self, series: &mut ChunkSeries) -> bool {
        series.chunks.retain(|chunk| chunk.mint <= self.request.range.maxt);
        let has_samples = !series.chunks.is_empty();
        if self.request.skip_chunks {
            series.chunks.clear();
        }
        has_samples
    }

    /// Adds a notice of an endpoint to the report of the request.
    fn report(&self, endpoint: &Endpoint, mut notice: Notice) -> Result<(), StoreError> {
        match notice.cause {
            // The request is one of several to the same endpoint. Another one may match.
            Cause::NothingMatched if !self.part.matchers.is_empty() => return Ok(()),
            Cause::NotScraped if self.replica_has_scraped(endpoint) => notice.is_info = true,
            Cause::Evicted(uploaded) if self.is_in_store(endpoint, uploaded) => return Ok(()),
            Cause::Evicted(_) => notice.is_info = false,
            _ => {}
        }
        if !notice.is_info {
            self.fanout.add_warning_gaps(&self.run, endpoint, &notice, &self.request);
        }
        self.run.add_notice(&endpoint.address, notice)
    }

    /// Reports whether stores serve a block that the receiver `endpoint` has uploaded at a time, in Unix ms.
    fn is_in_store(&self, endpoint: &Endpoint, uploaded: i64) -> bool {
        unserved::has_listed(&self.fanout.endpoints.all(), endpoint, uploaded)
    }

    /// Reports whether a replica has the samples that the Prometheus of `endpoint` has missed during its restart.
    fn replica_has_scraped(&self, endpoint: &Endpoint) -> bool {
        let endpoints = &self.fanout.endpoints;
        let criteria = super::criteria(&self.run, &self.request);
        let mut others: Vec<_> =
            endpoints.matching(&criteria).chosen.iter().filter_map(Endpoint::announcement).collect();
        others.retain(|(address, info)| {
            *address != endpoint.address
                && !info.notices.iter().any(|notice| Notice::parse(notice, 0).cause == Cause::NotScraped)
        });
        endpoints.replaceable(&others, &criteria).contains(&endpoint.address)
    }

    fn record_frame(&self, call: &Attempt<'_>, frame: &DecodedFrame) -> Result<(), StoreError> {
        call.record(|stats| stats.add(frame));
        for encoding in &frame.unknown_encodings {
            let text = format!("chunk encoding {encoding} is not known to this version; its samples are missing");
            self.run.add_notice(&call.endpoint.address, Notice::warning(text))?;
        }
        Ok(())
    }

    /// Rejects series of a sidecar whose external labels it did not announce: its address may belong to another process
    /// now. Query services and stores are exempt, because they may have new labels since the last probe.
    fn check_labels(&self, endpoint: &Endpoint, series: &[ChunkSeries]) -> Result<(), StoreError> {
        let Some(live) = &endpoint.live else { return Ok(()) };
        let sets = &live.identity.label_sets;
        if sets.is_empty() || live.identity.role() != Role::Sidecar {
            return Ok(());
        }
        let dropped = &self.request.without_replica_labels;
        let announced = |series: &ChunkSeries| {
            sets.iter().any(|set| {
                let mut labels = set.iter().filter(|(name, _)| !dropped.iter().any(|label| label == name));
                labels.all(|(name, value)| series.labels.get(name) == Some(value))
            })
        };
        match series.iter().find(|series| !announced(series)) {
            None => Ok(()),
            Some(series) => Err(StoreError::new(
                ErrorKind::Corrupt,
                format!("it sent the series {}, whose external labels it does not announce", series.labels),
            )),
        }
    }
}
