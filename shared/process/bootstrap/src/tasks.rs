//! Background tasks of a service.

use std::future::Future;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The background tasks of a service, which are stopped together. Cheap to clone.
#[derive(Debug, Clone)]
pub struct TaskGroup {
    tracker: TaskTracker,
    token: CancellationToken,
    failures: mpsc::UnboundedSender<anyhow::Error>,
}

impl TaskGroup {
    /// Creates a group. The receiver gets the errors of its tasks.
    pub fn new() -> (Self, mpsc::UnboundedReceiver<anyhow::Error>) {
        let (failures, failed) = mpsc::unbounded_channel();
        (Self { tracker: TaskTracker::new(), token: CancellationToken::new(), failures }, failed)
    }

    /// Returns a token that is cancelled when tasks should stop, which is after the servers have stopped.
    pub fn token(&self) -> CancellationToken {
        self.token.child_token()
    }

    /// Starts a task. `name` is used in logs and errors.
    ///
    /// The task should end soon after its token is cancelled. If it returns an error or panics, the service shuts down
    /// with that error, because without a task such as the endpoint refresh, it would continue to answer with outdated
    /// data.
    pub fn spawn<F>(&self, name: &'static str, task: impl FnOnce(CancellationToken) -> F)
    where
        F: Future<Output = anyhow::Result<()>> + Send + 'static,
    {
        let work = tokio::spawn(task(self.token()));
        let failures = self.failures.clone();
        self.tracker.spawn(async move {
            let error = match work.await {
                Ok(Ok(())) => return,
                Ok(Err(e)) => e.context(format!("background task {name}")),
                Err(e) if e.is_cancelled() => return,
                Err(_) => anyhow::anyhow!("background task {name} panicked"),
            };
            // Sending fails if the service is already stopping. The error is not needed then.
            let _ = failures.send(error);
        });
    }

    /// Stops all tasks and waits for them for at most `patience`. Returns whether all have ended.
    pub(crate) async fn stop(&self, patience: Duration) -> bool {
        self.token.cancel();
        self.tracker.close();
        tokio::time::timeout(patience, self.tracker.wait()).await.is_ok()
    }
}
