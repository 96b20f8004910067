//! Restores the alerts of a rule from the series `ALERTS_FOR_STATE`.
//!
//! Prometheus restores alerts after two evaluations, and only if `for` is at least the grace period. Its alerts are pending in between, so
//! they can expire in Alertmanager. Here, alerts are restored before the first evaluation, and a firing alert always goes on firing.

use crate::state::Expander;
use crate::template::Value;
use crate::{ALERT_FIRED, ALERTS_FOR_STATE, Alert, Context, Rule, RuleState, Sample};
use farview_model::rules::AlertState;
use farview_model::{Labels, METRIC_NAME};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The limits for restoring alerts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Restore {
    /// Maximum time since the last evaluation.
    pub outage_tolerance: i64,
    /// Minimum time after an outage before a pending alert fires, unless `for` is shorter.
    pub grace_period: i64,
}

impl RuleState {
    /// Restores the alerts before the first evaluation, which has the context `cx`.
    ///
    /// `saved` has the last sample of each series `ALERTS_FOR_STATE` and [`ALERT_FIRED`] with its own timestamp, and without external labels. Samples of other
    /// rules are ignored. `namesakes` are the other rules with the same name. An alert that may belong to one of them is only restored if the
    /// first result has it, because it would be resolved otherwise.
    pub fn restore(&mut self, cx: &Context<'_>, saved: &[Sample], namesakes: &[&Rule], options: &Restore) {
        let rule = Arc::clone(&self.rule);
        let Some(alerting) = &rule.alerting else { return };
        let mut latest: BTreeMap<Labels, &Sample> = BTreeMap::new();
        let (fired, saved): (Vec<_>, Vec<_>) = saved.iter().partition(|one| one.labels.metric_name() == ALERT_FIRED);
        for sample in saved.into_iter().filter(|sample| rule.may_have_alert(&sample.labels)) {
            // The series has the text of a template whose result was empty.
            let is_template = |name: &str| {
                let text = rule.labels.get(name).filter(|text| alerting.templates.contains_key(*text));
                text.is_some_and(|text| sample.labels.get(name) == Some(text))
            };
            let known =
                latest.entry(sample.labels.without(|name| name == METRIC_NAME || is_template(name))).or_insert(sample);
            if known.t < sample.t {
                *known = sample;
            }
        }

        let mut no_query = |_: &str| Err("the alert has not been evaluated since it was restored".to_owned());
        let mut expander = Expander::new(alerting, cx, &mut no_query);
        for (labels, sample) in latest {
            let down_at = sample.t.saturating_add(cx.query_offset);
            // This also excludes stale markers.
            let is_time = (0.0..=down_at as f64 / 1_000.0).contains(&sample.value);
            let is_for_state = matches!(sample.labels.metric_name(), "" | ALERTS_FOR_STATE);
            if !is_time || !is_for_state || cx.t.saturating_sub(down_at) > options.outage_tolerance {
                continue;
            }
            let active_at = exact_time(sample.value as i64 * 1_000, down_at, cx.interval);
            let annotations =
                expander.annotations(&Value::alert_data(&Sample::float(labels.clone(), cx.t, f64::NAN), cx));
            let mut alert = Alert::pending(labels.clone(), annotations, f64::NAN, active_at);
            let remaining = alerting.hold - (down_at - active_at);
            if remaining <= 0 {
                let is_own = |one: &&&Sample| one.t == sample.t && one.labels.without(|n| n == METRIC_NAME) == labels;
                let late = fired.iter().find(is_own).map(|one| (one.value * 1_000.0).round() as i64);
                let fired_at = late.unwrap_or(alert.due_at(alerting, cx.interval));
                (alert.state, alert.fired_at) = (AlertState::Firing, Some(down_at.min(fired_at)));
            } else if cx.t - down_at > cx.interval + cx.interval / 2 {
                // It is unknown whether the condition held during the outage, so this time does not count.
                alert.active_at = cx.t + remaining.max(options.grace_period).min(alerting.hold) - alerting.hold;
            }
            if namesakes.iter().any(|other| other.may_have_alert(&labels)) {
                self.candidates.insert(labels, alert);
            } else {
                self.series.extend(alert.samples(&rule, cx.t).map(|sample| sample.labels));
                self.alerts.entry(labels).or_insert(alert);
            }
        }
        self.series.sort_unstable_by(|a, b| a.as_bytes().cmp(b.as_bytes()));
        self.series.dedup();
    }
}

/// Adds the milliseconds to a saved time, if one of the evaluations up to `last` was in its second.
fn exact_time(second: i64, last: i64, interval: i64) -> i64 {
    let millis = (last - second).rem_euclid(interval.max(1));
    if millis < 1_000 { second + millis } else { second }
}
