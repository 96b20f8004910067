//! Repeats failed requests, as Thanos' query frontend does.

use super::error::ApiError;
use crate::request::QueryRun;
use farview_model::ErrorKind;
use std::time::Duration;

/// Pause before the first retry. It doubles up to [`MAX_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// Decides whether a failed request is repeated.
pub(crate) struct Retries {
    left: u32,
    pause: Duration,
}

impl Retries {
    pub(crate) fn new(max: u32) -> Self {
        Self { left: max, pause: FIRST_PAUSE }
    }

    /// Waits until the next attempt.
    ///
    /// # Errors
    /// Returns `error` if there is none. Limits, timeouts and a full queue are not retried, because that would add to the load.
    pub(crate) async fn wait(&mut self, run: &QueryRun, error: ApiError) -> Result<(), ApiError> {
        let may_pass = error.kind == ErrorKind::Unavailable && error.retry_after.is_none();
        if !may_pass || self.left == 0 || run.remaining() < 2 * self.pause {
            return Err(error);
        }
        tokio::time::sleep(self.pause).await;
        (self.left, self.pause) = (self.left - 1, MAX_PAUSE.min(2 * self.pause));
        Ok(())
    }
}
