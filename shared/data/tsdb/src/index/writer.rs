//! Writes an index of version 2, byte for byte like Prometheus for the same symbols and series. Prometheus 2 and 3.5 also write the
//! obsolete label indices. Newer versions leave them out.

mod runs;
mod scratch;
mod texts;

use super::{ChunkMeta, INDEX_MAGIC, IndexVersion, SeriesRef, Toc, series::SERIES_ALIGN};
use crate::format::{crc32c, put_uvarint};
use farview_model::Labels;
use hashbrown::HashMap;
use runs::Run;
pub use scratch::Scratch;
use scratch::pieces;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
pub use texts::SymbolTable;

/// Alignment of posting lists, in bytes.
const POSTINGS_ALIGN: u64 = 4;

/// An error while writing an index. The incomplete output is not usable.
#[derive(Debug, thiserror::Error)]
pub enum IndexWriteError {
    /// The output failed.
    #[error("cannot write the index: {0}")]
    Io(#[from] io::Error),
    /// The symbols are not in ascending order.
    #[error("symbols are not sorted: {0:?} is out of order or duplicated")]
    Symbols(String),
    /// A label name or value is not among the symbols.
    #[error("{0:?} of a series is not among the symbols")]
    UnknownSymbol(String),
    /// The series are not in ascending order.
    #[error("series are not sorted: {0} is out of order or duplicated")]
    Series(Labels),
    /// The chunks of a series are not ordered by time, or the references to all chunks of the block are not in ascending order.
    #[error("chunks of {0} are not sorted by time and reference")]
    Chunks(Labels),
    /// A section exceeds the limit of the format: 64 GiB for all series, 4 GiB for the symbols, a posting list or the postings offset
    /// table.
    #[error("the size limit of the index format is exceeded by {0}")]
    TooLarge(&'static str),
}

/// Writes an index: the symbols first, then one series after the other, then the remaining sections.
///
/// # Memory
/// The symbols, and four bytes for each label of each series, from which the posting lists are created at the end. [`IndexWriter::spill`] moves the
/// lists to a file, and [`IndexWriter::with_scratch`] everything else that grows.
#[derive(Debug)]
pub struct IndexWriter<W, B = Vec<u8>> {
    out: Output<W>,
    toc: Toc,
    symbols: SymbolTable<B>,
    /// References to all series, four bytes each.
    all: B,
    /// Entries of the postings offset table.
    table: B,
    /// Series by the positions of name and value in `symbols`, which have the same order as the strings.
    postings: HashMap<(u32, u32), Vec<SeriesRef>>,
    /// Number of references in `postings`.
    references: u64,
    label_indices: bool,
    /// Labels of the last series, as positions in `symbols`.
    last_series: Vec<(u32, u32)>,
    last_chunk: u64,
    content: Vec<u8>,
    entry: Vec<u8>,
}

/// Summary of a written index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IndexSummary {
    /// Length of the index in bytes.
    pub len: u64,
    /// Offsets of its sections.
    pub toc: Toc,
    /// Number of series.
    pub series: u64,
}

impl<W: Write> IndexWriter<W> {
    /// Starts an index. `symbols` are all label names and values of the series that will be added, in ascending order.
    ///
    /// # Errors
    /// [`IndexWriteError`] if the symbols are not in ascending order, there are too many, or the output fails.
    pub fn new<S: AsRef<str>>(out: W, symbols: impl IntoIterator<Item = S>) -> Result<Self, IndexWriteError> {
        let mut table = SymbolTable::new(Vec::new);
        for symbol in symbols {
            table.push(symbol.as_ref())?;
        }
        Self::with_scratch(out, table, Vec::new)
    }
}

impl<W: Write, B: Scratch> IndexWriter<W, B> {
    /// Starts an index like [`IndexWriter::new`], with two more buffers from `scratch`.
    ///
    /// # Errors
    /// [`IndexWriteError`] if there are too many symbols, or a buffer or the output fails.
    pub fn with_scratch(out: W, symbols: SymbolTable<B>, scratch: impl Fn() -> B) -> Result<Self, IndexWriteError> {
        let toc = Toc { symbols: 0, series: 0, label_indices: 0, postings: 0, label_index_table: 0, postings_table: 0 };
        let mut writer = Self {
            out: Output { sink: out, at: 0 },
            toc,
            symbols,
            all: scratch(),
            table: scratch(),
            postings: HashMap::new(),
            references: 0,
            label_indices: false,
            last_series: vec![],
            last_chunk: 0,
            content: vec![],
            entry: vec![],
        };
        writer.out.put(&INDEX_MAGIC.to_be_bytes())?;
        writer.out.put(&[IndexVersion::V2 as u8])?;
        writer.toc.symbols = writer.out.at;
        let content = &writer.symbols.content;
        writer.out.put_counted(writer.symbols.len() as usize, content.size(), pieces(content), "the symbols")?;
        writer.toc.series = writer.out.at;
        Ok(writer)
    }

    /// Returns the symbols of the index.
    pub fn symbols(&self) -> &SymbolTable<B> {
        &self.symbols
    }

    /// Also writes the obsolete label indices, like Prometheus up to 3.5.
    #[must_use]
    pub fn with_label_indices(mut self) -> Self {
        self.label_indices = true;
        self
    }

    /// Adds a series with its chunks. Series must be added in the order of their labels.
    ///
    /// # Errors
    /// [`IndexWriteError`] if labels or chunks are not in order, a symbol is missing, or the output fails.
    pub fn add_series(&mut self, labels: &Labels, chunks: &[ChunkMeta]) -> Result<SeriesRef, IndexWriteError> {
        let mut pairs = Vec::with_capacity(16);
        for (name, value) in labels.iter() {
            pairs.push((self.symbols.find(name)?, self.symbols.find(value)?));
        }
        self.add_numbered(&pairs, chunks)
    }

    /// Adds a series like [`IndexWriter::add_series`], with labels as positions of names and values in the symbol table.
    ///
    /// # Errors
    /// The errors of [`IndexWriter::add_series`].
    pub fn add_numbered(&mut self, labels: &[(u32, u32)], chunks: &[ChunkMeta]) -> Result<SeriesRef, IndexWriteError> {
        let count = self.symbols.len();
        if let Some((name, value)) = labels.iter().find(|(name, value)| *name >= count || *value >= count) {
            return Err(IndexWriteError::UnknownSymbol(format!("symbol {}", name.max(value))));
        }
        // Positions have the same order as the symbols.
        if self.all.size() > 0 && self.last_series[..] >= *labels {
            return Err(IndexWriteError::Series(self.labels(labels)));
        }
        self.last_chunk =
            check_order(chunks, self.last_chunk).ok_or_else(|| IndexWriteError::Chunks(self.labels(labels)))?;
        self.out.pad(SERIES_ALIGN)?;
        let too_large = || IndexWriteError::TooLarge("the series");
        let reference = SeriesRef(u32::try_from(self.out.at / SERIES_ALIGN).map_err(|_| too_large())?);
        self.encode(labels, chunks);
        self.out.put(&self.entry)?;
        self.all.add(&reference.0.to_be_bytes())?;
        for label in labels {
            self.postings.entry(*label).or_default().push(reference);
        }
        self.references += labels.len() as u64;
        self.last_series.clear();
        self.last_series.extend_from_slice(labels);
        Ok(reference)
    }

    fn labels(&self, labels: &[(u32, u32)]) -> Labels {
        let text = |number: u32| self.symbols.text(number);
        Labels::from_pairs(labels.iter().map(|(name, value)| (text(*name), text(*value))))
    }

    /// Returns the approximate memory of the posting lists in bytes.
    pub fn postings_size(&self) -> u64 {
        // Includes the map entry and the unused capacity of a list.
        const LIST: u64 = 96;
        LIST * self.postings.len() as u64 + 6 * self.references
    }

    /// Moves the posting lists from memory to `run`. All runs must be passed to [`IndexWriter::finish_with`] in the order in which they were
    /// written. This is not supported together with label indices.
    ///
    /// # Errors
    /// The errors of `run`.
    pub fn spill(&mut self, run: &mut impl Write) -> io::Result<()> {
        runs::write(&std::mem::take(&mut self.postings).into_iter().collect(), run)?;
        self.references = 0;
        Ok(())
    }

    /// Encodes a series into `entry`.
    fn encode(&mut self, labels: &[(u32, u32)], chunks: &[ChunkMeta]) {
        let zigzag = |n: i64| (n << 1 ^ n >> 63) as u64;
        let content = &mut self.content;
        content.clear();
        put_uvarint(content, labels.len() as u64);
        for (name, value) in labels {
            put_uvarint(content, u64::from(*name));
            put_uvarint(content, u64::from(*value));
        }
        put_uvarint(content, chunks.len() as u64);
        let mut before: Option<&ChunkMeta> = None;
        for chunk in chunks {
            put_uvarint(
                content,
                match before {
                    None => zigzag(chunk.mint),
                    // Negative if chunks overlap: the difference then wraps around.
                    Some(before) => chunk.mint.wrapping_sub(before.maxt) as u64,
                },
            );
            put_uvarint(content, chunk.maxt.wrapping_sub(chunk.mint) as u64);
            put_uvarint(
                content,
                match before {
                    None => chunk.reference.0,
                    Some(before) => zigzag(chunk.reference.0.wrapping_sub(before.reference.0) as i64),
                },
            );
            before = Some(chunk);
        }
        self.entry.clear();
        put_uvarint(&mut self.entry, content.len() as u64);
        self.entry.extend_from_slice(content);
        self.entry.extend_from_slice(&crc32c(content).to_be_bytes());
    }

    /// Writes the posting lists, their table and the table of contents. Returns the output.
    ///
    /// # Errors
    /// [`IndexWriteError`] if a part is too large or the output fails.
    pub fn finish(self) -> Result<(W, IndexSummary), IndexWriteError> {
        self.finish_with(Vec::<io::Empty>::new())
    }

    /// Like [`IndexWriter::finish`], with the posting lists that were moved to `runs`.
    ///
    /// # Errors
    /// The errors of [`IndexWriter::finish`], and [`IndexWriteError::Io`] if a run cannot be read.
    pub fn finish_with<R: Read>(mut self, runs: Vec<R>) -> Result<(W, IndexSummary), IndexWriteError> {
        let mut runs = runs.into_iter().map(Run::new).collect::<io::Result<Vec<_>>>()?;
        self.toc.label_indices = self.out.at;
        let label_indices = if self.label_indices { Some(self.put_label_indices()?) } else { None };
        self.toc.postings = self.out.at;
        let series = self.all.size() / 4;
        let offset = self.out.put_list(series, pieces(&self.all))?;
        self.table.add(table_entry(&mut self.entry, (&[0], &[0]), offset))?;
        let mut postings = BTreeMap::from_iter(std::mem::take(&mut self.postings)).into_iter().peekable();
        let mut count = 1;
        let mut name = (None, Cow::default());
        let next = |runs: &[Run<R>], last: Option<(u32, u32)>| runs.iter().filter_map(Run::next).chain(last).min();
        while let Some(label) = next(&runs, postings.peek().map(|(label, _)| *label)) {
            let last = postings.next_if(|(last, _)| *last == label).map(|(_, refs)| refs).unwrap_or_default();
            let len = last.len() + runs.iter().map(|run| run.count(label)).sum::<usize>();
            let last = last.iter().flat_map(|reference| reference.0.to_be_bytes()).collect();
            let offset = self.out.put_list(len, runs.iter_mut().filter_map(|run| run.take(label)).chain([Ok(last)]))?;
            if name.0 != Some(label.0) {
                name = (Some(label.0), self.symbols.encoded(label.0)?);
            }
            self.table.add(table_entry(&mut self.entry, (&name.1, &self.symbols.encoded(label.1)?), offset))?;
            count += 1;
        }
        self.toc.label_index_table = self.out.at;
        if let Some(table) = label_indices {
            self.out.put_framed(&table, "the table of label indices")?;
        }
        self.toc.postings_table = self.out.at;
        self.out.put_counted(count, self.table.size(), pieces(&self.table), "the postings offset table")?;
        self.out.put(&self.toc.encode())?;
        self.out.sink.flush()?;
        Ok((self.out.sink, IndexSummary { len: self.out.at, toc: self.toc, series: series as u64 }))
    }

    /// Writes the label indices, which contain the values of each name, and returns their table.
    fn put_label_indices(&mut self) -> Result<Vec<u8>, IndexWriteError> {
        let mut names: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
        for (name, value) in BTreeSet::from_iter(self.postings.keys()) {
            names.entry(*name).or_default().push(*value);
        }
        let mut table = (names.len() as u32).to_be_bytes().to_vec();
        for (name, values) in names {
            self.out.pad(POSTINGS_ALIGN)?;
            table.push(1);
            table.extend_from_slice(&self.symbols.encoded(name)?);
            put_uvarint(&mut table, self.out.at);
            let numbers = [1, values.len() as u32].into_iter().chain(values);
            let content: Vec<u8> = numbers.flat_map(u32::to_be_bytes).collect();
            self.out.put_framed(&content, "a label index")?;
        }
        Ok(table)
    }
}

/// The output of an index, and the number of bytes written to it.
#[derive(Debug)]
struct Output<W> {
    sink: W,
    at: u64,
}

impl<W: Write> Output<W> {
    /// Writes a posting list with `count` references, and returns its offset.
    fn put_list(
        &mut self,
        count: usize,
        pieces: impl Iterator<Item = io::Result<impl AsRef<[u8]>>>,
    ) -> Result<u64, IndexWriteError> {
        self.pad(POSTINGS_ALIGN)?;
        let offset = self.at;
        self.put_counted(count, 4 * count, pieces, "a posting list").map(|()| offset)
    }

    /// Writes length, number of items, items and checksum. `pieces` contain `count` items, and `size` bytes together.
    fn put_counted(
        &mut self,
        count: usize,
        size: usize,
        pieces: impl Iterator<Item = io::Result<impl AsRef<[u8]>>>,
        what: &'static str,
    ) -> Result<(), IndexWriteError> {
        let number =
            |number: usize| u32::try_from(number).map(u32::to_be_bytes).map_err(|_| IndexWriteError::TooLarge(what));
        self.put(&number(4 + size)?)?;
        let mut checksum = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
        let mut put = |bytes: &[u8]| {
            checksum.update(bytes);
            self.put(bytes)
        };
        put(&number(count)?)?;
        for piece in pieces {
            put(piece?.as_ref())?;
        }
        self.put(&(checksum.finalize() as u32).to_be_bytes())
    }

    /// Writes length, content and checksum.
    fn put_framed(&mut self, content: &[u8], what: &'static str) -> Result<(), IndexWriteError> {
        let len = u32::try_from(content.len()).map_err(|_| IndexWriteError::TooLarge(what))?;
        self.put(&len.to_be_bytes())?;
        self.put(content)?;
        self.put(&crc32c(content).to_be_bytes())
    }

    fn pad(&mut self, align: u64) -> Result<(), IndexWriteError> {
        let padding = (self.at.next_multiple_of(align) - self.at) as usize;
        self.put(&[0; SERIES_ALIGN as usize][..padding])
    }

    fn put(&mut self, bytes: &[u8]) -> Result<(), IndexWriteError> {
        self.at += bytes.len() as u64;
        Ok(self.sink.write_all(bytes)?)
    }
}

/// Returns the last reference, or `None` if times or references are not in ascending order. `last` is the last reference of the previous series.
fn check_order(chunks: &[ChunkMeta], last: u64) -> Option<u64> {
    let mut before = (i64::MIN, last);
    for chunk in chunks {
        let now = (chunk.mint, chunk.reference.0);
        if chunk.mint > chunk.maxt || now.0 < before.0 || now.1 < before.1 {
            return None;
        }
        before = now;
    }
    Some(before.1)
}

/// Encodes an entry of the postings offset table into `entry`. Name and value have a length prefix.
fn table_entry<'a>(entry: &'a mut Vec<u8>, (name, value): (&[u8], &[u8]), offset: u64) -> &'a [u8] {
    entry.clear();
    entry.push(2);
    entry.extend_from_slice(name);
    entry.extend_from_slice(value);
    put_uvarint(entry, offset);
    entry
}
