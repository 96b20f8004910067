//! Asks the query services for samples that have arrived after rules had gone on without them. Only a query for results of rules tells of these.

use super::{Client, Query};
use crate::clock::now;
use farview_facts::ruler::PROBE_METRIC;
use farview_model::TimeRange;
use farview_storeapi::notice;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::sleep;

/// The time between two queries while a backlog is expected, and the number of these times between two others.
const INTERVAL: Duration = Duration::from_secs(3);
const IDLE_INTERVALS: u32 = 10;
/// Maximum age of a backlog that the previous process may have left, in ms.
const MAX_AGE: i64 = 3_600_000;
/// Time after the last news of a backlog within which its rest has arrived, in ms.
const COMPLETE_AFTER: i64 = 60_000;

/// Times are in ms.
#[derive(Default)]
struct State {
    /// The arrival of the last known backlog.
    arrived: i64,
    /// The times at which this process has learned of backlogs, each with the last scrape before these.
    news: Vec<(i64, i64)>,
    /// Whether some sender pushes scrapes steadily.
    has_senders: bool,
}

#[derive(Default)]
pub(crate) struct LateBacklogs {
    state: Mutex<State>,
    /// Tells that a query has got an answer. The query service of `farview all` must not be called while the process is being built.
    pub(super) has_answer: Notify,
}

impl LateBacklogs {
    /// Records the times from the last scrape before some backlogs until the last arrival, unless that is known.
    fn add(&self, times: TimeRange, now: i64) {
        let mut state = self.state.lock();
        if times.maxt > state.arrived {
            state.arrived = times.maxt;
            state.news.retain(|(learned, _)| now - learned < MAX_AGE);
            state.news.push((now, times.mint));
        }
    }

    /// Returns the last scrape before the backlogs that have begun or finished to arrive at these times, in ms.
    pub(crate) fn since(&self, arrival: TimeRange) -> Option<i64> {
        let is_due = |learned: i64| arrival.contains(learned) || arrival.contains(learned + COMPLETE_AFTER);
        self.state.lock().news.iter().filter(|(learned, _)| is_due(*learned)).map(|(_, since)| *since).min()
    }

    /// Returns whether there are senders, whose samples can be late.
    pub(crate) fn are_possible(&self) -> bool {
        self.state.lock().has_senders
    }

    /// Asks again and again. Does not return.
    pub(crate) async fn watch(&self, client: &Client) {
        self.has_answer.notified().await;
        let mut answered = now() - MAX_AGE;
        loop {
            let asked = now();
            let lookback = (asked - answered).clamp(0, MAX_AGE) + COMPLETE_AFTER;
            let answer = client.query(Query { lookback, ..Query::instant("probe", PROBE_METRIC, asked) }).await;
            if let Ok(answer) = &answer {
                answer.late_backlog.into_iter().for_each(|times| self.add(times, now()));
                self.state.lock().has_senders = answer.notes.iter().any(|note| notice::quotes_steady_senders(note));
                // A receiver that is away may know of further ones.
                answered = if answer.missing.is_empty() { asked } else { answered };
            }
            for _ in 0..IDLE_INTERVALS {
                sleep(INTERVAL).await;
                if answer.is_err() || !client.silent_agents.senders().is_empty() {
                    break;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_of_a_backlog_is_reported_when_it_arrives_and_a_minute_later() {
        let backlogs = LateBacklogs::default();
        for (arrival, now) in [(100, 1_000), (100, 2_000), (200, 3_000), (200, 90_000)] {
            backlogs.add(TimeRange::new(10, arrival), now);
        }
        let is_reported = |time: &i64| backlogs.since(TimeRange::new(*time, *time + 999)) == Some(10);
        assert_eq!(Vec::from_iter((0..200_000).step_by(1_000).filter(is_reported)), [1_000, 3_000, 61_000, 63_000]);
    }
}
