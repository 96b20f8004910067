//! Keeps what the members have found out in the bucket: the late backlogs, and the [divided times](crate::thanos_peers::ThanosPeers).

use crate::receiver::Receiver;
use farview_objstore::Bucket;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time between two checks for new findings, and between two attempts.
const INTERVAL: Duration = Duration::from_secs(2);
/// Time between two reads while old samples arrive, or may arrive at another member.
const REFRESH_INTERVAL: Duration = Duration::from_secs(20);

/// Reads and stores the findings in the folder of the journal. Does not return.
pub(crate) async fn keep(receiver: Arc<Receiver>, folder: Bucket) {
    tokio::join!(store(&receiver, &folder), read_last_segments(&receiver));
}

/// Stores the findings of this member. Reads those of the others whenever it gets other slots, while old samples arrive, and
/// while it announces a gap.
async fn store(receiver: &Receiver, folder: &Bucket) {
    let Receiver { journal, deliveries, thanos_peers, rules, .. } = receiver;
    let mut read_for = None;
    let mut synced = Instant::now();
    loop {
        let slots = Some(journal.slots());
        let has_other_slots = slots != read_for;
        let mut results = Vec::new();
        let needs_news = || deliveries.has_old_samples() || !deliveries.recent_gaps(journal.now()).is_empty();
        let is_outdated = synced.elapsed() >= REFRESH_INTERVAL && needs_news();
        if rules.tenants.flags.expects_senders && (has_other_slots || is_outdated || !deliveries.late.is_stored()) {
            synced = Instant::now();
            results.push(deliveries.late.sync(folder, journal.now()).await);
        }
        if let Some(peers) = thanos_peers.as_ref().filter(|peers| has_other_slots || !peers.is_stored()) {
            results.push(peers.sync(folder, journal.now()).await);
        }
        match results.into_iter().find_map(Result::err) {
            // The journal reports that its bucket fails.
            Some(_) if journal.has_trouble() => {}
            Some(error) => tracing::warn!(%error, "cannot read or write the findings of the receivers, retrying"),
            None => read_for = slots,
        }
        sleep(INTERVAL).await;
    }
}

/// Examines the last requests of the members that have stopped, when this one has their findings and its first slots.
async fn read_last_segments(Receiver { journal, deliveries, .. }: &Receiver) {
    deliveries.late.read.wait().await;
    loop {
        sleep(INTERVAL).await;
        if !journal.slots().is_empty() {
            let Err(error) = deliveries.read_last_segments(journal).await else { return };
            tracing::debug!(%error, "cannot read the last segments of the journal, retrying");
        }
    }
}
