//! Threads for work that needs much CPU time, so that it does not delay connections.
//!
//! The allocator keeps about 10 MiB for each thread that has processed requests. Tokio uses its blocking threads in turn, so all of them
//! would stay and have this memory. Here, the thread that has finished last gets the next task, and the others end.

use parking_lot::Mutex;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc;
use std::thread::ThreadId;
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{Semaphore, oneshot};

/// Time without a task after which a thread ends.
const MAX_IDLE: Duration = Duration::from_secs(1);

/// It calls its argument before it reports its result.
type Task = Box<dyn FnOnce(&dyn Fn()) + Send>;

/// The threads without a task, in the order in which they have finished.
static IDLE: Mutex<Vec<(ThreadId, mpsc::Sender<Task>)>> = Mutex::new(Vec::new());
/// Limits the number of threads.
static TURNS: Semaphore = Semaphore::const_new(32);

/// Runs work that does not wait for other tasks.
pub async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    // With other threads, a seed would not determine the course of the simulation.
    if cfg!(test) {
        return work();
    }
    elsewhere(work).await
}

async fn elsewhere<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let (turn, span, (sender, receiver)) = (TURNS.acquire().await, tracing::Span::current(), oneshot::channel());
    let task: Task = Box::new(move |finished| {
        let result = span.in_scope(|| catch_unwind(AssertUnwindSafe(work)));
        finished();
        drop((turn, sender.send(result)));
    });
    // The paused clock of a test waits only for the threads of Tokio.
    let left =
        if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread { Some(task) } else { start(task) };
    if let Some(task) = left {
        tokio::task::spawn_blocking(|| task(&|| ()));
    }
    match receiver.await {
        Ok(result) => result.unwrap_or_else(|panic| resume_unwind(panic)),
        // The runtime is shutting down.
        Err(_) => std::future::pending().await,
    }
}

/// Gives a task to a thread. Returns it if no thread can be started.
fn start(task: Task) -> Option<Task> {
    let idle = IDLE.lock().pop();
    let thread = idle.map(|(_, thread)| thread).unwrap_or_else(|| {
        let (sender, tasks) = mpsc::channel();
        let own = sender.clone();
        drop(std::thread::Builder::new().name("compute".to_owned()).spawn(move || serve(&own, &tasks)));
        sender
    });
    thread.send(task).err().map(|refused| refused.0)
}

fn serve(own: &mpsc::Sender<Task>, tasks: &mpsc::Receiver<Task>) {
    let id = std::thread::current().id();
    loop {
        match tasks.recv_timeout(MAX_IDLE) {
            Ok(task) => task(&|| IDLE.lock().push((id, own.clone()))),
            // If the thread is not in the list, a task is on its way.
            Err(_) if IDLE.lock().extract_if(.., |(other, _)| *other == id).next().is_some() => return,
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use futures::future::join_all;
    use std::collections::HashSet;
    use std::sync::{Arc, Barrier};

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn tasks_run_at_the_same_time_and_a_panic_reaches_the_caller() {
        let barrier = Arc::new(Barrier::new(8));
        let meet = |barrier: Arc<Barrier>| elsewhere(move || (barrier.wait(), std::thread::current().id()).1);
        assert_eq!(HashSet::<ThreadId>::from_iter(join_all(vec![barrier; 8].into_iter().map(meet)).await).len(), 8);
        assert!(AssertUnwindSafe(elsewhere(|| panic!("expected"))).catch_unwind().await.is_err());
        assert_eq!(elsewhere(|| 1).await, 1);
    }
}
