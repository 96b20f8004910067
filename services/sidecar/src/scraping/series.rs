//! Computes a digest of the series that each target has in a time range.
//!
//! Two replicas can get different series from the same address, for example from two pods behind a load balancer. Listing the series would
//! show that, but costs Prometheus more than the query. The sidecar therefore reads them from the files: from the indexes of the blocks, and
//! from the write-ahead log. It reads the log when the first request needs it, and keeps 40 bytes for each series.
//!
//! A target has no digest unless each of its series has the samples of its `up`. Otherwise a series has begun, paused or ended, or has its own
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
/// Maximum time by which a block is longer than the query, in ms. Counting the samples of a longer one costs more than it saves.
const MAX_EXCESS: i64 = 6 * 3_600_000;
/// Time for which a log that cannot be read is left alone.
const RETRY_AFTER: Duration = Duration::from_mins(5);

/// The series of a target.
#[derive(Clone, Default)]
struct Target {
    hashes: Vec<u64>,
    /// Whether one of them has other sample times than `up`.
    is_irregular: bool,
}

impl Target {
    fn add(&mut self, hash: u64, is_regular: bool) {
        self.hashes.push(hash);
        self.is_irregular |= !is_regular;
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
    /// The distance between its last two samples in ms, or 0.
    distance: u32,
    /// The time of its first sample, or of the last one at which the distance has changed. In ms.
    changed: i64,
}

/// Reports whether two distances between samples differ by less than a missed scrape.
fn are_alike(a: u32, b: u32) -> bool {
    a.abs_diff(b) <= a.min(b) / 2
}

impl Series {
    fn add_sample(&mut self, t: i64) {
        let distance = u32::try_from(t.saturating_sub(self.last)).unwrap_or(0);
        if distance == 0 || self.distance > 0 && !are_alike(distance, self.distance) {
            self.changed = self.last.max(t);
        }
        self.distance = distance;
        self.last = self.last.max(t);
    }

    /// Reports whether it has a sample for each scrape since a time in ms.
    fn follows(&self, up: &Self, since: i64) -> bool {
        self.changed < since && self.last == up.last && are_alike(self.distance, up.distance)
    }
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
        let last = self.unnamed.remove(&number).unwrap_or(i64::MIN);
        of_metric.push(Series { hash: labels.hash64(), target, last, distance: 0, changed: last });
    }

    fn add_sample(&mut self, number: u64, t: i64) {
        match self.places.get(&(number / PAGE)).map_or(UNKNOWN, |page| page[(number % PAGE) as usize]) {
            UNKNOWN => _ = self.unnamed.entry(number).and_modify(|last| *last = t.max(*last)).or_insert(t),
            [metric, at] => self.series[metric as usize][at as usize].add_sample(t),
        }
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
        of_metric("up").for_each(|up| scrapes[up.target as usize].push(up));
        let mut targets = vec![Target::default(); self.targets.len()];
        for series in metrics.iter().flat_map(|name| of_metric(name)) {
            let is_regular = scrapes[series.target as usize].iter().any(|up| series.follows(up, since));
            targets[series.target as usize].add(series.hash, is_regular);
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
        let excess = block.range.maxt.saturating_sub(block.range.mint) - range.maxt.saturating_sub(range.mint).max(0);
        anyhow::ensure!(excess <= MAX_EXCESS, "the block is much longer than the query");
        let block = block.open()?;
        let mut scrapes: HashMap<[String; 2], Vec<Extent>> = HashMap::new();
        each_series(&block, "up", range, |labels, own| scrapes.entry(target_of(labels)).or_default().push(own))?;
        for metric in metrics {
            each_series(&block, metric, range, |labels, own| {
                let name = target_of(labels);
                let is_regular = scrapes.get(&name).is_some_and(|all| all.contains(&own));
                targets.entry(name).or_default().add(labels.hash64(), is_regular);
            })?;
        }
        // Most series are in every block.
        targets.values_mut().for_each(Target::remove_duplicates);
    }
    Ok(())
}

/// The times of the first and the last sample of a series in a block, and the number of its samples.
type Extent = (TimeRange, usize);

/// Calls `each` for the series of a metric whose samples begin before the end of a time range, and end after its start.
fn each_series(
    block: &LocalBlock,
    metric: &str,
    range: TimeRange,
    mut each: impl FnMut(&Labels, Extent),
) -> anyhow::Result<()> {
    for references in block.matching(&[Matcher::equal(METRIC_NAME, metric)])?.chunks(BATCH) {
        let all = block.series_at(references, TimeRange::ALL, BATCH)?;
        let batch = block.batch(references, TimeRange::ALL)?;
        anyhow::ensure!(batch.counts.len() == all.len(), "series were deleted");
        let mut chunks = batch.chunks.iter();
        for (series, count) in all.iter().zip(&batch.counts) {
            let mut times = TimeRange::EMPTY;
            let mut samples = 0;
            for chunk in chunks.by_ref().take(*count) {
                times = times.union(chunk.range());
                samples += chunk.num_samples()?;
            }
            if times.overlaps(range) {
                each(&series.labels, (times, samples));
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

    /// Returns the digest of minutes 3 to 9 for a target whose series has samples at these times, in seconds.
    fn digest_of(pod: &str, seconds: impl IntoIterator<Item = i64>) -> Option<u64> {
        let mut index = Index::default();
        add_series(&mut index, 0, "up", "all");
        add_series(&mut index, 1, "m", pod);
        (0..10).for_each(|minute| index.apply(WalEntry::Sample(0, minute * 60_000, Some(1.0))));
        seconds.into_iter().for_each(|second| index.apply(WalEntry::Sample(1, second * 1_000, Some(1.0))));
        digests(&index, 180_000).unwrap()[0].2
    }

    #[test]
    fn a_target_has_a_digest_only_if_its_series_are_in_all_its_scrapes() {
        let all = || (0..10).map(|minute| minute * 60);
        assert_eq!(digest_of("a", all()).unwrap(), digest_of("a", all().skip(2)).unwrap());
        assert_ne!(digest_of("a", all()).unwrap(), digest_of("b", all()).unwrap());
        assert_eq!(digest_of("a", all().skip(5)), None, "it begins");
        assert_eq!(digest_of("a", all().take(8)), None, "it ends");
        assert_eq!(digest_of("a", all().filter(|second| *second != 300)), None, "it pauses");
        assert_eq!(digest_of("a", all().skip(1).step_by(2)), None, "it is in every second scrape");
        assert_eq!(digest_of("a", all().map(|second| second - 1)), None, "it has its own timestamps");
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
