//! Sorted runs of the series of a roll-up, and their merge into a block.

use super::texts::{Positions, Texts};
use super::totals::Totals;
use crate::estimate::Budget;
use crate::input::InputChunk;
use crate::output::Unstarted;
use crate::spool::Spool;
use crate::{CompactionError, Written};
use bytes::{Buf, BufMut, Bytes};
use farview_model::rollup::{BUCKETS_LABEL, COLUMN_LABEL, Column};
use farview_model::{Labels, LabelsBuilder, Samples, TimeRange};
use farview_series::{AggrChunk, ChunkData};
use farview_tsdb::Chunk;
use farview_tsdb::index::{Scratch, SymbolTable};
use farview_tsdb::segment::SegmentChunk;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fmt::Display;
use std::ops::Range;
use std::path::Path;

/// Maximum number of floats in a chunk: two days. Roll-ups are read for long times.
const CHUNK_WINDOWS: usize = 576;

/// The series of a roll-up. Several runs can have a part of the same series.
#[derive(Debug)]
pub(super) struct Runs {
    /// Each series has its length, its labels and its chunks.
    spool: Spool,
    runs: Vec<Range<usize>>,
    symbols: Texts,
}

/// The next series of a run: its labels, the number of the run, and its encoded chunks.
type Head = Reverse<(Labels, usize, Bytes)>;

fn internal(error: impl Display) -> CompactionError {
    CompactionError::Internal(error.to_string())
}

/// Encodes the floats or the histograms of a column.
fn pack(samples: &Samples) -> Result<Vec<InputChunk>, CompactionError> {
    if !samples.histograms.is_empty() {
        return Ok(AggrChunk::pack(samples)
            .map_err(internal)?
            .into_iter()
            .map(|chunk| InputChunk::new(chunk, 0))
            .collect());
    }
    let piece = |(times, values): (&[i64], &[f64])| {
        let chunk = ChunkData::Raw(Chunk::encode_xor_tight(times, values)).to_stored();
        InputChunk { mint: times[0], maxt: times[times.len() - 1], chunk, input: 0 }
    };
    Ok(samples.timestamps.chunks(CHUNK_WINDOWS).zip(samples.values.chunks(CHUNK_WINDOWS)).map(piece).collect())
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

fn take_bytes(from: &mut Bytes) -> Bytes {
    let len = from.get_u32() as usize;
    from.split_to(len)
}

/// Appends chunks to a record.
pub(super) fn put_pieces(out: &mut Vec<u8>, pieces: &[InputChunk]) {
    for piece in pieces {
        out.put_i64(piece.mint);
        out.put_i64(piece.maxt);
        out.put_u32(piece.input as u32);
        put_bytes(out, piece.chunk.stored());
    }
}

/// Appends the chunks that [`put_pieces`] has written to `out`.
pub(super) fn take_pieces(mut from: Bytes, out: &mut Vec<InputChunk>) -> Result<(), CompactionError> {
    while from.has_remaining() {
        out.push(InputChunk {
            mint: from.get_i64(),
            maxt: from.get_i64(),
            input: from.get_u32() as usize,
            chunk: SegmentChunk::decode(take_bytes(&mut from)).map_err(internal)?,
        });
    }
    Ok(())
}

impl Runs {
    /// Creates runs that keep `buffer` bytes of series and `limit` bytes of symbols in memory.
    pub(super) fn new(folder: &Path, buffer: usize, limit: usize) -> Self {
        Self { spool: Spool::new(folder, buffer), runs: Vec::new(), symbols: Texts::new(folder, buffer, limit) }
    }

    /// Adds a run with the columns of some groups.
    pub(super) fn add(&mut self, groups: Vec<(Labels, Totals)>) -> Result<(), CompactionError> {
        let mut all = Vec::new();
        for (labels, totals) in groups {
            let mut labels = LabelsBuilder::new(&labels);
            for (column, buckets, samples) in totals.take() {
                all.push((
                    labels.set(COLUMN_LABEL, column.name()).set(BUCKETS_LABEL, buckets).build(),
                    pack(&samples)?,
                ));
            }
        }
        all.sort_by(|a, b| a.0.cmp(&b.0));
        all.iter().try_for_each(|(labels, pieces)| self.push(labels, pieces))?;
        self.end_run()
    }

    /// Adds a series to the current run, whose series must be sorted.
    pub(super) fn push(&mut self, labels: &Labels, pieces: &[InputChunk]) -> Result<(), CompactionError> {
        let mut record = Vec::new();
        record.put_u32(labels.len() as u32);
        for text in labels.iter().flat_map(|(name, value)| [name, value]) {
            put_bytes(&mut record, text.as_bytes());
            self.symbols.add(text)?;
        }
        put_pieces(&mut record, pieces);
        self.spool.add(&(record.len() as u32).to_be_bytes())?;
        self.spool.add(&record)?;
        Ok(())
    }

    /// Ends the current run.
    pub(super) fn end_run(&mut self) -> Result<(), CompactionError> {
        let start = self.runs.last().map_or(0, |run| run.end);
        self.runs.push(start..self.spool.size());
        Ok(())
    }

    /// Reads the labels and the encoded chunks of the next series of a run.
    fn next(&mut self, run: usize) -> Result<Option<Head>, CompactionError> {
        let Some(left) = self.runs.get_mut(run).filter(|left| left.start < left.end) else { return Ok(None) };
        let len = (&self.spool.bytes_at(left.start, 4)?[..]).get_u32() as usize;
        let mut record = Bytes::from(self.spool.bytes_at(left.start + 4, len)?.into_owned());
        left.start += 4 + len;
        let count = record.get_u32();
        let mut text = || String::from_utf8_lossy(&take_bytes(&mut record)).into_owned();
        let labels = Labels::from_pairs((0..count).map(|_| (text(), text())));
        Ok(Some(Reverse((labels, run, record))))
    }

    /// Merges the runs and writes the block.
    pub(super) fn write(
        mut self,
        writer: Unstarted,
        folder: &Path,
        budget: Budget,
    ) -> Result<Written, CompactionError> {
        // The writer takes one table, and the other one gives the positions.
        let mut tables = [(); 2].map(|()| SymbolTable::new(|| Spool::new(folder, budget.spool)));
        self.symbols.write(&mut tables)?;
        let [table, copy] = tables;
        let mut positions = Positions::new(copy);
        let mut writer = writer.start(table, folder, budget)?;
        let mut heads = BinaryHeap::new();
        for run in 0..self.runs.len() {
            heads.extend(self.next(run)?);
        }
        let mut pieces = Vec::new();
        let mut parts = 0;
        while let Some(Reverse((labels, run, chunks))) = heads.pop() {
            heads.extend(self.next(run)?);
            take_pieces(chunks, &mut pieces)?;
            parts += 1;
            if heads.peek().is_some_and(|Reverse((next, ..))| *next == labels) {
                continue;
            }
            if parts > 1 {
                pieces = combine(&labels, &pieces)?;
            }
            let numbers = labels.iter().map(|(name, value)| Ok((positions.of(name)?, positions.of(value)?)));
            writer.add(&numbers.collect::<Result<Vec<_>, CompactionError>>()?, &pieces)?;
            (pieces, parts) = (Vec::new(), 0);
        }
        writer.finish()
    }
}

/// Combines the parts of a series from several runs.
fn combine(labels: &Labels, pieces: &[InputChunk]) -> Result<Vec<InputChunk>, CompactionError> {
    let column = Column::of(labels).unwrap_or(Column::Sum);
    let mut totals = Totals::new(TimeRange::ALL);
    for piece in pieces {
        let mut samples = Samples::default();
        if let ChunkData::Raw(chunk) = piece.open().map_err(internal)?.data {
            chunk.decode(TimeRange::ALL, &mut samples).map_err(internal)?;
        }
        totals.add_column(column, &samples);
    }
    totals.take().next().map_or(Ok(Vec::new()), |(.., samples)| pack(&samples))
}
