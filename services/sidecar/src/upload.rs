//! Uploads the finished blocks of Prometheus, if its settings allow it.

use crate::config::UploadFlags;
use crate::state::CurrentSnapshot;
use anyhow::Context;
use farview_block::Shipper;
use farview_bootstrap::CancellationToken;
use farview_facts::prometheus::waits_for_upload;
use farview_model::error::with_causes;
use farview_prometheus::Prometheus;
use farview_storeapi::StoreError;
use farview_telemetry::Readiness;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Interval for checking the data folder for new blocks.
const INTERVAL: Duration = Duration::from_secs(30);

/// The upload task.
pub(crate) struct Upload {
    pub(crate) shipper: Shipper,
    pub(crate) prometheus: Prometheus,
    pub(crate) state: Arc<CurrentSnapshot>,
    pub(crate) readiness: Readiness,
    pub(crate) rules: UploadChecks,
    pub(crate) timeout: Duration,
    /// The data folder, if samples that are only in memory are to be uploaded on shutdown.
    pub(crate) flush: Option<PathBuf>,
}

/// Timeout for creating a snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);

/// The reason for not uploading blocks without external labels. It would be unknown which Prometheus they come from.
const NO_LABELS: &str = "blocks are not uploaded: Prometheus has no external labels; add unique ones to its \
    configuration, such as `global: {external_labels: {cluster: home, replica: a}}`, and reload it";

/// Checks whether the flags of Prometheus allow uploads.
#[derive(Debug, Clone)]
pub(crate) struct UploadChecks {
    ignore_unequal_block_size: bool,
    /// Name of the shipper's state file, which the flags of Prometheus may refer to.
    state_file: String,
}

impl UploadChecks {
    pub(crate) fn new(flags: &UploadFlags) -> Self {
        Self { ignore_unequal_block_size: flags.ignore_unequal_block_size, state_file: flags.meta_file_name.clone() }
    }

    /// Returns why blocks of a Prometheus with these flags must not be uploaded, or `None` if they may be. With local compaction,
    /// Prometheus could compact blocks before they are uploaded. The results would overlap with blocks uploaded earlier.
    fn upload_blocker(&self, flags: &BTreeMap<String, String>) -> Option<String> {
        if self.ignore_unequal_block_size {
            return None;
        }
        let flag = |name: &str| flags.get(name).map_or("", String::as_str);
        let min = flag("storage.tsdb.min-block-duration");
        let max = flag("storage.tsdb.max-block-duration");
        let state_file = Path::new(flag("storage.tsdb.path")).join(&self.state_file);
        if min == max && min != "2h" {
            tracing::warn!(
                storage.tsdb.min_block_duration = min,
                "the block duration should be 2h, as compactors expect"
            );
        }
        if min == max || waits_for_upload(flags, &self.state_file) {
            return None;
        }
        Some(format!(
            "blocks are not uploaded: Prometheus compacts them itself (storage.tsdb.min-block-duration={min}, max-block-duration={max}); set both to 2h, or storage.tsdb.delay-compact-file.path to {}",
            state_file.display()
        ))
    }
}

impl Upload {
    /// Runs until `stop` is cancelled. Failures are logged and retried.
    pub(crate) async fn run(mut self, stop: CancellationToken) -> anyhow::Result<()> {
        let mut known = None;
        loop {
            let pass = async {
                let snapshot = self.state.get();
                if !snapshot.is_ready() {
                    return;
                }
                // Check the flags again whenever the external labels change: it may be another Prometheus.
                if known != Some(snapshot.generation) {
                    match self.check().await {
                        Ok(()) => known = Some(snapshot.generation),
                        Err(error) => {
                            return tracing::warn!(%error, "cannot read the flags of Prometheus, not uploading blocks");
                        }
                    }
                }
                if self.state.get().upload_blocker.is_some() {
                    known = None;
                    return;
                }
                let problem = match self.shipper.pass(&snapshot.external).await {
                    Ok(_) => None,
                    Err(error) => Some(error.to_string()),
                };
                if let Some(problem) = &problem {
                    tracing::warn!(error = problem, "cannot upload blocks");
                }
                self.readiness.note("upload", problem.or_else(|| self.left_out()));
                match self.shipper.renamed(&snapshot.external).await {
                    Ok(renamed) => self.state.update(|snapshot| snapshot.renamed.clone_from(&renamed)),
                    Err(error) => tracing::warn!(%error, "cannot read the external labels of uploaded blocks"),
                }
            };
            tokio::select! {
                () = stop.cancelled() => return self.finish().await,
                () = pass => {}
            }
            let wait = if self.state.get().is_ready() { INTERVAL } else { Duration::from_millis(100) };
            tokio::select! {
                () = stop.cancelled() => return self.finish().await,
                () = tokio::time::sleep(wait) => {}
            }
        }
    }

    /// Describes the blocks that do not reach the bucket, if there are any.
    fn left_out(&self) -> Option<String> {
        let mut blocks = self.shipper.left_out();
        let first = blocks.next()?;
        Some(match blocks.count() {
            0 => first.to_string(),
            more => format!("{first} (the log names {more} more)"),
        })
    }

    /// Uploads the samples that are only in memory, if enabled. Failures are logged and do not delay the shutdown.
    async fn finish(self) -> anyhow::Result<()> {
        let Some(flush) = &self.flush else { return Ok(()) };
        match self.flush(flush).await {
            Ok(blocks) => tracing::info!(blocks, "uploaded the samples that were only in the memory of Prometheus"),
            Err(error) => {
                tracing::error!(
                    error = with_causes(error.as_ref()),
                    "cannot upload the samples that are only in the memory of Prometheus"
                );
            }
        }
        Ok(())
    }

    async fn flush(&self, data: &Path) -> anyhow::Result<usize> {
        anyhow::ensure!(!self.state.get().external.is_empty(), NO_LABELS);
        let name = self.prometheus.snapshot(SNAPSHOT_TIMEOUT).await?;
        let folder = data.join("snapshots").join(name);
        anyhow::ensure!(
            folder.is_dir(),
            "the snapshot {} does not exist: --tsdb.path is not the data folder of this Prometheus",
            folder.display()
        );
        let mut shipper = self.shipper.for_snapshot(folder.clone());
        let shipped = shipper.pass(&self.state.get().external).await;
        // The snapshot consists of hard links, which would keep the disk space of deleted blocks in use.
        let removed = std::fs::remove_dir_all(&folder).with_context(|| format!("remove {}", folder.display()));
        let shipped = shipped?.uploaded.len();
        removed.map(|()| shipped)
    }

    async fn check(&self) -> Result<(), StoreError> {
        let upload_blocker = match self.state.get().external.is_empty() {
            true => Some(NO_LABELS.to_owned()),
            false => self.rules.upload_blocker(&self.prometheus.flags(self.timeout).await?),
        };
        if let Some(upload_blocker) = &upload_blocker {
            tracing::error!("{upload_blocker}");
        }
        self.readiness.note("upload", upload_blocker.clone());
        self.state.update(|snapshot| snapshot.upload_blocker.clone_from(&upload_blocker));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_compaction_prevents_uploads() {
        let rules = UploadChecks { ignore_unequal_block_size: false, state_file: "s.json".to_owned() };
        let flags = |min: &str, max: &str, file: &str| -> BTreeMap<String, String> {
            [
                ("storage.tsdb.path", "/data/"),
                ("storage.tsdb.min-block-duration", min),
                ("storage.tsdb.max-block-duration", max),
                ("storage.tsdb.delay-compact-file.path", file),
            ]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into()
        };
        assert_eq!(rules.upload_blocker(&flags("2h", "2h", "")), None);
        for file in ["/data/s.json", "/data/./s.json", "data/s.json"] {
            assert_eq!(rules.upload_blocker(&flags("2h", "31h", file)), None, "{file}");
        }
        for file in ["/data/other.json", "/elsewhere/s.json", ""] {
            let upload_blocker = rules.upload_blocker(&flags("2h", "31h", file)).unwrap();
            assert!(upload_blocker.contains("max-block-duration=31h") && upload_blocker.ends_with(" /data/s.json"));
        }
        let rules = UploadChecks { ignore_unequal_block_size: true, ..rules };
        assert_eq!(rules.upload_blocker(&flags("2h", "31h", "")), None);
    }
}
