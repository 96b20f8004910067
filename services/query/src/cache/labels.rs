//! Answers a request for labels or series. The answer for a time range is the union of those for its pieces.

use super::entry::Entry;
use super::storage::Storage;
use super::{Cache, Status};
use crate::endpoints::timeline::Timeline;
use crate::evaluate::listing::{Found, Listing};
use crate::request::QueryRun;
use farview_host::blocking;
use farview_model::{Series, TimeRange};
use farview_storeapi::StoreError;
use farview_storeapi::fingerprints::FingerprintsRequest;
use futures::future::try_join_all;
use std::sync::Arc;

/// The cached piece of a range that moves begins and ends at multiples of this duration, in ms. It is that of a block.
const ALIGNMENT: i64 = 7_200_000;
/// Minimum length of such a piece, in ms. A shorter one saves less than the requests for the other two pieces cost.
const MIN_PIECE: i64 = 4 * ALIGNMENT;

/// Returns the piece of a range to keep. Data after `newest` and within `unsettled` may change.
fn piece(range: TimeRange, unsettled: &[TimeRange], newest: i64) -> Option<TimeRange> {
    let until = unsettled.iter().map(|one| one.mint.saturating_sub(1)).fold(newest, i64::min);
    if range.maxt <= until {
        return Some(range);
    }
    // A request without a start has no first piece.
    let mint = if range.mint > 0 { range.mint.saturating_add((-range.mint).rem_euclid(ALIGNMENT)) } else { range.mint };
    let maxt = until.checked_sub((until + 1).rem_euclid(ALIGNMENT))?;
    (maxt.saturating_sub(mint) >= MIN_PIECE - 1).then_some(TimeRange::new(mint, maxt))
}

impl Cache {
    /// Answers a request. `bypass` is a reason not to use the cache.
    pub(crate) async fn list(
        &self,
        run: &Arc<QueryRun>,
        listing: &Listing,
        range: TimeRange,
        bypass: Option<&'static str>,
    ) -> Result<(Found, Status), StoreError> {
        let status = match (&self.labels, bypass) {
            (None, _) => Status::Off,
            (Some(_), Some(reason)) => Status::Bypass(reason),
            (Some(storage), None) => {
                let request = FingerprintsRequest { range, selectors: listing.selectors.clone(), labels_only: true };
                match self.timeline(run, &request).await {
                    Ok(timeline) => match piece(range, &timeline.unsettled(range), storage.newest()) {
                        Some(piece) => {
                            return self.list_pieces(storage, run, listing, (&request, &timeline), piece).await;
                        }
                        None => Status::Bypass("too little of the time range is settled"),
                    },
                    Err(reason) => Status::Bypass(reason),
                }
            }
        };
        Ok((listing.read(&self.engine.fanout, run, range).await?, status))
    }

    async fn list_pieces(
        &self,
        storage: &Storage,
        run: &Arc<QueryRun>,
        listing: &Listing,
        (request, timeline): (&FingerprintsRequest, &Timeline),
        piece: TimeRange,
    ) -> Result<(Found, Status), StoreError> {
        let range = request.range;
        let fanout = &self.engine.fanout;
        let digest = timeline.digest(piece);
        let key = self.keys(run, format_args!("{listing:?}"))(&format!("{}..{}", piece.mint, piece.maxt));
        let before = (range.mint < piece.mint).then(|| TimeRange::new(range.mint, piece.mint - 1));
        let after = (piece.maxt < range.maxt).then(|| TimeRange::new(piece.maxt + 1, range.maxt));
        let others = try_join_all(before.into_iter().chain(after).map(|range| listing.read(fanout, run, range)));
        let own = async {
            let (mut entries, mut held) =
                storage.get(std::slice::from_ref(&key), &run.budget, |entry| entry.has_digest(digest)).await;
            if let Some((entry, memory)) = entries.pop().flatten().zip(held.pop())
                && let Some(found) =
                    blocking(move || Some(Found::complete(entry.series(1)?, entry.values, memory))).await
            {
                self.record_use(run, &listing.selectors);
                return Ok((found, if piece == range { Status::Hit } else { Status::Partial }));
            }
            let mut found = listing.read(fanout, run, piece).await?;
            if let Some(digest) = digest.filter(|_| found.notes.complete)
                && let Ok(after) = self.timeline(run, request).await
                && after.digest(piece) == Some(digest)
            {
                let storage = storage.clone();
                let key = key.clone();
                let keep = move || {
                    let series =
                        found.series.iter().map(|labels| Series { labels: labels.clone(), ..Series::default() });
                    let mut entry = Entry::new(piece, 1, digest, series);
                    entry.values = found.values.iter().cloned().collect();
                    storage.put([(key, entry)].into_iter());
                    found
                };
                found = blocking(keep).await;
            }
            Ok((found, Status::Miss))
        };
        let ((found, status), others) = tokio::try_join!(own, others)?;
        Ok((others.into_iter().fold(found, Found::union), status))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_piece_of_a_moving_range_stays_the_same() {
        let hour = ALIGNMENT / 2;
        let range = TimeRange::new;
        let head = [range(25 * hour, i64::MAX)];
        for moved in [1, hour, 2 * hour] {
            assert_eq!(piece(range(moved, 26 * hour + moved), &head, 99 * hour), Some(range(2 * hour, 24 * hour - 1)));
        }
        assert_eq!(piece(TimeRange::ALL, &[], 9 * hour), Some(range(i64::MIN, 8 * hour - 1)));
        assert_eq!(piece(range(5, 9), &[], 9), Some(range(5, 9)));
        assert_eq!(piece(range(20 * hour, 26 * hour), &head, 99 * hour), None);
        assert_eq!(piece(TimeRange::ALL, &[TimeRange::ALL], 9), None);
    }
}
