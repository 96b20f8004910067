//! Writes a cut as one block for each stream.
//!
//! A block has a new ID and one source, which depends only on the journal, the cut and the stream. If two members write the same block,
//! readers therefore use one of them, and compactors delete the other.

use crate::error::{JournalError, Result};
use crate::segment::{self, Segment};
use crate::{Cut, JournalMetrics, compute, window_of};
use async_trait::async_trait;
use bytes::Bytes;
use farview_block::{BlockId, BlockMeta, BlockObjects, Provenance, Source, describe, stats_of, upload};
use farview_head::record::{self, Kind, records};
use farview_localblock::{BlockSummary, LocalBlockWriter};
use farview_mapped::Mapped;
use farview_model::time::rfc3339;
use farview_model::{Labels, TimeRange};
use farview_objstore::{Bucket, Purpose};
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, HashSet};
use std::io::Write;
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::xxh3_128;

/// Records of a slot up to this size, in bytes, stay in memory until the blocks are written.
const MAX_HELD_BYTES: usize = 64 << 10;
/// Number of files of a block to upload at a time.
const CONCURRENT_UPLOADS: usize = 2;

/// The destination of cuts. The simulation has another implementation.
#[async_trait]
pub trait Blocks: Send + Sync {
    /// Moves the records of a slot out of the memory. A cut can be much larger than the share of one member.
    async fn hold(&self, records: Bytes) -> Result<Bytes>;
    /// Writes the blocks of a cut from the exported records of all slots. When all are complete, returns their numbers of samples by source.
    async fn write(&self, journal: &str, cut: &Cut, slots: Vec<Bytes>) -> Result<BTreeMap<BlockId, u64>>;
}

/// Writes blocks to a real bucket.
#[derive(Debug)]
pub struct BucketBlocks {
    /// Whether blocks keep start timestamps, in chunks that Thanos cannot read.
    pub start_timestamps: bool,
    /// Whether `meta.json` has the SHA-256 of each file.
    pub hash: bool,
    bucket: Bucket,
    scratch: PathBuf,
    component: &'static str,
    metrics: JournalMetrics,
    /// The number of samples in the uploaded blocks of incomplete cuts, by cut and source. A second attempt skips these blocks.
    uploaded: Mutex<BTreeMap<(u64, BlockId), u64>>,
}

fn failed(error: impl std::fmt::Display) -> JournalError {
    JournalError::Block(error.to_string())
}

impl BucketBlocks {
    /// Creates the destination. Blocks are built in the folder `scratch`, which is emptied. `component` is their `thanos.source`.
    ///
    /// # Errors
    /// The I/O error if the folder cannot be created.
    pub fn new(
        bucket: &Bucket,
        scratch: PathBuf,
        component: &'static str,
        metrics: JournalMetrics,
    ) -> std::io::Result<Self> {
        if scratch.exists() {
            std::fs::remove_dir_all(&scratch)?;
        }
        std::fs::create_dir_all(&scratch)?;
        let bucket = bucket.purpose(Purpose::Upload);
        Ok(Self {
            start_timestamps: false,
            hash: false,
            bucket,
            scratch,
            component,
            metrics,
            uploaded: Mutex::default(),
        })
    }

    /// Writes segments of one log that its cut has lacked as blocks with late samples. Their sources depend only on the segments. A block is
    /// left out if it `is_known` by its source and its external labels. Returns the number of written samples.
    ///
    /// # Errors
    /// [`JournalError`] if a segment is damaged, or a block cannot be written.
    pub async fn write_segments(&self, segments: &[Bytes], is_known: impl Fn(BlockId, &Labels) -> bool) -> Result<u64> {
        let head = farview_head::Head::new(0);
        let mut identity = String::new();
        for object in segments {
            if let Segment::Records(records) = segment::decode(object).map_err(failed)? {
                head.add(0, &records, farview_model::Slots::ALL)?;
                identity += &xxh3_128(object).to_string();
            }
        }
        let first =
            head.streams().iter().flat_map(|stream| stream.versions(TimeRange::ALL)).map(|(times, _)| times.mint).min();
        let cut = Cut { window: window_of(first.unwrap_or(0)), is_late: true, ..Cut::default() };
        let mut samples = 0;
        for (external, slots) in by_stream(&export(&head, 0))? {
            let source = block_source(&identity, &cut, &external);
            if !is_known(source, &external) {
                samples += self.write_block(&cut, &external, source, slots).await?;
            }
        }
        Ok(samples)
    }

    async fn write_block(&self, cut: &Cut, external: &Labels, source: BlockId, slots: Vec<Bytes>) -> Result<u64> {
        let folder = tempfile::tempdir_in(&self.scratch).map_err(failed)?;
        let path = folder.path().to_owned();
        let start_timestamps = self.start_timestamps;
        let hash = self.hash;
        let build = move || {
            Ok::<_, JournalError>((
                write_files(&path, &slots, start_timestamps)?,
                describe(&path, hash).map_err(failed)?,
            ))
        };
        let (summary, files) = compute(build).await?;
        let stats = stats_of(&summary);
        // As in Prometheus, a block ends with its window, unless it is written before.
        let range = if !cut.skipped.is_empty() {
            // Queries for the times of the lost samples must find it.
            TimeRange::new(cut.window, cut.range().maxt.min(cut.closed.unwrap_or(0))).union(summary.range)
        } else if cut.closed > Some(cut.range().maxt) {
            TimeRange { mint: summary.range.mint, ..cut.range() }
        } else {
            summary.range
        };
        let now = self.bucket.now();
        let component = Source(self.component.to_owned());
        let mut meta =
            BlockMeta::new(BlockId::generate_for(source, now), range, stats, external, component, Vec::new());
        if let Some(thanos) = &mut meta.thanos {
            thanos.set_files(files);
            thanos.upload_time = Some(rfc3339(now));
        }
        meta.compaction.sources = vec![source].into();
        if !cut.skipped.is_empty() {
            let incomplete = [(cut.range().mint, cut.range().maxt)].into();
            Provenance { incomplete, ..Provenance::default() }.store(&mut meta);
        }
        if cut.is_late {
            meta.compaction.rest.insert("hints".to_owned(), serde_json::json!(["from-out-of-order"]));
        }
        upload(&self.bucket, folder.path(), &meta, CONCURRENT_UPLOADS, &BlockObjects::default())
            .await
            .map_err(failed)?;
        self.metrics.uploads.inc();
        Ok(summary.samples)
    }
}

#[async_trait]
impl Blocks for BucketBlocks {
    async fn hold(&self, records: Bytes) -> Result<Bytes> {
        if records.len() <= MAX_HELD_BYTES {
            return Ok(records);
        }
        let scratch = self.scratch.clone();
        let map = move || {
            // The file is removed at once, and stays readable while it is mapped.
            let mut file = tempfile::NamedTempFile::new_in(scratch)?;
            file.write_all(&records)?;
            Mapped::open(file.path())
        };
        Ok(compute(map).await.map_err(failed)?.bytes())
    }

    async fn write(&self, journal: &str, cut: &Cut, slots: Vec<Bytes>) -> Result<BTreeMap<BlockId, u64>> {
        for (external, slots) in compute(move || by_stream(&slots)).await? {
            let source = block_source(journal, cut, &external);
            if !self.uploaded.lock().contains_key(&(cut.number, source)) {
                let written = self.write_block(cut, &external, source, slots).await;
                self.metrics.upload_failures.inc_by(written.is_err().into());
                self.uploaded.lock().insert((cut.number, source), written?);
            }
        }
        Ok(self
            .uploaded
            .lock()
            .extract_if(.., |(number, _), _| *number == cut.number)
            .map(|((_, source), samples)| (source, samples))
            .collect())
    }
}

/// Returns the source of the block of a stream. `origin` identifies the journal. The result must be the same in all versions.
pub fn block_source(origin: &str, cut: &Cut, external: &Labels) -> BlockId {
    let identity = [origin.as_bytes(), &cut.number.to_le_bytes(), &record::key(external)].concat();
    BlockId::from_parts(cut.window, xxh3_128(&identity))
}

/// Returns the records of the series of each stream, as one sorted list for each slot.
fn by_stream(slots: &[Bytes]) -> Result<BTreeMap<Labels, Vec<Bytes>>> {
    let mut streams: BTreeMap<Labels, Vec<Bytes>> = BTreeMap::new();
    for data in slots {
        // A record ends with its value.
        let end = |value: &[u8]| value.as_ptr_range().end.addr() - data.as_ptr().addr();
        let all = records(data).collect::<Result<Vec<_>, _>>()?;
        for group in all.chunk_by(|_, next| next.kind != Kind::Stream) {
            if let Some(last) = group.iter().rfind(|record| record.kind == Kind::Series) {
                streams
                    .entry(record::labels(group[0].key)?)
                    .or_default()
                    .push(data.slice(end(group[0].value)..end(last.value)));
            }
        }
    }
    Ok(streams)
}

/// Returns the records of a cut for each slot.
fn export(head: &farview_head::Head, cut: u64) -> Vec<Bytes> {
    farview_model::Slots::ALL.iter().map(|slot| head.export(cut, slot).into()).collect()
}

/// Writes the index and the chunks of a block with a cut of a head that has one stream. Returns `None` if it has no samples.
///
/// # Errors
/// [`JournalError`] if a file cannot be written.
pub fn write_head(folder: &Path, head: &farview_head::Head, cut: u64) -> Result<Option<BlockSummary>> {
    by_stream(&export(head, cut))?.values().next().map(|slots| write_files(folder, slots, false)).transpose()
}

/// Merges sorted lists of series, and writes them as the index and the chunks of a block.
fn write_files(folder: &Path, slots: &[Bytes], start_timestamps: bool) -> Result<BlockSummary> {
    let mut symbols = HashSet::new();
    for series in slots.iter().flat_map(|data| records(data)) {
        for pair in record::pairs(series?.key) {
            symbols.extend(<[&str; 2]>::from(pair?));
        }
    }
    let mut symbols = Vec::from_iter(symbols);
    symbols.sort_unstable();
    let mut writer = LocalBlockWriter::create(folder, symbols).map_err(failed)?;
    let mut lists: Vec<_> = slots.iter().map(|data| records(data)).collect();
    let mut next_of = |list: usize| {
        let Some(series) = lists[list].next().transpose()? else { return Ok(None) };
        record::labels(series.key).map(|labels| Some(Reverse((labels, list, series.value))))
    };
    let mut first = BinaryHeap::new();
    for list in 0..slots.len() {
        first.extend(next_of(list)?);
    }
    while let Some(Reverse((labels, list, points))) = first.pop() {
        let mut chunks = Vec::new();
        for chunk in farview_head::chunks(points, TimeRange::ALL)? {
            chunks.extend(if start_timestamps { vec![chunk] } else { chunk.without_starts().map_err(failed)? });
        }
        writer.add_series(&labels, &chunks).map_err(failed)?;
        first.extend(next_of(list)?);
    }
    writer.finish().map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_head::record::RecordWriter;
    use farview_head::{Head, point};
    use farview_model::Slots;
    use farview_objstore::{BucketConfig, BucketMetrics};

    #[tokio::test]
    async fn two_members_write_equal_blocks_for_each_stream() {
        let dir = tempfile::tempdir().unwrap();
        let head = Head::new(0);
        let mut points = Vec::new();
        point::put_sample(&mut points, 5, 0, 1.0);
        for (tenant, series) in [("a", 300), ("b", 2), ("only metadata", 0)] {
            let mut out = RecordWriter::new(&Labels::from_pairs([("tenant_id", tenant)]));
            out.metadata("m", "gauge", "", "");
            for number in 0..series {
                let value = if number == 0 { "x".repeat(MAX_HELD_BYTES) } else { number.to_string() };
                out.series(&record::key(&Labels::from_pairs([("n", value)])), &points);
            }
            head.add(0, &out.finish(), Slots::ALL).unwrap();
        }
        let folder = dir.path().join("bucket");
        let scratch = dir.path().join("scratch");
        let bucket = BucketConfig::folder(&folder).create(BucketMetrics::register(&mut Default::default())).unwrap();
        for _ in 0..2 {
            let blocks = BucketBlocks::new(&bucket, scratch.clone(), "receive", JournalMetrics::default()).unwrap();
            let mut slots = Vec::new();
            for slot in Slots::ALL.iter() {
                slots.push(blocks.hold(head.export(0, slot).into()).await.unwrap());
            }
            assert_eq!(
                blocks
                    .write("j", &Cut { skipped: [(2, 7)].into(), ..Cut::default() }, slots)
                    .await
                    .unwrap()
                    .values()
                    .sum::<u64>(),
                302
            );
            assert_eq!(std::fs::read_dir(&scratch).unwrap().count(), 0);
        }
        let metas = std::fs::read_dir(folder).unwrap().map(|block| BlockMeta::read(&block.unwrap().path()).unwrap());
        let metas = metas.inspect(|meta| assert_eq!(Provenance::of(meta).incomplete, [(0, 7_199_999)].into()));
        let mut found: Vec<_> = metas.map(|meta| (meta.stats.num_series, meta.compaction.sources.to_vec())).collect();
        found.sort();
        assert_eq!(found.iter().map(|(series, _)| *series).collect::<Vec<_>>(), [2, 2, 300, 300]);
        assert!(found[0] == found[1] && found[2] == found[3] && found[0].1 != found[2].1, "{found:?}");
    }

    #[test]
    fn the_source_of_a_block_is_the_same_in_all_versions() {
        let cut = Cut { number: 2, window: 1_767_225_600_000, ..Cut::default() };
        assert_eq!(
            block_source("j", &cut, &Labels::from_pairs([("tenant_id", "a")])).to_string(),
            "01KDVDNA00NYC1J7XCJNRTR7XD"
        );
    }
}
