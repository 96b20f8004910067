//! Narrows the times that an answer reports as missing to those for which no endpoint has the data.

use super::Fanout;
use crate::endpoints::Endpoint;
use crate::ledger::{Announcement, Api, EndpointCriteria, Ledger};
use crate::request::QueryRun;
use farview_model::{Labels, TimeRange};
use farview_storeapi::{Cause, Notice, Role, SelectRequest};

impl Fanout {
    /// Returns the times for which an answer lacks data of an endpoint that fails during a request. `others` are queried too.
    pub(super) fn failure_gaps(
        &self,
        endpoint: &Endpoint,
        others: &[Announcement],
        criteria: &EndpointCriteria<'_>,
    ) -> Vec<TimeRange> {
        let Some(sidecar) = endpoint.info.as_ref().filter(|info| info.role() == Role::Sidecar) else {
            return vec![endpoint.announced_range()];
        };
        // The ledger knows whether Prometheus may have late samples that the blocks in the bucket lack.
        let find = |ledger: &Ledger| {
            ledger
                .missing(others, criteria, farview_host::now())
                .into_iter()
                .find(|missing| missing.address == endpoint.address)
        };
        let mut own = find(&self.endpoints.ledger());
        // A request can reach a new sidecar before the ledger has its announcement.
        if own.as_ref().is_some_and(|missing| missing.unknown) {
            own = find(&self.endpoints.current_ledger());
        }
        let not_uploaded = || self.not_uploaded(endpoint.announced_range(), sidecar.label_sets.first(), criteria);
        own.map_or_else(not_uploaded, |missing| missing.gaps)
    }

    /// Records the gaps of an endpoint that sends a warning, which may be about a sidecar below it.
    pub(crate) fn add_warning_gaps(
        &self,
        run: &QueryRun,
        endpoint: &Endpoint,
        notice: &Notice,
        request: &SelectRequest,
    ) {
        let sidecar = match &notice.cause {
            Cause::Missing(missing) if Role::of(&missing.component) == Role::Sidecar => Some(missing),
            _ => None,
        };
        let range = endpoint.announced_range().intersect(notice.times);
        let criteria = run.criteria(request.range, &request.matchers, Api::Store);
        for gap in self.not_uploaded(range, sidecar.map(|missing| &missing.labels), &criteria) {
            run.add_gap(&endpoint.address, gap, request.range);
        }
    }

    /// Returns the parts of a range for which no store has the blocks of a sidecar, which is given by its labels. A store
    /// that fails has a gap of its own.
    fn not_uploaded(
        &self,
        range: TimeRange,
        sidecar: Option<&Labels>,
        criteria: &EndpointCriteria<'_>,
    ) -> Vec<TimeRange> {
        let Some(labels) = sidecar else { return vec![range] };
        let queried = self.endpoints.matching(criteria).chosen;
        let stores =
            queried.iter().filter_map(|endpoint| endpoint.info.as_ref()).filter(|info| info.role() == Role::Store);
        let uploaded =
            stores.flat_map(|info| &info.store).flat_map(|store| &store.tsdbs).filter(|tsdb| tsdb.labels == *labels);
        uploaded.fold(vec![range], |gaps, tsdb| {
            let before = tsdb.range.mint.checked_sub(1).map(|end| TimeRange::new(i64::MIN, end));
            let after = tsdb.range.maxt.checked_add(1).map(|start| TimeRange::new(start, i64::MAX));
            let parts =
                gaps.into_iter().flat_map(|gap| before.into_iter().chain(after).map(move |side| gap.intersect(side)));
            parts.filter(|part| !part.is_empty()).collect()
        })
    }
}
