//! Adds up the series of blocks over their detail labels ([`farview_model::rollup`]).
//!
//! The series of a group are not adjacent in the index. So the totals of the groups are kept in memory, and written to sorted runs when they
//! exceed their share of it. The runs are merged at the end.

mod runs;
mod totals;

use crate::job::{self, Reading};
use crate::join::Joiner;
use crate::queue::Queue;
use crate::spool::Spool;
use crate::{CompactionError, Input, Options, Overlap, Progress, Written, symbols};
use farview_block::BlockId;
use farview_block::rollups::{Details, with_margin};
use farview_model::rollup::{DETAILS_LABEL, is_internal};
use farview_model::{Labels, METRIC_NAME, TimeRange};
use farview_objstore::Bucket;
use farview_tsdb::index::SymbolTable;
use hashbrown::HashMap;
use runs::Runs;
use std::sync::Arc;
use totals::{Scratchpad, Totals};

/// A roll-up to make.
#[derive(Debug, Clone)]
pub struct RollUp {
    /// The bucket with the inputs.
    pub source: Bucket,
    /// The ends of its windows, in ms.
    pub range: TimeRange,
    /// The labels to remove.
    pub details: Details,
}

/// The labels of a group, as symbols. A detail label has the value [`REMOVED`].
type Key = Vec<(u32, u32)>;
const REMOVED: u32 = u32::MAX;

/// Makes a roll-up, and writes the chunks and the index of block `id` to `bucket`. Replicas among the inputs are deduplicated as in queries.
///
/// # Errors
/// [`CompactionError`] if an input cannot be read or is corrupt, or if the result cannot be written.
pub async fn roll_up(
    bucket: &Bucket,
    inputs: Vec<Input>,
    id: BlockId,
    RollUp { source, range, details }: RollUp,
    options: &Options,
    progress: Arc<Progress>,
) -> Result<Written, CompactionError> {
    let memory = (options.memory / 4) as usize;
    let job = |writer| {
        job::read(&source, inputs, options, &progress, move |mut reading| {
            let mut runs = Runs::new(&reading.folder, reading.budget.spool, memory);
            add_up(&mut reading, range, &details, memory, &mut runs)?;
            let Reading { inputs, symbols, folder, budget } = reading;
            drop((inputs, symbols));
            runs.write(writer, &folder, budget)
        })
    };
    job::write(bucket, id, options, &progress, job).await
}

fn add_up(
    reading: &mut Reading,
    range: TimeRange,
    details: &Details,
    memory: usize,
    runs: &mut Runs,
) -> Result<(), CompactionError> {
    let Reading { inputs, symbols, .. } = reading;
    let (joiner, name) = (Joiner::new(inputs, Overlap::Fill), symbols::position(symbols, METRIC_NAME)?);
    let (mut labels, mut pieces, mut key) = (Key::new(), Vec::new(), Key::new());
    let (mut groups, mut size) = (HashMap::<Key, Totals>::new(), 0);
    let (mut metric, mut pad) = (Metric::default(), Scratchpad::default());
    let mut queue = Queue::new(inputs);
    while queue.next(with_margin(range), &mut labels, &mut pieces)? {
        // A query reads roll-ups only by the name of a metric.
        let Some((_, symbol)) = labels.iter().find(|label| Some(label.0) == name && !pieces.is_empty()) else {
            continue;
        };
        if metric.symbol != Some(*symbol) {
            metric = Metric::new(*symbol, details, symbols)?;
        }
        key.clear();
        key.extend(
            labels.iter().map(|(name, value)| (*name, if metric.details.contains(name) { REMOVED } else { *value })),
        );
        if !groups.contains_key(&key) {
            groups.insert(key.clone(), Totals::new(range));
            size += size_of::<(Key, Totals)>() + size_of_val(&key[..]);
        }
        let Some(totals) = groups.get_mut(&key) else { continue };
        let before = totals.size();
        let added = totals.add(&metric.name, &pieces, &joiner, &mut pad);
        added.map_err(|error| joiner.culprit(&pieces, &error.to_string()))?;
        size += totals.size() - before;
        if size > memory {
            runs.add(named(&mut groups, symbols)?)?;
            size = 0;
        }
    }
    runs.add(named(&mut groups, symbols)?)
}

/// The metric of the current series.
#[derive(Default)]
struct Metric {
    symbol: Option<u32>,
    name: String,
    /// The symbols of its detail labels.
    details: Vec<u32>,
}

impl Metric {
    fn new(symbol: u32, all: &Details, symbols: &SymbolTable<Spool>) -> Result<Self, CompactionError> {
        let (name, mut details) = (symbols.get(symbol)?, Vec::new());
        for label in all.of(&name) {
            details.extend(symbols::position(symbols, label)?);
        }
        Ok(Self { symbol: Some(symbol), name, details })
    }
}

/// Takes the groups, with their labels as text.
fn named(
    groups: &mut HashMap<Key, Totals>,
    symbols: &SymbolTable<Spool>,
) -> Result<Vec<(Labels, Totals)>, CompactionError> {
    let mut all = Vec::with_capacity(groups.len());
    for (key, totals) in groups.drain() {
        let (mut pairs, mut removed) = (Vec::new(), Vec::new());
        for (name, value) in key {
            match (symbols.get(name)?, value) {
                (name, REMOVED) => removed.push(name),
                (name, _) if is_internal(&name) => {}
                (name, value) => pairs.push((name, symbols.get(value)?)),
            }
        }
        pairs.extend((!removed.is_empty()).then(|| (DETAILS_LABEL.to_owned(), removed.join(","))));
        all.push((Labels::from_pairs(pairs), totals));
    }
    Ok(all)
}
