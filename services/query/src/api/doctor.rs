//! `/doctor` with the findings about everything behind this service, and `/doctor/facts` with the facts from which they follow.

mod metrics;

use super::error::ApiError;
use super::params::Params;
use super::{Api, response};
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use farview_facts::query::Metrics;
use farview_facts::ruler::{NAME_HEADER, UNSEEN_HEADER, VISIBILITY_INTERVAL};
use farview_facts::{Report, Reporter, Request};
use farview_model::ErrorKind;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Default of the parameter `max_age`, in ms.
const MAX_AGE: i64 = 15_000;
/// Time for which the largest metrics are reported again.
const METRICS_MAX_AGE: Duration = Duration::from_secs(3_600);

/// Maximum number of rulers in [`Doctor::rulers`].
const MAX_RULERS: usize = 20;

/// Makes one report at a time, and keeps the last one.
pub(crate) struct Doctor {
    reporter: Reporter,
    last: Mutex<Last>,
    /// The rulers that use this service, with the time of their last query and whether they find their results. The doctor cannot ask those
    /// that are no endpoints.
    rulers: parking_lot::Mutex<BTreeMap<String, (Instant, bool)>>,
}

#[derive(Default)]
struct Last {
    /// The report with the time at which it was begun, and whether it is fresh and has logs.
    report: Option<(Instant, bool, Arc<Report>)>,
    metrics: Option<(Instant, Result<Metrics, String>)>,
}

impl Doctor {
    pub(crate) fn new(reporter: Reporter) -> Self {
        Self { reporter, last: Mutex::default(), rulers: parking_lot::Mutex::default() }
    }

    /// Records the ruler that the headers of a query name, if they name one.
    pub(super) fn note_ruler(&self, headers: &HeaderMap) {
        let unseen = headers.get(UNSEEN_HEADER);
        let Some(name) = unseen.or(headers.get(NAME_HEADER)).and_then(|value| value.to_str().ok()) else { return };
        let mut rulers = self.recent_rulers();
        if rulers.len() < MAX_RULERS || rulers.contains_key(name) {
            rulers.insert(name.to_owned(), (Instant::now(), unseen.is_none()));
        }
    }

    fn recent_rulers(&self) -> parking_lot::MutexGuard<'_, BTreeMap<String, (Instant, bool)>> {
        let mut rulers = self.rulers.lock();
        // A ruler divides its queries among the query services.
        rulers.retain(|_, (last, _)| last.elapsed() < 6 * VISIBILITY_INTERVAL);
        rulers
    }
}

/// Returns a report that was begun at most `max_age` before the request. For a complete one, buckets are tried again and logs are included.
async fn report(api: Arc<Api>, params: &Params, max_age: Duration, complete: bool) -> Result<Arc<Report>, ApiError> {
    if params.tenant(&api.settings)?.enforced.is_some() {
        let text = "the doctor reports on the data of all tenants: ask a query service without --query.enforce-tenancy, or as a user with 'query_all: true'";
        return Err(ApiError::new(ErrorKind::Invalid, text));
    }
    let asked = Instant::now();
    // In a task of its own, the work is not lost for other requests if the client disconnects.
    let examine = tokio::spawn(async move {
        let mut last = api.doctor.last.lock().await;
        let is_usable =
            |(begun, is_complete, _): &(Instant, bool, _)| asked - *begun <= max_age && *is_complete >= complete;
        if let Some((.., report)) = last.report.clone().filter(is_usable) {
            return report;
        }
        let begun = Instant::now();
        let request = Request { fresh: complete, with_log: complete, ..Request::default() };
        let known = last.metrics.clone().filter(|(at, _)| !complete && at.elapsed() < METRICS_MAX_AGE);
        let metrics = async {
            match known {
                Some(known) => known,
                None => (begun, metrics::largest(&api, complete).await),
            }
        };
        let (mut report, metrics) = tokio::join!(api.doctor.reporter.full_report(request), metrics);
        let own = &mut report.services[0];
        let query = own.query.get_or_insert_default();
        for (name, (_, finds_results)) in api.doctor.recent_rulers().iter() {
            if *finds_results { &mut query.rulers } else { &mut query.unseen_rulers }.push(name.clone());
        }
        match metrics.1.clone() {
            Ok(metrics) => own.query.get_or_insert_default().metrics = Some(metrics),
            Err(error) => own.unknown.push(format!("the largest metrics: {error}")),
        }
        let report = Arc::new(report);
        *last = Last { report: Some((begun, complete, Arc::clone(&report))), metrics: Some(metrics) };
        report
    });
    examine.await.map_err(|error| ApiError::new(ErrorKind::Internal, error.to_string()))
}

/// `/doctor`
pub(super) async fn findings(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let max_age = Duration::from_millis(params.duration("max_age")?.unwrap_or(MAX_AGE).max(0).unsigned_abs());
    let report = report(api, &params, max_age, false).await?;
    Ok(response::local(&json!(farview_checks::diagnose(&report))))
}

/// `/doctor/facts`
pub(super) async fn facts(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    Ok(response::local(&json!(*report(api, &params, Duration::ZERO, true).await?)))
}
