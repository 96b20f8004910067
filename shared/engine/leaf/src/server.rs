//! The gRPC service of a leaf.

use crate::column::to_column;
use crate::series::memory_size;
use crate::source::{LeafSource, Progress};
use crate::{LeafRequest, LeafStore, SimpleAggregation};
use farview_model::{Budget, ErrorKind};
use farview_promql::annotations::Severity;
use farview_promql::engine::{Answer, Engine, EngineOptions, QueryContext, Stats, Value};
use farview_promql::parse;
use farview_proto::farview::leaf_server::{Leaf, LeafServer};
use farview_proto::farview::{EvaluateRequest, EvaluateResponse, EvaluateSummary};
use farview_storeapi::StoreError;
use farview_storeapi::query::series_to_proto;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};
use tracing::Instrument;

/// Interval of the messages that show progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// Approximate size of a message with series, in bytes.
const MESSAGE_BYTES: u64 = 256 << 10;

/// The limits of a leaf.
#[derive(Debug, Clone)]
pub struct LeafLimits {
    /// Maximum number of concurrent evaluations (`--store.leaf.max-concurrency`).
    pub concurrency: usize,
    /// The memory of all requests.
    pub budget: Arc<Budget>,
    /// Maximum memory of an evaluation, in bytes (`--store.limits.request-bytes`).
    pub request_bytes: u64,
    /// Maximum duration of an evaluation, including the transfer of its result.
    pub timeout: Duration,
}

/// Implements `farview.Leaf`.
#[derive(Clone)]
pub struct LeafService {
    store: Arc<dyn LeafStore>,
    limits: LeafLimits,
    gate: Arc<Semaphore>,
    /// The first request starts the workers.
    engine: Arc<OnceCell<Engine>>,
}

/// The stream of messages to the caller.
struct Caller {
    messages: mpsc::Sender<Result<EvaluateResponse, Status>>,
    takes_columns: bool,
}

impl Caller {
    /// Waits for some work, and tells the caller meanwhile that it makes progress.
    async fn with_progress<T>(&self, work: impl Future<Output = T>, has_advanced: impl Fn() -> bool) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            match tokio::time::timeout(PROGRESS_INTERVAL, &mut work).await {
                Ok(result) => return result,
                Err(_) if has_advanced() => _ = self.messages.try_send(Ok(EvaluateResponse::default())),
                Err(_) => {}
            }
        }
    }
}

/// Ends the engine and the reads of an evaluation when it is dropped.
#[derive(Default)]
struct Cancellation {
    engine: Arc<AtomicBool>,
    reads: CancellationToken,
}

impl Drop for Cancellation {
    fn drop(&mut self) {
        self.engine.store(true, Ordering::Relaxed);
        self.reads.cancel();
    }
}

/// Returns the status for any failure. Its code does not count as a fault in alerts and proxies: the caller reads the series next,
/// and that request shows a real fault.
fn refusal(error: StoreError) -> Status {
    Status::failed_precondition(error.message)
}

fn internal(error: impl ToString) -> StoreError {
    StoreError::new(ErrorKind::Internal, error.to_string())
}

impl LeafService {
    /// Creates the gRPC service for `store`.
    pub fn server(store: Arc<dyn LeafStore>, limits: LeafLimits) -> LeafServer<Self> {
        let gate = Arc::new(Semaphore::new(limits.concurrency.min(Semaphore::MAX_PERMITS)));
        LeafServer::new(Self { store, limits, gate, engine: Arc::default() })
    }

    fn admit(&self, store: &dyn LeafStore, request: &LeafRequest) -> Result<OwnedSemaphorePermit, StoreError> {
        if let Some(blocks) = request.required.iter().find(|blocks| !store.has_blocks(blocks, request.slots)) {
            let text = format!("the leaf lacks blocks of the Prometheus with {}", blocks.labels);
            return Err(StoreError::new(ErrorKind::NotFound, text));
        }
        Arc::clone(&self.gate).try_acquire_owned().map_err(|_| {
            let text = format!("the leaf is busy (--store.leaf.max-concurrency={})", self.limits.concurrency);
            StoreError::new(ErrorKind::LimitExceeded, text)
        })
    }

    async fn engine_for(&self, request: &LeafRequest) -> Result<Engine, StoreError> {
        let engine = self.engine.get_or_try_init(async || Engine::new(EngineOptions::default())).await;
        Ok(engine.map_err(internal)?.with_options(EngineOptions {
            lookback_delta: request.lookback,
            max_samples: request.settings.max_samples,
            start_timestamps: request.settings.start_timestamps,
            type_and_unit_labels: request.settings.type_and_unit_labels,
            // The caller has rejected the syntax that it does not allow.
            parse: parse::Options::all(),
            ..EngineOptions::default()
        }))
    }

    async fn respond(&self, request: Arc<LeafRequest>, out: &Caller) -> Result<(), StoreError> {
        let store = match request.slot_identities.is_empty() {
            true => Some(Arc::clone(&self.store)),
            false => self.store.as_helper(&request).await,
        };
        let store =
            store.ok_or_else(|| StoreError::new(ErrorKind::NotFound, "the store has not loaded these slots"))?;
        let permit = self.admit(&*store, &request)?;
        let engine = self.engine_for(&request).await?;
        let budget = self.limits.budget.child("--store.limits.request-bytes", self.limits.request_bytes);
        let budget = budget.child("--query.max-query-bytes", request.settings.max_bytes);
        // The engine allocates a value for each step of a scalar without asking the budget.
        let _steps = budget.reserve((request.fragment.grid.count as u64).min(u32::MAX.into()) * 8)?;
        // A sidecar ends its requests when Prometheus stops answering the heartbeat.
        if let Some(simple) = SimpleAggregation::of(&request)
            && let Some(answer) = out.with_progress(store.aggregate(&request, &simple), || true).await
            && let Some(answer) = simple.answer(&request, answer)
        {
            return send(answer, &request.fragment.query, &Progress::default(), &budget, out).await;
        }
        let cancellation = Cancellation::default();
        let progress = Arc::new(Progress::default());
        let cancelled = Arc::clone(&cancellation.engine);
        let context = QueryContext { cancelled, budget: Arc::clone(&budget), ..QueryContext::default() };
        let source = LeafSource {
            store,
            request: Arc::clone(&request),
            budget: Arc::clone(&budget),
            progress: Arc::clone(&progress),
            cancelled: cancellation.reads.clone(),
            workers: engine.options().workers,
            runtime: tokio::runtime::Handle::current(),
            span: tracing::Span::current(),
        };
        let evaluated = farview_host::spawn_blocking(move || {
            let _permit = permit;
            engine.fragment(&context, &source, &source.request.fragment)
        });
        let answer = out.with_progress(evaluated, || progress.has_advanced()).await;
        let answer = answer.map_err(|error| StoreError::new(error.kind(), error.to_string()))?;
        send(answer, &request.fragment.query, &progress, &budget, out).await
    }
}

async fn send(
    answer: Answer,
    query: &str,
    progress: &Progress,
    budget: &Arc<Budget>,
    out: &Caller,
) -> Result<(), StoreError> {
    let Value::Matrix(result) = answer.value else { return Err(internal("the result has no series")) };
    let _held = budget.reserve(result.iter().map(memory_size).sum())?;
    let mut message = EvaluateResponse::default();
    let mut bytes = 0;
    for series in result {
        if bytes >= MESSAGE_BYTES {
            out.messages.send(Ok(std::mem::take(&mut message))).await.map_err(internal)?;
            bytes = 0;
        }
        bytes += memory_size(&series);
        match out.takes_columns {
            true => message.columns.push(to_column(series)),
            false => message.series.push(series_to_proto(&series)),
        }
    }
    let notes = [Severity::Warning, Severity::Info].map(|severity| answer.annotations.texts(severity, query)).concat();
    let Stats { total_samples, samples_read, peak_samples, series, .. } = answer.stats;
    let chunks = progress.chunks();
    let missing = progress.missing.lock().iter().map(|notice| (notice.to_string(), notice.encode_meaning())).collect();
    message.summary = Some(EvaluateSummary {
        notes,
        total_samples,
        samples_read,
        peak_samples,
        series,
        chunks,
        missing,
        remainder: None,
    });
    out.messages.send(Ok(message)).await.map_err(internal)
}

#[tonic::async_trait]
impl Leaf for LeafService {
    type EvaluateStream = ReceiverStream<Result<EvaluateResponse, Status>>;

    async fn evaluate(&self, call: Request<EvaluateRequest>) -> Result<Response<Self::EvaluateStream>, Status> {
        let takes_columns = call.get_ref().takes_columns;
        let request = Arc::new(LeafRequest::from_call(call).map_err(refusal)?);
        let service = self.clone();
        let (sender, messages) = mpsc::channel(2);
        let out = Caller { messages: sender, takes_columns };
        let task = async move {
            let timeout = service.limits.timeout;
            let result = tokio::select! {
                result = service.respond(request, &out) => result,
                () = out.messages.closed() => return,
                () = tokio::time::sleep(timeout) => {
                    Err(StoreError::new(ErrorKind::Timeout, format!("the evaluation took longer than {timeout:?}")))
                }
            };
            // If the error cannot be sent, the caller notices that the summary is missing.
            if let Err(error) = result {
                let _ = out.messages.try_send(Err(refusal(error)));
            }
        };
        tokio::spawn(task.in_current_span());
        Ok(Response::new(ReceiverStream::new(messages)))
    }
}
