//! The symbols of an index: every label name and value once, sorted.

use super::{INDEX_HEAD_LEN, IndexVersion};
use crate::format::{Cursor, FormatError, Section, framed};
use bytes::Bytes;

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
