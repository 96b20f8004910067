//! The streams in memory.

use crate::record::{self, Kind, Record, records};
use crate::{Added, RecordError, Stream};
use farview_model::{Labels, Slots};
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

    /// Adds the records of `slots` to a cut.
    ///
    /// # Errors
    /// [`RecordError`] if `data` is malformed. Some records may have been added.
    pub fn add(&self, cut: u64, data: &[u8], slots: Slots) -> Result<Added, RecordError> {
        let mut added = Added::default();
        let is_wanted = |record: &Record<'_>| record.kind == Kind::Stream || slots.contains(record.slot());
        let wanted: Vec<Record<'_>> =
            records(data).filter(|record| record.as_ref().map_or(true, is_wanted)).collect::<Result<_, _>>()?;
        for group in wanted.chunk_by(|_, next| next.kind != Kind::Stream) {
            if group[0].kind != Kind::Stream {
                return Err(RecordError("the first record does not name a stream"));
            }
            let external = record::labels(group[0].key)?;
            for records in group[1..].chunks(RECORDS_PER_LOCK) {
                let new = || Arc::new(Stream::new(external.clone()));
                let stream = Arc::clone(self.streams.lock().entry(external.clone()).or_insert_with(new));
                stream.add(cut, records, self.max_exemplars, &mut added)?;
            }
        }
        added.unknown.sort_unstable();
        added.unknown.dedup();
        Ok(added)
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
