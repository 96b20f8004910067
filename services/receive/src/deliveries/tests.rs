//! Tests what a receiver announces about senders with given series.

mod newcomers;
mod refusals;
mod stragglers;

use super::times::DROPPED_AFTER;
use super::*;
use farview_head::point;
use farview_head::record::RecordWriter;
use farview_model::STALE_NAN_BITS;
use farview_objstore::{BucketConfig, BucketMetrics};

const MINUTE: i64 = 60_000;

fn deliveries() -> Deliveries {
    Deliveries::new(&farview_config::parse::<crate::Config>(Vec::<String>::new()).unwrap().tenants)
}

/// Returns a member before its first round. The receivers have first started at a minute.
fn starting(minute: i64) -> Deliveries {
    Deliveries { first_start: (minute * MINUTE).into(), ..deliveries() }
}

fn add(head: &Head, metric: &str, times: impl IntoIterator<Item = i64>, value: f64) -> Sampled {
    add_of_job(head, [metric, "node"], times, value)
}

fn add_of_job(head: &Head, [metric, job]: [&str; 2], times: impl IntoIterator<Item = i64>, value: f64) -> Sampled {
    add_series(head, ["a", "far west", metric, job], times, value)
}

fn add_series(
    head: &Head,
    [replica, cluster, metric, job]: [&str; 4],
    times: impl IntoIterator<Item = i64>,
    value: f64,
) -> Sampled {
    let labels = Labels::from_pairs([(METRIC_NAME, metric), ("cluster", cluster), ("job", job)]);
    add_labels(head, replica, &labels, times, value)
}

fn add_labels(
    head: &Head,
    replica: &str,
    labels: &Labels,
    times: impl IntoIterator<Item = i64>,
    value: f64,
) -> Sampled {
    let external = Labels::from_pairs([("prometheus_replica", replica), ("tenant_id", "t")]);
    let key = record::key(labels);
    let mut points = Vec::new();
    times.into_iter().for_each(|time| point::put_sample(&mut points, time, 0, value));
    let mut out = RecordWriter::new(&external);
    out.series(&key, &points);
    head.add(0, &out.finish(), Slots::ALL).unwrap();
    Sampled { external, key, times: TimeRange::EMPTY }
}

fn announced(deliveries: &Deliveries, head: &Head, now: i64) -> Option<SenderInfo> {
    deliveries.round(head, Slots::ALL, now);
    deliveries.announced(Slots::ALL).unwrap().pop()
}

#[test]
fn a_sender_is_steady_after_15_minutes_without_a_pause() {
    let head = Head::new(0);
    let deliveries = deliveries();
    add(&head, "up", [0, 1, 30, 31, 60].map(|minute| minute * MINUTE), 1.0);
    assert!(!announced(&deliveries, &head, 0).unwrap().is_steady);
    add(&head, "up", (61..=75).map(|minute| minute * MINUTE), 1.0);
    let info = announced(&deliveries, &head, 80 * MINUTE).unwrap();
    assert_eq!((info.is_steady, info.interval, info.last_scrape), (true, MINUTE, Some(75 * MINUTE)));
    assert_eq!(info.labels, Labels::from_pairs([("cluster", "far west"), ("tenant_id", "t")]));
    assert!(info.name.starts_with("far_west@"), "{}", info.name);
    add(&head, "up", [76 * MINUTE], f64::from_bits(STALE_NAN_BITS));
    let info = announced(&deliveries, &head, 80 * MINUTE).unwrap();
    assert_eq!((info.last_scrape, info.last_end), (None, Some(76 * MINUTE)));
}

#[test]
fn slow_jobs_and_stray_samples_do_not_hide_a_silence() {
    let head = Head::new(0);
    add(&head, "up", (4..=200).map(|scrape| scrape * MINUTE / 4), 1.0);
    add_of_job(&head, ["up", "slow"], (0..=10).map(|scrape| scrape * 5 * MINUTE), 1.0);
    add_of_job(&head, ["up", "slower"], (0..=5).map(|scrape| scrape * 10 * MINUTE), 1.0);
    add_of_job(&head, ["up", "stray"], [75 * MINUTE], 1.0);
    let info = announced(&deliveries(), &head, 52 * MINUTE).unwrap();
    assert_eq!((info.is_steady, info.interval, info.last_scrape), (true, MINUTE / 4, Some(50 * MINUTE)));
}

#[test]
fn the_next_scrape_is_that_of_any_target_and_a_start_waits_for_it() {
    let head = Head::new(0);
    let add_target = |instance: &str, second: i64, last: i64| {
        let labels = Labels::from_pairs([(METRIC_NAME, "up"), ("instance", instance), ("job", "node")]);
        add_labels(&head, "a", &labels, minutes(0..=last).map(|time| time + second * 1_000), 1.0);
    };
    let at = |second: i64| announced(&deliveries(), &head, 20 * MINUTE + second * 1_000).unwrap();
    add_target("first", 0, 20);
    assert_eq!(at(1).time_to_next_scrape(), MINUTE);
    add_target("next", 3, 19);
    assert_eq!(at(1).time_to_next_scrape(), 13_000);
    add_target("removed", 1, 18);
    assert_eq!(at(1).time_to_next_scrape(), 13_000);
    assert_eq!([15, 45].map(|second| at(second).backlog_after.is_some()), [false, true]);
}

#[test]
fn a_sender_stays_steady_when_its_targets_are_replaced() {
    let head = Head::new(0);
    add_of_job(&head, ["up", "old"], (0..=27).map(|minute| minute * MINUTE), 1.0);
    add_of_job(&head, ["up", "new"], (26..=35).map(|minute| minute * MINUTE), 1.0);
    assert_eq!(deliveries().announced(Slots::ALL), None, "a receiver that has just loaded its slots needs a round");
    let info = announced(&deliveries(), &head, 40 * MINUTE).unwrap();
    assert_eq!((info.is_steady, info.last_scrape), (true, Some(35 * MINUTE)));
}

#[test]
fn a_scrape_that_overtakes_the_backlog_counts_when_that_has_arrived_or_is_overdue() {
    let head = Head::new(0);
    let last = |minute: i64| announced(&deliveries(), &head, minute * MINUTE).unwrap().last_scrape;
    add(&head, "up", (0..=30).chain([34]).map(|minute| minute * MINUTE), 1.0);
    assert_eq!([34, 35].map(last), [Some(30 * MINUTE), Some(34 * MINUTE)]);
    add(&head, "up", (31..34).map(|minute| minute * MINUTE), 1.0);
    assert_eq!(last(34), Some(34 * MINUTE));
}

fn minutes(range: std::ops::RangeInclusive<i64>) -> impl Iterator<Item = i64> {
    range.map(|minute| minute * MINUTE)
}

#[test]
fn each_shard_is_a_sender_and_its_replicas_are_one() {
    let head = Head::new(0);
    for (pod, last) in [("k8s-0", 20), ("k8s-1", 40), ("k8s-shard-1-0", 30), ("k8s-shard-1-1", 25)] {
        add_series(&head, [pod, "west", "up", "node"], minutes(0..=last), 1.0);
    }
    let deliveries = deliveries();
    deliveries.round(&head, Slots::ALL, 40 * MINUTE);
    let [first, second] = &deliveries.announced(Slots::ALL).unwrap()[..] else { panic!("two senders are expected") };
    assert_eq!([first.last_scrape, second.last_scrape], [Some(40 * MINUTE), Some(30 * MINUTE)]);
    assert!(first.labels == second.labels && second.name.starts_with("west-shard-1@"), "{second:?}");
}

#[test]
fn series_with_their_own_cluster_belong_to_the_sender_with_which_they_stop() {
    let head = Head::new(0);
    add(&head, "up", minutes(0..=30), 1.0);
    for (cluster, last) in [("ended", 10), ("logs", 30), ("of another sender", 40)] {
        add_series(&head, ["a", cluster, "health", "search"], minutes(0..=last), 1.0);
    }
    let expected = Labels::from_pairs([("cluster", "logs"), ("job", "search"), ("tenant_id", "t")]);
    assert_eq!(announced(&deliveries(), &head, 40 * MINUTE).unwrap().other_labels, [expected]);
}

#[test]
fn an_outage_lasts_until_the_other_series_have_arrived_or_make_no_progress() {
    for is_delivered in [true, false] {
        let head = Head::new(0);
        let deliveries = deliveries();
        let backlog = |up: i64, errors: i64, minute: i64| {
            add(&head, "up", minutes(0..=up), 1.0);
            add(&head, "errors", minutes(0..=errors), 1.0);
            announced(&deliveries, &head, minute * MINUTE).unwrap().backlog_after.map(|time| time / MINUTE)
        };
        assert_eq!([backlog(30, 30, 50), backlog(51, 30, 51), backlog(52, 40, 52)], [None, Some(30), Some(40)]);
        match is_delivered {
            true => assert_eq!(backlog(53, 53, 53), None),
            false => assert_eq!([backlog(53, 40, 53), backlog(54, 40, 54)], [Some(40), None]),
        }
    }
}

#[test]
fn a_backlog_beside_new_scrapes_lasts_until_it_has_arrived_or_makes_no_progress() {
    for (is_oldest_first, delivered) in [(true, 40), (false, 40), (true, 20), (false, 20)] {
        let head = Head::new(0);
        let deliveries = deliveries();
        let scrape = |number: i64| add(&head, "up", [number * 15_000], 1.0);
        let complete_until = |number: i64| {
            let info = announced(&deliveries, &head, number * 15_000).unwrap();
            info.backlog_after.into_iter().chain(info.last_scrape).min().unwrap() / 15_000
        };
        (0..=100).for_each(|number| drop(scrape(number)));
        assert_eq!(complete_until(140), 100);
        for step in 0..delivered {
            scrape(141 + step);
            assert_eq!(complete_until(141 + step), if is_oldest_first { 100 + step } else { 100 }, "{step}");
            scrape(if is_oldest_first { 101 + step } else { 140 - step });
        }
        let is_behind = |step: &i64| {
            scrape(141 + delivered + step);
            complete_until(141 + delivered + step) <= 140
        };
        let waited = (0..20).take_while(is_behind).count() as i64 * 15_000;
        assert_eq!(waited, if delivered == 40 { 0 } else { DROPPED_AFTER }, "{is_oldest_first}");
    }
}

/// Returns the times of the late backlogs in minutes.
fn late_minutes(deliveries: &Deliveries) -> Vec<[i64; 2]> {
    let all = deliveries.late.announced().into_iter().flat_map(|info| info.late_backlogs);
    all.map(|times| [times.mint / MINUTE, times.maxt / MINUTE]).collect()
}

/// Lets a sender pause from minute 30 to 41, and go on until rules no longer wait for that time.
fn after_a_pause(head: &Head) -> Deliveries {
    let deliveries = deliveries();
    add(head, "up", minutes(0..=30), 1.0);
    announced(&deliveries, head, 40 * MINUTE);
    for minute in 41..=42 {
        add(head, "up", [minute * MINUTE], 1.0);
        announced(&deliveries, head, minute * MINUTE);
    }
    assert!(deliveries.outages.lock().0.is_empty() && late_minutes(&deliveries).is_empty());
    deliveries
}

#[test]
fn a_backlog_that_begins_after_the_wait_is_reported_until_its_last_part_has_arrived() {
    for replica in ["a", "b"] {
        let head = Head::new(0);
        let deliveries = after_a_pause(&head);
        for (scrapes, now, until) in [(31..=35, 42, 42), (36..=40, 43, 43), (36..=40, 44, 43)] {
            add_series(&head, [replica, "far west", "up", "node"], minutes(scrapes), 1.0);
            announced(&deliveries, &head, now * MINUTE + 1_000);
            assert_eq!(late_minutes(&deliveries), [[30, until]], "{replica}");
        }
        assert_eq!([44, 44 + 3 * 60].map(|minute| deliveries.late.problems(minute * MINUTE).len()), [1, 0]);
    }
}

/// Returns a new member that has read what an old one has stored.
async fn restart(old: Deliveries, now: i64) -> Deliveries {
    let folder = tempfile::tempdir().unwrap();
    let metrics = BucketMetrics::register(&mut Default::default());
    let bucket = BucketConfig::folder(folder.path().to_owned()).create(metrics).unwrap();
    let new = deliveries();
    for member in [&old, &old, &new] {
        member.late.sync(&bucket, now).await.unwrap();
    }
    assert!(old.late.is_stored() && new.late.is_stored());
    Deliveries { first_start: old.first_start, ..new }
}

#[tokio::test]
async fn gaps_and_late_backlogs_outlast_their_receiver() {
    let second = restart(after_a_pause(&Head::new(0)), 43 * MINUTE).await;
    let head = Head::new(0);
    add(&head, "up", minutes(31..=40), 1.0);
    announced(&second, &head, 600 * MINUTE);
    assert_eq!(late_minutes(&restart(second, 1_000_000 * MINUTE).await), [[30, 600]]);
}

#[test]
fn series_with_their_own_cluster_belong_to_a_sender_that_delivers_early_and_then_stops() {
    let head = Head::new(0);
    let deliveries = deliveries();
    let deliver = |minute: i64, of_others: i64| {
        add_series(&head, ["a", "logs", "health", "search"], minutes(0..=minute), 1.0);
        add_series(&head, ["a", "other", "load", "batch"], minutes(0..=of_others), 1.0);
        let up = add(&head, "up", minutes(0..=minute), 1.0);
        deliveries.note_early(&[Sampled { times: TimeRange::new(0, minute * MINUTE), ..up }]);
    };
    let others = |now: i64| other_clusters(&deliveries, &head, now);
    deliver(20, 20);
    assert_eq!(others(40 * MINUTE), ["logs", "other"]);
    deliver(30, 40);
    assert_eq!(others(40 * MINUTE + SEARCH_INTERVAL), ["logs"]);
}

fn other_clusters(deliveries: &Deliveries, head: &Head, now: i64) -> Vec<String> {
    deliveries.round(head, Slots::ALL, now);
    let senders = deliveries.announced(Slots::ALL).unwrap();
    let own = senders.iter().find(|info| info.labels.get("cluster") == Some("far west")).unwrap();
    own.other_labels.iter().map(|labels| labels.get("cluster").unwrap().to_owned()).collect()
}

#[test]
fn series_with_their_own_cluster_are_found_after_a_brief_delay() {
    let head = Head::new(0);
    let deliveries = deliveries();
    add(&head, "up", minutes(0..=30), 1.0);
    add_series(&head, ["a", "logs", "health", "search"], minutes(0..=30), 1.0);
    add_series(&head, ["a", "of another sender", "health", "search"], [30 * MINUTE + 30_000], 1.0);
    assert!(other_clusters(&deliveries, &head, 31 * MINUTE).is_empty());
    assert_eq!(other_clusters(&deliveries, &head, 31 * MINUTE + 8_000), ["logs"]);
}

#[test]
fn a_young_target_with_its_own_cluster_belongs_to_the_sender_with_which_it_stops() {
    let head = Head::new(0);
    add(&head, "up", minutes(0..=30), 1.0);
    add_series(&head, ["a", "database", "up", "postgres"], minutes(25..=30), 1.0);
    assert_eq!(other_clusters(&deliveries(), &head, 40 * MINUTE), ["database"]);
}

#[test]
fn of_two_targets_with_one_name_a_series_belongs_to_that_with_which_it_stops() {
    for (last, expected) in [(30, vec!["east"]), (29, vec![])] {
        let head = Head::new(0);
        add(&head, "up", minutes(0..=30), 1.0);
        add_series(&head, ["a", "east", "up", "node"], minutes(0..=40), 1.0);
        add_series(&head, ["a", "east", "apps", "node"], minutes(0..=last), 1.0);
        assert_eq!(other_clusters(&deliveries(), &head, 40 * MINUTE), expected);
    }
}

#[test]
fn an_agent_that_stops_with_another_cluster_is_not_missing_beside_its_replica() {
    let head = Head::new(0);
    add(&head, "up", minutes(0..=30), 1.0);
    for (replica, last) in [("a", 30), ("b", 40)] {
        add_series(&head, [replica, "east", "up", "kubelet"], minutes(0..=last), 1.0);
    }
    assert!(other_clusters(&deliveries(), &head, 40 * MINUTE).is_empty());

    // The running agent removes the target, and goes on with another one.
    add_series(&head, ["b", "east", "up", "kubelet"], [41 * MINUTE], f64::from_bits(STALE_NAN_BITS));
    add_series(&head, ["b", "east", "up", "other"], minutes(0..=42), 1.0);
    assert!(other_clusters(&deliveries(), &head, 42 * MINUTE).is_empty());
}

#[test]
fn the_backlog_of_a_brief_delay_is_awaited_for_a_minute_and_reported_afterwards() {
    let head = Head::new(0);
    let deliveries = deliveries();
    let deliver = |scrapes: std::ops::RangeInclusive<i64>, now: i64| {
        add(&head, "up", scrapes.map(|scrape| scrape * 5_000), 1.0);
        let info = announced(&deliveries, &head, now * 5_000).unwrap();
        assert_eq!(info.is_backlog_new, info.backlog_after.is_some(), "a gap causes no warning");
        info.backlog_after.map(|time| time / 5_000)
    };
    // This delay leaves no gap. It must not hide the next one.
    assert_eq!([deliver(0..=195, 195), deliver(195..=195, 199), deliver(196..=200, 200)], [None; 3]);
    assert_eq!(deliver(200..=200, 208), None);
    assert_eq!([deliver(209..=209, 209), deliver(210..=220, 220)], [Some(200); 2]);
    assert_eq!(deliver(221..=221, 221), None);
    assert!(late_minutes(&deliveries).is_empty());
    deliver(201..=222, 222);
    assert_eq!(late_minutes(&deliveries).len(), 1);
}

#[test]
fn a_new_member_waits_for_the_backlog_of_a_recent_gap_and_watches_it() {
    for missed in [9, 17, 200] {
        let head = Head::new(0);
        let scrape = |replica, scrapes: std::ops::RangeInclusive<i64>| {
            add_series(&head, [replica, "far west", "up", "node"], scrapes.map(|scrape| scrape * 5_000), 1.0);
        };
        scrape("a", 0..=200);
        scrape("b", 1..=200);
        let deliveries = deliveries();
        let is_awaited = |last: i64| {
            scrape("b", 200 + missed..=last + missed);
            let info = announced(&deliveries, &head, (last + missed) * 5_000).unwrap();
            let gaps = info.awaited_gaps.iter().map(|gap| gap.mint - 1);
            info.backlog_after.into_iter().chain(info.last_scrape).chain(gaps).min() == Some(200 * 5_000)
        };
        assert_eq!([204, 208, 240, 260].map(is_awaited), [true; 4], "{missed}");
        scrape("a", 201..=260 + missed);
        is_awaited(261);
        assert_eq!(late_minutes(&deliveries).len(), 1, "{missed}");
    }
}

#[test]
fn a_gap_is_awaited_until_a_silent_twin_returns_but_not_after_a_predecessor() {
    let gap = [TimeRange::new(30 * MINUTE + 1, 32 * MINUTE - 1)];
    for (first_of_b, expected) in [(0, &gap[..]), (20, &[])] {
        for (replica, resumed) in [("a", 20), ("a", 88), ("successor", 88)] {
            let head = Head::new(0);
            let scrape = |replica, from: i64, until: i64| {
                let times = (from * MINUTE..=until * MINUTE).step_by(15_000);
                add_series(&head, [replica, "far west", "up", "node"], times, 1.0);
            };
            scrape("a", 0, 20);
            scrape("b", first_of_b, 30);
            scrape("b", 32, 90);
            let info = first_sender(&head, 90);
            assert_eq!((&info.awaited_gaps[..], info.backlog_after), (expected, None));
            scrape(replica, resumed, 90);
            assert_eq!(first_sender(&head, 90).awaited_gaps, [], "{replica} {resumed}");
        }
    }
}

#[test]
fn a_target_that_was_removed_for_a_while_leaves_no_gap_beside_a_silent_twin() {
    let head = Head::new(0);
    add_series(&head, ["b", "far west", "up", "node"], minutes(0..=20), 1.0);
    add(&head, "up", minutes(0..=30), 1.0);
    add(&head, "up", minutes(31..=31), f64::from_bits(farview_model::STALE_NAN_BITS));
    add(&head, "up", minutes(36..=60), 1.0);
    let info = first_sender(&head, 60);
    assert!(info.is_steady && info.awaited_gaps.is_empty(), "{info:?}");
}

#[test]
fn regular_crashes_are_no_longer_interval_while_the_replica_is_silent() {
    let head = Head::new(0);
    let deliveries = deliveries();
    for replica in ["a", "b"] {
        add_series(&head, [replica, "far west", "up", "node"], (0..=20 * MINUTE).step_by(15_000), 1.0);
    }
    for now in (20 * MINUTE..30 * MINUTE).step_by(5_000) {
        add_series(&head, ["b", "far west", "up", "node"], [now / MINUTE * MINUTE], 1.0);
        let info = announced(&deliveries, &head, now).unwrap();
        assert_eq!(info.backlog_after, (now >= 21 * MINUTE).then_some(20 * MINUTE), "{now}");
    }
}

#[test]
fn rules_do_not_wait_for_a_sender_that_misses_scrapes_all_the_time() {
    let head = Head::new(0);
    let deliveries = deliveries();
    for now in (0..30 * MINUTE).step_by(5_000) {
        add(&head, "up", [now].into_iter().filter(|now| now % MINUTE < 40_000), 1.0);
        let waits = announced(&deliveries, &head, now).is_some_and(|info| info.backlog_after.is_some());
        assert!(!waits || now < 18 * MINUTE, "{now}");
    }
}

#[test]
fn an_agent_beside_one_with_other_jobs_is_late_before_a_minute_has_passed() {
    let head = Head::new(0);
    add(&head, "up", (0..=20 * MINUTE).step_by(15_000), 1.0);
    add_series(&head, ["b", "far west", "up", "kubelet"], (0..=20 * MINUTE + 45_000).step_by(15_000), 1.0);
    assert_eq!(announced(&deliveries(), &head, 20 * MINUTE + 45_000).unwrap().last_scrape, Some(20 * MINUTE));
}

#[test]
fn a_sender_is_steady_although_its_first_replica_has_stopped_early() {
    let head = Head::new(0);
    add(&head, "up", minutes(0..=14), 1.0);
    add_series(&head, ["b", "far west", "up", "node"], minutes(1..=18), 1.0);
    assert!(first_sender(&head, 20).is_steady);
}

#[test]
fn a_target_whose_clock_is_ahead_hides_no_silence() {
    let head = Head::new(0);
    let deliveries = deliveries();
    add(&head, "up", minutes(0..=30), 1.0);
    let last_minute = |ahead_until: i64, minute: i64| {
        add_of_job(&head, ["up", "federated"], minutes(0..=ahead_until), 1.0);
        announced(&deliveries, &head, minute * MINUTE).unwrap().last_scrape.unwrap() / MINUTE
    };
    assert_eq!([last_minute(33, 30), last_minute(33, 32), last_minute(33, 35)], [30; 3]);
    assert!(last_minute(43, 40) >= 40, "it counts if it goes on alone");
}

#[test]
fn an_agent_with_a_further_label_is_a_sender_but_the_shards_of_a_database_are_none() {
    for (label, values, expected) in [
        ("prometheus", ["a", "a"], 2),
        ("prometheus", ["a", ""], 2),
        ("shard", ["1", "1"], 2),
        ("shard", ["1", "2"], 1),
    ] {
        let head = Head::new(0);
        add(&head, "up", minutes(0..=40), 1.0);
        for (instance, value) in ["x", "y"].into_iter().zip(values) {
            let of_target = [("job", "app"), ("instance", instance), (label, value)];
            let labels =
                Labels::from_pairs([(METRIC_NAME, "up"), ("cluster", "far west")].into_iter().chain(of_target));
            add_labels(&head, "a", &labels, minutes(0..=30), 1.0);
        }
        let deliveries = deliveries();
        deliveries.round(&head, Slots::ALL, 40 * MINUTE);
        let senders = deliveries.announced(Slots::ALL).unwrap();
        assert_eq!(senders.len(), expected, "{label} {values:?}");
        assert_eq!(senders[expected - 1].last_scrape, Some(if expected == 1 { 40 } else { 30 } * MINUTE));
    }
}

#[test]
fn a_scrape_from_the_future_neither_causes_nor_hides_a_silence() {
    let head = Head::new(0);
    add(&head, "up", minutes(0..=30).chain([70 * MINUTE]), 1.0);
    for minute in [30, 40] {
        let info = first_sender(&head, minute);
        assert_eq!((info.is_steady, info.last_scrape), (true, Some(30 * MINUTE)));
    }
}

#[test]
fn a_probe_from_outside_does_not_hide_a_silence_and_a_removed_job_is_none() {
    for (stopped, expected) in [(4, 30), (1, 40)] {
        let head = Head::new(0);
        for job in 0..5 {
            add_of_job(&head, ["up", &job.to_string()], minutes(0..=if job < stopped { 30 } else { 40 }), 1.0);
        }
        assert_eq!(announced(&deliveries(), &head, 40 * MINUTE).unwrap().last_scrape, Some(expected * MINUTE));
    }
}

#[test]
fn a_target_that_stops_with_a_sender_is_its_own_even_if_another_one_has_its_labels() {
    let head = Head::new(0);
    add(&head, "up", minutes(0..=30), 1.0);
    add_series(&head, ["a", "ceph", "up", "rook"], minutes(0..=30), 1.0);
    let of_east = [(METRIC_NAME, "up"), ("cluster", "ceph"), ("job", "rook"), ("instance", "east")];
    add_labels(&head, "east", &Labels::from_pairs(of_east), minutes(0..=40), 1.0);
    let expected = Labels::from_pairs([("cluster", "ceph"), ("job", "rook"), ("tenant_id", "t")]);
    assert_eq!(announced(&deliveries(), &head, 40 * MINUTE).unwrap().other_labels, [expected]);
}

#[test]
fn a_receiver_that_was_down_for_seconds_waits_for_the_backlog_but_not_for_recorded_series() {
    let head = Head::new(0);
    let deliveries = deliveries();
    let deliver = |metric, second: i64| add(&head, metric, (0..=second * 1_000).step_by(5_000), 1.0);
    deliver("job:errors:sum", 1_000);
    deliveries.late.note_result("job:errors:sum", Some(0));
    let has_backlog = |[up, errors, second]: [i64; 3]| {
        deliver("up", up);
        deliver("errors", errors);
        announced(&deliveries, &head, second * 1_000).unwrap().backlog_after.is_some()
    };
    let rounds = [[1_000, 1_000, 1_025], [1_025, 1_000, 1_026], [1_030, 1_030, 1_031]];
    assert_eq!(rounds.map(has_backlog), [true, true, false]);

    let restarted = self::deliveries();
    restarted.late.note_result("job:errors:sum", Some(0));
    restarted.note_early(&[Sampled { times: TimeRange::new(1_035_000, 1_060_000), ..deliver("up", 1_060) }]);
    assert_eq!(announced(&restarted, &head, 1_061_000).unwrap().backlog_after, Some(1_030_000));
}

fn first_sender(head: &Head, minute: i64) -> SenderInfo {
    let deliveries = deliveries();
    deliveries.round(head, Slots::ALL, minute * MINUTE);
    deliveries.announced(Slots::ALL).unwrap().remove(0)
}

#[test]
fn neither_a_probe_nor_an_agent_with_other_jobs_answers_for_a_small_cluster() {
    for (replica, metric, expected) in [("a", "probe_success", 30), ("b", "load", 30), ("a", "load", 40)] {
        let head = Head::new(0);
        add(&head, "up", minutes(0..=30), 1.0);
        for metric in ["up", metric] {
            add_series(&head, [replica, "far west", metric, "outside"], minutes(0..=40), 1.0);
        }
        assert_eq!(first_sender(&head, 40).last_scrape, Some(expected * MINUTE), "{replica} {metric}");
    }
}

#[test]
fn a_queue_that_is_stuck_is_a_backlog_unless_the_other_replica_has_everything() {
    for [ahead, behind] in [["up", "scrape_series_added"], ["scrape_series_added", "up"]] {
        let head = Head::new(0);
        add(&head, ahead, minutes(0..=40), 1.0);
        add(&head, behind, minutes(0..=30), 1.0);
        assert_eq!(first_sender(&head, 40).backlog_after, Some(30 * MINUTE));
        add_series(&head, ["b", "far west", "up", "node"], minutes(0..=40), 1.0);
        assert_eq!(first_sender(&head, 40).backlog_after, None);
        add(&head, ahead, minutes(41..=50), 1.0);
        assert_eq!(first_sender(&head, 50).backlog_after, Some(30 * MINUTE), "one series shows no relabelling");
    }
}

#[test]
fn an_agent_does_not_answer_for_a_target_that_only_its_silent_replica_has_reached() {
    for (failing, expected) in
        [(10..=40, Some(30 * MINUTE)), (31..=40, Some(30 * MINUTE)), (32..=40, None), (10..=38, None)]
    {
        let head = Head::new(0);
        add_series(&head, ["a", "west", "up", "shop"], minutes(0..=30), 1.0);
        for minute in 0..=40 {
            let value = if failing.contains(&minute) { 0.0 } else { 1.0 };
            add_series(&head, ["b", "west", "up", "shop"], [minute * MINUTE], value);
        }
        assert_eq!(first_sender(&head, 40).backlog_after, expected, "{failing:?}");
    }
}

#[test]
fn failed_scrapes_beside_a_silent_twin_are_reported_and_so_is_its_backlog() {
    for (failing, is_awaited) in [(31..=35, true), (38..=40, false)] {
        for (resumed, late) in [(31, vec![[failing.start() - 1, 50]]), (50, vec![])] {
            let head = Head::new(0);
            let deliveries = deliveries();
            add_series(&head, ["a", "west", "up", "shop"], minutes(0..=30), 1.0);
            for minute in 0..=50 {
                let value = if failing.contains(&minute) { 0.0 } else { 1.0 };
                add_series(&head, ["b", "west", "up", "shop"], [minute * MINUTE], value);
            }
            let info = announced(&deliveries, &head, 50 * MINUTE).unwrap();
            assert_eq!(info.unanswered_since, Some(30 * MINUTE));
            assert_eq!(info.awaited_gaps, Vec::from_iter(is_awaited.then(|| TimeRange::new(31 * MINUTE, 36 * MINUTE))));
            add_series(&head, ["a", "west", "up", "shop"], minutes(resumed..=50), 1.0);
            let info = announced(&deliveries, &head, 50 * MINUTE).unwrap();
            assert!(info.unanswered_since.is_none() && info.awaited_gaps.is_empty(), "{info:?}");
            assert_eq!(late_minutes(&deliveries), late);
        }
    }
}

/// Returns the series of a pair whose agent `a` is silent from minute 30 to 50.
fn silent_twin() -> Head {
    let head = Head::new(0);
    for (replica, last) in [("a", 30), ("b", 50)] {
        add_series(&head, [replica, "west", "up", "node"], minutes(0..=last), 1.0);
    }
    head
}

#[test]
fn rules_wait_for_a_target_that_only_the_silent_twin_has_unless_it_is_that_agent() {
    for (metric, last, expected) in
        [("errors", 30, Some(30 * MINUTE)), ("errors", 20, None), ("prometheus_ready", 30, None)]
    {
        let head = silent_twin();
        for metric in ["up", metric] {
            add_series(&head, ["a", "west", metric, "own"], minutes(0..=last), 1.0);
        }
        let info = first_sender(&head, 50);
        assert_eq!((info.backlog_after, info.unanswered_since), (expected, Some(30 * MINUTE)), "{metric} {last}");
    }
}

#[test]
fn the_backlog_of_a_twin_is_late_only_if_the_other_agent_lacks_one_of_its_scrapes() {
    for (of_b, [up_of_a, up_of_b], first) in [
        (vec![], [1.0, 1.0], Some(35)),
        (vec![(35, 50)], [1.0, 0.0], Some(35)),
        (vec![(35, 40)], [1.0, 1.0], Some(42)),
        (vec![(35, 40), (46, 50)], [0.0, 0.0], Some(41)),
        (vec![(35, 50)], [0.0, 0.0], None),
        (vec![(36, 50)], [1.0, 1.0], None),
    ] {
        let head = silent_twin();
        let deliveries = deliveries();
        for &(from, until) in &of_b {
            add_series(&head, ["b", "west", "up", "new"], minutes(from..=until), up_of_b);
        }
        for _ in 0..3 {
            assert_eq!(announced(&deliveries, &head, 50 * MINUTE).unwrap().backlog_after, None);
        }
        add_series(&head, ["a", "west", "up", "node"], minutes(31..=50), 1.0);
        announced(&deliveries, &head, 50 * MINUTE);
        add_series(&head, ["a", "west", "up", "new"], minutes(35..=50), up_of_a);
        for minute in [50, 51] {
            announced(&deliveries, &head, minute * MINUTE);
            assert_eq!(late_minutes(&deliveries), Vec::from_iter(first.map(|first| [first - 1, 50])), "{of_b:?}");
        }
    }
}

#[test]
fn a_target_in_the_slots_of_another_member_is_not_missing_beside_a_silent_twin() {
    let head = Head::new(0);
    let deliveries = deliveries();
    let half = Slots::owned_by("one", ["two"], 1);
    for last_of_a in [30, 50] {
        for (replica, last) in [("a", last_of_a), ("b", 50)] {
            for instance in 0..20 {
                let labels =
                    Labels::from_pairs([(METRIC_NAME, "up"), ("instance", &instance.to_string()), ("zone", replica)]);
                add_labels(&head, replica, &labels, minutes(0..=last), 1.0);
            }
        }
        deliveries.round(&head, half, 50 * MINUTE);
        let info = deliveries.announced(half).unwrap().remove(0);
        assert_eq!((info.backlog_after, info.unanswered_since.is_some()), (None, last_of_a == 30));
    }
    assert!(late_minutes(&deliveries).is_empty());
}

#[test]
fn a_gap_is_awaited_beside_a_silent_twin_if_the_other_agent_returns_with_another_name() {
    let head = Head::new(0);
    for (replica, scrapes) in [("a", 0..=20), ("b", 0..=30), ("c", 34..=40)] {
        add_series(&head, [replica, "west", "up", "shop"], minutes(scrapes), 1.0);
    }
    assert_eq!(first_sender(&head, 40).awaited_gaps, [TimeRange::new(30 * MINUTE + 1, 34 * MINUTE - 1)]);
}

#[test]
fn a_replaced_target_leaves_no_gap_beside_a_silent_twin() {
    let head = Head::new(0);
    for (replica, instance, scrapes) in [("a", "old", 0..=30), ("b", "old", 0..=33), ("b", "new", 34..=40)] {
        let labels = Labels::from_pairs([(METRIC_NAME, "up"), ("instance", instance), ("job", "shop")]);
        add_labels(&head, replica, &labels, minutes(scrapes), 1.0);
    }
    assert_eq!(first_sender(&head, 40).awaited_gaps, []);
}

#[test]
fn only_the_first_failure_after_the_silence_of_a_twin_is_a_backlog() {
    for (first_of_b, working, expected) in [(34, 0..=0, Some(30 * MINUTE)), (31, 34..=35, None)] {
        let head = Head::new(0);
        for replica in ["a", "b"] {
            add_series(&head, [replica, "west", "up", "shop"], minutes(0..=30), 1.0);
        }
        for minute in first_of_b..=40 {
            add_series(&head, ["b", "west", "up", "shop"], [minute * MINUTE], working.contains(&minute).into());
        }
        assert_eq!(first_sender(&head, 40).backlog_after, expected, "{first_of_b}");
    }
}

#[test]
fn a_metric_that_a_whole_job_lacks_is_dropped_by_relabelling() {
    let stuck = Some(20 * MINUTE);
    for (count, other_job, expected) in [(4, "shop", None), (4, "node", stuck), (3, "shop", stuck)] {
        let head = Head::new(0);
        let stopped = ["a", "b", "c", "d"].map(|instance| ("node", instance, 20)).into_iter().take(count);
        for (job, instance, last) in stopped.chain([(other_job, "e", 40)]) {
            for (metric, last) in [("up", 40), ("scrape_series_added", last)] {
                let labels = Labels::from_pairs([(METRIC_NAME, metric), ("instance", instance), ("job", job)]);
                for (cluster, last) in [("east", last), ("west", 40)] {
                    let labels = labels.with(&Labels::from_pairs([("cluster", cluster)]));
                    add_labels(&head, "a", &labels, minutes(0..=last), 1.0);
                }
            }
        }
        assert_eq!(first_sender(&head, 40).backlog_after, expected);
    }
}

#[test]
fn a_queue_of_an_agent_with_one_target_in_each_job_stays_stuck() {
    let of_two_jobs = [["node", "up", ""], ["shop", "scrape_series_added", ""]];
    let of_one_metric = [["node", "scrape_series_added", ""], ["node", "requests", "500"]];
    for stopped in [of_two_jobs, of_one_metric] {
        let head = Head::new(0);
        for job in ["node", "shop"] {
            for [metric, code] in [["up", ""], ["scrape_series_added", ""], ["requests", "200"], ["requests", "500"]] {
                let labels = Labels::from_pairs([(METRIC_NAME, metric), ("code", code), ("job", job)]);
                let last = if stopped.contains(&[job, metric, code]) { 20 } else { 40 };
                add_labels(&head, "a", &labels, minutes(0..=last), 1.0);
            }
        }
        assert_eq!(first_sender(&head, 40).backlog_after, Some(20 * MINUTE), "{stopped:?}");
    }
}

#[test]
fn a_sender_may_have_the_series_of_any_tenant_if_these_are_split() {
    let head = Head::new(0);
    add(&head, "up", minutes(0..=30), 1.0);
    let flags = vec!["--receive.split-tenant-label-name=team".to_owned()];
    let deliveries = Deliveries::new(&farview_config::parse::<crate::Config>(flags).unwrap().tenants);
    let info = announced(&deliveries, &head, 40 * MINUTE).unwrap();
    assert_eq!(info.other_labels, [Labels::from_pairs([("cluster", "far west")])]);

    let mut points = Vec::new();
    minutes(0..=40).for_each(|time| point::put_sample(&mut points, time, 0, 1.0));
    let mut out = RecordWriter::new(&Labels::from_pairs([("tenant_id", "bank")]));
    out.series(&record::key(&Labels::from_pairs([(METRIC_NAME, "up"), ("cluster", "far west")])), &points);
    head.add(0, &out.finish(), Slots::ALL).unwrap();
    let removed = announced(&deliveries, &head, 40 * MINUTE).unwrap();
    assert!(removed.labels.get("tenant_id") == Some("t") && removed.other_labels.is_empty(), "{removed:?}");
}

#[test]
fn a_queue_is_stuck_when_the_others_are_well_ahead_of_it() {
    let head = Head::new(0);
    let scrapes = |until: i64| (0..=20 * MINUTE + until).step_by(15_000);
    add(&head, "scrape_series_added", scrapes(0), 1.0);
    let backlog = |ahead: i64| {
        add(&head, "up", scrapes(ahead), 1.0);
        announced(&deliveries(), &head, 20 * MINUTE + ahead + 5_000).unwrap().backlog_after
    };
    assert_eq!([15_000, 45_000].map(backlog), [None, Some(20 * MINUTE)]);
}

#[test]
fn a_longer_interval_is_known_after_two_scrapes() {
    let head = Head::new(0);
    add(&head, "up", (0..=20 * MINUTE).step_by(15_000).chain([22 * MINUTE, 24 * MINUTE]), 1.0);
    let info = first_sender(&head, 24);
    assert_eq!((info.interval, info.last_scrape), (2 * MINUTE, Some(24 * MINUTE)));
}

#[test]
fn a_job_that_names_a_running_cluster_and_stops_with_a_sender_is_its_own() {
    let head = Head::new(0);
    add(&head, "up", minutes(0..=30), 1.0);
    let of_east = [("up", "node", 40), ("apps", "argo", 30), ("ended", "federated", 30), ("load", "federated", 40)];
    for (metric, job, last) in of_east {
        add_series(&head, ["a", "east", metric, job], minutes(0..=last), 1.0);
    }
    let expected = Labels::from_pairs([("cluster", "east"), ("job", "argo"), ("tenant_id", "t")]);
    assert_eq!(announced(&deliveries(), &head, 40 * MINUTE).unwrap().other_labels, [expected]);
}

#[test]
fn a_sender_stays_steady_after_an_outage() {
    let head = Head::new(0);
    add(&head, "up", (0..=30).chain(40..=46).map(|minute| minute * MINUTE), 1.0);
    assert!(announced(&deliveries(), &head, 50 * MINUTE).unwrap().is_steady);
}

#[test]
fn a_target_between_two_scrapes_has_not_stopped_with_another_sender() {
    let head = Head::new(0);
    add_series(&head, ["a", "east", "up", "node"], (0..=31).map(|minute| minute * MINUTE), 1.0);
    add(&head, "up", (0..=30).map(|minute| minute * MINUTE), 1.0);
    assert_eq!(announced(&deliveries(), &head, 31 * MINUTE + 55_000).unwrap().other_labels, []);
}

#[test]
fn a_recorded_metric_without_a_colon_is_no_series_of_a_silent_sender() {
    let head = Head::new(0);
    add_series(&head, ["a", "central", "errors", "node"], (0..=30).map(|minute| minute * MINUTE), 1.0);
    add(&head, "up", (0..=30).map(|minute| minute * MINUTE), 1.0);
    for (is_recorded, count) in [(false, 1), (true, 0)] {
        let deliveries = deliveries();
        if is_recorded {
            deliveries.late.note_result("errors", Some(0));
        }
        assert_eq!(announced(&deliveries, &head, 33 * MINUTE).unwrap().other_labels.len(), count);
    }
}

#[test]
fn the_results_of_a_ruler_wait_until_its_mark_has_ended() {
    let head = Head::new(0);
    let mark = [
        (METRIC_NAME, "farview_rule_evaluated_timestamp_seconds"),
        ("rule", "total"),
        ("missing_labels", r#"{cluster="west"}"#),
    ];
    let write = |time, value| {
        let mut points = Vec::new();
        point::put_sample(&mut points, time, 0, value);
        let mut out = RecordWriter::new(&Labels::empty());
        out.series(&record::key(&Labels::from_pairs(mark)), &points);
        head.add(0, &out.finish(), Slots::ALL).unwrap();
        announced(&deliveries(), &head, time).map(|info| (info.labels, info.backlog_after))
    };
    assert_eq!(
        write(2 * MINUTE, 60.0),
        Some((Labels::from_pairs([(METRIC_NAME, "total"), ("cluster", "west")]), Some(MINUTE)))
    );
    assert_eq!(write(3 * MINUTE, f64::from_bits(STALE_NAN_BITS)), None);
}

#[test]
fn targets_of_twins_differ_by_all_their_labels_and_those_of_the_silent_pod_stop_no_rules() {
    for (label, value, is_awaited) in [("metrics_path", "/cadvisor", true), ("pod", "a", false)] {
        for is_failing in [false, true] {
            let head = silent_twin();
            let labels =
                Labels::from_pairs([(METRIC_NAME, "up"), ("cluster", "west"), ("job", "node"), (label, value)]);
            add_labels(&head, "a", &labels, minutes(0..=30), 1.0);
            if is_failing {
                add_labels(&head, "b", &labels, minutes(31..=50), 0.0);
            }
            assert_eq!(first_sender(&head, 50).backlog_after.is_some(), is_awaited, "{label} {is_failing}");
        }
    }
}

#[test]
fn the_backlog_of_a_twin_is_late_if_the_other_agent_drops_one_of_its_metrics() {
    let head = silent_twin();
    let deliveries = deliveries();
    announced(&deliveries, &head, 50 * MINUTE);
    for metric in ["up", "errors"] {
        add_series(&head, ["a", "west", metric, "node"], minutes(0..=50), 1.0);
    }
    announced(&deliveries, &head, 50 * MINUTE);
    assert_eq!(late_minutes(&deliveries), [[30, 50]]);
}

#[test]
fn an_awaited_twin_may_send_its_new_scrapes_before_its_backlog() {
    for pause in [0, 1] {
        let head = silent_twin();
        let deliveries = deliveries();
        let deliver = |scrapes: std::ops::RangeInclusive<i64>, minute: i64| {
            let own =
                Labels::from_pairs([(METRIC_NAME, "up"), ("cluster", "west"), ("instance", "own"), ("job", "node")]);
            add_labels(&head, "a", &own, minutes(scrapes.clone()), 1.0);
            add_series(&head, ["a", "west", "up", "node"], minutes(scrapes), 1.0);
            add_series(&head, ["b", "west", "up", "node"], [minute * MINUTE], 1.0);
            announced(&deliveries, &head, minute * MINUTE).unwrap().backlog_after.map(|time| time / MINUTE)
        };
        assert_eq!([deliver(0..=30, 50), deliver(50..=50, 50), deliver(31..=40, 50)], [30, 30, 40].map(Some));
        let now = 50 + pause;
        assert_eq!(deliver(now..=now, now), (pause == 0).then_some(40));
        assert_eq!(deliver(41..=now, now), None);
        assert_eq!(late_minutes(&deliveries).len() as i64, pause);
    }
}

#[test]
fn a_target_may_have_its_own_value_for_a_label_of_the_agents() {
    let head = Head::new(0);
    for (replica, last) in [("a", 30), ("b", 50)] {
        for (job, zone) in [("node", replica), ("database", "c")] {
            let labels = Labels::from_pairs([(METRIC_NAME, "up"), ("job", job), ("zone", zone)]);
            add_labels(&head, replica, &labels, minutes(0..=last), 1.0);
        }
    }
    let info = first_sender(&head, 50);
    assert_eq!((info.backlog_after, info.unanswered_since), (None, Some(30 * MINUTE)));
}

#[test]
fn a_young_twin_is_awaited_and_the_backlog_of_a_replaced_one_is_compared() {
    for is_replaced in [false, true] {
        let head = Head::new(0);
        let deliveries = deliveries();
        add_series(&head, ["b", "west", "up", "node"], minutes(0..=50), 1.0);
        if is_replaced {
            add_series(&head, ["c", "west", "up", "node"], minutes(31..=50), 1.0);
        }
        let deliver = |last: i64| {
            for job in ["node", "own"] {
                add_series(&head, ["a", "west", "up", job], minutes(27..=last), 1.0);
            }
            announced(&deliveries, &head, 50 * MINUTE).unwrap().backlog_after
        };
        assert_eq!([30, 50].map(deliver), [(!is_replaced).then_some(30 * MINUTE), None]);
        assert_eq!(late_minutes(&deliveries), Vec::from_iter(is_replaced.then_some([30, 50])));
    }
}

#[test]
fn a_twin_stays_awaited_while_other_agents_begin_that_do_not_reach_its_target() {
    for is_failing in [false, true] {
        let head = silent_twin();
        add_series(&head, ["a", "west", "up", "own"], minutes(0..=30), 1.0);
        let began = if is_failing { 45 } else { 50 };
        add_series(&head, ["c", "west", "up", "node"], minutes(began..=50), 1.0);
        for (replica, first) in [("b", 31), ("c", began)].into_iter().filter(|_| is_failing) {
            add_series(&head, [replica, "west", "up", "own"], minutes(first..=50), 0.0);
        }
        assert_eq!(first_sender(&head, 50).backlog_after, Some(30 * MINUTE), "{is_failing}");
    }
}

#[test]
fn an_agent_that_ends_with_its_node_stops_no_rules() {
    let head = Head::new(0);
    for (replica, scrapes) in [("a", 0..=30), ("b", 0..=50), ("of a new node", 31..=50)] {
        let labels = Labels::from_pairs([(METRIC_NAME, "up"), ("instance", replica), ("job", "node")]);
        add_labels(&head, replica, &labels, minutes(scrapes), 1.0);
    }
    let info = first_sender(&head, 50);
    assert_eq!((info.backlog_after, info.unanswered_since), (None, Some(30 * MINUTE)));
}

#[test]
fn the_times_that_a_slow_ruler_has_skipped_are_no_backlog() {
    for skipped in ["", "true"] {
        let head = Head::new(0);
        let mark = [(METRIC_NAME, "farview_rule_evaluated_timestamp_seconds"), ("rule", "total"), ("skipped", skipped)];
        add_labels(&head, "a", &Labels::from_pairs(mark), [2 * MINUTE], 60.0);
        assert_eq!(announced(&deliveries(), &head, 2 * MINUTE).is_some(), skipped.is_empty());
    }
}

/// Adds scrapes of an agent. An empty `replica` stands for one without a replica label.
fn add_target(head: &Head, [replica, job, instance]: [&str; 3], times: impl Iterator<Item = i64>, value: f64) {
    let labels = Labels::from_pairs([(METRIC_NAME, "up"), ("cluster", "west"), ("instance", instance), ("job", job)]);
    add_labels(head, replica, &labels, times, value);
}

#[test]
fn without_replica_labels_a_steady_target_that_just_stops_shows_a_silent_agent() {
    let stale = f64::from_bits(STALE_NAN_BITS);
    for (replica, first, next, is_silent) in [
        ("", 0, None, true),
        ("", 0, Some((["other", "new"], 31..=50, 1.0)), true),
        ("", 0, Some((["node", "new"], 31..=50, 1.0)), true),
        ("", 0, Some((["renamed", "a"], 31..=50, 1.0)), false),
        ("", 0, Some((["node", "a"], 31..=31, stale)), false),
        ("", 20, None, false),
        ("agent", 0, None, false),
    ] {
        let head = Head::new(0);
        add_target(&head, [replica, "node", "a"], minutes(first..=30), 1.0);
        add_target(&head, [replica, "node", "b"], minutes(0..=50), 1.0);
        add_target(&head, [replica, "slow", "c"], minutes(0..=46).step_by(5), 1.0);
        if let Some(([job, instance], times, value)) = next.clone() {
            add_target(&head, [replica, job, instance], minutes(times), value);
        }
        let info = first_sender(&head, 50);
        let expected = is_silent.then_some(30 * MINUTE);
        assert_eq!((info.unanswered_since, info.last_silence), (expected, expected), "{replica} {first} {next:?}");
        assert_eq!(info.backlog_after, None);
    }
}

#[test]
fn the_backlog_of_an_agent_without_a_replica_label_is_late() {
    for (first, resumed, now) in [(0, 31, 50), (25, 31, 50), (0, 31, 32), (0, 50, 50)] {
        let head = Head::new(0);
        let deliveries = deliveries();
        for (instance, times) in [("a", first..=30), ("b", 0..=now), ("new", 31..=now)] {
            add_target(&head, ["", "node", instance], minutes(times), 1.0);
        }
        announced(&deliveries, &head, now * MINUTE);
        add_target(&head, ["", "node", "a"], minutes(resumed..=now), 1.0);
        assert_eq!(announced(&deliveries, &head, now * MINUTE).unwrap().unanswered_since, None);
        assert_eq!(late_minutes(&deliveries), Vec::from_iter((resumed == 31).then_some([30, now])), "{first} {now}");
    }
}

#[test]
fn the_series_of_a_silent_agent_may_have_their_own_cluster() {
    for [silent, running] in [["a", "b"], ["", ""]] {
        let head = Head::new(0);
        for (replica, instance, last) in [(silent, "silent", 30), (running, "running", 50)] {
            add_target(&head, [replica, "search", instance], minutes(0..=last), 1.0);
            let own = [(METRIC_NAME, "shards"), ("cluster", instance), ("instance", instance), ("job", "search")];
            add_labels(&head, replica, &Labels::from_pairs(own), minutes(0..=last), 1.0);
        }
        let expected = Labels::from_pairs([("cluster", "silent"), ("tenant_id", "t")]);
        assert_eq!(first_sender(&head, 50).other_labels, [expected], "{silent}");
    }
}

#[test]
fn the_backlog_of_one_of_many_agents_is_late_for_a_member_with_some_slots() {
    for first in [0, 25] {
        let head = Head::new(0);
        let deliveries = starting(0);
        let half = Slots::owned_by("one", ["two"], 1);
        let scrape = |node: usize, until: i64| {
            for job in 0..10 {
                let [replica, job] = [format!("node-{node}"), format!("job-{job}")];
                add_target(&head, [&replica, &job, &replica], minutes(first..=until), 1.0);
            }
        };
        (0..20).for_each(|node| scrape(node, if node == 0 { 30 } else { 38 }));
        deliveries.round(&head, half, 38 * MINUTE);
        scrape(0, 38);
        deliveries.round(&head, half, 38 * MINUTE);
        assert_eq!(late_minutes(&deliveries), [[30, 38]], "{first}");
    }
}

#[test]
fn with_several_members_a_silent_sender_returns_only_when_queries_get_its_scrapes() {
    let head = Head::new(0);
    let deliveries = Deliveries { has_peers: true.into(), ..deliveries() };
    let last_scrape = |now| announced(&deliveries, &head, now).unwrap().last_scrape.map(|time| time / MINUTE);
    add(&head, "up", minutes(0..=20), 1.0);
    assert_eq!([20, 30].map(|minute| last_scrape(minute * MINUTE)), [Some(20); 2]);
    add(&head, "up", minutes(21..=30), 1.0);
    assert_eq!([1_000, 4_000, 5_000].map(|delay| last_scrape(30 * MINUTE + delay)), [Some(20), Some(20), Some(30)]);
    add(&head, "up", minutes(31..=31), 1.0);
    assert_eq!(last_scrape(31 * MINUTE), Some(31));
}

#[test]
fn with_several_members_a_slow_round_does_not_hasten_the_return_of_a_sender() {
    let head = Head::new(0);
    let deliveries = Deliveries { has_peers: true.into(), ..deliveries() };
    let last_scrape = |now| announced(&deliveries, &head, now).unwrap().last_scrape.map(|time| time / MINUTE);
    add(&head, "up", minutes(0..=20), 1.0);
    assert_eq!([20, 30].map(|minute| last_scrape(minute * MINUTE)), [Some(20); 2]);
    add(&head, "up", minutes(21..=30), 1.0);
    assert_eq!([8_000, 11_000, 12_000].map(|delay| last_scrape(30 * MINUTE + delay)), [Some(20), Some(20), Some(30)]);
}
