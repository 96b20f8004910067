//! Tests the backlogs of new senders and targets.

use super::*;
use std::ops::RangeInclusive;

/// Returns a member that runs before the sender delivers. The scrapes before the minute 2 are history.
fn running(head: &Head) -> Deliveries {
    started_at(head, 2)
}

fn started_at(head: &Head, minute: i64) -> Deliveries {
    let deliveries = starting(minute);
    announced(&deliveries, head, minute * MINUTE);
    deliveries
}

/// Returns the times of scrapes every 15 seconds.
fn quarters(range: RangeInclusive<i64>) -> impl Iterator<Item = i64> {
    (range.start() * MINUTE..=range.end() * MINUTE).step_by(15_000)
}

#[test]
fn the_backlog_of_a_new_sender_is_late_but_a_pause_or_its_usual_delay_is_none() {
    for (delay, parts, expected) in [
        (0, vec![(3..=8, 8)], vec![[2, 8]]),
        (0, vec![(3..=4, 8), (5..=9, 9), (10..=10, 10)], vec![[2, 9]]),
        (0, vec![(3..=20, 20)], vec![[2, 20]]),
        (0, vec![(8..=8, 8), (9..=9, 9)], vec![]),
        // Only its first delivery is reported, and the two minutes after it.
        (5, vec![(3..=3, 8), (4..=4, 9), (5..=5, 10), (6..=6, 11)], vec![[1, 8]]),
        // The new scrapes arrive first, and may make the sender steady.
        (0, vec![(8..=8, 8), (3..=7, 9)], vec![[2, 9]]),
        (0, vec![(7..=7, 7), (8..=8, 8), (9..=9, 9), (13..=13, 13), (17..=17, 17), (3..=6, 18)], vec![[2, 18]]),
    ] {
        let head = Head::new(0);
        let deliveries = running(&head);
        add(&head, "up", minutes(0..=2), 1.0);
        announced(&deliveries, &head, (2 + delay) * MINUTE);
        announced(&deliveries, &head, 7 * MINUTE);
        for (scrapes, minute) in parts.clone() {
            add(&head, "up", minutes(scrapes), 1.0);
            announced(&deliveries, &head, minute * MINUTE);
        }
        assert_eq!(late_minutes(&deliveries), expected, "{parts:?}");
    }
}

#[test]
fn scrapes_from_before_the_first_start_are_history() {
    for is_starting in [false, true] {
        let head = Head::new(0);
        let deliveries = if is_starting { starting(10) } else { started_at(&head, 10) };
        for part in [0..=2, 3..=6, 7..=10] {
            let times = TimeRange::new(part.start() * MINUTE, part.end() * MINUTE);
            deliveries.note_early_scrapes(&[Sampled { times, ..add(&head, "up", minutes(part), 1.0) }], 10 * MINUTE);
            announced(&deliveries, &head, 10 * MINUTE);
        }
        assert!(late_minutes(&deliveries).is_empty(), "{is_starting}");
    }
}

#[test]
fn a_member_that_starts_or_gets_slots_during_the_cut_finds_the_backlog() {
    let half = Slots::owned_by("one", ["two"], 1);
    for earlier in [Slots::default(), half] {
        let head = Head::new(0);
        let deliveries = starting(0);
        let scrape = |until: i64| {
            for job in 0..10 {
                add_of_job(&head, ["up", &job.to_string()], quarters(0..=until), 1.0);
            }
        };
        scrape(2);
        deliveries.round(&head, earlier, 2 * MINUTE);
        announced(&deliveries, &head, 8 * MINUTE - 10_000);
        scrape(8);
        announced(&deliveries, &head, 8 * MINUTE);
        assert_eq!(late_minutes(&deliveries), [[2, 8]]);
    }
}

#[test]
fn a_backlog_that_arrives_before_the_first_round_is_late() {
    for minute in [8, 20] {
        let head = Head::new(0);
        let deliveries = starting(0);
        add(&head, "up", minutes(0..=2), 1.0);
        let times = TimeRange::new(3 * MINUTE, minute * MINUTE);
        let up = Sampled { times, ..add(&head, "up", minutes(3..=minute), 1.0) };
        deliveries.note_early_scrapes(&[up], minute * MINUTE);
        announced(&deliveries, &head, minute * MINUTE);
        assert_eq!(late_minutes(&deliveries), [[2, minute]]);
    }
}

#[test]
fn the_backlog_of_one_agent_is_late_unless_its_replica_has_reached_the_target() {
    for (cut_off, other, up_of_other, is_late) in [
        (["", "node", "a"], ["", "node", "b"], 1.0, true),
        (["a", "node", "a"], ["b", "node", "b"], 1.0, true),
        (["a", "node", "both"], ["b", "node", "both"], 1.0, false),
        (["a", "node", "both"], ["b", "node", "both"], 0.0, true),
    ] {
        // The other agent may make the sender steady meanwhile.
        for end in [8, 20] {
            let head = Head::new(0);
            let deliveries = running(&head);
            for minute in 1..=end {
                add_target(&head, cut_off, minutes(0..=minute.min(2)), 1.0);
                add_target(&head, other, minutes(0..=minute), up_of_other);
                announced(&deliveries, &head, minute * MINUTE);
            }
            add_target(&head, cut_off, minutes(0..=end), 1.0);
            announced(&deliveries, &head, end * MINUTE);
            assert_eq!(late_minutes(&deliveries), Vec::from_iter(is_late.then_some([2, end])), "{cut_off:?} {end}");
        }
    }
}

#[test]
fn two_replicas_that_deliver_together_do_not_answer_for_each_other() {
    let head = Head::new(0);
    let deliveries = running(&head);
    for minute in [2, 8] {
        for replica in ["a", "b"] {
            add_target(&head, [replica, "node", "both"], quarters(0..=minute), 1.0);
        }
        announced(&deliveries, &head, minute * MINUTE);
    }
    assert_eq!(late_minutes(&deliveries), [[2, 8]]);
}

#[test]
fn a_refusal_covers_only_the_scrapes_that_were_not_late_yet() {
    for (refused, expected) in [(3, vec![]), (7, vec![[2, 8]])] {
        let head = Head::new(0);
        let deliveries = running(&head);
        let up = add(&head, "up", minutes(0..=2), 1.0);
        announced(&deliveries, &head, 2 * MINUTE);
        for minute in refused..=7 {
            let times = TimeRange::new(3 * MINUTE, 3 * MINUTE);
            let request = [Sampled { external: up.external.clone(), key: up.key.clone(), times }];
            deliveries.note_backlog(&request, Slots::ALL, minute * MINUTE);
            announced(&deliveries, &head, minute * MINUTE);
        }
        add(&head, "up", minutes(3..=8), 1.0);
        announced(&deliveries, &head, 8 * MINUTE);
        assert_eq!(late_minutes(&deliveries), expected, "{refused}");
    }
}

#[test]
fn rules_wait_for_the_other_series_of_a_late_backlog() {
    let head = Head::new(0);
    let deliveries = running(&head);
    let backlog = |up: i64, errors: i64| {
        add(&head, "up", quarters(0..=up), 1.0);
        add(&head, "errors", quarters(0..=errors), 1.0);
        announced(&deliveries, &head, up * MINUTE).unwrap().backlog_after.map(|time| time / MINUTE)
    };
    assert_eq!([backlog(0, 0), backlog(2, 2)], [None; 2]);
    assert_eq!([backlog(8, 2), backlog(9, 5), backlog(10, 10)], [Some(2), Some(5), None]);
}

#[test]
fn a_slow_import_causes_no_warning() {
    // The member may have got further slots after the first request.
    for earlier in [Slots::ALL, Slots::owned_by("one", ["two"], 1)] {
        let head = Head::new(0);
        let deliveries = starting(0);
        deliveries.round(&head, earlier, 0);
        for (delivered, minute) in [(0, 5), (1, 8), (5, 9)] {
            add(&head, "up", quarters(0..=delivered), 1.0);
            add(&head, "ended", quarters(0..=delivered.min(1)), 1.0);
            assert_eq!(announced(&deliveries, &head, minute * MINUTE).unwrap().backlog_after, None, "{minute}");
        }
    }
}

#[test]
fn the_backlog_of_a_new_sender_is_late_after_its_series_have_left_the_memory() {
    let head = Head::new(0);
    let deliveries = running(&head);
    add(&head, "up", minutes(0..=2), 1.0);
    announced(&deliveries, &head, 2 * MINUTE);
    let head = Head::new(0);
    announced(&deliveries, &head, 200 * MINUTE);
    add(&head, "up", minutes(100..=210), 1.0);
    announced(&deliveries, &head, 210 * MINUTE);
    assert_eq!(late_minutes(&deliveries), [[99, 210]]);
}

#[tokio::test]
async fn a_backlog_that_a_member_has_accepted_just_before_its_end_is_late() {
    for (resumed, expected) in [(2, vec![[2, 8]]), (8, vec![])] {
        let head = Head::new(0);
        let deliveries = running(&head);
        for minute in 0..8 {
            add(&head, "up", minutes(0..=minute.min(2)), 1.0);
            announced(&deliveries, &head, minute * MINUTE);
        }
        let segment = Head::new(0);
        for head in [&head, &segment] {
            add(head, "up", minutes(resumed.max(3)..=8), 1.0);
        }
        let deliveries = restart(deliveries, 8 * MINUTE).await;
        deliveries.unseen.lock().add_segment(&segment, 0, 8 * MINUTE);
        announced(&deliveries, &head, 8 * MINUTE);
        assert_eq!(late_minutes(&deliveries), expected, "{resumed}");
    }
}

#[test]
fn a_backlog_lasts_until_the_sender_is_on_time_but_a_higher_delay_ends_it_too() {
    for (final_delay, end) in [(0, 11), (2, 11)] {
        let head = Head::new(0);
        let deliveries = running(&head);
        // From minute 2 to 5, it is cut off. Then it delivers three scrapes in the time of two.
        for step in 0..56 {
            let scrape = match step {
                0..20 => step.min(8),
                _ => (8 + (step - 20) * 3 / 2).min(step - final_delay),
            };
            add(&head, "up", (0..=scrape).map(|number| number * 15_000), 1.0);
            announced(&deliveries, &head, step * 15_000);
        }
        assert_eq!(late_minutes(&deliveries), [[2, end]], "{final_delay}");
    }
}

#[test]
fn the_backlog_of_one_queue_is_late() {
    let head = Head::new(0);
    let deliveries = running(&head);
    for minute in 0..=8 {
        add(&head, "up", minutes(0..=minute), 1.0);
        add(&head, "scrape_series_added", minutes(0..=if minute < 8 { minute.min(2) } else { 8 }), 1.0);
        announced(&deliveries, &head, minute * MINUTE);
    }
    assert_eq!(late_minutes(&deliveries), [[2, 8]]);
}

#[test]
fn a_sender_that_is_always_late_is_reported_only_at_first_and_causes_no_warning() {
    let head = Head::new(0);
    let deliveries = starting(0);
    for minute in 2..10 {
        add(&head, "up", quarters(0..=minute), 1.0);
        assert_eq!(announced(&deliveries, &head, (minute + 2) * MINUTE).unwrap().backlog_after, None);
    }
    assert_eq!(late_minutes(&deliveries), [[2, 6]]);
}

#[test]
fn a_job_that_pushes_its_scrapes_at_the_end_of_each_run_is_reported_once_and_causes_no_warning() {
    let head = Head::new(0);
    let deliveries = started_at(&head, 0);
    for minute in 1..40 {
        if minute % 10 == 3 {
            add(&head, "up", quarters(minute - 3..=minute), 1.0);
        }
        assert_eq!(announced(&deliveries, &head, minute * MINUTE).and_then(|info| info.backlog_after), None);
    }
    assert_eq!(late_minutes(&deliveries), [[0, 3]]);
}

#[test]
fn a_cut_of_under_a_minute_is_late_but_a_slow_scrape_is_not() {
    for (late_by, is_late) in [(15, false), (45, true)] {
        let head = Head::new(0);
        let deliveries = started_at(&head, 0);
        for second in (0..600).step_by(15).filter(|second| !(300..300 + late_by).contains(second)) {
            add(&head, "up", (0..=second * 1_000).step_by(15_000), 1.0);
            announced(&deliveries, &head, second * 1_000);
        }
        assert_eq!(late_minutes(&deliveries), Vec::from_iter(is_late.then_some([4, 5])), "{late_by}");
    }
}

#[tokio::test]
async fn an_agent_that_is_cut_off_from_its_start_has_a_late_backlog() {
    for (has_steady_sender, is_restarted) in [(false, false), (false, true), (true, false), (true, true)] {
        let head = Head::new(0);
        let mut deliveries = started_at(&head, 0);
        for minute in 0..=40 {
            if has_steady_sender {
                add_target(&head, ["", "node", "old"], minutes(0..=minute), 1.0);
            }
            if minute == 35 && is_restarted {
                deliveries = restart(deliveries, minute * MINUTE).await;
            }
            if minute == 40 {
                add_target(&head, ["", "node", "new"], quarters(30..=40), 1.0);
            }
            announced(&deliveries, &head, minute * MINUTE);
        }
        assert_eq!(late_minutes(&deliveries), [[29, 40]], "{has_steady_sender} {is_restarted}");
    }
}

#[test]
fn a_slow_first_backlog_is_reported_until_its_end() {
    let head = Head::new(0);
    let deliveries = started_at(&head, 0);
    // From the minute 4 on, it delivers three scrapes in the time of two.
    for step in 16..80 {
        add(&head, "up", (0..=step.min((step - 16) * 3 / 2)).map(|number| number * 15_000), 1.0);
        announced(&deliveries, &head, step * 15_000);
    }
    assert_eq!(late_minutes(&deliveries), [[0, 11]]);
}

#[test]
fn a_cut_is_late_also_if_it_is_shorter_than_the_history_before_it() {
    let head = Head::new(0);
    let deliveries = started_at(&head, 10);
    for (delivered, time) in [(10, 10), (13, 13)] {
        add(&head, "up", quarters(0..=delivered), 1.0);
        announced(&deliveries, &head, time * MINUTE);
    }
    assert_eq!(late_minutes(&deliveries), [[10, 13]]);
}

#[test]
fn a_backlog_is_late_also_hours_after_the_scrapes_have_resumed() {
    let head = Head::new(0);
    let deliveries = started_at(&head, 0);
    for minute in (0..=2).chain(8..=150) {
        add(&head, "up", minutes(minute..=minute), 1.0);
        announced(&deliveries, &head, minute * MINUTE);
    }
    add(&head, "up", minutes(3..=7), 1.0);
    announced(&deliveries, &head, 150 * MINUTE);
    assert_eq!(late_minutes(&deliveries), [[2, 150]]);
}

#[test]
fn the_new_targets_in_a_backlog_for_which_rules_have_waited_are_not_late() {
    for (returns, has_left_memory) in [(40, false), (400, true)] {
        let mut head = Head::new(0);
        let deliveries = started_at(&head, 0);
        for minute in 0..returns {
            if minute <= 20 {
                add_target(&head, ["", "node", "old"], minutes(0..=minute), 1.0);
            }
            if minute == 200 && has_left_memory {
                head = Head::new(0);
            }
            announced(&deliveries, &head, minute * MINUTE);
        }
        // The queue of the new target is a round behind.
        for (round, (instance, scrapes)) in
            [("old", 20..=25), ("old", 25..=returns), ("new", 30..=returns)].into_iter().enumerate()
        {
            add_target(&head, ["", "node", instance], minutes(scrapes), 1.0);
            announced(&deliveries, &head, returns * MINUTE + round as i64 * 1_000);
        }
        assert!(late_minutes(&deliveries).is_empty(), "{returns}");
    }
}

#[test]
fn rules_do_not_wait_for_the_rest_of_one_new_agent_of_a_steady_sender() {
    let head = Head::new(0);
    let deliveries = started_at(&head, 0);
    add(&head, "ended", minutes(0..=32), 1.0);
    for step in 0..4 * 60 {
        add_target(&head, ["a", "node", "old"], std::iter::once(step * 15_000), 1.0);
        // From the minute 34 on, it delivers two scrapes in the time of one.
        add_target(&head, ["a", "node", "new"], (120..=step.min(2 * step - 152)).map(|one| one * 15_000), 1.0);
        assert_eq!(announced(&deliveries, &head, step * 15_000).unwrap().backlog_after, None, "{step}");
    }
    assert_eq!(late_minutes(&deliveries), [[29, 37]]);
}

#[test]
fn the_backlog_of_a_target_that_has_moved_to_a_new_agent_is_late() {
    let head = Head::new(0);
    let deliveries = started_at(&head, 0);
    for minute in 0..=30 {
        add_target(&head, ["", "node", "old"], minutes(minute..=minute), 1.0);
        match minute {
            ..20 => add_target(&head, ["", "node", "moved"], minutes(minute..=minute), 1.0),
            20 => add_target(&head, ["", "node", "moved"], minutes(20..=20), f64::from_bits(STALE_NAN_BITS)),
            30 => add_target(&head, ["", "node", "moved"], minutes(21..=30), 1.0),
            _ => {}
        }
        announced(&deliveries, &head, minute * MINUTE);
    }
    assert_eq!(late_minutes(&deliveries), [[20, 30]]);
}

#[test]
fn the_backlog_of_a_queue_that_is_stuck_from_its_start_is_late() {
    let head = Head::new(0);
    let deliveries = started_at(&head, 0);
    for minute in 1..=8 {
        add(&head, "up", minutes(1..=minute), 1.0);
        if minute == 8 {
            add(&head, "scrape_series_added", minutes(1..=8), 1.0);
        }
        announced(&deliveries, &head, minute * MINUTE);
    }
    assert_eq!(late_minutes(&deliveries), [[0, 8]]);
}

#[test]
fn the_backlog_of_a_target_that_has_ended_before_its_first_delivery_is_late() {
    let head = Head::new(0);
    let deliveries = started_at(&head, 0);
    add(&head, "up", quarters(1..=2), 1.0);
    announced(&deliveries, &head, 5 * MINUTE);
    assert_eq!(late_minutes(&deliveries), [[0, 5]]);
}

#[test]
fn slow_scrapes_and_stale_markers_are_no_backlog() {
    let head = Head::new(0);
    let deliveries = started_at(&head, 0);
    // The sender becomes steady in between.
    for time in (0..25 * MINUTE).step_by(5_000) {
        add_target(&head, ["", "node", "fast"], std::iter::once(time), 1.0);
        match time % MINUTE {
            45_000 => add_target(&head, ["", "snmp", "slow"], std::iter::once(time - 45_000), 1.0),
            0 if time < 5 * MINUTE => add_target(&head, ["", "pods", "ends"], std::iter::once(time), 1.0),
            _ => {}
        }
        if time == 6 * MINUTE + 10_000 {
            add_target(&head, ["", "pods", "ends"], minutes(5..=5), f64::from_bits(STALE_NAN_BITS));
        }
        announced(&deliveries, &head, time);
    }
    assert!(late_minutes(&deliveries).is_empty(), "{:?}", late_minutes(&deliveries));
}

#[test]
fn a_new_target_that_times_out_after_a_minute_is_no_backlog() {
    let head = Head::new(0);
    let deliveries = started_at(&head, 0);
    for minute in 1..5 {
        add(&head, "up", minutes(minute..=minute), 0.0);
        announced(&deliveries, &head, (minute + 1) * MINUTE + 6_000);
    }
    assert!(late_minutes(&deliveries).is_empty());
}

#[test]
fn a_target_whose_fast_clock_is_corrected_is_not_new() {
    let head = Head::new(0);
    let deliveries = started_at(&head, 0);
    for minute in 0..10 {
        let ahead = if minute < 8 { 30_000 } else { 0 };
        add_target(&head, ["", "node", "right"], minutes(minute..=minute), 1.0);
        add_target(&head, ["", "node", "fast"], std::iter::once(minute * MINUTE + ahead), 1.0);
        announced(&deliveries, &head, minute * MINUTE);
    }
    assert!(late_minutes(&deliveries).is_empty());
}

/// Lets a steady sender deliver up to a minute. Then some targets deliver their scrapes up to the minute 40, and the member stops at once.
/// Returns the next member and its series, with the last segment.
fn stopped_after(steady_until: i64, last_request: &[([&str; 3], i64)]) -> (Deliveries, Head, Head) {
    let head = Head::new(0);
    let segment = Head::new(0);
    add_target(&head, ["a", "node", "old"], minutes(0..=steady_until), 1.0);
    add_target(&head, ["a", "node", "moved"], minutes(0..=19), 1.0);
    add_target(&head, ["a", "node", "moved"], minutes(20..=20), f64::from_bits(STALE_NAN_BITS));
    for (target, first) in last_request {
        for head in [&head, &segment] {
            add_target(head, *target, minutes(*first..=40), 1.0);
        }
    }
    (starting(0), head, segment)
}

#[test]
fn a_first_delivery_in_the_last_segment_is_late_unless_rules_have_waited_or_a_replica_has_answered() {
    let new = (["a", "node", "new"], 30);
    for (steady_until, last_request, expected) in [
        (40, vec![new], vec![[29, 41]]),
        (40, vec![(["a", "node", "moved"], 30)], vec![[20, 41]]),
        (40, vec![(["a", "node", "new"], 40)], vec![]),
        (40, vec![(["b", "node", "old"], 30)], vec![]),
        (29, vec![new], vec![]),
        (25, vec![(["a", "node", "old"], 26), new], vec![]),
    ] {
        let (deliveries, head, segment) = stopped_after(steady_until, &last_request);
        announced(&deliveries, &head, 41 * MINUTE);
        deliveries.unseen.lock().add_segment(&segment, 0, 40 * MINUTE);
        announced(&deliveries, &head, 41 * MINUTE);
        assert_eq!(late_minutes(&deliveries), expected, "{steady_until} {last_request:?}");
    }
}

#[tokio::test]
async fn a_backlog_in_the_last_segment_is_reported_by_only_one_start() {
    let (mut deliveries, head, segment) = stopped_after(40, &[(["a", "node", "new"], 30)]);
    for minute in [41, 50] {
        deliveries = restart(deliveries, minute * MINUTE).await;
        deliveries.unseen.lock().add_segment(&segment, 0, 40 * MINUTE);
        announced(&deliveries, &head, minute * MINUTE);
    }
    assert_eq!(late_minutes(&deliveries), [[29, 41]]);
}

#[test]
fn the_first_delivery_of_a_new_agent_during_a_start_is_late() {
    let (deliveries, head, _) = stopped_after(40, &[]);
    let labels = Labels::from_pairs([(METRIC_NAME, "up"), ("cluster", "west"), ("instance", "new"), ("job", "node")]);
    let times = TimeRange::new(30 * MINUTE, 41 * MINUTE);
    let request = [Sampled { times, ..add_labels(&head, "a", &labels, minutes(30..=41), 1.0) }];
    deliveries.note_early(&request);
    deliveries.note_early_scrapes(&request, 41 * MINUTE);
    announced(&deliveries, &head, 41 * MINUTE);
    assert_eq!(late_minutes(&deliveries), [[29, 41]]);
}

#[test]
fn a_reported_backlog_in_the_last_segments_does_not_hide_a_later_one() {
    let head = Head::new(0);
    let deliveries = starting(0);
    add(&head, "up", [0], 1.0);
    let sender = SenderInfo { late_backlogs: vec![TimeRange::new(0, 3 * MINUTE)], ..first_sender(&head, 0) };
    deliveries.late.adopt(&sender, 3 * MINUTE);
    for scrapes in [1..=3, 4..=6] {
        let segment = Head::new(0);
        add(&head, "up", minutes(scrapes.clone()), 1.0);
        add(&segment, "up", minutes(scrapes.clone()), 1.0);
        deliveries.unseen.lock().add_segment(&segment, 0, scrapes.end() * MINUTE);
    }
    announced(&deliveries, &head, 7 * MINUTE);
    assert_eq!(late_minutes(&deliveries), [[0, 7]]);
}

#[test]
fn two_replicas_do_not_answer_for_each_other_across_a_crash() {
    let head = Head::new(0);
    let segment = Head::new(0);
    let deliveries = starting(0);
    for head in [&head, &segment] {
        add_target(head, ["a", "node", "both"], quarters(2..=8), 1.0);
    }
    announced(&deliveries, &head, 8 * MINUTE);
    add_target(&head, ["b", "node", "both"], quarters(2..=8), 1.0);
    announced(&deliveries, &head, 8 * MINUTE);
    deliveries.unseen.lock().add_segment(&segment, 0, 8 * MINUTE);
    announced(&deliveries, &head, 8 * MINUTE);
    assert_eq!(late_minutes(&deliveries), [[1, 8]]);
}
