//! Single faults and long times, in the world of the simulation.

use super::world::{START, Safeguard, World, times};
use super::{MEMBERS, Process, is_tidy, send, send_in_series, share, single, start};
use crate::storage::CATALOG;
use crate::{BLOCK_DURATION, Batch, Explosion, Growth, JournalStore};
use farview_head::record::{self, RecordWriter};
use farview_model::{Labels, Matcher, Samples, Slots, TimeRange};
use farview_series::ChunkData;
use farview_storeapi::{AnswerLimits, Frame, SelectRequest, Store};
use futures::TryStreamExt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const DAY: i64 = 12 * BLOCK_DURATION;

/// Starts all members without faults, and waits until they have their slots.
async fn group() -> (Arc<World>, Vec<Process>) {
    let world = World::new(0, None);
    world.lock().has_faults = false;
    let processes = (0..MEMBERS).map(|member| start(&world, member, share(member))).collect();
    sleep(Duration::from_secs(3)).await;
    (world, processes)
}

/// Returns the times of the samples in the answer of member 0, and whether it has a warning.
async fn ask(world: &World, range: TimeRange) -> (Vec<i64>, bool) {
    let store = JournalStore::new(world.member(0).unwrap(), AnswerLimits::default(), 0);
    let request = SelectRequest::new(range, vec![Matcher::equal("tenant_id", "a")]);
    let frames: Vec<Frame> = store.select(request).await.unwrap().try_collect().await.unwrap();
    let mut samples = Samples::default();
    let mut has_warning = false;
    for frame in frames {
        let Frame::Series(series) = frame else {
            has_warning = true;
            continue;
        };
        for chunk in series.into_iter().flat_map(|series| series.chunks) {
            let ChunkData::Raw(raw) = chunk.data else { panic!("not raw") };
            raw.decode(range, &mut samples).unwrap();
        }
    }
    (samples.timestamps, has_warning)
}

#[tokio::test(start_paused = true)]
async fn a_bucket_that_refuses_writes_is_reported_while_senders_wait() {
    for is_repaired in [true, false] {
        let (world, _process) = single().await;
        world.lock().refuses_writes = true;
        let sender = tokio::spawn(send(Arc::clone(&world), START + 3));
        let member = world.member(0).unwrap();
        sleep(Duration::from_secs(5)).await;
        assert_eq!(member.problems(), [""; 0], "a short fault only delays the responses");
        sleep(Duration::from_secs(300)).await;
        assert!(member.problems()[0].contains("1970-03-25T07:59:3"), "{:?}", member.problems());
        assert!(member.problems()[0].contains("the bucket refuses writes: simulated failure"));
        let (times, has_warning) = ask(&world, TimeRange::new(START, member.now())).await;
        assert_eq!((times.len(), has_warning), (3, true));
        assert!(!ask(&world, TimeRange::new(0, START - BLOCK_DURATION)).await.1, "earlier times are complete");
        match is_repaired {
            true => world.lock().refuses_writes = false,
            false => sender.abort(),
        }
        sleep(Duration::from_secs(if is_repaired { 3 } else { 100 })).await;
        assert_eq!(member.problems(), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn senders_wait_only_for_a_limited_time() {
    let (world, _process) = single().await;
    world.lock().refuses_writes = true;
    let error = world.member(0).unwrap().write(0, Batch::default()).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "the samples were not stored within 40s (--farview.journal-timeout): simulated failure"
    );
}

/// The senders have a backlog of 300 requests with 1 kB each. In one segment, a third of them would take longer than the timeout.
#[tokio::test(start_paused = true)]
async fn a_backlog_is_written_at_the_speed_of_a_slow_line_or_bucket() {
    for (bandwidth, latency, seconds) in [(1_000, 0, 600), (1_000_000, 14, 90)] {
        let (world, _process) = single().await;
        world.lock().bandwidth = Some(bandwidth);
        world.lock().latency = Duration::from_secs(latency);
        for sender in 0..100 {
            let world = Arc::clone(&world);
            tokio::spawn(async move {
                for request in 0..3 {
                    let series = (0..240).map(|_| format!("{:08x}", world.below(1 << 32))).collect();
                    send_in_series(Arc::clone(&world), START + BLOCK_DURATION + sender * 3 + request, series).await;
                }
            });
        }
        sleep(Duration::from_secs(seconds)).await;
        assert_eq!(world.lock().acknowledged.len(), 3 + 300, "{bandwidth} bytes a second");
    }
}

/// For a member whose clocks have stopped with it, the samples of an hour appear from one moment to the next.
#[tokio::test(start_paused = true)]
async fn a_member_whose_clocks_have_stopped_does_not_pass_as_current() {
    for is_away in [false, true] {
        let (world, _process) = single().await;
        let member = world.member(0).unwrap();
        let later = START + BLOCK_DURATION / 2;
        sleep(Duration::from_secs(2)).await;
        member.progress.subscribe().changed().await.unwrap();
        send(Arc::clone(&world), later).await;
        assert!(!times(&member.head).contains(&later) && member.is_current(&member.progress().reader));
        world.lock().is_away = is_away;
        let answer = ask(&world, TimeRange::new(later - 1000, later)).await;
        assert_eq!(answer, if is_away { (Vec::new(), true) } else { (vec![later], false) });
    }
}

#[tokio::test(start_paused = true)]
async fn samples_that_one_owner_lacks_are_in_the_blocks() {
    for faulty in 0..MEMBERS {
        let (world, _processes) = group().await;
        for time in START..START + 7 {
            send(Arc::clone(&world), time).await;
        }
        sleep(Duration::from_secs(2)).await;
        world.member(faulty).unwrap().head.retain(|_, _| false);
        sleep(Duration::from_secs(60)).await;
        let recounts: u64 = (0..MEMBERS).map(|member| world.member(member).unwrap().metrics.recounts.get()).sum();
        assert_eq!((world.lock().in_blocks.len(), recounts > 0), (7, true), "member {faulty}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_slot_is_counted_by_one_member() {
    let (world, _processes) = group().await;
    let counted: Vec<Slots> = (0..MEMBERS).map(|member| world.member(member).unwrap().counted_slots()).collect();
    assert_eq!(counted.iter().fold(Slots::NONE, |all, slots| all.union(*slots)), Slots::ALL);
    assert_eq!(counted.iter().map(|slots| slots.len()).sum::<u32>(), Slots::ALL.len());
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_is_wrong_by_days_is_reported_and_loses_nothing() {
    let (world, _processes) = group().await;
    world.lock().clocks.insert(1, 3 * DAY);
    let mut problems = Vec::new();
    for step in 0..60 {
        send(Arc::clone(&world), START + step).await;
        sleep(Duration::from_millis(500)).await;
        problems.extend(world.member(0).unwrap().problems());
    }
    assert!(problems.iter().any(|text| text.contains("the clock of 0 is 4320 min behind")), "{problems:?}");
    sleep(Duration::from_secs(120)).await;
    assert_eq!(world.lock().in_blocks.len(), 60);
}

#[tokio::test(start_paused = true)]
async fn members_that_start_months_later_finish_the_old_cuts() {
    let (world, processes) = group().await;
    for time in START..START + 20 {
        send(Arc::clone(&world), time).await;
    }
    drop(processes);
    world.lock().members.clear();
    world.lock().skipped = 200 * DAY;
    // None of the earlier members comes back.
    let _process = start(&world, MEMBERS, Slots::ALL);
    sleep(Duration::from_secs(120)).await;
    assert!(is_tidy(&world));
    assert_eq!(world.lock().in_blocks.len(), 20);
}

#[tokio::test(start_paused = true)]
async fn a_year_of_cuts_and_restarts_leaves_nothing_behind() {
    let (world, mut processes) = group().await;
    let mut objects = Vec::new();
    for week in 0..52 {
        let member = week as usize % MEMBERS;
        processes[member] = start(&world, member, share(member));
        for step in 0..5 {
            send(Arc::clone(&world), START - BLOCK_DURATION + week * 7 * DAY + step).await;
        }
        while world.lock().in_blocks.len() < 5 * (week as usize + 1) || !is_tidy(&world) {
            sleep(Duration::from_secs(5)).await;
        }
        sleep(Duration::from_secs(5)).await;
        objects.push(world.lock().objects.len());
        world.lock().skipped += 7 * DAY;
    }
    assert!(objects.iter().all(|count| *count < 30), "{objects:?}");
    assert!(world.lock().objects.keys().any(|key| key.starts_with(CATALOG)));
    for member in (0..MEMBERS).filter_map(|member| world.member(member)) {
        assert!(member.head.streams().is_empty() && member.progress().reader.positions.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_month_in_one_request_needs_one_entry_of_the_catalog_for_each_window() {
    let (world, _process) = single().await;
    let member = world.member(0).unwrap();
    let started = tokio::time::Instant::now();
    member
        .write_all((1..=360).map(|back| (crate::window_of(START) - back * BLOCK_DURATION, Batch::default())).collect())
        .await
        .unwrap();
    // A request takes 31 ms on average. Entries that compete for their numbers would need many times as many.
    assert!(started.elapsed() < Duration::from_millis(31) * 360 * 6, "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn each_member_learns_from_the_owners_which_series_exist() {
    let (world, _processes) = group().await;
    for time in START..START + 20 {
        send_in_series(Arc::clone(&world), time, time.to_string()).await;
    }
    sleep(Duration::from_secs(3)).await;
    let external = Labels::from_pairs([("tenant_id", "a")]);
    let keys = (START..START + 40).map(|time| record::key(&Labels::from_pairs([("n", time.to_string())])));
    let series: Vec<_> = keys.map(|key| (RecordWriter::new(&external).slot(&key), record::id(&key))).collect();
    for member in 0..MEMBERS {
        let known = world.member(member).unwrap().known_series(&external, series.clone()).await.unwrap();
        assert_eq!(known, series[..20].iter().map(|(_, id)| *id).collect());
    }
}

#[tokio::test(start_paused = true)]
async fn blocks_wait_for_owners_that_are_behind() {
    for without in [None, Some(Safeguard::WholeCut)] {
        let world = World::new(0, without);
        world.lock().has_faults = false;
        let _processes: Vec<_> = (0..MEMBERS).map(|member| start(&world, member, share(member))).collect();
        send(Arc::clone(&world), START).await;
        sleep(Duration::from_secs(3)).await;
        world.lock().cut_off.extend([1, 2]);
        for time in START + 1..START + 60 {
            tokio::spawn(send_in_series(Arc::clone(&world), time, time.to_string()));
        }
        sleep(Duration::from_secs(60)).await;
        world.lock().cut_off.clear();
        sleep(Duration::from_secs(200)).await;
        assert_eq!(world.lock().in_blocks.len() == 60, without.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn a_cut_that_is_closed_early_leaves_the_memory_before_the_end_of_its_window() {
    let (world, _process) = single().await;
    let member = world.member(0).unwrap();
    let time = START + 10 * BLOCK_DURATION;
    send(Arc::clone(&world), time).await;
    let since = member.now() + 1;
    member.close_early(since, &[]).await.unwrap();
    sleep(Duration::from_secs(60)).await;
    assert_eq!(times(&member.head).len(), 1, "a young cut stays open");
    member.close_early(since, &[]).await.unwrap();
    send(Arc::clone(&world), time + 1).await;
    sleep(Duration::from_secs(60)).await;
    member.close_early(since, &[]).await.unwrap();
    sleep(Duration::from_secs(60)).await;
    assert!(times(&member.head).into_iter().eq([time + 1]));
    assert!(world.lock().in_blocks.contains_key(&time));
}

#[tokio::test(start_paused = true)]
async fn a_member_does_not_wait_for_a_round_trip_for_each_slot() {
    let (world, mut processes) = group().await;
    send(Arc::clone(&world), START).await;
    sleep(Duration::from_secs(3)).await;
    let latency = Duration::from_millis(200);
    let before = times(&world.member(0).unwrap().head);
    world.lock().export_latency = Some(latency);
    processes[0] = start(&world, 0, share(0));
    sleep(latency * share(0).len() / 4).await;
    let member = world.member(0).unwrap();
    assert_eq!((member.slots(), times(&member.head)), (share(0), before));
}

#[tokio::test(start_paused = true)]
async fn ended_series_of_an_explosion_leave_all_members_early_and_answers_say_so() {
    for (tenant, label, is_evicted) in [("a", "n", true), ("b", "n", false), ("a", "other", false)] {
        let (world, _processes) = group().await;
        let member = world.member(0).unwrap();
        let time = member.now();
        let members = || (0..MEMBERS).map(|member| world.member(member).unwrap());
        send_in_series(Arc::clone(&world), time - 2, "ends".to_owned()).await;
        send_in_series(Arc::clone(&world), time - 1, "goes on".to_owned()).await;
        let growth = Growth::Label { metric: String::new(), label: label.to_owned() };
        let explosions = [Explosion::new(&Labels::from_pairs([("tenant_id", tenant)]), [], growth)];
        let cut = *member.catalog.refresh().await.unwrap().cuts.keys().next().unwrap();
        member.catalog.append(|state| state.close_for(cut, &explosions)).await.unwrap().unwrap();
        send_in_series(Arc::clone(&world), time + BLOCK_DURATION, "goes on".to_owned()).await;
        while member.catalog.state().undone(cut).is_some() {
            sleep(member.timing.round).await;
        }
        sleep(2 * member.timing.keep_explosions).await;
        let is_held = |time| members().any(|member| times(&member.head).contains(&time));
        assert_eq!([is_held(time - 2), is_held(time - 1)], [!is_evicted, true]);
        assert!(world.lock().in_blocks.contains_key(&(time - 2)));
        assert_eq!(ask(&world, TimeRange::new(time - 2, time)).await.1, tenant == "a");
        assert!(!ask(&world, TimeRange::new(member.now(), member.now())).await.1);
    }
}
