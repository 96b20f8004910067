//! Runs the real members over a bucket in memory, in simulated time.
//!
//! Every request stops before and after it takes effect. A seed chooses the delays, the requests that fail, lose their response or arrive
//! late, and the members that crash, are suspended or get other slots. All the time, every member must have each sample that it claims to
//! have. At the end, all acknowledged samples must be in blocks, and all segments must be deleted.

mod faults;
mod world;

use crate::segment::end_marker;
use crate::storage::{CATALOG, key, log_folder};
use crate::{BLOCK_DURATION, Batch, Catalog, Journal, JournalMetrics, JournalParts, Timing, window_of};
use farview_head::record::{self, RecordWriter, records};
use farview_head::{Head, View, point};
use farview_model::{Labels, Slots, TimeRange};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use world::{Access, SNAPSHOTS, START, Safeguard, World, times};

const MEMBERS: usize = 3;
/// Time after which all stores have found a new block.
const STORE_DELAY: Duration = Duration::from_secs(8);

fn timing(without: Option<Safeguard>) -> Timing {
    let seconds = Duration::from_secs;
    let unless = |safeguard, time| if without == Some(safeguard) { Duration::ZERO } else { seconds(time) };
    Timing {
        silence: seconds(4),
        upkeep: seconds(1),
        snapshot: seconds(12),
        close_after: seconds(1),
        quiet: seconds(2),
        close_latest: seconds(10),
        takeover: seconds(3),
        skip_after: seconds(30),
        write_timeout: seconds(40),
        keep_samples: unless(Safeguard::KeepSamples, 10),
        keep_segments: unless(Safeguard::KeepSegments, 15),
        keep_explosions: seconds(2),
        keep_markers: seconds(600),
        ..Timing::default()
    }
}

/// A running member. Dropping it is a crash.
struct Process {
    held: watch::Sender<Option<Slots>>,
    task: JoinHandle<()>,
}

impl Drop for Process {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Returns the usual slots of a member. Each slot has two owners.
fn share(member: usize) -> Slots {
    Slots::owned_by(&member.to_string(), ["0", "1", "2"], 2)
}

fn start(world: &Arc<World>, member: usize, slots: Slots) -> Process {
    world.lock().members.remove(&member);
    let access = Arc::new(Access { world: Arc::clone(world), member });
    let (held, receiver) = watch::channel(Some(slots));
    let task = tokio::spawn(async move {
        let catalog = loop {
            let catalog = Catalog::new(access.clone());
            if catalog.open().await.is_ok() {
                break catalog;
            }
        };
        let journal = Arc::new(Journal::new(JournalParts {
            name: member.to_string(),
            catalog,
            peers: access.clone(),
            blocks: access.clone(),
            head: Head::new(0),
            timing: timing(access.world.without),
            metrics: JournalMetrics::default(),
        }));
        access.world.lock().members.insert(member, Arc::clone(&journal));
        journal.run(receiver, |_| {}).await;
    });
    Process { held, task }
}

/// Sends a sample until a member acknowledges it. The time identifies the sample.
async fn send(world: Arc<World>, time: i64) {
    send_in_series(world, time, (time % 7).to_string()).await;
}

async fn send_in_series(world: Arc<World>, time: i64, series: String) {
    let mut out = RecordWriter::new(&Labels::from_pairs([("tenant_id", "a")]));
    let mut points = Vec::new();
    point::put_sample(&mut points, time, 0, 1.0);
    out.series(&record::key(&Labels::from_pairs([("n", series)])), &points);
    let batch = Batch { records: out.finish(), samples: 1, range: TimeRange::new(time, time), parts: Vec::new() };
    let slot = records(&batch.records).last().unwrap().unwrap().slot();
    loop {
        if let Some(member) = world.member(world.below(MEMBERS as u64) as usize)
            && member.write(window_of(time), batch.clone()).await.is_ok()
        {
            return world.lock().acknowledged.push((time, slot, Instant::now()));
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// Checks that each member, together with the stores, has all samples until the time that it claims.
fn check_answers(world: &World) -> Result<(), String> {
    let state = world.lock();
    for journal in state.members.values() {
        let reader = &journal.progress().reader;
        let (Some(until), in_memory) = (reader.complete_until, times(&journal.head)) else { continue };
        for (time, slot, acknowledged) in &state.acknowledged {
            let is_claimed = *acknowledged < until.local && reader.slots.contains(*slot);
            let is_in_store = || state.in_blocks.get(time).is_some_and(|written| written.elapsed() >= STORE_DELAY);
            if is_claimed && !in_memory.contains(time) && !is_in_store() {
                return Err(format!("member {} lacks sample {time}", journal.name));
            }
        }
    }
    state.violation.clone().map_or(Ok(()), Err)
}

/// Returns whether all cuts are done and deleted.
fn is_tidy(world: &World) -> bool {
    world.lock().members.values().all(|member| member.catalog.state().cuts.is_empty() && times(&member.head).is_empty())
}

async fn simulate(world: &Arc<World>, members: usize) -> Result<(), String> {
    let share = |member| if members == 1 { Slots::ALL } else { share(member) };
    let mut processes: Vec<Process> = (0..members).map(|member| start(world, member, share(member))).collect();
    let mut senders = Vec::new();
    for step in 0..240 {
        // Samples arrive in any order, for the window that ends during the simulation and for the one before.
        let time = window_of(START) - world.below(2) as i64 * BLOCK_DURATION + step * 37 % 241;
        senders.push(tokio::spawn(send(Arc::clone(world), time)));
        let member = world.below(members as u64) as usize;
        match world.below(120) {
            0..2 => processes[member] = start(world, member, share(member)),
            2 => processes = (0..members).map(|member| start(world, member, share(member))).collect(),
            3..5 => world.suspend(member, Duration::from_secs(world.below(40))),
            5..10 => {
                let slots = Slots::ALL.iter().filter(|_| world.below(2) == 0).collect();
                processes[member].held.send_replace(Some(share(member).union(slots)));
            }
            _ => {}
        }
        sleep(Duration::from_millis(world.below(1000))).await;
        check_answers(world)?;
    }
    world.lock().has_faults = false;
    for _ in 0..200 {
        sleep(Duration::from_secs(2)).await;
        check_answers(world)?;
        if senders.iter().all(JoinHandle::is_finished) && is_tidy(world) {
            let count = world.lock().in_blocks.len();
            return if count == senders.len() { Ok(()) } else { Err(format!("only {count} samples are in blocks")) };
        }
    }
    Err(UNFINISHED.to_owned())
}

const UNFINISHED: &str = "the cuts were not finished";

fn run(seed: u64, without: Option<Safeguard>, members: usize) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let world = World::new(seed, without);
        let result = simulate(&world, members).await;
        // The members refer to the world.
        world.lock().members.clear();
        result
    })
}

#[test]
fn no_acknowledged_sample_is_lost_or_hidden() {
    let count = std::env::var("FARVIEW_JOURNAL_SEEDS").map_or(6, |count| count.parse().unwrap());
    for seed in farview_testkit::seeds(count) {
        assert_eq!(run(seed, None, MEMBERS), Ok(()), "seed {seed}");
    }
}

#[test]
fn samples_are_lost_or_hidden_without_each_safeguard() {
    let is_needed = |safeguard: &Safeguard| {
        let failure = (0..60).find_map(|seed| {
            Some((seed, run(seed, Some(*safeguard), MEMBERS).err().filter(|error| error != UNFINISHED)?))
        });
        println!("{safeguard:?}: {failure:?}");
        failure.is_some()
    };
    assert_eq!(Safeguard::ALL.into_iter().filter(is_needed).collect::<Vec<_>>(), Safeguard::ALL);
}

/// A request of an earlier process can arrive late, and replace an object of the present one.
#[test]
fn even_a_single_member_loses_samples_without_conditional_writes() {
    let loses = |seed: &u64| run(*seed, Some(Safeguard::AtomicCreate), 1).is_err_and(|error| error != UNFINISHED);
    assert_eq!(run((0..60).find(loses).unwrap(), None, 1), Ok(()));
}

/// Starts one member without faults, and sends three samples.
async fn single() -> (Arc<World>, Process) {
    let world = World::new(0, None);
    world.lock().has_faults = false;
    let process = start(&world, 0, Slots::ALL);
    for time in START..START + 3 {
        send(Arc::clone(&world), time).await;
    }
    (world, process)
}

#[tokio::test(start_paused = true)]
async fn a_damaged_segment_is_reported_until_it_is_restored_or_skipped() {
    for (is_deleted, is_restored) in [(false, false), (true, false), (false, true), (true, true)] {
        let (world, process) = single().await;
        drop(process);
        let second = key(&log_folder(2), 2);
        let original = world.lock().objects.remove(&second).unwrap();
        if !is_deleted {
            world.lock().objects.insert(second.clone(), (original.0.slice(..20), original.1));
        }
        let _process = start(&world, 0, Slots::ALL);
        sleep(Duration::from_secs(50)).await;
        assert!(world.member(0).unwrap().problems()[0].contains(&second));
        assert!(world.lock().in_blocks.is_empty(), "the cut waits");
        if is_restored {
            world.lock().objects.insert(second.clone(), original);
        }
        sleep(Duration::from_secs(120)).await;
        assert!(is_tidy(&world));
        assert_eq!(world.lock().in_blocks.len(), if is_restored { 3 } else { 2 });
        assert_eq!(
            world.lock().objects.contains_key(&second),
            !is_deleted && !is_restored,
            "a skipped segment is kept"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_end_of_the_catalog_is_written_again_or_refused() {
    let (world, process) = single().await;
    let entry = key(crate::storage::CATALOG, 2);
    let original = world.lock().objects.remove(&entry).unwrap().0;
    let member = world.member(0).unwrap();
    let error = crate::Catalog::new(Arc::clone(&member.catalog.storage)).open().await.unwrap_err();
    assert!(error.to_string().contains(&entry), "{error}");
    sleep(2 * member.timing.upkeep).await;
    assert_eq!(world.lock().objects[&entry].0, original);
    drop(process);
}

#[tokio::test(start_paused = true)]
async fn old_objects_are_deleted_and_new_members_do_without_them() {
    let (world, mut _process) = single().await;
    for round in 1..=3 {
        sleep(Duration::from_secs(700)).await;
        _process = start(&world, 0, Slots::ALL);
        send(Arc::clone(&world), START - round).await;
    }
    sleep(Duration::from_secs(60)).await;
    let state = world.lock();
    assert_eq!(state.in_blocks.len(), 6);
    let (entries, in_logs): (Vec<_>, Vec<_>) = state.objects.iter().partition(|(key, _)| key.starts_with(CATALOG));
    assert_eq!(entries.len(), 5, "the first entry and those of the last cut");
    assert_eq!(in_logs.iter().map(|(_, (object, _))| object).collect::<Vec<_>>(), [&end_marker()]);
}

#[tokio::test(start_paused = true)]
async fn a_member_knows_when_it_shows_other_writes_than_the_view_has() {
    let before = crate::timing::local_now();
    let (world, _process) = single().await;
    sleep(Duration::from_secs(2)).await;
    let member = world.member(0).unwrap();
    // These members do not isolate writes, so their records are like those from the bucket.
    let added = member.added_unhidden.load(Ordering::Acquire);
    let is_exact = |began, now| member.shows_exactly(View::new(began, began, false), &member.progress(), now);
    assert!(!is_exact(added + 1_999, added + 1_999), "it cannot hide the last write");
    assert!(added >= before + 1_000, "the others hide a write until the end of its second");
    assert!(is_exact(added + 2_000, added + 2_000));
    assert!(!is_exact(added + 2_000, added + 20_000), "it has forgotten which writes to hide");
    world.lock().is_away = true;
    sleep(Duration::from_secs(4)).await;
    assert_eq!(member.problems(), [""; 0], "the lag causes no warning yet");
    assert!(!is_exact(added + 6_000, added + 6_000), "it may lack a write");
}

#[tokio::test(start_paused = true)]
async fn an_outage_of_the_bucket_is_reported_and_loses_nothing() {
    for seconds in [1, 60, 3600] {
        let (world, _process) = single().await;
        sleep(Duration::from_secs(2)).await;
        world.lock().is_away = true;
        let sender = tokio::spawn(send(Arc::clone(&world), START - 1));
        sleep(Duration::from_secs(seconds)).await;
        let member = world.member(0).unwrap();
        assert!(!sender.is_finished());
        assert_eq!((times(&member.head).len(), member.problems().len()), (3, usize::from(seconds > 1)));
        world.lock().is_away = false;
        sleep(Duration::from_secs(120)).await;
        assert_eq!(member.problems(), [""; 0]);
        assert_eq!(world.lock().in_blocks.len(), 4);
    }
}

#[tokio::test(start_paused = true)]
async fn a_restart_reads_only_the_segments_after_intact_snapshots() {
    for is_damaged in [false, true] {
        let (world, process) = single().await;
        for time in START + 3..START + 30 {
            send(Arc::clone(&world), time + BLOCK_DURATION).await;
            sleep(Duration::from_secs(1)).await;
        }
        drop(process);
        let snapshots: Vec<String> =
            world.lock().objects.keys().filter(|key| key.starts_with(SNAPSHOTS)).cloned().collect();
        assert_eq!(snapshots.len(), usize::from(Slots::COUNT), "newer snapshots replace the older ones");
        if is_damaged {
            world.lock().objects.get_mut(&snapshots[9]).unwrap().0.truncate(20);
        }
        world.lock().read.clear();
        let _process = start(&world, 0, Slots::ALL);
        sleep(Duration::from_secs(5)).await;
        assert_eq!(times(&world.member(0).unwrap().head).len(), 30);
        assert_eq!(world.lock().read.contains(&key(&log_folder(3), 20)), is_damaged);
        world.member(0).unwrap().flush().await.unwrap();
        sleep(Duration::from_secs(30)).await;
        assert_eq!(world.lock().in_blocks.len(), 30);
        assert!(!world.lock().objects.keys().any(|key| key.starts_with(SNAPSHOTS)));
    }
}
