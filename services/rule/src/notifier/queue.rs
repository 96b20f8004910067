//! The alerts that some Alertmanager has not received yet. Each Alertmanager reads them in order, at its own speed.

use super::late::{GROUP_WAIT, USUAL_LATENESS};
use crate::results::holds::PostedAlert;
use farview_model::Labels;
use farview_model::time::rfc3339;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// Messages with the same key say the same: the labels, the start in ms, and whether the alert is resolved.
pub(super) type Key = (Labels, i64, bool);

/// Size from which a request takes no more messages, in bytes. At 100 kB/s, it is sent well within the default timeout of 10 s.
const FULL_BYTES: usize = 256 << 10;
/// Time for which a resolved or held alert waits for an Alertmanager, in ms.
const RESOLVED_WAIT: i64 = 3_600_000;

#[derive(Debug, Clone)]
pub(super) struct Message {
    pub(super) key: Key,
    /// A JSON object without `endsAt`.
    pub(super) json: String,
    /// In ms.
    pub(super) ends_at: i64,
    /// The time at which it was queued, if its end is that of a [hold](super::late). In ms.
    pub(super) held_since: Option<i64>,
    /// The time after which it is not sent, in ms. A firing alert that arrives after its end would be resolved.
    pub(super) expires: i64,
}

impl Message {
    /// With `is_held`, the end is that of a hold. Times are in ms.
    pub(super) fn new(alert: &PostedAlert, is_resolved: bool, ends_at: i64, is_held: bool, now: i64) -> Self {
        let json = serde_json::json!({
            "labels": alert.labels,
            "annotations": alert.annotations,
            "startsAt": rfc3339(alert.starts_at),
            "generatorURL": alert.link,
        });
        Self {
            key: (Labels::from_pairs(&alert.labels), alert.starts_at, is_resolved),
            json: json.to_string(),
            ends_at,
            held_since: is_held.then_some(now),
            expires: if is_resolved || is_held { ends_at.max(now + RESOLVED_WAIT) } else { ends_at },
        }
    }

    /// Returns the end of the alert. `first_delivery` is the current time if no Alertmanager has it yet, in ms. A hold begins only then.
    fn end(&self, first_delivery: Option<i64>) -> i64 {
        let waited = first_delivery.zip(self.held_since).map(|(now, queued)| now.saturating_sub(queued));
        let waited = waited.filter(|waited| *waited > USUAL_LATENESS).unwrap_or(0);
        self.ends_at.saturating_add(waited)
    }

    /// Returns the alert as JSON, with its [end](Self::end).
    pub(super) fn text(&self, first_delivery: Option<i64>) -> String {
        let fields = self.json.strip_suffix('}').unwrap_or_default();
        format!(r#"{fields},"endsAt":"{}"}}"#, rfc3339(self.end(first_delivery)))
    }
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    messages: BTreeMap<u64, Arc<Message>>,
    numbers: HashMap<Key, u64>,
    next: u64,
    /// For each Alertmanager, the number of the first message that it lacks.
    readers: HashMap<String, u64>,
    /// The number of the first message that no Alertmanager has received.
    unsent: u64,
    /// The last message of each alert that is held, and the last time at which no Alertmanager had it, in ms.
    held: HashMap<Labels, (Arc<Message>, i64)>,
}

impl Queue {
    pub(super) fn len(&self) -> usize {
        self.messages.len()
    }

    /// Appends a message. It replaces an older one with the same key, so an outage does not fill the queue with repetitions.
    pub(super) fn push(&mut self, message: Message) {
        if let Some(older) = self.numbers.insert(message.key.clone(), self.next) {
            self.messages.remove(&older);
        }
        let message = Arc::new(message);
        match message.held_since {
            Some(since) => self.held.insert(message.key.0.clone(), (Arc::clone(&message), since)),
            None => self.held.remove(&message.key.0),
        };
        self.messages.insert(self.next, message);
        self.next += 1;
    }

    /// Queues the held alerts again that are due, and returns their number. No rule repeats them, and an Alertmanager forgets its alerts
    /// when it restarts.
    pub(super) fn repeat_held(&mut self, now: i64) -> u64 {
        for (message, waited_until) in self.held.values_mut() {
            if self.numbers.get(&message.key).is_some_and(|number| *number >= self.unsent) {
                *waited_until = now;
            }
        }
        let due = self.held.extract_if(|_, (_, waited_until)| now - *waited_until >= GROUP_WAIT);
        let repeat = |(_, (message, waited_until)): (Labels, (Arc<Message>, i64))| {
            let ends_at = message.end(Some(waited_until));
            (ends_at > now + USUAL_LATENESS).then(|| Message {
                ends_at,
                held_since: Some(now),
                ..Message::clone(&message)
            })
        };
        let mut repeated = Vec::from_iter(due.filter_map(repeat));
        repeated.retain(|message| message.expires > now);
        let count = repeated.len() as u64;
        repeated.into_iter().for_each(|message| self.push(message));
        count
    }

    /// Returns the labels of the held alerts, each with its end in ms.
    pub(super) fn holds(&self) -> impl Iterator<Item = (&Labels, i64)> {
        self.held.iter().map(|(labels, (message, waited_until))| (labels, message.end(Some(*waited_until))))
    }

    /// Removes the oldest message. Returns whether no Alertmanager has received it.
    pub(super) fn pop(&mut self) -> bool {
        let Some((number, message)) = self.messages.pop_first() else { return false };
        self.numbers.remove(&message.key);
        number >= self.unsent
    }

    /// Removes the messages that are no longer needed. Returns their number, and the number of those that were never sent.
    pub(super) fn trim(&mut self, now: i64) -> (u64, u64) {
        let read = self.readers.values().copied().min().unwrap_or(self.unsent);
        let mut counts = (0, 0);
        while self.messages.first_key_value().is_some_and(|(number, first)| *number < read || first.expires <= now) {
            counts = (counts.0 + 1, counts.1 + u64::from(self.pop()));
        }
        counts
    }

    /// Sets the Alertmanagers. A new one may replace one that has failed, so it gets all messages that are still here.
    pub(super) fn set_readers(&mut self, urls: &[String]) {
        self.readers.retain(|url, _| urls.contains(url));
        urls.iter().for_each(|url| _ = self.readers.entry(url.clone()).or_default());
    }

    /// Returns the next messages for an Alertmanager, and the number after them.
    pub(super) fn read(&self, url: &str, limit: usize, now: i64) -> (Vec<Arc<Message>>, u64) {
        let first = self.readers.get(url).copied().unwrap_or(self.next);
        let mut valid = self.messages.range(first..).filter(|(_, message)| message.expires > now);
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < limit
            && bytes < FULL_BYTES
            && let Some((_, message)) = valid.next()
        {
            bytes += message.json.len();
            batch.push(Arc::clone(message));
        }
        (batch, valid.next().map_or(self.next, |(number, _)| *number))
    }

    pub(super) fn mark_read(&mut self, url: &str, until: u64) {
        self.readers.entry(url.to_owned()).and_modify(|next| *next = until);
        self.unsent = self.unsent.max(until);
    }

    /// Returns whether some Alertmanager has received each message.
    pub(super) fn is_sent(&self) -> bool {
        self.messages.range(self.unsent..).next().is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(queue: &mut Queue, name: &str, is_resolved: bool, expires: i64) {
        let key = (Labels::from_pairs([("alertname", name)]), 0, is_resolved);
        queue.push(Message {
            key,
            json: format!("{name}{}", if is_resolved { "-" } else { "+" }),
            ends_at: 0,
            held_since: None,
            expires,
        });
    }

    fn send(queue: &mut Queue, url: &str, now: i64) -> Vec<String> {
        let (batch, until) = queue.read(url, 3, now);
        queue.mark_read(url, until);
        queue.trim(now);
        batch.iter().map(|message| message.json.clone()).collect()
    }

    #[test]
    fn an_alertmanager_that_returns_gets_each_change_once_and_in_order() {
        let mut queue = Queue::default();
        queue.set_readers(&["up".to_owned(), "down".to_owned()]);
        for (name, is_resolved) in [("a", false), ("b", false), ("a", false), ("b", true), ("c", false)] {
            push(&mut queue, name, is_resolved, 100);
            assert_eq!(send(&mut queue, "up", 0).len(), 1);
        }
        // It returns with another address.
        queue.set_readers(&["up".to_owned(), "new".to_owned()]);
        assert_eq!(send(&mut queue, "new", 0), ["b+", "a+", "b-"]);
        assert_eq!(send(&mut queue, "new", 0), ["c+"]);
        assert_eq!(queue.len(), 0);
    }

    #[test]
    fn large_alerts_are_sent_in_small_requests() {
        let mut queue = Queue::default();
        queue.set_readers(&["far".to_owned()]);
        for (name, bytes) in [("a", 2 * FULL_BYTES), ("b", FULL_BYTES / 2), ("c", FULL_BYTES / 2), ("d", 1)] {
            push(&mut queue, &name.repeat(bytes), false, 100);
        }
        assert_eq!([(); 4].map(|()| send(&mut queue, "far", 0).len()), [1, 2, 1, 0]);
    }

    #[test]
    fn a_firing_alert_is_not_sent_after_its_end() {
        let mut queue = Queue::default();
        push(&mut queue, "a", false, 10);
        push(&mut queue, "b", false, 30);
        push(&mut queue, "c", false, 10);
        assert_eq!((queue.trim(20), queue.is_sent()), ((1, 1), false));
        queue.set_readers(&["late".to_owned()]);
        assert_eq!(send(&mut queue, "late", 20), ["b+"]);
    }

    #[test]
    fn a_held_alert_is_repeated_until_its_end_or_a_newer_message() {
        let seconds_sent = |first_delivery: i64, replaced_at: i64| {
            let mut queue = Queue::default();
            queue.set_readers(&["only".to_owned()]);
            let key = (Labels::from_pairs([("alertname", "a")]), 0, true);
            queue.push(Message {
                key,
                json: "held".to_owned(),
                ends_at: 120_000,
                held_since: Some(0),
                expires: i64::MAX,
            });
            Vec::from_iter((0..600).filter(|second| {
                if *second == replaced_at {
                    push(&mut queue, "a", false, i64::MAX);
                }
                queue.repeat_held(second * 1_000);
                *second >= first_delivery && send(&mut queue, "only", second * 1_000) == ["held"]
            }))
        };
        assert_eq!(seconds_sent(0, -1), [0, 30, 60, 90]);
        assert_eq!(seconds_sent(200, -1), [200, 230, 260, 290]);
        assert_eq!(seconds_sent(0, 40), [0, 30]);
    }

    #[test]
    fn the_end_of_a_hold_moves_only_while_no_alertmanager_has_the_alert() {
        let mut queue = Queue::default();
        queue.set_readers(&["only".to_owned()]);
        let alert = PostedAlert { labels: [].into(), annotations: [].into(), starts_at: 0, link: String::new() };
        queue.push(Message::new(&alert, true, 360_000, true, 0));
        for now in [600_000, 620_000, 640_000] {
            queue.repeat_held(now);
            assert_eq!(queue.holds().next().unwrap().1, 960_000);
            send(&mut queue, "only", now);
        }
    }

    #[test]
    fn a_hold_begins_when_the_first_alertmanager_takes_the_alert() {
        let end = |held_since, first_delivery| {
            let json = r#"{"labels":{}}"#.to_owned();
            let message = Message { key: (Labels::empty(), 0, false), json, ends_at: 361_000, held_since, expires: 0 };
            serde_json::from_str::<serde_json::Value>(&message.text(first_delivery)).unwrap()["endsAt"].clone()
        };
        assert_eq!(end(Some(1_000), Some(401_000)), rfc3339(761_000));
        assert_eq!(end(Some(1_000), None), rfc3339(361_000));
        assert_eq!(end(None, Some(401_000)), rfc3339(361_000));
    }
}
