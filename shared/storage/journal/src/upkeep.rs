//! Closes cuts, turns them into blocks, and deletes their objects.
//!
//! Every member may do each of these steps, also at the same time as another one. Ranks only avoid duplicate work.

use crate::catalog::{Cut, Event, State};
use crate::error::Result;
use crate::storage::{CATALOG, key, log_folder, snapshot_folder};
use crate::timing::elapsed;
use crate::{Explosion, Export, Journal, compute};
use bytes::Bytes;
use farview_head::{Head, count_samples};
use farview_model::Slots;
use farview_model::time::rfc3339;
use futures::{StreamExt, TryStreamExt, stream};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Number of objects to delete at a time.
const CONCURRENT_DELETES: usize = 16;

impl Journal {
    pub(crate) async fn keep_up(&self) {
        // Deleting takes minutes, and must not delay blocks.
        tokio::join!(biased; self.keep_cutting(), self.keep_deleting(), self.keep_repairing());
    }

    async fn keep_repairing(&self) {
        loop {
            sleep(self.timing.upkeep).await;
            if let Err(error) = self.catalog.repair().await {
                // The reader reports that the bucket fails.
                tracing::debug!(%error, "cannot check the end of the catalog");
            }
        }
    }

    async fn keep_cutting(&self) {
        let mut failures = 0;
        loop {
            sleep(farview_model::backoff(self.timing.upkeep, failures, 32 * self.timing.upkeep)).await;
            let state = self.catalog.state();
            let before = failures;
            let undone: Vec<&Cut> = state.cuts.values().filter(|cut| cut.done.is_none()).collect();
            let oldest = undone.iter().filter_map(|cut| cut.closed).min();
            self.metrics.cut_wait.set(oldest.map_or(0, |closed| elapsed(closed, self.now()).as_secs() as i64));
            failures = 0;
            for cut in undone {
                if let Err(error) = self.advance(cut).await {
                    tracing::warn!(cut = cut.number, window = rfc3339(cut.window), %error, "cannot write the blocks of a cut yet");
                    self.metrics.cut_failures.inc();
                    failures = before + 1;
                }
            }
        }
    }

    async fn keep_deleting(&self) {
        loop {
            sleep(self.timing.upkeep).await;
            let state = self.catalog.state();
            for cut in state.cuts.values() {
                let overdue =
                    cut.done.and_then(|done| elapsed(done, self.now()).checked_sub(self.timing.keep_segments));
                if overdue.is_some_and(|overdue| self.has_turn(cut, overdue))
                    && let Err(error) = self.delete(cut).await
                {
                    tracing::warn!(cut = cut.number, %error, "cannot delete old objects of the journal");
                    sleep(self.timing.takeover).await;
                }
            }
        }
    }

    /// Returns whether this member should do the work for a cut. The longer the work is overdue, the more members try.
    fn has_turn(&self, cut: &Cut, overdue: Duration) -> bool {
        let others = self.peers.members();
        let ranks = 1 + overdue.div_duration_f64(self.timing.takeover) as usize;
        let own = Slots::owned_by(&self.name, others.iter().map(|(name, _)| name.as_str()), ranks);
        own.contains((cut.number % u64::from(Slots::COUNT)) as u8)
    }

    /// Closes a cut or writes its blocks, if that is due.
    async fn advance(&self, cut: &Cut) -> Result<()> {
        let reader = &self.progress().reader;
        let timing = &self.timing;
        let now = self.now();
        let Some(closed) = cut.closed else {
            let end = cut.range().maxt;
            let is_quiet = |log: &u64| {
                reader.positions.get(log).is_some_and(|position| position.advanced.elapsed() >= timing.quiet)
            };
            let is_over = cut.logs.keys().all(is_quiet) || elapsed(end.max(cut.opened), now) >= timing.close_latest;
            if is_over && elapsed(end, now) > timing.close_after {
                self.catalog.append(|state| state.close(cut.number)).await?;
            }
            return Ok(());
        };
        let waited = elapsed(closed, now);
        if waited >= timing.skip_after {
            for (log, segment) in reader.damaged(cut) {
                self.skip(cut.number, log, segment).await?;
            }
        }
        // The other owners need a few rounds to reach the end markers.
        if waited >= 3 * timing.round && reader.has_ended(cut) && self.has_turn(cut, waited) {
            self.write_blocks(cut.number).await?;
        }
        Ok(())
    }

    async fn skip(&self, cut: u64, log: u64, segment: u64) -> Result<()> {
        let skip = |state: &State| {
            (!state.undone(cut)?.skipped.contains(&(log, segment))).then_some(Event::Skip { cut, log, segment })
        };
        if self.catalog.append(skip).await?.is_some() {
            tracing::error!(
                key = key(&log_folder(log), segment),
                "the samples of a damaged segment are left out of the blocks"
            );
            self.metrics.skipped.inc();
        }
        Ok(())
    }

    async fn write_blocks(&self, number: u64) -> Result<()> {
        let _only_one = self.cutting.lock().await;
        let mut others = self.peers.members();
        let mut slots = Vec::new();
        for slot in Slots::ALL.iter() {
            if self.catalog.state().undone(number).is_none() {
                return Ok(());
            }
            let exports = self.fetch(&mut others, number, slot, true, 2).await?;
            let (records, counts) = compute(move || recount(exports, slot)).await?;
            if let Some(counts) = counts {
                tracing::error!(
                    cut = number,
                    slot,
                    ?counts,
                    "the owners of a slot have different samples; writing those of both"
                );
                self.metrics.recounts.inc();
            }
            slots.push(self.blocks.hold(records).await?);
        }
        // If the cut is still not done, none of its samples were dropped or deleted while they were collected.
        let state = self.catalog.refresh().await?;
        let Some(cut) = state.undone(number) else { return Ok(()) };
        let cut = Cut { is_late: cut.is_late || self.catalog.may_repeat(cut), ..cut.clone() };
        let written = self.blocks.write(&self.catalog.origin(), &cut, slots).await?;
        let samples = written.values().sum();
        let done = || Event::Done { cut: number, samples, sources: written.keys().copied().collect() };
        self.catalog.append(|state| state.undone(number).map(|_| done())).await?;
        tracing::info!(cut = number, window = rfc3339(cut.window), samples, "wrote the blocks of a cut");
        Ok(())
    }

    /// Closes the cuts that were opened before `time`, in ms, so that the series of `explosions` leave the memory sooner. Young cuts stay
    /// open, which limits the number of blocks.
    ///
    /// # Errors
    /// [`JournalError`](crate::JournalError) if the bucket fails.
    pub async fn close_early(&self, time: i64, explosions: &[Explosion]) -> Result<()> {
        let state = self.catalog.state();
        let is_due = |cut: &&Cut| cut.opened < time && elapsed(cut.opened, self.now()) >= self.timing.quiet;
        for cut in state.cuts.values().filter(|cut| cut.closed.is_none()).filter(is_due) {
            self.catalog.append(|state| state.close_for(cut.number, explosions)).await?;
        }
        Ok(())
    }

    /// Returns whether [`Self::flush`] was called within a time in ms.
    pub fn was_flushed_within(&self, time: i64) -> bool {
        self.now() - self.flushed_at.load(Ordering::Relaxed) <= time
    }

    /// Writes all samples that any member has acknowledged to blocks, without waiting for the end of their windows.
    ///
    /// # Errors
    /// [`JournalError`](crate::JournalError) if the bucket fails, or the owners do not deliver the samples in time.
    pub async fn flush(&self) -> Result<()> {
        self.flushed_at.store(self.now(), Ordering::Relaxed);
        if let Some(error) = self.opening_error() {
            return Err(crate::JournalError::Unavailable(error));
        }
        let state = self.catalog.refresh().await?;
        let cuts: Vec<u64> = state.cuts.keys().copied().filter(|cut| state.undone(*cut).is_some()).collect();
        for cut in &cuts {
            self.catalog.append(|state| state.close(*cut)).await?;
        }
        for cut in cuts {
            let deadline = Instant::now() + self.timing.silence;
            while let Err(error) = self.write_blocks(cut).await {
                if Instant::now() >= deadline {
                    return Err(error);
                }
                sleep(self.timing.round).await;
            }
        }
        Ok(())
    }

    /// Deletes the segments and snapshots of a cut, and then all objects that have expired.
    async fn delete(&self, cut: &Cut) -> Result<()> {
        for &log in cut.logs.keys() {
            let mut objects = self.storage.list(&log_folder(log)).await?;
            // The last object is the end marker.
            objects.pop();
            objects.retain(|(number, _)| !cut.skipped.contains(&(log, *number)));
            self.delete_from(&log_folder(log), objects).await?;
        }
        self.delete_snapshots(cut.number).await?;
        self.catalog.append(|state| state.cuts.get(&cut.number).map(|cut| Event::Deleted { cut: cut.number })).await?;

        // The first entry has the ID of the journal. After a long pause of all members, an old entry can belong to a log that has just
        // ended. Therefore an entry stays as long as its end marker.
        let unneeded = 2..self.catalog.state().from;
        let has_expired = |created: i64| elapsed(created, self.now()) >= self.timing.keep_markers;
        for (number, created) in self.storage.list(CATALOG).await? {
            if unneeded.contains(&number) && has_expired(created) {
                let objects = self.storage.list(&log_folder(number)).await?;
                if objects.iter().all(|(_, created)| has_expired(*created)) {
                    self.delete_from(&log_folder(number), objects).await?;
                    // A suspended member may have written one after the others were deleted.
                    self.delete_snapshots(number).await?;
                    self.storage.delete(&key(CATALOG, number)).await?;
                }
            }
        }
        Ok(())
    }

    async fn delete_snapshots(&self, cut: u64) -> Result<()> {
        let folder = snapshot_folder(cut);
        self.delete_from(&folder, self.storage.list(&folder).await?).await
    }

    async fn delete_from(&self, folder: &str, objects: Vec<(u64, i64)>) -> Result<()> {
        let delete = |(number, _)| async move { self.storage.delete(&key(folder, number)).await };
        stream::iter(objects).map(delete).buffer_unordered(CONCURRENT_DELETES).try_collect().await
    }
}

/// Returns the records of a slot. If its owners have different numbers of samples, it returns the samples of all, and these numbers.
fn recount(mut exports: Vec<Export>, slot: u8) -> Result<(Bytes, Option<Vec<u64>>)> {
    exports.dedup_by(|a, b| a.records == b.records);
    if exports.len() > 1 {
        let counts: Vec<u64> = exports.iter().map(|export| count_samples(&export.records)).collect::<Result<_, _>>()?;
        if counts.iter().any(|count| *count != counts[0]) {
            let head = Head::new(0);
            exports.iter().try_for_each(|export| head.add(0, &export.records, Slots::ALL).map(drop))?;
            return Ok((head.export(0, slot).into(), Some(counts)));
        }
    }
    Ok((exports.remove(0).records, None))
}
