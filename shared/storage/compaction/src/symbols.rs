//! Merges the symbols of several indexes while they are read.

use crate::CompactionError;
use crate::estimate::Budget;
use crate::input::BlockReader;
use crate::spool::{Numbers, Spool};
use crate::window::FileReader;
use bytes::{Buf, Bytes};
use crc_fast::{CrcAlgorithm, Digest};
use farview_tsdb::index::{INDEX_HEAD_LEN, IndexVersion, IndexWriteError, SymbolTable, Symbols};
use std::path::Path;

/// Returns the symbols of all inputs, and gives each input the positions of its symbols among them. Temporary files are in `folder`.
pub(crate) fn merge(
    inputs: &mut [BlockReader],
    folder: &Path,
    budget: Budget,
) -> Result<SymbolTable<Spool>, CompactionError> {
    let mut readers = Vec::with_capacity(inputs.len());
    for input in inputs {
        let mut reader = SymbolReader::new(&mut input.index, input.symbols_at)?;
        input.symbols = Numbers::new(reader.left as usize, folder, budget.numbers);
        reader.advance()?;
        readers.push((reader, &mut input.symbols));
    }
    let mut table = SymbolTable::new(|| Spool::new(folder, budget.spool));
    while let Some((least, first)) = readers
        .iter()
        .filter_map(|(reader, _)| Some((reader.symbol.as_ref()?, reader)))
        .min_by_key(|(symbol, _)| *symbol)
    {
        let position = table.push(str::from_utf8(least).map_err(|_| first.corrupt("a symbol is not UTF-8"))?)?;
        let least = Some(least.clone());
        for (reader, numbers) in readers.iter_mut().filter(|(reader, _)| reader.symbol == least) {
            numbers.push(position)?;
            reader.advance()?;
        }
    }
    Ok(table)
}

/// Returns the position of a symbol, or `None` if the table lacks it.
pub(crate) fn position(table: &SymbolTable<Spool>, text: &str) -> Result<Option<u32>, CompactionError> {
    match table.find(text) {
        Err(IndexWriteError::UnknownSymbol(_)) => Ok(None),
        found => Ok(Some(found?)),
    }
}

/// Reads the symbols of an index one by one.
struct SymbolReader<'a> {
    index: &'a mut FileReader,
    /// The current symbol; `None` before the first and after the last one.
    symbol: Option<Bytes>,
    /// Number of symbols after the current one.
    left: u32,
    /// Offsets of the next symbol and of the checksum.
    at: u64,
    end: u64,
    checksum: Digest,
}

impl<'a> SymbolReader<'a> {
    /// Reads the head of the index, and that of the symbols at offset `at`.
    fn new(index: &'a mut FileReader, at: u64) -> Result<Self, CompactionError> {
        let head = index.item(0, 0, |_| Ok(INDEX_HEAD_LEN))?;
        if IndexVersion::decode(&head).map_err(|error| index.files.corrupt(0, error))? == IndexVersion::V1 {
            let reason = "its index has version 1, which Prometheus wrote before 2.2; such blocks can only be read";
            return Err(CompactionError::Unsupported { block: index.files.block, reason: reason.to_owned() });
        }
        let mut head = index.item(0, at, |_| Ok(8))?;
        let end = at + 4 + u64::from(head.get_u32());
        let mut checksum = Digest::new(CrcAlgorithm::Crc32Iscsi);
        checksum.update(&head);
        Ok(Self { index, symbol: None, left: head.get_u32(), at: at + 8, end, checksum })
    }

    /// Reads the next symbol, or verifies the checksum after the last one.
    fn advance(&mut self) -> Result<(), CompactionError> {
        let last = self.symbol.take();
        if self.left == 0 || self.at >= self.end {
            let stored = self.index.item(0, self.at, |_| Ok(4))?.get_u32();
            let is_right = self.left == 0 && self.at == self.end && u64::from(stored) == self.checksum.finalize();
            return if is_right {
                Ok(())
            } else {
                Err(self.corrupt("the symbols do not match their length or checksum"))
            };
        }
        let mut symbol = self
            .index
            .item(0, self.at, |head| Symbols::measure(head).map(|(prefix, len)| len.saturating_add(prefix)))?;
        self.checksum.update(&symbol);
        (self.at, self.left) = (self.at + symbol.len() as u64, self.left - 1);
        symbol.advance(Symbols::measure(&symbol).map_or(0, |(prefix, _)| prefix));
        if last.is_some_and(|last| last >= symbol) {
            return Err(self.corrupt("a symbol is not in order"));
        }
        self.symbol = Some(symbol);
        Ok(())
    }

    fn corrupt(&self, reason: &str) -> CompactionError {
        self.index.files.corrupt(0, format!("before byte {}: {reason}", self.at))
    }
}
