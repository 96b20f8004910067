//! Keeps the series of a member's slots in memory: follows the journal, loads new slots and releases old ones.

use crate::catalog::Cut;
use crate::error::{JournalError, Result};
use crate::reader::{Position, Reader};
use crate::storage::snapshot_folder;
use crate::timing::elapsed;
use crate::{Export, Journal, compute};
use farview_head::record::SeriesId;
use farview_model::{Labels, Slots};
use futures::future::try_join_all;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

/// Maximum number of rounds in which new slots catch up before they are served.
const CATCH_UP_ROUNDS: usize = 5;
/// Number of slots that are copied at a time. One by one, a member would wait for 128 round trips for each cut.
pub(crate) const CONCURRENT_SLOTS: usize = 8;
/// Rounds for which queries wait are at most this many times as frequent as the regular ones.
const MAX_SPEEDUP: u32 = 5;

/// The state of the memory after the last round.
#[derive(Debug, Clone, Default)]
pub(crate) struct Progress {
    pub(crate) reader: Reader,
    /// The error of the last round.
    pub(crate) error: Option<JournalError>,
    /// The slots of which the memory may have series, including those that are being loaded or released.
    touched: Slots,
    /// Number of times that each slot was released.
    releases: BTreeMap<u8, u64>,
}

impl Journal {
    pub(crate) fn progress(&self) -> Arc<Progress> {
        Arc::clone(&self.progress.borrow())
    }

    /// Returns the time for which acknowledged samples may be missing from the memory.
    pub(crate) fn lag(&self, reader: &Reader) -> Duration {
        reader
            .complete_until
            .map_or(Duration::MAX, |until| until.local.elapsed().max(elapsed(until.bucket, self.now())))
    }

    /// Returns the time for which a member answers without acknowledged samples before it waits for them.
    pub fn usual_lag(&self) -> Duration {
        2 * self.timing.round
    }

    /// Reads the journal again without waiting for the next round.
    pub fn read_soon(&self) {
        self.round_wanted.notify_one();
    }

    /// Returns whether the lag is the usual one.
    pub(crate) fn is_current(&self, reader: &Reader) -> bool {
        self.lag(reader) <= self.usual_lag()
    }

    pub(crate) fn current_slots(&self) -> Slots {
        let reader = &self.progress().reader;
        let is_whole = reader.positions.values().all(|position| position.damaged.is_empty());
        if is_whole && self.is_current(reader) && self.refusal().is_none() { reader.slots } else { Slots::NONE }
    }

    /// Returns the slots that this member counts in statistics, so that the sum of all members has each series once.
    pub fn counted_slots(&self) -> Slots {
        let others = self.peers.members();
        self.slots().first_owned_by(&self.name, others.iter().map(|(name, slots)| (name.as_str(), *slots)))
    }

    /// Estimates the number of series in all slots from the number that this member holds. It is too low while slots are loaded.
    pub fn in_all_slots(&self, own: usize) -> u64 {
        own as u64 * u64::from(Slots::COUNT) / u64::from(self.progress().touched.len().max(1))
    }

    /// Returns those of some series that this member holds.
    pub(crate) async fn own_series(&self, external: &Labels, mut series: Vec<SeriesId>) -> Vec<SeriesId> {
        let Some(stream) = self.head.stream(external) else { return Vec::new() };
        compute(move || {
            stream.filter_known(&mut series, true);
            series
        })
        .await
    }

    /// Returns those of some series of a stream that their owners hold. Each series is given with its slot.
    ///
    /// # Errors
    /// [`JournalError`] if no owner of one of the slots answers.
    pub async fn known_series(&self, external: &Labels, mut series: Vec<(u8, SeriesId)>) -> Result<HashSet<SeriesId>> {
        let own = self.slots();
        let mut known = HashSet::new();
        let local = series.extract_if(.., |(slot, _)| own.contains(*slot)).map(|(_, id)| id).collect();
        known.extend(self.own_series(external, local).await);
        for (name, slots) in self.peers.members() {
            let theirs: Vec<SeriesId> =
                series.iter().filter(|(slot, _)| slots.contains(*slot)).map(|(_, id)| *id).collect();
            if !theirs.is_empty()
                && let Ok(found) = self.peers.known_series(&name, external, &theirs).await
            {
                known.extend(found);
                series.retain(|(slot, _)| !slots.contains(*slot));
            }
        }
        match series.first() {
            Some((slot, _)) => {
                Err(JournalError::Unavailable(format!("no receiver that holds the slot {slot} answers")))
            }
            None => Ok(known),
        }
    }

    /// Fails unless this member has held `slots` all the time since `before`.
    pub(crate) fn check_held(&self, before: &Progress, slots: Slots) -> Result<()> {
        if !self.is_open() {
            return Ok(());
        }
        let now = self.progress();
        let is_held =
            |slot| before.reader.slots.contains(slot) && before.releases.get(&slot) == now.releases.get(&slot);
        match slots.iter().find(|slot| !is_held(*slot)) {
            Some(slot) => {
                Err(JournalError::Unavailable(format!("{} does not hold the series of slot {slot}", self.name)))
            }
            None => Ok(()),
        }
    }

    /// Returns the data of a cut and slot, see [`Peers::export`](crate::Peers::export).
    pub(crate) async fn export(&self, number: u64, slot: u8, complete: bool) -> Result<Export> {
        // The positions are taken first, so that the records have at least the segments before them.
        let progress = self.progress();
        let state = self.catalog.state();
        let reader = &progress.reader;
        let is_whole =
            |cut: &Cut| reader.has_ended(cut) && reader.damaged(cut).iter().all(|one| cut.skipped.contains(one));
        let cut = state.cuts.get(&number).filter(|cut| reader.slots.contains(slot) && (!complete || is_whole(cut)));
        let unread = || JournalError::Unavailable(format!("{} has not read all segments of cut {number}", self.name));
        let positions = cut.ok_or_else(unread)?.logs.keys().filter_map(|log| reader.positions.get_key_value(log));
        // A reader that starts at the beginning of a log also notices its damaged segments.
        let next = positions
            .filter(|(_, position)| position.damaged.is_empty())
            .map(|(log, position)| (*log, position.next))
            .collect();
        let head = Arc::clone(&self.head);
        let records = compute(move || head.export(number, slot)).await.into();
        self.check_held(&progress, Slots::from_iter([slot]))?;
        // The cut may have left the memory meanwhile.
        if !self.progress().reader.positions.contains_key(&number) {
            return Err(unread());
        }
        Ok(Export { records, next })
    }

    /// Gets the data of a cut and slot from at least one and at most `copies` owners. Owners that fail are removed from `others`, so that
    /// they cause only one delay.
    pub(crate) async fn fetch(
        &self,
        others: &mut Vec<(String, Slots)>,
        cut: u64,
        slot: u8,
        complete: bool,
        copies: usize,
    ) -> Result<Vec<Export>> {
        let mut exports = Vec::new();
        let mut error = None;
        if self.slots().contains(slot) {
            match self.export(cut, slot, complete).await {
                Ok(export) => exports.push(export),
                Err(reason) => error = Some(reason),
            }
        }
        let owners = others.iter().filter(|(_, slots)| slots.contains(slot));
        for owner in owners.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            if exports.len() >= copies {
                break;
            }
            match self.peers.export(&owner, cut, slot, complete).await {
                Ok(export) => exports.push(export),
                Err(reason) => {
                    others.retain(|(name, _)| *name != owner);
                    error = Some(reason);
                }
            }
        }
        let no_owner = || JournalError::Unavailable(format!("no owner of slot {slot} has cut {cut}"));
        if exports.is_empty() { Err(error.unwrap_or_else(no_owner)) } else { Ok(exports) }
    }

    pub(crate) async fn own(&self, mut held: watch::Receiver<Option<Slots>>, loaded: impl Fn(Slots)) {
        let reader = Mutex::new(Reader::default());
        let adjust = async {
            loop {
                let wanted = *held.borrow_and_update();
                if let Some(wanted) = wanted {
                    let touched = wanted.union(self.slots());
                    self.progress.send_modify(|progress| Arc::make_mut(progress).touched = touched);
                    self.release(&reader, self.slots().difference(wanted)).await;
                    self.acquire(&reader, wanted.difference(self.slots())).await;
                    loaded(wanted);
                }
                if let Ok(Err(_)) = timeout(self.timing.round, held.changed()).await {
                    return;
                }
            }
        };
        tokio::join!(biased; self.follow(&reader), adjust);
    }

    async fn follow(&self, reader: &Mutex<Reader>) {
        let mut logs = BTreeSet::new();
        let mut evicted = BTreeMap::new();
        loop {
            let started = Instant::now();
            let mut reader = reader.lock().await;
            logs.extend(reader.positions.keys().copied());
            let known = self.catalog.state().next;
            let error = self.round(&mut reader).await.err();
            match (&self.progress().error, &error) {
                (None, Some(error)) => tracing::warn!(%error, "cannot read the journal, retrying"),
                (Some(_), None) => tracing::info!("the journal can be read again"),
                _ => {}
            }
            let is_complete = error.is_none() && !reader.slots.is_empty();
            self.publish(&reader, |progress| progress.error = error);
            if is_complete && logs.iter().any(|log| !reader.positions.contains_key(log)) {
                // A cut has the number of its first log. Slots that are being loaded may have newer cuts than this round.
                logs = reader.positions.keys().copied().collect();
                let head = Arc::clone(&self.head);
                let logs = logs.clone();
                compute(move || head.retain(|cut, _| cut >= known || logs.contains(&cut))).await;
            }
            self.evict(reader.slots, &mut evicted).await;
            drop(reader);
            let _ = timeout_at(started + self.timing.round, self.round_wanted.notified()).await;
            sleep_until(started + self.timing.interval.min(self.timing.round / MAX_SPEEDUP)).await;
        }
    }

    fn publish(&self, reader: &Reader, change: impl FnOnce(&mut Progress)) {
        self.progress.send_modify(|progress| {
            let progress = Arc::make_mut(progress);
            progress.reader = reader.clone();
            change(progress);
        });
        let metrics = &self.metrics;
        let streams = self.head.streams();
        metrics.series.set(streams.iter().map(|stream| stream.usage().series as i64).sum());
        metrics.memory.set(streams.iter().map(|stream| stream.usage().bytes as i64).sum());
        metrics.damaged.set(reader.positions.values().map(|position| position.damaged.len() as i64).sum());
        metrics.complete_until.set(reader.complete_until.map_or(0, |until| until.bucket / 1000));
        metrics.members.set(self.peers.members().len() as i64 + 1);
        metrics.slots.set(reader.slots.len().into());
    }

    async fn release(&self, reader: &Mutex<Reader>, slots: Slots) {
        if slots.is_empty() {
            return;
        }
        let mut reader = reader.lock().await;
        reader.slots = reader.slots.difference(slots);
        self.publish(&reader, |progress| {
            slots.iter().for_each(|slot| *progress.releases.entry(slot).or_default() += 1)
        });
        drop(reader);
        let head = Arc::clone(&self.head);
        compute(move || head.retain(|_, slot| !slots.contains(slot))).await;
    }

    /// Loads slots with a reader of their own, so that the other slots stay current meanwhile.
    async fn acquire(&self, reader: &Mutex<Reader>, slots: Slots) {
        if slots.is_empty() {
            return;
        }
        let started = Instant::now();
        let state = self.catalog.state();
        let mut loader = Reader { slots, ..Reader::default() };
        for cut in self.served(&state) {
            match self.copy(cut, slots).await {
                Ok(next) => loader.positions.extend(next.into_iter().map(|(log, next)| (log, Position::at(next)))),
                Err(reason) => {
                    tracing::info!(cut = cut.number, logs = cut.logs.len(), %reason, "reading a cut from the bucket")
                }
            }
        }
        for _ in 0..CATCH_UP_ROUNDS {
            while let Err(error) = self.round(&mut loader).await {
                tracing::warn!(%error, "cannot load the series of new slots, retrying");
                sleep(self.timing.round).await;
            }
            if self.is_current(&loader) {
                break;
            }
        }
        let mut reader = reader.lock().await;
        reader.join(loader);
        self.publish(&reader, |_| {});
        tracing::info!(slots = slots.len(), duration = ?started.elapsed(), "loaded the series of new slots");
    }

    /// Copies a cut from the other owners of `slots`, or else from snapshots. Returns the first segment of each log that one of the slots may lack.
    async fn copy(&self, cut: &Cut, slots: Slots) -> Result<BTreeMap<u64, u64>> {
        let mut next: BTreeMap<u64, u64> = cut.logs.keys().map(|log| (*log, u64::MAX)).collect();
        let mut others = self.peers.members();
        let snapshots = self.storage.list(&snapshot_folder(cut.number)).await.unwrap_or_default();
        let get = async |slot: u8, mut others: Vec<(String, Slots)>| {
            let export = match self.fetch(&mut others, cut.number, slot, false, 1).await {
                Ok(mut exports) => exports.remove(0),
                Err(_) => self.read_snapshot(cut.number, slot, &snapshots).await?,
            };
            Ok::<_, JournalError>((export, others))
        };
        for batch in Vec::from_iter(slots.iter()).chunks(CONCURRENT_SLOTS) {
            let requests = Vec::from_iter(batch.iter().map(|slot| get(*slot, others.clone())));
            for (export, working) in try_join_all(requests).await? {
                others.retain(|other| working.contains(other));
                self.add(cut.number, export.records, slots, None).await?;
                for (log, next) in &mut next {
                    *next = export.next.get(log).map_or(1, |theirs| *theirs.min(next));
                }
            }
        }
        Ok(next)
    }
}
