//! Queries the endpoints for rules, targets, metadata, exemplars and TSDB statistics, and merges their answers.
//! Replicas are deduplicated: their replica labels are removed, and equal entries are merged.

use crate::call::{Kind, Target, stragglers};
use crate::endpoints::selector::take_matchers;
use crate::endpoints::{Api, Endpoint};
use crate::request::{QueryRun, Tenant};
use crate::select::Fanout;
use farview_channels::Channel;
use farview_model::metadata::{Count, ExemplarSeries, HeadStats, MetricMetadata, TsdbStatus};
use farview_model::rules::{AlertState, Rule, RuleFilter, RuleGroup, RuleKind};
use farview_model::targets::{ActiveTarget, TargetState, Targets};
use farview_model::{Labels, LabelsBuilder, METRIC_NAME, Matcher, Slots, TimeRange};
use farview_promql::ast::Expr;
use farview_storeapi::federated::{FederatedClient, WithWarnings};
use farview_storeapi::lists::{self, ListRequest};
use farview_storeapi::request::{matchers_from_proto, matchers_to_proto};
use farview_storeapi::{LabelsRequest, PartialResponse, Role, StoreError};
use farview_telemetry::GrpcMetricsService;
use serde_json::Value;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Default maximum number of entries in each table of [`TsdbStatus`].
pub(crate) const DEFAULT_TSDB_ENTRIES: u32 = 10;

/// Queries endpoints.
pub(crate) struct Collector {
    pub(crate) fanout: Arc<Fanout>,
}

type Client = FederatedClient<GrpcMetricsService<Channel>>;

/// Returns the slots that a receiver has to count, so that each series counts once. The receivers may reach members that this service does not.
fn counted_slots(endpoint: &Endpoint, queried: &[Endpoint]) -> Option<Slots> {
    let own = endpoint.info.as_ref()?.shards.as_ref()?;
    let all = queried.iter().filter_map(|other| other.info.as_ref()?.shards.as_ref());
    let members = all.filter(|other| other.group == own.group).map(|other| (other.member.as_str(), other.slots));
    Some(own.slots.first_owned_by(&own.member, members))
}

impl Collector {
    /// Queries all endpoints at the same time that offer `api` and may have matching series, and returns their answers.
    /// Warnings and failed endpoints are added to the warnings of `run`. If partial responses are not allowed, they are
    /// returned as errors.
    async fn ask<T, F: Future<Output = Result<WithWarnings<T>, StoreError>>>(
        &self,
        run: &Arc<QueryRun>,
        api: Api,
        matchers: &[Matcher],
        call: impl Fn(&Endpoint, Client) -> F,
    ) -> Result<Vec<T>, StoreError> {
        let matchers: Vec<Matcher> = run.tenant.enforced.iter().chain(matchers).cloned().collect();
        let criteria = run.criteria(TimeRange::ALL, &matchers, api);
        let mut matching = self.fanout.choose_endpoints(run, &criteria)?;
        if api == Api::Status {
            // Statistics cannot be split by tenant, so only endpoints with data of this tenant alone are queried.
            matching.chosen.retain(|endpoint| {
                let sets = endpoint.info.iter().flat_map(|info| &info.label_sets);
                run.tenant.enforced.is_none()
                    || sets.clone().count() > 0 && sets.clone().all(|set| run.tenant.owns(|name| set.get(name)))
            });
        }
        let slots = |endpoint: &Endpoint| (api == Api::Status).then(|| counted_slots(endpoint, &matching.chosen))?;
        let send = |Target { endpoint, channel, options }| {
            let tenant = run.tenant.id.clone();
            // An error may be about the endpoint of another tenant. Warnings can be sorted out, and still fail a strict request.
            let partial_response =
                if run.tenant.enforced.is_some() { PartialResponse::Warn } else { run.partial_response };
            call(endpoint, FederatedClient { channel, tenant, partial_response, slots: slots(endpoint), options })
        };
        let send = &send;
        let Fanout { endpoints, calls, .. } = &*self.fanout;
        let all = matching.chosen.iter().map(|endpoint| async move {
            Ok(calls.to(std::slice::from_ref(endpoint), run, Kind::Answer).send(send).await?.0)
        });
        let queried: Vec<&Endpoint> = matching.chosen.iter().collect();
        let answers =
            stragglers::collect_answers((&**endpoints, &calls.response_times), &criteria, &queried, all).await;
        let mut all = Vec::new();
        for (endpoint, answer) in matching.chosen.iter().zip(answers) {
            match answer {
                Ok((data, warnings)) => {
                    run.add_notices(&endpoint.address, warnings)?;
                    all.push(data);
                }
                // The other receivers have its series, but have not counted them.
                Err(error) if slots(endpoint).is_some() => run.add_failure(endpoint, error, "")?,
                Err(error) => self.fanout.handle_failure(run, &criteria, &matching.chosen, endpoint, error)?,
            }
        }
        Ok(all)
    }

    /// Returns the rule groups, sorted by file and name, with deduplicated rules.
    pub(crate) async fn rules(&self, run: &Arc<QueryRun>, filter: RuleFilter) -> Result<Vec<RuleGroup>, StoreError> {
        let answers = self.ask(run, Api::Rules, &[], |_, client| client.rules(filter.clone())).await?;
        let mut groups: BTreeMap<(String, String), RuleGroup> = BTreeMap::new();
        // Sidecars and rulers of Thanos do not apply the filter.
        for mut group in answers.into_iter().flatten().filter(|group| filter.selects_group(group)) {
            group.rules.retain_mut(|rule| {
                complete_alerts(rule);
                filter.selects_name(&rule.name) && keep_own(rule, &run.tenant)
            });
            group.rules.iter_mut().for_each(|rule| strip_rule(rule, &run.replica_labels));
            match groups.get_mut(&(group.file.clone(), group.name.clone())) {
                Some(known) => known.rules.append(&mut group.rules),
                None => {
                    groups.insert((group.file.clone(), group.name.clone()), group);
                }
            }
        }
        let may_be_empty = !filter.has_names() && run.tenant.enforced.is_none();
        let mut groups: Vec<RuleGroup> = groups.into_values().collect();
        groups.retain(|group| !group.rules.is_empty() || may_be_empty);
        groups.iter_mut().for_each(|group| group.rules = join_rules(std::mem::take(&mut group.rules)));
        Ok(groups)
    }

    /// Returns active and dropped targets, deduplicated.
    pub(crate) async fn targets(&self, run: &Arc<QueryRun>, state: TargetState) -> Result<Targets, StoreError> {
        let mut all = Targets::default();
        for targets in self.ask(run, Api::Targets, &[], |_, client| client.targets(state)).await? {
            all.active_targets.extend(targets.active_targets);
            all.dropped_targets.extend(targets.dropped_targets);
        }
        all.active_targets.retain(|target| owns(&run.tenant, &target.labels));
        all.dropped_targets.retain(|target| owns(&run.tenant, &target.discovered_labels));
        for target in &mut all.active_targets {
            strip(&mut target.labels, &run.replica_labels);
            strip(&mut target.discovered_labels, &run.replica_labels);
        }
        for target in &mut all.dropped_targets {
            strip(&mut target.discovered_labels, &run.replica_labels);
        }
        // Of equal targets, the one with the latest scrape is kept.
        let key =
            |target: &ActiveTarget| (target.scrape_pool.clone(), target.labels.clone(), target.scrape_url.clone());
        all.active_targets.sort_by_cached_key(|target| (key(target), Reverse(target.last_scrape)));
        all.active_targets.dedup_by(|a, b| key(a) == key(b));
        all.dropped_targets.sort_by(|a, b| a.discovered_labels.cmp(&b.discovered_labels));
        all.dropped_targets.dedup();
        Ok(all)
    }

    /// Returns the entries of a list, deduplicated.
    pub(crate) async fn list(&self, run: &Arc<QueryRun>, request: ListRequest) -> Result<Vec<Value>, StoreError> {
        let is_of_results = [lists::UNSTORED_RESULTS, lists::CORRECTED_RESULTS].contains(&&*request.list);
        let is_of_rules = is_of_results || request.list == lists::ALERTMANAGERS;
        // Alertmanagers belong to no tenant.
        if request.list == lists::ALERTMANAGERS && run.tenant.enforced.is_some() {
            return Ok(Vec::new());
        }
        let matchers = run.tenant.restrict(&matchers_from_proto(&request.targets)?);
        let request = ListRequest { targets: matchers_to_proto(&matchers), tenant: run.tenant.id.clone(), ..request };
        let request = &request;
        let call = |endpoint: &Endpoint, client: Client| {
            let is_sidecar = endpoint.info.as_ref().is_some_and(|info| info.role() == farview_storeapi::Role::Sidecar);
            async move {
                if is_of_results && is_sidecar {
                    return Ok(Default::default());
                }
                Ok(farview_bootstrap::call_json(client.channel, lists::PATH, request.clone()).await?)
            }
        };
        let answers: Vec<Vec<Value>> =
            self.ask(run, if is_of_rules { Api::Rules } else { Api::Targets }, &matchers, call).await?;
        let mut all = BTreeMap::new();
        for mut entry in answers.into_iter().flatten() {
            if let Some(target) = entry.get_mut("target").and_then(Value::as_object_mut) {
                target.retain(|name, _| !run.replica_labels.contains(name));
            }
            all.insert(entry.to_string(), entry);
        }
        Ok(all.into_values().take(request.limit as usize).collect())
    }

    /// Returns the metadata by metric, without duplicates.
    pub(crate) async fn metadata(
        &self,
        run: &Arc<QueryRun>,
        metric: &str,
        limit: Option<u32>,
    ) -> Result<BTreeMap<String, Vec<MetricMetadata>>, StoreError> {
        // Metrics of other tenants are removed afterwards and must not count towards the limit.
        let limit = limit.filter(|_| run.tenant.enforced.is_none());
        let label = run.tenant.enforced.as_ref().map_or("", Matcher::name);
        let call = |_: &Endpoint, client: Client| client.metadata(metric.to_owned(), limit, label);
        let answers = self.ask(run, Api::Metadata, &[], call).await?;
        let own = self.own_metrics(run).await?;
        let mut all: BTreeMap<String, Vec<MetricMetadata>> = BTreeMap::new();
        for (name, metas) in answers.into_iter().flatten() {
            if own.as_ref().is_some_and(|own| !has_family(own, &name)) {
                continue;
            }
            let known = all.entry(name).or_default();
            for meta in metas {
                if !known.contains(&meta) {
                    known.push(meta);
                }
            }
        }
        Ok(all)
    }

    /// Returns the names of the tenant's metrics, or `None` if the tenant may see all of them. Metadata have no labels,
    /// so the names are needed to filter them.
    async fn own_metrics(&self, run: &Arc<QueryRun>) -> Result<Option<BTreeSet<String>>, StoreError> {
        if run.tenant.enforced.is_none() {
            return Ok(None);
        }
        let request = LabelsRequest {
            partial_response: run.partial_response,
            tenant: run.tenant.id.clone(),
            ..LabelsRequest::values("__name__", TimeRange::ALL, Vec::new())
        };
        Ok(Some(self.fanout.labels(run, request).await?.into_iter().collect()))
    }

    /// Returns the exemplars for the selectors of an expression, by series, deduplicated.
    pub(crate) async fn exemplars(
        &self,
        run: &Arc<QueryRun>,
        expr: &Expr,
        range: TimeRange,
    ) -> Result<Vec<ExemplarSeries>, StoreError> {
        let mut selectors: Vec<Vec<Matcher>> =
            expr.selectors().into_iter().map(|selector| selector.matchers.to_vec()).collect();
        selectors.retain_mut(|matchers| take_matchers(&self.fanout.selector_labels, matchers));
        let Some((first, others)) = selectors.split_first() else { return Ok(Vec::new()) };
        // Endpoints are selected by the matchers that all selectors have in common.
        let common = first.iter().filter(|matcher| others.iter().all(|matchers| matchers.contains(matcher)));
        let common: Vec<Matcher> = common.cloned().collect();
        let deletions = self.fanout.endpoints.deletions(&common, range);
        let answers = self.ask(run, Api::Exemplars, &common, |endpoint, client| {
            let query = exemplar_query(endpoint, &selectors);
            let deletions = Vec::from_iter(deletions.iter().filter(|hidden| hidden.applies_to(endpoint)));
            async move {
                let Some(query) = query else { return Ok((Vec::new(), Vec::new())) };
                let (mut found, warnings) = client.exemplars(query, range).await?;
                for series in &mut found {
                    for hidden in deletions.iter().filter(|hidden| hidden.matches(&series.series_labels)) {
                        series.exemplars.retain(|exemplar| !hidden.open.deletion.range.contains(exemplar.timestamp));
                    }
                }
                Ok((found, warnings))
            }
        });
        let mut all: BTreeMap<Labels, ExemplarSeries> = BTreeMap::new();
        for mut series in answers.await?.into_iter().flatten() {
            if series.exemplars.is_empty() || !owns(&run.tenant, &series.series_labels) {
                continue;
            }
            strip(&mut series.series_labels, &run.replica_labels);
            match all.get_mut(&series.series_labels) {
                Some(known) => known.exemplars.append(&mut series.exemplars),
                None => {
                    all.insert(series.series_labels.clone(), series);
                }
            }
        }
        for series in all.values_mut() {
            series.exemplars.sort_by_key(|exemplar| exemplar.timestamp);
            series.exemplars.dedup();
        }
        Ok(all.into_values().collect())
    }

    /// Returns the sum of the statistics of all TSDB heads whose external labels match, and the `limit` greatest
    /// entries of each table. Numbers of label values are not added up, because heads have values in common: the
    /// greatest number is used.
    pub(crate) async fn tsdb_status(
        &self,
        run: &Arc<QueryRun>,
        limit: u32,
        matchers: &[Matcher],
    ) -> Result<TsdbStatus, StoreError> {
        let all_matchers: Vec<Matcher> = run.tenant.enforced.iter().chain(matchers).cloned().collect();
        let answers = self.ask(run, Api::Status, matchers, |_, client| {
            let matchers = &all_matchers;
            async move { client.tsdb_status(Some(limit), matchers).await }
        });
        let mut head = HeadStats { min_time: i64::MAX, max_time: i64::MIN, ..HeadStats::default() };
        /// Index of the table with the numbers of label values.
        const VALUES: usize = 1;
        let mut tables: [BTreeMap<String, u64>; 4] = Default::default();
        for status in answers.await?.into_iter().flatten() {
            if let Some(one) = status.head_stats {
                head.num_series = head.num_series.saturating_add(one.num_series);
                head.num_label_pairs = head.num_label_pairs.saturating_add(one.num_label_pairs);
                head.chunk_count = head.chunk_count.saturating_add(one.chunk_count);
                head.min_time = head.min_time.min(one.min_time);
                head.max_time = head.max_time.max(one.max_time);
            }
            let lists = [
                status.series_count_by_metric_name,
                status.label_value_count_by_label_name,
                status.memory_in_bytes_by_label_name,
                status.series_count_by_label_value_pair,
            ];
            for (i, (table, list)) in tables.iter_mut().zip(lists).enumerate() {
                for count in list {
                    let all = table.entry(count.name).or_default();
                    *all = if i == VALUES { count.value.max(*all) } else { all.saturating_add(count.value) };
                }
            }
        }
        let [metrics, values, memory, pairs] = tables.map(|table| greatest(table, limit as usize));
        let range = TimeRange::new(head.min_time, head.max_time);
        let metrics = self.without_deleted(run, range, metrics, |name| (METRIC_NAME, name)).await?;
        let pairs = self.without_deleted(run, range, pairs, |pair| pair.split_once('=').unwrap_or((pair, ""))).await?;
        let values = self.without_deleted(run, range, values, |name| ("", name)).await?;
        let memory = self.without_deleted(run, range, memory, |name| ("", name)).await?;
        Ok(TsdbStatus {
            head_stats: Some(head),
            series_count_by_metric_name: metrics,
            label_value_count_by_label_name: values,
            memory_in_bytes_by_label_name: memory,
            series_count_by_label_value_pair: pairs,
        })
    }

    /// Removes the entries of a table that only deleted series have. `split` returns the label and the value of an entry. With an empty label, the
    /// value is the name of a label.
    async fn without_deleted(
        &self,
        run: &Arc<QueryRun>,
        range: TimeRange,
        mut table: Vec<Count>,
        split: fn(&str) -> (&str, &str),
    ) -> Result<Vec<Count>, StoreError> {
        let deletions = self.fanout.endpoints.deletions(&[], range);
        let Some(deleted_times) =
            deletions.iter().map(|hidden| hidden.open.deletion.range.intersect(range)).reduce(TimeRange::union)
        else {
            return Ok(table);
        };
        let labels: BTreeSet<String> = table.iter().map(|entry| split(&entry.name).0.to_owned()).collect();
        for label in labels {
            let request = LabelsRequest {
                partial_response: run.partial_response,
                tenant: run.tenant.id.clone(),
                ..LabelsRequest::values(&label, deleted_times, Vec::new())
            };
            let deleted = self.fanout.deleted_labels(run, request).await?;
            table.retain(|entry| split(&entry.name).0 != label || !deleted.contains(split(&entry.name).1));
        }
        Ok(table)
    }
}

/// Returns the query for the exemplars of an endpoint: its matching selectors as one expression, or `None` if it cannot
/// have such series. Prometheus does not know its external labels in exemplar queries, so they are matched here and
/// their matchers are removed. Query services and receivers match them themselves.
fn exemplar_query(endpoint: &Endpoint, selectors: &[Vec<Matcher>]) -> Option<String> {
    let none = [Labels::empty()];
    let info = endpoint.info.as_ref()?;
    let sets = if info.label_sets.is_empty() { &none[..] } else { &info.label_sets };
    let matches_itself = matches!(info.role(), Role::Query | Role::Receive);
    let mut parts = BTreeSet::new();
    for (set, selector) in sets.iter().flat_map(|set| selectors.iter().map(move |selector| (set, selector))) {
        let mut matchers: Vec<Matcher> = selector.iter().chain(&endpoint.extra_matchers).cloned().collect();
        let queried = matchers.clone();
        if take_matchers(set, &mut matchers) {
            let matchers = if matches_itself { queried } else { matchers };
            let texts: Vec<String> = matchers.iter().map(ToString::to_string).collect();
            parts.insert(format!("{{{}}}", texts.join(",")));
        }
    }
    (!parts.is_empty()).then(|| parts.into_iter().collect::<Vec<_>>().join(" + "))
}

/// Reports whether `names` has a series of this metric. A histogram, for example, has no series with its own name.
fn has_family(names: &BTreeSet<String>, metric: &str) -> bool {
    ["", "_bucket", "_count", "_sum", "_total", "_info", "_created"]
        .iter()
        .any(|suffix| names.contains(&format!("{metric}{suffix}")))
}

/// Reports whether a tenant may see an object with these labels.
fn owns(tenant: &Tenant, labels: &Labels) -> bool {
    tenant.owns(|name| labels.get(name))
}

/// Removes the alerts of other tenants from a rule. Returns `false` if nothing of the rule belongs to the tenant.
fn keep_own(rule: &mut Rule, tenant: &Tenant) -> bool {
    if let RuleKind::Alerting(alerting) = &mut rule.kind {
        alerting.alerts.retain(|alert| owns(tenant, &alert.labels));
        if !alerting.alerts.is_empty() {
            return true;
        }
    }
    owns(tenant, &rule.labels)
}

fn greatest(table: BTreeMap<String, u64>, limit: usize) -> Vec<Count> {
    let mut all: Vec<Count> = table.into_iter().map(|(name, value)| Count { name, value }).collect();
    all.sort_by_key(|count| Reverse(count.value));
    all.truncate(limit);
    all
}

fn strip(labels: &mut Labels, replica_labels: &[String]) {
    *labels = labels.without(|name| replica_labels.iter().any(|label| label == name));
}

fn strip_rule(rule: &mut Rule, replica_labels: &[String]) {
    strip(&mut rule.labels, replica_labels);
    if let RuleKind::Alerting(alerting) = &mut rule.kind {
        alerting.alerts.iter_mut().for_each(|alert| strip(&mut alert.labels, replica_labels));
    }
}

/// Adds labels of a rule to its alerts if they are missing there. These are the external labels: sidecars add them to
/// rules only, and alerts of two clusters would look the same. Labels with a template are skipped: an alert lacks them
/// if the result of the template is empty.
fn complete_alerts(rule: &mut Rule) {
    let RuleKind::Alerting(alerting) = &mut rule.kind else { return };
    for alert in &mut alerting.alerts {
        let mut labels = LabelsBuilder::new(&alert.labels);
        for (name, value) in rule.labels.iter().filter(|(_, value)| !value.contains("{{")) {
            if alert.labels.get(name).is_none() {
                labels.set(name, value);
            }
        }
        alert.labels = labels.build();
    }
}

type RuleKey = (bool, String, Labels, String, u64);

fn rule_key(rule: &Rule) -> RuleKey {
    let duration = match &rule.kind {
        RuleKind::Alerting(alerting) => Some(alerting.duration.to_bits()),
        RuleKind::Recording => None,
    };
    let labels = rule.labels.clone();
    (duration.is_some(), rule.name.clone(), labels, rule.query.clone(), duration.unwrap_or_default())
}

/// Merges equal rules. Keeps the alert with the more severe state, and otherwise the rule with the latest evaluation.
fn join_rules(rules: Vec<Rule>) -> Vec<Rule> {
    let weight = |rule: &Rule| match &rule.kind {
        RuleKind::Alerting(alerting) => (alerting.state, rule.last_evaluation),
        RuleKind::Recording => (AlertState::default(), rule.last_evaluation),
    };
    let mut index: BTreeMap<RuleKey, usize> = BTreeMap::new();
    let mut joined: Vec<Rule> = Vec::new();
    for rule in rules {
        match index.get(&rule_key(&rule)) {
            Some(at) if weight(&rule) > weight(&joined[*at]) => joined[*at] = rule,
            Some(_) => {}
            None => {
                index.insert(rule_key(&rule), joined.len());
                joined.push(rule);
            }
        }
    }
    joined
}
