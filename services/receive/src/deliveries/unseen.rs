//! Keeps the late scrapes that were accepted while no member looked for [backlogs](super::newcomers): just before a member stopped, and while
//! this one started. Its loaded series do not show when their samples have arrived.
//!
//! For example, a new agent delivers ten minutes of scrapes at 12:00:00, and the only receiver is killed at once. The last segment of its log
//! was created at 12:00:00, and has a scrape of 11:50. The next process treats that scrape as newly arrived.

use super::targets::{ScrapeSeries, Target};
use super::times::QUEUE_SPREAD;
use farview_head::Head;
use farview_head::record::SeriesId;
use farview_model::{Labels, Slots};
use std::collections::HashMap;
use std::time::Duration;

/// Time within which a running member has examined a request, and has stored its findings.
pub(super) const EXAMINED_WITHIN: Duration = Duration::from_secs(10);
/// Maximum number of series.
const MAX_SERIES: usize = 500_000;

/// The oldest unseen scrape of a series. Times are in ms.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct UnseenScrape {
    pub(super) time: i64,
    pub(super) arrived: i64,
}

/// By the hash of the external labels, and the series.
#[derive(Default)]
pub(super) struct Unseen(HashMap<(u64, SeriesId), UnseenScrape>);

impl Unseen {
    pub(super) fn add(&mut self, external: &Labels, series: SeriesId, scrape: UnseenScrape) {
        if scrape.arrived - scrape.time >= QUEUE_SPREAD {
            self.insert((external.hash64(), series), scrape);
        }
    }

    /// Adds the scrapes of a segment that was created at a time, in ms.
    pub(super) fn add_segment(&mut self, segment: &Head, arrived: i64) {
        for stream in segment.streams() {
            let found = ScrapeSeries::select(&stream, Slots::ALL);
            for series in found.targets(arrived).flat_map(|target| target.in_each_series()).flatten() {
                self.add(stream.external(), series.series.id(), UnseenScrape { time: series.first(), arrived });
            }
        }
    }

    pub(super) fn extend(&mut self, other: Self) {
        for (key, scrape) in other.0 {
            self.insert(key, scrape);
        }
    }

    fn insert(&mut self, key: (u64, SeriesId), scrape: UnseenScrape) {
        if self.0.len() < MAX_SERIES {
            self.0.entry(key).and_modify(|known| *known = scrape.min(*known)).or_insert(scrape);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns that of a target, as [one of its series](Target::in_each_series) shows it.
    pub(super) fn of(&self, series: &Target<'_>) -> Option<UnseenScrape> {
        self.0.get(&(series.stream.external().hash64(), series.series.id())).copied()
    }
}
