//! The streams in memory.

use crate::record::{self, Kind, Record, SeriesId, records};
use crate::{RecordError, Stream, Write};
use farview_model::{Labels, Slots};
use hashbrown::HashSet;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of records that are added while queries of their stream wait.
const RECORDS_PER_LOCK: usize = 2048;

/// Recent series in memory.
#[derive(Debug)]
pub struct Head {
    streams: Mutex<BTreeMap<Labels, Arc<Stream>>>,
    max_exemplars: usize,
}

impl Head {
    /// Creates an empty head that keeps the newest `max_exemplars` of each stream.
    pub fn new(max_exemplars: usize) -> Self {
        Self { streams: Mutex::default(), max_exemplars }
    }

    /// Adds the records of `slots` to a cut. Returns the number of values that were dropped for another one at the same time. They are found
    /// when later samples of their series arrive.
    ///
    /// # Errors
    /// [`RecordError`] if `data` is malformed, or lacks the labels of an [unknown](Self::unknown) series. Some records may have been added.
    pub fn add(&self, cut: u64, data: &[u8], slots: Slots) -> Result<u64, RecordError> {
        self.add_write(cut, data, slots, None)
    }

    /// Like [`Self::add`], for records that a [`View`](crate::View) shows only as a whole.
    ///
    /// # Errors
    /// The same as for [`Self::add`].
    pub fn add_write(
        &self,
        cut: u64,
        data: &[u8],
        slots: Slots,
        write: Option<&Arc<Write>>,
    ) -> Result<u64, RecordError> {
        let mut conflicts = 0;
        in_groups(data, slots, |external, records| {
            let new = || Arc::new(Stream::new(external.clone()));
            let stream = Arc::clone(self.streams.lock().entry(external.clone()).or_insert_with(new));
            stream.add((cut, write), records, self.max_exemplars, &mut conflicts)
        })?;
        Ok(conflicts)
    }

    /// Returns the series that the head does not have, of those whose records have an ID instead of labels.
    ///
    /// # Errors
    /// [`RecordError`] if `data` is malformed.
    pub fn unknown(&self, data: &[u8]) -> Result<Vec<SeriesId>, RecordError> {
        let mut unknown = HashSet::new();
        in_groups(data, Slots::ALL, |external, records| {
            let short = records.iter().filter(|record| record.kind == Kind::Known);
            let mut ids = short.filter_map(Record::series).collect();
            self.stream(external).inspect(|stream| stream.filter_known(&mut ids, false));
            unknown.extend(ids);
            Ok(())
        })?;
        let mut unknown = Vec::from_iter(unknown);
        unknown.sort_unstable();
        Ok(unknown)
    }

    /// Returns the streams in the order of their external labels.
    pub fn streams(&self) -> Vec<Arc<Stream>> {
        self.streams.lock().values().cloned().collect()
    }

    /// Returns the stream with these external labels.
    pub fn stream(&self, external: &Labels) -> Option<Arc<Stream>> {
        self.streams.lock().get(external).cloned()
    }

    /// Keeps the data for whose cut and slot `keep` returns true.
    pub fn retain(&self, keep: impl Fn(u64, u8) -> bool) {
        self.streams().iter().for_each(|stream| stream.retain(&keep));
        // A stream with another reference may be about to get records.
        self.streams.lock().retain(|_, stream| Arc::strong_count(stream) > 1 || stream.usage().bytes > 0);
    }

    /// Returns the records of a cut and slot. Streams, and the series of each stream, are in the order of their labels.
    pub fn export(&self, cut: u64, slot: u8) -> Vec<u8> {
        self.streams().iter().map(|stream| stream.export(cut, slot)).collect::<Vec<_>>().concat()
    }
}

/// Calls `each` with the external labels of a stream and up to [`RECORDS_PER_LOCK`] of its records that are in `slots`.
fn in_groups(
    data: &[u8],
    slots: Slots,
    mut each: impl FnMut(&Labels, &[Record<'_>]) -> Result<(), RecordError>,
) -> Result<(), RecordError> {
    let mut records = records(data);
    let mut group = Vec::new();
    let mut external = None;
    loop {
        let record = records.next().transpose()?;
        let is_end = record.is_none_or(|record| record.kind == Kind::Stream);
        if is_end && !group.is_empty() || group.len() == RECORDS_PER_LOCK {
            each(external.as_ref().ok_or(RecordError("the first record does not name a stream"))?, &group)?;
            group.clear();
        }
        match record {
            None => return Ok(()),
            Some(Record { kind: Kind::Stream, key, .. }) => external = Some(record::labels(key)?),
            Some(record) if slots.contains(record.slot()) => group.push(record),
            Some(_) => {}
        }
    }
}
