//! Collects and sorts the label names and values of a roll-up. Those that do not fit into memory go to a temporary file.

use crate::CompactionError;
use crate::spool::Spool;
use bytes::Buf;
use farview_tsdb::index::{Scratch, SymbolTable};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;

/// Estimated memory of a text in addition to its letters, in bytes.
const OVERHEAD: usize = 64;

#[derive(Debug)]
pub(super) struct Texts {
    recent: BTreeSet<String>,
    /// Memory of `recent` and its limit, in bytes.
    size: usize,
    limit: usize,
    /// Sorted runs of earlier texts, each after its length.
    spool: Spool,
    runs: Vec<Range<usize>>,
}

impl Texts {
    /// Keeps `limit` bytes of texts and `buffer` bytes of the file in memory.
    pub(super) fn new(folder: &Path, buffer: usize, limit: usize) -> Self {
        Self { recent: [String::new()].into(), size: 0, limit, spool: Spool::new(folder, buffer), runs: Vec::new() }
    }

    pub(super) fn add(&mut self, text: &str) -> Result<(), CompactionError> {
        if !self.recent.contains(text) {
            self.recent.insert(text.to_owned());
            self.size += text.len() + OVERHEAD;
        }
        if self.size > self.limit { self.end_run() } else { Ok(()) }
    }

    fn end_run(&mut self) -> Result<(), CompactionError> {
        let start = self.spool.size();
        for text in std::mem::take(&mut self.recent) {
            self.spool.add(&(text.len() as u32).to_be_bytes())?;
            self.spool.add(text.as_bytes())?;
        }
        self.runs.push(start..self.spool.size());
        self.size = 0;
        Ok(())
    }

    /// Adds each text once to all `tables`, in ascending order.
    pub(super) fn write(&mut self, tables: &mut [SymbolTable<Spool>]) -> Result<(), CompactionError> {
        self.end_run()?;
        let mut heads: BTreeMap<String, Vec<Range<usize>>> = BTreeMap::new();
        let mut due = std::mem::take(&mut self.runs);
        loop {
            for run in due.into_iter().filter(|run| !run.is_empty()) {
                let len = (&self.spool.bytes_at(run.start, 4)?[..]).get_u32() as usize;
                let text = String::from_utf8_lossy(&self.spool.bytes_at(run.start + 4, len)?).into_owned();
                heads.entry(text).or_default().push(run.start + 4 + len..run.end);
            }
            let Some((text, runs)) = heads.pop_first() else { return Ok(()) };
            tables.iter_mut().try_for_each(|table| table.push(&text).map(drop))?;
            due = runs;
        }
    }
}

/// Finds the positions of texts. Most texts of a series are those of the series before it.
pub(super) struct Positions {
    table: SymbolTable<Spool>,
    known: std::collections::HashMap<String, u32>,
    size: usize,
}

impl Positions {
    /// In bytes.
    const MEMORY: usize = 2 << 20;

    pub(super) fn new(table: SymbolTable<Spool>) -> Self {
        Self { table, known: Default::default(), size: 0 }
    }

    pub(super) fn of(&mut self, text: &str) -> Result<u32, CompactionError> {
        if let Some(position) = self.known.get(text) {
            return Ok(*position);
        }
        if self.size > Self::MEMORY {
            self.known.clear();
            self.size = 0;
        }
        let position = self.table.find(text)?;
        self.known.insert(text.to_owned(), position);
        self.size += text.len() + OVERHEAD;
        Ok(position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_beyond_the_memory_are_sorted_and_distinct() {
        let folder = tempfile::tempdir().unwrap();
        let mut texts = Texts::new(folder.path(), 100, 500);
        (0..1_000).for_each(|number| texts.add(&format!("{:03}", number * 7 % 300)).unwrap());
        assert!(texts.runs.len() > 100);
        let mut table = SymbolTable::new(|| Spool::new(folder.path(), 100));
        texts.write(std::slice::from_mut(&mut table)).unwrap();
        let mut positions = Positions::new(table);
        assert!((0..300).all(|number| positions.of(&format!("{number:03}")).unwrap() == number + 1));
    }
}
