//! K-way merge of series whose labels are numbers. It is used like [`Merge`](crate::Merge).

mod dictionary;

use super::sets::{Batch, LabelSets};
use crate::merge::join_chunks;
use crate::{AggrChunk, ChunkSeries, OrderError};
use dictionary::Dictionary;
use std::sync::Arc;
use std::vec::IntoIter;

/// Size of the dictionary from which the texts of earlier series are removed, in bytes.
const MAX_TEXT_BYTES: usize = if cfg!(test) { 64 } else { 1 << 20 };
/// Stands for a label of a batch that is not in the dictionary yet.
const UNKNOWN: u32 = u32::MAX;

/// A series with the numbers of the dictionary.
#[derive(Debug, Default)]
struct Entry {
    labels: Vec<u32>,
    chunks: Vec<AggrChunk>,
}

#[derive(Debug, Default)]
struct Input {
    /// The rest of the current batch.
    sets: Arc<LabelSets>,
    at: usize,
    counts: IntoIter<usize>,
    chunks: IntoIter<AggrChunk>,
    /// The number in the dictionary for each label of `sets`.
    numbers: Vec<u32>,
    /// The series that was read last, until it moves to `waiting`.
    next: Option<Entry>,
    /// Series that later ones may still overtake, the greatest first.
    waiting: Vec<Entry>,
    /// The series that is merged next. Its labels remain after that.
    head: Option<Entry>,
    is_finished: bool,
}

impl Input {
    /// Reads the next series of the batch.
    fn read(&mut self, dictionary: &mut Dictionary, spare: &mut Vec<Entry>) -> Option<Entry> {
        let count = self.counts.next()?;
        let mut entry = spare.pop().unwrap_or_default();
        let own = self.sets.numbers(self.at);
        let numbers = &mut self.numbers[..];
        entry.labels.resize(own.len(), 0);
        for (label, own) in entry.labels.iter_mut().zip(own) {
            let number = &mut numbers[*own as usize];
            if *number == UNKNOWN {
                *number = dictionary.number(&self.sets.texts, *own);
            }
            *label = *number;
        }
        entry.chunks.extend(self.chunks.by_ref().take(count));
        self.at += 1;
        Some(entry)
    }
}

/// Merges the series of several inputs, and joins those with equal labels.
///
/// An input is sorted by labels, or was before the same labels were added to all its series. That changes the order only if one label set
/// is a prefix of others: `{a}` sorts before `{a,b}`, but `{a,z}` after `{a,b,z}`. These others follow it directly, and it waits for them.
#[derive(Debug)]
pub struct NumberedMerge {
    dictionary: Dictionary,
    max_text_bytes: usize,
    inputs: Vec<Input>,
    /// The inputs with a series to merge, by descending labels and then by descending index.
    heads: Vec<usize>,
    needs: Vec<usize>,
    /// The series being joined.
    current: Option<Entry>,
    /// Entries without chunks, whose memory is used again.
    spare: Vec<Entry>,
    errors: Vec<OrderError>,
}

impl NumberedMerge {
    /// Creates a merge of `inputs` inputs. Each of them needs a first batch.
    ///
    /// With `kept`, the merged series have only the labels with these names, so that several can have the same. From the first series
    /// with `__type__` or `__unit__` on, they have all labels.
    pub fn new(inputs: usize, kept: Option<Arc<[String]>>) -> Self {
        Self {
            dictionary: Dictionary::new(kept),
            max_text_bytes: MAX_TEXT_BYTES,
            inputs: (0..inputs).map(|_| Input::default()).collect(),
            heads: Vec::with_capacity(inputs),
            needs: (0..inputs).rev().collect(),
            current: None,
            spare: Vec::new(),
            errors: Vec::new(),
        }
    }

    /// Returns an input that needs another batch, or must be marked as finished, before the merge can continue.
    pub fn needs(&self) -> Option<usize> {
        self.needs.last().copied()
    }

    /// Gives the next batch to the input of [`NumberedMerge::needs`], or marks it as finished.
    pub fn feed(&mut self, batch: Option<Batch>) {
        let Some(index) = self.needs.pop() else { return };
        if self.dictionary.texts.size_bytes() > self.max_text_bytes {
            self.forget_texts();
        }
        let input = &mut self.inputs[index];
        input.is_finished = batch.is_none();
        let Batch { sets, first, counts, chunks } = batch.unwrap_or_default();
        if !Arc::ptr_eq(&sets, &input.sets) {
            input.numbers = vec![UNKNOWN; sets.texts.len()];
        }
        (input.sets, input.at, input.counts, input.chunks) = (sets, first, counts.into_iter(), chunks.into_iter());
        self.advance(index);
    }

    /// Replaces the dictionary by one with the texts of the series that are being merged.
    fn forget_texts(&mut self) {
        let mut new = self.dictionary.emptied();
        let entries = self.inputs.iter_mut().flat_map(|input| {
            input.numbers.fill(UNKNOWN);
            input.waiting.iter_mut().chain(&mut input.next).chain(&mut input.head)
        });
        for text in entries.chain(&mut self.current).flat_map(|entry| &mut entry.labels) {
            *text = new.number(&self.dictionary.texts, *text);
        }
        self.max_text_bytes = MAX_TEXT_BYTES.max(4 * new.texts.size_bytes());
        self.dictionary = new;
    }

    /// Finds the next series of an input, or records that the input needs another batch.
    fn advance(&mut self, index: usize) {
        let input = &mut self.inputs[index];
        let dictionary = &mut self.dictionary;
        loop {
            if input.next.is_none() {
                input.next = input.read(dictionary, &mut self.spare);
            }
            let overtakes = |next: &mut Entry| {
                input.waiting.last().is_none_or(|last| dictionary.compare(&next.labels, &last.labels).is_lt())
            };
            let Some(next) = input.next.take_if(overtakes) else { break };
            input.waiting.push(next);
        }
        if input.next.is_none() && !input.is_finished {
            return self.needs.push(index);
        }
        let Some(head) = input.waiting.pop() else { return };
        if let Some(before) = input.head.take() {
            // Only a series that has overtaken another one can be out of order.
            if !input.waiting.is_empty() && dictionary.compare(&head.labels, &before.labels).is_lt() {
                let [before, after] = [before, head].map(|entry| dictionary.texts.labels(&entry.labels));
                *input = Input::default();
                return self.errors.push(OrderError { input: index, before, after });
            }
            self.spare.push(before);
        }
        let is_later = |other: &usize| {
            let labels = self.inputs[*other].head.as_ref().map_or(&[][..], |head| &head.labels);
            self.dictionary.compare(labels, &head.labels).then(other.cmp(&index)).is_gt()
        };
        self.heads.insert(self.heads.partition_point(is_later), index);
        self.inputs[index].head = Some(head);
    }

    /// Returns the next series, or `None` if an input needs another batch or all inputs are finished.
    pub fn pop(&mut self) -> Option<ChunkSeries> {
        while self.needs.is_empty() {
            let Some(&index) = self.heads.last() else { return self.take_current() };
            let head = self.inputs[index].head.as_mut()?;
            if self.current.as_ref().is_some_and(|current| current.labels != head.labels) {
                return self.take_current();
            }
            let current = self.current.get_or_insert_with(|| {
                let mut entry = self.spare.pop().unwrap_or_default();
                entry.labels.clone_from(&head.labels);
                entry
            });
            join_chunks(&mut current.chunks, &mut head.chunks);
            self.heads.pop();
            self.advance(index);
        }
        None
    }

    fn take_current(&mut self) -> Option<ChunkSeries> {
        let mut current = self.current.take()?;
        let mut chunks = Vec::with_capacity(current.chunks.len());
        chunks.append(&mut current.chunks);
        let labels = self.dictionary.labels(&current.labels);
        self.spare.push(current);
        Some(ChunkSeries { labels, chunks })
    }

    /// Returns an error if the series of an input were not sorted. The rest of that input is left out.
    pub fn take_error(&mut self) -> Option<OrderError> {
        self.errors.pop()
    }

    /// Returns whether all inputs are finished and every series has been popped.
    pub fn is_done(&self) -> bool {
        self.needs.is_empty() && self.heads.is_empty() && self.current.is_none()
    }
}
