//! Evaluates a function over a long range from three pieces. The middle one consists of whole hours, so downsampled data give the same
//! value for it, and it changes only once per hour.

use super::split::LongRange;
use super::{Unusable, is_plain};
use crate::client::{Client, Failure, Query};
use farview_model::Labels;
use farview_rules::Sample;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Mutex;

const HOUR: i64 = 3_600_000;
/// Minimum length of the last piece, in ms. Late samples and evaluations that were made up are usually younger.
const RECENT: i64 = 2 * HOUR;
/// Maximum size of the answer for a piece in bytes. If it is larger, the rule sends its own query.
const MAX_BYTES: usize = 4 << 20;

/// The start, which is excluded, and the end of a piece in ms.
type Subrange = (i64, i64);
type Values = BTreeMap<Labels, f64>;

/// A function of the series of one selector, with the last result for the middle piece.
struct Total {
    function: &'static str,
    middle: Option<(Subrange, Arc<Values>)>,
}

pub(super) struct Long {
    range: LongRange,
    /// For an average, the sum and the count. Empty after the query service has proved unsuitable.
    totals: Mutex<Vec<Total>>,
}

impl Long {
    pub(super) fn new(range: LongRange) -> Self {
        let functions = if range.function == "avg" { vec!["sum", "count"] } else { vec![range.function] };
        let totals = functions.into_iter().map(|function| Total { function, middle: None }).collect();
        Self { range, totals: Mutex::new(totals) }
    }

    /// Returns the result at time `t`, sorted by labels.
    pub(super) async fn read(&self, client: &Client, t: i64) -> Result<Vec<Sample>, Unusable> {
        let mut totals = self.totals.lock().await;
        let mut results = Vec::new();
        for at in 0..totals.len() {
            let result = self.total(client, &mut totals[at], t.saturating_sub(self.range.offset)).await;
            if matches!(result, Err(Unusable::Lasting)) {
                totals.clear();
            }
            results.push(result?);
        }
        let value = |(labels, value): (&Labels, &f64)| {
            let count = results.get(1).map_or(Some(&1.0), |counts| counts.get(labels))?;
            Some(Sample::float(labels.clone(), t, value / count))
        };
        Ok(results.first().ok_or(Unusable::Separately)?.iter().filter_map(value).collect())
    }

    async fn total(&self, client: &Client, total: &mut Total, end: i64) -> Result<Values, Unusable> {
        let start = end.saturating_sub(self.range.range);
        let middle = ((start + 1).div_euclid(HOUR) * HOUR + HOUR - 1, (end - RECENT).div_euclid(HOUR) * HOUR - 1);
        let function = total.function;
        let mut values = self.piece(client, function, (middle.1, end), None).await?;
        let kept = match total.middle.clone().filter(|(piece, _)| *piece == middle) {
            Some((_, kept)) => kept,
            None => {
                let kept = match self.piece(client, function, middle, Some(HOUR)).await {
                    Err(Unusable::Separately) => match self.piece(client, function, middle, Some(0)).await {
                        // Raw data have expired.
                        Err(Unusable::Separately) => self.piece(client, function, middle, None).await?,
                        raw => raw?,
                    },
                    other => other?,
                };
                Arc::clone(&total.middle.insert((middle, Arc::new(kept))).1)
            }
        };
        let first = self.piece(client, function, (start, middle.0), None).await?;
        for (labels, value) in first.iter().chain(kept.iter()) {
            let merge = |known: &mut f64| match function {
                "min" => *known = known.min(*value),
                "max" => *known = known.max(*value),
                _ => *known += value,
            };
            values.entry(labels.clone()).and_modify(merge).or_insert(*value);
        }
        Ok(values)
    }

    async fn piece(
        &self,
        client: &Client,
        function: &str,
        (start, end): Subrange,
        resolution: Option<i64>,
    ) -> Result<Values, Unusable> {
        let text = format!("{function}_over_time({}[{}ms])", self.range.selector, end - start);
        let query = Query { resolution, max_bytes: MAX_BYTES, ..Query::instant("long_range", &text, end) };
        let answer = client.query(query).await.map_err(|failure| match failure {
            Failure::Unavailable(text) => Unusable::Unavailable(text),
            Failure::Rejected(_) => Unusable::Lasting,
        })?;
        // Thanos counts downsampled windows instead of samples, and its older versions include the start of a range.
        if !answer.is_from_farview || answer.samples.iter().any(|sample| sample.histogram.is_some()) {
            return Err(Unusable::Lasting);
        }
        is_plain(&answer)?;
        // The query service has a note if downsampled data give only an estimate.
        if resolution.is_some() && answer.notes.iter().any(|note| note.starts_with("PromQL ")) {
            return Err(Unusable::Separately);
        }
        Ok(answer.samples.into_iter().map(|sample| (sample.labels, sample.value)).collect())
    }
}
