//! Memory, reads and writes of a job.

use crate::{CompactionError, Input, Options};

/// Limits for the size of the windows in which chunks are read, in bytes.
const SMALLEST_WINDOW: u64 = 64 << 10;
const LARGEST_WINDOW: u64 = 8 << 20;
/// Number of parts in memory: one that is being filled and three that are being uploaded.
const PARTS: u64 = 4;
/// Size of the data that waits for the uploads, in bytes.
const PIECES: u64 = 10 << 20;
/// Minimum memory for symbols and the tables of the index, in bytes.
const SMALLEST_TABLES: u64 = 1 << 20;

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

/// Estimates memory, reads and writes of a plan before it starts.
pub fn estimate(inputs: &[Input], options: &Options) -> Estimate {
    let files = inputs.iter().flat_map(|input| &input.meta.thanos).flat_map(|thanos| &thanos.files);
    let all: u64 = files.map(|file| file.size_bytes).sum();
    let count = inputs.len() as u64;
    let memory =
        (fixed(options) + options.memory / 4 + 5 * count * largest_window(count, options) / 2).min(options.memory);
    Estimate { memory, read: all, written: all }
}

fn fixed(options: &Options) -> u64 {
    PARTS * options.part_size + PIECES + options.memory / 16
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
    /// Memory for each of the four buffers of the index writer, in bytes.
    pub(crate) spool: usize,
    /// Memory for the positions of the symbols of each input, in bytes.
    pub(crate) numbers: usize,
}

impl Budget {
    /// Divides the memory limit for a number of inputs. Their size does not matter.
    pub(crate) fn new(inputs: usize, options: &Options) -> Result<Self, CompactionError> {
        let count = inputs.max(1) as u64;
        let limit = options.memory;
        let needed = fixed(options) + SMALLEST_TABLES + 5 * count * SMALLEST_WINDOW / 2;
        let spare = limit.checked_sub(needed).ok_or(CompactionError::Memory { needed, limit })?;
        let tables = SMALLEST_TABLES + (spare / 2).min(limit / 4);
        let window =
            ((limit - fixed(options) - tables) * 2 / 5 / count).clamp(SMALLEST_WINDOW, largest_window(count, options));
        Ok(Self { window, postings: limit / 16, spool: (tables / 8) as usize, numbers: (tables / 2 / count) as usize })
    }
}
