//! The results that a ruler of Thanos has left in `--data-dir`. Queries find them only after a store has listed their blocks, which is too
//! late for the firing alerts.

use farview_localblock::{BlockMeta, LocalBlock};
use farview_model::{Matcher, Samples, TimeRange};
use farview_rules::Sample;
use farview_series::{DedupFunc, SeriesReader};
use farview_storeapi::Inherited;
use std::path::{Path, PathBuf};
use tokio::sync::watch;

pub(crate) struct Volume {
    pub(crate) folder: PathBuf,
    /// See [`farview_member::Membership::inherited`].
    pub(crate) state: watch::Receiver<Inherited>,
}

impl Volume {
    /// Returns the last sample in the range that each block has of a series. Returns `None` until the write-ahead log is in a block too.
    pub(crate) async fn latest(&self, matchers: Vec<Matcher>, range: TimeRange) -> Option<Vec<Sample>> {
        if !self.state.has_changed().unwrap_or(true) {
            return None;
        }
        let folder = self.folder.clone();
        let read_all = move || {
            let mut found = Vec::new();
            let blocks = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
            for block in blocks.filter(|block| BlockMeta::read(block).is_ok_and(|meta| meta.range().overlaps(range))) {
                if let Err(error) = read(&block, &matchers, range, &mut found) {
                    tracing::error!(%error, "cannot restore the alerts in a block of Thanos");
                }
            }
            found
        };
        Some(farview_host::blocking(read_all).await)
    }
}

fn read(folder: &Path, matchers: &[Matcher], range: TimeRange, found: &mut Vec<Sample>) -> anyhow::Result<()> {
    let block = LocalBlock::open_of_prometheus(folder)?;
    let reader = SeriesReader::new("", DedupFunc::default());
    for series in block.series(matchers, range, usize::MAX)? {
        let mut samples = Samples::default();
        reader.read(&block.chunks(&series)?, range, &mut samples)?;
        let last = samples.timestamps.last().zip(samples.values.last());
        found.extend(last.map(|(time, value)| Sample::float(series.labels, *time, *value)));
    }
    Ok(())
}
