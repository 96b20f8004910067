//! Reads from the volume of Thanos since when each sender has scraped, so that a steady one stays steady after the move.

use super::Deliveries;
use super::rhythm::STEADY_AFTER;
use super::targets::OF_SCRAPES;
use super::times::MAX_INTERVAL;
use farview_localblock::{BlockId, LocalBlock};
use farview_model::{Labels, METRIC_NAME, Matcher, Samples, TimeRange, is_stale_nan};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Time before the start of the receiver from which scrapes are read, in ms.
const READ_FOR: i64 = STEADY_AFTER + 3 * MAX_INTERVAL;

/// The times of the scrapes of each sender, in ms.
type ScrapeTimes = BTreeMap<Labels, BTreeSet<i64>>;

impl Deliveries {
    /// Reads the recent scrapes in the TSDBs of Thanos, each with the external labels of its new samples. It blocks the thread.
    pub(crate) fn read_volume(&self, tsdbs: &[(PathBuf, Labels)], now: i64) {
        let mut all = ScrapeTimes::new();
        for (folder, external) in tsdbs.iter().filter(|_| self.sender_labels.is_some()) {
            let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
            for block in entries.filter(|entry| entry.file_name().to_string_lossy().parse::<BlockId>().is_ok()) {
                // The upload reports a damaged block.
                drop(self.read_block(&block.path(), external, TimeRange::new(now - READ_FOR, now), &mut all));
            }
        }
        let last_run = |(sender, times): (Labels, BTreeSet<i64>)| {
            let times = Vec::from_iter(times);
            let run = times.chunk_by(|a, b| b - a <= MAX_INTERVAL).next_back()?;
            Some((sender, TimeRange::new(run[0], run[run.len() - 1])))
        };
        *self.at_thanos.lock() = all.into_iter().filter_map(last_run).collect();
    }

    fn read_block(
        &self,
        path: &Path,
        external: &Labels,
        range: TimeRange,
        all: &mut ScrapeTimes,
    ) -> anyhow::Result<()> {
        if !farview_localblock::BlockMeta::read(path)?.range().overlaps(range) {
            return Ok(());
        }
        let block = LocalBlock::open_of_prometheus(path)?;
        let mut samples = Samples::default();
        for metric in OF_SCRAPES {
            for series in block.series(&[Matcher::equal(METRIC_NAME, metric)], range, usize::MAX)? {
                samples.clear();
                for chunk in block.chunks(&series)?.iter().filter_map(|chunk| chunk.raw()) {
                    chunk.decode(range, &mut samples)?;
                }
                let scrapes =
                    samples.timestamps.iter().zip(&samples.values).filter(|(_, value)| !is_stale_nan(**value));
                // Whole seconds keep the set small.
                let times = scrapes.map(|(time, _)| time / 1_000 * 1_000);
                all.entry(self.sender(external, series.labels.iter())).or_default().extend(times);
            }
        }
        Ok(())
    }

    /// Returns the time of the first scrape of a sender that has gone on here after Thanos. `last_scrape` is its newest one. Times are in ms.
    pub(super) fn first_scrape_at_thanos(&self, sender: &Labels, last_scrape: i64) -> Option<i64> {
        let times = *self.at_thanos.lock().get(sender)?;
        // Later, the series in memory show whether it is steady.
        (last_scrape - times.maxt < READ_FOR).then_some(times.mint)
    }
}
