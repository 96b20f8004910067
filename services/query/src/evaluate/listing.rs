//! Lists series, label names or label values from the endpoints.

use crate::request::Notes;
use crate::request::QueryRun;
use crate::select::Fanout;
use farview_model::{Labels, Matcher, Reservation, Series, TimeRange};
use farview_storeapi::{LabelsRequest, SelectRequest, StoreError};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A request without its time range.
#[derive(Debug)]
pub(crate) struct Listing {
    /// The label whose values are listed; empty for the names of all labels. `None` for series.
    pub(crate) label: Option<String>,
    /// At least one list of matchers.
    pub(crate) selectors: Vec<Vec<Matcher>>,
    /// The replica labels to leave out.
    pub(crate) dropped: Vec<String>,
    /// 0 for no limit. The result may exceed it, so that the caller can detect that it is truncated.
    pub(crate) limit: usize,
}

/// The result of a listing: series or values.
pub(crate) struct Found {
    pub(crate) series: BTreeSet<Labels>,
    pub(crate) values: BTreeSet<String>,
    pub(crate) notes: Notes,
    pub(crate) memory: Reservation,
}

impl Listing {
    /// Reads the result with the parameters of a request.
    pub(crate) async fn read(
        &self,
        fanout: &Arc<Fanout>,
        request: &QueryRun,
        range: TimeRange,
    ) -> Result<Found, StoreError> {
        let run = request.fork();
        let _cancel = run.cancelled.clone().drop_guard();
        let mut series = BTreeSet::new();
        let mut values = BTreeSet::new();
        let mut memory = run.budget.reserve(0)?;
        // One result more than the limit shows whether the answer is truncated.
        let limit = if self.limit > 0 { self.limit.saturating_add(1) } else { 0 };
        for matchers in self.selectors.iter().cloned() {
            let partial_response = run.partial_response;
            let tenant = run.tenant.id.clone();
            let without_replica_labels = self.dropped.clone();
            if let Some(label) = &self.label {
                let request = LabelsRequest::values(label, range, matchers);
                let request = LabelsRequest { partial_response, without_replica_labels, limit, tenant, ..request };
                values.extend(fanout.labels(&run, request).await?);
                continue;
            }
            let request = SelectRequest {
                skip_chunks: true,
                // Downsampled data list the series whose raw data have expired.
                max_resolution: farview_model::Resolution::OneHour.millis(),
                preferred_resolution: Some(0),
                ..SelectRequest::new(range, matchers)
            };
            let request = SelectRequest { partial_response, without_replica_labels, limit, tenant, ..request };
            let mut batches = fanout.select(&run, request)?;
            let mut count = 0;
            // Each selector is read up to the limit, so that the result has the first series of all.
            while (limit == 0 || count < limit)
                && let Some(batch) = batches.recv().await
            {
                for one in batch?.series {
                    memory.grow(one.labels.size_bytes() as u64 + 32)?;
                    series.insert(one.labels);
                    count += 1;
                }
            }
        }
        Ok(Found { series, values, notes: run.notes(), memory })
    }
}

impl Found {
    /// Creates a complete result.
    pub(crate) fn complete(series: Vec<Series>, values: Vec<String>, memory: Reservation) -> Self {
        let series = series.into_iter().map(|one| one.labels).collect();
        let values = values.into_iter().collect();
        Self { series, values, notes: Notes::COMPLETE, memory }
    }

    pub(crate) fn union(mut self, mut other: Self) -> Self {
        self.series.append(&mut other.series);
        self.values.append(&mut other.values);
        self.memory.absorb(other.memory);
        Self { notes: Notes::merged([self.notes, other.notes]), ..self }
    }
}
