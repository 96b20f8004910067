//! The APIs of the service. The routes below are Prometheus' HTTP API with the parameters of Thanos, and [`grpc`] has the others.

use crate::cache::Cache;
use crate::config::{Config, PartialLists};
use crate::endpoints::Endpoints;
use crate::evaluate::QueryEngine;
use crate::request::{QueryRun, Tenancy};
use axum::Router;
use axum::routing::{MethodRouter, get, post};
use collector::Collector;
use error::ApiError;
use farview_bootstrap::Right;
use farview_config::Effective;
use farview_telemetry::{BuildInfo, HttpMetrics, Readiness, RootRegistry};
use params::Params;
use std::sync::Arc;
use std::time::Duration;

pub(crate) mod about;
mod absent;
mod cardinality;
pub(crate) mod collector;
pub(crate) mod doctor;
pub(crate) mod error;
pub(crate) mod facts;
pub(crate) mod federate;
pub(crate) mod grpc;
mod labels;
mod metadata;
mod notifications;
pub(crate) mod params;
mod query;
mod raw;
mod read;
mod relabel;
mod response;
mod retries;
mod search;
mod status;
mod stores;
mod unused;

/// Maximum number of points per series in a range query, as in Prometheus.
pub(crate) const MAX_POINTS: i64 = 11_000;

/// State that the handlers share.
pub(crate) struct Api {
    pub(crate) engine: Arc<QueryEngine>,
    pub(crate) cache: Arc<Cache>,
    pub(crate) endpoints: Arc<Endpoints>,
    pub(crate) collector: Arc<Collector>,
    pub(crate) doctor: doctor::Doctor,
    pub(crate) settings: Settings,
    pub(crate) effective: Effective,
    pub(crate) build: BuildInfo,
    pub(crate) readiness: Readiness,
    pub(crate) registry: RootRegistry,
    pub(crate) started: std::time::SystemTime,
}

/// Default values of request parameters.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    /// `--query.replica-label`
    pub(crate) replica_labels: Vec<String>,
    /// `--query.partial-response`
    pub(crate) partial_response: bool,
    pub(crate) partial_lists: PartialLists,
    /// `--query.timeout`
    pub(crate) timeout: Duration,
    /// `--query.default-step`, ms
    pub(crate) default_step: i64,
    /// `--query.auto-downsampling`
    pub(crate) auto_downsampling: bool,
    /// `--query.instant.default.max_source_resolution`, ms
    pub(crate) instant_resolution: i64,
    /// `--query.metadata.default-time-range`, ms; 0 for everything
    pub(crate) metadata_range: i64,
    /// `--query.tenant-header`
    pub(crate) tenant_header: String,
    /// Configuration of tenancy.
    pub(crate) tenancy: Tenancy,
    /// The settings for instant queries, range queries, and labels and series.
    pub(crate) instant: Attempts,
    pub(crate) range: Attempts,
    pub(crate) labels: Attempts,
    /// `--query-range.align-range-with-step`
    pub(crate) aligns_range: bool,
    /// `--query-range.max-query-length`, ms; 0 for no limit
    pub(crate) max_length: i64,
    /// `--query-range.request-downsampled`
    pub(crate) request_downsampled: bool,
    /// Further headers that identify the origin of a query, with their names in logs.
    pub(crate) origin_headers: Vec<(String, &'static str)>,
}

/// The handling of unavailable endpoints in one kind of requests.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Attempts {
    /// The default of `partial_response`.
    pub(crate) partial_response: bool,
    pub(crate) retries: u32,
}

impl Api {
    /// Creates the state of a request for a list. `allows_partial` is the flag of its API.
    fn list_run(&self, params: &Params, allows_partial: bool) -> Result<Arc<QueryRun>, ApiError> {
        params.run_with(&self.settings, self.settings.partial_response && allows_partial, self.engine.budget())
    }
}

impl Settings {
    /// Returns the default values that the flags set.
    pub(crate) fn new(config: &Config) -> Self {
        let query = &config.query;
        let frontend = &config.frontend;
        let attempts =
            |partial: bool, retries| Attempts { partial_response: query.partial_response && partial, retries };
        let users = frontend.user_header.iter().map(|header| (header.clone(), "user"));
        Self {
            replica_labels: query.replica_labels.clone(),
            partial_response: query.partial_response,
            partial_lists: query.partial_lists,
            timeout: query.timeout.into(),
            default_step: query.default_step.as_millis(),
            auto_downsampling: query.auto_downsampling,
            instant_resolution: query.instant_resolution.as_millis(),
            metadata_range: query.metadata_range.as_millis(),
            tenant_header: config.web.tenant_header.clone(),
            tenancy: Tenancy::new(&config.web),
            instant: attempts(frontend.query_partial, frontend.instant_retries),
            range: attempts(frontend.query_partial, frontend.range_retries),
            labels: attempts(frontend.labels_partial, frontend.labels_retries),
            aligns_range: frontend.align,
            max_length: frontend.max_length.as_millis(),
            request_downsampled: frontend.request_downsampled,
            origin_headers: users.chain(frontend.org_headers.iter().map(|header| (header.clone(), "org"))).collect(),
        }
    }
}

/// Returns the right that a request needs. The handlers limit their answers to its tenant.
pub(crate) fn right_for(request: &axum::extract::Request) -> Right {
    if request.uri().path().ends_with("/endpoints/gone") { Right::Administer } else { Right::Query }
}

/// Returns the routes below `/api/v1`. Each one has its own name in the metrics.
pub(crate) fn router(api: Arc<Api>, metrics: &HttpMetrics) -> Router {
    let counted = |name, route: MethodRouter<Arc<Api>>| metrics.instrument(name, route);
    Router::new()
        .route("/query", counted("query", get(query::instant).post(query::instant)))
        .route("/query_range", counted("query_range", get(query::range).post(query::range)))
        .route("/query_explain", counted("query_explain", get(query::explain_instant).post(query::explain_instant)))
        .route(
            "/query_range_explain",
            counted("query_range_explain", get(query::explain_range).post(query::explain_range)),
        )
        .route("/format_query", counted("format_query", get(query::format).post(query::format)))
        .route("/parse_query", counted("parse_query", get(query::parse).post(query::parse)))
        .route("/read", counted("read", post(read::read)))
        .route("/series", counted("series", get(labels::series).post(labels::series)))
        .route("/labels", counted("label_names", get(labels::names).post(labels::names)))
        .route("/label/{name}/values", counted("label_values", get(labels::values)))
        .route(
            "/search/metric_names",
            counted("search_metric_names", get(search::metric_names).post(search::metric_names)),
        )
        .route("/search/label_names", counted("search_label_names", get(search::label_names).post(search::label_names)))
        .route(
            "/search/label_values",
            counted("search_label_values", get(search::label_values).post(search::label_values)),
        )
        .route("/query_exemplars", counted("exemplars", get(metadata::exemplars).post(metadata::exemplars)))
        .route("/rules", counted("rules", get(metadata::rules)))
        .route("/alerts", counted("alerts", get(metadata::alerts)))
        .route("/targets", counted("targets", get(metadata::targets)))
        .route("/targets/metadata", counted("target_metadata", get(metadata::target_metadata)))
        .route("/alertmanagers", counted("alertmanagers", get(metadata::alertmanagers)))
        .route("/scrape_pools", counted("scrape_pools", get(metadata::scrape_pools)))
        .route("/metadata", counted("metadata", get(metadata::metadata)))
        .route("/stores", counted("stores", get(stores::stores)))
        .route("/endpoints", counted("endpoints", get(stores::endpoints)))
        .route("/endpoints/gone", counted("endpoints_gone", post(absent::gone)))
        .route("/doctor", counted("doctor", get(doctor::findings)))
        .route("/doctor/facts", counted("doctor_facts", get(doctor::facts)))
        .route("/features", counted("features", get(about::features)))
        .route("/openapi.yaml", counted("openapi", get(about::openapi)))
        .route("/notifications", counted("notifications", get(notifications::notifications)))
        .route("/notifications/live", counted("notifications_live", get(notifications::live_notifications)))
        .route("/status/config", counted("status_config", get(status::config)))
        .route("/status/buildinfo", counted("status_build", get(about::build_info)))
        .route("/status/runtimeinfo", counted("status_runtime", get(status::runtime_info)))
        .route("/status/flags", counted("status_flags", get(status::flags)))
        .route("/status/self_metrics", counted("status_self_metrics", get(status::self_metrics)))
        .route("/status/active_queries", counted("status_active_queries", get(status::active_queries)))
        .route("/status/top_queries", counted("status_top_queries", get(status::top_queries)))
        .route("/status/finished_queries", counted("status_finished_queries", get(status::finished_queries)))
        .route("/status/cardinality", counted("status_cardinality", get(cardinality::cardinality)))
        .route("/status/unused_metrics", counted("status_unused_metrics", get(unused::unused_metrics)))
        .route("/status/cancel_query", counted("status_cancel_query", post(status::cancel_query)))
        .route("/targets/relabel_steps", counted("relabel_steps", post(relabel::steps)))
        .route("/status/tsdb", counted("status_tsdb", get(status::tsdb)))
        .fallback(error::no_such_path)
        .with_state(api)
}
