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
use farview_model::Labels;
use farview_rules::Notification;
use serde::Deserialize;
use std::collections::HashMap;

/// The default time for which Alertmanager waits before it notifies, in ms. An alert is late if it is sent later than this.
pub(crate) const GROUP_WAIT: i64 = 30_000;
/// The default time between two notifications of a group, in ms.
const GROUP_INTERVAL: i64 = 5 * 60_000;
/// The assumed delay if no Alertmanager shows its configuration, in ms.
const UNKNOWN_DELAY: i64 = 3_600_000;
/// Time for a notification itself, in ms.
const MARGIN: i64 = 60_000;

/// An alert that was sent late. Times are in ms.
#[derive(Debug, Clone, Copy)]
struct Held {
    /// The start of its incident, as long as that has no end.
    began: Option<i64>,
    sent: i64,
    /// It is not resolved before this time, not even by the end of a later incident.
    until: i64,
}

/// The alerts that were sent late. All times are in ms, and a `period` is the time after which firing alerts are sent again.
#[derive(Debug, Default)]
pub(super) struct LateAlerts {
    held: HashMap<Labels, Held>,
    /// The [`longest_delay`] of each Alertmanager that has shown its configuration.
    pub(super) delays: HashMap<String, i64>,
}

impl LateAlerts {
    /// Returns the time for which an alert must fire whose incident had this duration.
    pub(super) fn hold_time(&self, duration: i64, period: i64) -> i64 {
        let delay = self.delays.values().copied().max().unwrap_or(UNKNOWN_DELAY);
        duration.min(delay.saturating_add(MARGIN)).max(GROUP_INTERVAL + MARGIN).max(period.saturating_mul(4))
    }

    /// Records that an alert which began at one time was sent at a later one.
    pub(super) fn hold(&mut self, labels: Labels, began: i64, sent: i64, period: i64) {
        let until = sent.saturating_add(self.hold_time(0, period));
        let until = self.held.get(&labels).map_or(until, |before| until.max(before.until));
        self.held.insert(labels, Held { began: Some(began), sent, until });
    }

    /// Forgets the alerts that may end at any time.
    pub(super) fn trim(&mut self, period: i64, now: i64) {
        let longest = self.hold_time(i64::MAX, period);
        self.held.retain(|_, held| held.until > now || held.began.is_some() && now - held.sent < longest);
    }

    /// Returns the time at which an alert ends for Alertmanager, and whether it begins late. `labels` are those with which it is sent.
    pub(super) fn end_of(&mut self, labels: &Labels, alert: &Notification, period: i64, now: i64) -> (i64, bool) {
        let is_current = alert.resolved || alert.ends_at >= now.saturating_add(period.saturating_mul(3));
        // An alert of an evaluation that is late must last until the next one too.
        let ends_at = if is_current { alert.ends_at } else { now.saturating_add(period.saturating_mul(4)) };
        // The ruler's own alerts have no end, and are never late.
        let is_first = (1..=period.saturating_mul(4)).contains(&alert.ends_at.saturating_sub(alert.starts_at));
        let begins_late = is_first && ends_at.saturating_sub(alert.ends_at) > GROUP_WAIT;
        if begins_late {
            self.hold(labels.clone(), alert.starts_at, now, period);
        }
        let Some(mut held) = self.held.get(labels).copied() else { return (ends_at, false) };
        if let Some(began) = held.began.take_if(|began| alert.resolved && *began < ends_at) {
            held.until = held.until.max(held.sent.saturating_add(self.hold_time(ends_at - began, period)));
            self.held.insert(labels.clone(), held);
        }
        (ends_at.max(held.until), begins_late)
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

    /// Sends a change of an alert, and returns the end for Alertmanager. All times are in minutes.
    fn send(late: &mut LateAlerts, (starts_at, ends_at): (i64, i64), resolved: bool, now: i64) -> i64 {
        let alert = Notification {
            labels: Labels::empty(),
            annotations: Default::default(),
            starts_at: starts_at * MINUTE,
            ends_at: ends_at * MINUTE,
            resolved,
        };
        late.trim(MINUTE, now * MINUTE);
        late.end_of(&alert.labels, &alert, MINUTE, now * MINUTE).0 / MINUTE
    }

    fn with_delay(minutes: i64) -> LateAlerts {
        LateAlerts { delays: [(String::new(), minutes * MINUTE)].into(), ..LateAlerts::default() }
    }

    #[test]
    fn only_an_alert_that_begins_late_outlasts_the_interval_of_its_group() {
        assert_eq!(send(&mut with_delay(5), (0, 4), false, 0), 4);
        assert_eq!(send(&mut with_delay(5), (0, 4), false, 60), 66);
        assert_eq!(send(&mut with_delay(5), (0, 14), false, 60), 64);
    }

    #[test]
    fn a_past_incident_fires_for_its_duration_or_until_each_route_has_notified() {
        let end = |mut late: LateAlerts, duration: i64| {
            send(&mut late, (0, 4), false, 300);
            send(&mut late, (0, duration), true, 300) - 300
        };
        assert_eq!([1, 20, 200].map(|duration| end(with_delay(5), duration)), [6, 6, 6]);
        assert_eq!([1, 20, 200].map(|duration| end(with_delay(30), duration)), [6, 20, 31]);
        assert_eq!([1, 20, 200].map(|duration| end(LateAlerts::default(), duration)), [6, 20, 61]);
    }

    #[test]
    fn a_later_incident_neither_shortens_nor_extends_a_past_one() {
        let mut late = with_delay(120);
        send(&mut late, (0, 4), false, 300);
        assert_eq!(send(&mut late, (0, 20), true, 300), 320);
        assert_eq!(send(&mut late, (301, 302), true, 302), 320);
        assert_eq!(send(&mut late, (330, 331), true, 331), 331);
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
