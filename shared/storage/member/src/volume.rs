//! Takes over the blocks that a receiver or ruler of Thanos has left on its volume.
//!
//! They are uploaded as Thanos would upload them: with its labels, and with its list of finished uploads. Nothing is deleted. The member
//! announces their times, so that answers have a warning until a store serves them.

use farview_block::{BlockId, BlockMeta, Shipper, ShipperConfig, ShipperMetrics, Source};
use farview_bootstrap::Process;
use farview_model::{Labels, TimeRange};
use farview_objstore::Bucket;
use farview_storeapi::Inherited;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use tokio::sync::watch;

const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The folder of a TSDB, and its external labels.
pub(crate) type Tsdb = (PathBuf, Labels);

fn entries(folder: &Path) -> impl Iterator<Item = std::fs::DirEntry> + use<> {
    std::fs::read_dir(folder).into_iter().flatten().flatten()
}

/// Returns the time of the last write to a file that is not empty.
fn written(path: &Path) -> Option<SystemTime> {
    path.metadata().ok().filter(|file| file.is_file() && file.len() > 0)?.modified().ok()
}

/// Returns the times of the blocks of a TSDB, and logs what cannot be taken over.
fn survey(folder: &Path) -> Option<TimeRange> {
    let blocks = entries(folder).filter(|entry| entry.file_name().to_string_lossy().parse::<BlockId>().is_ok());
    let blocks = Vec::from_iter(blocks.map(|entry| entry.path()));
    let last_block = blocks.iter().filter_map(|block| written(&block.join("meta.json"))).max();
    if entries(&folder.join("wal")).any(|segment| written(&segment.path()) > last_block) {
        tracing::error!(
            folder = %folder.display(),
            "the write-ahead log of Thanos has samples that are in no block; they stay on the volume, and are missing from answers"
        );
    }
    let read = |block: &PathBuf| {
        BlockMeta::read(block)
            .inspect_err(|error| tracing::error!(%error, "a block of Thanos cannot be taken over"))
            .ok()
    };
    blocks.iter().filter_map(read).map(|meta| meta.range()).reduce(TimeRange::union)
}

/// Starts the uploads. Returns their state, if there are any blocks. The service is not ready during the first attempt.
pub(crate) fn take_over(
    tsdbs: &[Tsdb],
    bucket: &Bucket,
    source: &str,
    process: &Process,
) -> Option<watch::Receiver<Inherited>> {
    let found = Vec::from_iter(tsdbs.iter().filter_map(|tsdb| Some((tsdb.clone(), survey(&tsdb.0)?))));
    let times = found.iter().map(|(_, times)| *times).reduce(TimeRange::union)?;
    let shipper = |((folder, labels), _)| {
        let config = ShipperConfig {
            folder,
            state_file: Some("thanos.shipper.json".to_owned()),
            upload_compacted: true,
            allow_out_of_order: true,
            skip_corrupted: true,
            concurrency: 0,
            hash: false,
            reencode: false,
            source: Source(source.to_owned()),
        };
        (Shipper::new(bucket.clone(), config, ShipperMetrics::default()), labels)
    };
    let mut left = Vec::from_iter(found.into_iter().map(shipper));
    let ready = process.readiness.latch("uploading the blocks that Thanos has left");
    let (report, state) = watch::channel(Inherited { times, uploaded: i64::MAX });
    let bucket = bucket.clone();
    let upload = async move {
        let mut uploaded = 0;
        while !left.is_empty() {
            for (mut shipper, labels) in std::mem::take(&mut left) {
                let result = shipper.pass(&labels).await;
                if !result.as_ref().is_ok_and(|shipped| shipped.uploaded.is_empty()) {
                    uploaded = bucket.now();
                }
                match result {
                    Ok(shipped) => {
                        let left_out = shipper.left_out().count();
                        tracing::info!(%labels, uploaded = shipped.uploaded.len(), left_out, "took over the blocks of Thanos");
                    }
                    Err(error) => {
                        tracing::error!(%labels, %error, "cannot upload the blocks of Thanos, retrying");
                        left.push((shipper, labels));
                    }
                }
            }
            report.send_replace(Inherited { times, uploaded: if left.is_empty() { uploaded } else { i64::MAX } });
            ready.open();
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        std::future::pending::<()>().await;
    };
    process.tasks.spawn("volume", move |stop| async move {
        stop.run_until_cancelled(upload).await;
        Ok(())
    });
    Some(state)
}
