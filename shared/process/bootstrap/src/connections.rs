//! Tracks the open connections of a listener. When the limit is reached, the connection that has been idle longest is
//! closed to make room for a new one.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use http_body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Number of connections accepted beyond the limit, for health checks while all other connections are busy.
const SPARE_CONNECTIONS: usize = 64;
/// Interval for checking whether a connection has become idle while a new one is waiting.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The open connections of a listener.
#[derive(Debug)]
pub(crate) struct Connections {
    max_connections: usize,
    start: Instant,
    open: Mutex<HashMap<u64, Arc<Usage>>>,
    next: AtomicU64,
    freed: Notify,
}

/// Activity of a connection. Times are in milliseconds since the listener was created.
#[derive(Debug)]
pub(crate) struct Usage {
    start: Instant,
    in_flight: AtomicUsize,
    last: AtomicU64,
    must_close: CancellationToken,
}

/// The slot of one connection, which is released when dropped.
#[derive(Debug)]
pub(crate) struct Slot {
    pub(crate) usage: Arc<Usage>,
    /// Whether the connection exceeds the limit. Only health checks are answered on such connections.
    pub(crate) is_spare: bool,
    all: Arc<Connections>,
    id: u64,
}

impl Connections {
    pub(crate) fn new(max_connections: usize) -> Arc<Self> {
        let (open, next, freed) = Default::default();
        Arc::new(Self { max_connections: max_connections.max(1), start: Instant::now(), open, next, freed })
    }

    /// Reserves a slot for an accepted connection. Waits if all connections are busy and the spare slots are in use.
    pub(crate) async fn reserve(self: &Arc<Self>) -> Slot {
        loop {
            if let Some(slot) = self.try_reserve() {
                return slot;
            }
            let _ = tokio::time::timeout(IDLE_CHECK_INTERVAL, self.freed.notified()).await;
        }
    }

    fn try_reserve(self: &Arc<Self>) -> Option<Slot> {
        let mut open = self.open.lock();
        let mut is_spare = false;
        if open.len() >= self.max_connections {
            let idle = open.iter().filter_map(|(id, usage)| Some((usage.idle_since()?, *id))).min();
            match idle.and_then(|(_, id)| open.remove(&id)) {
                Some(usage) => {
                    usage.must_close.cancel();
                    // The closed connection may have been a spare one, so the limit can still be exceeded.
                    is_spare = open.len() >= self.max_connections;
                }
                None if open.len() < self.max_connections + SPARE_CONNECTIONS => is_spare = true,
                None => return None,
            }
        }
        let usage = Arc::new(Usage {
            start: self.start,
            in_flight: AtomicUsize::new(0),
            last: AtomicU64::new(0),
            must_close: CancellationToken::new(),
        });
        usage.touch();
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        open.insert(id, Arc::clone(&usage));
        Some(Slot { usage, is_spare, all: Arc::clone(self), id })
    }
}

impl Slot {
    /// Returns the maximum number of connections.
    pub(crate) fn max_connections(&self) -> usize {
        self.all.max_connections
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.all.open.lock().remove(&self.id);
        self.all.freed.notify_one();
    }
}

impl Usage {
    /// Returns the time in milliseconds since the listener was created.
    pub(crate) fn now(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Records activity.
    pub(crate) fn touch(&self) {
        self.last.store(self.now(), Ordering::Relaxed);
    }

    /// Returns the time of the last received data or completed request.
    pub(crate) fn last(&self) -> u64 {
        self.last.load(Ordering::Relaxed)
    }

    /// Returns whether a request is in progress.
    pub(crate) fn is_busy(&self) -> bool {
        self.in_flight.load(Ordering::Relaxed) > 0
    }

    fn idle_since(&self) -> Option<u64> {
        (!self.is_busy()).then(|| self.last())
    }

    /// Waits until the connection has to be closed to make room for another one.
    pub(crate) async fn must_close(&self) {
        self.must_close.cancelled().await;
    }

    /// Records the start of a request.
    pub(crate) fn begin(self: &Arc<Self>) -> InFlight {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
        InFlight(Arc::clone(self))
    }
}

/// Marks a request as in progress until dropped, which happens after the last byte of the response.
#[derive(Debug)]
pub(crate) struct InFlight(Arc<Usage>);

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.touch();
        self.0.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A response body that keeps a value alive until it has been sent.
pub(crate) struct Holding<B, H> {
    body: B,
    _held: H,
}

impl<B, H> Holding<B, H> {
    pub(crate) fn new(body: B, held: H) -> Self {
        Self { body, _held: held }
    }
}

impl<B: Body + Unpin, H: Unpin> Body for Holding<B, H> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_longest_idle_connection_is_closed_and_busy_ones_are_kept() {
        let all = Connections::new(3);
        let mut slots = Vec::new();
        for _ in 0..3 {
            slots.push(all.reserve().await);
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        let busy = slots[0].usage.begin();
        slots[1].usage.touch();
        let fourth = all.reserve().await;
        let gone = |slot: &Slot| slot.usage.must_close.is_cancelled();
        assert_eq!([gone(&slots[0]), gone(&slots[1]), gone(&slots[2])], [false, false, true]);
        assert!(!fourth.is_spare);
        // All connections are busy: new ones use the spare slots, and wait when these are in use.
        let _busy = [busy, slots[1].usage.begin(), fourth.usage.begin()];
        let mut spare = Vec::new();
        for _ in 0..SPARE_CONNECTIONS {
            let slot = all.reserve().await;
            assert!(slot.is_spare);
            slot.usage.in_flight.store(1, Ordering::Relaxed);
            spare.push(slot);
        }
        assert!(tokio::time::timeout(Duration::from_secs(10), all.reserve()).await.is_err());
        spare.pop();
        assert!(all.reserve().await.is_spare);
    }
}
