//! The postings offset table, which contains the position of the posting list of each label value.

use super::ALL_POSTINGS;
use crate::format::{Cursor, FormatError, Section, framed};
use bytes::Bytes;
use std::ops::Range;

/// For each label name, the position of every 32nd entry is held in memory.
const SAMPLE_INTERVAL: usize = 32;
/// Position of the first entry, after length and count.
const FIRST_ENTRY: usize = 8;

/// One entry of the table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PostingsEntry<'a> {
    /// Label name.
    pub name: &'a str,
    /// Label value.
    pub value: &'a str,
    /// Range of the posting list in the index, including its length and checksum. The list may end before the range does, but not after
    /// it.
    pub range: Range<u64>,
}

/// The table, with the positions of some entries for faster searches.
///
/// # Memory
/// The bytes of the section, which are shared and not copied, and four bytes for every 32nd value of a name. If the table is not sorted,
/// as in the first versions of Prometheus, it is four bytes for every value.
#[derive(Debug, Clone)]
pub struct PostingsOffsets {
    section: Bytes,
    count: u32,
    lists_end: u64,
    /// Number of entries for each position in `positions`.
    stride: usize,
    /// Positions of entries in `section`, by name and value.
    positions: Vec<u32>,
    names: Vec<Name>,
}

/// The entries of one label name.
#[derive(Debug, Clone)]
struct Name {
    /// Its range in `positions`.
    positions: Range<usize>,
    count: usize,
}

/// An entry as it is stored in the table.
struct RawEntry<'a> {
    name: &'a [u8],
    value: &'a [u8],
    offset: u64,
    /// Position of the next entry.
    next: usize,
}

fn raw_entry(section: &[u8], at: usize) -> Result<RawEntry<'_>, FormatError> {
    let mut cursor = Cursor::new(Section::PostingsOffsets, section, at);
    if cursor.uvarint()? != 2 {
        return Err(FormatError::malformed(Section::PostingsOffsets, at, "an entry does not have two keys"));
    }
    let name = cursor.prefixed()?;
    let value = cursor.prefixed()?;
    Ok(RawEntry { name, value, offset: cursor.uvarint()?, next: cursor.at() })
}

impl PostingsOffsets {
    /// Decodes the section of an index, which starts with its length. Bytes after the section are ignored. `lists_end` is the offset in
    /// the index at which the last posting list ends, or a higher one. The checksum and every entry are validated.
    ///
    /// # Errors
    /// [`FormatError`] with an offset in `section`.
    pub fn decode(section: Bytes, lists_end: u64) -> Result<Self, FormatError> {
        let end = FIRST_ENTRY - 4 + framed(Section::PostingsOffsets, &section)?.len();
        let section = section.slice(..end);
        let count = Cursor::new(Section::PostingsOffsets, &section, 4).u32()?;
        if count as usize > section.len() / 4 {
            let reason = "there are more entries than the table can hold";
            return Err(FormatError::malformed(Section::PostingsOffsets, 4, reason));
        }
        let mut table =
            Self { section, count, lists_end, stride: SAMPLE_INTERVAL, positions: Vec::new(), names: Vec::new() };
        if !table.sample()? {
            table.sort()?;
        }
        Ok(table)
    }

    /// Validates the entries and records the positions of some. Returns `false` if the table is not sorted.
    fn sample(&mut self) -> Result<bool, FormatError> {
        let section = self.section.clone();
        let mut before: Option<RawEntry<'_>> = None;
        let mut at = FIRST_ENTRY;
        let mut sorted = true;
        for _ in 0..self.count {
            let entry = raw_entry(&section, at)?;
            if std::str::from_utf8(entry.name).is_err() || std::str::from_utf8(entry.value).is_err() {
                return Err(FormatError::malformed(Section::PostingsOffsets, at, "a string is not UTF-8"));
            }
            if entry.offset > self.lists_end {
                let reason = "a posting list starts after the end of all lists";
                return Err(FormatError::malformed(Section::PostingsOffsets, at, reason));
            }
            if let Some(before) = &before {
                sorted &= (before.name, before.value) < (entry.name, entry.value);
            }
            self.record(at, before.as_ref().is_none_or(|before| before.name != entry.name));
            at = entry.next;
            before = Some(entry);
        }
        Ok(sorted)
    }

    fn record(&mut self, at: usize, first_of_name: bool) {
        if first_of_name {
            self.names.push(Name { positions: self.positions.len()..self.positions.len(), count: 0 });
        }
        let Some(name) = self.names.last_mut() else { return };
        if name.count % self.stride == 0 {
            self.positions.push(at as u32);
            name.positions.end += 1;
        }
        name.count += 1;
    }

    /// Records the position of every entry, sorted by name and value.
    fn sort(&mut self) -> Result<(), FormatError> {
        let section = self.section.clone();
        let mut at = FIRST_ENTRY;
        let mut all = Vec::with_capacity(self.count as usize);
        for _ in 0..self.count {
            let entry = raw_entry(&section, at)?;
            all.push((entry.name, entry.value, at));
            at = entry.next;
        }
        all.sort();
        (self.stride, self.positions, self.names) = (1, Vec::with_capacity(all.len()), Vec::new());
        for i in 0..all.len() {
            let before = i.checked_sub(1).map(|i| all[i]);
            if before.is_some_and(|before| (before.0, before.1) == (all[i].0, all[i].1)) {
                return Err(FormatError::malformed(Section::PostingsOffsets, all[i].2, "an entry is duplicated"));
            }
            self.record(all[i].2, before.is_none_or(|before| before.0 != all[i].0));
        }
        Ok(())
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.count as usize
    }

    /// Returns whether the table is empty.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the label names in ascending order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let names = self.names.iter().filter_map(|name| self.name(name));
        names.filter_map(|name| std::str::from_utf8(name).ok()).filter(|name| *name != ALL_POSTINGS.0)
    }

    /// Returns all entries, sorted by name and value. The list of all series is at [`ALL_POSTINGS`].
    pub fn iter(&self) -> impl Iterator<Item = PostingsEntry<'_>> {
        self.names.iter().flat_map(|name| self.walk(name, 0))
    }

    /// Returns the entries of a name, sorted by value.
    pub fn values(&self, name: &str) -> impl Iterator<Item = PostingsEntry<'_>> {
        self.values_from(name, "")
    }

    /// Returns the entries of a name with values from `from` on, sorted by value.
    pub fn values_from<'a>(&'a self, name: &str, from: &str) -> impl Iterator<Item = PostingsEntry<'a>> + use<'a> {
        let from = from.to_owned();
        let entries = self.find_name(name).map(|name| self.walk(name, self.block_of(name, from.as_bytes())));
        entries.into_iter().flatten().skip_while(move |entry| entry.value < from.as_str())
    }

    /// Returns the range of the posting list of a label value, or `None` if no series has it.
    pub fn find(&self, name: &str, value: &str) -> Option<Range<u64>> {
        let entries = self.find_name(name)?;
        let block = self.block_of(entries, value.as_bytes());
        let mut at = *self.positions.get(entries.positions.start + block)? as usize;
        for _ in block * self.stride..(block * self.stride + self.stride).min(entries.count) {
            let entry = raw_entry(&self.section, at).ok()?;
            if entry.value == value.as_bytes() {
                return Some(self.range(&entry));
            }
            at = entry.next;
        }
        None
    }

    /// Returns the range of the list of all series.
    pub fn all(&self) -> Option<Range<u64>> {
        self.find(ALL_POSTINGS.0, ALL_POSTINGS.1)
    }

    fn find_name(&self, wanted: &str) -> Option<&Name> {
        let found = self.names.binary_search_by_key(&wanted.as_bytes(), |name| self.name(name).unwrap_or_default());
        found.ok().map(|i| &self.names[i])
    }

    fn name(&self, name: &Name) -> Option<&[u8]> {
        Some(raw_entry(&self.section, *self.positions.get(name.positions.start)? as usize).ok()?.name)
    }

    /// Returns the number of the last recorded position of a name whose value is not greater than `value`, or 0.
    fn block_of(&self, name: &Name, value: &[u8]) -> usize {
        let positions = &self.positions[name.positions.clone()];
        let after =
            positions.partition_point(|at| raw_entry(&self.section, *at as usize).is_ok_and(|at| at.value <= value));
        after.saturating_sub(1)
    }

    /// Returns the entries of a name, starting at one of its recorded positions.
    fn walk(&self, name: &Name, block: usize) -> impl Iterator<Item = PostingsEntry<'_>> + use<'_> {
        let positions = &self.positions[name.positions.clone()];
        let mut at = 0;
        (block * self.stride..name.count).map_while(move |i| {
            if i % self.stride == 0 {
                at = positions[i / self.stride] as usize;
            }
            let entry = raw_entry(&self.section, at).ok()?;
            at = entry.next;
            let text = |bytes| std::str::from_utf8(bytes).ok();
            Some(PostingsEntry { name: text(entry.name)?, value: text(entry.value)?, range: self.range(&entry) })
        })
    }

    /// Returns the range of a posting list. The lists are in the order of the table, so that each ends where the next one starts.
    fn range(&self, entry: &RawEntry<'_>) -> Range<u64> {
        let next = raw_entry(&self.section, entry.next).ok().map(|next| next.offset);
        entry.offset..next.filter(|next| *next > entry.offset).unwrap_or(self.lists_end)
    }
}
