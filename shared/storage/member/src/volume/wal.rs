//! Writes the samples that Thanos has only in its write-ahead log to a block on the same volume.
//!
//! A receiver of Thanos does that itself when it stops in order. A ruler never does, and neither does a receiver that is killed.

use anyhow::{Context, ensure};
use farview_block::{BlockId, BlockMeta, Source, allow_overlap, stats_of};
use farview_head::record::{self, RecordWriter};
use farview_head::{Head, point};
use farview_model::{Labels, Slots};
use farview_prometheus::{WalEntry, WalTail};
use std::collections::{BTreeSet, HashMap};
use std::path::Path;

/// The file that lists the segments whose samples are in a block.
const DONE: &str = "farview-recovered-wal";
/// Size of the points of a series from which they are compressed, in bytes.
const MAX_PENDING: usize = 256;

/// Returns the names and sizes of the segments of a TSDB, unless their samples have been recovered.
pub fn unread(tsdb: &Path) -> Option<String> {
    let files = std::fs::read_dir(tsdb.join("wal")).ok()?.flatten();
    let files = files.filter_map(|file| Some((file.file_name(), file.metadata().ok()?.len())));
    let lines = files.filter(|(_, size)| *size > 0).map(|(name, size)| format!("{} {size}\n", name.display()));
    let list = String::from_iter(BTreeSet::from_iter(lines));
    (list != std::fs::read_to_string(tsdb.join(DONE)).unwrap_or_default() && !list.is_empty()).then_some(list)
}

/// Records that the samples of these [`unread`] segments are stored elsewhere.
///
/// # Errors
/// If the volume cannot be written.
pub fn mark_read(tsdb: &Path, segments: &str) -> std::io::Result<()> {
    std::fs::write(tsdb.join(DONE), segments)
}

#[derive(Default)]
struct Series {
    key: Vec<u8>,
    pending: Vec<u8>,
}

impl Series {
    fn flush(&mut self, head: &Head) -> anyhow::Result<()> {
        if !self.pending.is_empty() {
            ensure!(!self.key.is_empty(), "the log has samples of an unknown series");
            let mut out = RecordWriter::new(&Labels::empty());
            out.series(&self.key, &std::mem::take(&mut self.pending));
            head.add(0, &out.finish(), Slots::ALL)?;
        }
        Ok(())
    }
}

struct Replay {
    head: Head,
    series: HashMap<u64, Series>,
    /// The first reason why samples are left out.
    problem: Option<anyhow::Error>,
}

impl Replay {
    fn note(&mut self, result: anyhow::Result<()>) {
        self.problem = self.problem.take().or(result.err());
    }

    /// Applies an entry, unless it is a sample before the time `from`.
    fn apply(&mut self, entry: WalEntry<'_>, from: i64) {
        let result = match entry {
            WalEntry::Series(number, pairs) => {
                let texts =
                    pairs.iter().map(|(name, value)| (String::from_utf8_lossy(name), String::from_utf8_lossy(value)));
                self.series.entry(number).or_default().key = record::key(&Labels::from_pairs(texts));
                Ok(())
            }
            WalEntry::Sample(_, time, _) | WalEntry::Histogram(_, time, _) if time < from => Ok(()),
            WalEntry::Sample(number, time, Some(value)) => {
                self.add(number, |out| point::put_sample(out, time, 0, value))
            }
            WalEntry::Histogram(number, time, value) => {
                self.add(number, |out| point::put_histogram(out, time, 0, value))
            }
            WalEntry::Sample(..) | WalEntry::Deletion(_) => {
                Err(anyhow::anyhow!("the log has start timestamps or deletions"))
            }
        };
        self.note(result);
    }

    fn add(&mut self, number: u64, put: impl FnOnce(&mut Vec<u8>)) -> anyhow::Result<()> {
        let series = self.series.entry(number).or_default();
        put(&mut series.pending);
        // The labels of a series can follow its first samples.
        if series.pending.len() < MAX_PENDING || series.key.is_empty() { Ok(()) } else { series.flush(&self.head) }
    }
}

/// Adds a block to a TSDB, whose other samples end before a time in ms. Returns the number of its samples, if there are any.
pub(super) fn write_block(tsdb: &Path, id: BlockId, head: &Head, others_end: i64) -> anyhow::Result<Option<u64>> {
    let scratch = tsdb.join("farview-recovery.tmp");
    // An earlier attempt may have left it.
    let _ = std::fs::remove_dir_all(&scratch);
    let Some(summary) = farview_journal::write_head(&scratch, head, 0)? else { return Ok(None) };
    let mut meta =
        BlockMeta::new(id, summary.range, stats_of(&summary), &Labels::empty(), Source::default(), Vec::new());
    meta.thanos = None;
    if summary.range.mint < others_end {
        allow_overlap(&mut meta);
    }
    farview_mapped::replace(&scratch.join("meta.json"), &meta.to_json())?;
    std::fs::rename(&scratch, tsdb.join(id.to_string()))?;
    Ok(Some(summary.samples))
}

/// Writes the block. The other blocks end before the time `blocks_end`, in ms. A damaged log gives its readable samples, and an error.
pub(super) fn recover(tsdb: &Path, blocks_end: i64) -> anyhow::Result<()> {
    let Some(segments) = unread(tsdb) else { return Ok(()) };
    let mut replay = Replay { head: Head::new(0), series: HashMap::new(), problem: None };
    let read = WalTail::replay(&tsdb.join("wal"), &mut |entry| replay.apply(entry, blocks_end), &|| Ok(()));
    replay.note(read.and_then(|log| log.check_end()).context("wal"));
    if let Ok(mut late) = WalTail::open_at_start(&tsdb.join("wbl")) {
        let read = late.read_entries(&mut |entry| replay.apply(entry, i64::MIN), &|| Ok(()));
        replay.note(read.and_then(|()| late.check_end()).context("wbl"));
    }
    for mut series in std::mem::take(&mut replay.series).into_values() {
        replay.note(series.flush(&replay.head));
    }
    if let Some(samples) = write_block(tsdb, BlockId::generate(), &replay.head, blocks_end)? {
        tracing::info!(folder = %tsdb.display(), samples, "wrote the write-ahead log of Thanos to a block");
    }
    replay.problem.map_or_else(|| Ok(mark_read(tsdb, &segments)?), Err)
}
