//! The bucket, the network and the blocks of the simulation. A safeguard is disabled by taking away its effect here.

use crate::error::{JournalError, Result};
use crate::segment::end_marker;
use crate::storage::CATALOG;
use crate::{BLOCK_DURATION, Blocks, Cut, Export, Form, Journal, Peers, Recent, Storage};
use async_trait::async_trait;
use bytes::Bytes;
use farview_block::BlockId;
use farview_head::Head;
use farview_head::record::SeriesId;
use farview_model::{Labels, Samples, Slots, TimeRange};
use farview_series::ChunkData;
use futures::future::OptionFuture;
use parking_lot::{Mutex, MutexGuard};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// The time at the start, 30 s before the end of a window.
pub(super) const START: i64 = 1000 * BLOCK_DURATION - 30_000;

pub(super) const SNAPSHOTS: &str = "snapshots";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Safeguard {
    AnswerAfterCreate,
    ConditionalEntries,
    ConditionalSegments,
    CompareExisting,
    CatalogInEachRound,
    EndMarkers,
    WholeCut,
    BlocksBeforeDone,
    KeepSamples,
    KeepSegments,
    KeepMarkers,
    /// Without it, a member looks for an object and writes it in two steps. It is tested with a single member.
    AtomicCreate,
}

impl Safeguard {
    /// Those that random faults need. `WholeCut` matters only if both owners of a slot are behind, and has a test of its own.
    pub(super) const ALL: [Self; 10] = [
        Self::AnswerAfterCreate,
        Self::ConditionalEntries,
        Self::ConditionalSegments,
        Self::CompareExisting,
        Self::CatalogInEachRound,
        Self::EndMarkers,
        Self::BlocksBeforeDone,
        Self::KeepSamples,
        Self::KeepSegments,
        Self::KeepMarkers,
    ];
}

pub(super) struct World {
    pub(super) without: Option<Safeguard>,
    started: Instant,
    random: Mutex<SmallRng>,
    state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) has_faults: bool,
    pub(super) is_away: bool,
    /// The members whose own requests fail. They still answer those of the others.
    pub(super) cut_off: BTreeSet<usize>,
    pub(super) refuses_writes: bool,
    /// Time that the bucket needs for each segment.
    pub(super) latency: Duration,
    /// Time that another member needs to deliver a slot.
    pub(super) export_latency: Option<Duration>,
    /// Bandwidth that all uploads of segments share, in bytes per second.
    pub(super) bandwidth: Option<usize>,
    /// Time that has passed in addition to the simulated one, in ms.
    pub(super) skipped: i64,
    /// By how much the clock of a member is ahead, in ms.
    pub(super) clocks: BTreeMap<usize, i64>,
    /// Content and time of creation.
    pub(super) objects: BTreeMap<String, (Bytes, i64)>,
    /// The keys that were requested.
    pub(super) read: BTreeSet<String>,
    pub(super) members: BTreeMap<usize, Arc<Journal>>,
    /// Time and slot of each sample, and the time of its acknowledgement.
    pub(super) acknowledged: Vec<(i64, u8, Instant)>,
    /// For each sample, the time of its first block.
    pub(super) in_blocks: BTreeMap<i64, Instant>,
    pub(super) violation: Option<String>,
    /// Each running upload has a reference.
    uploads: Arc<()>,
    blocks: BTreeMap<u64, BTreeSet<i64>>,
    suspended: BTreeMap<usize, Instant>,
}

impl World {
    pub(super) fn new(seed: u64, without: Option<Safeguard>) -> Arc<Self> {
        let state = Mutex::new(State { has_faults: true, ..State::default() });
        Arc::new(Self { without, started: Instant::now(), random: Mutex::new(SmallRng::seed_from_u64(seed)), state })
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(super) fn below(&self, limit: u64) -> u64 {
        self.random.lock().random_range(0..limit)
    }

    pub(super) fn member(&self, member: usize) -> Option<Arc<Journal>> {
        self.lock().members.get(&member).cloned()
    }

    pub(super) fn suspend(&self, member: usize, time: Duration) {
        self.lock().suspended.insert(member, Instant::now() + time);
    }

    fn wakes_at(&self, member: usize) -> Option<Instant> {
        self.lock().suspended.get(&member).copied().filter(|until| *until > Instant::now())
    }

    fn has_fault(&self, one_in: u64) -> bool {
        self.lock().has_faults && self.below(one_in) == 0
    }
}

/// Returns the times of all samples, and checks that none occurs twice.
pub(super) fn times(head: &Head) -> BTreeSet<i64> {
    let mut samples = Samples::default();
    for stream in head.streams() {
        for series in stream.select(&[], TimeRange::ALL, Slots::ALL).iter() {
            for chunk in stream.chunks(&series.id(), TimeRange::ALL).unwrap() {
                let ChunkData::Raw(raw) = chunk.data else { panic!("not raw") };
                raw.decode(TimeRange::ALL, &mut samples).unwrap();
            }
        }
    }
    let times: BTreeSet<i64> = samples.timestamps.iter().copied().collect();
    assert_eq!(times.len(), samples.len());
    times
}

fn failure<T>() -> Result<T> {
    Err(JournalError::Unavailable("simulated failure".to_owned()))
}

/// The access of one member to the world.
pub(super) struct Access {
    pub(super) world: Arc<World>,
    pub(super) member: usize,
}

impl Access {
    fn lacks(&self, safeguard: Safeguard) -> bool {
        self.world.without == Some(safeguard)
    }

    async fn travel(&self) {
        sleep(Duration::from_millis(1 + self.world.below(if self.world.has_fault(150) { 4000 } else { 30 }))).await;
        while let Some(until) = self.world.wakes_at(self.member) {
            sleep_until(until).await;
        }
    }

    async fn upload(&self, mut bytes: usize) {
        let (latency, Some(bandwidth), uploads) = ({
            let state = self.world.lock();
            (state.latency, state.bandwidth, Arc::clone(&state.uploads))
        }) else {
            return;
        };
        sleep(latency).await;
        while bytes > 0 {
            sleep(Duration::from_millis(100)).await;
            bytes = bytes.saturating_sub(bandwidth / 10 / (Arc::strong_count(&uploads) - 1));
        }
    }

    async fn request<T: 'static>(&self, effect: impl FnOnce(&mut State) -> T + Send + 'static) -> Result<T> {
        self.travel().await;
        let is_cut_off = self.world.lock().cut_off.contains(&self.member);
        if self.world.has_fault(100) || self.world.lock().is_away || is_cut_off {
            return failure();
        }
        if self.world.has_fault(100) {
            let world = Arc::clone(&self.world);
            tokio::spawn(async move {
                sleep(Duration::from_millis(world.below(60_000))).await;
                effect(&mut world.lock());
            });
            return failure();
        }
        let result = effect(&mut self.world.lock());
        self.travel().await;
        if self.world.has_fault(100) { failure() } else { Ok(result) }
    }

    /// Most requests for snapshots succeed at once. Otherwise, a member would hardly ever get those of all its slots.
    async fn request_for<T: 'static>(
        &self,
        key: &str,
        effect: impl FnOnce(&mut State, String) -> T + Send + 'static,
    ) -> Result<T> {
        let key = key.to_owned();
        if key.starts_with(SNAPSHOTS) && !self.world.has_fault(30) {
            return Ok(effect(&mut self.world.lock(), key));
        }
        self.request(move |state| effect(state, key)).await
    }

    fn peer(&self, name: &str) -> Result<Arc<Journal>> {
        let member = name.parse().unwrap();
        self.world.member(member).filter(|_| self.world.wakes_at(member).is_none()).map_or_else(failure, Ok)
    }
}

#[async_trait]
impl Storage for Access {
    fn now(&self) -> i64 {
        let state = self.world.lock();
        START
            + self.world.started.elapsed().as_millis() as i64
            + state.skipped
            + state.clocks.get(&self.member).unwrap_or(&0)
    }

    async fn get(&self, key: &str) -> Result<Option<Bytes>> {
        if self.lacks(Safeguard::CatalogInEachRound) && key.starts_with(CATALOG) && self.world.has_fault(4) {
            return Ok(None);
        }
        self.world.lock().read.insert(key.to_owned());
        self.request_for(key, |state, key| state.objects.get(&key).map(|(bytes, _)| bytes.clone())).await
    }

    async fn create(&self, key: &str, bytes: Bytes) -> Result<bool> {
        let is_entry = key.starts_with(CATALOG);
        let is_marker = bytes == end_marker();
        if is_marker && self.lacks(Safeguard::EndMarkers) {
            return Ok(true);
        }
        if self.world.lock().refuses_writes {
            self.travel().await;
            return failure();
        }
        if !is_entry && !key.starts_with(SNAPSHOTS) {
            self.upload(bytes.len()).await;
        }
        let looks_first = self.lacks(Safeguard::AtomicCreate);
        if looks_first && let Some(existing) = self.get(key).await? {
            return Ok(existing == bytes);
        }
        let overwrites = looks_first
            || self.lacks(if is_entry { Safeguard::ConditionalEntries } else { Safeguard::ConditionalSegments });
        let now = self.now();
        let create = move |state: &mut State, key: String| {
            if overwrites {
                state.objects.remove(&key);
            }
            state.objects.entry(key).or_insert((bytes.clone(), now)).0 == bytes
        };
        let is_segment = !is_entry && !is_marker;
        match self.request_for(key, create).await {
            Err(_) if is_segment && self.lacks(Safeguard::AnswerAfterCreate) => Ok(true),
            Ok(false) if is_segment && self.lacks(Safeguard::CompareExisting) => Ok(true),
            result => result,
        }
    }

    async fn list(&self, folder: &str) -> Result<Vec<(u64, i64)>> {
        let prefix = format!("{folder}/");
        let list = move |state: &mut State| {
            let objects = state.objects.range(prefix.clone()..);
            objects.map_while(|(key, (_, time))| Some((key.strip_prefix(&prefix)?.parse().unwrap(), *time))).collect()
        };
        self.request(list).await
    }

    async fn delete(&self, key: &str) -> Result<()> {
        if self.lacks(Safeguard::KeepMarkers) && key.starts_with("logs") {
            let log = key.rsplit_once('/').unwrap().0;
            return self.request_for(log, |state, log| state.objects.retain(|key, _| !key.starts_with(&log))).await;
        }
        self.request_for(key, |state, key| drop(state.objects.remove(&key))).await
    }
}

#[async_trait]
impl Peers for Access {
    fn members(&self) -> Vec<(String, Slots)> {
        let members = self.world.lock().members.clone();
        let seen = members.iter().filter(|(member, _)| **member != self.member && !self.world.has_fault(10));
        seen.map(|(member, journal)| (member.to_string(), journal.slots())).collect()
    }

    async fn follow(&self, member: &str, log: u64, next: u64, slots: Slots, form: Form) -> Result<Recent> {
        let peer = self.peer(member)?;
        self.request(move |_| peer.tails.since(log, next)?.read(slots, &form)).await?
    }

    async fn known_series(&self, member: &str, external: &Labels, series: &[SeriesId]) -> Result<Vec<SeriesId>> {
        Ok(self.peer(member)?.own_series(external, series.to_vec()).await)
    }

    async fn export(&self, member: &str, cut: u64, slot: u8, complete: bool) -> Result<Export> {
        if self.world.has_fault(10) {
            self.request(|_| {}).await?;
        }
        let latency = self.world.lock().export_latency;
        OptionFuture::from(latency.map(sleep)).await;
        self.peer(member)?.export(cut, slot, complete && !self.lacks(Safeguard::WholeCut)).await
    }

    async fn current_slots(&self, member: &str) -> Result<Slots> {
        Ok(self.peer(member)?.current_slots())
    }
}

#[async_trait]
impl Blocks for Access {
    async fn hold(&self, records: Bytes) -> Result<Bytes> {
        Ok(records)
    }

    async fn write(&self, _: &str, cut: &Cut, slots: Vec<Bytes>) -> Result<BTreeMap<BlockId, u64>> {
        let head = Head::new(0);
        let cut = cut.number;
        slots.iter().try_for_each(|records| head.add(cut, records, Slots::ALL).map(drop))?;
        let samples = times(&head);
        let upload = move |state: &mut State| {
            if *state.blocks.entry(cut).or_insert_with(|| samples.clone()) != samples {
                state.violation = Some(format!("two blocks of cut {cut} differ"));
            }
            for time in &samples {
                state.in_blocks.entry(*time).or_insert_with(Instant::now);
            }
            [(BlockId::from_parts(0, cut.into()), samples.len() as u64)].into()
        };
        let result = if self.world.has_fault(8) { failure() } else { self.request(upload).await };
        if self.lacks(Safeguard::BlocksBeforeDone) { Ok(BTreeMap::new()) } else { result }
    }
}
