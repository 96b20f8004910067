//! Deletes a day of pushed samples from time to time. Only the receivers and the bucket have them. Some deletions are cancelled.

use crate::DAY;
use crate::bucket::Line;
use crate::samples::{NAMES, Sums, hour};
use crate::sender::{CLUSTER, MAX_AGE};
use crate::world::World;
use farview_block::BlockId;
use farview_block::deletions::{self, FINISHED, OPEN, Request};
use farview_model::{Deletion, MatchOp, Matcher, TimeRange};
use rand::RngExt;

/// Time between two deletions, ms.
const INTERVAL: i64 = 9 * DAY;

/// A deletion that will be cancelled, unless it is finished before.
pub(crate) struct Mistake {
    id: BlockId,
    /// The time of the cancellation, ms.
    noticed: i64,
    /// The samples that answers must then have again, by hour.
    required: Vec<(usize, u64)>,
}

fn forget(samples: &mut Sums, range: TimeRange) {
    (hour(range.mint)..=hour(range.maxt)).for_each(|hour| *samples.get_mut(hour, 1) = 0);
}

impl World {
    /// Requests the next deletion when it is time. The samples of a finished one must be in no answer.
    pub(crate) async fn delete_series(&mut self) -> anyhow::Result<()> {
        let bucket = Line::new(&self.site.storage).bucket();
        let now = self.now();
        let mut finished = deletions::read(&bucket, FINISHED, &[]).await?.requests;
        finished.retain(|request| !request.is_cancelled);
        finished.iter().for_each(|request| forget(&mut self.sender.record.accepted, request.deletion.range));
        self.tally.deletions = finished.len();
        if now < self.next_deletion || now > self.end {
            return Ok(());
        }
        self.next_deletion = now + INTERVAL;
        let day = (now - MAX_AGE) / DAY - 1;
        let mut matchers = vec![Matcher::equal("__name__", NAMES[1]), Matcher::equal("cluster", CLUSTER)];
        // With a detail label, the roll-ups have to be made again.
        matchers.extend((day % 2 == 0).then_some(Matcher::new(MatchOp::NotEqual, "pod", "")?));
        let deletion = Deletion { matchers, range: TimeRange::new(day * DAY, (day + 1) * DAY - 1) };
        let range = deletion.range;
        let required = &mut self.sender.record.required;
        let request = Request::new(deletion, now, now);
        self.mistake = Some(Mistake {
            id: request.id,
            // Even a short run has a cancellation.
            noticed: now + self.random.random_range(0..5 * DAY) * i64::from(self.tally.cancellations > 0),
            required: (hour(range.mint)..=hour(range.maxt)).map(|hour| (hour, required.get(hour, 1))).collect(),
        });
        forget(required, range);
        Ok(request.write(&bucket).await?)
    }

    /// Cancels the last deletion when it is time. Its samples must be in all answers again as soon as the services can know that.
    pub(crate) async fn cancel_deletion(&mut self) -> anyhow::Result<()> {
        let bucket = Line::new(&self.site.storage).bucket();
        let now = self.now();
        let is_healthy = self.services.all().all(|service| !service.is_impaired());
        let Some(mistake) = self.mistake.take_if(|mistake| mistake.noticed <= now && is_healthy) else { return Ok(()) };
        let open = deletions::read(&bucket, OPEN, &[]).await?;
        if open.reversible().any(|id| id == mistake.id) {
            farview_compact::cancel_deletion(&bucket, mistake.id).await?;
            tokio::time::sleep(crate::clock::millis(crate::MINUTE)).await;
            for (hour, sum) in mistake.required {
                *self.sender.record.required.get_mut(hour, 1) = sum;
            }
            self.tally.cancellations += 1;
        }
        Ok(())
    }
}
