//! Remembers the senders of which answers say that one agent is silent, and looks for the backlogs of these agents. Rules share their
//! queries, so not each rule sees that info.

use super::missing_input::MissingInput;
use super::{Client, Query};
use crate::book::selector_text;
use crate::clock::now;
use farview_model::{METRIC_NAME, Matcher, TimeRange};
use farview_rules::{ALERTS, Pattern};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A silence is over if no answer has mentioned it for this time.
const REMEMBERED_FOR: Duration = Duration::from_secs(30);
/// Time after a silence for which its backlog is looked for.
const WATCHED_FOR: Duration = Duration::from_mins(15);
const WATCH_INTERVAL: Duration = Duration::from_secs(3);
/// Time after the last news of a backlog within which its rest has arrived, in ms.
const COMPLETE_AFTER: i64 = 60_000;

/// A backlog that has arrived after rules had gone on. Times are in ms.
#[derive(Debug, Clone, Copy)]
struct Backlog {
    /// From the last scrape before it until its arrival.
    times: TimeRange,
    /// The times at which this process has learned of its first part, and of its last one.
    noticed: i64,
    changed: i64,
}

struct Silence {
    /// The time up to which all agents have delivered, in ms.
    since: i64,
    /// The earliest value that `since` has had.
    began: i64,
    mentioned: Instant,
    backlog: Option<Backlog>,
}

impl Silence {
    fn note_backlog(&mut self, times: TimeRange, now: i64) {
        if self.backlog.is_some_and(|known| known.times.union(times) == known.times) {
            return;
        }
        let arriving = self.backlog.filter(|known| now - known.changed < COMPLETE_AFTER);
        self.backlog = Some(match arriving {
            Some(known) => Backlog { times: known.times.union(times), changed: now, ..known },
            None => Backlog { times, noticed: now, changed: now },
        });
    }
}

/// The silences by their senders.
#[derive(Default)]
pub(crate) struct SilentAgents(Mutex<BTreeMap<Pattern, Silence>>);

impl SilentAgents {
    pub(super) fn add(&self, infos: Vec<MissingInput>) {
        for info in infos {
            let Some(since) = info.complete_until else { continue };
            let mentioned = Instant::now();
            let mut all = self.0.lock();
            let silence = all.entry(info.pattern).or_insert(Silence { since, began: since, mentioned, backlog: None });
            *silence = Silence { since, began: since.min(silence.began), mentioned, ..*silence };
        }
    }

    /// Returns the senders, each with the time up to which all of its agents have delivered, in ms.
    pub(crate) fn senders(&self) -> Vec<(Pattern, i64)> {
        let all = self.0.lock();
        let silent = all.iter().filter(|(_, silence)| silence.mentioned.elapsed() < REMEMBERED_FOR);
        silent.map(|(sender, silence)| (sender.clone(), silence.since)).collect()
    }

    /// Returns the earliest time that an expected backlog can have, in ms.
    pub(crate) fn first_expected(&self) -> Option<i64> {
        self.0.lock().values().map(|silence| silence.began).min()
    }

    /// Returns the backlogs that have begun or finished to arrive at these times, each with its sender and the last scrape before it.
    pub(crate) fn backlogs(&self, arrival: TimeRange) -> Vec<(Pattern, i64)> {
        let arrived = |(sender, silence): (&Pattern, &Silence)| {
            let Backlog { times, noticed, changed } = silence.backlog?;
            let is_new = arrival.contains(noticed) || arrival.contains(changed + COMPLETE_AFTER);
            is_new.then(|| (sender.clone(), times.mint.max(silence.began)))
        };
        self.0.lock().iter().filter_map(arrived).collect()
    }

    /// Asks for late backlogs while there are silences. Only a query for the results of rules tells of them. Does not return.
    pub(crate) async fn watch_backlogs(&self, client: &Client) {
        loop {
            sleep(WATCH_INTERVAL).await;
            self.0.lock().retain(|_, silence| silence.mentioned.elapsed() < WATCHED_FOR);
            let senders = Vec::from_iter(self.0.lock().keys().cloned());
            for sender in senders {
                let probe = [(METRIC_NAME, ALERTS), ("alertname", "farview-rule-probe")];
                let matchers = probe.into_iter().chain(sender.labels.iter());
                let text = selector_text(&Vec::from_iter(matchers.map(|(name, value)| Matcher::equal(name, value))));
                // Query services report a backlog for five minutes, so the next round repeats a failed query.
                let answer = client.query(Query::instant("silent_agent", &text, now())).await;
                if let Some(times) = answer.ok().and_then(|answer| answer.late_backlog)
                    && let Some(silence) = self.0.lock().get_mut(&sender)
                {
                    silence.note_backlog(times, now());
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_is_reported_when_it_begins_to_arrive_and_after_its_last_part() {
        let agents = SilentAgents::default();
        let info = MissingInput { complete_until: Some(5), ..MissingInput::of("west", "") };
        agents.add(vec![info.clone()]);
        for (arrival, now) in [(100, 1_000), (100, 2_000), (200, 3_000), (200, 90_000)] {
            agents.0.lock().get_mut(&info.pattern).unwrap().note_backlog(TimeRange::new(10, arrival), now);
        }
        let is_reported = |time: &i64| !agents.backlogs(TimeRange::new(*time, *time + 999)).is_empty();
        assert_eq!(Vec::from_iter((0..200_000).step_by(1_000).filter(is_reported)), [1_000, 63_000]);
    }
}
