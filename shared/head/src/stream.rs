//! The series, exemplars and metadata with the same external labels.

use crate::RecordError;
use crate::changes::Changes;
use crate::index::Index;
use crate::record::{self, Kind, Record, RecordWriter};
use crate::run::{Run, chunks};
use farview_model::metadata::{Exemplar, MetricMetadata};
use farview_model::{Labels, Matcher, Slots, TimeRange};
use farview_series::AggrChunk;
use hashbrown::{DefaultHashBuilder, HashTable};
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::hash::BuildHasher;

/// The data with the same external labels.
#[derive(Debug)]
pub struct Stream {
    external: Labels,
    hasher: DefaultHashBuilder,
    content: RwLock<Content>,
    /// A copy that can be read while the content is locked.
    usage: Mutex<Usage>,
}

/// The size of a stream.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// Number of series.
    pub series: usize,
    /// An estimate of the memory, in bytes.
    pub bytes: usize,
}

/// A series of a stream.
#[derive(Debug, Clone)]
pub struct SeriesRef {
    /// Its labels, without the external ones.
    pub labels: Labels,
    hash: u64,
}

#[derive(Debug)]
struct Series {
    id: SeriesRef,
    slot: u8,
    runs: Vec<Run>,
}

/// An exemplar or metadata. Exemplars are ordered by time, so that the oldest one is dropped first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Note {
    time: i64,
    key: Box<[u8]>,
    value: Box<[u8]>,
    cut: u64,
}

impl Note {
    fn size_bytes(&self) -> usize {
        2 * size_of::<Self>() + self.key.len() + self.value.len()
    }
}

#[derive(Debug, Default)]
struct Content {
    series: Vec<Series>,
    /// Positions in `series`, by the hash of the key.
    by_key: HashTable<u32>,
    index: Index,
    /// The values are the slots.
    exemplars: BTreeMap<Note, u8>,
    metadata: BTreeMap<Note, u8>,
    changes: Changes,
    bytes: usize,
}

impl Content {
    fn insert(&mut self, series: Series) -> u32 {
        let number = self.series.len() as u32;
        self.bytes +=
            self.index.add(number, &series.id.labels) + series.id.labels.size_bytes() + 2 * size_of::<Series>();
        self.bytes += series.runs.iter().map(Run::size_bytes).sum::<usize>();
        self.by_key.insert_unique(series.id.hash, number, |other| self.series[*other as usize].id.hash);
        self.series.push(series);
        number
    }

    fn add_points(&mut self, cut: u64, record: &Record<'_>, hash: u64) -> Result<(), RecordError> {
        let found =
            self.by_key.find(hash, |number| record::is_key_of(record.key, &self.series[*number as usize].id.labels));
        let number = match found {
            Some(number) => *number,
            None => {
                let id = SeriesRef { labels: record::labels(record.key)?, hash };
                self.insert(Series { id, slot: record.slot(), runs: Vec::new() })
            }
        };
        let runs = &mut self.series[number as usize].runs;
        let at = runs.iter().position(|run| run.cut == cut).unwrap_or(runs.len());
        self.bytes -= runs.get(at).map_or(0, Run::size_bytes);
        if at == runs.len() {
            runs.reserve_exact(1);
            runs.push(Run::new(cut));
        }
        let added = runs[at].add(record.value);
        self.bytes += runs[at].size_bytes();
        added.map(|range| self.changes.add(range))
    }

    fn add_note(&mut self, cut: u64, record: &Record<'_>, max_exemplars: usize) -> Result<(), RecordError> {
        let (notes, time, limit) = match record.kind {
            Kind::Exemplar => (&mut self.exemplars, record::exemplar(record.value)?.timestamp, max_exemplars),
            _ => (&mut self.metadata, 0, usize::MAX),
        };
        let note = Note { time, key: record.key.into(), value: record.value.into(), cut };
        let size = note.size_bytes();
        if notes.insert(note, record.slot()).is_none() {
            self.bytes += size;
        }
        if notes.len() > limit {
            self.bytes -= notes.pop_first().map_or(0, |(oldest, _)| oldest.size_bytes());
        }
        Ok(())
    }
}

impl Stream {
    pub(crate) fn new(external: Labels) -> Self {
        Self { external, hasher: DefaultHashBuilder::default(), content: RwLock::default(), usage: Mutex::default() }
    }

    /// Returns the external labels.
    pub fn external(&self) -> &Labels {
        &self.external
    }

    /// Returns the size.
    pub fn usage(&self) -> Usage {
        *self.usage.lock()
    }

    fn change<T>(&self, change: impl FnOnce(&mut Content) -> T) -> T {
        let mut content = self.content.write();
        content.changes.begin();
        let result = change(&mut content);
        *self.usage.lock() = Usage { series: content.series.len(), bytes: content.bytes };
        result
    }

    pub(crate) fn add(&self, cut: u64, records: &[Record<'_>], max_exemplars: usize) -> Result<(), RecordError> {
        self.change(|content| {
            records.iter().try_for_each(|record| match record.kind {
                Kind::Series => content.add_points(cut, record, self.hasher.hash_one(record.key)),
                _ => content.add_note(cut, record, max_exemplars),
            })
        })
    }

    /// Keeps the data for whose cut and slot `keep` returns true.
    pub(crate) fn retain(&self, keep: impl Fn(u64, u8) -> bool) {
        self.change(|content| {
            let (mut freed, mut removed, mut left) = (0, TimeRange::EMPTY, TimeRange::EMPTY);
            for Series { slot, runs, .. } in &mut content.series {
                for run in runs.extract_if(.., |run| !keep(run.cut, *slot)) {
                    (freed, removed) = (freed + run.size_bytes(), removed.union(run.range));
                }
                left = runs.iter().fold(left, |left, run| left.union(run.range));
            }
            content.changes.remove(removed, left);
            for notes in [&mut content.exemplars, &mut content.metadata] {
                let removed = notes.extract_if(.., |note, slot| !keep(note.cut, *slot));
                freed += removed.map(|(note, _)| note.size_bytes()).sum::<usize>();
            }
            content.bytes -= freed;
            if content.series.iter().any(|series| series.runs.is_empty()) {
                let Content { series, exemplars, metadata, changes, .. } = std::mem::take(content);
                let bytes = exemplars.keys().chain(metadata.keys()).map(Note::size_bytes).sum();
                *content = Content { exemplars, metadata, changes, bytes, ..Content::default() };
                for series in series.into_iter().filter(|series| !series.runs.is_empty()) {
                    content.insert(series);
                }
            }
        });
    }

    /// Returns the records of a cut and slot, with the series in the order of their labels.
    pub(crate) fn export(&self, cut: u64, slot: u8) -> Vec<u8> {
        let content = self.content.read();
        let in_slot = content.series.iter().filter(|series| series.slot == slot);
        let mut runs: Vec<(&Labels, &Run)> = in_slot
            .filter_map(|series| Some((&series.id.labels, series.runs.iter().find(|run| run.cut == cut)?)))
            .collect();
        runs.sort_unstable_by_key(|(labels, _)| *labels);
        let mut out = RecordWriter::new(&self.external);
        runs.iter().for_each(|(labels, run)| out.series(&record::key(labels), &run.points));
        for (kind, notes) in [(Kind::Exemplar, &content.exemplars), (Kind::Metadata, &content.metadata)] {
            for (note, _) in notes.iter().filter(|(note, own)| note.cut == cut && **own == slot) {
                out.add(kind, &note.key, &note.value);
            }
        }
        out.finish()
    }

    /// Returns the matching series that may have samples in `range`, in no particular order. The matchers do not apply to external labels.
    pub fn select(&self, matchers: &[Matcher], range: TimeRange, slots: Slots) -> Vec<SeriesRef> {
        let content = self.content.read();
        let present = |series: &Series| {
            let is_present = slots.contains(series.slot) && series.runs.iter().any(|run| run.range.overlaps(range));
            is_present.then(|| series.id.clone())
        };
        let mut found: Vec<SeriesRef> = match content.index.candidates(matchers) {
            Some(numbers) => {
                numbers.into_iter().filter_map(|number| present(&content.series[number as usize])).collect()
            }
            None => content.series.iter().filter_map(present).collect(),
        };
        // Regular expressions can be slow, and must not delay new samples.
        drop(content);
        found.retain(|series| {
            matchers.iter().all(|matcher| matcher.matches(series.labels.get(matcher.name()).unwrap_or_default()))
        });
        found
    }

    /// Returns the time ranges with samples that overlap `range`. Each has a number that changes with its samples, and is unique in this process.
    pub fn versions(&self, range: TimeRange) -> Vec<(TimeRange, u64)> {
        self.content.read().changes.within(range)
    }

    /// Returns the labels of the series in `slots`, and the number of chunks and the time range of all of them.
    pub(crate) fn survey(&self, slots: Slots) -> (Vec<Labels>, usize, TimeRange) {
        let (mut labels, mut chunks, mut range) = (Vec::new(), 0, TimeRange::EMPTY);
        for series in self.content.read().series.iter().filter(|series| slots.contains(series.slot)) {
            labels.push(series.id.labels.clone());
            for run in &series.runs {
                (chunks, range) = (chunks + run.chunks(), range.union(run.range));
            }
        }
        (labels, chunks, range)
    }

    /// Returns the chunks of a series that overlap `range`.
    ///
    /// # Errors
    /// [`RecordError`] if its points are malformed.
    pub fn chunks(&self, series: &SeriesRef, range: TimeRange) -> Result<Vec<AggrChunk>, RecordError> {
        let content = self.content.read();
        let number =
            content.by_key.find(series.hash, |number| content.series[*number as usize].id.labels == series.labels);
        let runs = number.map_or(&[][..], |number| &content.series[*number as usize].runs);
        let mut runs: Vec<&Run> = runs.iter().filter(|run| run.range.overlaps(range)).collect();
        runs.sort_by_key(|run| run.range.mint);
        // Only runs that overlap are merged, so that the chunks of the others need not be encoded again.
        let (mut groups, mut end): (Vec<Vec<u8>>, _) = (Vec::new(), i64::MIN);
        for run in runs {
            match groups.last_mut() {
                Some(last) if run.range.mint <= end => last.extend_from_slice(&run.points),
                _ => groups.push(run.points.clone()),
            }
            end = end.max(run.range.maxt);
        }
        drop(content);
        let mut all = Vec::new();
        for points in groups {
            all.extend(chunks(&points, range)?);
        }
        Ok(all)
    }

    /// Returns the exemplars in `range` with the labels of their series, sorted by time.
    ///
    /// # Errors
    /// [`RecordError`] if one of them is malformed.
    pub fn exemplars(&self, range: TimeRange) -> Result<Vec<(Labels, Exemplar)>, RecordError> {
        let content = self.content.read();
        let notes = content.exemplars.keys().filter(|note| range.contains(note.time));
        notes.map(|note| Ok((record::labels(&note.key)?, record::exemplar(&note.value)?))).collect()
    }

    /// Returns the names and metadata of the metrics. An entry may occur several times.
    ///
    /// # Errors
    /// [`RecordError`] if one of them is malformed.
    pub fn metadata(&self) -> Result<Vec<(String, MetricMetadata)>, RecordError> {
        let entry =
            |note: &Note| Ok((record::labels(&note.key)?.metric_name().to_owned(), record::metadata(&note.value)?));
        self.content.read().metadata.keys().map(entry).collect()
    }
}
