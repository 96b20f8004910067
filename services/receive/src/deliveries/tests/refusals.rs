//! Tests the backlogs of refused requests.

use super::*;
use farview_storeapi::corrections;

#[test]
fn a_backlog_lasts_until_the_sender_has_caught_up_or_has_given_up() {
    let head = Head::new(0);
    let deliveries = deliveries();
    let refuse = |time, now| {
        let series = Sampled { times: TimeRange::new(time, time), ..add(&head, "errors", [0], 1.0) };
        deliveries.note_backlog(&[series], Slots::ALL, now);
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
    old.note_backlog(&[refused], Slots::ALL, MINUTE + 2_000);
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
            this.deliveries.note_backlog(&[series], Slots::ALL, second * 1_000);
        }
        this
    }

    fn send(&self, metric: &str, seconds: std::ops::RangeInclusive<i64>) -> Sampled {
        add(&self.head, metric, seconds.step_by(10).map(|second| second * 1_000), 1.0)
    }

    /// Like [`Self::send`], and returns the times too.
    fn request(&self, metric: &str, seconds: std::ops::RangeInclusive<i64>) -> Sampled {
        Sampled { times: TimeRange::new(seconds.start() * 1_000, seconds.end() * 1_000), ..self.send(metric, seconds) }
    }

    /// Like [`Self::send`], as a request that arrives at a second.
    fn deliver(&self, metric: &str, seconds: std::ops::RangeInclusive<i64>, arrived: i64) {
        self.deliveries.note_accepted(&[self.request(metric, seconds)], arrived * 1_000);
    }

    fn info(&self, second: i64) -> Option<SenderInfo> {
        self.deliveries.round(&self.head, Slots::ALL, second * 1_000);
        self.deliveries.announced(Slots::ALL).unwrap().into_iter().find(|info| info.name != SenderInfo::RESULTS)
    }

    fn arrived(&self, second: i64) -> Option<i64> {
        Some((self.info(second)?.backlog_after? + 1) / 1_000)
    }

    fn paused(&self, second: i64) -> Option<i64> {
        Some(self.info(second)?.pause()?.mint / 1_000)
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
fn a_gap_that_stays_ends_a_backlog_after_two_minutes() {
    let sender = Refused::new(&["errors"], [101, 200]);
    sender.send("errors", 100..=100);
    let arrived = |second| {
        sender.send("errors", 200..=second);
        sender.arrived(second)
    };
    assert_eq!([200, 260, 310, 320].map(arrived), [Some(100), Some(100), Some(100), None]);
    assert_eq!(sender.info(321).unwrap().pause(), Some(TimeRange::new(99_999, 200_000)));
    sender.deliver("errors", 110..=330, 330);
    assert!(sender.arrived(330).is_some());
    assert_eq!(sender.info(331), None);
}

#[test]
fn beyond_the_outage_a_late_series_has_a_backlog_only_while_it_gains() {
    let sender = Refused::new(&["errors"], [400, 410]);
    for step in 1..=10 {
        sender.send("errors", 100..=100 + step * 30);
        assert!(sender.arrived(410 + step * 10).is_some(), "{step}");
    }
    let is_behind = |step: i64| {
        sender.send("errors", 400..=400 + step * 10);
        sender.arrived(510 + step * 10).is_some()
    };
    assert_eq!([1, 2, 3].map(is_behind), [true, true, false]);
}

#[test]
fn a_series_that_was_on_time_has_a_backlog_while_it_stays_behind() {
    let sender = Refused::new(&["errors"], [101, 200]);
    for second in (200..=600).step_by(10) {
        sender.send("errors", 100..=second - 70);
        assert!(sender.arrived(second).is_some(), "{second}");
    }
    assert_eq!(sender.arrived(620), None, "it has ended");
}

#[test]
fn series_that_have_ended_or_were_rejected_are_not_awaited() {
    let sender = Refused::new(&["ended", "rejected"], [101, 200]);
    add(&sender.head, "ended", [100_000], f64::from_bits(STALE_NAN_BITS));
    assert_eq!(sender.arrived(201), Some(100));
    sender.deliveries.note_rejection(&[sender.request("rejected", 0..=0)], &[], Slots::ALL);
    assert_eq!(sender.arrived(202), None);
}

#[test]
fn the_accepted_series_of_a_request_replace_its_rejected_ones() {
    let sender = Refused::new(&["rejected"], [101, 200]);
    let accepted = [sender.request("accepted", 100..=120)];
    sender.deliveries.note_rejection(&[sender.request("rejected", 0..=0)], &accepted, Slots::ALL);
    assert_eq!(sender.arrived(201), Some(120));
    sender.send("accepted", 120..=200);
    assert_eq!(sender.arrived(202), None);
}

#[test]
fn the_results_of_rules_are_awaited_only_up_to_their_refused_samples() {
    for (metric, expected) in [("job:errors:sum", None), ("vllm:num_requests_waiting", Some(100))] {
        let sender = Refused::new(&[metric], [101, 200]);
        name_result(&sender.head, "job:errors:sum");
        assert_eq!(sender.arrived(201), Some(100));
        sender.send(metric, 100..=100);
        assert_eq!(sender.arrived(202), expected, "{metric}");
    }
}

/// Adds the series in which a ruler names a metric that it records.
fn name_result(head: &Head, metric: &str) {
    let mark = Labels::from_pairs([(METRIC_NAME, corrections::PROGRESS), (corrections::METRIC_LABEL, metric)]);
    add_labels(head, "", &mark, minutes(0..=30), 0.0);
}

#[test]
fn only_a_ruler_is_not_expected_to_repeat_a_request() {
    let sender = Refused::new(&[], [0; 2]);
    name_result(&sender.head, "job:errors:sum");
    sender.arrived(100);
    let is_of_ruler = |metric| sender.deliveries.are_results(&[sender.send(metric, 0..=0)]);
    assert_eq!(["job:errors:sum", "ALERTS", "vllm:num_requests_waiting"].map(is_of_ruler), [true, true, false]);
}

#[test]
fn series_that_do_not_go_on_after_an_outage_are_a_pause_for_an_hour() {
    for resumed in [None, Some(1_000)] {
        let sender = Refused::new(&["errors"], [101, 200]);
        assert_eq!([200, 319].map(|second| sender.paused(second)), [None; 2]);
        assert_eq!([320, 900].map(|second| sender.paused(second)), [Some(90); 2]);
        resumed.into_iter().for_each(|second| drop(sender.send("errors", 100..=second)));
        assert_eq!(sender.paused(3_900), resumed.is_none().then_some(90));
        assert_eq!(sender.paused(3_920), None);
    }
}

#[tokio::test]
async fn a_pause_becomes_a_gap_if_the_sender_goes_on_without_its_backlog() {
    let sender = Refused::new(&["errors"], [101, 200]);
    assert_eq!([200, 320].map(|second| sender.paused(second)), [None, Some(90)]);
    sender.deliver("errors", 400..=400, 400);
    let gap = Some(TimeRange::new(99_999, 400_000));
    assert_eq!(sender.info(400).unwrap().pause(), gap);
    let sender = Refused { deliveries: restart(sender.deliveries, 410_000).await, ..sender };
    sender.deliver("errors", 410..=420, 420);
    assert_eq!(sender.info(420).unwrap().pause(), gap);
    sender.deliver("errors", 100..=430, 430);
    assert!(sender.arrived(430).is_some());
    assert_eq!((sender.info(431), late_minutes(&sender.deliveries)), (None, vec![[1, 7]]));
}

#[test]
fn a_job_that_delivers_its_refused_samples_and_ends_is_no_pause() {
    for (refusals, last) in [([160, 162], 100), ([101, 200], 190)] {
        let sender = Refused::new(&["errors"], refusals);
        sender.deliver("errors", 100..=last, refusals[1] + 1);
        assert!((refusals[1] + 1..600).all(|second| sender.paused(second).is_none()), "{refusals:?}");
    }
}

#[tokio::test]
async fn a_pause_outlasts_a_restart_and_the_flush_of_its_series() {
    let sender = Refused::new(&["errors"], [101, 200]);
    assert_eq!([200, 320].map(|second| sender.paused(second)), [None, Some(90)]);
    let sender = Refused { deliveries: restart(sender.deliveries, 400_000).await, ..sender };
    assert_eq!(sender.paused(400), Some(90));
    let sender = Refused { head: Head::new(0), ..sender };
    assert_eq!(sender.paused(500), Some(90));
    sender.send("errors", 100..=510);
    assert_eq!(sender.paused(510), None);
}

#[test]
fn a_series_that_was_not_followed_is_a_pause_unless_the_outage_was_short_or_it_had_ended() {
    for (end, last, expected) in [(200, 90, Some(90)), (130, 90, None), (200, 10, None)] {
        let sender = Refused::new(&["fast"], [101, end]);
        sender.send("slow", 0..=last);
        add(&sender.head, "ended", [90_000], f64::from_bits(STALE_NAN_BITS));
        for second in [end, 300] {
            sender.send("fast", 100..=second);
            assert_eq!(sender.arrived(second), None);
        }
        assert_eq!(sender.paused(300), expected, "{end} {last}");
    }
}

#[test]
fn beside_a_steady_agent_only_the_series_of_other_sources_are_a_pause() {
    for (job, is_paused) in [("node", false), ("sdk", true)] {
        let head = Head::new(0);
        let deliveries = deliveries();
        let send = |metric: &str, job: &str, last: i64| {
            add_labels(&head, "", &Labels::from_pairs([(METRIC_NAME, metric), ("job", job)]), minutes(0..=last), 1.0)
        };
        send("errors", job, 20);
        let refused = [Sampled { times: TimeRange::new(21 * MINUTE, 21 * MINUTE), ..send("up", "node", 20) }];
        [21, 25].into_iter().for_each(|minute| deliveries.note_backlog(&refused, Slots::ALL, minute * MINUTE));
        let has_paused = |minute: i64| {
            send("up", "node", minute);
            announced(&deliveries, &head, minute * MINUTE).unwrap().pause().is_some()
        };
        assert_eq!((25..40).map(has_paused).collect::<Vec<_>>().pop(), Some(is_paused), "{job}");
    }
}

#[test]
fn the_wait_for_a_refused_sender_begins_when_the_bucket_returns_and_all_senders_are_watched() {
    for (refused, expected) in [(&["errors"][..], 110..720), (&[], 0..0)] {
        let sender = Refused::new(refused, [101; 2]);
        sender.send("errors", 0..=90);
        let has_backlog = |second: &i64| {
            sender.deliveries.follow_bucket(*second <= 600, &sender.head, Slots::ALL, second * 1_000);
            sender.arrived(*second).is_some()
        };
        let awaited = Vec::from_iter((100..900).step_by(10).filter(has_backlog).filter(|second| *second > 100));
        assert_eq!(awaited, Vec::from_iter(expected.step_by(10)));
        sender.deliver("other", 590..=590, 900);
        assert!(sender.arrived(900).is_some() && late_minutes(&sender.deliveries) == [[1, 15]]);
    }
}

#[tokio::test]
async fn samples_that_were_given_up_are_a_late_backlog_also_for_the_next_member() {
    let sender = Refused::new(&["errors"], [101, 400]);
    sender.send("errors", 100..=120);
    assert_eq!([400, 519, 520].map(|second| sender.arrived(second)), [Some(120), Some(120), None]);
    let sender = Refused { deliveries: restart(sender.deliveries, 520_000).await, ..sender };
    sender.deliver("errors", 590..=600, 600);
    assert!(sender.arrived(600).is_none() && late_minutes(&sender.deliveries).is_empty());
    sender.deliver("errors", 130..=300, 601);
    assert_eq!([601, 602].map(|second| sender.arrived(second)), [Some(100), Some(300)]);
    assert_eq!(late_minutes(&sender.deliveries), [[1, 10]]);
    sender.deliver("errors", 300..=660, 660);
    assert_eq!(sender.arrived(660), None);
    assert_eq!(late_minutes(&sender.deliveries), [[1, 10]]);
}

#[test]
fn a_series_that_was_not_followed_is_a_late_backlog_only_with_samples_of_the_outage() {
    for (seconds, expected) in [(0..=50, vec![]), (150..=160, vec![[1, 8]]), (300..=310, vec![])] {
        let sender = Refused::new(&["fast"], [101, 200]);
        sender.deliver("fast", 100..=210, 210);
        assert_eq!(sender.arrived(210), None);
        sender.deliver("slow", seconds.clone(), 500);
        assert_eq!(sender.arrived(500).is_some(), !expected.is_empty(), "{seconds:?}");
        assert_eq!(late_minutes(&sender.deliveries), expected, "{seconds:?}");
    }
}

#[test]
fn a_request_that_was_on_its_way_at_the_end_of_a_backlog_is_not_late() {
    let sender = Refused::new(&["errors"], [101, 200]);
    sender.send("errors", 100..=210);
    assert_eq!(sender.arrived(211), None);
    sender.deliver("errors", 100..=210, 210);
    assert!(sender.arrived(212).is_none() && late_minutes(&sender.deliveries).is_empty());
}

#[test]
fn a_backlog_outlasts_the_move_of_its_series_to_another_member() {
    let sender = Refused::new(&["errors"], [101, 200]);
    let followed = sender.send("errors", 0..=0);
    let moved = RecordWriter::new(&followed.external).slot(&followed.key);
    let slots = Slots::from_iter(Slots::ALL.iter().filter(|slot| *slot != moved));
    let has_backlog = |second: i64| {
        sender.deliveries.round(&sender.head, slots, second * 1_000);
        sender.deliveries.announced(slots).unwrap().iter().any(|info| info.backlog_after.is_some())
    };
    assert_eq!([210, 300].map(has_backlog), [true; 2]);
    sender.deliver("errors", 100..=150, 310);
    assert_eq!([310, 420, 430].map(has_backlog), [true, true, false]);
}

#[tokio::test]
async fn the_next_member_takes_an_outstanding_backlog_from_the_bucket() {
    for is_delivered in [false, true] {
        let sender = Refused::new(&["errors"], [101, 200]);
        sender.send("errors", 100..=if is_delivered { 210 } else { 150 });
        assert_eq!(sender.arrived(210).is_none(), is_delivered);
        let sender = Refused { deliveries: restart(sender.deliveries, 211_000).await, ..sender };
        assert_eq!([212, 213].map(|second| sender.arrived(second).is_none()), [is_delivered; 2]);
    }
}

#[tokio::test]
async fn senders_have_a_backlog_after_a_time_without_receivers() {
    let start = async |downtime: std::ops::Range<i64>| {
        let sender = Refused { head: Head::new(0), deliveries: restart(deliveries(), 0).await };
        sender.deliveries.downtime.get_or_init(|| TimeRange::new(downtime.start * 1_000, downtime.end * 1_000));
        sender.send("errors", 0..=90);
        sender
    };
    for (end, is_reported) in [(130, false), (150, true)] {
        let sender = start(100..end).await;
        assert_eq!(sender.arrived(160), None, "a delay of under a minute is normal");
        sender.deliver("errors", 110..=120, 300);
        assert_eq!(sender.arrived(300).is_some(), is_reported);
    }
    assert!(start(70..135).await.arrived(136).is_some(), "the last receiver has run for longer than the bucket shows");
    let sender = start(100..400).await;
    assert_eq!([400, 401].map(|second| sender.arrived(second).is_some()), [true; 2]);
    sender.deliver("errors", 100..=410, 410);
    assert!(sender.arrived(410).is_none() && late_minutes(&sender.deliveries).is_empty());
    let sender = start(300..400).await;
    assert_eq!(sender.arrived(400), None, "it has ended before");
    sender.deliver("new", 320..=330, 420);
    assert!(sender.arrived(420).is_some());
    assert_eq!(late_minutes(&sender.deliveries), [[5, 7]]);
}

#[tokio::test]
async fn a_time_without_receivers_counts_also_if_it_is_known_late() {
    let sender = Refused { head: Head::new(0), deliveries: restart(deliveries(), 0).await };
    sender.send("vllm:errors", 0..=90);
    // The sender begins with its newest sample.
    sender.send("vllm:errors", 400..=400);
    assert_eq!(sender.arrived(400), None);
    sender.deliveries.downtime.get_or_init(|| TimeRange::new(100_000, 400_000));
    assert_eq!([410, 411].map(|second| sender.arrived(second).is_some()), [true; 2]);
}

#[tokio::test]
async fn after_a_time_without_receivers_a_steady_sender_does_not_get_the_series_of_the_others() {
    let head = Head::new(0);
    let deliveries = restart(deliveries(), 0).await;
    deliveries.downtime.get_or_init(|| TimeRange::new(20 * MINUTE, 25 * MINUTE));
    add(&head, "up", minutes(0..=20), 1.0);
    add_series(&head, ["", "east", "errors", "sdk"], minutes(0..=20), 1.0);
    deliveries.round(&head, Slots::ALL, 25 * MINUTE);
    let senders = deliveries.announced(Slots::ALL).unwrap();
    assert_eq!(senders.len(), 2);
    assert!(senders.iter().all(|info| info.backlog_after.is_some() && info.other_labels.is_empty()), "{senders:?}");
    for minute in 26..30 {
        assert_eq!(announced(&deliveries, &head, minute * MINUTE).unwrap().other_labels, [], "{minute}");
    }
}

#[test]
fn all_running_senders_have_a_backlog_if_a_request_was_not_read_while_the_bucket_failed() {
    for (unread, has_backlog) in [(50, false), (100, true)] {
        let sender = Refused::new(&[], [0; 2]);
        sender.send("errors", 0..=90);
        sender.deliveries.note_unread(unread * 1_000);
        for (second, is_failing) in [(101, true), (102, true), (120, true), (130, false), (140, false)] {
            sender.deliveries.follow_bucket(is_failing, &sender.head, Slots::ALL, second * 1_000);
            assert_eq!(sender.arrived(second).is_some(), has_backlog, "{unread} {second}");
        }
        sender.deliver("errors", 100..=150, 150);
        assert!(sender.arrived(150).is_none() && late_minutes(&sender.deliveries).is_empty());
    }
}

#[test]
fn samples_that_were_given_up_are_a_late_backlog_also_if_they_are_refused_again() {
    for (refused, expected) in [(100, vec![[1, 8]]), (490, vec![])] {
        let sender = Refused::new(&["errors"], [101, 200]);
        assert_eq!([200, 320].map(|second| sender.arrived(second)), [Some(100), None]);
        let times = TimeRange::new(refused * 1_000, refused * 1_000);
        sender.deliveries.note_backlog(&[Sampled { times, ..sender.send("errors", 0..=0) }], Slots::ALL, 500_000);
        assert!(sender.arrived(500).is_some());
        assert_eq!(late_minutes(&sender.deliveries), expected);
    }
}

#[test]
fn an_old_sample_that_is_repeated_is_no_progress_and_no_late_backlog() {
    let sender = Refused::new(&["ended"], [101, 200]);
    let has_backlog = |second: &i64| {
        sender.deliver("cloud", 120..=120, *second);
        sender.arrived(*second).is_some()
    };
    assert_eq!((200..1_000).step_by(10).filter(has_backlog).max(), Some(310));
    assert!(late_minutes(&sender.deliveries).is_empty());
}

#[test]
fn a_sender_that_has_got_no_answer_has_a_backlog_until_it_repeats_its_request_or_goes_on() {
    for is_repeated in [true, false] {
        let sender = Refused::new(&["errors"], [102; 2]);
        let request = [sender.request("errors", 100..=100)];
        sender.deliveries.note_answer(&request, false);
        assert_eq!([105, 115].map(|second| sender.arrived(second)), [Some(100); 2]);
        match is_repeated {
            true => sender.deliveries.note_answer(&request, true),
            false => drop(sender.send("errors", 110..=110)),
        }
        assert_eq!(sender.arrived(116), None);
    }
}

#[test]
fn beside_a_steady_agent_only_the_old_samples_of_other_sources_are_late() {
    let cases = [
        ("up", "node", false),
        ("job:errors:sum", "sdk", false),
        ("errors", "sdk", true),
        ("vllm:errors", "sdk", true),
    ];
    for (metric, job, is_late) in cases {
        let head = Head::new(0);
        name_result(&head, "job:errors:sum");
        let deliveries = deliveries();
        let times = TimeRange::new(21 * MINUTE, 21 * MINUTE);
        let send = |metric: &str, job: &str, times: Vec<i64>| {
            add_labels(&head, "", &Labels::from_pairs([(METRIC_NAME, metric), ("job", job)]), times, 1.0)
        };
        let refused = Sampled { times, ..send("up", "node", minutes(0..=20).collect()) };
        deliveries.note_backlog(&[refused], Slots::ALL, 21 * MINUTE);
        for time in minutes(21..=30) {
            send("up", "node", vec![time]);
            announced(&deliveries, &head, time);
        }
        deliveries.note_accepted(&[Sampled { times, ..send(metric, job, vec![times.mint]) }], 30 * MINUTE);
        announced(&deliveries, &head, 30 * MINUTE);
        assert_eq!(!late_minutes(&deliveries).is_empty(), is_late, "{metric}");
    }
}

#[test]
fn the_last_segment_of_a_stopped_member_shows_a_late_backlog() {
    let sender = Refused::new(&["errors"], [101, 200]);
    assert_eq!([200, 320].map(|second| sender.arrived(second)), [Some(100), None]);
    let segment = Head::new(0);
    add(&segment, "errors", [100_000], 1.0);
    sender.deliveries.note_segment(&segment, 400_000);
    sender.arrived(420);
    assert_eq!(late_minutes(&sender.deliveries), [[1, 7]]);
}

#[test]
fn a_resumed_backlog_lasts_until_its_first_sample_has_arrived() {
    let old = Refused::new(&["errors"], [101, 200]);
    let info = announced(&old.deliveries, &old.head, 200_000).unwrap();
    let sender = Refused { deliveries: deliveries(), ..old };
    assert!(sender.deliveries.resume_backlog(&info));
    sender.send("errors", 110..=210);
    assert_eq!([210, 211].map(|second| sender.arrived(second)), [Some(100), Some(90)]);
    sender.send("errors", 100..=100);
    assert_eq!(sender.arrived(212), None);
}

#[test]
fn a_job_that_has_ended_has_a_backlog_while_it_delivers_slowly() {
    let sender = Refused::new(&["errors"], [125, 200]);
    for step in 0..=10 {
        sender.send("errors", 100..=100 + step * 10);
        assert!(sender.arrived(200 + step * 12).is_some(), "{step}");
    }
}

#[test]
fn a_series_that_is_always_late_has_no_backlog_for_ever() {
    let head = Head::new(0);
    let deliveries = deliveries();
    let refused =
        Sampled { times: TimeRange::new(10 * MINUTE, 10 * MINUTE), ..add(&head, "cloud", [0, 5 * MINUTE], 1.0) };
    deliveries.note_backlog(&[refused], Slots::ALL, 20 * MINUTE);
    let has_backlog = |minute: &i64| {
        // The refused request is repeated only after five minutes.
        if *minute >= 25 && minute % 5 == 0 {
            let times = TimeRange::new(if *minute == 25 { 10 } else { minute - 10 } * MINUTE, (minute - 10) * MINUTE);
            let request = Sampled { times, ..add(&head, "cloud", [times.mint, times.maxt], 1.0) };
            deliveries.note_accepted(&[request], minute * MINUTE);
        }
        announced(&deliveries, &head, minute * MINUTE).is_some()
    };
    assert!((20..120).filter(has_backlog).max() < Some(35));
    assert_eq!(late_minutes(&deliveries), [[9, 25]]);
}

#[test]
fn a_steady_sender_that_is_cut_off_after_a_refusal_has_no_late_backlog() {
    let head = Head::new(0);
    let deliveries = deliveries();
    let refused = Sampled { times: TimeRange::new(21 * MINUTE, 21 * MINUTE), ..add(&head, "up", minutes(0..=20), 1.0) };
    deliveries.note_backlog(&[refused], Slots::ALL, 21 * MINUTE);
    minutes(21..=30).for_each(|time| drop(announced(&deliveries, &head, time)));
    let times = TimeRange::new(21 * MINUTE, 31 * MINUTE);
    let request = [Sampled { times, ..add(&head, "up", minutes(21..=31), 1.0) }];
    deliveries.note_accepted(&request, 31 * MINUTE);
    // That request was held up.
    deliveries.note_backlog(&request, Slots::ALL, 31 * MINUTE);
    announced(&deliveries, &head, 31 * MINUTE);
    assert!(late_minutes(&deliveries).is_empty());
}

#[test]
fn a_gap_just_before_the_first_refused_sample_is_part_of_the_backlog() {
    let sender = Refused::new(&[], [0; 2]);
    let series = Sampled { times: TimeRange::new(900_000, 900_000), ..sender.send("errors", 0..=90) };
    sender.deliveries.note_backlog(&[series], Slots::ALL, 901_000);
    sender.send("errors", 880..=910);
    assert_eq!(sender.arrived(910), Some(90));
    sender.send("errors", 100..=910);
    assert_eq!(sender.arrived(911), None);
}

#[test]
fn a_resumed_backlog_waits_for_the_first_sample_of_a_new_series() {
    let sender = Refused::new(&[], [0; 2]);
    let labels = Labels::from_pairs([("cluster", "far west"), ("tenant_id", "t")]);
    let refused = Some(farview_storeapi::RefusedSamples { began: 101_000, until: 200_000 });
    sender.deliveries.resume_backlog(&SenderInfo {
        labels,
        refused,
        backlog_after: Some(99_999),
        ..SenderInfo::default()
    });
    sender.send("errors", 110..=210);
    assert_eq!([210, 211].map(|second| sender.arrived(second)), [Some(100); 2]);
    sender.send("errors", 100..=100);
    assert_eq!(sender.arrived(212), None);
}

#[test]
fn a_backlog_goes_on_behind_samples_that_were_dropped() {
    let sender = Refused::new(&["errors"], [101, 400]);
    for step in 0..10 {
        sender.send("errors", 200..=200 + step * 20);
        assert_eq!(sender.arrived(400 + step * 30), Some(100), "{step}");
    }
}

#[test]
fn a_gap_in_a_series_that_was_not_followed_is_announced_until_its_samples_arrive() {
    let sender = Refused::new(&["fast"], [101, 200]);
    sender.send("fast", 100..=200);
    // More series than one round reads have no gap. Others have begun in the outage, or had ended for a while.
    (0..20_100).for_each(|number| drop(sender.send(&format!("steady_{number}"), 70..=200)));
    sender.send("new", 180..=200);
    sender.send("rare", 0..=90);
    add(&sender.head, "rare", [100_000], f64::from_bits(STALE_NAN_BITS));
    sender.send("rare", 190..=200);
    sender.send("slow", 0..=110);
    sender.send("slow", 160..=200);
    sender.info(200);
    assert_eq!(sender.info(201).unwrap().pause(), Some(TimeRange::new(99_999, 199_000)));
    sender.deliver("slow", 120..=150, 202);
    assert!(sender.arrived(202).is_some());
    assert_eq!(sender.info(203), None);
}

#[test]
fn a_gap_is_announced_although_its_series_has_ended_since() {
    for (resumed, pause) in [(120, None), (160, Some(TimeRange::new(99_999, 199_000)))] {
        let sender = Refused::new(&["fast"], [101, 200]);
        sender.send("fast", 100..=200);
        sender.send("ended", 0..=110);
        sender.send("ended", resumed..=180);
        add(&sender.head, "ended", [190_000], f64::from_bits(STALE_NAN_BITS));
        sender.info(200);
        assert_eq!(sender.info(201).and_then(|info| info.pause()), pause);
    }
}

#[test]
fn an_irregular_series_has_no_gap() {
    for is_followed in [false, true] {
        let sender = Refused { head: Head::new(0), deliveries: deliveries() };
        let seconds = [0, 10, 40, 50, 70, 100, 110, 180, 190, 200];
        let rare = add(&sender.head, "rare", seconds.map(|second| second * 1_000), 1.0);
        let refused = if is_followed { rare } else { sender.send("fast", 0..=200) };
        let refused = [Sampled { times: TimeRange::new(100_000, 100_000), ..refused }];
        [101_000, 200_000].into_iter().for_each(|now| sender.deliveries.note_backlog(&refused, Slots::ALL, now));
        assert_eq!([200, 206, 270].map(|second| sender.info(second)), [None, None, None], "{is_followed}");
    }
}

#[test]
fn a_gap_does_not_make_a_pause_of_the_jobs_that_have_ended_before_or_after_the_outage() {
    let sender = Refused::new(&["fast"], [101, 200]);
    sender.send("before", 0..=10);
    sender.send("slow", 0..=90);
    for second in (200..=600).step_by(10) {
        sender.send("fast", 100..=second);
        sender.send("after", 0..=second.min(300));
        sender.send("slow", 400..=second);
        sender.info(second);
    }
    let announced = sender.deliveries.announced(Slots::ALL).unwrap();
    assert_eq!(Vec::from_iter(announced.iter().filter_map(SenderInfo::pause)), [TimeRange::new(99_999, 400_000)]);
}

#[test]
fn a_late_backlog_does_not_wait_for_a_job_that_had_ended_before_the_outage() {
    let sender = Refused::new(&["errors"], [101, 200]);
    sender.send("ended", 0..=20);
    assert_eq!([200, 320].map(|second| sender.arrived(second).is_some()), [true, false]);
    sender.deliver("errors", 100..=400, 400);
    assert_eq!([400, 401].map(|second| sender.arrived(second).is_some()), [true, false]);
}

#[tokio::test]
async fn a_ruler_has_no_backlog_after_a_time_without_receivers() {
    let sender = Refused { head: Head::new(0), deliveries: restart(deliveries(), 0).await };
    name_result(&sender.head, "level");
    for metric in ["level", "ALERTS", "farview_rule_evaluated_timestamp_seconds", "farview_rule_catching_up"] {
        sender.send(metric, 0..=90);
    }
    sender.deliveries.downtime.get_or_init(|| TimeRange::new(100_000, 200_000));
    assert_eq!([200, 201, 400].map(|second| sender.info(second)), [None, None, None]);
}

#[test]
fn the_refused_results_of_a_ruler_that_has_restarted_are_awaited_only_briefly() {
    let sender = Refused::new(&["level"], [101, 200]);
    name_result(&sender.head, "level");
    assert_eq!([201, 219].map(|second| sender.arrived(second)), [Some(100); 2]);
    assert_eq!([220, 400].map(|second| sender.info(second)), [None, None]);
}

#[test]
fn with_several_members_a_backlog_ends_only_when_queries_get_it() {
    let sender = Refused::new(&["errors"], [101, 200]);
    sender.deliveries.has_peers.store(true, Ordering::Relaxed);
    assert_eq!(sender.arrived(200), Some(100));
    sender.deliver("errors", 100..=200, 201);
    assert_eq!([201, 204, 205].map(|second| sender.arrived(second)), [Some(100), Some(100), None]);
}
