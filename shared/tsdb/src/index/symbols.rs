//! The symbols of an index: every label name and value once, sorted.

use super::{INDEX_HEAD_LEN, IndexVersion, SeriesEntry};
use crate::format::{Cursor, FormatError, Section, framed};
use bytes::Bytes;
use farview_model::Labels;
use farview_model::labels::LabelsTemplate;

/// The position of every 32nd symbol is held in memory.
const SAMPLE_INTERVAL: usize = 32;
/// Position of the first symbol, after length and count.
const FIRST_SYMBOL: usize = 8;
/// Label names and values must be shorter than this, in bytes.
const MAX_SYMBOL_LEN: usize = 1 << 28;

/// The symbols of an index.
///
/// # Memory
/// The bytes of the section, which are shared and not copied, and four bytes for every 32nd symbol.
#[derive(Debug, Clone)]
pub struct Symbols {
    section: Bytes,
    version: IndexVersion,
    count: u32,
    /// Positions of every 32nd symbol in `section`.
    samples: Vec<u32>,
}

impl Symbols {
    /// Decodes the section of an index, which starts with its length. Bytes after the section are ignored. The checksum and every symbol
    /// are validated.
    ///
    /// # Errors
    /// [`FormatError`] with an offset in `section`.
    pub fn decode(section: Bytes, version: IndexVersion) -> Result<Self, FormatError> {
        let end = FIRST_SYMBOL - 4 + framed(Section::Symbols, &section)?.len();
        let section = section.slice(..end);
        let mut cursor = Cursor::new(Section::Symbols, &section, 4);
        let count = cursor.u32()?;
        if count as usize > cursor.left() {
            return Err(cursor.malformed("there are more symbols than the section can hold"));
        }
        let mut samples = Vec::with_capacity(count as usize / SAMPLE_INTERVAL + 1);
        for i in 0..count as usize {
            if i % SAMPLE_INTERVAL == 0 {
                samples.push(cursor.at() as u32);
            }
            let at = cursor.at();
            if cursor.text()?.len() >= MAX_SYMBOL_LEN {
                return Err(FormatError::malformed(
                    Section::Symbols,
                    at,
                    "a symbol is longer than label names and values can be",
                ));
            }
        }
        Ok(Self { section, version, count, samples })
    }

    /// Returns the length of the prefix and of the text of the symbol that begins with `head`, for reading symbols one by one.
    ///
    /// # Errors
    /// [`FormatError`] if the prefix is truncated or invalid.
    pub fn measure(head: &[u8]) -> Result<(usize, usize), FormatError> {
        let mut cursor = Cursor::new(Section::Symbols, head, 0);
        let len = usize::try_from(cursor.uvarint()?).unwrap_or(usize::MAX);
        Ok((cursor.at(), len))
    }

    /// Returns the symbol with a reference. In version 2 this is the position in the list, starting at 0, in version 1 the offset in the
    /// index.
    ///
    /// # Errors
    /// [`FormatError`] if there is no such symbol.
    pub fn get(&self, reference: u32) -> Result<&str, FormatError> {
        let unknown =
            FormatError::malformed(Section::Symbols, reference as usize, "a series refers to an unknown symbol");
        let (at, skip) = match self.version {
            IndexVersion::V1 => ((reference as usize).checked_sub(INDEX_HEAD_LEN).filter(|at| *at >= FIRST_SYMBOL), 0),
            IndexVersion::V2 if reference >= self.count => (None, 0),
            IndexVersion::V2 => (
                self.samples.get(reference as usize / SAMPLE_INTERVAL).map(|at| *at as usize),
                reference as usize % SAMPLE_INTERVAL,
            ),
        };
        let mut cursor = Cursor::new(Section::Symbols, &self.section, at.ok_or(unknown)?);
        for _ in 0..skip {
            cursor.prefixed()?;
        }
        cursor.text()
    }

    /// Returns the number of symbols.
    pub fn len(&self) -> usize {
        self.count as usize
    }

    /// Returns whether there are no symbols.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the symbols in the order of the index.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        let mut cursor = Cursor::new(Section::Symbols, &self.section, FIRST_SYMBOL);
        (0..self.count).map_while(move |_| cursor.text().ok())
    }
}

/// Number of symbols that a [`LabelReader`] caches.
const CACHED_SYMBOLS: usize = 512;

/// Resolves the labels of series. Consecutive series in an index have most of their symbols in common, so only the others become texts.
#[derive(Debug)]
pub struct LabelReader<'a> {
    symbols: &'a Symbols,
    /// The last symbols with their references, by reference modulo the number of cached symbols.
    last: Vec<Option<(u32, &'a str)>>,
    pairs: Vec<(&'a str, &'a str)>,
    changes: Vec<(usize, &'a str)>,
    template: LabelsTemplate,
    /// The symbols of the labels in `template`. Empty if it cannot be used.
    previous: Vec<(u32, u32)>,
}

impl<'a> LabelReader<'a> {
    /// Creates a reader for the series of the index with these symbols.
    pub fn new(symbols: &'a Symbols) -> Self {
        let (pairs, changes, template, previous) = Default::default();
        Self { symbols, last: vec![None; CACHED_SYMBOLS], pairs, changes, template, previous }
    }

    /// Returns the labels of a series, and whether they are sorted and unique in the index. Prometheus up to 2.8 wrote labels in the
    /// order in which it received them. Such a series may be at the wrong position in the index. If a label occurs twice, the first value
    /// is used.
    ///
    /// # Errors
    /// [`FormatError`] if there is no such symbol.
    pub fn labels(&mut self, series: &SeriesEntry) -> Result<(Labels, bool), FormatError> {
        if self.has_only_new_values(series)? {
            self.template.replace(self.changes.iter().copied());
            self.previous.copy_from_slice(&series.labels);
            return Ok((self.template.labels(), true));
        }
        self.pairs.clear();
        self.previous.clear();
        for (name, value) in &series.labels {
            let pair = (self.text(*name)?, self.text(*value)?);
            self.pairs.push(pair);
        }
        if self.template.reset(self.pairs.iter().copied()) {
            self.previous.extend(&series.labels);
            return Ok((self.template.labels(), true));
        }
        Ok((Labels::from_pairs(self.pairs.iter().rev().copied()), self.pairs.is_sorted_by(|a, b| a.0 < b.0)))
    }

    /// Returns whether a series has the same names as the previous one, and then puts its other values into `changes`.
    fn has_only_new_values(&mut self, series: &SeriesEntry) -> Result<bool, FormatError> {
        self.changes.clear();
        if self.previous.is_empty() || self.previous.len() != series.labels.len() {
            return Ok(false);
        }
        for (at, (name, value)) in series.labels.iter().enumerate() {
            if (*name, *value) != self.previous[at] {
                let text = self.text(*value)?;
                if *name != self.previous[at].0 || text.is_empty() {
                    return Ok(false);
                }
                self.changes.push((at, text));
            }
        }
        Ok(true)
    }

    fn text(&mut self, reference: u32) -> Result<&'a str, FormatError> {
        let last = &mut self.last[reference as usize % CACHED_SYMBOLS];
        match last {
            Some((known, text)) if *known == reference => Ok(text),
            _ => Ok(last.insert((reference, self.symbols.get(reference)?)).1),
        }
    }
}
