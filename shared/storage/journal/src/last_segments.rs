//! Reads the last segments that members have written before they stopped. A service may not have examined their samples any more.

use crate::error::Result;
use crate::segment::{self, Segment};
use crate::storage::{key, log_folder};
use crate::timing::elapsed;
use crate::{Journal, compute};
use farview_head::Head;
use farview_model::Slots;
use std::time::Duration;

/// The end of a log has the segments of this time.
const LAST_TIME: Duration = Duration::from_mins(1);
/// It also has at least this many. While the bucket is away, time passes in which a service cannot store what it has found.
const LAST_SEGMENTS: usize = 40;

impl Journal {
    /// Calls `examine` for each segment at the end of a log that has a sample which was older than `min_age`. It gets the series, and the time
    /// of the segment's creation in ms. Logs of running peers are left out, and so are those that were closed before the start of this member.
    ///
    /// # Errors
    /// [`JournalError`](crate::JournalError) if the bucket fails.
    pub async fn examine_last_segments(&self, min_age: Duration, mut examine: impl FnMut(&Head, i64)) -> Result<()> {
        let state = self.catalog.state();
        let peers = self.peers.members();
        let cuts = state.cuts.values().filter(|cut| cut.closed.is_none_or(|time| time >= self.opening.since));
        let logs = cuts.flat_map(|cut| &cut.logs).filter(|(_, writer)| peers.iter().all(|(name, _)| name != *writer));
        for folder in Vec::from_iter(logs.map(|(log, _)| log_folder(*log))) {
            for &(number, created) in last_of(&self.storage.list(&folder).await?) {
                let object = self.storage.get(&key(&folder, number)).await?.unwrap_or_default();
                // The reader reports a segment that is damaged or deleted.
                if segment::first_time(&object).is_some_and(|first| elapsed(first, created) >= min_age)
                    && let Some(series) = compute(move || series_of(&object)).await
                {
                    examine(&series, created);
                }
            }
        }
        Ok(())
    }
}

/// Returns the end of a log, given the numbers of its objects and the times of their creation.
fn last_of(listing: &[(u64, i64)]) -> &[(u64, i64)] {
    // The last object may be an end marker, which can be much newer than the segments.
    let Some([(_, newest), _]) = listing.last_chunk() else { return listing };
    let earlier = listing.partition_point(|(_, created)| elapsed(*created, *newest) > LAST_TIME);
    &listing[earlier.min(listing.len().saturating_sub(LAST_SEGMENTS))..]
}

fn series_of(object: &[u8]) -> Option<Head> {
    let Segment::Records(records) = segment::decode(object).ok()? else { return None };
    let series = Head::new(0);
    series.add(0, &records, Slots::ALL).ok()?;
    Some(series)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_log_has_a_minute_of_segments_and_reaches_back_beyond_an_outage() {
        let log = |times: Vec<i64>| Vec::from_iter((1..).zip(times));
        let busy = || (0..1_000).map(|number| number * 250);
        let hour = 3_600_000;
        assert_eq!(last_of(&log(busy().chain([hour]).collect())).len(), 242);
        assert_eq!(last_of(&log(busy().chain([hour, hour + 250]).collect())).len(), LAST_SEGMENTS);
        assert_eq!(last_of(&log(vec![0])).len(), 1);
    }
}
