//! Asks the query services for samples that have arrived after rules had gone on without them. Only a query for results of rules tells of these.

use super::{Answer, Client, Failure, Query};
use crate::clock::now;
use farview_facts::ruler::PROBE_METRIC;
use farview_model::{TimeRange, TimeSet};
use farview_storeapi::notice;
use parking_lot::Mutex;
use std::collections::HashSet;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::sleep;

/// The time between two queries while a backlog is expected, and the number of these times between two others.
const INTERVAL: Duration = Duration::from_secs(3);
const IDLE_INTERVALS: u32 = 10;
/// Time after a start without idle intervals, in ms. Query services and other rulers often start together with this one.
const STARTING_FOR: i64 = 60_000;
/// Maximum age of a backlog that the previous process may have left, in ms.
const MAX_AGE: i64 = 3_600_000;
/// Time after the last news of a backlog within which its rest has arrived, in ms.
const COMPLETE_AFTER: i64 = 60_000;

/// A backlog counts when no part has arrived for the first of these times, or for the second one after its first part. In ms. With only its
/// oldest samples, an incident would seem to last for the whole lookback.
const QUIET_FOR: i64 = 10_000;
const MAX_WAIT: i64 = 5 * 60_000;

/// Some backlogs of which this process has learned. Times are in ms.
struct News {
    /// From the last scrape before them until the last arrival.
    times: TimeRange,
    learned: i64,
    /// The time from which they count.
    due: i64,
}

#[derive(Default)]
struct State {
    /// The times of all known backlogs.
    known: Option<TimeRange>,
    news: Vec<News>,
    /// The time up to which a rule has asked for the backlogs that count. It does not ask for these times again.
    asked_until: i64,
    /// The time of the last probe with a complete answer.
    answered: i64,
    /// Whether some sender pushes scrapes steadily.
    has_senders: bool,
    /// Whether a query service of Farview has answered.
    has_farview: bool,
    /// The recorded metrics without a colon in their name.
    recorded: HashSet<String>,
    /// The times of [early results](farview_storeapi::SenderInfo::EARLY_RESULTS), in the order in which they became known.
    early: Vec<TimeRange>,
}

#[derive(Default)]
pub(crate) struct LateBacklogs {
    state: Mutex<State>,
    /// Tells that a query has got an answer. The query service of `farview all` must not be called while the process is being built.
    pub(super) has_answer: Notify,
}

impl LateBacklogs {
    /// Records the times from the last scrape before some backlogs until the last arrival, unless they are known.
    pub(crate) fn add(&self, times: TimeRange, now: i64) {
        let mut state = self.state.lock();
        let all = state.known.map_or(times, |known| known.union(times));
        if state.known.replace(all) == Some(all) {
            return;
        }
        state.news.retain(|news| now - news.learned < MAX_AGE);
        let due = times.maxt.saturating_add(QUIET_FOR).max(state.asked_until + 1).clamp(now, now + QUIET_FOR);
        let mut new = News { times, learned: now, due };
        if let Some(part) = state.news.pop_if(|last| last.due > now && now - last.learned < MAX_WAIT) {
            new = News { times: part.times.union(times), learned: part.learned, due: new.due.max(part.due) };
        }
        state.news.push(new);
    }

    /// Returns the times of the backlogs that count from one of the times `due` on, or have done so for a minute then.
    pub(crate) fn times(&self, due: TimeRange) -> Option<TimeRange> {
        let is_due = |news: &&News| due.contains(news.due) || due.contains(news.due + COMPLETE_AFTER);
        let mut state = self.state.lock();
        state.asked_until = state.asked_until.max(due.maxt);
        state.news.iter().filter(is_due).map(|news| news.times).reduce(TimeRange::union)
    }

    /// Returns whether a backlog is known that does not count yet.
    pub(crate) fn is_arriving(&self) -> bool {
        self.state.lock().news.last().is_some_and(|news| news.due > now())
    }

    /// Returns the time up to which all backlogs that have arrived count, unless one is still arriving.
    pub(crate) fn counted_until(&self) -> Option<i64> {
        let last_arrival = self.last_arrival();
        let answered = self.state.lock().answered;
        (!self.is_arriving()).then(|| last_arrival.max(answered - COMPLETE_AFTER))
    }

    /// Returns the time at which the last known backlog has arrived, or 0.
    pub(crate) fn last_arrival(&self) -> i64 {
        self.state.lock().known.map_or(0, |known| known.maxt)
    }

    /// Records the times of early results, unless they are known. An answer joins those of all outages in its range.
    pub(super) fn add_early(&self, times: TimeRange) {
        let early = &mut self.state.lock().early;
        let unknown = TimeSet::from_iter(early.iter().copied()).outside(times);
        early.extend(unknown.iter());
    }

    /// Returns the times of early results, without the first ones that the caller has `seen`. Updates that number.
    pub(crate) fn early_times(&self, seen: &mut usize) -> Vec<TimeRange> {
        let early = &self.state.lock().early;
        early[std::mem::replace(seen, early.len())..].to_vec()
    }

    /// Returns the last of these times whose results may be early, or may lack a backlog.
    pub(crate) fn last_wrong_time(&self, times: TimeRange) -> Option<i64> {
        let State { early, known, .. } = &*self.state.lock();
        early.iter().chain(known).filter(|one| one.overlaps(times)).map(|one| one.maxt.min(times.maxt)).max()
    }

    /// Returns whether some ruler may record a metric.
    pub(crate) fn is_recorded(&self, metric: &str) -> bool {
        let recorded = &self.state.lock().recorded;
        metric.contains(':') || recorded.contains(metric) || recorded.contains(&notice::hidden_metric(metric))
    }

    /// Returns whether there are senders, whose samples can be late.
    pub(crate) fn are_possible(&self) -> bool {
        self.state.lock().has_senders
    }

    /// Returns whether a query service of Farview has answered.
    pub(crate) fn has_farview(&self) -> bool {
        self.state.lock().has_farview
    }

    /// Asks again and again. Does not return.
    pub(crate) async fn watch(&self, client: &Client) {
        self.has_answer.notified().await;
        let started = now();
        loop {
            let asked = now();
            let lookback = (asked - self.state.lock().answered).clamp(0, MAX_AGE) + COMPLETE_AFTER;
            let answer = client.probe_backlogs(TimeRange::new(asked - lookback, asked)).await;
            if let Ok(answer) = &answer {
                let mut state = self.state.lock();
                state.has_farview |= answer.is_from_farview;
                state.has_senders = answer.notes.iter().any(|note| notice::quotes_steady_senders(note));
                let recorded = answer.notes.iter().flat_map(|note| notice::parse_recorded_metrics(note));
                state.recorded = recorded.map(str::to_owned).collect();
                // A receiver that is away may know of further ones.
                if answer.missing.is_empty() {
                    state.answered = asked;
                }
            }
            for _ in 0..IDLE_INTERVALS {
                sleep(INTERVAL).await;
                let is_starting = now() - started < STARTING_FOR;
                if is_starting || answer.is_err() || self.is_arriving() || !client.silent_agents.senders().is_empty() {
                    break;
                }
            }
        }
    }
}

impl Client {
    /// Sends a query whose answer tells of the late backlogs of these times. Like each query, it adds them to [`Self::late_backlogs`].
    pub(crate) async fn probe_backlogs(&self, times: TimeRange) -> Result<Answer, Failure> {
        let lookback = (times.maxt - times.mint).clamp(1, 3 * MAX_AGE);
        self.query(Query { lookback, ..Query::instant("probe", PROBE_METRIC, times.maxt) }).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_is_reported_when_its_parts_have_arrived_and_a_minute_later() {
        let backlogs = LateBacklogs::default();
        for (arrival, now) in [(1_000, 1_000), (1_000, 2_000), (8_000, 9_000), (30_000, 90_000), (30_000, 95_000)] {
            backlogs.add(TimeRange::new(10, arrival), now);
        }
        // The range of a rule reaches an earlier one.
        backlogs.add(TimeRange::new(1, 2), 100_000);
        let is_reported = |time: &i64| backlogs.times(TimeRange::new(*time, *time + 999)).is_some();
        let reported = Vec::from_iter((0..200_000).step_by(1_000).filter(is_reported));
        assert_eq!(reported, [18_000, 78_000, 90_000, 100_000, 150_000, 160_000]);
    }

    #[test]
    fn a_rule_gets_a_backlog_that_becomes_known_in_the_millisecond_in_which_it_has_asked() {
        let backlogs = LateBacklogs::default();
        assert_eq!(backlogs.times(TimeRange::new(0, 20_000)), None);
        backlogs.add(TimeRange::new(1, 2), 20_000);
        assert_eq!(backlogs.times(TimeRange::new(20_001, 21_000)), Some(TimeRange::new(1, 2)));
    }
}
