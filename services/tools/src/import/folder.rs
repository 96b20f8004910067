//! Reads the blocks in the data folder of a Prometheus.

use super::writer::Writer;
use anyhow::ensure;
use farview_localblock::{BlockId, BlockMeta, LocalBlock};
use farview_model::{Matcher, TimeRange};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Number of series whose entries of the index are in memory at a time.
const BATCH: usize = 1024;

pub(super) struct Folder {
    blocks: Vec<(PathBuf, BlockMeta)>,
    /// Whether it has a write-ahead log, whose samples are newer than the blocks.
    pub(super) has_log: bool,
}

impl Folder {
    pub(super) fn open(path: &Path) -> anyhow::Result<Self> {
        let mut blocks = Vec::new();
        for entry in std::fs::read_dir(path)? {
            let folder = entry?.path();
            if folder.file_name().and_then(|name| name.to_str()?.parse::<BlockId>().ok()).is_some() {
                blocks.push((folder.clone(), BlockMeta::read(&folder)?));
            }
        }
        ensure!(
            !blocks.is_empty(),
            "it has no blocks; name the folder of --storage.tsdb.path, or use --from-remote-read"
        );
        let is_of_bucket = |(_, meta): &(_, BlockMeta)| !meta.external_labels().is_empty();
        ensure!(
            !blocks.iter().any(is_of_bucket),
            "its blocks have external labels; copy them with 'farview tools bucket replicate'"
        );
        let mut log = std::fs::read_dir(path.join("wal")).into_iter().flatten().flatten();
        Ok(Self { blocks, has_log: log.any(|entry| entry.metadata().is_ok_and(|file| file.len() > 0)) })
    }

    pub(super) fn range(&self) -> TimeRange {
        self.blocks.iter().fold(TimeRange::EMPTY, |range, (_, meta)| range.union(meta.range()))
    }

    fn within(&self, window: TimeRange) -> impl Iterator<Item = &(PathBuf, BlockMeta)> {
        self.blocks.iter().filter(move |(_, meta)| meta.range().overlaps(window))
    }

    /// Returns a text that changes with the blocks of a window.
    pub(super) fn identity(&self, window: TimeRange) -> String {
        self.within(window).map(|(_, meta)| meta.ulid.to_string()).collect::<BTreeSet<_>>().into_iter().collect()
    }

    pub(super) fn read(&self, matchers: &[Matcher], window: TimeRange, writer: &mut Writer<'_>) -> anyhow::Result<()> {
        for (folder, _) in self.within(window) {
            let block = LocalBlock::open_of_prometheus(folder)?;
            for batch in block.matching(matchers)?.chunks(BATCH) {
                for series in block.series_at(batch, window, usize::MAX)? {
                    writer.spool()?.add(&series.labels, &block.chunks(&series)?)?;
                }
            }
        }
        Ok(())
    }
}
