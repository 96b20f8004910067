//! Computes a digest of the series that each target has in a time range.
//!
//! Two replicas can get different series from the same address, for example from two pods behind a load balancer. Listing the series would
//! show that, but costs Prometheus more than the query. The sidecar therefore reads them from the files: from the indexes of the blocks, and
//! from the write-ahead log. It reads the log when the first request needs it, and keeps 32 bytes for each series.
//!
//! A target has no digest unless each of its series has a sample at the time of its last `up`. Otherwise a series has ended or has its own
//! timestamps, as those of cAdvisor do. Its gaps then differ from those of `up`.
//!
//! The invariant: a digest covers at least the series with a sample in the time range. A further series only makes a query read both replicas.

use crate::timeline::{HeadState, Timeline, View};
use farview_localblock::LocalBlock;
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

/// The series of a target.
#[derive(Clone, Default)]
struct Target {
    hashes: Vec<u64>,
    /// Whether one of them lacks a sample at the last scrape.
    is_irregular: bool,
}

impl Target {
    /// Adds a series with the time of its last sample. `scrapes` are those of the series `up` with its job and instance.
    fn add(&mut self, hash: u64, last: i64, scrapes: &[i64]) {
        self.hashes.push(hash);
        self.is_irregular |= !scrapes.contains(&last);
    }

    fn remove_duplicates(&mut self) {
        self.hashes.sort_unstable();
        self.hashes.dedup();
    }
}

/// Targets by their job and instance.
type Targets = HashMap<[String; 2], Target>;

/// A series in the log.
#[derive(Clone, Copy)]
struct Series {
    hash: u64,
    /// The position in [`Index::targets`].
    target: u32,
    /// The time of its last sample that is no stale marker, in ms.
    last: i64,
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
    unnamed: HashMap<u64, i64>,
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
        of_metric.push(Series {
            hash: labels.hash64(),
            target,
            last: self.unnamed.remove(&number).unwrap_or(i64::MIN),
        });
    }

    fn add_sample(&mut self, number: u64, t: i64) {
        let last = match self.places.get(&(number / PAGE)).map_or(UNKNOWN, |page| page[(number % PAGE) as usize]) {
            UNKNOWN => self.unnamed.entry(number).or_insert(t),
            [metric, at] => &mut self.series[metric as usize][at as usize].last,
        };
        *last = t.max(*last);
    }

    /// Returns the series of some metrics that have a sample since a time in ms, unless the log lacks the labels of such a series.
    fn targets(&self, metrics: &[String], since: i64) -> Option<Targets> {
        if self.unnamed.values().any(|last| *last >= since) {
            return None;
        }
        let of_metric = |name: &str| {
            let all = self.metrics.get(name).into_iter().flat_map(|at| &self.series[*at as usize]);
            all.filter(move |series| series.last >= since)
        };
        let mut scrapes = vec![Vec::new(); self.targets.len()];
        of_metric("up").for_each(|up| scrapes[up.target as usize].push(up.last));
        let mut targets = vec![Target::default(); self.targets.len()];
        for Series { hash, target, last } in metrics.iter().flat_map(|name| of_metric(name)) {
            targets[*target as usize].add(*hash, *last, &scrapes[*target as usize]);
        }
        let found = self.targets.iter().zip(targets).filter(|(_, target)| !target.hashes.is_empty());
        Some(found.map(|(name, target)| (name.clone(), target)).collect())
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
        let mut targets = Targets::new();
        if range.maxt >= view.border() {
            targets = tokio::time::timeout(LOG_WAIT, self.of_log(&view, metrics.clone(), range.mint)).await.ok()??;
        }
        farview_host::blocking(move || {
            let added = add_blocks(&mut targets, &view, &metrics, range);
            added.inspect_err(|error| tracing::debug!(%error, "cannot read the series of a block")).ok()?;
            Some(targets.into_iter().map(digest).collect())
        })
        .await
    }

    async fn of_log(&self, view: &View, metrics: Vec<String>, since: i64) -> Option<Targets> {
        let state = view.head?;
        let since = since.max(view.border());
        let folder = self.folder.clone();
        let mut log = Arc::clone(&self.log).lock_owned().await;
        farview_host::blocking(move || log.update(&folder, state)?.targets(&metrics, since)).await
    }
}

fn add_blocks(targets: &mut Targets, view: &View, metrics: &[String], range: TimeRange) -> anyhow::Result<()> {
    for block in view.blocks_before(i64::MAX).filter(|block| block.range.overlaps(range)) {
        let block = block.open()?;
        let mut scrapes: HashMap<[String; 2], Vec<i64>> = HashMap::new();
        each_series(&block, "up", range, |labels, last| scrapes.entry(target_of(labels)).or_default().push(last))?;
        for metric in metrics {
            each_series(&block, metric, range, |labels, last| {
                let name = target_of(labels);
                let scrapes = scrapes.get(&name).map_or(&[][..], Vec::as_slice);
                targets.entry(name).or_default().add(labels.hash64(), last, scrapes);
            })?;
        }
        // Most series are in every block.
        targets.values_mut().for_each(Target::remove_duplicates);
    }
    Ok(())
}

/// Calls `each` for the series of a metric that have a chunk in a time range, with the time of their last sample in the block.
fn each_series(
    block: &LocalBlock,
    metric: &str,
    range: TimeRange,
    mut each: impl FnMut(&Labels, i64),
) -> anyhow::Result<()> {
    for references in block.matching(&[Matcher::equal(METRIC_NAME, metric)])?.chunks(BATCH) {
        for series in block.series_at(references, TimeRange::new(range.mint, i64::MAX), BATCH)? {
            if let Some((first, last)) = series.chunks.first().zip(series.chunks.last())
                && first.mint <= range.maxt
            {
                each(&series.labels, last.maxt);
            }
        }
    }
    Ok(())
}

fn digest(([job, instance], mut target): ([String; 2], Target)) -> TargetDigest {
    target.remove_duplicates();
    (job, instance, (!target.is_irregular).then(|| target.hashes.into_iter().fold(0, u64::wrapping_add)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add_series(index: &mut Index, number: u64, metric: &str, pod: &str) {
        let labels = [(METRIC_NAME, metric), ("instance", "balancer"), ("pod", pod)];
        index.apply(WalEntry::Series(number, &labels.map(|(name, value)| (name.as_bytes(), value.as_bytes()))));
    }

    fn digests(index: &Index, since: i64) -> Option<Vec<TargetDigest>> {
        Some(index.targets(&["m".to_owned()], since)?.into_iter().map(digest).collect())
    }

    /// Returns the index of a replica that has scraped a pod after one minute, and another one after two.
    fn scraped(pods: [&str; 2], age: i64) -> Index {
        let mut index = Index::default();
        add_series(&mut index, 0, "up", "all");
        for (number, pod) in (1..).zip(pods) {
            add_series(&mut index, number, "m", pod);
            index.apply(WalEntry::Sample(number, number as i64 * 60_000 - age, Some(1.0)));
            index.apply(WalEntry::Sample(0, number as i64 * 60_000, Some(1.0)));
        }
        index.apply(WalEntry::Sample(1, 120_000, Some(f64::from_bits(farview_model::STALE_NAN_BITS))));
        index
    }

    #[test]
    fn a_target_has_a_digest_only_if_all_its_series_are_in_its_last_scrape() {
        let digest = |pods, age, since| digests(&scraped(pods, age), since).unwrap()[0].2;
        assert_eq!([digest(["a", "b"], 0, 60_000), digest(["a", "b"], 5, 61_000)], [None, None]);
        assert_eq!(digest(["a", "b"], 0, 61_000).unwrap(), digest(["c", "b"], 0, 61_000).unwrap());
        assert_ne!(digest(["a", "b"], 0, 61_000).unwrap(), digest(["b", "a"], 0, 61_000).unwrap());
    }

    #[test]
    fn there_is_no_digest_while_a_sample_has_no_labels() {
        let mut index = Index::default();
        index.apply(WalEntry::Sample(7, 60_000, Some(1.0)));
        assert_eq!([digests(&index, 0), digests(&index, 61_000)], [None, Some(Vec::new())]);
        add_series(&mut index, 7, "m", "a");
        assert_eq!(digests(&index, 0).unwrap().len(), 1);
    }
}
