//! Divides the memory for reading ahead among the blocks of a request.
//!
//! The merge needs the next series of every block, but it may take all series of one cluster before it turns to the next. With fixed shares,
//! the one block that it waits for could read only a little at a time.
//!
//! When the posting lists of all blocks are known, each block gets a *window* in proportion to its series. Usually everything fits, and all
//! reads begin at once. Otherwise the memory moves in the order of the merge: a block that has begun its last read passes each byte that it
//! frees to the first cluster that has not. For example, ten clusters begin with a tenth each, and the third one ends with three tenths.
//!
//! The invariant: the windows add up to the memory of the request. A block can always make its next read, so the merge never waits for memory.

use crate::memory::Memory;
use farview_model::{Budget, Reservation};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::Notify;

/// Minimum and maximum size of a batch, in bytes.
const MIN_BATCH: u64 = 4 << 10;
const MAX_BATCH: u64 = 8 << 20;
/// The memory that hides the delay of a distant bucket, for a request and for each of its blocks. In bytes.
const USEFUL: u64 = 48 << 20;
const USEFUL_FOR_BLOCK: u64 = 12 << 20;

/// The use of a [`Lease`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// Entries of series in the index.
    Entries,
    /// Decoded series. Their leases never wait.
    Lists,
    Chunks,
}

/// The share of a block. Sizes are in bytes.
#[derive(Debug, Default)]
struct Share {
    /// The position of its external labels in the order of the merge.
    rank: usize,
    /// The expected size of its data, once it is known.
    weight: Option<u64>,
    size: u64,
    /// By [`Stage`].
    used: [u64; 3],
    waits_for_chunks: bool,
    changed: Arc<Notify>,
}

#[derive(Debug, Default)]
struct State {
    shares: Vec<Share>,
    /// Number of blocks without a weight.
    unknown: usize,
    /// The ranks and positions of the blocks that have not begun their last read.
    reading: BTreeSet<(usize, usize)>,
    held: Option<Reservation>,
}

impl State {
    /// Moves the unused memory of a block that has begun its last read to the first blocks that have not.
    fn pass_on(&mut self, at: usize) {
        let share = &mut self.shares[at];
        let Some(&(rank, _)) = self.reading.first().filter(|_| !self.reading.contains(&(share.rank, at))) else {
            return;
        };
        let free = share.size.saturating_sub(share.used.iter().sum());
        if free == 0 {
            return;
        }
        share.size -= free;
        let next = self.reading.range((rank, 0)..(rank + 1, 0)).take(free.div_ceil(MIN_BATCH) as usize);
        let each = free / next.clone().count() as u64;
        for (_, other) in next {
            self.shares[*other].size += each;
            self.shares[*other].changed.notify_waiters();
        }
    }
}

#[derive(Debug)]
struct ReadAhead {
    state: Mutex<State>,
    memory: Arc<Memory>,
    budget: Arc<Budget>,
    /// In bytes.
    limit: u64,
}

/// The memory of one block for reading ahead.
#[derive(Debug)]
pub(super) struct Window {
    all: Arc<ReadAhead>,
    at: usize,
    changed: Arc<Notify>,
}

/// A part of a window that is in use.
#[derive(Debug)]
pub(super) struct Lease {
    all: Arc<ReadAhead>,
    at: usize,
    stage: Stage,
    bytes: u64,
}

impl Window {
    /// Returns the windows of blocks with these ranks. Together they take at most `limit` bytes, and leave room in the `budget` of the request.
    pub(super) fn for_blocks(ranks: Vec<usize>, memory: &Arc<Memory>, budget: &Arc<Budget>, limit: u64) -> Vec<Self> {
        let shares = Vec::from_iter(ranks.iter().map(|rank| Share { rank: *rank, ..Share::default() }));
        let changes = Vec::from_iter(shares.iter().map(|share| Arc::clone(&share.changed)));
        let state = State { shares, unknown: ranks.len(), reading: ranks.into_iter().zip(0..).collect(), held: None };
        let all = Arc::new(ReadAhead {
            state: Mutex::new(state),
            memory: Arc::clone(memory),
            budget: Arc::clone(budget),
            limit,
        });
        changes.into_iter().enumerate().map(|(at, changed)| Self { all: Arc::clone(&all), at, changed }).collect()
    }

    /// Sets the expected size of the data of the block in bytes, unless that is known. The last block divides the memory.
    pub(super) fn expect(&self, bytes: u64) {
        let state = &mut *self.all.state.lock();
        if state.shares[self.at].weight.is_some() {
            return;
        }
        state.shares[self.at].weight = Some(bytes);
        state.unknown -= 1;
        if state.unknown > 0 {
            return;
        }
        let weights = state.shares.iter().filter_map(|share| share.weight).filter(|weight| *weight > 0);
        let count = weights.clone().count() as u64;
        let total = weights.fold(0, u64::saturating_add);
        // The gaps between scattered series can be many times their size.
        let useful =
            USEFUL.max(count * USEFUL_FOR_BLOCK).min(total.saturating_mul(16).saturating_add(count * (MAX_BATCH / 2)));
        let (bytes, held) = self.all.memory.read_ahead(useful.min(self.all.limit).min(self.all.budget.left() / 4 * 3));
        state.held = held;
        for share in state.shares.iter_mut().filter(|share| share.weight > Some(0)) {
            let part = share.weight.unwrap_or(0) as f64 / total as f64;
            share.size = (bytes as f64 * (0.9 * part + 0.1 / count as f64)) as u64;
        }
        state.shares.iter().for_each(|share| share.changed.notify_waiters());
    }

    async fn wait_until(&self, condition: impl Fn(&mut State) -> bool) {
        loop {
            let changed = self.changed.notified();
            if condition(&mut self.all.state.lock()) {
                return;
            }
            changed.await;
        }
    }

    /// Waits until the memory has been divided.
    pub(super) async fn opened(&self) {
        self.wait_until(|state| state.unknown == 0).await;
    }

    /// Returns the size of a batch that leaves room for the other stages, in bytes. Two batches of chunks must fit, or the merge waits for each.
    pub(super) fn batch_bytes(&self) -> u64 {
        (self.all.state.lock().shares[self.at].size / 4).clamp(MIN_BATCH, MAX_BATCH)
    }

    /// Returns the size of a batch that takes the rest of the window, in bytes.
    pub(super) fn last_batch_bytes(&self) -> u64 {
        let share = &self.all.state.lock().shares[self.at];
        share.size.saturating_sub(share.used.iter().sum()).max(share.size / 4).clamp(MIN_BATCH, MAX_BATCH)
    }

    /// Waits until `bytes` fit into the window. Chunks go first, because the merge needs them first.
    pub(super) async fn lease(&self, stage: Stage, bytes: u64) -> Lease {
        let take = |state: &mut State| {
            let share = &mut state.shares[self.at];
            let own = share.used[stage as usize];
            let fits = share.used.iter().sum::<u64>() + bytes <= share.size;
            let may_read = match stage {
                Stage::Entries => {
                    share.used == [0; 3]
                        || fits && own + bytes <= share.size / 5 * 4 && (own == 0 || !share.waits_for_chunks)
                }
                Stage::Lists => true,
                Stage::Chunks => own == 0 || fits,
            };
            share.waits_for_chunks = if stage == Stage::Chunks { !may_read } else { share.waits_for_chunks };
            share.used[stage as usize] += if may_read { bytes } else { 0 };
            may_read
        };
        self.wait_until(take).await;
        Lease { all: Arc::clone(&self.all), at: self.at, stage, bytes }
    }

    /// Records that the block has begun its last read.
    pub(super) fn finish(&self) {
        self.expect(0);
        let mut state = self.all.state.lock();
        let rank = state.shares[self.at].rank;
        state.reading.remove(&(rank, self.at));
        state.pass_on(self.at);
    }
}

impl Drop for Window {
    fn drop(&mut self) {
        self.finish();
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut state = self.all.state.lock();
        state.shares[self.at].used[self.stage as usize] -= self.bytes;
        state.shares[self.at].changed.notify_waiters();
        state.pass_on(self.at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    #[test]
    fn memory_moves_to_the_first_cluster_that_still_reads() {
        let memory = Memory::new(0, 1);
        let windows = Window::for_blocks(vec![0, 2, 1, 1], &memory, &memory.budget, 4 << 20);
        windows.iter().for_each(|window| window.expect(1 << 30));
        let sizes = || Vec::from_iter(windows[0].all.state.lock().shares.iter().map(|share| share.size >> 10));
        assert_eq!(sizes(), [1_024; 4]);
        let lease = windows[0].lease(Stage::Chunks, 800 << 10).now_or_never().unwrap();
        assert!(windows[0].lease(Stage::Chunks, 800 << 10).now_or_never().is_none());
        windows[0].finish();
        assert_eq!(sizes(), [800, 1_024, 1_136, 1_136]);
        drop(lease);
        assert_eq!(sizes(), [0, 1_024, 1_536, 1_536]);
    }
}
