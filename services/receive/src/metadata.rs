//! Serves the exemplars, metric metadata and statistics of the memory. Query services ask all members and remove duplicates.

use crate::receiver::Receiver;
use async_trait::async_trait;
use farview_head::Stream;
use farview_journal::JournalError;
use farview_model::metadata::{Exemplar, ExemplarSeries, MetricMetadata, TsdbStatus};
use farview_model::rules::{RuleFilter, RuleGroup};
use farview_model::targets::{TargetState, Targets};
use farview_model::{ErrorKind, ExternalLabels, Labels, Matcher, TimeRange};
use farview_promql::parse::{Options, parse};
use farview_storeapi::StoreError;
use farview_storeapi::federated::{Caller, FederatedApis, WithWarnings};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) struct Metadata(pub(crate) Arc<Receiver>);

type Answer<T> = Result<WithWarnings<T>, StoreError>;

fn not_offered<T>() -> Answer<T> {
    Err(StoreError::new(ErrorKind::Invalid, "a receiver does not offer this API"))
}

#[async_trait]
impl FederatedApis for Metadata {
    async fn metadata(
        &self,
        caller: Caller,
        metric: String,
        limit: Option<u32>,
    ) -> Answer<BTreeMap<String, Vec<MetricMetadata>>> {
        let mut all: BTreeMap<String, Vec<MetricMetadata>> = BTreeMap::new();
        let is_visible = |stream: &Arc<Stream>| {
            caller
                .restriction
                .iter()
                .all(|own| stream.external().get(own.name()).is_none_or(|value| own.matches(value)))
        };
        for stream in self.0.journal.head().streams().into_iter().filter(is_visible) {
            let entries = stream.metadata().map_err(JournalError::from)?;
            for (name, metadata) in entries.into_iter().filter(|(name, _)| metric.is_empty() || *name == metric) {
                let known = all.entry(name).or_default();
                if !known.contains(&metadata) {
                    known.push(metadata);
                }
            }
        }
        Ok((all.into_iter().take(limit.map_or(usize::MAX, |limit| limit as usize)).collect(), Vec::new()))
    }

    async fn exemplars(&self, _: Caller, query: String, range: TimeRange) -> Answer<Vec<ExemplarSeries>> {
        let expr =
            parse(&query, &Options::all()).map_err(|error| StoreError::new(ErrorKind::Invalid, error.to_string()))?;
        let selectors = expr.selectors();
        let mut all: BTreeMap<Labels, Vec<Exemplar>> = BTreeMap::new();
        for stream in self.0.journal.head().streams() {
            for (own, exemplar) in stream.exemplars(range).map_err(JournalError::from)? {
                let labels = own.with(stream.external());
                let matches = |matcher: &Matcher| matcher.matches(labels.get(matcher.name()).unwrap_or_default());
                if selectors.iter().any(|selector| selector.matchers.iter().all(matches)) {
                    all.entry(labels).or_default().push(exemplar);
                }
            }
        }
        all.values_mut().for_each(Vec::dedup);
        Ok((
            all.into_iter().map(|(series_labels, exemplars)| ExemplarSeries { series_labels, exemplars }).collect(),
            Vec::new(),
        ))
    }

    async fn rules(&self, _: Caller, _: RuleFilter) -> Answer<Vec<RuleGroup>> {
        not_offered()
    }

    async fn targets(&self, _: Caller, _: TargetState) -> Answer<Targets> {
        not_offered()
    }

    async fn tsdb_status(
        &self,
        caller: Caller,
        limit: Option<u32>,
        matchers: Vec<Matcher>,
    ) -> Answer<Option<TsdbStatus>> {
        let mut streams = self.0.journal.head().streams();
        streams.retain(|stream| ExternalLabels::new(stream.external().clone()).matches(&matchers));
        if streams.is_empty() {
            return Ok((None, Vec::new()));
        }
        let status = crate::status::count(&self.0, streams, caller.slots, limit).await;
        Ok((Some(status.map_err(|refusal| StoreError::new(ErrorKind::Unavailable, refusal.text))?), Vec::new()))
    }
}
