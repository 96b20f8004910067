//! Tests the backlogs of refused requests.

use super::*;

#[test]
fn a_backlog_lasts_until_the_sender_has_caught_up_or_has_given_up() {
    let head = Head::new(0);
    let deliveries = deliveries();
    let refuse = |time, now| {
        let series = Sampled { times: TimeRange::new(time, time), ..add(&head, "errors", [0], 1.0) };
        deliveries.note_backlog(vec![series], Slots::ALL, now);
    };
    let backlog = |now| announced(&deliveries, &head, now).and_then(|info| info.backlog_after);
    refuse(MINUTE, 10 * MINUTE);
    assert_eq!(backlog(11 * MINUTE), Some(MINUTE - 1));
    add(&head, "errors", minutes(1..=10), 1.0);
    assert_eq!(backlog(12 * MINUTE), Some(10 * MINUTE));
    add(&head, "errors", minutes(11..=12), 1.0);
    assert_eq!(backlog(12 * MINUTE + 2_000), None);
    refuse(13 * MINUTE, 14 * MINUTE);
    assert_eq!([backlog(15 * MINUTE).is_some(), backlog(16 * MINUTE).is_some()], [true, false]);
}

#[test]
fn the_next_process_on_a_disk_follows_a_backlog_from_the_time_at_which_it_has_the_series() {
    let dir = tempfile::tempdir().unwrap();
    let head = Head::new(0);
    let old = deliveries();
    let refused = Sampled { times: TimeRange::new(MINUTE, MINUTE), ..add(&head, "errors", [0], 1.0) };
    old.note_backlog(vec![refused], Slots::ALL, MINUTE + 2_000);
    BacklogFile::read(dir.path(), &old).update(&old);
    let new = deliveries();
    let mut file = BacklogFile::read(dir.path(), &new);
    [2, 30].into_iter().for_each(|minute| new.round(&Head::new(0), Slots::default(), minute * MINUTE));
    add_series(&head, ["a", "east", "errors", "node"], [60 * MINUTE], 1.0);
    let backlog = |now| announced(&new, &head, now).and_then(|info| info.backlog_after);
    assert_eq!([60, 61].map(|minute| backlog(minute * MINUTE)), [Some(MINUTE - 1); 2]);
    for minute in 62..70 {
        add(&head, "errors", minutes(1..=minute - 30), 1.0);
        assert_eq!(backlog(minute * MINUTE), Some((minute - 30) * MINUTE));
    }
    add(&head, "errors", minutes(1..=70), 1.0);
    assert_eq!(backlog(70 * MINUTE), None);
    file.update(&new);
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}

/// A sender without `up` that has a sample of each of its metrics every 10 seconds. Times are in seconds.
struct Refused {
    head: Head,
    deliveries: Deliveries,
}

impl Refused {
    /// Refuses the sample of second 100 at these times.
    fn new(metrics: &[&str], refusals: [i64; 2]) -> Self {
        let this = Self { head: Head::new(0), deliveries: deliveries() };
        for (metric, second) in metrics.iter().flat_map(|metric| refusals.map(|second| (metric, second))) {
            let series = Sampled { times: TimeRange::new(100_000, 100_000), ..this.send(metric, 0..=90) };
            this.deliveries.note_backlog(vec![series], Slots::ALL, second * 1_000);
        }
        this
    }

    fn send(&self, metric: &str, seconds: std::ops::RangeInclusive<i64>) -> Sampled {
        add(&self.head, metric, seconds.step_by(10).map(|second| second * 1_000), 1.0)
    }

    fn arrived(&self, second: i64) -> Option<i64> {
        Some((announced(&self.deliveries, &self.head, second * 1_000)?.backlog_after? + 1) / 1_000)
    }
}

#[test]
fn a_backlog_lasts_until_each_queue_has_caught_up() {
    let sender = Refused::new(&["fast", "slow"], [101, 200]);
    for second in (200..=300).step_by(10) {
        sender.send("fast", 100..=second);
        assert_eq!(sender.arrived(second), Some(100));
    }
    sender.send("slow", 100..=300);
    assert_eq!(sender.arrived(301), None);
}

#[test]
fn a_backlog_lasts_while_a_gap_behind_the_newest_samples_shrinks() {
    for is_oldest_first in [true, false] {
        let sender = Refused::new(&["errors"], [101, 200]);
        sender.send("errors", 100..=100);
        for step in 1..=9 {
            let second = 200 + step * 30;
            sender.send("errors", 200..=second);
            let filled = if is_oldest_first { 100 + step * 10 } else { 200 - step * 10 };
            sender.send("errors", filled..=filled);
            assert_eq!(sender.arrived(second).is_some(), step < 9, "{is_oldest_first} {step}");
        }
    }
}

#[test]
fn a_gap_that_stays_ends_a_backlog_after_a_minute() {
    let sender = Refused::new(&["errors"], [101, 200]);
    sender.send("errors", 100..=100);
    let arrived = |second| {
        sender.send("errors", 200..=second);
        sender.arrived(second)
    };
    assert_eq!([200, 230, 250, 260].map(arrived), [Some(100), Some(100), Some(100), None]);
}

#[test]
fn a_late_series_has_a_backlog_only_while_it_gains() {
    let sender = Refused::new(&["errors"], [400, 410]);
    for step in 1..=10 {
        sender.send("errors", 100..=100 + step * 30);
        assert!(sender.arrived(410 + step * 10).is_some(), "{step}");
    }
    let is_behind = |step: i64| {
        sender.send("errors", 400..=400 + step * 10);
        sender.arrived(510 + step * 10).is_some()
    };
    assert_eq!([1, 2].map(is_behind), [true, false]);
}

#[test]
fn series_that_have_ended_or_were_rejected_are_not_awaited() {
    let sender = Refused::new(&["ended", "rejected"], [101, 200]);
    add(&sender.head, "ended", [100_000], f64::from_bits(STALE_NAN_BITS));
    assert_eq!(sender.arrived(201), Some(100));
    sender.deliveries.note_rejection(&[sender.send("rejected", 0..=0)]);
    assert_eq!(sender.arrived(202), None);
}
