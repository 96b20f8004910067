//! Reports wrong clocks. The journal uses the clock of the bucket. A folder has none, so its members depend on their own clocks.

use crate::Journal;
use std::time::Duration;
use tokio::time::sleep;

/// Difference between two clocks from which it is reported, in ms.
const MAX_DIFFERENCE: u64 = 60_000;
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

impl Journal {
    /// Describes the difference between the clock of this member and that of the bucket or another member, if it is large.
    pub(crate) fn clock_problem(&self) -> Option<String> {
        let bucket = self.storage.ahead();
        let member = self.catalog.state().time.saturating_sub(self.now()).max(0);
        let (ahead, other) = [(bucket, "the bucket"), (member, "the member that last wrote to the catalog")]
            .into_iter()
            .find(|(ahead, _)| ahead.unsigned_abs() >= MAX_DIFFERENCE)?;
        let minutes = (ahead.unsigned_abs() + 30_000) / 60_000;
        let side = if ahead > 0 { "behind" } else { "ahead of" };
        Some(format!("the clock of {} is {minutes} min {side} that of {other}; synchronise the clocks", self.name))
    }

    pub(crate) async fn watch_clocks(&self) {
        let mut was_wrong = false;
        loop {
            let problem = self.clock_problem();
            if let Some(problem) = problem.as_ref().filter(|_| !was_wrong) {
                tracing::warn!("{problem}");
            }
            was_wrong = problem.is_some();
            sleep(CHECK_INTERVAL).await;
        }
    }
}
