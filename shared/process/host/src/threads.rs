//! Threads that compute and wait for tasks in between.
//!
//! A simulated clock must stand still while such a thread computes, and go on while it waits. Threads that never wait for a timer or for the
//! network can use [`compute`].

use crate::{pool, simulation};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;
use std::task::Poll;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::oneshot;
use tokio::task::JoinError;

/// Returns the task for a function, and the future of its result. A panic continues in this future.
fn prepare<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> (pool::Task, impl Future<Output = T>) {
    let (sender, receiver) = oneshot::channel();
    let task: pool::Task = Box::new(move |finished| {
        let result = catch_unwind(AssertUnwindSafe(work));
        finished();
        drop(sender.send(result));
    });
    let result = async {
        match receiver.await {
            Ok(result) => result.unwrap_or_else(|panic| resume_unwind(panic)),
            // The runtime is shutting down.
            Err(_) => std::future::pending().await,
        }
    };
    (task, result)
}

fn start(task: pool::Task) {
    // The paused clock of a test waits only for the threads of Tokio.
    let is_test = Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread;
    if let Some(task) = if is_test { Some(task) } else { pool::start(task) } {
        tokio::task::spawn_blocking(|| task(&|| ()));
    }
}

/// Starts a function that does not wait for tasks on another thread. The caller limits the number of these threads.
pub fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> impl Future<Output = T> {
    let (task, result) = prepare(work);
    start(task);
    result
}

/// Runs a function that reads files or computes for long, outside of the threads that serve connections. Tokio limits the number of these threads.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => resume_unwind(panic),
        // The runtime is shutting down.
        Err(Err(_)) => std::future::pending().await,
    }
}

/// Like [`compute`], for a function that may call [`wait`].
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> impl Future<Output = T> {
    let (task, result) = prepare(work);
    match simulation() {
        Some(simulation) => drop(tokio::spawn(simulation.run_thread(Box::new(|| task(&|| ()))))),
        None => start(task),
    }
    result
}

/// Blocks the thread until a future is ready. The future must not need a runtime, as is the case for receivers of channels.
pub fn wait<T>(future: impl Future<Output = T>) -> T {
    let Some(simulation) = simulation() else { return futures::executor::block_on(future) };
    let mut future = pin!(future);
    let mut output = None;
    simulation.wait(&mut |context| {
        output = Some(std::task::ready!(future.as_mut().poll(context)));
        Poll::Ready(())
    });
    output.expect("the future is ready")
}
