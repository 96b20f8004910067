//! Divides the memory for requests (`--chunk-pool-size`).
//!
//! | use | share | if it is used up |
//! |---|---|---|
//! | posting lists and searches for labels | 1/4 | the request waits. This work ends without the client, so waiting cannot block it |
//! | reading ahead, the same for each request | 1/4 | – |
//! | reading further ahead, for the first requests that need it | 1/4 | the request reads less ahead |
//! | references to the chosen series, sorting, lists of labels | the rest | the request fails |

use farview_model::{Budget, Reservation};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of concurrent reads from the bucket, for all requests together.
pub(crate) const MAX_CONCURRENT_READS: usize = 256;
/// The size that the shares refer to if there is no limit, in bytes.
const UNLIMITED: u64 = 1 << 38;
/// Work with less memory does not wait behind large work, in bytes.
const SMALL_WORK: u64 = 256 << 10;

#[derive(Debug)]
pub(crate) struct Memory {
    pub(crate) budget: Arc<Budget>,
    /// A quarter of the budget, in bytes.
    quarter: u64,
    concurrency: u64,
    /// One permit for each KiB.
    work: Arc<Semaphore>,
    further: Arc<Budget>,
    /// Limit the blocks whose posting lists are read, and the batches that are read. A read that waits for a connection takes tens of KiB.
    pub(crate) opening: Semaphore,
    pub(crate) reading: Semaphore,
}

/// Memory for work on posting lists or labels.
#[derive(Debug, Default)]
pub(crate) struct Room {
    _permit: Option<OwnedSemaphorePermit>,
    _held: Option<Reservation>,
}

impl Memory {
    pub(crate) fn new(bytes: u64, concurrency: usize) -> Arc<Self> {
        let quarter = if bytes == 0 { UNLIMITED } else { bytes.min(UNLIMITED) }.div_ceil(4);
        Arc::new(Self {
            budget: Budget::root("--chunk-pool-size", bytes),
            quarter,
            concurrency: concurrency.max(1) as u64,
            work: Arc::new(Semaphore::new((quarter >> 10) as usize)),
            opening: Semaphore::new(MAX_CONCURRENT_READS),
            reading: Semaphore::new(MAX_CONCURRENT_READS),
            further: Budget::root("reading ahead", quarter),
        })
    }

    /// Waits for memory. Work that needs more than the whole share runs alone. A task must not wait while it has a room.
    pub(crate) async fn room(&self, bytes: u64) -> Room {
        if bytes < SMALL_WORK {
            return Room::default();
        }
        let bytes = bytes.min(self.quarter);
        let permit = Arc::clone(&self.work).acquire_many_owned((bytes >> 10) as u32).await.ok();
        Room { _permit: permit, _held: self.budget.reserve(bytes).ok() }
    }

    /// Returns how many of the `wanted` bytes a request may read ahead, for as long as it holds the reservation.
    pub(crate) fn read_ahead(&self, wanted: u64) -> (u64, Option<Reservation>) {
        let own = wanted.min(self.quarter / self.concurrency);
        // The other side of a join needs some too.
        let further = self.further.reserve((wanted - own).min(self.further.left() / 10 * 7)).ok();
        (own + further.as_ref().map_or(0, Reservation::bytes), further)
    }
}
