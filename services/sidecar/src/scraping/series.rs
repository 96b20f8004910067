//! Computes a digest of the series that each target has in a time range.
//!
//! Two replicas can get different series from the same address, for example from two pods behind a load balancer. Listing the series would
//! show that, but costs Prometheus more than the query. The sidecar therefore reads them from the files: from the indexes of the blocks, and
//! from the write-ahead log. It reads the log when the first request needs it, and keeps 24 bytes for each series.
//!
//! The invariant: a digest covers at least the series with a sample in the time range. A further series only makes a query read both replicas.

use crate::timeline::{HeadState, Timeline, View};
use farview_model::{Labels, METRIC_NAME, Matcher, TimeRange, is_stale_nan};
use farview_prometheus::{WalEntry, WalTail};
use farview_storeapi::inventory::TargetDigest;
use hashbrown::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// Time for which a request waits for the log. The reading goes on afterwards, so that a later request finds the result.
const LOG_WAIT: Duration = Duration::from_secs(1);
/// Number of consecutive series whose places are stored together. Prometheus numbers its series without gaps.
const PAGE: u64 = 64;
/// Number of series that are read from a block at once.
const BATCH: usize = 1_024;
/// Time for which a log that cannot be read is left alone.
const RETRY_AFTER: Duration = Duration::from_mins(5);

/// The hashes of series, by their job and instance.
type Hashes = HashMap<[String; 2], Vec<u64>>;

/// A series in the log.
#[derive(Clone, Copy)]
struct Series {
    hash: u64,
    /// The position in [`Index::targets`].
    target: u32,
    /// The Unix time of its last sample, rounded up to seconds.
    last: u32,
}

/// The position of a metric in [`Index::series`], and that of a series within the metric.
type Place = [u32; 2];
const UNKNOWN: Place = [u32::MAX; 2];

/// The series in the log.
#[derive(Default)]
struct Index {
    metrics: HashMap<String, u32>,
    targets: Vec<[String; 2]>,
    target_numbers: HashMap<[String; 2], u32>,
    series: Vec<Vec<Series>>,
    places: HashMap<u64, Box<[Place; PAGE as usize]>>,
    /// The times of the last samples of series whose labels are not in the log. They may belong to any metric.
    unnamed: HashMap<u64, u32>,
}

fn seconds(millis: i64) -> u32 {
    (millis.saturating_add(999) / 1_000).clamp(1, u32::MAX.into()) as u32
}

fn target_of(labels: &Labels) -> [String; 2] {
    ["job", "instance"].map(|name| labels.get(name).unwrap_or_default().to_owned())
}

impl Index {
    fn apply(&mut self, entry: WalEntry<'_>) {
        match entry {
            WalEntry::Series(number, labels) => self.add_series(number, labels),
            WalEntry::Sample(_, _, Some(value)) if is_stale_nan(value) => {}
            WalEntry::Sample(number, t, _) | WalEntry::Histogram(number, t, _) => self.add_sample(number, t),
            WalEntry::Deletion(_) => {}
        }
    }

    fn add_series(&mut self, number: u64, labels: &[(&[u8], &[u8])]) {
        let texts = labels.iter().map(|(name, value)| str::from_utf8(name).ok().zip(str::from_utf8(value).ok()));
        let Some(labels) = texts.collect::<Option<Vec<_>>>().and_then(Labels::from_sorted) else { return };
        let metric = *self.metrics.entry_ref(labels.metric_name()).or_insert_with(|| {
            self.series.push(Vec::new());
            self.series.len() as u32 - 1
        });
        let target = *self.target_numbers.entry(target_of(&labels)).or_insert_with_key(|target| {
            self.targets.push(target.clone());
            self.targets.len() as u32 - 1
        });
        let of_metric = &mut self.series[metric as usize];
        let page = self.places.entry(number / PAGE).or_insert_with(|| Box::new([UNKNOWN; _]));
        page[(number % PAGE) as usize] = [metric, of_metric.len() as u32];
        of_metric.push(Series { hash: labels.hash64(), target, last: self.unnamed.remove(&number).unwrap_or(0) });
    }

    fn add_sample(&mut self, number: u64, t: i64) {
        let last = match self.places.get(&(number / PAGE)).map_or(UNKNOWN, |page| page[(number % PAGE) as usize]) {
            UNKNOWN => self.unnamed.entry(number).or_default(),
            [metric, at] => &mut self.series[metric as usize][at as usize].last,
        };
        *last = seconds(t).max(*last);
    }

    /// Returns the series of some metrics that have a sample since a time in ms, unless the log lacks the labels of such a series.
    fn hashes(&self, metrics: &[String], since: i64) -> Option<Hashes> {
        let since = seconds(since);
        if self.unnamed.values().any(|last| *last >= since) {
            return None;
        }
        let mut by_target = vec![Vec::new(); self.targets.len()];
        let all = metrics.iter().filter_map(|name| self.metrics.get(name)).flat_map(|at| &self.series[*at as usize]);
        all.filter(|series| series.last >= since).for_each(|one| by_target[one.target as usize].push(one.hash));
        let found = self.targets.iter().zip(by_target).filter(|(_, hashes)| !hashes.is_empty());
        Some(found.map(|(target, hashes)| (target.clone(), hashes)).collect())
    }
}

/// The result of reading the log.
#[derive(Default)]
enum Log {
    #[default]
    Unread,
    Read(HeadState, WalTail, Box<Index>),
    Failed(std::time::Instant),
}

impl Log {
    /// Reads to the end of the log. After a new block, it begins again, so that ended series leave the memory.
    fn update(&mut self, folder: &std::path::Path, state: HeadState) -> Option<&Index> {
        if let Self::Read(known, tail, index) = self
            && (*known != state || tail.read_entries(&mut |entry| index.apply(entry), &|| Ok(())).is_err())
        {
            *self = Self::Unread;
        }
        if matches!(self, Self::Unread) || matches!(self, Self::Failed(time) if time.elapsed() >= RETRY_AFTER) {
            let mut index = Box::<Index>::default();
            *self = match WalTail::replay(folder, &mut |entry| index.apply(entry), &|| Ok(())) {
                Ok(tail) => Self::Read(state, tail, index),
                Err(error) => {
                    tracing::info!(%error, "cannot read the series in the write-ahead log, so queries read all replicas");
                    Self::Failed(std::time::Instant::now())
                }
            };
        }
        if let Self::Read(.., index) = self { Some(index) } else { None }
    }
}

/// Reads the series of targets from the files of Prometheus.
pub(crate) struct TargetSeries {
    timeline: Arc<Timeline>,
    /// The folder of the log.
    folder: PathBuf,
    log: Arc<Mutex<Log>>,
}

impl TargetSeries {
    pub(crate) fn new(timeline: Arc<Timeline>, folder: PathBuf) -> Self {
        Self { timeline, folder, log: Arc::default() }
    }

    /// Returns the digests for some metrics, or `None` if the files may lack series.
    pub(super) async fn digests(&self, metrics: Vec<String>, range: TimeRange) -> Option<Vec<TargetDigest>> {
        let view = self.timeline.current().await;
        let mut hashes = Hashes::new();
        if range.maxt >= view.border() {
            hashes = tokio::time::timeout(LOG_WAIT, self.of_log(&view, metrics.clone(), range.mint)).await.ok()??;
        }
        farview_host::blocking(move || {
            let added = add_blocks(&mut hashes, &view, &metrics, range);
            added.inspect_err(|error| tracing::debug!(%error, "cannot read the series of a block")).ok()?;
            Some(hashes.into_iter().map(digest).collect())
        })
        .await
    }

    async fn of_log(&self, view: &View, metrics: Vec<String>, since: i64) -> Option<Hashes> {
        let state = view.head?;
        let since = since.max(view.border());
        let folder = self.folder.clone();
        let mut log = Arc::clone(&self.log).lock_owned().await;
        farview_host::blocking(move || log.update(&folder, state)?.hashes(&metrics, since)).await
    }
}

fn add_blocks(hashes: &mut Hashes, view: &View, metrics: &[String], range: TimeRange) -> anyhow::Result<()> {
    for block in view.blocks_before(i64::MAX).filter(|block| block.range.overlaps(range)) {
        let block = block.open()?;
        for metric in metrics {
            for references in block.matching(&[Matcher::equal(METRIC_NAME, metric)])?.chunks(BATCH) {
                for series in block.series_at(references, range, BATCH)? {
                    hashes.entry(target_of(&series.labels)).or_default().push(series.labels.hash64());
                }
            }
        }
        // Most series are in every block.
        hashes.values_mut().for_each(remove_duplicates);
    }
    Ok(())
}

fn remove_duplicates(hashes: &mut Vec<u64>) {
    hashes.sort_unstable();
    hashes.dedup();
}

fn digest(([job, instance], mut hashes): ([String; 2], Vec<u64>)) -> TargetDigest {
    remove_duplicates(&mut hashes);
    (job, instance, hashes.into_iter().fold(0, u64::wrapping_add))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add_series(index: &mut Index, number: u64, pod: &str) {
        let labels = [(METRIC_NAME, "m"), ("instance", "balancer"), ("pod", pod)];
        index.apply(WalEntry::Series(number, &labels.map(|(name, value)| (name.as_bytes(), value.as_bytes()))));
    }

    fn digests(index: &Index, since: i64) -> Option<Vec<TargetDigest>> {
        Some(index.hashes(&["m".to_owned()], since)?.into_iter().map(digest).collect())
    }

    #[test]
    fn replicas_that_have_swapped_their_series_differ_after_the_swap() {
        let [first, second] = [["a", "b"], ["b", "a"]].map(|pods| {
            let mut index = Index::default();
            for (number, pod) in (1..).zip(pods) {
                add_series(&mut index, number, pod);
                index.apply(WalEntry::Sample(number, number as i64 * 60_000, Some(1.0)));
            }
            index.apply(WalEntry::Sample(1, 120_000, Some(f64::from_bits(farview_model::STALE_NAN_BITS))));
            index
        });
        assert_eq!(digests(&first, 60_000), digests(&second, 60_000));
        assert_ne!(digests(&first, 61_000), digests(&second, 61_000));
    }

    #[test]
    fn there_is_no_digest_while_a_sample_has_no_labels() {
        let mut index = Index::default();
        index.apply(WalEntry::Sample(7, 60_000, Some(1.0)));
        assert_eq!([digests(&index, 0), digests(&index, 61_000)], [None, Some(Vec::new())]);
        add_series(&mut index, 7, "a");
        assert_eq!(digests(&index, 0).unwrap().len(), 1);
    }
}
