//! The symbol table of an index that is being written.

use super::{IndexWriteError, Scratch};
use crate::format::put_uvarint;
use std::borrow::Cow;
use std::io;

/// The symbols for [`IndexWriter::with_scratch`](super::IndexWriter::with_scratch).
#[derive(Debug)]
pub struct SymbolTable<B> {
    /// The symbols in the format of the index, each with a length prefix.
    pub(super) content: B,
    /// Start and end offset of each symbol, four bytes each.
    places: B,
    /// The last symbol with its length prefix.
    last: Vec<u8>,
}

impl<B: Scratch> SymbolTable<B> {
    /// Creates an empty table in two buffers from `scratch`.
    pub fn new(scratch: impl Fn() -> B) -> Self {
        Self { content: scratch(), places: scratch(), last: Vec::new() }
    }

    /// Adds a symbol and returns its position.
    ///
    /// # Errors
    /// [`IndexWriteError`] if the symbols are not in ascending order, there are too many, or a buffer fails.
    pub fn push(&mut self, symbol: &str) -> Result<u32, IndexWriteError> {
        if self.len() > 0 && without_prefix(&self.last) >= symbol.as_bytes() {
            return Err(IndexWriteError::Symbols(symbol.to_owned()));
        }
        self.last.clear();
        put_uvarint(&mut self.last, symbol.len() as u64);
        self.last.extend_from_slice(symbol.as_bytes());
        for offset in [self.content.size(), self.content.size() + self.last.len()] {
            let offset = u32::try_from(offset).map_err(|_| IndexWriteError::TooLarge("the symbols"))?;
            self.places.add(&offset.to_le_bytes())?;
        }
        self.content.add(&self.last)?;
        Ok(self.len() - 1)
    }

    /// Returns the number of symbols.
    #[allow(clippy::len_without_is_empty, reason = "an index always has symbols")]
    pub fn len(&self) -> u32 {
        (self.places.size() / 8) as u32
    }

    /// Returns a symbol with its length prefix.
    pub(super) fn encoded(&self, number: u32) -> io::Result<Cow<'_, [u8]>> {
        let place = self.places.bytes_at(8 * number as usize, 8)?;
        let [start, end] = [0, 1].map(|at| u32::from_le_bytes(place.as_chunks().0[at]) as usize);
        self.content.bytes_at(start, end - start)
    }

    /// Returns the symbol at a position below [`SymbolTable::len`].
    ///
    /// # Errors
    /// If a buffer fails.
    pub fn get(&self, number: u32) -> io::Result<String> {
        Ok(String::from_utf8_lossy(without_prefix(&self.encoded(number)?)).into_owned())
    }

    /// Returns a symbol for an error message.
    pub(super) fn text(&self, number: u32) -> String {
        self.get(number).unwrap_or_default()
    }

    /// Returns the position of a symbol.
    ///
    /// # Errors
    /// [`IndexWriteError::UnknownSymbol`] if the table lacks it.
    pub fn find(&self, text: &str) -> Result<u32, IndexWriteError> {
        let mut from = 0;
        let mut to = self.len();
        while from < to {
            let middle = from + (to - from) / 2;
            match without_prefix(&self.encoded(middle)?).cmp(text.as_bytes()) {
                std::cmp::Ordering::Less => from = middle + 1,
                std::cmp::Ordering::Greater => to = middle,
                std::cmp::Ordering::Equal => return Ok(middle),
            }
        }
        Err(IndexWriteError::UnknownSymbol(text.to_owned()))
    }
}

fn without_prefix(encoded: &[u8]) -> &[u8] {
    &encoded[encoded.iter().position(|byte| *byte < 0x80).map_or(encoded.len(), |last| last + 1)..]
}
