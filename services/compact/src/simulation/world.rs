//! The simulated world: time, machines and random faults.

use super::bucket::{SimulatedBucket, SimulatedWorker};
use super::choice::Choice;
use super::readers::{Reader, check, check_overlaps, metas, served};
use super::shared::{Answer, Operation, Request, Shared, Without};
use crate::claim::FOLDER;
use crate::group::{DAY, HOUR, groups, is_tombstone};
use crate::members::Members;
use crate::metrics::Metrics;
use crate::plan::{Kind, Plan, Rules, ranges};
use crate::schedule::{Compactor, CompactorParts, Pace, Round};
use crate::status::Status;
use crate::testing::{id, labelled, planner, rules};
use crate::view::Selection;
use bytes::Bytes;
use farview_block::{BlockId, BlockObjects, FetchedBlock, MarkFile, NoCompactMark};
use farview_bootstrap::CancellationToken;
use farview_config::TimeOrDuration;
use farview_objstore::Object;
use futures::task::{ArcWake, waker_ref};
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::task::Context;
use std::time::Duration;

const MINUTE: i64 = 60_000;
/// The simulation starts long after the epoch, so that ages never become negative.
const START: i64 = 1_000 * 14 * DAY;
/// Time between marking and deleting a block, ms.
const DELETE_DELAY: i64 = 2 * DAY;
/// Maximum number of steps. A run that needs more is considered endless.
const MAX_STEPS: u64 = 60_000;
/// Number of recent writes that the message of a failure contains.
const TRACED: usize = 60;

/// The simulated faults, in events per 1,000 steps.
#[derive(Debug, Clone, Copy)]
pub(super) struct Faults {
    kills: u32,
    sleeps: u32,
    lost_answers: u32,
    repeated_requests: u32,
    /// Whether an operator excludes blocks from compaction.
    has_operator: bool,
}

impl Faults {
    pub(super) const ALL: Self =
        Self { kills: 3, sleeps: 8, lost_answers: 5, repeated_requests: 5, has_operator: true };
    const NONE: Self = Self { kills: 0, sleeps: 0, lost_answers: 0, repeated_requests: 0, has_operator: false };

    /// Returns the faults that quickly cause a failure without this safeguard.
    pub(super) fn for_(without: Without) -> Self {
        match without {
            Without::NewNames => Self { kills: 8, ..Self::ALL },
            _ => Self { sleeps: 20, ..Self::ALL },
        }
    }
}

/// Records that a future has to be polled.
#[derive(Debug, Default)]
struct Flag(AtomicBool);

impl ArcWake for Flag {
    fn wake_by_ref(flag: &Arc<Self>) {
        flag.0.store(true, Ordering::Relaxed);
    }
}

/// A machine with a compactor.
struct Machine {
    work: Option<Pin<Box<dyn Future<Output = ()>>>>,
    flag: Arc<Flag>,
    /// It does nothing before this time, ms.
    asleep_until: i64,
}

pub(super) struct World {
    shared: Arc<Mutex<Shared>>,
    random: StdRng,
    faults: Faults,
    without: Without,
    /// Chooses what to merge, instead of the planner.
    choice: Option<Choice>,
    machines: Vec<Machine>,
    /// Uploads to come: the time and the writes of each block.
    uploads: VecDeque<(i64, VecDeque<Operation>)>,
    readers: [Reader; 2],
    steps: u64,
    /// The last writes, for the message of a failure.
    trace: VecDeque<String>,
}

fn simulated_rules(without: Without, choice: Option<Choice>) -> Rules {
    // Blocks of a day instead of two hours, so that few blocks reach all levels.
    let ranges = ranges(4).into_iter().map(|range| if range < 2 * DAY { DAY } else { range }).skip(1).collect();
    Rules { ranges, ignores_fit: without == Without::Fit, choice, ..rules() }
}

impl World {
    pub(super) fn new(seed: u64, faults: Faults, without: Without) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let shared = Arc::new(Mutex::new(Shared { now: START + 30 * DAY, next_id: 1_000, ..Shared::default() }));
        // Two pairs of adjacent days, and a day in the next window, so that the first window is complete. Some runs have further days.
        let mut days = vec![0, 1, 12, 13, 14];
        days.extend([2, 3, 5].into_iter().filter(|_| random.random_bool(0.4)));
        let mut uploads: Vec<(i64, VecDeque<Operation>)> = Vec::new();
        for (number, day) in days.into_iter().enumerate() {
            let start = START + day * DAY;
            let number = number as u32 + 1;
            let block = labelled(number, start, start + DAY, &[number], &[("cluster", "east")]);
            let id = id(number);
            let writes = [
                ("chunks/000001", Bytes::from(id.to_string())),
                ("index", Bytes::from_static(b"index")),
                ("meta.json", block.meta.to_json().into()),
            ];
            let writes =
                writes.into_iter().map(|(path, bytes)| Operation::Put(format!("{id}/{path}"), bytes)).collect();
            let delay = if random.random_bool(0.6) { 0 } else { random.random_range(0..10 * HOUR) };
            uploads.push((START + 30 * DAY + delay, writes));
        }
        uploads.sort_by_key(|(time, _)| *time);
        // The real planner rarely makes conflicting plans.
        let choice = (without != Without::Nothing || random.random_bool(0.5)).then(|| Choice::new(seed));
        let mut world = Self {
            shared,
            random,
            faults,
            without,
            choice,
            machines: Vec::new(),
            uploads: uploads.into(),
            readers: Default::default(),
            steps: 0,
            trace: VecDeque::new(),
        };
        for _ in 0..2 {
            world.machines.push(Machine { work: None, flag: Arc::default(), asleep_until: 0 });
        }
        (0..2).for_each(|number| world.start(number));
        world
    }

    fn bucket(&self, process: usize) -> SimulatedBucket {
        SimulatedBucket {
            shared: Arc::clone(&self.shared),
            process,
            without: self.without,
            skew: if self.without == Without::BucketTime && process == 0 { -3 * DAY } else { 0 },
            metas: Mutex::default(),
            early: Mutex::default(),
            claimed: Mutex::default(),
            imagined: Mutex::default(),
        }
    }

    /// Starts a compactor as the service does.
    fn start(&mut self, number: usize) {
        static METRICS: LazyLock<Metrics> = LazyLock::new(|| Metrics::register(&mut Registry::default()));
        let compactor = Compactor::new(CompactorParts {
            storage: self.bucket(number),
            worker: SimulatedWorker(self.bucket(number)),
            owner: format!("compact-{number}"),
            rules: simulated_rules(self.without, self.choice.clone()),
            selection: Selection {
                rules: Vec::new(),
                min_time: TimeOrDuration::Fixed(i64::MIN),
                max_time: TimeOrDuration::Fixed(i64::MAX),
            },
            pace: Pace {
                patience: Duration::from_secs(600),
                delete_delay: if self.without == Without::DeleteDelay { 0 } else { DELETE_DELAY },
                compactions: 2,
                downsamplings: 1,
                yields: false,
            },
            members: Members::alone(),
            metrics: METRICS.clone(),
            status: Status::default(),
            stop: CancellationToken::new(),
        });
        let interval = Duration::from_secs(3 * 3600);
        let calm = |round: anyhow::Result<Round>| round.map(|round| Round { done: 0, again: 0, ..round });
        let work = async move {
            let compactor = &compactor;
            futures::join!(
                compactor.repeat(interval, || compactor.create(Kind::Compact)),
                compactor.repeat(interval, || compactor.create(Kind::Downsample)),
                compactor.repeat(interval, || async move {
                    let view = compactor.view().await?;
                    let inventory =
                        farview_block::Inventory::new(Default::default(), view.fetched.clone(), Default::default());
                    calm(Ok(compactor.clean(&view, &inventory, farview_block::BlockKind::Series, true).await))
                }),
            );
        };
        self.machines[number].work = Some(Box::pin(work));
        self.poll(number);
    }

    fn poll(&mut self, number: usize) {
        let machine = &mut self.machines[number];
        let Some(work) = &mut machine.work else { return };
        let flag = Arc::clone(&machine.flag);
        let waker = waker_ref(&flag);
        loop {
            flag.0.store(false, Ordering::Relaxed);
            let ended = work.as_mut().poll(&mut Context::from_waker(&waker)).is_ready();
            assert!(!ended, "a compactor runs until it is stopped");
            if !flag.0.load(Ordering::Relaxed) {
                return;
            }
        }
    }

    fn chance(&mut self, per_thousand: u32) -> bool {
        self.random.random_ratio(per_thousand, 1_000)
    }

    fn now(&self) -> i64 {
        self.shared.lock().now
    }

    /// Runs the simulation. Returns the number of steps, or a description of the failure with the last writes.
    pub(super) fn run(mut self) -> Result<u64, String> {
        let result = self.run_to_end();
        result.map_err(|why| format!("{why}\n  {}", self.trace.make_contiguous().join("\n  ")))
    }

    /// Runs first with faults, and then without them.
    fn run_to_end(&mut self) -> Result<u64, String> {
        let chaotic = self.random.random_range(300..2_000);
        while self.steps < chaotic {
            self.step()?;
        }
        if !matches!(self.without, Without::Nothing | Without::NewNames) {
            return Ok(self.steps);
        }
        self.faults = Faults::NONE;
        self.machines.iter_mut().for_each(|machine| machine.asleep_until = 0);
        // Tombstones and old claims are kept for 30 days.
        let is_long = self.random.random_ratio(1, 10);
        let end = self.now() + if is_long { 40 * DAY } else { 6 * DAY };
        while self.now() < end || !self.uploads.is_empty() {
            self.step()?;
            if self.steps > MAX_STEPS {
                return Err("the compactors do not come to an end".to_owned());
            }
        }
        self.check_end(is_long).map(|()| self.steps)
    }

    fn step(&mut self) -> Result<(), String> {
        self.steps += 1;
        let now = self.now();
        self.harm();
        let is_awake = |request: &Request| self.machines[request.process].asleep_until <= now;
        let can_go_on = |request: &Request| match request.operation {
            Operation::Sleep(until) => until <= now,
            _ => true,
        };
        let shared = self.shared.lock();
        let ready = shared.requests.iter().filter(|(_, request)| is_awake(request) && can_go_on(request));
        let ready: Vec<u64> = ready.map(|(number, _)| *number).collect();
        let late = shared.late.len();
        drop(shared);
        let upload_is_due = self.uploads.front().is_some_and(|(time, _)| *time <= now);
        if late > 0 && (ready.is_empty() || self.chance(100)) {
            let operation = self.shared.lock().late.swap_remove(self.random.random_range(0..late));
            return self.apply(&operation, "late").map(|_| ());
        }
        if upload_is_due && (ready.is_empty() || self.chance(200)) {
            return self.upload();
        }
        if ready.is_empty() {
            return self.skip_time();
        }
        if self.chance(if self.faults.sleeps > 0 { 150 } else { 30 }) {
            let pause = if self.chance(50) { 20 * MINUTE } else { MINUTE };
            let pause = self.random.random_range(1..pause);
            self.pass(pause)?;
        }
        let number = ready[self.random.random_range(0..ready.len())];
        self.go_on(number)
    }

    /// Kills, suspends and restarts machines, and excludes blocks from compaction as an operator would.
    fn harm(&mut self) {
        let number = self.random.random_range(0..self.machines.len());
        if self.chance(self.faults.kills) {
            // Its requests may still arrive.
            self.machines[number].work = None;
            self.shared.lock().requests.retain(|_, request| request.process != number);
            self.start(number);
        }
        if self.chance(self.faults.sleeps) {
            self.suspend(number);
        }
        if self.faults.has_operator && self.chance(1) {
            let mut shared = self.shared.lock();
            let raw = metas(&shared).filter(|(_, meta)| meta.resolution() == 0).map(|(id, _)| id).collect::<Vec<_>>();
            if !raw.is_empty() {
                let id = raw[self.random.random_range(0..raw.len())];
                shared.write(&format!("{id}/{}", NoCompactMark::NAME), Bytes::from_static(b"{}"));
            }
        }
    }

    fn suspend(&mut self, number: usize) {
        let longest = [5 * MINUTE, 30 * MINUTE, 5 * HOUR, 4 * DAY][self.random.random_range(0..4)];
        self.machines[number].asleep_until = self.now() + self.random.random_range(1..longest);
    }

    /// Returns whether a pause before this request often causes a failure without the disabled safeguard.
    fn is_critical(&self, operation: &Operation) -> bool {
        match (self.without, operation) {
            (Without::ClaimsFirst, Operation::List(folder)) => folder == FOLDER,
            (Without::LaterClaims, Operation::Create(key, _)) => key.starts_with(FOLDER),
            (Without::TombstoneBeforeLeftovers, Operation::Put(key, _)) => key.ends_with("/index"),
            _ => false,
        }
    }

    /// Lets a request take effect, or its answer arrive.
    fn go_on(&mut self, number: u64) -> Result<(), String> {
        let (operation, process, is_answered) = {
            let shared = self.shared.lock();
            let Some(request) = shared.requests.get(&number) else { return Ok(()) };
            (request.operation.clone(), request.process, request.answer.is_some())
        };
        if !is_answered && self.is_critical(&operation) && self.chance(300) {
            self.suspend(process);
            return Ok(());
        }
        if !is_answered {
            let answer = self.apply(&operation, &format!("compact-{process}"))?;
            let is_request = !matches!(operation, Operation::Sleep(_));
            if operation.is_write() && self.chance(self.faults.repeated_requests) {
                self.shared.lock().late.push(operation);
            }
            let answer = if is_request && self.chance(self.faults.lost_answers) { Answer::Lost } else { answer };
            if let Some(request) = self.shared.lock().requests.get_mut(&number) {
                request.answer = Some(answer);
            }
            return Ok(());
        }
        let waker = {
            let mut shared = self.shared.lock();
            shared.requests.get_mut(&number).and_then(|request| {
                request.is_delivered = true;
                request.waker.take()
            })
        };
        if let Some(waker) = waker {
            waker.wake();
        }
        self.poll(process);
        Ok(())
    }

    fn apply(&mut self, operation: &Operation, sender: &str) -> Result<Answer, String> {
        let mut shared = self.shared.lock();
        let answer = shared.apply(operation);
        if operation.is_write() {
            let minutes = (shared.now - START) / MINUTE;
            let is_refused = if matches!(answer, Answer::Created(false)) { ", refused" } else { "" };
            self.trace.push_back(format!("{minutes} {sender}: {}{is_refused}", show(operation)));
            if self.trace.len() > TRACED {
                self.trace.pop_front();
            }
        }
        if operation.is_write() && !matches!(answer, Answer::Created(false)) {
            let check = self.check(&shared);
            return check
                .map(|()| answer)
                .map_err(|why| format!("step {}: {why}, after {}", self.steps, show(operation)));
        }
        Ok(answer)
    }

    fn check(&self, shared: &Shared) -> Result<(), String> {
        check(shared, &served(shared), "a new listing", &shared.uploaded)?;
        check_overlaps(shared)?;
        self.readers.iter().try_for_each(|reader| reader.check(shared))
    }

    fn upload(&mut self) -> Result<(), String> {
        let Some((_, writes)) = self.uploads.front_mut() else { return Ok(()) };
        let operation = writes.pop_front();
        if writes.is_empty() {
            self.uploads.pop_front();
        }
        let Some(Operation::Put(key, bytes)) = operation else { return Ok(()) };
        let mut shared = self.shared.lock();
        shared.write(&key, bytes);
        if let Some(id) = key.strip_suffix("/meta.json").and_then(|id| id.parse().ok()) {
            shared.uploaded.insert(id);
        }
        self.check(&shared)
    }

    /// Advances the time to the next event.
    fn skip_time(&mut self) -> Result<(), String> {
        let next = {
            let shared = self.shared.lock();
            let wakes = self.machines.iter().map(|machine| machine.asleep_until);
            let sleeps = shared.requests.values().filter_map(|request| match request.operation {
                Operation::Sleep(until) => Some(until.max(self.machines[request.process].asleep_until)),
                _ => None,
            });
            let uploads = self.uploads.front().map(|(time, _)| *time);
            let next = wakes.chain(sleeps).chain(uploads).filter(|time| *time > shared.now).min();
            next.unwrap_or(shared.now + MINUTE) - shared.now
        };
        self.pass(next)
    }

    /// Lets time pass. Stores list the bucket often enough meanwhile, and sidecars finish their uploads.
    fn pass(&mut self, mut duration: i64) -> Result<(), String> {
        while duration > 0 {
            let part = duration.min(HOUR);
            duration -= part;
            self.shared.lock().now += part;
            if part == HOUR && self.uploads.front().is_some_and(|(_, writes)| writes.len() < 3) {
                self.upload()?;
            }
            let shared = self.shared.lock();
            for reader in &mut self.readers {
                reader.go_on(&shared, self.random.random_range(0..Reader::MAX_AGE));
            }
        }
        let shared = self.shared.lock();
        self.readers.iter().try_for_each(|reader| reader.check(&shared))
    }

    /// Checks that everything is merged and nothing is left over.
    fn check_end(&self, is_long: bool) -> Result<(), String> {
        let shared = self.shared.lock();
        let blocks: Vec<FetchedBlock> = metas(&shared)
            .map(|(id, meta)| {
                let mark = shared.objects.get(&format!("{id}/{}", NoCompactMark::NAME));
                let mark = mark.map(|_| Object { key: String::new(), size: 0, modified: 0, tag: None });
                let objects = BlockObjects { no_compact_mark: mark.map(Box::new), ..BlockObjects::default() };
                FetchedBlock { meta, objects: Arc::new(objects), deletion: None }
            })
            .collect();
        let rules = simulated_rules(self.without, None);
        let groups = groups(&blocks, &[]);
        for (key, group) in &groups {
            let plan = match self.choice {
                Some(_) => Choice::rest(group),
                None => planner(&groups, &rules, shared.now).compactions(key).plans.first().map(Plan::ids),
            };
            if let Some(ids) = plan {
                return Err(format!("the blocks {ids:?} are never merged"));
            }
        }
        let is_tombstone = |id: &BlockId| metas(&shared).any(|(other, meta)| other == *id && is_tombstone(&meta));
        // Random plans can merge two windows at any time, so there can be recent marks.
        let is_due = |time: i64| time < shared.now - DELETE_DELAY - DAY;
        let mut due = shared.marks.iter().filter(|(_, time)| is_due(**time)).map(|(id, _)| id);
        if let Some(id) = due.find(|id| is_long || !is_tombstone(id)) {
            return Err(format!("block {id} is marked and never deleted"));
        }
        let is_described = |id: &str| shared.objects.contains_key(&format!("{id}/meta.json"));
        let mut folders = shared.objects.keys().filter_map(|key| key.split_once('/')).map(|(folder, _)| folder);
        match folders.find(|folder| *folder != "farview" && !is_described(folder)) {
            Some(folder) => Err(format!("files are left over in {folder}")),
            None => Ok(()),
        }
    }
}

fn show(operation: &Operation) -> String {
    match operation {
        Operation::Create(key, bytes) => format!("CREATE {key} {}", sources_of(bytes)),
        Operation::Put(key, bytes) => format!("PUT {key} {}", sources_of(bytes)),
        Operation::Delete(key) => format!("DELETE {key}"),
        other => format!("{other:?}"),
    }
}

/// Returns the sources in a `meta.json`, or the inputs in a claim.
fn sources_of(bytes: &Bytes) -> String {
    let Ok(value) = serde_json::from_slice::<serde_json::Value>(bytes) else { return String::new() };
    let ids = value["compaction"]["sources"].as_array().or(value["inputs"].as_array());
    let ids = ids.into_iter().flatten().filter_map(|id| id.as_str()).map(|id| id.trim_start_matches('0').to_owned());
    let result = value["result"].as_str().unwrap_or_default();
    format!("{result} {} {}", ids.collect::<Vec<_>>().join("+"), value["thanos"]["downsample"]["resolution"])
}
