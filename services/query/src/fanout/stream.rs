//! Queries one endpoint, or its replicas, and forwards the frames to the merge.

use super::{Fanout, Message, StreamError, cancelled, size_bytes, timeout_error};
use crate::endpoints::Endpoint;
use crate::run::{EndpointStatsHandle, QueryRun};
use crate::sources::{NOTHING_MATCHED, Part, SourceTagger};
use crate::stragglers::PING_AFTER;
use farview_channels::Busy;
use farview_model::{ErrorKind, Labels, Slots};
use farview_series::ChunkSeries;
use farview_series::merge::without_labels;
use farview_storeapi::{CallOptions, Component, DecodedFrame, Frame, Notice, SelectRequest, StoreClient, StoreError};
use futures::{Stream, StreamExt};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Words in the remark and the notice of a sidecar whose Prometheus has just restarted.
const UNSCRAPED: &str = "has not scraped all targets yet";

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
    /// Part of the series to request.
    pub(super) part: Part,
    /// Whether an answer to a ping counts as the start of the answer. The replicas of a pair get different requests, so that the time of
    /// one does not tell how long the other may take.
    pub(super) pings: bool,
    pub(super) sender: mpsc::Sender<Message>,
}

/// A stream whose first frame has arrived.
struct OpenStream<'a> {
    call: EndpointCall<'a>,
    frames: FrameStream,
    /// `None` if the answer is empty.
    first: Option<DecodedFrame>,
}

/// A call to an endpoint.
struct EndpointCall<'a> {
    endpoint: &'a Endpoint,
    stats: EndpointStatsHandle,
    started: Instant,
    /// The endpoint cannot remove replica labels, so this service removes them.
    strip_locally: bool,
    _busy: Busy,
}

impl Drop for EndpointCall<'_> {
    fn drop(&mut self) {
        self.stats.update(|stats| stats.duration = self.started.elapsed());
    }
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
        let mut last = None;
        let mut tried = 0;
        loop {
            let result = match self.open_any(&mut tried).await {
                Ok(opened) => {
                    let address = &opened.call.endpoint.address;
                    let result = self.forward_frames(&opened.call, opened.frames, opened.first, &mut last).await;
                    result.map_err(|error| (address, error))
                }
                Err((endpoint, error)) => Err((&endpoint.address, error)),
            };
            match result {
                Err((address, StreamError::Endpoint(error)))
                    if tried < self.replicas.len() && !is_request_error(&error) =>
                {
                    tracing::debug!(endpoint = address, %error, "endpoint failed, trying its replica");
                    self.run.stats(address).update(|stats| stats.error = Some(error.to_string()));
                }
                Err((address, StreamError::Endpoint(error))) if tried > 1 => {
                    let text = format_args!("all {tried} endpoints with the same data failed; the last one, {address}");
                    return Err(error.within(text).into());
                }
                result => return result.map_err(|(_, error)| error),
            }
        }
    }

    /// Opens a stream at the next replica, and a hedged one at the replica after it if the first is slow. Adds the
    /// number of replicas that were tried to `tried`.
    async fn open_any(&self, tried: &mut usize) -> Result<OpenStream<'_>, (&Endpoint, StreamError)> {
        let from = *tried;
        let rest = &self.replicas[from..];
        let next = AtomicUsize::new(0);
        let attempt = || async {
            let endpoint = &rest[next.fetch_add(1, Ordering::Relaxed).min(rest.len() - 1)];
            self.open(endpoint).await.map_err(|error| (endpoint, error))
        };
        let opened = match rest {
            [only] if self.pings => tokio::select! {
                biased;
                opened = attempt() => opened,
                never = self.ping(only) => match never {},
            },
            [_] => attempt().await,
            _ => self.fanout.hedge.run(attempt).await,
        };
        *tried = from + next.load(Ordering::Relaxed).clamp(1, rest.len());
        opened
    }

    /// Tells the merge if an endpoint that takes long is not frozen.
    async fn ping(&self, endpoint: &Endpoint) -> std::convert::Infallible {
        tokio::time::sleep(PING_AFTER).await;
        if let (Ok(()), Ok(held)) =
            (self.fanout.ping(&self.run, endpoint, &self.request).await, self.run.budget.reserve(0))
        {
            let _ = self.sender.send(Message::Series(Vec::new(), held)).await;
        }
        std::future::pending().await
    }

    /// Calls an endpoint and waits for its first frame.
    async fn open<'a>(&self, endpoint: &'a Endpoint) -> Result<OpenStream<'a>, StreamError> {
        let Some(live) = &endpoint.live else {
            return Err(StoreError::new(ErrorKind::Unavailable, endpoint.problem()).into());
        };
        let store = live.identity.store.as_ref();
        let strips = store.is_some_and(|store| store.supports_without_replica_labels);
        let mut request = SelectRequest::clone(&self.request);
        request.matchers.extend(endpoint.extra_matchers.iter().cloned());
        request.matchers.extend(self.part.matchers.iter().cloned());
        request.slots = self.slots;
        let strip_locally = !strips && !request.without_replica_labels.is_empty();
        if strip_locally {
            request.without_replica_labels.clear();
        }
        let call = EndpointCall {
            endpoint,
            stats: self.run.stats(&endpoint.address),
            started: Instant::now(),
            strip_locally,
            _busy: endpoint.peer.load().enter(),
        };
        let remaining = self.run.remaining();
        let options = CallOptions { timeout: Some(remaining), max_message_bytes: Some(self.fanout.max_message_bytes) };
        let client = StoreClient::new(self.fanout.channel(endpoint, live));
        let limit = self.fanout.deadlines.first_frame.min(remaining);
        let opened = tokio::time::timeout(limit, async {
            let mut frames: FrameStream = Box::pin(client.select(&request, &options).await?);
            let first = frames.next().await.transpose()?;
            Ok::<_, StoreError>((frames, first))
        });
        let (frames, first) = opened.await.map_err(|_| self.fanout.timeout_error("the first frame", limit))??;
        self.fanout.response_times.record(&endpoint.address, call.started.elapsed());
        Ok(OpenStream { call, frames, first })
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
        call: &EndpointCall<'_>,
        mut frames: FrameStream,
        first: Option<DecodedFrame>,
        last: &mut Option<Labels>,
    ) -> Result<(), StreamError> {
        let gap = self.fanout.deadlines.gap;
        let resume = last.clone();
        let remaining_labels = if call.strip_locally { &self.request.without_replica_labels[..] } else { &[] };
        let name = self.source_name();
        let mut tagger = SourceTagger::new(&name, &self.part, remaining_labels);
        let mut stripped = Vec::new();
        let mut stripped_held = self.run.budget.reserve(0)?;
        let mut next = first;
        while let Some(frame) = next {
            self.record_frame(call, &frame)?;
            match frame.frame {
                Frame::Series(mut series) => {
                    self.check_labels(call.endpoint, &series)?;
                    if let Some(resume) = &resume {
                        series.retain(|series| series.labels > *resume);
                    }
                    tagger.tag(&mut series);
                    let held = self.run.budget.reserve(size_bytes(&series))?;
                    if call.strip_locally {
                        stripped_held.absorb(held);
                        stripped.extend(series);
                    } else if let Some(end) = series.last().map(|series| series.labels.clone()) {
                        if self.sender.send(Message::Series(series, held)).await.is_err() {
                            return Ok(());
                        }
                        *last = Some(end);
                    }
                }
                // The request is one of several to the same endpoint. Another one may match.
                Frame::Warning(text) if !self.part.matchers.is_empty() && text.contains(NOTHING_MATCHED) => {}
                Frame::Warning(text) if text.contains(UNSCRAPED) && self.replica_has_scraped(call.endpoint) => {
                    let (Notice::Warning(text) | Notice::Info(text)) = Notice::parse(&text);
                    self.run.add_endpoint_warning(&call.endpoint.address, &Notice::Info(text).to_string())?;
                }
                Frame::Warning(text) => {
                    if matches!(Notice::parse(&text), Notice::Warning(_)) {
                        self.fanout.add_warning_gaps(&self.run, call.endpoint, &text, &self.request);
                    }
                    self.run.add_endpoint_warning(&call.endpoint.address, &text)?;
                }
                Frame::Hints(_) => {}
            }
            next = tokio::time::timeout(gap, frames.next())
                .await
                .map_err(|_| timeout_error("the next frame", gap, "--store.response-timeout"))?
                .transpose()?;
        }
        if call.strip_locally {
            let series = without_labels(stripped, &self.request.without_replica_labels);
            let _ = self.sender.send(Message::Series(series, stripped_held)).await;
        }
        Ok(())
    }

    /// Reports whether a replica has the samples that the Prometheus of `endpoint` has missed during its restart.
    fn replica_has_scraped(&self, endpoint: &Endpoint) -> bool {
        let (endpoints, criteria) = (&self.fanout.endpoints, super::criteria(&self.run, &self.request));
        let mut others: Vec<_> =
            endpoints.matching(&criteria).chosen.iter().filter_map(Endpoint::announcement).collect();
        others.retain(|(address, info)| {
            *address != endpoint.address && !info.notices.iter().any(|notice| notice.contains(UNSCRAPED))
        });
        endpoints.replaceable(&others, &criteria).contains(&endpoint.address)
    }

    fn record_frame(&self, call: &EndpointCall<'_>, frame: &DecodedFrame) -> Result<(), StoreError> {
        call.stats.update(|stats| stats.add(frame));
        for encoding in &frame.unknown_encodings {
            let text = format!("chunk encoding {encoding} is not known to this version; its samples are missing");
            self.run.add_endpoint_warning(&call.endpoint.address, &text)?;
        }
        Ok(())
    }

    /// Rejects series of a sidecar whose external labels it did not announce: its address may belong to another process
    /// now. Query services and stores are exempt, because they may have new labels since the last probe.
    fn check_labels(&self, endpoint: &Endpoint, series: &[ChunkSeries]) -> Result<(), StoreError> {
        let Some(live) = &endpoint.live else { return Ok(()) };
        let sets = &live.identity.label_sets;
        if sets.is_empty() || live.identity.component != Component::SIDECAR {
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

/// Reports whether the request itself causes the error, so that a replica would return the same one.
pub(super) fn is_request_error(error: &StoreError) -> bool {
    matches!(error.kind, ErrorKind::Invalid | ErrorKind::LimitExceeded | ErrorKind::Cancelled)
}
