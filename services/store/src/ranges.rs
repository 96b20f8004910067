//! Combines many small ranges into fewer reads.

use std::ops::Range;

/// Maximum gap between two ranges that are read together, in bytes. Reading the gap then takes less time than another queued request: with
/// 40 ms per request and 25 MB/s per connection, the costs are equal at 1 MiB.
const MAX_GAP: u64 = 512 << 10;
/// Maximum size of a read, in bytes. Longer ones are split, so that several connections share the work.
const MAX_READ: u64 = 6 << 20;
/// A gap up to this size is always read, because a request costs as much CPU time. In bytes.
const FREE_GAP: u64 = 32 << 10;
/// Larger gaps are read until this number of reads is left. Providers charge for each request.
const FEW_READS: usize = 4;
/// Maximum number of reads of one batch that run at the same time.
pub(crate) const AT_ONCE: usize = 128;
/// With few reads, at most one part in this many of the data may be gaps.
const OVERHEAD_DIVISOR: u64 = 10;

/// A read that covers several of the requested ranges.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct JoinedRead {
    /// The range to read.
    pub(crate) range: Range<u64>,
    /// Indices of the requested ranges that it covers.
    pub(crate) wanted: Range<usize>,
}

/// Returns how many bytes of a gap may be read: all or none.
pub(crate) fn read_over(gap: u64) -> u64 {
    if gap > MAX_GAP { 0 } else { gap }
}

/// Combines ranges, which must be sorted by start, into reads. No range is split.
pub(crate) fn join(wanted: &[Range<u64>]) -> Vec<JoinedRead> {
    join_until(wanted, FEW_READS)
}

fn join_until(wanted: &[Range<u64>], reads: usize) -> Vec<JoinedRead> {
    join_within(wanted, widest_gap(wanted, reads).clamp(FREE_GAP, MAX_GAP), MAX_READ)
}

/// Returns the maximum gap to read over. Starting with the smallest, gaps are included as long as the overhead is small or there are more
/// reads than `at_once`.
fn widest_gap(wanted: &[Range<u64>], at_once: usize) -> u64 {
    let mut gaps = Vec::new();
    let mut needed = 0;
    let mut end = None;
    for range in wanted {
        let before = end.unwrap_or(range.start);
        if range.start > before {
            gaps.push(range.start - before);
        }
        needed += range.end.saturating_sub(range.start.max(before));
        end = Some(range.end.max(before));
    }
    gaps.sort_unstable();
    // Gaps that had to be included to avoid queueing do not count as overhead for the following ones.
    let mut overhead = 0;
    let mut forced = 0;
    let mut widest = 0;
    for (i, gap) in gaps.iter().enumerate() {
        overhead += gap;
        if overhead - forced > (needed + forced) / OVERHEAD_DIVISOR {
            let reads = gaps.len() - i + 1;
            if reads <= at_once || *gap > MAX_GAP {
                break;
            }
            forced = overhead;
        }
        widest = *gap;
    }
    widest
}

fn join_within(wanted: &[Range<u64>], gap: u64, longest: u64) -> Vec<JoinedRead> {
    let mut parts: Vec<JoinedRead> = Vec::new();
    for (i, range) in wanted.iter().enumerate() {
        match parts.last_mut() {
            Some(part)
                if range.start <= part.range.end.saturating_add(gap)
                    && range.end.max(part.range.end) - part.range.start <= longest =>
            {
                part.range.end = part.range.end.max(range.end);
                part.wanted.end = i + 1;
            }
            _ => parts.push(JoinedRead { range: range.clone(), wanted: i..i + 1 }),
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nearby_ranges_are_combined_and_long_reads_are_split() {
        let parts = join_within(&[0..10, 10..20, 25..30, 100..110, 105..108], 5, 1_000);
        assert_eq!(parts, [JoinedRead { range: 0..30, wanted: 0..3 }, JoinedRead { range: 100..110, wanted: 3..5 }]);
        let parts = join_within(&[0..10, 10..20, 20..30, 30..90], 5, 25);
        let ranges: Vec<_> = parts.into_iter().map(|part| part.range).collect();
        assert_eq!(ranges, [0..20, 20..30, 30..90]);
        assert_eq!(join_until(&[], 1), []);
    }

    #[test]
    fn gaps_are_read_only_if_small_or_to_avoid_queueing() {
        let runs = |count: u64, len: u64, gap: u64| -> Vec<Range<u64>> {
            (0..count).map(|i| i * (len + gap)..i * (len + gap) + len).collect()
        };
        assert_eq!(join_until(&runs(8, 1_000, 50_000), 8).len(), 8, "each read has its own connection");
        assert_eq!(join_until(&runs(8, 1_000, 10), 8).len(), 1, "the overhead is negligible");
        assert_eq!(join_until(&runs(500, 1_000, 9_000), 8).len(), 1, "one long read is faster than 500 short ones");
        assert_eq!(join_until(&runs(20, 1_000, 2 * MAX_GAP), 8).len(), 20, "20 short reads are faster than a long one");
        let uneven: Vec<Range<u64>> = (0..500u64).map(|i| i * 10_000 + i % 7 * 500).map(|at| at..at + 1_000).collect();
        assert_eq!(join_until(&uneven, 8).len(), 1, "a small additional gap avoids the last requests");
        // Of gaps with different sizes, the small ones are read over.
        let mixed: Vec<Range<u64>> =
            runs(10, 1_000, 500).into_iter().chain([400_000..401_000, 800_000..801_000]).collect();
        assert_eq!(join_until(&mixed, 8).len(), 3);
    }
}
