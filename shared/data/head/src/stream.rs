//! The series, exemplars and metadata with the same external labels.

use crate::RecordError;
use crate::changes::Changes;
use crate::index::Index;
use crate::isolation::{View, Write, Writes};
use crate::pairs::{Sets, numbers};
use crate::record::{self, Kind, Record, RecordWriter, SeriesId};
use crate::run::Run;
use crate::selection::{Points, Selected, Selection, SeriesRef};
use crate::wire::put_unsigned;
use farview_model::metadata::{Exemplar, MetricMetadata};
use farview_model::{Labels, METRIC_NAME, Matcher, Slots, TimeRange};
use farview_series::AggrChunk;
use hashbrown::{DefaultHashBuilder, HashMap, HashTable};
use parking_lot::{Mutex, RwLock};
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use std::sync::Arc;

/// Memory of a series besides [`Series`], its labels and its points: unused parts of allocations, and its place in the table. In bytes.
const SERIES_OVERHEAD: usize = 64;

/// The data with the same external labels.
#[derive(Debug)]
pub struct Stream {
    external: Labels,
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

#[derive(Debug)]
struct Series {
    id: SeriesId,
    /// Its position in [`Content::sets`].
    labels: usize,
    slot: u8,
    runs: SmallVec<Run, 1>,
}

impl Series {
    fn selected(&self) -> Selected {
        let range = self.runs.iter().fold(TimeRange::EMPTY, |range, run| range.union(run.range));
        let has_ended = self.runs.iter().all(|run| run.has_ended || run.range.maxt < range.maxt);
        Selected { id: self.id, labels: self.labels, range, has_ended, until: range.maxt, points: None }
    }

    fn runs_in(&self, range: TimeRange) -> impl Iterator<Item = &Run> {
        self.runs.iter().filter(move |run| run.range.overlaps(range))
    }

    fn points(&self, range: TimeRange, until: i64) -> Points {
        let mut runs: Vec<&Run> = self.runs_in(range).collect();
        runs.sort_by_key(|run| run.range.mint);
        // Only runs that overlap are merged, so that the chunks of the others need not be encoded again.
        let mut groups: Vec<Vec<u8>> = Vec::new();
        let mut end = i64::MIN;
        for run in runs {
            match groups.last_mut() {
                Some(last) if run.range.mint <= end => last.extend_from_slice(&run.points),
                _ => groups.push(run.points.clone()),
            }
            end = end.max(run.range.maxt);
        }
        Points { groups, range, until }
    }

    /// Returns the memory of its runs, in bytes.
    fn run_bytes(&self) -> usize {
        let spilled = if self.runs.spilled() { self.runs.capacity() * size_of::<Run>() } else { 0 };
        spilled + self.runs.iter().map(Run::size_bytes).sum::<usize>()
    }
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
    sets: Sets,
    /// Positions in `series`. A sender can choose the IDs, so they are hashed again with a random key.
    by_id: HashTable<u32>,
    hasher: DefaultHashBuilder,
    index: Index,
    /// The values are the slots.
    exemplars: BTreeMap<Note, u8>,
    metadata: BTreeMap<Note, u8>,
    changes: Changes,
    writes: Writes,
    /// Without the index.
    bytes: usize,
}

impl Content {
    fn find(&self, id: &SeriesId) -> Option<usize> {
        let found = self.by_id.find(self.hasher.hash_one(id), |number| self.series[*number as usize].id == *id);
        found.map(|number| *number as usize)
    }

    fn insert(&mut self, series: Series) -> usize {
        let number = self.series.len();
        let hash = |id: &SeriesId| self.hasher.hash_one(id);
        let labels = self.sets.get(series.labels);
        self.index.add(number as u32, labels);
        self.bytes += size_of::<Series>() + SERIES_OVERHEAD + labels.len() + series.run_bytes();
        self.by_id.insert_unique(hash(&series.id), number as u32, |other| hash(&self.series[*other as usize].id));
        self.series.push(series);
        number
    }

    fn add_points(
        &mut self,
        (cut, write): (u64, Option<&Arc<Write>>),
        record: &Record<'_>,
        id: SeriesId,
        conflicts: &mut u64,
    ) -> Result<(), RecordError> {
        let number = match self.find(&id) {
            Some(number) => number,
            None if record.kind == Kind::Known => return Err(RecordError("the labels of a series are missing")),
            None => {
                let pairs = record::sorted_pairs(record.key)?.into_iter();
                let labels = self.sets.push(&pack(pairs.map(|(name, value)| self.index.number(name, value))));
                self.insert(Series { id, labels, slot: record.slot(), runs: SmallVec::new() })
            }
        };
        let series = &mut self.series[number];
        self.bytes -= series.run_bytes();
        let at = series.runs.iter().position(|run| run.cut == cut).unwrap_or(series.runs.len());
        if at == series.runs.len() {
            // The other cuts rarely get further samples, but stay in memory for an hour or more.
            series.runs.iter_mut().for_each(|run| run.shrink(conflicts));
            series.runs.reserve_exact(1);
            series.runs.push(Run::new(cut));
        }
        let last = series.runs.iter().fold(i64::MIN, |last, run| last.max(run.range.maxt));
        let range = series.runs[at].add(record.value, conflicts);
        self.bytes += series.run_bytes();
        let range = range?;
        self.changes.add(range);
        match write {
            Some(write) => self.writes.add(write, &id, last, range),
            None => self.writes.reveal(i64::MIN, &id, range),
        }
        Ok(())
    }

    /// Removes the series without samples, and the pairs that only they have.
    fn remove_empty(&mut self) {
        let Self { series, sets, index, exemplars, metadata, changes, writes, .. } = std::mem::take(self);
        let pairs = { index }.pairs;
        let bytes = exemplars.keys().chain(metadata.keys()).map(Note::size_bytes).sum();
        *self = Self { exemplars, metadata, changes, writes, bytes, ..Self::default() };
        let mut renumbered = HashMap::new();
        for series in series.into_iter().filter(|series| !series.runs.is_empty()) {
            let renumber = |old| {
                let (name, value) = pairs.get(old);
                *renumbered.entry(old).or_insert_with(|| self.index.number(name, value))
            };
            let labels = self.sets.push(&pack(numbers(sets.get(series.labels)).map(renumber)));
            self.insert(Series { labels, ..series });
        }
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

fn pack(pairs: impl Iterator<Item = u32>) -> Vec<u8> {
    let mut labels = Vec::with_capacity(96);
    pairs.for_each(|number| put_unsigned(&mut labels, number.into()));
    labels
}

impl Stream {
    pub(crate) fn new(external: Labels) -> Self {
        Self { external, content: RwLock::default(), usage: Mutex::default() }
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
        *self.usage.lock() = Usage { series: content.series.len(), bytes: content.bytes + content.index.bytes };
        result
    }

    pub(crate) fn add(
        &self,
        (cut, write): (u64, Option<&Arc<Write>>),
        records: &[Record<'_>],
        max_exemplars: usize,
        conflicts: &mut u64,
    ) -> Result<(), RecordError> {
        let ids: Vec<Option<SeriesId>> = records.iter().map(Record::series).collect();
        self.change(|content| {
            records.iter().zip(ids).try_for_each(|(record, id)| match id {
                Some(id) => content.add_points((cut, write), record, id, conflicts),
                None if record.kind == Kind::Known => Err(RecordError("the ID of a series has the wrong size")),
                None => content.add_note(cut, record, max_exemplars),
            })
        })
    }

    /// Keeps the data for whose cut and slot `keep` returns true.
    pub(crate) fn retain(&self, keep: impl Fn(u64, u8) -> bool) {
        self.change(|content| {
            let mut freed = 0;
            let mut removed = TimeRange::EMPTY;
            let mut left = TimeRange::EMPTY;
            for series in &mut content.series {
                let before = series.run_bytes();
                series.runs.retain(|run| {
                    let is_kept = keep(run.cut, series.slot);
                    let times = if is_kept { &mut left } else { &mut removed };
                    *times = times.union(run.range);
                    is_kept
                });
                series.runs.shrink_to_fit();
                freed += before - series.run_bytes();
            }
            content.changes.remove(removed, left);
            for notes in [&mut content.exemplars, &mut content.metadata] {
                let removed = notes.extract_if(.., |note, slot| !keep(note.cut, *slot));
                freed += removed.map(|(note, _)| note.size_bytes()).sum::<usize>();
            }
            content.bytes -= freed;
            if content.series.iter().any(|series| series.runs.is_empty()) {
                content.remove_empty();
            }
        });
    }

    /// Removes those series for which `is_removed` returns true, of the series that have all their samples in `cuts`.
    pub fn remove_series(&self, cuts: &BTreeSet<u64>, is_removed: impl Fn(SeriesRef<'_>) -> bool) {
        self.change(|content| {
            let mut removed = TimeRange::EMPTY;
            for series in content.series.iter_mut().filter(|one| one.runs.iter().all(|run| cuts.contains(&run.cut))) {
                let selected = series.selected();
                if is_removed(SeriesRef { pairs: &content.index.pairs, sets: &content.sets, series: &selected }) {
                    removed = removed.union(selected.range);
                    series.runs.clear();
                }
            }
            if content.series.iter().any(|series| series.runs.is_empty()) {
                content.changes.remove(removed, TimeRange::ALL);
                content.remove_empty();
            }
        });
    }

    /// Returns the records of a cut and slot, with the series in the order of their labels.
    pub(crate) fn export(&self, cut: u64, slot: u8) -> Vec<u8> {
        let content = self.content.read();
        let in_slot = content.series.iter().filter(|series| series.slot == slot);
        let mut runs: Vec<(&[u8], &Run)> = in_slot
            .filter_map(|series| {
                Some((content.sets.get(series.labels), series.runs.iter().find(|run| run.cut == cut)?))
            })
            .collect();
        runs.sort_unstable_by(|a, b| content.index.pairs.compare(a.0, b.0));
        let mut out = RecordWriter::new(&self.external);
        let mut key = Vec::new();
        for (labels, run) in runs {
            key.clear();
            record::put_key(&mut key, content.index.pairs.of(labels));
            out.series(&key, &run.points);
        }
        for (kind, notes) in [(Kind::Exemplar, &content.exemplars), (Kind::Metadata, &content.metadata)] {
            for (note, _) in notes.iter().filter(|(note, own)| note.cut == cut && **own == slot) {
                out.add(kind, &note.key, &note.value);
            }
        }
        out.finish()
    }

    /// Returns the matching series that may have samples in `range`, in no particular order. The matchers do not apply to external labels.
    pub fn select(&self, matchers: &[Matcher], range: TimeRange, slots: Slots) -> Selection {
        self.select_with_points(matchers, range, slots, View::ALL, &mut 0)
    }

    /// Like [`Self::select`], but also copies the points of all series if they fit into `budget` bytes, which it reduces.
    ///
    /// A write can end one series and begin another one. A query that reads the samples after such a write has neither of them.
    pub fn select_with_points(
        &self,
        matchers: &[Matcher],
        range: TimeRange,
        slots: Slots,
        view: View,
        budget: &mut usize,
    ) -> Selection {
        let content = self.content.read();
        let is_present = |series: &&Series| slots.contains(series.slot) && series.runs_in(range).next().is_some();
        let present: Vec<&Series> = match content.index.candidates(matchers) {
            Some(numbers) => {
                numbers.into_iter().map(|number| &content.series[number as usize]).filter(is_present).collect()
            }
            None => content.series.iter().filter(is_present).collect(),
        };
        let take = |left: usize, run: &Run| left.checked_sub(size_of::<Run>() + run.points.len());
        let left = present.iter().flat_map(|series| series.runs_in(range)).try_fold(*budget, take);
        *budget = left.unwrap_or(*budget);
        let mut sets = Sets::default();
        let visible_until = content.writes.visible_until(view);
        let selected = |series: &Series| {
            let selected = series.selected();
            let until = selected.until.min(visible_until(&series.id));
            let points = left.map(|_| Arc::new(series.points(range, until)));
            Selected { labels: sets.push(content.sets.get(series.labels)), until, points, ..selected }
        };
        let series = present.into_iter().map(selected).collect();
        drop(visible_until);
        let mut found = Selection { pairs: content.index.pairs.clone(), sets, series };
        // Regular expressions can be slow, and must not delay new samples.
        drop(content);
        found.keep_matching(matchers);
        found
    }

    /// Returns the number of series of the metric that a selector names. Returns `None` if it names none, or if the stream is being changed.
    pub fn count_of_metric(&self, matchers: &[Matcher]) -> Option<usize> {
        let name = farview_model::metric_of(matchers).filter(|name| !name.is_empty())?;
        Some(self.content.try_read()?.index.count(METRIC_NAME, name))
    }

    /// Returns the names of its metrics, in any order.
    pub fn metric_names(&self) -> Vec<String> {
        self.content.read().index.values(METRIC_NAME).map(str::to_owned).collect()
    }

    /// Keeps the IDs of the series that the stream has, or with `is_known = false` those of the others.
    pub fn filter_known(&self, ids: &mut Vec<SeriesId>, is_known: bool) {
        let content = self.content.read();
        ids.retain(|id| content.find(id).is_some() == is_known);
    }

    /// Returns the number of series that have not ended, and have a sample at or after `since`.
    pub fn count_active(&self, since: i64) -> usize {
        let is_active = |series: &&Series| {
            let last = series.runs.iter().max_by_key(|run| run.range.maxt);
            last.is_some_and(|run| run.range.maxt >= since && !run.has_ended)
        };
        self.content.read().series.iter().filter(is_active).count()
    }

    /// Calls `each` with the series in `slots` whose last sample is in `range`. The stream is locked meanwhile.
    pub fn each_stopped(&self, range: TimeRange, slots: Slots, mut each: impl FnMut(SeriesRef<'_>)) {
        /// Number of series after which writes get their turn.
        const BATCH: usize = 8_192;
        for first in (0..self.usage().series).step_by(BATCH) {
            let content = self.content.read();
            for series in content.series.iter().skip(first).take(BATCH).filter(|series| slots.contains(series.slot)) {
                let series = series.selected();
                if range.contains(series.range.maxt) {
                    each(SeriesRef { pairs: &content.index.pairs, sets: &content.sets, series: &series });
                }
            }
        }
    }

    /// Returns the time ranges with samples that overlap `range`. Each has a number that changes with its samples, and is unique in this process.
    pub fn versions(&self, range: TimeRange) -> Vec<(TimeRange, u64)> {
        self.content.read().changes.within(range)
    }

    /// Returns the times of the samples that a [`View`] may leave out at the time `now`, in Unix ms.
    pub fn unsettled(&self, now: i64) -> Vec<TimeRange> {
        self.content.read().writes.unsettled(now)
    }

    /// Returns the time of the last sample of a series.
    pub fn last_sample(&self, series: &SeriesId) -> Option<i64> {
        let content = self.content.read();
        Some(content.series[content.find(series)?].selected().range.maxt)
    }

    /// Returns the number of chunks of the series in `slots`.
    pub(crate) fn count_chunks(&self, slots: Slots) -> usize {
        let content = self.content.read();
        content
            .series
            .iter()
            .filter(|series| slots.contains(series.slot))
            .flat_map(|series| &series.runs)
            .map(Run::chunks)
            .sum()
    }

    /// Returns the chunks of a series that overlap `range`.
    ///
    /// # Errors
    /// [`RecordError`] if its points are malformed.
    pub fn chunks(&self, series: &SeriesId, range: TimeRange) -> Result<Vec<AggrChunk>, RecordError> {
        self.chunks_until(series, range, i64::MAX)
    }

    /// Like [`Self::chunks`], without the samples after [`SeriesRef::until`].
    ///
    /// # Errors
    /// The same as for [`Self::chunks`].
    pub fn chunks_until(&self, series: &SeriesId, range: TimeRange, until: i64) -> Result<Vec<AggrChunk>, RecordError> {
        let content = self.content.read();
        let points = content.find(series).map(|number| content.series[number].points(range, until));
        drop(content);
        points.map_or(Ok(Vec::new()), |points| points.chunks())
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
