//! Takes over the blocks that a receiver or ruler of Thanos has left on its volume.
//!
//! They are uploaded as Thanos would upload them: with its labels, and with its list of finished uploads. Nothing is deleted. The member
//! announces their times. Query services then ask the stores to list the bucket, and add a warning to answers until that is done.

pub(crate) mod wal;
pub(crate) mod way_back;

use farview_block::flushed::JournalState;
use farview_block::{BlockError, BlockId, BlockMeta, LeftOutReason, Shipper, ShipperConfig, ShipperMetrics, Source};
use farview_bootstrap::Process;
use farview_model::error::with_causes;
use farview_model::time::{HEAD_SPAN, unix_millis};
use farview_model::{Labels, TimeRange};
use farview_objstore::{Bucket, BucketError};
use farview_storeapi::Inherited;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::watch;

const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// The file in which Thanos lists the blocks that it has uploaded.
const UPLOADS: &str = "thanos.shipper.json";
/// An empty file on a volume whose damage is recorded in the bucket. It tells a repaired volume from a new one.
const DAMAGED: &str = "farview-damaged";
/// Number of errors of the file system after which a block counts as damaged.
const MAX_READ_ERRORS: u32 = 3;

/// The folder of a TSDB, and its external labels.
pub(crate) type Tsdb = (PathBuf, Labels);

fn entries(folder: &Path) -> impl Iterator<Item = std::fs::DirEntry> + use<> {
    std::fs::read_dir(folder).into_iter().flatten().flatten()
}

fn modified(path: &Path) -> Option<i64> {
    std::fs::metadata(path).and_then(|file| file.modified()).ok().map(unix_millis)
}

fn block_folders(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    entries(folder)
        .filter(|entry| entry.file_name().to_string_lossy().parse::<BlockId>().is_ok())
        .map(|entry| entry.path())
}

fn blocks(folder: &Path) -> impl Iterator<Item = BlockMeta> + use<> {
    block_folders(folder).filter_map(|block| BlockMeta::read(&block).ok())
}

/// Completes the blocks of a TSDB from its log. Returns the times of the samples that cannot be read. It blocks the thread.
fn recover(folder: &Path) -> TimeRange {
    let mut lost = TimeRange::EMPTY;
    let uploads = std::fs::read_to_string(folder.join(UPLOADS)).unwrap_or_default();
    for block in block_folders(folder) {
        if let Err(error) = BlockMeta::read(&block)
            && !uploads.contains(&*block.file_name().unwrap_or_default().to_string_lossy())
        {
            tracing::error!(folder = %block.display(), %error, "a block of Thanos cannot be taken over");
            lost = lost.union(TimeRange::new(0, modified(&block).unwrap_or_default()));
        }
    }
    // A block of late samples ends with its two hours, although the other samples of that time may be only in the log.
    let in_order = blocks(folder).filter(|meta| !meta.compaction.rest.contains_key("hints"));
    if let Err(error) = wal::recover(folder, in_order.map(|meta| meta.max_time).max().unwrap_or(i64::MIN)) {
        let log = folder.join("wal");
        tracing::error!(
            folder = %log.display(),
            error = with_causes(error.as_ref()),
            "some samples in the write-ahead log of Thanos cannot be taken over; they stay on the volume, and are missing from answers"
        );
        let last_write = entries(&log).filter_map(|segment| modified(&segment.path())).max().unwrap_or_default();
        let last_read = blocks(folder).map(|meta| meta.max_time).max().unwrap_or(last_write);
        lost = lost.union(TimeRange::new(last_read.min(last_write) - HEAD_SPAN, last_write));
    }
    lost
}

/// Reports whether further uploads would fail too, after this number of attempts.
fn is_damage(error: &BlockError, attempts: u32) -> bool {
    match error {
        BlockError::Io { source, .. } => source.kind() == std::io::ErrorKind::NotFound || attempts >= MAX_READ_ERRORS,
        other => matches!(other, BlockError::Corrupt { .. } | BlockError::Local(_) | BlockError::Meta { .. }),
    }
}

/// Starts the uploads. Returns their state, if there are any blocks. It first changes when the logs are in blocks. The service is not ready during the first attempt.
/// With `is_first_start`, blocks that Thanos has uploaded to another bucket are uploaded again. Later, the bucket may lack them on purpose.
pub(crate) fn take_over(
    tsdbs: &[Tsdb],
    bucket: &Bucket,
    source: &str,
    is_first_start: bool,
    process: &Process,
) -> Option<watch::Receiver<Inherited>> {
    let has_data = |(folder, _): &&Tsdb| wal::unread(folder).is_some() || block_folders(folder).next().is_some();
    let found = Vec::from_iter(tsdbs.iter().filter(has_data).cloned());
    if found.is_empty() {
        return None;
    }
    let shipper = |(folder, labels)| {
        let config = ShipperConfig {
            folder,
            state_file: Some(UPLOADS.to_owned()),
            upload_compacted: true,
            allow_out_of_order: true,
            skip_corrupted: true,
            concurrency: 0,
            hash: false,
            reencode: false,
            source: Source(source.to_owned()),
        };
        let shipper = Shipper::new(bucket.clone(), config, ShipperMetrics::default());
        (if is_first_start { shipper.repeating_uploads(farview_block::RepeatUploads::AtOnce) } else { shipper }, labels)
    };
    let mut left = Vec::from_iter(found.iter().cloned().map(shipper));
    let ready = process.readiness.latch("uploading the blocks that Thanos has left");
    let label_sets = tsdbs.iter().map(|(_, labels)| labels.clone()).collect();
    let (report, state) = watch::channel(Inherited {
        last_times: Vec::new(),
        first_times: Vec::new(),
        label_sets,
        times: TimeRange::new(0, bucket.now()),
        lost: TimeRange::EMPTY,
        uploaded: i64::MAX,
    });
    // Thanos uploads its last block when it stops, which can be long after the last sample.
    let mut uploaded =
        found.iter().filter_map(|(folder, _)| modified(&folder.join(UPLOADS))).max().unwrap_or(0).min(bucket.now());
    let bucket = bucket.clone();
    let all = tsdbs.to_vec();
    let upload = async move {
        let recover_all = move || {
            let lost = found.iter().map(|(folder, _)| recover(folder)).fold(TimeRange::EMPTY, TimeRange::union);
            let times = found.iter().flat_map(|(folder, _)| blocks(folder)).map(|meta| meta.range());
            let last_time = |(folder, _): &Tsdb| {
                let with_samples = blocks(folder).filter(|meta| meta.stats.num_samples > 0);
                with_samples.map(|meta| meta.range().maxt).max().unwrap_or(i64::MIN)
            };
            let first_time =
                |(folder, _): &Tsdb| blocks(folder).map(|meta| meta.range().mint).min().unwrap_or(i64::MAX);
            let ends = (all.iter().map(first_time).collect(), all.iter().map(last_time).collect());
            (times.fold(TimeRange::EMPTY, TimeRange::union), lost, ends)
        };
        let (times, lost, (first_times, last_times)) = farview_journal::compute(recover_all).await;
        report.send_modify(|state| {
            state.times = times;
            state.lost = lost;
            state.first_times = first_times;
            state.last_times = last_times;
        });
        let mut round = 0;
        while !left.is_empty() {
            round += 1;
            for (mut shipper, labels) in std::mem::take(&mut left) {
                let result = shipper.pass(&labels).await;
                if !result.as_ref().is_ok_and(|shipped| shipped.uploaded.is_empty()) {
                    uploaded = bucket.now();
                }
                match result {
                    Ok(shipped) => {
                        for block in
                            shipper.left_out().filter(|block| matches!(block.reason, LeftOutReason::Overlap(_)))
                        {
                            report.send_modify(|state| state.lost = state.lost.union(block.range));
                        }
                        let left_out = shipper.left_out().count();
                        tracing::info!(%labels, uploaded = shipped.uploaded.len(), left_out, "took over the blocks of Thanos");
                    }
                    Err(error) if is_damage(&error, round) => {
                        tracing::error!(%labels, %error, "a block of Thanos cannot be taken over");
                        report.send_modify(|state| state.lost = state.lost.union(shipper.waiting_times()));
                    }
                    Err(error) => {
                        tracing::error!(%labels, %error, "cannot upload the blocks of Thanos, retrying");
                        left.push((shipper, labels));
                    }
                }
            }
            report.send_modify(|state| state.uploaded = if left.is_empty() { uploaded } else { i64::MAX });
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

/// Writes the state of a volume if that is damaged, or has been.
async fn write_if_needed(state: &JournalState, bucket: &Bucket) -> Result<(), BucketError> {
    if state.times.is_none() {
        match bucket.size(&state.key()).await {
            Err(BucketError::NotFound { .. } | BucketError::Refused { .. }) => return Ok(()),
            other => other?,
        };
    }
    state.write(bucket).await
}

/// Starts a task that stores the times of the samples which a member cannot take over, so that they stay missing without the member. If the
/// volume in `folder` has been repaired, it withdraws that. `own` has the component and the labels of the member.
pub(crate) fn record_losses(
    mut volume: Option<watch::Receiver<Inherited>>,
    folder: &Path,
    (member, own): (&str, &JournalState),
    bucket: &Bucket,
    process: &Process,
) {
    let marker = folder.join(DAMAGED);
    if volume.is_none() && !marker.exists() {
        return;
    }
    let mut state = JournalState { group: format!("{}{member}", Inherited::PREFIX), is_volume: true, ..own.clone() };
    let bucket = bucket.clone();
    let record = async move {
        if let Some(volume) = &mut volume {
            drop(volume.wait_for(|volume| volume.in_bucket_since().is_some()).await);
            let lost = volume.borrow().lost;
            state.times = (!lost.is_empty()).then_some([lost.mint, lost.maxt]);
        }
        if state.times.is_some()
            && let Err(error) = std::fs::write(&marker, "")
        {
            tracing::warn!(%error, path = %marker.display(), "cannot mark the volume as damaged");
        }
        while let Err(error) = write_if_needed(&state, &bucket).await {
            tracing::debug!(%error, "cannot record the state of the volume, retrying");
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        std::future::pending::<()>().await;
    };
    process.tasks.spawn("volume state", move |stop| async move {
        stop.run_until_cancelled(record).await;
        Ok(())
    });
}
