//! Reads the last segments that members have written before they stopped. A service may not have examined their samples any more.

use crate::error::Result;
use crate::segment::{self, Segment};
use crate::storage::{key, log_folder};
use crate::timing::elapsed;
use crate::{Journal, compute};
use farview_head::Head;
use farview_model::Slots;
use std::time::Duration;

impl Journal {
    /// Calls `examine` with the series of each segment from the last time `within` of a log, and with the time of its creation in ms. Logs of
    /// running peers are left out, and so are those that were closed before the start of this member.
    ///
    /// # Errors
    /// [`JournalError`](crate::JournalError) if the bucket fails.
    pub async fn examine_last_segments(&self, within: Duration, mut examine: impl FnMut(&Head, i64)) -> Result<()> {
        let state = self.catalog.state();
        let peers = self.peers.members();
        let cuts = state.cuts.values().filter(|cut| cut.closed.is_none_or(|time| time >= self.opening.since));
        let logs = cuts.flat_map(|cut| &cut.logs).filter(|(_, writer)| peers.iter().all(|(name, _)| name != *writer));
        for folder in Vec::from_iter(logs.map(|(log, _)| log_folder(*log))) {
            let mut newest = None;
            for (number, created) in self.storage.list(&folder).await?.into_iter().rev() {
                if newest.is_some_and(|newest| elapsed(created, newest) > within) {
                    break;
                }
                let Some(object) = self.storage.get(&key(&folder, number)).await? else { continue };
                // An end marker can be much newer than the segments. The reader reports a damaged segment.
                if let Some(series) = compute(move || series_of(&object)).await {
                    newest.get_or_insert(created);
                    examine(&series, created);
                }
            }
        }
        Ok(())
    }
}

fn series_of(object: &[u8]) -> Option<Head> {
    let Segment::Records(records) = segment::decode(object).ok()? else { return None };
    let series = Head::new(0);
    series.add(0, &records, Slots::ALL).ok()?;
    Some(series)
}
