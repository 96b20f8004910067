//! The resolutions of blocks, and the durations from which blocks are downsampled. They are the same as in Thanos.

const HOUR: i64 = 3_600_000;

/// Resolution, next coarser resolution, and minimum duration of a block to be downsampled, all in ms. Shorter blocks are compacted first.
pub const DOWNSAMPLING_STEPS: [(i64, i64, i64); 2] = [(0, 300_000, 40 * HOUR), (300_000, HOUR, 240 * HOUR)];

/// Returns the next coarser resolution, and the minimum duration of a block to be downsampled to it, both in ms.
pub fn downsampling_step(resolution: i64) -> Option<(i64, i64)> {
    DOWNSAMPLING_STEPS.into_iter().find(|(from, ..)| *from == resolution).map(|(_, to, shortest)| (to, shortest))
}
