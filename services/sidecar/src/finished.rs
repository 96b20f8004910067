//! Finds the finished blocks of Prometheus. A store that has them can evaluate their time range without this sidecar.

use crate::state::Snapshot;
use arc_swap::ArcSwap;
use farview_block::{BlockId, BlockMeta};
use farview_bootstrap::CancellationToken;
use farview_model::TimeRange;
use farview_prometheus::Prometheus;
use farview_storeapi::{Extent, Holding};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of source blocks in an Info response, about a year. A sidecar with more announces no blocks.
const MAX_SOURCES: usize = 5_000;
/// Precision of the time of the oldest sample that Prometheus reports, in ms.
const PRECISION: u64 = 1_000;

/// The blocks in the data folder.
#[derive(Debug, Default)]
pub(crate) struct Finished {
    /// Sorted by their start.
    blocks: Vec<Extent>,
    /// `out_of_order_time_window` of Prometheus, in ms.
    late_window: i64,
}

impl Finished {
    /// Returns the data of the sidecar, or `None` if its answers have remarks, which only a request for series returns.
    pub(crate) fn holdings(&self, snapshot: &Snapshot, served: TimeRange) -> Option<Vec<Holding>> {
        let holding =
            || vec![Holding { labels: snapshot.external.clone(), extents: self.extents(snapshot.mint, served) }];
        snapshot.renamed.is_empty().then(holding)
    }

    /// Returns the blocks, and the time range in which Prometheus may have other samples. `oldest` is the time of its oldest sample.
    fn extents(&self, oldest: i64, served: TimeRange) -> Vec<Extent> {
        // Otherwise the folder is not that of this Prometheus, or the list is outdated.
        let is_current = self.blocks.first().is_some_and(|first| first.range.mint.abs_diff(oldest) <= PRECISION);
        let Some(newest) = self.blocks.last().filter(|_| is_current) else {
            return vec![Extent::raw(TimeRange::new(served.mint.saturating_sub(self.late_window), served.maxt))];
        };
        let open_from = match self.late_window {
            0 => newest.range.maxt.saturating_add(1),
            // Prometheus writes the late samples in its memory shortly after each block, so it has done so for the previous one.
            window => newest.range.mint.saturating_sub(window),
        };
        let open = Extent::raw(TimeRange::new(open_from, i64::MAX));
        self.blocks.iter().filter(|block| block.range.overlaps(served)).cloned().chain([open]).collect()
    }
}

/// The task that keeps the list of blocks current.
pub(crate) struct BlockWatch {
    pub(crate) prometheus: Prometheus,
    pub(crate) folder: PathBuf,
    pub(crate) finished: Arc<ArcSwap<Finished>>,
    pub(crate) interval: Duration,
    pub(crate) timeout: Duration,
}

impl BlockWatch {
    /// Runs until `stop` is cancelled.
    pub(crate) async fn run(self, stop: CancellationToken) -> anyhow::Result<()> {
        let watch = async {
            loop {
                let read = self
                    .read()
                    .await
                    .inspect_err(|error| tracing::debug!(%error, "cannot list the blocks of Prometheus"));
                // Query services need the window most when Prometheus stops.
                let unknown = || Finished { blocks: Vec::new(), late_window: self.finished.load().late_window };
                self.finished.store(Arc::new(read.unwrap_or_else(|_| unknown())));
                tokio::time::sleep(self.interval.max(Duration::from_secs(1))).await;
            }
        };
        stop.run_until_cancelled(watch).await.unwrap_or(Ok(()))
    }

    async fn read(&self) -> anyhow::Result<Finished> {
        let folder = self.folder.clone();
        let blocks = tokio::task::spawn_blocking(move || list(&folder)).await??;
        let late_window = self.prometheus.out_of_order_window(self.timeout).await?;
        Ok(Finished { blocks, late_window })
    }
}

/// Returns the folders of the blocks, sorted.
pub(crate) fn block_folders(folder: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut paths = std::fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>()?;
    paths.retain(|path| path.file_name().is_some_and(|name| name.to_string_lossy().parse::<BlockId>().is_ok()));
    paths.sort();
    Ok(paths)
}

/// Returns all blocks in a folder, sorted by their start.
fn list(folder: &Path) -> anyhow::Result<Vec<Extent>> {
    let folders = block_folders(folder)?;
    let mut blocks = Vec::new();
    for path in &folders {
        let meta = BlockMeta::read(path)?;
        let sources = meta.compaction.sources.iter().map(ToString::to_string).collect();
        blocks.push(Extent { sources, ..Extent::raw(meta.range()) });
    }
    // A listing during a compaction can lack both its sources and its result.
    anyhow::ensure!(folders == block_folders(folder)?, "the blocks changed while they were listed");
    let sources: usize = blocks.iter().map(|block| block.sources.len()).sum();
    anyhow::ensure!(sources <= MAX_SOURCES, "the blocks have more than {MAX_SOURCES} sources");
    blocks.sort_by_key(|block| block.range.mint);
    Ok(blocks)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the time from which samples may be outside of two blocks.
    fn open_from(oldest: i64, late_window: i64) -> i64 {
        let block =
            |mint| Extent { sources: vec![format!("{mint}")], ..Extent::raw(TimeRange::new(mint, mint + 9_999)) };
        let finished = Finished { blocks: vec![block(10_000), block(20_000)], late_window };
        let extents = finished.extents(oldest, TimeRange::new(oldest, i64::MAX));
        extents.iter().find(|extent| extent.sources.is_empty()).unwrap().range.mint
    }

    #[test]
    fn times_that_can_get_late_samples_are_not_finished() {
        assert_eq!(open_from(10_000, 0), 30_000);
        assert_eq!(open_from(10_000, 500), 19_500);
        assert_eq!(open_from(15_000, 500), 14_500, "without known blocks");
    }

    #[test]
    fn blocks_of_another_prometheus_are_ignored() {
        for oldest in [i64::MIN, 0, 15_000] {
            assert_eq!(open_from(oldest, 0), oldest);
        }
    }
}
