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

/// Maximum number of series.
const MAX_SERIES: usize = 500_000;

/// The unseen scrapes of a series. Times are in ms.
#[derive(Clone, Copy)]
pub(super) struct UnseenScrapes {
    pub(super) oldest: i64,
    pub(super) last_arrival: i64,
    pub(super) longest_delay: i64,
}

impl UnseenScrapes {
    fn union(self, other: Self) -> Self {
        Self {
            oldest: self.oldest.min(other.oldest),
            last_arrival: self.last_arrival.max(other.last_arrival),
            longest_delay: self.longest_delay.max(other.longest_delay),
        }
    }
}

/// By the hash of the external labels, and the series.
#[derive(Default)]
pub(super) struct Unseen(HashMap<(u64, SeriesId), UnseenScrapes>);

impl Unseen {
    /// Adds the scrapes of a series from the time `oldest` on, unless they were on time. Times are in ms.
    pub(super) fn add(&mut self, external: &Labels, series: SeriesId, oldest: i64, arrived: i64) {
        let scrapes = UnseenScrapes { oldest, last_arrival: arrived, longest_delay: arrived - oldest };
        if scrapes.longest_delay >= QUEUE_SPREAD {
            self.insert((external.hash64(), series), scrapes);
        }
    }

    /// Adds the scrapes of a segment that was created at the time `arrived`, except for the history. Times are in ms.
    pub(super) fn add_segment(&mut self, segment: &Head, history_until: i64, arrived: i64) {
        for stream in segment.streams() {
            let found = ScrapeSeries::select(&stream, Slots::ALL);
            let all = found.targets(arrived).flat_map(|target| target.in_each_series()).flatten();
            for series in all.filter(|series| series.last() >= history_until) {
                self.add(stream.external(), series.series.id(), series.first().max(history_until), arrived);
            }
        }
    }

    pub(super) fn extend(&mut self, other: Self) {
        for (key, scrapes) in other.0 {
            self.insert(key, scrapes);
        }
    }

    fn insert(&mut self, key: (u64, SeriesId), scrapes: UnseenScrapes) {
        if self.0.len() < MAX_SERIES {
            self.0.entry(key).and_modify(|known| *known = known.union(scrapes)).or_insert(scrapes);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns those of a target, as [one of its series](Target::in_each_series) shows it.
    pub(super) fn of(&self, series: &Target<'_>) -> Option<UnseenScrapes> {
        self.0.get(&(series.stream.external().hash64(), series.series.id())).copied()
    }
}
