//! Decides for which times the blocks in `--tsdb.path` have exactly the samples that Prometheus would return.
//!
//! A [`View`] is a listing of the folder that Prometheus has confirmed. Each request checks that the folder still matches it.

mod read;

use crate::finished::block_folders;
use anyhow::{Context, ensure};
use arc_swap::ArcSwapOption;
use farview_bootstrap::CancellationToken;
use farview_localblock::{BlockMeta, LocalBlock};
use farview_model::{Budget, Matcher, TimeRange};
use farview_prometheus::{Prometheus, Storage};
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
pub(crate) use read::DiskStream;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::Notify;

/// Time after which an unused block is closed.
const KEEP_OPEN: Duration = Duration::from_secs(300);
/// Minimum interval between two listings.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// The data folder of Prometheus.
pub(crate) struct Disk {
    folder: PathBuf,
    prometheus: Prometheus,
    /// Timeout for requests to Prometheus.
    timeout: Duration,
    view: ArcSwapOption<View>,
    outdated: Notify,
}

/// The blocks that Prometheus has loaded.
struct View {
    /// Sorted by their folders.
    blocks: Vec<Arc<Block>>,
    /// The blocks have all samples before this time, in ms.
    border: i64,
    /// The `out_of_order_time_window` for which `border` allows, in ms, if Prometheus has late samples in memory.
    late_window: Option<i64>,
}

struct Block {
    folder: PathBuf,
    range: TimeRange,
    tombstones: Stamp,
    /// The opened block, and the time of its last use.
    open: Mutex<Option<(Arc<LocalBlock>, Instant)>>,
}

/// Inode, size and time of a file, if it exists. Prometheus replaces the file `tombstones` when it deletes samples.
type Stamp = Option<(u64, u64, SystemTime)>;

fn tombstones(block: &Path) -> io::Result<Stamp> {
    match std::fs::metadata(block.join("tombstones")) {
        Ok(file) => Ok(Some((file.ino(), file.len(), file.modified()?))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the size of the files in a folder.
fn size(folder: &Path) -> io::Result<u64> {
    std::fs::read_dir(folder)?.map(|entry| Ok(std::fs::metadata(entry?.path())?.len())).sum()
}

/// Returns whether Prometheus has late samples in memory, or `None` if it has no log of them.
fn has_late_samples(data: &Path) -> io::Result<Option<bool>> {
    match size(&data.join("wbl")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && !data.join("wbl").exists() => Ok(None),
        size => Ok(Some(size? > 0)),
    }
}

impl Block {
    fn open(&self) -> anyhow::Result<Arc<LocalBlock>> {
        let mut open = self.open.lock();
        let block = match open.take() {
            Some((block, _)) => block,
            None => Arc::new(LocalBlock::open_of_prometheus(&self.folder)?),
        };
        *open = Some((Arc::clone(&block), Instant::now()));
        Ok(block)
    }

    /// Returns the size as Prometheus counts it.
    fn size(&self) -> io::Result<u64> {
        let file = |name| std::fs::metadata(self.folder.join(name)).map(|file| file.len());
        let tombstones = self.tombstones.map_or(0, |(_, len, _)| len);
        Ok(size(&self.folder.join("chunks"))? + file("index")? + file("meta.json")? + tombstones)
    }
}

impl View {
    /// Opens the blocks with samples in `range`.
    fn open(&self, data: &Path, range: TimeRange) -> anyhow::Result<Vec<Arc<LocalBlock>>> {
        let mut blocks: Vec<_> = self.blocks.iter().filter(|block| block.range.overlaps(range)).collect();
        blocks.sort_by_key(|block| block.range.mint);
        let opened = blocks.iter().map(|block| block.open()).collect::<anyhow::Result<_>>()?;
        // The checks come last, because a block that is deleted while it is opened seems to have no tombstones.
        ensure!(
            block_folders(data)?.iter().eq(self.blocks.iter().map(|block| &block.folder)),
            "the blocks have changed"
        );
        for block in blocks {
            ensure!(tombstones(&block.folder)? == block.tombstones, "samples have been deleted");
        }
        ensure!(self.late_window.is_some() || has_late_samples(data)? != Some(true), "late samples have arrived");
        Ok(opened)
    }
}

/// Returns the time before which the blocks have all samples. `late_window` is set if Prometheus has late samples in memory.
fn border(blocks: &[TimeRange], head_mint: i64, late_window: Option<i64>) -> Option<i64> {
    let mut border = blocks.iter().map(|block| block.maxt).max()?.saturating_add(1).min(head_mint);
    if let Some(window) = late_window {
        // Prometheus writes the late samples in its memory shortly after each block, so it has done so for the previous one.
        let newest = blocks.iter().map(|block| block.mint).filter(|mint| *mint < border).max()?;
        border = newest.saturating_sub(window);
    }
    // A border within a block would cut its chunks.
    while let Some(cut) = blocks.iter().find(|block| block.mint < border && border <= block.maxt) {
        border = cut.mint;
    }
    Some(border)
}

impl Disk {
    pub(crate) fn new(folder: PathBuf, prometheus: Prometheus, timeout: Duration) -> Self {
        Self { folder, prometheus, timeout, view: ArcSwapOption::empty(), outdated: Notify::new() }
    }

    /// Reports whether the blocks probably have all samples of a time range.
    pub(crate) fn has_all(&self, range: TimeRange) -> bool {
        self.view.load().as_ref().is_some_and(|view| range.maxt < view.border)
    }

    /// Starts to read the beginning of `range`. Returns the series, and the rest of the range. Returns `None` if Prometheus has to answer alone.
    pub(crate) async fn read(
        &self,
        matchers: &[Matcher],
        range: TimeRange,
        budget: &Arc<Budget>,
    ) -> Option<(DiskStream, TimeRange)> {
        let view = self.view.load_full().filter(|view| range.mint < view.border)?;
        let rest = TimeRange::new(view.border, range.maxt);
        let range = TimeRange::new(range.mint, range.maxt.min(view.border - 1));
        if let Some(window) = view.late_window
            && self.prometheus.out_of_order_window(self.timeout).await.ok()? > window
        {
            self.outdated.notify_one();
            return None;
        }
        let (folder, reader) = (self.folder.clone(), &self.prometheus.reader);
        match reader.spawn_blocking(move || view.open(&folder, range)).await.ok()? {
            Ok(blocks) => Some((DiskStream::start(Arc::clone(reader), blocks, matchers.to_vec(), range, budget), rest)),
            Err(error) => {
                tracing::debug!(%error, "Prometheus answers instead of its blocks");
                self.outdated.notify_one();
                None
            }
        }
    }

    /// Keeps the view current until `stop` is cancelled. `usable` gets the number of blocks that are read from their files.
    pub(crate) async fn watch(
        self: Arc<Self>,
        interval: Duration,
        usable: Gauge,
        stop: CancellationToken,
    ) -> anyhow::Result<()> {
        let watch = async {
            let (mut late_window, mut pause) = (0, MIN_INTERVAL);
            loop {
                let view = self.list(&mut late_window).await;
                let view =
                    view.inspect_err(|error| tracing::debug!(%error, "the blocks are not read from their files")).ok();
                let count = |view: &View| view.blocks.iter().filter(|block| block.range.maxt < view.border).count();
                // Most failures last only while Prometheus starts or compacts.
                pause = if view.is_some() { MIN_INTERVAL } else { pause.saturating_mul(2).min(interval) };
                let (wait, blocks) = view.as_ref().map_or((pause, 0), |view| (interval, count(view)));
                self.view.store(view.map(Arc::new));
                usable.set(blocks as i64);
                tokio::time::sleep(MIN_INTERVAL).await;
                let _ = tokio::time::timeout(wait.saturating_sub(MIN_INTERVAL), self.outdated.notified()).await;
            }
        };
        stop.run_until_cancelled(watch).await.unwrap_or(Ok(()))
    }

    /// Lists the blocks, and has Prometheus confirm them. `late_window` is the longest `out_of_order_time_window` so far: late samples stay
    /// in memory after it is shortened.
    async fn list(self: &Arc<Self>, late_window: &mut i64) -> anyhow::Result<View> {
        let (disk, timeout) = (Arc::clone(self), self.timeout);
        let list = move || anyhow::Ok((disk.blocks()?, has_late_samples(&disk.folder)?));
        let ((blocks, bytes), logged) = self.prometheus.reader.spawn_blocking(list).await??;
        ensure!(!blocks.is_empty(), "{} has no blocks", self.folder.display());
        let Storage { blocks: loaded, block_bytes, head_mint, reads_remote } = self.prometheus.storage(timeout).await?;
        ensure!(!reads_remote, "the configuration of Prometheus has remote_read");
        ensure!(
            (blocks.len(), bytes) == (loaded, block_bytes),
            "the folder has {} blocks of {bytes} bytes, but Prometheus has loaded {loaded} of {block_bytes} bytes",
            blocks.len()
        );
        *late_window = self.prometheus.out_of_order_window(timeout).await?.max(*late_window);
        let has_late_samples = logged.unwrap_or(*late_window > 0);
        ensure!(!has_late_samples || *late_window > 0, "Prometheus has late samples of unknown age");
        let ranges: Vec<_> = blocks.iter().map(|block| block.range).collect();
        let late_window = has_late_samples.then_some(*late_window);
        let border = border(&ranges, head_mint, late_window);
        Ok(View { blocks, border: border.context("late samples may belong to any block")?, late_window })
    }

    /// Returns the blocks and their size. Unchanged blocks stay open while they are in use.
    fn blocks(&self) -> anyhow::Result<(Vec<Arc<Block>>, u64)> {
        let before = self.view.load_full();
        let (mut blocks, mut bytes) = (Vec::new(), 0);
        for folder in block_folders(&self.folder)? {
            let tombstones = tombstones(&folder)?;
            let mut known = before.iter().flat_map(|view| &view.blocks);
            let block = match known.find(|known| known.folder == folder && known.tombstones == tombstones) {
                Some(known) => Arc::clone(known),
                None => {
                    let range = BlockMeta::read(&folder)?.range();
                    Arc::new(Block { folder, range, tombstones, open: Mutex::default() })
                }
            };
            block.open.lock().take_if(|(_, used)| used.elapsed() > KEEP_OPEN);
            bytes += block.size()?;
            blocks.push(block);
        }
        Ok((blocks, bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_border_is_before_the_samples_in_memory_and_between_blocks() {
        let blocks = [(0, 99), (100, 199), (150, 299), (300, 399)].map(|(mint, maxt)| TimeRange::new(mint, maxt));
        assert_eq!(border(&blocks, 450, None), Some(400));
        assert_eq!(border(&blocks, 350, None), Some(300), "a block was added for the time of the head");
        assert_eq!(border(&blocks, 400, Some(10)), Some(100));
        assert_eq!(border(&blocks, 400, Some(1_000)), Some(-700));
        assert_eq!(border(&[], 400, None), None);
    }
}
