//! Limits the memory and the work of a request while it is decoded.

use crate::refusal::Refusal;
use farview_journal::MAX_BATCH_BYTES;
use farview_model::{Budget, Reservation};
use std::sync::Arc;

/// Memory is reserved in steps of this size, in bytes.
const RESERVATION_STEP: u64 = 16 << 10;
/// The labels that a request has to process may be this many times as large as its memory.
const WORK_FACTOR: u64 = 2;

/// The memory of all requests.
pub(crate) struct Pool {
    budget: Arc<Budget>,
    /// For one request, in bytes.
    limit: u64,
}

/// The memory of one request.
pub(crate) struct Memory {
    reservation: Reservation,
    used: u64,
    work: u64,
    limit: u64,
}

impl Pool {
    pub(crate) fn new(bytes: u64) -> Self {
        Self { budget: Budget::root("--farview.write-memory", bytes), limit: bytes.min(MAX_BATCH_BYTES as u64) }
    }

    pub(crate) fn request(&self) -> Result<Memory, Refusal> {
        let reservation = self.budget.reserve(0).map_err(Refusal::unavailable)?;
        Ok(Memory { reservation, used: 0, work: 0, limit: self.limit })
    }
}

impl Memory {
    /// Reserves memory before it is allocated.
    pub(crate) fn add(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.used = self.used.saturating_add(bytes as u64);
        if self.used > self.limit {
            return Err(self.refusal());
        }
        if self.used > self.reservation.bytes() {
            self.reservation.resize(self.limit.min(self.used + RESERVATION_STEP)).map_err(Refusal::unavailable)?;
        }
        Ok(())
    }

    /// Counts labels that are processed, but may not be stored. Any number of series can refer to the same long label.
    pub(crate) fn work(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.work = self.work.saturating_add(bytes as u64);
        if self.work > self.limit * WORK_FACTOR { Err(self.refusal()) } else { Ok(()) }
    }

    fn refusal(&self) -> Refusal {
        let limit = self.limit;
        Refusal::too_large(format!(
            "the request needs more than {limit} bytes of memory (--farview.write-memory, at most 256MiB); send fewer samples at a time"
        ))
    }
}
