//! The Query API, which evaluates queries over gRPC. Rulers and distributed queries of Thanos use it.

use super::{Services, client_of};
use crate::api::MAX_POINTS;
use crate::evaluate::query::{Query, When};
use crate::evaluate::{QueryError, ReservedAnswer};
use crate::request::{QueryRun, with_reservation};
use farview_model::ErrorKind;
use farview_promql::annotations::Severity;
use farview_promql::engine::Value;
use farview_promql::resolution::Policy;
use farview_proto::prometheus_copy::{Sample, TimeSeries};
use farview_proto::thanos;
use farview_storeapi::query::{ExactTimes, series_to_proto};
use farview_storeapi::request::{matchers_from_proto, shard_from_proto};
use farview_storeapi::{PartialResponse, StoreError};
use futures::stream::{self, BoxStream, StreamExt};
use std::time::Duration;
use tonic::{Request, Response, Status};

type Frames<T> = BoxStream<'static, Result<T, Status>>;

fn status(error: QueryError) -> Status {
    match error {
        QueryError::Refused(refused) => Status::resource_exhausted(refused.to_string()),
        QueryError::TooManySamples(_) => StoreError::new(ErrorKind::LimitExceeded, error.to_string()).into(),
        QueryError::TimedOut(_) => StoreError::new(ErrorKind::Timeout, error.to_string()).into(),
        QueryError::Engine(error) => StoreError::new(error.kind(), error.to_string()).into(),
    }
}

/// Converts an answer to protobuf. A string has no series.
fn to_messages(value: Value) -> Vec<TimeSeries> {
    match value {
        Value::Vector(all) | Value::Matrix(all) => all.iter().map(series_to_proto).collect(),
        Value::Scalar(timestamp, value) => {
            vec![TimeSeries { samples: vec![Sample { value, timestamp }], ..TimeSeries::default() }]
        }
        Value::String(..) => Vec::new(),
    }
}

struct EvaluationRequest {
    text: String,
    when: When,
    timeout_seconds: i64,
    max_resolution_seconds: i64,
    lookback_seconds: i64,
    replica_labels: Vec<String>,
    dedup: bool,
    partial: bool,
    store_matchers: Vec<thanos::StoreMatchers>,
    shard: Option<thanos::ShardInfo>,
    /// Exact times, if the client is a query service of Farview.
    exact: Option<ExactTimes>,
}

impl Services {
    async fn evaluate(
        &self,
        evaluation: EvaluationRequest,
        (tenant, takes_infos): (String, bool),
    ) -> Result<Evaluated, Status> {
        let replica_labels = match (evaluation.dedup, evaluation.replica_labels.is_empty()) {
            (false, _) => Vec::new(),
            (true, true) => self.0.replica_labels.clone(),
            (true, false) => evaluation.replica_labels,
        };
        let partial = if evaluation.partial { PartialResponse::Warn } else { PartialResponse::Abort };
        let store_matchers = evaluation
            .store_matchers
            .iter()
            .map(|set| matchers_from_proto(&set.label_matchers))
            .collect::<Result<_, _>>()?;
        let timeout = match evaluation.timeout_seconds {
            seconds if seconds > 0 => Duration::from_secs(seconds as u64).min(self.0.timeout),
            _ => self.0.timeout,
        };
        let tenant = self.0.tenancy.tenant(&tenant)?;
        let run = QueryRun::new(partial, replica_labels, store_matchers, tenant, timeout, self.0.engine.budget());
        if run.tenant.enforced.is_some()
            && let Ok(expr) = self.0.engine.engine.parse(&evaluation.text)
        {
            let selectors = Vec::from_iter(expr.selectors().into_iter().map(|selector| &selector.matchers[..]));
            self.0.check_tenant(&run, &selectors)?;
        }
        let mut query = Query {
            text: evaluation.text.clone(),
            when: evaluation.when,
            margin_after: 0,
            resolutions: Policy::fixed(evaluation.max_resolution_seconds.saturating_mul(1_000)),
            lookback_delta: (evaluation.lookback_seconds > 0)
                .then(|| evaluation.lookback_seconds.saturating_mul(1_000)),
            shard: shard_from_proto(evaluation.shard)?,
            analyze: false,
            asker: String::new(),
        };
        if let Some(ExactTimes { start, end, step, lookback, max_resolution }) = evaluation.exact {
            query.when = if step == 0 { When::Instant(start) } else { When::Range { start, end, step } };
            query.resolutions = Policy::fixed(max_resolution);
            query.lookback_delta = Some(lookback);
        }
        let held = self.0.engine.evaluate(&run, query).await.map_err(status)?;
        let mut warnings = run.grpc_warnings(takes_infos);
        let annotations = &held.answer.annotations;
        warnings.extend(annotations.shown(Severity::Warning, &evaluation.text));
        warnings.extend(annotations.shown(Severity::Info, &evaluation.text));
        Ok(Evaluated { held, warnings })
    }
}

/// Functions that create a part of a response: from a warning, from a series, and from the statistics.
type PartConstructors<P> = (fn(String) -> P, fn(TimeSeries) -> P, fn(thanos::QueryStatistics) -> P);

/// The result of a query, which holds its reservation of memory until the client has received it.
struct Evaluated {
    held: ReservedAnswer,
    warnings: Vec<String>,
}

impl Evaluated {
    /// Sends the warnings, the series and the statistics. Each gRPC method has its own types for the same parts, so `parts`
    /// creates a part from each of the three, and `message` a message from a part.
    fn respond<P, M: Send + 'static>(self, parts: PartConstructors<P>, message: fn(P) -> M) -> Response<Frames<M>> {
        let ReservedAnswer { answer, memory } = self.held;
        let stats = thanos::QueryStatistics {
            samples_total: answer.stats.total_samples as i64,
            peak_samples: answer.stats.peak_samples as i64,
        };
        let (warning, series, statistics) = parts;
        let all = self.warnings.into_iter().map(warning);
        let all = all.chain(to_messages(answer.value).into_iter().map(series)).chain([statistics(stats)]);
        let messages: Vec<_> = all.map(|part| Ok(message(part))).collect();
        Response::new(stream::iter(with_reservation(messages.into_iter(), memory)).boxed())
    }
}

#[async_trait::async_trait]
impl thanos::query_server::Query for Services {
    type QueryStream = Frames<thanos::QueryResponse>;
    type QueryRangeStream = Frames<thanos::QueryRangeResponse>;

    async fn query(&self, request: Request<thanos::QueryRequest>) -> Result<Response<Self::QueryStream>, Status> {
        use thanos::query_response::Result as Part;
        let client = client_of(request.metadata())?;
        let exact = ExactTimes::of(request.metadata()).filter(|times| times.step == 0);
        let request = request.into_inner();
        let evaluation = EvaluationRequest {
            when: When::Instant(request.time_seconds.saturating_mul(1_000)),
            text: request.query,
            timeout_seconds: request.timeout_seconds,
            max_resolution_seconds: request.max_resolution_seconds,
            lookback_seconds: request.lookback_delta_seconds,
            replica_labels: request.replica_labels,
            dedup: request.enable_dedup,
            partial: request.enable_partial_response,
            store_matchers: request.store_matchers,
            shard: request.shard_info,
            exact,
        };
        let answer = self.evaluate(evaluation, client).await?;
        Ok(answer.respond((Part::Warnings, Part::Timeseries, Part::Stats), |part| thanos::QueryResponse {
            result: Some(part),
        }))
    }

    async fn query_range(
        &self,
        request: Request<thanos::QueryRangeRequest>,
    ) -> Result<Response<Self::QueryRangeStream>, Status> {
        use thanos::query_range_response::Result as Part;
        let client = client_of(request.metadata())?;
        let exact = ExactTimes::of(request.metadata());
        let request = request.into_inner();
        // As in the HTTP API, invalid ranges are rejected before the evaluation.
        let (start, end, step) = match exact {
            Some(times) => (times.start, times.end, times.step),
            None => (request.start_time_seconds, request.end_time_seconds, request.interval_seconds),
        };
        if step <= 0 {
            return Err(Status::invalid_argument("interval_seconds must be positive"));
        }
        let Some(span) = end.checked_sub(start).filter(|span| *span >= 0) else {
            return Err(Status::invalid_argument("end_time_seconds must not be before start_time_seconds"));
        };
        if span / step > MAX_POINTS {
            return Err(Status::invalid_argument(format!("more than {MAX_POINTS} points per series")));
        }
        let evaluation = EvaluationRequest {
            when: When::Range {
                start: request.start_time_seconds.saturating_mul(1_000),
                end: request.end_time_seconds.saturating_mul(1_000),
                step: request.interval_seconds.saturating_mul(1_000),
            },
            text: request.query,
            timeout_seconds: request.timeout_seconds,
            max_resolution_seconds: request.max_resolution_seconds,
            lookback_seconds: request.lookback_delta_seconds,
            replica_labels: request.replica_labels,
            dedup: request.enable_dedup,
            partial: request.enable_partial_response,
            store_matchers: request.store_matchers,
            shard: request.shard_info,
            exact,
        };
        let answer = self.evaluate(evaluation, client).await?;
        Ok(answer.respond((Part::Warnings, Part::Timeseries, Part::Stats), |part| thanos::QueryRangeResponse {
            result: Some(part),
        }))
    }
}
