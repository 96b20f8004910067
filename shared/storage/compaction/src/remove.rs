//! Removes series from a block: those that are deleted, and those whose retention has ended.
//!
//! [`examine`] reads only the index. If it finds something, [`remove`] writes the block again without these samples and their symbols.

use crate::input::{BlockReader, InputChunk};
use crate::job::{self, Reading};
use crate::output::Unstarted;
use crate::spool::{Numbers, Spool};
use crate::{CompactionError, Input, Options, Progress, Written};
use farview_block::{BlockId, BlockMeta};
use farview_model::deletion::selects;
use farview_model::downsampled::whole_windows;
use farview_model::rollup::{COLUMN_LABEL, DETAILS_LABEL};
use farview_model::{Deletion, Labels, Matcher, TimeRange, TimeSet};
use farview_objstore::Bucket;
use farview_series::cut::cut;
use farview_tsdb::index::SymbolTable;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The samples to remove from a block. Selectors also see its external labels.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Removal {
    /// Samples that are deleted.
    pub deletions: Vec<Deletion>,
    /// Selectors, and whether their series have expired. The first one that matches applies.
    pub retention: Vec<(Vec<Matcher>, bool)>,
}

/// The parts of a block that a [`Removal`] concerns.
#[derive(Debug, Clone, Default)]
pub struct Findings {
    /// For each deletion, whether the block has samples or texts that it deletes.
    pub deleted: Vec<bool>,
    /// For each selector of the retention, the numbers of series and chunks that have expired.
    pub expired: Vec<(u64, u64)>,
    /// The series that have samples for any of the deletions.
    pub matched: Matched,
    /// One bit for each symbol: whether a series that stays has it.
    kept: Vec<u64>,
}

/// The series of a block that lose samples.
#[derive(Debug, Clone, Default)]
pub struct Matched {
    /// Their number.
    pub series: u64,
    /// The times that they lose, to the precision of chunks.
    pub range: Option<TimeRange>,
    /// The labels of the first ones, without the external labels.
    pub examples: Vec<Labels>,
}

impl Matched {
    /// Maximum number of examples.
    pub const EXAMPLES: usize = 5;

    fn add(
        &mut self,
        input: &BlockReader,
        deleted: &TimeSet,
        symbols: &SymbolTable<Spool>,
    ) -> Result<(), CompactionError> {
        let parts = input.chunk_ranges().flat_map(|chunk| deleted.iter().map(move |range| range.intersect(chunk)));
        let Some(range) = parts.filter(|part| !part.is_empty()).reduce(TimeRange::union) else { return Ok(()) };
        self.series += 1;
        self.range = Some(self.range.map_or(range, |known| known.union(range)));
        if self.examples.len() < Self::EXAMPLES {
            let pairs = input.labels.iter().map(|(name, value)| Ok((symbols.get(*name)?, symbols.get(*value)?)));
            self.examples.push(Labels::from_pairs(pairs.collect::<Result<Vec<_>, CompactionError>>()?));
        }
        Ok(())
    }
}

impl Findings {
    /// Returns whether the block has series whose retention has ended.
    pub fn has_expired(&self) -> bool {
        self.expired.iter().any(|(series, _)| *series > 0)
    }

    /// Returns whether the block has to be written again.
    pub fn is_any(&self) -> bool {
        self.has_expired() || self.deleted.contains(&true)
    }
}

fn set(bits: &mut [u64], labels: &[(u32, u32)]) {
    labels.iter().flat_map(|(name, value)| [name, value]).for_each(|at| bits[*at as usize / 64] |= 1 << (at % 64));
}

fn is_set(bits: &[u64], at: u32) -> bool {
    bits.get(at as usize / 64).is_some_and(|word| word >> (at % 64) & 1 == 1)
}

/// Applies a [`Removal`] to the series of a block.
struct Filter {
    removal: Removal,
    external: Labels,
    /// The label names in the selectors, by symbol.
    names: Vec<(u32, String)>,
}

impl Filter {
    fn new(removal: Removal, block: &BlockMeta, symbols: &SymbolTable<Spool>) -> Result<Self, CompactionError> {
        let selectors = removal
            .deletions
            .iter()
            .map(|deletion| &deletion.matchers)
            .chain(removal.retention.iter().map(|rule| &rule.0));
        let used: BTreeSet<&str> =
            selectors.flatten().map(Matcher::name).chain([COLUMN_LABEL, DETAILS_LABEL]).collect();
        let mut names = Vec::new();
        for name in used {
            names.extend(crate::symbols::position(symbols, name)?.map(|at| (at, name.to_owned())));
        }
        Ok(Self { external: block.external_labels().labels().clone(), removal, names })
    }

    /// Returns the labels of the current series that the selectors need.
    fn labels(&self, input: &BlockReader, symbols: &SymbolTable<Spool>) -> Result<Labels, CompactionError> {
        let mut pairs = Vec::new();
        for (symbol, name) in &self.names {
            if let Ok(at) = input.labels.binary_search_by_key(symbol, |(name, _)| *name) {
                pairs.push((name, symbols.get(input.labels[at].1)?));
            }
        }
        Ok(Labels::from_pairs(pairs).with(&self.external))
    }

    /// Returns the number of the selector by which a series has expired.
    fn expired(&self, labels: &Labels) -> Option<usize> {
        let rules = &self.removal.retention;
        rules.iter().position(|(matchers, _)| selects(matchers, labels)).filter(|at| rules[*at].1)
    }

    /// Returns the numbers of the deletions of a series, with their times.
    fn deletions(&self, labels: &Labels, resolution: i64) -> impl Iterator<Item = (usize, TimeRange)> {
        let own = self.removal.deletions.iter().enumerate().filter(|(_, deletion)| deletion.matches(labels));
        own.map(move |(at, deletion)| (at, whole_windows(deletion.range_in(labels), resolution)))
    }
}

/// Finds what `removal` would remove from a block.
///
/// # Errors
/// [`CompactionError`] if the index cannot be read.
pub async fn examine(
    bucket: &Bucket,
    block: Arc<BlockMeta>,
    removal: Removal,
    options: &Options,
) -> Result<Findings, CompactionError> {
    let inputs = vec![Input { meta: Arc::clone(&block), replica: 0 }];
    let work = move |Reading { mut inputs, symbols, .. }| {
        let filter = Filter::new(removal, &block, &symbols)?;
        let deletions = &filter.removal.deletions;
        let rules = &filter.removal.retention;
        let kept = vec![0; (symbols.len() as usize).div_ceil(64)];
        let mut used = kept.clone();
        let mut found = Findings {
            deleted: vec![false; deletions.len()],
            expired: vec![(0, 0); rules.len()],
            matched: Matched::default(),
            kept,
        };
        for input in &mut inputs {
            while !input.is_done {
                let labels = filter.labels(input, &symbols)?;
                let mut deleted = TimeSet::default();
                for (at, range) in filter.deletions(&labels, input.resolution) {
                    found.deleted[at] |= input.chunk_ranges().any(|chunk| chunk.overlaps(range));
                    deleted.add(range);
                }
                found.matched.add(input, &deleted, &symbols)?;
                if let Some((series, chunks)) = filter.expired(&labels).map(|at| &mut found.expired[at]) {
                    (*series, *chunks) = (*series + 1, *chunks + input.chunk_ranges().count() as u64);
                } else if input.chunk_ranges().any(|chunk| !deleted.outside(chunk).is_empty()) {
                    set(&mut found.kept, &input.labels);
                }
                set(&mut used, &input.labels);
                input.advance()?;
            }
        }
        // Prometheus writes the symbols of all series in its memory, including those without a sample in the block.
        for at in (0..symbols.len()).filter(|at| !deletions.is_empty() && !is_set(&used, *at)) {
            let text = symbols.get(at)?;
            for (deletion, is_found) in deletions.iter().zip(&mut found.deleted) {
                *is_found |= deletion.matchers.iter().any(|matcher| !matcher.matches_empty() && matcher.matches(&text));
            }
        }
        Ok(found)
    };
    job::read(bucket, inputs, options, &Arc::default(), work).await
}

/// Writes a block again as block `id`, without the samples of `removal`. `findings` is the result of [`examine`].
///
/// # Errors
/// [`CompactionError`] if the block cannot be read, or the result cannot be written.
pub async fn remove(
    bucket: &Bucket,
    block: Arc<BlockMeta>,
    id: BlockId,
    (removal, findings): (Removal, Findings),
    options: &Options,
    progress: Arc<Progress>,
) -> Result<Written, CompactionError> {
    let inputs = vec![Input { meta: Arc::clone(&block), replica: 0 }];
    let work = move |Reading { mut inputs, symbols, folder, budget }, writer: Unstarted| {
        let filter = Filter::new(removal, &block, &symbols)?;
        let mut table = SymbolTable::new(|| Spool::new(&folder, budget.spool));
        let mut positions = Numbers::new(symbols.len() as usize, &folder, budget.numbers);
        for at in 0..symbols.len() {
            let text = symbols.get(at)?;
            positions.push(if text.is_empty() || is_set(&findings.kept, at) {
                table.push(&text)?
            } else {
                u32::MAX
            })?;
        }
        let mut writer = writer.start(table, &folder, budget)?;
        let mut pieces = Vec::new();
        let mut renumbered = Vec::new();
        for input in &mut inputs {
            while !input.is_done {
                let labels = filter.labels(input, &symbols)?;
                pieces.clear();
                if filter.expired(&labels).is_none() {
                    let deleted: TimeSet =
                        filter.deletions(&labels, input.resolution).map(|(_, range)| range).collect();
                    kept_chunks(input, &deleted, &mut pieces)?;
                }
                renumbered.clear();
                for (name, value) in input.labels.iter().filter(|_| !pieces.is_empty()) {
                    renumbered.extend(positions.get(*name)?.zip(positions.get(*value)?));
                }
                writer.add(&renumbered, &pieces)?;
                input.advance()?;
            }
        }
        writer.finish()
    };
    let job = |writer| job::read(bucket, inputs, options, &progress, |reading| work(reading, writer));
    job::write(bucket, id, options, &progress, job).await
}

/// Reads the chunks of the current series into `pieces`, without the `deleted` times.
fn kept_chunks(
    input: &mut BlockReader,
    deleted: &TimeSet,
    pieces: &mut Vec<InputChunk>,
) -> Result<(), CompactionError> {
    input.read_chunks(0, pieces)?;
    let joiner = crate::join::Joiner::new(std::slice::from_ref(input), crate::Overlap::Merge);
    joiner.join(pieces)?;
    if !deleted.is_empty() {
        let parts =
            pieces.iter().map(|piece| cut(piece.open()?, deleted, input.resolution)).collect::<Result<Vec<_>, _>>();
        let parts = parts.map_err(|error| joiner.culprit(pieces, &error.to_string()))?;
        *pieces = parts.into_iter().flatten().map(|chunk| InputChunk::new(chunk, 0)).collect();
    }
    Ok(())
}
