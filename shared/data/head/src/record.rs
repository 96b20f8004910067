//! Records of series, exemplars and metadata. They are stored, so their encoding must stay readable.
//!
//! A record is a byte for its kind, its partition, and two byte strings: key and value. Records refer to no table of symbols. Therefore
//! requests are joined by appending their records, and the share of an owner is selected without decoding them.
//!
//! | kind | key | value |
//! |---|---|---|
//! | 1, stream | the external labels of the following records | empty |
//! | 2, series | labels | [points](crate::point) |
//! | 3, exemplar | labels of the series | time, value, labels |
//! | 4, metadata | the label `__name__` | type, help, unit |
//! | 5, known series | the [ID](id) of the labels | points |
//!
//! The last kind is only sent between members, and is never stored.
//!
//! Labels are names and values in turn, sorted by name. The partition is the XXH3 of the key modulo 1,024, with the XXH3 of the stream's key
//! as the seed. The slot is the partition modulo the number of slots, which can therefore grow without a change of the stored data.

use crate::wire::{Reader, RecordError, put_bytes, put_float, put_signed, put_unsigned};
use farview_model::metadata::{Exemplar, MetricMetadata};
use farview_model::{Labels, METRIC_NAME, Slots};
use hashbrown::{HashMap, HashSet};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed, xxh3_128};

const PARTITIONS: u64 = 1024;
/// Maximum size of the labels of a series, in bytes.
pub const MAX_KEY_BYTES: usize = 1 << 20;

/// The kind of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The external labels of the following records.
    Stream = 1,
    /// Samples of a series.
    Series = 2,
    /// An exemplar of a series.
    Exemplar = 3,
    /// The metadata of a metric.
    Metadata = 4,
    /// Samples of a series whose labels the reader probably knows.
    Known = 5,
}

/// Identifies a series within its stream.
pub type SeriesId = [u8; 16];

/// Returns the ID of the series with this key: its XXH3 with 128 bits.
pub fn id(key: &[u8]) -> SeriesId {
    xxh3_128(key).to_le_bytes()
}

/// A record.
#[derive(Debug, Clone, Copy)]
pub struct Record<'a> {
    /// Its kind.
    pub kind: Kind,
    partition: u64,
    /// Its encoded labels.
    pub key: &'a [u8],
    /// Its content.
    pub value: &'a [u8],
}

impl Record<'_> {
    /// Returns the slot whose owners hold the record.
    pub fn slot(&self) -> u8 {
        (self.partition % u64::from(Slots::COUNT)) as u8
    }

    /// Returns the ID of its series, if it has samples.
    pub fn series(&self) -> Option<SeriesId> {
        match self.kind {
            Kind::Series => Some(id(self.key)),
            Kind::Known => self.key.try_into().ok(),
            Kind::Stream | Kind::Exemplar | Kind::Metadata => None,
        }
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.push(self.kind as u8);
        put_unsigned(out, self.partition);
        put_bytes(out, self.key);
        put_bytes(out, self.value);
    }
}

/// Returns the records in `data`, up to the first error.
pub fn records(data: &[u8]) -> impl Iterator<Item = Result<Record<'_>, RecordError>> {
    Reader(data).all(|data| {
        let kind = match data.byte()? {
            1 => Kind::Stream,
            2 => Kind::Series,
            3 => Kind::Exemplar,
            4 => Kind::Metadata,
            5 => Kind::Known,
            _ => return Err(RecordError("unknown kind")),
        };
        Ok(Record { kind, partition: data.unsigned()?, key: data.bytes()?, value: data.bytes()? })
    })
}

/// Appends the records of `slots` to `out`.
///
/// # Errors
/// [`RecordError`] if `data` is malformed.
pub fn copy_slots(data: &[u8], slots: Slots, out: &mut Vec<u8>) -> Result<(), RecordError> {
    for record in records(data) {
        let record = record?;
        if record.kind == Kind::Stream || slots.contains(record.slot()) {
            record.write(out);
        }
    }
    Ok(())
}

/// Returns the records with the IDs of series instead of their labels.
///
/// # Errors
/// [`RecordError`] if `data` is malformed.
pub fn shorten(data: &[u8]) -> Result<Vec<u8>, RecordError> {
    let mut out = Vec::new();
    for record in records(data) {
        let record = record?;
        match record.series() {
            Some(id) => Record { kind: Kind::Known, key: &id, ..record }.write(&mut out),
            None => record.write(&mut out),
        }
    }
    Ok(out)
}

/// Returns the records of `short`. The first record of each series gets its labels from `named`, if these records have them.
///
/// # Errors
/// [`RecordError`] if the records are malformed.
pub fn with_labels(short: &[u8], named: &[u8]) -> Result<Vec<u8>, RecordError> {
    let mut keys = HashMap::new();
    let mut stream = &[][..];
    for record in records(named) {
        match record? {
            Record { kind: Kind::Stream, key, .. } => stream = key,
            Record { kind: Kind::Series, key, .. } => _ = keys.insert((stream, id(key)), key),
            _ => {}
        }
    }
    let mut out = Vec::with_capacity(short.len() + keys.values().map(|key| key.len()).sum::<usize>());
    for record in records(short) {
        let record = record?;
        if record.kind == Kind::Stream {
            stream = record.key;
        }
        let key = record.series().and_then(|id| keys.remove(&(stream, id)));
        key.map_or(record, |key| Record { kind: Kind::Series, key, ..record }).write(&mut out);
    }
    Ok(out)
}

/// Copies the samples of some series. Only the first record of each series keeps its labels.
#[derive(Debug)]
pub struct SeriesCopier {
    wanted: HashSet<SeriesId>,
    /// The series whose labels were copied, each with the hash of its stream.
    named: HashSet<(u64, SeriesId)>,
}

impl SeriesCopier {
    /// Creates a copier for these series.
    pub fn new(wanted: &[SeriesId]) -> Self {
        Self { wanted: wanted.iter().copied().collect(), named: HashSet::new() }
    }

    /// Returns whether `data` has samples in `slots` of a series whose labels were not copied yet.
    pub fn needs_labels(&self, data: &[u8], slots: Slots) -> bool {
        let mut stream = 0;
        records(data).flatten().any(|record| {
            if record.kind == Kind::Stream {
                stream = xxh3_64(record.key);
            }
            let is_needed = |id| self.wanted.contains(&id) && !self.named.contains(&(stream, id));
            slots.contains(record.slot()) && record.series().is_some_and(is_needed)
        })
    }

    /// Appends the records of the series that are in `slots` to `out`.
    ///
    /// # Errors
    /// [`RecordError`] if `data` is malformed.
    pub fn copy(&mut self, data: &[u8], slots: Slots, out: &mut Vec<u8>) -> Result<(), RecordError> {
        let mut stream = 0;
        for record in records(data) {
            let record = record?;
            if record.kind == Kind::Stream {
                stream = xxh3_64(record.key);
                record.write(out);
            } else if slots.contains(record.slot())
                && let Some(id) = record.series().filter(|id| self.wanted.contains(id))
            {
                let is_first = self.named.insert((stream, id));
                if is_first { record } else { Record { kind: Kind::Known, key: &id, ..record } }.write(out);
            }
        }
        Ok(())
    }
}

/// Appends labels, which must be sorted and have unique names and no empty values.
pub fn put_key<'a>(out: &mut Vec<u8>, labels: impl IntoIterator<Item = (&'a str, &'a str)>) {
    for (name, value) in labels {
        put_bytes(out, name.as_bytes());
        put_bytes(out, value.as_bytes());
    }
}

/// Encodes labels.
pub fn key(labels: &Labels) -> Vec<u8> {
    let mut key = Vec::with_capacity(labels.as_bytes().len());
    put_key(&mut key, labels.iter());
    key
}

/// Returns the names and values in a key, up to the first error.
pub fn pairs(key: &[u8]) -> impl Iterator<Item = Result<(&str, &str), RecordError>> {
    Reader(key).all(|key| Ok((key.text()?, key.text()?)))
}

/// Decodes labels.
///
/// # Errors
/// [`RecordError`] if they are malformed.
pub fn labels(key: &[u8]) -> Result<Labels, RecordError> {
    Ok(Labels::from_sorted(sorted_pairs(key)?).unwrap_or_default())
}

/// Returns the names and values in a key, if it is valid.
pub(crate) fn sorted_pairs(key: &[u8]) -> Result<Vec<(&str, &str)>, RecordError> {
    if key.len() > MAX_KEY_BYTES {
        return Err(RecordError("the labels are too long"));
    }
    let mut all = Vec::with_capacity(32);
    pairs(key).try_for_each(|pair| pair.map(|pair| all.push(pair)))?;
    let is_valid = all.is_sorted_by(|a, b| a.0 < b.0) && all.iter().all(|(_, value)| !value.is_empty());
    is_valid.then_some(all).ok_or(RecordError("the labels are not sorted, or one is empty"))
}

pub(crate) fn exemplar(value: &[u8]) -> Result<Exemplar, RecordError> {
    let mut data = Reader(value);
    Ok(Exemplar { timestamp: data.signed()?, value: data.float()?, labels: labels(data.0)? })
}

pub(crate) fn metadata(value: &[u8]) -> Result<MetricMetadata, RecordError> {
    let mut data = Reader(value);
    Ok(MetricMetadata { metric_type: data.text()?.into(), help: data.text()?.into(), unit: data.text()?.into() })
}

/// Writes the records of one stream.
#[derive(Debug)]
pub struct RecordWriter {
    out: Vec<u8>,
    /// Size of the record of the stream, in bytes.
    start: usize,
    seed: u64,
}

impl RecordWriter {
    /// Starts the records of the stream with these external labels.
    pub fn new(external: &Labels) -> Self {
        let key = key(external);
        let mut out = Vec::new();
        Record { kind: Kind::Stream, partition: 0, key: &key, value: &[] }.write(&mut out);
        Self { start: out.len(), out, seed: xxh3_64(&key) }
    }

    pub(crate) fn add(&mut self, kind: Kind, key: &[u8], value: &[u8]) {
        Record { kind, partition: xxh3_64_with_seed(key, self.seed) % PARTITIONS, key, value }.write(&mut self.out);
    }

    /// Returns the slot of a series of this stream.
    pub fn slot(&self, key: &[u8]) -> u8 {
        (xxh3_64_with_seed(key, self.seed) % PARTITIONS % u64::from(Slots::COUNT)) as u8
    }

    /// Adds points of a series.
    pub fn series(&mut self, key: &[u8], points: &[u8]) {
        self.add(Kind::Series, key, points);
    }

    /// Adds an exemplar of a series.
    pub fn exemplar(&mut self, key: &[u8], exemplar: &Exemplar) {
        let mut value = Vec::new();
        put_signed(&mut value, exemplar.timestamp);
        put_float(&mut value, exemplar.value);
        put_key(&mut value, exemplar.labels.iter());
        self.add(Kind::Exemplar, key, &value);
    }

    /// Adds the metadata of a metric.
    pub fn metadata(&mut self, metric: &str, metric_type: &str, help: &str, unit: &str) {
        let mut key = Vec::new();
        let mut value = Vec::new();
        put_key(&mut key, [(METRIC_NAME, metric)]);
        [metric_type, help, unit].iter().for_each(|text| put_bytes(&mut value, text.as_bytes()));
        self.add(Kind::Metadata, &key, &value);
    }

    /// Returns the records so far.
    pub fn records(&self) -> &[u8] {
        &self.out
    }

    /// Removes all records except that of the stream.
    pub fn clear(&mut self) {
        self.out.truncate(self.start);
    }

    /// Frees the spare capacity.
    pub fn shrink(&mut self) {
        self.out.shrink_to_fit();
    }

    /// Returns the records.
    pub fn finish(self) -> Vec<u8> {
        self.out
    }
}
