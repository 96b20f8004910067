//! The results that a ruler of Thanos has left in `--data-dir`. Queries find them only after a store has listed their blocks, which is too
//! late for the firing alerts.

use farview_localblock::{BlockMeta, LocalBlock};
use farview_model::{METRIC_NAME, Matcher, Samples, TimeRange, metric_of};
use farview_rules::Sample;
use farview_series::{DedupFunc, SeriesReader};
use farview_storeapi::{Inherited, Notice, SelectRequest};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::{OnceCell, watch};

#[derive(Clone)]
pub(crate) struct Volume {
    folder: PathBuf,
    /// See [`farview_member::Membership::inherited`].
    state: watch::Receiver<Inherited>,
    names: Arc<OnceCell<Option<BTreeSet<String>>>>,
}

impl Volume {
    pub(crate) fn new(folder: PathBuf, state: watch::Receiver<Inherited>) -> Self {
        Self { folder, state, names: Arc::default() }
    }

    pub(crate) fn state(&self) -> Inherited {
        self.state.borrow().clone()
    }

    /// Returns the time of its last result, if the stores may not have listed its blocks yet. Times are in ms.
    pub(crate) fn unlisted_until(&self, now: i64) -> Option<i64> {
        self.state.borrow().unlisted_until(now)
    }

    /// Returns the [warnings](Inherited::warnings) for a request that may select its metrics.
    pub(crate) fn warnings(&self, request: &SelectRequest, now: i64) -> Vec<Notice> {
        let names = self.names.get().and_then(Option::as_ref);
        let is_other = metric_of(&request.matchers).zip(names).is_some_and(|(name, all)| !all.contains(name));
        if is_other { Vec::new() } else { self.state.borrow().warnings(request, now) }
    }

    /// Returns whether the write-ahead log is in a block too.
    fn is_recovered(&self) -> bool {
        self.state.has_changed().unwrap_or(true)
    }

    fn blocks(&self, range: TimeRange) -> impl Iterator<Item = PathBuf> {
        let folders = std::fs::read_dir(&self.folder).into_iter().flatten().flatten().map(|entry| entry.path());
        folders.filter(move |folder| BlockMeta::read(folder).is_ok_and(|meta| meta.range().overlaps(range)))
    }

    /// Returns the names of its metrics, which may be from rules that no longer exist. Returns `None` if they are unknown.
    pub(crate) async fn metric_names(&self) -> Option<&BTreeSet<String>> {
        let this = self.is_recovered().then(|| self.clone())?;
        let read = move || {
            let mut names = BTreeSet::new();
            for folder in this.blocks(TimeRange::ALL) {
                let block = LocalBlock::open_of_prometheus(&folder).ok()?;
                names.extend(block.postings().values(METRIC_NAME).map(|entry| entry.value.to_owned()));
            }
            Some(names)
        };
        self.names.get_or_init(|| farview_host::blocking(read)).await.as_ref()
    }

    /// Returns the last sample in the range that each block has of a series. Returns `None` as long as they are unknown.
    pub(crate) async fn latest(&self, matchers: Vec<Matcher>, range: TimeRange) -> Option<Vec<Sample>> {
        let this = self.is_recovered().then(|| self.clone())?;
        let read_all = move || {
            let mut found = Vec::new();
            for block in this.blocks(range) {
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
