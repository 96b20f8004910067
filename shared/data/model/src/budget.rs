//! Memory budgets: memory is reserved before it is allocated.
//!
//! A process has one root [`Budget`], and each query has a child of it. Before code allocates a buffer, it takes a [`Reservation`] of the
//! same size. Dropping the reservation releases the bytes. Both limits are checked, that of the query and that of the process.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A memory limit in bytes, optionally within another one.
#[derive(Debug)]
pub struct Budget {
    name: &'static str,
    limit: u64,
    used: AtomicU64,
    peak: AtomicU64,
    parent: Option<Arc<Budget>>,
}

/// A memory limit is reached. The error names the limit, so that users know which flag to change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("memory limit {name} of {limit} bytes reached: {used} bytes are in use and {wanted} more are needed")]
pub struct BudgetExceeded {
    /// Name of the limit: the flag that sets it.
    pub name: &'static str,
    /// The limit in bytes.
    pub limit: u64,
    /// Reserved bytes at the time of the request.
    pub used: u64,
    /// Requested bytes.
    pub wanted: u64,
}

impl Budget {
    /// Creates a root budget of `limit` bytes. `name` is the flag that sets the limit. 0 means no limit.
    pub fn root(name: &'static str, limit: u64) -> Arc<Self> {
        Self::new(name, limit, None)
    }

    /// Creates a budget within `self`. Its reservations count against both limits.
    pub fn child(self: &Arc<Self>, name: &'static str, limit: u64) -> Arc<Self> {
        Self::new(name, limit, Some(Arc::clone(self)))
    }

    fn new(name: &'static str, limit: u64, parent: Option<Arc<Self>>) -> Arc<Self> {
        let limit = if limit == 0 { u64::MAX } else { limit };
        Arc::new(Self { name, limit, used: AtomicU64::new(0), peak: AtomicU64::new(0), parent })
    }

    /// Returns the number of reserved bytes.
    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Returns the number of bytes that can still be reserved.
    pub fn left(&self) -> u64 {
        let own = self.limit.saturating_sub(self.used());
        self.parent.as_ref().map_or(own, |parent| own.min(parent.left()))
    }

    /// Returns the maximum number of bytes that have been reserved at the same time.
    pub fn peak(&self) -> u64 {
        self.peak.load(Ordering::Relaxed)
    }

    /// Reserves `bytes`.
    ///
    /// # Errors
    /// [`BudgetExceeded`] with the limit that would be exceeded. Nothing is reserved in this case.
    pub fn reserve(self: &Arc<Self>, bytes: u64) -> Result<Reservation, BudgetExceeded> {
        self.try_reserve(bytes)?;
        Ok(Reservation { budget: Arc::clone(self), bytes })
    }

    fn try_reserve(&self, bytes: u64) -> Result<(), BudgetExceeded> {
        if let Some(parent) = &self.parent {
            parent.try_reserve(bytes)?;
        }
        let before = self.used.fetch_add(bytes, Ordering::Relaxed);
        let after = before.saturating_add(bytes);
        if after > self.limit {
            self.release(bytes);
            return Err(BudgetExceeded { name: self.name, limit: self.limit, used: before, wanted: bytes });
        }
        self.peak.fetch_max(after, Ordering::Relaxed);
        Ok(())
    }

    fn release(&self, bytes: u64) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
        if let Some(parent) = &self.parent {
            parent.release(bytes);
        }
    }
}

/// Bytes reserved in a [`Budget`]. They are released on drop.
#[derive(Debug)]
pub struct Reservation {
    budget: Arc<Budget>,
    bytes: u64,
}

impl Reservation {
    /// Returns the number of reserved bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Changes the reservation to `bytes`.
    ///
    /// # Errors
    /// [`BudgetExceeded`] if a limit would be exceeded. The reservation is unchanged in this case.
    pub fn resize(&mut self, bytes: u64) -> Result<(), BudgetExceeded> {
        if bytes > self.bytes {
            self.budget.try_reserve(bytes - self.bytes)?;
        } else {
            self.budget.release(self.bytes - bytes);
        }
        self.bytes = bytes;
        Ok(())
    }

    /// Adds `bytes` to the reservation.
    ///
    /// # Errors
    /// The errors of [`Reservation::resize`].
    pub fn grow(&mut self, bytes: u64) -> Result<(), BudgetExceeded> {
        self.resize(self.bytes.saturating_add(bytes))
    }

    /// Takes over the bytes of another reservation in the same budget.
    pub fn absorb(&mut self, mut other: Self) {
        debug_assert!(Arc::ptr_eq(&self.budget, &other.budget), "both reservations are in the same budget");
        self.bytes += std::mem::take(&mut other.bytes);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.release(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_reservations_reserve_nothing() {
        let process = Budget::root("process", 100);
        let query = process.child("query", 60);
        let held = query.reserve(50).unwrap();
        assert_eq!(query.reserve(20).unwrap_err().name, "query");
        let other = process.child("query", 60);
        assert_eq!(other.reserve(60).unwrap_err().name, "process");
        assert_eq!((process.used(), query.used(), other.used()), (50, 50, 0));
        drop(held);
        assert_eq!((process.used(), query.used(), query.peak()), (0, 0, 50));
    }

    #[test]
    fn absorbed_bytes_are_released_once() {
        let process = Budget::root("process", 100);
        let query = process.child("query", 60);
        let mut held = query.reserve(20).unwrap();
        held.absorb(query.reserve(30).unwrap());
        assert_eq!((held.bytes(), query.used(), process.used()), (50, 50, 50));
        drop(held);
        assert_eq!((query.used(), process.used()), (0, 0));
    }
}
