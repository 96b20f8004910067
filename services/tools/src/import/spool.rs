//! Collects series in any order, and writes them as blocks. Chunks are in a temporary file, and only labels are in memory.

use anyhow::{Context, ensure};
use bytes::{Buf, BufMut, Bytes};
use farview_localblock::{BlockSummary, LocalBlockWriter};
use farview_model::{Labels, Samples, TimeRange};
use farview_series::precedence::rank;
use farview_series::{AggrChunk, ChunkData, merge_overlaps};
use farview_tsdb::{Chunk, Encoding};
use std::collections::HashMap;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

/// Size from which chunks are written to the file, in bytes.
const BUFFER_BYTES: usize = 1 << 20;

/// The numbers of samples of a window.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) read: u64,
    /// Those whose series has another sample at the same time.
    pub(super) repeated: u64,
}

/// Chunks of one series that follow each other in the file.
struct ChunkRun {
    range: TimeRange,
    offset: u64,
    len: usize,
}

pub(super) struct Spool {
    external: Labels,
    file: File,
    /// The size of the file, and the bytes that follow it.
    written: u64,
    buffer: Vec<u8>,
    texts: Vec<Arc<str>>,
    numbers: HashMap<Arc<str>, u32>,
    /// By the numbers of the names and values of their labels.
    series: HashMap<Box<[u32]>, Vec<ChunkRun>>,
}

fn count(chunks: &[AggrChunk]) -> anyhow::Result<u64> {
    Ok(chunks.iter().map(|chunk| chunk.num_samples().map(|count| count as u64)).sum::<Result<_, _>>()?)
}

impl Spool {
    pub(super) fn new(folder: &Path, external: Labels) -> anyhow::Result<Self> {
        let file = tempfile::tempfile_in(folder).with_context(|| format!("--data-dir={}", folder.display()))?;
        let (written, buffer, texts, numbers, series) = Default::default();
        Ok(Self { external, file, written, buffer, texts, numbers, series })
    }

    /// Returns the number of series.
    pub(super) fn len(&self) -> usize {
        self.series.len()
    }

    fn number(&mut self, text: &str) -> u32 {
        self.numbers.get(text).copied().unwrap_or_else(|| {
            let text = Arc::<str>::from(text);
            let number = self.texts.len() as u32;
            self.texts.push(Arc::clone(&text));
            self.numbers.insert(text, number);
            number
        })
    }

    /// Adds chunks of a series. A label that the blocks have as an external label is removed.
    pub(super) fn add(&mut self, labels: &Labels, chunks: &[AggrChunk]) -> anyhow::Result<()> {
        let mut key = Vec::with_capacity(64);
        for (name, value) in labels.iter() {
            match self.external.get(name) {
                Some(own) => ensure!(
                    own == value,
                    "--label would replace {name:?} of the series {labels}; use another name, or --match"
                ),
                None => key.extend([self.number(name), self.number(value)]),
            }
        }
        let start = self.buffer.len();
        let mut range = TimeRange::EMPTY;
        for chunk in chunks {
            let ChunkData::Raw(raw) = &chunk.data else { anyhow::bail!("the series {labels} is downsampled") };
            self.buffer.put_i64_le(chunk.mint);
            self.buffer.put_i64_le(chunk.maxt);
            self.buffer.put_u8(raw.encoding as u8);
            self.buffer.put_u32_le(u32::try_from(raw.data.len())?);
            self.buffer.put_slice(&raw.data);
            range = range.union(chunk.range());
        }
        let piece = ChunkRun { range, offset: self.written + start as u64, len: self.buffer.len() - start };
        self.series.entry(key.into()).or_insert_with(|| Vec::with_capacity(1)).push(piece);
        if self.buffer.len() >= BUFFER_BYTES {
            self.file.write_all(&self.buffer).context("cannot write to --data-dir")?;
            self.written += self.buffer.len() as u64;
            self.buffer.clear();
        }
        Ok(())
    }

    /// Adds floats of a series in any order. Those with the time of another one get chunks of their own, so that they are counted.
    pub(super) fn add_floats(&mut self, labels: &Labels, mut floats: Vec<(i64, f64)>) -> anyhow::Result<()> {
        floats.sort_by_key(|(time, value)| (*time, rank(*value, false)));
        let mut lists: Vec<Samples> = Vec::new();
        for same in floats.chunk_by(|a, b| a.0 == b.0) {
            lists.resize_with(lists.len().max(same.len()), Samples::default);
            lists.iter_mut().zip(same).for_each(|(list, (time, value))| list.push_with_start(*time, *value, 0));
        }
        lists.iter().try_for_each(|samples| self.add(labels, &AggrChunk::pack(samples)?))
    }

    /// Appends the samples of a piece that are within `window`.
    fn read(&self, piece: &ChunkRun, window: TimeRange, out: &mut Vec<AggrChunk>) -> anyhow::Result<()> {
        let mut data = vec![0; piece.len];
        match piece.offset.checked_sub(self.written) {
            Some(start) => data.copy_from_slice(&self.buffer[start as usize..][..piece.len]),
            None => self.file.read_exact_at(&mut data, piece.offset)?,
        }
        let outside = [
            TimeRange::new(i64::MIN, window.mint.saturating_sub(1)),
            TimeRange::new(window.maxt.saturating_add(1), i64::MAX),
        ];
        let mut data = Bytes::from(data);
        while data.has_remaining() {
            let mint = data.get_i64_le();
            let maxt = data.get_i64_le();
            let encoding = data.get_u8();
            let len = data.get_u32_le();
            let raw = Chunk {
                encoding: Encoding::from_byte(encoding).context("unknown encoding")?,
                data: data.split_to(len as usize),
            };
            let chunk = AggrChunk { mint, maxt, data: ChunkData::Raw(raw), source: None };
            if window.contains(mint) && window.contains(maxt) {
                out.push(chunk);
            } else if chunk.range().overlaps(window) {
                out.extend(chunk.without(&outside)?);
            }
        }
        Ok(())
    }

    /// Writes the samples within `window` as a block to `folder`, if there are any. `on_series` gets the labels and times of each series.
    pub(super) fn write(
        &self,
        window: TimeRange,
        folder: &Path,
        mut on_series: impl FnMut(&Labels, TimeRange),
    ) -> anyhow::Result<(Option<BlockSummary>, Counts)> {
        let mut series: Vec<_> =
            self.series.iter().filter(|(_, pieces)| pieces.iter().any(|piece| piece.range.overlaps(window))).collect();
        let text = |number: &u32| &*self.texts[*number as usize];
        let mut is_used = vec![false; self.texts.len()];
        series.iter().flat_map(|(key, _)| key.iter()).for_each(|number| is_used[*number as usize] = true);
        series.sort_unstable_by(|(a, _), (b, _)| {
            a.iter().zip(b.iter()).find(|(a, b)| a != b).map_or(a.len().cmp(&b.len()), |(a, b)| text(a).cmp(text(b)))
        });
        let mut symbols: Vec<&str> =
            self.texts.iter().zip(is_used).filter(|(_, is_used)| *is_used).map(|(text, _)| &**text).collect();
        symbols.sort_unstable();
        let mut writer = LocalBlockWriter::create(folder, symbols)?;
        let mut counts = Counts::default();
        for (key, pieces) in series {
            let mut chunks = Vec::new();
            pieces
                .iter()
                .filter(|piece| piece.range.overlaps(window))
                .try_for_each(|piece| self.read(piece, window, &mut chunks))?;
            chunks.sort_by_key(|chunk| chunk.mint);
            let read = count(&chunks)?;
            counts.read += read;
            if !chunks.is_sorted_by(|a, b| a.maxt < b.mint) {
                chunks = merge_overlaps(&chunks)?;
                counts.repeated += read - count(&chunks)?;
            }
            if let (Some(first), Some(last)) = (chunks.first(), chunks.last()) {
                let labels =
                    Labels::from_sorted(key.as_chunks().0.iter().map(|[name, value]| (text(name), text(value))));
                let labels = labels.context("the labels of a series are not sorted")?;
                on_series(&labels, TimeRange::new(first.mint, last.maxt));
                writer.add_series(&labels, &chunks)?;
            }
        }
        Ok((if counts.read > 0 { Some(writer.finish()?) } else { None }, counts))
    }
}
