//! Adds up the series of blocks over their detail labels ([`farview_model::rollup`]).
//!
//! The series of a group are not adjacent in the index. So the totals of the groups are kept in memory, and written to sorted runs when they
//! exceed their share of it. The runs are merged at the end.
//!
//! For example, 40 pods of an app have the counter `requests{app, pod}`. The roll-up has one series `requests{app}` with the totals of each
//! window.
//!
//! The invariant: the totals do not depend on the number of runs, except for rounding.

mod groups;
mod replicas;
mod runs;
mod texts;
mod totals;

use crate::input::InputChunk;
use crate::job::{self, Reading};
use crate::join::Joiner;
use crate::queue::Queue;
use crate::{CompactionError, Input, Options, Overlap, Progress, Written};
use farview_block::rollups::{Details, TakeOver, with_margin};
use farview_block::{BlockId, BlockMeta};
use farview_model::rollup::{DETAILS_LABEL, details_of, is_internal};
use farview_model::{Labels, TimeRange};
use farview_objstore::Bucket;
use groups::{Groups, Key, positions};
use hashbrown::HashSet;
use replicas::{Replicas, United};
use runs::Runs;
use std::collections::BTreeSet;
use std::sync::Arc;
use totals::Totals;

/// A roll-up to make.
#[derive(Debug, Clone)]
pub struct RollUp {
    /// The bucket with the inputs.
    pub source: Bucket,
    /// The ends of its windows, in ms.
    pub range: TimeRange,
    /// The labels to remove.
    pub details: Details,
    /// The labels of series by which replicas differ.
    pub replica_labels: Vec<String>,
    /// Set if the blocks lack series whose totals an earlier roll-up has.
    pub previous: Option<Previous>,
}

/// An earlier roll-up of the same time, from which totals are taken over.
#[derive(Debug, Clone)]
pub struct Previous {
    /// Its metadata.
    pub meta: Arc<BlockMeta>,
    /// The totals to take over.
    pub take_over: TakeOver,
    /// The external labels by which its blocks differ.
    pub replica_labels: Vec<String>,
}

impl Previous {
    /// Returns whether the total with these labels is taken over.
    fn is_taken_over(&self, labels: &Labels) -> bool {
        let TakeOver::Expired(lost) = &self.take_over else { return true };
        let external = farview_block::lineage::labels(&self.meta);
        let value = |name: &str| {
            let varies =
                details_of(labels).chain(self.replica_labels.iter().map(String::as_str)).any(|label| label == name);
            (!varies).then(|| external.get(name).map(String::as_str).or(labels.get(name)).unwrap_or_default())
        };
        lost.iter().any(|filters| filters.may_have_removed(value))
    }

    /// Returns whether the totals that the blocks have for a group are left out. A group without detail labels is a single series, which
    /// counts once although several shards have it. `single` has the hashes of those that were taken over.
    fn replaces(&self, group: &Labels, single: &HashSet<u64>) -> bool {
        match self.take_over {
            TakeOver::Expired(_) => self.is_taken_over(group),
            TakeOver::All => single.contains(&group.hash64()),
        }
    }

    /// Adds the totals that are taken over as a run. Returns the hashes of the groups without detail labels.
    fn take_over(
        &self,
        Reading { mut inputs, symbols, .. }: Reading,
        runs: &mut Runs,
    ) -> Result<HashSet<u64>, CompactionError> {
        let mut single = HashSet::new();
        let mut pieces = Vec::new();
        for input in &mut inputs {
            while !input.is_done {
                let pairs = input.labels.iter().map(|(name, value)| Ok((symbols.get(*name)?, symbols.get(*value)?)));
                let labels = Labels::from_pairs(pairs.collect::<Result<Vec<_>, CompactionError>>()?);
                if self.is_taken_over(&labels) {
                    pieces.clear();
                    input.read_chunks(0, &mut pieces)?;
                    runs.push(&labels, &pieces)?;
                    single.extend(labels.get(DETAILS_LABEL).is_none().then(|| labels.without(is_internal).hash64()));
                }
                input.advance()?;
            }
        }
        runs.end_run().map(|()| single)
    }
}

/// Makes a roll-up, and writes the chunks and the index of block `id` to `bucket`. Replicas among the inputs are deduplicated as in queries.
///
/// # Errors
/// [`CompactionError`] if an input cannot be read or is corrupt, or if the result cannot be written.
pub async fn roll_up(
    bucket: &Bucket,
    inputs: Vec<Input>,
    id: BlockId,
    RollUp { source, range, details, replica_labels, previous }: RollUp,
    options: &Options,
    progress: Arc<Progress>,
) -> Result<Written, CompactionError> {
    let memory = (options.memory / 4) as usize;
    let mut taken_over = None;
    if let Some(previous) = previous.clone() {
        let input = vec![Input { meta: Arc::clone(&previous.meta), replica: 0 }];
        let work = move |reading: Reading| {
            let mut runs = Runs::new(&reading.folder, reading.budget.spool, memory);
            previous.take_over(reading, &mut runs).map(|single| (runs, single))
        };
        taken_over = Some(job::read(bucket, input, options, &progress, work).await?);
    }
    let job = |writer| {
        job::read(&source, inputs, options, &progress, move |mut reading| {
            let empty = || (Runs::new(&reading.folder, reading.budget.spool, memory), HashSet::new());
            let (mut runs, single) = taken_over.unwrap_or_else(empty);
            let add = |mut groups: Vec<(Labels, Totals)>| {
                groups.retain(|(labels, _)| {
                    !previous.as_ref().is_some_and(|previous| previous.replaces(labels, &single))
                });
                runs.add(groups)
            };
            add_up(&mut reading, range, &details, &replica_labels, memory, add)?;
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
    replica_labels: &[String],
    memory: usize,
    mut add_run: impl FnMut(Vec<(Labels, Totals)>) -> Result<(), CompactionError>,
) -> Result<(), CompactionError> {
    let Reading { inputs, symbols, folder, .. } = reading;
    let mut joiner = Joiner::new(inputs, Overlap::Fill);
    let mut replicas = Replicas::new(positions(symbols, replica_labels)?, folder, memory);
    let mut groups = Groups::new(range, details, symbols)?;
    let mut labels = Key::new();
    let mut pieces = Vec::new();
    let mut queue = Queue::new(inputs);
    let mut add = |labels: &Key, replica_labels: &BTreeSet<u32>, pieces: &[InputChunk], joiner: &Joiner| {
        groups.add(labels, replica_labels, pieces, joiner)?;
        if groups.size > memory { add_run(groups.take()?) } else { Ok(()) }
    };
    while queue.next(with_margin(range), &mut labels, &mut pieces)? {
        match &mut replicas {
            _ if pieces.is_empty() => {}
            None => add(&labels, &BTreeSet::new(), &pieces, &joiner)?,
            Some(replicas) => {
                replicas.release(&labels, |one| add(&one.labels, &one.replica_labels, &one.pieces, &joiner))?;
                replicas.hold(&labels, &mut pieces, &mut joiner)?;
            }
        }
    }
    if let Some(replicas) = &mut replicas {
        replicas.release(&[], |one: United| add(&one.labels, &one.replica_labels, &one.pieces, &joiner))?;
    }
    add_run(groups.take()?)
}
