//! Snapshots: copies of the memory in the bucket, with which a member need not read hours of segments if no other owner is running.
//!
//! A snapshot has what an owner would export for one cut and slot. The segments have the same samples, so a snapshot may be old, missing or
//! damaged. Its key is `snapshots/<cut>/<number>`. The last four digits of the number are the slot, and the others count the periods.

use crate::catalog::Cut;
use crate::error::{JournalError, Result};
use crate::storage::{key, snapshot_folder};
use crate::timing::elapsed;
use crate::{Export, Journal, compute, segment};
use farview_model::Slots;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::sleep;

const NUMBERS_PER_PERIOD: u64 = 10_000;
/// If segments arrive less often, a cut gets its next snapshots later. Reading a few segments is cheaper than writing all slots.
const BUSY: Duration = Duration::from_secs(2);

impl Journal {
    pub(crate) async fn keep_snapshots(&self) {
        // The period and the number of segments of the last snapshots of each cut.
        let mut written: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
        let min_segments = self.timing.snapshot.div_duration_f64(BUSY) as u64;
        loop {
            sleep(self.timing.upkeep).await;
            let state = self.catalog.state();
            let progress = self.progress();
            written.retain(|cut, _| state.cuts.contains_key(cut));
            for cut in self.served(&state) {
                let period = elapsed(cut.opened, self.now()).div_duration_f64(self.timing.snapshot) as u64;
                let segments = cut.logs.keys().filter_map(|log| Some(progress.reader.positions.get(log)?.next)).sum();
                let last = written.entry(cut.number).or_default();
                if period > last.0 && segments >= last.1 + min_segments {
                    *last = (period, segments);
                    if let Err(error) = self.write_snapshots(cut, period).await {
                        tracing::warn!(cut = cut.number, %error, "cannot write a snapshot; a restart may take longer");
                    }
                }
            }
        }
    }

    /// Replaces the snapshots of the slots for which this member ranks first.
    async fn write_snapshots(&self, cut: &Cut, period: u64) -> Result<()> {
        let folder = snapshot_folder(cut.number);
        let others = self.peers.members();
        let existing = self.storage.list(&folder).await?;
        let own = Slots::owned_by(&self.name, others.iter().map(|(name, _)| name.as_str()), 1);
        for slot in own.intersection(self.slots()).iter() {
            let number = period * NUMBERS_PER_PERIOD + u64::from(slot);
            let previous = of_slot(&existing, slot);
            if previous.last() >= Some(&number) {
                continue;
            }
            let export = self.export(cut.number, slot, false).await?;
            let object = compute(move || segment::encode_snapshot(&export)).await;
            let object = object.map_err(|error| JournalError::Unavailable(error.to_string()))?;
            self.storage.create(&key(&folder, number), object).await?;
            for number in previous {
                self.storage.delete(&key(&folder, number)).await?;
            }
        }
        Ok(())
    }

    /// Reads the newest snapshot of a slot, given the listing of the cut's snapshots.
    pub(crate) async fn read_snapshot(&self, cut: u64, slot: u8, listing: &[(u64, i64)]) -> Result<Export> {
        let missing = || JournalError::Unavailable(format!("slot {slot} has no other owner and no snapshot"));
        let key = key(&snapshot_folder(cut), of_slot(listing, slot).pop().ok_or_else(missing)?);
        let object = self.storage.get(&key).await?.ok_or_else(missing)?;
        let decoded = compute(move || segment::decode_snapshot(&object)).await;
        decoded.map_err(|reason| JournalError::Damaged { key, reason: reason.to_owned() })
    }
}

fn of_slot(listing: &[(u64, i64)], slot: u8) -> Vec<u64> {
    listing.iter().map(|(number, _)| *number).filter(|number| number % NUMBERS_PER_PERIOD == u64::from(slot)).collect()
}
