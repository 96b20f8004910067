//! Leaves the state of alerts on the volume of a ruler, in case the next process there is Thanos.
//!
//! Thanos restores `ALERTS_FOR_STATE` only from its local TSDB. Without it, an alert with `for: 1h` would be pending for an hour. So the last
//! samples of these series become a local block, which counts as uploaded. Farview removes that block when it starts.
//!
//! The invariant: the block has only copies of samples that the journal has too, and never reaches the bucket.

use super::{UPLOADS, wal};
use farview_block::{BlockId, record_as_uploaded};
use farview_head::record::{self, RecordWriter};
use farview_head::{Head, point};
use farview_model::{Labels, Slots};
use std::path::Path;

/// The file that has the ID of the block.
const BLOCK_ID: &str = "farview-block-for-thanos";

/// Removes the block, if there is one.
pub(crate) fn remove_block(tsdb: &Path) {
    let id = std::fs::read_to_string(tsdb.join(BLOCK_ID)).ok().and_then(|text| text.parse::<BlockId>().ok());
    let Some(folder) = id.map(|id| tsdb.join(id.to_string())).filter(|folder| folder.exists()) else { return };
    if let Err(error) = std::fs::remove_dir_all(&folder) {
        tracing::warn!(%error, folder = %folder.display(), "cannot remove the state of alerts that was left for Thanos");
    }
}

/// Replaces the block by one with these samples, if there are any. Their times are in ms. It blocks the thread.
///
/// # Errors
/// If the folder cannot be written.
pub fn leave_for_thanos(tsdb: &Path, samples: &[(Labels, i64, f64)]) -> anyhow::Result<()> {
    if samples.is_empty() {
        return Ok(());
    }
    let mut out = RecordWriter::new(&Labels::empty());
    for (labels, time, value) in samples {
        let mut points = Vec::new();
        point::put_sample(&mut points, *time, 0, *value);
        out.series(&record::key(labels), &points);
    }
    let head = Head::new(0);
    head.add(0, &out.finish(), Slots::ALL)?;
    remove_block(tsdb);
    let id = BlockId::generate();
    farview_mapped::replace(&tsdb.join(BLOCK_ID), id.to_string().as_bytes())?;
    record_as_uploaded(&tsdb.join(UPLOADS), id)?;
    // As a block of late samples, it does not make Thanos refuse the results of groups with a larger `query_offset`.
    wal::write_block(tsdb, id, &head, i64::MAX).map(drop)
}
