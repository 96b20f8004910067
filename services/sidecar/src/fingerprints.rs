//! The fingerprints of a sidecar: one for each block in `--tsdb.path`, and those of the [`head`].

mod head;

use crate::info::SidecarInfo;
use crate::state::Snapshot;
use anyhow::{Context, ensure};
use farview_block::{BlockId, BlockMeta};
use farview_bootstrap::CancellationToken;
use farview_model::time::unix_millis;
use farview_model::{ErrorKind, TimeRange};
use farview_prometheus::Prometheus;
use farview_proto::thanos::info::{InfoRequest, info_server::Info};
use farview_storeapi::fingerprints::{
    Fingerprint, FingerprintSource, Fingerprints, FingerprintsRequest, UNSETTLED, hash,
};
use farview_storeapi::{EndpointInfo, StoreError};
use head::Head;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

/// Interval for reading the folder between requests.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval for comparing the folder with Prometheus, and the same while they differ.
const CHECK_INTERVALS: [Duration; 2] = [Duration::from_secs(60), Duration::from_secs(3)];
/// Precision of the times that Prometheus reports, in ms.
const PRECISION: i64 = 1_000;

type Blocks = BTreeMap<BlockId, Fingerprint>;

/// The last known state of the data folder.
#[derive(Debug, Default)]
struct Folder {
    head: Option<Head>,
    blocks: Blocks,
    /// Set if Prometheus uses these blocks and this log: the time from which its series may be in memory, in ms.
    in_memory_from: Option<i64>,
}

impl Folder {
    /// Reads the changes, and returns the head. Blocks the thread.
    fn update(&mut self, path: &Path) -> anyhow::Result<&Head> {
        let mut head = self.head.take().map_or_else(|| Head::open(&path.join("wal")), Ok).context("wal")?;
        head.update(unix_millis(SystemTime::now())).context("wal")?;
        let head = self.head.insert(head);
        let mut blocks = Blocks::new();
        for entry in std::fs::read_dir(path)? {
            let entry = entry?;
            let Ok(id) = entry.file_name().to_string_lossy().parse::<BlockId>() else { continue };
            let range = match self.blocks.get(&id) {
                Some(known) => known.range,
                None => BlockMeta::read(&entry.path())?.range(),
            };
            // A deletion replaces this file.
            let tombstones = std::fs::metadata(entry.path().join("tombstones")).ok();
            let tombstones = tombstones.map(|file| (file.ino(), file.len(), file.mtime(), file.mtime_nsec()));
            blocks.insert(id, Fingerprint::raw(range, hash((id, tombstones))));
        }
        // Prometheus loads a block that was copied into its folder up to a minute later.
        if !blocks.keys().eq(self.blocks.keys()) {
            self.in_memory_from = None;
        }
        self.blocks = blocks;
        Ok(head)
    }
}

/// Follows the data folder of Prometheus. Cheap to clone.
#[derive(Clone)]
pub(crate) struct FolderWatch {
    prometheus: Prometheus,
    info: SidecarInfo,
    /// `None` with `--store.fingerprints=false`.
    path: Option<PathBuf>,
    timeout: Duration,
    folder: Arc<Mutex<Folder>>,
}

/// Returns the version of an announcement. It does not change with a relative `--min-time`.
pub(crate) fn version(info: &EndpointInfo, snapshot: &Snapshot) -> u64 {
    let extents = || info.leaf.iter().flatten().flat_map(|holding| &holding.extents);
    let has_blocks = extents().any(|extent| !extent.sources.is_empty());
    let extents: Vec<_> = extents().filter(|_| has_blocks).map(|extent| (extent.range, &extent.sources)).collect();
    hash((&snapshot.external, snapshot.mint, extents))
}

/// Reports whether an announcement lacks none of the blocks. If it does, a store may evaluate their times without them.
fn describes(info: &EndpointInfo, blocks: &[TimeRange]) -> bool {
    let extents = info.leaf.iter().flatten().flat_map(|holding| &holding.extents);
    let (open, mut finished): (Vec<_>, Vec<_>) = extents.partition(|extent| extent.sources.is_empty());
    finished.is_empty()
        || blocks.iter().all(|block| {
            let own = finished.iter().position(|extent| extent.range == *block).map(|at| finished.swap_remove(at));
            own.is_some() || open.iter().any(|extent| extent.range.mint <= block.mint)
        })
}

impl FolderWatch {
    pub(crate) fn new(prometheus: Prometheus, info: SidecarInfo, path: Option<PathBuf>, timeout: Duration) -> Self {
        Self { prometheus, info, path, timeout, folder: Arc::default() }
    }

    /// Runs until `stop` is cancelled.
    pub(crate) async fn run(self, stop: CancellationToken) -> anyhow::Result<()> {
        let watch = async {
            let mut checked: Option<Instant> = None;
            loop {
                let mut result = self.read(|_, folder| Ok(folder.in_memory_from.is_none())).await;
                let is_due =
                    |differs: &bool| checked.is_none_or(|at| at.elapsed() >= CHECK_INTERVALS[usize::from(*differs)]);
                if result.as_ref().is_ok_and(is_due) && self.info.state.get().is_ready() {
                    checked = Some(Instant::now());
                    result = self.check().await.map(|()| false);
                }
                if let Err(error) = result {
                    tracing::debug!(error = format!("{error:#}"), "the data have no fingerprints");
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        stop.run_until_cancelled(watch).await.unwrap_or(Ok(()))
    }

    /// Calls `then` with the current segment of the log and the current state of the folder.
    async fn read<T: Send + 'static>(
        &self,
        then: impl FnOnce(u32, &mut Folder) -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let (folder, path) = (Arc::clone(&self.folder), self.path.clone().context("--store.fingerprints is off")?);
        let read = move || {
            let mut folder = folder.lock();
            let segment = folder.update(&path).with_context(|| format!("--tsdb.path={}", path.display()))?.segment();
            then(segment, &mut folder)
        };
        tokio::task::spawn_blocking(read).await?
    }

    /// Checks that the folder is that of this Prometheus, that Prometheus has loaded its blocks, and that it has no other data.
    async fn check(&self) -> anyhow::Result<()> {
        let before = self.read(|_, folder| Ok(folder.blocks.clone())).await?;
        let metrics = self.prometheus.own_metrics(self.timeout).await?;
        let late_window = self.prometheus.out_of_order_window(self.timeout).await?;
        let (config, _): (serde_json::Value, _) =
            self.prometheus.get("/api/v1/status/config", &[], self.timeout).await?;
        let reads_others = config["yaml"].as_str().unwrap_or_default().contains("\nremote_read:");
        let compare = move |segment: u32, folder: &mut Folder| {
            let value = |name: &str| metrics.value(&format!("prometheus_tsdb_{name}")).map(|value| value as i64);
            let ranges = || folder.blocks.values().map(|block| block.range);
            let first = ranges().map(|range| range.mint).min();
            let is_same = folder.blocks == before
                && value("blocks_loaded") == Some(before.len() as i64)
                && value("wal_segment_current") == Some(segment.into())
                && first.is_none_or(|first| value("lowest_timestamp") == Some(first));
            // Late samples stay in memory until shortly after the next block.
            let after_blocks = ranges().max_by_key(|range| range.maxt).map_or(i64::MIN, |last| match late_window {
                0 => last.maxt.saturating_add(1),
                window => last.mint.saturating_sub(window),
            });
            folder.in_memory_from =
                (is_same && !reads_others).then(|| after_blocks.min(value("head_min_time").unwrap_or(i64::MIN)));
            ensure!(!reads_others, "Prometheus also returns the data of remote_read");
            ensure!(is_same, "the metrics of Prometheus do not match the files in --tsdb.path");
            Ok(())
        };
        self.read(compare).await
    }
}

#[async_trait::async_trait]
impl FingerprintSource for FolderWatch {
    async fn fingerprints(&self, request: FingerprintsRequest) -> Result<Fingerprints, StoreError> {
        let info = EndpointInfo::from_proto(self.info.info(tonic::Request::new(InfoRequest {})).await?.into_inner());
        let snapshot = self.info.state.get();
        let served = TimeRange::new(self.info.min_time.millis(unix_millis(SystemTime::now())), i64::MAX);
        let describe = move |_, folder: &mut Folder| {
            let known = folder.head.as_ref().zip(folder.in_memory_from);
            let (head, in_memory_from) = known.context("Prometheus has not confirmed the files in --tsdb.path")?;
            let blocks = folder.blocks.values().copied().filter(|block| block.range.overlaps(served));
            let is_announced = info.data_version == version(&info, &snapshot)
                && describes(&info, &blocks.clone().map(|block| block.range).collect::<Vec<_>>());
            let data_version = if is_announced { info.data_version } else { 0 };
            let mut all = Fingerprints { data_version, ..Fingerprints::default() };
            let mut add = |range: TimeRange, hash| {
                all.add(&request, &snapshot.external, Fingerprint::raw(range.intersect(served), hash));
            };
            // A request for these times alone is not sent to this sidecar.
            let unannounced = TimeRange::new(i64::MIN, snapshot.mint.saturating_sub(PRECISION));
            for Fingerprint { range, hash, .. } in blocks.chain(head.fingerprints(snapshot.mint)) {
                add(range, hash);
                add(range.intersect(unannounced), UNSETTLED);
            }
            // Prometheus returns the labels of all series in its memory, whatever their times.
            let labels_from = request.labels_only.then_some(in_memory_from.max(snapshot.mint));
            // Answers about these times have remarks.
            let renamed = snapshot.renamed.iter().map(|renamed| renamed.range);
            let open = labels_from.into_iter().chain(snapshot.scrape_due).map(|from| TimeRange::new(from, i64::MAX));
            open.chain(renamed).for_each(|range| add(range, UNSETTLED));
            Ok(all)
        };
        self.read(describe).await.map_err(|error| StoreError::new(ErrorKind::Unavailable, format!("{error:#}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_storeapi::{Extent, Holding};

    #[test]
    fn an_announcement_without_a_backfilled_block_is_outdated() {
        let [first, second] = [TimeRange::new(0, 99), TimeRange::new(100, 199)];
        let finished = Extent { sources: vec!["a".to_owned()], ..Extent::raw(first) };
        let extents = vec![finished, Extent::raw(TimeRange::new(100, i64::MAX))];
        let info =
            EndpointInfo { leaf: Some(vec![Holding { labels: Default::default(), extents }]), ..Default::default() };
        assert!(describes(&info, &[first, second]));
        assert!(!describes(&info, &[first, first]) && !describes(&info, &[first, TimeRange::new(10, 20)]));
        assert!(describes(&EndpointInfo::default(), &[first, first]));
    }
}
