//! Restores the alerts of a rule from the series `ALERTS_FOR_STATE`.
//!
//! Prometheus restores alerts after two evaluations, and only if `for` is at least the grace period. Its alerts are pending in between, so
//! they can expire in Alertmanager. Here, alerts are restored before the first evaluation, and a firing alert always goes on firing.

use crate::alert::ALERT_NAME;
use crate::state::Expander;
use crate::template::Value;
use crate::{ALERT_OWNER, ALERTS_FOR_STATE, Alert, Context, Rule, RuleState, Sample};
use farview_model::rules::AlertState;
use farview_model::{Labels, METRIC_NAME};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// The limits for restoring alerts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Restore {
    /// Maximum time since the last evaluation.
    pub outage_tolerance: i64,
    /// Minimum time after an outage before a pending alert fires, unless `for` is shorter.
    pub grace_period: i64,
}

/// The last sample of each series that describes an alert, with its own timestamp and without external labels.
#[derive(Debug, Clone, Default)]
pub struct Saved {
    /// The samples of `ALERTS_FOR_STATE`.
    pub states: Vec<Sample>,
    /// Those that another ruler may have written.
    pub foreign_states: Vec<Sample>,
    /// The samples of [`ALERT_VALUE`](crate::ALERT_VALUE).
    pub values: Vec<Sample>,
    /// The samples of [`ALERT_FIRED`](crate::ALERT_FIRED).
    pub fired: Vec<Sample>,
    /// The samples of [`ALERT_KEPT`](crate::ALERT_KEPT).
    pub kept: Vec<Sample>,
    /// The samples of [`ALERT_OWNER`].
    pub owners: Vec<Sample>,
    /// The labels that were removed from the samples. An alert may have had them too, from the series of its expression.
    pub unstored: Vec<String>,
    /// Older samples are not from the last evaluation of their rule, in ms.
    pub current_from: i64,
}

/// The use of an earlier alert that the current state does not have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unknown {
    /// It has ended.
    Drop,
    /// It goes on if the next result has it.
    Offer,
    /// It goes on until an evaluation ends it.
    Keep,
}

impl RuleState {
    /// Restores the alerts before the first evaluation, which has the context `cx`.
    ///
    /// Samples of other rules are ignored. `namesakes` are the other rules with the same name. An alert whose owner among them is unknown is
    /// [uncertain](Alert::is_uncertain). One that may belong to another ruler is only restored if the first result has it.
    pub fn restore(&mut self, cx: &Context<'_>, saved: &Saved, namesakes: &[&Rule], options: &Restore) {
        let rule = Arc::clone(&self.rule);
        let is_own = |labels: &Labels| rule.may_have_alert(labels, &saved.unstored);
        self.restore_selected(cx, saved, namesakes, options, &is_own);
    }

    /// Restores the firing alerts that the rule has had with other labels, or under one of its `former_names`. They are
    /// [uncertain](Alert::is_uncertain), and stand in for the new ones, which cannot begin without data.
    pub fn restore_former(
        &mut self,
        cx: &Context<'_>,
        saved: &Saved,
        namesakes: &[&Rule],
        former_names: &[&str],
        options: &Restore,
    ) {
        let is_former = |labels: &Labels| {
            labels.get(ALERT_NAME).is_some_and(|name| name == self.rule.name || former_names.contains(&name))
                && !namesakes.iter().chain([&&*self.rule]).any(|rule| rule.may_have_alert(labels, &saved.unstored))
        };
        let mut former = Self::new(Arc::clone(&self.rule));
        former.restore_selected(cx, saved, &[], options, &is_former);
        self.adopt(former.alerts());
    }

    /// Returns the samples of [`ALERT_OWNER`]. A restore needs them if one of the `namesakes` could have the same alert.
    pub fn owners(&self, cx: &Context<'_>, namesakes: &[&Rule]) -> Vec<Sample> {
        let is_ambiguous =
            |alert: &&Alert| namesakes.iter().any(|other| other.may_have_alert(&alert.labels, &self.unstored));
        let sample = |alert: &Alert| {
            let id = if alert.state == AlertState::Firing { self.rule.id() } else { -self.rule.id() };
            Sample::float(
                alert.labels.with(&Labels::from_pairs([(METRIC_NAME, ALERT_OWNER)])),
                cx.t - cx.query_offset,
                id as f64,
            )
        };
        self.alerts().filter(|alert| !alert.is_uncertain).filter(is_ambiguous).map(sample).collect()
    }

    /// Forgets the uncertain alerts with these labels. Returns the stale markers of their series. These have no evaluation time, because
    /// another rule may write the same series.
    pub fn remove_uncertain(&mut self, cx: &Context<'_>, is_removed: impl Fn(&Labels) -> bool) -> Vec<Sample> {
        let removed = self.alerts.extract_if(.., |labels, alert| alert.is_uncertain && is_removed(labels));
        let series =
            BTreeSet::from_iter(removed.flat_map(|(_, alert)| alert.samples(&self.rule, 0)).map(|one| one.labels));
        let ended = self.series.extract_if(.., |labels| series.contains(labels));
        ended.map(|labels| Sample::stale(labels, cx.t - cx.query_offset - 1)).collect()
    }

    fn restore_selected(
        &mut self,
        cx: &Context<'_>,
        saved: &Saved,
        namesakes: &[&Rule],
        options: &Restore,
        is_selected: &dyn Fn(&Labels) -> bool,
    ) {
        let rule = Arc::clone(&self.rule);
        let Some(alerting) = &rule.alerting else { return };
        self.unstored.clone_from(&saved.unstored);
        let latest = |samples| latest_by_alert(&rule, samples, is_selected);
        let values = latest(&saved.values);
        let fired = latest(&saved.fired);
        let kept = latest(&saved.kept);
        let owners = latest(&saved.owners);
        let own = latest(&saved.states).into_iter().map(|state| (state, false));
        let mut no_query = |_: &str| Err("the alert has not been evaluated since it was restored".to_owned());
        let mut expander = Expander::new(alerting, cx, &mut no_query);
        for ((labels, sample), is_foreign) in
            own.chain(latest(&saved.foreign_states).into_iter().map(|state| (state, true)))
        {
            let down_at = sample.t.saturating_add(cx.query_offset);
            // This also excludes stale markers.
            let is_time = (0.0..=down_at as f64 / 1_000.0).contains(&sample.value);
            let is_for_state = matches!(sample.labels.metric_name(), "" | ALERTS_FOR_STATE);
            if !is_time || !is_for_state || cx.t.saturating_sub(down_at) > options.outage_tolerance {
                continue;
            }
            let active_at = exact_time(sample.value as i64 * 1_000, down_at, cx.interval);
            let value = values.get(&labels).map_or(f64::NAN, |sample| sample.value);
            let annotations = expander.annotations(&Value::alert_data(&Sample::float(labels.clone(), cx.t, value), cx));
            let mut alert = Alert::pending(labels.clone(), annotations, value, active_at);
            alert.is_restored = true;
            let remaining = alerting.hold - (down_at - active_at);
            let is_overdue = fired.get(&labels).is_some_and(|one| one.t == sample.t && one.value.is_infinite());
            if remaining <= 0 && !is_overdue {
                let time = |all: &BTreeMap<Labels, &Sample>| {
                    let current = all.get(&labels).filter(|one| one.t == sample.t);
                    current.map(|one| ((one.value * 1_000.0).round() as i64).clamp(0, down_at))
                };
                let fired_at = time(&fired).unwrap_or(down_at.min(alert.due_at(alerting, cx.interval)));
                (alert.state, alert.fired_at, alert.keep_firing_since) =
                    (AlertState::Firing, Some(fired_at), time(&kept));
            } else if cx.t - down_at > cx.interval + cx.interval / 2 {
                // It is unknown whether the condition held during the outage, so this time does not count.
                alert.active_at = cx.t + remaining.max(options.grace_period).min(alerting.hold) - alerting.hold;
            }
            // No result has an alert that only `keep_firing_for` holds.
            let is_kept = alert.keep_firing_since.is_some() && alerting.keep_firing_for > 0;
            let owner = owners.get(&labels).map_or(0, |sample| sample.value as i64);
            let twins = || namesakes.iter().filter(|other| other.may_have_alert(&labels, &saved.unstored));
            let is_owner = owner.abs() == rule.id();
            let is_of_twin = !is_owner && twins().any(|other| other.id() == owner.abs());
            alert.is_uncertain =
                !rule.may_have_alert(&labels, &saved.unstored) || !is_kept && !is_owner && twins().next().is_some();
            if is_foreign || is_of_twin || alert.is_uncertain && (owner < 0 || sample.t < saved.current_from) {
                self.candidates.entry(labels).or_insert(alert);
            } else {
                self.add_series_of(&alert);
                self.alerts.entry(labels).or_insert(alert);
            }
        }
        self.add_series([]);
    }

    /// Lets the series of a restored alert get stale markers when it ends. They are not sorted afterwards.
    fn add_series_of(&mut self, alert: &Alert) {
        if !alert.is_uncertain {
            self.series.extend(alert.samples(&self.rule, 0).map(|sample| sample.labels));
        }
    }

    /// Prepares the alerts for another expression. Its results have the `external` labels only if it reads recorded series.
    pub fn change_expression(&mut self, external: &Labels) {
        self.unstored.extend(external.iter().map(|(name, _)| name.to_owned()));
        self.unstored.sort_unstable();
        self.unstored.dedup();
        self.alerts.values_mut().for_each(|alert| alert.is_restored = true);
    }

    fn stored_part(&self, labels: &Labels) -> Labels {
        labels.without(|name| self.unstored.iter().any(|unstored| unstored == name))
    }

    /// Gives restored alerts the labels of the results that differ from them only in labels which are not stored.
    pub(crate) fn identify_restored<'a>(&mut self, results: impl Iterator<Item = &'a Labels>) {
        let restored = self.candidates.values().chain(self.alerts.values()).filter(|alert| alert.is_restored);
        let mut restored: HashMap<Labels, Labels> =
            restored.map(|alert| (self.stored_part(&alert.labels), alert.labels.clone())).collect();
        if restored.is_empty() || self.unstored.is_empty() {
            return;
        }
        let results: BTreeSet<&Labels> = results.collect();
        for &labels in &results {
            let Some(old) = restored.remove(&self.stored_part(labels)).filter(|old| !results.contains(old)) else {
                continue;
            };
            let renamed = |mut alert: Alert| {
                alert.labels = labels.clone();
                alert
            };
            if let Some(alert) = self.alerts.remove(&old) {
                // Both have the same stored series, so the old labels must not get stale markers.
                let before = alert.samples(&self.rule, 0).map(|sample| sample.labels);
                let alert = renamed(alert);
                self.series.retain(|series| !before.contains(series));
                let samples =
                    alert.samples(&self.rule, 0).into_iter().filter(|_| alert.is_active() && !alert.is_uncertain);
                self.series.extend(samples.map(|sample| sample.labels));
                self.alerts.entry(labels.clone()).or_insert(alert);
            } else if let Some(alert) = self.candidates.remove(&old) {
                self.candidates.insert(labels.clone(), renamed(alert));
            }
        }
        self.add_series([]);
    }

    /// Returns the times at which the restored alerts were last in a result. `last` is the last evaluation before the restore.
    pub fn restored_times(&self, last: i64, interval: i64) -> BTreeSet<i64> {
        let restored = self.alerts().filter(|alert| alert.is_restored);
        restored.map(|alert| alert.keep_firing_since.map_or(last, |since| since - interval)).collect()
    }

    /// Gives restored alerts the labels, value and annotations that they have in `earlier`, which was evaluated for one of those times.
    pub fn refresh(&mut self, earlier: &Self) {
        self.identify_restored(earlier.alerts.keys());
        for (labels, then) in &earlier.alerts {
            if let Some(alert) = self.alerts.get_mut(labels).filter(|alert| alert.is_restored) {
                (alert.value, alert.annotations) = (then.value, then.annotations.clone());
            }
        }
    }

    /// Returns the state from which past times can be evaluated again, beginning with `first`. It has the alerts that were active before.
    #[must_use]
    pub fn rewound(&self, first: i64) -> Self {
        let mut earlier = Self::new(Arc::clone(&self.rule));
        earlier.unstored.clone_from(&self.unstored);
        let own = self.alerts().map(|alert| (alert, false));
        let all = own.chain(self.candidates.values().map(|alert| (alert, true)));
        for (alert, is_candidate) in all.filter(|(alert, _)| alert.active_at < first) {
            let mut alert = alert.clone();
            if alert.fired_at >= Some(first) {
                alert.state = AlertState::Pending;
                alert.fired_at = None;
            }
            alert.keep_firing_since.take_if(|since| *since >= first);
            let alerts = if is_candidate { &mut earlier.candidates } else { &mut earlier.alerts };
            alerts.insert(alert.labels.clone(), alert);
        }
        earlier
    }

    /// Lets `keep_firing_for` begin again, because the condition may have held at times that this state has not evaluated.
    pub fn restart_keep_firing(&mut self) {
        self.alerts.values_mut().for_each(|alert| alert.keep_firing_since = None);
    }

    /// Forgets the alerts with these labels.
    pub fn remove_alerts(&mut self, is_removed: impl Fn(&Labels) -> bool) {
        self.alerts.retain(|labels, _| !is_removed(labels));
    }

    /// Corrects the times of `for` and `keep_firing_for` by `earlier`, which has evaluated an outage up to the time before `next`. It applies to
    /// the alerts whose data were missing, and are `complete` there. `is_ahead` tells that this state has evaluated `next` already.
    pub fn correct_by(&mut self, earlier: &Self, next: i64, is_ahead: bool, complete: impl Fn(&Labels) -> bool) {
        let keep_firing_for = self.rule.alerting.as_ref().map_or(0, |alerting| alerting.keep_firing_for);
        for alert in self.alerts.values_mut().filter(|alert| complete(&alert.labels)) {
            let then = earlier.alerts.get(&alert.labels).filter(|then| then.is_active());
            let has_held_since = is_ahead && alert.keep_firing_since.is_none_or(|since| since > next);
            match alert.state {
                AlertState::Pending => alert.active_at = alert.active_at.max(then.map_or(next, |then| then.active_at)),
                AlertState::Firing if keep_firing_for > 0 && !has_held_since => {
                    alert.keep_firing_since = match then.filter(|then| then.state == AlertState::Firing) {
                        Some(then) => then.keep_firing_since.or(is_ahead.then_some(next)),
                        None => Some(next.saturating_sub(keep_firing_for)),
                    };
                }
                _ => {}
            }
        }
    }

    /// Continues the alerts of `earlier`, whose next evaluation would be at `next`. Alerts that have been active since then get the earlier start.
    pub fn continue_from(&mut self, mut earlier: Self, next: i64, unknown: Unknown) {
        earlier.identify_restored(self.alerts.keys());
        if !earlier.unstored.is_empty() {
            self.unstored = earlier.unstored;
        }
        let alerts = earlier.alerts.into_values().filter(Alert::is_active).map(|alert| (alert, unknown));
        for (then, unknown) in alerts.chain(earlier.candidates.into_values().map(|alert| (alert, Unknown::Drop))) {
            match (self.alerts.get_mut(&then.labels).filter(|alert| alert.is_active()), unknown) {
                (Some(alert), _) if (then.active_at..=next).contains(&alert.active_at) => {
                    alert.active_at = then.active_at;
                    if alert.state == AlertState::Pending {
                        (alert.state, alert.fired_at) = (then.state, then.fired_at);
                    }
                }
                (Some(_), _) | (None, Unknown::Drop) => {}
                (None, Unknown::Offer) => drop(self.candidates.insert(then.labels.clone(), then)),
                (None, Unknown::Keep) => {
                    self.add_series_of(&then);
                    self.alerts.entry(then.labels.clone()).or_insert(then);
                }
            }
        }
        self.add_series([]);
    }
}

/// Returns the newest sample for each selected alert.
fn latest_by_alert<'a>(
    rule: &Rule,
    samples: &'a [Sample],
    is_selected: &dyn Fn(&Labels) -> bool,
) -> BTreeMap<Labels, &'a Sample> {
    let mut latest: BTreeMap<Labels, &Sample> = BTreeMap::new();
    for sample in samples.iter().filter(|sample| is_selected(&sample.labels)) {
        // The series has the text of a template whose result was empty.
        let is_template = |name: &str| {
            let templates = rule.alerting.as_ref().map(|alerting| &alerting.templates);
            let text = rule.labels.get(name).filter(|text| templates.is_some_and(|all| all.contains_key(*text)));
            text.is_some_and(|text| sample.labels.get(name) == Some(text))
        };
        let known =
            latest.entry(sample.labels.without(|name| name == METRIC_NAME || is_template(name))).or_insert(sample);
        if known.t < sample.t {
            *known = sample;
        }
    }
    latest
}

/// Adds the milliseconds to a saved time, if one of the evaluations up to `last` was in its second.
fn exact_time(second: i64, last: i64, interval: i64) -> i64 {
    let millis = (last - second).rem_euclid(interval.max(1));
    if millis < 1_000 { second + millis } else { second }
}
