//! Assigns series to the groups of a roll-up.

use super::totals::{Scratchpad, Totals};
use crate::input::InputChunk;
use crate::join::Joiner;
use crate::spool::Spool;
use crate::{CompactionError, symbols};
use farview_block::rollups::Details;
use farview_model::rollup::{DETAILS_LABEL, REPLICAS_LABEL, is_internal};
use farview_model::{Labels, METRIC_NAME, TimeRange};
use farview_tsdb::index::SymbolTable;
use hashbrown::HashMap;
use std::collections::BTreeSet;

/// The labels of a group, as symbols. A detail label has the value [`REMOVED`], and a replica label the value [`REPLICA`].
pub(super) type Key = Vec<(u32, u32)>;
const REMOVED: u32 = u32::MAX;
const REPLICA: u32 = u32::MAX - 1;

/// Returns the symbols of those names that the inputs have.
pub(super) fn positions(
    symbols: &SymbolTable<Spool>,
    names: impl IntoIterator<Item = impl AsRef<str>>,
) -> Result<BTreeSet<u32>, CompactionError> {
    names.into_iter().filter_map(|name| symbols::position(symbols, name.as_ref()).transpose()).collect()
}

/// The totals that are in memory.
pub(super) struct Groups<'a> {
    range: TimeRange,
    details: &'a Details,
    symbols: &'a SymbolTable<Spool>,
    /// The symbol of `__name__`.
    name: Option<u32>,
    metric: Metric,
    pad: Scratchpad,
    key: Key,
    totals: HashMap<Key, Totals>,
    /// The memory of `totals`, in bytes.
    pub(super) size: usize,
}

impl<'a> Groups<'a> {
    pub(super) fn new(
        range: TimeRange,
        details: &'a Details,
        symbols: &'a SymbolTable<Spool>,
    ) -> Result<Self, CompactionError> {
        Ok(Self {
            range,
            details,
            symbols,
            name: symbols::position(symbols, METRIC_NAME)?,
            metric: Metric::default(),
            pad: Scratchpad::default(),
            key: Key::new(),
            totals: HashMap::new(),
            size: 0,
        })
    }

    /// Adds a series to its group.
    pub(super) fn add(
        &mut self,
        labels: &Key,
        replica_labels: &BTreeSet<u32>,
        pieces: &[InputChunk],
        joiner: &Joiner,
    ) -> Result<(), CompactionError> {
        // A query reads roll-ups only by the name of a metric.
        let Some((_, symbol)) = labels.iter().find(|label| Some(label.0) == self.name) else { return Ok(()) };
        if self.metric.symbol != Some(*symbol) {
            self.metric = Metric::new(*symbol, self.details, self.symbols)?;
        }
        let Self { metric, key, .. } = self;
        let is_of_pod = labels.iter().any(|(name, _)| metric.pod_labels.contains(name));
        let removed = if is_of_pod { &metric.pod_details } else { &metric.details };
        key.clear();
        key.extend(labels.iter().map(|(name, value)| (*name, if removed.contains(name) { REMOVED } else { *value })));
        key.extend(replica_labels.iter().map(|name| (*name, REPLICA)));
        let totals = self.totals.entry_ref(&key[..]).or_insert_with(|| {
            self.size += size_of::<(Key, Totals)>() + size_of_val(&key[..]);
            Totals::new(self.range)
        });
        let before = totals.size();
        let added = totals.add(&metric.name, pieces, joiner, &mut self.pad);
        added.map_err(|error| joiner.culprit(pieces, &error.to_string()))?;
        self.size += totals.size() - before;
        Ok(())
    }

    pub(super) fn take(&mut self) -> Result<Vec<(Labels, Totals)>, CompactionError> {
        self.size = 0;
        named(&mut self.totals, self.symbols)
    }
}

/// The metric of the current series. Labels are given as symbols.
#[derive(Default)]
struct Metric {
    symbol: Option<u32>,
    name: String,
    /// The labels by which a series belongs to a pod.
    pod_labels: BTreeSet<u32>,
    /// The detail labels of such series, and those of the others.
    pod_details: BTreeSet<u32>,
    details: BTreeSet<u32>,
}

impl Metric {
    fn new(symbol: u32, all: &Details, symbols: &SymbolTable<Spool>) -> Result<Self, CompactionError> {
        let name = symbols.get(symbol)?;
        Ok(Self {
            symbol: Some(symbol),
            pod_labels: positions(symbols, all.pod_labels(&name))?,
            pod_details: positions(symbols, all.of(&name))?,
            details: positions(symbols, all.of(&name).iter().filter(|label| all.always_removes(&name, label)))?,
            name,
        })
    }
}

/// Takes the groups, with their labels as text.
fn named(
    groups: &mut HashMap<Key, Totals>,
    symbols: &SymbolTable<Spool>,
) -> Result<Vec<(Labels, Totals)>, CompactionError> {
    let mut all = Vec::with_capacity(groups.len());
    for (key, totals) in groups.drain() {
        let mut pairs = Vec::new();
        let mut removed = Vec::new();
        let mut replicas = Vec::new();
        for (name, value) in key {
            match (symbols.get(name)?, value) {
                (name, REMOVED) => removed.push(name),
                (name, REPLICA) => replicas.push(name),
                (name, _) if is_internal(&name) => {}
                (name, value) => pairs.push((name, symbols.get(value)?)),
            }
        }
        pairs.extend((!removed.is_empty()).then(|| (DETAILS_LABEL.to_owned(), removed.join(","))));
        pairs.extend((!replicas.is_empty()).then(|| (REPLICAS_LABEL.to_owned(), replicas.join(","))));
        all.push((Labels::from_pairs(pairs), totals));
    }
    Ok(all)
}
