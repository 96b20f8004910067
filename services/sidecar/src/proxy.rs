//! Serves rules, targets, metadata, exemplars and TSDB statistics from Prometheus' HTTP API, and adds the external labels.

use crate::state::CurrentSnapshot;
use async_trait::async_trait;
use farview_model::metadata::{ExemplarSeries, MetricMetadata, TsdbStatus};
use farview_model::rules::{RuleFilter, RuleGroup, RuleType};
use farview_model::targets::{TargetState, Targets};
use farview_model::{ErrorKind, Labels, Matcher, TimeRange};
use farview_prometheus::{Prometheus, seconds};
use farview_storeapi::StoreError;
use farview_storeapi::federated::{Caller, FederatedApis, WithWarnings};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Implements the Rules, Targets, Metadata, Exemplars and Status APIs.
pub(crate) struct Proxy {
    pub(crate) prometheus: Prometheus,
    pub(crate) state: Arc<CurrentSnapshot>,
    pub(crate) timeout: Duration,
}

impl Proxy {
    async fn get<T: DeserializeOwned>(&self, path: &str, params: &[(&str, String)]) -> Result<T, StoreError> {
        Ok(self.prometheus.get(path, params, self.timeout).await?.0)
    }

    fn external(&self) -> Result<Labels, StoreError> {
        let snapshot = self.state.get();
        if !snapshot.is_loaded {
            let text = "the external labels of Prometheus are not known yet";
            return Err(StoreError::new(ErrorKind::Unavailable, text));
        }
        Ok(snapshot.external.clone())
    }
}

#[derive(Deserialize)]
struct RuleGroups {
    groups: Vec<RuleGroup>,
}

#[async_trait]
impl FederatedApis for Proxy {
    async fn rules(&self, _: Caller, filter: RuleFilter) -> Result<WithWarnings<Vec<RuleGroup>>, StoreError> {
        let external = self.external()?;
        let params = filter.rule_type.map(|rule_type| match rule_type {
            RuleType::Alerting => ("type", "alert".to_owned()),
            RuleType::Recording => ("type", "record".to_owned()),
        });
        let RuleGroups { mut groups } = self.get("/api/v1/rules", params.as_slice()).await?;
        groups.retain(|group| filter.selects_group(group));
        for group in &mut groups {
            group.rules.retain(|rule| filter.selects_name(&rule.name));
            // Active alerts keep the labels of Prometheus. Only rules get the external labels, as in Thanos.
            group.rules.iter_mut().for_each(|rule| rule.labels = rule.labels.with(&external));
        }
        Ok((groups, Vec::new()))
    }

    async fn targets(&self, _: Caller, state: TargetState) -> Result<WithWarnings<Targets>, StoreError> {
        let external = self.external()?;
        let mut targets: Targets = self.get("/api/v1/targets", &[("state", state.name().to_owned())]).await?;
        for target in &mut targets.active_targets {
            target.labels = target.labels.with(&external);
            target.discovered_labels = target.discovered_labels.with(&external);
        }
        for target in &mut targets.dropped_targets {
            target.discovered_labels = target.discovered_labels.with(&external);
        }
        Ok((targets, Vec::new()))
    }

    async fn metadata(
        &self,
        _: Caller,
        metric: String,
        limit: Option<u32>,
    ) -> Result<WithWarnings<BTreeMap<String, Vec<MetricMetadata>>>, StoreError> {
        let mut params = Vec::new();
        if !metric.is_empty() {
            params.push(("metric", metric));
        }
        params.extend(limit.map(|limit| ("limit", limit.to_string())));
        Ok((self.get("/api/v1/metadata", &params).await?, Vec::new()))
    }

    async fn exemplars(
        &self,
        _: Caller,
        query: String,
        range: TimeRange,
    ) -> Result<WithWarnings<Vec<ExemplarSeries>>, StoreError> {
        let external = self.external()?;
        let params = [("query", query), ("start", seconds(range.mint)), ("end", seconds(range.maxt))];
        let mut all: Vec<ExemplarSeries> = self.get("/api/v1/query_exemplars", &params).await?;
        all.iter_mut().for_each(|series| series.series_labels = series.series_labels.with(&external));
        Ok((all, Vec::new()))
    }

    async fn tsdb_status(
        &self,
        _: Caller,
        limit: Option<u32>,
        matchers: Vec<Matcher>,
    ) -> Result<WithWarnings<Option<TsdbStatus>>, StoreError> {
        let external = self.external()?;
        // Statistics of a TSDB head cannot be filtered by series: return all of them, or none if the external labels do not match.
        if !matchers.iter().all(|matcher| matcher.matches(external.get(matcher.name()).unwrap_or_default())) {
            return Ok((None, Vec::new()));
        }
        let params = limit.map(|limit| ("limit", limit.to_string()));
        Ok((Some(self.get("/api/v1/status/tsdb", params.as_slice()).await?), Vec::new()))
    }
}
