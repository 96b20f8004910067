//! Converts between protobuf messages and the domain types of rules, targets, metadata, exemplars and TSDB statistics.

use crate::info::{labels_from_proto, labels_to_proto};
use farview_model::metadata::{Count, Exemplar, ExemplarSeries, HeadStats, MetricMetadata, TsdbStatus};
use farview_model::rules::{Alert, AlertState, AlertingRule, Rule, RuleFilter, RuleGroup, RuleKind, RuleType};
use farview_model::targets::{ActiveTarget, DroppedTarget, TargetHealth, TargetState, Targets};
use farview_model::{Labels, TimeRange};
use farview_proto::thanos::{self, Label, LabelSet};
use std::collections::BTreeMap;

fn labels(set: Option<LabelSet>) -> Labels {
    set.map(|set| labels_from_proto(&set)).unwrap_or_default()
}

/// Annotations can be empty, so they are not [`Labels`].
fn annotations(set: Option<LabelSet>) -> BTreeMap<String, String> {
    set.into_iter().flat_map(|set| set.labels).map(|label| (label.name, label.value)).collect()
}

fn annotations_to_proto(annotations: BTreeMap<String, String>) -> LabelSet {
    LabelSet { labels: annotations.into_iter().map(|(name, value)| Label { name, value }).collect() }
}

fn time(time: Option<prost_types::Timestamp>) -> Option<jiff::Timestamp> {
    time.and_then(|time| jiff::Timestamp::new(time.seconds, time.nanos).ok()).filter(|time| time.as_second() > 0)
}

fn time_to_proto(time: Option<jiff::Timestamp>) -> Option<prost_types::Timestamp> {
    time.map(|time| prost_types::Timestamp { seconds: time.as_second(), nanos: time.subsec_nanosecond() })
}

// === rules ===

/// Converts a request for rules.
pub fn filter_from_proto(request: thanos::RulesRequest) -> RuleFilter {
    use thanos::rules_request::Type;
    let rule_type = match request.r#type() {
        Type::All => None,
        Type::Alert => Some(RuleType::Alerting),
        Type::Record => Some(RuleType::Recording),
    };
    RuleFilter {
        rule_type,
        names: request.rule_name,
        groups: request.rule_group,
        files: request.file,
        selectors: request.matcher_string,
    }
}

pub(super) fn filter_to_proto(filter: RuleFilter, partial_response_strategy: i32) -> thanos::RulesRequest {
    use thanos::rules_request::Type;
    let rule_type = match filter.rule_type {
        None => Type::All,
        Some(RuleType::Alerting) => Type::Alert,
        Some(RuleType::Recording) => Type::Record,
    };
    thanos::RulesRequest {
        r#type: rule_type.into(),
        partial_response_strategy,
        matcher_string: filter.selectors,
        rule_name: filter.names,
        rule_group: filter.groups,
        file: filter.files,
    }
}

fn state(state: i32) -> AlertState {
    match thanos::AlertState::try_from(state) {
        Ok(thanos::AlertState::Inactive) => AlertState::Inactive,
        Ok(thanos::AlertState::Pending) => AlertState::Pending,
        Ok(thanos::AlertState::Firing) => AlertState::Firing,
        Ok(thanos::AlertState::Unknown) | Err(_) => AlertState::Unknown,
    }
}

fn state_to_proto(state: AlertState) -> i32 {
    match state {
        AlertState::Unknown => thanos::AlertState::Unknown,
        AlertState::Inactive => thanos::AlertState::Inactive,
        AlertState::Pending => thanos::AlertState::Pending,
        AlertState::Firing => thanos::AlertState::Firing,
    }
    .into()
}

/// Converts a rule group from its message.
pub fn group_from_proto(group: thanos::RuleGroup) -> RuleGroup {
    RuleGroup {
        name: group.name,
        file: group.file,
        rules: group.rules.into_iter().filter_map(rule).collect(),
        interval: group.interval,
        limit: group.limit,
        evaluation_time: group.evaluation_duration_seconds,
        last_evaluation: time(group.last_evaluation),
    }
}

/// Converts a group to protobuf, with the strategy `abort`.
pub fn group_to_proto(group: RuleGroup) -> thanos::RuleGroup {
    thanos::RuleGroup {
        name: group.name,
        file: group.file,
        rules: group.rules.into_iter().map(rule_to_proto).collect(),
        interval: group.interval,
        evaluation_duration_seconds: group.evaluation_time,
        last_evaluation: time_to_proto(group.last_evaluation),
        partial_response_strategy: thanos::PartialResponseStrategy::Abort.into(),
        limit: group.limit,
    }
}

/// Returns `None` for a type of rules that this version does not know.
fn rule(rule: thanos::Rule) -> Option<Rule> {
    use thanos::rule::Result as Kind;
    Some(match rule.result? {
        Kind::Alert(rule) => Rule {
            name: rule.name,
            query: rule.query,
            labels: labels(rule.labels),
            health: rule.health,
            last_error: rule.last_error,
            evaluation_time: rule.evaluation_duration_seconds,
            last_evaluation: time(rule.last_evaluation),
            kind: RuleKind::Alerting(AlertingRule {
                state: state(rule.state),
                duration: rule.duration_seconds,
                keep_firing_for: rule.keep_firing_for_seconds,
                annotations: annotations(rule.annotations),
                alerts: rule.alerts.into_iter().map(alert).collect(),
            }),
        },
        Kind::Recording(rule) => Rule {
            name: rule.name,
            query: rule.query,
            labels: labels(rule.labels),
            health: rule.health,
            last_error: rule.last_error,
            evaluation_time: rule.evaluation_duration_seconds,
            last_evaluation: time(rule.last_evaluation),
            kind: RuleKind::Recording,
        },
    })
}

fn rule_to_proto(rule: Rule) -> thanos::Rule {
    use thanos::rule::Result as Kind;
    let labels = Some(labels_to_proto(&rule.labels));
    let last_evaluation = time_to_proto(rule.last_evaluation);
    let result = match rule.kind {
        RuleKind::Alerting(alerting) => Kind::Alert(thanos::Alert {
            state: state_to_proto(alerting.state),
            name: rule.name,
            query: rule.query,
            duration_seconds: alerting.duration,
            labels,
            annotations: Some(annotations_to_proto(alerting.annotations)),
            alerts: alerting.alerts.into_iter().map(alert_to_proto).collect(),
            health: rule.health,
            last_error: rule.last_error,
            evaluation_duration_seconds: rule.evaluation_time,
            last_evaluation,
            keep_firing_for_seconds: alerting.keep_firing_for,
        }),
        RuleKind::Recording => Kind::Recording(thanos::RecordingRule {
            name: rule.name,
            query: rule.query,
            labels,
            health: rule.health,
            last_error: rule.last_error,
            evaluation_duration_seconds: rule.evaluation_time,
            last_evaluation,
        }),
    };
    thanos::Rule { result: Some(result) }
}

fn alert(alert: thanos::AlertInstance) -> Alert {
    Alert {
        labels: labels(alert.labels),
        annotations: annotations(alert.annotations),
        state: state(alert.state),
        active_at: time(alert.active_at),
        value: alert.value,
    }
}

fn alert_to_proto(alert: Alert) -> thanos::AlertInstance {
    thanos::AlertInstance {
        labels: Some(labels_to_proto(&alert.labels)),
        annotations: Some(annotations_to_proto(alert.annotations)),
        state: state_to_proto(alert.state),
        active_at: time_to_proto(alert.active_at),
        value: alert.value,
        partial_response_strategy: thanos::PartialResponseStrategy::Abort.into(),
    }
}

// === targets ===

pub(super) fn target_state(state: thanos::targets_request::State) -> TargetState {
    match state {
        thanos::targets_request::State::Any => TargetState::Any,
        thanos::targets_request::State::Active => TargetState::Active,
        thanos::targets_request::State::Dropped => TargetState::Dropped,
    }
}

pub(super) fn target_state_to_proto(state: TargetState) -> i32 {
    match state {
        TargetState::Any => thanos::targets_request::State::Any,
        TargetState::Active => thanos::targets_request::State::Active,
        TargetState::Dropped => thanos::targets_request::State::Dropped,
    }
    .into()
}

pub(super) fn targets(targets: thanos::TargetDiscovery) -> Targets {
    let active = targets.active_targets.into_iter().map(|target| ActiveTarget {
        discovered_labels: labels(target.discovered_labels),
        labels: labels(target.labels),
        scrape_pool: target.scrape_pool,
        scrape_url: target.scrape_url,
        global_url: target.global_url,
        last_error: target.last_error,
        last_scrape: time(target.last_scrape),
        last_scrape_duration: target.last_scrape_duration,
        health: match thanos::TargetHealth::try_from(target.health) {
            Ok(thanos::TargetHealth::Up) => TargetHealth::Up,
            Ok(thanos::TargetHealth::Down) => TargetHealth::Down,
            Ok(thanos::TargetHealth::Unknown) | Err(_) => TargetHealth::Unknown,
        },
    });
    let dropped = targets.dropped_targets.into_iter();
    let dropped = dropped.map(|target| DroppedTarget { discovered_labels: labels(target.discovered_labels) });
    Targets { active_targets: active.collect(), dropped_targets: dropped.collect() }
}

pub(super) fn targets_to_proto(targets: Targets) -> thanos::TargetDiscovery {
    let active = targets.active_targets.into_iter().map(|target| thanos::ActiveTarget {
        discovered_labels: Some(labels_to_proto(&target.discovered_labels)),
        labels: Some(labels_to_proto(&target.labels)),
        scrape_pool: target.scrape_pool,
        scrape_url: target.scrape_url,
        global_url: target.global_url,
        last_error: target.last_error,
        last_scrape: time_to_proto(target.last_scrape),
        last_scrape_duration: target.last_scrape_duration,
        health: match target.health {
            TargetHealth::Up => thanos::TargetHealth::Up,
            TargetHealth::Down => thanos::TargetHealth::Down,
            TargetHealth::Unknown => thanos::TargetHealth::Unknown,
        }
        .into(),
    });
    let dropped = targets
        .dropped_targets
        .iter()
        .map(|target| thanos::DroppedTarget { discovered_labels: Some(labels_to_proto(&target.discovered_labels)) });
    thanos::TargetDiscovery { active_targets: active.collect(), dropped_targets: dropped.collect() }
}

// === metadata ===

pub(super) fn metadata(metadata: thanos::MetricMetadata) -> BTreeMap<String, Vec<MetricMetadata>> {
    let one = |meta: thanos::Meta| MetricMetadata { metric_type: meta.r#type, help: meta.help, unit: meta.unit };
    metadata.metadata.into_iter().map(|(name, entry)| (name, entry.metas.into_iter().map(one).collect())).collect()
}

pub(super) fn metadata_to_proto(metadata: BTreeMap<String, Vec<MetricMetadata>>) -> thanos::MetricMetadata {
    let one = |meta: MetricMetadata| thanos::Meta { r#type: meta.metric_type, help: meta.help, unit: meta.unit };
    let entry =
        |metas: Vec<MetricMetadata>| thanos::MetricMetadataEntry { metas: metas.into_iter().map(one).collect() };
    thanos::MetricMetadata { metadata: metadata.into_iter().map(|(name, metas)| (name, entry(metas))).collect() }
}

/// Converts a limit. Negative numbers mean that there is none.
pub(super) fn limit(limit: i32) -> Option<u32> {
    u32::try_from(limit).ok()
}

pub(super) fn limit_to_proto(limit: Option<u32>) -> i32 {
    limit.map_or(-1, |limit| i32::try_from(limit).unwrap_or(i32::MAX))
}

// === exemplars ===

pub(super) fn exemplars(data: thanos::ExemplarData) -> ExemplarSeries {
    let one = |exemplar: thanos::Exemplar| Exemplar {
        labels: labels(exemplar.labels),
        value: exemplar.value,
        timestamp: exemplar.ts,
    };
    ExemplarSeries {
        series_labels: labels(data.series_labels),
        exemplars: data.exemplars.into_iter().map(one).collect(),
    }
}

pub(super) fn exemplars_to_proto(series: ExemplarSeries) -> thanos::ExemplarData {
    let one = |exemplar: &Exemplar| thanos::Exemplar {
        labels: Some(labels_to_proto(&exemplar.labels)),
        value: exemplar.value,
        ts: exemplar.timestamp,
    };
    thanos::ExemplarData {
        series_labels: Some(labels_to_proto(&series.series_labels)),
        exemplars: series.exemplars.iter().map(one).collect(),
    }
}

/// Returns the times of a request for exemplars.
pub(super) fn range(request: &thanos::ExemplarsRequest) -> TimeRange {
    TimeRange::new(request.start, request.end)
}

// === TSDB statistics ===

fn counts(table: Vec<thanos::Statistic>) -> Vec<Count> {
    table.into_iter().map(|count| Count { name: count.name, value: count.value }).collect()
}

fn counts_to_proto(table: Vec<Count>) -> Vec<thanos::Statistic> {
    table.into_iter().map(|count| thanos::Statistic { name: count.name, value: count.value }).collect()
}

pub(super) fn tsdb_status(entry: thanos::TsdbStatisticsEntry) -> TsdbStatus {
    TsdbStatus {
        head_stats: entry.head_statistics.map(|head| HeadStats {
            num_series: head.num_series,
            num_label_pairs: head.num_label_pairs,
            chunk_count: head.chunk_count,
            min_time: head.min_time,
            max_time: head.max_time,
        }),
        series_count_by_metric_name: counts(entry.series_count_by_metric_name),
        label_value_count_by_label_name: counts(entry.label_value_count_by_label_name),
        memory_in_bytes_by_label_name: counts(entry.memory_in_bytes_by_label_name),
        series_count_by_label_value_pair: counts(entry.series_count_by_label_value_pair),
    }
}

pub(super) fn tsdb_status_to_proto(status: TsdbStatus) -> thanos::TsdbStatisticsEntry {
    thanos::TsdbStatisticsEntry {
        head_statistics: status.head_stats.map(|head| thanos::HeadStatistics {
            num_series: head.num_series,
            num_label_pairs: head.num_label_pairs,
            chunk_count: head.chunk_count,
            min_time: head.min_time,
            max_time: head.max_time,
        }),
        series_count_by_metric_name: counts_to_proto(status.series_count_by_metric_name),
        label_value_count_by_label_name: counts_to_proto(status.label_value_count_by_label_name),
        memory_in_bytes_by_label_name: counts_to_proto(status.memory_in_bytes_by_label_name),
        series_count_by_label_value_pair: counts_to_proto(status.series_count_by_label_value_pair),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_survive_the_conversion_to_protobuf_and_back() {
        let last_evaluation = jiff::Timestamp::new(1_700_000_000, 5).ok();
        let alert = Alert {
            labels: Labels::from_pairs([("a", "b")]),
            annotations: [("summary".to_owned(), String::new())].into(),
            state: AlertState::Pending,
            active_at: last_evaluation,
            value: "1e+00".to_owned(),
        };
        let alerting =
            AlertingRule { state: AlertState::Firing, duration: 60.0, alerts: vec![alert], ..Default::default() };
        let rule = |kind| Rule {
            name: "n".to_owned(),
            query: "up".to_owned(),
            labels: Labels::from_pairs([("severity", "page")]),
            health: "ok".to_owned(),
            last_error: String::new(),
            evaluation_time: 0.25,
            last_evaluation,
            kind,
        };
        let rules = vec![rule(RuleKind::Alerting(alerting)), rule(RuleKind::Recording)];
        let before = RuleGroup { name: "g".to_owned(), rules, interval: 15.0, ..RuleGroup::default() };
        assert_eq!(group_from_proto(group_to_proto(before.clone())), before);
        let filter_before =
            RuleFilter { rule_type: Some(RuleType::Alerting), names: vec!["n".to_owned()], ..Default::default() };
        assert_eq!(filter_from_proto(filter_to_proto(filter_before.clone(), 0)), filter_before);
    }
}
