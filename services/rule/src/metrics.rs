//! The metrics of a ruler, with the names of Prometheus and Thanos. The journal has its own.

use crate::book::GroupEntry;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::metrics::{counter::Counter, family::Family, gauge::Gauge};
use prometheus_client::registry::{Metric, Registry};
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

type By<const N: usize, M> = Family<[(&'static str, String); N], M>;
type Float = Gauge<f64, AtomicU64>;

#[derive(Debug, Default)]
struct ByGroup {
    evaluations: By<2, Counter>,
    failures: By<2, Counter>,
    iterations: By<2, Counter>,
    missed: By<2, Counter>,
    interval: By<2, Float>,
    rules: By<2, Float>,
    last_time: By<2, Float>,
    last_duration: By<2, Float>,
    last_samples: By<2, Float>,
}

#[derive(Debug)]
pub(crate) struct All {
    groups: ByGroup,
    errors: By<2, Counter>,
    group_duration: Histogram,
    with_warnings: By<1, Counter>,
    pub(crate) evaluation_duration: Histogram,
    pub(crate) template_expansions: Counter,
    pub(crate) template_failures: Counter,
    pub(crate) loaded_rules: By<3, Gauge>,
    pub(crate) reload_successful: Gauge,
    pub(crate) reload_time: Gauge,
    pub(crate) queries: By<1, Counter>,
    pub(crate) caught_up: Counter,
    pub(crate) incomplete_rules: Gauge,
    pub(crate) members: Gauge,
    pub(crate) written_samples: By<1, Counter>,
    pub(crate) dropped_samples: By<1, Counter>,
    pub(crate) pending_bytes: By<1, Gauge>,
    pub(crate) alerts: AlertMetrics,
}

#[derive(Debug)]
pub(crate) struct AlertMetrics {
    pub(crate) pushed: Counter,
    pub(crate) popped: Counter,
    pub(crate) overflowed: Counter,
    pub(crate) capacity: Gauge,
    pub(crate) length: Gauge,
    pub(crate) sent: By<1, Counter>,
    pub(crate) errors: By<1, Counter>,
    pub(crate) dropped: Counter,
    pub(crate) latency: By<1, Histogram>,
}

#[derive(Debug, Clone)]
pub(crate) struct Metrics(Arc<All>);

impl Deref for Metrics {
    type Target = All;

    fn deref(&self) -> &All {
        &self.0
    }
}

fn durations() -> Histogram {
    Histogram::new(exponential_buckets(0.001, 4.0, 10))
}

fn add<M: Metric + Clone>(registry: &mut Registry, name: &str, help: &str, metric: M) -> M {
    registry.register(name, help, metric.clone());
    metric
}

fn new<M: Metric + Clone + Default>(registry: &mut Registry, name: &str, help: &str) -> M {
    add(registry, name, help, M::default())
}

impl ByGroup {
    fn register(r: &mut Registry) -> Self {
        Self {
            evaluations: new(r, "evaluations", "Number of evaluations of rules"),
            failures: new(r, "evaluation_failures", "Number of evaluations that failed or lacked data"),
            iterations: new(r, "group_iterations", "Number of evaluations of the group"),
            missed: new(
                r,
                "group_iterations_missed",
                "Number of evaluation times that were skipped or given up for some rule",
            ),
            interval: new(r, "group_interval_seconds", "Interval of the group"),
            rules: new(r, "group_rules", "Number of rules in the group"),
            last_time: new(r, "group_last_evaluation_timestamp_seconds", "Time of the last evaluation of the group"),
            last_duration: new(r, "group_last_duration_seconds", "Duration of the last evaluation, without retries"),
            last_samples: new(r, "group_last_evaluation_samples", "Number of samples of the last evaluation"),
        }
    }
}

impl AlertMetrics {
    fn register(r: &mut Registry) -> Self {
        let latency = Family::new_with_constructor(durations as fn() -> Histogram);
        Self {
            pushed: new(r, "queue_alerts_pushed", "Number of alerts that entered the queue"),
            popped: new(r, "queue_alerts_popped", "Number of alerts that left the queue"),
            overflowed: new(r, "queue_alerts_dropped", "Number of alerts that were dropped because the queue was full"),
            capacity: new(r, "queue_capacity", "Maximum number of alerts in the queue"),
            length: new(r, "queue_length", "Number of alerts that wait for an Alertmanager"),
            sent: new(r, "sender_alerts_sent", "Number of alerts that an Alertmanager has accepted"),
            errors: new(r, "sender_errors", "Number of requests to an Alertmanager that failed"),
            dropped: new(r, "sender_alerts_dropped", "Number of alerts that were refused, or expired unsent"),
            latency: add(r, "sender_latency_seconds", "Duration of requests to an Alertmanager", latency),
        }
    }
}

impl Metrics {
    pub(crate) fn register(r: &mut Registry) -> Self {
        Self(Arc::new(All {
            groups: ByGroup::register(r.sub_registry_with_prefix("prometheus_rule")),
            errors: new(
                r,
                "farview_rule_evaluation_errors",
                "Number of evaluations that failed for another reason than missing data",
            ),
            alerts: AlertMetrics::register(r.sub_registry_with_prefix("thanos_alert")),
            group_duration: add(
                r,
                "prometheus_rule_group_duration_seconds",
                "Duration of evaluations of groups",
                durations(),
            ),
            evaluation_duration: add(
                r,
                "prometheus_rule_evaluation_duration_seconds",
                "Duration of evaluations of rules",
                durations(),
            ),
            template_expansions: new(r, "prometheus_template_text_expansions", "Number of expanded templates"),
            template_failures: new(r, "prometheus_template_text_expansion_failures", "Number of templates that failed"),
            with_warnings: new(r, "thanos_rule_evaluation_with_warnings", "Number of evaluations with warnings"),
            loaded_rules: new(r, "thanos_rule_loaded_rules", "Number of loaded rules, also those of other members"),
            reload_successful: new(r, "thanos_rule_config_last_reload_successful", "Whether the rule files are valid"),
            reload_time: new(
                r,
                "thanos_rule_config_last_reload_success_timestamp_seconds",
                "Time of the last successful reload",
            ),
            queries: new(r, "farview_rule_queries", "Number of queries by their purpose"),
            caught_up: new(
                r,
                "farview_rule_evaluations_made_up",
                "Number of missed evaluations that were repeated later",
            ),
            incomplete_rules: new(r, "farview_rule_incomplete_rules", "Number of rules that lack data"),
            members: new(r, "farview_rule_members", "Number of members that divide the groups, including this one"),
            written_samples: new(r, "farview_rule_samples_written", "Number of results that were stored"),
            dropped_samples: new(
                r,
                "farview_rule_samples_dropped",
                "Number of results that were refused or waited too long",
            ),
            pending_bytes: new(r, "farview_rule_pending_bytes", "Memory of the results that wait to be stored"),
        }))
    }

    fn labels(GroupEntry { group, strategy, .. }: &GroupEntry) -> [(&'static str, String); 2] {
        [("rule_group", format!("{};{}", group.file, group.name)), ("strategy", strategy.name().to_owned())]
    }

    pub(crate) fn group(&self, entry: &GroupEntry) -> GroupMetrics {
        let labels = Self::labels(entry);
        let all = &self.groups;
        all.interval.get_or_create(&labels).set(entry.schedule.interval as f64 / 1_000.0);
        all.rules.get_or_create(&labels).set(entry.rules.len() as f64);
        GroupMetrics {
            evaluations: all.evaluations.get_or_create_owned(&labels),
            failures: all.failures.get_or_create_owned(&labels),
            errors: self.errors.get_or_create_owned(&labels),
            with_warnings: self.with_warnings.get_or_create_owned(&[labels[1].clone()]),
            iterations: all.iterations.get_or_create_owned(&labels),
            missed: all.missed.get_or_create_owned(&labels),
            missed_until: Arc::default(),
            last_time: all.last_time.get_or_create_owned(&labels),
            last_duration: all.last_duration.get_or_create_owned(&labels),
            last_samples: all.last_samples.get_or_create_owned(&labels),
            duration: self.group_duration.clone(),
        }
    }

    /// Removes the series of the groups in `before` that are not in `after`.
    pub(crate) fn forget<'a>(
        &self,
        before: impl Iterator<Item = &'a GroupEntry>,
        after: impl Iterator<Item = &'a GroupEntry>,
    ) {
        let kept = after.map(Self::labels).collect::<std::collections::HashSet<_>>();
        let all = &self.groups;
        for labels in before.map(Self::labels).filter(|labels| !kept.contains(labels)) {
            for counters in [&all.evaluations, &all.failures, &self.errors, &all.iterations, &all.missed] {
                counters.remove(&labels);
            }
            for gauges in [&all.interval, &all.rules, &all.last_time, &all.last_duration, &all.last_samples] {
                gauges.remove(&labels);
            }
        }
    }
}

/// The metrics of one group.
#[derive(Clone)]
pub(crate) struct GroupMetrics {
    pub(crate) evaluations: Counter,
    pub(crate) failures: Counter,
    pub(crate) errors: Counter,
    pub(crate) with_warnings: Counter,
    iterations: Counter,
    missed: Counter,
    /// The last time that is counted in `missed`, in ms.
    missed_until: Arc<AtomicI64>,
    last_time: Float,
    last_duration: Float,
    last_samples: Float,
    duration: Histogram,
}

impl GroupMetrics {
    pub(crate) fn iterated(&self, began: i64, seconds: f64, samples: usize) {
        self.iterations.inc();
        self.last_time.set(began as f64 / 1_000.0);
        self.last_duration.set(seconds);
        self.last_samples.set(samples as f64);
        self.duration.observe(seconds);
    }

    /// Counts the evaluation times from `first` to `last`, unless another rule of the group has missed them too.
    pub(crate) fn missed(&self, first: i64, last: i64, interval: i64) {
        let counted = self.missed_until.fetch_max(last, Ordering::Relaxed).max(first - interval);
        self.missed.inc_by(((last - counted) / interval).max(0).unsigned_abs());
    }
}
