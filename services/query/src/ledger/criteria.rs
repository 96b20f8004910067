//! The properties of a request that decide which endpoints it needs.

use super::pseudonym;
use farview_model::{Labels, METRIC_NAME, Matcher, TimeRange};
use farview_storeapi::EndpointInfo;
use serde::{Deserialize, Serialize};

/// Criteria for selecting endpoints.
pub struct EndpointCriteria<'a> {
    /// Time range of the request.
    pub range: TimeRange,
    /// Matchers of the request.
    pub matchers: &'a [Matcher],
    /// Matcher sets of `storeMatch[]`. The address must match one of them. Empty for all endpoints.
    pub store_matchers: &'a [Vec<Matcher>],
    /// Replica labels. Empty if replicas are not deduplicated.
    pub replica_labels: &'a [String],
    /// The API that the endpoint must offer.
    pub api: Api,
}

impl EndpointCriteria<'static> {
    /// Selects all endpoints with data.
    pub const ALL: Self =
        Self { range: TimeRange::ALL, matchers: &[], store_matchers: &[], replica_labels: &[], api: Api::Store };
}

/// APIs of an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Api {
    /// Series and labels.
    Store,
    /// Rules and alerts.
    Rules,
    /// Scrape targets.
    Targets,
    /// Metadata of metrics.
    Metadata,
    /// Exemplars.
    Exemplars,
    /// Statistics of the TSDB.
    Status,
}

impl Api {
    pub(super) const ALL: [Self; 6] =
        [Self::Store, Self::Rules, Self::Targets, Self::Metadata, Self::Exemplars, Self::Status];

    /// Reports whether an endpoint offers this API.
    pub fn offered_by(self, info: &EndpointInfo) -> bool {
        match self {
            Self::Store => info.store.is_some(),
            Self::Rules => info.rules,
            Self::Targets => info.targets,
            Self::Metadata => info.metric_metadata,
            Self::Exemplars => info.exemplars.is_some(),
            Self::Status => info.status,
        }
    }
}

impl EndpointCriteria<'_> {
    pub(super) fn matches_address(&self, address: &str) -> bool {
        let matches = |set: &Vec<Matcher>| set.iter().all(|matcher| matcher.matches(address));
        self.store_matchers.is_empty() || self.store_matchers.iter().any(matches)
    }

    /// Returns the reason why an endpoint is not queried, or `None` if it is.
    pub fn skip_reason(&self, address: &str, info: &EndpointInfo) -> Option<&'static str> {
        if !self.api.offered_by(info) {
            return Some("does not offer this API");
        }
        if !self.matches_address(address) {
            return Some("excluded by storeMatch[]");
        }
        self.lacks_data(info)
    }

    /// Returns the reason why an endpoint has no matching data, or `None` if it may have some.
    pub fn lacks_data(&self, info: &EndpointInfo) -> Option<&'static str> {
        if self.api == Api::Store && info.notices.iter().any(|text| farview_storeapi::notice::quotes_not_served(text)) {
            return None;
        }
        if self.api == Api::Store
            && info.store.as_ref().is_some_and(|store| !store.range.overlaps(self.range_for(info)))
        {
            return Some("has no data in this time range");
        }
        if !info.label_sets.is_empty() && !info.label_sets.iter().any(|labels| self.may_match(labels)) {
            return Some("its external labels do not match");
        }
        None
    }

    /// Reports whether an endpoint that has announced these metric names may have matching series.
    pub fn may_select(&self, metric_names: &[String]) -> bool {
        metric_names.is_empty() || metric_names.iter().any(|name| self.matches_metric(name))
    }

    /// Reports whether series of this metric may match.
    pub(super) fn matches_metric(&self, name: &str) -> bool {
        self.matchers
            .iter()
            .filter(|matcher| matcher.name() == METRIC_NAME)
            .all(|matcher| matcher.matches(name) || pseudonym::may_match(matcher, name))
    }

    /// Reports whether series with these external labels may match.
    pub fn may_match(&self, labels: &Labels) -> bool {
        self.matchers.iter().all(|matcher| {
            labels
                .get(matcher.name())
                .is_none_or(|value| matcher.matches(value) || pseudonym::may_match(matcher, value))
        })
    }
}
