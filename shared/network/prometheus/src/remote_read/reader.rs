//! The thread that reads remote-read responses.
//!
//! Prometheus writes each series separately, a few microseconds apart. On the service's runtime, each write would wake a thread, which
//! costs more than processing the series, on both ends of the connection. This thread therefore batches reads: while little data arrives,
//! it sleeps briefly before it polls its connections again.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// Sleep between two polls. Meanwhile, data accumulate in the socket buffers.
const POLL_PAUSE: Duration = Duration::from_micros(500);

/// Number of bytes received between two polls from which on the thread does not sleep.
const BUSY_BYTES: usize = 32 << 10;

/// A single-threaded runtime, which stops when this value is dropped.
#[derive(Debug)]
pub struct Reader {
    runtime: Handle,
    /// Bytes of large responses received since the last poll.
    received: Arc<AtomicUsize>,
    _stop: oneshot::Sender<()>,
}

impl Reader {
    /// Starts the thread.
    ///
    /// # Errors
    /// The system's error if the thread or its I/O driver cannot be created.
    pub fn start() -> io::Result<Self> {
        let received = Arc::new(AtomicUsize::new(0));
        let bytes = Arc::clone(&received);
        let pause = move || {
            if (1..BUSY_BYTES).contains(&bytes.swap(0, Ordering::Relaxed)) {
                std::thread::sleep(POLL_PAUSE);
            }
        };
        let runtime = Builder::new_current_thread().enable_all().on_thread_park(pause).build()?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel();
        std::thread::Builder::new().name("remote-read".to_owned()).spawn(move || runtime.block_on(stopped))?;
        Ok(Self { runtime: handle, received, _stop: stop })
    }

    /// Runs a task on the thread. Responses must be read there, because connections belong to the runtime that opened them.
    pub fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> tokio::task::JoinHandle<T> {
        self.runtime.spawn(task)
    }

    /// Runs a function that reads files. The threads for this are not shared with the rest of the service.
    pub fn spawn_blocking<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> tokio::task::JoinHandle<T> {
        self.runtime.spawn_blocking(read)
    }

    /// Records bytes received for a large response.
    pub(super) fn received(&self, bytes: usize) {
        self.received.fetch_add(bytes, Ordering::Relaxed);
    }
}
