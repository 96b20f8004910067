//! Divides the memory of a request among its blocks.

/// Maximum number of batches to prefetch at each of the two steps: the lists of series, and their chunks.
const MAX_BATCHES: usize = 6;
/// Size of a batch from which it is better to prefetch more batches than larger ones, in bytes.
const LARGE_BATCH: u64 = 256 << 10;
/// Maximum and minimum size of the chunks in a batch, in bytes.
const MAX_BATCH_BYTES: u64 = 4 << 20;
const MIN_BATCH_BYTES: u64 = 4 << 10;

/// Memory that keeps a core busy while a distant bucket answers, in bytes. A core evaluates about 100 MB a second.
const CORE_BYTES: u64 = 16 << 20;

/// Returns the memory beyond which reading ahead makes a request no faster, in bytes.
pub(super) fn useful_bytes(cores: usize, blocks: usize) -> u64 {
    // Each block needs five batches, and small ones take many requests.
    (cores as u64 * CORE_BYTES).max(blocks as u64 * 5 * 2 * LARGE_BATCH)
}

/// The amount of data that a request reads from each of its blocks in advance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ReadAhead {
    /// Number of batches to prefetch at each step.
    pub(super) batches: usize,
    /// Size of the chunks in a batch, in bytes. The list of their series may have the same size.
    pub(super) batch_bytes: u64,
    /// Memory of a block, in bytes. If all of its data fit, they are read as a single batch, which ends the task of the block early.
    pub(super) block_bytes: u64,
}

impl ReadAhead {
    /// Returns what `blocks` blocks can read ahead with `bytes` bytes of memory for lists of series, and the same for chunks.
    pub(super) fn new(bytes: u64, blocks: usize) -> Self {
        // Another batch is between the steps, and the merge holds two.
        let batch_bytes = |batches: usize| bytes / (blocks.max(1) * (2 * batches + 3)) as u64;
        // Blocks are read concurrently. With many of them, a few large batches of each take fewer requests to the bucket.
        let batches = [MAX_BATCHES, 3].into_iter().find(|batches| batch_bytes(*batches) >= LARGE_BATCH).unwrap_or(1);
        let batch_bytes = batch_bytes(batches).clamp(MIN_BATCH_BYTES, MAX_BATCH_BYTES);
        Self { batches, batch_bytes, block_bytes: (bytes / blocks.max(1) as u64).clamp(batch_bytes, MAX_BATCH_BYTES) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_blocks_read_less_ahead_within_the_same_memory() {
        let bytes = 100 << 20;
        for (blocks, batches) in [(0, 6), (1, 6), (26, 6), (40, 3), (100, 1), (3_000, 1)] {
            let found = ReadAhead::new(bytes, blocks);
            assert_eq!(found.batches, batches, "{blocks} blocks");
            let total = found.block_bytes.max(found.batch_bytes * (2 * batches + 3) as u64) * blocks as u64;
            assert!(total <= bytes, "{blocks} blocks may use {total} bytes");
        }
        assert_eq!(ReadAhead::new(bytes, 1).batch_bytes, MAX_BATCH_BYTES);
    }
}
