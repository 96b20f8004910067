//! Threads for work that needs much CPU time, so that it does not delay connections.

use tokio::sync::Semaphore;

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
    let turn = TURNS.acquire().await;
    let span = tracing::Span::current();
    farview_host::compute(move || {
        let _turn = turn;
        span.in_scope(work)
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use futures::future::join_all;
    use std::collections::HashSet;
    use std::panic::AssertUnwindSafe;
    use std::sync::{Arc, Barrier};
    use std::thread::ThreadId;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn tasks_run_at_the_same_time_and_a_panic_reaches_the_caller() {
        let barrier = Arc::new(Barrier::new(8));
        let meet = |barrier: Arc<Barrier>| elsewhere(move || (barrier.wait(), std::thread::current().id()).1);
        assert_eq!(HashSet::<ThreadId>::from_iter(join_all(vec![barrier; 8].into_iter().map(meet)).await).len(), 8);
        assert!(AssertUnwindSafe(elsewhere(|| panic!("expected"))).catch_unwind().await.is_err());
        assert_eq!(elsewhere(|| 1).await, 1);
    }
}
