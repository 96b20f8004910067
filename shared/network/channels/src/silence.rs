//! Ends a connection whose server is frozen while calls wait for it.
//!
//! A busy server may take long for an answer, but it still answers health checks. A slow line delays both, but it still
//! delivers bytes. HTTP/2 pings would take longer, because servers of grpc-go accept only one in ten seconds.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use crate::congestion::Congestion;

/// With this many open calls, a health check may have to wait for a free stream (RFC 9113, 6.5.2), and proves nothing.
const MAX_CALLS: usize = 100;
/// The limit is measured in this many steps, so that a pause of this process counts as one step only.
const STEPS: u32 = 12;
/// Number of silent steps after which a health check is sent.
const QUIET_STEPS: u32 = 2;

/// Watches one connection.
#[derive(Debug, Clone)]
pub(crate) struct Watchdog {
    limit: Duration,
    has_received: Arc<AtomicBool>,
    frozen: CancellationToken,
    pub(crate) congestion: Arc<Congestion>,
}

/// The receiving half of a connection. It fails when the server is considered frozen.
pub(crate) struct WatchedReader<R> {
    reader: R,
    limit: Duration,
    has_received: Arc<AtomicBool>,
    frozen: Pin<Box<WaitForCancellationFutureOwned>>,
    congestion: Arc<Congestion>,
}

/// Counts a call as open until it is dropped.
pub(crate) struct OpenCall(watch::Sender<usize>);

impl OpenCall {
    pub(crate) fn new(calls: &watch::Sender<usize>) -> Self {
        calls.send_modify(|open| *open += 1);
        Self(calls.clone())
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        self.0.send_modify(|open| *open -= 1);
    }
}

impl Watchdog {
    /// Creates a watchdog that allows a silence of `limit`. Zero disables it.
    pub(crate) fn new<R>(reader: R, limit: Duration) -> (Self, WatchedReader<R>) {
        let congestion = Arc::<Congestion>::default();
        let this = Self {
            limit,
            has_received: Arc::default(),
            frozen: CancellationToken::new(),
            congestion: Arc::clone(&congestion),
        };
        let has_received = Arc::clone(&this.has_received);
        let frozen = Box::pin(this.frozen.clone().cancelled_owned());
        (this, WatchedReader { reader, limit, has_received, frozen, congestion })
    }

    /// Returns the reason if the watchdog has ended the connection.
    pub(crate) fn verdict(&self) -> Option<String> {
        self.frozen.is_cancelled().then(|| describe(self.limit))
    }

    /// Returns the reason when the calls of a frozen connection have had time to fail.
    pub(crate) async fn abandoned(&self) -> String {
        self.frozen.cancelled().await;
        tokio::time::sleep(self.limit).await;
        describe(self.limit)
    }

    /// Runs until the connection is dropped or frozen. `calls` is the number of open calls. `check` sends a health check.
    pub(crate) async fn run<F: Future>(self, mut calls: watch::Receiver<usize>, check: impl Fn() -> F) {
        while !self.limit.is_zero() && calls.wait_for(|open| *open > 0).await.is_ok() {
            self.has_received.store(false, Ordering::Relaxed);
            if !self.stays_silent(QUIET_STEPS).await || !(1..MAX_CALLS).contains(&*calls.borrow()) {
                continue;
            }
            tokio::select! {
                biased;
                // A failure counts too: a server that shuts down refuses new calls and finishes the open ones.
                _ = check() => {}
                is_silent = self.stays_silent(STEPS - QUIET_STEPS) => if is_silent { return self.frozen.cancel() },
            }
        }
    }

    async fn stays_silent(&self, steps: u32) -> bool {
        for _ in 0..steps {
            tokio::time::sleep(self.limit / STEPS).await;
            if self.has_received.load(Ordering::Relaxed) {
                return false;
            }
        }
        true
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for WatchedReader<R> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.reader).poll_read(cx, buf);
        if read.is_ready() {
            self.has_received.store(true, Ordering::Relaxed);
            self.congestion.note_bytes();
            return read;
        }
        std::task::ready!(self.frozen.as_mut().poll(cx));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, describe(self.limit))))
    }
}

fn describe(limit: Duration) -> String {
    format!("no answer for {limit:?}, not even to a health check (--farview.silence-timeout)")
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::{Instant, sleep, timeout};

    const LIMIT: Duration = Duration::from_secs(3);

    #[tokio::test(start_paused = true)]
    async fn only_silence_during_a_call_ends_a_connection() {
        let (client, mut server) = tokio::io::duplex(64);
        let (watchdog, mut reader) = Watchdog::new(client, LIMIT);
        let calls = watch::Sender::new(0);
        tokio::spawn(watchdog.run(calls.subscribe(), std::future::pending::<()>));
        assert!(timeout(LIMIT * 9, reader.read_u8()).await.is_err(), "an idle connection stays open");
        let _call = OpenCall::new(&calls);
        // On a slow line, the answer to the health check waits behind other data.
        for _ in 0..9 {
            let send = async {
                sleep(LIMIT * 2 / 3).await;
                server.write_u8(7).await.unwrap();
            };
            assert_eq!(tokio::join!(reader.read_u8(), send).0.unwrap(), 7);
        }
        let last = Instant::now();
        assert_eq!(reader.read_u8().await.unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert!((LIMIT..=LIMIT + LIMIT / STEPS).contains(&last.elapsed()), "on the paused clock: {:?}", last.elapsed());
    }
}
