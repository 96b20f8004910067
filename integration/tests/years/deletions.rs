//! Deletes a day of pushed samples from time to time. Only the receivers and the bucket have them.

use crate::DAY;
use crate::bucket::Line;
use crate::samples::{NAMES, Sums, hour};
use crate::sender::{CLUSTER, MAX_AGE};
use crate::world::World;
use farview_block::BlockId;
use farview_block::deletions::{self, FINISHED, Request};
use farview_model::{Deletion, MatchOp, Matcher, TimeRange};

/// Time between two deletions, ms.
const INTERVAL: i64 = 9 * DAY;

fn forget(samples: &mut Sums, range: TimeRange) {
    (hour(range.mint)..=hour(range.maxt)).for_each(|hour| *samples.get_mut(hour, 1) = 0);
}

impl World {
    /// Requests the next deletion when it is time. The samples of a finished one must be in no answer.
    pub(crate) async fn delete_series(&mut self) -> anyhow::Result<()> {
        let (bucket, now) = (Line::new(&self.site.storage).bucket(), self.now());
        let finished = deletions::read(&bucket, FINISHED, &[]).await?.requests;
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
        forget(&mut self.sender.record.required, deletion.range);
        Ok(Request { id: BlockId::generate_at(now), deletion, due: now, finished: None }.write(&bucket).await?)
    }
}
