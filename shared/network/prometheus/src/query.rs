//! Instant queries that Prometheus evaluates.

use crate::series::JsonLabels;
use crate::{Prometheus, error, seconds};
use farview_model::{ErrorKind, Labels, Reservation};
use farview_storeapi::StoreError;
use serde::Deserialize;
use std::time::Duration;

/// An instant vector of floats.
#[derive(Debug)]
pub struct InstantAnswer {
    /// The series with their values.
    pub values: Vec<(Labels, f64)>,
    /// Number of samples that the selectors processed.
    pub samples: u64,
    /// Whether the response has warnings or infos.
    pub has_notes: bool,
}

#[derive(Deserialize)]
struct Data {
    result: Vec<Sample>,
    stats: Stats,
}

#[derive(Deserialize)]
struct Sample {
    metric: JsonLabels,
    /// `None` for a native histogram.
    value: Option<(f64, String)>,
}

#[derive(Deserialize)]
struct Stats {
    samples: SampleStats,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SampleStats {
    total_queryable_samples: u64,
}

impl Prometheus {
    /// Evaluates a query at `time` with the lookback delta `lookback`, both in ms. The memory of the response is added to `held`.
    ///
    /// # Errors
    /// [`StoreError`] if the query fails, or its result is not an instant vector of floats.
    pub async fn query(
        &self,
        query: &str,
        (time, lookback): (i64, i64),
        timeout: Duration,
        held: &mut Reservation,
    ) -> Result<InstantAnswer, StoreError> {
        let params = [
            ("query", query.to_owned()),
            ("time", seconds(time)),
            ("lookback_delta", format!("{lookback}ms")),
            ("stats", "true".to_owned()),
        ];
        let answer = self.call::<Data>("/api/v1/query", &params, timeout, Some(held)).await?;
        let float = |sample: Sample| Some((sample.metric.0, sample.value?.1.parse().ok()?));
        let values: Option<Vec<_>> = answer.data.result.into_iter().map(float).collect();
        Ok(InstantAnswer {
            values: values
                .ok_or_else(|| error(ErrorKind::Execution, "the result has other values than floats".to_owned()))?,
            samples: answer.data.stats.samples.total_queryable_samples,
            has_notes: !answer.warnings.is_empty() || !answer.infos.is_empty(),
        })
    }
}
