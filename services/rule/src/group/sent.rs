//! Remembers the alerts that a rule has sent while it has gaps.
//!
//! A gap can be evaluated several times, and also for results that were complete. The state of a rule forgets resolved alerts after 15
//! minutes, so each of these evaluations would send them again.
//!
//! The invariant: if an evaluation of a gap has found the start of an alert, its end is not sent without it.

use farview_model::Labels;
use farview_rules::Notification;
use std::collections::HashMap;

#[derive(Debug, Default)]
pub(super) struct SentAlerts {
    /// The time of the last change of each alert that was sent, in ms.
    changes: HashMap<Labels, i64>,
    /// The starts that were found, but not sent. For example, their times seemed to lack only the data of another cluster.
    withheld: HashMap<Labels, Notification>,
}

/// Returns the time at which an alert has begun or ended, in ms.
pub(super) fn changed_at(alert: &Notification) -> i64 {
    if alert.resolved { alert.ends_at } else { alert.starts_at }
}

impl SentAlerts {
    pub(super) fn add(&mut self, alerts: &[Notification]) {
        for alert in alerts {
            let changed = self.changes.entry(alert.labels.clone()).or_insert(i64::MIN);
            *changed = changed_at(alert).max(*changed);
            self.withheld.remove(&alert.labels);
        }
    }

    /// Records the starts among the changes within a gap that are not sent.
    pub(super) fn withhold(&mut self, alerts: Vec<Notification>) {
        let starts = alerts.into_iter().filter(|alert| !alert.resolved);
        self.withheld.extend(starts.map(|alert| (alert.labels.clone(), alert)));
    }

    /// Like [`Self::add`], for the changes within a gap. Returns the withheld starts of these ends, which have to be sent first. Another end
    /// without its start is not recorded, because a longer gap may still find that start.
    pub(super) fn add_late(&mut self, alerts: &[Notification]) -> Vec<Notification> {
        let start_of = |end: &Notification| {
            self.withheld.get(&end.labels).filter(|start| start.starts_at == end.starts_at).cloned()
        };
        let starts = Vec::from_iter(alerts.iter().filter(|alert| self.lacks_start(alert)).filter_map(start_of));
        self.add(&starts);
        self.add(&Vec::from_iter(alerts.iter().filter(|alert| !self.lacks_start(alert)).cloned()));
        starts
    }

    /// Returns whether this change of an alert, or a later one, was sent.
    pub(super) fn covers(&self, alert: &Notification) -> bool {
        self.changes.get(&alert.labels).is_some_and(|changed| *changed >= changed_at(alert))
    }

    /// Returns whether this is the end of an alert whose start was not sent. Sending it would [cover](Self::covers) that start.
    pub(super) fn lacks_start(&self, alert: &Notification) -> bool {
        alert.resolved && self.changes.get(&alert.labels).is_none_or(|changed| *changed < alert.starts_at)
    }

    /// Forgets the changes before a time in ms, and the withheld ones if that is the end of time.
    pub(super) fn forget_before(&mut self, time: i64) {
        self.changes.retain(|_, changed| *changed >= time);
        if time == i64::MAX {
            self.withheld.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_of_an_alert_is_sent_once() {
        let change = |starts_at, ends_at, resolved| Notification {
            labels: Labels::from_pairs([("alertname", "A")]),
            annotations: Default::default(),
            starts_at,
            ends_at,
            resolved,
        };
        let changes = [change(10, 50, false), change(10, 20, true), change(30, 70, false)];
        let mut sent = SentAlerts::default();
        assert_eq!(changes.each_ref().map(|one| sent.lacks_start(one)), [false, true, false]);
        sent.add_late(&changes[1..2]);
        assert!(!sent.covers(&changes[0]), "an end does not hide a start that was never sent");
        sent.add(&changes[..1]);
        assert!(!sent.lacks_start(&changes[1]));
        assert_eq!(changes.each_ref().map(|one| sent.covers(one)), [true, false, false]);
        sent.add(&changes[1..2]);
        assert_eq!(changes.each_ref().map(|one| sent.covers(one)), [true, true, false]);
        sent.forget_before(21);
        assert!(!sent.covers(&changes[0]));
        sent.withhold(changes[..1].to_vec());
        let starts = [(); 2].map(|()| sent.add_late(&changes[1..2]).len());
        assert_eq!(starts, [1, 0], "an end brings its withheld start once");
    }
}
