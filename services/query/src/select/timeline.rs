//! Asks the endpoints for their timelines.

use super::Fanout;
use crate::call::{Kind, replicas};
use crate::endpoints::selector::take_matchers;
use crate::endpoints::timeline::Timeline;
use crate::endpoints::{Api, Endpoint};
use crate::request::QueryRun;
use farview_storeapi::StoreError;
use farview_storeapi::fingerprints::{Fingerprints, FingerprintsRequest};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;

impl Fanout {
    /// Returns the current state of the data that selectors may read. They already have the matcher of the tenant.
    ///
    /// # Errors
    /// The reason why the state is unknown.
    pub(crate) async fn timeline(
        &self,
        run: &Arc<QueryRun>,
        mut request: FingerprintsRequest,
    ) -> Result<Timeline, &'static str> {
        request.selectors.retain_mut(|matchers| take_matchers(&self.selector_labels, matchers));
        let mut endpoints = BTreeMap::new();
        for matchers in &request.selectors {
            if !self.endpoints.deletions(matchers, request.range).is_empty() {
                return Err("series are being deleted");
            }
            let matching = self.endpoints.matching(&run.criteria(request.range, matchers, Api::Store));
            if !matching.missing.is_empty() || matching.unserved_times.is_some() || matching.known == 0 {
                return Err("an expected endpoint is missing");
            }
            if !matching.delayed.is_empty() {
                return Err("a sender is late");
            }
            if !matching.stale.is_empty() || matching.lost_label.is_some() || matching.without_labels().len() > 1 {
                return Err("the answer has a warning about the endpoints");
            }
            // The stored results of rules do not change, so earlier answers would stay without the info.
            if !matching.late_backlogs.is_empty() && !request.labels_only {
                return Err("results of rules may lack a late backlog");
            }
            endpoints.extend(matching.chosen.into_iter().map(|endpoint| (endpoint.address.clone(), endpoint)));
        }
        Ok(self.timeline_of(run, endpoints.into_values().collect(), request).await)
    }

    /// Returns the current state of the data of these endpoints.
    pub(crate) async fn timeline_of(
        &self,
        run: &Arc<QueryRun>,
        endpoints: Vec<Endpoint>,
        request: FingerprintsRequest,
    ) -> Timeline {
        let answers = join_all(endpoints.iter().map(|endpoint| self.fingerprints(run, endpoint, &request))).await;
        let whole = endpoints.iter().filter(|one| one.live.as_ref().is_some_and(|live| live.identity.shards.is_none()));
        let groups = replicas::group(whole.cloned().collect()).into_iter().filter(|group| group.replicas.len() > 1);
        let groups: Vec<_> = groups.map(|group| group.replicas.into_iter().map(|one| one.address).collect()).collect();
        Timeline::new(request, endpoints.iter().zip(answers), &groups)
    }

    async fn fingerprints(
        &self,
        run: &Arc<QueryRun>,
        endpoint: &Endpoint,
        request: &FingerprintsRequest,
    ) -> Option<Fingerprints> {
        if endpoint.live.as_ref()?.identity.data_version == 0
            || self.calls.response_times.is_given_up(&endpoint.address)
        {
            return None;
        }
        let log = |error: &StoreError| tracing::debug!(endpoint = endpoint.address, %error, "the endpoint has no fingerprints");
        let limit = self.timeline_timeout.min(run.remaining() / 4);
        let send = |requests: Vec<_>| async move {
            let kind = Kind::Optional(limit, "--query.fingerprint-timeout");
            let mut call = self.calls.to(std::slice::from_ref(endpoint), run, kind);
            let answers =
                call.send(|to| Fingerprints::request(to.channel, &requests, self.calls.max_message_bytes)).await;
            let answers = answers.inspect_err(log).map(|(answers, _)| answers).unwrap_or_default();
            answers.into_iter().map(|answer| answer.inspect_err(log).ok()).collect()
        };
        // The call may be that of a query with more time.
        tokio::time::timeout(limit + limit / 4, self.timelines.ask(&endpoint.address, request, send)).await.ok()?
    }
}
