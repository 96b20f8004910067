//! One alert: its transitions, its samples and its notifications.

use crate::{AffectedResults, Alerting, Context, Rule, Sample};
use farview_model::rules::AlertState;
use farview_model::{Labels, LabelsBuilder, METRIC_NAME, TimeRange};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The series that shows pending and firing alerts.
pub const ALERTS: &str = "ALERTS";
/// The label of [`ALERTS`] with the state of an alert.
pub const ALERT_STATE: &str = "alertstate";
/// The series whose value is the time at which an alert became active, in seconds.
pub const ALERTS_FOR_STATE: &str = "ALERTS_FOR_STATE";
/// The series with the time at which an alert began to fire, in seconds. It exists only if that was not at the end of its `for` duration. The
/// value is infinite for an alert that is still pending after that, because its data are missing.
pub const ALERT_FIRED: &str = "farview_rule_alert_fired_seconds";
/// The series with the last value of an alert, from which its annotations are restored.
pub const ALERT_VALUE: &str = "farview_rule_alert_value";
/// The series with the time since which only `keep_firing_for` holds an alert, in seconds.
pub const ALERT_KEPT: &str = "farview_rule_alert_kept_since_seconds";
/// The annotation with the names of the missing sources that may affect an alert.
const MISSING_DATA: &str = "missing_data";
/// The series whose value is the [ID](Rule::id) of the rule that has an alert. It is negative while the alert is pending.
pub const ALERT_OWNER: &str = "farview_rule_alert_owner";
pub(crate) const ALERT_NAME: &str = "alertname";

/// A resolved alert is sent for this long, so that an Alertmanager gets it after an outage too.
const RESOLVED_RETENTION: i64 = 15 * 60_000;

/// An alert of a rule.
#[derive(Debug, Clone, PartialEq)]
pub struct Alert {
    /// The labels of the series and of the rule, and `alertname`.
    pub labels: Labels,
    /// The expanded annotations.
    pub annotations: BTreeMap<String, String>,
    /// The state. A resolved alert is inactive.
    pub state: AlertState,
    /// The last value of the expression.
    pub value: f64,
    /// The time since which the condition holds.
    pub active_at: i64,
    /// The time at which the alert began to fire.
    pub fired_at: Option<i64>,
    /// The time at which the alert was resolved.
    pub resolved_at: Option<i64>,
    /// The time since which the alert only fires because of `keep_firing_for`.
    pub keep_firing_since: Option<i64>,
    /// If it goes on because some of its series have stopped: their source, and the first and last time at which they were found missing.
    pub unanswered: Option<(Arc<str>, TimeRange)>,
    last_sent_at: Option<i64>,
    /// If it is pending and an incomplete result has lacked it: the sources that were missing then.
    absent_without: Option<BTreeSet<Arc<str>>>,
    /// Whether the labels are from a stored series or another expression, and may differ in the external ones.
    pub(crate) is_restored: bool,
    /// Whether it was restored although it may be the alert of another rule. It lasts only while its data are missing, and is not resolved.
    pub is_uncertain: bool,
}

/// An alert for Alertmanager.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notification {
    /// The labels, without external labels.
    pub labels: Labels,
    /// The annotations.
    pub annotations: BTreeMap<String, String>,
    /// The time at which the alert began to fire.
    pub starts_at: i64,
    /// The time at which it was resolved, or else at which it expires unless it is sent again.
    pub ends_at: i64,
    /// Whether the alert is resolved.
    pub resolved: bool,
}

impl Alert {
    pub(crate) fn pending(labels: Labels, annotations: BTreeMap<String, String>, value: f64, active_at: i64) -> Self {
        let fired_at = None;
        let resolved_at = None;
        let keep_firing_since = None;
        let last_sent_at = None;
        let state = AlertState::Pending;
        let is_restored = false;
        Self {
            labels,
            annotations,
            state,
            value,
            active_at,
            fired_at,
            resolved_at,
            keep_firing_since,
            unanswered: None,
            last_sent_at,
            absent_without: None,
            is_restored,
            is_uncertain: false,
        }
    }

    /// Sets or removes the annotation about missing data.
    pub(crate) fn set_missing(&mut self, sources: Option<String>, rule: &Alerting) {
        match sources {
            _ if rule.annotations.contains_key(MISSING_DATA) => None,
            Some(sources) => self.annotations.insert(MISSING_DATA.to_owned(), sources),
            None => self.annotations.remove(MISSING_DATA),
        };
    }

    pub(crate) fn is_active(&self) -> bool {
        self.state != AlertState::Inactive
    }

    /// Takes back its end. It is sent again at once.
    pub(crate) fn reopen(&mut self) {
        self.state = AlertState::Firing;
        self.resolved_at = None;
        self.keep_firing_since = None;
        self.send_again();
    }

    /// Makes its next notification due at once.
    pub(crate) fn send_again(&mut self) {
        self.last_sent_at = None;
    }

    /// An incomplete result for the time `t` lacks it.
    pub(crate) fn note_absence(&mut self, affected: &AffectedResults, t: i64) {
        if self.state == AlertState::Pending && t > self.active_at {
            let sources = affected.sources_of(&self.labels);
            if self.absent_without.as_ref().is_none_or(|earlier| sources.len() < earlier.len()) {
                self.absent_without = Some(sources);
            }
        }
    }

    /// A result for the time `t` has it. If no source has returned since its absence, the available data have had a break, so that its `for`
    /// begins again. The missing data can still bring the earlier start back.
    pub(crate) fn note_presence(&mut self, affected: &AffectedResults, t: i64) {
        let has_break =
            self.absent_without.take().is_some_and(|then| then.is_subset(&affected.sources_of(&self.labels)));
        if has_break && self.state == AlertState::Pending {
            self.active_at = t;
        }
    }

    /// The condition holds at `t`.
    pub(crate) fn holds(&mut self, rule: &Alerting, t: i64) {
        self.keep_firing_since = None;
        self.unanswered = None;
        match (self.state, t - self.active_at >= rule.hold) {
            (AlertState::Pending, true) => (self.state, self.fired_at) = (AlertState::Firing, Some(t)),
            // A reload has made `for` longer.
            (AlertState::Firing, false) if self.fired_at <= Some(t) => {
                (self.state, self.fired_at, self.last_sent_at) = (AlertState::Pending, None, None)
            }
            _ => {}
        }
    }

    /// The condition does not hold at `t`. Returns whether the alert is still needed.
    pub(crate) fn lapses(&mut self, rule: &Alerting, t: i64) -> bool {
        // The state can be from a member that was further. An earlier time says nothing about its end.
        if self.is_active() && t < self.active_at {
            return true;
        }
        if self.state == AlertState::Firing {
            let keeps = rule.keep_firing_for > 0 && t - *self.keep_firing_since.get_or_insert(t) < rule.keep_firing_for;
            if !keeps {
                (self.state, self.resolved_at) = (AlertState::Inactive, Some(t));
            }
            return true;
        }
        self.resolved_at.is_some_and(|resolved_at| t - resolved_at <= RESOLVED_RETENTION)
    }

    /// Returns the samples of `ALERTS` and `ALERTS_FOR_STATE`.
    pub(crate) fn samples(&self, rule: &Rule, t: i64) -> [Sample; 2] {
        // Like Prometheus, this starts with the rule's labels. A template with an empty result therefore shows its own text.
        let mut labels = LabelsBuilder::new(&Labels::from_pairs(&rule.labels).with(&self.labels));
        let for_state = labels.set(METRIC_NAME, ALERTS_FOR_STATE).build();
        let state = labels.set(METRIC_NAME, ALERTS).set(ALERT_STATE, self.state.name()).build();
        [Sample::float(state, t, 1.0), Sample::float(for_state, t, self.active_at.div_euclid(1_000) as f64)]
    }

    /// Returns the first evaluation time after the `for` duration.
    pub(crate) fn due_at(&self, rule: &Alerting, interval: i64) -> i64 {
        self.active_at + rule.hold + (-rule.hold).rem_euclid(interval.max(1))
    }

    /// Returns the samples of [`ALERT_VALUE`], [`ALERT_FIRED`] and [`ALERT_KEPT`], as far as a restore needs them.
    pub(crate) fn details(&self, rule: &Alerting, cx: &Context<'_>) -> impl Iterator<Item = Sample> {
        let t = cx.t - cx.query_offset;
        let late = self.fired_at.filter(|time| *time != self.due_at(rule, cx.interval));
        let is_overdue = self.state == AlertState::Pending && cx.t - self.active_at >= rule.hold;
        let fired = late.map(|time| time as f64 / 1_000.0).or(is_overdue.then_some(f64::INFINITY));
        let fired = fired.map(|seconds| (ALERT_FIRED, seconds));
        let value = (!rule.templates.is_empty() && !self.value.is_nan()).then_some((ALERT_VALUE, self.value));
        let kept = self.keep_firing_since.map(|since| (ALERT_KEPT, since as f64 / 1_000.0));
        let sample =
            move |(name, value)| Sample::float(self.labels.with(&Labels::from_pairs([(METRIC_NAME, name)])), t, value);
        value.into_iter().chain(fired).chain(kept).map(sample)
    }

    /// Returns a notification if one is due.
    pub(crate) fn due_notification(&mut self, cx: &Context<'_>) -> Option<Notification> {
        let is_recent = |sent_at: i64| self.resolved_at <= Some(sent_at) && cx.t <= sent_at + cx.resend_delay;
        if self.last_sent_at.is_some_and(is_recent) {
            return None;
        }
        self.notification(cx).inspect(|_| self.last_sent_at = Some(cx.t))
    }

    /// Returns a notification, unless the alert is pending.
    pub(crate) fn notification(&self, cx: &Context<'_>) -> Option<Notification> {
        let starts_at = self.fired_at?;
        Some(Notification {
            labels: self.labels.clone(),
            annotations: self.annotations.clone(),
            starts_at,
            ends_at: self.resolved_at.unwrap_or(cx.t + 4 * cx.resend_delay.max(cx.interval)),
            resolved: self.resolved_at.is_some(),
        })
    }
}
