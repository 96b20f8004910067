//! Tests queues that have neither `up` nor a series `scrape_*`.

use super::*;

const INTERVAL: i64 = 15_000;
/// The last scrape that the stuck queue has delivered.
const STUCK: i64 = 20 * MINUTE;

/// An agent with one target. Its metric `requests` has the numbers 0 to 9, each with two series.
struct Agent<'a> {
    head: &'a Head,
    replica: &'a str,
}

impl Agent<'_> {
    fn send(&self, metric: &str, numbers: std::ops::Range<usize>, times: std::ops::RangeInclusive<i64>) {
        self.send_value(metric, numbers, times, 1.0);
    }

    fn send_value(
        &self,
        metric: &str,
        numbers: std::ops::Range<usize>,
        times: std::ops::RangeInclusive<i64>,
        value: f64,
    ) {
        let is_of_scrapes = targets::OF_SCRAPES.contains(&metric);
        for series in numbers.start * 2..numbers.end * 2 {
            let series = if is_of_scrapes { String::new() } else { series.to_string() };
            let labels = Labels::from_pairs([(METRIC_NAME, metric), ("job", "shop"), ("series", &series)]);
            add_labels(self.head, self.replica, &labels, times.clone().step_by(INTERVAL as usize), value);
        }
    }

    /// Sends scrapes without the first `stuck` numbers.
    fn scrape(&self, stuck: usize, times: std::ops::RangeInclusive<i64>) {
        self.send("up", 0..1, times.clone());
        self.send("requests", stuck..10, times);
    }

    /// Sends a failed scrape without the stale markers of the first `stuck` numbers.
    fn fail(&self, stuck: usize, time: i64) {
        self.send_value("up", 0..1, time..=time, 0.0);
        self.send_value("requests", stuck..10, time..=time, f64::from_bits(STALE_NAN_BITS));
    }
}

/// Returns an agent and a member that have worked since the time `first`, up to [`STUCK`].
fn started(head: &Head, first: i64) -> (Agent<'_>, Deliveries) {
    let agent = Agent { head, replica: "a" };
    agent.scrape(0, first..=STUCK);
    let deliveries = deliveries();
    announced(&deliveries, head, STUCK + 1_000);
    (agent, deliveries)
}

/// Lets agents send the scrapes of some seconds after [`STUCK`], each without some numbers. Returns the backlog after each scrape.
fn run(
    deliveries: &Deliveries,
    agents: &[(&Agent<'_>, usize)],
    seconds: std::ops::RangeInclusive<i64>,
) -> Vec<Option<i64>> {
    let scrape = |second: i64| {
        let time = STUCK + second * 1_000;
        agents.iter().for_each(|(agent, stuck)| agent.scrape(*stuck, time..=time));
        announced(deliveries, agents[0].0.head, time + 1_000).unwrap().backlog_after
    };
    seconds.step_by(15).map(scrape).collect()
}

#[test]
fn rules_wait_until_all_series_of_a_stuck_queue_have_caught_up() {
    let head = Head::new(0);
    let (agent, deliveries) = started(&head, 0);
    assert_eq!(run(&deliveries, &[(&agent, 2)], 15..=45), [None, None, Some(STUCK)]);
    assert_eq!(run(&deliveries, &[(&agent, 2)], 60..=120), [Some(STUCK); 5]);
    let end = STUCK + 2 * MINUTE;
    agent.send("requests", 0..1, STUCK..=end);
    assert_eq!(announced(&deliveries, &head, end + 2_000).unwrap().backlog_after, Some(STUCK));
    agent.send("requests", 1..2, STUCK..=end);
    assert_eq!(announced(&deliveries, &head, end + 3_000).unwrap().backlog_after, None);
    assert!(late_minutes(&deliveries).is_empty());
}

#[test]
fn a_queue_that_is_stuck_for_longer_than_rules_wait_has_a_late_backlog_until_its_last_part() {
    let head = Head::new(0);
    let (agent, deliveries) = started(&head, 0);
    run(&deliveries, &[(&agent, 1)], 15..=270);
    assert_eq!(run(&deliveries, &[(&agent, 1)], 285..=300), [Some(STUCK), None]);
    run(&deliveries, &[(&agent, 1)], 315..=900);
    agent.send("requests", 0..1, STUCK..=STUCK + MINUTE);
    run(&deliveries, &[(&agent, 1)], 915..=1_020);
    assert_eq!(late_minutes(&deliveries), [[20, 35]]);
    agent.send("requests", 0..1, STUCK..=STUCK + 17 * MINUTE);
    run(&deliveries, &[(&agent, 0)], 1_035..=1_035);
    assert_eq!(late_minutes(&deliveries), [[20, 37]]);
    assert_eq!(run(&deliveries, &[(&agent, 1)], 1_050..=1_080).pop(), Some(Some(STUCK + 1_035_000)));
}

#[test]
fn after_a_wait_in_vain_rules_do_not_wait_for_the_next_stuck_queue() {
    for has_returned in [false, true] {
        let head = Head::new(0);
        let (agent, deliveries) = started(&head, 0);
        run(&deliveries, &[(&agent, 1)], 15..=120);
        run(&deliveries, &[(&agent, usize::from(!has_returned))], 135..=600);
        assert!(late_minutes(&deliveries).is_empty());
        assert_eq!(run(&deliveries, &[(&agent, 2)], 615..=720), [None; 8]);
        agent.send("requests", 1..2, STUCK + 10 * MINUTE..=STUCK + 12 * MINUTE);
        run(&deliveries, &[(&agent, 1)], 735..=735);
        assert_eq!(late_minutes(&deliveries), [[30, 32]]);
    }
}

#[test]
fn the_stuck_queue_of_a_new_sender_is_reported_if_it_is_over_a_minute_late() {
    for (seconds, expected) in [(60, &[][..]), (120, &[[20, 22]])] {
        let head = Head::new(0);
        let (agent, deliveries) = started(&head, STUCK - 2 * MINUTE);
        assert!(run(&deliveries, &[(&agent, 1)], 15..=seconds).iter().all(Option::is_none));
        agent.send("requests", 0..1, STUCK..=STUCK + seconds * 1_000);
        run(&deliveries, &[(&agent, 0)], seconds + 15..=seconds + 15);
        assert_eq!(late_minutes(&deliveries), expected);
    }
}

#[test]
fn a_replica_answers_for_a_stuck_queue_unless_it_has_one_too() {
    for (stuck, expected) in [(0, None), (1, Some(STUCK))] {
        let head = Head::new(0);
        let replica = Agent { head: &head, replica: "b" };
        replica.scrape(0, 0..=STUCK);
        let (agent, deliveries) = started(&head, 0);
        assert_eq!(run(&deliveries, &[(&agent, 1), (&replica, stuck)], 15..=120).pop(), Some(expected));
        [&agent, &replica].iter().for_each(|one| one.scrape(0, STUCK..=STUCK + 2 * MINUTE));
        assert_eq!(run(&deliveries, &[(&agent, 0), (&replica, 0)], 135..=135), [None]);
        assert!(late_minutes(&deliveries).is_empty());
    }
}

#[test]
fn rules_do_not_wait_for_a_dropped_metric() {
    let head = Head::new(0);
    let (agent, deliveries) = started(&head, 0);
    agent.send("other", 0..1, 0..=STUCK + 10 * MINUTE);
    assert_eq!(run(&deliveries, &[(&agent, 10)], 15..=600), [None; 40]);
    assert_eq!(
        run(&deliveries, &[(&agent, 10)], 615..=645).pop(),
        Some(Some(STUCK + 10 * MINUTE)),
        "the next queue is awaited"
    );
}

#[test]
fn series_with_their_own_times_and_those_that_end_with_a_restart_are_not_awaited() {
    let head = Head::new(0);
    let (agent, deliveries) = started(&head, 0);
    agent.send("with_timestamp", 0..1, 500..=STUCK + 2 * MINUTE);
    assert_eq!(run(&deliveries, &[(&agent, 1)], 30..=240), [None; 15]);
}

#[test]
fn series_that_end_with_a_restart_between_two_scrapes_are_not_awaited() {
    for (added, expected) in [(1.0, Some(STUCK)), (9.0, None)] {
        let head = Head::new(0);
        let (agent, deliveries) = started(&head, 0);
        for (metric, value) in [("scrape_samples_post_metric_relabeling", 9.0), ("scrape_series_added", added)] {
            agent.send_value(metric, 0..1, STUCK..=STUCK + MINUTE, value);
        }
        agent.scrape(1, STUCK..=STUCK + MINUTE);
        assert_eq!(announced(&deliveries, &head, STUCK + MINUTE).unwrap().backlog_after, expected);
    }
}

#[test]
fn a_failed_scrape_does_not_end_the_wait() {
    let head = Head::new(0);
    let (agent, deliveries) = started(&head, 0);
    run(&deliveries, &[(&agent, 5)], 15..=60);
    agent.fail(5, STUCK + 75_000);
    assert_eq!(announced(&deliveries, &head, STUCK + 76_000).unwrap().backlog_after, Some(STUCK));
    assert_eq!(run(&deliveries, &[(&agent, 5)], 90..=120), [Some(STUCK); 3]);
}

#[test]
fn a_queue_that_is_stuck_after_failed_scrapes_is_reported() {
    for minutes in [1, 10] {
        let head = Head::new(0);
        let (agent, deliveries) = started(&head, 0);
        agent.fail(0, STUCK + INTERVAL);
        let recovered = STUCK + minutes * MINUTE;
        agent.send_value("up", 0..1, STUCK + 2 * INTERVAL..=recovered - INTERVAL, 0.0);
        let second = minutes * 60;
        // The first number never returns.
        assert_eq!(run(&deliveries, &[(&agent, 2)], second..=second + 120), [None; 9]);
        assert!(late_minutes(&deliveries).is_empty());
        agent.send("requests", 1..2, recovered..=recovered + 2 * MINUTE);
        run(&deliveries, &[(&agent, 1)], second + 135..=second + 135);
        assert_eq!(late_minutes(&deliveries), [[19 + minutes, 22 + minutes]]);
    }
}

#[tokio::test]
async fn a_queue_that_is_stuck_after_a_failed_scrape_is_reported_hours_later_by_the_next_member() {
    let head = Head::new(0);
    let (agent, old) = started(&head, 0);
    agent.fail(0, STUCK + INTERVAL);
    assert!(run(&old, &[(&agent, 2)], 30..=180).iter().all(Option::is_none));
    let end = STUCK + 120 * MINUTE;
    let new = restart(old, end).await;
    agent.scrape(2, STUCK + 195_000..=end);
    announced(&new, &head, end);
    assert!(late_minutes(&new).is_empty());
    agent.send("requests", 0..2, STUCK + 2 * INTERVAL..=end);
    announced(&new, &head, end + 1_000);
    assert_eq!(late_minutes(&new), [[20, 140]]);
}

#[test]
fn a_sender_is_steady_although_the_newest_scrape_is_in_a_young_series() {
    let head = Head::new(0);
    let (agent, deliveries) = started(&head, 0);
    agent.send("scrape_duration_seconds", 0..1, STUCK - MINUTE..=STUCK + MINUTE);
    assert_eq!(announced(&deliveries, &head, STUCK + MINUTE).unwrap().backlog_after, Some(STUCK));
}

#[test]
fn rules_wait_after_a_failed_scrape_if_the_target_has_the_same_series() {
    let failed = STUCK + INTERVAL;
    for (samples, added, expected) in [(20.0, 0.0, Some(failed)), (18.0, 0.0, None), (20.0, 2.0, None)] {
        let head = Head::new(0);
        let (agent, deliveries) = started(&head, 0);
        agent.fail(0, failed);
        let metrics = [("scrape_samples_post_metric_relabeling", 20.0, samples), ("scrape_series_added", 0.0, added)];
        for (metric, before, after) in metrics {
            agent.send_value(metric, 0..1, STUCK..=STUCK, before);
            agent.send_value(metric, 0..1, failed + INTERVAL..=STUCK + MINUTE, after);
        }
        agent.scrape(1, failed + INTERVAL..=STUCK + MINUTE);
        assert_eq!(announced(&deliveries, &head, STUCK + MINUTE).unwrap().backlog_after, expected);
    }
}

#[test]
fn rules_do_not_wait_for_a_single_series() {
    let head = Head::new(0);
    let (agent, deliveries) = started(&head, 0);
    let labels = Labels::from_pairs([(METRIC_NAME, "single"), ("job", "shop")]);
    let send = |until: i64| add_labels(&head, "a", &labels, (0..=until).step_by(INTERVAL as usize), 1.0);
    send(STUCK);
    assert_eq!(run(&deliveries, &[(&agent, 0)], 15..=120), [None; 8]);
    assert_eq!(unanswered(&deliveries, &head, 120), [Some(STUCK); 2]);
    send(STUCK + 2 * MINUTE);
    run(&deliveries, &[(&agent, 0)], 135..=135);
    assert_eq!(late_minutes(&deliveries), [[20, 22]]);
}

/// Returns the times that are announced like those of silent agents, some seconds after [`STUCK`].
fn unanswered(deliveries: &Deliveries, head: &Head, second: i64) -> [Option<i64>; 2] {
    let info = announced(deliveries, head, STUCK + second * 1_000 + 2_000).unwrap();
    [info.unanswered_since, info.last_silence]
}

#[test]
fn stragglers_for_which_rules_do_not_wait_count_like_a_silent_agent_for_an_hour() {
    let head = Head::new(0);
    let (agent, deliveries) = started(&head, 0);
    run(&deliveries, &[(&agent, 1)], 15..=285);
    assert_eq!(unanswered(&deliveries, &head, 285), [None; 2]);
    run(&deliveries, &[(&agent, 1)], 300..=600);
    assert_eq!(unanswered(&deliveries, &head, 600), [Some(STUCK); 2]);
    run(&deliveries, &[(&agent, 2)], 615..=645);
    let second = Some(STUCK + 10 * MINUTE);
    for member in [&deliveries, &super::deliveries()] {
        assert_eq!(unanswered(member, &head, 645), [Some(STUCK), second]);
    }
    run(&deliveries, &[(&agent, 2)], 660..=3_600);
    assert_eq!(unanswered(&deliveries, &head, 3_600), [second; 2]);
}

#[test]
fn a_replica_or_relabelling_answers_for_stragglers_also_after_a_restart() {
    for has_replica in [true, false] {
        let head = Head::new(0);
        let (agent, deliveries) = started(&head, 0);
        if has_replica {
            let replica = Agent { head: &head, replica: "b" };
            replica.scrape(0, 0..=STUCK);
            run(&deliveries, &[(&agent, 1), (&replica, 0)], 15..=600);
        } else {
            agent.send("other", 0..1, 0..=STUCK + 10 * MINUTE);
            run(&deliveries, &[(&agent, 10)], 15..=600);
        }
        for member in [&deliveries, &super::deliveries()] {
            assert_eq!(unanswered(member, &head, 600), [None; 2], "{has_replica}");
        }
    }
}

#[tokio::test]
async fn each_part_of_a_queue_that_was_stuck_for_hours_is_reported_once_by_the_next_member() {
    let head = Head::new(0);
    let (agent, first) = started(&head, 0);
    run(&first, &[(&agent, 1)], 15..=315);
    agent.scrape(1, STUCK..=STUCK + 120 * MINUTE);
    agent.send("requests", 0..1, STUCK..=STUCK + MINUTE);
    let second = restart(first, STUCK).await;
    run(&second, &[(&agent, 1)], 7_200..=7_260);
    assert_eq!(late_minutes(&second), [[20, 140]]);
    assert_eq!(unanswered(&second, &head, 7_260), [Some(STUCK + MINUTE); 2]);
    let third = restart(second, STUCK).await;
    run(&third, &[(&agent, 1)], 7_275..=7_320);
    assert_eq!(late_minutes(&third), [[20, 140]]);
    agent.send("requests", 0..1, STUCK..=STUCK + 122 * MINUTE);
    run(&third, &[(&agent, 0)], 7_335..=7_335);
    assert_eq!(late_minutes(&third), [[20, 142]]);
    assert_eq!(unanswered(&third, &head, 7_335), [None; 2]);
}

#[test]
fn an_outage_that_begins_within_a_scrape_leaves_no_late_backlog() {
    let head = Head::new(0);
    let (agent, deliveries) = started(&head, 0);
    run(&deliveries, &[(&agent, 5)], 15..=15);
    (30..600).step_by(15).for_each(|second| assert_eq!(unanswered(&deliveries, &head, second), [None; 2]));
    agent.scrape(0, STUCK..=STUCK + 10 * MINUTE);
    run(&deliveries, &[(&agent, 0)], 615..=645);
    assert!(late_minutes(&deliveries).is_empty());
}
