//! Reads the logs into the memory, for a set of slots.

use crate::catalog::{Cut, State};
use crate::error::Result;
use crate::segment::{self, Segment};
use crate::storage::{key, log_folder};
use crate::timing::{elapsed, local_now};
use crate::{Form, Journal, Recent, compute};
use bytes::Bytes;
use farview_head::Write;
use farview_head::record::with_labels;
use farview_model::Slots;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Maximum number of segments of a log to request at a time.
const READ_AHEAD: u64 = 16;
/// Maximum number of logs to read from the bucket at a time.
const CONCURRENT_LOGS: usize = 8;

/// The read position in a log.
#[derive(Debug, Clone)]
pub(crate) struct Position {
    pub(crate) next: u64,
    /// Whether `next` is the end marker.
    pub(crate) is_ended: bool,
    /// Segments before `next` that could not be read.
    pub(crate) damaged: BTreeSet<u64>,
    /// The last time at which the log had a new segment.
    pub(crate) advanced: Instant,
    /// The last time at which its writer answered.
    answered: Instant,
    /// The greatest number in a listing of the log. A missing segment before it is not the end.
    listed: Option<u64>,
}

impl Position {
    pub(crate) fn at(next: u64) -> Self {
        let now = Instant::now();
        Self { next, is_ended: false, damaged: BTreeSet::new(), advanced: now, answered: now, listed: None }
    }

    fn advance(&mut self, next: u64) {
        if next > self.next {
            (self.next, self.advanced) = (next, Instant::now());
        }
    }
}

/// A time by two clocks. The local one stops while a machine is suspended, and that of the bucket can be set back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Moment {
    pub(crate) local: Instant,
    pub(crate) bucket: i64,
}

/// The read position in the journal for a set of slots.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reader {
    pub(crate) slots: Slots,
    /// By the number of the log.
    pub(crate) positions: BTreeMap<u64, Position>,
    /// The memory has all samples that were acknowledged before this time.
    pub(crate) complete_until: Option<Moment>,
}

impl Reader {
    /// Takes over the slots of another reader. Segments that only one of them has read are read again, which changes nothing for its slots.
    pub(crate) fn join(&mut self, mut other: Self) {
        if self.slots.is_empty() {
            *self = other;
            return;
        }
        self.slots = self.slots.union(other.slots);
        self.complete_until = self.complete_until.min(other.complete_until);
        self.positions.retain(|log, own| {
            let Some(theirs) = other.positions.remove(log) else { return false };
            (own.next, own.is_ended) = (own.next, own.is_ended).min((theirs.next, theirs.is_ended));
            own.damaged.extend(theirs.damaged);
            true
        });
    }

    /// Returns log and number of the segments of a cut that could not be read.
    pub(crate) fn damaged(&self, cut: &Cut) -> Vec<(u64, u64)> {
        let positions = cut.logs.keys().filter_map(|log| self.positions.get_key_value(log));
        positions.flat_map(|(log, position)| position.damaged.iter().map(|number| (*log, *number))).collect()
    }

    /// Returns whether a cut is closed and all its logs were read to their end markers.
    pub(crate) fn has_ended(&self, cut: &Cut) -> bool {
        cut.closed.is_some()
            && cut.logs.keys().all(|log| self.positions.get(log).is_some_and(|position| position.is_ended))
    }
}

impl Journal {
    /// Returns the cuts whose samples belong in memory.
    pub(crate) fn served<'a>(&self, state: &'a State) -> Vec<&'a Cut> {
        state.cuts.values().filter(|cut| !self.is_dropped(cut)).collect()
    }

    pub(crate) fn is_dropped(&self, cut: &Cut) -> bool {
        cut.done.is_some_and(|done| elapsed(done, self.now()) >= self.timing.keep_samples)
    }

    /// Reads the catalog and all logs to their ends.
    pub(crate) async fn round(&self, reader: &mut Reader) -> Result<()> {
        let started = Moment { local: Instant::now(), bucket: self.now() };
        let state = self.catalog.refresh().await?;
        let served = if reader.slots.is_empty() { Vec::new() } else { self.served(&state) };
        let cuts: BTreeMap<u64, &Cut> =
            served.into_iter().flat_map(|cut| cut.logs.keys().map(move |log| (*log, cut))).collect();
        reader.positions.retain(|log, _| cuts.contains_key(log));
        for log in cuts.keys() {
            reader.positions.entry(*log).or_insert_with(|| Position::at(1));
        }
        let turns = Semaphore::new(CONCURRENT_LOGS);
        let mut reads = Vec::new();
        for (&log, position) in &mut reader.positions {
            reads.push(LogReader { journal: self, cut: cuts[&log], log, slots: reader.slots, position }.read(&turns));
        }
        join_all(reads).await.into_iter().collect::<Result<()>>()?;
        reader.complete_until = Some(started);
        Ok(())
    }

    /// Adds records to the memory. `acknowledged` is set for those of [`Recent`] segments.
    pub(crate) async fn add(&self, cut: u64, records: Bytes, slots: Slots, acknowledged: Option<i64>) -> Result<()> {
        let head = Arc::clone(&self.head);
        let write = acknowledged.filter(|_| self.timing.isolates_writes).map(Write::new);
        if write.is_none() {
            // Other members date a write at the end of the second in which it is acknowledged, and that can be after this read.
            const LATEST_ACKNOWLEDGEMENT: i64 = 2_000;
            self.added_unhidden.store(local_now() + LATEST_ACKNOWLEDGEMENT, Ordering::Release);
        }
        let add = move || {
            let conflicts = head.add_write(cut, &records, slots, write.as_ref());
            write.inspect(|write| write.finish(local_now()));
            conflicts
        };
        self.metrics.conflicts.inc_by(compute(add).await?);
        Ok(())
    }

    /// Returns the newest records of a log that this member writes. With `by_second`, they are those of one second.
    pub(crate) async fn recent(
        &self,
        log: u64,
        next: u64,
        slots: Slots,
        form: Form,
        by_second: bool,
    ) -> Result<Recent> {
        let mut segments = self.tails.since(log, next)?;
        if by_second {
            segments.keep_first_second();
        }
        if segments.is_empty() {
            segments.read(slots, &form)
        } else {
            compute(move || segments.read(slots, &form)).await
        }
    }
}

struct LogReader<'a> {
    journal: &'a Journal,
    cut: &'a Cut,
    log: u64,
    slots: Slots,
    position: &'a mut Position,
}

impl LogReader<'_> {
    fn key(&self, number: u64) -> String {
        key(&log_folder(self.log), number)
    }

    async fn read(mut self, turns: &Semaphore) -> Result<()> {
        let Journal { storage, timing, metrics, .. } = self.journal;
        self.retry_damaged().await?;
        let is_closed = self.cut.closed.is_some();
        if self.position.is_ended || !is_closed && self.ask_writer().await.is_ok() {
            return Ok(());
        }
        let _turn = turns.acquire().await;
        self.read_bucket().await?;
        let is_silent = self.position.answered.max(self.position.advanced).elapsed() >= timing.silence;
        if !self.position.is_ended && (is_closed || is_silent) {
            // If the writer is faster, or the bucket refuses writes, the next round tries again.
            let created = storage.create(&self.key(self.position.next), segment::end_marker()).await;
            self.position.is_ended = created.unwrap_or(false);
            if self.position.is_ended && !is_closed {
                tracing::info!(log = self.log, writer = self.cut.logs[&self.log], "ended the log of a silent writer");
                metrics.logs_ended.inc();
            }
        }
        Ok(())
    }

    async fn follow(&self, form: Form) -> Result<Recent> {
        let writer = &self.cut.logs[&self.log];
        let next = self.position.next;
        match *writer == self.journal.name {
            true => self.journal.recent(self.log, next, self.slots, form, true).await,
            false => self.journal.peers.follow(writer, self.log, next, self.slots, form).await,
        }
    }

    async fn ask_writer(&mut self) -> Result<()> {
        while self.read_second().await? {}
        Ok(())
    }

    /// Adds the next segments that the writer has acknowledged within one second. Returns whether it has later ones.
    async fn read_second(&mut self) -> Result<bool> {
        let Recent { mut records, next, acknowledged, has_more } = self.follow(Form::Short).await?;
        if !records.is_empty() {
            // A write can end one series and begin another one. Queries would find neither if the known series were added first.
            let head = Arc::clone(&self.journal.head);
            let short = records.clone();
            let unknown = compute(move || head.unknown(&short)).await?;
            if !unknown.is_empty() {
                let named = self.follow(Form::Named(unknown)).await?.records;
                records = compute(move || with_labels(&records, &named)).await?.into();
            }
            self.journal.add(self.cut.number, records, self.slots, acknowledged).await?;
        }
        self.position.advance(next);
        self.position.answered = Instant::now();
        // The segments from here on are new, and a listing would delay a round.
        self.position.listed.get_or_insert(0);
        Ok(has_more)
    }

    /// Reads segments until the end marker or the first free number.
    async fn read_bucket(&mut self) -> Result<()> {
        let storage = &self.journal.storage;
        if self.position.listed.is_none() {
            self.position.listed =
                Some(storage.list(&log_folder(self.log)).await?.last().map_or(0, |(number, _)| *number));
        }
        let mut ahead = 1;
        loop {
            let keys: Vec<String> = (0..ahead).map(|offset| self.key(self.position.next + offset)).collect();
            for object in join_all(keys.iter().map(|key| storage.get(key))).await {
                let number = self.position.next;
                let read = match object? {
                    Some(object) => self.add_object(object).await,
                    None if self.position.listed > Some(number) => Err("it was deleted".to_owned()),
                    None => return Ok(()),
                };
                match read {
                    Ok(true) => {}
                    Ok(false) => {
                        self.position.is_ended = true;
                        return Ok(());
                    }
                    Err(reason) => {
                        tracing::error!(key = self.key(number), reason, "a segment of the journal cannot be read");
                        self.position.damaged.insert(number);
                    }
                }
                self.position.advance(number + 1);
            }
            ahead = READ_AHEAD.min(ahead * 2);
        }
    }

    /// Tries one damaged segment again. An operator may have restored it.
    async fn retry_damaged(&mut self) -> Result<()> {
        let damaged = &self.position.damaged;
        if let Some(&number) = damaged.iter().nth(rand::random_range(0..damaged.len().max(1)))
            && let Some(object) = self.journal.storage.get(&self.key(number)).await?
            && self.add_object(object).await.is_ok()
        {
            self.position.damaged.remove(&number);
        }
        Ok(())
    }

    /// Adds the records of a segment. Returns false for the end marker.
    async fn add_object(&self, object: Bytes) -> Result<bool, String> {
        let Segment::Records(records) = compute(move || segment::decode(&object)).await? else { return Ok(false) };
        let added = self.journal.add(self.cut.number, records.into(), self.slots, None).await;
        added.map(|()| true).map_err(|error| error.to_string())
    }
}
