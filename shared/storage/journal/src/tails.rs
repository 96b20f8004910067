//! The newest segments of the logs that this member writes. Owners read them here instead of from the bucket.
//!
//! An owner first gets the samples with the IDs of their series. Before it adds them, it asks for the labels of the series that it does not
//! know. The writer therefore remembers nothing about its readers.

use crate::error::{JournalError, Result};
use crate::timing::local_now;
use crate::{Batch, CompressedRecords, Recent, segment};
use bytes::Bytes;
use farview_head::record::{SeriesCopier, SeriesId, copy_slots};
use farview_model::Slots;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Time and size in bytes up to which written segments are kept. Owners that are further behind read the bucket.
pub(crate) const TAIL_AGE: Duration = Duration::from_secs(4);
const TAIL_BYTES: usize = 64 << 20;

/// The records that an owner asks for.
#[derive(Debug, Clone)]
pub enum Form {
    /// All of them, with the IDs of series.
    Short,
    /// Those of some series, with their labels.
    Named(Vec<SeriesId>),
    /// All of them, with labels. Earlier versions know only this form.
    Full,
}

/// A segment.
#[derive(Clone)]
pub(crate) struct Written {
    pub(crate) object: Bytes,
    /// Their frames are slices of the object.
    parts: Arc<[CompressedRecords]>,
    /// The end of the second in which it was acknowledged, in Unix ms.
    acknowledged: i64,
}

impl Written {
    pub(crate) fn new(mut batch: Batch) -> std::io::Result<Self> {
        batch.parts.push(CompressedRecords::new(&std::mem::take(&mut batch.records))?);
        let object = segment::encode(&batch);
        let mut rest = object.clone();
        for part in batch.parts.iter_mut().rev() {
            part.frame = rest.split_off(rest.len() - part.frame.len());
        }
        Ok(Self { object, parts: batch.parts.into(), acknowledged: 0 })
    }

    fn size_bytes(&self) -> usize {
        self.object.len() + self.parts.iter().map(|part| part.short.len()).sum::<usize>()
    }
}

#[derive(Default)]
pub(crate) struct Tails(Mutex<BTreeMap<u64, Tail>>);

#[derive(Default)]
struct Tail {
    /// The segments before `next`.
    segments: VecDeque<(Instant, Written)>,
    next: u64,
}

/// All acknowledged segments of a log from the number `first` on.
pub(crate) struct Segments {
    first: u64,
    all: Vec<Written>,
    acknowledged: Option<i64>,
    has_more: bool,
}

impl Segments {
    /// Keeps the segments that were acknowledged in the same second as the first one.
    pub(crate) fn keep_first_second(&mut self) {
        self.acknowledged = self.all.first().map(|first| first.acknowledged);
        let count = self.all.iter().take_while(|segment| Some(segment.acknowledged) == self.acknowledged).count();
        self.has_more = count < self.all.len();
        self.all.truncate(count);
    }

    /// Returns the records of `slots`.
    pub(crate) fn read(self, slots: Slots, form: &Form) -> Result<Recent> {
        let mut records = Vec::new();
        let mut copier = SeriesCopier::new(if let Form::Named(series) = form { series } else { &[] });
        for part in self.all.iter().flat_map(|segment| &*segment.parts) {
            let full = || part.records().map_err(|error| JournalError::Unavailable(error.to_string()));
            match form {
                Form::Short => copy_slots(&part.short, slots, &mut records)?,
                Form::Named(_) if copier.needs_labels(&part.short, slots) => {
                    copier.copy(&full()?, slots, &mut records)?
                }
                Form::Named(_) => copier.copy(&part.short, slots, &mut records)?,
                Form::Full => copy_slots(&full()?, slots, &mut records)?,
            }
            if records.len() > TAIL_BYTES {
                return Err(JournalError::Unavailable("the segments are too large for one response".to_owned()));
            }
        }
        let next = self.first + self.all.len() as u64;
        Ok(Recent { records: records.into(), next, acknowledged: self.acknowledged, has_more: self.has_more })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }
}

impl Tails {
    pub(crate) fn since(&self, log: u64, first: u64) -> Result<Segments> {
        let all = self.0.lock().get(&log).and_then(|tail| {
            let skipped = tail.segments.len().checked_sub(tail.next.saturating_sub(first) as usize)?;
            Some(tail.segments.range(skipped..).map(|(_, segment)| segment.clone()).collect())
        });
        let missing = || JournalError::Unavailable(format!("segment {first} of log {log} is not in memory"));
        Ok(Segments { first, all: all.ok_or_else(missing)?, acknowledged: None, has_more: false })
    }

    /// Adds the segment before the number `next`.
    pub(crate) fn push(&self, log: u64, next: u64, mut segment: Written) {
        segment.acknowledged = (local_now().div_euclid(1_000) + 1) * 1_000;
        let mut tails = self.0.lock();
        let tail = tails.entry(log).or_default();
        tail.segments.push_back((Instant::now(), segment));
        tail.next = next;
    }

    pub(crate) fn forget(&self, log: u64) {
        self.0.lock().remove(&log);
    }

    /// Forgets all logs. Returns their numbers, each with that of its next segment.
    pub(crate) fn take(&self) -> impl Iterator<Item = (u64, u64)> {
        std::mem::take(&mut *self.0.lock()).into_iter().map(|(log, tail)| (log, tail.next))
    }

    pub(crate) fn trim(&self) {
        let mut bytes = 0;
        for tail in self.0.lock().values_mut() {
            let fits = |(written, segment): &&(Instant, Written)| {
                bytes += segment.size_bytes();
                written.elapsed() < TAIL_AGE && bytes <= TAIL_BYTES
            };
            let dropped = tail.segments.len() - tail.segments.iter().rev().take_while(fits).count();
            tail.segments.drain(..dropped);
        }
    }
}
