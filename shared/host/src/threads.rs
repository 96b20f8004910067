//! Threads that compute and wait for tasks in between.
//!
//! A simulated clock must stand still while such a thread computes, and go on while it waits. Threads that never wait for a timer or for the
//! network can use Tokio's `spawn_blocking`.

use crate::simulation;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;
use std::task::Poll;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// Runs a function that may call [`wait`] on a blocking thread of the runtime.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    let Some(simulation) = simulation() else { return tokio::task::spawn_blocking(work) };
    let (sender, result) = oneshot::channel();
    let thread = simulation.run_thread(Box::new(move || drop(sender.send(catch_unwind(AssertUnwindSafe(work))))));
    tokio::spawn(async move {
        thread.await;
        result.await.expect("the thread has run").unwrap_or_else(|panic| resume_unwind(panic))
    })
}

/// Runs a function that may call [`wait`] on a new thread.
///
/// # Errors
/// If the system cannot create the thread.
pub fn spawn_thread(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    if simulation().is_some() {
        spawn_blocking(work);
        return Ok(());
    }
    std::thread::Builder::new().name(name.to_owned()).spawn(work).map(drop)
}

/// Blocks the thread until a future is ready. The future must not need a runtime, as is the case for receivers of channels.
pub fn wait<T>(future: impl Future<Output = T>) -> T {
    let Some(simulation) = simulation() else { return futures::executor::block_on(future) };
    let (mut future, mut output) = (pin!(future), None);
    simulation.wait(&mut |context| {
        output = Some(std::task::ready!(future.as_mut().poll(context)));
        Poll::Ready(())
    });
    output.expect("the future is ready")
}
