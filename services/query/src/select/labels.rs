//! Requests label names and values.

use super::Fanout;
use crate::call::replicas::{self, Group};
use crate::call::{Kind, Target, stragglers};
use crate::endpoints::selector::take_matchers;
use crate::endpoints::{Api, Endpoint, EndpointCriteria};
use crate::request::QueryRun;
use farview_storeapi::{LabelsAnswer, LabelsRequest, StoreClient, StoreError};
use std::sync::Arc;

async fn ask(to: Target<'_>, mut request: LabelsRequest) -> Result<LabelsAnswer, StoreError> {
    request.matchers.extend(to.endpoint.extra_matchers.iter().cloned());
    let criteria = EndpointCriteria { range: request.range, matchers: &request.matchers, ..EndpointCriteria::ALL };
    request.range = to.endpoint.info.as_ref().map_or(request.range, |info| criteria.range_for(info));
    let client = StoreClient::new(to.channel);
    if request.label.is_empty() {
        client.label_names(&request, &to.options).await
    } else {
        client.label_values(&request, &to.options).await
    }
}

impl Fanout {
    /// Like [`Fanout::labels`], including the series that are being deleted.
    pub(super) async fn all_labels(
        &self,
        run: &Arc<QueryRun>,
        mut request: LabelsRequest,
    ) -> Result<Vec<String>, StoreError> {
        request.matchers.extend(run.tenant.enforced.clone());
        if !take_matchers(&self.selector_labels, &mut request.matchers) {
            return Ok(Vec::new());
        }
        let criteria = run.criteria(request.range, &request.matchers, Api::Store);
        let matching = self.choose_endpoints(run, &criteria)?;
        let groups = replicas::group_with_spares(matching.chosen, &matching.spares);
        let request = &request;
        let calls = groups.iter().map(|Group { replicas, slots }| async move {
            let send = |to| ask(to, LabelsRequest { slots: *slots, ..request.clone() });
            Ok(self.calls.to(replicas, run, Kind::Answer).send(send).await?.0)
        });
        let queried = || groups.iter().filter_map(|group| group.replicas.first());
        let waited_for: Vec<&Endpoint> = queried().collect();
        let answers =
            stragglers::collect_answers((&*self.endpoints, &self.calls.response_times), &criteria, &waited_for, calls)
                .await;
        let mut all = std::collections::BTreeSet::new();
        let mut held = run.budget.reserve(0)?;
        for (endpoint, answer) in queried().zip(answers) {
            match answer {
                Ok(answer) => {
                    held.grow(answer.values.iter().map(|value| value.len() as u64 + 48).sum())?;
                    all.extend(answer.values);
                    run.add_notices(&endpoint.address, answer.warnings.iter())?;
                }
                Err(error) => self.handle_failure(run, &criteria, queried(), endpoint, error)?,
            }
        }
        Ok(all.into_iter().collect())
    }
}
