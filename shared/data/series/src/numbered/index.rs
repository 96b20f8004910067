//! Reads the labels of the series in an index as numbers.

use super::sets::LabelSets;
use farview_model::Labels;
use farview_tsdb::FormatError;
use farview_tsdb::index::{LabelRefs, SeriesEntry, Symbols};

/// Number of labels whose numbers are cached.
const CACHED_LABELS: usize = 1_024;

/// Collects the labels of series of one index. Consecutive series have most of their symbols in common, so only the others are looked up.
#[derive(Debug)]
pub struct IndexLabels<'a> {
    symbols: &'a Symbols,
    sets: LabelSets,
    expected: usize,
    /// The references of labels with their numbers, by a hash of the references.
    cached: Vec<Option<((u32, u32), u32)>>,
    added: Vec<u32>,
    /// The labels of the series that was read last.
    current: Vec<u32>,
    previous: LabelRefs,
    /// The reference of each name in `previous`, with its index in `current`. Empty unless each of them is there.
    names: Vec<(u32, usize)>,
}

impl<'a> IndexLabels<'a> {
    /// Creates a reader for up to `expected` series. Each of them gets the labels `added`, which replace those with the same names.
    pub fn new(symbols: &'a Symbols, added: &Labels, expected: usize) -> Self {
        let mut sets = LabelSets::default();
        let added = added.iter().map(|label| sets.texts.push(label)).collect();
        let cached = vec![None; CACHED_LABELS];
        let current = Vec::new();
        let names = Vec::new();
        Self { symbols, sets, expected, cached, added, current, previous: LabelRefs::default(), names }
    }

    /// Reads the labels of a series, and returns whether they are sorted and unique in the index. Prometheus up to 2.8 wrote labels in
    /// the order in which it received them. If a label occurs twice, the first value is used.
    ///
    /// # Errors
    /// [`FormatError`] if a symbol does not exist.
    pub fn read(&mut self, series: &SeriesEntry) -> Result<bool, FormatError> {
        if self.replace_values(&series.labels) {
            return Ok(true);
        }
        self.names.clear();
        self.current.clone_from(&self.added);
        for label in series.labels.iter() {
            let number = self.number(label, None)?;
            self.current.push(number);
        }
        let texts = &self.sets.texts;
        let current = &mut self.current;
        let count = current.len();
        let is_sorted = current[self.added.len()..].is_sorted_by(|a, b| texts.name(*a) < texts.name(*b));
        current.sort_by_key(|label| texts.name(*label));
        current.dedup_by_key(|label| texts.name(*label));
        current.retain(|label| !texts.value(*label).is_empty());
        if is_sorted && current.len() == count {
            let own = (0..count).filter(|at| !self.added.contains(&current[*at]));
            self.names.extend(series.labels.iter().map(|(name, _)| name).zip(own));
        }
        Ok(is_sorted)
    }

    /// Updates the current labels, and returns true, if a series has the same names as the previous one and valid values.
    fn replace_values(&mut self, labels: &LabelRefs) -> bool {
        let mut previous = std::mem::take(&mut self.previous);
        let is_replaced = previous.change_to(labels, |index, value| {
            let Some(&(name, at)) = self.names.get(index) else { return false };
            let Ok(number) = self.number((name, value), Some(self.current[at])) else { return false };
            self.current[at] = number;
            !self.sets.texts.value(number).is_empty()
        });
        self.previous = previous;
        is_replaced && !self.names.is_empty()
    }

    /// Returns the number of a label. `other` is that of a label with the same name, if the caller has one.
    #[inline]
    fn number(&mut self, label @ (name, value): (u32, u32), other: Option<u32>) -> Result<u32, FormatError> {
        let cached = &mut self.cached[name.wrapping_mul(389).wrapping_add(value) as usize % CACHED_LABELS];
        if let Some((_, number)) = cached.filter(|(known, _)| *known == label) {
            return Ok(number);
        }
        let number = match other {
            Some(other) => self.sets.texts.push_value(other, self.symbols.get(value)?),
            None => self.sets.texts.push((self.symbols.get(name)?, self.symbols.get(value)?)),
        };
        *cached = Some((label, number));
        Ok(number)
    }

    /// Returns a value of the series that was read last, or an empty string.
    pub fn value(&self, name: &str) -> &str {
        self.sets.texts.pairs(&self.current).find(|(other, _)| *other == name).map_or("", |(_, value)| value)
    }

    /// Returns the labels of the series that was read last.
    pub fn labels(&self) -> Labels {
        self.sets.texts.labels(&self.current)
    }

    /// Appends the series that was read last to the list.
    pub fn keep(&mut self) {
        self.sets.push_numbers(&self.current, self.expected);
    }

    /// Returns the list.
    pub fn finish(self) -> LabelSets {
        self.sets
    }
}
