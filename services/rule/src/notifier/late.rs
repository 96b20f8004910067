//! Keeps an alert that is sent late firing until Alertmanager has notified somebody.
//!
//! Alertmanager notifies a group only every `group_interval`, and says nothing of an alert that has ended by then. The start and the end of
//! a past incident are sent within moments, so nobody would learn of it. Its end is therefore put off.
//!
//! For example, an incident lasted from 12:00 to 12:20, and its samples arrive at 14:00. With the default interval of 5 minutes, the alert
//! fires until 14:06. With an interval of 30 minutes, it fires until 14:20.
//!
//! The invariant: an alert fires as long as it would have on time, or long enough for each route of Alertmanager.

use farview_config::{PromDuration, yaml};
use farview_rules::Notification;
use serde::Deserialize;
use std::collections::HashMap;

/// The default time for which Alertmanager waits before it notifies, in ms. An alert that is later than this gets the full hold.
pub(crate) const GROUP_WAIT: i64 = 30_000;
/// The default time between two notifications of a group, in ms.
const GROUP_INTERVAL: i64 = 5 * 60_000;
/// The assumed delay if no Alertmanager shows its configuration, in ms.
const UNKNOWN_DELAY: i64 = 3_600_000;
/// Time for a notification itself, in ms.
pub(crate) const MARGIN: i64 = 60_000;
/// Maximum time between an evaluation and an alert that is on time, in ms.
pub(crate) const USUAL_LATENESS: i64 = 10_000;

/// Identifies an alert, also in the next process: the hash of the labels with which it is sent.
pub(crate) type AlertId = u64;

/// An alert that was sent late. Times are in ms.
#[derive(Debug, Clone, Copy)]
struct Held {
    /// The start of the incident and the time at which it was sent, if its duration can extend the hold.
    incident: Option<(i64, i64)>,
    /// It is not resolved before this time, not even by the end of a later incident.
    until: i64,
}

/// The alerts that were sent late. All times are in ms, and a `period` is the time after which firing alerts are sent again.
#[derive(Debug, Default)]
pub(super) struct LateAlerts {
    held: HashMap<AlertId, Held>,
    /// The [`longest_delay`] of each Alertmanager that has shown its configuration.
    pub(super) delays: HashMap<String, i64>,
}

/// Returns the evaluation time of a notification, in ms. A firing alert expires four periods after it.
fn evaluated_at(alert: &Notification, period: i64) -> i64 {
    if alert.resolved { alert.ends_at } else { alert.ends_at.saturating_sub(period.saturating_mul(4)) }
}

impl LateAlerts {
    /// Returns the time for which an alert must fire whose incident had this duration.
    pub(super) fn hold_time(&self, duration: i64, period: i64) -> i64 {
        let delay = self.delays.values().copied().max().unwrap_or(UNKNOWN_DELAY);
        duration.min(delay.saturating_add(MARGIN)).max(GROUP_INTERVAL + MARGIN).max(period.saturating_mul(4))
    }

    /// Returns the time before which an alert must not be resolved.
    pub(super) fn until(&self, id: AlertId) -> Option<i64> {
        self.held.get(&id).map(|held| held.until)
    }

    /// Keeps an alert from being resolved before a time.
    pub(super) fn hold(&mut self, id: AlertId, until: i64) {
        let held = self.held.entry(id).or_insert(Held { incident: None, until });
        held.until = held.until.max(until);
    }

    /// Forgets the alerts that may end at any time.
    pub(super) fn trim(&mut self, now: i64) {
        self.held.retain(|_, held| held.until > now);
    }

    /// Holds an alert that begins late, or extends its hold by what a notification tells about its duration. Returns whether it has done that.
    pub(super) fn observe(&mut self, id: AlertId, alert: &Notification, period: i64, now: i64) -> bool {
        let before = self.until(id);
        let evaluated = evaluated_at(alert, period);
        let lateness = now.saturating_sub(evaluated);
        if !alert.resolved && evaluated == alert.starts_at && lateness > USUAL_LATENESS {
            // An incident that is only a little late must last as long as it would have.
            let is_long = lateness > GROUP_WAIT;
            self.hold(id, now.saturating_add(if is_long { self.hold_time(0, period) } else { lateness }));
            if is_long {
                self.held.entry(id).and_modify(|held| held.incident = Some((alert.starts_at, now)));
            }
        }
        let incident = self.held.get(&id).and_then(|held| held.incident);
        if let Some((began, sent)) = incident.filter(|(began, _)| *began == alert.starts_at) {
            self.hold(id, sent.saturating_add(self.hold_time(evaluated.saturating_sub(began), period)));
        }
        self.until(id) != before
    }
}

/// A route of Alertmanager.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Route {
    group_wait: Option<PromDuration>,
    group_interval: Option<PromDuration>,
    routes: Vec<Self>,
}

impl Route {
    fn longest_delay(&self) -> i64 {
        let own = [self.group_wait, self.group_interval].into_iter().flatten().map(PromDuration::as_millis);
        own.chain(self.routes.iter().map(Self::longest_delay)).fold(GROUP_INTERVAL, i64::max)
    }
}

/// Returns the longest time for which an alert can wait for its notification, in ms. `status` is the answer of `/api/v2/status`.
pub(super) fn longest_delay(status: &[u8]) -> Option<i64> {
    #[derive(Deserialize)]
    struct Config {
        route: Route,
    }
    let status: serde_json::Value = serde_json::from_slice(status).ok()?;
    let config: Config = yaml::from_str(status["config"]["original"].as_str()?, "Alertmanager").ok()?;
    Some(config.route.longest_delay())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000;

    const PERIOD: i64 = MINUTE;

    /// Shows it the evaluation of an alert at a time, and returns the end of the hold. All times are in seconds.
    fn observe(late: &mut LateAlerts, (starts_at, evaluated): (i64, i64), resolved: bool, now: i64) -> Option<i64> {
        let alert = Notification {
            labels: farview_model::Labels::empty(),
            annotations: Default::default(),
            starts_at: starts_at * 1_000,
            ends_at: evaluated * 1_000 + if resolved { 0 } else { 4 * PERIOD },
            resolved,
        };
        late.trim(now * 1_000);
        late.observe(0, &alert, PERIOD, now * 1_000);
        late.until(0).map(|until| until / 1_000)
    }

    fn with_delay(minutes: i64) -> LateAlerts {
        LateAlerts { delays: [(String::new(), minutes * MINUTE)].into(), ..LateAlerts::default() }
    }

    #[test]
    fn only_an_alert_that_begins_late_is_held() {
        let until = |evaluated, now| observe(&mut with_delay(5), (0, evaluated), false, now);
        assert_eq!([1, 20, 45, 3_600].map(|now| until(0, now)), [None, Some(40), Some(405), Some(3_960)]);
        assert_eq!(until(600, 3_600), None);
    }

    #[test]
    fn a_past_incident_fires_for_its_duration_or_until_each_route_has_notified() {
        for resolved in [false, true] {
            let minutes = |mut late: LateAlerts, duration: i64| {
                observe(&mut late, (0, 0), false, 18_000);
                observe(&mut late, (0, duration * 60), resolved, 18_000).unwrap() / 60 - 300
            };
            assert_eq!([1, 20, 200].map(|duration| minutes(with_delay(5), duration)), [6, 6, 6]);
            assert_eq!([1, 20, 200].map(|duration| minutes(with_delay(30), duration)), [6, 20, 31]);
            assert_eq!([1, 20, 200].map(|duration| minutes(LateAlerts::default(), duration)), [6, 20, 61]);
        }
    }

    #[test]
    fn a_later_incident_neither_shortens_nor_extends_a_past_one() {
        let mut late = with_delay(120);
        observe(&mut late, (0, 0), false, 10_000);
        assert_eq!(observe(&mut late, (0, 1_200), true, 10_000), Some(11_200));
        assert_eq!(observe(&mut late, (10_060, 10_120), true, 10_120), Some(11_200));
        assert_eq!(observe(&mut late, (12_000, 12_060), true, 12_060), None);
    }

    #[test]
    fn the_delay_is_that_of_the_slowest_route() {
        let delay =
            |text: &str| longest_delay(serde_json::json!({"config": {"original": text}}).to_string().as_bytes());
        assert_eq!(delay("global: {smtp_hello: a}\nroute: {receiver: a, group_interval: 1m}"), Some(5 * MINUTE));
        assert_eq!(delay("route: {group_wait: 10m, routes: [{routes: [{group_interval: 1h30m}]}]}"), Some(90 * MINUTE));
        assert_eq!((delay("receivers: []"), longest_delay(b"<html>")), (None, None));
    }
}
