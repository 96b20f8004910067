//! Memory, reads and writes of a job.

use crate::{CompactionError, Input, Options};
use farview_tsdb::index::Toc;

/// Limits for the size of the windows in which chunks are read, in bytes.
const SMALLEST_WINDOW: u64 = 256 << 10;
const LARGEST_WINDOW: u64 = 8 << 20;
/// Number of parts in memory: one that is being filled and three that are being uploaded.
const PARTS: u64 = 4;
/// Size of the data that waits for the uploads, in bytes.
const PIECES: u64 = 10 << 20;

/// Estimated cost of a job, based on `meta.json` of its inputs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Estimate {
    /// Memory in bytes.
    pub memory: u64,
    /// Number of bytes that are read from the bucket.
    pub read: u64,
    /// Maximum number of bytes that are written to the bucket.
    pub written: u64,
}

/// Estimates memory, reads and writes of a plan before it starts. A job that exceeds its memory limit fails with
/// [`CompactionError::Memory`] before it reads series or writes anything.
pub fn estimate(inputs: &[Input], options: &Options) -> Estimate {
    let files = inputs.iter().flat_map(|input| &input.meta.thanos).flat_map(|thanos| &thanos.files);
    let all: u64 = files.clone().map(|file| file.size_bytes).sum();
    let indexes = || files.clone().filter(|file| file.rel_path == "index").map(|file| file.size_bytes);
    // Symbols are usually about a tenth of an index.
    let symbols = symbols_memory(indexes().max().unwrap_or(0) / 10, indexes().sum::<u64>() / 10);
    let count = inputs.len() as u64;
    let memory = fixed(options) + symbols + 5 * count * largest_window(count, options) / 2;
    Estimate { memory, read: all, written: all }
}

fn fixed(options: &Options) -> u64 {
    PARTS * options.part_size + PIECES + options.memory / 16
}

/// Returns the memory for symbols in bytes, given the size of the largest symbol table and the total size of all tables. It covers the merged table,
/// which exists twice for a short time, the tables that are being read, and four bytes for each symbol of each input.
fn symbols_memory(largest: u64, all: u64) -> u64 {
    4 * largest + all / 4
}

fn largest_window(inputs: u64, options: &Options) -> u64 {
    (options.memory * 3 / 20 / inputs.max(1)).clamp(SMALLEST_WINDOW, LARGEST_WINDOW)
}

/// The parts of the memory limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Budget {
    /// Size of the windows in which the chunks of an input are read, in bytes. For each input, two of them are in memory, and also two windows of its
    /// index, which have a quarter of this size.
    pub(crate) window: u64,
    /// Maximum size of the postings lists in memory, in bytes.
    pub(crate) postings: u64,
}

impl Budget {
    /// Divides the memory limit for inputs with these indexes.
    pub(crate) fn new<'a>(indexes: impl Iterator<Item = &'a Toc>, options: &Options) -> Result<Self, CompactionError> {
        let sections: Vec<u64> = indexes.map(|toc| toc.series - toc.symbols).collect();
        let symbols = symbols_memory(sections.iter().copied().max().unwrap_or(0), sections.iter().sum());
        let (count, used) = (sections.len().max(1) as u64, fixed(options) + symbols);
        let needed = used + 5 * count * SMALLEST_WINDOW / 2;
        if needed > options.memory {
            return Err(CompactionError::Memory { needed, limit: options.memory });
        }
        let window = ((options.memory - used) * 2 / 5 / count).clamp(SMALLEST_WINDOW, largest_window(count, options));
        Ok(Self { window, postings: options.memory / 16 })
    }
}
