//! Requests as domain types, and their conversion from and to protobuf.

use crate::labels::{labels_from_proto, labels_to_proto};
use crate::{Frame, Notice, StoreError};
pub use farview_model::ShardInfo;
use farview_model::rollup::{self, Covered};
use farview_model::{Aggregate, ErrorKind, MatchOp, Matcher, Slots, TimeRange};
use farview_proto::thanos;
use prost_types::Any;
use std::sync::Arc;

/// The reaction if a part of the response is unavailable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum PartialResponse {
    /// Return the available data and a warning about the missing data.
    #[default]
    Warn,
    /// Return an error.
    Abort,
}

/// Information about how the query engine uses the series. Stores may ignore it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct QueryHints {
    /// Step of the query in milliseconds.
    pub step: i64,
    /// The innermost function or aggregation around the selector; empty if there is none.
    pub func: String,
    /// The grouping of the innermost aggregation: true for `by`, false for `without`, and its labels.
    pub grouping: Option<(bool, Vec<String>)>,
    /// Range of the range selector in milliseconds.
    pub range: i64,
}

/// A request for series.
#[derive(Debug, Clone)]
pub struct SelectRequest {
    /// Time range of the requested samples in milliseconds, inclusive. Stores may send chunks that extend beyond it.
    pub range: TimeRange,
    /// Label matchers, which also apply to external labels.
    pub matchers: Vec<Matcher>,
    /// The maximum resolution in milliseconds; 0 for raw data.
    pub max_resolution: i64,
    /// If set, coarser data than these are read only where the finer ones have expired. Stores of Thanos ignore it.
    pub preferred_resolution: Option<i64>,
    /// The requested aggregates of downsampled blocks; empty for raw data.
    pub aggregates: Vec<Aggregate>,
    /// The reaction if a part of the response is unavailable.
    pub partial_response: PartialResponse,
    /// Whether to return only labels.
    pub skip_chunks: bool,
    /// Labels to remove. The series are sorted by the remaining labels.
    pub without_replica_labels: Vec<String>,
    /// Whether to include the source of each chunk.
    pub sources: bool,
    /// The requested shard of the series.
    pub shard: Option<ShardInfo>,
    /// Maximum number of series; 0 for no limit.
    pub limit: usize,
    /// Maximum number of series per frame; 0 or 1 for a frame per series.
    pub batch_size: usize,
    /// Information about how the query engine uses the series.
    pub hints: Option<QueryHints>,
    /// Additional hints, identified by type (`hintspb.SeriesRequestHints`).
    pub any_hints: Option<Any>,
    /// The tenant; empty for the default. Sent as gRPC metadata.
    pub tenant: String,
    /// Restricts the request to blocks in these slots, for stores that divide the blocks of a bucket. Sent as gRPC metadata.
    pub slots: Option<Slots>,
    /// Whether the client distinguishes infos from warnings ([`Notice`]), as Farview's query service does. If
    /// partial responses are disabled, Thanos' query treats every warning as an error. Determined by the user agent in
    /// the gRPC metadata.
    pub takes_infos: bool,
    /// Samples that the client does not need, because it has them in roll-ups.
    pub covered: Arc<Covered>,
    /// The only labels that a leaf needs from the store in its process. The series keep the order of all their labels.
    pub kept_labels: Option<Arc<[String]>>,
    /// The time at which the query began, in Unix ms. Receivers leave out later writes.
    pub began: Option<i64>,
}

impl SelectRequest {
    /// Returns whether it is a request for roll-ups.
    pub fn is_for_rollups(&self) -> bool {
        self.hints.as_ref().is_some_and(|hints| hints.func == rollup::FUNC)
            && self.matchers.iter().any(|matcher| matcher.name() == rollup::COLUMN_LABEL)
    }

    /// Creates a request for all samples in `range` of the matching series, in batches and otherwise with default settings.
    pub fn new(range: TimeRange, matchers: Vec<Matcher>) -> Self {
        Self {
            range,
            matchers,
            max_resolution: 0,
            preferred_resolution: None,
            aggregates: Vec::new(),
            partial_response: PartialResponse::Warn,
            skip_chunks: false,
            without_replica_labels: Vec::new(),
            sources: false,
            shard: None,
            limit: 0,
            batch_size: 64,
            hints: None,
            any_hints: None,
            tenant: String::new(),
            slots: None,
            takes_infos: false,
            covered: Arc::default(),
            kept_labels: None,
            began: None,
        }
    }

    /// Returns a frame with a remark for a response from which no data are missing. Returns `None` if the client would
    /// treat it as an error: with partial responses disabled, Thanos' query fails on every warning.
    pub fn remark(&self, notice: Notice) -> Option<Frame> {
        let is_info = self.partial_response == PartialResponse::Abort;
        (self.sources || !is_info).then_some(Frame::Warning(Notice { is_info, ..notice }))
    }

    /// Converts a protobuf request.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if a matcher or an enum value is invalid.
    pub fn from_proto(request: thanos::SeriesRequest) -> Result<Self, StoreError> {
        let partial_response = partial_response(request.partial_response_strategy, request.partial_response_disabled);
        let mut covered = Covered::default();
        for one in &request.farview_covered {
            let labels = one.labels.as_ref().map(labels_from_proto).unwrap_or_default();
            covered.0.entry(labels).or_default().add(TimeRange::new(one.min_time, one.max_time));
        }
        Ok(Self {
            covered: Arc::new(covered),
            kept_labels: None,
            began: request.farview_began,
            range: TimeRange::new(request.min_time, request.max_time),
            matchers: matchers_from_proto(&request.matchers)?,
            max_resolution: request.max_resolution_window,
            preferred_resolution: request.farview_preferred_resolution,
            aggregates: request
                .aggregates
                .iter()
                .map(|aggregate| aggregate_from_proto(*aggregate))
                .collect::<Result<_, _>>()?,
            partial_response,
            skip_chunks: request.skip_chunks,
            without_replica_labels: request.without_replica_labels,
            sources: request.farview_sources,
            shard: shard_from_proto(request.shard_info)?,
            limit: count(request.limit, "limit")?,
            batch_size: count(request.response_batch_size, "response_batch_size")?,
            hints: request.query_hints.map(|hints| QueryHints {
                step: hints.step_millis,
                func: hints.func.map(|func| func.name).unwrap_or_default(),
                grouping: hints.grouping.map(|grouping| (grouping.by, grouping.labels)),
                range: hints.range.map(|range| range.millis).unwrap_or_default(),
            }),
            any_hints: request.hints,
            tenant: String::new(),
            slots: None,
            takes_infos: false,
        })
    }

    /// Converts the request to protobuf, without the tenant, which is sent as metadata.
    pub fn to_proto(&self) -> thanos::SeriesRequest {
        let hints = self.hints.as_ref();
        let (mint, maxt) = times(self.range);
        let covered = self.covered.0.iter().flat_map(|(labels, times)| {
            times.iter().chain(times.is_empty().then_some(TimeRange::EMPTY)).map(|range| thanos::FarviewCovered {
                labels: Some(labels_to_proto(labels)),
                min_time: range.mint,
                max_time: range.maxt,
            })
        });
        thanos::SeriesRequest {
            farview_covered: covered.collect(),
            min_time: mint,
            max_time: maxt,
            matchers: matchers_to_proto(&self.matchers),
            max_resolution_window: self.max_resolution,
            farview_preferred_resolution: self.preferred_resolution,
            farview_began: self.began,
            aggregates: self.aggregates.iter().map(|aggregate| aggregate_to_proto(*aggregate)).collect(),
            partial_response_disabled: self.partial_response == PartialResponse::Abort,
            partial_response_strategy: strategy(self.partial_response),
            skip_chunks: self.skip_chunks,
            hints: self.any_hints.clone(),
            step: hints.map_or(0, |hints| hints.step),
            range: hints.map_or(0, |hints| hints.range),
            query_hints: hints.map(|hints| thanos::QueryHints {
                step_millis: hints.step,
                func: (!hints.func.is_empty()).then(|| thanos::Func { name: hints.func.clone() }),
                grouping: hints
                    .grouping
                    .as_ref()
                    .map(|(by, labels)| thanos::Grouping { by: *by, labels: labels.clone() }),
                range: (hints.range > 0).then_some(thanos::Range { millis: hints.range }),
                ..thanos::QueryHints::default()
            }),
            shard_info: self.shard.as_ref().map(|shard| thanos::ShardInfo {
                shard_index: shard.index as i64,
                total_shards: shard.total as i64,
                by: shard.by,
                labels: shard.labels.clone(),
            }),
            without_replica_labels: self.without_replica_labels.clone(),
            limit: self.limit as i64,
            response_batch_size: self.batch_size as i64,
            farview_sources: self.sources,
        }
    }
}

/// A request for label names, or for the values of a label.
#[derive(Debug, Clone)]
pub struct LabelsRequest {
    /// The label whose values are requested; empty to request label names.
    pub label: String,
    /// Only series with samples in this time range (milliseconds) are considered.
    pub range: TimeRange,
    /// Only series that match are considered.
    pub matchers: Vec<Matcher>,
    /// The reaction if a part of the response is unavailable.
    pub partial_response: PartialResponse,
    /// Labels to omit.
    pub without_replica_labels: Vec<String>,
    /// Maximum number of results; 0 for no limit.
    pub limit: usize,
    /// Additional hints, identified by type.
    pub any_hints: Option<Any>,
    /// The tenant. Sent as gRPC metadata.
    pub tenant: String,
    /// Restricts the request to blocks in these slots. Sent as gRPC metadata.
    pub slots: Option<Slots>,
    /// See [`SelectRequest::takes_infos`].
    pub takes_infos: bool,
}

impl LabelsRequest {
    /// Creates a request for label names.
    pub fn names(range: TimeRange, matchers: Vec<Matcher>) -> Self {
        Self::values("", range, matchers)
    }

    /// Creates a request for the values of `label`.
    pub fn values(label: impl Into<String>, range: TimeRange, matchers: Vec<Matcher>) -> Self {
        Self {
            label: label.into(),
            range,
            matchers,
            partial_response: PartialResponse::Warn,
            without_replica_labels: Vec::new(),
            limit: 0,
            any_hints: None,
            tenant: String::new(),
            slots: None,
            takes_infos: false,
        }
    }

    /// Converts a protobuf request for label names.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if a matcher is invalid.
    pub fn from_names_proto(request: thanos::LabelNamesRequest) -> Result<Self, StoreError> {
        Ok(Self {
            label: String::new(),
            range: TimeRange::new(request.start, request.end),
            matchers: matchers_from_proto(&request.matchers)?,
            partial_response: partial_response(request.partial_response_strategy, request.partial_response_disabled),
            without_replica_labels: request.without_replica_labels,
            limit: count(request.limit, "limit")?,
            any_hints: request.hints,
            tenant: String::new(),
            slots: None,
            takes_infos: false,
        })
    }

    /// Converts a protobuf request for label values.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if a matcher is invalid or the label name is empty.
    pub fn from_values_proto(request: thanos::LabelValuesRequest) -> Result<Self, StoreError> {
        if request.label.is_empty() {
            return Err(StoreError::new(ErrorKind::Invalid, "the label name is empty"));
        }
        Ok(Self {
            label: request.label,
            range: TimeRange::new(request.start, request.end),
            matchers: matchers_from_proto(&request.matchers)?,
            partial_response: partial_response(request.partial_response_strategy, request.partial_response_disabled),
            without_replica_labels: request.without_replica_labels,
            limit: count(request.limit, "limit")?,
            any_hints: request.hints,
            tenant: String::new(),
            slots: None,
            takes_infos: false,
        })
    }

    /// Converts the request for label names to protobuf.
    pub fn to_names_proto(&self) -> thanos::LabelNamesRequest {
        let (start, end) = times(self.range);
        thanos::LabelNamesRequest {
            partial_response_disabled: self.partial_response == PartialResponse::Abort,
            partial_response_strategy: strategy(self.partial_response),
            start,
            end,
            hints: self.any_hints.clone(),
            matchers: matchers_to_proto(&self.matchers),
            without_replica_labels: self.without_replica_labels.clone(),
            limit: self.limit as i64,
        }
    }

    /// Converts the request for label values to protobuf.
    pub fn to_values_proto(&self) -> thanos::LabelValuesRequest {
        let (start, end) = times(self.range);
        thanos::LabelValuesRequest {
            label: self.label.clone(),
            partial_response_disabled: self.partial_response == PartialResponse::Abort,
            partial_response_strategy: strategy(self.partial_response),
            start,
            end,
            hints: self.any_hints.clone(),
            matchers: matchers_to_proto(&self.matchers),
            without_replica_labels: self.without_replica_labels.clone(),
            limit: self.limit as i64,
        }
    }
}

/// The minimum and maximum time sent by Thanos' query, in milliseconds. Times outside this range overflow in Thanos'
/// sidecar and in Prometheus, which then return no data.
const MIN_TIME: i64 = -9_223_309_901_257_974_000;
const MAX_TIME: i64 = 9_223_309_901_257_974_999;

/// Returns the start and end of a range, limited to the times that Thanos can process.
pub fn times(range: TimeRange) -> (i64, i64) {
    (range.mint.clamp(MIN_TIME, MAX_TIME), range.maxt.clamp(MIN_TIME, MAX_TIME))
}

fn count(value: i64, field: &str) -> Result<usize, StoreError> {
    usize::try_from(value)
        .map_err(|_| StoreError::new(ErrorKind::Invalid, format!("{field} must not be negative, got {value}")))
}

/// Converts a partial response strategy to protobuf.
pub fn strategy(partial_response: PartialResponse) -> i32 {
    match partial_response {
        PartialResponse::Warn => thanos::PartialResponseStrategy::Warn.into(),
        PartialResponse::Abort => thanos::PartialResponseStrategy::Abort.into(),
    }
}

/// Returns the partial response strategy of a request. Old clients set only the boolean, new ones also the strategy, so
/// either can disable partial responses.
pub fn partial_response(strategy: i32, disabled: bool) -> PartialResponse {
    if disabled || strategy == thanos::PartialResponseStrategy::Abort as i32 {
        PartialResponse::Abort
    } else {
        PartialResponse::Warn
    }
}

/// Converts the requested shard from protobuf. Returns `None` if all series are requested.
///
/// # Errors
/// [`ErrorKind::Invalid`] if a number is negative.
pub fn shard_from_proto(shard: Option<thanos::ShardInfo>) -> Result<Option<ShardInfo>, StoreError> {
    let Some(shard) = shard.filter(|shard| shard.total_shards > 0) else { return Ok(None) };
    Ok(Some(ShardInfo {
        index: count(shard.shard_index, "shard_index")? as u64,
        total: count(shard.total_shards, "total_shards")? as u64,
        by: shard.by,
        labels: shard.labels,
    }))
}

/// Converts matchers from protobuf.
///
/// # Errors
/// [`ErrorKind::Invalid`] if an operator is unknown or a regular expression is invalid.
pub fn matchers_from_proto(matchers: &[thanos::LabelMatcher]) -> Result<Vec<Matcher>, StoreError> {
    matchers
        .iter()
        .map(|matcher| {
            use thanos::label_matcher::Type;
            let op = match Type::try_from(matcher.r#type) {
                Ok(Type::Eq) => MatchOp::Equal,
                Ok(Type::Neq) => MatchOp::NotEqual,
                Ok(Type::Re) => MatchOp::Regex,
                Ok(Type::Nre) => MatchOp::NotRegex,
                Err(_) => {
                    let text = format!("unknown type {} of the matcher for label {:?}", matcher.r#type, matcher.name);
                    return Err(StoreError::new(ErrorKind::Invalid, text));
                }
            };
            Matcher::new(op, matcher.name.as_str(), matcher.value.as_str())
                .map_err(|error| StoreError::new(ErrorKind::Invalid, error.to_string()))
        })
        .collect()
}

/// Converts matchers to protobuf.
pub fn matchers_to_proto(matchers: &[Matcher]) -> Vec<thanos::LabelMatcher> {
    use thanos::label_matcher::Type;
    matchers
        .iter()
        .map(|matcher| thanos::LabelMatcher {
            r#type: match matcher.op() {
                MatchOp::Equal => Type::Eq,
                MatchOp::NotEqual => Type::Neq,
                MatchOp::Regex => Type::Re,
                MatchOp::NotRegex => Type::Nre,
            }
            .into(),
            name: matcher.name().to_owned(),
            value: matcher.value().to_owned(),
        })
        .collect()
}

fn aggregate_from_proto(aggregate: i32) -> Result<Aggregate, StoreError> {
    use thanos::Aggr;
    Ok(match Aggr::try_from(aggregate) {
        Ok(Aggr::Raw) => Aggregate::Raw,
        Ok(Aggr::Count) => Aggregate::Count,
        Ok(Aggr::Sum) => Aggregate::Sum,
        Ok(Aggr::Min) => Aggregate::Min,
        Ok(Aggr::Max) => Aggregate::Max,
        Ok(Aggr::Counter) => Aggregate::Counter,
        Err(_) => return Err(StoreError::new(ErrorKind::Invalid, format!("unknown aggregate {aggregate}"))),
    })
}

fn aggregate_to_proto(aggregate: Aggregate) -> i32 {
    use thanos::Aggr;
    match aggregate {
        Aggregate::Raw => Aggr::Raw,
        Aggregate::Count => Aggr::Count,
        Aggregate::Sum => Aggr::Sum,
        Aggregate::Min => Aggr::Min,
        Aggregate::Max => Aggr::Max,
        Aggregate::Counter => Aggr::Counter,
    }
    .into()
}
